"""Guard only the part of a range that a query with LIMIT has read, so that later rows may change."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Final

from kvql_server.engines.base import Entry, Order, Page

if TYPE_CHECKING:
    from kvql_server.transaction import Transaction

_GROWTH: Final = 4


class PartialScan:
    """Hands out pairs in growing pieces, and guards each before that. The first one has ``size`` pairs."""

    def __init__(
        self, transaction: Transaction, namespace: str, start: str, end: str | None, order: Order, size: int
    ) -> None:
        self._transaction = transaction
        self._namespace = namespace
        self._start = start
        self._end = end
        self._is_reverse = order == "reverse"
        self._size = max(1, size)
        transaction.guards.partly_read.add(transaction.storage(namespace))

    def _guard_up_to(self, last: str) -> None:
        self._size = min(self._size * _GROWTH, 2**30)
        if self._is_reverse:
            self._transaction.guard(self._namespace, last, self._end)
        else:
            self._transaction.guard(self._namespace, self._start, last + "\0")

    async def pages(self, pages: AsyncIterator[Page]) -> AsyncIterator[Page]:
        async for page in pages:
            while len(page) > self._size:
                size = self._size
                self._guard_up_to(page.keys[size - 1])
                yield Page(page.keys[:size], page.entries[:size])
                page = Page(page.keys[size:], page.entries[size:])
            if len(page):
                self._guard_up_to(page.keys[-1])
            yield page
        self._transaction.guard(self._namespace, self._start, self._end)

    def pairs(self, pairs: Iterable[tuple[str, Entry]]) -> Iterator[tuple[str, Entry]]:
        rest = iter(pairs)
        while len(piece := list(islice(rest, self._size))) == self._size:
            self._guard_up_to(piece[-1][0])
            yield from piece
        self._transaction.guard(self._namespace, self._start, self._end)
        yield from piece
