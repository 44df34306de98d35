"""The engine of a server on a folder. Its worker saves, merges and loads layers while the event loop answers requests.

Once the store is open, only the worker changes MANIFEST. It runs one job at a time, and upkeep chooses the next one.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from itertools import repeat
from typing import Any, Final

import msgspec

from kvql_server.engines import base
from kvql_server.engines.disk import manifest
from kvql_server.engines.hashtable.archive.keeper import Unsaved
from kvql_server.engines.hashtable.engine import HashTableEngine
from kvql_server.engines.hashtable.layers import saving
from kvql_server.engines.hashtable.layers.engine import CLOSING, RUNNING, LayeredEngine
from kvql_server.engines.hashtable.layers.file import Layer
from kvql_server.engines.hashtable.layers.resident import default_budget
from kvql_server.engines.hashtable.layers.stored_index import StoredEntries
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.index_entries import Search, entries_of
from kvql_server.engines.threads import Threads

BEHIND: Final = 2
"""If the log is so many times as long as a save needs, the worker no longer rests. At twice this length, bulk writes
wait for it."""
BULK_WRITES: Final = 16
REST: Final = 3
"""The worker sleeps so many times as long as it computes, unless it is behind or VACUUM waits for it."""
MERGE_S: Final = 0.5
"""The time after which a job begins no further step of a merge."""
STEP_WAIT_S: Final = 2.0
"""How long a write without space waits for a step of a merge, in order to take the space of the merge."""
RECORDS_BYTES: Final = 1 << 30
"""Old records of the server alone cause a merge of all layers after one interval for so many of their bytes."""
_HISTORY_JOB_BYTES: Final = 16 << 20
_ALL: Final = 2**62
_LOOK_US: Final = 1_000_000
_WAIT_S: Final = 0.01


class ServedEngine(LayeredEngine):
    """A store in a folder that a server has opened. It has the methods of ``management.FileReading``."""

    abilities = base.Abilities(waits_for_files=True)
    vacuum = HashTableEngine.vacuum

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        store = self._store
        self.blocking = store.threads.blocking
        self._now = self._clock.now()
        self._seen = store.revision, self._clock.steady()
        """The newest revision, and since when it is that."""
        self._erased: str | None = None
        """While all layers are being merged, the name of the oldest one."""
        self._is_overrun = False
        self._tend_at = 0
        self._stepping = threading.Lock()
        """The worker holds it during each step of a merge."""
        self._waited = 0, 0
        """The number of reads that requests had waited for at the last commit, and the time when it last grew."""

    @staticmethod
    def new_store() -> Store:
        return Store(default_budget(share=2), Threads(is_on=True))

    # ── reading before a commit ───────────────────────────────────────────────────────────────────────────────

    async def fetch_run(self, namespace: str, keys: Sequence[str], values: Sequence[Any]) -> None:
        table = self._store.tables.get(namespace)
        is_cold = table is not None and (table.in_layers is not None or self.indexes.has_unique(namespace))
        if is_cold or self._is_overrun:
            await self.fetch(list(map(base.Put, repeat(namespace), keys, values)))

    async def fetch(self, writes: Sequence[base.Write]) -> None:
        store = self._store
        is_bulk = len(writes) >= BULK_WRITES
        while is_bulk and self._is_overrun and store.threads.may_wait:  # noqa: ASYNC110 - upkeep sets it
            await asyncio.sleep(_WAIT_S)
        for namespace in {write.namespace for write in writes}:
            table = store.tables.get(namespace)
            if table is None or (table.in_layers is None and not table.indexes):
                continue
            own = [write for write in writes if write.namespace == namespace]
            if any(type(write) is base.Clear for write in own):
                continue
            await store.fetch(table, [write.key for write in own if not isinstance(write, base.Clear)])
            for index in [index for index in table.indexes.values() if index.enforced]:
                if type(stored := index.entries) is StoredEntries:  # the check then finds them in the system's cache
                    terms = [index.term(write.key, write.value) for write in own if type(write) is base.Put]
                    ranges = tuple(entries_of(term) for term in terms if term is not None)
                    await stored.fetch(Search(index.name, ranges, len(ranges)), store.threads)

    async def commit_many(
        self, transactions: Sequence[base.Transaction], relied: Sequence[base.Guard] = ()
    ) -> list[base.CommitOutcome]:
        if (waits := self._store.threads.waits) != self._waited[0]:
            self._waited = waits, self._clock.now()
        if len(transactions) == 1 and 0 < transactions[0].time <= self._waited[1]:
            # other requests may have run since its snapshot, and have seen that later pairs are expired
            transactions = [msgspec.structs.replace(transactions[0], time=0)]
        return await super().commit_many(transactions, relied)

    async def commit_large(
        self, transaction: base.Transaction, pages: AsyncIterator[Sequence[base.Write]], pause: base.Pause
    ) -> base.CommitOutcome:
        async def fetched() -> AsyncIterator[Sequence[base.Write]]:
            cleared: set[str] = set()
            async for page in pages:
                cleared.update(write.namespace for write in page if type(write) is base.Clear)
                await self.fetch([write for write in page if write.namespace not in cleared] if cleared else page)
                yield page

        return await super().commit_large(transaction, fetched(), pause)

    def _give_way(self) -> None:
        if not (self._stepping.locked() or self._folder.manifest.merges):
            return
        self._store.threads.rest = 0
        if self._stepping.acquire(timeout=STEP_WAIT_S):  # this blocks all requests, but once for a merge
            try:
                super()._give_way()
            finally:
                self._stepping.release()

    def check_purge(self) -> None:
        has_purged, self._store.purged = self._store.purged, False
        if has_purged and (lack := self._erasure_lack()) is not None:
            raise base.StoreFull(lack.strerror)

    # ── choosing the next job ─────────────────────────────────────────────────────────────────────────────────

    def upkeep(self) -> Iterator[None]:
        self._is_overrun &= self.failed is None
        yield from super().upkeep()
        yield from self._resident.release()

    def _history_time(self) -> int:
        return self._now if self._store.threads.is_working else self._clock.now()

    def _drive_checkpoints(self) -> None:
        store, self._now = self._store, self._clock.now()
        if store.revision != self._seen[0]:
            self._seen = store.revision, self._clock.steady()
        with store.mutex:
            self._resident.adopt(self._stack)
            self._resident.tidy()
        self._drive_worker()
        is_behind = self._is_log_long(_ALL, BEHIND * self._load_bytes) and self._error is None
        self._is_overrun = is_behind and self._is_log_long(_ALL, 2 * BEHIND * self._load_bytes)
        store.threads.rest = 0 if is_behind else 1 if self._ended < self._requested else REST

    def _next_job(self) -> Callable[[], object] | None:
        if self._erased is not None and self._stack.layers[0].name != self._erased:
            self._end_erasure()
        if self._requested > self._begun:
            self._room.forget_failure()
            return self._begin_erasure()
        steady = self._clock.steady()
        if steady >= self._retry_at:
            if self._is_erasure_due(steady):
                return self._begin_erasure()
            if steady >= self._tend_at:
                self._tend_at = steady + min(self._interval_us, _LOOK_US)
                if self._keeper.is_due(self._now):
                    return partial(self._tend_history, _HISTORY_JOB_BYTES)
            if self._is_save_due(steady):
                return self.save
        if (load := self._resident.next_load()) is not None:
            return load
        return self._merge_some if steady >= self._retry_at and self._next_merge() else None

    def _is_save_due(self, steady: int) -> bool:
        store = self._store
        if steady >= self._save_at:
            self._save_at = steady + self._interval_us
            self._forget()
            if store.revision > self._saved:
                return True
        if self._folder.manifest.checkpoint is not None or (self._error is not None and store.revision > self._saved):
            return True
        is_quiet = steady >= self._seen[1] + _LOOK_US
        if is_quiet and ((store.revision > self._saved and self._is_log_long(*RUNNING)) or self._has_new_index()):
            return True
        return self._is_log_long(_ALL, self._load_bytes)

    def _is_erasure_due(self, steady: int) -> bool:
        if steady < self._looked_at + min(self._interval_us, _LOOK_US):
            return False
        # each attempt merges all that comes before a damaged piece, so make them seldom
        self._looked_at = steady + (self._interval_us if self._damaged else 0)
        layers, merges = self._stack.layers, self._folder.manifest.merges
        return not any(merge.inputs[0] == layers[0].name for merge in merges) and self._may_erase()

    def _is_overdue(self) -> bool:
        """Also count the system namespace, which has old signing keys and the stored results of requests."""
        layers, system = self._stack.layers, self._store.tables.get(base.SYSTEM_NAMESPACE)
        if system is not None and layers:
            first, later = layers[0].directory, [one.directory for one, _ in self._stack.sections.get(system.name, ())]
            is_unknown = any(first.revision < one.revision <= self._store.opened for one in later)
            waits = 1 + sum(layer.size for layer in layers) // RECORDS_BYTES
            if (is_unknown or system.outdated > first.revision) and self._now >= first.time + waits * self._interval_us:
                return True
        return super()._is_overdue()

    def _begin_erasure(self) -> Callable[[], None]:
        self._begun += 1
        self._erased, self._retry_at = None, 0
        return self._erase_first

    def _end_erasure(self) -> None:
        self._ended, self._erased = self._begun, None
        self._forget()

    def _forget(self) -> None:
        with self._store.mutex:
            self._resident.adopt(self._stack)
            if self._resident.stack is self._stack:
                self._store.forget_unkept(self._saved)

    # ── the jobs ──────────────────────────────────────────────────────────────────────────────────────────────

    def _erase_first(self) -> None:
        """Write a layer, and begin to merge all layers. The next jobs go on with it."""
        had_layers = bool(self._stack.layers)
        self._store.threads.inside(partial(self._expire_all, self._now))
        self._save(erases=True)
        self._erased = self._stack.layers[0].name if had_layers else ""
        if had_layers:
            self._step(self._stack.layers, None)

    def _merge_some(self) -> None:
        ends_s = time.monotonic() + MERGE_S
        while self._next_merge() is not None and time.monotonic() < ends_s:
            self._merge(1)

    def _step(self, inputs: Sequence[Layer], begun: manifest.Merge | None) -> None:
        with self._stepping:
            super()._step(inputs, begun)

    def _changing(self, *, saves: bool, waits: bool = False) -> AbstractContextManager[bool]:
        return nullcontext(True)

    def _changes(self) -> tuple[saving.Changes, Unsaved]:
        old = self._log.segment
        changes = self._rotate(super()._changes)
        self._earlier[old.number] = old.end
        return changes

    def status(self) -> dict[str, Any]:
        damaged = next(
            (f"{layer.path} is damaged" for layer in self._stack.layers if layer.path in self._damaged), None
        )
        status = super().status()
        waits = "erasure waits for room" if status["erasure_waits"] else None
        return status | {"checkpoint_error": self._error or damaged or waits}

    def _prepare_close(self) -> None:
        """Write a layer if the next start would take long without it. Erasing can take long, so it waits for that."""
        if self._is_log_long(*CLOSING) and (self.indexes.are_declared or not self._stack.indexes):
            self._attempt(self.save)
