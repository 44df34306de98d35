"""Statements inside and outside BEGIN … COMMIT pass through the same steps."""

from __future__ import annotations

import ast
import asyncio
import inspect
from contextlib import contextmanager

import pytest
from kvql_server.engines.base import Absent, Conflict
from kvql_server.executor import lifecycle, on_demand
from kvql_server.executor.transactions.transaction_commit import TransactionCommit
from kvql_server.request.errors import Restart
from kvql_server.system.settings import Settings

import kvql
from kvql import errors
from tests.folders import as_server
from tests.server.busy import BusyStore
from tests.server.engines.fake_disk import Disk

WRITES = [
    "PUT b 2",
    "DELETE a",
    "RENAME KEY a TO b",
    "INSERT INTO t VALUES (2, 2)",
    "UPDATE t SET n = 2",
    "UPDATE v SET n = 2",
    "MERGE INTO t USING (SELECT 1 AS id) s ON t.id = s.id WHEN MATCHED THEN DELETE",
    "WITH d AS (DELETE FROM t RETURNING id) SELECT * FROM d",
    "TRUNCATE t",
    "DRY RUN DELETE FROM t",
    "EXPLAIN ANALYZE DELETE FROM t",
]


@pytest.mark.parametrize("options", [{"autocommit": True}, {}, {"isolation": "read committed"}], ids=str)
def test_one_step_can_refuse_each_kind_of_write(options, monkeypatch):
    async def refuse(transaction, *_, **__):
        if transaction.statement_writes:
            raise errors.error(errors.INVALID, "the new step")

    with kvql.connect(":memory:", **options) as con:
        con.executescript("""CREATE TABLE t (id integer PRIMARY KEY, n integer); CREATE VIEW v AS SELECT * FROM t;
                             INSERT INTO t VALUES (1, 1); PUT a 1""")
        con.commit()
        monkeypatch.setattr(lifecycle, "finish_write", refuse)
        for text in WRITES:
            with pytest.raises(kvql.Error, match="the new step"):
                con.execute(text)
            con.rollback()
        assert con.execute("SELECT id, n FROM t").fetchall() == [(1, 1)]
        assert con.execute("SHOW DATA").fetchall() == [("a", 1)]


def test_a_restart_and_an_error_end_the_hold_and_let_others_run_again(monkeypatch):
    """The statement conflicts until it runs alone, restarts, and then conflicts until it fails."""
    store = BusyStore(Settings(conflict_retries_max=17), as_server("/store", files=Disk()))
    store.run("PUT a 1")
    executor = store.executor
    seen = []
    blocked = []

    @contextmanager
    def blocking():
        blocked.append(True)
        yield
        blocked.pop()

    def state():
        return executor.hold.call is not None, len(blocked)

    async def conflict(pending, call, permit):
        seen.append((call.work.yields, *state()))
        if len(seen) == 18:
            raise Restart
        return Conflict(guard=Absent(pending._transaction.storage("t"), "a"), index=0)

    monkeypatch.setattr("kvql_server.executor.retry_policy.FREE_S", float("inf"))
    monkeypatch.setattr(executor.engine.fetcher, "blocking", blocking)
    monkeypatch.setattr(TransactionCommit, "send", conflict)
    with pytest.raises(kvql.Error) as caught:
        store.run("DELETE a")
    assert caught.value.sqlstate == errors.CONFLICT
    assert seen == ([(True, False, 0)] * 4 + [(True, True, 0)] * 12 + [(False, True, 1)] * 2) * 2
    assert state() == (False, 0)
    asyncio.run(executor.engine.close())


def test_type_checkers_see_the_modules_that_are_loaded_on_demand():
    block = next(node for node in ast.parse(inspect.getsource(on_demand)).body if isinstance(node, ast.If))
    assert {alias.name: node.module for node in block.body for alias in node.names} == on_demand.PACKAGES
    assert not hasattr(on_demand, "nothing")
