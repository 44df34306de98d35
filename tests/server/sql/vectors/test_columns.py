"""Columns beside the pairs answer exactly as the pairs do, also while others write, and need no memory for long."""

from __future__ import annotations

import asyncio
import random
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines.column_cache import frame as frame_module
from kvql_server.engines.hashtable import frame_cache
from kvql_server.engines.hashtable.frame_cache import BUSY, PAUSE_US, UNUSED_US
from kvql_server.engines.hashtable.snapshots import Snapshot
from kvql_server.executor import Lane, Pages, step
from kvql_server.request.scheduler import Scheduler
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.operators import batches
from kvql_server.sql.vectors import batch_expressions, by_rows, documents, kinds, numbering, ordering
from kvql_server.sql.vectors.kernels import comparisons, numbers
from kvql_server.sql.vectors.kernels.numbers import weights_of
from kvql_server.sql.vectors.kinds import NUMBER, Typed
from msgspec.structs import replace

import kvql
from kvql.compiler import compile_statement
from kvql.parser import parse
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from tests.golden import harness
from tests.repetitions import enough
from tests.rights.people import add_user
from tests.server.timed import TimedStore
from tests.servers import WAIT_S
from tests.soak import columns

MANY = 12_000


@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(2, soak=3)))
@pytest.mark.parametrize("in_layers", [False, True], ids=["loaded", "in layers"])
@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
def test_random_statements_answer_as_without_columns(seed: int, in_layers: bool) -> None:
    steps = enough(150, soak=250)
    compared, answered = columns.run(seed, steps, in_layers=in_layers)
    assert compared > steps // 2, "most statements fail"
    assert answered > steps, "vectors have computed too few of them"


@pytest.mark.parametrize(
    "text",
    [
        "SELECT g, sum(b), sum(a) FROM t GROUP BY g",
        "SELECT g, median(a) FROM t GROUP BY g",
        "SELECT abs(a) FROM t ORDER BY abs(b)",
    ],
)
def test_the_first_row_that_fails_is_reported(text: str) -> None:
    odd = {5: {"a": True}, 6: {"a": "x"}, 8: {"b": "y"}}
    with columns.forced(columns.SMALL), kvql.connect(":memory:", autocommit=True) as connection:
        connection.execute("CREATE NAMESPACE t")
        connection.execute("USE t")
        pairs = [(f"k{n:02}", {"g": n % 2, "a": n, "b": n} | odd.get(n, {})) for n in reversed(range(90))]
        connection.executemany("PUT ? ?", pairs)
        with columns.without():
            expected = columns.answer(connection, text)
        assert "BOOLEAN" in expected[1]
        assert columns.answer(connection, text) == expected


@pytest.mark.parametrize(
    "expression",
    [
        "CASE 'k3' WHEN 5 THEN 1 WHEN u THEN 2 ELSE 3 END",
        "CASE '5' WHEN 5 THEN 1 WHEN u THEN 2 ELSE 3 END",
        "CASE 'k3' WHEN 5 THEN u END",
        "CASE CAST(day AS date) WHEN 'never' THEN u ELSE 'other' END",
    ],
)
@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
def test_a_case_with_a_field_compares_by_the_rules_for_documents(expression: str) -> None:
    with columns.forced(columns.SMALL), kvql.connect(":memory:", autocommit=True) as connection:
        connection.executemany("PUT ? ?", [(f"k{n:02}", {"u": f"k{n}", "day": "2030-01-02"}) for n in range(90)])
        text = f"SELECT key, {expression} FROM main ORDER BY key"
        with columns.without():
            expected = columns.answer(connection, text)
        assert columns.answer(connection, text) == expected


FAULTS = {
    "round to the floor": (numbers, "_ROUNDINGS", {**numbers._ROUNDINGS, "round": numbers._ROUNDINGS["floor"]}),
    "< as <=": (comparisons, "TESTS", {**comparisons.TESTS, pb.OP_LT: comparisons.TESTS[pb.OP_LE]}),
    "odd values as NULL": (kinds.Typed, "odd_rows", None),
    "no notices": (batch_expressions.Field, "_witness", lambda *_: None),
    "DESC as ASC": (ordering, "_reversed", lambda digit, rows: digit(rows)),
    "all values as one": (numbering, "exact_tokens", lambda vector: (0, [0])),
    "writes unseen": (frame_module.Frame, "note", lambda *_: None),
}


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
def test_the_comparison_finds_a_planted_fault(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*FAULTS[fault])
    with pytest.raises(AssertionError, match="without columns"):
        [columns.run(seed, 250) for seed in range(6)]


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
    with columns.forced({batches: {"VECTOR_ROWS": 0}}):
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
@pytest.mark.parametrize("seed", range(enough(2, soak=4)))
def test_a_snapshot_stays_the_same_while_others_write(seed: int, tmp_path: Path) -> None:
    choices = random.Random(seed)
    store, statements = TimedStore("hashtable", tmp_path), columns.Statements(choices)
    scheduler, running, expires = Restless(choices), 4, choices.random() < 0.5

    def write() -> None:
        key = f"k{choices.randrange(100)}"
        if choices.random() < 0.8:
            ttl = choices.choice(["", "", " TTL 5s", " TTL 1h"]) if expires else ""
            store(f"UPSERT ? ?{ttl}", [key, statements.document(0)])
        else:
            store("DELETE FROM main WHERE key = ?", [key])

    async def reader() -> None:
        nonlocal running
        for _ in range(10):
            lane, text = Lane("main"), re.sub(r"(FROM|JOIN) t\b", r"\1 main", statements.query())
            await _answer(store, lane, "BEGIN READ ONLY", None)
            try:
                found = await _answer(store, lane, text, scheduler)
            except kvql.Error as e:
                if e.sqlstate == "57014":  # it would never end
                    raise
            else:
                with columns.without():
                    expected = step(_answer(store, lane, text, None))

                assert found == expected, f"{text}\n{found}\n{expected}"
            lane.rollback()
        running -= 1

    async def writer() -> None:
        while running:
            for _ in range(choices.randrange(20)):
                write()
            store.clock.advance(choices.randrange(2))
            for _ in store.engine.upkeep():
                await asyncio.sleep(0)
            for _ in range(choices.choice([1, 30, 300])):
                await asyncio.sleep(0)

    async def all_of_them() -> None:
        await asyncio.gather(*[reader() for _ in range(4)], writer())

    with columns.forced(columns.SMALL):
        for _ in range(100):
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


@pytest.mark.long
def test_explain_names_the_columns(store: TimedStore) -> None:
    assert store(f"EXPLAIN {COUNT}")[0] == ("read", "columns city, n of namespace main")
    assert store("EXPLAIN DELETE FROM main WHERE n = 3")[0] == ("read", "columns n of namespace main")
    assert store("EXPLAIN SELECT * FROM main WHERE key = 'k1'")[0][1].startswith("point")


@pytest.mark.long
def test_columns_are_freed_when_nobody_uses_them(store: TimedStore) -> None:
    (before,) = store(COUNT)
    assert has_columns(store)
    store.engine.tick()
    store.clock.advance(UNUSED_US // 1_000_000 + 1)
    store.engine.tick()
    assert not has_columns(store)
    assert store(COUNT) == [before]
    assert has_columns(store)


@pytest.mark.long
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


@pytest.mark.long
def test_making_columns_takes_turns(store: TimedStore) -> None:
    scheduler = Counting()
    step(_answer(store, Lane("main"), COUNT, scheduler))
    assert has_columns(store)
    assert scheduler.offers > MANY // documents.STEP, "one for each page of the columns"


@pytest.mark.long
def test_long_values_are_decoded_in_short_steps(store: TimedStore) -> None:
    """Also, columns never keep copies of long texts."""
    store("UPDATE main SET body = key || ? WHERE n = 3", ["x" * 50_000])
    scheduler = Counting()
    question = "SELECT count(*) FROM main WHERE body = 'k3'"
    step(_answer(store, Lane("main"), question, scheduler))
    assert scheduler.offers > MANY // 10 * 50_000 // (1 << 20)
    assert store.engine._store.tables["main"].frame.columns.columns["value", "body"].nbytes < 10 * MANY
    assert store(question) == without_columns(store, question)


@pytest.mark.long
def test_the_upkeep_adds_changed_pairs_unless_there_are_many(store: TimedStore) -> None:
    store(COUNT)
    frame = store.engine._store.tables["main"].frame
    store("UPDATE main SET n = 3 WHERE n = 4 AND city = 'c1'")
    assert frame.pending
    store.engine.tick()
    assert not frame.pending
    store("UPDATE main SET n = 5 WHERE n < 5")
    before = frame.pending
    assert before >= BUSY
    store.engine.tick()
    assert frame.pending == before, "an import goes on"
    store.engine.tick()
    assert not frame.pending
    assert store(COUNT) == without_columns(store, COUNT)


@pytest.mark.long
def test_the_upkeep_reaches_the_columns_while_others_write(store: TimedStore) -> None:
    store(COUNT)
    frame = store.engine._store.tables["main"].frame
    store("UPDATE main SET n = 3 WHERE n = 4 AND city = 'c1'")
    rows = len(frame.keys) + frame.pending
    for _ in store.engine.upkeep():
        store("UPDATE k1 ?", [Json('{"n": 1}')])
    assert len(frame.keys) >= rows


@pytest.fixture
def no_scans(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a statement fail if it reads the pairs instead of the columns."""
    scan = Snapshot.scan
    monkeypatch.setattr(Snapshot, "scan", lambda self, name, *more: None if name == "main" else scan(self, name, *more))


async def _begin(store: TimedStore, text: str) -> Any:
    """Plan a query on a server, and return its pages, which are not computed yet."""
    work = store.executor.work()
    work.scheduler = Scheduler()
    return (await store.executor.execute(compile_statement(parse(text)[0]), Lane("main"), LOCAL, work)).rows


async def _all(pages: Any) -> list[Any]:
    return [row async for page in pages for row in page]


@pytest.mark.long
@pytest.mark.usefixtures("no_scans")
def test_a_planned_statement_keeps_its_snapshot(store: TimedStore) -> None:
    expected = store(COUNT)

    async def count() -> Any:
        pages = await _begin(store, COUNT)
        store("UPDATE main SET n = 3 WHERE n = 4")
        store.engine.tick()
        store.engine.tick()
        return await _all(pages)

    assert asyncio.run(count()) == expected


@pytest.mark.long
@pytest.mark.usefixtures("no_scans")
def test_an_older_statement_can_follow_a_newer_one(store: TimedStore) -> None:
    expected = store(COUNT)

    async def count_twice() -> Any:
        older = await _begin(store, COUNT)
        store("UPDATE main SET n = 3 WHERE n = 4")
        newer = asyncio.create_task(_all(await _begin(store, COUNT)))
        await asyncio.sleep(0)
        return await _all(older), await newer

    assert asyncio.run(count_twice()) == (expected, store(COUNT))


@pytest.mark.long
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


@pytest.mark.long
def test_fields_with_unusual_names(store: TimedStore) -> None:
    store("UPDATE main SET value = ? WHERE n = 3", [Json.dump({'a"b': 1, "a\\b": 2, "a\tb": 3, "ä b": 4, "0": 5})])
    store("UPDATE main SET value = [6] WHERE n = 4")
    for field in ('"a""b"', '"a\\b"', '"a\tb"', '"ä b"', '"0"', "value[0]"):
        question = f"SELECT {field}, count(*) FROM main WHERE {field} IS NOT NULL GROUP BY {field}"
        assert store(question) == without_columns(store, question)
        assert len(store(question)) == 1


@pytest.mark.long
def test_replaced_pairs_are_freed(store: TimedStore) -> None:
    store(COUNT)
    frame = store.engine._store.tables["main"].frame
    store("UPDATE main SET n = 3 WHERE n = 4 AND city = 'c1'")
    for _ in range(3):
        store.engine.tick()
    assert len(frame.entries) > MANY + 100
    assert len({id(entry) for entry in frame.entries}) == MANY + 1


@pytest.mark.usefixtures("no_scans")
def test_writes_of_the_transaction_are_a_difference(store: TimedStore) -> None:
    ((before,),) = store(COUNT)
    store("BEGIN")
    store("UPDATE k3 ?", [Json('{"n": 3, "city": "c1"}')])
    assert store(COUNT) == [(before - 1,)]
    store("ROLLBACK")
    assert store(COUNT) == [(before,)]


@pytest.mark.long
@pytest.mark.usefixtures("no_scans")
def test_the_past_is_a_difference(store: TimedStore) -> None:
    before, ((revision,),) = store(COUNT), store("SELECT max(key.revision) FROM main")
    store("DELETE FROM main WHERE n = 3 AND city = 'c2'; PUT new ?", [Json('{"n": 3, "city": "c3"}')])
    assert store(COUNT.replace("main", f"main AS OF REVISION {revision}")) == before != store(COUNT)


def test_explain_analyze_says_what_was_computed_one_by_one(store: TimedStore) -> None:
    question = "EXPLAIN ANALYZE SELECT sum(n * 2) FROM main"
    assert "for *" not in store(question)[1][1]
    store("UPDATE main SET n = 0.1::float + 0.2::float WHERE key = 'k5'")
    stage, detail, rows, _ = store(question)[1]
    assert (stage, rows) == ("aggregate", 1)
    assert re.fullmatch("sum; one by one: .*[1-9] for [*].*", detail)
    assert "1 for sum" in detail


def _calls(rows: list[Any], name: str) -> int:
    """Return how often EXPLAIN ANALYZE says that the code for single rows has computed a function."""
    found = re.search(f"([0-9,]+) for {re.escape(name)}", " ".join(row[1] for row in rows))
    return int(found[1].replace(",", "")) if found else 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("condition", "name"), [("length(key || n) > 5", "||"), ("jsonb_exists(value, 'new')", "jsonb_exists")]
)
def test_a_function_runs_again_only_for_changed_pairs(store: TimedStore, condition: str, name: str) -> None:
    question = f"SELECT count(*) FROM main WHERE {condition}"
    assert _calls(store(f"EXPLAIN ANALYZE {question}"), name) == MANY
    store("UPDATE main SET new = 1, n = 1000 WHERE key IN ('k1', 'k2')")
    assert _calls(store(f"EXPLAIN ANALYZE {question}"), name) == 2
    assert store(question) == without_columns(store, question)


@pytest.mark.long
def test_the_results_of_functions_are_not_shared_between_users(store: TimedStore) -> None:
    request = compile_statement(parse("EXPLAIN ANALYZE SELECT count(*) FROM main WHERE length(key || n) > 5")[0])
    calls = []
    for user in ("ann", "ann", "bob"):
        result = step(store.executor.execute(request, Lane("main"), replace(LOCAL, name=user), store.executor.work()))
        calls.append(_calls(list(result.rows), "||"))
    assert calls == [MANY, 0, MANY]


@pytest.mark.long
def test_the_results_of_a_function_outlive_the_columns_of_another_namespace(store: TimedStore) -> None:
    store("CREATE NAMESPACE other; INSERT INTO other SELECT key, value FROM main")
    store("UPDATE main SET m = substr(key, 2)::integer; UPDATE other SET m = substr(key, 2)::integer")
    store("SELECT max(m::text) FROM (SELECT m FROM main UNION ALL SELECT m FROM other) AS t")
    list(store.engine._store.tables["main"].frame.free())
    store.engine._store.tables["main"].frame = None
    assert store("SELECT count(DISTINCT m::text), max(m::text) FROM other") == [(MANY, "9999")]


@pytest.mark.long
def test_the_results_of_functions_take_no_more_memory_than_the_pairs(store: TimedStore) -> None:
    table = store.engine._store.tables["main"]
    for number in range(6):
        store(f"SELECT count(*) FROM main WHERE length(concat(key, n, '{number}')) > 5")
    kept = [one.nbytes for one in table.frame.columns.columns.values() if isinstance(one, by_rows.Different)]
    assert 0 < len(kept) < 6
    assert sum(kept) <= table.bytes * 1.1


@pytest.mark.long
def test_columns_take_no_more_memory_than_the_pairs(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(frame_cache, "_BYTES_FREE", 0)
    question = "SELECT " + ", ".join([f"max(key || '{n}')" for n in range(5)]) + " FROM main"
    expected, table = store(question), store.engine._store.tables["main"]
    assert table.frame.bytes > table.bytes
    held = table.frame.bytes
    store.engine.tick()
    assert table.frame.bytes == held, "columns that are in use must stay"
    store.clock.advance(frame_cache.BUSY_US // 1_000_000)
    store.engine.tick()
    assert table.frame.bytes <= table.bytes
    assert store(question) == expected


@pytest.mark.long
def test_an_open_transaction_cannot_make_the_columns_grow(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """While it is open, the upkeep frees nothing."""
    monkeypatch.setattr(frame_cache, "_BYTES_FREE", 0)
    table = store.engine._store.tables["main"]
    store("BEGIN")
    for number in range(16):
        assert store(f"SELECT max(key || '{number}') FROM main") == [(f"k9999{number}",)]
        assert table.frame.bytes < 5 * table.bytes


def test_long_results_are_not_kept_in_vectors(store: TimedStore) -> None:
    assert store("SELECT max(length(repeat(key, 500))) FROM main") == [(3000,)]
    table = store.engine._store.tables["main"]
    assert table.frame.bytes < table.bytes


@pytest.mark.usefixtures("no_scans")
def test_a_key_prefix_is_a_part_of_the_columns(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """No function sees a hidden value, and EXPLAIN says nothing that depends on hidden pairs."""
    store("UPDATE main SET city = 'secret' WHERE key = 'k0'")
    store("SELECT count(DISTINCT city) FROM main")
    ann = store.session(add_user(store.engine, "ann"))
    store("GRANT READ ON NAMESPACE main WHERE KEY LIKE 'k2%' TO ann")
    seen: list[str] = []
    monkeypatch.setattr(functions.find("upper"), "_chosen", {(str,): lambda text: seen.append(text) or text.upper()})
    question = "SELECT count(*), max(upper(city)) FROM main"
    assert ann(question) == [(1111, "C6")]
    assert set(seen) == {f"c{n}" for n in range(7)}
    assert not re.search("columns|one by one", str(ann(f"EXPLAIN ANALYZE {question}")))


@pytest.mark.long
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
    store: TimedStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A thread imports it. Meanwhile, the other statements go on."""
    may_end, load = threading.Event(), frame_cache._import
    monkeypatch.setattr(frame_cache, "_import", lambda: may_end.wait(WAIT_S) and load())
    for name, value in {"in_thread": True, "has_begun": False, "has_ended": False, "made": None}.items():
        monkeypatch.setattr(frame_cache._Import, name, value)

    asked = mock.Mock(wraps=frame_cache._frame_maker)
    monkeypatch.setattr(frame_cache, "_frame_maker", asked)

    async def begins_again(waiting: asyncio.Task[Any]) -> None:
        enough = asked.call_count + 3  # the first may come from an attempt that has begun earlier
        while asked.call_count < enough:
            assert not waiting.done()
            await asyncio.sleep(0.001)

    async def count() -> Any:
        waiting = asyncio.create_task(_begin(store, COUNT))
        await begins_again(waiting)
        assert len(await _all(await _begin(store, "SELECT key FROM main WHERE key ^= 'k1'"))) > 1_000
        store("UPDATE main SET n = 3 WHERE n = 4")
        await begins_again(waiting)
        may_end.set()
        return await _all(await waiting)

    assert asyncio.run(count()) == without_columns(store, COUNT)
    assert has_columns(store)
    assert not store.engine.status()["open_snapshots"]


@pytest.mark.long
def test_columns_with_many_dead_rows_are_freed(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(frame_module, "_STALE", 1_000)
    store(COUNT)
    store.engine.tick()
    assert has_columns(store)
    for at in [*range(0, MANY, 1000)] * 2:  # by key, because a repeated scan would make new columns
        store(f"UPSERT {', '.join(['? 1'] * 1000)}", [f"k{n}" for n in range(at, at + 1000)])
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
    monkeypatch.delattr(Snapshot, "scan")
    assert store(question) == expected


def test_an_update_reports_the_first_pair_that_fails(store: TimedStore) -> None:
    """Columns make other pages than a scan. In one page, all new values are computed before the first is stored."""
    store("PUT a1 5, a2 ?", [Json('{"n": "text"}')])
    for condition in ("city IS NULL", "key ^= 'a'"):
        assert store.first.refusal(f"UPDATE main SET n = n + 1 WHERE {condition}").sqlstate == "42804"


@pytest.mark.long
def test_an_error_marks_the_first_of_equal_conditions(store: TimedStore) -> None:
    question = "SELECT key FROM main WHERE CASE WHEN n THEN n WHEN n THEN TRUE END"
    with pytest.raises(kvql.Error) as with_them:
        store(question)
    with pytest.raises(kvql.Error) as without_them:
        without_columns(store, question)
    assert with_them.value.item == without_them.value.item == 2


@pytest.mark.parametrize(("size", "gets_columns"), [(300, False), (2_000, True)])
def test_a_repeated_scan_gets_columns_unless_it_is_short(size: int, gets_columns: bool) -> None:
    text = "SELECT city, sum(n) GROUP BY city"
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executemany("PUT ? ?", [(f"k{n}", {"city": n % 2, "n": 1}) for n in range(size)])
        assert "columns" not in str(con.execute(f"EXPLAIN {text}").fetchall())
        for _ in range(12):
            assert con.execute(text).fetchall() == [(0, size // 2), (1, size // 2)]
        assert ("columns" in str(con.execute(f"EXPLAIN {text}").fetchall())) is gets_columns


@pytest.mark.parametrize("scale", range(5))
def test_the_shortcut_for_the_weights_of_small_numbers_is_exact(scale):
    small = [0, 1, -7, 10**scale - 1, 10**scale, -(10**scale) - 1, 10 ** (scale + 4) - 1]
    shortcut = weights_of(Typed(NUMBER, np.array(small), scale=scale))
    general = weights_of(Typed(NUMBER, np.array([*small, 10**12]), scale=scale))
    assert [one.tolist() for one in shortcut] == [one[:-1].tolist() for one in general]
