"""The edges of the layout. ``test_generated`` and the tests of the Redis port cover the usual commands."""

from __future__ import annotations

import math

import pytest
from kvql_server.collections import heads, kinds, layout
from kvql_server.collections.base import WrongKind
from kvql_server.model.validation import is_head

from kvql.values import Json
from tests.server.collections.rig import Rig


def test_no_client_can_make_a_head() -> None:
    value = heads.Head(heads.LIST, 3).value
    assert is_head(value)
    assert Json.parse(value.text).text == heads.summary(value).text == '{"collection": "list", "size": 3}'
    assert not any(map(is_head, Json.parse_many([value.text] * 20)))


async def test_a_key_has_one_kind(rig: Rig) -> None:
    await rig.push("q", None, 1.5, b"x")
    await rig.run("PUT plain 1")
    for key in ("q", "plain"):
        with pytest.raises(WrongKind):
            await rig.do("set", key, "add", [b"a"])
    assert await rig.do("list", "q", "pop", 5) == [None, 1.5, b"x"]
    assert await rig.contents() == {"plain": 1}


@pytest.mark.long
async def test_there_is_always_room_between_two_items(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvql_server.collections.lists._PLACE_MAX", 26)
    await rig.push("q", "first", "last")
    for number in range(40):
        [(place, _)] = await rig.do("list", "q", "between", 0, 1)
        await rig.do("list", "q", "insert", place, number, before=False)
    items = await rig.do("list", "q", "between", 0, 99)
    assert [item for _, item in items] == ["first", *range(39, -1, -1), "last"]
    positions = [layout.position_at(place) for place, _ in items]
    assert positions == sorted(set(positions))


@pytest.mark.parametrize("highest", [False, True])
async def test_a_sorted_set_orders_long_members_by_all_their_bytes(rig: Rig, highest: bool) -> None:
    scores = {b"x" * 200 + bytes([byte]) * (byte % 3): 0.0 for byte in range(20)}
    scores |= {b"": 0.0, b"\xff": -math.inf, b"7": math.inf, b"a": -1.5}
    await rig.do("zset", "z", "add", scores)
    popped = [(await rig.do("zset", "z", "pop", highest=highest))[0] for _ in scores]
    assert popped == sorted(scores.items(), key=lambda one: one[::-1], reverse=highest)
    assert not await rig.member_keys()


@pytest.mark.parametrize(("kind", "method", "value"), [("zset", "add", 1.0), ("hash", "set", b"v")])
async def test_cursors_and_samples_reach_each_member_once(rig: Rig, kind: str, method: str, value: object) -> None:
    members = {b"%d" % number: value for number in range(150)}
    await rig.do(kind, "k", method, members)

    async def scan(transaction, call):
        collection = await kinds.CLASSES[kind].open(transaction, call, "t", "k")
        pages = [page async for page in collection.scan(0, 40)]
        while cursor := pages[-1][0]:
            pages += [page async for page in collection.scan(cursor, 40)]
        return [member for _, page in pages for member in page]

    found = await rig.within(scan)
    assert sorted(found) == sorted(members.items())
    assert len(set(await rig.do(kind, "k", "sample", 149))) == 149


async def test_a_member_that_is_named_twice_is_removed_once(rig: Rig) -> None:
    await rig.do("set", "set", "add", [b"a", b"b"])
    await rig.do("zset", "zset", "add", {b"a": 1, b"b": 2})
    await rig.do("hash", "hash", "set", {b"a": b"1", b"b": b"2"})
    for id in ((1, 0), (2, 0)):
        await rig.do("stream", "stream", "add", id, [b"f", b"v"])
    for kind, member in (("set", b"a"), ("zset", b"a"), ("hash", b"a"), ("stream", (1, 0))):
        assert await rig.do(kind, kind, "remove", [member, member]) == 1
    left = {"set": {b"b"}, "zset": {b"b": 2}, "hash": {b"b": b"2"}, "stream": {(2, 0): [b"f", b"v"]}}
    assert await rig.contents() == left


async def test_only_a_stream_exists_without_members(rig: Rig) -> None:
    await rig.do("stream", "x", "add", (5, 0), [b"f", b"v"])
    await rig.do("set", "s", "add", [b"1", b"\xff", b"1"])
    assert await rig.contents() == {"x": {(5, 0): [b"f", b"v"]}, "s": {b"1", b"\xff"}}
    await rig.do("stream", "x", "drop", 1)
    await rig.do("set", "s", "remove", [b"1", b"\xff"])
    assert await rig.contents() == {"x": {}}
