"""A pipeline has the same replies, pairs and history as its commands one by one."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.server.frontends.redis.mixed import CHOICES, COMMANDS
from tests.server.frontends.redis.wire import Door, Wire, request

TEMPLATES = [one.split() for one in COMMANDS.strip().replace("\n", "|").split("|") if one != "FLUSHDB"]
TEMPLATES += [["SET", " bad", "v"], ["INCR", "s"], ["MSET", "s", "v", "\t", "v"], ["SET", "s", "v", "PXAT", "1"]] * 2
PAIRS = "SELECT key, value, key.version, key.ttl IS NULL, key.updated_by ORDER BY key"
SETUPS = {
    "plain": "CREATE NAMESPACE {0}; GRANT WRITE ON NAMESPACE {0} TO ann",
    "options": "CREATE NAMESPACE {0} WITH (default_ttl = 9h, values = 'word'); GRANT WRITE ON NAMESPACE {0} TO ann",
    "unique": "CREATE NAMESPACE {0}; CREATE UNIQUE INDEX {0}a ON {0} (a); GRANT WRITE ON NAMESPACE {0} TO ann",
    "some keys": "CREATE NAMESPACE {0}; INSERT INTO {0} VALUES ('h1', 1);"
    " GRANT WRITE ON NAMESPACE {0} WHERE KEY LIKE 's%' TO ann",
}


async def pipeline(wire: Wire, commands: list[Any]) -> list[Any]:
    wire.send(b"".join(request(*command) for command in commands))
    return [await wire.reply() for _ in commands]


@pytest.mark.long
@pytest.mark.parametrize("setup", SETUPS)
async def test_the_same_as_one_by_one(door: Door, setup: str) -> None:
    rng, root, wire, seen = random.Random(setup), await door.log_in("root"), await door.log_in(), []
    commands = [
        [rng.choice(CHOICES[word]) if word in CHOICES else word for word in rng.choice(TEMPLATES)] for _ in range(400)
    ]
    commands = [command for command in commands if not {"GT", "LT"} & set(command[3:])]  # they depend on the clock
    for namespace in ("nsa", "nsb"):
        assert await root("KVQL", SETUPS[setup].format(namespace)) == b"OK"
        await wire("SELECT", namespace)
        await root("SELECT", namespace)
        before = door.here.engine.snapshot().revision
        replies = await pipeline(wire, commands) if namespace == "nsa" else [await wire(*one) for one in commands]
        commits = door.here.engine.snapshot().revision - before
        seen.append((repr(replies).replace(namespace, "ns"), await root("KVQL", PAIRS), commits))
    assert seen[0] == seen[1]
    assert seen[0][1]


async def test_the_commands_that_fit_into_a_quota_succeed(door: Door) -> None:
    wire = await door.log_in()
    await wire("KVQL", "CREATE NAMESPACE main WITH (max_keys = 2)")
    replies = await pipeline(wire, [("INCR", key) for key in "abcadb"])
    assert [reply[-7:] if isinstance(reply, str) else reply for reply in replies] == [1, 1, "(53400)", 2, "(53400)", 2]


async def test_a_pipeline_needs_few_calls_of_the_engine(door: Door, monkeypatch: pytest.MonkeyPatch) -> None:
    wire, engine, calls = await door.log_in(), door.here.engine, []
    await wire("SET n 0")
    commit = engine.commit_many
    monkeypatch.setattr("kvql_server.frontends.redis.chains.CHAIN_S", 60)
    monkeypatch.setattr(
        engine, "commit_many", lambda commits, *more: calls.append(len(commits)) or commit(commits, *more)
    )
    replies = await pipeline(wire, [("INCR", "n"), ("HSET", "h", "f", 1), ("EXPIRE", "n", 100), ("GET", "n")] * 10)
    assert replies[-4:] == [10, 0, 1, b"10"]
    assert calls == [21]


@pytest.mark.parametrize(
    ("change", "replies"),
    [("UPSERT n 10", [11, 12]), ("REVOKE WRITE ON NAMESPACE main FROM ann", ["NOPERM", "NOPERM"])],
)
async def test_a_change_between_reading_and_committing(
    door: Door, monkeypatch: pytest.MonkeyPatch, change: str, replies: list[Any]
) -> None:
    wire, root, engine = await door.log_in(), await door.log_in("root"), door.here.engine
    await root("SET n 0")
    await root("KVQL", "GRANT WRITE ON NAMESPACE main TO ann")
    commit = engine.commit_many

    async def overtaken(*arguments: Any) -> Any:
        monkeypatch.setattr(engine, "commit_many", commit)
        assert not isinstance(await root("KVQL", change), str)
        return await commit(*arguments)

    monkeypatch.setattr(engine, "commit_many", overtaken)
    found = await pipeline(wire, [("INCR", "n")] * 2)
    assert [reply[:6] if isinstance(reply, str) else reply for reply in found] == replies
