"""Keep the tables of this process up to date by tailing the log that other processes write. It changes no file but
SHARED."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from contextvars import copy_context
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from kvql_server.engines import base, python_gc_tuning
from kvql_server.engines.disk import clock_file, manifest, record
from kvql_server.engines.disk.file_snapshot import Published, has_unpublished, pack, unpack
from kvql_server.engines.disk.files import SEE, File, Files, cannot_open
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.log import Log, Segment, SyncMode
from kvql_server.engines.disk.program_lock import CHAIN, END, LATE, OPENED, UNSURE, ProgramLock
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.commit_times import LEAD_KEY_BYTES, read_lead
from kvql_server.engines.hashtable.follower import Gap
from kvql_server.engines.hashtable.persistence.layers import LayerSaver
from kvql_server.engines.hashtable.recovery import Recovered
from kvql_server.engines.hashtable.resident import default_budget
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.hashtable.wal import WriteAheadLog

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.lsm.file import Layer
    from kvql_server.system.clock import Clock

START: Final = record.SEGMENT_HEADER_BYTES
LOST: Final = -1 << 80
"""A value that the word END never has. It stands for a position from which the log cannot be followed."""
_INTERVAL_US: Final = 300_000_000
_WHOLE_FILE: Final = 2**62


class Loaded(Struct):
    """A store that was read from its files."""

    wal: WriteAheadLog
    word: int = LOST
    """The position in the log up to which it was read."""
    is_chained: bool = True
    """Whether the checksum of the last record is known. Layers do not contain it."""


class Following:
    """The present parts of a program, and its position in the log. A reload replaces all of them."""

    def __init__(self, loaded: Loaded, lock: ProgramLock) -> None:
        self.catalog: Sequence[tuple[str, str | None]] = ()
        self.on_catalog: Callable[[], None] | None = None
        """A function that is called after other programs may have changed these ranges of the system namespace."""
        self.on_reload: list[Callable[[LayerSaver], None]] = []
        """Functions that get the new parts."""
        self.retired: list[tuple[Store, list[Layer]]] = []
        """Earlier stores that open snapshots still read."""
        self.has_new_catalog = False
        """Whether the last ``catch_up`` may have changed the catalog."""
        self._opened_in = copy_context()  # it has the budget that the user has chosen
        self._swap(loaded, lock)

    def _swap(self, loaded: Loaded, lock: ProgramLock) -> None:
        # if this is interrupted, some owners still have the old parts, so the next statement must reload again
        self.seen = LOST
        """The value of the word END up to which the tables are complete."""
        self.saver = LayerSaver(loaded.wal, _INTERVAL_US, keeps_spare_log=True)
        self.wal = loaded.wal
        self.wal.log.has_timer = False  # only the holder of the lock WRITE may write
        self.wal.log.on_failure = partial(_ask_for_repair, lock)
        self.lock = lock
        self._is_chained = loaded.is_chained
        for install in self.on_reload:
            install(self.saver)
        self.seen = loaded.word

    # ── following the log ─────────────────────────────────────────────────────────────────────────────────────

    def catch_up(self, word: int, *, salvages_layer: bool = False) -> None:
        """Apply the log up to this position. If that fails half-way, the next call reads the whole store again."""
        seen = self.seen
        self.seen = LOST
        self.has_new_catalog = False
        try:
            if min(seen, word) < 0 or self.wal.failed is not None:
                raise Gap
            self._read_to(*unpack(word))
        except (Gap, FileNotFoundError):
            lock = self.lock
            lock.check()
            if lock.read_only:
                lock = ProgramLock(lock.folder, read_only=True, wait_s=lock.wait_s)
            self.reload(self.wal.folder.files, lock, salvages_layer=salvages_layer)
            word = self.seen
            self.has_new_catalog = True
        self._announce(word)

    def announce_all(self) -> None:
        """Report that the catalog may have changed in any way, as after a reload."""
        self.has_new_catalog = True
        self._announce(self.seen)

    def _announce(self, word: int) -> None:
        """Report a new catalog, and then count the log as read up to this position."""
        if self.has_new_catalog and self.on_catalog is not None:
            self.seen = LOST
            purged = self.wal.store.purged
            self.on_catalog()
            self.wal.store.purged = purged  # the program that has purged a namespace also erases it
        self.seen = word

    def _read_to(self, number: int, offset: int) -> None:
        log = self.wal.log
        while log.segment.number < number:
            self._apply(log.segment.file.size(), is_synced=True)
            self._open_next_file()
        is_synced = log.mode == "always"
        # this program must show only durable commits, also beside programs that sync late
        if is_synced and self.lock.words[LATE] > pack(number, log.segment.end):
            _sync(log.segment.file, self.lock)
        self._apply(offset, is_synced=is_synced)
        if (log.segment.number, log.segment.end) != (number, offset):
            raise Gap

    def _open_next_file(self) -> None:
        log = self.wal.log
        folder = self.wal.folder
        old = log.segment
        path = os.path.join(folder.path, record.segment_name(old.number + 1))
        log.rotate(Segment(folder.files.open(path), path, old.number + 1, START), self.wal.store.revision)
        old.file.close()
        self.wal.reserved = 0  # a save will remove the file with the reservation
        header = record.decode_segment_header(log.segment.file.read_at(START, 0), path)
        if header.store.hex() != folder.manifest.store:
            raise Gap
        log.epoch = header.epoch
        self._note_growth(_WHOLE_FILE)

    def _apply(self, end: int, *, is_synced: bool) -> None:
        """Apply the records of the present log file up to this offset. Only zeros may follow them."""
        log = self.wal.log
        store = self.wal.store
        segment = log.segment
        data = segment.file.read_at(end - segment.end, segment.end)
        at = 0
        state = Recovered(self.wal.folder.manifest, revision=store.revision, reserved=self.wal.reserved)
        with store.mutex:
            while (read := record.read_record(data, at)) is not None:
                is_old = read.kind in record.COMMITS and read.revision <= state.revision
                if is_old or not self._continues(read, log.crc if self._is_chained else None):
                    raise Gap
                before = store.revision
                recovery.carry_out(read, state, store, segment.path, segment.end + at)
                if LEAD_KEY_BYTES in read.payload:  # this is faster than looking the pair up after each record
                    store.lead = read_lead(store)
                if not self.has_new_catalog and self._changes_catalog(before):
                    self.has_new_catalog = True
                    store.unsettle()
                log.crc = read.crc
                self._is_chained = True
                at = read.end
        if data[at:].strip(b"\0"):
            raise Gap
        log.skip(at, store.revision, is_synced=is_synced)
        self.wal.reserved = state.reserved
        self._note_growth(0)
        self.wal.clock.advance_to(store.lead.trusted_time(state.time))

    def _note_growth(self, size: int) -> None:
        if self.wal.on_growth is not None:
            self.wal.on_growth(size, 0)

    def _changes_catalog(self, after: int) -> bool:
        store = self.wal.store
        system = store.tables.get(base.SYSTEM_NAMESPACE)
        if system is None or system.changed <= after:
            return False
        guards = [base.RangeUnchanged(base.SYSTEM_NAMESPACE, *keys, after) for keys in self.catalog]
        return store.guards.broken(guards) is not None

    def whole_records(self, data: bytes) -> int:
        """Return the length of the whole records with which ``data`` continues the log."""
        at = 0
        crc = self.wal.log.crc if self._is_chained else None
        while (read := record.read_record(data, at)) is not None and self._continues(read, crc):
            at = read.end
            crc = read.crc
        return at

    def _continues(self, read: record.Record, crc: int | None) -> bool:
        return read.epoch == self.wal.log.epoch and crc in (None, read.previous)

    # ── for a writer ──────────────────────────────────────────────────────────────────────────────────────────

    def chain(self) -> None:
        """Learn the checksum that the next record must continue."""
        if not self._is_chained:
            self.wal.log.crc = self.lock.words[CHAIN]
            self._is_chained = True

    def publish_end(self) -> None:
        """Show the other programs the log up to its end, which must be durable unless the word LATE covers it."""
        words = self.lock.words
        log = self.wal.log
        if log.segment.end == START:
            words[CHAIN] = log.crc
        words[END] = self.seen = pack(log.segment.number, log.segment.end)

    # ── reading everything again ──────────────────────────────────────────────────────────────────────────────

    def reload(self, files: Files, lock: ProgramLock, *, salvages_layer: bool = False) -> None:
        """Read the store into new parts, and swap them in. Open snapshots keep the old tables, which no longer change.
        If this fails, the old parts stay."""
        old_lock = self.lock
        old = self.wal
        old_layers = self.saver.open_layers
        is_new = lock is not old_lock
        lock.is_alone &= is_new
        try:
            loaded = self._opened_in.run(
                load, files, lock, old.clock, old.log.mode, is_new=is_new, salvages_layer=salvages_layer
            )
            self._swap(loaded, lock)
        finally:
            if is_new:
                unused = old_lock if self.lock is lock else lock
                unused.release()
        old.log.segment.file.close()
        old.store.watchers.close()
        self.retired = [*self.retired, (old.store, old_layers)]
        self.close_retired()

    def close_retired(self) -> None:
        """Close the layers of earlier stores after their last snapshot. The garbage collector would do it too late."""
        for store, layers in self.retired:
            for table in store.tables.values():  # the garbage collector would let these add up during a long import
                if table.in_layers is not None:
                    table.in_layers.forget_hashes()
            # a watcher may still read the pairs of a TRUNCATE
            if not store.readers and not any(journal.sweeps for journal in store.journals.values()):
                for layer in layers:
                    if not layer.pins:
                        layer.close()
        self.retired = [one for one in self.retired if one[0].readers]


def load(
    files: Files, lock: ProgramLock, clock: Clock, sync: SyncMode, *, is_new: bool, salvages_layer: bool = False
) -> Loaded:
    """Open the layers, and read the log. If ``is_new``, the lock has not admitted others yet. If it ``salvages_layer``,
    it shows a bulk commit that its dead writer has not published."""
    is_alone = lock.is_alone
    store = Store(default_budget())
    with closing(Published(files, lock, gives_layers=True, salvages=salvages_layer)) as published:
        if is_new:
            lock.admit()
        with python_gc_tuning.without_collector():
            state = _read(published, lock.folder, store, is_alone=is_alone)
        if not is_alone:
            state.revision = max(state.revision, lock.words[OPENED])
        # a store without a log file is read again as soon as it has one
        last = state.scans[-1].segment if state.scans else manifest.Segment(manifest.NAME, -1, 0)
        file = published.opened[last.file]
        if is_alone:
            with suppress(OSError):  # a writer that was killed may have left commits that are not on the disk
                file.sync()
                if has_unpublished(published.manifest, 0):
                    files.sync_folder(lock.folder)
        elif lock.words[LATE] > pack(last.number, 0):
            _sync(file, lock)  # the new log counts all that it has read as durable
        del published.opened[last.file]  # it stays open
    end = state.scans[-1].end if state.scans else file.size()
    segment = Segment(file, os.path.join(lock.folder, last.file), last.number, end)
    store.start(state.revision, is_known=not is_new)
    clock_file.start(clock, files, lock.folder, store.lead.trusted_time(state.time), may_write=not lock.read_only)
    log = Log(segment, last.epoch, state.crc, state.revision, sync, lock, store.watchers.durable)
    if end > START:
        log.begun = -1  # the file has commits, so a save must begin a new one
    folder = Folder(files, lock.folder, published.manifest, lock)
    return Loaded(WriteAheadLog(folder, store, log, clock, state), published.word, state.records > 0)


def _sync(file: File, lock: ProgramLock) -> None:
    try:
        file.sync()
    except OSError:
        _ask_for_repair(lock)
        raise


def _ask_for_repair(lock: ProgramLock) -> None:
    """Let the next writer write the published commits again: a failed sync may have marked their pages as clean."""
    words = lock.words
    if not lock.read_only and words[LATE] > 0:
        words[UNSURE] = 1


def _read(published: Published, folder: str, store: Store, *, is_alone: bool) -> Recovered:
    """Read the checkpoint or the layers, and the log, into ``store``."""
    if is_alone:
        return recovery.load(published, folder, published.manifest, store)
    number, offset = unpack(published.word)
    segments = tuple(segment for segment in published.manifest.segments if segment.number <= number)
    state = Recovered(replace(published.manifest, segments=segments))
    recovery.read_all(published, folder, state, store)
    for scan in state.scans:  # all of it was published, so no crash explains a damaged end
        if scan.damaged or (scan.segment.number == number and scan.end != offset):
            path = os.path.join(folder, scan.segment.file)
            raise base.Corrupted(
                f"{path} is damaged at offset {scan.end}: confirmed commits are missing; "
                f"stop all processes that are using the store, then {SEE}"
            )
    return state


@contextmanager
def translated(folder: str) -> Iterator[None]:
    """Turn an OSError into an error of the engine."""
    try:
        yield
    except OSError as e:
        raise cannot_open(folder, e) from None
