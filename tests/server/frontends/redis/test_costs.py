"""Requests of Redis clients that take much memory or time for their size. The memory counts for the user, and other
clients go on working."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from kvql_server.frontends.redis.connection import REFUSED_MAX
from kvql_server.frontends.redis.requests import LINE_MAX, Malformed, Requests

from tests.server.frontends.redis.wire import Door, Wire, request

SLOW: str = "[^b]" * 200 + "b*"
"""A pattern that takes a millisecond for a long key."""


async def rounds_during(command: Any, other: Wire) -> int:
    """Return how many requests another client sends until ``command`` has ended without an error."""
    waiting, rounds = asyncio.ensure_future(command), 0
    while not waiting.done():
        assert await other("PING") == b"PONG"
        rounds += 1
    assert not isinstance(await waiting, str), waiting
    return rounds


# ── without a login ───────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(("command", "reply"), [("RESET", b"+RESET\r\n"), ("AUTH", b"-ERR wrong number")])
async def test_strangers_can_send_few_requests_of_any_kind(door: Door, command: str, reply: bytes) -> None:
    wire = await door.connect()
    wire.send(request(command) * 500)
    assert (await wire.ended()).count(reply) == REFUSED_MAX


async def test_a_login_ends_the_count(door: Door) -> None:
    wire = await door.connect()
    for _ in range(REFUSED_MAX):
        assert await wire("AUTH", "ann", "word") == b"OK"
        assert await wire("RESET") == b"RESET"


def test_requests_without_arguments_count() -> None:
    requests = Requests(1_000_000)
    requests.add(b"*0\r\n" * 1_000)
    assert requests.take(100) == []
    assert requests.has_more and requests.size == 900 * 4


def test_a_typed_request_is_short() -> None:
    """Otherwise, to look for its end again after each packet would take long."""
    requests = Requests(1_000_000)
    requests.add(b"a " * (LINE_MAX // 2 - 1))
    assert requests.take(10_000) == []
    requests.add(b"a " * 2 + b"\n")
    with pytest.raises(Malformed, match="too big inline request"):
        requests.take(10_000)


# ── memory ────────────────────────────────────────────────────────────────────────────────────────────────────────────


async def test_watched_keys_count_as_memory(door: Door) -> None:
    wire = await door.log_in()
    account = door.here.service.executor.sessions.account("ann")
    for end in ("UNWATCH", "EXEC"):
        assert await wire("WATCH", "x" * 1_000_000) == b"OK"
        assert account.used > 1_000_000
        if end == "EXEC":
            await wire("MULTI")
        await wire(end)
        assert not account.used


async def test_names_are_short(door: Door) -> None:
    wire = await door.log_in()
    for command in (
        ("CLIENT", "SETNAME", "x" * 1_000),
        ("HELLO", 2, "SETNAME", "x" * 1_000),
        ("SUBSCRIBE", "__keyspace@0__:" + "x" * 2_000),
        ("PUBLISH", "x" * 2_000, "x"),
        ("CONFIG", "GET", *range(100)),
        ("CONFIG", "GET", "*a" * 100),
        ("COMMAND", "INFO", *range(1_000)),
    ):
        assert str(await wire(*command)).startswith("ERR "), command


async def test_replies_for_hashes_count_as_memory(door: Door) -> None:
    wire = await door.log_in()
    await wire("HSET", "h", "f", "x" * 500_000)
    account = door.here.service.executor.sessions.account("ann")
    account.bytes_max = 5_000_000
    assert "(53400)" in await wire("HMGET", "h", *["f"] * 20)
    wire.send(request("HGETALL", "h") * 20)  # each has room, but not all together
    for _ in range(20):
        assert await wire.reply() == [b"f", b"x" * 500_000]
    wire.send(request("MULTI") + request("HGETALL", "h") * 20)
    assert [await wire.reply() for _ in range(21)] == [b"OK"] + [b"QUEUED"] * 20
    assert "(53400)" in await wire("EXEC")
    assert not account.used


async def test_patterns_for_fields(door: Door) -> None:
    wire = await door.log_in()
    await wire("HSET", "h", "f", 1, "x" * 20_000, 2)
    assert await wire("HSCAN h 0 MATCH f*") == [b"0", [b"f", b"1"]]
    assert "too long for a member" in await wire("HSCAN", "h", 0, "MATCH", "*" + "x" * 1_000)
    assert len((await wire("HSCAN", "h", 0))[1]) == 4


# ── time ──────────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
async def test_slow_patterns_let_others_run(door: Door) -> None:
    busy, other = await door.log_in(), await door.log_in()
    await busy("MSET", *(part for n in range(200) for part in ("a" * 500 + str(n), n)))
    assert await rounds_during(busy("KEYS", "*" + SLOW), other) > 10
    assert await rounds_during(busy("SCAN", 0, "COUNT", 1_000, "MATCH", "*" + SLOW), other) > 10
    assert await rounds_during(busy("PSUBSCRIBE", *(f"__keyspace@0__:{n}{'*a' * 490}" for n in range(20))), other) > 10


@pytest.mark.long
async def test_many_subscriptions_let_others_run(door: Door) -> None:
    listening, other, writer = await door.log_in(), await door.log_in(), await door.log_in()
    await writer("SET a 1")
    names = [f"__keyspace@0__:*{n}*{SLOW}" for n in range(100)] + ["__keyevent@0__:*"]
    listening.send(request("PSUBSCRIBE", *names))
    for _ in names:
        await listening.reply()
    await writer("SET", "0123456789" + "a" * 490, 1)
    assert await rounds_during(listening.reply(), other) > 10


@pytest.mark.long
async def test_large_hashes_let_others_run(door: Door) -> None:
    busy, other = await door.log_in(), await door.log_in()
    assert await rounds_during(busy("HSET", "h", *range(100_000)), other) > 3
    assert await rounds_during(busy("HMGET", "h", *range(100_000)), other) > 3
    assert await busy("HDEL", "h", *range(100_000)) == 50_000
