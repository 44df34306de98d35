"""Wrap a snapshot so that its rows have the columns of its revision, whichever layout they were stored in."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, cast

from kvql_server.engines.base import Entry, Order, Page, Pause, Snapshot
from kvql_server.engines.row_layouts import Conversion

if TYPE_CHECKING:
    from kvql_server.engines.column_cache.frame import Frame, View
    from kvql_server.engines.peers import Grouping, PeerSnapshot, Test

_PAGE_ROWS: Final = 256
"""The number of rows that are converted without a pause. This takes about half a millisecond."""


class _Converted:
    """Converts the rows that a snapshot returns. All other methods, such as ``history`` and ``direct``, are those of
    the snapshot itself, and return rows as they are stored."""

    __slots__ = ("conversions", "stored")

    def __init__(self, stored: Snapshot, conversions: Mapping[str, Conversion]) -> None:
        self.stored = stored
        self.conversions = conversions

    def __getattr__(self, name: str) -> Any:
        return getattr(self.stored, name)

    async def get(self, storage: str, key: str) -> Entry | None:
        entry = await self.stored.get(storage, key)
        conversion = self.conversions.get(storage)
        return entry if conversion is None else conversion.entry(entry)

    async def get_many(self, storage: str, keys: Sequence[str]) -> list[Entry | None]:
        entries = await self.stored.get_many(storage, keys)
        conversion = self.conversions.get(storage)
        return entries if conversion is None else list(map(conversion.entry, entries))

    def scan(self, storage: str, start: str = "", end: str | None = None, order: Order = "key") -> AsyncIterator[Page]:
        pages = self.stored.scan(storage, start, end, order)
        conversion = self.conversions.get(storage)
        return pages if conversion is None else converted_pages(pages, conversion.entry)

    def matching(
        self, storage: str, start: str, end: str | None, order: Order, tests: Sequence[Test], by: Grouping | None
    ) -> AsyncIterator[Page]:
        conversion = self.conversions.get(storage)
        pages = cast("PeerSnapshot", self.stored).matching(storage, start, end, order, tests, by, conversion)
        return pages if conversion is None else converted_pages(pages, conversion.entry)

    async def view(self, frame: Frame, others: Mapping[str, Any], pause: Pause) -> View | None:
        view = await self.stored.view(frame, others, pause)
        if view is not None:
            view.conversion = self.conversions.get(frame.table.name)
        return view


async def converted_pages(pages: AsyncIterator[Page], convert: Callable[[Any], Any]) -> AsyncIterator[Page]:
    """Convert each entry. The pages become smaller, so that other requests can run between them."""
    async for page in pages:
        for at in range(0, len(page) or 1, _PAGE_ROWS):
            part = slice(at, at + _PAGE_ROWS)
            yield Page(page.keys[part], list(map(convert, page.entries[part])))


def conversions_of(snapshot: object) -> Mapping[str, Conversion]:
    """Return the conversions of a snapshot, by storage."""
    return snapshot.conversions if isinstance(snapshot, _Converted) else {}


def as_stored(snapshot: Snapshot) -> Snapshot:
    return cast(_Converted, snapshot).stored if conversions_of(snapshot) else snapshot


def converted(snapshot: Snapshot, storage: str, conversion: Conversion | None) -> Snapshot:
    """Return the same snapshot with another conversion for one storage. Close only one of the two."""
    known = conversions_of(snapshot)
    if known.get(storage) == conversion:
        return snapshot
    stored = as_stored(snapshot)
    conversions = {name: one for name, one in {**known, storage: conversion}.items() if one is not None}
    return cast(Snapshot, _Converted(stored, conversions)) if conversions else stored


def as_it_was(snapshot: Snapshot, storage: str, newest: Conversion | None) -> Snapshot:
    """Let an engine's snapshot show a table with the columns of its own revision."""
    return converted(snapshot, storage, newest and newest.until(snapshot.revision))
