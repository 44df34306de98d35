"""KEYS and SCAN find each key, also if others are written or deleted meanwhile."""

from __future__ import annotations

from typing import Any

import pytest
from kvql_server.frontends.redis.glob import matcher, prefix_of

from tests.server.frontends.redis.wire import Door, Wire


async def scan(wire: Wire, *options: Any) -> list[bytes]:
    """Return all keys of a scan."""
    cursor, found = b"0", list[bytes]()
    while True:
        cursor, keys = await wire("SCAN", cursor, *options)
        found += keys
        if cursor == b"0":
            return found


@pytest.mark.long
async def test_keys_and_scan(door: Door) -> None:
    wire = await door.log_in()
    names = [f"user:{n:04}" for n in range(1_000)]
    await wire("MSET", *(part for name in names for part in (name, 1)))
    await wire("HSET h f 1")
    assert sorted(await wire("KEYS *")) == [b"h", *(name.encode() for name in names)]
    assert await wire("KEYS user:00[12][3-5]") == [b"user:00%d" % n for n in (13, 14, 15, 23, 24, 25)]
    assert await scan(wire) == [b"h", *(name.encode() for name in names)]
    assert len(await scan(wire, "MATCH", "user:*9", "COUNT", 7)) == 100
    assert await scan(wire, "TYPE", "hash", "COUNT", 100) == [b"h"]
    assert await wire("SCAN x") == "ERR invalid cursor"
    assert await wire("SCAN 0 COUNT 0") == "ERR syntax error"


async def test_a_scan_survives_deletions_other_connections_and_a_restart(door: Door) -> None:
    wires = [await door.log_in(), await door.log_in()]
    names = [f"k{n}" for n in range(300)]
    await wires[0]("MSET", *(part for name in names for part in (name, 1)))
    cursor, seen, calls = b"0", set[bytes](), 0
    while calls == 0 or cursor != b"0":
        cursor, keys = await wires[calls % 2]("SCAN", cursor)
        seen.update(keys)
        calls += 1
        if calls % 3 == 0:
            await wires[0]("DEL", *keys)
        if calls % 5 == 0:  # a server that has just started knows no cursor
            door.server.cursors.clear()
            wires = [await door.log_in(), await door.log_in()]
    assert seen == {name.encode() for name in names}


@pytest.mark.parametrize(
    ("pattern", "matching", "others"),
    [
        ("*", ["", "a", "a\nb"], []),
        ("h?llo", ["hello"], ["hllo", "heello"]),
        ("h*llo", ["hllo", "heeello"], ["hll", "xhllo"]),
        ("h[ae]llo", ["hello", "hallo"], ["hillo"]),
        ("h[^e]llo", ["hallo"], ["hello"]),
        ("h[a-b]llo", ["hallo", "hbllo"], ["hcllo"]),
        (r"a\*b", ["a*b"], ["axb"]),
        (r"[\]^-]", ["]", "^", "-"], ["a"]),
        ("a[b", ["a[b"], ["ab"]),
        ("a.c", ["a.c"], ["abc"]),
        ("*ab*b", ["abb", "xabxb"], ["ab"]),
        ("**a**", ["a", "bab"], ["b"]),
    ],
)
def test_patterns(pattern: str, matching: list[str], others: list[str]) -> None:
    assert [text for text in matching if not matcher(pattern)(text)] == []
    assert [text for text in others if matcher(pattern)(text)] == []
    assert all(text.startswith(prefix_of(pattern)) for text in matching)


def test_a_pattern_with_many_stars_takes_no_years() -> None:
    assert not matcher("a*" * 200 + "b")("a" * 500)
