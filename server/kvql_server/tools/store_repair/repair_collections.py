"""Make collections consistent again after a repair has discarded some of their pairs.

A collection is stored redundantly (``docs/internals/format/collections.md``). Its head can be computed from its
members, and each half of an expiry schedule or of a sorted set's member from the other half.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from msgspec.structs import replace

from kvql_server.collections import layout
from kvql_server.collections.base import count_in
from kvql_server.collections.checking import disagreements
from kvql_server.collections.heads import STREAM, Head
from kvql_server.collections.sorted_sets import score_pair
from kvql_server.engines.base import Delete, Put, Write, members_storage
from kvql_server.engines.hashtable.store import Store
from kvql_server.model.redis_texts import value_of
from kvql_server.model.validation import is_head
from kvql_server.tools.stored_catalog import with_prefix


class CollectionRepair:
    """The repair of one namespace. ``may_be_lost`` takes a storage and a key."""

    def __init__(self, store: Store, storage: str, may_be_lost: Callable[[str, str], bool], now: int) -> None:
        self._store = store
        self._heads = storage
        self._members = members_storage(storage)
        self._may_be_lost = may_be_lost
        self._now = now
        self._times: dict[str, Any] = {}
        """The expiry time of each collection that still has at least half of its schedule."""
        for name, entry in with_prefix(store, self._members, layout.SEPARATOR):
            is_by_key = name.startswith(layout.EXPIRY_BY_KEY)
            self._times[layout.collection_of(name)] = entry.value if is_by_key else layout.expiry_in(name)

    def writes(self) -> Iterator[Write]:
        """Yield the corrections. Collect all of them before you apply any."""
        store = self._store
        keys = {key for key, _ in disagreements(with_prefix(store, self._heads), with_prefix(store, self._members))}
        # to the check, a scheduled collection without a head looks like one that has expired
        keys.update(key for key in self._times if self._may_be_lost(self._heads, key))
        for key in sorted(keys):
            yield from self._repair(key)

    def _repair(self, key: str) -> Iterator[Write]:
        prefix = key + layout.SEPARATOR
        pairs = with_prefix(self._store, self._members, prefix)
        stored = {name.removeprefix(prefix): entry.value for name, entry in pairs}
        members = _with_both_halves(stored)
        entry = self._store.current(self._heads, key)
        expires_at = self._times.get(key)
        if expires_at is not None:
            yield Delete(self._members, layout.EXPIRY_BY_KEY + key)
            yield Delete(self._members, layout.expiry_key(expires_at, key))
        if entry is not None and is_head(entry.value):
            head = replace(Head.of(entry.value), size=0, bytes=0)
            expires_at = entry.expires_at
        elif entry is None and members and self._was_live(key):
            head = Head(layout.KINDS[min(members)[0]])
        else:
            yield from (Delete(self._members, prefix + place) for place in stored)
            return
        yield from (Delete(self._members, prefix + place) for place in stored if place not in members)
        for place, value in members.items():
            count_in(head, key, place, value)
            if place not in stored:
                yield Put(self._members, prefix + place, value)
        if head.kind == STREAM:
            head.added = max(head.added, head.size)
        elif not members:  # only a stream can be empty
            yield Delete(self._heads, key)
            return
        yield Put(self._heads, key, head.value, expires_at)
        if expires_at is not None:  # the sweeper needs both halves to have the same revision
            yield Put(self._members, layout.EXPIRY_BY_KEY + key, expires_at)
            yield Put(self._members, layout.expiry_key(expires_at, key), key)

    def _was_live(self, key: str) -> bool:
        """Return whether a head is certainly missing because of the damage, and not because it has expired."""
        if not self._may_be_lost(self._heads, key):
            return False
        if key in self._times:
            return bool(self._times[key] > self._now)
        return not self._may_be_lost(self._members, layout.EXPIRY_BY_KEY + key)


def _with_both_halves(stored: dict[str, Any]) -> dict[str, Any]:
    """Return a collection's pairs by place, such that each member of a sorted set has both of its pairs or neither."""
    members = dict(stored)
    for place, value in stored.items():
        if place[0] == layout.RANKED:
            members.setdefault(*score_pair(place, value))
        elif place[0] == layout.SCORE and value not in stored:
            if layout.CUT in value:  # the place holds only the start of a long member
                del members[place]
            else:
                members[value] = value_of(bytes.fromhex(value[layout.SCORE_END :]))
    return members
