"""Decide which tables have columns beside their pairs (see ``frame``), keep these up to date, and free them.

This module does not import numpy. Without it, no table has columns.
"""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Iterator
from importlib import import_module
from itertools import islice
from typing import TYPE_CHECKING, Final

from kvql_server.engines import garbage
from kvql_server.engines.errors import NotLoaded
from kvql_server.engines.hashtable.table import Table

if TYPE_CHECKING:
    from kvql_server.engines.columns.frame import Frame
    from kvql_server.engines.hashtable.store import Store

_LOG: Final = logging.getLogger("kvql.server")
UNUSED_US: Final = 600_000_000
"""The time in microseconds after which columns are freed if no statement uses them."""
RECENT_US: Final = 60_000_000
"""Columns with many dead rows are made anew if a statement has used them within so many microseconds. Otherwise the
next statement must do it."""
PAUSE_US: Final = 60_000_000
"""The time in microseconds for which no columns are made after the memory limit was reached."""
STEPS: Final = 64
"""The maximum number of steps in one call of :meth:`Frames.tidy`. Each takes up to about two milliseconds."""
BUSY: Final = 5_000
"""The number of new changes since the last call of :meth:`Frames.tidy` from which the columns must wait. So they do not
slow down a large import. 64 clients that write one pair at a time make some 1,500 changes between two calls, and more
if a statement has used the columns meanwhile."""
_FREED: Final = 8_192


class _Import:
    """The import of numpy, which takes 0.1 s."""

    in_thread = False
    """Whether a thread does it, so that other requests need not wait."""
    others: tuple[str, ...] = ()
    """The names of other modules that the thread imports."""
    has_begun = False
    has_ended = False
    made: type[Frame] | None = None


def _after_fork() -> None:
    """Let a forked child begin the import again if a thread of its parent had begun it."""
    _Import.has_begun = _Import.has_ended


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_after_fork)


def import_in_thread(*others: str) -> None:
    """Import numpy in a thread when it is needed, and the modules ``others``, which use it. A server calls this when it
    starts."""
    _Import.in_thread, _Import.others = True, others


def _frame_class() -> type[Frame] | None:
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
        from kvql_server.engines.columns.frame import Frame

        for name in _Import.others:
            import_module(name)
    except ImportError as e:
        _LOG.warning("large scans are slower: %s", e)
    else:
        _Import.made = Frame
    finally:
        _Import.has_ended = True


def _settle() -> None:
    """Call this for a new frame. Otherwise the garbage collector would later stop a server for 50 ms, to visit its
    rows."""
    if _Import.in_thread:
        garbage.settle()


class Frames:
    """The columns of all tables of a store."""

    pairs_min = 10_000
    """The number of pairs from which a table gets columns. Tests set it to 0."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._unused: list[Frame] = []
        self._now = 0
        self._paused_until = 0

    def of(self, table: Table, revision: int) -> Frame | None:
        """Return the columns of a table for a snapshot of ``revision``, or None if this snapshot must read the pairs.
        Make them if there are none yet. Raises :class:`NotLoaded` while a thread imports numpy."""
        if table.owed or table.born > revision:
            return None
        if table.frame is not None and table.frame.is_stale:
            self.drop(table)  # statements may use it all the time, so that ``tidy`` never drops it
        if table.frame is None:
            if len(table.entries) < self.pairs_min or self._paused_until:
                return None
            if table.changed > revision:  # the frame only learns of changes that are made from now on
                return None
            made = _frame_class()
            if made is None:
                return None
            table.frame = made(table)
            _settle()
        return table.frame if table.frame.revision <= revision else None

    def drop(self, table: Table) -> None:
        if table.frame is not None:
            self._unused += filter(None, (table.frame, table.frame.successor))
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
        """Add the changed pairs to the columns, and free unused columns. Other requests can run at each ``yield``."""
        self._now = now
        if now > self._paused_until:
            self._paused_until = 0
        for table in list(self._store.tables.values()):
            yield from self._renew(table)
            frame = table.frame
            if frame is None or frame.users or table.owed or frame.is_kept(self._store.revision):
                continue
            if frame.is_used:
                frame.is_used, frame.used_at = False, now
            if now - frame.used_at > UNUSED_US or frame.is_stale:
                self.drop(table)
            elif frame.is_filled and len(frame.changes) - frame.seen < BUSY:
                yield from self._catch_up(table, frame)
            frame.seen = len(frame.changes)
        while self._unused and not self._unused[-1].users:
            if not self._unused[-1].free(_FREED):
                self._unused.pop()
            yield

    def _renew(self, table: Table) -> Iterator[None]:
        """Replace a frame that has many dead rows. Statements use the old one until the new one is ready."""
        frame = table.frame
        if frame is None or table.owed:
            return
        if frame.successor is None and frame.is_worn and (frame.is_used or self._now - frame.used_at < RECENT_US):
            frame.begin_successor()
            _settle()
        if (successor := frame.successor) is None:
            return
        for count, _ in enumerate(successor.take_over(frame, self._store.revision), 1):
            yield
            if count == STEPS or table.owed or table.frame is not frame:
                return
        if not frame.is_kept(successor.revision):  # otherwise a statement still needs older rows
            successor.is_used, successor.used_at, successor.planned = frame.is_used, frame.used_at, frame.planned
            self._unused.append(frame)
            table.frame, frame.successor = successor, None

    def _catch_up(self, table: Table, frame: Frame) -> Iterator[None]:
        # Later changes wait for the next call. Otherwise there would always be new ones while others write, and the
        # steps would never reach the columns.
        revision = self._store.revision
        for _ in islice(frame.tidy(revision), STEPS):
            yield
            # a statement that is using the frame needs the rows of its own snapshot
            if frame.users or table.owed or table.frame is not frame or frame.is_kept(revision):
                return
