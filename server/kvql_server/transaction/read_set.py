"""Record a transaction's read set, and turn it into the conditions (*guards*) of its commit.

A transaction relies on single keys, on ranges of keys, on ranges of an index, and on the parents of foreign keys. For
example, ``UPDATE t SET n = n + 1 WHERE id = 7`` reads one row at revision 40. Its commit then has the guard
``Unchanged("t", key, 40)``, and the engine refuses the commit if another one has written this row since.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext
from itertools import islice
from typing import Any, Final

from msgspec import Struct

from kvql.support.records import NamedTuple
from kvql_server.engines import base
from kvql_server.engines.base import (
    SYSTEM_NAMESPACE,
    Absent,
    Guard,
    IndexUnchanged,
    NoDuplicates,
    RangeUnchanged,
    Unchanged,
)
from kvql_server.transaction.opened_namespaces import Names
from kvql_server.transaction.snapshots import Snapshots
from kvql_server.transaction.write_set import PAGE_WRITES

PARENTS_MAX: Final = 50_000
"""The number of parents above which a transaction guards their whole tables."""
READS_MAX = 200_000
"""If a transaction whose writes have spilled has read more single keys, it guards their ranges instead."""
DROPPED_READS = 4096
"""The number of reads that a commit frees without a pause."""
_FEW_READS: Final = 1000
"""The keys of a namespace with so few reads keep their own guards."""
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


class Guards:
    """The reads of one transaction. The other parts add to ``reads`` only while ``is_tracked`` is true."""

    __slots__ = ("_names", "_snapshots", "is_tracked", "partly_read", "reads", "reads_committed")

    def __init__(self, names: Names, snapshots: Snapshots, is_tracked: bool) -> None:
        self._names = names
        self._snapshots = snapshots
        self.is_tracked = is_tracked
        """Whether the commit fails if a pair has changed that is read now."""
        self.reads_committed = False
        """Whether the transaction runs at READ COMMITTED, and so keeps only the guards that its writes need."""
        self.reads = Reads()
        self.partly_read: set[str] = set()
        """The storages of which a query with LIMIT has guarded only the first rows."""

    # ── adding guards ─────────────────────────────────────────────────────────────────────────────────────────

    @contextmanager
    def looking(self) -> Iterator[None]:
        """Add no guards inside a ``with`` block."""
        was_tracked = self.is_tracked
        self.is_tracked = False
        try:
            yield
        finally:
            self.is_tracked = was_tracked

    def add_range(self, namespace: str, start: str = "", end: str | None = None) -> None:
        """Guard the keys from ``start`` up to, but not including, ``end``, as far as the user may read them."""
        if self.is_tracked:
            storage = self._names.storage(namespace)
            readable = self._names.readable(namespace, start, end)
            self.reads.ranges.update([(storage, first, last) for first, last in readable])

    def add_storage(self, storage: str) -> None:
        """Guard all pairs of a storage, whatever rights the user has."""
        self.reads.ranges.add((storage, "", None))

    def need_parent(self, parent: Parent, revision: int = base.ANY_REVISION) -> None:
        """Let the commit fail if a row is gone. Its other columns may change."""
        if not self.is_tracked:
            return
        if len(self.reads.parents) < PARENTS_MAX:
            self.reads.parents[parent] = revision
        else:
            self.add_storage(parent.storage)

    # ── keeping the reads of a statement apart ────────────────────────────────────────────────────────────────

    def exchange(self, reads: Reads) -> Reads:
        """Record further reads in ``reads``, and return the earlier ones."""
        earlier = self.reads
        self.reads = reads
        return earlier

    def mark(self) -> tuple[int, int]:
        return len(self.reads.keys), len(self.reads.indexes)

    def forget_since(self, mark: tuple[int, int]) -> None:
        """Stop guarding the pairs and index entries that an abandoned attempt has read. It may have looked for a number
        of a sequence that another session then took. The catalog stays guarded, because it is not read again."""
        keys = self.reads.keys
        for read in [*islice(reversed(keys), max(0, len(keys) - mark[0]))]:
            if read[0] != SYSTEM_NAMESPACE:
                del keys[read]
        indexes = self.reads.indexes
        for guard in [*islice(reversed(indexes), max(0, len(indexes) - mark[1]))]:
            if type(guard) is IndexUnchanged:
                del indexes[guard]

    # ── the guards for the engine ─────────────────────────────────────────────────────────────────────────────

    @property
    def catalog_keys(self) -> list[str]:
        """The keys of the system namespace that were read."""
        return [key for storage, key in self.reads.keys if storage == SYSTEM_NAMESPACE]

    @property
    def has_ranges(self) -> bool:
        """Whether ranges of keys or of an index were read, so that a new pair can cause a conflict."""
        return bool(self.reads.ranges or self.reads.indexes)

    @property
    def are_many(self) -> bool:
        return len(self.reads.keys) + len(self.reads.parents) > PAGE_WRITES

    def pages(self) -> Iterator[list[Guard]]:
        """Yield all guards, in lists of limited length."""
        reads = self.reads
        seen = self._snapshots.revision
        keys = iter(reads.keys.items())
        while page := list(islice(keys, PAGE_WRITES)):
            yield [
                Unchanged(storage, key, revision) if revision else Absent(storage, key, seen)
                for (storage, key), revision in page
            ]
        if reads.ranges:
            yield [RangeUnchanged(storage, start, end, seen) for storage, start, end in reads.ranges]
        if reads.indexes:
            yield list(reads.indexes)
        if reads.parents:
            parents = iter(reads.parents.items())
            while some := list(islice(parents, PAGE_WRITES)):
                yield [Unchanged(parent.storage, parent.key, revision) for parent, revision in some]

    # ── checking them before the commit ───────────────────────────────────────────────────────────────────────

    async def hold(self, turn: base.Pause, pages: Iterable[Sequence[Guard]] | None = None) -> bool:
        """Return whether guards hold for the newest commits. By default, these are the guards of the reads."""
        with closing(self._snapshots.engine.snapshot()) as newest:
            if newest.revision == self._snapshots.current_at:
                return True
            direct = newest.direct(nullcontext())
        for page in self.pages() if pages is None else pages:
            guards = [guard for guard in page if type(guard) is not NoDuplicates]  # a check would enforce the index
            if not guards:
                continue
            await turn()
            if not (direct.holds(guards) if direct is not None else await self._ask_engine(guards)):
                return False
        return True

    async def _ask_engine(self, guards: Sequence[Guard]) -> bool:
        try:
            await self._snapshots.engine.commit_many((), guards)
        except base.Outdated:
            return False
        return True

    async def have_overlooked_changes(self, turn: base.Pause) -> bool:
        """Return whether a move or a narrow guard has let the transaction ignore a change to something that it used."""
        first = self._snapshots.first_revision
        if self._snapshots.revision != first or any(revision > first for revision in self.reads.keys.values()):
            return True
        guards = [RangeUnchanged(storage, "", None, first) for storage in self.partly_read]
        guards += [RangeUnchanged(one.storage, one.key, one.key + "\0", first) for one in self.reads.parents]
        pages = (guards[at : at + PAGE_WRITES] for at in range(0, len(guards), PAGE_WRITES))
        return not await self.hold(turn, pages)

    async def renew_parents(self, newest: base.Snapshot, turn: base.Pause) -> None:
        """Accept the newest versions of the parents that still have the referenced values."""
        newest = self._snapshots.with_columns(newest)
        parents = self.reads.parents
        for number, (parent, revision) in enumerate(parents.items(), 1):
            if not number % PAGE_WRITES:
                await turn()
            if parent.term_of is not None:
                entry = await newest.get(parent.storage, parent.key)
                if entry and entry.revision != revision and parent.term_of(parent.key, entry.value) == parent.term:
                    parents[parent] = entry.revision

    async def renew_parents_last(self) -> None:
        """Renew the parents right before the commit. Others can change them while this or an earlier step waits."""
        seen = self._snapshots.current_at
        for _ in range(_RENEWALS_MAX):
            with closing(self._snapshots.engine.snapshot()) as newest:
                if newest.revision == seen:
                    return
                seen = newest.revision
                await self.renew_parents(newest, base.at_once)

    # ── large transactions ────────────────────────────────────────────────────────────────────────────────────

    def widen(self) -> None:
        """Replace very many guards by a few for their ranges, to save memory."""
        if len(self.reads.keys) > READS_MAX:
            self._widen_keys()
        indexes = self.reads.indexes
        if len(indexes) > READS_MAX:
            for guard in [guard for guard in indexes if type(guard) is IndexUnchanged]:
                self.add_storage(guard.namespace)
                del indexes[guard]

    def _widen_keys(self) -> None:
        revisions = self.reads.keys
        by_storage: dict[str, list[str]] = {}
        for storage, key in revisions:
            by_storage.setdefault(storage, []).append(key)
        kept: dict[tuple[str, str], int] = {}
        for storage, keys in by_storage.items():
            if storage == SYSTEM_NAMESPACE or len(keys) <= min(_FEW_READS, READS_MAX):
                kept |= {(storage, key): revisions[storage, key] for key in keys}
            else:
                self.reads.ranges.add((storage, min(keys), max(keys) + "\0"))
        revisions.clear()
        revisions.update(kept)

    async def free(self, committed: list[Guard], pause: base.Pause) -> None:
        """Free the guards of a commit and the reads in steps, if they are many. The reads of the catalog stay."""
        if len(committed) <= DROPPED_READS:
            return
        while committed:
            del committed[-DROPPED_READS:]
            await pause()
        reads = list(self.reads.keys)
        while reads:
            for read in reads[-DROPPED_READS:]:
                if read[0] != SYSTEM_NAMESPACE:
                    del self.reads.keys[read]
            del reads[-DROPPED_READS:]
            await pause()
