"""Indexes: the pairs of a namespace in the order of some of their fields. All engines use this module.

An index is a sorted set of *entries*. Each pair has one entry: the *term* of the pair, the character ``END``, and the
key. The term is a text that the caller computes from the indexed fields. Pairs with equal fields have equal terms, and
the terms are sorted as the fields are. So the pairs with certain fields are a range of entries. In an index of the
members of documents, a pair has several entries.

An index shows the newest state only. ``find`` also returns the pairs that have changed since the snapshot of the
caller, who must read all of them from the snapshot and check the condition again. A store in a folder also keeps
its indexes in layers. The server declares the indexes of a namespace when it starts, and after each
commit that changes them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, Protocol, TypeAlias

from kvql_server.engines import base
from kvql_server.engines.base import Clear, Duplicate, IndexUnchanged, NoDuplicates, Write
from kvql_server.engines.index_entries import (
    AFTER,
    SIFTED_MAX,
    Changes,
    Definition,
    Found,
    Index,
    Search,
    Sieve,
    entries_of_pair,
    is_null,
)
from kvql_server.engines.sorted_texts import SortedTexts
from kvql_server.engines.unique import Check, keeps_unique_values

BUILD_PAIRS: Final = 128
"""The number of pairs that are added to a new index at once, in about half a millisecond."""
_MANY: Final = 16
_COUNTED_RANGES: Final = 256
"""An estimate for twice as many ranges of an index, or more, looks only at a sample of about this size."""
_SAMPLE_PARTS: Final = 8

Fetch: TypeAlias = Callable[[], Awaitable[None]]
"""Reads the next pairs from files while other requests run. Await it right before the next step, or ignore it."""


class Pairs(Protocol):
    """The methods of an engine that its indexes use."""

    @property
    def revision(self) -> int: ...

    def live(self, namespace: str, key: str) -> base.Entry | None:
        """Return the newest value and metadata of a key, or None if it does not exist."""

    def live_keys(self, namespace: str) -> Iterable[str | Fetch]:
        """Return the keys of all pairs, in any order."""

    def add_bytes(self, namespace: str, size: int) -> None:
        """Add ``size`` bytes to the memory use of the namespace."""

    def use_stored(self, index: Index) -> bool:
        """Complete an index with entries from files, if they have it. Return whether they do."""

    def saved_entries(self, index: Index) -> SortedTexts | None:
        """Return the entries that files have of an index, without the later changes."""


class Indexes:
    """The indexes of all namespaces of a store."""

    def __init__(self, pairs: Pairs, *, is_lazy: bool = False) -> None:
        """If ``is_lazy``, a unique index is built before the first write that it must check."""
        self.pairs = pairs
        self.is_lazy = is_lazy
        self._of: dict[str, dict[Hashable, Index]] = {}
        self.are_declared = False
        """Whether ``declare`` was called. Until then it is not known which indexes exist."""
        self.enforced = 0
        """The number of unique indexes that are enforced. If it is 0, commits need no check."""
        self.enforcements = 0
        """How often a unique index began to be enforced."""
        self.claimed: dict[Index, dict[str, str]] = {}
        """While a large commit is being applied: for each unique index, the terms of its new pairs, with their keys."""
        self._checked: dict[Index, list[str | None]] = {}
        """The terms of the run or the many writes that were checked last."""
        self._checked_run: object = None
        self._passed: tuple[Sequence[Write], int] | None = None
        """The writes in which ``check_ahead`` has just found no duplicate, and the revision at that time."""
        self._unused: list[SortedTexts] = []

    def of(self, namespace: str) -> dict[Hashable, Index]:
        """Return the indexes of a namespace by name. The engine must call :func:`changed` for each change there."""
        return self._of.setdefault(namespace, {})

    def named(self, namespace: str) -> Mapping[Hashable, Index]:
        """Return the indexes of a namespace by name, in any engine."""
        return self.of(namespace)

    # ── creating and dropping ─────────────────────────────────────────────────────────────────────────────────

    async def build(self, namespace: str, definition: Definition, pause: base.Pause) -> Index:
        """Add an index and all pairs of the namespace to it. Other requests may run meanwhile.

        Call ``release`` when the transaction that creates the index has ended.
        """
        index = self.reserve(namespace, definition)
        try:
            for number, fetch in enumerate(self._fill(namespace, index), 1):
                if fetch is not None:
                    await fetch()
                elif not number % BUILD_PAIRS:
                    await pause()
        except BaseException:
            self.release(index)
            raise
        return index

    def reserve(self, namespace: str, definition: Definition) -> Index:
        """Do the same as ``build``, but add no pairs. A bulk commit does this."""
        index = self._add(namespace, definition)
        index.users += 1
        return index

    def keep(self, index: Index) -> None:
        """Record that a bulk commit has created an index."""
        index.is_kept = True
        if index.unique:
            self._enforce(index)

    def _add(self, namespace: str, definition: Definition) -> Index:
        indexes = self.of(namespace)
        index = indexes.get(definition.name)
        if index is None:
            index = indexes[definition.name] = Index(namespace, definition, self.pairs.revision)
        return index

    def _fill(self, namespace: str, index: Index) -> Iterator[Fetch | None]:
        if index.complete or self.pairs.use_stored(index):
            return
        entries = index.entries
        live = self.pairs.live
        page: dict[str, base.Entry | None] = {}
        for key in self.pairs.live_keys(namespace):
            if index.complete:
                return  # the namespace was emptied meanwhile, or another session has completed the same index
            if isinstance(key, str):
                page[key] = live(namespace, key)
                if len(page) < BUILD_PAIRS:
                    continue
            # commits can come at each ``yield``, so no pair of the page may wait for the next step
            yield from self._add_page(index, page)
            page = {}
            if not isinstance(key, str):
                yield key
        yield from self._add_page(index, page)
        if index.entries is not entries:  # a bulk commit has replaced the pairs meanwhile
            yield from self._fill(namespace, index)
        index.complete = True

    def _add_page(self, index: Index, page: Mapping[str, base.Entry | None]) -> list[None]:
        """Add pairs to an index. Return a step of ``_fill`` for each."""
        if size := index.add_many(index.entries_at(list(page), list(page.values()))):
            self.pairs.add_bytes(index.namespace, size)
        return [None] * len(page)

    def release(self, index: Index) -> None:
        """End the use of an index by a transaction that wanted to create it. If the catalog does not contain the index,
        remove it."""
        index.users -= 1
        if index.pending is not None and not (index.is_kept or index.users):
            index.pending.discard()
        self._drop_unused(index)

    def declare(self, namespace: str, definitions: Collection[Definition]) -> None:
        """Keep exactly these indexes, as the catalog has them, and enforce the unique ones. Unique indexes that are
        missing are built at once, and others when the first query needs them."""
        self.are_declared = True
        if not definitions and namespace not in self._of:
            return
        names = {(definition.name, definition.form) for definition in definitions}
        for index in list(self.of(namespace).values()):
            index.is_kept = (index.name, index.definition.form) in names
            self._drop_unused(index)
        for definition in definitions:
            index = self._add(namespace, definition)
            index.is_kept = True
            index.conversion = definition.conversion
            if index.unique:
                if not self.is_lazy:
                    self.load(index)
                self._enforce(index)

    def load(self, index: Index) -> None:
        """Add all pairs to an index at once, unless it is complete."""
        if index.complete or self.pairs.use_stored(index):
            return
        namespace = index.namespace
        entries: list[str] = []
        for key in (key for key in self.pairs.live_keys(namespace) if isinstance(key, str)):
            entry = self.pairs.live(namespace, key)
            term = None if entry is None else index.term_at(key, entry)
            entries += entries_of_pair(term, key)
        entries.sort()
        self.pairs.add_bytes(namespace, index.load(entries))

    def complete(self, namespace: str, name: Hashable) -> Iterator[Fetch | None]:
        """Add pairs to an index that is not complete yet, one for each step of the iterator."""
        index = self.of(namespace).get(name)
        return iter(()) if index is None else self._fill(namespace, index)

    def forget(self, namespace: str) -> None:
        """Remove all indexes of a namespace that is not used any more."""
        if namespace in self._of:
            self.declare(namespace, ())
            del self._of[namespace]

    def _drop_unused(self, index: Index) -> None:
        indexes = self.of(index.namespace)
        if index.is_kept or index.users or indexes.get(index.name) is not index:
            return
        del indexes[index.name]
        self.enforced -= index.enforced
        index.enforced = False
        self.pairs.add_bytes(index.namespace, -index.bytes)
        self._unused.append(index.clear(self.pairs.revision))

    def _enforce(self, index: Index) -> None:
        if not index.enforced:
            index.enforced = True
            self.enforced += 1
            self.enforcements += 1

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    def find(self, namespace: str, search: Search, revision: int) -> Found | None:
        """Find the pairs whose entries were in the ranges of ``search`` at ``revision``. Return None if this is not
        known, or if there are too many."""
        index = self.of(namespace).get(search.name)
        return None if index is None else index.find(search, revision)

    def count(self, namespace: str, search: Search) -> int | None:
        """Estimate the number of entries in the ranges now, or return None if the index does not exist. In doubt the
        estimate is too low. A server reads no file for it, and any of its threads may call this."""
        index = self._of.get(namespace, {}).get(search.name)
        if index is None:
            return None
        entries = self._known(index)
        ranges = search.ranges
        if search.sieve is not None:
            emptied = [one for one in search.sieve.ranges if _is_emptied(index, one, search.sieve)]
            ranges = tuple([one for one in ranges if one not in emptied])
        return _estimated(entries, ranges)

    def distinct(self, namespace: str, name: Hashable) -> tuple[float, ...]:
        """Estimate the number of different values in the first field of an index, in its first two, and so on. Return
        no figures if they are not known."""
        index = self.of(namespace).get(name)
        return () if index is None else index.distinct(self._known)

    def _known(self, index: Index) -> SortedTexts:
        """Return the entries for an estimate. An index is not complete before its first search."""
        return index.entries if index.complete else self.pairs.saved_entries(index) or SortedTexts()

    def holds(self, guard: IndexUnchanged | NoDuplicates) -> bool:
        """Return whether a condition of a transaction holds. If a new unique index has no duplicates, it is enforced
        from now on."""
        index = self.of(guard.namespace).get(guard.index)
        if index is None or not index.complete:
            return False
        if isinstance(guard, IndexUnchanged):
            return index.unchanged(guard)
        self._passed = None  # there may be one more index to check now
        if index.pending is not None:
            index.pending.find_duplicate()
        if index.duplicates and not guard.is_known:
            return False
        if index.definition.conversion is not None:  # the rows of this commit have the new layout
            index.conversion = index.definition.conversion.committed(self.pairs.revision + 1)
        if index.unique:
            self._enforce(index)
        return True

    # ── commits ───────────────────────────────────────────────────────────────────────────────────────────────

    def changed(self, namespace: str, key: str, old: Any, new: Any, revision: int) -> None:
        """Record that a commit has changed a pair. The engine calls this for each change in a namespace with indexes.
        ``old`` and ``new`` are the value and metadata before and after, or None."""
        size = 0
        for index in self._of[namespace].values():
            size += index.change(key, old, new, revision)
        if size:
            self.pairs.add_bytes(namespace, size)

    def changed_many(self, namespace: str, changes: Changes, revision: int) -> None:
        """Do the same as ``changed`` for many different keys, but faster."""
        for index in self._of[namespace].values():
            self.pairs.add_bytes(namespace, index.change_many(changes, revision))

    def clear(self, namespace: str, revision: int) -> None:
        """Record that a commit has removed all pairs of a namespace."""
        for index in self.of(namespace).values():
            self.pairs.add_bytes(namespace, -index.bytes)
            self._unused.append(index.clear(revision))

    def has_unique(self, namespace: str) -> bool:
        """Return whether commits to the namespace can fail because of a unique index."""
        return self.enforced > 0 and any(index.enforced for index in self.of(namespace).values())

    def forbids(self, run: base.PutRun) -> bool:
        """Return whether a unique index forbids one of many new pairs that are committed one by one. If not, call
        ``add_new`` before the next commit."""
        self._checked.clear()
        self._checked_run = run
        for index in self.of(run.namespace).values():
            if index.enforced:
                self.load(index)
                terms = self._checked[index] = index.definition.terms(run.keys, run.values)
                unique = [term for term in terms if term is not None and not is_null(term)]
                are_near = unique and index.entries.page(min(unique), max(unique) + AFTER, 1)
                if len(set(unique)) < len(unique) or (are_near and any(map(index.has, unique))):
                    return True
        return False

    def add_new(
        self, source: object, namespace: str, keys: Sequence[str], values: Sequence[Any], revision: int
    ) -> None:
        """Record that many new pairs were put. Their ``source`` is the writes of one commit, or a run."""
        checked = self._checked if source is self._checked_run else {}  # another program may have checked them
        self._checked, self._checked_run = {}, None
        for index in self._of[namespace].values():
            # while a transaction changes the columns, the others still write the old layout
            rows = values if index.conversion is None else [index.conversion.value(one, revision) for one in values]
            terms = checked.get(index) or index.definition.terms(keys, rows)
            self.pairs.add_bytes(namespace, index.add_new(terms, keys, revision))

    def _are_new(self, writes: Sequence[Any]) -> bool:
        """Return whether many writes only put pairs, with terms that no unique index has yet. Only one of their
        namespaces may have such indexes."""
        if set(map(type, writes)) != {base.Put} or self.claimed:
            return False
        namespaces = list(filter(self.has_unique, {write.namespace for write in writes}))
        if len(namespaces) != 1:
            return False
        puts = [write for write in writes if write.namespace == namespaces[0]]
        run = base.PutRun(namespaces[0], [put.key for put in puts], [put.value for put in puts], "", "")
        is_new = not self.forbids(run)
        self._checked_run = writes if is_new and self._checked else None
        return is_new

    def check_ahead(self, writes: Sequence[Write], now: int) -> None:
        """Read what ``duplicate`` needs from the files. Call this right before the commit, which then needn't repeat a
        successful check."""
        self._passed = None
        if self.duplicate(writes, now) is None:
            self._passed = writes, self.pairs.revision

    def duplicate(self, writes: Sequence[Write], now: int) -> Duplicate | None:
        """Return the first write of a commit that a unique index forbids, or None."""
        passed, self._passed = self._passed, None
        if passed is not None and passed[0] is writes and passed[1] == self.pairs.revision:
            return None
        if keeps_unique_values(self, writes) or (len(writes) >= _MANY and self._are_new(writes)):
            return None
        last: dict[tuple[str, str], Write] = {}
        cleared: set[str] = set()
        for write in writes:
            if isinstance(write, Clear):
                cleared.add(write.namespace)
                last = {place: earlier for place, earlier in last.items() if place[0] != write.namespace}
            else:
                last[write.namespace, write.key] = write
        check = Check(self, lambda *place: last.get(place), cleared, now)
        return next((found for write in last.values() if (found := check.add(write)) is not None), None)

    def free_some(self) -> bool:
        """Free the memory of some entries that are not used any more. Return whether there are more."""
        if self._unused and not self._unused[-1].drop_some():
            self._unused.pop()
        return bool(self._unused)


def _is_emptied(index: Index, span: tuple[str, str], sieve: Sieve) -> bool:
    """Guess whether a sieve lets none of the entries of a range through, from the first one."""
    if index.is_stored or not index.complete:
        return True  # a sample would have to be read from a file
    first = index.entries.sample(*span)
    return first is None or (sieve.needless.match(first) is not None and index.entries.count((span,)) < SIFTED_MAX)


def _estimated(entries: SortedTexts, ranges: Sequence[tuple[str, str | None]]) -> int:
    """Estimate the number of entries in some ranges. In doubt it is too low."""
    step = len(ranges) // _COUNTED_RANGES
    if step < 2:
        return entries.count(ranges)
    sample = ranges[::step]
    parts = [sample[at::_SAMPLE_PARTS] for at in range(_SAMPLE_PARTS)]
    counts = [entries.count(part) for part in parts]
    # one frequent value in the sample says nothing about the other ranges
    usual = sorted([count / len(part) for count, part in zip(counts, parts, strict=True)])[_SAMPLE_PARTS // 2 - 1]
    return sum(counts) + int(usual * (len(ranges) - len(sample)))
