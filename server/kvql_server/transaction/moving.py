"""Let a transaction move to a newer snapshot, and keep the reads of one statement apart from the earlier ones."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, nullcontext
from copy import copy
from itertools import islice
from typing import Any, Final, NamedTuple, Self

from msgspec import Struct

from kvql_server.engines import base
from kvql_server.engines.base import Guard, IndexUnchanged, NoDuplicates, RangeUnchanged, Unchanged
from kvql_server.transaction.converted import conversions_of, converted
from kvql_server.transaction.index_use import IndexUse
from kvql_server.transaction.interfaces import SharedSnapshot
from kvql_server.transaction.write_set import PAGE_WRITES

PARENTS_MAX: Final = 50_000
"""The number of parents above which a transaction guards their whole tables."""
_RENEWALS_MAX: Final = 8


class Parent(NamedTuple):
    """A row that a foreign key needs. Unless its key has the referenced values, it must also keep ``term``."""

    storage: str
    key: str
    term: str = ""
    term_of: Callable[[str, Any], str | None] | None = None


class Reads(Struct):
    """The things on which a commit relies. The numbers are revisions; 0 stands for a missing key."""

    keys: dict[tuple[str, str], int] = {}
    ranges: set[tuple[str, str, str | None]] = set()
    indexes: dict[IndexUnchanged | NoDuplicates, None] = {}
    parents: dict[Parent, int] = {}

    def add(self, later: Reads) -> None:
        first = {read: self.keys[read] for read in self.keys.keys() & later.keys.keys()}
        self.keys |= later.keys  # a loop over the reads of a large statement would hold up other requests
        self.keys |= first
        self.ranges |= later.ranges
        self.indexes |= later.indexes
        self.parents |= later.parents


class Moving(IndexUse):
    """The part of a transaction that ``executor.blocks`` needs."""

    __slots__ = ("_current_at", "_parents", "_ranges", "_reads", "_shared", "_snapshot", "_tracked", "revision")

    _current_at: int
    """The revision up to which only own counters follow the snapshot. A move past them would wait for their sync."""
    _reads: dict[tuple[str, str], int]
    _parents: dict[Parent, int]
    _shared: SharedSnapshot | None
    _guards: Callable[[], Iterator[list[Guard]]]
    _first_revision: int
    is_block: bool
    reads_committed: bool
    share: Callable[[], SharedSnapshot]

    @property
    def reads(self) -> Reads:
        """The reads so far. They are not copied."""
        return Reads(self._reads, self._ranges, self.uses.guards, self._parents)

    def exchange_reads(self, reads: Reads) -> Reads:
        """Record further reads in ``reads``, and return the earlier ones."""
        earlier = self.reads
        self._reads = reads.keys
        self._ranges = reads.ranges
        self.uses.guards = reads.indexes
        self._parents = reads.parents
        return earlier

    def guards_partly(self, order: base.Order) -> bool:
        """Return whether a scan that may stop early should use ``partial_scans``."""
        return self.is_block and self._tracked and not self.reads_committed and order in ("key", "reverse")

    def need_parent(self, parent: Parent, revision: int = base.ANY_REVISION) -> None:
        """Let the commit fail if a row is gone. Its other columns may change."""
        if not self._tracked:
            return
        if len(self._parents) < PARENTS_MAX:
            self._parents[parent] = revision
        else:
            self._ranges.add((parent.storage, "", None))

    def _parent_guards(self) -> Iterator[list[Guard]]:
        parents = iter(self._parents.items())
        while page := list(islice(parents, PAGE_WRITES)):
            yield [Unchanged(parent.storage, parent.key, revision) for parent, revision in page]

    async def renew_parents(self, newest: base.Snapshot, turn: base.Pause) -> None:
        """Accept the newest versions of the parents that still have the referenced values."""
        newest = self.with_columns(newest)
        for number, (parent, revision) in enumerate(self._parents.items(), 1):
            if not number % PAGE_WRITES:
                await turn()
            if parent.term_of is not None:
                entry = await newest.get(parent.storage, parent.key)
                if entry and entry.revision != revision and parent.term_of(parent.key, entry.value) == parent.term:
                    self._parents[parent] = entry.revision

    async def _renew_parents_last(self) -> None:
        """Renew the parents right before the commit. Others can change them while this or an earlier step waits."""
        seen = self._current_at
        for _ in range(_RENEWALS_MAX):
            with closing(self._engine.snapshot()) as newest:
                if newest.revision == seen:
                    return
                seen = newest.revision
                await self.renew_parents(newest, base.at_once)

    async def has_overlooked_changes(self, turn: base.Pause) -> bool:
        """Return whether a move or a narrow guard has let the transaction ignore a change to something that it used."""
        first = self._first_revision
        if self.revision != first or any(revision > first for revision in self._reads.values()):
            return True
        guards = [RangeUnchanged(storage, "", None, first) for storage in self.uses.partly_read]
        guards += [RangeUnchanged(one.storage, one.key, one.key + "\0", first) for one in self._parents]
        pages = (guards[at : at + PAGE_WRITES] for at in range(0, len(guards), PAGE_WRITES))
        return not await self.holds(turn, pages)

    async def holds(self, turn: base.Pause, pages: Iterable[Sequence[Guard]] | None = None) -> bool:
        """Return whether guards hold for the newest commits. By default, these are the guards of the reads."""
        with closing(self._engine.snapshot()) as newest:
            if newest.revision == self._current_at:
                return True
            direct = newest.direct(nullcontext())
        for page in self._guards() if pages is None else pages:
            guards = [guard for guard in page if type(guard) is not NoDuplicates]  # a check would enforce the index
            if not guards:
                continue
            await turn()
            if not (direct.holds(guards) if direct is not None else await self._ask_engine(guards)):
                return False
        return True

    async def _ask_engine(self, guards: Sequence[Guard]) -> bool:
        try:
            await self._engine.commit_many((), guards)
        except base.Outdated:
            return False
        return True

    @property
    def has_cursors(self) -> bool:
        """Whether a result is still being read from the snapshot."""
        return self._shared is not None and self._shared.is_shared

    def newer(self) -> SharedSnapshot | None:
        """Return a snapshot of the newest commits at the transaction's own time, or None if there are no new ones."""
        snapshot = self._engine.snapshot(None, self.time)
        if snapshot.revision != self._current_at:
            return SharedSnapshot(snapshot)
        snapshot.close()
        return None

    def with_columns(self, snapshot: base.Snapshot) -> base.Snapshot:
        """Let another snapshot show the opened tables with the columns that this transaction sees."""
        for storage, conversion in conversions_of(self._snapshot).items():
            snapshot = converted(snapshot, storage, conversion)
        return snapshot

    def move(self, to: SharedSnapshot) -> SharedSnapshot:
        """Take over another snapshot, for which the guards must hold. Return the old one; the caller releases it."""
        old = self._shared or SharedSnapshot(self._snapshot)
        snapshot = self._snapshot = self.with_columns(to.snapshot)
        self._shared = to
        self.revision = self._current_at = snapshot.revision
        self.uses.scanned = {}
        return old

    def forget_indexes(self, kept: int) -> None:
        """Remove the indexes that an abandoned attempt has built."""
        self._end_building(self.uses.built[kept:], committed=False)
        del self.uses.built[kept:]

    def pinned(self) -> Self:
        """Return a twin for one query, which keeps this snapshot and guards nothing. Do not close it."""
        self.share().release()
        twin = copy(self)
        twin._uses = copy(self.uses)
        twin._tracked = False
        return twin
