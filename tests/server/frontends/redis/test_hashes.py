"""Hashes are JSON objects, for Redis clients and in KVQL."""

from __future__ import annotations

import json
from typing import Any

import pytest

from kvql.values import Json
from tests.server.frontends.redis.wire import Door

WRONG_TYPE = "WRONGTYPE Operation against a key holding the wrong kind of value"
SCRIPTS: dict[str, list[tuple[str, Any]]] = {
    "fields": [
        ("HSET h a 1 b two", 2),
        ("HSET h a 3 c x", 1),
        ("HGET h a", b"3"),
        ("HGET h d", None),
        ("HMGET h a d b", [b"3", None, b"two"]),
        ("HGETALL h", [b"a", b"3", b"b", b"two", b"c", b"x"]),
        ("HKEYS h", [b"a", b"b", b"c"]),
        ("HVALS h", [b"3", b"two", b"x"]),
        ("HLEN h", 3),
        ("HEXISTS h a", 1),
        ("HEXISTS h d", 0),
        ("HSTRLEN h b", 3),
        ("HSETNX h a 9", 0),
        ("HSETNX h d 9", 1),
        ("HMSET h e 1", b"OK"),
        ("HSCAN h 0", [b"0", [b"a", b"3", b"b", b"two", b"c", b"x", b"d", b"9", b"e", b"1"]]),
        ("HSCAN h 0 MATCH [ab] NOVALUES", [b"0", [b"a", b"b"]]),
        ("TYPE h", b"hash"),
        ("EXPIRE h 100", 1),
        ("HDEL h a x b", 2),
        ("TTL h", 100),
        ("HDEL h c d e", 3),
        ("EXISTS h", 0),
        ("HDEL h a", 0),
        ("HGETALL h", []),
        ("HLEN h", 0),
        ("HSET h a", "ERR wrong number of arguments for 'hset' command"),
        ("HSET h a 1 b", "ERR wrong number of arguments for 'hset' command"),
    ],
    "counters": [
        ("HINCRBY h n 5", 5),
        ("HINCRBY h n -7", -2),
        ("HINCRBYFLOAT h n 0.5", b"-1.5"),
        ("HINCRBY h n 1", "ERR hash value is not an integer"),
        ("HSET h s x", 1),
        ("HINCRBYFLOAT h s 1", "ERR hash value is not a float"),
        ("HINCRBYFLOAT h n x", "ERR value is not a valid float"),
        ("HINCRBY h n x", "ERR value is not an integer or out of range"),
    ],
    "strings are no hashes": [
        ("SET s x", b"OK"),
        ("HSET s a 1", WRONG_TYPE),
        ("HGET s a", WRONG_TYPE),
        ("SET s {}", b"OK"),
        ("HGETALL s", WRONG_TYPE),
        ("GET s", b"{}"),
    ],
}


@pytest.mark.parametrize("name", SCRIPTS)
async def test_commands(door: Door, name: str) -> None:
    wire = await door.log_in()
    for command, wanted in SCRIPTS[name]:
        assert await wire(command) == wanted, command


async def test_kvql_sees_the_fields(door: Door) -> None:
    wire = await door.log_in()
    await wire("HSET", "ann", "age", "41", "city", "Bern", "zip", "03000")
    assert await wire("KVQL", "SELECT age + 1, city, zip WHERE city = ?", "Bern") == [[42, b"Bern", b"03000"]]
    await wire("KVQL", """UPSERT bob {"age": 1.50, "tags": ["a", null], "ok": true, "no": null}""")
    assert await wire("HMGET", "bob", "age", "tags", "ok", "no") == [b"1.50", b'["a", null]', b"true", b"null"]
    assert await wire("HSET", "bob", "city", "Rome") == 1
    assert json.loads(await wire("GET", "bob"))["age"] == 1.5


async def test_the_value_of_a_field_can_be_any_bytes(door: Door) -> None:
    wire, similar = await door.log_in(), b'{"$base64": "/wA="}'
    assert await wire("HSET", "h", "a", b"\xff\0", "b", similar) == 2
    assert await wire("HGETALL h") == [b"a", b"\xff\0", b"b", similar]
    assert await wire("HINCRBY h a 1") == "ERR hash value is not an integer"
    assert await wire("KVQL", "SELECT a") == [[similar]]
    await wire("KVQL", """UPDATE main SET a = {"$base64": "?"}""")
    assert await wire("HGET h a") == b'{"$base64": "?"}'


async def test_a_hash_is_stored_in_the_usual_form(door: Door) -> None:
    wire, text = await door.log_in(), "".join(map(chr, [*range(200), 0x2028, 0x1F34E]))
    await wire("HSET", "h", text, text, "n", -5)
    assert (await wire("GET h")).decode() == Json.dump({text: text, "n": -5}).text


async def test_hdel_keeps_an_empty_document(door: Door) -> None:
    wire = await door.log_in()
    await wire("KVQL", "UPSERT empty {}")
    assert await wire("HDEL empty a") == 0
    assert await wire("GET empty") == b"{}"
