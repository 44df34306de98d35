"""Keep columns beside the pairs of a table: fields of JSON values that were decoded once, for later statements.

A frame has a row for each pair. A row never changes: when a pair is written, it gets a new row, and the old one is
dead. So a statement that has taken a :class:`View` can compute for long while others write. A commit only notes what
it has changed (``Frame.changes``). The next reader, or the upkeep of the store, adds their rows.

This module imports numpy, so import it only for large scans.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from copy import copy
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

import numpy as np

from kvql.values import Json
from kvql_server.engines.base import Entry
from kvql_server.engines.columns.arrays import Array, Codes, Column, Growing, Hashes, Numbers, Texts, Unfit
from kvql_server.engines.columns.changes import Changes
from kvql_server.engines.columns.decoding import Path, decoded, is_decodable
from kvql_server.engines.columns.row_index import STEP, RowIndex
from kvql_server.engines.entries import Entry as PlainEntry
from kvql_server.engines.entries import Meta, Tombstone

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.table import Table

PAGE: Final = 1024
"""The number of rows that are decoded at a time. This takes up to a millisecond."""
_TIDIED: Final = 256
"""The same for the upkeep of the store, which decodes the fields of all columns."""
CHANGES: Final = 1024
"""The number of changes for which rows are added at a time. This takes about half a millisecond."""
_COPIED: Final = 16_384
"""The number of first rows that are made at a time. This takes about half a millisecond."""
_CHECKED: Final = 8192
"""The number of new rows that are checked at a time for pairs that expire or were removed."""
_FREED: Final = 1024
"""The number of replaced or removed pairs that are freed at a time."""
_STALE: Final = 1 << 16
_KEPT_S: Final = 0.2
NEVER: Final = 2**63 - 1


class _Roomy(chain[Any]):
    """Makes an empty list that it extends reserve 40 MB for a moment.

    The C library glibc gives such a list pages of its own, and from then on lets it grow without copying it (see
    ``M_MMAP_THRESHOLD`` in mallopt(3)). To copy a list of a million rows would block other requests for 5 to 30 ms.
    """

    def __length_hint__(self) -> int:
        return 5_000_000


class View:
    """The rows of a frame that are the pairs of one snapshot. Later commits do not change it. Use it only inside
    ``with frame.in_use()``. Pairs that had expired at ``time`` are not in it."""

    __slots__ = ("alive", "columns", "entries", "keys", "size")

    def __init__(self, frame: Frame, time: int) -> None:
        self.size = len(frame.keys)
        self.alive: Array = frame.alive.array.copy()
        if frame.expires is not None:
            self.alive &= frame.expires.array > time
        self.keys = frame.keys
        self.entries = frame.entries
        self.columns: dict[Path, Column] = {}

    def take(self, path: Path, column: Column) -> None:
        """Add a column. It may grow, and numbers may get another scale, but this view keeps the old ones."""
        self.columns[path] = copy(column)


class Frame:
    """The rows and columns of one table."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self.changes = Changes()
        self.keys: list[str] = []
        self.entries: list[Entry] = []
        """The entry of each row. That of a dead row is replaced by ``_filler`` when no statement uses the frame."""
        self.alive = Growing(np.bool_)
        self.expires: Growing | None = None
        """When the pair of each row expires, in microseconds since 1970. None if no pair has ever expired."""
        self._unchecked = 0
        """The number of rows, from the first one, that may be of removed pairs, or of pairs that expire."""
        self.columns: dict[Path, Column | None] = {}
        """A column is None if no kind of column can store the values of the field."""
        self._long: set[Path] = set()
        """The fields whose texts are too long for a column."""
        self.revision = table.changed
        """The rows are those of this revision, or newer. Earlier snapshots cannot use the frame."""
        self.users = 0
        """The number of statements that are using the frame now."""
        self.planned = WeakKeyDictionary[object, tuple[int, float]]()
        """The statements that will use the frame, but have no :class:`View` yet. Each has the revision of its snapshot,
        and the time until which the rows do not become newer than it. Otherwise it would have to read all pairs."""
        self.is_used = True
        """Whether a statement has used the frame since the upkeep of the store last looked."""
        self.used_at = 0
        self.seen = 0
        """The number of pending changes when the upkeep of the store last looked."""
        self.is_filled = False
        """Whether the first rows were made."""
        self._source: tuple[tuple[int, int], Iterator[str], Iterator[Entry]] | None = None
        """While the first rows are being made: the number of changes and pairs of the table, and the pairs that have no
        row yet."""
        self._replaced: Array = np.empty(0, np.int64)
        """The addresses of replaced and removed entries whose rows are not dead yet."""
        self._dead: list[int] = []
        """Dead rows that still have their entries."""
        self._dead_count = 0
        self.successor: Frame | None = None
        """A frame without the dead rows of this one. The upkeep of the store is making it, and will then use it."""
        self._index = RowIndex(self.entries)
        value = Json("{}") if Json in table.kinds else "" if str in table.kinds else 0
        self._filler = PlainEntry(value, 0, Meta(0, "", ""))

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Keep the entries of dead rows inside this ``with`` block."""
        self.users += 1
        self.is_used = True
        try:
            yield
        finally:
            self.users -= 1

    # ── rows ──────────────────────────────────────────────────────────────────────────────────────────────────

    def plan(self, statement: object, revision: int) -> None:
        """Keep the rows for a statement that will soon use them, with a snapshot of this revision."""
        self.planned[statement] = revision, time.monotonic() + _KEPT_S

    def is_kept(self, revision: int) -> bool:
        """Return whether the rows must not become those of ``revision`` yet, because a statement needs older ones."""
        now_s = time.monotonic()
        return any(older < revision and now_s < ends_s for older, ends_s in self.planned.values())

    @property
    def is_stale(self) -> bool:
        """Whether it takes less time to make a new frame than to keep this one."""
        return self._dead_count + len(self.changes) > len(self._table.entries) + _STALE

    @property
    def is_worn(self) -> bool:
        """Whether so many rows are dead that a successor should be made now, to be ready before this frame is stale."""
        return self._dead_count * 4 > len(self._table.entries) * 3 + _STALE

    def begin_successor(self) -> None:
        self.successor = Frame(self._table)
        self.changes.copy = self.successor.changes

    def take_over(self, older: Frame, revision: int) -> Iterator[None]:
        """Make the rows of this revision, with the columns that ``older`` has. Other requests may run at each
        ``yield``."""
        yield from self.catch_up(revision)
        searched = [path for path, column in older._begun.items() if type(column) is Texts]
        yield from self.build(list(older._begun), searched, _TIDIED)

    @property
    def _begun(self) -> dict[Path, Column]:
        """The columns that statements have used."""
        return {path: column for path, column in self.columns.items() if column is not None and column.size}

    def skip_to(self, revision: int) -> None:
        """Let no snapshot before this revision use the frame."""
        self.revision = revision
        if self.successor is not None:
            self.successor.revision = revision

    def catch_up(self, revision: int) -> Iterator[None]:
        """Make the rows those of ``revision``. Other requests may run at each ``yield``, and may do the same for
        another revision."""
        while not self.is_filled:
            self._fill()
            yield
        # If a later revision is asked for meanwhile, stop. Then ``self.revision`` says that the rows are too new.
        while self.revision <= revision and (self._has_replaced or self.changes.have(revision)):
            self.step(revision)
            yield

    @property
    def _has_replaced(self) -> bool:
        """Whether rows of replaced or removed pairs are not dead yet."""
        return bool(self._unchecked or len(self._replaced))

    def _fill(self) -> None:
        """Make some thousand of the first rows.

        A dict cannot be read in steps while it changes. So if the table has changed since the last step, begin again,
        and make all rows in one step. This takes 20 ms for a million pairs.
        """
        table = self._table
        state, limit = (len(self.changes), len(table.entries)), _COPIED
        if self._source is None or self._source[0] != state:
            if self.keys:
                limit = len(table.entries)
            del self.keys[:], self.entries[:]
            self._source = state, iter(table.entries), iter(table.entries.values())
        more = iter if self.keys else _Roomy
        self.keys += more(islice(self._source[1], limit))
        self.entries += more(islice(self._source[2], limit))
        if len(self.keys) < len(table.entries):
            return
        self.is_filled, self._source = True, None
        self.alive.add(np.ones(len(self.keys), np.bool_))
        self._unchecked = len(self.keys) if table.tombstones or table.expiring else 0
        before, self.changes.before = self.changes.before, None
        if before:
            # undo the changes since the frame was made, because ``step`` will make them again
            newest = map(table.entries.get, before)
            self._replaced = np.array([id(entry) for entry in newest if entry is not None], np.int64)
            self._add_rows([key for key, entry in before.items() if entry], [*filter(None, before.values())])

    def _check(self) -> None:
        """Find removed pairs, and pairs that expire, among some thousand of the first rows."""
        last, first = self._unchecked, max(0, self._unchecked - _CHECKED)
        self._unchecked = first
        entries = self.entries[first:last]
        removed = [row for row, entry in enumerate(entries, first) if type(entry) is Tombstone]
        self._bury(np.array(removed, np.int64))
        self._expire(first, entries)

    def _expire(self, first: int, entries: Sequence[Entry]) -> None:
        """Note when the pairs of some rows expire. ``first`` is the first of these rows."""
        times = [entry.expires_at for entry in entries]
        if self.expires is None:
            if times.count(None) == len(times):
                return
            self.expires = Growing(np.int64, len(self.keys))
        if self.expires.size < len(self.keys):
            self.expires.add(np.full(len(self.keys) - self.expires.size, NEVER))
        self.expires.array[first : first + len(times)] = [NEVER if time is None else time for time in times]

    def step(self, revision: int) -> None:
        """Do a part of the work, such as to add rows for some thousand changes."""
        if self._unchecked:
            self._check()
        elif len(self._replaced):
            if not self._index.grow():
                self._bury(self._index.find(self._replaced[:STEP]))
                self._replaced = self._replaced[STEP:]
        elif self.changes.have(revision):
            self._take(revision)

    def _take(self, revision: int) -> None:
        """Add rows for some thousand changes up to this revision."""
        keys, entries, self._replaced = self.changes.take(CHANGES, revision)
        self.revision = max(self.revision, entries[-1].revision)
        if Tombstone in set(map(type, entries)):
            keys = [key for key, entry in zip(keys, entries, strict=True) if type(entry) is not Tombstone]
            entries = [entry for entry in entries if type(entry) is not Tombstone]
        self._add_rows(keys, entries)

    def _add_rows(self, keys: Sequence[str], entries: Sequence[Entry]) -> None:
        first = len(self.keys)
        self.keys += keys
        self.entries += entries
        self.alive.add(np.ones(len(keys), np.bool_))
        self._expire(first, entries)

    def _free_dead(self) -> None:
        """Free the entries of some dead rows. Call this only if no statement uses the frame."""
        for row in self._dead[-_FREED:]:
            self.entries[row] = self._filler
        del self._dead[-_FREED:]

    def _bury(self, rows: Array) -> None:
        """Mark rows as dead, unless they are dead already."""
        alive = self.alive.array
        rows = rows[alive[rows]]
        alive[rows] = False
        self._dead += rows.tolist()
        self._dead_count += len(rows)

    # ── columns ───────────────────────────────────────────────────────────────────────────────────────────────

    def build(self, paths: Sequence[Path], searched: Collection[Path] = (), page: int = 0) -> Iterator[None]:
        """Decode these fields in all rows that do not have them yet, ``page`` or ``PAGE`` rows at a time. If a field
        does not fit into any column, its column is None afterwards. The columns of ``searched`` also store the texts.
        Other requests may run at each ``yield``, and may do the same."""
        self.want(paths)
        while True:
            for path in searched:
                self._want_texts(path)
            sizes = {path: column.size for path in paths if (column := self.columns[path]) is not None}
            if len(sizes) < len(paths) or not sizes:
                return
            start = min(sizes.values())
            if start == len(self.keys):
                return
            # stop where the next column begins: from there on, one decoder serves both
            end = min([start + (page or PAGE), *[size for size in sizes.values() if size > start]])
            self._add([path for path, size in sizes.items() if size == start], self.entries[start:end])
            yield

    def want(self, paths: Iterable[Path]) -> None:
        """Add empty columns for these fields, unless they exist. A field that cannot be decoded alone gets None."""
        for path in paths:
            if path not in self.columns:
                self.columns[path] = Numbers(len(self.keys)) if is_decodable(path) else None

    def _want_texts(self, path: Path) -> None:
        """Let the column of a field also store its texts, if nearly all of them differ. It begins again at row 0."""
        column = self.columns.get(path)
        if type(column) is Hashes and path not in self._long:
            self.columns[path] = Texts(len(self.keys), column.hashes.array)

    def tidy(self, revision: int) -> Iterator[None]:
        """Do what the next statement would have to do, up to this revision, and free memory. Call this only if no
        statement uses the frame. Other requests may run at each ``yield``."""
        yield from self.catch_up(revision)
        yield from self.build(list(self._begun), page=_TIDIED)
        while self._dead:
            self._free_dead()
            yield
        for column in self._begun.values():
            while type(column) is Texts and column.sweep(self.alive.array, self._dead_count):
                yield

    def _add(self, paths: Sequence[Path], entries: Sequence[Entry]) -> None:
        """Add the next rows to columns. All of these must have the same size."""
        try:
            fields = decoded(entries, paths, self.columns, self._table.longest)
        except Unfit:
            self.columns.update(dict.fromkeys(paths))
            return
        for path, values in zip(paths, fields, strict=True):
            column = self.columns[path]
            assert column is not None
            try:
                column.add(values)
            except Unfit:
                following = self.columns[path] = self._following(path, column)
                if following.size == column.size:
                    self._add([path], entries)  # otherwise ``build`` begins again with the first row

    def _following(self, path: Path, column: Column) -> Column:
        """Return a column of another kind for this field, because this one does not fit its values."""
        if isinstance(column, Numbers):
            return Codes(len(self.keys))
        if isinstance(column, Codes):
            return column.as_hashes(len(self.keys))
        self._long.add(path)
        following = Hashes()
        following.hashes = column.hashes
        return following

    def free(self, limit: int) -> bool:
        """Free up to ``limit`` rows of a frame that nobody uses any more. Return whether there are more of them."""
        del self.keys[-limit:], self.entries[-limit:]
        return bool(self.keys)

    @property
    def bytes(self) -> int:
        """The approximate memory of the frame."""
        columns = sum([column.nbytes for column in self.columns.values() if column is not None])
        expires = 0 if self.expires is None else self.expires.nbytes
        dead = len(self._dead) * self._table.bytes // max(1, len(self._table.entries))
        successor = 0 if self.successor is None else self.successor.bytes
        return 17 * len(self.keys) + self._index.nbytes + expires + columns + dead + successor
