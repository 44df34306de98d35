"""Indexes estimate their entries without reading files, and a plan that expected too few changes to columns."""

import random
import shutil
from pathlib import Path

import pytest
from kvql_server.engines.errors import NotLoaded
from kvql_server.engines.hashtable import frame_cache
from kvql_server.engines.hashtable.lsm.file import Pieces
from kvql_server.engines.index_entries import Search
from kvql_server.engines.indexes import Indexes
from kvql_server.engines.sorted_texts import SortedTexts
from kvql_server.sql.expressions.index_terms import part
from kvql_server.sql.operators.tables import Table

import kvql
from tests.folders import as_server
from tests.hash_tables import step
from tests.rights.people import add_user
from tests.server.busy import BusyStore
from tests.server.timed import TimedStore

ROWS = 12_000
FILL = f"""
INSERT INTO t SELECT n, CASE WHEN n % 10 < 8 THEN 'open' WHEN n % 1000 = 9 THEN 'rare' ELSE 'closed' END, n / 4, n % 50
FROM generate_series(1, {ROWS}) AS g (n)
"""


@pytest.fixture(scope="module")
def filled(tmp_path_factory):
    folder = tmp_path_factory.mktemp("estimates") / "store"
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, status TEXT, parent INTEGER, kind INTEGER)")
        con.execute(FILL)
        for columns in ("status", "parent", "kind, parent"):
            con.execute(f"CREATE INDEX ON t ({columns})")
    return folder


@pytest.fixture
def folder(filled, tmp_path):
    return Path(shutil.copytree(filled, tmp_path / "store"))


@pytest.fixture
def served(folder, monkeypatch):
    """A server that has just started, and has not done any upkeep."""
    monkeypatch.setattr(frame_cache._Import, "in_thread", False)
    engine = as_server(folder)
    busy = BusyStore(engine=engine)
    step(busy.executor.start())
    yield busy
    engine.close_now()


def reading(busy, condition, mode="EXPLAIN"):
    return next(row[1] for row in busy.rows(f"{mode} SELECT sum(kind) FROM t WHERE {condition}") if row[0] == "read")


def index_of(engine, *columns):
    paths = tuple((column,) for column in columns)
    return next(one for some in engine.indexes._of.values() for one in some.values() if one.name.paths == paths)


@pytest.mark.long
def test_a_server_that_stops_saves_its_new_index(served, folder, monkeypatch):
    served.run("CREATE INDEX ON t (kind, status)")
    step(served.executor.engine.close())
    monkeypatch.setattr(Indexes, "_add_page", None)
    with kvql.connect(str(folder), autocommit=True) as con:
        query = "SELECT id FROM t WHERE kind = 9 AND status = 'rare'"
        assert con.execute(f"EXPLAIN {query}").fetchone()[1] == "index t (kind, status)"
        assert len(con.execute(query).fetchall()) == ROWS // 1000


def test_texts_are_counted_exactly():
    chance = random.Random(1)
    texts = sorted({f"{chance.randrange(20_000):05}" for _ in range(6000)})
    kept = SortedTexts(texts)
    for _ in range(100):
        start, end = f"{chance.randrange(20_000):05}", chance.choice([None, f"{chance.randrange(20_000):05}"])
        assert kept.count([(start, end)]) == sum(start <= one and (end is None or one < end) for one in texts)


@pytest.mark.long
def test_a_restarted_server_estimates_without_reading_files(served, monkeypatch):
    engine = served.executor.engine
    engine.tick()
    monkeypatch.setattr(Pieces, "piece", None)
    assert reading(served, "status = 'open'").startswith("columns")
    assert reading(served, "status = 'rare'") == "index t (status)"
    assert reading(served, "status = 'closed' AND parent = 7") == "index t (parent)"
    assert reading(served, "status = 'rare' AND kind = 9") == "index t (status)"
    for columns, expected in {("status",): [3], ("parent",): [ROWS / 4], ("kind", "parent"): [50, ROWS]}.items():
        index = index_of(engine, *columns)
        for figure, right in zip(engine.indexes.distinct(index.namespace, index.name), expected, strict=False):
            assert right / 2 < figure < right * 2
    index = index_of(engine, "parent")
    assert 3800 < engine.indexes.count(index.namespace, Search(index.name, ((part(500), part(1500)),), 0)) < 4100
    monkeypatch.undo()


@pytest.mark.long
def test_an_index_that_finds_too_much_gives_way_to_columns(served):
    assert reading(served, "status = 'open'") == "index t (status)"
    assert reading(served, "status = 'open'", "EXPLAIN ANALYZE") == "index t (status), then columns"
    expected = sum(n % 50 for n in range(1, ROWS + 1) if n % 10 < 8)
    assert served.rows("SELECT sum(kind) FROM t WHERE status = 'open'") == [(expected,)]
    assert served.run("UPDATE t SET kind = kind + 1 WHERE status = 'open' AND id % 100 = 0").row_count == ROWS // 100
    assert served.rows("SELECT sum(kind) FROM t WHERE status = 'open'") == [(expected + ROWS // 100,)]


@pytest.mark.long
def test_a_scan_in_a_transaction_waits_for_the_columns(served, monkeypatch):
    make, refusals = frame_cache._frame_maker, [NotLoaded()] * 3

    def slowly():
        if refusals:
            raise refusals.pop()
        return make()

    monkeypatch.setattr(frame_cache, "_frame_maker", slowly)
    monkeypatch.setattr(Table, "read", None)
    served.run("BEGIN")
    assert served.rows("SELECT max(kind + 0) FROM t WHERE id % 2 = 0") == [(48,)]
    served.run("ROLLBACK")


@pytest.mark.long
def test_removed_entries_do_not_count(folder):
    query = "EXPLAIN SELECT id FROM t WHERE status = 'open'"
    with kvql.connect(folder, autocommit=True) as con:
        assert "index t" not in str(con.execute(query).fetchall())
        con.execute("UPDATE t SET status = 'done' WHERE status = 'open' AND id % 40 > 0")
        assert "index t (status)" in str(con.execute(query).fetchall())
    with kvql.connect(folder, autocommit=True) as con:
        assert "index t (status)" in str(con.execute(query).fetchall())


@pytest.mark.long
def test_purge_erases_a_frequent_value_from_the_estimates(served):
    engine = served.executor.engine

    def marks():
        layers = engine._saver.resident.stack.layers
        return [mark for layer in layers for outline in layer.outlines.values() for mark in outline.marks]

    engine.tick()
    assert any("closed" in mark for mark in marks())
    served.run("PURGE FROM t WHERE status = 'closed'")
    engine.tick()
    engine.tick()
    assert marks()
    assert not any("closed" in mark for mark in marks())


def test_a_plan_does_not_show_which_hidden_values_are_frequent(tmp_path):
    store = TimedStore("memory", tmp_path)
    store("CREATE NAMESPACE t")
    store('INSERT INTO t SELECT \'a\' || n, {"status": "secret"} FROM generate_series(1, 1100) AS g (n)')
    store("CREATE INDEX ON t (status)")
    ann = store.session(add_user(store.engine, "ann"))
    store("GRANT READ ON NAMESPACE t WHERE KEY LIKE 'b%' TO ann")

    def plans(session):
        query = "EXPLAIN SELECT key FROM t WHERE status = ?"
        return {next(iter(session(query, [value])))[1] for value in ("secret", "other")}

    assert len(plans(store.first)) == 2
    assert plans(ann) == {"index t (status)"}


@pytest.fixture(scope="module")
def trade():
    """Customers and suppliers share few nations, and have no index on them."""
    with kvql.connect(":memory:", autocommit=True) as con:
        for table, count, columns in (
            ("customers", 2000, "n * 7 % 11, n % 100"),
            ("suppliers", 200, "n * 5 % 11, n % 100"),
            ("orders", 4000, "1 + n * 37 % 2000, CASE WHEN n % 400 = 0 THEN n ELSE 0 END"),
            ("items", 8000, "1 + n / 2, 1 + n * 13 % 200"),
        ):
            con.execute(f"CREATE TABLE {table} (id INTEGER PRIMARY KEY, a INTEGER, b INTEGER)")
            con.execute(f"INSERT INTO {table} SELECT n, {columns} FROM generate_series(1, {count}) AS g (n)")
        con.execute("CREATE INDEX ON orders (b)")
        con.execute("CREATE INDEX ON items (a)")
        yield con


def stages(con, query, name):
    return [row[1:3] for row in con.execute(f"EXPLAIN ANALYZE {query}") if row[0].strip() == name]


@pytest.mark.long
def test_a_join_by_few_values_comes_last(trade):
    query = """SELECT count(*) FROM customers c, suppliers s, orders o, items i
        WHERE c.a = s.a AND o.a = c.id AND i.a = o.id AND i.b = s.id"""
    assert max(rows for _, rows in stages(trade, query, "join")) <= 8000


@pytest.mark.long
def test_the_order_of_joins_follows_the_entries_for_a_constant(trade):
    query = "SELECT count(*) FROM items i JOIN orders o ON i.a = o.id WHERE o.b {}"
    assert stages(trade, query.format("> 0"), "read") == [("index orders (b)", 10), ("index items (a)", 20)]
    assert not any(what.startswith("index") for what, _ in stages(trade, query.format("= 0"), "read"))


@pytest.mark.long
def test_the_branches_of_an_or_filter_each_table(trade):
    query = """SELECT count(*) FROM customers c JOIN orders o ON o.a = c.id
        WHERE (c.b = 1 AND o.id < 2000) OR (c.b IN (2, 3) AND o.id > 3000 AND {})"""
    expected = sum(
        (customer == 1 and n < 2000) or (customer in (2, 3) and n > 3000)
        for n in range(1, 4001)
        for customer in [(1 + n * 37 % 2000) % 100]
    )
    assert stages(trade, query.format("c.a >= 0"), "join")[0][1] < 100
    # this term fails for the customers that the statement never checks with it
    assert trade.execute(query.format("1 / (c.b - 4) <= 0")).fetchall() == [(expected,)]
