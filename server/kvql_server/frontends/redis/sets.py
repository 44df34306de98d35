"""Carry out the commands for one set. ``algebra`` combines several."""

from __future__ import annotations

from typing import Any

from kvql_server.collections.sets import Set
from kvql_server.frontends.redis.arguments import count_of, signed_count_of
from kvql_server.frontends.redis.pairs import Pairs
from kvql_server.frontends.redis.picking import Scan, at_random, scan_reply
from kvql_server.frontends.redis.replies import SYNTAX, Refusal, Unordered
from kvql_server.frontends.redis.values import position_of
from kvql_server.model.commit_statement_format import ANY_MEMBERS


async def scard(pairs: Pairs, key: bytes) -> int:
    return (await pairs.open(Set, key)).size


async def sismember(pairs: Pairs, key: bytes, member: bytes) -> int:
    return (await smismember(pairs, key, member))[0]


async def smismember(pairs: Pairs, key: bytes, *wanted: bytes) -> list[int]:
    members = await pairs.open(Set, key)
    return [int(has) async for piece in pairs.call.work.pieces(list(wanted)) for has in await members.has(piece)]


async def smembers(pairs: Pairs, key: bytes) -> Unordered:
    found = Unordered()
    async for page in (await pairs.open(Set, key)).members():
        pairs.count_reply(page)
        found += page
    return found


async def sscan(pairs: Pairs, key: bytes, cursor: bytes, *options: bytes) -> list[Any]:
    position = position_of(cursor)
    members = await pairs.open(Set, key)
    scan = Scan(options if members.exists else ())
    position, found = await scan.step(pairs, members.scan, position, members.size, lambda member: (member,))
    return scan_reply(position, found)


async def srandmember(pairs: Pairs, key: bytes, *options: bytes) -> Any:
    if len(options) > 1:
        raise Refusal(SYNTAX)
    count = signed_count_of(options[0]) if options else 1
    found = await at_random(pairs, (await pairs.open(Set, key)).sample, count, bytes)
    return found if options else next(iter(found), None)


async def sadd(pairs: Pairs, key: bytes, *added: bytes) -> int:
    return await (await pairs.open(Set, key, writes=True)).add(added)


async def srem(pairs: Pairs, key: bytes, *removed: bytes) -> int:
    members = await pairs.open(Set, key, writes=True)
    return sum([await members.remove(piece) async for piece in pairs.call.work.pieces(list(removed))])


async def spop(pairs: Pairs, key: bytes, *options: bytes) -> Any:
    if len(options) > 1:
        raise Refusal(SYNTAX)
    count = count_of(options[0]) if options else 1
    members = await pairs.open(Set, key, writes=True)
    found = await members.pop(count)
    pairs.count_reply(found)
    return Unordered(found) if options else next(iter(found), None)


async def smove(pairs: Pairs, source: bytes, target: bytes, member: bytes) -> int:
    members = await pairs.open(Set, source, writes=True)
    if not members.exists:
        return 0
    if source == target:
        return int((await members.has((member,)))[0])
    others = await pairs.open(Set, target, writes=True)
    if not await members.remove((member,)):
        return 0
    if not await others.add((member,)):
        pairs.note_read(ANY_MEMBERS)
    return 1
