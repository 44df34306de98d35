"""Sort the *ties* of a sorted set: long members that have the same score and the same prefix.

Such members are stored in the order of their digests, so a scan must see all of them before it can return the first.
For a large tie, only the members' locations are kept in memory, and the members are read again page by page.
"""

from __future__ import annotations

import sys
from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Callable
from typing import Final

from kvql_server.collections.layout import CUT, SPELT_BYTES
from kvql_server.collections.member_pairs import PAGE, MemberPairs, Placed
from kvql_server.engines.sizes import value_bytes
from kvql_server.model.redis_texts import bytes_of
from kvql_server.request.context import Call
from kvql_server.transaction.key_pages import PAGE_BYTES

_SHARE: Final = 8
"""A tie is sorted in memory if it fills at most this part of the user's memory."""


def _room_of(call: Call) -> int:
    account = call.lane.account
    return sys.maxsize if account is None else account.bytes_max // _SHARE


def _sort_key(member: bytes, pivot: bytes) -> tuple[int, bytes]:
    """Return a short key, made of the first difference from ``pivot``. Different keys sort as their members do."""
    view = memoryview(pivot)
    shared = bisect_left(range(len(pivot)), True, key=lambda at: not member.startswith(view[: at + 1]))
    distance = len(pivot) - shared
    return -distance if member < pivot else distance, member[shared : shared + SPELT_BYTES]


class SortedPages(AsyncIterator[list[Placed]]):
    """Like the scan that it reads, this is not a generator, so that a pop can leave it at no cost."""

    def __init__(
        self,
        pages: AsyncIterator[list[Placed]],
        pairs: MemberPairs,
        call: Call,
        charge: Callable[[list[Placed]], None],
        *,
        reverse: bool,
    ) -> None:
        self._pages = pages
        self._pairs = pairs
        self._call = call
        self._charge = charge
        self._reverse = reverse
        self._tied: list[Placed] = []
        """The members of the unfinished tie. Those beyond its room have None as their value."""
        self._tied_bytes = 0
        self._largest = 1
        self._waiting: deque[list[Placed]] = deque()
        """Sorted pages. Those of a large tie have no values."""

    async def __anext__(self) -> list[Placed]:
        while not self._waiting:
            page = await anext(self._pages, None)
            if page is None and not self._tied:
                raise StopAsyncIteration
            ready: list[Placed] = []
            for member in page or ():
                if self._tied and not member[0].startswith(self._tied[0][0].partition(CUT)[0] + CUT):
                    ready = await self._end_tie(ready)
                if CUT in member[0]:
                    self._keep(member)
                else:
                    ready.append(member)
            if page is None:
                ready = await self._end_tie(ready)
            if ready:
                self._waiting.append(ready)
        ready = self._waiting.popleft()
        return await self._read(ready) if ready[0][1] is None else ready

    def _keep(self, member: Placed) -> None:
        size = value_bytes(member[1])
        self._tied_bytes += size
        self._largest = max(self._largest, size)
        if self._tied and self._tied_bytes > _room_of(self._call):
            member = (member[0], None)
            self._charge([member])
        self._tied.append(member)

    async def _end_tie(self, ready: list[Placed]) -> list[Placed]:
        """Put the tie behind the members in ``ready``. Return the page for the members that follow."""
        tied = self._tied
        self._tied = []
        self._tied_bytes = 0
        if tied[-1][1] is not None:
            ready += sorted(tied, key=lambda member: bytes_of(member[1]), reverse=self._reverse)
            return ready
        if ready:
            self._waiting.append(ready)
        self._waiting += self._split(await self._sort_large(tied))
        return []

    async def _sort_large(self, tied: list[Placed]) -> list[Placed]:
        """Return the members in order, without values. Those with the same short key get a further pass."""
        found: list[Placed] = []
        unsorted = [tied]
        while unsorted:
            members = unsorted.pop()
            if len(members) == 1:
                found += members
                continue
            groups: dict[tuple[int, bytes], list[Placed]] = defaultdict(list)
            pivot = b""
            for page in self._split(members):
                for place, value in await self._read(page):
                    pivot = pivot or bytes_of(value)
                    groups[_sort_key(bytes_of(value), pivot)].append((place, None))
            unsorted += [groups[key] for key in sorted(groups, reverse=not self._reverse)]
        return found

    def _split(self, members: list[Placed]) -> list[list[Placed]]:
        count = min(PAGE, 1 + PAGE_BYTES // self._largest)
        return [members[at : at + count] for at in range(0, len(members), count)]

    async def _read(self, members: list[Placed]) -> list[Placed]:
        self._pairs.lengthen()
        await self._call.work.turn()
        places = [place for place, _ in members]
        return list(zip(places, await self._pairs.get(places), strict=True))
