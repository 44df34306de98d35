"""The engine frees memory and removes expired pairs in small steps, and other requests run in between."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from kvql_server.engines.base import Clear, Delete, Put, PutRun, Transaction
from kvql_server.engines.disk.files import write_all
from kvql_server.engines.hashtable.lsm import writer
from kvql_server.engines.hashtable.maintenance import rules
from kvql_server.engines.hashtable.store import EXPIRE_STEP, FEW_STEPS, FORGET_STEP, FREE_STEP, UPKEEP_STEPS
from kvql_server.engines.journal_records import Puts
from kvql_server.system.clock import ManualClock

import kvql
from tests.folders import as_server
from tests.server.engines.fake_disk import Disk

PAIRS = 10_000
RUN = 100


class Untidy:
    """An engine that has much to tidy up."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.engine = as_server("/store", files=Disk(), clock=self.clock)
        self.store = self.engine._store

    async def fill(self) -> None:
        for at in range(0, PAIRS, RUN):
            run = range(at, at + RUN)
            await self.engine.commit_puts(PutRun("a", [f"k{n}" for n in run], list(run)))

    def changes(self) -> int:
        """Return the number of changes in the history whose memory is not free yet."""
        records = self.store.journals["a"].between(0, self.store.revision)
        return sum(len(record.keys) if isinstance(record, Puts) else 1 for record in records)

    def largest_step(self, left: Callable[[], int]) -> int:
        """Tidy up until ``left`` returns 0. Return by how much it fell at most before other requests could run."""
        largest, before = 0, left()
        while before:
            for _ in self.engine.upkeep():
                now = left()
                largest, before = max(largest, before - now), now
        return largest


@pytest.fixture
def untidy() -> Iterator[Untidy]:
    made = Untidy()
    yield made
    made.engine.close_now()


@pytest.mark.guarantee("progress")
async def test_expired_pairs(untidy: Untidy) -> None:
    due = untidy.clock.now() + 1_000_000
    await untidy.engine.commit_many([Transaction((), [Put("a", f"k{n}", n, due) for n in range(PAIRS)])])
    untidy.clock.advance(2)
    assert untidy.largest_step(lambda: untidy.store.pairs) == EXPIRE_STEP


@pytest.mark.guarantee("progress")
@pytest.mark.long
async def test_old_changes(untidy: Untidy) -> None:
    await untidy.fill()
    await untidy.engine.commit_many([Transaction((), [Delete("a", f"k{n}") for n in range(PAIRS)])])
    untidy.engine.keep_history("a", 1_000_000, 2**30)
    untidy.clock.advance(2)
    assert FORGET_STEP <= untidy.largest_step(untidy.changes) < FORGET_STEP + RUN


async def test_old_changes_are_freed_slowly_while_a_query_runs(untidy: Untidy) -> None:
    await untidy.engine.commit_many([Transaction((), [Put("a", f"k{n}", n)]) for n in range(PAIRS)])
    untidy.engine.keep_history("a", 1_000_000, 2**30)
    untidy.clock.advance(2)
    before = untidy.changes()
    with closing(untidy.engine.snapshot()):
        untidy.engine.tick()
    assert before - untidy.changes() == FEW_STEPS * FORGET_STEP
    untidy.engine.tick()
    assert before - untidy.changes() == (FEW_STEPS + UPKEEP_STEPS) * FORGET_STEP


@pytest.mark.guarantee("progress")
async def test_old_values(untidy: Untidy) -> None:
    await untidy.fill()
    old, new = untidy.engine.snapshot(), untidy.engine.snapshot()
    await untidy.engine.commit_many([Transaction((), [Put("a", f"k{n}", -n) for n in range(PAIRS)])])
    old.close()
    new.close()
    assert untidy.largest_step(lambda: len(untidy.store.readers._superseded)) == FREE_STEP


@pytest.mark.guarantee("progress")
async def test_truncated_pairs(untidy: Untidy) -> None:
    await untidy.fill()
    untidy.engine.keep_history("a", 0, 0)
    pairs = untidy.store.tables["a"].entries
    await untidy.engine.commit_many([Transaction((), [Clear("a")])])
    untidy.engine.checkpoint()
    assert untidy.largest_step(lambda: len(pairs)) == FREE_STEP


@pytest.mark.long
def test_a_store_that_is_only_opened_for_short_times_stays_small(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rules, "LOG_FILES", 5)
    for number in range(20):
        with kvql.connect(tmp_path / "store", autocommit=True) as connection:
            revision = connection.execute("UPSERT k ?", [number]).revision
    assert len(os.listdir(tmp_path / "store")) < 17  # with the map and the layer of the catalog
    with kvql.connect(tmp_path / "store") as connection:
        assert connection.execute("GET k").fetchone() == ("k", 19)
        earlier = connection.execute(f"SELECT * FROM main AS OF REVISION {revision - 15}")
        assert earlier.fetchone() == ("k", 4)


@pytest.mark.parametrize("fails", [False, True])
def test_a_long_log_is_replaced_when_the_store_is_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fails: bool
) -> None:
    if fails:
        # The disk stores zeros instead of the layer, which the writer notices when it reads the file back.
        monkeypatch.setattr(writer, "write_all", lambda file, data, at: write_all(file, bytes(len(data)), at))
    with kvql.connect(tmp_path / "store", autocommit=True) as connection:
        connection.executemany("UPSERT ? ?", [(f"k{n % 7}", "x" * 1_000) for n in range(200)])
    assert any(name.startswith("layer-") for name in os.listdir(tmp_path / "store")) != fails
    with kvql.connect(tmp_path / "store") as connection:
        assert connection.execute("SELECT count(*)").fetchone() == (7,)
