"""A Redis connection is a session like others: it is listed, limited, cancelled and ended by the same rules."""

from __future__ import annotations

import asyncio

import pytest
from kvql_server.system.user_limits import Pace

from tests.server.frontends.redis.wire import Door


@pytest.mark.long
async def test_logins(door: Door) -> None:
    wire = await door.connect()
    assert await wire("GET a") == "NOAUTH Authentication required."
    assert await wire("AUTH ann wrong") == "WRONGPASS invalid username-password pair or user is disabled."
    assert await wire("AUTH nobody word") == "WRONGPASS invalid username-password pair or user is disabled."
    assert (await wire("AUTH word")).startswith("WRONGPASS")  # there is no user named default
    assert (await wire("HELLO 3")).startswith("NOAUTH")
    assert (await wire("HELLO 4 AUTH ann word")).startswith("NOPROTO")
    assert b"kvql" in await wire("HELLO 2 AUTH ann word SETNAME me")
    assert await wire("CLIENT GETNAME") == b"me"
    assert await wire("RESET") == b"RESET"
    assert await wire("GET a") == "NOAUTH Authentication required."
    root = await door.log_in("root")
    await root("KVQL", "CREATE USER default PASSWORD 'word'")
    assert await wire("AUTH word") == b"OK"
    assert await wire("QUIT") == b"OK"
    assert await wire.ended() == b""


async def test_guesses_are_limited_for_all_protocols_together(door: Door) -> None:
    wire = await door.connect()
    for number in range(5):
        assert (await wire(f"AUTH ann wrong{number}")).startswith("WRONGPASS")
    assert "too many failed logins" in await wire("AUTH ann word")
    assert await wire("AUTH bob word") == b"OK"


@pytest.mark.parametrize("change", ["DROP USER bob", "ALTER USER bob PASSWORD 'new'"])
async def test_a_connection_ends_with_its_login(door: Door, change: str) -> None:
    root, bob, ann = await door.log_in("root"), await door.log_in("bob"), await door.log_in()
    await root("KVQL", change)
    await door.here.service._look_after_calls()
    assert b"-NOAUTH" in await bob.ended()
    assert await ann("PING") == b"PONG"
    assert {session.user for session in door.here.service.sessions} == {"root", "ann"}


async def test_a_check_on_documents_holds_for_hashes(door: Door) -> None:
    root = await door.log_in("root")
    assert await root("HSET cart percent 5") == 1
    await root("KVQL", "ALTER NAMESPACE main ADD CONSTRAINT sane CHECK (percent <= 100)")
    for command in ("HSET cart percent 101", "HINCRBY cart percent 96", "HSET other percent high"):
        assert "sane" in await root(command)
    assert await root("HSET cart owner web") == 1
    assert await root("SET plain text") == b"OK"


async def test_show_sessions_and_cancel(door: Door) -> None:
    ann, root = await door.log_in(), await door.log_in("root")
    await ann("KVQL", "BEGIN")
    await ann("SET a 1")
    listed = {row[1]: row for row in await root("KVQL", "SHOW SESSIONS")}
    assert set(listed) == {b"ann", b"root"}
    assert listed[b"ann"][2] == b"127.0.0.1" and listed[b"ann"][6] is not None
    await root("KVQL", f"CANCEL {listed[b'ann'][0]}")
    assert "the session was cancelled" in await ann("GET a")
    assert await ann("KVQL", "ROLLBACK") == b"OK"
    assert await ann("GET a") is None


async def test_a_transaction_of_kvql_includes_the_commands_of_redis(door: Door) -> None:
    ann, other = await door.log_in(), await door.log_in()
    await ann("KVQL", "BEGIN")
    assert await ann("SET a 1") == b"OK"
    assert await ann("INCR a") == 2
    assert await ann("GET a") == b"2"
    assert await other("GET a") is None
    assert "ERR" in await ann("MULTI")
    await ann("KVQL", "COMMIT")
    assert await other("GET a") == b"2"


@pytest.mark.long
async def test_limits(door: Door) -> None:
    service = door.here.service
    wires = [await door.log_in() for _ in range(service.settings.sessions_per_user_max)]
    more = await door.connect()
    assert "too many sessions for this user (the limit is 200)" in await more("AUTH ann word")
    wires[0].close()
    while len(service.sessions) == len(wires):
        await asyncio.sleep(0.001)
    assert await more("AUTH ann word") == b"OK"
    service.executor.sessions.account("ann").pace = Pace("ann", 1)
    await more("MSET", *(str(n) for n in range(200)))
    for command in ("MULTI", *["INCR a"] * 100, "EXEC"):
        await more(command)
    assert "limit of 1 statement per second" in await more("GET a")


async def test_rights(door: Door) -> None:
    root, ann = await door.log_in("root"), await door.log_in()
    await root("MSET a1 1 b1 2 h 3")
    for command, wanted in (("GET a1", None), ("KEYS *", []), ("DBSIZE", 0), ("EXISTS a1", 0), ("DEL a1", 0)):
        assert await ann(command) == wanted, command
    assert (await ann("SET a1 5")).startswith("NOPERM")
    await root("KVQL", "GRANT READ ON NAMESPACE main WHERE KEY LIKE 'a%' TO ann")
    assert await ann("MGET a1 a2") == [b"1", None]
    for command in ("GET b1", "GET b2", "MGET a1 b1", "EXISTS b1", "LRANGE b2 0 -1"):
        assert (await ann(command)).startswith("NOPERM"), command
    assert await ann("KEYS *") == [b"a1"]
    for command in ("SET a1 5", "INCR a1", "DEL a1", "EXPIRE a1 5", "FLUSHDB", "RENAME a1 a2", "MSET a1 1 a2 2"):
        assert (await ann(command)).startswith("NOPERM"), command
    await root("KVQL", "GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'b%' TO ann")
    assert await ann("INCR b1") == 3
    assert (await ann("INCR a1")).startswith("NOPERM")
    assert (await ann("SET h 1")).startswith("NOPERM")
    assert await root("MGET a1 b1 h") == [b"1", b"3", b"3"]


async def test_rules_of_the_namespace(door: Door) -> None:
    root = await door.log_in("root")
    assert await root("SET a.b 1") == b"OK"  # a new namespace allows dots
    await root("KVQL", "CREATE NAMESPACE db1 WITH (keys = 'word', values = 'word')")
    await root("SELECT 1")
    error = await root("SET a.b 1")
    assert "cannot contain dots" in error and "ALTER NAMESPACE db1 SET (keys = 'text')" in error
    assert "values = 'word'" in await root("SET", "a", "b c")
    assert "UTF-8" in await root("SET", b"\xff", "1")
