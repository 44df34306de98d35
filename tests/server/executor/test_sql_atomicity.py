"""Each SQL statement is one commit, even if the server is killed, the statement is cancelled, or others write."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import kvql
import kvql.aio
from tests.folders import as_server
from tests.repetitions import enough
from tests.server.here import serving
from tests.servers import ADMIN, PASSWORDS, WAIT_S, Server, wait_until

PAIRS = 100_000


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Start a server on files. Tests may not stop it."""
    made = Server(tmp_path_factory.mktemp("atomic")).start()
    yield made
    made.stop()


@pytest.fixture
def running(shared: Server) -> Server:
    shared.drop_namespaces()
    return shared


def rows(connection: kvql.Connection, text: str, parameters: Any = None, **options: Any) -> list[tuple[Any, ...]]:
    return connection.execute(text, parameters, **options).fetchall()


def fill(connection: kvql.Connection, count: int, value: Any = 0) -> None:
    connection.executemany("PUT ? ?", [(f"k{i:06}", value) for i in range(count)])


def open_async(server: Server, namespace: str) -> Any:
    url = f"kvql://{ADMIN}@localhost:{server.port}/{namespace}"
    return kvql.aio.connect(url, password=PASSWORDS[ADMIN], ca=str(server.ca), autocommit=True)


# ── killed in the middle ──────────────────────────────────────────────────────────────────────────────────────────

STATEMENTS: dict[str, tuple[str, list[tuple[int, int]]]] = {
    # the statement, and (count, sum of values) before and after it
    "UPDATE": ("UPDATE t SET value = value + 1", [(PAIRS, 0), (PAIRS, PAIRS)]),
    "DELETE": ("DELETE FROM t WHERE value = 0", [(PAIRS, 0), (0, 0)]),
    "TRUNCATE": ("TRUNCATE NAMESPACE t", [(PAIRS, 0), (0, 0)]),
    "INSERT": (
        "INSERT INTO t VALUES " + ", ".join(f"('n{i:05}', 1)" for i in range(8_000)) + ", ('k000000', 5)"
        " ON CONFLICT DO UPDATE SET value = 7",
        [(PAIRS, 0), (PAIRS + 8_000, 8_007)],
    ),
    "INSERT SELECT": ("INSERT INTO t SELECT key || 'x', 1 FROM t", [(PAIRS, 0), (2 * PAIRS, PAIRS)]),
}  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize("name", enough(["UPDATE", "INSERT SELECT"], soak=[*STATEMENTS]))
def test_a_server_killed_in_the_middle_has_all_or_nothing(tmp_path: Path, name: str) -> None:
    server = Server(tmp_path / "server").start()
    statement, states = STATEMENTS[name]
    try:
        with server.connect("t") as connection:
            fill(connection, PAIRS)
        seen = set()
        for delay_s in enough((0.2, None), soak=(0.05, 0.2, 0.3, 0.4, None)):
            answered = threading.Event()
            connections: list[kvql.Connection] = []

            def work(answered: threading.Event = answered, connections: list[kvql.Connection] = connections) -> None:
                with contextlib.suppress(kvql.Error), server.connect("t") as connection:
                    connections.append(connection)
                    connection.execute(statement)
                    answered.set()

            thread = threading.Thread(target=work)
            thread.start()
            if delay_s is None:
                assert answered.wait(WAIT_S)
            else:
                wait_until(connections.copy)
                answered.wait(delay_s)
            was_answered = answered.is_set()
            server.kill()
            while thread.is_alive():
                for connection in connections:
                    connection.cancel()  # otherwise it would wait for the server, and repeat the statement
                thread.join(0.05)
            server.start()
            with server.connect("t") as connection:
                [(count, total)] = rows(connection, "SELECT count(*), coalesce(sum(value), 0) FROM t")
            assert (count, int(total)) in states, (delay_s, count, total)
            if was_answered:
                assert (count, int(total)) == states[1], delay_s
            seen.add((count, int(total)))
            if (count, int(total)) == states[1]:
                break
        assert states[1] in seen
    finally:
        server.stop()


# ── watched ───────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
def test_a_reader_never_sees_half_of_a_statement(running: Server) -> None:
    with running.connect("t") as writer, running.connect("t") as reader:
        size = enough(12_000, soak=20_000)
        fill(writer, size)
        stop = threading.Event()
        seen: set[tuple[int, int, int]] = set()
        failures: list[Exception] = []

        def read() -> None:
            try:
                while not stop.is_set():
                    seen.update(rows(reader, "SELECT min(value), max(value), count(*) FROM t"))
                    pairs = rows(reader, "SELECT value FROM t")
                    seen.add((min(pairs)[0], max(pairs)[0], len(pairs)))
            except Exception as e:  # noqa: BLE001 - the test checks it
                failures.append(e)

        thread = threading.Thread(target=read)
        thread.start()
        rounds = 0
        while rounds < enough(2, soak=15) or (len(seen) < 2 and not failures):
            assert writer.execute("UPDATE t SET value = value + 1").rowcount == size
            rounds += 1
        stop.set()
        thread.join()
    assert not failures
    assert all(low == high and count == size for low, high, count in seen), seen


# ── together ──────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
def test_no_update_of_32_tasks_is_lost(running: Server) -> None:
    async def work() -> Any:
        async with open_async(running, "t") as connection, open_async(running, "t") as second:
            await connection.execute("PUT visits 0")

            async def count(number: int) -> None:
                for _ in range(25):
                    mine = (connection, second)[number % 2]
                    done = await mine.execute("UPDATE t SET value = value + 1 WHERE key = 'visits'")
                    assert done.rowcount == 1

            await asyncio.gather(*[count(number) for number in range(32)])
            return (await connection.execute("GET visits")).rows

    assert asyncio.run(work()) == [("visits", 32 * 25)]


@pytest.mark.long
def test_statements_on_all_pairs_finish_while_others_write(running: Server) -> None:
    """Both must finish. No update may be lost, and there must be no conflict errors outside transactions."""
    pairs, big = 20_000, 1_000_000

    async def work() -> tuple[int, int, Any]:
        async with open_async(running, "t") as single, open_async(running, "t") as whole:
            await single.executemany("PUT ? ?", [(f"k{i:05}", 0) for i in range(pairs)])
            stop = False
            written = 0

            async def write(number: int) -> None:
                nonlocal written
                while not stop:
                    key = f"k{(number * 997 + written) % pairs:05}"
                    await single.execute("UPDATE t SET value = value + ? WHERE key = ?", [big, key])
                    written += 1

            tasks = [asyncio.create_task(write(number)) for number in range(8)]
            rounds = 0
            while rounds < enough(2, soak=6) or written <= 10:
                rounds += 1
                assert (await whole.execute("UPDATE t SET value = value + 1")).rowcount == pairs
            stop = True
            await asyncio.gather(*tasks)
            summary = await whole.execute("SELECT sum(value), min(value % 1000000), max(value % 1000000) FROM t")
            return written, rounds, summary.rows

    written, rounds, summary = asyncio.run(work())
    assert summary == [(written * big + rounds * pairs, rounds, rounds)]


@pytest.mark.long
def test_a_statement_on_all_pairs_finishes_while_pairs_expire(running: Server) -> None:
    with running.connect("t") as connection:
        fill(connection, 50_000)
        connection.execute(
            "INSERT INTO t (key, value, key.expires_at) "
            "SELECT 'e' || i, 0, now() + INTERVAL '1 millisecond' * (500 + i * 2) FROM generate_series(0, 9999) AS i"
        )
        connection.execute("PUT e 0 TTL 1h")
        wait_until(lambda: rows(connection, "HAS e0") == [("e0", False)])
        assert connection.execute("UPDATE t SET value = value + 1").rowcount > 50_000
        assert connection.execute("DELETE FROM t WHERE key ^= 'e' OR value = 77").rowcount > 0
        assert rows(connection, "SELECT min(value), max(value) FROM t WHERE key ^= 'k'") == [(1, 1)]


@pytest.mark.long
async def test_a_quick_statement_overtakes_a_large_one_of_the_same_connection(tmp_path: Path) -> None:
    """The server shares the client's event loop, so the large statement cannot go on while the client is delayed."""
    async with (
        serving("ann", engine=as_server(tmp_path, sync="checkpoint")) as here,
        kvql.aio.connect(f"kvql://ann@127.0.0.1:{here.port}/t", password="word", insecure=True) as connection,
    ):
        await connection.executemany("PUT ? ?", [(f"k{i:06}", 0) for i in range(PAIRS)])
        transport = connection._shared.transport
        before = transport.batches
        large = asyncio.create_task(connection.execute("UPDATE t SET value = lower('x' || value) || key"))
        while transport.batches == before:  # wait until it was sent
            await asyncio.sleep(0)
        assert (await connection.execute("GET k000001")).rows == [("k000001", 0)]
        assert not large.done()
        assert (await large).rowcount == PAIRS


# ── stopped ───────────────────────────────────────────────────────────────────────────────────────────────────────

LONG: dict[str, str] = {
    "UPDATE": "UPDATE t SET value = value + 1",
    "UPDATE RETURNING": "UPDATE t SET value = value + 1 RETURNING *",
    "DELETE": "DELETE FROM t WHERE lower(key) ^= 'k'",
    "EXPLAIN ANALYZE": "EXPLAIN ANALYZE UPDATE t SET value = lower(key)",
    "DRY RUN": "DRY RUN DELETE FROM t",
    "SELECT": "SELECT key FROM t ORDER BY lower(key || value) DESC, value",
    "GROUP BY": "SELECT lower(key), count(*) FROM t GROUP BY 1",
    "INSERT": "INSERT INTO t VALUES " + ", ".join(f"('n{i}', {i} + 1)" for i in range(enough(3_000, soak=20_000))),
    "INSERT SELECT": "INSERT INTO t SELECT key || 'x', value FROM t",
}


def _cancelled(connection: kvql.Connection, statement: str) -> None:
    timer = threading.Timer(0.08, connection.cancel)
    timer.start()
    try:
        rows_of(connection, statement)
    finally:
        timer.cancel()
        timer.join()  # a late cancel could stop the next statement


def _overdue(connection: kvql.Connection, statement: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("kvql.transport.exchange.GRACE_S", WAIT_S)  # a busy server may report the timeout late
        rows_of(connection, statement, timeout=0.005)


def rows_of(connection: kvql.Connection, statement: str, **options: Any) -> None:
    cursor = connection.execute(statement, **options)
    if cursor.columns is not None:
        cursor.fetchall()


@pytest.mark.long
@pytest.mark.parametrize("name", LONG)
def test_a_cancelled_statement_changes_nothing(running: Server, name: str) -> None:
    with running.connect("t") as connection:
        fill(connection, 60_000)
        before = rows(connection, "SELECT count(*), sum(value), max(key.revision) FROM t")
        for stop in (_overdue, _cancelled):
            try:
                stop(connection, LONG[name])
            except kvql.Error as e:
                assert e.sqlstate == "57014"
                assert rows(connection, "SELECT count(*), sum(value), max(key.revision) FROM t") == before
            else:
                assert stop is _cancelled, "it cannot have been in time"  # the cancel may have come too late


@pytest.mark.parametrize("stop", [_cancelled, _overdue])
def test_a_cancelled_statement_fails_its_transaction(
    running: Server, stop: Callable[[kvql.Connection, str], None]
) -> None:
    with running.connect("t") as connection:
        fill(connection, 60_000)
        for _ in range(20):  # the cancel may come too late, but not every time
            connection.execute("BEGIN")
            connection.execute("PUT mine 1")
            try:
                stop(connection, LONG["UPDATE"])
            except kvql.Error as e:
                assert e.sqlstate == "57014"
                break
            connection.execute("ROLLBACK")
        assert connection.transaction_state == "failed"
        with pytest.raises(kvql.Error) as caught:
            connection.execute("SELECT 1")
        assert caught.value.sqlstate == "25P02"
        connection.execute("ROLLBACK")
        assert rows(connection, "SELECT count(*), sum(value) FROM t") == [(60_000, 0)]
