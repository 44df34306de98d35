"""Read only those pairs of a namespace whose keys can satisfy the condition of a statement."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Protocol

from kvql_server.engines.base import Entry, Order, Page, Snapshot
from kvql_server.model.permitted_key_ranges import Range, Reach
from kvql_server.sql.expressions.access_path import Path


class Pairs(Protocol):
    """The methods with which a query reads key-value pairs. Transactions have them, and so do snapshots (the pairs at
    one revision) and earlier states of a namespace."""

    async def get_many(self, namespace: str, keys: Sequence[str]) -> list[Entry | None]: ...

    def scan(
        self, namespace: str, start: str = "", end: str | None = None, order: Order = "key"
    ) -> AsyncIterator[Page]: ...


async def read(pairs: Pairs, namespace: str, path: Path, order: Order = "key") -> AsyncIterator[Page]:
    """Yield the pairs that a statement must read. ``path`` contains their keys, either as single keys or as a range of
    keys."""
    if path.keys is None:
        async for page in pairs.scan(namespace, path.start, path.end, order):
            yield page
        return
    keys = sorted(path.keys, reverse=order == "reverse")
    for at in range(0, len(keys), 4096):
        some = keys[at : at + 4096]
        entries = await pairs.get_many(namespace, some)
        yield Page.of((key, entry) for key, entry in zip(some, entries, strict=True) if entry is not None)


class Visible:
    """The pairs of a snapshot that a user may read. A snapshot itself contains all pairs."""

    def __init__(self, snapshot: Snapshot, reach: Reach | None) -> None:
        self._snapshot = snapshot
        self._keys = None if reach is None else reach.reads
        self.revision = snapshot.revision

    async def get_many(self, storage: str, keys: Sequence[str]) -> list[Entry | None]:
        found = await self._snapshot.get_many(storage, keys)
        if self._keys is None:
            return found
        return [entry if key in self._keys else None for key, entry in zip(keys, found, strict=True)]

    async def scan(
        self, storage: str, start: str = "", end: str | None = None, order: Order = "key"
    ) -> AsyncIterator[Page]:
        ranges: tuple[Range, ...] = ((start, end),)
        if self._keys is not None:
            ranges = tuple(self._keys.within(start, end))
            # the other orders, ``any`` and ``entries``, are possible only if the whole namespace is read
            order = "reverse" if order == "reverse" else "key"
        for first, last in ranges[::-1] if order == "reverse" else ranges:
            async for page in self._snapshot.scan(storage, first, last, order):
                yield page
