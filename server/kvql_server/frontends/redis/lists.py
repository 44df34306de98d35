"""Carry out the commands for lists. They check their arguments and keys in the order of Redis."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

from kvql_server.collections.lists import List
from kvql_server.collections.member_pairs import Placed
from kvql_server.frontends.redis.arguments import (
    MultiPop,
    at_least,
    count_of,
    indexes,
    is_first_word,
    signed_count_of,
    timeout_of,
    wrong_count,
)
from kvql_server.frontends.redis.pairs import Pairs
from kvql_server.frontends.redis.replies import NO_ARRAY, OK, SYNTAX, Blocked, Refusal
from kvql_server.frontends.redis.values import bytes_of, integer_of, value_of

_ENDS: Final = (b"LEFT", b"RIGHT")
_RANK_ZERO: Final = (
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from"
    " the end of the list"
)


async def _shown(pairs: Pairs, items: list[Placed]) -> list[bytes]:
    out: list[bytes] = []
    async for piece in pairs.call.work.pieces(items):
        shown = [bytes_of(value) for _, value in piece]
        pairs.count_reply(shown)
        out += shown
    return out


async def _at(items: List, index: int) -> Placed | None:
    if not -items.size <= index < items.size:
        return None
    index %= items.size
    return (await items.between(index, index + 1))[0]


async def _matches(items: List, wanted: bytes, *, reverse: bool, most: int = 0) -> AsyncIterator[tuple[int, Placed]]:
    """Yield the items that equal ``wanted``, with their indexes. Compare ``most`` items, or all if it is 0."""
    compared = 0
    async for page in items.pages(reverse=reverse):
        for item in page:
            if bytes_of(item[1]) == wanted:
                yield (items.size - 1 - compared if reverse else compared), item
            compared += 1
            if compared == most:
                return


# ── reading ───────────────────────────────────────────────────────────────────────────────────────────────────────────


async def llen(pairs: Pairs, key: bytes) -> int:
    return (await pairs.open(List, key)).size


async def lindex(pairs: Pairs, key: bytes, index: bytes) -> bytes | None:
    items = await pairs.open(List, key)
    item = await _at(items, integer_of(index)) if items.exists else None
    return None if item is None else bytes_of(item[1])


async def lrange(pairs: Pairs, key: bytes, first: bytes, last: bytes) -> list[bytes]:
    bounds = integer_of(first), integer_of(last)
    items = await pairs.open(List, key)
    wanted = indexes(*bounds, items.size)
    return await _shown(pairs, await items.between(wanted.start, wanted.stop))


async def lpos(pairs: Pairs, key: bytes, wanted: bytes, *options: bytes) -> Any:
    rank = 1
    count: int | None = None
    most = 0
    left = list(options)[::-1]
    while left:
        option = left.pop().upper()
        if option == b"RANK" and left:
            rank = signed_count_of(left.pop())
            if not rank:
                raise Refusal(_RANK_ZERO)
        elif option == b"COUNT" and left:
            count = at_least(0, left.pop(), "ERR COUNT can't be negative")
        elif option == b"MAXLEN" and left:
            most = at_least(0, left.pop(), "ERR MAXLEN can't be negative")
        else:
            raise Refusal(SYNTAX)
    skipped = abs(rank) - 1
    found: list[int] = []
    async for index, _ in _matches(await pairs.open(List, key), wanted, reverse=rank < 0, most=most):
        if skipped:
            skipped -= 1
            continue
        if count is None:
            return index
        pairs.count_reply((b"",))
        found.append(index)
        if len(found) == count:
            break
    return None if count is None else found


# ── changing ──────────────────────────────────────────────────────────────────────────────────────────────────────────


async def push(pairs: Pairs, key: bytes, *values: bytes, left: bool, creates: bool = True) -> int:
    items = await pairs.open(List, key, writes=True)
    if items.exists or creates:
        async for piece in pairs.call.work.pieces(list(values)):
            await items.push(list(map(value_of, piece)), left=left)
    return items.size


async def lset(pairs: Pairs, key: bytes, index: bytes, value: bytes) -> Any:
    items = await pairs.open(List, key, writes=True)
    if not items.exists:
        raise Refusal("ERR no such key")
    item = await _at(items, integer_of(index))
    if item is None:
        raise Refusal("ERR index out of range")
    await items.set(item[0], value_of(value))
    return OK


async def linsert(pairs: Pairs, key: bytes, side: bytes, pivot: bytes, value: bytes) -> int:
    before = is_first_word(side, (b"BEFORE", b"AFTER"))
    items = await pairs.open(List, key, writes=True)
    async for _, (place, _) in _matches(items, pivot, reverse=False):
        return await items.insert(place, value_of(value), before=before)
    return -1 if items.exists else 0


async def lrem(pairs: Pairs, key: bytes, number: bytes, wanted: bytes) -> int:
    count = integer_of(number)
    items = await pairs.open(List, key, writes=True)
    found: list[Placed] = []
    async for _, item in _matches(items, wanted, reverse=count < 0):
        pairs.count_reply((wanted,))
        found.append(item)
        if len(found) == abs(count):
            break
    await items.remove_placed(found)
    return len(found)


async def ltrim(pairs: Pairs, key: bytes, first: bytes, last: bytes) -> Any:
    bounds = integer_of(first), integer_of(last)
    items = await pairs.open(List, key, writes=True)
    kept = indexes(*bounds, items.size)
    await items.trim(kept.start, kept.stop)
    return OK


# ── taking ────────────────────────────────────────────────────────────────────────────────────────────────────────────


async def pop(pairs: Pairs, key: bytes, *options: bytes, left: bool) -> Any:
    if len(options) > 1:
        raise wrong_count("lpop" if left else "rpop")
    count = count_of(options[0]) if options else 1
    items = await pairs.open(List, key, writes=True)
    if not items.exists:
        return NO_ARRAY if options else None
    taken = await items.take(count, reverse=not left)
    return await _shown(pairs, taken) if options else bytes_of(taken[0][1])


async def blocking_pop(pairs: Pairs, *arguments: bytes, left: bool) -> Any:
    timeout_s = timeout_of(arguments[-1])
    found = await pairs.first_filled(List, arguments[:-1])
    if found is None:
        return Blocked(arguments[:-1], timeout_s)
    key, items = found
    [value] = await items.pop(left=left)
    shown = bytes_of(value)
    pairs.count_reply((shown,))
    return key, shown


async def _pop_many(pairs: Pairs, asked: MultiPop) -> Sequence[Any] | None:
    found = await pairs.first_filled(List, asked.keys)
    if found is None:
        return None
    key, items = found
    return [key, await _shown(pairs, await items.take(asked.most, reverse=not asked.from_start))]


async def lmpop(pairs: Pairs, *arguments: bytes) -> Any:
    return await _pop_many(pairs, MultiPop.parse(arguments, _ENDS)) or NO_ARRAY


async def blmpop(pairs: Pairs, timeout: bytes, *arguments: bytes) -> Any:
    asked = MultiPop.parse(arguments, _ENDS)
    blocked = Blocked(asked.keys, timeout_of(timeout))
    return await _pop_many(pairs, asked) or blocked


async def _move(pairs: Pairs, source: bytes, target: bytes, from_left: bool, to_left: bool) -> bytes | None:
    found = await pairs.first_filled(List, (source,))
    if found is None:
        return None
    items = found[1]
    if source == target and items.size == 1:  # a pop would delete the list, and with it the time to live
        await items.save()
        return bytes_of((await items.between(0, 1))[0][1])
    others = items if source == target else await pairs.open(List, target, writes=True)
    values = await items.pop(left=from_left)
    await others.push(values, left=to_left)
    return bytes_of(values[0])


async def lmove(pairs: Pairs, source: bytes, target: bytes, start: bytes = b"RIGHT", end: bytes = b"LEFT") -> Any:
    """Carry out LMOVE, or without the two ends RPOPLPUSH."""
    return await _move(pairs, source, target, is_first_word(start, _ENDS), is_first_word(end, _ENDS))


async def blmove(pairs: Pairs, source: bytes, target: bytes, start: bytes, end: bytes, timeout: bytes) -> Any:
    ends = is_first_word(start, _ENDS), is_first_word(end, _ENDS)
    blocked = Blocked((source,), timeout_of(timeout), otherwise=None)
    moved = await _move(pairs, source, target, *ends)
    return blocked if moved is None else moved


async def brpoplpush(pairs: Pairs, source: bytes, target: bytes, timeout: bytes) -> Any:
    return await blmove(pairs, source, target, b"RIGHT", b"LEFT", timeout)
