"""The engine of a server on a folder. Its worker saves, merges and loads layers while the event loop answers requests.

Once the store is open, only the worker and the last step of a bulk commit change MANIFEST. The worker runs one job at a
time, and upkeep chooses the next one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from itertools import repeat
from typing import Any, Final

import msgspec

from kvql_server.engines import base
from kvql_server.engines.entries import Tombstone
from kvql_server.engines.hashtable.archive.keeper import Unsaved
from kvql_server.engines.hashtable.engine import HashTableEngine
from kvql_server.engines.hashtable.layers import choosing, saving
from kvql_server.engines.hashtable.layers.engine import CLOSING, MANY_LEVELS, RUNNING
from kvql_server.engines.hashtable.layers.resident import default_budget
from kvql_server.engines.hashtable.layers.served_bulk import BulkServing
from kvql_server.engines.hashtable.layers.stored_index import StoredEntries
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.hashtable.table import Table
from kvql_server.engines.index_entries import Index, Search, entries_of
from kvql_server.engines.threads import Threads

BEHIND: Final = 2
"""If the log is so many times as long as a save needs, the worker no longer rests. At twice this length, bulk writes
wait for it."""
BULK_WRITES: Final = 16
REST: Final = 3
"""The worker sleeps so many times as long as it computes, unless it is behind or VACUUM waits for it."""
BULK_REST: Final = 0.25
"""The same during a bulk commit, for which the writers of its tables wait."""
_HISTORY_JOB_BYTES: Final = 16 << 20
_ALL: Final = 2**62
_LOOK_US: Final = 1_000_000
_WAIT_S: Final = 0.01


def _new_terms(table: Table, index: Index, writes: Sequence[base.Write]) -> Iterator[str]:
    """Yield the terms that a unique index may search for these writes. It skips those that a pair has already."""
    for write in writes:
        if type(write) is base.Put and (term := index.term(write.key, write.value)) is not None:
            old = table.entries.get(write.key) or (table.in_layers and table.in_layers.cache.get(write.key))
            if not old or type(old) is Tombstone or old.expires_at is not None or index.term_at(write.key, old) != term:
                yield term


class ServedEngine(BulkServing):
    """A store in a folder that a server has opened. It has the methods of ``management.FileReading``."""

    abilities = base.Abilities(waits_for_files=True, commits_bulk=True)
    erases_catalog = True  # it has old signing keys, passwords, and the stored results of requests

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        store = self._store
        self.blocking = store.threads.blocking
        self._now = self._clock.now()
        self._seen = store.revision, self._clock.steady()
        """The newest revision, and since when it is that."""
        self._is_erasing = self._merger.is_erasing  # this loads the merger before two threads use it
        self._is_overrun = False
        self._tend_at = 0
        self._rewritten = -1, 0
        """The revision at which the last VACUUM began, and the time until which another need not repeat its work."""
        self._waited = 0, 0
        """The number of reads that requests had waited for at the last commit, and the time when it last grew."""

    @staticmethod
    def new_store() -> Store:
        return Store(default_budget(share=2), Threads(is_on=True))

    async def vacuum(self, pause: base.Pause) -> None:
        revision = self._store.revision
        await HashTableEngine.vacuum(self, pause)
        self._rewritten = revision, self._clock.steady() + _LOOK_US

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
                    ranges = tuple(map(entries_of, _new_terms(table, index, own)))
                    if ranges:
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

    def _give_way(self, size: int) -> None:
        """Do nothing: the worker removes dead rows early if the disk is nearly full."""

    def check_purge(self) -> None:
        has_purged, self._store.purged = self._store.purged, False
        if has_purged and (lack := self._merger.purge_lack(self._stack)) is not None:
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
        if self.has_worker:
            store.threads.rest = min(store.threads.rest, BULK_REST)

    def _next_job(self) -> Callable[[], object] | None:
        if self.has_worker:
            return None
        if self._is_erasing and not self._merger.is_erasing:
            self._is_erasing, self._ended = False, self._begun
            self._forget()
        steady = self._clock.steady()
        if self._requested > self._begun:
            # PostgreSQL's tools send one VACUUM for each table
            is_repeat = self._store.revision == self._rewritten[0] and steady < self._rewritten[1]
            return self._erasure(everything=not is_repeat)
        if steady >= self._retry_at:
            if self._is_erasure_due(steady):
                return self._erasure(everything=False)
            if steady >= self._tend_at:
                self._tend_at = steady + min(self._interval_us, _LOOK_US)
                if self._keeper.is_due(self._now):
                    return partial(self._tend_history, _HISTORY_JOB_BYTES)
            if self._is_save_due(steady):
                return partial(self._save_and_merge, 0)
        if (load := self._resident.next_load()) is not None:
            return load
        if steady < self._retry_at:
            return None
        size = choosing.step_bytes(self._stack.bytes)
        if not (self._is_erasing and self._stack.depth < MANY_LEVELS) and self._next_merge():
            return partial(self._merge, size)
        is_asked = self._ended < self._requested
        return partial(self._continue_erasure, size, is_asked=is_asked) if self._is_erasing else None

    def _is_save_due(self, steady: int) -> bool:
        store = self._store
        if steady >= self._save_at:
            self._save_at = steady + self._interval_us
            self._forget()
            if store.revision > self._saved:
                return True
        is_old = self._folder.manifest.saved and not self._is_converted
        if is_old or (self._error is not None and store.revision > self._saved):
            return True
        is_quiet = steady >= self._seen[1] + _LOOK_US
        if is_quiet and ((store.revision > self._saved and self._is_log_long(*RUNNING)) or self._has_new_index()):
            return True
        return self._is_log_long(_ALL, self._load_bytes)

    def _is_erasure_due(self, steady: int) -> bool:
        if steady < self._looked_at + min(self._interval_us, _LOOK_US):
            return False
        self._looked_at = steady
        self._disk_bytes = self._room.allowed()
        return not self._is_erasing and self._is_overdue()

    def _erasure(self, *, everything: bool) -> Callable[[], None]:
        self._begun += 1
        self._is_erasing, self._retry_at = True, 0
        return partial(self._erase_first, everything=everything)

    def _forget(self) -> None:
        with self._store.mutex:
            self._resident.adopt(self._stack)
            if self._resident.stack is self._stack:
                self._store.forget_unkept(self._saved)

    # ── the jobs ──────────────────────────────────────────────────────────────────────────────────────────────

    def _erase_first(self, *, everything: bool) -> None:
        """Save, and make the first step of an erasure. The next jobs go on with it."""
        self._store.threads.inside(partial(self._expire_all, self._now))
        self._begin_erasure(saves=True, with_catalog=True, everything=everything)
        self._continue_erasure(choosing.step_bytes(self._stack.bytes), is_asked=self._ended < self._requested)

    def _adopt(self) -> None:
        if self._room.allowed() < self._stack.bytes:  # otherwise the next upkeep is early enough
            self._store.threads.inside(self._adopt_now)

    def _adopt_now(self) -> None:
        with self._store.mutex:
            self._resident.adopt(self._stack)

    def _changing(self, *, saves: bool, waits: bool = False) -> AbstractContextManager[bool]:
        return nullcontext(True)

    def _changes(self) -> tuple[saving.Changes, Unsaved]:
        old = self._log.segment
        changes = self._rotate(super()._changes)
        self._earlier[old.number] = old.end
        return changes

    def status(self) -> dict[str, Any]:
        damaged = next(
            (f"{layer.path} is damaged" for layer in self._stack.layers if layer.path in self._merger.damaged), None
        )
        status = super().status()
        waits = "erasure waits for room" if status["erasure_waits"] else None
        return status | {"checkpoint_error": self._error or damaged or waits}

    def _prepare_close(self) -> None:
        """Write a layer if the next start would take long without it. Erasing can take long, so it waits for that."""
        if self._is_log_long(*CLOSING) and (self.indexes.are_declared or not self._stack.indexes):
            self._attempt(self.save)
