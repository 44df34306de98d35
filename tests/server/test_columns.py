"""Columns beside the pairs answer exactly as the pairs do, also while others write, and need no memory for long."""

from __future__ import annotations

import asyncio
import random
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_server.access.auth import LOCAL
from kvql_server.engines.columns import arrays
from kvql_server.engines.columns import frame as frame_module
from kvql_server.engines.columns.decoding import LENGTH_MAX
from kvql_server.engines.columns.frame import PAGE
from kvql_server.engines.hashtable import frame_cache
from kvql_server.engines.hashtable.frame_cache import BUSY, PAUSE_US, RECENT_US, UNUSED_US
from kvql_server.engines.hashtable.snapshots import Snapshot
from kvql_server.executor import Lane, Pages, step
from kvql_server.query import columnar
from kvql_server.request.scheduler import Scheduler

import kvql
from kvql.compiler import compile_statement
from kvql.parser import parse
from kvql.values import Json
from tests.golden import harness
from tests.server.timed import TimedStore
from tests.servers import WAIT_S
from tests.soak import columns

MANY = 12_000


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_random_statements_answer_as_without_columns(seed: int) -> None:
    compared, answered = columns.run(seed, 150)
    assert compared == 150
    assert answered, "columns have answered none of them"


@pytest.mark.long
@pytest.mark.parametrize("path", harness.scripts(), ids=lambda path: f"{path.parent.name}/{path.stem}")
def test_golden_scripts_answer_as_without_columns(path: Path, tmp_path: Path) -> None:
    """Use columns for every namespace, however small. Only EXPLAIN may differ."""
    script = harness.read(path)
    if script.server:
        pytest.skip("needs a server")

    def blocks(folder: Path) -> list[tuple[str, str]]:
        with kvql.connect(str(folder), autocommit=True) as first:
            made = harness.through_api(script, lambda _: kvql.Connection(first._client.sibling(), autocommit=True))
        return [(block.statement, block.shown()) for block in made if "EXPLAIN" not in block.statement.upper()]

    expected = blocks(tmp_path / "pairs")
    with columns.forced({columns.columnar: {"_MOST": 1, "_FEW_READ": 0}}):
        assert blocks(tmp_path / "columns") == expected


# ── while others write ────────────────────────────────────────────────────────────────────────────────────────────


class Restless(Scheduler):
    """Lets others run after a random number of steps."""

    def __init__(self, choices: random.Random) -> None:
        super().__init__()
        self._random = choices

    def goes_on(self, now_s: float) -> bool:
        return self._random.random() < 0.5

    async def wait(self, *, first: bool) -> None:
        for _ in range(self._random.randrange(1, 4)):
            await asyncio.sleep(0)


async def _answer(store: TimedStore, lane: Lane, text: str, scheduler: Scheduler | None) -> Any:
    work = store.executor.work()
    work.scheduler = scheduler
    result = await store.executor.execute(compile_statement(parse(text)[0]), lane, LOCAL, work)
    rows = result.rows
    if isinstance(rows, Pages):
        rows = [row async for page in rows for row in page]
    return repr(list(rows)), repr(result.notices)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
def test_a_snapshot_stays_the_same_while_others_write(seed: int, tmp_path: Path) -> None:
    choices = random.Random(seed)
    store, statements = TimedStore("hashtable", tmp_path), columns.Statements(choices)
    scheduler, running, expires = Restless(choices), 4, choices.random() < 0.5

    def write() -> None:
        key = f"k{choices.randrange(300)}"
        if choices.random() < 0.8:
            ttl = choices.choice(["", "", " TTL 5s", " TTL 1h"]) if expires else ""
            store(f"UPSERT ? ?{ttl}", [key, Json.dump(statements.document(0))])
        else:
            store("DELETE FROM main WHERE key = ?", [key])

    async def reader() -> None:
        nonlocal running
        for _ in range(25):
            lane, text = Lane("main"), statements.query().replace("FROM t", "FROM main")
            await _answer(store, lane, "BEGIN READ ONLY", None)
            try:
                found = await _answer(store, lane, text, scheduler)
            except kvql.Error:
                found = None
            else:
                with columns.without():
                    expected = step(_answer(store, lane, text, None))
                # with DISTINCT and LIMIT, notices depend on how many rows were read (see ``tests.soak.columns``)
                parts = 1 if "SELECT DISTINCT" in text and "LIMIT" in text else 2
                assert found[:parts] == expected[:parts], f"{text}\n{found}\n{expected}"
            lane.rollback()
        running -= 1

    async def writer() -> None:
        while running:
            for _ in range(choices.randrange(20)):
                write()
            store.clock.advance(choices.randrange(2))
            for _ in store.engine.upkeep():
                await asyncio.sleep(0)
            await asyncio.sleep(0)

    async def all_of_them() -> None:
        await asyncio.gather(*[reader() for _ in range(4)], writer())

    with columns.forced(columns.SMALL):
        for _ in range(300):
            write()
        asyncio.run(all_of_them())
    store.close()


# ── which namespaces have columns ─────────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def store(tmp_path: Path) -> Iterator[TimedStore]:
    made = TimedStore("hashtable", tmp_path)
    rows = [(f"k{n}", Json(f'{{"n": {n % 10}, "city": "c{n % 7}"}}')) for n in range(MANY)]
    for at in range(0, MANY, 1000):
        made(f"PUT {', '.join(['? ?'] * 1000)}", [cell for row in rows[at : at + 1000] for cell in row])
    yield made
    made.close()


def has_columns(store: TimedStore) -> bool:
    return store.engine._store.tables["main"].frame is not None


COUNT = "SELECT count(*) FROM main WHERE n = 3 AND city <> 'c1'"


def test_explain_names_the_columns(store: TimedStore) -> None:
    assert store(f"EXPLAIN {COUNT}")[0] == ("read", "columns city, n of namespace main")
    assert store("EXPLAIN DELETE FROM main WHERE n = 3")[0] == ("read", "columns n of namespace main")
    assert store("EXPLAIN SELECT * FROM main WHERE key = 'k1'")[0][1].startswith("point")


def test_columns_are_freed_when_nobody_uses_them(store: TimedStore) -> None:
    (before,) = store(COUNT)
    assert has_columns(store)
    store.engine.tick()
    store.clock.advance(UNUSED_US // 1_000_000 + 1)
    store.engine.tick()
    assert not has_columns(store)
    assert store(COUNT) == [before]
    assert has_columns(store)


def test_columns_are_freed_first_when_memory_is_short(store: TimedStore) -> None:
    (before,) = store(COUNT)
    history = {name: size for name, _, size in store.engine.usage()}["main"]
    store.engine.trim_history("main")
    assert {name: size for name, _, size in store.engine.usage()}["main"] < history, "they count as memory"
    assert not has_columns(store)
    assert store(COUNT) == [before]
    assert not has_columns(store), "for a minute, no new ones are made"
    store.clock.advance(PAUSE_US // 1_000_000 + 1)
    store.engine.tick()
    assert store(COUNT) == [before]
    assert has_columns(store)


class Counting(Scheduler):
    """Counts how often a request offers to let others run."""

    def __init__(self) -> None:
        super().__init__()
        self.offers = 0

    def goes_on(self, now_s: float) -> bool:
        self.offers += 1
        return True


def test_making_columns_takes_turns(store: TimedStore) -> None:
    scheduler = Counting()
    step(_answer(store, Lane("main"), COUNT, scheduler))
    assert has_columns(store)
    assert scheduler.offers > MANY // PAGE, "one for each page of the columns"


@pytest.mark.long
def test_long_values_are_decoded_in_short_steps(store: TimedStore) -> None:
    """Also, columns never keep copies of long texts."""
    store("UPDATE main SET body = key || ? WHERE n = 3", ["x" * 100_000])
    scheduler = Counting()
    question = "SELECT count(*) FROM main WHERE body = 'k3'"
    step(_answer(store, Lane("main"), question, scheduler))
    assert scheduler.offers > MANY // 10 * 100_000 // LENGTH_MAX
    assert store.engine._store.tables["main"].frame.columns[("body",)].nbytes < 10 * MANY
    assert store(question) == without_columns(store, question)


@pytest.mark.long
def test_the_upkeep_adds_changed_pairs_unless_there_are_many(store: TimedStore) -> None:
    store(COUNT)
    frame = store.engine._store.tables["main"].frame
    store("UPDATE main SET n = 3 WHERE n = 4 AND city = 'c1'")
    assert len(frame.changes)
    store.engine.tick()
    assert not len(frame.changes)
    store("UPDATE main SET n = 5 WHERE n < 5")
    before = len(frame.changes)
    assert before >= BUSY
    store.engine.tick()
    assert len(frame.changes) == before, "an import goes on"
    store.engine.tick()
    assert not len(frame.changes)
    assert store(COUNT) == without_columns(store, COUNT)


def test_the_upkeep_reaches_the_columns_while_others_write(store: TimedStore) -> None:
    store(COUNT)
    frame = store.engine._store.tables["main"].frame
    store("UPDATE main SET n = 3 WHERE n = 4 AND city = 'c1'")
    rows = len(frame.keys) + len(frame.changes)
    for _ in store.engine.upkeep():
        store("UPDATE k1 ?", [Json('{"n": 1}')])
    assert frame.columns[("n",)].size >= rows


@pytest.fixture
def answers(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Collect for each GROUP BY whether columns have answered it."""
    monkeypatch.setattr("kvql_server.engines.columns.frame._KEPT_S", WAIT_S)
    found: list[bool] = []
    ask = columnar.Columns.groups

    async def groups(self: columnar.Columns, memory: Any) -> Any:
        answer = await ask(self, memory)
        found.append(answer is not None)
        return answer

    monkeypatch.setattr(columnar.Columns, "groups", groups)
    return found


async def _begin(store: TimedStore, text: str) -> Any:
    """Plan a query on a server, and return its pages, which are not computed yet."""
    work = store.executor.work()
    work.scheduler = Scheduler()
    return (await store.executor.execute(compile_statement(parse(text)[0]), Lane("main"), LOCAL, work)).rows


async def _all(pages: Any) -> list[Any]:
    return [row async for page in pages for row in page]


def test_the_upkeep_waits_for_a_planned_statement(store: TimedStore, answers: list[bool]) -> None:
    expected = store(COUNT)

    async def count() -> Any:
        pages = await _begin(store, COUNT)
        store("UPDATE main SET n = 3 WHERE n = 4")
        store.engine.tick()
        store.engine.tick()
        return await _all(pages)

    assert asyncio.run(count()) == expected
    assert answers == [True, True]


def test_explain_keeps_no_rows(store: TimedStore) -> None:
    """Otherwise the next newer statement would wait for it."""
    asyncio.run(_begin(store, f"EXPLAIN {COUNT}"))
    assert not store.engine._store.tables["main"].frame.planned


def test_a_newer_statement_waits_for_an_older_one(store: TimedStore, answers: list[bool]) -> None:
    expected = store(COUNT)

    async def count_twice() -> Any:
        older = await _begin(store, COUNT)
        store("UPDATE main SET n = 3 WHERE n = 4")
        newer = asyncio.create_task(_all(await _begin(store, COUNT)))
        await asyncio.sleep(0)
        return await _all(older), await newer

    assert asyncio.run(count_twice()) == (expected, store(COUNT))
    assert set(answers) == {True}


@pytest.mark.long
def test_a_new_value_after_many_equal_ones_is_found(store: TimedStore) -> None:
    """After many rows, the decoder expects that there are no other values."""
    question = "SELECT city, count(*) FROM main WHERE n < 5 GROUP BY city"
    store(question)
    city = store.engine._store.tables["main"].frame.columns[("city",)]
    assert city.expected == {f"c{n}" for n in range(7)}
    for number, value in enumerate(["new", None, 7, [1]]):
        store(f"UPDATE k{number} ?", [Json.dump({"n": 1, "city": value})])
        assert store(question) == without_columns(store, question)


def test_a_pair_that_changes_twice_has_one_row(store: TimedStore) -> None:
    store(COUNT)
    with columns.forced({columns.frame: {"CHANGES": 2}}):
        for statement in ("UPDATE k1 ?", "UPDATE k2 ?", "UPDATE k1 ?"):
            store(statement, [Json('{"n": 3, "city": "c2"}')])
        store("DELETE k3")  # its row is found together with the second change of k1
        assert store(COUNT) == without_columns(store, COUNT)


def without_columns(store: TimedStore, text: str) -> list[tuple[Any, ...]]:
    with columns.without():
        return store(text)


def test_expired_pairs_are_not_in_the_columns(store: TimedStore) -> None:
    ((before,),) = store(COUNT)
    store("PUT late ? TTL 5s", [Json('{"n": 3, "city": "c2"}')])
    assert store(COUNT) == [(before + 1,)]
    store("BEGIN")
    assert store(COUNT) == [(before + 1,)]
    store.clock.advance(6)
    assert store.session()(COUNT) == [(before,)]
    store("ROLLBACK")
    assert has_columns(store)


def test_fields_with_unusual_names(store: TimedStore) -> None:
    store("UPDATE main SET value = ? WHERE n = 3", [Json.dump({'a"b': 1, "a\\b": 2, "a\tb": 3, "ä b": 4, "0": 5})])
    store("UPDATE main SET value = [6] WHERE n = 4")
    for field in ('"a""b"', '"a\\b"', '"a\tb"', '"ä b"', '"0"', "value[0]"):
        question = f"SELECT {field}, count(*) FROM main WHERE {field} IS NOT NULL GROUP BY {field}"
        assert store(question) == without_columns(store, question)
        assert len(store(question)) == 1


def test_replaced_pairs_are_freed(store: TimedStore) -> None:
    store(COUNT)
    frame = store.engine._store.tables["main"].frame
    store("UPDATE main SET n = 3 WHERE n = 4 AND city = 'c1'")
    for _ in range(3):
        store.engine.tick()
    assert not frame._dead
    assert len({id(entry) for entry in frame.entries}) == MANY + 1


def test_writes_of_the_transaction_are_read_from_the_pairs(store: TimedStore) -> None:
    ((before,),) = store(COUNT)
    store("BEGIN")
    store("UPDATE k3 ?", [Json('{"n": 3, "city": "c1"}')])
    assert store(COUNT) == [(before - 1,)]
    store("ROLLBACK")
    assert store(COUNT) == [(before,)]


def test_a_transaction_conflicts_if_what_columns_told_it_changes(store: TimedStore) -> None:
    other = store.session()
    store("BEGIN")
    store(COUNT)
    store("PUT new 1")
    other("UPDATE k3 ?", [Json('{"n": 4}')])
    assert store.first.refusal("COMMIT").sqlstate == "40001"


@pytest.mark.long
def test_numpy_is_loaded_by_the_first_large_scan_only(tmp_path: Path) -> None:
    """Without numpy, the same statement reads the pairs."""
    script = f"""
import sys
if sys.argv[2] == "without":
    sys.modules["numpy"] = None
import kvql
with kvql.connect(sys.argv[1], autocommit=True) as c:
    c.executemany("PUT ? ?", [(f"k{{n}}", {{"n": n % 10}}) for n in range({MANY})])
    c.execute("SELECT * WHERE key = 'k1'").fetchall()
    c.execute("SELECT * WHERE n = 1 AND key LIKE 'k11%'").fetchall()
    before = sys.modules.get("numpy") is not None
    rows = c.execute("SELECT n, count(*) WHERE n < 2 GROUP BY n").fetchall()
    print(before, sys.modules.get("numpy") is not None, rows)
"""
    for way, loaded in (("with", True), ("without", False)):
        command = [sys.executable, "-c", script, str(tmp_path / way), way]
        printed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        assert printed == f"False {loaded} [(0, {MANY // 10}), (1, {MANY // 10})]\n"


@pytest.mark.long
def test_a_server_waits_for_numpy_instead_of_reading_all_pairs(
    store: TimedStore, answers: list[bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A thread imports it. Meanwhile, the other statements go on."""
    may_end, load = threading.Event(), frame_cache._import
    monkeypatch.setattr(frame_cache, "_import", lambda: may_end.wait(WAIT_S) and load())
    for name, value in {"in_thread": True, "has_begun": False, "has_ended": False, "made": None}.items():
        monkeypatch.setattr(frame_cache._Import, name, value)

    async def count() -> Any:
        waiting = asyncio.create_task(_begin(store, COUNT))
        await asyncio.sleep(0)
        assert len(await _all(await _begin(store, "SELECT key FROM main WHERE key ^= 'k1'"))) > 1_000
        store("UPDATE main SET n = 3 WHERE n = 4")
        may_end.set()
        return await _all(await waiting)

    assert asyncio.run(count()) == without_columns(store, COUNT)
    assert answers == [True]
    assert not store.engine.status()["open_snapshots"]


@pytest.mark.long
def test_columns_are_renewed_in_idle_time(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """After many changes, most rows are dead. No statement must then decode all pairs again."""
    monkeypatch.setattr(arrays, "CODES_MAX", MANY // 2)
    monkeypatch.setattr(frame_module, "_STALE", 1_000)
    store("UPDATE main SET name = key || '-'")
    question = "SELECT count(*), min(n) FROM main WHERE name LIKE '%1%-' AND city <> 'c1'"
    store(question)
    table = store.engine._store.tables["main"]
    first = table.frame
    for number in range(30):
        store("UPDATE main SET n = n, name = ? || name WHERE n = ?", [str(number), number % 10])
        for _ in range(2):
            store.engine.tick()
        sizes = {path: made.size for path, made in table.frame.columns.items()}
        assert len(sizes) == 3
        assert set(sizes.values()) == {len(table.frame.keys)}, "the statement finds all columns complete"
        assert len(table.frame.keys) <= 2 * MANY
        assert store(question) == without_columns(store, question)
    assert table.frame is not first


@pytest.mark.long
def test_columns_that_nobody_asks_are_not_renewed(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(frame_module, "_STALE", 1_000)
    store(COUNT)
    store.engine.tick()
    store.clock.advance(RECENT_US // 1_000_000 + 1)
    for number in range(12):
        store("UPDATE main SET m = 1 WHERE key ^= ?", [f"k{number % 9 + 1}"])
        store.engine.tick()
        store.engine.tick()
    assert not has_columns(store)


@pytest.mark.long
def test_the_top_rows_may_follow_many_equal_ones(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """New rows are at the end. So it is with scores that all begin with 0."""
    store("UPDATE main SET score = 0")
    question = "SELECT key, score FROM main ORDER BY score DESC LIMIT 3"
    store(question)
    store("UPDATE main SET score = n + 1 WHERE key ^= 'k77'")
    expected = without_columns(store, question)
    monkeypatch.setattr(columnar, "ROWS_AT_ONCE", 1_000)
    monkeypatch.delattr(Snapshot, "scan")
    assert store(question) == expected


def test_an_update_reports_the_first_pair_that_fails(store: TimedStore) -> None:
    """Columns make other pages than a scan. In one page, all new values are computed before the first is stored."""
    store("PUT a1 5, a2 ?", [Json('{"n": "text"}')])
    for condition in ("city IS NULL", "key ^= 'a'"):
        assert store.first.refusal(f"UPDATE main SET n = n + 1 WHERE {condition}").sqlstate == "42804"
