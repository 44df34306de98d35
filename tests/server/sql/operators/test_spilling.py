"""Queries that use temporary files have the same rows in the same order, the same notices and the same errors."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines import opening
from kvql_server.request import memory
from kvql_server.sql.operators import spilling, spools
from kvql_server.system.clock import SystemClock
from kvql_server.system.settings import Settings

import kvql
from tests.postgres import data, queries
from tests.repetitions import enough
from tests.server.busy import BusyStore
from tests.server.here import use_settings
from tests.soak import columns
from tests.soak.column_statements import Statements

TINY: dict[Any, dict[str, Any]] = {
    memory: {"_ROOM_MIN": 1500},
    spools: {"_BLOCK_MIN": 300},
    spilling: {"_PARTITIONS": 3},
}
WAYS = pytest.mark.parametrize("way", ["rows", "columns"])


@pytest.fixture
def spilled(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count the temporary files by the class of their operator."""
    counts, begin = Counter[str](), spilling.Spill.__init__

    def counted(self: spilling.Spill, owner: Any) -> None:
        counts[type(owner).__name__] += 1
        begin(self, owner)

    monkeypatch.setattr(spilling.Spill, "__init__", counted)
    return counts


@contextmanager
def both(folder: Path, way: str, spill_bytes: int) -> Iterator[tuple[Any, Any]]:
    sizes = columns.SMALL | TINY if spill_bytes == 1 else {}
    with (
        columns.forced(sizes),
        columns.without() if way == "rows" else columns.forced({}),
        kvql.connect(folder, autocommit=True) as usual,
        kvql.connect(folder, autocommit=True, limits={"spill_bytes": spill_bytes}) as small,
    ):
        yield usual, small


def compare(usual: Any, small: Any, text: str, change: str = "") -> bool:
    """Compare the answers, and return whether they are rows. ``change`` runs before, and is rolled back."""
    texts = ["BEGIN", change, text, "ROLLBACK"] if change else [text]
    expected = [columns.answer(usual, one) for one in texts]
    assert [columns.answer(small, one) for one in texts] == expected, texts
    return all(answer[0] != "Error" for answer in expected)


@pytest.mark.long
@pytest.mark.parametrize(("way", "seed"), [("rows", 1), ("columns", 2)])
def test_generated_queries_on_tables(
    tmp_path: Path, spilled: Counter[str], way: str, seed: int, count: int = 60
) -> None:
    with both(tmp_path, way, 1) as (usual, small):
        for text in data.for_kvql(seed):
            usual.execute(text)
        cases = [queries.case(seed, number) for number in range(count)]
        answered = sum([compare(usual, small, one.query, one.change) for one in cases])
    assert answered > count // 2
    assert {"Sort", "Aggregate", "HashJoin"} <= spilled.keys()


@pytest.mark.long
@pytest.mark.parametrize(("way", "seed"), [("rows", 1), ("columns", 2)])
def test_generated_queries_on_mixed_values(tmp_path: Path, spilled: Counter[str], way: str, seed: int) -> None:
    count = enough(35, soak=70)
    statements = Statements(random.Random(seed))
    with both(tmp_path, way, 1) as (usual, small):
        usual.execute("CREATE NAMESPACE t")
        usual.executemany(
            "INSERT INTO t (key, value) VALUES (?, ?)",
            [(f"k{n}", statements.document(0.1 * (seed % 3))) for n in range(70)],
        )
        answered = sum([compare(usual, small, statements.query("t")) for _ in range(count)])
    assert answered > count // 3
    assert {"Sort", "Aggregate"} <= spilled.keys()


LARGE = [
    ("Sort", "SELECT key, value, key.version FROM t ORDER BY mixed DESC NULLS FIRST, city"),
    ("Sort", "SELECT key FROM t ORDER BY city DESC LIMIT 900 OFFSET 7"),
    ("Sort", "SELECT '2020-01-31'::timestamp + i FROM (SELECT interval '1 month' * id AS i FROM t ORDER BY 1) q"),
    ("Sort", "SELECT id FROM t ORDER BY value"),
    (
        "Aggregate",
        "SELECT mixed, count(*), sum(price), min(city), array_agg(id ORDER BY id DESC) FROM t GROUP BY mixed",
    ),
    ("Aggregate", "SELECT id, count(*) FROM t WHERE mixed > 5 GROUP BY id"),
    ("Aggregate", "SELECT count(DISTINCT mixed), sum(DISTINCT id) FILTER (WHERE id > 9), count(*), avg(price) FROM t"),
    ("Aggregate", "SELECT id % 2, count(DISTINCT key), count(*) FILTER (WHERE price > 5) FROM t GROUP BY 1"),
    ("Window", "SELECT key, rank() OVER w, lag(key) OVER w, sum(id) OVER w FROM t WINDOW w AS (ORDER BY mixed)"),
    ("Window", "SELECT key, count(*) OVER (PARTITION BY id % 2 ORDER BY price DESC RANGE 2 PRECEDING) FROM t"),
    ("Window", "SELECT value, count(*) OVER () FROM t"),
    (
        "Named",
        "WITH w AS (SELECT id, md5(key) AS m, value FROM t) SELECT a.m, b.value FROM w a JOIN w b ON a.id = b.id + 1",
    ),
    ("Distinct", "SELECT DISTINCT mixed, city FROM t"),
    ("Distinct", "SELECT DISTINCT ON (id % 1100) key FROM t ORDER BY id % 1100, price"),
    ("Distinct", "SELECT id FROM t UNION SELECT mixed FROM t"),
    ("Subtract", "SELECT mixed FROM t WHERE mixed <> 7 EXCEPT SELECT id FROM t WHERE mixed <> 9"),
    ("Subtract", "SELECT id / 2 FROM t INTERSECT ALL SELECT id * 2 / 3 FROM t"),
    ("HashJoin", "SELECT a.key, b.key, b.city FROM t a JOIN t b ON a.mixed = b.id"),
    ("HashJoin", "SELECT a.key, b.key FROM t a LEFT JOIN t b ON a.id = b.mixed AND a.price < b.price"),
    ("HashJoin", "SELECT a.key, b.value FROM t a FULL JOIN t b ON a.mixed = b.id + 700"),
    ("HashJoin", "SELECT n, b.key FROM generate_series(0, 2) AS n LEFT JOIN t b ON n = b.id / 1400"),
    ("HashJoin", "SELECT n, b.key FROM generate_series(0, 2) AS n FULL JOIN t b ON n * 700 > b.id"),
    ("Window", "SELECT key, rank() OVER (PARTITION BY city ORDER BY price), sum(id) OVER (PARTITION BY id / 9) FROM t"),
]


def pairs() -> Iterator[tuple[str, dict[str, Any]]]:
    r = random.Random(7)
    for id in range(1500):
        n = r.randrange(900)
        mixed = r.choice([n, n, n, n, float(n), n + 0.5, f"t{n}", None, n % 2 == 0, [n], {"n": n}, 2**63 + n])
        yield (
            f"k{r.randrange(10**9)}",
            {"id": id, "city": f"c{r.randrange(40)}", "price": r.randrange(99) / 4, "mixed": mixed},
        )


@pytest.mark.guarantee("consistent-results")
@pytest.mark.long
@WAYS
def test_each_operator_spills(tmp_path: Path, spilled: Counter[str], way: str) -> None:
    with both(tmp_path, way, 40_000) as (usual, small):
        with usual.transaction():
            usual.executemany("INSERT INTO t (key, value) VALUES (?, ?)", pairs())
        usual.execute("UPDATE t SET price = price + 1 WHERE id % 3 = 0")
        for operator, text in LARGE:
            spilled.clear()
            assert compare(usual, small, text), text
            assert spilled[operator], text


@pytest.mark.long
def test_on_a_server(spilled: Counter[str]) -> None:
    """There, threads write and read the files, and the work is cut into smaller pieces."""
    busy = BusyStore(engine=opening.in_memory(SystemClock()))
    busy.run(f"PUT {', '.join(['? ?'] * 1500)}", [one for pair in pairs() for one in pair])
    with columns.forced({}):
        for operator, text in enough([LARGE[0], *LARGE[6:19:3]], soak=LARGE[::3]):  # one query for an operator
            answers = []
            for spill_bytes in (10**9, 40_000):
                use_settings(busy.executor, Settings(spill_bytes=spill_bytes))
                spilled.clear()
                answers.append(repr(busy.rows(text)))
            assert answers[0] == answers[1] and spilled[operator], text


@pytest.mark.long
@WAYS
def test_a_row_that_limit_leaves_out_causes_no_error(tmp_path: Path, spilled: Counter[str], way: str) -> None:
    failing = "(SELECT id + 0 / (2999 - id) AS n FROM t) AS q"
    with both(tmp_path, way, 40_000) as (usual, small):
        usual.execute("CREATE NAMESPACE t")
        with usual.transaction():
            usual.executemany(
                "INSERT INTO t (key, value) VALUES (?, ?)", [(f"k{n:04}", {"id": n}) for n in range(3000)]
            )
        for text in (f"SELECT DISTINCT n FROM {failing}", f"SELECT n, t.key FROM {failing} LEFT JOIN t ON id = n"):
            spilled.clear()
            assert compare(usual, small, f"{text} LIMIT 2900") and not compare(usual, small, text)
            assert spilled


def test_rows_that_spill_have_their_effects_once(tmp_path: Path, spilled: Counter[str]) -> None:
    with kvql.connect(tmp_path, autocommit=True, limits={"spill_bytes": 20_000}) as small:
        small.execute("CREATE SEQUENCE ids")
        numbers = "SELECT nextval('ids') AS n FROM generate_series(1, 1000)"
        assert small.execute(f"SELECT max(n) FROM (SELECT n FROM ({numbers}) GROUP BY n)").fetchall() == [(1000,)]
        assert small.execute(f"SELECT 1001 INTERSECT {numbers}").fetchall() == [(1001,)]
    assert spilled["Aggregate"] and spilled["Subtract"]


def test_random_rows_are_distinct(tmp_path: Path, spilled: Counter[str]) -> None:
    with kvql.connect(tmp_path, limits={"spill_bytes": 20_000}) as small:
        rows = small.execute("SELECT DISTINCT floor(random() * 1000) FROM generate_series(1, 5000)").fetchall()
    assert len(rows) == len(set(rows)) > 900 and spilled["Distinct"]


@pytest.mark.long
@pytest.mark.parametrize("spill_bytes", ["300kB", "100MB"])
def test_sorted_values_from_layers(tmp_path: Path, spill_bytes: str) -> None:
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute(
            "INSERT INTO t SELECT n::text, json_build_object('n', n * 7919 % 12007) FROM generate_series(1, 12000) n"
        )
        con.execute("VACUUM")
    with kvql.connect(tmp_path, limits={"spill_bytes": spill_bytes}) as con:
        rows = con.execute("SELECT key, value FROM t ORDER BY n").fetchall()
    expected = sorted([(n * 7919 % 12007, str(n)) for n in range(1, 12001)])
    assert rows == [(key, {"n": n}) for n, key in expected]


@pytest.mark.long
@pytest.mark.parametrize("on", ["b.key = a.other", "b.other = a.key"])
def test_a_write_with_a_large_join(tmp_path: Path, on: str) -> None:
    with both(tmp_path, "columns", 20_000) as (usual, small):
        rows = [(f"k{n}", {"n": n, "other": f"k{n * 7 % 600}"}) for n in range(600)]
        usual.executemany("INSERT INTO t (key, value) VALUES (?, ?)", rows)
        assert compare(usual, small, "SELECT key, n FROM t", f"UPDATE t a SET n = b.n FROM t b WHERE {on}")
        assert compare(usual, small, f"SELECT a.n, b.n FROM t a JOIN t b ON {on}")
