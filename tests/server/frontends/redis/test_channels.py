"""Subscribers get published messages and notifications about changed keys, but only those that they may read."""

from __future__ import annotations

import asyncio

import pytest
from kvql_server.frontends.redis import connection

from tests.server.frontends.redis.wire import Door, Wire, request
from tests.servers import until


async def test_subscribe(door: Door) -> None:
    writer, wire = await door.log_in(), await door.log_in()
    await writer("SET a 1")
    assert await wire("SUBSCRIBE", "__keyspace@0__:a", "__keyevent@0__:expired") == [
        b"subscribe", b"__keyspace@0__:a", 1
    ]  # fmt: skip
    assert await wire.reply() == [b"subscribe", b"__keyevent@0__:expired", 2]
    assert await wire("PSUBSCRIBE __keyevent@*__:*") == [b"psubscribe", b"__keyevent@*__:*", 3]
    assert "only (P|S)SUBSCRIBE" in await wire("GET a")
    assert await wire("PING") == [b"pong", b""]
    await writer("SET a 2")
    assert await wire.reply() == [b"message", b"__keyspace@0__:a", b"set"]
    assert await wire.reply() == [b"pmessage", b"__keyevent@*__:*", b"__keyevent@0__:set", b"a"]
    await writer("HSET h f 1")
    assert await wire.reply() == [b"pmessage", b"__keyevent@*__:*", b"__keyevent@0__:hset", b"h"]
    assert await wire("PUNSUBSCRIBE") == [b"punsubscribe", b"__keyevent@*__:*", 2]
    await writer("DEL h")
    await writer("DEL a")
    assert await wire.reply() == [b"message", b"__keyspace@0__:a", b"del"]
    await writer("SET b 1 PX 1")
    door.here.engine.tick()
    while await writer("EXISTS b"):
        await asyncio.sleep(0.001)
    door.here.engine.tick()
    assert await wire.reply() == [b"message", b"__keyevent@0__:expired", b"b"]
    assert await wire("UNSUBSCRIBE") == [b"unsubscribe", b"__keyspace@0__:a", 1]
    assert await wire.reply() == [b"unsubscribe", b"__keyevent@0__:expired", 0]
    assert await wire("UNSUBSCRIBE") == [b"unsubscribe", None, 0]
    assert await wire("GET a") is None
    assert len(door.here.service.executor.watches) == 0


async def test_changes_of_a_namespace_that_does_not_exist_yet(door: Door) -> None:
    wire, writer = await door.log_in(), await door.log_in()
    assert await wire("PSUBSCRIBE __key*@7__:*") == [b"psubscribe", b"__key*@7__:*", 1]
    await writer("SELECT 7")
    await writer("SET a 1")
    assert (await wire.reply())[2:] == [b"__keyspace@7__:a", b"set"]
    assert (await wire.reply())[2:] == [b"__keyevent@7__:set", b"a"]


async def test_changes_that_the_user_may_not_read(door: Door) -> None:
    root, ann = await door.log_in("root"), await door.log_in()
    await root("SET a 1")
    assert "NOPERM" in await ann("PSUBSCRIBE __keyspace@0__:*")
    await root("KVQL", "GRANT READ ON NAMESPACE main WHERE KEY LIKE 'ann%' TO ann")
    assert await ann("PSUBSCRIBE __keyspace@0__:*") == [b"psubscribe", b"__keyspace@0__:*", 1]
    await root("MSET a 1 ann1 2 b 3")
    assert await ann.reply() == [b"pmessage", b"__keyspace@0__:*", b"__keyspace@0__:ann1", b"set"]
    await root("KVQL", "REVOKE READ ON NAMESPACE main WHERE KEY LIKE 'ann%' FROM ann")
    assert b"does not exist" in await ann.ended()


async def test_a_subscription_that_ends_at_once(door: Door) -> None:
    """Its task is cancelled before it begins."""
    wire, service = await door.log_in(), door.here.service
    await wire("SET", "k", "v")
    wire.send(request("SUBSCRIBE", "__keyspace@0__:k") + request("UNSUBSCRIBE"))
    assert [(await wire.reply())[0] for _ in range(2)] == [b"subscribe", b"unsubscribe"]
    await until(lambda: not len(service.executor.watches))
    assert not service.executor.sessions.account("ann").used


# ── published messages ────────────────────────────────────────────────────────────────────────────────────────────────


async def subscriber(door: Door, *command: object, user: str = "ann") -> Wire:
    wire = await door.log_in(user)
    assert (await wire(*command))[2] == 1
    return wire


async def is_silent(wire: Wire) -> bool:
    """Return whether no message waits for a subscriber."""
    return await wire("PING") == [b"pong", b""]


async def test_binary_messages_on_a_new_server(door: Door) -> None:
    channel, payload = b"news.\xff\r\n", bytes(range(256))
    exact, pattern = await subscriber(door, "SUBSCRIBE", channel), await subscriber(door, "PSUBSCRIBE", b"news.?*")
    wire = await door.log_in()
    assert await wire("PUBLISH", channel, payload) == 2
    assert await exact.reply() == [b"message", channel, payload]
    assert await pattern.reply() == [b"pmessage", b"news.?*", channel, payload]
    assert await wire("PUBLISH other x") == 0
    assert await wire("PUBSUB CHANNELS n*") == [channel]
    assert await wire("PUBSUB", "NUMSUB", channel, "other") == [channel, 1, b"other", 0]
    assert await wire("PUBSUB NUMPAT") == 1
    assert await wire("DBSIZE") == 0
    exact.close()
    assert await pattern("RESET") == b"RESET"
    await until(lambda: not door.here.service.executor.sessions.account("ann").used)
    assert await wire("PUBLISH", channel, payload) == 0


async def test_messages_of_a_transaction_follow_its_commit(door: Door) -> None:
    listening, wire = await subscriber(door, "SUBSCRIBE done"), await door.log_in()
    for command in ("SET s x", "MULTI", "PUBLISH done never", "INCR s"):
        await wire(command)
    assert "EXECABORT" in await wire("EXEC")
    for command in ("MULTI", "PUBLISH done 1", "SET a 1", "PUBLISH done 2", "PUBSUB NUMPAT"):
        await wire(command)
    assert await is_silent(listening)
    assert await wire("EXEC") == [1, b"OK", 1, 0]
    assert [(await listening.reply())[2] for _ in range(2)] == [b"1", b"2"]
    await wire("KVQL BEGIN")
    assert "PUBLISH is not supported between BEGIN and COMMIT" in await wire("PUBLISH done 3")


@pytest.mark.guarantee("redis-clients")
async def test_a_message_waits_until_the_commits_before_it_are_durable(
    door: Door, monkeypatch: pytest.MonkeyPatch
) -> None:
    listening, wire = await subscriber(door, "SUBSCRIBE done"), await door.log_in()
    await wire("SET a 0")
    written, waiting, durable = asyncio.Event(), list[int](), door.here.engine.snapshot().revision

    async def synced(revision: int) -> None:
        if revision > durable:
            waiting.append(revision)
            await written.wait()

    monkeypatch.setattr(door.here.engine, "synced", synced)
    wire.send(request("SET", "a", 1) + request("PUBLISH", "done", "a"))
    await until(lambda: len(waiting) == 2)  # the publisher and the subscriber
    written.set()
    assert await listening.reply() == [b"message", b"done", b"a"]


async def test_subscribe_inside_multi(door: Door) -> None:
    wire, other = await door.log_in(), await door.log_in()
    for command in ("MULTI", "SET a 1", "SUBSCRIBE news"):
        await wire(command)
    assert await wire("EXEC") == [b"OK", [b"subscribe", b"news", 1]]
    assert await other("PUBLISH news x") == 1
    assert await wire.reply() == [b"message", b"news", b"x"]


async def test_no_message_comes_before_its_confirmation(door: Door) -> None:
    wire, other, names = await door.log_in(), await door.log_in(), [f"c{n}" for n in range(3_000)]
    wire.send(request("SUBSCRIBE", *names))
    while not await other("PUBLISH c0 x"):
        pass
    assert [(await wire.reply())[0] for _ in range(3_001)] == [b"subscribe"] * 3_000 + [b"message"]


async def test_numbered_databases_share_channels_within_the_privileges(door: Door) -> None:
    listening, wire = await subscriber(door, "SUBSCRIBE news"), await door.log_in()
    await wire("SET a 1")
    await wire("SELECT 1")
    assert await wire("PUBLISH news x") == 1
    assert await listening.reply() == [b"message", b"news", b"x"]
    assert await wire("PUBSUB NUMSUB news") == [b"news", 1]

    bob, root = await door.log_in("bob"), await door.log_in("root")
    await bob("SELECT 2")
    await root("SELECT 2")
    assert await bob("PUBLISH news forged") == 0  # Bob may not write in Ann's database
    assert await root("PUBLISH news secret") == 0  # and Ann may not read in Bob's
    assert await bob("PUBSUB CHANNELS") == []
    assert await is_silent(listening)


async def test_a_named_namespace_has_its_own_channels(door: Door) -> None:
    listening, wire = await subscriber(door, "SUBSCRIBE news"), await door.log_in()
    await wire("SELECT shop")
    assert await wire("PUBLISH news x") == 0
    assert await wire("PUBSUB CHANNELS") == []
    assert await is_silent(listening)


@pytest.mark.guarantee("privileges")
async def test_channels_need_the_rights_of_keys(door: Door) -> None:
    early, root, ann = await subscriber(door, "SUBSCRIBE a", user="bob"), await door.log_in("root"), await door.log_in()
    assert await root("PUBLISH a secret") == 0
    assert (
        await early.ended()
        == b"-NOPERM permission denied for namespace main; SHOW GRANTS lists your rights (42501)\r\n"
    )
    for command in ("PUBLISH a x", "SUBSCRIBE a", "PSUBSCRIBE *", "PUBSUB CHANNELS"):
        assert "NOPERM" in await ann(command)
    await root("KVQL", "GRANT READ ON NAMESPACE main WHERE KEY LIKE 'ann%' TO ann")
    await root("KVQL", "GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'ann:out%' TO ann")
    hidden, listening = await subscriber(door, "SUBSCRIBE a", user="root"), await subscriber(door, "PSUBSCRIBE *")
    for command in ("PUBLISH ann:in x", "SUBSCRIBE a"):
        assert "NOPERM" in await ann(command)
    assert [await ann("PUBSUB CHANNELS"), await ann("PUBSUB NUMSUB a")] == [[], [b"a", 0]]
    assert [await root("PUBLISH a secret"), await ann("PUBLISH ann:out x")] == [1, 1]
    assert await listening.reply() == [b"pmessage", b"*", b"ann:out", b"x"]
    assert await hidden.reply() == [b"message", b"a", b"secret"]
    await root("KVQL", "REVOKE READ ON NAMESPACE main WHERE KEY LIKE 'ann%' FROM ann")
    assert await root("PUBLISH ann:in secret") == 0
    assert await is_silent(listening)


async def test_a_slow_subscriber_is_cut_off(door: Door) -> None:
    slow, fast = await subscriber(door, "SUBSCRIBE news"), await subscriber(door, "SUBSCRIBE news")
    wire, payload, sent = await door.log_in(), b"x" * 1_000_000, 0
    while await wire("PUBLISH", "news", payload) == 2:
        assert (await fast.reply())[2] == payload
        sent += len(payload)
        assert sent < 2 * connection.MESSAGES_BYTES
    assert sent > connection.MESSAGES_BYTES
    assert len(await slow.ended()) < sent
    await fast.reply()
    fast.close()
    await until(lambda: not door.here.service.executor.sessions.account("ann").used)


async def test_the_event_follows_the_type_of_the_key(door: Door) -> None:
    wire, writer = await door.log_in(), await door.log_in()
    await writer("SET a 1")
    await wire("PSUBSCRIBE __keyspace@0__:*")
    for command, event in [
        (("RPUSH l a b",), b"rpush"),
        (("LPOP l",), b"rpush"),
        (("LPOP l",), b"del"),
        (("SADD s a",), b"sadd"),
        (("ZADD z 1 a",), b"zadd"),
        (("XADD x * f v",), b"xadd"),
        (("HSET", "binary", b"\xff", "v"), b"hset"),
        (("HSET like_a_summary collection list size 2",), b"hset"),
    ]:
        await writer(*command)
        assert (await wire.reply())[-1] == event, command


async def test_notifications_keep_the_separator_of_celery(door: Door) -> None:
    wire, writer = await door.log_in(), await door.log_in()
    key = b"q\x06\x163"
    channel = b"__keyspace@0__:" + key
    shown = "__keyspace@0__:q␆␖3".encode()
    await writer("SET a 1")
    await wire("SUBSCRIBE", channel)
    await wire("SUBSCRIBE", shown)
    await wire("PSUBSCRIBE __key*__:*")
    await writer("SET", key, 1)
    assert await wire.reply() == [b"message", channel, b"set"]
    assert await wire.reply() == [b"message", shown, b"set"]
    assert (await wire.reply())[2:] == [channel, b"set"]
    assert (await wire.reply())[2:] == [b"__keyevent@0__:set", key]
