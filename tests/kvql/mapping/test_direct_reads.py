"""A busy dict reads its folder without borrowing a connection, and gets the same results as with one."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from kvql_server.frontends.local import session
from kvql_server.statements.prepared.plan_cache import Statement

import kvql


@pytest.fixture
def store(tmp_path, monkeypatch):
    monkeypatch.setattr(session, "TICK_S", 3600)
    with kvql.open(tmp_path / "store", namespace="things", max_size=1) as store:
        store["k"] = "old"
        for _ in range(40):
            store.get("k")
        assert store._kvql_backend.read_directly("k") == [("k", "old")]
        yield store


@pytest.mark.parametrize("key", ["k", "é", "a b"])
@pytest.mark.parametrize("value", [None, 1.5, b"x", {"a": [1]}])
def test_it_sees_each_write(store, key, value):
    store[key] = value
    assert store[key] == value
    del store[key]
    assert store.get(key, "missing") == "missing"


def test_an_invalid_key_is_missing(store):
    assert [store.get(key) for key in ("", " k", "\n", "k" * 100_000)] == [None] * 4


def test_only_its_own_thread_sees_a_transaction(store):
    with ThreadPoolExecutor(1) as other, store.transaction():
        store["k"] = "new"
        assert store["k"] == "new"
        assert other.submit(store.get, "k").result() == "old"
    assert store["k"] == "new"


def test_it_sees_the_commit_of_another_process(store, tmp_path):
    program = "import kvql, sys\nwith kvql.open(sys.argv[1], namespace='things') as store: store['k'] = 'new'"
    subprocess.run([sys.executable, "-c", program, tmp_path / "store"], check=True)
    assert store["k"] == "new"


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system can't fork")
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_a_forked_child_does_not_read_the_tables_of_its_parent(store):
    if (child := os.fork()) == 0:
        status = 1
        try:
            assert store._kvql_backend.read_directly("k") is None
            store["k"] += " and new"
            status = 0
        finally:
            os._exit(status)
    assert os.waitpid(child, 0)[1] == 0
    assert store["k"] == "old and new"


def test_ctrl_c_during_a_read_leaves_the_store_usable(store, monkeypatch):
    def interrupt(*arguments):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(Statement, "run", interrupt)
        store["k"]
    with ThreadPoolExecutor(1) as other:
        other.submit(store.set, "k", "new").result()
    assert store._kvql_backend.read_directly("k") == [("k", "new")]


def test_it_notices_that_a_table_has_replaced_the_namespace(store):
    with store.connection() as connection:
        connection.execute("DROP NAMESPACE things")
        connection.execute("CREATE TABLE things (key text PRIMARY KEY, value integer)")
        connection.execute("INSERT INTO things VALUES ('k', 7)")
    assert [store["k"] for _ in range(80)] == [7] * 80


def test_a_closed_dict_is_not_read_while_the_folder_stays_open(store, tmp_path):
    with kvql.open(tmp_path / "store"):
        store.close()
        with pytest.raises(kvql.InterfaceError):
            store["k"]


def test_a_finalizer_can_write_while_the_pool_is_exhausted(store, monkeypatch):
    run = Statement.run

    def interrupted(*arguments):
        monkeypatch.setattr(Statement, "run", run)
        store["other"] = "written"
        return run(*arguments)

    with store._pool.connection():
        monkeypatch.setattr(Statement, "run", interrupted)
        assert store["k"] == "old"
    assert store["other"] == "written"
