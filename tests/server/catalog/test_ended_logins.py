"""Running requests end when their user logs out or is dropped, even if the client reads slowly."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

import grpc
import pytest
from kvql_server.catalog.records import USER
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.transaction import Transaction
from kvql_server.transaction.catalog_updates import change

from kvql.v1 import kvql_pb2 as pb
from tests.server.here import Here, metadata_of
from tests.server.support import Wire, command, error_of, get, put
from tests.servers import WAIT_S, Server, until_steady

VALUES = 60
"""The number of values of one megabyte. They do not fit into the buffers on the way."""
SELECT = "SELECT value FROM big"


def begin(way: str, stub: Any, metadata: Any) -> Any:
    """Begin to read all values, with a separate call or in a session."""
    match way:
        case "Select":
            return stub.Select(command(SELECT), metadata=metadata, timeout=WAIT_S)
        case "Watch":
            return stub.Watch(command("WATCH big WITH INITIAL"), metadata=metadata, timeout=WAIT_S)
        case "text":
            request = pb.Request(id=1, text=pb.TextCommand(text=f"SELECT 1; {SELECT}"))
        case _:
            request = command(SELECT, id=1)
    batches = iter([pb.ClientBatch(requests=[request])])
    return stub.Session(batches, metadata=metadata, timeout=WAIT_S)


def values_in(message: pb.Response | pb.ServerBatch) -> int:
    return message.ByteSize() // 1_000_000


# ── over TLS: a client that reads on ──────────────────────────────────────────────────────────────────────────────


@pytest.fixture(scope="module")
def owner(server: Server) -> Iterator[Wire]:
    """Connect the owner of the large namespace."""
    wire = Wire(server, "user")
    for number in range(VALUES):
        wire.execute(put([(f"k{number}", "x" * 1_000_000)], "big"))
    yield wire
    wire.close()


@pytest.mark.parametrize("way", ["Select", "Session", "text", "Watch"])
def test_a_read_under_way_ends_with_the_logout(owner: Wire, server: Server, way: str) -> None:
    slow, other = Wire(server, "user"), Wire(server, "other")
    other.execute(put([("a", 1)], f"others{way}"))
    call = begin(way, slow.stub, slow.metadata())
    values = values_in(next(call)) + values_in(next(call))
    owner.stub.Logout(pb.LogoutRequest(), metadata=slow.metadata(), timeout=WAIT_S)
    assert other.rows(get("a", namespace=f"others{way}")) == [("a", 1)]
    with pytest.raises(grpc.RpcError) as failure:
        for message in call:
            values += values_in(message)
    assert error_of(failure.value).sqlstate == "28000"
    assert values < VALUES // 3, "no more than what was on its way"
    slow.close()
    other.close()


def test_an_idle_watch_ends_with_the_logout(owner: Wire, server: Server) -> None:
    wire = Wire(server, "user")
    call = wire.stub.Watch(command("WATCH big"), metadata=wire.metadata(), timeout=WAIT_S)
    next(call)
    owner.stub.Logout(pb.LogoutRequest(), metadata=wire.metadata(), timeout=WAIT_S)
    with pytest.raises(grpc.RpcError) as failure:
        next(call)
    assert error_of(failure.value).sqlstate == "28000"
    wire.close()


# ── in this process: a client that reads nothing ──────────────────────────────────────────────────────────────────


@pytest.mark.long
@pytest.mark.parametrize("way", ["Select", "Session", "Watch"])
@pytest.mark.parametrize("end", ["logout", "drop"])
async def test_a_client_that_reads_nothing(here: Here, way: str, end: str) -> None:
    service, engine, stub = here.service, here.engine, here.stub
    ann, bob = await metadata_of(stub, "ann"), await metadata_of(stub, "bob")
    for number in range(VALUES):
        await stub.Execute(put([(f"k{number}", "x" * 1_000_000)], "big"), metadata=ann)
    session = stub.Session(metadata=bob)
    call = begin(way, stub, ann)
    while not any(one.claims.user == "ann" for one in service._calls):
        await asyncio.sleep(0.01)
    await until_steady(lambda: [one.memory for one in service._calls])  # all buffers are full
    if end == "logout":
        await stub.Logout(pb.LogoutRequest(), metadata=ann)
    else:

        async def drop(transaction: Transaction) -> None:
            transaction.delete(SYSTEM_NAMESPACE, USER + "ann")

        await change(engine, "test", drop)
        await service._look_after_calls()
    await service._look_after_calls()
    async with asyncio.timeout(WAIT_S):
        while any(one.claims.user == "ann" for one in service._calls):
            await asyncio.sleep(0.01)
    await session.write(pb.ClientBatch(requests=[put([("a", 1)], "bobs", id=1)]))
    assert (await session.read()).responses[0].HasField("done")
    with pytest.raises(grpc.RpcError) as failure:  # the client gets the reason when it reads on
        async for _ in call:
            pass
    assert error_of(failure.value).sqlstate == "28000"
