"""100,000 pairs expire at once. Requests that need this wait, but others continue."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines.base import Put, Transaction
from kvql_server.engines.hashtable.store import EXPIRE_STEP
from kvql_server.executor import Executor, Lane, Pages, step
from kvql_server.request import scheduler
from kvql_server.request.scheduler import Scheduler
from kvql_server.system.clock import ManualClock

from kvql import errors
from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.parser import parse
from kvql.v1 import kvql_pb2 as pb
from tests.folders import as_server

PAGES = 5
COUNT = PAGES * EXPIRE_STEP
SERIALIZABLE = ["BEGIN", "UPDATE t SET value = 1", "DELETE FROM t WHERE value > 5", "TRUNCATE NAMESPACE t"]
OF_THE_PAST = ["SELECT count(*) FROM HISTORY OF t", "RESTORE FROM t AS OF REVISION 1"]


def request(text: str) -> pb.Request:
    return compile_statement(parse(text)[0])


class Expiring:
    """An executor whose store contains ``COUNT`` expired pairs. It counts how often requests yield."""

    def __init__(self, folder: Path) -> None:
        self.clock = ManualClock()
        self.engine = as_server(folder, sync="checkpoint", clock=self.clock)
        self.executor = Executor(self.engine, self.clock, start_namespace="t")
        self.lane = Lane("t")
        self.turns = 0
        self.do("CREATE NAMESPACE t")
        self.do("PUT stays 1")

    def fill(self) -> None:
        """Write pairs, and let time pass until they have expired."""
        due = self.clock.now() + 1_000_000
        step(self.engine.commit_many([Transaction((), [Put("t", f"k{n}", n, due) for n in range(COUNT)])]))
        self.clock.advance(2)

    def do(self, text: str | pb.Request) -> Any:
        return asyncio.run(self._counted(request(text) if isinstance(text, str) else text))

    async def _counted(self, asked: pb.Request) -> Any:
        """Run a request. ``turns`` counts how often it yielded to others."""
        others = asyncio.create_task(self._others())
        await asyncio.sleep(0)
        self.turns = 0
        try:
            work = self.executor.work(asked.deadline_ms)
            work.scheduler = Scheduler()
            result = await self.executor.execute(asked, self.lane, LOCAL, work)
            if isinstance(result.rows, Pages):
                result.rows = [row async for page in result.rows for row in page]
            return result
        finally:
            others.cancel()

    async def _others(self) -> None:
        while True:
            await asyncio.sleep(0)
            self.turns += 1


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Expiring]:
    monkeypatch.setattr(scheduler, "TURN_S", 0)  # end the turn after each page, on fast machines too
    made = Expiring(tmp_path / "store")
    yield made
    made.lane.rollback()
    step(made.engine.close())


@pytest.mark.guarantee("progress")
@pytest.mark.parametrize("text", SERIALIZABLE + OF_THE_PAST)
def test_others_run_between_pages(store: Expiring, text: str) -> None:
    store.fill()
    store.do(text)
    assert store.turns >= PAGES - 1
    assert not store.engine.expire_due()
    store.lane.rollback()
    assert store.do("COUNT").rows in ([(1,)], [(0,)])


def test_commit_after_reading_a_range(store: Expiring) -> None:
    """A pair in the range expired during the transaction, so COMMIT must report a conflict."""
    due = store.clock.now() + 1_000_000
    step(store.engine.commit_many([Transaction((), [Put("t", f"k{n}", n, due) for n in range(COUNT)])]))
    store.do("BEGIN")
    assert store.do("SELECT count(*) WHERE value >= 0").rows == [(COUNT + 1,)]
    store.do("UPSERT new 1")
    store.clock.advance(2)
    assert store.executor.takes_long(request("COMMIT"), store.lane)
    with pytest.raises(Error) as caught:
        store.do("COMMIT")
    assert caught.value.sqlstate == errors.CONFLICT
    assert store.turns >= PAGES - 2


def test_commit_after_reading_keys_waits_for_one_page(store: Expiring) -> None:
    store.do("BEGIN")
    store.do("GET stays")
    store.do("UPSERT new 1")
    store.fill()
    assert not store.executor.takes_long(request("COMMIT"), store.lane)
    store.do("COMMIT")
    assert store.engine.expire_due()


def test_short_requests_take_long_if_many_pairs_have_expired(store: Expiring) -> None:
    """A session runs short requests directly, which blocks others. It must not do this if many pairs have expired."""
    read_only = request("BEGIN READ ONLY")
    assert not store.executor.takes_long(request("BEGIN"), store.lane)
    store.fill()
    assert store.executor.takes_long(request("BEGIN"), store.lane)
    assert not store.executor.takes_long(read_only, store.lane)
    assert not store.executor.takes_long(request("GET stays"), store.lane)
    store.do("BEGIN")
    assert not store.executor.takes_long(request("BEGIN"), store.lane)
    assert store.executor.takes_long(request("ROLLBACK TO s"), store.lane), "there may be many writes to undo"


def test_it_can_be_cancelled(store: Expiring, monkeypatch: pytest.MonkeyPatch) -> None:
    store.fill()
    late = request("BEGIN")
    late.deadline_ms = 1

    def slow(real: Any = store.engine.expire_due) -> bool:
        more: bool = real()
        while store.executor.work(1)._deadline_s <= began + 0.01:
            pass
        return more

    began = store.executor.work(1)._deadline_s
    monkeypatch.setattr(store.engine, "expire_due", slow)
    with pytest.raises(Error) as caught:
        store.do(late)
    assert caught.value.sqlstate == errors.CANCELLED
    assert store.lane.transaction is None


def test_a_store_in_process_does_not_yield(store: Expiring) -> None:
    store.fill()
    work = store.executor.work(0)
    step(store.executor.execute(request("BEGIN"), store.lane, LOCAL, work))
    assert store.lane.transaction is not None and not store.engine.expire_due()
