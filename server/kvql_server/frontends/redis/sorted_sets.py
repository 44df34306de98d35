"""Carry out the commands for single members and for the ends of a sorted set. See also ``ranges`` and ``algebra``."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from operator import itemgetter
from typing import Any, Final

from kvql_server.collections.sorted_sets import Scored, SortedSet
from kvql_server.frontends.redis.arguments import MultiPop, count_of, float_of, timeout_of, wrong_count
from kvql_server.frontends.redis.pairs import Pairs
from kvql_server.frontends.redis.picking import Scan, at_random, random_count_of, scan_reply
from kvql_server.frontends.redis.replies import NO_ARRAY, SYNTAX, Blocked, Couples, Refusal, Score, score_text
from kvql_server.frontends.redis.values import key_of, position_of
from kvql_server.model.commit_statement_format import OWN_MEMBERS
from kvql_server.model.write_metadata import ADDED

_CONDITIONS: Final = frozenset({b"NX", b"XX", b"GT", b"LT"})
_FLAGS: Final = _CONDITIONS | {b"CH", b"INCR"}
_ENDS: Final = (b"MIN", b"MAX")
BY_SCORE: Final = itemgetter(1, 0)


async def shown(pairs: Pairs, members: list[Scored], *, with_scores: bool) -> list[Any]:
    out: list[Any] = Couples() if with_scores else []
    async for piece in pairs.call.work.pieces(members):
        out += [(member, Score(score)) if with_scores else member for member, score in piece]
    return out


async def store(pairs: Pairs, key: bytes, scores: Mapping[bytes, float]) -> int:
    """Replace any value by a sorted set, and return its size."""
    await pairs.delete((key_of(key),))
    return await (await pairs.open(SortedSet, key, writes=True)).add(scores)


# ── reading ───────────────────────────────────────────────────────────────────────────────────────────────────────────


async def zcard(pairs: Pairs, key: bytes) -> int:
    return (await pairs.open(SortedSet, key)).size


async def zscore(pairs: Pairs, key: bytes, member: bytes) -> Score | None:
    return (await zmscore(pairs, key, member))[0]


async def zmscore(pairs: Pairs, key: bytes, *wanted: bytes) -> list[Score | None]:
    members = await pairs.open(SortedSet, key)
    found: list[Score | None] = []
    async for piece in pairs.call.work.pieces(list(wanted)):
        found += [None if score is None else Score(score) for score in await members.scores(piece)]
    return found


async def zrank(pairs: Pairs, key: bytes, member: bytes, *options: bytes, reverse: bool = False) -> Any:
    if len(options) > 1:
        raise wrong_count("zrevrank" if reverse else "zrank")
    if options and options[0].upper() != b"WITHSCORE":
        raise Refusal(SYNTAX)
    members = await pairs.open(SortedSet, key)
    [score] = await members.scores((member,))
    if score is None:
        return NO_ARRAY if options else None
    rank = await members.rank(member, score)
    if reverse:
        rank = members.size - 1 - rank
    return [rank, Score(score)] if options else rank


async def zscan(pairs: Pairs, key: bytes, cursor: bytes, *options: bytes) -> list[Any]:
    position = position_of(cursor)
    members = await pairs.open(SortedSet, key)
    scan = Scan(options if members.exists else ())
    position, found = await scan.step(
        pairs, members.scan, position, members.size, lambda one: (one[0], score_text(one[1]))
    )
    found.sort(key=lambda one: (float(one[1]), one[0]))
    return scan_reply(position, found)


async def zrandmember(pairs: Pairs, key: bytes, *options: bytes) -> Any:
    count = random_count_of(options, b"WITHSCORES") if options else 1
    members = await pairs.open(SortedSet, key)
    found = await at_random(pairs, members.sample, count, lambda scored: scored[0])
    if options:
        return await shown(pairs, found, with_scores=len(options) > 1)
    return found[0][0] if found else None


# ── changing ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def _flags_of(arguments: Sequence[bytes]) -> tuple[set[bytes], list[bytes]]:
    """Divide the arguments of ZADD into its flags, and the scores and members."""
    at = 0
    while at < len(arguments) and arguments[at].upper() in _FLAGS:
        at += 1
    flags = {flag.upper() for flag in arguments[:at]}
    rest = list(arguments[at:])
    if not rest or len(rest) % 2:
        raise Refusal(SYNTAX)
    if flags >= {b"NX", b"XX"}:
        raise Refusal("ERR XX and NX options at the same time are not compatible")
    if len(flags & {b"NX", b"GT", b"LT"}) > 1:
        raise Refusal("ERR GT, LT, and/or NX options at the same time are not compatible")
    if b"INCR" in flags and len(rest) > 2:
        raise Refusal("ERR INCR option supports a single increment-element pair")
    return flags, rest


def _new_score(old: float | None, score: float, flags: set[bytes]) -> float | None:
    """Return the score that ZADD gives a member, or None if a flag forbids it."""
    if old is None:
        return None if b"XX" in flags else score
    if b"NX" in flags:
        return None
    if b"INCR" in flags:
        score += old
        if math.isnan(score):
            raise Refusal("ERR resulting score is not a number (NaN)")
    if (b"GT" in flags and score <= old) or (b"LT" in flags and score >= old):
        return None
    return score


async def zadd(pairs: Pairs, key: bytes, *arguments: bytes) -> Any:
    flags, rest = _flags_of(arguments)
    given: list[Scored] = []
    async for words in pairs.call.work.pieces(rest):
        given += zip(words[1::2], map(float_of, words[::2]), strict=True)
    members = await pairs.open(SortedSet, key, writes=True)
    if not flags:
        return await members.add(dict(given))
    if flags & _CONDITIONS:
        pairs.note_read(OWN_MEMBERS)
    added = changed = 0
    new: float | None = None
    async for piece in pairs.call.work.pieces(given):
        written: dict[bytes, float] = {}
        for (member, score), stored in zip(piece, await members.scores([member for member, _ in piece]), strict=True):
            old = written.get(member, stored)
            new = _new_score(old, score, flags)
            if new is not None and new != old:
                written[member] = new
                changed += 1
            else:
                members.note_skipped()
        added += await members.add(written, ADDED if b"INCR" in flags else "")
    if b"INCR" in flags:
        return None if new is None else Score(new)
    return changed if b"CH" in flags else added


async def zincrby(pairs: Pairs, key: bytes, number: bytes, member: bytes) -> Any:
    return await zadd(pairs, key, b"INCR", number, member)


async def zrem(pairs: Pairs, key: bytes, *removed: bytes) -> int:
    members = await pairs.open(SortedSet, key, writes=True)
    return sum([await members.remove(piece) async for piece in pairs.call.work.pieces(list(removed))])


# ── taking ────────────────────────────────────────────────────────────────────────────────────────────────────────────


async def _taken(pairs: Pairs, members: SortedSet, count: int, *, highest: bool) -> list[Any]:
    found = await members.pop(count, highest=highest)
    pairs.count_reply([member for member, _ in found])
    return await shown(pairs, found, with_scores=True)


async def pop(pairs: Pairs, key: bytes, *options: bytes, highest: bool) -> Any:
    if len(options) > 1:
        raise Refusal(SYNTAX)
    count = count_of(options[0]) if options else 1
    found = await _taken(pairs, await pairs.open(SortedSet, key, writes=True), count, highest=highest)
    return found if options or not found else found[0]


async def blocking_pop(pairs: Pairs, *arguments: bytes, highest: bool) -> Any:
    timeout_s = timeout_of(arguments[-1])
    found = await pairs.first_filled(SortedSet, arguments[:-1])
    if found is None:
        return Blocked(arguments[:-1], timeout_s)
    key, members = found
    [(member, score)] = await _taken(pairs, members, 1, highest=highest)
    return key, member, score


async def _pop_many(pairs: Pairs, asked: MultiPop) -> list[Any] | None:
    found = await pairs.first_filled(SortedSet, asked.keys)
    if found is None:
        return None
    key, members = found
    return [key, list(await _taken(pairs, members, asked.most, highest=not asked.from_start))]


async def zmpop(pairs: Pairs, *arguments: bytes) -> Any:
    return await _pop_many(pairs, MultiPop.parse(arguments, _ENDS)) or NO_ARRAY


async def bzmpop(pairs: Pairs, timeout: bytes, *arguments: bytes) -> Any:
    asked = MultiPop.parse(arguments, _ENDS)
    blocked = Blocked(asked.keys, timeout_of(timeout))
    return await _pop_many(pairs, asked) or blocked
