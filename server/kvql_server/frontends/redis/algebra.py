"""Carry out the unions, intersections and differences of sets and sorted sets. A member of a set has the score 1."""

from __future__ import annotations

import heapq
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final

from kvql_server.collections.sets import Set
from kvql_server.collections.sorted_sets import Scored, SortedSet
from kvql_server.frontends.redis import sorted_sets
from kvql_server.frontends.redis.arguments import at_least, float_of
from kvql_server.frontends.redis.pairs import Pairs
from kvql_server.frontends.redis.replies import SYNTAX, Refusal, Unordered
from kvql_server.frontends.redis.values import integer_of, key_of

Scores = dict[bytes, float]
_NEGATIVE_LIMIT: Final = "ERR LIMIT can't be negative"
_SORTED_AT_ONCE: Final = 1_024


def _number(score: float) -> float:
    """Turn NaN into 0, as Redis does for the sums and products of infinite scores."""
    return 0.0 if math.isnan(score) else score


_AGGREGATES: Final[dict[bytes, Callable[[float, float], float]]] = {
    b"SUM": lambda one, other: _number(one + other),
    b"MIN": min,
    b"MAX": max,
}


@dataclass
class _Operand:
    members: Set | SortedSet
    weight: float = 1.0

    async def pages(self) -> AsyncIterator[Scores]:
        if isinstance(self.members, Set):
            async for names in self.members.members():
                yield dict.fromkeys(names, self.weight)
        else:
            async for page in self.members.ranked():
                yield {member: _number(score * self.weight) for member, score in page}

    async def among(self, wanted: Sequence[bytes]) -> Scores:
        """Return the weighted scores of those of the members that exist."""
        if isinstance(self.members, Set):
            found = await self.members.has(wanted)
            return {member: self.weight for member, has in zip(wanted, found, strict=True) if has}
        scores = await self.members.scores(wanted)
        return {member: score * self.weight for member, score in zip(wanted, scores, strict=True) if score is not None}


class Operands:
    """The collections and the options of one command."""

    def __init__(self, pairs: Pairs) -> None:
        self._pairs = pairs
        self._operands: list[_Operand] = []
        self._aggregate = _AGGREGATES[b"SUM"]
        self.with_scores = False
        self.limit = 0

    async def open(self, keys: Sequence[bytes], *, only_sets: bool) -> None:
        for key in keys:
            await self._pairs.call.work.turn()
            members = None if only_sets else await self._pairs.open_if(SortedSet, key)
            self._operands.append(_Operand(members or await self._pairs.open(Set, key)))

    def read_options(self, options: Sequence[bytes], allowed: set[bytes]) -> None:
        left = list(options)[::-1]
        while left:
            option = left.pop().upper()
            if option not in allowed:
                raise Refusal(SYNTAX)
            if option == b"WEIGHTS" and len(left) >= len(self._operands):
                for operand in self._operands:
                    operand.weight = float_of(left.pop(), "ERR weight value is not a float")
            elif option == b"AGGREGATE" and left and left[-1].upper() in _AGGREGATES:
                self._aggregate = _AGGREGATES[left.pop().upper()]
            elif option == b"LIMIT" and left:
                self.limit = at_least(0, left.pop(), _NEGATIVE_LIMIT)
            elif option == b"WITHSCORES":
                self.with_scores = True
            else:
                raise Refusal(SYNTAX)

    def _by_size(self) -> list[_Operand]:
        """Return the smallest first. Redis adds scores in this order, which decides how a sum is rounded."""
        return sorted(self._operands, key=lambda operand: operand.members.size)

    async def union(self) -> Scores:
        found: Scores = {}
        for operand in self._by_size():
            await self._pairs.call.work.turn()
            async for page in operand.pages():
                self._pairs.count_reply([member for member in page if member not in found])
                for member, score in page.items():
                    found[member] = self._aggregate(found[member], score) if member in found else score
        return found

    async def intersection(self) -> Scores:
        smallest, *others = self._by_size()
        found: Scores = {}
        async for page in smallest.pages():
            common = page
            for other in others:
                await self._pairs.call.work.turn()
                scores = await other.among(list(common))
                common = {member: self._aggregate(common[member], score) for member, score in scores.items()}
            self._pairs.count_reply(common)
            found |= common
            if 0 < self.limit <= len(found):
                return dict(islice(found.items(), self.limit))
        return found

    async def difference(self) -> Scores:
        first, *others = self._operands
        found: Scores = {}
        async for page in first.pages():
            for other in others:
                await self._pairs.call.work.turn()
                for member in await other.among(list(page)):
                    del page[member]
            self._pairs.count_reply(page)
            found |= page
        return found


Operation = Callable[[Operands], Awaitable[Scores]]


# ── sets ──────────────────────────────────────────────────────────────────────────────────────────────────────────────


async def of_sets(operation: Operation, pairs: Pairs, *keys: bytes) -> Unordered:
    operands = Operands(pairs)
    await operands.open(keys, only_sets=True)
    return Unordered(await operation(operands))


async def store_set(operation: Operation, pairs: Pairs, target: bytes, *keys: bytes) -> int:
    found = await of_sets(operation, pairs, *keys)
    await pairs.delete((key_of(target),))
    return await (await pairs.open(Set, target, writes=True)).add(found)


async def sintercard(pairs: Pairs, number: bytes, *arguments: bytes) -> int:
    count = at_least(1, number, "ERR numkeys should be greater than 0")
    if count > len(arguments):
        raise Refusal("ERR Number of keys can't be greater than number of args")
    operands = Operands(pairs)
    operands.read_options(arguments[count:], {b"LIMIT"})
    await operands.open(arguments[:count], only_sets=True)
    return len(await operands.intersection())


# ── sorted sets ───────────────────────────────────────────────────────────────────────────────────────────────────────


async def _opened(command: str, pairs: Pairs, arguments: Sequence[bytes], allowed: set[bytes]) -> Operands:
    count = integer_of(arguments[0])
    if count < 1:
        raise Refusal(f"ERR at least 1 input key is needed for '{command}' command")
    if count >= len(arguments):
        raise Refusal(SYNTAX)
    operands = Operands(pairs)
    await operands.open(arguments[1 : count + 1], only_sets=False)
    operands.read_options(arguments[count + 1 :], allowed)
    return operands


def _options_of(operation: Operation) -> set[bytes]:
    return set() if operation is Operands.difference else {b"WEIGHTS", b"AGGREGATE"}


async def _ranked(pairs: Pairs, scores: Scores) -> list[Scored]:
    """Sort in pieces, so that other requests can run."""
    pieces = pairs.call.work.pieces(list(scores.items()), _SORTED_AT_ONCE)
    merged = heapq.merge(*[sorted(piece, key=sorted_sets.BY_SCORE) async for piece in pieces], key=sorted_sets.BY_SCORE)
    found: list[Scored] = []
    while len(found) < len(scores):
        await pairs.call.work.turn()
        found += islice(merged, _SORTED_AT_ONCE)
    return found


async def of_sorted(command: str, operation: Operation, pairs: Pairs, *arguments: bytes) -> list[Any]:
    operands = await _opened(command, pairs, arguments, {b"WITHSCORES", *_options_of(operation)})
    found = await _ranked(pairs, await operation(operands))
    return await sorted_sets.shown(pairs, found, with_scores=operands.with_scores)


async def store_sorted(command: str, operation: Operation, pairs: Pairs, target: bytes, *arguments: bytes) -> int:
    operands = await _opened(command, pairs, arguments, _options_of(operation))
    return await sorted_sets.store(pairs, target, await operation(operands))


async def zintercard(pairs: Pairs, *arguments: bytes) -> int:
    operands = await _opened("zintercard", pairs, arguments, {b"LIMIT"})
    return len(await operands.intersection())
