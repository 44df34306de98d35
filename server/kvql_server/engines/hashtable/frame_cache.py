"""Decide which tables have columns beside their pairs (see ``frame``), keep these up to date, and free them.

This module does not import numpy. Without it, no table has columns.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from importlib import import_module
from itertools import islice
from typing import TYPE_CHECKING, Final

from kvql.hosts import process
from kvql_server.engines import python_gc_tuning
from kvql_server.engines.errors import FrameTooNew, NotLoaded
from kvql_server.engines.hashtable.table import Table
from kvql_server.system.logs import logger

if TYPE_CHECKING:
    from kvql_server.engines.column_cache.frame import Frame
    from kvql_server.engines.hashtable.store import Store

UNUSED_US: Final = 600_000_000
"""The time in microseconds after which columns are freed if no statement uses them."""
PAUSE_US: Final = 60_000_000
"""The time in microseconds for which no columns are made after the memory limit was reached."""
STEPS: Final = 64
"""The maximum number of steps in one call of :meth:`Frames.tidy`. Each takes up to about two milliseconds."""
BUSY: Final = 5_000
"""The number of new changes since the last call of :meth:`Frames.tidy` from which the columns must wait. So they do not
slow down a large import. 64 clients that write one pair at a time make some 1,500 changes between two calls, and more
if a statement has used the columns meanwhile."""
PAIR_BYTES_MAX: Final = 16_384
"""A table whose pairs are larger on average gets no columns. A batch of its values would block other requests."""
_PAIRS_FEW: Final = 750
"""Fewer pairs are read faster than their columns."""
_PAIRS_MANY: Final = 10_000
"""Reading this many pairs takes much longer than planning the query again on a newer snapshot."""
_BYTES_FREE: Final = 4 * 1024 * 1024
"""The memory that the columns of a table may take even if its pairs take less."""
BUSY_US: Final = 10_000_000
"""For so long after their last use, columns may take ``_BUSY_TIMES`` the memory of their pairs."""
_BUSY_TIMES: Final = 3
_FRAMES_FREE: Final = 8
"""To make so many frames of a table in layers, with their columns, takes as long as to load it."""


class _Import:
    """The import of numpy, which takes 0.1 s."""

    in_thread = False
    """Whether a thread does it, so that other requests need not wait."""
    others: tuple[str, ...] = ()
    """The names of other modules that the thread imports."""
    has_begun = False
    has_ended = False
    made: Callable[[Table], Frame] | None = None


def _after_fork() -> None:
    """Let a forked child begin the import again if a thread of its parent had begun it."""
    _Import.has_begun = _Import.has_ended


process.in_child(_after_fork)


def import_in_thread(*others: str) -> None:
    """Import numpy in a thread when it is needed, and the modules ``others``, which use it. A server calls this when it
    starts."""
    _Import.in_thread, _Import.others = True, others


def _frame_maker() -> Callable[[Table], Frame] | None:
    if not _Import.has_begun:
        _Import.has_begun = True
        if _Import.in_thread:
            threading.Thread(target=_import, daemon=True).start()
        else:
            _import()
    if not _Import.has_ended:
        raise NotLoaded
    return _Import.made


def _import() -> None:
    try:
        from kvql_server.engines.column_cache.frame import Frame
        from kvql_server.engines.hashtable.lsm.columns import frame_of

        for name in _Import.others:
            import_module(name)
    except ImportError as e:
        logger("kvql.server").warning("large scans will be slower: %s", e)
    else:
        _Import.made = lambda table: Frame(table) if table.in_layers is None else frame_of(table)
    finally:
        _Import.has_ended = True


def _settle() -> None:
    """Call this for a new frame. Otherwise the garbage collector would later stop a server for 50 ms, to visit its
    rows."""
    if _Import.in_thread:
        python_gc_tuning.settle()


def _usual(table: Table) -> int:
    return max(table.bytes, _BYTES_FREE)


class Frames:
    """The columns of all tables of a store."""

    pairs_min = 10_000
    """The number of pairs from which a scan gets columns at once. Once numpy is loaded, a quarter is enough. Smaller
    scans get them when they have read twice as many together."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._unused: list[Frame] = []
        self._now = 0
        self._paused_until = 0
        self._shortages = python_gc_tuning.shortages
        self._read: Counter[str] = Counter()
        """For tables without a frame: how many pairs scans have read that were too small to get one at once."""

    def of(self, table: Table, revision: int, start: str, end: str | None, *, always: bool = False) -> Frame | None:
        """Return the frame for a scan of [start, end) by a snapshot of ``revision``, or None if it must read the pairs.
        Unless ``always`` is set, small scans get None. Raises :class:`NotLoaded` while a thread imports numpy, and
        :class:`FrameTooNew` if a large table's frame needs a newer snapshot."""
        self._after_shortage()
        in_layers = table.in_layers
        if table.born > revision or table.bytes > PAIR_BYTES_MAX * table.live or (in_layers and in_layers.lost):
            return None
        if table.frame is not None and (table.frame.is_stale or table.frame.bytes > table.frame.room + _usual(table)):
            self.drop(table)  # statements may use it all the time, so that ``tidy`` never drops it
        if not self._is_worth(table, start, end, 0 if always else self.pairs_min // (1 if _Import.made is None else 4)):
            return None
        if table.frame is None:
            made = None if self._paused_until or table.unapplied else _frame_maker()
            if made is None:
                return None
            table.frame = made(table)
            if in_layers is not None:
                in_layers.read += table.live // _FRAMES_FREE
            _settle()
        table.frame.is_used, table.frame.used_by, table.frame.room = True, self._store.revision, self._room(table)
        if table.frame.revision <= revision:
            return table.frame
        if table.live >= _PAIRS_MANY:
            raise FrameTooNew
        return None

    def _after_shortage(self) -> None:
        if self._shortages != python_gc_tuning.shortages:
            self._shortages = python_gc_tuning.shortages
            for table in self._store.tables.values():
                self.drop(table)

    def _room(self, table: Table) -> int:
        """Return the memory that a frame in use may take. Those of tables in layers share half of the budget."""
        room, resident = _BUSY_TIMES * _usual(table), self._store.resident
        if table.in_layers is None or resident is None:
            return room
        others = [one.frame for one in self._store.tables.values() if one.in_layers is not None and one is not table]
        return min(room, resident.budget // 2 - sum([one.bytes for one in others if one is not None]))

    def _is_worth(self, table: Table, start: str, end: str | None, least: int) -> bool:
        """Return whether a scan is large. A frame has all pairs, so a small part of them must be read several times
        before one is made."""
        few = min(least, _PAIRS_FEW)
        enough = few if table.frame is not None else max(least, table.live // 16)
        count = 0 if start or end is not None else table.live
        if not count and table.in_layers is not None:  # only whole parts count, so that no file is read
            parts = (part for level in table.in_layers.layers for part in level.slices)
            count = sum([part.keys for part in parts if part.first >= start and (end is None or part.last < end)])
        with self._store.mutex:
            while count < min(enough, table.live) and (keys := table.order.page(start, end, enough)):
                count, start = count + len(keys), keys[-1] + "\0"
        if few <= count < enough:
            self._read[table.name] += count
            return self._read[table.name] >= 2 * enough
        return count >= enough

    def drop(self, table: Table) -> None:
        self._read.pop(table.name, None)
        if table.frame is not None:
            self._unused = [*self._unused[-2:], table.frame]  # an open snapshot must not keep more and more of them
            table.frame = None

    def drop_all(self) -> bool:
        """Free all columns, because memory is short, and make no new ones for a minute. Return whether there were
        any."""
        tables = [table for table in self._store.tables.values() if table.frame is not None]
        for table in tables:
            self.drop(table)
        if tables:
            self._paused_until = self._now + PAUSE_US
        return bool(tables)

    def tidy(self, now: int) -> Iterator[None]:
        """Add the changed pairs to the frames, and free unused columns. Other requests can run at each ``yield``."""
        self._now, store = now, self._store
        self._after_shortage()
        if now > self._paused_until:
            self._paused_until = 0
        for table in list(store.tables.values()):
            frame = table.frame
            if frame is None:
                continue
            if frame.is_used:
                frame.is_used, frame.used_at = False, now
            if now - frame.used_at > UNUSED_US or frame.is_stale:
                self.drop(table)
                continue
            if frame.is_filled and frame.pending - frame.seen < BUSY:
                yield from islice(frame.catch_up(), STEPS)
            frame.seen = frame.pending
            yield from store.in_steps(partial(self._forget, frame))
            if frame.columns is not None and store.readers.oldest > frame.used_by:
                room = frame.room if now - frame.used_at < BUSY_US else min(frame.room, _usual(table))
                yield from frame.columns.shrink(room - frame.bytes + frame.columns.nbytes)
        for frame in [one for one in self._unused if store.readers.oldest > one.used_by]:
            self._unused = [one for one in self._unused if one is not frame]
            yield from frame.free()

    def _forget(self, frame: Frame) -> bool:
        return frame.forget(self._store.readers.oldest)
