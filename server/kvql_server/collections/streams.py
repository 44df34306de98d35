"""Streams. The place of an entry is its id. The head remembers the last id, so a stream exists without entries."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

from kvql import errors
from kvql_server.collections import layout
from kvql_server.collections.base import Collection
from kvql_server.collections.heads import STREAM, StreamId
from kvql_server.collections.layout import AFTER, Member

LAST_ID: Final[StreamId] = (2**64 - 1, 2**64 - 1)


class Stream(Collection):
    """``drop`` trims a stream. To set the figures of its ``head``, call ``begin`` before and ``save`` afterwards."""

    kind = STREAM

    async def entries(
        self, first: StreamId = (0, 0), last: StreamId = LAST_ID, *, reverse: bool = False
    ) -> AsyncIterator[list[tuple[StreamId, list[bytes]]]]:
        """Yield the entries from ``first`` to ``last``, both included. Each has its fields and values in turn."""
        async for page in self.pages(layout.entry_place(first), layout.entry_place(last) + AFTER, reverse=reverse):
            yield [(layout.id_at(place), layout.unpack(value)) for place, value in page]

    async def add(self, id: StreamId, fields: Sequence[bytes]) -> None:
        if id <= self.head.last_id:
            raise errors.error(
                errors.INVALID, "the ID of a new entry must be greater than all previous IDs in the stream"
            )
        value = layout.pack(fields)
        await self.begin((value,))
        self._add(layout.entry_place(id), value)
        self.head.added += 1
        await self.save()

    async def remove(self, ids: Sequence[StreamId]) -> int:
        """Remove entries, and return how many were there."""
        places = [layout.entry_place(id) for id in sorted(set(ids))]
        found = [(place, old) for place, old in zip(places, await self._get(places), strict=True) if old is not None]
        if found:
            self.head.deleted_id = max(self.head.deleted_id, layout.id_at(found[-1][0]))
        if len(found) < len(places):
            self.note_skipped()
        await self.remove_placed(found)
        return len(found)

    async def remove_members(self, members: Sequence[Member]) -> None:
        await self.remove([layout.id_at(member.place) for member in members])

    async def change_member(self, member: Member, value: Any, facts: str = "") -> None:
        """``value`` has the bytes of the fields and values in turn."""
        packed = layout.pack(value)
        await self.begin((packed,))
        [old] = await self._get((member.place,))
        self._replace(member.place, old, packed, facts)
        await self.save()
