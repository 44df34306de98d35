"""The recent changes of a namespace, ordered by revision (the number of the commit). WATCH and AS OF read them.

The tables contain only the newest state of each pair. A :class:`Step` is the change of one pair, and refers to its
earlier state. To read a namespace as it was at a revision, undo all later steps. The journal is limited by age and
size: the oldest commits are removed first. ``floor`` is the revision of the last one that was removed.

Some changes have no step of their own. If a bulk load creates many pairs, they are one :class:`Puts` record. If a pair
was created before the checkpoint that was read, ``implied`` finds its creation in the tables. In a folder, the changes
up to ``archived`` are only in files (``hashtable.history_archive``).
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, Final, TypeAlias

from kvql_server.engines import base
from kvql_server.engines.journal_records import (
    STEP_BYTES,
    Erased,
    Pending,
    Puts,
    Record,
    RunMeta,
    Step,
    Sweep,
    bytes_of,
    changes_of,
    step_bytes,
    with_erased,
)

WATCH_BYTES: Final = 1 << 20
"""The number of bytes of changes that a namespace without history keeps for those who watch it."""
UNSET_US: Final = 2**62
UNSET_BYTES: Final = 2**62
COMPACT_RECORDS: Final = 4096
FREE_CHANGES: Final = 64
"""The number of removed changes whose memory is freed at a time while a request waits. This takes about 20
microseconds."""
TRIM_CHANGES: Final = 16
"""The same for each new change, if the journal is too large. It must be more than 1, so that the journal shrinks. After
a large commit it is small, because up to 256 changes are added before other requests can run."""
WATCH_CHANGES: Final = 1024
"""About how many changes are given to a watcher at a time. They stay in memory until it has read them all."""
_GIVE_UP_BYTES: Final = 64 << 10

Read: TypeAlias = Callable[[Callable[[], Any]], Awaitable[Any]]
"""Calls a function that reads files, perhaps in another thread."""

_revision: Final = attrgetter("revision")
_time: Final = attrgetter("meta.time")


class Journal:
    """The recent changes of one namespace. Call all methods from the engine's thread."""

    __slots__ = (
        "_records", "_start", "archived", "bytes", "digests", "floor", "floor_time", "implied", "implied_runs",
        "implied_until", "keep_us", "limit", "namespace", "newest", "on_change", "pending", "sweeps", "trimmed",
    )  # fmt: skip

    def __init__(self, namespace: str, floor: int = 0, floor_time: int | None = None) -> None:
        self.namespace = namespace
        self.floor = floor
        """The journal has all changes after this revision."""
        self.floor_time = floor_time
        """The time of the last change that was removed from the journal, or None if all changes are here."""
        self.keep_us = base.HISTORY_US
        self.bytes = 0
        self.newest = floor
        """The revision of the last change in the namespace."""
        self.implied: Callable[[int, int], Iterable[tuple[str, Any]]] | None = None
        self.implied_until = 0
        """Pairs created up to this revision may be missing here. ``implied(after, until)`` finds them in the tables."""
        self.implied_runs: Sequence[RunMeta] = ()
        """The bulk loads among these creations, oldest first."""
        self.archived = 0
        """The changes up to this revision are not in memory."""
        self.on_change: Callable[[Sequence[Record]], None] | None = None
        """A function that is called with all new records, while somebody watches the namespace."""
        self.pending: Pending | None = None
        """The record of the large commit that is still being applied, if there is one."""
        self.sweeps: list[Sweep] = []
        """Those of the records that remove all pairs."""
        self.digests: Journal | None = None
        """The journal with the read digests of this namespace. It must not reach further back than this one."""
        self.trimmed = 0
        """The number of times that old changes were removed from the journal."""
        self._records: list[Record] = []
        self._start = 0  # records before this index were removed from the history, and their memory is free
        self.limit = base.HISTORY_BYTES

    @property
    def whole_after(self) -> int:
        """The revision after which every change has a record."""
        return max(self.floor, self.archived, self.implied_until)

    @property
    def has_records(self) -> bool:
        return self._start < len(self._records)

    def figures(self, now: int, revision: int) -> dict[str, int | None]:
        """Return the size and age of the history, for operators. A bulk load of many pairs counts as one change."""
        self.trim(now)
        forgotten = bisect_right(self._records, self.floor, lo=self._start, key=_revision)
        return {
            "changes": len(self._records) - forgotten,
            "bytes": self.bytes,
            "oldest_revision": self.floor if self.keep_us else revision,
            "oldest_time": self.floor_time,
        }

    # ── adding ────────────────────────────────────────────────────────────────────────────────────────────────

    def add(self, record: Record) -> None:
        """Append the record of the newest change."""
        self._records.append(record)
        self.newest = record.revision
        self.bytes += step_bytes(record) if type(record) is Step else bytes_of(record)
        if self.bytes > self.limit:
            self._trim_bytes()
        if self.on_change is not None:
            self.on_change((record,))

    def add_sweep(self, sweep: Sweep) -> None:
        self.sweeps.append(sweep)
        self.add(sweep)

    def replace(self, records: list[Record]) -> None:
        """Keep these records instead of all that are in memory."""
        self._records, self._start = records, 0
        self.bytes = sum(map(bytes_of, records))
        self.sweeps = [record for record in records if type(record) is Sweep]

    def add_new(self, steps: Sequence[Step]) -> None:
        """Append the records of the newest commit, which has only created pairs."""
        self._records += steps
        self.newest = steps[-1].revision
        self.bytes += STEP_BYTES * len(steps)
        self._trim_bytes(TRIM_CHANGES + len(steps))
        if self.on_change is not None:
            self.on_change(steps)

    def begin(self, pending: Pending) -> None:
        """Add a large commit whose writes are not in the tables yet. Call :meth:`complete` when they all are."""
        self.pending = pending
        self.add(pending)

    def carried_out(self, steps: Sequence[Step]) -> None:
        """Add changes of the large commit that are in the tables now. Readers see them after :meth:`complete`."""
        at = self._pending_at()
        self._records[at:at] = steps
        self.bytes += sum(map(step_bytes, steps))

    def complete(self) -> None:
        """Show the large commit to readers of the history, because all its changes have been added."""
        del self._records[self._pending_at()]
        self.pending = None
        # the commit may have changed nothing, such as TRUNCATE of an empty namespace
        last = self._records[-1].revision if self._start < len(self._records) else 0
        self.newest = max(self.floor, last)
        self._trim_bytes()

    def _pending_at(self) -> int:
        """Return the index of the large commit's record. Only one record of the same commit can follow it: the removal
        of all pairs."""
        pending, records = self.pending, self._records
        assert pending is not None
        at = bisect_right(records, pending.revision, lo=self._start, key=_revision) - 1
        while records[at] is not pending:
            at -= 1
        return at

    def keep(self, keep_us: int, bytes_max: int) -> None:
        """Set for how many microseconds changes are kept, and how many bytes they may need (at least 1 MB)."""
        self.keep_us = keep_us if bytes_max else 0
        self.limit = max(bytes_max, WATCH_BYTES) if self.keep_us else WATCH_BYTES
        self._trim_bytes()

    def keep_all(self) -> None:
        """Keep the history without a limit while the store opens, because the limits are read only after that."""
        self.keep_us, self.limit = UNSET_US, UNSET_BYTES

    def settle(self) -> None:
        """Set the default limits, unless :meth:`keep` has set others."""
        if self.limit == UNSET_BYTES:
            self.keep(base.HISTORY_US, base.HISTORY_BYTES)

    def load(self, floor: int, floor_time: int | None, steps: Iterable[Step]) -> None:
        """Add the changes that were read from a checkpoint. Call this before other changes are added."""
        self.floor, self.floor_time = floor, floor_time
        for step in steps:
            self.add(step)

    def shed(self, revision: int, floor: int, floor_time: int | None) -> list[Record]:
        """Drop the changes up to ``revision``, because files have those after ``floor``. Return the old records,
        so that the caller can free them a few at a time."""
        old, end = self._records, bisect_right(self._records, revision, lo=self._start, key=_revision)
        # do not call ``Sweep.forget``, because a watcher may still read the removed pairs
        self.replace(old[end:])
        self.archived, self.implied, self.implied_until = revision, None, 0
        self.implied_runs = ()
        self.raise_floor(floor, floor_time)
        return old

    # ── forgetting ────────────────────────────────────────────────────────────────────────────────────────────

    def raise_floor(self, floor: int, time: int | None) -> None:
        """Let the history begin after a revision, unless it begins later. ``trim`` frees the memory."""
        if floor > self.floor and (self.pending is None or floor < self.pending.revision):
            self.floor, self.floor_time, self.newest = floor, time, max(self.newest, floor)
            self._end_digests()

    def _end_digests(self) -> None:
        if self.digests is not None and self.digests.has_records:
            self.digests.raise_floor(self.floor, self.floor_time)

    def trim(self, now: int, limit: int = FREE_CHANGES) -> bool:
        """Remove the changes that are too old, or that need too much memory. One call frees the memory of at most about
        ``limit`` changes.

        Return whether there may be more to free.
        """
        # If the namespace keeps no history, do not remove changes here: they are kept until the next checkpoint.
        if self.keep_us:
            self._forget(bisect_right(self._records, now - self.keep_us, lo=self._start, key=_time))
        left = self._free(limit)
        return not left or not self._trim_bytes(left)

    def forget(self, revision: int) -> None:
        """Remove all changes up to ``revision`` from the journal."""
        self._forget(bisect_right(self._records, revision, lo=self._start, key=_revision))
        self._free(FREE_CHANGES)

    def give_up(self, limit: int) -> None:
        """Remove about ``limit`` of the oldest changes, because memory is short. This may remove the whole history."""
        # if the values are large, so many changes could be far more than the caller needs to free
        enough = self.bytes - max(self.bytes // 8, _GIVE_UP_BYTES)
        before = self.bytes
        while (limit := self._free(limit)) > 0 and self.bytes > enough:
            is_newest = self._start < len(self._records) and self._records[self._start].revision == self.newest
            # what is freed so far may be enough to save the undo of the newest commit
            if (is_newest and self.bytes < before) or not self._forget_first():
                return

    def _trim_bytes(self, limit: int = TRIM_CHANGES) -> bool:
        """Remove the oldest commits if the journal is too large. Free the memory of about ``limit`` changes. Return
        false if there is more to free."""
        while self.bytes > self.limit:
            limit = self._free(limit)
            if not limit:
                return False
            # keep the newest commit, because watchers of the namespace may not have received it yet
            if self._start == len(self._records) or self._records[self._start].revision == self.newest:
                return True
            if not self._forget_first():
                return True
        return True

    def _forget_first(self) -> bool:
        """Remove the changes of the oldest commit. Return false if there is none, or if it must be kept."""
        records, end = self._records, self._start + 1
        if end < len(records) and records[end].revision == records[end - 1].revision:
            end = bisect_right(records, records[end].revision, lo=end, key=_revision)
        return end <= len(records) and self._forget(end)

    def _forget(self, end: int) -> bool:
        """Remove the records before index ``end``, which must be the end of a commit. Their memory is freed later."""
        if self.pending is not None:
            end = min(end, bisect_left(self._records, self.pending.revision, lo=self._start, key=_revision))
        if end <= self._start or self._records[end - 1].revision <= self.floor:
            return False
        last = self._records[end - 1]
        self.floor, self.floor_time = last.revision, last.meta.time
        self.trimmed += 1
        self._end_digests()
        if self.floor >= self.implied_until:
            self.implied = None
            self.implied_runs = ()
        return True

    def _free(self, limit: int) -> int:
        """Free the memory of about ``limit`` removed changes. Return how much of ``limit`` is left."""
        records, at, floor = self._records, self._start, self.floor
        while limit > 0 and at < len(records) and records[at].revision <= floor:
            record = records[at]
            self.bytes -= bytes_of(record)
            if type(record) is Sweep:
                self.sweeps.pop(0).forget()
            records[at] = _NOTHING
            at += 1
            limit -= changes_of(record)
        self._start = at
        if at >= COMPACT_RECORDS and at * 2 >= len(records):
            del records[:at]
            self._start = 0
        return max(0, limit)

    # ── asking ────────────────────────────────────────────────────────────────────────────────────────────────

    def oldest(self, now: int, revision: int) -> int:
        """Return the oldest revision that can be read in the namespace. ``revision`` is the newest one of the store."""
        if self.keep_us == 0:
            return revision
        self.trim(now)
        return self.floor

    def find_revision(self, time: int, now: int, revision: int) -> Callable[[], int]:
        """Return a function that finds the revision of the last change at or before ``time``. It may search all pairs,
        in any thread. ``revision`` is the newest one of the store."""
        oldest = self.oldest(now, revision)
        if self.keep_us:
            if self.floor_time is None or time >= self.floor_time:
                at = bisect_right(self._records, time, lo=self._start, key=_time)
                last = max(self.floor, self._records[at - 1].revision if at > self._start else 0)
                is_known = self.implied is None or last >= self.implied_until
                created = () if self.implied is None or is_known else self.implied(last, self.implied_until)
                return lambda: max((state.revision for _, state in created if state.meta.time <= time), default=last)
        elif time >= now:
            return lambda: revision
        raise base.Compacted(
            f"the state at that time is no longer in the history of namespace {self.namespace}, which begins at "
            f"revision {oldest}",
            oldest,
        )

    def records(self, after: int, until: int) -> list[Record]:
        """Return the records that have changes between two revisions, oldest first. The first revision is excluded.

        The first and the last record may also have changes outside this range.
        """
        if self.pending is not None and after < self.pending.revision <= until:
            self.pending.finish()
        return self.between(after, until)

    def between(self, after: int, until: int) -> list[Record]:
        """Return the changes between two revisions, also those of a large commit that is not completely applied."""
        records = self._records
        first = bisect_right(records, after, lo=self._start, key=_revision)
        last = len(records) if self.newest <= until else bisect_right(records, until, lo=first, key=_revision)
        if first <= last < len(records) and type(run := records[last]) is Puts and run.first <= until:
            last += 1
        return records[first:last]

    def time_after(self, revision: int) -> int | None:
        """Return the time of the first change after a revision, or None if the journal does not have it."""
        at = bisect_right(self._records, revision, lo=self._start, key=_revision)
        is_known = max(self.floor, self.archived) <= revision and at < len(self._records)
        return self._records[at].meta.time if is_known else None

    def last_records(self, after: int, until: int, limit: int) -> list[Record]:
        """Return the records of the last commits between two revisions: about ``limit``, or one bulk load."""
        records = self._records
        first = bisect_right(records, after, lo=self._start, key=_revision)
        end = bisect_right(records, until, lo=first, key=_revision)
        if after < until and end < len(records) and type(run := records[end]) is Puts and run.first <= until:
            return [run]
        start = max(first, end - limit)
        for at in reversed(range(start, end)):
            if type(records[at]) is Puts:
                return records[at + 1 : end] or [records[at]]
        if start < end:
            start = bisect_left(records, records[start].revision, first, start, key=_revision)
        return records[start:end]

    def has_few(self, after: int, most: int) -> bool:
        """Return whether the changes after a revision are at most so many, and fit into the memory."""
        if self.sweeps and self.sweeps[-1].revision > after:
            return False
        return len(self._records) - bisect_right(self._records, after, lo=self._start, key=_revision) <= most

    def changed(self, after: int, start: str, end: str | None) -> bool:
        """Return whether a key of [start, end) changed after a revision. The journal must have all later changes."""
        for record in reversed(self.between(after, self.newest)):
            if type(record) is Step:
                if record.key >= start and (end is None or record.key < end):
                    return True
            elif type(record) is Puts or type(record) is Pending:
                if any(key >= start and (end is None or key < end) for key in _keys_after(record, after)):
                    return True
            elif type(record) is Erased or (type(record) is Sweep and record.table.holds(start, end)):
                return True
        return False

    def changed_keys(self, after: int) -> ChangedKeys:
        """Return the keys that changed after a revision. The journal must have all later changes."""
        keys: set[str] = set()
        sweeps: list[Sweep] = []
        for record in self.between(after, self.newest):
            if type(record) is Step:
                keys.add(record.key)
            elif type(record) is Puts or type(record) is Pending:
                keys.update(_keys_after(record, after))
            elif type(record) is Sweep:
                sweeps.append(record)
            elif type(record) is Erased:
                return _AnyKeys(keys)
        return ChangedKeys(keys, sweeps)

    def shown(self, until: int) -> int:
        """Return the newest revision up to ``until`` that watchers may see. They do not see a commit that is still
        being applied."""
        return until if self.pending is None else min(until, self.pending.revision - 1)

    def has_news(self, after: int, until: int) -> bool:
        """Return whether a watcher can get a commit after the revision ``after``, up to ``until``.

        If there are commits after ``until`` too, the result may be false by mistake. The watcher then gets all of them
        together, when the later ones are on the disk.
        """
        if self.pending is None:
            return after < self.newest <= until
        return bool(self.between(after, self.shown(until)))

    def commits(
        self, after: int, until: int, large: Callable[[int], Iterable[base.Change]] | None = None
    ) -> list[base.Commit]:
        """Return the next commits after the revision ``after`` and up to ``until``, oldest first.

        They have about ``WATCH_CHANGES`` changes. Raises :class:`base.Compacted` if some commits were removed.
        ``large`` takes the revision of a commit that has removed all pairs, and returns its changes.
        """
        self.check_kept(after)
        until = self.shown(until)
        self.recall(after)
        records = self._records
        at = bisect_right(records, after, lo=self._start, key=_revision)
        out: list[base.Commit] = []
        count = 0
        while at < len(records) and count < WATCH_CHANGES:
            record = records[at]
            if type(record) is Puts:
                fresh = _puts(record, after, until)
                out += fresh
                count += len(fresh)
                if record.revision > until:
                    break
                at += 1
                continue
            if record.revision > until:
                break
            last = at + 1
            if last < len(records) and records[last].revision == record.revision:
                last = bisect_right(records, record.revision, lo=last, key=_revision)
            meta = record.meta
            is_sweep = self.sweeps and any(sweep.revision == record.revision for sweep in self.sweeps)
            changes = large(record.revision) if large and is_sweep else _Changes(records[at:last])
            out.append(base.Commit(record.revision, meta.time, meta.user, meta.comment, changes))
            if type(records[last - 1]) is Erased:
                out[-1] = with_erased(out[-1], records[at:last])
            count += last - at
            at = last
        return out

    def check_kept(self, after: int, oldest: int = 0) -> None:
        """Raise :class:`base.Compacted` if the revision ``after`` is before ``floor``, or before ``oldest``."""
        if after < (oldest := max(oldest, self.floor)):
            begins = f"of namespace {self.namespace}, which begins at revision {oldest}"
            raise base.Compacted(f"revision {after} is no longer in the history {begins}", oldest)

    def recall(self, after: int) -> None:
        """Find the creations of pairs in the tables, if some after this revision have no record."""
        if self.implied is not None and after < self.implied_until:
            pairs = self.implied(self.floor, self.implied_until)
            self._recall(_created(pairs, self._implied_records(), self.implied_runs))

    async def recalled(self, after: int, read: Read) -> None:
        """Do the same while other requests run."""
        while self.implied is not None and self.floor <= after < self.implied_until:
            state = self.implied, self.floor, self._start
            pairs = self.implied(self.floor, self.implied_until)
            found = await read(partial(_created, pairs, self._implied_records(), self.implied_runs))
            if state == (self.implied, self.floor, self._start):
                self._recall(found)

    def _implied_records(self) -> list[Record]:
        """Return the records between which the creation of pairs may be missing."""
        records = self._records
        return records[self._start : bisect_right(records, self.implied_until, lo=self._start, key=_revision)]

    def _recall(self, records: list[Record]) -> None:
        """Replace the implied records by these, which include the creation of all pairs."""
        end = bisect_right(self._records, self.implied_until, lo=self._start, key=_revision)
        self.bytes += STEP_BYTES * (len(records) - (end - self._start))
        self._records, self._start = records + self._records[end:], 0
        self.newest = max(self.newest, records[-1].revision if records else 0)
        self.implied, self.implied_until = None, 0
        self.implied_runs = ()


def _created(pairs: Iterable[tuple[str, Any]], records: list[Record], runs: Sequence[RunMeta]) -> list[Record]:
    """Return the records, with a step for the creation of each pair that they lack."""
    found = {(state.revision, key): state for key, state in pairs}
    for record in records:
        if type(record) is Step:
            found.pop((record.revision, record.key), None)
    lasts = [run.last for run in runs]

    def meta_of(state: Any) -> Any:
        at = bisect_left(lasts, state.revision)
        return runs[at].meta if at < len(runs) and runs[at].first <= state.revision else state.meta

    # A checkpoint lists all remaining steps of these commits, so a missing creation is one that PURGE has erased.
    purged = {record.revision for record in records if type(record) is Erased}
    steps = [Step(at, meta_of(state), key, state, None) for (at, key), state in found.items() if at not in purged]
    return sorted([*records, *steps], key=_revision)


_NOTHING: Final = Puts(0, None, (), ())
"""A placeholder for changes whose memory was freed, until the list that contained them is shortened."""


def _keys_after(run: Puts | Pending, after: int) -> Collection[str]:
    """Return those keys of the record ``run`` that were written after the revision ``after``."""
    return run.keys if isinstance(run, Pending) else run.keys[max(0, len(run.keys) - (run.revision - after)) :]


class ChangedKeys:
    """The keys that changed after a revision. If a commit removed all pairs, their keys are looked up on demand."""

    __slots__ = ("_keys", "_sorted", "_sweeps")

    def __init__(self, keys: set[str], sweeps: Sequence[Sweep] = ()) -> None:
        self._keys = keys
        self._sorted: list[str] | None = None
        self._sweeps = sweeps

    def __contains__(self, key: str) -> bool:
        return key in self._keys or any(sweep.table.holds(key, key + "\0") for sweep in self._sweeps)

    def among(self, keys: Collection[str]) -> Collection[str]:
        """Return those of the given keys that may have changed."""
        return keys if self._sweeps else [key for key in self._keys if key in keys]

    def within(self, start: str, end: str | None) -> bool:
        """Return whether a changed key is in [start, end)."""
        if self._sorted is None:
            self._sorted = sorted(self._keys)
        at = bisect_left(self._sorted, start)
        if at < len(self._sorted) and (end is None or self._sorted[at] < end):
            return True
        return any(sweep.table.holds(start, end) for sweep in self._sweeps)


class _AnyKeys(ChangedKeys):
    """Stands for changes of which PURGE has erased some. Any key may be among them."""

    __slots__ = ()

    def __contains__(self, key: str) -> bool:
        return True

    def among(self, keys: Collection[str]) -> Collection[str]:
        return keys

    def within(self, start: str, end: str | None) -> bool:
        return True


def _puts(run: Puts, after: int, until: int) -> list[base.Commit]:
    first = run.revision - len(run.keys) + 1
    meta = run.meta
    return [
        base.Commit(
            revision,
            meta.time,
            meta.user,
            meta.comment,
            (base.Change(run.keys[revision - first], run.entries[revision - first], None),),
        )
        for revision in range(max(first, after + 1), min(run.revision, until) + 1)
    ]


class _Changes:
    """The changes of a commit, as a watcher receives them. To save memory, each change is created when the watcher
    reads it."""

    __slots__ = ("_records",)

    def __init__(self, records: Sequence[Record]) -> None:
        self._records = records

    def __iter__(self) -> Iterator[base.Change]:
        for record in self._records:
            if type(record) is Step:
                yield base.Change(record.key, record.entry, record.previous, record.expired)
