"""The engine of programs on a folder. It writes layers, and reads pairs from them when they are needed.

All this work is done in the caller's thread, between two statements. If it fails, the log still has all commits.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

import msgspec

from kvql_server.engines import base
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import Lock, SparingFiles
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.log import FULL, Log, SyncMode
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.archive import space
from kvql_server.engines.hashtable.archive.keeper import Keeper, Unsaved
from kvql_server.engines.hashtable.engine import RETRY_US, HashTableEngine
from kvql_server.engines.hashtable.follower import Follower
from kvql_server.engines.hashtable.layers import room, saving, stored_index
from kvql_server.engines.hashtable.layers.erasure import Deadlines
from kvql_server.engines.hashtable.layers.file import Damaged
from kvql_server.engines.hashtable.layers.levels import spread_blocks
from kvql_server.engines.hashtable.layers.resident import default_budget
from kvql_server.engines.hashtable.layers.stack import LOOK_UP_PAIRS, Stack
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.hashtable.table import Table
from kvql_server.system.clock import Clock
from kvql_server.system.logs import logger

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.layers.merger import Merger
    from kvql_server.engines.hashtable.layers.merging import Job
    from kvql_server.engines.row_layouts import Scrub
from kvql_server.engines.entries import Meta

if TYPE_CHECKING:
    from kvql_server.engines.bulk import Bulk
    from kvql_server.engines.hashtable.layers.bulk import BulkLayer

RUNNING = (2048, 1 << 20)
CLOSING = (256, 32 << 10)
"""The commits, or the bytes of log, from which a running and a closing program write a layer."""
LOAD_BYTES: Final = 32 << 20
"""The same in bytes during a bulk load, if the memory and the disk allow it."""
CALL_BYTES = 2 << 20
"""One call of a program that has written so many bytes of log saves them before it returns."""
IMPORT_PAIRS = 8192
"""If few commits of a bulk load have written so many pairs of a table, as IMPORT does, it leaves the memory."""
LOG_FILES: Final = 16
"""The same in log files. Each opening of the store that writes anything adds a file."""
NEW_INDEX_PAIRS = 1024
"""From this size of a namespace on, a program writes a layer after it has built an index."""
MANY_LEVELS: Final = 16
"""From this number of levels on, merging keeps pace with a bulk load."""
SPARE_BYTES = 16 << 20
SPARE_FILES: Final = 64
"""How much of the log stays after layers have its commits, so that idle programs can still follow it."""
_HISTORY_STEP_BYTES: Final = 1 << 20
_MANY_WRITES: Final = 256
_LOAD_COMMITS: Final = 1024
_LOAD_WRITE_BYTES: Final = 256 << 10
_LOAD_WRITES: Final = 512
"""A commit of so many bytes or writes is part of a load, as each page of IMPORT is."""
_STEP_LOG_BYTES: Final = 128 << 10
"""Except in a load, upkeep runs after so many bytes of log. So merges keep pace with writes of large values."""
_ALL: Final = 2**62
_LOOK_US: Final = 1_000_000


class LayeredEngine(HashTableEngine):
    """A store in a folder that only this program uses. ``SharedEngine`` adds what several programs need."""

    on_growth: Callable[[], None] | None = None
    """A function that is called if the log has grown so much that upkeep should run before the next statement."""
    has_truncated = False
    """Whether a program should call :meth:`finish_truncation` at the end of the statement."""
    keeps_spare_log = False
    opens_cramped = False
    """Whether the store can be opened for reading on a full disk. History then gives way only for the first write."""
    erases_catalog = False
    """Whether replaced records of the catalog have a deadline. PURGE and VACUUM remove them in any case."""

    def __init__(
        self, folder: Folder, store: Store, log: Log, clock: Clock, interval_s: float, recovered: recovery.Recovered
    ) -> None:
        super().__init__(folder, store, log, clock, interval_s, recovered)
        assert store.resident is not None
        self._resident = store.resident
        self._stack = store.resident.stack
        """The layers that MANIFEST named when it was last read. The tables may still lie on older ones."""
        self._earlier = {scan.segment.number: scan.end for scan in recovered.scans}
        """The lengths of the log files that were read when the store was opened."""
        self._tended = store.revision, log.segment.end
        """The revision and the end of the log at the last upkeep."""
        self._has_written = False
        self._has_loaded = False
        """Whether a write since the last upkeep had several commits, or was large."""
        self._call_bytes = 0
        """The bytes of log since the last :meth:`finish_load`."""
        self._owes_erasure = False
        self._looked_at = clock.steady() - _LOOK_US
        self._room = room.Room(folder, clock, self._interval_us)
        self._loaded_merger: Merger | None = None
        self._disk_bytes = _ALL
        """The free disk space at the last look."""
        self._keeper = Keeper(folder, store, self._room.allowed, self._interval_us)

    @classmethod
    def _recover(cls, source: Follower, lock: Lock, clock: Clock, sync: SyncMode, interval_s: float) -> Self:
        files, path = source.files, source.folder
        remedies = [room.remove_unneeded, *([] if cls.opens_cramped else [space.give_way_to_opening])]
        while True:
            try:
                return super()._recover(source, lock, clock, sync, interval_s)
            except (OSError, base.StoreFull) as e:
                # recovery writes only after it has found that the unlisted files have no newer commits
                if not (remedies and room.is_full(e) and manifest.NAME in files.names(path)):
                    raise
                remedies.pop(0)(files, path)

    @staticmethod
    def new_store() -> Store:
        return Store(default_budget())

    async def commit_many(
        self, transactions: Sequence[base.Transaction], relied: Sequence[base.Guard] = ()
    ) -> list[base.CommitOutcome]:
        for transaction in transactions:
            self._has_loaded |= len(transaction.writes) >= _LOAD_WRITES
        # read old entries and unique indexes first, because damage in the middle of a commit would stop the engine
        tables = self._store.tables
        for transaction in transactions if self._resident.stack.layers else ():
            if len(transaction.writes) >= _MANY_WRITES:
                self._expect(transaction.writes)
            for write in transaction.writes:
                table = tables.get(write.namespace)
                if isinstance(write, base.Clear):
                    self.has_truncated = True
                    tables = {name: table for name, table in tables.items() if name != write.namespace}
                elif table is not None and table.in_layers is not None:
                    table.in_layers.check_whole()
                    table.get(write.key)
            if self.indexes.enforced and self._resident.reads_unique(transaction.writes):
                self.indexes.duplicate(transaction.writes, self._clock.now())
        try:
            return await super().commit_many(transactions, relied)
        except base.StoreFull:
            writes = (write for transaction in transactions for write in transaction.writes)
            if self._sparing is None or any(
                type(w) is base.Put and w.namespace != base.SYSTEM_NAMESPACE for w in writes
            ):
                raise
        with self._using_spare():
            return await super().commit_many(transactions, relied)

    def _expect(self, writes: Sequence[base.Write]) -> None:
        """Load the tables of which a commit would look up so many pairs that this takes longer."""
        names = Counter([one.namespace for one in writes])
        for table in filter(None, map(self._store.tables.get, names)):
            if table.in_layers is not None and (unknown := names[table.name] - len(table.in_layers.cache)) > 0:
                table.in_layers.read += 2 * LOOK_UP_PAIRS * unknown
                self._store.want(table)

    @property
    def _sparing(self) -> SparingFiles | None:
        return self._folder.files if isinstance(self._folder.files, SparingFiles) else None

    @contextmanager
    def _using_spare(self) -> Iterator[None]:
        """Let the work inside, which removes values, use the space that other work must leave on the disk."""
        files, log = self._sparing, self._log
        if files is None:
            yield
            return
        try:
            files.uses_spare = log.is_tight = True
            yield
        finally:
            files.uses_spare = log.is_tight = False

    def _reserve(self, size: int, revisions: int) -> None:
        try:
            super()._reserve(size, revisions)
        except base.StoreFull:
            with suppress(OSError, base.EngineError):
                self._give_way(size)
            self._keeper.space.attempt(partial(super()._reserve, size, revisions), size)
        self._has_written = True
        self._call_bytes += size
        self._has_loaded |= size >= _LOAD_WRITE_BYTES or 1 < revisions < size  # a group reserves more
        self._note_growth(size)

    def _give_way(self, size: int) -> None:
        """Remove unneeded files and dead rows, because a write needs ``size`` bytes of disk space."""
        with self._changing(saves=False, waits=True):
            self._make_room()
            while self._is_converted and self._room.allowed() < size + self._merger.budget:
                if not self._step(self._merger.freeing_job(self._stack), self._merger.budget):
                    break

    def _reserve_layer(self, written: int, size: int) -> None:
        """Make room for ``size`` more bytes of a save or a bulk commit, or raise OSError."""
        while (missing := written + size - self._room.for_saves(written)) > 0:
            if not self._keeper.space.give_way(missing):
                raise room.NoRoom(missing)

    def _note_growth(self, size: int) -> None:
        least = RUNNING[1] if self._has_loaded else _STEP_LOG_BYTES
        if self._log.segment.end + size - self._tended[1] >= least and self.on_growth is not None:
            self.on_growth()

    # ── what other programs change ────────────────────────────────────────────────────────────────────────────

    def _changing(self, *, saves: bool, waits: bool = False) -> AbstractContextManager[bool]:
        """Return a context in which only this program changes MANIFEST. It yields False if that is not possible now.
        With ``saves``, it begins with :meth:`_rotate`."""
        if saves:
            self._rotate(lambda: None)
        return nullcontext(True)

    def _look(self) -> None:
        """Learn of the layers that other programs have written."""

    def _follow_manifest(self) -> None:
        folder = self._folder
        if [layer.name for layer in self._stack.layers] != [layer.file for layer in folder.manifest.layers]:
            self._stack = Stack.open(folder.files, folder.path, folder.manifest, self._stack.layers)
        self._keeper.archive.follow(folder.manifest, self._stack)

    # ── when ──────────────────────────────────────────────────────────────────────────────────────────────────

    def upkeep(self) -> Iterator[None]:
        with self._optional():  # a damaged layer must not fail statements that do not need it
            yield from super().upkeep()

    def finish_truncation(self) -> None:
        """Copy the pairs of a large TRUNCATE to the history now, so that no later statement waits for this."""
        self.has_truncated = False
        if self.failed is None and self._keeper.has_large_sweep:
            self.tick()

    def finish_load(self) -> None:
        """After a call with many statements, save the rest of a large load, so that no later statement waits for it."""
        size, self._call_bytes = self._call_bytes, 0
        if self.failed is None and size >= CALL_BYTES:
            self._has_loaded = False
            self._tended = self._store.revision, self._log.segment.end
            self.tick()

    def _drive_checkpoints(self) -> None:
        store, end = self._store, self._log.segment.end
        has_grown = self._has_loaded and end - self._tended[1] >= RUNNING[1]
        is_loading = has_grown or store.revision - self._tended[0] >= _LOAD_COMMITS
        self._has_loaded = False
        has_written, self._has_written = self._has_written, self._has_written and is_loading
        if is_loading:
            self._disk_bytes = self._room.allowed()
        limits = (_ALL, self._load_bytes) if is_loading else RUNNING
        is_time = self._clock.steady() >= self._looked_at + _LOOK_US
        imported: list[Table] = []
        with self._optional():
            if is_time or self._is_log_long(*limits):
                self._looked_at = self._clock.steady()
                self._look()
            if self._clock.steady() >= self._retry_at and store.backlog is None:
                if is_time and self._keeper.is_due(self._history_time()):
                    self._tend_history(_HISTORY_STEP_BYTES)
                if is_time and self._is_overdue():
                    is_late = self._owes_erasure or self._deadlines(2 * self._interval_us).any_file()
                    self._erase(_ALL if is_late else self._merger.budget)
                elif (has_written and self._is_log_long(*limits)) or self._has_new_index():
                    if is_loading and store.revision - self._saved < RUNNING[0]:
                        imported = [one for one in store.tables.values() if len(one.all_unsaved()) > IMPORT_PAIRS]
                    self._save_and_merge(0 if is_loading else self._merger.budget)
                elif self._has_erasure:
                    self._erase(self._merger.budget)
                elif has_written and not is_loading and self._next_merge():
                    self.merge()
        with store.mutex:
            self._resident.adopt(self._stack)
            self._resident.tidy(imported)
        self._tended = store.revision, self._log.segment.end

    def _prepare_close(self) -> None:
        """Write a layer if the next opening would take long without it, and erase values whose time has come."""
        with self._optional(), suppress(ImportError):  # nothing can be imported while Python exits
            self._look()
            with self._using_spare():
                if self._keeper.is_due(self._history_time()):
                    self._tend_history(_ALL)
            if self.has_purged and self._merger.purge_lack(self._stack) is None:
                self.shorten_log()
            elif self._is_overdue():
                self._erase()
            if self._stack.indexes and not self.indexes.are_declared:
                pass  # the layer would lack the entries of the indexes
            elif self._is_log_long(*CLOSING) or self._folder.manifest.checkpoint is not None or self._has_new_index():
                has_loaded = self._store.revision - self._saved >= 16 * RUNNING[0]
                self._save_and_merge(0 if has_loaded else self._merger.budget)

    @contextmanager
    def _optional(self) -> Iterator[None]:
        """Log a failure of the work inside, and try it again later."""
        try:
            yield
        except (OSError, base.EngineError) as e:
            if str(e) != self._error:
                logger(__name__).error("the upkeep of %s failed, and is tried again later: %s", self._folder.path, e)
            self._retry_at, self._error = self._clock.steady() + RETRY_US, str(e)

    @property
    def _saved(self) -> int:
        return self._folder.manifest.revision

    @property
    def _load_bytes(self) -> int:
        return min(LOAD_BYTES, max(min(self._resident.budget // 16, self._disk_bytes // 8), RUNNING[1]))

    def _is_log_long(self, commits: int, size: int) -> bool:
        segments, current = self._folder.manifest.segments, self._log.segment
        logged = current.end + sum(self._earlier.get(one.number, 0) for one in segments if one.number < current.number)
        # a program must check again each time of expiry that has passed since the newest layer
        work = self._store.revision - self._saved + self._store.wheel.taken
        return work >= commits or logged >= size or len(segments) > LOG_FILES or self._keeper.has_large_sweep

    def _has_new_index(self) -> bool:
        """Return whether this program has built a large index that the layers lack."""
        return any(
            name not in self._stack.indexes.get(table.name, ())
            for table in self._store.tables.values()
            if table.indexes and table.live >= NEW_INDEX_PAIRS
            for name in stored_index.storable(table, (), builds=False)
        )

    @property
    def _is_converted(self) -> bool:
        """Whether the layers can be merged. Those of older formats contain the history until the next save."""
        return self._folder.manifest.history is not None

    def _deadlines(self, ago_us: int = 0) -> Deadlines:
        return Deadlines(self._stack, self._store, self._history_time() - ago_us, with_catalog=self.erases_catalog)

    def _is_overdue(self) -> bool:
        """Return whether values must leave the disk now."""
        stack = self._stack
        if self._has_erasure or (self._owes_erasure and self._merger.purge_lack(stack) is None):
            return True
        if self._clock.now() >= (stack.erased_at if stack.layers else self._began) + self._interval_us:
            return self._deadlines().any_file()
        left = self._deadlines().layers()
        return bool(left) and self._room.erasure_waits and self._merger.lack(stack, left) is None

    def status(self) -> dict[str, Any]:
        return super().status() | {"erasure_waits": self._room.erasure_waits}

    def sample_ranges(self, namespace: str, count: int, least: int) -> list[tuple[str, str]]:
        stack = self._stack
        return spread_blocks(stack.parts(namespace), count) if stack.totals(namespace).pairs >= least else []

    # ── erasing ───────────────────────────────────────────────────────────────────────────────────────────────

    def scrub(self, namespace: str, scrubs: Sequence[Scrub] | None) -> None:
        """Declare the dropped columns of a namespace, whose values must leave the files."""
        if scrubs:
            self._store.scrubs[namespace] = list(scrubs)
        else:
            self._store.scrubs.pop(namespace, None)

    def checkpoint(self, *, everything: bool = True) -> None:
        """Save the log, and rewrite all layers now, or only the overdue ones. Raises :class:`base.EngineError`."""
        self._check()
        self._finish_job()
        try:
            try:
                self._erase(waits=True, everything=everything)
            except OSError as e:
                if e.errno not in FULL or self._sparing is None:
                    raise
                with self._changing(saves=False, waits=True):
                    self._make_room()
                self._erase(waits=True, everything=everything)
        except OSError as e:
            kind = base.StoreFull if e.errno in FULL else base.DiskFailed
            raise kind(f"cannot rewrite the files in {self._folder.path}: {e.strerror or e}") from None
        self._check()

    def _tend_history(self, size: int) -> None:
        """Remove history that has ended or exceeds its budget. Write about ``size`` bytes for it, or one volume."""
        with self._changing(saves=False) as may_change:
            if may_change:
                history = self._keeper.tend(self._history_time(), size)
                self._publish_files(msgspec.structs.replace(self._folder.manifest, history=history), keeps_log=False)

    def _make_room(self) -> None:
        """Remove the files that the store does not need, such as spare log files."""
        folder = self._folder
        if manifest.read(folder.files, folder.path) != folder.manifest:
            return  # a change of MANIFEST has failed half-way, so the files of both must stay
        room.remove_unneeded(folder.files, folder.path)

    @contextmanager
    def _returning_space(self, *, erases: bool) -> Iterator[None]:
        """If the work inside runs out of space, free all that upkeep has taken."""
        try:
            yield
        except OSError as e:
            if e.errno in FULL:
                with suppress(OSError):
                    self._make_room()
                if (old := self._keeper.archive.old) is not None:
                    self._room.report_conversion(old.bytes + self._stack.old_bytes - self._room.allowed())
                if erases:
                    self._room.delay_erasure(e)
            raise

    async def vacuum(self, pause: base.Pause) -> None:
        self.checkpoint()

    def shorten_log(self) -> None:
        """Remove purged values from the files. If this fails, raise :class:`base.EngineError`; upkeep tries again."""
        self._store.purged, self._owes_erasure = False, True
        self.checkpoint(everything=False)

    def _erase(self, size: int = _ALL, *, waits: bool = False, everything: bool = False) -> None:
        """Begin an erasure, or go on with it, and write about ``size`` bytes. If ``waits``, the caller needs it now."""
        self._check_whole()
        is_asked = waits or self._owes_erasure
        begins = is_asked or size == _ALL or not self._has_erasure  # more may have ended since it began
        if begins and (is_asked or self._has_unkept_expiry()):
            while self._store.wheel.earliest <= self._clock.now() and self.expire_due():
                pass
        saves = begins and (is_asked or self._erasure_needs_save())
        with self._changing(saves=saves, waits=waits) as may_change, self._using_spare():
            if not may_change:
                return
            if begins:
                self._begin_erasure(saves=saves, with_catalog=is_asked, everything=everything)
            self._continue_erasure(size, is_asked=is_asked)
        self._owes_erasure = False
        with self._store.mutex:
            self._resident.adopt(self._stack)
            self._store.forget_unkept(self._resident.stack.revision)

    def _has_unkept_expiry(self) -> bool:
        """Return whether expired pairs may be overdue at once. Otherwise a reader should not wait for their removal."""
        tables = [table for table in self._store.tables.values() if table.name != base.SYSTEM_NAMESPACE]
        return any(table.expiring and not table.journal.keep_us for table in tables)

    def _erasure_needs_save(self) -> bool:
        return not self._is_converted or self._deadlines().needs_save()

    def _begin_erasure(self, *, saves: bool, with_catalog: bool, everything: bool) -> None:
        had_layers = bool(self._stack.layers)
        self._room.forget_failure()
        if saves:
            self._save(erases=True)
        if had_layers:
            self._keep_room_to_merge()
            now = max(self._history_time(), self._stack.time)
            self._merger.begin_erasure(self._stack, now, with_catalog=with_catalog, everything=everything)

    def _continue_erasure(self, size: int, *, is_asked: bool) -> None:
        """If layers had to be left out, raise the reason at the end. A lack of room is an error only if somebody has
        asked for the erasure."""
        merger, least = self._merger, 0 if size == _ALL else size // 2
        while merger.is_erasing and size > least:
            with self._returning_space(erases=True):
                written = self._step(merger.erasure_job(self._stack), size)
            size -= written
            if not written or merger.erasure_job(self._stack) is None:
                why = merger.end_erasure(self._stack)
                if why is not None and (is_asked or isinstance(why, Damaged)):
                    raise why

    # ── writing layers ────────────────────────────────────────────────────────────────────────────────────────

    def save(self) -> None:
        """Write the commits since the newest layer as further layers."""
        self._check_whole()
        with self._changing(saves=True) as may_change:
            if may_change:
                self._save(erases=False)

    def _save_and_merge(self, size: int) -> None:
        """Save, and merge with what is left of a budget of ``size`` bytes."""
        self._check_whole()
        with self._changing(saves=True) as may_change:
            if may_change:
                before = self._stack.bytes
                volumes = self._volumes
                self._save(erases=False)
                archived = sum(volume.length for volume in self._volumes - volumes)
                self._merge_after(self._stack.bytes - before, size, archived)

    @property
    def _volumes(self) -> set[manifest.Volume]:
        return {volume for history in self._folder.manifest.history or () for volume in history.volumes}

    def _merge_after(self, saved: int, size: int, archived: int = 0) -> None:
        """Merge after ``saved`` bytes of new layers and ``archived`` bytes of history. If merging is far behind, a
        large write pays for its share."""
        left = size - max(0, archived - saved)  # a save writes about as much history, unless it also merges volumes
        self._adopt()
        if self._stack.depth >= MANY_LEVELS or self._stack.is_mostly_dead:
            self._merge(4 * saved if saved > size or not size else max(left - saved // 2, size // 4))
        elif left > size // 2:
            self._merge(max(left - 2 * saved, size // 4))
        else:
            self._step(self._merger.counting_job(self._stack), 0)
        self._keep_room_to_merge()

    def _keep_room_to_merge(self) -> None:
        """Let history give way to merges. Without them, dead rows would fill the disk."""
        if (missing := self._merger.missing_bytes(self._stack)) > 0:
            self._keeper.space.give_way(missing)

    def _save(self, *, erases: bool) -> None:
        """Write layers, and remove the log before them. If it ``erases``, also remove the spare log files."""
        is_first = not self._stack.layers
        with self._returning_space(erases=erases):
            self._save_changes(erases=erases)
        if is_first:
            self._room.end_delay()

    def _save_changes(self, *, erases: bool) -> None:
        self._check_whole()
        changes, unsaved = self._changes()
        try:
            with self._merger.output(self._stack, changes.revision, changes.now) as output:
                output.reserve = self._reserve_layer
                layers = output.finish(changes.write(output), self._folder.manifest.layers)
                history = self._keeper.save(unsaved, erases=erases, layer_bytes=output.written)
        finally:
            self._store.threads.inside(changes.close)
        found = self._folder.manifest
        segments = tuple(segment for segment in found.segments if segment.number >= self._log.segment.number)
        new = msgspec.structs.replace(found, checkpoint=None, layers=layers, segments=segments, history=history)
        # the first save counts as an erasure, so older log files must not outlive it
        self._publish_files(new, keeps_log=not erases and bool(found.layers))
        self._last_save = changes.now

    def _changes(self) -> tuple[saving.Changes, Unsaved]:
        now = self._history_time()
        unsaved = self._keeper.unsaved(self._stack.revision, now)
        return saving.Changes(self._store, self._stack, now, self._resident.budget), unsaved

    def _check_whole(self) -> None:
        """Raise :class:`Damaged` if a table lacks a commit, which must then stay in the log."""
        for table in list(self._store.tables.values()):
            table.check_whole()

    def _publish_files(self, new: manifest.Manifest, *, keeps_log: bool = True) -> None:
        """Replace MANIFEST, and then remove the files that it does not name."""
        folder = self._folder
        stack = Stack.open(folder.files, folder.path, new, self._stack.layers)
        folder.write(new)
        self._keeper.archive.follow(new, stack)
        # if no layer has changed, the tables need not move
        self._stack, self._error = self._stack if stack.layers == self._stack.layers else stack, None
        self._remove_unlisted(keeps_log=keeps_log)

    def _switch_to(self, new: manifest.Manifest) -> None:
        """Make a bulk commit: write its MANIFEST, with a new log file. The engine is then ``broken`` until the tables
        show the commit."""
        folder, found = self._folder, self._folder.manifest
        self.broken = "a bulk commit was interrupted"  # until it is known what MANIFEST says
        try:
            segment = folder.new_segment(new)
        except (OSError, base.StoreFull) as e:
            with suppress(OSError, base.EngineError):
                if manifest.read(folder.files, folder.path) == found:
                    self.broken = None
                    self._make_room()
            if self.broken is None:
                raise
            raise base.OutcomeUnknown(self.broken) from e
        self._log.segment.file.close()
        self._log.rotate(segment, new.revision)

    def _bulk_layer(self, bulk: Bulk) -> BulkLayer:
        from kvql_server.engines.hashtable.layers.bulk import BulkLayer

        about = bulk.transaction
        meta = Meta(self._clock.now(), about.user, about.comment, about.statements)
        layer = BulkLayer(self._folder, self._store, self._stack, bulk, meta, self._keeper.bulk(meta.time))
        layer.writer.reserve = self._reserve_layer
        return layer

    def _unlisted(self) -> list[str]:
        return recovery.unlisted(self._folder.files, self._folder.path, self._folder.manifest)

    def _remove_unlisted(self, *, keeps_log: bool) -> None:
        folder, names = self._folder, self._unlisted()
        if keeps_log and self.keeps_spare_log:
            room, first = SPARE_BYTES, record.segment_name(self._log.segment.number)
            for name in [name for name in reversed(names) if name.startswith("log-") and name < first][:SPARE_FILES]:
                file = folder.files.open(os.path.join(folder.path, name))
                room -= file.size()
                file.close()
                if room >= 0:
                    names.remove(name)
        if names:
            recovery.remove_leftovers(folder.files, [os.path.join(folder.path, name) for name in names])
            folder.files.sync_folder(folder.path)

    # ── merging ───────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def _merger(self) -> Merger:
        if self._loaded_merger is None:  # most short programs write no layer
            from kvql_server.engines.hashtable.layers.merger import Merger

            self._loaded_merger = Merger(self._folder, self._store, self._room, self._interval_us)
        return self._loaded_merger

    @property
    def _has_erasure(self) -> bool:
        """Whether an erasure has begun, and needs further steps."""
        return self._loaded_merger is not None and self._loaded_merger.is_erasing

    def _next_merge(self) -> Job | None:
        return self._merger.next_job(self._stack, self._history_time()) if self._is_converted else None

    def merge(self) -> bool:
        """Merge within the budget of one statement. Return whether there is more to do."""
        with self._changing(saves=False) as may_change:
            if may_change:
                self._merge(self._merger.budget)
        return self._next_merge() is not None

    def _merge(self, size: int) -> None:
        """Make steps until they have written about ``size`` bytes."""
        least = min(size, self._merger.budget) // 2  # a short step would leave a small file
        while size > least and (written := self._step(self._next_merge(), size)):
            size -= written

    def _step(self, job: Job | None, size: int) -> int:
        """Make a step of about ``size`` bytes at most, if there is a job. Return the bytes written."""
        if job is None:
            return 0
        self._check_whole()
        layers, written = self._merger.step(self._stack, job, self._history_time(), size)
        new = msgspec.structs.replace(self._folder.manifest, layers=layers)
        self._publish_files(new, keeps_log=job.erases_at is None)
        self._adopt()
        return written

    def _adopt(self) -> None:
        """Move the tables onto the newest layers. Removed ones keep their disk space as long as anything uses them."""
        with self._store.mutex:
            self._resident.adopt(self._stack)
        for _ in self._store.frames.tidy(self._clock.now()):
            pass

    # ── the end ───────────────────────────────────────────────────────────────────────────────────────────────

    def close_now(self) -> None:
        try:
            self._check_lock()
            self._stop_threads()
            if not self._closed and self.failed is None:
                self._prepare_close()
        finally:
            self._close_files()

    def _close_files(self) -> None:
        try:
            super().close_now()
        finally:
            self._close_layers()

    def _close_layers(self) -> None:
        for layer in (*self._resident.stack.layers, *self._stack.layers):
            layer.close()
