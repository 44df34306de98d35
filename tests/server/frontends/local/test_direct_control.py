"""Plain transaction control is a direct call in embedded mode, with the same outcome as a request."""

import random
import subprocess
import sys
from contextlib import closing

import pytest
from kvql_server.executor import Executor, rules
from kvql_server.frontends.local import session
from kvql_server.frontends.local.shared import Shared

import kvql
import kvql.aio
from kvql.v1 import kvql_pb2 as pb
from tests.servers import WAIT_S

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


def test_savepoints_need_no_request(con, requests):
    con.execute(ADD, [1])
    for number in range(3):
        con.execute(f'SAVEPOINT "s{number}"')
        con.execute(ADD, [1])
        con.execute(f'RELEASE SAVEPOINT "s{number}"')
    assert requests == []
    assert con.execute(READ, [1]).fetchall() == [(4,)]


def test_savepoints_have_the_same_outcomes_as_requests(tmp_path):
    statements = ["SAVEPOINT a", "SAVEPOINT B", "RELEASE a", "RELEASE b", "ROLLBACK TO a", "ROLLBACK TO b"] * 2
    statements += ["INSERT INTO t (n) VALUES (1)", "SELECT id FROM t ORDER BY id"] * 3
    statements += ["BEGIN", "BEGIN", "COMMIT", "ROLLBACK", f"SAVEPOINT {'x' * 300}", 'SAVEPOINT "é"']

    def outcomes(folder, timeout):
        found = []
        with kvql.connect(folder, autocommit=True) as con:
            con.execute("CREATE TABLE t (id serial PRIMARY KEY, n integer)")
            for statement in random.Random(3).choices(statements, k=600):
                if con.transaction_state == "failed" and len(found) % 2:
                    con.rollback()
                try:
                    cursor = con.execute(statement, timeout=timeout)
                    outcome = cursor.description and cursor.fetchall(), cursor.rowcount, list(map(str, cursor.notices))
                except kvql.Error as e:
                    outcome = str(e)
                found.append((statement, outcome, con.transaction_state))
            con.rollback()
        return found

    assert outcomes(tmp_path / "direct", None) == outcomes(tmp_path / "requests", WAIT_S)


def test_a_rule_can_refuse_a_savepoint(con, requests, monkeypatch):
    def refuse(statement):
        if statement.request.transaction.action == pb.TransactionCommand.SAVEPOINT:
            raise kvql.errors.error(kvql.errors.PERMISSION_DENIED, "savepoints are forbidden")

    monkeypatch.setattr(rules, "RULES", [*rules.RULES, refuse])
    con.execute(ADD, [1])
    with pytest.raises(kvql.Error, match="savepoints are forbidden"):
        con.execute("SAVEPOINT a")
    assert con.transaction_state == "failed"
