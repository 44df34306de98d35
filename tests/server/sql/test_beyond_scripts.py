"""Rules of docs/reference that golden scripts cannot show: times, positional parameters and limits."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import pytest

import kvql
from kvql import errors


@pytest.fixture
def con() -> Any:
    with kvql.connect(":memory:", autocommit=True, limits={"transaction_bytes_max": "64MB"}) as connection:
        yield connection


def test_positional_parameters(con: Any) -> None:
    con.execute("INSERT INTO main VALUES (?, ?), (?, ? + 1)", ["a", 1, "b", 1])
    assert con.execute("SELECT key, ?2 || ?1 || ?2 FROM main WHERE value = ?3", ["x", "-", 2]).fetchall() == [
        ("b", "-x-")
    ]
    assert con.execute("SELECT key FROM main ORDER BY key LIMIT ? OFFSET ?", [1, 1]).fetchall() == [("b",)]
    assert con.execute("SELECT '?', {\"a\": [?]}", [5]).fetchall() == [("?", {"a": [5]})]
    for given in ([], [1, 2], None):
        with pytest.raises(kvql.ProgrammingError) as caught:
            con.execute("SELECT ?", given)
        assert caught.value.sqlstate == errors.UNDEFINED_PARAMETER and caught.value.span is not None


def test_explain_analyze_executes_and_measures(con: Any) -> None:
    con.execute("INSERT INTO main VALUES ('user:1', 1), ('user:2', 2), ('x', 'text')")
    query = "EXPLAIN ANALYZE SELECT key FROM main WHERE key ^= 'user:' AND value > 1 ORDER BY value LIMIT 5"
    cursor = con.execute(query)
    assert [column[0] for column in cursor.description] == ["stage", "detail", "rows", "time_ms"]
    rows = cursor.fetchall()
    counts = [(stage, count) for stage, _, count, _ in rows]
    assert counts == [("read", 2), ("filter", 1), ("project", 1), ("top", 1)]
    assert all(spent is None or (type(spent) is Decimal and spent >= 0) for *_, spent in rows)
    # notices of the statement are returned too
    cursor = con.execute("EXPLAIN ANALYZE SELECT key FROM main WHERE value > 1")
    assert cursor.fetchall() and [n.message for n in cursor.notices] == ["1 row skipped: value is TEXT"]
    for statement, count in (
        ("UPDATE main SET value = value + 1 WHERE key ^= 'user:'", 2),
        ("INSERT INTO main VALUES ('new', 1), ('x', 2) ON CONFLICT DO NOTHING", 1),
        ("DELETE FROM main WHERE key = 'x'", 1),
        ("PUT put 1", 1),
        ("TRUNCATE NAMESPACE main", 4),
    ):
        *_, last = con.execute(f"EXPLAIN ANALYZE {statement}").fetchall()
        assert last[2] == count and last[3] > 0, statement
    assert con.execute("COUNT").fetchone() == (0,)


@pytest.mark.long
def test_a_write_that_is_too_large_is_refused_whole(con: Any) -> None:
    for n in range(70):
        con.execute("PUT ? ?", [f"k{n:02}", "x" * 1_000_000])
    update = "UPDATE main SET value = 'y' || substr(value, 2)"
    con.execute("BEGIN")
    with pytest.raises(kvql.OperationalError) as caught:
        con.execute(update)
    assert caught.value.sqlstate == errors.LIMIT
    con.execute("ROLLBACK")
    shown = "SELECT count(*), max(key.version), min(substr(value, 1, 1)), count(DISTINCT key.revision) FROM main"
    assert con.execute(shown).fetchall() == [(70, 1, "x", 70)]
    # outside a transaction, a statement of any size can be committed
    con.execute(update)
    assert con.execute(shown).fetchall() == [(70, 2, "y", 1)]


@pytest.mark.parametrize(
    "condition",
    ["value LIKE '%a%a%a%a%a%a%a%a%a%b'", "value LIKE '%_a_%_a_%_a_%_b'", "value ~ '(a*)*b'", "value ~* '(a|a|a)*$b'"],
)
def test_patterns_take_linear_time(con: Any, condition: str) -> None:
    spent = []
    for size in (50_000, 400_000):
        con.execute("UPSERT k ?", ["a" * size])
        started = time.process_time()
        assert con.execute(f"SELECT key FROM main WHERE {condition}").fetchall() == []
        spent.append(time.process_time() - started)
    assert spent[1] < 1 + 40 * spent[0], spent  # eight times the length; quadratic time would be 64 times as much


@pytest.mark.long
def test_texts_beside_times(con: Any) -> None:
    """Columns, indexes and plans that are used again read a constant text as a time, too."""
    con.execute("CREATE TABLE calls (at TIMESTAMP, n INTEGER)")
    start = datetime(2026, 1, 1, tzinfo=UTC)
    rows = [(start + timedelta(minutes=n * 13 % 50_000), n) for n in range(10_000)]  # enough for columns
    with con.transaction():
        con.executemany("INSERT INTO calls (at, n) VALUES (?, ?)", rows)
    for index in (False, True):
        if index:
            con.execute("CREATE INDEX ON calls (at)")
        for condition in ("at < ?", "at = ?", "at IN (?, ?1)", "at BETWEEN ? AND '2026-01-20'", "? < at", "at <> ?"):
            for day in (3, 1, 31):
                query = f"SELECT count(*) FROM calls WHERE {condition}"
                time = start + timedelta(days=day - 1)
                assert con.execute(query, [f"2026-01-{day:02}"]).fetchall() == con.execute(query, [time]).fetchall()


@pytest.mark.parametrize("column", ["key", "value.n"])
def test_an_index_tells_columns_called_key_and_value_from_those_of_the_pair(con: Any, column: str) -> None:
    con.execute("CREATE TABLE t (id int PRIMARY KEY, key text, value jsonb, n int)")
    con.execute("""INSERT INTO t VALUES (1, 'a', '{"n": 5}', 7), (2, 'b', '{"n": 7}', 5)""")
    con.execute(f"CREATE INDEX ON t ({column})")
    for where, found in (("key.key < 'a'", [1, 2]), ("key = 'b'", [2]), ("value.n = 5", [1]), ("key.value.n = 5", [2])):
        assert [number for (number,) in con.execute(f"SELECT id FROM t WHERE {where}")] == found


def test_the_name_of_a_source_means_its_row_before_many_other_arguments(con: Any) -> None:
    con.execute("""INSERT INTO main VALUES ('a', {"n": 1})""")
    others = ", 'other', 1" * 30
    [(built,)] = con.execute(f"SELECT jsonb_build_object('row', m{others}) FROM main m")
    assert built["row"] == {"key": "a", "n": 1}


@pytest.mark.parametrize(
    ("statement", "stored"),
    [
        ("UPDATE main SET value = '[1]' || ' item'", "[1] item"),
        ("UPDATE main SET value = coalesce('[1]', 'x')", "[1]"),
        (
            "INSERT INTO main VALUES ('a', 'z') ON CONFLICT (key) DO UPDATE SET value = 'x' || 'y' || excluded.value",
            "xyz",
        ),
    ],
)
def test_set_stores_a_text_that_is_computed_from_constants(con: Any, statement: str, stored: str) -> None:
    con.execute("INSERT INTO main VALUES ('a', 'old')")
    con.execute(statement)
    assert con.get("a") == stored
