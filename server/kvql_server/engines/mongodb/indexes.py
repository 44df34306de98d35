"""Keep indexes as pairs of hidden storages, which change in the same commit as the pairs that they index.

The key of an entry is the term, ``END``, and the key of the pair; its value is the key of the pair. A unique index
leaves the key out, unless a field is NULL. So two pairs with the same term write the same place, and conflict.

Only the server that creates an index knows of it until the catalog has it. This server fills it from a snapshot, and
then adds what has changed since. The last of these steps is in the commit that changes the catalog.
If a column is renamed, its indexes keep their ids, and so their entries.

A new unique index is filled from committed pairs, so a DELETE of duplicates must be committed first. ``pg_table_size``
includes the size of a table's indexes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Hashable, Iterator, Mapping, Sequence
from hashlib import blake2b
from typing import Any, TypeAlias

from kvql_server.engines import base
from kvql_server.engines.base import Duplicate, WholeEntry
from kvql_server.engines.index_entries import END, Definition, Index, Search, entries_of_pair, escaped, is_null
from kvql_server.engines.indexes import Indexes
from kvql_server.engines.mongodb.database import Choice
from kvql_server.engines.mongodb.reading import Reader
from kvql_server.engines.mongodb.records import HIDDEN, State, span_of

Move: TypeAlias = tuple[str, Any, Any]
"""A key with its old and its new pair. Each is None, or has ``value`` and ``expires_at``."""
_BATCH, _ROUNDS_MAX = 1000, 8


class Stored(Index):
    """An index. It has no entries in memory."""

    __slots__ = ("filled", "storage")

    def __init__(self, namespace: str, definition: Definition, revision: int = 0) -> None:
        super().__init__(namespace, definition.former or definition, revision)
        self.storage = (
            namespace + HIDDEN + blake2b(f"{definition.title} {definition.id}".encode(), digest_size=6).hexdigest()
        )
        self.is_kept = True
        self.filled = revision
        """While it is being created: the revision whose pairs it shows, or 0 if it has taken over its entries."""

    def place(self, key: str, value: Any) -> str | None:
        """Return the place of a pair's only entry, or None if the index does not contain the pair."""
        term = self.term(key, value)
        if term is None:
            return None
        return f"{self.storage}\0{escaped(term + END + (key if not self.unique or is_null(term) else ''))}"

    def places(self, key: str, pair: Any) -> list[str]:
        """Return the places of all entries of a pair, which is a stored entry, a write or None."""
        if pair is None:
            return []
        value = pair.value
        if self.conversion is not None and type(pair) is WholeEntry:
            value = self.conversion.value(value, pair.revision)
        if not self.definition.has_several:
            place = self.place(key, value)
            return [] if place is None else [place]
        return [f"{self.storage}\0{escaped(entry)}" for entry in entries_of_pair(self.term(key, value), key)]

    def keys(self, term: str) -> list[str]:
        """Return the key of a duplicate, which ``twice`` contains in place of its term."""
        return [term]


class StoredIndexes(Indexes):
    def __init__(self, reader: Reader, move: Callable[[Stored, Sequence[Move]], Awaitable[Duplicate | None]]) -> None:
        """``move`` commits changes of entries."""
        super().__init__(self)  # type: ignore[arg-type]  # only ``revision`` is used
        self._reader, self._move = reader, move
        self.declared: dict[str, dict[Hashable, Stored]] = {}
        self.building: dict[Hashable, Stored] = {}

    @property
    def revision(self) -> int:
        return self._reader.window.head.last

    def declare(self, namespace: str, definitions: Collection[Definition]) -> None:
        self.enforced -= sum([index.unique for index in self.declared.pop(namespace, {}).values()])
        if definitions:
            self.declared[namespace] = {one.name: Stored(namespace, one) for one in definitions}
            self.enforced += sum([one.unique for one in definitions])

    def named(self, namespace: str) -> Mapping[Hashable, Index]:
        return self.declared.get(namespace, {})

    def has_unique(self, namespace: str) -> bool:
        return any(index.unique for index in self.declared.get(namespace, {}).values())

    def count(self, namespace: str, search: Search) -> int | None:
        """Return 0 for any search in an index. ``PeerSnapshot.estimate`` asks MongoDB."""
        return 0 if search.name in self.declared.get(namespace, ()) else None

    def complete(self, namespace: str, name: Hashable) -> Iterator[None]:
        return iter(())

    def release(self, index: Index) -> None:
        """Forget an index that was being created. If the catalog does not have it, the upkeep removes its entries."""
        self.building.pop(index.name, None)

    async def build(self, namespace: str, definition: Definition, pause: base.Pause) -> Stored:
        reader, cut = self._reader, len(namespace) + 1
        index = Stored(namespace, definition, self.revision)
        if any(one.storage == index.storage for one in self.declared.get(namespace, {}).values()):
            index.filled = 0
            self.building[index.name] = index
            return index
        since = reader.window.cleared(namespace, index.filled)
        async for _, states in reader.pages(span_of(namespace), Choice(since, index.filled), limit=_BATCH):
            await self._commit(index, [(place[cut:], None, _pair(one, since)) for place, one in states.items()], pause)
            if index.duplicates:
                return index
        for _ in range(_ROUNDS_MAX):
            moves = await self.moves(index, until := self.revision)
            if moves is None or len(moves) < _BATCH:
                break
            # remove all old entries first, because two pairs may have exchanged their terms
            await self._commit(index, [(key, old, None) for key, old, _ in moves], pause)
            await self._commit(index, [(key, None, new) for key, _, new in moves], pause)
            index.filled = until
        self.building[index.name] = index
        return index

    async def _commit(self, index: Stored, moves: Sequence[Move], pause: base.Pause) -> None:
        for at in range(0, len(moves), _BATCH):
            await pause()
            if not index.duplicates and (duplicate := await self._move(index, moves[at : at + _BATCH])):
                index.duplicates, index.twice = 1, duplicate.other

    async def moves(self, index: Stored, until: int) -> list[Move] | None:
        """Return the changes that a new index lacks at a revision, or None if one of its storages was emptied or
        purged."""
        reader, window, namespace = self._reader, self._reader.window, index.namespace
        since, cut = window.cleared(namespace, until), len(namespace) + 1
        if max(since, window.purged(namespace)) > index.filled or window.cleared(index.storage, until):
            return None
        places = {place async for some in reader.changes(span_of(namespace), index.filled, until) for place in some}
        old, new = await reader.states(places, index.filled), await reader.states(places, until)
        return [(place[cut:], _pair(old[place], since), _pair(new[place], since)) for place in places]


def _pair(state: State | None, since: int) -> WholeEntry | None:
    return state if type(state) is WholeEntry and state.revision >= since else None
