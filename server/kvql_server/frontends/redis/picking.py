"""Pick members of sets, sorted sets and hashes: by a cursor and a pattern, or at random."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from itertools import chain
from typing import Any, Final, TypeVar

from kvql.values import INTEGER_MAX
from kvql_server.frontends.redis.arguments import signed_count_of
from kvql_server.frontends.redis.glob import matcher
from kvql_server.frontends.redis.pairs import Pairs
from kvql_server.frontends.redis.replies import SYNTAX, Refusal
from kvql_server.frontends.redis.values import integer_of

T = TypeVar("T")
Shown = tuple[bytes, ...]
"""A member, with its score or value if it has one."""
WHOLE_MAX: Final = 128
"""A scan returns a collection of this size at once, as Redis does."""
_COUNT_MAX: Final = 10_000
_CURSOR_SHIFT: Final = 16
"""The bits of a digest that a cursor leaves out. JavaScript and Lua cannot hold all 64 exactly."""
_MATCH_STEPS_MAX: Final = 1 << 23
"""The maximum product of the lengths of a pattern and a member. No other request runs while they are compared."""
_DRAWN: Final = 256


class Scan:
    """The options of SSCAN, ZSCAN or HSCAN."""

    def __init__(self, options: Sequence[bytes], *, is_hash: bool = False) -> None:
        self._pattern = b"*"
        self._count = 10
        self._has_values = True
        left = list(options)[::-1]
        while left:
            option = left.pop().upper()
            if option == b"MATCH" and left:
                self._pattern = left.pop()
            elif option == b"COUNT" and left and (count := integer_of(left.pop())) > 0:
                self._count = min(count, _COUNT_MAX)
            elif option == b"NOVALUES" and is_hash:
                self._has_values = False
            else:
                raise Refusal(SYNTAX)
        self._matches = matcher(self._pattern.decode("latin-1"))

    async def step(
        self,
        pairs: Pairs,
        scan: Callable[[int, int], AsyncIterator[tuple[int, list[T]]]],
        position: int,
        size: int,
        shown: Callable[[T], Shown],
    ) -> tuple[int, list[Shown]]:
        """Call the method ``scan`` of a collection with ``size`` members. Return the next cursor and the matches."""
        pages = scan(0, size) if size <= WHOLE_MAX else scan((position << _CURSOR_SHIFT) % 2**64, self._count)
        found: list[Shown] = []
        following = 0
        async for digest, page in pages:
            found += await self.keep(pairs, map(shown, page))
            following = digest >> _CURSOR_SHIFT
        return following, found

    async def keep(self, pairs: Pairs, members: Iterable[Shown]) -> list[Shown]:
        """Return and charge the parts of these members that belong in the reply."""
        found: list[Shown] = []
        for member in members:
            await pairs.call.work.turn()
            if len(member[0]) * len(self._pattern) > _MATCH_STEPS_MAX:
                raise Refusal(f"ERR the pattern of MATCH is too long for a member of {len(member[0]):,} bytes")
            if self._matches(member[0].decode("latin-1")):
                found.append(member if self._has_values else member[:1])
        pairs.count_reply(chain.from_iterable(found))
        return found


def scan_reply(position: int, members: Iterable[Shown]) -> list[Any]:
    return [b"%d" % position, list(chain.from_iterable(members))]


def random_count_of(options: Sequence[bytes], word: bytes) -> int:
    """Return the count of ZRANDMEMBER or HRANDFIELD, which ``word`` may follow."""
    count = signed_count_of(options[0])
    if [option.upper() for option in options[1:3]] not in ([], [word]):
        raise Refusal(SYNTAX)
    if len(options) > 1 and abs(count) > INTEGER_MAX // 2:
        raise Refusal("ERR value is out of range")
    return count


async def at_random(
    pairs: Pairs, sample: Callable[[int], Awaitable[list[T]]], count: int, bytes_of: Callable[[T], bytes]
) -> list[T]:
    """Return up to ``count`` different members. A negative count asks for exactly so many, with repetitions."""
    if count >= 0:
        found = await sample(count)
        pairs.count_reply(map(bytes_of, found))
        return found
    members = await sample(max(-count, WHOLE_MAX))
    found = []
    while members and len(found) < -count:
        await pairs.call.work.turn()
        drawn = random.choices(members, k=min(_DRAWN, -count - len(found)))
        pairs.count_reply(map(bytes_of, drawn))
        found += drawn
    return found
