"""Strings, keys, expiry and counters, as Redis defines them."""

from __future__ import annotations

from typing import Any

import pytest

from tests.server.frontends.redis.wire import Door, request

SYNTAX, NOT_INTEGER = "ERR syntax error", "ERR value is not an integer or out of range"
SCRIPTS: dict[str, list[tuple[str, Any]]] = {
    "SET and its options": [
        ("GET a", None),
        ("SET a one", b"OK"),
        ("GET a", b"one"),
        ("SET a two NX", None),
        ("SET a two XX", b"OK"),
        ("SET b two XX", None),
        ("SET a three GET", b"two"),
        ("SET a four NX GET", b"three"),
        ("SET c new NX GET", None),
        ("MGET a b c", [b"three", None, b"new"]),
        ("SET a five EX 100", b"OK"),
        ("TTL a", 100),
        ("SET a six KEEPTTL", b"OK"),
        ("TTL a", 100),
        ("SET a seven", b"OK"),
        ("TTL a", -1),
        ("SET a x PXAT 99999999999000", "ERR"),
        ("SET a x NX XX", SYNTAX),
        ("SET a x EX", SYNTAX),
        ("SET a x EX 5 PX 5", SYNTAX),
        ("SET a x EX 0", "ERR invalid expire time in 'set' command"),
        ("SET a x EX 1.5", NOT_INTEGER),
        ("SET a", "ERR wrong number of arguments for 'set' command"),
    ],
    "older forms of SET": [
        ("SETEX a 100 x", b"OK"),
        ("TTL a", 100),
        ("PSETEX a 100000 y", b"OK"),
        ("TTL a", 100),
        ("SETEX a 0 x", "ERR invalid expire time in 'setex' command"),
        ("SETNX a z", 0),
        ("SETNX b z", 1),
        ("GETSET a w", b"y"),
        ("TTL a", -1),
        ("GETDEL a", b"w"),
        ("GETDEL a", None),
        ("GETEX b EX 50", b"z"),
        ("TTL b", 50),
        ("GETEX b PERSIST", b"z"),
        ("TTL b", -1),
        ("GETEX b", b"z"),
        ("MSET a 1 b 2 a 3", b"OK"),
        ("MGET a b", [b"3", b"2"]),
        ("MSETNX b 5 d 6", 0),
        ("MSETNX d 5 e 6", 1),
        ("MSET a", "ERR wrong number of arguments for 'mset' command"),
        ("MSET a 1 b", "ERR wrong number of arguments for 'mset' command"),
    ],
    "parts of strings": [
        ("APPEND a hello", 5),
        ("APPEND a world", 10),
        ("GET a", b"helloworld"),
        ("STRLEN a", 10),
        ("STRLEN b", 0),
        ("GETRANGE a 0 4", b"hello"),
        ("GETRANGE a -5 -1", b"world"),
        ("GETRANGE a 5 100", b"world"),
        ("GETRANGE a 5 1", b""),
        ("GETRANGE a -50 -40", b"h"),
        ("GETRANGE a -40 -50", b""),
        ("SETRANGE a 5 W", 10),
        ("GET a", b"helloWorld"),
        ("SETRANGE b 3 x", 4),
        ("GET b", b"\0\0\0x"),
        ("SETRANGE b 536870911 x", "ERR string exceeds maximum allowed size (1,048,576 bytes)"),
        ("SET n 12", b"OK"),
        ("APPEND n 3", 3),
        ("INCR n", 124),
    ],
    "counters": [
        ("INCR n", 1),
        ("INCRBY n 41", 42),
        ("DECR n", 41),
        ("DECRBY n 40", 1),
        ("GET n", b"1"),
        ("SET n 9223372036854775807", b"OK"),
        ("INCR n", "ERR increment or decrement would overflow"),
        ("SET n x", b"OK"),
        ("INCR n", NOT_INTEGER),
        ("INCRBY m 1.5", NOT_INTEGER),
        ("INCRBYFLOAT f 10.5", b"10.5"),
        ("INCRBYFLOAT f 0.1", b"10.6"),
        ("INCRBYFLOAT f -0.6", b"10"),
        ("INCR f", 11),
        ("INCRBYFLOAT f x", "ERR value is not a valid float"),
        ("INCRBYFLOAT f 1e999999", "ERR value is not a valid float"),
        ("EXPIRE f 100", 1),
        ("INCR f", 12),
        ("TTL f", 100),
    ],
    "keys": [
        ("MSET a 1 b 2 c 3", b"OK"),
        ("EXISTS a b x a", 3),
        ("TOUCH a x", 1),
        ("TYPE a", b"string"),
        ("TYPE x", b"none"),
        ("DEL a x a", 1),
        ("UNLINK b c", 2),
        ("DBSIZE", 0),
        ("RENAME a b", "ERR no such key"),
        ("MSET a 1 b 2", b"OK"),
        ("EXPIRE a 100", 1),
        ("RENAMENX a b", 0),
        ("RENAME a b", b"OK"),
        ("MGET a b", [None, b"1"]),
        ("TTL b", 100),
        ("RENAME b b", b"OK"),
        ("COPY b c", 1),
        ("COPY b c", 0),
        ("COPY b c REPLACE", 1),
        ("COPY b b", "ERR source and destination objects are the same"),
        ("DBSIZE", 2),
        ("FLUSHDB", b"OK"),
        ("DBSIZE", 0),
    ],
    "expiry": [
        ("TTL a", -2),
        ("EXPIRE a 10", 0),
        ("SET a 1", b"OK"),
        ("PTTL a", -1),
        ("PERSIST a", 0),
        ("EXPIRE a 100 XX", 0),
        ("EXPIRE a 100 GT", 0),
        ("EXPIRE a 100 NX", 1),
        ("EXPIRE a 100 NX", 0),
        ("EXPIRE a 50 GT", 0),
        ("EXPIRE a 50 LT", 1),
        ("EXPIRE a 200 GT XX", 1),
        ("TTL a", 200),
        ("PERSIST a", 1),
        ("TTL a", -1),
        ("EXPIREAT a 4000000000", 1),
        ("EXPIRETIME a", 4000000000),
        ("PEXPIREAT a 4000000000123", 1),
        ("PEXPIRETIME a", 4000000000123),
        ("EXPIRE a 10 NX GT", "ERR NX and XX, GT or LT options at the same time are not compatible"),
        ("EXPIRE a 10 OR", "ERR Unsupported option OR"),
        ("PEXPIRE a 0", 1),
        ("EXISTS a", 0),
    ],
    "databases": [
        ("SET a 1", b"OK"),
        ("SELECT 1", b"OK"),
        ("GET a", None),
        ("SET a 2", b"OK"),
        ("SELECT shop", b"OK"),
        ("SET a 3", b"OK"),
        ("SELECT 0", b"OK"),
        ("GET a", b"1"),
        ("SELECT 1", b"OK"),
        ("GET a", b"2"),
        ("SELECT -1", "ERR"),
    ],
}


@pytest.mark.parametrize("name", SCRIPTS)
async def test_commands(door: Door, name: str) -> None:
    wire = await door.log_in()
    for command, wanted in SCRIPTS[name]:
        got = await wire(command)
        if isinstance(wanted, str) and isinstance(got, str) and wanted == "ERR":
            continue  # an error with KVQL's own words
        assert got == wanted, command


@pytest.mark.parametrize(
    "value",
    [
        b"", b"0", b"-0", b"007", b"+7", b" 7", b"7_0", b"-9223372036854775808", b"9223372036854775808", b"\xff\x00",
        b"\0", "ü€😀".encode(), b"a\r\nb", b"value + 1", b"1.50", b"null", b'{"a": 1}', bytes(range(256)),
        b"x" * 1_000_000,
    ],
)  # fmt: skip
async def test_a_value_is_returned_as_it_was_sent(door: Door, value: bytes) -> None:
    wire = await door.log_in()
    assert await wire("SET", "k", value) == b"OK"
    assert await wire("GET", "k") == value
    assert await wire("STRLEN", "k") == len(value)
    assert await wire("SET", "k", value, "GET") == value


@pytest.mark.long
async def test_many_commands_at_once(door: Door) -> None:
    """Some of them are carried out together. The replies are still in order, and each error belongs to its command."""
    wire = await door.log_in()
    sent, wanted = bytearray(), list[Any]()
    for n in range(2_000):
        key = f" {n}" if n % 3 == 0 else f"k{n}"  # a key cannot begin with a space
        sent += request("SET", key, n) + request("GET", key)
        wanted += ["ERR", None] if n % 3 == 0 else [b"OK", b"%d" % n]
    for n in range(2_000):
        sent += request("SET", f" {n}" if n % 3 == 0 else f"k{n}", n)
        wanted.append("ERR" if n % 3 == 0 else b"OK")
    wire.send(bytes(sent))
    got = [await wire.reply() for _ in wanted]
    assert [one[:3] if isinstance(one, str) else one for one in got] == wanted
