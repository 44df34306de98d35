"""A server that does not answer: every statement ends at its timeout."""

from __future__ import annotations

import asyncio
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

import kvql
import kvql.aio
from kvql import errors
from kvql.transport import repeats
from tests.servers import PASSWORD, Server

TIMEOUT_S = 0.2
ROWS = 60_000
READS = (
    "GET a", "HAS a", "COUNT", "SHOW KEYS", "SHOW DATA", "SHOW DATA LIMIT 5", "SHOW NAMESPACES", "SELECT * FROM small",
    "SELECT count(*) FROM small", "SELECT value WHERE key = 'a'", "SELECT 1", "DESCRIBE small", "USE small", "BEGIN",
    "EXPLAIN DELETE FROM small", "DRY RUN DELETE FROM small", "ASSERT TRUE",
)  # fmt: skip
WRITES = (
    "UPSERT a 1", "UPDATE a 1", "PUT b 1", "DELETE b", "EXPIRE a 1h", "UPDATE small SET value = 1",
    "DELETE FROM small WHERE value = 5", "INSERT INTO small (key, value) VALUES (1, 2)", "CREATE NAMESPACE other",
)  # fmt: skip


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    server = Server(tmp_path_factory.mktemp("silent")).start()
    with server.connect("small") as connection:
        connection.execute("PUT a 1")
    with server.connect("large") as connection:
        connection.executemany("PUT ? ?", ((f"k{n}", "x" * 100) for n in range(ROWS)))
    yield server
    server.stop()


@contextmanager
def silence(server: Server) -> Iterator[None]:
    """Stop the server's process. It continues after a while, so that a statement without a timeout fails the test."""
    assert server.process is not None
    go_on = threading.Timer(60, os.kill, (server.process.pid, signal.SIGCONT))
    go_on.start()
    os.kill(server.process.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        go_on.cancel()
        os.kill(server.process.pid, signal.SIGCONT)


@pytest.fixture
def con(server: Server) -> Iterator[Any]:
    with server.connect("small") as connection:
        yield connection


def refused(connection: Any, statement: str) -> errors.Error:
    with pytest.raises(kvql.OperationalError) as caught:
        connection.execute(statement, timeout=TIMEOUT_S).fetchall()
    return caught.value


@pytest.mark.guarantee("timeouts")
@pytest.mark.long
@pytest.mark.parametrize("statement", READS)
def test_a_read_is_cancelled(server: Server, con: Any, statement: str) -> None:
    with silence(server):
        error = refused(con, statement)
    assert (error.sqlstate, error.message) == (errors.CANCELLED, "the server did not answer within the timeout")
    assert con.transaction_state == "none"
    con.execute("UPSERT c 1")
    with server.connect("small") as other:
        assert other.execute("GET c").fetchone() == ("c", 1), "it is committed: nothing is open in the server"


@pytest.mark.guarantee("timeouts")
@pytest.mark.long
@pytest.mark.parametrize("statement", WRITES)
def test_the_outcome_of_a_write_is_unknown(server: Server, con: Any, statement: str) -> None:
    with silence(server):
        error = refused(con, statement)
    assert error.sqlstate == errors.OUTCOME_UNKNOWN
    assert "it is unknown whether the statement was executed" in error.message
    assert con.execute("GET a").fetchone() == ("a", 1)


@pytest.mark.long
def test_an_unsent_write_was_not_executed(server: Server, con: Any) -> None:
    with silence(server):
        assert refused(con, "GET a").sqlstate == errors.CANCELLED
        assert refused(con, "PUT never 1").sqlstate == errors.CANCELLED
    assert con.execute("HAS never").fetchone() == ("never", False)


@pytest.mark.guarantee("timeouts")
@pytest.mark.parametrize("statement", ["GET a", "UPSERT d 2", "SAVEPOINT s"])
def test_a_transaction_is_rolled_back(server: Server, con: Any, statement: str) -> None:
    con.execute("BEGIN")
    con.execute("UPSERT d 1")
    with silence(server):
        error = refused(con, statement)
    assert error.sqlstate == errors.CANCELLED
    assert "the open transaction will be rolled back" in error.message
    assert con.transaction_state == "failed"
    with pytest.raises(kvql.Error, match="until ROLLBACK"):
        con.execute("GET a")
    con.execute("ROLLBACK")
    assert con.execute("HAS d").fetchone() == ("d", False)
    con.execute("UPSERT c 2")
    with server.connect("small") as other:
        assert other.execute("GET c").fetchone() == ("c", 2)


@pytest.mark.long
@pytest.mark.parametrize(("statement", "sqlstate"), [("COMMIT", "40003"), ("ROLLBACK", "57014")])
def test_the_end_of_a_transaction(server: Server, con: Any, statement: str, sqlstate: str) -> None:
    con.execute("BEGIN")
    con.execute("UPSERT e 1")
    with silence(server):
        error = refused(con, statement)
    assert error.sqlstate == sqlstate
    assert ("it is unknown whether the transaction was committed" in error.message) == (statement == "COMMIT")
    assert con.transaction_state == "none"
    con.execute("UPSERT c 3")
    with server.connect("small") as other:
        assert other.execute("GET c").fetchone() == ("c", 3)


@pytest.mark.long
def test_a_transaction_that_begins_by_itself(server: Server) -> None:
    with kvql.connect(server.url + "/small", password=PASSWORD, ca=str(server.ca)) as connection:
        with silence(server):
            assert refused(connection, "UPSERT f 1").sqlstate == errors.CANCELLED
        connection.rollback()
        assert connection.execute("HAS f").fetchone() == ("f", False)


@pytest.mark.long
@pytest.mark.parametrize("statement", ["SELECT * FROM large", "SHOW DATA FROM large", "BEGIN"])
def test_rows_that_have_not_arrived(server: Server, con: Any, statement: str) -> None:
    """In a transaction the rows come through the session, otherwise on a separate stream."""
    if statement == "BEGIN":
        con.execute(statement)
        statement = "SELECT * FROM large"
    cursor = con.execute(statement, timeout=2)
    count = 0
    with silence(server), pytest.raises(kvql.OperationalError) as caught:
        for _ in cursor:
            count += 1
    assert caught.value.sqlstate == errors.CANCELLED
    assert 0 < count < ROWS
    if con.transaction_state != "none":
        assert con.transaction_state == "failed"
        con.rollback()


@pytest.mark.long
def test_executemany(server: Server, con: Any) -> None:
    with silence(server), pytest.raises(kvql.OperationalError) as caught:
        con.executemany("UPSERT ? 1", ([f"m{n}"] for n in range(30_000)), timeout=TIMEOUT_S)
    assert caught.value.sqlstate == errors.OUTCOME_UNKNOWN
    assert con.execute("GET a").fetchone() == ("a", 1)


@pytest.mark.long
def test_a_token_that_cannot_be_renewed(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repeats, "RETURN_S", 0.3)
    url = server.url + "/small"
    with kvql.connect(url, password=PASSWORD, ca=str(server.ca), timeout=1, autocommit=True) as connection:
        connection._client._transport.refused()  # type: ignore[attr-defined]  # as if the token had expired
        with silence(server), pytest.raises(kvql.OperationalError) as caught:
            connection.execute("SELECT * FROM small")
        assert caught.value.sqlstate == errors.CANNOT_CONNECT
        assert connection.execute("GET a").fetchone() == ("a", 1)


@pytest.mark.long
def test_connecting_and_watching(server: Server) -> None:
    url = server.url + "/small"
    with kvql.connect(url, password=PASSWORD, ca=str(server.ca), timeout=1, autocommit=True) as connection:
        with silence(server):
            with pytest.raises(kvql.OperationalError) as caught:
                connection.watch("WATCH")
            assert caught.value.sqlstate == errors.CANCELLED
            with pytest.raises(kvql.OperationalError) as caught:
                kvql.connect(server.url, password=PASSWORD, ca=str(server.ca), timeout=1)
            assert caught.value.sqlstate == errors.CANNOT_CONNECT
            assert "did not respond in time" in caught.value.message
        with connection.watch("WATCH") as watch:
            connection.execute("UPSERT g 1")
            assert watch.next().key == "g"


@pytest.mark.long
async def test_tasks_that_share_a_connection(server: Server) -> None:
    async with await kvql.aio.connect(server.url + "/small", password=PASSWORD, ca=str(server.ca)) as connection:

        async def sqlstate(statement: str) -> str:
            with pytest.raises(kvql.OperationalError) as caught:
                await (await connection.execute(statement, timeout=TIMEOUT_S)).fetchall()
            return caught.value.sqlstate

        with silence(server):
            first = await asyncio.gather(*map(sqlstate, ("GET a", "UPSERT a 1", "SELECT * FROM small", "SHOW DATA")))
            later = await asyncio.gather(*map(sqlstate, ("GET a", "SELECT * FROM small")))
        assert first == [errors.CANCELLED, errors.OUTCOME_UNKNOWN, errors.CANCELLED, errors.CANCELLED]
        assert later == [errors.CANCELLED] * 2
        assert await connection.get("a") == 1
