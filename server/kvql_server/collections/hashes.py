"""Hashes that are too large for one document. The place of a field is its digest."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from typing import Any, Final

from kvql.values import VALUE_BYTES_MAX
from kvql_server.catalog.records import Namespace
from kvql_server.collections.base import Collection, may_have_collections
from kvql_server.collections.heads import HASH
from kvql_server.collections.layout import (
    FIELD,
    FIRST_KEY,
    SEPARATOR,
    Member,
    collection_of,
    digest,
    key_range,
    pack,
    unpack,
)
from kvql_server.collections.member_pairs import Placed
from kvql_server.engines.base import Pause, Snapshot, members_storage
from kvql_server.model.redis_texts import bytes_of

MAX_HASH_BYTES: Final = "max_hash_bytes"


def document_bytes_max(record: Namespace | None) -> int | None:
    """Return the size above which a hash becomes a collection, or None if it must stay a document."""
    if record is None:
        return VALUE_BYTES_MAX
    if record.indexes or not may_have_collections(record):
        return None
    return min(VALUE_BYTES_MAX, int(record.options.get(MAX_HASH_BYTES, VALUE_BYTES_MAX)))


async def may_exist(snapshot: Snapshot, storage: str, looks: int, pause: Pause) -> bool:
    """Return False if a namespace certainly has no large hash. Read the start of each collection, in at most so many
    pages."""
    start = FIRST_KEY
    while True:
        async for page in snapshot.scan(members_storage(storage), start):
            looks -= 1
            if looks < 0 or any(SEPARATOR + FIELD in key for key in page.keys):
                return True
            await pause()
            if len(page):
                _, start = key_range(collection_of(page.keys[-1]))
                break
        else:
            return False


def _places(fields: Iterable[bytes]) -> list[str]:
    return [FIELD + digest(field) for field in fields]


def _items(page: Iterable[Placed]) -> list[tuple[bytes, bytes]]:
    unpacked = [unpack(value) for _, value in page]
    return [(field, value) for field, value in unpacked]


class Hash(Collection):
    """To convert a document: delete its pair, open the key, ``set`` the fields, and call ``expire_at``."""

    kind = HASH

    async def get(self, fields: Sequence[bytes]) -> list[bytes | None]:
        values = await self._get(_places(fields), is_reply=True)
        return [None if value is None else unpack(value)[1] for value in values]

    async def items(self) -> AsyncIterator[list[tuple[bytes, bytes]]]:
        """Yield all fields with their values, in pages."""
        async for page in self.pages():
            yield _items(page)

    async def scan(self, cursor: int, count: int) -> AsyncIterator[tuple[int, list[tuple[bytes, bytes]]]]:
        """Yield some members in pages, the last one with the next cursor. The first and the last cursor are 0."""
        async for following, page in self._by_digest(FIELD, cursor, count):
            yield following, _items(page)

    async def sample(self, count: int) -> list[tuple[bytes, bytes]]:
        """Return up to ``count`` different fields at random, with their values."""
        return _items(await self._sample(FIELD, count))

    async def set(self, values: Mapping[bytes, bytes], facts: str = "") -> int:
        """Write fields, and return how many were new. An increment passes ``write_metadata.ADDED``."""
        size = self.size
        async for fields in self.call.work.pieces(list(values)):
            await self.begin([*fields, *[values[field] for field in fields]])
            await self._pairs.make_room()
            places = _places(fields)
            for place, field, old in zip(places, fields, await self._get(places), strict=True):
                value = pack([field, values[field]])
                if old is None:
                    self._add(place, value, facts)
                else:
                    self._replace(place, old, value, facts)
        if values:
            await self.save()
        return self.size - size

    async def remove(self, fields: Sequence[bytes]) -> int:
        """Remove fields, and return how many were there."""
        places = _places(dict.fromkeys(fields))
        found = [(place, old) for place, old in zip(places, await self._get(places), strict=True) if old is not None]
        await self.remove_placed(found)
        return len(found)

    async def change_member(self, member: Member, value: Any, facts: str = "") -> None:
        await self.set({bytes_of(member.member): bytes_of(value)}, facts)
