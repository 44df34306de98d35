"""Ordinary variations of short statements stay cheap, and give the same rows as SQLite."""

import random
import sqlite3
import subprocess
import sys
import time

import pytest
from kvql_server.catalog import index_forms
from kvql_server.catalog.records import Field, Index, Namespace
from kvql_server.engines.hashtable.lsm import file as lsm_file
from kvql_server.sql.expressions import index_terms

import kvql

TABLE = "CREATE TABLE t (id integer PRIMARY KEY, n integer)"
QUERIES = [
    "SELECT max(id) FROM t",
    "SELECT min(n) FROM t",
    "SELECT count(*) FROM t",
    "SELECT * FROM t ORDER BY id LIMIT 3",
    "SELECT * FROM t ORDER BY id DESC LIMIT 10",
    "SELECT n FROM t WHERE n > 5 ORDER BY n LIMIT 4",
    "SELECT * FROM t ORDER BY id LIMIT 5 OFFSET 40",
    "SELECT n FROM t ORDER BY n DESC NULLS FIRST LIMIT 5 OFFSET 70",
]


def calls_of(work):
    calls = []
    sys.setprofile(lambda *_: calls.append(None))
    try:
        work()
    finally:
        sys.setprofile(None)
    return len(calls)


def filled(rows):
    con = kvql.connect(":memory:", autocommit=True)
    con.execute(TABLE)
    con.execute(f"INSERT INTO t SELECT n, n % 97 FROM generate_series(1, {rows}) n")
    return con


@pytest.mark.parametrize("seed", range(3))
def test_queries_in_a_long_transaction_agree_with_sqlite(seed):
    chance = random.Random(seed)
    peer = sqlite3.connect(":memory:", isolation_level=None)
    peer.execute(TABLE)
    peer.executemany("INSERT INTO t VALUES (?, ?)", [(n, n % 97) for n in range(1, 601)])
    with filled(600) as con:
        for one in (con, peer):
            one.executescript("CREATE INDEX by_n ON t (n)")
            one.execute("BEGIN")
            one.execute("SAVEPOINT s")
        for step in range(60):
            low, new = chance.randrange(600), 1000 + 100 * step
            write = chance.choice(
                [
                    f"DELETE FROM t WHERE id < {low // 2}",
                    f"DELETE FROM t WHERE id BETWEEN {low} AND {low + 20}",
                    f"UPDATE t SET n = nullif(100 - n, 50) WHERE id BETWEEN {low} AND {low + 90}",
                    "INSERT INTO t VALUES " + ", ".join(f"({at * (-1) ** step}, 7)" for at in range(new, new + 80)),
                    "SAVEPOINT s",
                    "ROLLBACK TO s",
                ]
            )
            con.execute(write)
            peer.execute(write)
            for query in chance.sample(QUERIES, 4):
                assert con.execute(query).fetchall() == peer.execute(query).fetchall(), (step, query)
    peer.close()


@pytest.mark.parametrize("query", [QUERIES[at] for at in (0, 2, 3, 4)])
def test_a_query_does_not_read_all_earlier_writes_of_its_transaction(query):
    def cost(writes):
        with filled(2000) as con:
            con.execute("BEGIN")
            con.execute("DELETE FROM t WHERE id <= ?", [writes])
            con.execute(f"INSERT INTO t SELECT 5000 + n, 0 FROM generate_series(1, {writes}) n")
            for _ in range(12):
                con.execute(query).fetchall()
            return calls_of(lambda: con.execute(query).fetchall())

    assert cost(1500) < 3 * cost(150)


def test_offset_does_not_compute_the_rows_that_it_drops():
    with filled(3000) as con:
        con.execute("DELETE FROM t WHERE id = 5")
        cursor = con.execute("EXPLAIN ANALYZE SELECT * FROM t ORDER BY id LIMIT 3 OFFSET 2000")
        assert dict(zip([one[0] for one in cursor.description], cursor.fetchone(), strict=True))["rows"] < 10
        assert con.execute("SELECT id FROM t ORDER BY id LIMIT 2 OFFSET 2000").fetchall() == [(2002,), (2003,)]


PAGE = "SELECT id FROM t ORDER BY id LIMIT ? OFFSET ?"


def test_a_repeated_page_costs_the_same_at_any_offset():
    with filled(900) as con:
        for offset in range(20, 30):
            con.execute(PAGE, [3, offset]).fetchall()
        near = min(calls_of(lambda: con.execute(PAGE, [3, 20]).fetchall()) for _ in range(3))
        far = min(calls_of(lambda: con.execute(PAGE, [3, 800]).fetchall()) for _ in range(3))
    assert far < 2 * near


@pytest.mark.parametrize("order", ["id", "id DESC", "n DESC, id", "n, id DESC", "n NULLS FIRST, id", "n DESC, id DESC"])
def test_repeated_pages_agree_with_sqlite(order):
    chance = random.Random(order)
    peer = sqlite3.connect(":memory:", isolation_level=None)
    rows = [(number, chance.choice([None, *range(9)])) for number in range(150)]
    # SQLite takes NULL for the smallest value, and KVQL for the largest
    peer_order = order.replace("n DESC", "n DESC NULLS FIRST").replace("n,", "n NULLS LAST,")
    with kvql.connect(":memory:", autocommit=True) as con:
        for side in (con, peer):
            side.execute(TABLE)
            side.execute("CREATE INDEX by_n ON t (n, id)")
            side.executemany("INSERT INTO t VALUES (?, ?)", rows)
        for step in range(60):
            bounds = [chance.randint(1, 9), chance.choice([0, 15, 16, 60, 140, 149, 150, 400])]
            expected = peer.execute(f"SELECT * FROM t ORDER BY {peer_order} LIMIT ? OFFSET ?", bounds).fetchall()
            assert con.execute(f"SELECT * FROM t ORDER BY {order} LIMIT ? OFFSET ?", bounds).fetchall() == expected
            change = "BEGIN" if step == 40 else f"DELETE FROM t WHERE id = {chance.randrange(1500)}"
            con.execute(change)
            peer.execute(change)


def test_offset_does_not_count_expired_rows():
    with filled(100) as con:
        for _ in range(5):
            con.execute(PAGE, [1, 50]).fetchall()
        con.execute("UPDATE t SET key.ttl = 20ms WHERE id <= 10")
        time.sleep(0.03)
        assert con.execute(PAGE, [1, 50]).fetchall() == [(61,)]
        assert con.execute("SELECT id FROM t ORDER BY id LIMIT 1 OFFSET 50").fetchall() == [(61,)]


@pytest.mark.parametrize("count", [len, lambda store: store.count(prefix="a_")])
def test_a_repeated_count_is_prepared_and_stays_right(count):
    with kvql.open(":memory:") as store:
        store.update({f"a_{number}": number for number in range(5)})
        assert [count(store) for _ in range(8)] == [5] * 8
        assert min(calls_of(lambda: count(store)) for _ in range(3)) < 400
        store.set("a_short", 1, ttl=0.02)
        time.sleep(0.03)
        assert count(store) == 5
        with store.transaction():
            del store["a_0"]
            assert count(store) == 4


def test_neighbouring_rows_in_a_file_share_their_block(tmp_path, monkeypatch):
    with kvql.connect(tmp_path / "s", autocommit=True) as con:
        con.executescript(f"{TABLE}; INSERT INTO t SELECT n, n FROM generate_series(1, 12000) n")
    decoded = []
    block_in = lsm_file.block_in
    monkeypatch.setattr(lsm_file, "block_in", lambda *given: decoded.append(1) or block_in(*given))
    with kvql.connect(tmp_path / "s", autocommit=True) as con:
        for start in range(0, 4000, 1000):
            decoded.clear()
            rows = con.execute("SELECT n FROM t WHERE id > ? ORDER BY id LIMIT 30", [start]).fetchall()
            assert rows == [(start + number,) for number in range(1, 31)]
            assert 0 < len(decoded) < 10


@pytest.mark.parametrize("sql_type", sorted(index_forms.SIMPLE_TYPES))
def test_a_deferred_index_has_the_form_of_the_compiled_one(sql_type):
    record = Namespace("ann", fields=(Field("a", "text"), Field("b", sql_type), Field("c", "inet")))
    for index in (Index("i", (("b",), ("a",))), Index("i", (("b",), ("x", "y")), True, nulls_equal=True)):
        assert index_forms.simple_form(index, record) == index_terms.definition(index, record.fields).form


def test_reading_a_key_does_not_compile_the_indexes_of_tables(tmp_path):
    with kvql.connect(tmp_path / "s", autocommit=True) as con:
        con.executescript(f"PUT a 1; {TABLE}; INSERT INTO t VALUES (1, 2)")
    program = "import kvql, sys; kvql.open(sys.argv[1])['a']; print('kvql_server.sql.expressions' in sys.modules)"
    done = subprocess.run([sys.executable, "-c", program, tmp_path / "s"], capture_output=True, text=True, check=True)
    assert done.stdout == "False\n"


@pytest.mark.long
def test_offset_counts_only_the_keys_that_the_user_may_read(server_of):
    server = server_of("hashtable")
    with server.connect("main") as admin:
        admin.execute(
            "INSERT INTO paged SELECT (n % 2) || ':' || n, jsonb_build_object('n', n) FROM generate_series(1, 200) n"
        )
        admin.execute("CREATE INDEX ON paged (n)")
        admin.execute("CREATE USER pager PASSWORD 'a long password'")
        admin.execute("GRANT READ ON NAMESPACE paged WHERE KEY LIKE '1:%' TO pager")
    with server.connect("main", user="pager", password="a long password") as reader:
        for _ in range(5):  # the later executions have a prepared function
            assert reader.execute("SELECT n FROM paged ORDER BY n LIMIT 2 OFFSET 50").fetchall() == [(101,), (103,)]
