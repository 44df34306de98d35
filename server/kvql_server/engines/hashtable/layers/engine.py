"""The engine of programs on a folder. It writes layers, and reads pairs from them when they are needed.

All this work is done in the caller's thread, between two statements. If it fails, the log still has all commits.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from functools import partial
from typing import Any, Final, Self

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
from kvql_server.engines.hashtable.layers import merging, room, saving, stored_index
from kvql_server.engines.hashtable.layers.file import Damaged, Layer, Pieces
from kvql_server.engines.hashtable.layers.resident import default_budget
from kvql_server.engines.hashtable.layers.stack import LOOK_UP_PAIRS, Stack
from kvql_server.engines.hashtable.layers.writer import Writer
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.hashtable.table import Table
from kvql_server.system.clock import Clock
from kvql_server.system.logs import logger

RUNNING = (2048, 1 << 20)
CLOSING = (256, 32 << 10)
"""The commits, or the bytes of log, from which a running and a closing program write a layer."""
LOAD_BYTES: Final = 32 << 20
"""The same in bytes during a bulk load, if the memory allows it."""
IMPORT_PAIRS = 8192
"""If few commits of a bulk load have written so many pairs of a table, as IMPORT does, it leaves the memory."""
LOG_FILES: Final = 16
"""The same in log files. Each opening of the store that writes anything adds a file."""
NEW_INDEX_PAIRS = 1024
"""From this size of a namespace on, a program writes a layer after it has built an index."""
MANY_LAYERS: Final = 16
"""From this number of layers on, merging keeps pace with a bulk load."""
SPARE_BYTES = 16 << 20
SPARE_FILES: Final = 64
"""How much of the log stays after layers have its commits, so that idle programs can still follow it."""
_HISTORY_STEP_BYTES: Final = 1 << 20
_MANY_WRITES: Final = 256
_LOAD_COMMITS: Final = 1024
_ALL: Final = 2**62
_LOOK_US: Final = 1_000_000


class LayeredEngine(HashTableEngine):
    """A store in a folder that only this program uses. ``SharedEngine`` adds what several programs need."""

    on_growth: Callable[[], None] | None = None
    """A function that is called if the log has grown so much that upkeep should run before the next statement."""
    keeps_spare_log = False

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
        self._owes_erasure = False
        self._looked_at = clock.steady() - _LOOK_US
        self._damaged: set[str] = set()
        """The paths of layers that cannot be merged."""
        self._room = room.Room(folder, clock, self._interval_us)
        self._keeper = Keeper(folder, store, self._room.allowed, self._interval_us)

    @classmethod
    def _recover(cls, source: Follower, lock: Lock, clock: Clock, sync: SyncMode, interval_s: float) -> Self:
        files, path = source.files, source.folder
        try:
            return super()._recover(source, lock, clock, sync, interval_s)
        except (OSError, base.StoreFull) as e:
            # recovery writes only after it has found that the unlisted files have no newer commits
            can_remove = room.is_full(e) and manifest.NAME in files.names(path)
            if not (can_remove and (room.remove_unneeded(files, path) or space.give_way_to_opening(files, path))):
                raise
        return super()._recover(source, lock, clock, sync, interval_s)

    @staticmethod
    def new_store() -> Store:
        return Store(default_budget())

    async def commit_many(
        self, transactions: Sequence[base.Transaction], relied: Sequence[base.Guard] = ()
    ) -> list[base.CommitOutcome]:
        # read old entries and unique indexes first, because damage in the middle of a commit would stop the engine
        tables = self._store.tables
        for transaction in transactions if self._resident.stack.layers else ():
            if len(transaction.writes) >= _MANY_WRITES:
                self._expect(transaction.writes)
            for write in transaction.writes:
                table = tables.get(write.namespace)
                if isinstance(write, base.Clear):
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
            with suppress(OSError):
                self._give_way()
            self._keeper.space.attempt(partial(super()._reserve, size, revisions), size)
        self._has_written = True
        self._note_growth(size)

    def _give_way(self) -> None:
        """Free the disk space that upkeep has taken, because a write needs it."""
        room.remove_merges(self._folder.files, self._folder.path)

    def _note_growth(self, size: int) -> None:
        if self._log.segment.end + size - self._tended[1] >= RUNNING[1] and self.on_growth is not None:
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

    def _drive_checkpoints(self) -> None:
        store, end = self._store, self._log.segment.end
        is_loading = store.revision - self._tended[0] >= _LOAD_COMMITS or end - self._tended[1] >= RUNNING[1]
        has_written, self._has_written = self._has_written, self._has_written and is_loading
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
                if is_time and (self._owes_erasure or not self._folder.manifest.merges) and self._may_erase():
                    self._erase(steps=_ALL if self._owes_erasure else 1)
                elif (has_written and self._is_log_long(*limits)) or self._has_new_index():
                    if is_loading and store.revision - self._saved < RUNNING[0]:
                        imported = [one for one in store.tables.values() if len(one.all_unsaved()) > IMPORT_PAIRS]
                    self._save_and_merge(steps=0 if is_loading else 1)
                elif (has_written and not is_loading and self._next_merge()) or self._is_erasing():
                    self.merge()
        with store.mutex:
            self._resident.adopt(self._stack)
            self._resident.tidy(imported)
        self._tended = store.revision, self._log.segment.end

    def _prepare_close(self) -> None:
        """Write a layer if the next opening would take long without it, and erase values whose time has come."""
        with self._optional():
            self._look()
            with self._using_spare():
                if self._keeper.is_due(self._history_time()):
                    self._tend_history(_ALL)
                erases = (self.has_purged or self._is_overdue()) and self._erasure_lack() is None
            if erases and self.has_purged:
                self.shorten_log()
            elif erases:
                self._erase()
            elif self._stack.indexes and not self.indexes.are_declared:
                pass  # the layer would lack the entries of the indexes
            elif self._is_log_long(*CLOSING) or self._folder.manifest.checkpoint is not None or self._has_new_index():
                self._save_and_merge(steps=int(self._store.revision - self._saved < 16 * RUNNING[0]))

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
        return min(LOAD_BYTES, max(self._resident.budget // 16, RUNNING[1]))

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

    def _has_waited(self) -> bool:
        """Return whether the interval has passed since all layers were last merged."""
        layers = self._stack.layers
        return self._clock.now() >= (layers[0].directory.time if layers else self._began) + self._interval_us

    def _is_overdue(self) -> bool:
        """Return whether values must leave the disk now."""
        if self._owes_erasure or not self._has_waited():
            return self._owes_erasure
        now = self._history_time()
        for table in self._store.tables.values():
            table.journal.trim(now)
            if saving.is_stale(table, self._saved) or self._stack.has_ended(table.journal, now):
                return True
            history, layers = self._keeper.archive.of(table.name), self._stack.layers
            ended = max([history.floor, *(volume.last for volume in self._keeper.ended(history, now, now))])
            if len(layers) > 1 and ended > layers[0].directory.revision:
                return True
        return False

    def _may_erase(self) -> bool:
        """Return whether erasure is overdue, and has room. Otherwise the other upkeep must go on without it."""
        return self._is_overdue() and self._erasure_lack() is None

    def _erasure_bytes(self) -> int:
        saved = room.merged_bytes(self._stack, self._store, self._history_time())
        return saved + room.unsaved_bytes(self._stack, self._store)

    def _erasure_lack(self) -> OSError | None:
        """Return an error if there is no room to merge all layers, and then report that erasure waits."""
        lack = self._room.lack(self._erasure_bytes(), self._unfinished_bytes)
        if lack is not None:
            self._room.delay_erasure(lack)
        return lack

    @property
    def _unfinished_bytes(self) -> int:
        return sum(merge.length for merge in self._folder.manifest.merges)

    def status(self) -> dict[str, Any]:
        return super().status() | {"erasure_waits": self._room.erasure_waits}

    def _is_erasing(self) -> bool:
        return bool(self._folder.manifest.merges) and self._is_overdue()

    # ── erasing ───────────────────────────────────────────────────────────────────────────────────────────────

    def checkpoint(self) -> None:
        """Merge the log and all layers into one layer now. Raises :class:`base.EngineError` if this fails."""
        self._check()
        self._finish_job()
        self._room.forget_failure()
        try:
            try:
                self._erase(waits=True)
            except OSError as e:
                if e.errno not in FULL or self._sparing is None:
                    raise
                with self._changing(saves=False, waits=True):
                    self._make_room()
                self._erase(waits=True)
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
        """Remove the files that the store does not need: spare log files, and unfinished merges."""
        folder = self._folder
        if manifest.read(folder.files, folder.path) != folder.manifest:
            return  # a change of MANIFEST has failed half-way, so the files of both must stay
        room.remove_unneeded(folder.files, folder.path)
        if folder.manifest.merges:
            self._publish_files(msgspec.structs.replace(folder.manifest, merges=()))

    @contextmanager
    def _returning_space(self, *, erases: bool) -> Iterator[None]:
        """If the work inside runs out of space, free all that upkeep has taken."""
        try:
            yield
        except OSError as e:
            if e.errno in FULL:
                with suppress(OSError):
                    self._make_room()
                if erases:
                    self._room.delay_erasure(e)
            raise

    async def vacuum(self, pause: base.Pause) -> None:
        self.checkpoint()

    def shorten_log(self) -> None:
        """Remove purged values from the files. If this fails, raise :class:`base.EngineError`; upkeep tries again."""
        self._store.purged, self._owes_erasure = False, True
        self.checkpoint()

    def _erase(self, steps: int = _ALL, *, waits: bool = False) -> None:
        """Merge everything, or make some steps of it. If ``waits``, the caller needs this now."""
        self._check_whole()
        if self._folder.manifest.merges and not (waits or self._owes_erasure):  # these may be all that is needed
            with self._changing(saves=False) as may_change:
                while may_change and self._folder.manifest.merges:
                    self._merge(1)
            if not may_change or not self._is_overdue():
                return
        while self._store.wheel.earliest <= self._clock.now() and self.expire_due():
            pass
        # a merge in steps must not use the spare space, because it would keep it between them
        spare = self._using_spare() if steps == _ALL else nullcontext()
        with self._changing(saves=True, waits=waits) as may_change, spare:
            if not may_change:
                return
            had_layers = bool(self._stack.layers)
            self._save(erases=True)
            if had_layers:
                self._step(self._stack.layers, None)
            while (steps := steps - 1) and self._folder.manifest.merges:
                self._merge(1)
        self._owes_erasure = False
        with self._store.mutex:
            self._resident.adopt(self._stack)
            self._store.forget_unkept(self._resident.stack.revision)

    # ── writing layers ────────────────────────────────────────────────────────────────────────────────────────

    def save(self) -> None:
        """Write the commits since the newest layer as another layer."""
        self._save_and_merge(steps=0)

    def _save_and_merge(self, steps: int) -> None:
        self._check_whole()
        with self._changing(saves=True) as may_change:
            if may_change:
                self._save(erases=False)
                layers = self._stack.layers
                behind = 1 + 4 * layers[-1].size // merging.STEP_BYTES if len(layers) >= MANY_LAYERS else 0
                self._merge(steps + behind)

    def _save(self, *, erases: bool) -> None:
        """Write a layer, and remove the log before it. If it ``erases``, also drop the unfinished merges."""
        is_first = not self._stack.layers
        with self._returning_space(erases=erases):
            self._save_changes(erases=erases)
        if is_first:
            self._room.end_delay()

    def _save_changes(self, *, erases: bool) -> None:
        self._check_whole()
        changes, unsaved = self._changes()
        try:
            with self._writer(None, changes.revision) as writer:
                changes.write(writer)
                history = self._keeper.save(unsaved, erases=erases)
        finally:
            self._store.threads.inside(changes.close)
        found = self._folder.manifest
        layers = (*found.layers, manifest.Layer(writer.name, changes.revision))
        segments = tuple(segment for segment in found.segments if segment.number >= self._log.segment.number)
        merges = () if erases else found.merges
        new = msgspec.structs.replace(
            found, checkpoint=None, layers=layers, merges=merges, segments=segments, history=history
        )
        # the first layer is a full merge, so older log files must not outlive it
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

    @contextmanager
    def _writer(self, written: Pieces | None, revision: int, length: int = 0) -> Iterator[Writer]:
        """Yield a writer for a new layer, or for the end of one that was begun. The name of a new one is on the disk
        afterwards."""
        folder = self._folder
        if written is not None:
            written.file.truncate(length)
            writer = Writer(written.file, written.path, written.header.salt, length)
            writer.allowed = self._room.allowed
            yield writer
            return
        writer = Writer.create(folder.files, folder.path, folder.manifest.epoch, folder.manifest.store, revision)
        writer.allowed = self._room.allowed
        try:
            yield writer
            folder.files.sync_folder(folder.path)
        except BaseException:
            with suppress(OSError):
                folder.files.remove(writer.path)
            raise
        finally:
            writer.file.close()

    def _publish_files(self, new: manifest.Manifest, *, keeps_log: bool = True) -> None:
        """Replace MANIFEST, and then remove the files that it does not name."""
        folder = self._folder
        stack = Stack.open(folder.files, folder.path, new, self._stack.layers)
        folder.write(new)
        self._keeper.archive.follow(new, stack)
        # a step of a merge changes no layer, so the tables need not move
        self._stack, self._error = self._stack if stack.layers == self._stack.layers else stack, None
        self._remove_unlisted(keeps_log=keeps_log)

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

    def _next_merge(self) -> tuple[Sequence[Layer], manifest.Merge | None] | None:
        """Return the layers to merge next, and the merge if it has begun. The newest layers come first."""
        layers, merges = self._stack.layers, self._folder.manifest.merges
        busy = {name for merge in merges for name in merge.inputs}
        free = max(
            (at + 1 for at, one in enumerate(layers) if one.name in busy or one.path in self._damaged), default=0
        )
        chosen = merging.similar(layers[free:])
        for start in range(len(chosen) - merging.FAN + 1)[: merging.FAN]:  # it may fit without the oldest ones
            if self._room.lack(self._merged_bytes(chosen[start:])) is None:
                return chosen[start:], None
        return ([layer for layer in layers if layer.name in merges[-1].inputs], merges[-1]) if merges else None

    def _merged_bytes(self, inputs: Sequence[Layer]) -> int:
        return room.merged_bytes(Stack(inputs), self._store, self._history_time())

    def merge(self) -> bool:
        """Make a step of merging. Return whether there is more to do."""
        with self._changing(saves=False) as may_change:
            self._merge(int(may_change))
        return self._next_merge() is not None

    def _merge(self, steps: int) -> None:
        for _ in range(steps):
            if (chosen := self._next_merge()) is None:
                return
            self._step(*chosen)

    def _step(self, inputs: Sequence[Layer], begun: manifest.Merge | None) -> None:
        """Make a step of a merge. Without room for all of it, drop the merge and raise OSError."""
        try:
            with self._returning_space(erases=self._erases(inputs)):
                if lack := self._room.lack(self._merged_bytes(inputs), 0 if begun is None else begun.length):
                    raise lack
                self._publish_step(inputs, begun)
        except OSError as e:
            if e.errno in FULL and not isinstance(e, room.NoRoom):
                self._room.note_failure(self._merged_bytes(inputs))
            raise

    def _erases(self, inputs: Sequence[Layer]) -> bool:
        """Return whether a merge of these layers removes values whose history has ended."""
        if inputs[0].directory.after:
            return False
        old, now = Stack(inputs), self._history_time()
        return any(old.has_ended(journal, now) for journal in list(self._store.journals.values()))

    def _publish_step(self, inputs: Sequence[Layer], begun: manifest.Merge | None) -> None:
        found, revision = self._folder.manifest, inputs[-1].directory.revision
        others = tuple(merge for merge in found.merges if merge != begun)
        self._check_whole()
        try:
            name, note_at, length = self._write_step(inputs, begun)
        except (Damaged, FileNotFoundError) as e:
            if isinstance(e, Damaged):
                self._damaged.add(e.path)
            if begun is not None:
                self._publish_files(msgspec.structs.replace(found, merges=others))
            if begun is not None and isinstance(e, FileNotFoundError):
                raise room.NoRoom("writes needed the disk space of a merge") from None
            raise
        names = tuple(layer.name for layer in inputs)
        if note_at:
            merges = (*others, manifest.Merge(name, names, note_at, length))
            self._publish_files(msgspec.structs.replace(found, merges=merges))
            return
        at = [layer.file for layer in found.layers].index(names[0])
        layers = (*found.layers[:at], manifest.Layer(name, revision), *found.layers[at + len(names) :])
        has_erased = self._erases(inputs)
        self._publish_files(msgspec.structs.replace(found, layers=layers, merges=others), keeps_log=not has_erased)
        if at == 0:
            self._room.end_delay()

    def _write_step(self, inputs: Sequence[Layer], begun: manifest.Merge | None) -> tuple[str, int, int]:
        """Return the name of the new layer, the offset of its last note or 0 if it is complete, and its length."""
        written, note_at, length = None, 0, 0
        with ExitStack() as stack:
            if begun is not None:
                path, note_at, length = os.path.join(self._folder.path, begun.file), begun.note, begun.length
                written = Pieces(self._folder.files.open(path), path)
                stack.callback(written.close)  # an open file would keep its space after it was removed
                if written.size < length:
                    raise Damaged(path, written.size, "it is cut short")
            writer = stack.enter_context(self._writer(written, inputs[-1].directory.revision, length))
            note_at = merging.Merge(Stack(inputs), self._store, self._history_time()).step(writer, written, note_at)
        return writer.name, note_at, writer.offset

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
