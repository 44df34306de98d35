"""Save a store in a folder as layers, and keep its MANIFEST.

This module takes no lock. Call the methods that write only while nobody else changes MANIFEST: in a program inside
``maintenance.program.Access.changing``, and in a server in its worker. If one fails, the log still has all commits.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.log import ALLOCATE_MIN, FULL
from kvql_server.engines.entries import Meta
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.history_archive.keeper import Keeper, Unsaved
from kvql_server.engines.hashtable.lsm.levels import spread_blocks
from kvql_server.engines.hashtable.lsm.stack import LOOK_UP_PAIRS, Stack
from kvql_server.engines.hashtable.persistence import Attempts, room
from kvql_server.engines.hashtable.persistence.changes import Changes
from kvql_server.engines.hashtable.wal import WriteAheadLog

if TYPE_CHECKING:
    from kvql_server.engines.bulk import Bulk
    from kvql_server.engines.hashtable.lsm.bulk import BulkLayer
    from kvql_server.engines.hashtable.lsm.file import Layer
    from kvql_server.engines.hashtable.persistence.gradual import GradualStep
    from kvql_server.engines.hashtable.persistence.merger import Merger

SPARE_LOG_BYTES: Final = 16 << 20
SPARE_LOG_FILES: Final = 64
"""How much of the log stays after layers have its commits, so that idle programs can still follow it."""
_MANY_WRITES: Final = 256


class LayerSaver:
    """The layers and the archive of an open store."""

    def __init__(
        self, wal: WriteAheadLog, interval_us: int, *, is_served: bool = False, keeps_spare_log: bool = False
    ) -> None:
        """Values whose history has ended may stay in the files for ``interval_us``. If the store ``is_served``, commits
        go on during a save."""
        store = wal.store
        assert store.resident is not None
        self.wal = wal
        self.store = store
        self.folder = wal.folder
        self.interval_us = interval_us
        self.is_served = is_served
        self.resident = store.resident
        self.stack = store.resident.stack
        """The layers that MANIFEST named when it was last read. The tables may still lie on older ones."""
        self.attempts = Attempts()
        self.room = room.Room(wal.folder, wal.clock, interval_us)
        self.keeper = Keeper(wal.folder, store, self.room.allowed, interval_us)
        self.began = wal.clock.now() if wal.recovered.began is None else wal.recovered.began
        """The time of the last erasure before the opening, or else that of the first commit."""
        self.owes_erasure = False
        """Whether values of a purged namespace are still in the files."""
        self.unsavable_bytes = 0
        """The size of the log if ``merges.free_spare`` has failed to save it, or else 0."""
        self.unfinished: BulkLayer | None = None
        """The bulk commit whose files must stay, although MANIFEST does not name them yet."""
        self.index_copies: dict[str, set[str]] = {}
        """Likewise, the names of the layers of each index that is being built."""
        self.gradual: GradualStep | None = None
        """The unfinished step of merging. It is dropped when ``stack`` changes."""
        self.history_time: Callable[[], int] = wal.clock.now
        """Returns the time by which histories are shortened. Their limits at this time must be known."""
        self.release_replaced: Callable[[], None] = self.adopt
        """Stops using replaced layers. They keep their disk space as long as anything has them open."""
        self._keeps_spare_log = keeps_spare_log
        self._earlier = {scan.segment.number: scan.end for scan in wal.recovered.scans}
        """The lengths of earlier log files, as far as they are known."""
        self._taken_removals = 0
        self._saved_removals = 0
        """``wal.removals`` at the start of the last save, and at the start of the last one that has succeeded."""
        self._merger: Merger | None = None
        self.keeper.space.allowed_for_floor = partial(self.room.for_saves, 0)
        wal.on_full = self.keeper.space.attempt
        wal.savable_growth = self._savable_growth

    # ── the state ─────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def revision(self) -> int:
        """The newest revision in the layers."""
        return self.folder.manifest.revision

    @property
    def is_converted(self) -> bool:
        """Whether the layers can be merged. Those of older formats contain the history until the next save."""
        return self.folder.manifest.history is not None

    @property
    def log_bytes(self) -> int:
        current = self.wal.log.segment
        earlier = [one.number for one in self.folder.manifest.segments if one.number < current.number]
        return current.end + sum(self._earlier.get(number, 0) for number in earlier)

    @property
    def unsaved_removals(self) -> int:
        return self.wal.removals - self._saved_removals

    @property
    def merger(self) -> Merger:
        if self._merger is None:  # most short programs write no layer
            from kvql_server.engines.hashtable.persistence.merger import Merger

            self._merger = Merger(self.folder, self.store, self.room, self.interval_us)
        return self._merger

    @property
    def is_erasing(self) -> bool:
        """Whether an erasure has begun, and needs further steps."""
        return self._merger is not None and self._merger.is_erasing

    @property
    def has_purged_rows(self) -> bool:
        """Whether the files may contain rows that PURGE has erased."""
        return bool(self.keeper.archive.erasures or self.stack.purged)

    @property
    def open_layers(self) -> list[Layer]:
        return [*self.resident.stack.layers, *self.stack.layers]

    def sample_ranges(self, namespace: str, count: int, least: int) -> list[tuple[str, str]]:
        stack = self.stack
        if stack.totals(namespace).pairs < least:
            return []
        return spread_blocks(stack.parts(namespace), count)

    def status(self) -> dict[str, Any]:
        waits = self.room.erasure_waits
        error = self.attempts.error
        if error is None and self.is_served:  # an operator has no other way to learn of these
            damaged = [layer.path for layer in self.stack.layers if layer.path in self.merger.damaged]
            if damaged:
                error = f"{damaged[0]} is damaged"
            elif waits:
                error = "erasure waits for room"
        figures = {"last_checkpoint": self.attempts.saved_at, "checkpoint_error": error, "erasure_waits": waits}
        return figures | self.room.figures()

    def check_whole(self) -> None:
        """Raise ``Damaged`` if a table lacks a commit, which must then stay in the log."""
        for table in list(self.store.tables.values()):
            table.check_whole()

    # ── the tables ────────────────────────────────────────────────────────────────────────────────────────────

    def read_ahead(self, transactions: Sequence[base.Transaction]) -> bool:
        """Read the old entries and unique indexes that commits will need, because damage in the middle of a commit
        would stop the engine. Return whether one of them truncates a namespace."""
        tables = self.store.tables
        indexes = self.store.indexes
        truncates = False
        for transaction in transactions:
            if len(transaction.writes) >= _MANY_WRITES:
                self._load_tables(transaction.writes)
            for write in transaction.writes:
                table = tables.get(write.namespace)
                if isinstance(write, base.Clear):
                    truncates = True
                    tables = {name: table for name, table in tables.items() if name != write.namespace}
                elif table is not None and table.in_layers is not None:
                    table.in_layers.check_whole()
                    table.get(write.key)
            if indexes.enforced and self.resident.reads_unique(transaction.writes):
                indexes.check_ahead(transaction.writes, self.wal.clock.now())
        return truncates

    def _load_tables(self, writes: Sequence[base.Write]) -> None:
        """Load the tables of which a commit would look up so many pairs that this takes longer."""
        names = Counter([one.namespace for one in writes])
        for table in filter(None, map(self.store.tables.get, names)):
            if table.in_layers is not None and (unknown := names[table.name] - len(table.in_layers.cache)) > 0:
                table.in_layers.read += 2 * LOOK_UP_PAIRS * unknown
            if names[table.name] >= _MANY_WRITES:
                self.resident.before_writes(table, names[table.name])
                self.resident.widen_cache(table, names[table.name])

    def move_tables(self) -> None:
        """Move the tables onto the newest layers, as far as open snapshots allow it."""
        with self.store.mutex:
            self.resident.adopt(self.stack)

    def adopt(self) -> None:
        """Move the tables, and free the columns that still use the old layers."""
        self.move_tables()
        for _ in self.store.frames.tidy(self.wal.clock.now()):
            pass

    # ── saving ────────────────────────────────────────────────────────────────────────────────────────────────

    def save(self, *, erases: bool = False) -> None:
        """Write layers, and remove the log before them. If it ``erases``, also remove the spare log files. A program
        must have begun a new log file."""
        is_first = not self.stack.layers
        with self.returning_space(erases=erases):
            self._save_changes(erases=erases)
        if is_first:
            self.room.end_delay()

    def _save_changes(self, *, erases: bool) -> None:
        self.check_whole()
        changes, unsaved = self._rotate_and_take() if self.is_served else self._take_changes()
        erases = erases or bool(unsaved.erasures)
        try:
            with self.merger.output(self.stack, changes.revision, changes.now) as output:
                output.reserve = self.reserve_layer
                layers = output.finish(changes.write(output), self.folder.manifest.layers)
                history = self.keeper.save(unsaved, erases=erases, layer_bytes=output.written)
        finally:
            self.store.threads.inside(changes.close)
        found = self.folder.manifest
        current = self.wal.log.segment
        segments = tuple(segment for segment in found.segments if segment.number >= current.number)
        new = replace(found, checkpoint=None, layers=layers, segments=segments, history=history)
        if unsaved.erasures:
            new = self._with_marks(new, unsaved)
        # the first save counts as an erasure, so older log files must not outlive it
        self.publish(new, keeps_log=not erases and bool(found.layers))
        self.attempts.saved_at = changes.now
        self._saved_removals = self._taken_removals

    def _with_marks(self, new: manifest.Manifest, unsaved: Unsaved) -> manifest.Manifest:
        """Add a map in which the layers with purged rows are overdue. Only the log, which ends now, has their keys."""
        from kvql_server.engines.hashtable.lsm.merging import Job
        from kvql_server.engines.hashtable.persistence import damaged_file_copies

        damaged_file_copies.remove_broken(self.folder, unsaved.erasures)
        stack = Stack.open(self.folder.files, self.folder.path, new, self.stack.layers)
        layers, _ = self.merger.step(stack, Job(marks=unsaved.erasures), unsaved.now, 1)
        return replace(new, layers=layers)

    def _take_changes(self) -> tuple[Changes, Unsaved]:
        self._taken_removals = self.wal.removals
        now = self.history_time()
        unsaved = self.keeper.unsaved(self.stack.revision, now)
        return Changes(self.store, self.stack, now, self.resident.budget), unsaved

    def _rotate_and_take(self) -> tuple[Changes, Unsaved]:
        """Take the changes at the moment at which the log begins a new file, so that no commit falls in between."""
        old = self.wal.log.segment
        taken = self.wal.rotate(self._take_changes)
        self._earlier[old.number] = old.end
        return taken

    def tend_history(self, size: int) -> None:
        """Remove history that has ended or exceeds its budget. Write about ``size`` bytes for it, or one volume."""
        history = self.keeper.tend(self.history_time(), size)
        self.publish(replace(self.folder.manifest, history=history), keeps_log=False)

    def bulk_layer(self, bulk: Bulk, time: int = 0) -> BulkLayer:
        """Begin the layers of a bulk commit. All earlier commits must be saved. ``time`` is a result of
        ``wal.commit_time`` from before that save, unless the commit gets its time later."""
        from kvql_server.engines.hashtable.lsm.bulk import BulkLayer

        about = bulk.transaction
        now = self.wal.clock.now()
        meta = Meta(max(now, time), about.user, about.comment, about.statements, about.origin)
        layer = BulkLayer(self.folder, self.store, self.stack, bulk, meta, self.keeper.bulk(now))
        layer.writer.reserve = self.reserve_layer
        return layer

    # ── MANIFEST ──────────────────────────────────────────────────────────────────────────────────────────────

    def publish(self, new: manifest.Manifest, *, keeps_log: bool) -> None:
        """Replace MANIFEST, and then remove the files that it does not name."""
        folder = self.folder
        stack = Stack.open(folder.files, folder.path, new, self.stack.layers)
        folder.write(new)
        self.keeper.archive.follow(new, stack)
        if stack.layers != self.stack.layers:  # otherwise the tables need not move
            self.gradual = None
            self.stack = stack
        self.attempts.error = None
        self.remove_unlisted(keeps_log=keeps_log)

    def switch_to(self, new: manifest.Manifest) -> None:
        """Make a bulk commit durable: write its MANIFEST, with a new log file. The log is then ``broken`` until the
        tables show the commit."""
        wal = self.wal
        folder = self.folder
        found = folder.manifest
        wal.broken = "a bulk commit was interrupted"  # until it is known which MANIFEST is on the disk
        try:
            segment = folder.new_segment(new)
        except (OSError, base.StoreFull) as e:
            with suppress(OSError, base.EngineError):
                if manifest.read(folder.files, folder.path) == found:
                    wal.broken = None
                    self.make_room()
            if wal.broken is None:
                raise
            raise base.OutcomeUnknown(wal.broken) from e
        wal.restart(segment, new.revision)

    def read_manifest(self) -> None:
        """Open the layers that other programs have written."""
        folder = self.folder
        folder.manifest = manifest.read(folder.files, folder.path)
        if [layer.name for layer in self.stack.layers] != [layer.file for layer in folder.manifest.layers]:
            self.gradual = None
            self.stack = Stack.open(folder.files, folder.path, folder.manifest, self.stack.layers)
        self.keeper.archive.follow(folder.manifest, self.stack)

    def unlisted(self) -> list[str]:
        """Return the names of the files that the store no longer needs."""
        spared = set() if self.unfinished is None else self.unfinished.names
        spared.update(*self.index_copies.values())
        names = recovery.unlisted(self.folder.files, self.folder.path, self.folder.manifest)
        return [name for name in names if name not in spared]

    def remove_unlisted(self, *, keeps_log: bool) -> None:
        folder = self.folder
        names = self.unlisted()
        if keeps_log and self._keeps_spare_log:
            spare = self._spare_log(names)
            names = [name for name in names if name not in spare]
        if names:
            recovery.remove_leftovers(folder.files, [os.path.join(folder.path, name) for name in names])
            folder.files.sync_folder(folder.path)

    def _spare_log(self, names: list[str]) -> set[str]:
        """Choose the newest log files among these names that fit into the limits."""
        current = record.segment_name(self.wal.log.segment.number)
        earlier = [name for name in reversed(names) if name.startswith("log-") and name < current]
        left = SPARE_LOG_BYTES
        kept = set()
        for name in earlier[:SPARE_LOG_FILES]:
            file = self.folder.files.open(os.path.join(self.folder.path, name))
            left -= file.size()
            file.close()
            if left >= 0:
                kept.add(name)
        return kept

    # ── disk space ────────────────────────────────────────────────────────────────────────────────────────────

    def reserve_layer(self, written: int, size: int) -> None:
        """Make room for ``size`` more bytes of a save or a bulk commit, or raise OSError."""
        while (missing := written + size - self.room.for_saves(written)) > 0:
            if not self.keeper.space.give_way(missing):
                raise room.NoRoom(missing)

    def _savable_growth(self) -> int:
        """Return the bytes by which the log may grow. Each of them is needed twice: in the log, and in its layer."""
        segment = self.wal.log.segment
        allocated = max(0, segment.allocated - segment.end)
        # a save begins with a new log file, which allocates space at once
        return (self.room.for_saves(allocated) - ALLOCATE_MIN - self.measure_log()) // 2

    def measure_log(self) -> int:
        """Return the size of the unsaved log. Unlike ``log_bytes``, this includes the files of a program's failed
        saves."""
        current = self.wal.log.segment
        size = current.end
        for segment in self.folder.manifest.segments:
            if segment.number < current.number:
                path = os.path.join(self.folder.path, segment.file)
                # another program may have saved the file and removed it
                with suppress(OSError), closing(self.folder.files.open(path)) as file:
                    size += file.size()
        return size

    def is_crowded(self, size: int) -> bool:
        """Return whether the log must be saved before it takes ``size`` more bytes of the spare space.

        The updates of jobs write whole rows, and could otherwise use up the room that the save needs."""
        log_bytes = self.measure_log()
        if self.revision == self.store.revision or self.unsavable_bytes <= log_bytes < self.unsavable_bytes * 5 // 4:
            return False  # there is nothing to save, or this has just failed
        return self.room.has_less_than(3 * (log_bytes + size))

    def make_room(self) -> None:
        """Remove the files that the store does not need, such as spare log files."""
        folder = self.folder
        if self.unfinished is not None:
            return
        if manifest.read(folder.files, folder.path) != folder.manifest:
            return  # a change of MANIFEST has failed half-way, so the files of both must stay
        room.remove_unneeded(folder.files, folder.path)

    @contextmanager
    def returning_space(self, *, erases: bool) -> Iterator[None]:
        """If the work inside runs out of space, free all that upkeep has taken."""
        try:
            yield
        except OSError as e:
            if e.errno in FULL:
                with suppress(OSError):
                    self.make_room()
                if (old := self.keeper.archive.old) is not None:
                    self.room.report_conversion(old.bytes + self.stack.old_bytes - self.room.allowed())
                if erases:
                    self.room.delay_erasure(e)
            raise

    def close(self) -> None:
        self.gradual = None
        for layer in self.open_layers:
            layer.close()
