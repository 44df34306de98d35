"""Redis commands obey the constraints of a table."""

from __future__ import annotations

from tests.server.frontends.redis.wire import Door
from tests.server.statements.constraints.test_constraints import TABLES


async def test_each_command_is_checked(door: Door) -> None:
    wire = await door.log_in("root")
    for statement in TABLES:
        await wire("KVQL", statement)
    await wire("SELECT", "teams")
    for command, reason in (
        (("HSET", "2", "name", "red"), "teams_name_key"),
        (("HINCRBY", "2", "size", "-1"), "teams_size_check"),
        (("HSET", "2", "id", "3"), "primary key"),
        (("RENAME", "2", "3"), "primary key"),
        (("DEL", "1"), "players_team_fkey"),
        (("FLUSHDB",), "players_team_fkey"),
        (("EXPIRE", "1", "60"), "cannot expire"),
    ):
        assert reason in str(await wire(*command)), command
    await wire("RENAME", "2", "02")
    assert await wire("HGET", "2", "name") == b"blue"
    assert await wire("DEL", "2") == 1
    assert await wire("DBSIZE") == 1


async def test_a_null_does_not_become_the_default(door: Door) -> None:
    wire = await door.log_in("root")
    await wire("KVQL", "CREATE TABLE bills (n int, note text, tax int)")
    await wire("SELECT", "bills")
    await wire("HSET", "a", "n", "1")
    await wire("KVQL", "ALTER TABLE bills ALTER tax SET DEFAULT 19")
    for command in (
        "HSET a note x",
        "HINCRBY a n 1",
        "HDEL a note",
        "EXPIRE a 60",
        "PERSIST a",
        "RENAME a b",
        "COPY b c",
    ):
        await wire(*command.split())
    assert await wire("HMGET", "c", "n", "tax") == [b"2", None]
    await wire("HSET", "new", "n", "1")
    assert await wire("HGET", "new", "tax") == b"19"
