"""Declared fields follow the same rules in every statement that writes values. Keys can be generated."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import Any

import pytest

import kvql
import kvql.aio
from tests.servers import ADMIN, PASSWORDS, Server

TYPES = ("TEXT", "VARCHAR(3)", "BIGINT", "NUMERIC(5, 2)", "DECIMAL", "FLOAT", "BOOLEAN", "TIMESTAMP", "BYTES", "JSON")
VALUES: tuple[Any, ...] = (
    None, True, False, 0, 1, -7, 2**63 - 1, 2**63, Decimal("1.5"), Decimal("2.50"), Decimal("2.505"),
    Decimal("999.995"), Decimal("123456.7"), Decimal("-0.001"), "", "ab", "abcd", "5", "5.5", "x5", "true", "maybe",
    "2026-01-02", "2026-01-02T03:04:05+01:00", "2026-13-01", "\\x00ff", "\\xzz", "NaN", "1e3", "𝄞𝄞𝄞", "𝄞𝄞𝄞𝄞",
    [], [1, 2], {"a": 1}, {},
)  # fmt: skip


@pytest.fixture
def con() -> Iterator[kvql.Connection]:
    with kvql.connect(":memory:", autocommit=True) as made:
        yield made


Write = Callable[[kvql.Connection, Any], object]


def _object(value: Any) -> str:
    text = json.dumps({"f": value}, default=str, ensure_ascii=False)
    return text.replace(f'"{value}"', str(value)) if isinstance(value, Decimal) else text


WRITES: dict[str, Write] = {
    "PUT": lambda con, v: con.execute("PUT new ?", [_json(v)]),
    "UPSERT": lambda con, v: con.execute("UPSERT old ?", [_json(v)]),
    "UPDATE key": lambda con, v: con.execute("UPDATE old ?", [_json(v)]),
    "PUT computed": lambda con, v: con.execute(f"PUT new ({_quoted(_object(v))}::json)"),
    "executemany": lambda con, v: con.executemany("UPSERT ? ?", [("old", _json(v))]),
    "INSERT field": lambda con, v: con.execute("INSERT INTO t (f) VALUES (?)", [v]),
    "INSERT value": lambda con, v: con.execute("INSERT INTO t (key, value) VALUES ('new', ?)", [_json(v)]),
    "INSERT computed": lambda con, v: con.execute("INSERT INTO t (key, f) VALUES ('new', coalesce(?, NULL))", [v]),
    "INSERT by position": lambda con, v: con.execute("INSERT INTO t VALUES (?)", [v]),
    "ON CONFLICT field": lambda con, v: con.execute(
        "INSERT INTO t (key) VALUES ('old') ON CONFLICT DO UPDATE SET f = ?", [v]
    ),
    "ON CONFLICT value": lambda con, v: con.execute(
        "INSERT INTO t (key) VALUES ('old') ON CONFLICT DO UPDATE SET value = ?", [_json(v)]
    ),
    "EXCLUDED": lambda con, v: con.execute(
        "INSERT INTO t (key, f) VALUES ('old', ?) ON CONFLICT DO UPDATE SET value = EXCLUDED.value", [v]
    ),
    "UPDATE field": lambda con, v: con.execute("UPDATE t SET f = ?", [v]),
    "UPDATE value": lambda con, v: con.execute("UPDATE t SET value = ?", [_json(v)]),
    "UPDATE value.field": lambda con, v: con.execute("UPDATE t SET value.f = ?", [v]),
    "DRY RUN": lambda con, v: con.execute("DRY RUN UPDATE t SET f = ?", [v]).fetchall(),
}


def _quoted(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def _json(value: Any) -> Any:
    return {"f": value}


def _reset(con: kvql.Connection) -> None:
    con.execute("TRUNCATE NAMESPACE t")
    con.execute("INSERT INTO t (key) VALUES ('old')")


def _outcome(con: kvql.Connection, write: str, value: Any) -> str:
    """Write a value, and return what is stored or the SQLSTATE of the error. The table ends as it began."""
    try:
        WRITES[write](con, value)
    except kvql.Error as e:
        assert con.execute("SELECT key, f FROM t").fetchall() == [("old", None)]
        return e.sqlstate
    if write == "DRY RUN":
        return ""
    [stored] = con.execute(
        "SELECT value::text, typeof(f), f::text FROM t WHERE key.version > 1 OR key <> 'old'"
    ).fetchall()
    _reset(con)
    return str(stored)


@pytest.mark.long
@pytest.mark.parametrize("kind", TYPES)
def test_every_statement_has_the_same_rules(con: kvql.Connection, kind: str) -> None:
    con.execute(f"CREATE TABLE t (f {kind})")
    con.execute("USE t")
    _reset(con)
    for value in VALUES:
        found = {write: _outcome(con, write, value) for write in WRITES}
        found = {write: outcome for write, outcome in found.items() if outcome}
        outcomes = set(found.values())
        if kind in ("TEXT", "VARCHAR(3)", "JSON") and len(outcomes) > 1:
            # As in PostgreSQL, an assignment converts its value. The member of a whole value must already fit.
            assert found["PUT"] in ("42804", "22P02"), (kind, value, found)
            outcomes -= {"42804", found["PUT"]}
        assert len(outcomes) == 1, (kind, value, found)


@pytest.mark.parametrize("write", [r for r in WRITES if "computed" not in r and r != "INSERT by position"])
def test_not_null_in_every_statement(write: str) -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (f INTEGER NOT NULL)")
        con.execute("USE t")
        con.execute("INSERT INTO t (key, f) VALUES ('old', 1)")
        if write.startswith("ON CONFLICT"):
            return  # the proposed row has no f either
        with pytest.raises(kvql.Error) as caught:
            WRITES[write](con, None)
        assert caught.value.sqlstate == "23502"
        assert con.execute("SELECT key, f FROM t").fetchall() == [("old", 1)]


@pytest.mark.parametrize("statement", [
    "PUT k {\"f\": 1, \"g\": 2}", "PUT k 5", "PUT k text", "PUT k [1]", "UPSERT k null", "UPDATE t SET g = 1",
    "INSERT INTO t (key, value) VALUES ('k', 7)", "INSERT INTO t (key, g) VALUES ('k', 1)",
    "UPDATE t SET value = 5", "UPDATE t SET value = NULL",
    "UPDATE t SET value.g = 1", "INSERT INTO t VALUES (1, 2)", "SELECT g FROM t", "DELETE FROM t WHERE g = 1",
    "INSERT INTO t (f, value) VALUES (1, 2)", "INSERT INTO t (f, F) VALUES (1, 2)",
])  # fmt: skip
def test_undeclared_fields(con: kvql.Connection, statement: str) -> None:
    con.execute("CREATE TABLE t (f INTEGER)")
    con.execute("USE t")
    con.execute("INSERT INTO t (key, f) VALUES ('a', 1)")
    with pytest.raises(kvql.Error) as caught:
        con.execute(statement).fetchall()
    assert caught.value.sqlstate in ("42703", "42804", "42601", "42701"), caught.value
    assert con.execute("SELECT key, f FROM t").fetchall() == [("a", 1)]


# ── generated keys ────────────────────────────────────────────────────────────────────────────────────────────────


def key(number: int) -> str:
    return f"{number:012}"


def test_generated_keys_are_in_the_order_of_insertion(con: kvql.Connection) -> None:
    con.execute("CREATE TABLE t (f INTEGER)")
    for start in range(0, 30, 3):
        con.execute("INSERT INTO t (f) VALUES (?), (?), (?)", [start, start + 1, start + 2])
    assert con.execute("SELECT key, f FROM t").fetchall() == [(key(i + 1), i) for i in range(30)]


def test_generated_keys_skip_existing_ones(con: kvql.Connection) -> None:
    con.execute("CREATE TABLE t (f INTEGER)")
    con.execute(f"INSERT INTO t (key, f) VALUES ('{key(2)}', 0), ('{key(3)}', 0)")
    returned = con.execute("INSERT INTO t (f) VALUES (1), (2) RETURNING key").fetchall()
    assert returned == [(key(1),), (key(4),)]
    # also skip an existing key between two new ones
    con.execute("USE t")
    con.execute(f'PUT {key(6)} {{"f": 9}}')
    returned = con.execute("INSERT INTO t (f) VALUES (3), (4) RETURNING key").fetchall()
    assert returned == [(key(5),), (key(7),)]


def test_generated_keys_after_a_truncate_a_drop_and_a_failure(con: kvql.Connection) -> None:
    con.execute("CREATE TABLE t (f INTEGER)")
    con.execute("INSERT INTO t (f) VALUES (1), (2)")
    with pytest.raises(kvql.Error):
        con.execute("INSERT INTO t (f) VALUES (1), ('x')")
    assert con.execute("INSERT INTO t (f) VALUES (3) RETURNING key").fetchall() == [(key(3),)]
    con.execute("DELETE FROM t")
    assert con.execute("INSERT INTO t (f) VALUES (4) RETURNING key").fetchall() == [(key(4),)]
    con.execute("TRUNCATE NAMESPACE t")
    assert con.execute("INSERT INTO t (f) VALUES (5) RETURNING key").fetchall() == [(key(5),)]
    con.execute("DROP NAMESPACE t")
    con.execute("CREATE TABLE t (f INTEGER)")
    assert con.execute("INSERT INTO t (f) VALUES (6) RETURNING key").fetchall() == [(key(1),)]


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_generated_keys_in_a_transaction(con: kvql.Connection, end: str) -> None:
    con.execute("CREATE TABLE t (f INTEGER)")
    con.execute("INSERT INTO t (f) VALUES (1)")
    con.execute("BEGIN")
    con.execute("INSERT INTO t (f) VALUES (2)")
    con.execute("DROP NAMESPACE t")
    con.execute("CREATE TABLE t (f TEXT)")
    assert con.execute("INSERT INTO t (f) VALUES ('x') RETURNING key").fetchall() == [(key(1),)]
    con.execute(end)
    expected = [(key(1), "x")] if end == "COMMIT" else [(key(1), 1)]
    assert con.execute("SELECT key, f FROM t").fetchall() == expected
    follow, last = ("'y'", 2) if end == "COMMIT" else ("2", 3)  # ROLLBACK does not give keys back
    assert con.execute(f"INSERT INTO t (f) VALUES ({follow}) RETURNING key").fetchall() == [(key(last),)]


def test_generated_keys_of_many_tasks_are_all_different(server_of: Callable[[str], Server]) -> None:
    server = server_of("hashtable")
    server.drop_namespaces()

    async def work() -> Any:
        url = f"kvql://{ADMIN}@localhost:{server.port}/t"
        async with kvql.aio.connect(url, password=PASSWORDS[ADMIN], ca=str(server.ca), autocommit=True) as connection:
            await connection.execute("CREATE TABLE t (f INTEGER)")

            async def insert(number: int) -> list[Any]:
                keys: list[Any] = []
                for _ in range(10):
                    done = await connection.execute("INSERT INTO t (f) VALUES (?), (?) RETURNING key", [number, number])
                    keys += [k for (k,) in done.rows]
                return keys

            keys = await asyncio.gather(*[insert(number) for number in range(16)])
            there = await connection.execute("SELECT key FROM t")
            return keys, await there.fetchall()

    keys, there = asyncio.run(work())
    flat = [one for some in keys for one in some]
    assert sorted(flat) == [k for (k,) in there] == [key(i + 1) for i in range(320)]
    assert all(some == sorted(some) for some in keys)
