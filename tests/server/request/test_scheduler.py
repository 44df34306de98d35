"""Long requests run one at a time, and short ones run in between."""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import Coroutine, Iterator
from contextlib import aclosing, closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines.base import Delete, Order, Page, Put, Transaction
from kvql_server.engines.hashtable.history_search import PAGE_CHANGES
from kvql_server.engines.hashtable.snapshots import KEYED_PAGE_PAIRS
from kvql_server.engines.hashtable.store import EXPIRE_STEP
from kvql_server.executor import Executor, Lane, Pages, Work, step
from kvql_server.frontends.grpc.request_queues import needs_turns
from kvql_server.frontends.shared.text_statements import in_turns
from kvql_server.request import scheduler
from kvql_server.request.scheduler import FREE_ROUNDS, Scheduler
from kvql_server.sql.operators.base import Context
from kvql_server.sql.planning import selects
from kvql_server.sql.planning.clauses import ClauseBinder
from kvql_server.statements.watching.events import SORTED
from kvql_server.statements.watching.watcher import Watching
from kvql_server.system.clock import ManualClock
from kvql_server.transaction.write_set import PAGE_WRITES

from kvql.compiler import compile_statement
from kvql.parser import parse
from kvql.v1 import kvql_pb2 as pb
from tests.folders import as_server
from tests.servers import WAIT_S

PAIRS = 20_000


@pytest.fixture(autouse=True)
def _short_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    """End the turn after each piece of work, on fast machines too."""
    monkeypatch.setattr(scheduler, "TURN_S", 0)


class Rounds:
    """Counts the rounds of an event loop, and records in which round each long request had its turns."""

    def __init__(self) -> None:
        self.scheduler = Scheduler()
        self.count = 0
        self.turns: list[tuple[int, str]] = []
        """The round and the request of each turn."""

    async def turn(self, name: str, *, first: bool = False) -> None:
        if not self.scheduler.goes_on(float("inf")):
            await self.scheduler.wait(first=first)
        self.turns.append((self.count, name))

    async def _go_round(self) -> None:
        while True:
            await asyncio.sleep(0)
            self.count += 1

    def run(self, *requests: Coroutine[Any, Any, None]) -> None:
        async def all_of_them() -> None:
            others = asyncio.create_task(self._go_round())
            await asyncio.gather(*requests)
            others.cancel()

        asyncio.run(all_of_them())

    def check(self) -> None:
        """Check that other tasks ran between any two turns."""
        gaps = [after - before for (before, _), (after, _) in itertools.pairwise(self.turns)]
        assert min(gaps) >= FREE_ROUNDS - 1


def test_long_requests_take_turns() -> None:
    rounds = Rounds()

    async def long(name: str) -> None:
        for _ in range(10):
            await rounds.turn(name)

    rounds.run(*map(long, "abcd"))
    rounds.check()
    names = "".join(name for _, name in rounds.turns)
    assert names == "a" + "abcd" * 9 + "bcd", "the first one found the event loop free"


@pytest.mark.guarantee("progress")
def test_a_new_request_waits_for_one_turn_only() -> None:
    rounds = Rounds()

    async def long(name: str) -> None:
        for _ in range(20):
            await rounds.turn(name)

    async def many_new_ones() -> None:
        for _ in range(20):
            await rounds.turn("new", first=True)

    rounds.run(*map(long, "abcd"), many_new_ones())
    rounds.check()
    names = [name for _, name in rounds.turns]
    while "new" in names:
        at = names.index("new")
        assert at <= 4, "no more than one turn of a long one in between, but for those that came first"
        names = names[at + 1 :]
        assert names[0] != "new", "a long one is next"


def test_a_cancelled_request_does_not_delay_others() -> None:
    rounds = Rounds()

    async def cancelled() -> None:
        tasks = [asyncio.create_task(rounds.turn("cancelled")) for _ in range(3)]
        await asyncio.sleep(0)
        for task in tasks[1:]:
            task.cancel()
        await asyncio.wait(tasks)
        await rounds.turn("last")

    rounds.run(cancelled())
    assert [name for _, name in rounds.turns] == ["cancelled", "last"]


@pytest.mark.parametrize("delay", range(2 * FREE_ROUNDS))
@pytest.mark.parametrize("others", [0, 3])
def test_an_answer_is_sent_before_the_next_turn(delay: int, others: int) -> None:
    """A short request is carried out in any round, and a long one arrives right after it."""
    rounds, is_ready = Rounds(), asyncio.Event()
    turns: list[int] = []

    async def short() -> None:
        for _ in range(delay):
            await asyncio.sleep(0)
        turns.append(len(rounds.turns))
        is_ready.set()
        rounds.scheduler.answer_first()
        await rounds.turn("new", first=True)

    async def send() -> None:
        await is_ready.wait()
        turns.append(len(rounds.turns))

    rounds.run(send(), short(), *[rounds.turn("long") for _ in range(others)])
    assert turns[0] == turns[1]


def test_other_threads_get_the_core_for_half_the_time_at_most(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each turn takes a millisecond, and another program keeps the core for eleven."""
    rounds, now_ms, offers = Rounds(), 0, 0

    def offer() -> None:
        nonlocal now_ms, offers
        now_ms, offers = now_ms + 11, offers + 1

    async def long() -> None:
        nonlocal now_ms
        for _ in range(100):
            await rounds.turn("long")
            now_ms += 1

    monkeypatch.setattr(os, "sched_yield", offer)
    monkeypatch.setattr(scheduler, "time", SimpleNamespace(monotonic=lambda: now_ms / 1000))
    rounds.run(long())
    assert 9 <= offers <= 11


def test_the_writes_of_many_tasks_wait_for_a_turn() -> None:
    def run_of(count: int) -> pb.Request:
        return pb.Request(write=pb.WriteCommand(keys=[f"k{n}" for n in range(count)], each=True))

    assert needs_turns(run_of(64), Lane())
    assert not needs_turns(run_of(2), Lane())


# ── requests ──────────────────────────────────────────────────────────────────────────────────────────────────────


class Store:
    """An executor with a scheduler that records all turns."""

    def __init__(self, folder: Path) -> None:
        self.clock = ManualClock()
        self.engine = as_server(folder, sync="checkpoint", clock=self.clock)
        self.executor = Executor(self.engine, self.clock, start_namespace="t")
        self.fill(0)

    def fill(self, ttl_s: int) -> None:
        due = self.clock.now() + ttl_s * 1_000_000 if ttl_s else None
        puts = [Put("t", f"k{ttl_s}-{n}", n, due) for n in range(PAIRS)]
        step(self.engine.commit_many([Transaction((), puts)]))

    async def carry_out(
        self, rounds: Rounds, number: int, text: str, lane: Lane | None = None, events: int = 0
    ) -> None:
        """Run a request and read all its rows. Read a watch up to the end of its initial pairs, or so many events."""
        work = self.executor.work()
        work.scheduler = _Remembered(rounds, str(number))
        request = compile_statement(parse(text)[0])
        rows = (await self.executor.execute(request, lane or Lane("t"), LOCAL, work)).rows
        if isinstance(rows, Pages):
            async for page in rows:
                events -= len(page)
                ready = isinstance(rows, Watching) and rows.progress is not None and not rows.progress.initial
                if ready and events <= 0:
                    break
            rows.close()


class _Remembered(Scheduler):
    """Passes one request's calls to the shared scheduler, and records its turns."""

    def __init__(self, rounds: Rounds, name: str) -> None:
        super().__init__()
        self._shared, self._name = rounds, name

    def goes_on(self, now_s: float) -> bool:
        if goes_on := self._shared.scheduler.goes_on(now_s):
            self._shared.turns.append((self._shared.count, self._name))
        return goes_on

    async def wait(self, *, first: bool) -> None:
        await self._shared.scheduler.wait(first=first)
        self._shared.turns.append((self._shared.count, self._name))


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    made = Store(tmp_path / "store")
    yield made
    step(made.engine.close())


@pytest.mark.guarantee("progress")
@pytest.mark.long
@pytest.mark.parametrize(
    "text",
    [
        "SELECT value % 7, count(*) FROM t WHERE value > 5 GROUP BY value % 7",
        "SELECT key FROM t ORDER BY value DESC",
        "SHOW DATA",
        "COUNT FROM t LIKE 'k%9'",
        "UPDATE t SET value = value + 1 WHERE key LIKE '%7' RETURNING key, value",
        "DELETE FROM t WHERE value < 0 OR key LIKE 'x%'",
        "WATCH t WITH INITIAL",
    ],
)
def test_four_long_requests_have_one_turn_at_a_time(store: Store, text: str) -> None:
    rounds = Rounds()
    rounds.run(*(store.carry_out(rounds, number, text) for number in range(4)))
    rounds.check()
    turns = [[at for at, (_, name) in enumerate(rounds.turns) if name == str(number)] for number in range(4)]
    assert min(map(len, turns)) >= PAIRS // 4096
    assert max(one[0] for one in turns) < min(one[-1] for one in turns), "none of them waited for the end of another"


@pytest.mark.guarantee("progress")
@pytest.mark.long
@pytest.mark.parametrize("text", ["ROLLBACK TO s", "ROLLBACK", "DRY RUN DELETE FROM t"])
def test_undoing_many_writes_has_turns(store: Store, text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    pauses: list[Work] = []
    pause = Work.pause
    monkeypatch.setattr(Work, "pause", lambda work: pauses.append(work) or pause(work))
    lane, rounds = Lane("t"), Rounds()
    for before in ("BEGIN", "SAVEPOINT s", "UPDATE t SET value = 1"):
        step(store.executor.execute(compile_statement(parse(before)[0]), lane, LOCAL, store.executor.work()))
    pauses.clear()
    rounds.run(store.carry_out(rounds, 0, text, lane))
    rounds.check()
    assert len(pauses) >= PAIRS // PAGE_WRITES


@pytest.mark.long
def test_expiry_has_turns_too(store: Store) -> None:
    store.fill(1)
    store.clock.advance(2)
    rounds = Rounds()
    rounds.run(store.carry_out(rounds, 0, "UPDATE t SET value = 1 WHERE value < 0"))
    rounds.check()
    assert len(rounds.turns) >= PAIRS // EXPIRE_STEP
    assert not store.engine.expire_due()


def test_counting_has_turns_if_pairs_have_expired(store: Store) -> None:
    store.fill(1)
    store.clock.advance(2)
    rounds = Rounds()
    rounds.run(*(store.carry_out(rounds, number, "COUNT FROM t") for number in range(2)))
    rounds.check()
    assert len(rounds.turns) >= 2 * (PAIRS * 2 // 4096)


@pytest.mark.guarantee("progress")
@pytest.mark.long
def test_the_history_of_many_deleted_pairs_has_turns(store: Store) -> None:
    step(store.engine.commit_many([Transaction((), [Delete("t", f"k0-{n}") for n in range(PAIRS)])]))
    rounds = Rounds()
    rounds.run(store.carry_out(rounds, 0, "SELECT count(*) FROM HISTORY OF t"))
    rounds.check()
    assert len(rounds.turns) >= 2 * (PAIRS // PAGE_CHANGES), "to collect the changes, and to return them"


def test_a_scan_over_many_deleted_pairs_has_turns(tmp_path: Path) -> None:
    engine, keys = as_server(tmp_path), [f"k{n:05}" for n in range(PAIRS)]
    step(engine.commit_many([Transaction((), [Put("t", key, 1) for key in keys])]))
    step(engine.commit_many([Transaction((), [Delete("t", key) for key in keys[1:]])]))

    async def pages() -> list[Page]:
        with closing(engine.snapshot()) as snapshot:
            return [page async for page in snapshot.scan("t")]

    assert len(step(pages())) >= PAIRS // KEYED_PAGE_PAIRS, "others can run between two pages, also if they are empty"
    engine.close_now()


@pytest.mark.long
@pytest.mark.parametrize("order", ["key", "reverse", "any"])
def test_many_deleted_pairs_of_an_earlier_state_are_read_in_small_pages(store: Store, order: Order) -> None:
    revision = store.engine.status()["revision"]
    deleted = [Delete("t", f"k0-{n}") for n in range(PAIRS) if n % 5_000]
    step(store.engine.commit_many([Transaction((), deleted)]))

    async def pages() -> list[Page]:
        with closing(store.engine.snapshot(revision)) as snapshot:
            return [page async for page in snapshot.scan("t", order=order)]

    found = step(pages())
    keys = [key for page in found for key in page.keys]
    expected = sorted([f"k0-{n}" for n in range(PAIRS)], reverse=order == "reverse")
    assert (sorted(keys) if order == "any" else keys) == expected
    assert max(map(len, found)) <= 2 * KEYED_PAGE_PAIRS


@pytest.mark.long
def test_one_pair_of_an_earlier_state_has_turns(store: Store) -> None:
    for text in ("UPSERT new 1", "UPDATE t SET value = -1"):
        revision = store.engine.status()["revision"]
        step(store.executor.execute(compile_statement(parse(text)[0]), Lane("t"), LOCAL, store.executor.work()))
    rounds = Rounds()
    rounds.run(store.carry_out(rounds, 0, f"SELECT value FROM t AS OF REVISION {revision} WHERE key = 'k0-7'"))
    rounds.check()
    assert len(rounds.turns) >= PAIRS // PAGE_CHANGES, "others can run while the later changes are undone"


@pytest.mark.guarantee("progress")
@pytest.mark.long
def test_the_events_of_a_large_commit_have_turns(store: Store) -> None:
    revision = store.engine.shown_revision("t")
    step(store.engine.commit_many([Transaction((), [Delete("t", f"k0-{n}") for n in range(PAIRS)])]))
    rounds = Rounds()
    rounds.run(store.carry_out(rounds, 0, f"WATCH t FROM REVISION {revision}", events=PAIRS))
    rounds.check()
    assert len(rounds.turns) >= 2 * (PAIRS // SORTED), "to read the changes, and to sort them"


@pytest.mark.guarantee("progress")
def test_the_rest_of_a_failed_text_is_freed_in_turns() -> None:
    rounds, count = Rounds(), 2_000

    async def stop_after_one() -> None:
        work = Work(WAIT_S)
        work.scheduler = _Remembered(rounds, "0")
        request = pb.Request(text=pb.TextCommand(text="GET a;" * count))
        async with aclosing(in_turns(request, work)) as statements:
            assert await anext(statements)

    rounds.run(stop_after_one())
    rounds.check()
    assert len(rounds.turns) >= count // 100


@pytest.mark.long
def test_reading_many_own_writes_has_turns(store: Store) -> None:
    lane, rounds = Lane("t"), Rounds()
    commit = compile_statement(parse("COMMIT")[0])
    rounds.run(store.carry_out(rounds, 0, "BEGIN", lane))
    assert not store.executor.takes_long(commit, lane), "a session carries it out at once"
    rounds.run(store.carry_out(rounds, 0, "UPDATE t SET value = value + 1", lane))
    assert store.executor.takes_long(commit, lane)
    for text in ("SELECT count(*) FROM t WHERE value >= 0", "COMMIT"):
        rounds.turns.clear()
        rounds.run(store.carry_out(rounds, 0, text, lane))
        assert len(rounds.turns) >= PAIRS // 4096


def test_others_run_between_the_phases_of_planning(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    rounds, seen = Rounds(), []

    def note(owner: type, name: str) -> None:
        phase = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *given, **named: (seen.append(rounds.count), phase(*given, **named))[1])

    for owner, name in ((ClauseBinder, "__init__"), (selects, "plan"), (Context, "prepare")):
        note(owner, name)
    rounds.run(store.carry_out(rounds, 0, "SELECT value, count(*) FROM t WHERE key = 'k0-7' GROUP BY 1"))
    assert 0 < seen[0] < seen[1] < seen[2]
