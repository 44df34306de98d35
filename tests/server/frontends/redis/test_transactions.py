"""MULTI and EXEC are one transaction; WATCH notices the changes of others."""

from __future__ import annotations

import asyncio

import pytest

from tests.server.frontends.redis.wire import Door, Wire

QUEUED = b"QUEUED"


async def test_exec_carries_out_all_commands(door: Door) -> None:
    wire, other = await door.log_in(), await door.log_in()
    assert await wire("MULTI") == b"OK"
    for command in ("SET a 1", "INCR a", "HSET h f x", "GET a", "SELECT 1", "SET b 2", "PING"):
        assert await wire(command) == QUEUED
    assert await other("EXISTS a h") == 0
    assert await wire("EXEC") == [b"OK", 2, 1, b"2", b"OK", b"OK", b"PONG"]
    assert await other("MGET a b") == [b"2", None]
    assert await wire("GET b") == b"2"


async def test_discard(door: Door) -> None:
    wire = await door.log_in()
    for command, wanted in (
        ("DISCARD", "ERR DISCARD without MULTI"),
        ("EXEC", "ERR EXEC without MULTI"),
        ("MULTI", b"OK"),
        ("MULTI", "ERR MULTI calls can not be nested"),
        ("WATCH a", "ERR WATCH inside MULTI is not allowed"),
        ("SET a 1", QUEUED),
        ("DISCARD", b"OK"),
        ("GET a", None),
        ("MULTI", b"OK"),
        ("EXEC", []),
    ):
        assert await wire(command) == wanted, command


async def test_a_failed_command_undoes_the_others(door: Door) -> None:
    wire = await door.log_in()
    for command in ("SET s x", "MULTI", "SET a 1", "INCR s", "SET b 1"):
        await wire(command)
    assert await wire("EXEC") == (
        "EXECABORT Transaction discarded because command 2 has failed: ERR value is not an integer or out of range"
    )
    assert await wire("EXISTS a b") == 0
    for command in ("MULTI", "SET a 1", "GET"):
        await wire(command)
    assert await wire("EXEC") == "EXECABORT Transaction discarded because of previous errors."
    assert await wire("EXISTS a") == 0


async def test_watch(door: Door) -> None:
    wire, other = await door.log_in(), await door.log_in()
    await wire("SET a 1")
    for change, wanted in (
        ("SET a 1", None),
        ("DEL a", None),
        ("SET b 1", [b"OK"]),
        ("SET x 1", None),
        ("GET a", [b"OK"]),
    ):
        await wire("SET a 1")
        await wire("DEL x")
        assert await wire("WATCH a x") == b"OK"
        await other(change)
        await wire("MULTI")
        await wire("SET done yes")
        assert await wire("EXEC") == wanted, change
    await wire("WATCH a")
    await other("SET a 2")
    await wire("UNWATCH")
    await wire("MULTI")
    assert await wire("EXEC") == []


@pytest.mark.long
async def test_counters_of_many_clients(door: Door) -> None:
    """Conflicts are resolved in the server, so no client sees one and no step is lost."""
    wires = [await door.log_in() for _ in range(8)]

    async def count(wire: Wire) -> None:
        for n in range(20):
            if n % 2:
                assert isinstance(await wire("INCR n"), int)
            else:
                await wire("MULTI")
                await wire("INCR n")
                assert isinstance((await wire("EXEC"))[0], int)

    await asyncio.gather(*(count(wire) for wire in wires))
    assert await wires[0]("GET n") == b"160"
