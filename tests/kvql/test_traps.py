"""The default connection loses no block in silence, and ignores no setting."""

from __future__ import annotations

import asyncio
import sqlite3
import time
import traceback
from contextlib import closing, suppress

import pytest

import kvql
import kvql.aio

pytestmark = [
    pytest.mark.filterwarnings("error::RuntimeWarning"),
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
]


def pay(con):
    con.get("paid")
    with con.transaction():
        with con.transaction():
            con.execute("PUT paid 1")
        con.get("paid")


def paid(target):
    with kvql.connect(**target) as con:
        return con.get("paid")


@pytest.mark.parametrize("write", [pay, lambda con: con.executescript("PUT other 1; PUT paid 1")])
@pytest.mark.parametrize("reads_first", [False, True])
def test_a_block_or_a_script_commits(target, write, reads_first):
    with closing(kvql.connect(**target)) as con:
        if reads_first:
            con.execute("SHOW NAMESPACES")
        write(con)
        assert con.transaction_state == "none"
    assert paid(target) == 1


@pytest.mark.parametrize("write", [pay, lambda con: con.executescript("UPSERT paid 1")])
@pytest.mark.parametrize("first", ["BEGIN", "UPSERT a 1", "SAVEPOINT s", "SELECT key FROM main FOR UPDATE"])
def test_in_a_real_transaction_they_do_not(target, write, first):
    with closing(kvql.connect(**target)) as con:
        con.executescript("UPSERT a 0")
        for _ in range(8):  # a repeated statement takes a faster path
            con.execute(first)
            write(con)
            con.rollback()
    assert paid(target) is None


def test_a_script_that_fails_leaves_nothing():
    with closing(kvql.connect(":memory:")) as con:
        with pytest.raises(kvql.IntegrityError):
            con.executescript("PUT a 1; PUT a 2")
        assert (con.transaction_state, con.get("a")) == ("none", None)


def test_the_block_of_a_connection_decides_about_a_block_after_a_read(tmp_path):
    with suppress(ZeroDivisionError), kvql.connect(tmp_path) as con:
        pay(con)
        raise ZeroDivisionError
    assert paid({"target": tmp_path}) is None


def test_a_block_still_checks_the_reads_before_it(tmp_path):
    with closing(kvql.connect(tmp_path)) as con, kvql.connect(tmp_path, autocommit=True) as other:
        con.get("paid")
        other.execute("PUT paid 2")
        with pytest.raises(kvql.OperationalError, match="run"), con.transaction():
            con.execute("PUT a 1")


def test_a_write_that_changes_nothing_has_no_revision(target):
    with kvql.connect(**target, autocommit=True) as con:
        delete = "DELETE FROM main WHERE key = ?"
        for number in range(8):  # a repeated statement takes a faster path
            revision = con.execute("UPSERT a ?", [number]).revision
            with con.transaction():
                con.get("a")
            assert con.last_revision == revision
            assert con.execute(delete, ["missing"]).revision is None
            con.get("a")
            with pytest.raises(kvql.Error, match="changed nothing"):
                assert con.last_revision
        assert con.executemany(delete, [["a"], ["missing"]]).revision == con.last_revision > revision
        assert con.executemany(delete, []).revision is None
        con.execute("PUT a 1")
        con.autocommit = False
        assert con.execute(delete, ["missing"]).revision is None
        with pytest.raises(kvql.Error, match="not been committed"):
            assert con.last_revision
        con.commit()
        con.autocommit = True
        with pytest.raises(kvql.Error, match="changed nothing"):
            assert con.last_revision
        with pytest.raises(kvql.Error):
            con.execute("RESTORE REVISION ?", [None])
        assert con.get("a") == 1


def test_a_pool_rolls_back_and_keeps_its_connection(target):
    with kvql.ConnectionPool(**target, max_size=1) as pool:
        with pytest.raises(ZeroDivisionError), pool.connection() as first:
            pay(first)
            raise ZeroDivisionError
        with pool.connection() as con:
            assert con is first
            pay(con)
            con.row_factory = sqlite3.Row
            con.isolation_level = None
        with pool.connection() as con:
            assert (con.autocommit, con.isolation_level, con.execute("SELECT 1").fetchone()) == (False, "", (1,))
    assert paid(target) == 1


def test_a_pool_keeps_the_isolation_level_of_its_arguments():
    with kvql.ConnectionPool(":memory:", max_size=1, isolation_level=None) as pool:
        for _ in range(2):
            with pool.connection() as con:
                assert (con.autocommit, con.isolation_level) == (True, None)


def test_blocks_without_kept_writes_are_quiet():
    with closing(kvql.connect(":memory:")) as con:
        with suppress(ZeroDivisionError), con.transaction():
            pay(con)
            raise ZeroDivisionError
        con.execute("PUT a 1")
        with con.transaction():
            con.execute("SELECT 1")
            con.execute("DELETE FROM main WHERE false")
        with suppress(ZeroDivisionError), con.transaction():
            pay(con)
            raise ZeroDivisionError
        assert con.get("paid") is None


async def test_a_block_of_asyncio_commits_after_a_read(target):
    con = await kvql.aio.connect(**target, autocommit=False)
    con.row_factory = sqlite3.Row
    await con.get("paid")
    async with con.transaction() as tx, tx.transaction():
        await tx.execute("PUT paid 1")
        assert [row["n"] async for row in await tx.execute("SELECT 1 AS n")] == [1]
    await con.close()
    async with kvql.aio.connect(**target, autocommit=False) as con:
        con.isolation_level = None
        assert (await con.get("paid"), con.transaction_state) == (1, "none")


@pytest.mark.parametrize("module", [sqlite3, kvql])
def test_settings_of_sqlite(module):
    with closing(module.connect(":memory:")) as con:
        con.execute("CREATE TABLE t (id int)")
        con.execute("INSERT INTO t VALUES (1)")
        before = con.isolation_level
        con.isolation_level = None
        con.execute("INSERT INTO t VALUES (2)")
        con.isolation_level = before
        con.execute("INSERT INTO t VALUES (3)")
        con.rollback()
        query = 'SELECT id, 5 AS "a ""b" FROM t ORDER BY id'
        earlier = con.cursor()
        con.row_factory = sqlite3.Row
        first, second = con.execute(query).fetchall()
        assert isinstance(first, sqlite3.Row)
        assert (dict(first), second["ID"], second[1]) == ({"id": 1, 'a "b': 5}, 2, 5)
        assert earlier.execute(query).fetchone() == (1, 5)
        con.row_factory = lambda cursor, row: row[0] - 1 or None
        assert list(con.execute(query)) == con.execute(query).fetchmany(5) == [None, 1]


def test_a_row_factory_serves_large_results_and_leaves_the_rest():
    with kvql.open(":memory:") as store, store.connection() as con:
        con.row_factory = lambda cursor, row: {cursor.description[0][0]: row[0]}
        query = "SELECT n FROM generate_series(1, 2500) n"
        expected = [{"n": n} for n in range(1, 2501)]
        assert con.execute(query).fetchall() == list(con.execute(query).dicts()) == expected
        store["a"] = 5
        assert store["a"] == con.get("a") == 5


@pytest.mark.parametrize("name", ["auto_commit", "autocomit", "AutoCommit", "rowfactory", "isolation_levl", "readonly"])
def test_a_misspelt_setting_is_refused(name):
    with kvql.connect(":memory:") as con:
        con.tenant = con.request_id = con.level = 7
        with pytest.raises(AttributeError, match=name):
            setattr(con, name, True)
        assert (con.tenant, con.autocommit) == (7, False)


@pytest.mark.long
@pytest.mark.filterwarnings("error::kvql.ResultWarning")
def test_an_expired_pair_of_an_old_snapshot_warns(target):
    queries = ["GET token", "GET token, k1", "HAS token", "COUNT", "SHOW KEYS", "SELECT count(*) FROM main"]
    queries += ["SELECT * FROM main", "SELECT sum(value) FROM main", "SELECT value FROM main WHERE key >= 't'"]
    with closing(kvql.connect(**target)) as con:
        con.executemany("PUT ? ?", [(f"k{n}", n) for n in range(5000)])
        con.commit()
        for query in queries * 4:  # prepare them
            con.execute("UPSERT token 1")
            con.execute(query).fetchall()
            con.get("token")
            con.commit()
        con.execute("UPSERT token 1 TTL 1h")
        con.commit()
        assert [con.execute(query).fetchall() for query in queries]
        con.execute("UPSERT token 1 TTL 2s")
        con.commit()
        ends = con.execute("SELECT key.expires_at WHERE key = 'token'").fetchone()[0].timestamp()
        time.sleep(max(0, ends - time.time()) + 0.05)
        for query in queries:
            with pytest.warns(kvql.ResultWarning, match="expired"):
                con.execute(query).fetchall()
        for _ in range(4):
            with pytest.warns(kvql.ResultWarning, match="expired"):
                assert con.get("token") == 1
            assert con.get("k1") == 1
        con.rollback()
        assert con.get("token") is None


def test_a_cursor_refuses_a_misspelt_attribute():
    with kvql.connect(":memory:") as con, pytest.raises(AttributeError):
        con.cursor().array_size = 5


@pytest.mark.parametrize("autocommit", [False, True])
def test_lastrowid(target, autocommit):
    with kvql.connect(**target, autocommit=autocommit) as con:
        con.execute("CREATE TABLE parents (id serial PRIMARY KEY, name text)")
        con.execute("CREATE TABLE labels (id text PRIMARY KEY)")
        for number in range(1, 12):  # a repeated statement takes a faster path
            assert con.execute("INSERT INTO parents (name) VALUES (?)", ["a"]).lastrowid == number
            given = "INSERT INTO parents VALUES (?, 'b') ON CONFLICT DO NOTHING"
            assert con.execute(given, [-number]).lastrowid == -number
            assert con.execute(given, [number]).lastrowid is None
            assert con.execute("INSERT INTO labels VALUES (?)", [str(number)]).lastrowid is None
        assert con.execute("INSERT INTO parents (name) VALUES ('c'), ('d')").lastrowid == 13


def test_a_traceback_is_short():
    with closing(kvql.connect(":memory:")) as con, pytest.raises(kvql.ProgrammingError) as raised:
        con.execute("SELECT * FROM nowhere")
    assert len(traceback.extract_tb(raised.tb)) == 2


@pytest.mark.parametrize("function", ["open", "Cache", "ConnectionPool"])
def test_an_unknown_argument_names_the_function_that_was_called(function, tmp_path):
    with pytest.raises(TypeError, match=rf"^kvql.{function}\(\) got an unexpected keyword argument 'max_keys'$"):
        getattr(kvql, function)(tmp_path, sync="always", max_keys=5)


def test_an_unknown_argument_names_the_open_of_asyncio():
    async def opening():
        await kvql.aio.open(":memory:", max_keys=5)

    with pytest.raises(TypeError, match=r"^kvql.aio.open\(\) got an unexpected keyword argument 'max_keys'$"):
        asyncio.run(opening())
