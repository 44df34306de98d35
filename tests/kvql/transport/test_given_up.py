"""If one call gives up a connection, the others on it get a connection error, not a cancellation.

gRPC reports them as cancelled. For an asyncio task that would mean that somebody wants it to end.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import Any

import pytest

import kvql
import kvql.aio
from kvql import errors
from kvql.compiler import compile_statement
from kvql.parser import parse
from kvql.transport.stream import StreamExchange
from kvql.transport.target import parse_target
from kvql.transport.wire import Access, WireTransport
from kvql.v1 import kvql_pb2 as pb
from tests.kvql.client.faulty import FaultyServer
from tests.servers import PASSWORD, WAIT_S, Server, until, until_steady

ROWS = 50_000
MANY = 60


async def opened(faulty: FaultyServer) -> WireTransport:
    access = Access(target=parse_target(faulty.url), user="ann", password="secret", insecure=True)
    return await WireTransport.open(access, "main")


def request(text: str, *parameters: Any) -> pb.Request:
    made = compile_statement(parse(text)[0], parameters or None)
    made.lane, made.namespace = 1, "main"
    return made


async def done(transport: WireTransport, text: str, *parameters: Any) -> Any:
    return await asyncio.wait_for(transport.submit(request(text, *parameters)).result(), WAIT_S)


def on_own_stream(transport: WireTransport, text: str) -> Any:
    """Start a query as a large one continues, after it has been handed over from the session."""
    exchange = StreamExchange(transport, request(text))
    transport.keep(exchange)
    return exchange


async def give_up(transport: WireTransport) -> None:
    stub, _ = await transport.ready()
    await transport.lost(stub)


@pytest.mark.long
async def test_a_read_that_has_returned_rows_fails(faulty: FaultyServer) -> None:
    transport = await opened(faulty)
    for start in range(0, ROWS, 5000):
        pairs = ", ".join(f"k{n} '{'x' * 100}'" for n in range(start, start + 5000))
        await done(transport, f"PUT {pairs}")
    exchange = on_own_stream(transport, "SELECT * FROM main")
    await exchange.result()
    await give_up(transport)
    with pytest.raises(kvql.Error) as caught:
        while await exchange.more():
            pass
    assert caught.value.sqlstate == errors.CONNECTION_LOST
    assert (await done(transport, "HAS k0")).rows == [("k0", True)]
    await transport.close()


async def test_a_read_without_rows_so_far_is_repeated(faulty: FaultyServer) -> None:
    transport = await opened(faulty)
    await done(transport, "PUT a 1")
    exchange = on_own_stream(transport, "SELECT * FROM main")
    reading = asyncio.create_task(exchange.result())
    while exchange._call is None:
        await asyncio.sleep(0)
    await give_up(transport)
    assert (await asyncio.wait_for(reading, WAIT_S)).rows == [("a", 1)]
    await transport.close()


async def test_a_repeated_read_can_be_cancelled(faulty: FaultyServer) -> None:
    transport = await opened(faulty)
    faulty.service.hold = threading.Event()
    exchange = on_own_stream(transport, "SELECT * FROM main")
    reading = asyncio.create_task(exchange.result())
    while exchange._call is None:
        await asyncio.sleep(0)
    first = exchange._call
    await give_up(transport)
    while exchange._call is first:
        await asyncio.sleep(0)
    transport.cancel()
    with pytest.raises(kvql.Error) as caught:
        await asyncio.wait_for(reading, WAIT_S)
    assert caught.value.sqlstate == errors.CANCELLED
    await transport.close()


async def test_a_connection_that_breaks_while_its_token_is_renewed(faulty: FaultyServer) -> None:
    transport = await opened(faulty)
    await done(transport, "PUT a 1")
    async with transport._lock:  # as a call that gives up the connection
        transport.refused()
        asking = asyncio.create_task(done(transport, "HAS a"))
        for _ in range(100):
            await asyncio.sleep(0)
        await transport._channel.drop()
    assert (await asking).rows == [("a", True)]
    await transport.close()


async def test_a_connection_that_is_closed_before_its_first_message(
    faulty: FaultyServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    transport = await opened(faulty)
    await done(transport, "PUT a 1")
    await give_up(transport)
    batch, lost = transport._conversation.batch, list[Any]()

    def lose() -> pb.ClientBatch | None:
        if not lost:
            lost.append(asyncio.create_task(transport.lost(transport._channel.stub)))
        return batch()

    monkeypatch.setattr(transport._conversation, "batch", lose)
    assert (await done(transport, "HAS a")).rows == [("a", True)]
    await transport.close()


async def test_a_task_that_is_cancelled_while_it_connects(faulty: FaultyServer) -> None:
    transport = await opened(faulty)
    await done(transport, "PUT a 1")
    await give_up(transport)
    connecting = asyncio.create_task(transport.ready())
    while transport._channel._connecting is None:
        await asyncio.sleep(0)
    connecting.cancel()
    async with asyncio.timeout(WAIT_S):
        while not transport._channel.is_ready:
            await asyncio.sleep(0.01)
    assert (await done(transport, "HAS a")).rows == [("a", True)]
    await transport.close()


async def test_a_cancelled_task_stays_cancelled(faulty: FaultyServer) -> None:
    transport = await opened(faulty)
    await done(transport, "PUT a 1")
    reading = asyncio.create_task(transport.submit(request("SELECT * FROM main"), own_stream=True).result())
    await asyncio.sleep(0)
    reading.cancel()
    await give_up(transport)
    with pytest.raises(asyncio.CancelledError):
        await reading
    await transport.close()


@pytest.mark.long
async def test_messages_that_are_being_written(faulty: FaultyServer) -> None:
    """Messages that may have been sent are repeated under their keys, and the others are sent for the first time."""
    transport = await opened(faulty)
    await done(transport, "PUT a 1")
    faulty.service.hold = hold = threading.Event()
    asked = transport.submit(request("COUNT"))  # later requests need not wait for this one
    await until(lambda: faulty.service.has_held)
    # the server does not read them, so they fill the buffers on the way
    writes = [transport.submit(request(f"PUT big{n} '{'x' * 900_000}'")) for n in range(MANY)]
    while transport.batches < MANY // 8:
        await asyncio.sleep(0.01)
    await until_steady(lambda: transport.batches)
    assert transport.batches < MANY
    await give_up(transport)
    hold.set()
    outcomes = await asyncio.wait_for(
        asyncio.gather(*(each.result() for each in writes), return_exceptions=True), WAIT_S
    )
    assert [getattr(outcome, "row_count", outcome) for outcome in outcomes] == [1] * MANY
    assert (await asked.result()).rows[0][0] >= 1, "a read is repeated, too"
    assert (await done(transport, "HAS a")).rows == [("a", True)]
    await transport.close()


async def test_a_watch_continues(server_of: Callable[[str], Server]) -> None:
    server = server_of("memory")
    server.drop_namespaces()
    con = await kvql.aio.connect(f"{server.url}/shop", password=PASSWORD, ca=str(server.ca), autocommit=True)
    await con.execute("PUT a 1")
    watch = await con.watch("WATCH shop")
    waiting = asyncio.ensure_future(watch.next(WAIT_S))
    await con.execute("GET a")  # meanwhile the task begins to wait
    await give_up(con._client._transport)
    await con.execute("PUT b 2")
    event = await waiting
    assert event is not None and (event.key, event.value) == ("b", 2)
    await con.close()
