"""A plain BEGIN, COMMIT or ROLLBACK is a direct call in embedded mode, with the same outcome as a request."""

import subprocess
import sys
from contextlib import closing

import pytest
from kvql_server.executor import Executor
from kvql_server.frontends.local import session
from kvql_server.frontends.local.shared import Shared

import kvql
import kvql.aio
from kvql.v1 import kvql_pb2 as pb

READ = "SELECT n FROM t WHERE id = ?"
ADD = "UPDATE t SET n = n + 1 WHERE id = ?"


@pytest.fixture
def con(tmp_path):
    with closing(kvql.connect(tmp_path / "store")) as con:
        con.executescript("CREATE TABLE t (id integer PRIMARY KEY, n integer); INSERT INTO t VALUES (1, 0)")
        con.commit()
        for _ in range(4):
            con.execute(READ, [1])
            con.execute(ADD, [2])
            con.commit()
        yield con


@pytest.fixture
def requests(monkeypatch):
    """Record the requests that reach the executor. No maintenance is due, because that would need one."""
    seen = []
    execute = Executor.execute
    monkeypatch.setattr(Executor, "execute", lambda *given: seen.append(given[1]) or execute(*given))
    monkeypatch.setattr(session, "TICK_STATEMENTS", 10**9)
    return seen


@pytest.mark.parametrize("end", ["commit", "rollback"])
def test_a_transaction_that_only_reads_needs_no_request(con, requests, end):
    assert con.execute(READ, [1]).fetchall() == [(0,)]
    assert con.transaction_state == "open"
    getattr(con, end)()
    assert (con.transaction_state, requests) == ("none", [])
    assert con._client._transport._store._shared.engine.status()["open_snapshots"] == 0


async def test_the_same_holds_for_asyncio(tmp_path, requests):
    async with await kvql.aio.connect(tmp_path / "store") as con:
        await con.execute("PUT a 1")
        for _ in range(6):
            requests.clear()
            async with con.transaction() as transaction:
                await transaction.execute("SELECT value WHERE key = ?", ["a"])
        assert [one for one in requests if one.transaction.action == one.transaction.COMMIT] == []


def test_begin_sees_the_commits_of_other_processes(con, tmp_path):
    program = "import kvql, sys; kvql.connect(sys.argv[1], autocommit=True).execute('UPDATE t SET n = 7')"
    subprocess.run([sys.executable, "-c", program, tmp_path / "store"], check=True)
    assert con.execute(READ, [1]).fetchall() == [(7,)]


def test_maintenance_runs_between_short_transactions(con, monkeypatch):
    ticks = []
    monkeypatch.setattr(Shared, "tick", lambda shared: ticks.append(shared))
    for _ in range(session.TICK_STATEMENTS):
        con.execute(READ, [1])
        con.commit()
    assert ticks


def test_a_failed_transaction_cannot_commit(con):
    with pytest.raises(kvql.Error, match="22012"):
        con.execute("SELECT 1 / (n - n) FROM t")
    with pytest.raises(kvql.Error, match="25P02"):
        con.commit()


def test_a_write_without_rows_gives_up_the_write_turn(con):
    con.execute(ADD, [2])
    turn = con._client._transport._store._shared.turn
    assert turn.lane is not None
    con.commit()
    assert turn.lane is None


def test_a_commit_has_the_comment_of_its_session(tmp_path):
    with kvql.connect(tmp_path / "store", application_name="shop", comment="restock") as con:
        for value in range(4):
            con.execute("UPSERT a ?", [value])
            con.commit()
        history = con.execute("SELECT DISTINCT application, comment FROM (SHOW HISTORY VERBOSE OF main)")
        assert history.fetchall() == [("shop", "restock")]


def test_control_statements_out_of_place_keep_their_messages(con):
    con.autocommit = True
    for _ in range(3):
        assert [notice.sqlstate for notice in con.execute("COMMIT").notices] == ["25P01"]
        con.execute("BEGIN")
        with pytest.raises(kvql.Error, match="25001"):
            con.execute("BEGIN")
        con.execute("ROLLBACK")


def test_a_preview_cannot_commit_even_without_writes(con):
    con.execute(READ, [1])
    con._client._transport.direct(pb.Request(transaction=pb.TransactionCommand(action=pb.TransactionCommand.PREVIEW)))
    with pytest.raises(kvql.Error, match="a preview cannot be committed"):
        con.commit()
    con.rollback()
