"""A blocking command waits in line, without a transaction."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from kvql_server.frontends.redis.pairs import Pairs

from kvql import errors
from tests.server.frontends.redis.wire import Door, Wire, request
from tests.servers import until

pytestmark = pytest.mark.long


def blocked(door: Door) -> int:
    return sum(one.is_blocked for one in door.server.connections)


async def waiting(door: Door, command: str, user: str = "ann") -> Wire:
    wire = await door.log_in(user)
    before = blocked(door)
    wire.send(request(*command.split()))
    await until(lambda: blocked(door) > before)
    return wire


@pytest.mark.guarantee("queues")
async def test_one_push_wakes_only_the_oldest_waiter(door: Door, monkeypatch: pytest.MonkeyPatch) -> None:
    wire = await door.log_in()
    workers = [await waiting(door, "BLPOP other jobs 0") for _ in range(5)]  # the namespace does not exist yet
    attempts = []
    first_filled = Pairs.first_filled

    def counted(*arguments: Any) -> Any:
        attempts.append(arguments)
        return first_filled(*arguments)

    monkeypatch.setattr(Pairs, "first_filled", counted)
    await wire("RPUSH jobs a")
    assert await workers[0].reply() == [b"jobs", b"a"]
    await wire("RPUSH jobs b c d")
    assert [(await worker.reply())[1] for worker in workers[1:4]] == [b"b", b"c", b"d"]
    assert (len(attempts), blocked(door)) == (4, 1)


@pytest.mark.guarantee("durability")
async def test_a_push_and_its_pop_wait_for_one_sync(door: Door, monkeypatch: pytest.MonkeyPatch) -> None:
    wire = await door.log_in()
    await wire("RPUSH other a")
    worker = await waiting(door, "BLPOP jobs 0")
    before = door.here.engine.snapshot().revision
    written = asyncio.Event()
    awaited = []

    async def synced(revision: int) -> None:
        if revision > before:
            awaited.append(revision - before)
            await written.wait()

    monkeypatch.setattr(door.here.engine, "synced", synced)
    wire.send(request("RPUSH", "jobs", "a"))
    await until(lambda: len(awaited) == 2)
    assert awaited == [2, 1]  # the pop was committed before the push asked for a sync
    written.set()
    assert [await wire.reply(), await worker.reply()] == [1, [b"jobs", b"a"]]


@pytest.mark.guarantee("queues")
async def test_nothing_is_popped_for_a_client_that_has_left(door: Door) -> None:
    wire = await door.log_in()
    gone = await waiting(door, "BRPOP jobs 0")
    worker = await waiting(door, "BLMOVE jobs active LEFT LEFT 0")
    gone.close()
    await until(lambda: blocked(door) == 1)
    await wire("RPUSH jobs a b")
    assert await worker.reply() == b"a"
    assert [await wire("LRANGE jobs 0 -1"), await wire("LRANGE active 0 -1")] == [[b"b"], [b"a"]]


async def test_a_waiter_that_cannot_take_the_member_lets_the_next_one_go(door: Door) -> None:
    wire = await door.log_in()
    await wire("SET text 1")
    await waiting(door, "BLPOP jobs 0", "bob")  # who may not see the namespace
    other_type = await waiting(door, "BZPOPMIN jobs 0")
    failing = await waiting(door, "BRPOPLPUSH jobs text 0")
    worker = await waiting(door, "BLMPOP 0 1 jobs LEFT COUNT 5")
    await wire("RPUSH jobs a b")
    assert (await failing.reply()).startswith("WRONGTYPE")
    assert await worker.reply() == [b"jobs", [b"a", b"b"]]
    await wire("ZADD jobs 1.5 c")
    assert await other_type.reply() == [b"jobs", b"c", b"1.5"]
    assert blocked(door) == 1


async def test_all_readers_of_a_stream_get_its_next_entry(door: Door) -> None:
    wire = await door.log_in()
    await wire("XADD events 1 n old")
    readers = [await waiting(door, "XREAD BLOCK 0 STREAMS events $") for _ in range(2)]
    await wire("XADD events 2 n new")
    for reader in readers:
        assert await reader.reply() == [[b"events", [[b"2-0", [b"n", b"new"]]]]]


async def test_a_waiter_outlasts_its_namespace(door: Door) -> None:
    wire = await door.log_in()
    await wire("SET a 1")
    worker = await waiting(door, "BLPOP jobs 0")
    assert await wire("KVQL", "DROP NAMESPACE main") in (b"OK", 1)
    await wire("RPUSH new a")
    await wire("RENAME new jobs")
    assert await worker.reply() == [b"jobs", b"a"]


async def test_earlier_replies_and_messages_do_not_wait(door: Door) -> None:
    wire = await door.log_in()
    worker = await door.log_in()
    await worker("HELLO 3")
    await worker("SUBSCRIBE news")
    worker.send(request("INCR", "n") + request("BLPOP", "jobs", 0) + request("INCR", "n"))
    assert await worker.reply() == 1
    await wire("PUBLISH news hello")
    assert await worker.reply() == [b"message", b"news", b"hello"]
    await wire("RPUSH jobs a")
    assert [await worker.reply(), await worker.reply()] == [[b"jobs", b"a"], 2]


async def test_no_command_waits_in_a_transaction_or_script(door: Door) -> None:
    wire = await door.log_in()
    assert await wire("EVAL", "return redis.call('blpop', 'jobs', 0)", 0) is None
    assert [await wire(command) for command in ("MULTI", "BZPOPMAX jobs 0", "EXEC")][-1] == [None]
    await wire("KVQL BEGIN")
    assert await wire("BLPOP jobs 0") is None


async def test_a_shutdown_closes_waiting_clients_without_an_error(door: Door) -> None:
    worker = await waiting(door, "BLPOP jobs 0")
    subscriber = await door.log_in()
    await subscriber("SUBSCRIBE news")
    door.here.service.executor.watches.end_all(errors.error(errors.SHUTTING_DOWN, "the server is shutting down"))
    assert await worker.ended() == b""
    door.here.service.end_sessions()
    assert await subscriber.ended() == b""


async def test_cancel_ends_a_wait_and_frees_its_memory(door: Door) -> None:
    worker = await waiting(door, "BLPOP jobs 0")
    [session] = [one.session for one in door.server.connections]
    root = await door.log_in("root")
    await root("KVQL", "SHOW SESSIONS")
    await root("KVQL", f"CANCEL {session.number}")
    assert (await worker.reply()).endswith("(57014)")
    assert session.account.used == 0
    assert await worker("BLPOP jobs 0.001") is None


@pytest.mark.parametrize(
    ("command", "write", "reply"),
    [
        ("BRPOP a b 0", "RPUSH b x y", [b"b", b"y"]),
        ("BLMPOP 0 2 a b LEFT", "RPUSH b x y", [b"b", [b"x"]]),
        ("BRPOPLPUSH b a 0", "RPUSH b x y", b"y"),
        ("BZPOPMAX a b 0", "ZADD b 1 x 2 y", [b"b", b"y", b"2"]),
        ("BZMPOP 0 2 a b MIN", "ZADD b 1 x 2 y", [b"b", [[b"x", b"1"]]]),
        ("XREAD BLOCK 0 STREAMS a b $ $", "XADD b 1 f v", [[b"b", [[b"1-0", [b"f", b"v"]]]]]),
    ],
)
async def test_the_last_key_wakes_a_waiter_too(door: Door, command: str, write: str, reply: Any) -> None:
    wire = await door.log_in()
    await wire("RPUSH other a")  # a new namespace would wake all waiters
    worker = await waiting(door, command)
    await wire(write)
    assert await worker.reply() == reply
