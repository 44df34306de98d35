"""JOIN lets other requests run, needs the memory of one page only, and guards what it has looked up."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from kvql_server.executor import Pages, step
from kvql_server.request import running_request
from kvql_server.request.context import SOURCES_MAX
from kvql_server.sql.operators import tables

import kvql
from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.parser import parse
from kvql.v1 import kvql_pb2 as pb
from tests.rights.people import add_user
from tests.server.busy import GAP_MAX_S, BusyStore
from tests.server.timed import TimedStore

JOIN = "SELECT o.key, u.value FROM orders o LEFT JOIN users u ON o.value = u.key"


def filled(count: int, length: int = 1) -> BusyStore:
    """Return a store in which each order has the key of one of ``count`` users, and each user a text."""
    busy = BusyStore()
    for name, values in (("users", ["x" * length] * count), ("orders", [f"k{n:05}" for n in range(count)])):
        write = pb.WriteCommand(mode=pb.WRITE_MODE_PUT, keys=[f"k{n:05}" for n in range(count)], each=True)
        write.values.types = bytes([pb.VALUE_TYPE_TEXT]) * count
        write.values.texts.extend(values)
        busy.run(pb.Request(write=write, namespace=name))
    return busy


@pytest.mark.long
def test_many_rows_block_nobody() -> None:
    busy = filled(20_000)
    assert len(busy.rows(JOIN)) == 20_000
    assert busy.rows("SELECT u.value, count(*) FROM orders o JOIN users u ON o.value = u.key GROUP BY 1") == [
        ("x", 20_000)
    ]


@pytest.mark.long
def test_long_values_block_nobody() -> None:
    """The rows of a page are divided by the length of all their values, and not only of those that were scanned."""
    busy = filled(300, 300_000)
    text = "SELECT count(*) FROM orders o JOIN users u ON o.value = u.key WHERE upper(u.value) LIKE '%Y%'"
    assert busy.rows(text) == [(0,)]
    assert busy.gap_s < GAP_MAX_S


@pytest.mark.guarantee("serializability")
@pytest.mark.parametrize("most", [1, 10])
def test_many_keys_are_guarded_together(most: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tables, "GUARDED_MAX", most)
    store = TimedStore("memory", Path())
    store("USE users; PUT a 1, b 2, c 3; INSERT INTO orders VALUES ('o1', 'a'), ('o2', 'b')")
    store("BEGIN")
    assert store(JOIN) == [("o1", 1), ("o2", 2)]
    other = store.session(namespace="users")
    other("UPDATE c 4")
    store("PUT mine 1")
    if most == 1:
        error = store.first.refusal("COMMIT")
        assert error.sqlstate == "40001" and error.message.endswith("pairs in namespace users changed concurrently")
    else:
        store("COMMIT")


def test_texts_that_cannot_be_keys_are_not_looked_up() -> None:
    store = TimedStore("memory", Path())
    store("CREATE NAMESPACE users; INSERT INTO orders VALUES ('o1', ?)", ["x" * 1_000_000])
    store("BEGIN")
    assert store(JOIN) == [("o1", None)]
    transaction = store.first.lane.transaction
    assert transaction is not None
    assert [key for storage, key in transaction.guards.reads.keys if storage == store.storage("users")] == []


@pytest.mark.long
def test_rows_that_are_read_later_do_not_show_later_writes() -> None:
    store = TimedStore("memory", Path())
    store("USE users; PUT a 1; INSERT INTO orders VALUES ('o1', 'a'), ('o2', 'b')")
    store("BEGIN")
    store("INSERT INTO orders SELECT 'n' || n, 'a' FROM generate_series(1, 20000) AS n")
    request = compile_statement(parse(JOIN)[0])
    result = step(store.executor.execute(request, store.first.lane, store.first.principal, store.executor.work()))
    store("USE users; UPDATE a 5; PUT b 6")
    assert isinstance(result.rows, Pages)
    assert list(result.rows)[-2:] == [("o1", 1), ("o2", None)]


def test_a_right_on_a_joined_namespace_that_is_taken_away(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(running_request, "CHECK_S", 0)
    store = TimedStore("memory", Path())
    ann = store.session(add_user(store.engine, "ann"))
    store("USE users; PUT a 1; INSERT INTO orders VALUES ('o1', 'a')")
    store("GRANT READ ON NAMESPACE users TO ann; GRANT READ ON NAMESPACE orders TO ann")
    assert ann(JOIN) == [("o1", 1)]
    ann("BEGIN")
    assert ann(JOIN) == [("o1", 1)]
    store("REVOKE READ ON NAMESPACE users FROM ann")
    assert ann.refusal(JOIN).sqlstate == "3F000"


def malformed() -> dict[str, pb.Request]:
    """Return requests that no client compiles."""
    out = {name: compile_statement(parse(JOIN + " WHERE u.value > 1 AND o.value = 'a'")[0]) for name in "abcde"}
    out["a"].select.joins[0].ClearField("condition")
    out["b"].select.where.Clear()
    out["b"].select.where.SetInParent()
    out["d"].select.joins.extend([out["d"].select.joins[0]] * SOURCES_MAX)
    out["e"].select.where.steps[-1].arity = 1_000
    out["c"].select.joins[0].condition.steps[0].op = pb.OP_AND
    return out


@pytest.mark.parametrize("name", malformed())
def test_malformed_requests(name: str) -> None:
    store = TimedStore("memory", Path())
    store("USE users; PUT a 1; INSERT INTO orders VALUES ('o1', 'a')")
    with pytest.raises(Error) as caught:
        step(store.executor.execute(malformed()[name], store.first.lane, store.first.principal, store.executor.work()))
    assert caught.value.sqlstate in ("22023", "0A000", "54001")


def test_a_repeated_statement_uses_its_new_parameters() -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("PUT a 1, b 2, c 3")
        for keys in (["a"], ["b", "c"], [], ["c", "x"], ["a"]):
            found = [(key,) for key in keys if key != "x"]
            assert con.execute("SELECT key FROM main WHERE key = ANY (?)", [keys]).fetchall() == found
            assert (
                con.execute("UPDATE main SET value = value WHERE key = ANY (?) RETURNING key", [keys]).fetchall()
                == found
            )
            assert con.execute("UPDATE main SET value = value WHERE key = ANY (?)", [keys]).rowcount == len(found)
        assert (
            "multi-point"
            in con.execute("EXPLAIN SELECT * FROM main WHERE key = ANY (?)", [["a", "b"]]).fetchall()[0][1]
        )
        for key, bound in (("a", 1), ("b", 2), ("c", 0), ("a", 3)):
            text = "SELECT key, (SELECT count(*) FROM main WHERE value <= ?) FROM main WHERE key = ?"
            assert con.execute(text, [bound, key]).fetchall() == [(key, bound)]
            text = "UPDATE main SET value = value WHERE key = ? AND value IN (SELECT ?)"
            assert con.execute(text, [key, bound]).rowcount == (bound == "abc".index(key) + 1)


def test_explain_analyze_counts_the_rows_of_each_source() -> None:
    store = TimedStore("memory", Path())
    store("USE users; PUT a 1, b 2, c 3; INSERT INTO orders VALUES ('o1', 'a'), ('o2', 'a')")
    stages = store("EXPLAIN ANALYZE DELETE FROM users u WHERE NOT EXISTS (SELECT 1 FROM orders WHERE value = u.key)")
    assert [(name.strip(), rows) for name, _, rows, _ in stages if name.strip() in ("read", "delete")] == [
        ("read", 3),
        ("read", 2),
        ("delete", 2),
    ]


@pytest.fixture(scope="module")
def shop() -> Iterator[kvql.Connection]:
    with kvql.connect(":memory:", autocommit=True) as con:
        for name, pairs in {
            "users": [(f"u{n:03}", {"mail": f"m{n}", "land": n % 5}) for n in range(500)],
            "orders": [(f"o{n}", {"buyer": f"u{n % 500:03}", "state": "paid"}) for n in range(1500)],
            "items": [(f"i{n}", {"ord": f"o{n % 1500}"}) for n in range(3000)],
        }.items():
            con.executescript(f"CREATE NAMESPACE {name}; USE {name}")
            con.executemany("PUT ? ?", pairs)
        for index in ("users (mail)", "orders (buyer)", "orders (state)", "items (ord)"):
            con.execute(f"CREATE INDEX ON {index}")
        yield con


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("users u JOIN orders o ON o.buyer = u.key WHERE u.key = 'u007'", 3),
        ("orders o JOIN users u ON o.buyer = u.key WHERE u.key IN ('u007', 'u008')", 6),
        ("orders o, users u WHERE o.buyer = u.key AND u.key BETWEEN 'u007' AND 'u009'", 9),
        ("orders o JOIN users u ON o.buyer = u.key WHERE u.mail = 'm7'", 3),
        ("orders o JOIN users u ON o.buyer = u.key WHERE u.mail = 'm7' AND o.state = 'paid'", 3),
        ("users u JOIN orders o ON o.buyer = u.key WHERE o.key = 'o7'", 1),
        ("users u LEFT JOIN orders o ON o.buyer = u.key WHERE u.key = 'u007'", 3),
        ("orders o LEFT JOIN users u ON o.buyer = u.key WHERE u.key = 'u007'", 3),
        ("orders WHERE buyer IN (SELECT key FROM users WHERE mail IN ('m7'))", 3),
        ("orders WHERE buyer = (SELECT key FROM users WHERE mail = 'm7')", 3),
        ("orders WHERE buyer = (SELECT key FROM users WHERE mail = 'none')", 0),
        ("items i, orders o, users u WHERE i.ord = o.key AND o.buyer = u.key AND u.key = 'u007'", 6),
        ("users u WHERE u.key = 'u007' AND EXISTS (SELECT FROM_ITEMS WHERE o.buyer = u.key)", 1),
    ],
)
def test_a_short_join_reads_few_pairs(shop: kvql.Connection, text: str, count: int) -> None:
    text = "SELECT count(*) FROM " + text.replace("FROM_ITEMS", "1 FROM items i JOIN orders o ON i.ord = o.key")
    assert [shop.execute(text).fetchall() for _ in range(5)] == [[(count,)]] * 5
    assert max([row[2] for row in shop.execute(f"EXPLAIN ANALYZE {text}")]) < 10


def test_a_field_with_few_values_is_joined_last(shop: kvql.Connection) -> None:
    text = """SELECT count(*) FROM users a, users b, orders o
        WHERE a.land = b.land AND lower(o.buyer) = lower(a.key) AND b.mail = 'm' || substr(o.key, 2)"""
    assert shop.execute(text).fetchall() == [(500,)]
    assert max([row[2] for row in shop.execute(f"EXPLAIN ANALYZE {text}")]) <= 1500


def test_a_subquery_waits_for_a_join_that_removes_rows(shop: kvql.Connection) -> None:
    text = """SELECT count(*) FROM orders o, users u WHERE lower(o.buyer) = lower(u.key) AND u.land = 1
        AND EXISTS (SELECT 1 FROM items i WHERE i.ord = o.key)"""
    assert shop.execute(text).fetchall() == [(300,)]
    assert [row[2] for row in shop.execute(f"EXPLAIN ANALYZE {text}") if row[0].strip() == "subquery"] == [300]


@pytest.mark.long
@pytest.mark.parametrize("join", ["JOIN", "LEFT JOIN", "FULL JOIN"])
def test_few_rows_find_their_partners_in_large_columns(join: str) -> None:
    few = [7, 7.0, None, "07", 9, -1]
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executemany("PUT ? ?", [(f"k{n:05}", {"n": n % 6000 or None}) for n in range(12_000)])
        con.executescript("CREATE NAMESPACE few; USE few")
        con.executemany("PUT ? ?", [(str(at), {"n": n}) for at, n in enumerate(few)])
        text = f"SELECT f.key, m.key FROM few f {join} main m ON m.n = f.n WHERE f.key IS NOT NULL ORDER BY 1, 2"
        found = [(at, f"k{n + more:05}") for at, n in (("0", 7), ("1", 7), ("4", 9)) for more in (0, 6000)]
        alone = [(at, None) for at in "235" if join != "JOIN"]
        assert con.execute(text).fetchall() == sorted([*found, *alone])


@pytest.mark.parametrize(
    ("condition", "count"),
    [("u.land = 1", 100), ("u.land IS NULL", 1000), ("1 IN (u.land, 1)", 1500), ("u.land = ALL ('{}')", 1500)],
)
def test_a_left_join_keeps_the_rows_that_where_allows(shop: kvql.Connection, condition: str, count: int) -> None:
    text = f"SELECT count(*) FROM orders o LEFT JOIN users u ON u.mail = 'm' || substr(o.key, 2) WHERE {condition}"
    assert shop.execute(text).fetchall() == [(count,)]
