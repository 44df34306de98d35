"""INFO, CLIENT and MEMORY give true figures in the form that clients parse; FLUSHALL, COPY and MOVE know databases."""

from __future__ import annotations

from typing import Any

import pytest
from redis._parsers.helpers import parse_client_info, parse_info

from tests.server.frontends.redis.wire import Door, Wire


async def info(wire: Wire, *sections: str) -> dict[str, Any]:
    return dict(parse_info(await wire("INFO", *sections)))


async def test_sections(door: Door) -> None:
    wire = await door.log_in()
    for command in ("SET a 1", "SET b 2 EX 100", "GET a", "MGET a x y", "SELECT 3", "HSET h f 1"):
        await wire(command)
    everything, keyspace = await info(wire), await info(wire, "KEYSPACE")
    assert 90_000 < keyspace["db0"].pop("avg_ttl") <= 100_000
    assert keyspace == {"db0": {"keys": 2, "expires": 1}, "db3": {"keys": 1, "expires": 0, "avg_ttl": 0}}
    wanted = {"connected_clients": 1, "total_commands_processed": 7, "keyspace_hits": 2, "keyspace_misses": 2}
    assert everything.items() >= (wanted | {"cluster_enabled": 0, "tcp_port": door.server.port}).items()
    assert (await info(wire, "clients", "cluster")).keys() < everything.keys()
    assert await wire("INFO nothing") == b""
    await wire("SET", "large", "x" * 100_000)
    assert 100_000 < await wire("MEMORY USAGE large SAMPLES 0") < 101_000
    assert 100_000 < (await info(wire))["used_memory"] - everything["used_memory"] < 101_000
    assert await wire("MEMORY USAGE nothing") is None


async def test_a_large_namespace_is_read_only_on_request(door: Door, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvql_server.frontends.redis.info._COUNTED_MAX", 1)
    wire = await door.log_in()
    await wire("MSET a 1 b 2")
    assert (await info(wire))["db0"] == {"keys": 2}
    assert (await info(wire, "keyspace"))["db0"] == {"keys": 2, "expires": 0, "avg_ttl": 0}


async def test_users_see_their_own_figures(door: Door) -> None:
    root, ann = await door.log_in("root"), await door.log_in()
    for command in ("MSET a 1 ann1 2", "GET a", "SELECT 1", "SET b 1"):
        await root(command)
    await root("KVQL", "GRANT READ ON NAMESPACE main WHERE KEY LIKE 'ann%' TO ann")
    seen = await info(ann)
    assert (seen["db0"]["keys"], seen["connected_clients"], seen["keyspace_hits"], seen["used_memory"]) == (1, 1, 0, 0)
    assert "db1" not in seen
    assert "NOPERM" in await ann("MEMORY USAGE a")
    assert [len((await wire("CLIENT LIST")).splitlines()) for wire in (ann, root)] == [1, 2]


async def test_client_list(door: Door) -> None:
    wire, other = await door.log_in(), await door.log_in()
    for command in (("CLIENT", "SETNAME", "two\nlines here"), ("SELECT", 2), ("SUBSCRIBE", "a")):
        await other(*command)
    own = parse_client_info((await wire("CLIENT INFO")).decode())
    assert (own["db"], own["user"], own["multi"], own["id"]) == (0, "ann", -1, await wire("CLIENT ID"))
    listed = parse_client_info((await wire("CLIENT LIST TYPE pubsub")).decode())
    assert (listed["name"], listed["db"], listed["sub"], listed["flags"]) == ("two_lines_here", 2, 1, "P")
    await wire("SELECT orders")
    named = parse_client_info((await wire("CLIENT", "LIST", "ID", own["id"])).decode())
    assert (named["db"], named["namespace"]) == (-1, "orders")


async def test_descriptions_inside_multi(door: Door) -> None:
    wire = await door.log_in()
    await wire("MULTI")
    for command in ("SET a 1", "CONFIG GET maxmemory", "INFO keyspace", "CLIENT GETNAME", "UNWATCH"):
        assert await wire(command) == b"QUEUED"
    keyspace = b"# Keyspace\r\ndb0:keys=1,expires=0,avg_ttl=0\r\n"
    assert await wire("EXEC") == [b"OK", [b"maxmemory", b"0"], keyspace, None, b"OK"]


async def test_flushall(door: Door) -> None:
    ann, bob, root = await door.log_in(), await door.log_in("bob"), await door.log_in("root")
    owners = {"main": ann, "db2": ann, "db3": bob, "orders": ann, "db0": ann, "db02": ann, "db2x": ann}

    async def filled() -> list[str]:
        return [name for name in owners if await root("SELECT", name) and await root("DBSIZE")]

    for name, wire in owners.items():
        await wire("SELECT", name)
        await wire("SET a 1")
    await ann("KVQL", "GRANT READ ON NAMESPACE db2 TO bob")
    assert "NOPERM" in await bob("FLUSHALL")
    assert await filled() == list(owners)
    assert await ann("FLUSHALL ASYNC") == b"OK"
    assert await filled() == ["db3", "orders", "db0", "db02", "db2x"]


async def test_copy_and_move_between_databases(door: Door) -> None:
    wire = await door.log_in()
    for command, wanted in (
        ("SET a 1 EX 100", b"OK"),
        ("COPY a a DB 0", "ERR source and destination objects are the same"),
        ("COPY a a DB x", "ERR value is not an integer or out of range"),
        ("COPY a a DB 1", 1),
        ("INCR a", 2),
        ("COPY a a DB 1", 0),
        ("MOVE a 1", 0),
        ("COPY a a REPLACE DB 1", 1),
        ("MOVE a 2", 1),
        ("EXISTS a", 0),
        ("SELECT 1", b"OK"),
        ("GET a", b"2"),
        ("PERSIST a", 1),
    ):
        assert await wire(command) == wanted, command


async def test_move_needs_the_right_to_write_on_both_sides(door: Door) -> None:
    ann, bob = await door.log_in(), await door.log_in("bob")
    await ann("SET a 1")
    await ann("KVQL", "GRANT READ ON NAMESPACE main TO bob")
    await bob("SELECT 1")
    await bob("SET b 1")
    assert "NOPERM" in await bob("MOVE b 0")
    await bob("SELECT 0")
    assert "NOPERM" in await bob("MOVE a 1")
    assert await ann("KEYS *") == [b"a"]
    await bob("SELECT 1")
    assert await bob("KEYS *") == [b"b"]
