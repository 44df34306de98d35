"""Broken connections: a write that may have happened is not repeated, and its outcome is reported as unknown."""

from __future__ import annotations

import asyncio
import select
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from kvql_server.engines.disk.os_files import OsReader, lock_holder
from kvql_server.frontends.local import _open
from kvql_server.tools.status import figures

import kvql
import kvql.aio
from kvql import ast, errors
from kvql.client import Client, connect
from kvql.transport import repeats
from kvql.transport.stream import StreamExchange
from kvql.transport.target import parse_target
from kvql.transport.wire import Access, WireTransport
from kvql.v1 import kvql_pb2 as pb
from tests.kvql.client.faulty import FaultyServer
from tests.servers import ADMIN, PASSWORD, Server, until, wait_until

L, P = ast.Literal, ast.Param
GET = ast.Get((L("a"),))


def put(key: str, value: object) -> ast.Put:
    return ast.Put((ast.Pair(L(key), L(value)),))


@pytest.fixture
def client(faulty: FaultyServer) -> Iterator[Client]:
    made = connect(faulty.url, password="secret", insecure=True)
    yield made
    made.close()


def failure(client: Client, statement: ast.Statement) -> errors.Error:
    with pytest.raises(errors.Error) as caught:
        client.run(statement)
    return caught.value


class Once:
    """Is true for the first request of a kind."""

    def __init__(self, kind: str) -> None:
        self.kind, self.count = kind, 0

    def __call__(self, request: pb.Request) -> bool:
        if request.WhichOneof("command") != self.kind:
            return False
        self.count += 1
        return self.count == 1


@pytest.mark.parametrize("when", ["cut_before", "cut_after"])
def test_a_write_that_never_gets_an_answer_is_of_unknown_outcome(faulty, client, when, monkeypatch) -> None:
    client.run(put("z", 0))
    monkeypatch.setattr(repeats, "RETURN_S", 0.1)
    setattr(faulty.service, when, lambda request: request.HasField("write"))
    error = failure(client, put("a", 1))
    assert error.sqlstate == "40003" and error.hint and isinstance(error, errors.OperationalError)
    found = list(client.run(ast.Has((L("a"),))).rows)
    assert found == [("a", when == "cut_after")]


def test_a_read_is_repeated_for_some_time(
    faulty: FaultyServer, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    client.run(put("a", 1))
    cuts = iter([True] * 5)
    faulty.service.cut_before = lambda request: next(cuts, False)
    assert client.run(GET).rows == [("a", 1)]
    monkeypatch.setattr(repeats, "RETURN_S", 0.3)
    faulty.service.cut_before = lambda request: request.WhichOneof("command") == "get"
    assert failure(client, GET).sqlstate == "08006"
    faulty.service.cut_before = lambda request: False
    assert client.run(GET).rows == [("a", 1)]


def test_a_transaction_ends_with_its_connection(faulty: FaultyServer, client: Client) -> None:
    client.run(put("a", 1))
    client.run(ast.Begin())
    client.run(put("b", 1))
    faulty.service.cut_before = Once("get")
    error = failure(client, GET)
    assert error.sqlstate == "08006" and "rolled back" in error.message
    assert client.transaction_state == "failed"
    assert failure(client, put("c", 1)).sqlstate == "25P02", "never carried out outside its transaction"
    client.run(ast.Rollback())
    assert client.transaction_state == "none"
    assert list(client.run(ast.ShowKeys()).rows) == [("a",)]


def test_a_transaction_that_idled_while_the_server_restarted(faulty: FaultyServer, client: Client) -> None:
    client.run(ast.Begin())
    client.run(put("b", 1))
    faulty.down()
    faulty.up()
    error = failure(client, put("c", 1))
    assert error.sqlstate == "08006" and client.transaction_state == "failed"
    with pytest.raises(errors.Error) as caught:
        client.run(ast.Commit())
    assert caught.value.sqlstate == "08006" and "nothing was committed" in caught.value.message
    assert client.transaction_state == "none" and client.run(ast.Count()).rows == [(0,)]


def test_savepoints_are_lost_with_their_connection(faulty: FaultyServer, client: Client) -> None:
    client.run(ast.Begin())
    client.run(ast.Savepoint(ast.Name("s")))
    client.run(put("b", 1))
    faulty.service.cut_before = Once("get")
    assert failure(client, GET).sqlstate == "08006"
    back = ast.Rollback(ast.Name("s"))
    for _ in range(2):
        assert failure(client, back).sqlstate == "25P02" and client.transaction_state == "failed"
    assert failure(client, put("c", 1)).sqlstate == "25P02"
    client.run(ast.Rollback())
    assert client.transaction_state == "none" and client.run(ast.Count()).rows == [(0,)]


@pytest.mark.parametrize("when", ["cut_before", "cut_after"])
def test_a_rollback_to_without_an_answer_loses_the_transaction(faulty: FaultyServer, client: Client, when: str) -> None:
    client.run(ast.Begin())
    client.run(ast.Savepoint(ast.Name("s")))
    setattr(faulty.service, when, Once("transaction"))
    error = failure(client, ast.Rollback(ast.Name("s")))
    assert error.sqlstate == "08006" and "rolled back" in error.message and client.transaction_state == "failed"
    client.run(ast.Rollback())
    assert client.transaction_state == "none"


def test_a_recovered_transaction_is_lost_with_its_connection(faulty: FaultyServer, client: Client) -> None:
    """A refused COMMIT does not end the transaction. After ROLLBACK TO, statements must not run outside it."""
    client.run(ast.Begin())
    client.run(ast.Savepoint(ast.Name("s")))
    assert failure(client, ast.Assert(L(False))).sqlstate == "P0004"
    assert failure(client, ast.Commit()).sqlstate == "25P02"
    client.run(ast.Rollback(ast.Name("s")))
    assert client.transaction_state == "open"
    faulty.down()
    faulty.up()
    assert failure(client, put("c", 1)).sqlstate == "08006" and client.transaction_state == "failed"
    client.run(ast.Rollback())
    assert client.run(ast.Count()).rows == [(0,)]


def test_a_block_in_a_lost_transaction_raises_its_error(faulty: FaultyServer) -> None:
    with kvql.connect(faulty.url, password="secret", insecure=True, autocommit=True) as con:
        with pytest.raises(kvql.OperationalError) as caught, con.transaction(), con.transaction():
            con.execute("PUT a 1")
            faulty.service.cut_before = Once("get")
            con.execute("GET a")
        assert caught.value.sqlstate == "08006" and con.transaction_state == "none"
        assert con.execute("COUNT").fetchone() == (0,)


def test_a_transaction_with_retries_is_repeated(faulty: FaultyServer) -> None:
    with kvql.connect(faulty.url, password="secret", insecure=True, autocommit=True) as con:
        con.execute("PUT n 0")

        def add(con: kvql.Connection) -> int:
            number = con.get("n") + 1
            con.execute("UPDATE n ?", [number])
            return number

        faulty.service.cut_before = Once("write")
        assert con.transaction(retries=1).run(add) == 1
        faulty.service.cut_before = Once("write")
        with pytest.raises(kvql.OperationalError) as caught:
            con.transaction().run(add)
        assert caught.value.sqlstate == "08006" and con.get("n") == 1


@pytest.mark.long
def test_a_transaction_with_retries_waits_for_a_server_that_restarts(
    faulty: FaultyServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def restart() -> None:
        faulty.down()
        threading.Timer(0.3, faulty.up).start()

    with kvql.connect(faulty.url, password="secret", insecure=True, autocommit=True) as con:
        con.execute("PUT n 0")
        rounds = 0
        restart()

        def attempt(_):
            nonlocal rounds
            con.execute("UPDATE n (value + 1)")
            rounds += 1
            if rounds == 1:
                restart()
            con.get("n")  # if COMMIT were the first to notice the loss, its outcome would be unknown

        con.transaction(retries=1).run(attempt)
        assert rounds == 2 and con.get("n") == 1
        monkeypatch.setattr(repeats, "RETURN_S", 0.3)
        faulty.down()
        with pytest.raises(kvql.OperationalError) as caught, con.transaction():
            pass
        assert caught.value.sqlstate == "08006"


@pytest.mark.long
def test_a_server_that_shuts_down(faulty: FaultyServer) -> None:
    """It refuses requests until the running ones have ended. Only open transactions fail."""

    def restart() -> None:
        faulty.down()
        faulty.service.shuts_down = False
        faulty.up()

    with kvql.connect(faulty.url, password="secret", insecure=True, autocommit=True) as con:
        con.execute("PUT n 0")
        for statement in ("BEGIN", "UPDATE n (value + 1)", "GET n", "SELECT * FROM main"):
            con.execute("BEGIN")
            con.execute("UPDATE n 100")
            faulty.service.shuts_down = True
            with pytest.raises(kvql.OperationalError) as caught:
                con.execute("GET n")
            assert caught.value.sqlstate == "08006" and "shutting down; the open transaction" in caught.value.message
            con.rollback()
            threading.Timer(0.2, restart).start()
            con.execute(statement)
            if con.transaction_state != "none":
                con.execute("UPDATE n (value + 1)")
                con.commit()
        assert con.get("n") == 2


def test_a_query_whose_server_ends_is_repeated(faulty: FaultyServer, client: Client) -> None:
    client.run("PUT a 1")
    cut = faulty.service.cut_before = Once("select")
    assert client.run("SELECT * FROM main").rows == [("a", 1)]
    assert cut.count == 2


def test_an_assertion_is_a_read_and_repeated_once(faulty: FaultyServer, client: Client) -> None:
    cut = faulty.service.cut_before = Once("assertion")
    client.run(ast.Assert(L(True)))
    assert cut.count == 2


def test_a_commit_that_never_gets_an_answer_is_of_unknown_outcome(faulty, client, monkeypatch) -> None:
    monkeypatch.setattr(repeats, "RETURN_S", 0.1)
    client.run(ast.Begin())
    client.run(put("b", 1))
    faulty.service.cut_after = lambda request: request.HasField("transaction")
    error = failure(client, ast.Commit())
    assert error.sqlstate == "40003" and "committed" in error.message
    assert client.transaction_state == "none"
    assert list(client.run(ast.ShowKeys()).rows) == [("b",)]


def test_a_server_that_stops_and_returns(faulty: FaultyServer, client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repeats, "RETURN_S", 0.3)
    client.run(put("a", 1))
    faulty.down()
    error = failure(client, GET)
    assert error.sqlstate == "08006" and str(faulty.port) in error.message and error.hint
    assert failure(client, put("b", 1)).sqlstate == "08006", "what never left is no unknown outcome"
    faulty.up()
    assert client.run(GET).rows == [("a", 1)]


def test_a_script_continues_after_the_connection_breaks(faulty: FaultyServer, client: Client) -> None:
    cut = Once("delete")
    faulty.service.cut_before = cut
    statements: list[tuple[ast.Statement, str | None]] = [(put(f"k{i}", i), None) for i in range(10)]
    statements.append((ast.DeleteKeys((L("k0"),)), None))
    statements += [(put(f"l{i}", i), None) for i in range(3000)]
    # The ten before it were in the same message and were executed. Their answers are lost, so they are repeated.
    outcomes = [outcome for _, outcome in client.run_many(statements)]
    assert [outcome.row_count for outcome in outcomes] == [1] * len(statements)
    assert cut.count == 2 and client.run(ast.Count()).rows == [(3009,)]


def test_tokens_are_renewed_in_place(faulty: FaultyServer) -> None:
    faulty.service.token_lifetime_s = 0
    with connect(faulty.url, password="secret", insecure=True) as client:
        client.run(put("a", 1))
        before = faulty.service.refreshes
        faulty.service.token = "second"
        client.run(GET)
        assert faulty.service.refreshes > before and faulty.service.logins == 1
        assert faulty.service.tokens_seen[-1] == "second"


def test_a_token_that_the_server_no_longer_knows(faulty: FaultyServer, client: Client) -> None:
    client.run(put("a", 1))
    faulty.down()
    faulty.service.token = "second"
    faulty.up()
    assert client.run(GET).rows == [("a", 1)] and faulty.service.refreshes == 1
    faulty.service.token, faulty.service.refuse_refresh = "third", True
    faulty.down()
    faulty.up()
    # not a write: on a busy machine, it can be sent before the client notices that the connection has ended
    assert client.run(GET).rows == [("a", 1)] and faulty.service.logins == 2
    client.run(put("b", 1))
    faulty.service.token = "fourth"
    assert list(client.run(ast.ShowData()).rows) == [("a", 1), ("b", 1)], "streams of their own log in again too"


def test_tasks_share_batches(faulty: FaultyServer) -> None:
    async def main() -> tuple[int, int]:
        async with kvql.aio.connect(faulty.url, password="secret", insecure=True) as con:
            await con.execute(put("a", 1))
            before = faulty.service.batches, faulty.service.requests

            async def task(number: int) -> None:
                for i in range(10):
                    await con.execute(put(f"k{number}-{i}", i))

            await asyncio.gather(*(task(n) for n in range(64)))
            assert (await con.execute(ast.Count())).rows == [(641,)]
            return faulty.service.batches - before[0], faulty.service.requests - before[1]

    batches, requests = asyncio.run(main())
    assert batches <= 65, "ten round trips and the odd straggler, not 640"
    assert requests <= 65, "the puts of a batch are one request"


def test_single_key_statements_of_a_broken_connection(faulty: FaultyServer) -> None:
    async def main() -> None:
        async with kvql.aio.connect(faulty.url, password="secret", insecure=True) as con:
            await con.execute(put("a", 1))
            faulty.service.cut_after = Once("write")
            tasks = [con.execute(put(f"k{i}", i)) for i in range(3)] + [con.execute(GET) for _ in range(3)]
            outcomes = await asyncio.gather(*tasks, return_exceptions=True)
            assert [r.rowcount for r in outcomes[:3]] == [1] * 3, "writes are repeated under their keys"
            rows = [r.rows for r in outcomes[3:] if not isinstance(r, BaseException)]
            assert rows == [[("a", 1)]] * 3, "reads are repeated"
            assert (await con.execute(ast.Count())).rows == [(4,)], "the puts happened, once"

    asyncio.run(main())


def test_an_unreadable_answer_fails_only_its_request(faulty: FaultyServer) -> None:
    """For example, from a newer server. Other requests on the connection must get their answers."""

    async def main() -> None:
        async with kvql.aio.connect(faulty.url, password="secret", insecure=True) as con:
            await con.execute(put("a", 1))
            faulty.service.garbled = Once("get")
            tasks = [con.execute(GET), con.execute("GET a", timeout=30), con.execute(put("b", 1))]
            outcomes = await asyncio.wait_for(asyncio.gather(*tasks, return_exceptions=True), 20)
            wrong = [outcome for outcome in outcomes if isinstance(outcome, errors.Error)]
            assert len(wrong) == 1 and "unknown type 99" in str(wrong[0]), outcomes
            assert (await con.execute(GET)).rows == [("a", 1)]

    asyncio.run(main())


@pytest.mark.long
def test_a_reader_that_stops_stops_the_server(faulty: FaultyServer, client: Client, monkeypatch) -> None:
    # This server hands no query over, so start on the stream that a large result would move to.
    monkeypatch.setattr("kvql.transport.wire.HandOverExchange", StreamExchange)
    client.run_rows(ast.Put((ast.Pair(P(0), P(1)),)), ((f"k{i}", "x" * 1000) for i in range(30_000)))
    rows = iter(client.run(ast.ShowData()).rows)
    next(rows)
    assert client.run(ast.Count()).rows == [(30_000,)], "others are not held up"
    assert faulty.service.chunks_sent < 25
    assert sum(1 for _ in rows) == 29_999


def test_inside_a_transaction_rows_are_kept_for_later(faulty: FaultyServer, client: Client) -> None:
    client.run_rows(ast.Put((ast.Pair(P(0), P(1)),)), ((f"k{i}", i) for i in range(5_000)))
    client.run(ast.Begin())
    rows = iter(client.run(ast.ShowKeys()).rows)
    first = next(rows)
    assert client.run(ast.Count()).rows == [(5_000,)]
    client.run(put("new", 1))
    assert len([first, *rows]) == 5_000
    client.run(ast.Commit())


@pytest.mark.long
async def test_a_lost_call_does_not_close_a_new_connection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two calls find that the server is gone. The later one must not close the connection that the other is opening."""
    monkeypatch.setattr(repeats, "RETURN_S", 0.3)
    server = Server(tmp_path / "server", engine="memory").start()
    target = parse_target(f"kvql://{ADMIN}@localhost:{server.port}")
    access = Access(target=target, user=ADMIN, password=PASSWORD, ca=str(server.ca), insecure=False)
    transport = await WireTransport.open(access, "")
    stub, _ = await transport.ready()
    transport._channel._access = replace(access, timeout_s=1.0)
    server.kill()
    dual = socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if dual else socket.AF_INET
    with socket.create_server(("", server.port), family=family, dualstack_ipv6=dual) as silent:
        while transport._channel.is_ready:
            await asyncio.sleep(0.01)
        making = asyncio.create_task(transport.ready())
        await until(lambda: select.select([silent], [], [], 0)[0] or making.done())
        await transport.lost(stub)
        with pytest.raises(kvql.Error) as caught:
            await making
    assert caught.value.sqlstate == "08001"
    await transport.close()
    server.stop()


DROPPED = """
import gc, sys, kvql

con = kvql.connect(sys.argv[1], password="secret", insecure=True, autocommit=True)
con.execute("UPSERT a 1")
con.execute("BEGIN")
con.execute("UPSERT a 2")
print("connected", flush=True)
sys.stdin.readline()
if sys.argv[2] == "dead":
    try:
        con.execute("GET a")
    except kvql.OperationalError as e:
        assert e.sqlstate == "08006"
if sys.argv[3] == "dropped":
    del con
    gc.collect()
    print("dropped", flush=True)
    sys.stdin.readline()
"""


@pytest.mark.long
@pytest.mark.parametrize("server", ["alive", "dead"])
@pytest.mark.parametrize("end", ["dropped", "at exit"])
def test_a_blocking_connection_that_nobody_closed(faulty: FaultyServer, server: str, end: str) -> None:
    """Its thread must end at once. The only output is a ResourceWarning, if warnings are enabled."""
    command = [sys.executable, "-Walways", "-c", DROPPED, faulty.url, server, end]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as program:
        assert program.stdin and program.stdout and program.stderr
        assert program.stdout.readline() == "connected\n"
        if server == "dead":
            faulty.down()
        print(file=program.stdin, flush=True)
        if end == "dropped":
            assert program.stdout.readline() == "dropped\n"
            wait_until(lambda: server == "dead" or faulty.service.sessions == 0)
            print(file=program.stdin, flush=True)
        said = program.stderr.read()
    if server == "dead":
        faulty.up()
    assert program.returncode == 0
    assert said.count("ResourceWarning: unclosed connection to") == (end == "dropped")
    assert "destroyed" not in said and "Traceback" not in said, said


def test_a_store_in_process_that_nobody_closed(tmp_path: Path) -> None:
    """Other processes must be able to open it. Committed pairs are there, those of the open transaction are not."""
    folder = tmp_path / "store"
    folder.mkdir()
    con = kvql.connect(str(folder), autocommit=True)
    con.execute("PUT a 1")
    con.execute("BEGIN")
    con.execute("PUT b 2")
    held = _open[str(folder.resolve())].lock
    with held, pytest.warns(ResourceWarning, match="unclosed connection to an embedded store"):
        del con  # the garbage collector may run while a lock is held
    wait_until(lambda: not lock_holder(str(folder)).held)
    assert figures(OsReader(), str(folder), 0)["closed"]
    with kvql.connect(str(folder)) as again:
        assert again.execute("SHOW DATA").fetchall() == [("a", 1)]


def test_a_dropped_connection_leaves_the_others_their_store(tmp_path: Path) -> None:
    with kvql.connect(str(tmp_path), autocommit=True) as stays:
        dropped = kvql.connect(str(tmp_path), autocommit=True)
        dropped.execute("PUT a 1")
        with pytest.warns(ResourceWarning):
            del dropped
        wait_until(lambda: _open[str(tmp_path.resolve())].users == 1)
        stays.execute("PUT b 2")
        assert stays.execute("COUNT").fetchone() == (2,)
