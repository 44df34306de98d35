"""Use indexes in a transaction: find pairs, create indexes, and find writes that a unique index forbids."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Collection, Hashable, Iterable, Iterator, Mapping, MutableMapping
from contextlib import nullcontext
from copy import copy
from itertools import islice, pairwise
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from kvql.hosts import signals
from kvql_server.engines import base, peers
from kvql_server.engines.admin_interface import file_reading, index_builder
from kvql_server.engines.base import Duplicate, IndexUnchanged, NoDuplicates, Put
from kvql_server.engines.index_entries import (
    AFTER,
    END,
    Definition,
    Found,
    Index,
    Search,
    entries_of,
    is_null,
    key_of,
    term_of,
)
from kvql_server.engines.index_guards import dropping, sharing
from kvql_server.engines.sorted_texts import SortedTexts
from kvql_server.engines.unique import Check
from kvql_server.transaction.interfaces import Decided
from kvql_server.transaction.reading import Reading
from kvql_server.transaction.scratch import lightened
from kvql_server.transaction.write_set import PAGE_WRITES, Own

if TYPE_CHECKING:
    from kvql_server.engines.index_builds import BuildRequest
    from kvql_server.engines.indexes import Fetch
    from kvql_server.transaction.own_index import OwnIndex

T = TypeVar("T")

_OWN_FEW: Final = 8
"""The number of own writes up to which a look-up reads all of them."""
_ALL: Final = 2**62
UNBUILT_WRITES = 50_000
"""A new index is left to the commit if its namespace has more own writes."""
_MANY_TERMS: Final = 16
_DENSE: Final = 4
"""If the range of some terms has at most so many entries for each, one search reads all of it."""


async def pages_of(items: Iterable[T], turn: base.Pause, size: int = PAGE_WRITES) -> AsyncIterator[list[T]]:
    rest = iter(items)
    while page := list(islice(rest, size)):
        await turn()
        yield page


class IndexUse:
    """Uses indexes for one transaction. The engine's indexes know only commits, so this adds the own writes."""

    def __init__(self, reading: Reading) -> None:
        self._bind(reading)
        self.built: list[Index] = []
        """The indexes that this transaction creates."""
        self._own: dict[tuple[str, str], OwnIndex] = {}
        self._scans: dict[tuple[str, str], tuple[int, SortedTexts]] = {}
        """For indexes that the engine cannot show at the snapshot's revision: that revision, and the entries."""
        self._check = Check(self._engine.indexes, self._writes.write, self._writes.cleared, self._snapshots.time)
        self._claimed: dict[str, str] = {}
        """The state of ``PeerEngine.find_duplicate``, which takes the place of ``_check``."""
        self._estimates: dict[tuple[str, Search], int] = {}

    def _bind(self, reading: Reading) -> None:
        self._reading = reading
        self._names = reading.names
        self._snapshots = reading.snapshots
        self._writes = reading.writes
        self._guards = reading.guards
        self._engine = reading.snapshots.engine

    def for_twin(self, reading: Reading) -> IndexUse:
        """Return the indexes for a twin of the transaction. The two share the entries that they have computed."""
        twin = copy(self)
        twin._bind(reading)
        return twin

    # ── finding pairs ─────────────────────────────────────────────────────────────────────────────────────────

    async def find(self, namespace: str, search: Search) -> Found | None:
        """Find pairs by an index. Read them with ``look_up``. The result includes the writes of this transaction. If
        another commit changes entries in the ranges that were read, the transaction cannot commit.

        Return None if the index cannot tell, or if there are too many.
        """
        storage = self._names.storage(namespace)
        if storage in self._writes.cleared:
            return None
        snapshot = self._snapshots.current
        if (own := self.own_in_order(storage, search)) is None:
            found = await snapshot.find(storage, search)
        else:
            revision = self._snapshots.revision
            found = await snapshot.find(storage, own.remaining(search, revision))
            while found is not None and own.skips(search, revision, found):
                found = await snapshot.find(storage, own.remaining(search, revision))
        found = found and self.with_own(storage, search, found)
        return found and self.found(namespace, search, found)

    async def find_before(self, namespace: str, search: Search, decided: Decided) -> Found | None:
        """Do the same as ``find``, but for the moment at which the transaction had only these writes."""
        if decided.cleared or len(decided.writes) > search.changed_max:
            return None
        found = await self._snapshots.current.find(self._names.storage(namespace), search)
        return found and self.found(namespace, search, found._replace(changed=[*found.changed, *decided.writes]))

    def own_index(self, storage: str, definition: Definition) -> OwnIndex:
        if (own := self._own.get((storage, definition.form))) is None:
            from kvql_server.transaction.own_index import OwnIndex

            own = self._own[storage, definition.form] = OwnIndex(self._writes, storage, definition)
        return own

    def _own_for(self, storage: str, search: Search) -> OwnIndex | None:
        if len(self._writes.of(storage)) <= _OWN_FEW:
            return None
        index = self._engine.indexes.named(storage).get(search.name)
        return None if index is None else self.own_index(storage, index.definition)

    def own_in_order(self, storage: str, search: Search) -> OwnIndex | None:
        """Return the up-to-date own entries for a search in order, if they may hide many committed ones."""
        if search.order == "all" or self._writes.is_spilled or (own := self._own_for(storage, search)) is None:
            return None
        return None if signals.postponing(own.advance) else own

    def with_own(self, storage: str, search: Search, found: Found) -> Found | None:
        """Add the transaction's writes to the result of a search. Return None if they are too many, or if ``complete``
        must be called first."""
        if not (own := self._writes.of(storage)):
            return found
        return signals.postponing(self._add_own, storage, own, search, found)  # a short read has no shield

    def _add_own(self, storage: str, own: Own, search: Search, found: Found) -> Found | None:
        if (index := self._own_for(storage, search)) is not None:
            return None if index.advance() else index.added_to(found, search)
        return None if len(own) > search.changed_max else found._replace(changed=[*found.changed, *own])

    async def holders(self, storage: str, definition: Definition, term: str, turn: base.Pause) -> list[str]:
        """Return and guard the keys of exactly the pairs with this term, whatever rights the user has."""
        span, own = entries_of(term), self._writes.of(storage)
        found = await self._committed_keys(storage, definition, Search(definition.name, (span,), _ALL), turn)
        keys = [key for key, other in found if other == term]
        if own:
            entries = (await self._own_entries(storage, definition, turn)).page(*span, _ALL)
            keys += [key for key in map(key_of, entries) if self._reading.lives(own[key])]
        return keys

    async def duplicates(
        self,
        storage: str,
        definition: Definition,
        pairs: AsyncIterator[list[tuple[str, Any]]],
        turn: base.Pause,
        *,
        are_all: bool = False,
    ) -> AsyncIterator[tuple[str, list[str]]]:
        """Find those of some keys and values whose term several pairs have. Yield each key with the keys of these.
        ``are_all`` says that the namespace has no other pairs."""
        entries: MutableMapping[str, None] = {}
        async for page in pairs:
            keys = [key for key, _ in page]
            terms = zip(definition.terms(keys, [value for _, value in page]), keys, strict=True)
            entries.update({term + END + key: None for term, key in terms if term is not None and not is_null(term)})
            entries = lightened(self._writes, entries)  # this also sorts them, so the index is read once
        if are_all and not isinstance(entries, dict):
            async for neighbours in pages_of(pairwise(entries), turn):
                for first, second in neighbours:
                    if term_of(first) == term_of(second):
                        yield key_of(first), [key_of(first), key_of(second)]
            return
        shared: set[str] = set()
        async for some in pages_of(entries, turn):
            if len(some) >= _MANY_TERMS and self._engine.abilities.has_local_indexes:
                with self._guards.looking():  # the commit checks unique indexes again
                    doubtful = await self._doubtful(storage, definition, sorted(set(map(term_of, some))), turn)
                some = [entry for entry in some if term_of(entry) in doubtful] if doubtful else []
            for entry in some:
                if (term := term_of(entry)) in shared:
                    continue
                with self._guards.looking():
                    holders = await self.holders(storage, definition, term, turn)
                if len(holders) <= 1:
                    continue
                if not are_all and await self._share(storage, definition, term, holders):
                    shared.add(term)
                else:
                    yield key_of(entry), holders

    def let_share(self, storage: str, definition: Definition, term: str, keys: list[str]) -> None:
        """Let these pairs, and no others, have the same term in a unique index."""
        for key in keys:
            self._writes.add(base.Delete(base.SYSTEM_NAMESPACE, sharing(storage, definition, term, key)), 0)

    async def _share(self, storage: str, definition: Definition, term: str, keys: list[str]) -> bool:
        """Return whether these pairs have this term already in a committed index, or may get it again (see
        ``engines.unique``)."""
        if all(self._writes.write(base.SYSTEM_NAMESPACE, sharing(storage, definition, term, key)) for key in keys):
            return True
        index = self._engine.indexes.named(storage).get(definition.name)
        if index is None or not index.is_kept or storage in self._writes.cleared:
            return False
        olds = zip(keys, await self._reading.stored(storage, keys), strict=True)
        return all(old is not None and definition.term(key, old.value) == term for key, old in olds)

    async def _doubtful(self, storage: str, definition: Definition, terms: list[str], turn: base.Pause) -> set[str]:
        """Return those of some sorted terms that several pairs may have."""
        own = self._writes.of(storage)
        is_own = own.__contains__ if isinstance(own, dict) else own.probably_has
        whole = Search(definition.name, ((terms[0], terms[-1] + AFTER),), _DENSE * len(terms))
        near = await self._search(storage, definition, whole, turn)
        committed = Counter[str | None]()
        if near is None or not all(map(is_own, [*near.keys, *near.changed])):
            search = Search(definition.name, tuple(map(entries_of, terms)), _ALL)
            committed.update([term for _, term in await self._committed_keys(storage, definition, search, turn)])
        await self._own_entries(storage, definition, turn)
        estimate = self.own_index(storage, definition).estimate
        return {term for term in terms if committed.get(term, 0) + estimate(term) > 1}

    async def _search(self, storage: str, definition: Definition, search: Search, turn: base.Pause) -> Found | None:
        """Search the snapshot, if the engine has this index."""
        index = self._engine.indexes.named(storage).get(search.name)
        if index is None or not index.is_kept or index.definition.form != definition.form:
            return None
        for fetch in () if index.complete else self._engine.indexes.complete(storage, search.name):
            await (fetch or turn)()
        return await self._snapshots.current.find(storage, search)

    async def last_keys(self, storage: str, definition: Definition, turn: base.Pause) -> list[str]:
        """Return some keys, among them that of the last pair in the order of an index, unless it was changed."""
        with self._guards.looking():
            search = Search(definition.name, (("", None),), 1, "last")
            for fetch in self._engine.indexes.complete(storage, definition.name):
                await (fetch or turn)()
            found = await self._snapshots.current.find(storage, search)
            keys = (
                found.keys if found else [k for k, _ in await self._committed_keys(storage, definition, search, turn)]
            )
        if not self._writes.of(storage):
            return keys
        return [*keys, *map(key_of, (await self._own_entries(storage, definition, turn)).page_reverse("", None, 1))]

    async def _own_entries(self, storage: str, definition: Definition, turn: base.Pause) -> SortedTexts:
        index = self.own_index(storage, definition)
        while index.advance():
            await turn()
        return index.entries

    async def _committed_keys(
        self, storage: str, definition: Definition, search: Search, turn: base.Pause
    ) -> list[tuple[str, str | None]]:
        """Return the keys and terms of the pairs that a search finds in the snapshot, and perhaps of others. Leave out
        those that the transaction has written."""
        await turn()
        if storage in self._writes.cleared:
            return []
        found = await self._search(storage, definition, search, turn)
        if found is None:
            scanned = await self._scanned(storage, definition, turn)
            entries = [entry for span in search.ranges for entry in scanned.page_reverse(*span, search.limit)]
            found = Found(list(map(key_of, entries)), [])
        elif self._guards.is_tracked:
            for span in search.ranges:
                self._guards.reads.indexes[IndexUnchanged(storage, search.name, *span, self._snapshots.revision)] = None
        own, out = self._writes.of(storage), list[tuple[str, str | None]]()
        keys = [key for key in dict.fromkeys((*found.keys, *found.changed)) if key not in own]
        for at in range(0, len(keys), PAGE_WRITES):
            await turn()
            pairs = zip(some := keys[at : at + PAGE_WRITES], await self._reading.stored(storage, some), strict=True)
            out += [(key, definition.term(key, entry.value)) for key, entry in pairs if entry is not None]
        return out

    async def _scanned(self, storage: str, definition: Definition, turn: base.Pause) -> SortedTexts:
        if self._guards.is_tracked:
            self._guards.add_storage(storage)
        revision, entries = self._scans.get((storage, definition.form), (0, None))
        if entries is None or revision != self._snapshots.revision:
            entries = SortedTexts()
            async for page in self._snapshots.current.scan(storage):
                for key, entry in page:
                    await turn()
                    if (term := definition.term(key, entry.value)) is not None:
                        entries.add(term + END + key)
            self._scans[storage, definition.form] = self._snapshots.revision, entries
        return entries

    def found(self, namespace: str, search: Search, found: Found) -> Found:
        """Guard the entries that a search has read, and return its result."""
        if self._guards.is_tracked:
            storage, readable = self._names.storage(namespace), tuple(self._names.readable(namespace))
            self._guards.reads.indexes |= {
                IndexUnchanged(storage, search.name, *one, self._snapshots.revision, readable): None
                for one in found.read(search)
            }
            if search.order != "all":
                self._guards.partly_read.add(storage)
        return found

    def complete(self, namespace: str, search: Search) -> Iterator[Fetch | None]:
        """Add pairs to an index that is not complete since the server was started, one for each step of the
        iterator. Then add the transaction's own writes."""
        yield from self._engine.indexes.complete(storage := self._names.storage(namespace), search.name)
        own = self._own_for(storage, search)
        while own is not None and own.advance():
            yield from [None] * PAGE_WRITES

    def count(self, namespace: str, search: Search) -> int | None:
        """Estimate the number of entries in the ranges now, as ``Indexes.count`` does. If the user may not read all
        pairs, it is 0, so that no plan shows which values are frequent."""
        count = self._engine.indexes.count(self._names.storage(namespace), search)
        if self._estimates and count is not None:
            count = self._estimates.get((namespace, search), count)
        reach = self._names.reach(namespace)
        return 0 if count and reach is not None and reach.reads is not None else count

    async def fetch_counts(self, searches: Iterable[tuple[str, Search]]) -> None:
        """Let ``count`` know these searches, each after its namespace, if the indexes are on other machines."""
        snapshot = cast("peers.PeerSnapshot", self._snapshots.current)
        self._estimates.clear()
        for namespace, search in searches:
            self._estimates[namespace, search] = await snapshot.estimate(self._names.storage(namespace), search)

    def distinct(self, namespace: str, name: Hashable) -> tuple[float, ...]:
        """Return the figures of ``Indexes.distinct``."""
        return self._engine.indexes.distinct(self._names.storage(namespace), name)

    # ── creating indexes ──────────────────────────────────────────────────────────────────────────────────────

    async def build(self, request: BuildRequest) -> Index:
        """Create an index, and add all pairs of the namespace. It is removed again unless the transaction commits. A
        unique index must have no duplicates when the transaction commits."""
        storage = request.namespace
        definition = request.definition
        pause = request.work.turn
        own = self._writes.of(storage)
        is_bulk = not isinstance(own, dict) and len(own) > UNBUILT_WRITES
        if is_bulk and self._engine.abilities.has_local_indexes:  # the bulk commit builds it, in little memory
            self.built.append(self._engine.indexes.reserve(storage, definition))
            return self.built[-1]
        term, is_building = definition.term, True

        def of_unchanged(key: str, value: Any) -> str | None:
            is_replaced = is_building and (storage in self._writes.cleared or key in self._writes.of(storage))
            return None if is_replaced else term(key, value)

        if not self._engine.abilities.has_local_indexes:  # the commit adds the entries of its own writes
            definition = definition._replace(term=of_unchanged)
        builder = index_builder(self._engine)
        index = None if builder is None else await builder.build(request)
        if index is None:
            index = await self._engine.indexes.build(storage, definition, pause)
        is_building = False
        self.built.append(index)
        is_rewritten = bool(self._writes.of(storage)) or storage in self._writes.cleared
        if index.duplicates and is_rewritten and self._engine.abilities.has_local_indexes:
            # index only the pairs that the transaction leaves as they are
            index = Index(storage, definition, self._snapshots.revision)
            entries = (
                []
                if storage in self._writes.cleared
                else (await self._scanned(storage, definition, pause)).page("", None, _ALL)
            )
            for entry in entries:
                await pause()
                if self._writes.write(storage, key_of(entry)) is None:
                    index.add(term_of(entry), key_of(entry))
            self._guards.reads.indexes[NoDuplicates(storage, definition.name, is_known=True)] = None
        elif definition.unique or definition.conversion or not self._engine.abilities.has_local_indexes:
            # if the store keeps the index, the guard completes it
            self._guards.reads.indexes[NoDuplicates(storage, definition.name)] = None
        return index

    def keep(self, kept: Mapping[str, Collection[Hashable]]) -> None:
        """Let the commit ignore the indexes that the transaction has dropped, or created and undone. ``kept`` has the
        remaining ones of each storage whose record it has written."""
        indexes = self._engine.indexes
        for index in [one for one in self.built if one.name not in kept.get(one.namespace, ())]:
            self.built.remove(index)
            indexes.release(index)
            guards = self._guards.reads.indexes
            for guard in [one for one in guards if (one.namespace, one.index) == (index.namespace, index.name)]:
                del guards[guard]
                if isinstance(guard, IndexUnchanged):
                    self._guards.add_storage(index.namespace)
        for storage, names in kept.items():
            for index in indexes.named(storage).values() if self._writes.of(storage) else ():
                if index.unique and index.is_kept and index.name not in names:
                    self._writes.add(base.Delete(base.SYSTEM_NAMESPACE, dropping(storage, index.definition)), 0)

    async def rebuild_lost(self, pause: base.Pause) -> None:
        """Build the new indexes again if the engine has lost them, as it does when it reopens the store for writing."""
        indexes = self._engine.indexes
        for at, lost in enumerate(self.built):
            if indexes.named(lost.namespace).get(lost.name) is lost:
                continue
            has_entries = lost.complete
            if lost.pending is not None:
                lost.pending.discard()
            if has_entries:
                self.built[at] = await indexes.build(lost.namespace, lost.definition, pause)
            else:  # it was left to the bulk commit
                self.built[at] = indexes.reserve(lost.namespace, lost.definition)

    def take_built(self) -> list[Index]:
        """Hand the new indexes over to the commit, which must call ``end_building``."""
        built = self.built
        self.built = []
        return built

    def forget_built(self, kept: int) -> None:
        """Remove the new indexes but for the first ``kept``, because their statement or transaction is abandoned."""
        self.end_building(self.built[kept:], committed=False)
        del self.built[kept:]

    def end_building(self, built: list[Index], *, committed: bool) -> None:
        for index in built:
            index.is_kept = index.is_kept or committed
            self._engine.indexes.release(index)

    async def save_created(self, created: list[Index]) -> None:
        """Wait until new indexes are on disk. Call this after the commit, once the catalog has declared them."""
        if (builder := index_builder(self._engine)) is not None:
            await builder.save_committed(created)

    # ── unique indexes ────────────────────────────────────────────────────────────────────────────────────────

    def has_unique(self, storage: str) -> bool:
        return self._engine.indexes.has_unique(storage)

    async def forbidden(self, storage: str, keys: Iterable[str], turn: base.Pause) -> Duplicate | None:
        """Return the first of the own writes to these keys that a unique index forbids."""
        own = self._writes.of(storage)
        if not isinstance(own, dict):
            files = file_reading(self._engine) if turn is base.at_once else None  # a prepared statement cannot wait
            with nullcontext() if files is None else files.blocking():
                return await self._forbidden_spilled(storage, keys, turn)
        puts = [write for write in map(own.get, keys) if isinstance(write, Put)]
        if (shared := peers.of(self._engine)) is not None:
            if storage in self._writes.cleared:
                return None
            return await shared.find_duplicate(puts, self._writes.write, self._claimed)
        for number, put in enumerate(puts, 1):
            if (duplicate := self._check.add(put)) is not None:
                return duplicate
            if not number % PAGE_WRITES:
                await turn()
        return None

    async def _forbidden_spilled(self, storage: str, keys: Iterable[str], turn: base.Pause) -> Duplicate | None:
        """Check writes without ``Check``, which keeps all terms in memory."""
        own: Mapping[str, Any] = self._writes.of(storage)
        for known in [index.definition for index in self._engine.indexes.named(storage).values() if index.enforced]:
            pairs = ((write.key, write.value) for write in map(own.get, keys) if write and self._reading.lives(write))
            async for key, holders in self.duplicates(storage, known, pages_of(pairs, turn), turn):
                return Duplicate(storage, known, key, own[key].value, next(one for one in holders if one != key))
        return None
