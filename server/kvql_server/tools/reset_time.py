"""Correct the times in a store that are later than the system's clock, for the command ``kvql-server reset-time``.

Commits in a store never get an earlier time than the commits before them. So after one commit with a wrong time in the
future, all later commits get that time too. This command writes the whole store into a new file without future times.
The old files are kept with names that end in ``.before-repair``.

All future times are moved back by the same amount, but not before the last correct time. So later commits still have
later times, and AS OF TIMESTAMP works.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from kvql_server.catalog import records as catalog
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.disk import clock_file, manifest
from kvql_server.engines.disk.files import Files, Reader
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.entries import ChangedEntry, Entry
from kvql_server.engines.hashtable import assembly, recovery
from kvql_server.engines.hashtable.commit_times import LEAD_KEY, Lead
from kvql_server.engines.hashtable.history_archive.keeper import Keeper
from kvql_server.engines.hashtable.history_archive.reading import Archive
from kvql_server.engines.hashtable.lsm.file import Section
from kvql_server.engines.hashtable.lsm.output import Output
from kvql_server.engines.hashtable.lsm.stack import BEFORE_ALL, Stack
from kvql_server.engines.hashtable.persistence.changes import Changes
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.journal import Journal
from kvql_server.engines.journal_records import steps_in
from kvql_server.engines.store_lock import Lock
from kvql_server.system.clock import ManualClock, SystemClock
from kvql_server.tools import stranded_jobs
from kvql_server.tools.status import read_manifest
from kvql_server.tools.store_repair.repair_plan import copy_all


class Found(NamedTuple):
    """A store whose files were loaded. ``time`` is the newest time in the store, and ``now`` is the time of the
    system's clock. Both are in microseconds since 1970."""

    folder: str
    manifest: Manifest
    store: Store
    revision: int
    time: int
    now: int

    @property
    def is_followed(self) -> bool:
        """Whether ``now()`` is ahead too. Otherwise only commit times are, and newer expiry times are right."""
        return self.store.lead.trusted_time(self.time) > self.now


def read(files: Reader, folder: str, now: int) -> Found:
    """Load the store without changing its files. Raise ``Corrupted`` if it is damaged."""
    found, store = read_manifest(files, folder), Store()
    state = recovery.load(files, folder, found, store)
    return Found(folder, found, store, state.revision, state.time, now)


def stranded_queues(found: Found) -> list[stranded_jobs.StrandedQueue]:
    """Return the queues whose jobs a reset of this store would leave in the future."""
    found.store.start(found.revision)
    first_wrong = min((time for time in _times(found.store) if time > found.now), default=found.time)
    if found.is_followed:
        return list(
            stranded_jobs.find(found.store, found.now, range(first_wrong, found.time + 1), found.time - found.now)
        )
    # The commits after the correction are dated after the period, but their jobs have the right times.
    period = found.store.lead.period_ahead(found.store.commit_time, SystemClock())
    return list(stranded_jobs.find(found.store, found.now, range(first_wrong, period.stop + 1), len(period)))


def reset(files: Files, folder: str, now: int) -> list[str]:
    """Write a stopped store again, and move all times that are later than now to the present. Return the names of the
    copies of the old files."""
    # Open and close the store first, so that the log contains its newest revision. Otherwise, a power failure could
    # leave a layer that is newer than the log, and the store could not be opened.
    assembly.with_checkpoints(folder, files=files, clock=ManualClock(now)).close_now()
    lock = files.lock(folder)
    try:
        copies = _replace(files, read(files, folder, now))
        clock_file.start(SystemClock(), files, folder, now, may_write=True)  # replace the saved time, too
        return copies
    finally:
        lock.release()


def _replace(files: Files, found: Found) -> list[str]:
    folder, before, store = found.folder, found.manifest, found.store
    store.start(found.revision)
    right = max((time for time in _times(store) if time <= found.now), default=0)
    writer = _Writer(files, folder, before, Stack(), found.revision, found.now)
    writer.moved = _Moved(found.now, found.time - found.now, right)
    writer.set_at = _origins_of_expiries(store) if found.is_followed else None
    writer.period = store.lead.period_ahead(store.commit_time, SystemClock())
    store.commit_time = found.now
    try:
        directory = Changes(store, Stack(), found.now, 2**62).write(writer)
        layers = writer.finish(replace(directory, expired=BEFORE_ALL), ())
        history = _save_history(Folder(files, folder, replace(before, history=()), Lock()), found, writer)
        copies = copy_all(files, folder, [manifest.NAME, *sorted(before.files)])
        files.sync_folder(folder)
    except BaseException:
        writer.abandon()
        raise
    new = replace(before, checkpoint=None, segments=(), layers=layers, history=history)
    Folder(files, folder, before, Lock()).write(new)
    for name in sorted(before.files):
        files.remove(os.path.join(folder, name))
    files.sync_folder(folder)
    return copies


def _save_history(folder: Folder, found: Found, writer: _Writer) -> tuple[manifest.History, ...]:
    for journal in found.store.journals.values():
        writer.move_history(journal)
    found.store.archive = Archive(folder.files, folder.path)
    keeper = Keeper(folder, found.store, lambda: 2**62, 0)
    return keeper.save(keeper.unsaved(0, found.now))


def _times(store: Store) -> Iterator[int]:
    """Yield all times that the store contains, in microseconds since 1970."""
    for table in store.tables.values():
        for entry in table.entries.values():
            yield entry.created_at
            yield entry.updated_at
    for journal in store.journals.values():
        yield journal.floor_time or 0
        for record in journal.records(journal.floor, journal.newest):
            yield record.meta.time


def _origins_of_expiries(store: Store) -> dict[int, int]:
    """Return for each time of expiry the time of the first known commit that has written it.

    Later commits, such as those of UPDATE and RENAME KEY, have only passed it on."""
    origins: dict[int, int] = {}
    for entry in _states(store):
        if entry.expires_at is not None:
            origins[entry.expires_at] = min(entry.updated_at, origins.get(entry.expires_at, entry.updated_at))
    return origins


def _states(store: Store) -> Iterator[Entry]:
    """Yield the present states of all pairs, and those in the history."""
    for table in store.tables.values():
        yield from table.entries.values()
    for journal in store.journals.values():
        for record in journal.records(journal.floor, journal.newest):
            yield from (step.previous for step in steps_in(record) if step.previous is not None)


class _Moved(NamedTuple):
    """Computes the corrected time for each time in a store. All times are in microseconds since 1970.

    ``now`` is the time of the system's clock. Times after it are moved back by ``by``, but not before ``right``, the
    newest time in the store that is not in the future.
    """

    now: int
    by: int
    right: int

    def __call__(self, time: int) -> int:
        return time if time <= self.now else max(time - self.by, self.right)


class _Writer(Output):
    """Writes layers, and moves times in the future back."""

    moved: _Moved
    period: range
    set_at: dict[int, int] | None
    """None if expiry times stay as they are."""

    def add_pairs(self, section: Section, keys: Sequence[str], entries: Sequence[Entry]) -> int:
        if section.namespace == SYSTEM_NAMESPACE:
            entries = [replace(one, value=self._record(key, one.value)) for key, one in zip(keys, entries, strict=True)]
        return super().add_pairs(section, keys, list(map(self._entry, entries)))

    def move_history(self, journal: Journal) -> None:
        """Correct the times in a journal, before it is saved."""
        journal.recall(journal.floor)
        journal.floor_time = journal.floor_time and self.moved(journal.floor_time)
        steps = [step for record in journal.records(journal.floor, journal.newest) for step in steps_in(record)]
        journal.replace([replace(one, meta=self._meta(one.meta), previous=self._entry(one.previous)) for one in steps])

    def _meta(self, meta: Any) -> Any:
        return replace(meta, time=self.moved(meta.time))

    def _entry(self, entry: Any) -> Any:
        """Keep the time to live of a pair: its expiry moves back as far as the commit that set it."""
        if type(entry) is not ChangedEntry:
            return entry and replace(entry, meta=self._meta(entry.meta))
        meta = self._meta(entry.meta)
        ends = entry.expires_at
        if ends is not None and self.set_at is not None:
            set_at = self.set_at.get(ends, entry.updated_at)
            ends -= set_at - self.moved(set_at)
        return replace(entry, meta=meta, created_at=self.moved(entry.created_at), expires_at=ends)

    def _record(self, key: str, value: Any) -> Any:
        """Return a value of the system namespace with corrected times, if it describes a namespace or the clock.
        Return other values unchanged."""
        if key == LEAD_KEY:
            return Lead(period=(self.moved(self.period.start), self.moved(self.period.stop))).put().value
        if key.startswith(catalog.DROPPED):
            dropped = catalog.decode(value, catalog.Dropped)
            time = int(key.rpartition("/")[2])
            until = dropped.until and dropped.until - time + self.moved(time)
            return catalog.encode(replace(dropped, namespace=self._namespace(dropped.namespace), until=until))
        if key.startswith(catalog.NAMESPACE):
            return catalog.encode(self._namespace(catalog.decode(value, catalog.Namespace)))
        return value

    def _namespace(self, record: catalog.Namespace) -> catalog.Namespace:
        changes = tuple([replace(change, time=self.moved(change.time)) for change in record.changes])
        return replace(record, created_at=self.moved(record.created_at), changes=changes)
