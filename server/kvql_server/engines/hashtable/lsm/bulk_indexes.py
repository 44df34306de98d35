"""Compute how a bulk commit changes the indexes of a namespace, and find the writes that a unique one forbids."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Container, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import compress, repeat
from operator import ne
from typing import Any, Final, cast

import msgspec

from kvql.values import Type
from kvql_server.engines.entries import Entry
from kvql_server.engines.hashtable.lsm.file import NO_PAIRS, Section, Totals
from kvql_server.engines.hashtable.lsm.sorting import Sorter
from kvql_server.engines.hashtable.lsm.stack import Stack, look_up, stored_pages
from kvql_server.engines.hashtable.lsm.stored_index import section_name
from kvql_server.engines.index_entries import (
    AFTER,
    END,
    ENTRY_BYTES,
    Index,
    entries_of,
    escaped,
    is_null,
    key_of,
    term_of,
    unescaped,
)
from kvql_server.engines.index_guards import sharing
from kvql_server.engines.json_field_columns import decoded_members, member_lines, members_of_texts
from kvql_server.engines.pair_columns import PairColumns
from kvql_server.engines.threads import pace
from kvql_server.engines.write_columns import ABSENT, WriteColumns

_REMOVED: Final = "\0\1"
_EXPIRED: Final = "\0\2"
"""While entries are sorted, these ends mark a removed one, and that of a pair which a unique index does not count. No
key contains their characters."""
_DENSE: Final = 32
"""A scan reads so many entries in the time of one search."""


class Twins(Exception):
    """A unique index forbids a write. The arguments are the index and the keys of two pairs with the same term."""


class Entries(msgspec.Struct, array_like=True):
    """Entries that are added to an index or removed from it, and by how much this changes its totals."""

    texts: list[str]
    pairs: int
    bytes: int


class Indexed:
    """Some stored pairs or writes, whose JSON is parsed at most once for all indexes.

    ``names`` has the members that the indexes may need. ``known`` has the lines of some members.
    """

    def __init__(
        self, pairs: PairColumns | WriteColumns, names: tuple[str, ...], known: Mapping[str, bytes] | None = None
    ) -> None:
        self.pairs = pairs
        self.present = pairs.present()
        self._names = names
        self._known = known or {}

    @cached_property
    def _members(self) -> Mapping[str, bytes]:
        """The lines of each member in the ``present`` pairs. This is empty unless they are all objects."""
        if self._known.keys() >= set(self._names):
            return {name: self._known[name][:-1] for name in self._names}
        columns = members_of_texts(self._names, self.present.values, raw=True) if self.present.are_json else None
        return {} if columns is None else dict(zip(self._names, map(member_lines, columns), strict=True))

    def has_same(self, other: Indexed, names: Sequence[str]) -> bool:
        """Return whether all pairs exist on both sides, and these members have the same texts."""
        if not names or ABSENT in self.pairs.types or ABSENT in other.pairs.types:
            return False
        return all(name in self._members and self._members[name] == other._members.get(name) for name in names)

    def terms(self, index: Index) -> list[str | None]:
        """Return the term of each pair, or None. Stored pairs may have an earlier layout."""
        terms = self._present_terms(index) if len(self.present) else []
        if len(terms) == len(self.pairs):
            return terms
        found = iter(terms)
        return [None if code == ABSENT else next(found) for code in self.pairs.types]

    def _present_terms(self, index: Index) -> list[str | None]:
        pairs = self.present
        definition = index.definition
        if isinstance(pairs, PairColumns) and index.conversion is not None:
            return list(map(index.term_at, pairs.keys, pairs.entries()))
        if definition.many_terms is not None and self._members:
            columns: list[Any] = [decoded_members(self._members[name]) for name in definition.members]
            if all(columns):
                return definition.many_terms(columns)
        return list(map(definition.term, pairs.keys, pairs.typed_values()))


def ignores(index: Index, members: Sequence[str]) -> bool:
    """Return whether no entry changes if these members of stored objects get other values."""
    own = index.definition.members
    return bool(own) and not index.conversion and set(own).isdisjoint(members)


def changed_entries(index: Index, olds: Indexed | None, news: Indexed, now: int) -> Entries:
    """Return the changes of an index if ``news`` replace ``olds``. Without ``olds``, return all entries of ``news``."""
    pace()
    keys = news.pairs.keys
    ends = news.pairs.ends
    if olds is None or not len(olds.present):
        return _added(index, keys, ends, news.terms(index), now)
    if not index.conversion and olds.has_same(news, index.definition.members):
        return Entries([], 0, 0)
    before = olds.terms(index)
    if not len(news.present):
        return _removed(index, keys, before)
    terms = news.terms(index)
    differ = list(map(ne, before, terms))
    keys, ends, terms, before = (list(compress(cast("list[Any]", one), differ)) for one in (keys, ends, terms, before))
    if index.definition.has_several:
        before, terms = list(map(_without, before, terms)), list(map(_without, terms, before))
    removed = _removed(index, keys, before)
    added = _added(index, keys, ends, terms, now)
    return Entries(removed.texts + added.texts, removed.pairs + added.pairs, removed.bytes + added.bytes)


def _entries(index: Index, keys: Sequence[str], terms: list[str | None]) -> Entries:
    """Return the entries of some pairs as layers store them."""
    texts = index.definition.entries(terms, keys)
    joined = "".join(texts)
    size = len(joined) + ENTRY_BYTES * len(texts)
    return Entries(texts if joined.isascii() else list(map(escaped, texts)), len(texts), size)


def _added(index: Index, keys: Sequence[str], ends: list[int | None], terms: list[str | None], now: int) -> Entries:
    entries = _entries(index, keys, terms)
    if index.unique and ends.count(None) < len(ends):
        pairs = zip(entries.texts, compress(ends, terms), strict=True)
        entries.texts = [text + _EXPIRED if end is not None and end <= now else text for text, end in pairs]
    return entries


def _removed(index: Index, keys: Sequence[str], terms: list[str | None]) -> Entries:
    entries = _entries(index, keys, terms)
    return Entries([text + _REMOVED for text in entries.texts], -entries.pairs, -entries.bytes)


class IndexChanges:
    """The entries that the writes add to an index, and those that they remove."""

    def __init__(
        self, index: Index, stack: Stack, sorter: Sorter, now: int, removed: Container[str], *, is_whole: bool
    ) -> None:
        """``removed`` has the system keys that the commit deletes."""
        name = section_name(index)
        self.index = index
        self.is_whole = is_whole or name not in stack.sections
        """Whether all entries are written, also those of the pairs that stay as they are."""
        self.section = Section(name, NO_PAIRS if self.is_whole else stack.totals(name), self.is_whole)
        self._may_have_twins = not is_whole
        """Whether stored pairs can share a term (see ``engines.unique``). The index is neither new nor emptied."""
        self._stack = stack
        self._sorter = sorter
        self._now = now
        self._removed = removed

    def add(self, entries: Entries) -> None:
        totals = self.section.totals
        self.section.totals = Totals(totals.pairs + entries.pairs, totals.bytes + entries.bytes, 0, (), 0)
        self._sorter.add(entries.texts)

    def add_all(self, pairs: Indexed) -> None:
        """Add the entries of pairs to an index that ``is_whole``."""
        self.add(changed_entries(self.index, None, pairs, self._now))

    def _has_expired(self, entry: Entry) -> bool:
        return entry.expires_at is not None and entry.expires_at <= self._now

    def pages(self) -> Iterator[WriteColumns]:
        """Yield the sorted entries as writes to the index's section. Raises :class:`Twins`."""
        waiting: list[str] = []
        for page in self._sorter.pages():
            if self.index.unique:
                waiting += page
                # the next page may have more entries of the last term
                last = term_of(waiting[-1])
                end = len(waiting) if is_null(last) else bisect_left(waiting, last)
                self._check(waiting[:end])
                del waiting[:end]
            yield _as_writes(page)
        self._check(waiting)

    def _check(self, texts: list[str]) -> None:
        added = texts if _are_plain(texts) else [text for text in texts if not text.endswith((_REMOVED, _EXPIRED))]
        new = {text.partition(END)[0]: text for text in added}
        for text in added if len(new) < len(added) else ():
            if new[term := term_of(text)] == text or is_null(term) or self._may_share(new[term], text):
                continue
            if not (self._may_have_twins and self._was_stored(text) and self._was_stored(new[term])):
                raise self._twins(new[term], text)
        if self.is_whole or not self._stack.totals(self.section.namespace).pairs:
            return
        changed = set(texts)
        for text in self._stored([term for term in new if not is_null(term)]):
            if (term := term_of(text)) in new and text + _REMOVED not in changed and not is_null(term):
                holder = look_up(self._stack.parts(self.index.namespace), unescaped(key_of(text)))
                if holder is not None and not self._has_expired(holder) and not self._may_share(new[term], text):
                    raise self._twins(new[term], text)

    def _may_share(self, *texts: str) -> bool:
        index = self.index
        entries = [(unescaped(term_of(text)), unescaped(key_of(text))) for text in texts]
        return all(sharing(index.namespace, index.definition, term, key) in self._removed for term, key in entries)

    def _was_stored(self, text: str) -> bool:
        """Return whether the pair of an entry had this term before the commit."""
        key = unescaped(key_of(text))
        old = look_up(self._stack.parts(self.index.namespace), key)
        if old is None or self._has_expired(old):
            return False
        return self.index.term_at(key, old) == unescaped(term_of(text))

    def _twins(self, *texts: str) -> Twins:
        return Twins(self.index, *[unescaped(key_of(text)) for text in texts])

    def _stored(self, terms: list[str]) -> Iterator[str]:
        """Yield the stored entries of some sorted terms, and perhaps others."""
        parts = self._stack.parts(self.section.namespace)
        read = 0
        for texts, _ in stored_pages(parts, len(terms), terms[0], terms[-1] + AFTER) if terms else ():
            yield from texts
            read += len(texts)
            if texts and read > _DENSE * (passed := bisect_left(terms, term_of(texts[-1]))):
                for term in terms[passed:]:
                    yield from (text for found, _ in stored_pages(parts, 2, *entries_of(term)) for text in found)
                return


def _without(terms: str | None, others: str | None) -> str | None:
    """Return those of the joined terms of a pair that ``others`` lacks."""
    if terms is None or others is None:
        return terms
    return END.join(set(terms.split(END)).difference(others.split(END))) or None


def _are_plain(texts: list[str]) -> bool:
    return "".join(texts).count(END) == len(texts)


def _as_writes(texts: list[str]) -> WriteColumns:
    """Return the keys that a layer stores for some sorted entries."""
    types = [int(Type.NULL)] * len(texts)
    if not _are_plain(texts):
        types = list(map((int(Type.NULL), ABSENT).__getitem__, map(str.endswith, texts, repeat(_REMOVED))))
        texts = list(map(str.removesuffix, map(str.removesuffix, texts, repeat(_REMOVED)), repeat(_EXPIRED)))
    return WriteColumns.putting(texts, (types, [None] * len(texts)))
