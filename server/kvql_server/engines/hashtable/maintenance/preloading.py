"""Load small tables and indexes while a server has nothing else to do.

A table is normally loaded once reading it from the layers has cost as much as loading it would. After a restart, a
quiet server would therefore stay slow for a long time. Preloading avoids that, and is never in the way:

- It uses at most a tenth of the memory budget, and starts with the smallest tables and indexes.
- It is abandoned as soon as the server gets busy, or a request needs the worker.
- Preloaded tables are the first to be unloaded, and a table that was unloaded is only loaded again on demand.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from operator import itemgetter
from typing import TYPE_CHECKING, Final

from kvql_server.engines.hashtable.lsm.file import Damaged
from kvql_server.engines.hashtable.lsm.stored_index import StoredEntries

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.maintenance.worker import Work
    from kvql_server.engines.hashtable.store import Store
    from kvql_server.engines.hashtable.table import Table
    from kvql_server.engines.index_entries import Index

IDLE_US: Final = 150_000
"""How long a server must have been idle before it preloads. This doubles whenever a load has to be abandoned."""
_IDLE_MAX_US: Final = 600_000_000
_BUSY_SHARE: Final = 0.1
"""A server is busy if its event loop uses this share of a core. Health checks and other rare requests stay below it."""
_SAMPLE_US: Final = 80_000


class _Abandoned(Exception):
    """Ends a load between two pages."""


class Preloader:
    def __init__(self, store: Store, is_worker_needed: Callable[[], bool]) -> None:
        assert store.resident is not None
        self._store = store
        self._resident = store.resident
        self._is_worker_needed = is_worker_needed
        self._sampled_at = 0
        self._cpu_s = 0.0
        self._idle_us = 0
        self._needed_idle_us = IDLE_US
        self._tried: set[tuple[str, Index | None]] = set()
        """The loads that were tried on the layers with the number ``_tried_on``. A failed one isn't repeated."""
        self._tried_on = -1

    def observe(self, steady: int) -> None:
        """Measure how busy the event loop is. Call this in its thread, several times a second."""
        passed_us = steady - self._sampled_at
        if passed_us < _SAMPLE_US:
            return
        cpu_s = time.thread_time()
        is_busy = not self._sampled_at or (cpu_s - self._cpu_s) * 1e6 > _BUSY_SHARE * passed_us
        self._idle_us = 0 if is_busy else self._idle_us + passed_us
        self._sampled_at = steady
        self._cpu_s = cpu_s

    @property
    def is_idle(self) -> bool:
        return self._idle_us >= self._needed_idle_us

    def next_work(self) -> Work | None:
        """Return a job that loads as much as there is room for, or None if there is nothing to load."""
        resident = self._resident
        if self._tried_on != resident.stack.number:
            self._tried_on = resident.stack.number
            self._tried.clear()
        room = resident.room_for_preloading()
        loads = []
        for size, table, index in sorted(self._candidates(), key=itemgetter(0)):
            room -= size
            if room < 0:
                break
            loads.append((table, index, resident.preload(table, index, self._check)))
        return partial(self._run, loads) if loads else None

    def _candidates(self) -> Iterator[tuple[int, Table, Index | None]]:
        """Yield each table and index that is only in the layers, with the memory that it would need."""
        for table in self._store.tables.values():
            if table.name in self._resident.unloaded or table.replaced or table.unapplied:
                continue
            if table.in_layers is not None and (table.name, None) not in self._tried:
                yield table.bytes - sum(index.bytes for index in table.indexes.values()), table, None
            for index in table.indexes.values():
                # an index that no query has used yet is incomplete, even if the layers have its entries
                entries = index.entries if index.complete or index.users else self._resident.saved_entries(table, index)
                if type(entries) is StoredEntries and (table.name, index) not in self._tried:
                    yield entries.totals.bytes, table, index

    def _run(self, loads: list[tuple[Table, Index | None, Callable[[], None]]]) -> None:
        try:
            for table, index, load in loads:
                self._check()
                with suppress(Damaged):  # a statement fails if it needs the damaged part
                    load()
                self._tried.add((table.name, index))
        except _Abandoned:
            self._needed_idle_us = min(2 * self._needed_idle_us, _IDLE_MAX_US)
        else:
            self._needed_idle_us = IDLE_US

    def _check(self) -> None:
        if not self._idle_us or self._is_worker_needed():
            raise _Abandoned
