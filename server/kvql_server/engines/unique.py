"""Find the writes of a transaction that a unique index forbids.

Stored pairs can share a term, if the meaning of an indexed expression was corrected after they were written. They may
keep it, but no further pair may get it. Only RESTORE can give it back to one of them (``index_guards.sharing``).
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Sequence
from functools import lru_cache
from typing import TYPE_CHECKING

import msgspec

from kvql.values import Json
from kvql_server.engines.base import SYSTEM_NAMESPACE, Delete, Duplicate, Put, Write
from kvql_server.engines.index_entries import Index, is_null, term_of
from kvql_server.engines.index_guards import dropping, sharing

if TYPE_CHECKING:
    from kvql_server.engines.indexes import Indexes


class Check:
    """Finds the writes of one transaction that the unique indexes forbid. Pass them to ``add``, one after the other."""

    __slots__ = ("_cleared", "_indexes", "_now", "_write", "claimed")

    def __init__(
        self, indexes: Indexes, write: Callable[[str, str], Write | None], cleared: Container[str], now: int
    ) -> None:
        """``write`` returns the last write of the transaction to a key, or None. ``cleared`` has the namespaces whose
        old pairs it removes."""
        self._indexes = indexes
        self._write = write
        self._cleared = cleared
        self._now = now
        self.claimed: dict[Index, dict[str, str]] = {}
        """For each unique index, the terms of the new pairs, each with the key."""

    def add(self, write: Write) -> Duplicate | None:
        """Check one write. It must be the last one of the transaction to its key."""
        if not isinstance(write, Put) or (write.expires_at is not None and write.expires_at <= self._now):
            return None
        namespace, key = write.namespace, write.key
        for index in self._indexes.of(namespace).values():
            term = index.term(key, write.value) if index.enforced else None
            if term is None or is_null(term):
                continue
            claimed = self.claimed.setdefault(index, {})
            other: str | None = claimed.setdefault(term, key)
            if other != key:
                earlier = self._write(namespace, claimed[term])
                if not isinstance(earlier, Put) or index.term(earlier.key, earlier.value) != term:
                    claimed[term] = other = key  # the transaction has changed that pair again
            if other == key and not self._keeps_term(index, key, term):
                other = self._holder(namespace, index, term)
            if other is None or other == key or self._share_already(index, term, key, other):
                continue
            if self._write(SYSTEM_NAMESPACE, dropping(namespace, index.definition)) is None:
                return Duplicate(namespace, index.definition, key, write.value, other)
        return None

    def holders(self, write: Put) -> Iterator[str]:
        """Yield the keys of the stored pairs that share a unique value with a write."""
        for index in self._indexes.of(write.namespace).values():
            term = index.term(write.key, write.value) if index.enforced else None
            if term is not None and not is_null(term) and (key := self._holder(write.namespace, index, term)):
                yield key

    def _keeps_term(self, index: Index, key: str, term: str) -> bool:
        """Return whether a pair has this term already, so that no other has it. This saves a search in files."""
        if not index.is_stored or index.namespace in self._cleared:
            return False
        old = self._indexes.pairs.live(index.namespace, key)
        return old is not None and old.expires_at is None and index.term_at(key, old) == term

    def _share_already(self, index: Index, term: str, *keys: str) -> bool:
        if all(self._write(SYSTEM_NAMESPACE, sharing(index.namespace, index.definition, term, key)) for key in keys):
            return True
        if not index.is_kept or index.namespace in self._cleared:
            return False
        for key in keys:
            old = self._indexes.pairs.live(index.namespace, key)
            if old is None or (old.expires_at is not None and old.expires_at <= self._now):
                return False
            if index.term_at(key, old) != term:
                return False
        return True

    def _holder(self, namespace: str, index: Index, term: str) -> str | None:
        """Return the key of a pair that has this term already, and that the transaction does not write."""
        if namespace in self._cleared:
            return None
        if not index.complete:
            self._indexes.load(index)
        keys = index.keys(term)
        if self._indexes.claimed:
            keys += filter(None, [self._indexes.claimed.get(index, {}).get(term)])
        for key in keys:
            if self._write(namespace, key) is not None:
                continue
            # this look-up also applies the writes of a large commit to this key, which may change its term
            entry = self._indexes.pairs.live(namespace, key)
            if entry is None or (entry.expires_at is not None and entry.expires_at <= self._now):
                continue
            if index.term_at(key, entry) == term:
                return key
        return None

    def again(self, since: int) -> Duplicate | None:
        """Check all writes again that were passed to ``add``. Commits up to the revision ``since`` need not be
        checked."""
        for index, claimed in self.claimed.items():
            changed = index.since(since)
            terms = claimed if changed is None else {term_of(entry) for entry in changed} & claimed.keys()
            for term in terms:
                key = claimed[term]
                other = self._holder(index.namespace, index, term)
                write = self._write(index.namespace, key)
                if other is not None and isinstance(write, Put) and not self._share_already(index, term, key, other):
                    return Duplicate(index.namespace, index.definition, key, write.value, other)
        return None


def keeps_unique_values(indexes: Indexes, writes: Sequence[Write]) -> bool:
    """Return whether a commit only updates rows, and leaves all their unique columns as they are.

    Such a commit can't create a duplicate, and comparing these columns is much cheaper than a ``Check``.
    """
    decoders: dict[str, Callable[[str], object] | None] = {}
    for write in writes:
        if type(write) is not Put:
            if type(write) is Delete:
                continue
            return False
        namespace = write.namespace
        if namespace not in decoders:
            members: tuple[str, ...] = ()
            for index in indexes.of(namespace).values():
                if index.enforced:
                    if not index.is_kept or index.conversion is not None or not index.definition.members:
                        return False
                    members += index.definition.members
            decoders[namespace] = _spellings_of(members) if members else None
        if (decode := decoders[namespace]) is None:
            continue
        old = indexes.pairs.live(namespace, write.key)
        if old is None or old.expires_at is not None or type(old.value) is not Json or type(write.value) is not Json:
            return False
        try:
            if decode(old.value.text) != decode(write.value.text):
                return False
        except (ValueError, RecursionError):  # the value is an array, or is nested very deeply
            return False
    return True


@lru_cache(maxsize=256)
def _spellings_of(members: tuple[str, ...]) -> Callable[[str], object]:
    """Return a function that reads only the texts of these members from a JSON object."""
    names = {f"m{at}": member for at, member in enumerate(set(members))}
    if not all(name.isprintable() and '"' not in name and "\\" not in name for name in members):
        return str  # msgspec refuses such names, so compare the whole objects
    fields = [(name, msgspec.Raw, msgspec.Raw()) for name in names]
    return msgspec.json.Decoder(msgspec.defstruct("Members", fields, rename=names)).decode
