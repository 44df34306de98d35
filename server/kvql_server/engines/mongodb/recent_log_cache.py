"""Cache the newest records of the log in memory (the *window*), along with the statistics derived from all records.

The MongoDB collections contain every change up to ``floor``, and perhaps later ones. All later changes are in the
window. Adding a record is cheap, because only its keys are indexed; its values are decoded on demand.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, deque
from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from operator import attrgetter
from typing import Final

from kvql_server.engines.base import SYSTEM_NAMESPACE, Removed
from kvql_server.engines.mongodb import records
from kvql_server.engines.mongodb.purges import Purge, Purges
from kvql_server.engines.mongodb.records import EMPTY, Checkpoint, Decoded, Group, Record, Size, Span, State, plus
from kvql_server.engines.mongodb.state_cache import StateCache

KEPT_BYTES: Final = 8 << 20
"""Applied records stay in the window up to this weight."""
CACHE_BYTES: Final = 64 << 30
"""The upper limit for the cache, however much memory the server may use."""
_PLACE_BYTES, _RECORD_BYTES = 200, 2000
_LAST, _SLOT, _REVISION = attrgetter("last"), attrgetter("slot"), attrgetter("revision")


class Logged:
    """A group with its position in the log. Its commits have the revisions after ``base``, up to ``last``."""

    __slots__ = ("_decoded", "base", "group", "last", "rewritten", "slot", "time")

    def __init__(self, group: Group, record: Record, base: int) -> None:
        self.group, self.slot, self.time, self.base, self.last = (
            group,
            record.slot,
            record.time,
            base,
            base + group.commits,
        )
        self.rewritten = record.rewritten
        self._decoded: Decoded | None = None

    @property
    def decoded(self) -> Decoded:
        if self._decoded is None:
            self._decoded = records.decoded(self.group, self.base, self.time)
        return self._decoded

    @property
    def clears(self) -> list[tuple[str, Removed]]:
        return [
            (name, Removed(self.base + at, self.time, user, comment, False))
            for name, at, user, comment in self.group.clears
        ]


def logged(record: Record) -> list[Logged]:
    out, base = [], record.last - sum([group.commits for group in record.groups])
    for group in record.groups:
        out.append(Logged(group, record, base))
        base += group.commits
    return out


def weight(record: Record) -> int:
    """Estimate the bytes of memory that a record takes in the window."""
    return _RECORD_BYTES + sum([len(group.body) + _PLACE_BYTES * len(group.written) for group in record.groups])


class Window:
    def __init__(self, head: Record, checkpoint: Checkpoint, cache_bytes: int) -> None:
        self.head = self.floor = self.applied = head
        """The newest known record, the last one that has left the window, and the one up to which all are applied."""
        self.records: deque[Record] = deque()
        self.groups: list[Logged] = []
        self.touched: dict[str, Logged] = {}
        """The last group that has written each place."""
        self.sizes, self.clears = checkpoint.sizes, checkpoint.clears
        self.due = 0
        """No pair expires before this time."""
        self.lag_bytes = self._bytes = 0
        """The weight of the records after ``applied``."""
        self.cache = StateCache(min(cache_bytes, CACHE_BYTES))
        """The states of some places at ``floor``. It is valid only for places that are not in ``touched``."""
        self.has_dropped_columns = False
        """Whether upkeep may rewrite stored rows, to erase their dropped columns."""
        self.purges = Purges()
        self._purged: dict[str, int] = {}
        self._changed: dict[str, int] = {}
        self._begun = head.last
        self._pins = Counter[int]()

    # ── following the log ─────────────────────────────────────────────────────────────────────────────────────

    def take(self, record: Record) -> list[Logged]:
        """Add the record that follows ``head``, and return its groups."""
        groups = logged(record)
        for one in groups:
            self.touched.update(dict.fromkeys(one.group.written, one))
            self.due = min(self.due, one.group.first_expiry)
            for storage, growth in one.group.sizes.items():
                self._changed[storage] = one.last
                self.sizes[storage] = plus(self.sizes.get(storage, EMPTY), growth)
                if not self.sizes[storage][0]:
                    del self.sizes[storage]
            for storage, clear in one.clears:
                self.clears.setdefault(storage, []).append(clear)
            if one.group.purge is not None:
                self.purges.add(Purge(record, one.group, one.base))
            if one.group.purge is not None or record.rewritten:
                storages = one.group.sizes.keys() - {SYSTEM_NAMESPACE}
                self._purged |= {name: max(self.purged(name), record.last, record.rewritten) for name in storages}
        if record.swept > self.head.swept:
            self._forget(record.swept)
        if record.erased > self.head.erased or record.rewritten:
            self.cache.clear()
        self.groups += groups
        self.records.append(record)
        self.head = record
        self.lag_bytes += (size := weight(record))
        self._bytes += size
        if record.rewritten:
            # The changes of erased keys are missing, so the earlier records would show outdated states of these keys.
            # PURGE only rewrites applied records, so the collections can take their place.
            self.advance(record.slot)
            self._drop(record.slot, 0)
        return groups

    def _forget(self, swept: int) -> None:
        """Forget the figures that only deleted documents need."""
        # A cached row may have dropped columns, which a write would copy into the log again. A cached pair may belong
        # to a storage that was emptied, and would reappear when that is forgotten.
        is_cache_outdated = self.has_dropped_columns
        for storage, clears in list(self.clears.items()):
            is_cache_outdated |= any(self.head.swept < clear.revision <= swept for clear in clears)
            # keep the last one: the history may have a pair that it removed, and whose key was written much later
            del clears[: max(0, bisect_right(clears, swept, key=_REVISION) - 1)]
            if self.changed(storage) <= swept:
                del self.clears[storage]
                is_cache_outdated = True
        self._changed = {storage: last for storage, last in self._changed.items() if last > swept}
        self._purged = {storage: last for storage, last in self._purged.items() if last > swept}
        self.purges.forget(min(swept, self.floor.last, self.head.erased))
        self._begun = max(self._begun, swept)
        if is_cache_outdated:
            self.cache.clear()
        else:
            self.cache.discard_tombstones()

    def record(self, slot: int) -> Record:
        return self.records[slot - self.floor.slot - 1]

    def advance(self, slot: int) -> None:
        """Note that all records up to ``slot`` are applied, and remove old ones that no read needs."""
        while self.applied.slot < min(slot, self.head.slot):
            self.applied = self.record(self.applied.slot + 1)
            self.lag_bytes -= weight(self.applied)
        self._drop(min([self.applied.slot, *self._pins]), KEPT_BYTES)

    def _drop(self, last: int, kept_bytes: int) -> None:
        """Remove the oldest records, at most up to the slot ``last``, until the others weigh only ``kept_bytes``."""
        count, touched = 0, self.touched
        while self.floor.slot < last and (self._bytes > kept_bytes or self.floor.last < self.head.swept):
            self.floor = self.records.popleft()
            self._bytes -= weight(self.floor)
            count += len(self.floor.groups)
        for one in self.groups[:count]:
            self.cache.discard(one.group.written)
            for place in one.group.written:
                if touched[place] is one:
                    del touched[place]
        del self.groups[:count]

    @contextmanager
    def pinned(self) -> Iterator[int]:
        """Keep the records that are not applied yet, because a read that begins now may not see their changes.

        Yield the applied slot. A record that PURGE has rewritten can still move ``floor`` beyond that slot, and the
        read must then be repeated."""
        slot = self.applied.slot
        self._pins[slot] += 1
        try:
            yield slot
        finally:
            self._pins[slot] -= 1
            if not self._pins[slot]:
                del self._pins[slot]

    def remember(self, place: str, state: State | None) -> None:
        self.cache.put(place, state)

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    def after(self, revision: int) -> list[Logged]:
        return self.groups[bisect_right(self.groups, revision, key=_LAST) :]

    def after_slot(self, slot: int) -> list[Logged]:
        return self.groups[bisect_right(self.groups, slot, key=_SLOT) :]

    def places(self, span: Span, revision: int) -> set[str]:
        """Return the places of a range that the groups with commits after a revision have written."""
        if self.changed(records.storage_of(span[0])) <= revision:
            return set()
        return {place for one in self.after(revision) for place in one.group.within(span)}

    def state(self, place: str, revision: int) -> State | None:
        """Return the state of a touched place at a revision. If it is too old for the window, return a newer one."""
        one = self.touched[place]
        while True:
            for state in reversed(one.decoded.chains[place]):
                if state is None or state.revision <= revision:
                    return state
            assert state is not None
            if state.revision <= self.floor.last:
                return state
            one = self.groups[bisect_right(self.groups, state.revision - 1, key=_LAST)]

    def changed(self, storage: str) -> int:
        """Return a revision after which the storage has not changed."""
        return self._changed.get(storage, self._begun)

    def purged(self, storage: str) -> int:
        """Return the revision up to which a recent PURGE has changed the history of a storage, or 0. At earlier
        revisions, the storage's size and indexes no longer match its pairs."""
        return self._purged.get(storage, 0)

    def visible(self, one: Logged) -> Logged:
        """Return a group without the changes that PURGE has erased."""
        group = self.purges.cleaned(one.group, one.base, one.time, one.rewritten)
        if group is one.group:
            return one
        clean = copy(one)
        clean.group = group
        clean._decoded = None
        return clean

    def cleared(self, storage: str, revision: int) -> int:
        """Return the last commit up to ``revision`` that emptied the storage, or 0. Older states do not count."""
        clears = self.clears.get(storage)
        at = 0 if clears is None else bisect_right(clears, revision, key=_REVISION)
        return clears[at - 1].revision if clears and at else 0

    def size(self, storage: str, revision: int) -> Size | None:
        """Return the size of a storage at a revision, or None if the window cannot tell."""
        size = self.sizes.get(storage, EMPTY)
        if self.changed(storage) <= revision:
            return size
        later = [one for one in self.after(revision) if storage in one.group.sizes]
        if revision < self.floor.last or (later and later[0].base < revision):
            return None
        for one in later:
            size = plus(size, one.group.sizes[storage], -1)
        return size

    def checkpoint(self) -> Checkpoint:
        """Return the figures at ``applied``."""
        last, sizes = self.applied.last, dict(self.sizes)
        for one in self.after(last):
            for storage, growth in one.group.sizes.items():
                sizes[storage] = plus(sizes.get(storage, EMPTY), growth, -1)
        clears = {storage: [one for one in some if one.revision <= last] for storage, some in self.clears.items()}
        return Checkpoint(
            {name: size for name, size in sizes.items() if size[0]}, {n: c for n, c in clears.items() if c}
        )
