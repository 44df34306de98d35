"""The default connection loses no block in silence, and ignores no setting."""

from __future__ import annotations

import asyncio
import gc
import sqlite3
import subprocess
import sys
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


def fail(con):
    with suppress(kvql.KeyNotFound):
        con.execute("GET missing")


def lost(reason):
    return pytest.warns(kvql.TransactionWarning, match=reason)


def test_close_warns_at_the_line_of_the_block(target):
    con = kvql.connect(**target)
    pay(con)
    con.execute("SAVEPOINT later")
    con.execute("ROLLBACK TO later")
    with lost("closed without a commit") as said:
        con.close()
    assert [(one.filename, one.lineno) for one in said] == [(__file__, pay.__code__.co_firstlineno + 2)]
    assert paid(target) is None


@pytest.mark.parametrize("end", ["rollback", "close"])
def test_a_failed_transaction_warns(target, end):
    with closing(kvql.connect(**target)) as con:
        pay(con)
        fail(con)
        with lost("rolled back"):
            getattr(con, end)()


def test_an_exception_around_the_connection_warns():
    with lost("closed"), suppress(ZeroDivisionError), kvql.connect(":memory:") as con:
        pay(con)
        raise ZeroDivisionError


def test_a_conflict_warns(tmp_path):
    with kvql.connect(tmp_path) as con, kvql.connect(tmp_path, autocommit=True) as other:
        con.get("paid")
        other.execute("PUT paid 2")
        with con.transaction():
            con.executemany("PUT ? ?", [("a", 1)])
        with lost("COMMIT failed with 40001"), pytest.raises(kvql.OperationalError):
            con.commit()


def test_a_freed_connection_warns():
    con = kvql.connect(":memory:")
    pay(con)
    with lost("never closed"):
        del con
        gc.collect()


@pytest.mark.long
def test_the_exit_warns():
    program = (
        "import kvql; c = kvql.connect(':memory:'); c.get('a'); c.transaction().run(lambda c: c.execute('PUT a 1'))"
    )
    assert b"TransactionWarning" in subprocess.run([sys.executable, "-c", program], capture_output=True).stderr


def test_a_pool_warns_and_keeps_its_connection(target):
    with kvql.ConnectionPool(**target, max_size=1) as pool:
        with pytest.raises(kvql.TransactionWarning, match="pool"), pool.connection() as first:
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


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK", "ROLLBACK TO before"])
def test_an_explicit_end_is_quiet(end):
    with closing(kvql.connect(":memory:")) as con:
        con.execute("SAVEPOINT before")
        pay(con)
        con.execute(end)
        assert con.get("paid") == (1 if end == "COMMIT" else None)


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
def test_a_misspelt_setting_warns(name):
    with kvql.connect(":memory:") as con:
        con.tenant = con.request_id = con.level = 7
        with pytest.warns(RuntimeWarning, match=f"{name} has no effect") as said:
            setattr(con, name, True)
        assert (said[0].filename, con.tenant, con.autocommit) == (__file__, 7, False)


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
