"""Under PostgreSQL's rules, the answer does not depend on whether rows, vectors or an index give it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from kvql_server.executor import step
from kvql_server.sql.vectors import batch_expressions

import kvql
from kvql.compiler import compile_statement
from kvql.parser import parse
from tests.postgres import typed
from tests.repetitions import enough
from tests.server.timed import TimedStore
from tests.soak import columns


@pytest.fixture
def store(tmp_path: Path) -> Iterator[TimedStore]:
    with columns.forced(columns.SMALL), closing(TimedStore("hashtable", tmp_path)) as made:
        yield made


def rows(store: TimedStore, text: str, zone: str = "") -> Any:
    request, session = compile_statement(parse(text, postgres=True)[0]), store.first
    request.postgres, request.time_zone = True, zone
    return list(step(store.executor.execute(request, session.lane, session.principal, store.executor.work())).rows)


def outcome(store: TimedStore, text: str, zone: str) -> str:
    try:
        return repr(rows(store, text, zone))
    except kvql.Error as e:
        return e.sqlstate


@pytest.mark.long
@pytest.mark.parametrize("zone", enough(["Europe/Berlin"], soak=typed.ZONES))
def test_vectors_answer_as_rows(store: TimedStore, zone: str) -> None:
    for statement in typed.SETUP:
        rows(store, statement, zone)
    queries = [text for text in typed.statements() if text.startswith("SELECT")]
    with columns.without():
        expected = {text: outcome(store, text, zone) for text in queries}
    with mock.patch.object(
        batch_expressions.Run, "__init__", autospec=True, side_effect=batch_expressions.Run.__init__
    ) as runs:
        assert {text: outcome(store, text, zone) for text in queries} == expected
    assert runs.call_count > len(queries) / 2


def test_a_field_of_documents_has_the_type_of_its_values(store: TimedStore) -> None:
    store('PUT a {"qty": 10, "price": 5, "zip": "10"}, b {"qty": 3, "price": 2.5, "zip": "3"}')
    for _ in ("scan", "index"):
        assert rows(store, "SELECT key, price / 2 FROM main WHERE qty > '5'") == [("a", 2.5)]
        assert rows(store, "SELECT key FROM main WHERE zip > '2' AND qty = '3'") == [("b",)]
        assert rows(store, "SELECT key FROM main WHERE zip <> 10") == [("b",)]
        store("CREATE INDEX IF NOT EXISTS ON main (qty)")


@pytest.mark.parametrize(
    "condition",
    [
        "d = '2026-01-31'::date",
        "u = 'A0EEBC999C0B4EF8BB6D6BB9BD380A11'::uuid",
        "id = ANY('{1,8}'::int[])",
        "u = ANY('{A0EEBC999C0B4EF8BB6D6BB9BD380A11}')",
    ],
)
def test_a_constant_with_a_cast_uses_an_index(store: TimedStore, condition: str) -> None:
    for statement in typed.SETUP:
        rows(store, statement)
    with columns.without():
        assert rows(store, f"SELECT id FROM things WHERE {condition}") == [(1,)]
        assert "index things" in str(rows(store, f"EXPLAIN SELECT id FROM things WHERE {condition}"))


def test_a_long_array_keeps_the_meaning_of_null(store: TimedStore) -> None:
    store('PUT a {"n": 5}, b {"n": -1}, c {}')
    items = ",".join(map(str, range(1500)))
    found = rows(store, f"SELECT n = ANY('{{{items}}}'), n <> ALL('{{{items},NULL}}') FROM main")
    assert found == [(True, False), (False, None), (None, None)]


@pytest.mark.long
@pytest.mark.parametrize("zone", enough(["Asia/Tokyo"], soak=["", "Asia/Tokyo"]))
def test_an_index_finds_the_rows_for_a_computed_constant(store: TimedStore, zone: str) -> None:
    kinds = {
        ("date", "timestamp", "timestamptz"): ("2020-01-01", "2020-01-01 15:00", "2020-01-02", "2020-01-02 09:00"),
        ("int2", "int8", "numeric", "float4", "float8"): ("1", "2", "3"),
        ("text", "varchar(3)", "char(3)"): ("a", "a ", "b"),
    }
    for types, values in kinds.items():
        for own in types:
            rows(store, f"CREATE TABLE t (plain {own}, found {own})", zone)
            rows(store, "CREATE INDEX ON t (found)", zone)
            rows(store, "INSERT INTO t VALUES " + ", ".join([f"('{one}', '{one}')" for one in values]), zone)
            for test in [f"{op} coalesce('{one}'::{sql})" for op in "=<>" for one in values[1:3] for sql in types]:
                expected = outcome(store, f"SELECT plain FROM t WHERE plain {test}", zone)
                for source in ("t", "(SELECT * FROM t) s"):
                    assert outcome(store, f"SELECT plain FROM {source} WHERE found {test}", zone) == expected, (
                        own,
                        test,
                    )
            rows(store, "DROP TABLE t", zone)


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize(
    ("text", "condition", "index"),
    [
        ("a", "s = ANY('{abc}'::char[])", "(s)"),
        ("a", "f = '12'::char::float8", "(f)"),
        ("a", "s = 'abc'::varchar(1)::text", "(s)"),
        ("1.0", "s = 1.0::text AND n = 12", "(n) WHERE s = 1::text"),
    ],
)
def test_an_index_finds_the_row_that_a_cast_selects(store, text, condition, index):
    rows(store, "CREATE TABLE t (s text, f float8, n int)")
    rows(store, f"INSERT INTO t VALUES ('{text}', 1, 12)")
    rows(store, f"CREATE INDEX ON t {index}")
    assert rows(store, f"SELECT n FROM t WHERE {condition}") == [(12,)]


def test_a_partial_index_is_not_used_where_its_cast_has_failed(store):
    store("CREATE TABLE t (big bigint, n int); INSERT INTO t VALUES (5000000000, 1)")
    rows(store, "CREATE INDEX ON t (n) WHERE big::int > 0")
    assert store("SELECT n FROM t WHERE n = 1 AND big > 0") == [(1,)]
    assert rows(store, "SELECT n FROM t WHERE n = 1 AND big > 0") == [(1,)]


@pytest.mark.parametrize("type", ["smallint", "bigint", "numeric(3, 1)", "float8", "date", "bool"])
def test_vectors_compute_try_cast_as_rows_do(store, type):
    values = ["1", "2.5", "1e30", "70000", '"7"', '"x"', '"2026-01-02"', "true", "[1]", "null"] * 6
    store("PUT " + ", ".join([f'k{at} {{"a": {value}}}' for at, value in enumerate(values)]))
    query = (
        f"SELECT TRY_CAST(a AS {type}), TRY_CAST(value->>'a' AS {type}), count(*) FROM main GROUP BY 1, 2 ORDER BY 1, 2"
    )
    with columns.without():
        expected = store(query), rows(store, query)
    assert (store(query), rows(store, query)) == expected


@pytest.mark.parametrize(
    "query",
    [
        "SELECT x::int FROM t GROUP BY CAST(x AS integer)",
        "SELECT DISTINCT x::int4 FROM t ORDER BY x::int",
        "SELECT x::decimal(4) FROM t GROUP BY x::numeric(4)",
        "SELECT n FROM t GROUP BY n::int",
    ],
)
def test_casts_are_equal_however_their_type_is_spelt(store, query):
    rows(store, "CREATE TABLE t (n int, x numeric)")
    rows(store, "INSERT INTO t VALUES (2, 1.6), (2, 2.4)")
    assert rows(store, query) == [(2,)]
