"""Assign a row number to each version of each pair in a table, so that cached columns can be kept alongside the pairs.

A row never changes: when a pair is written, it gets a new row at the end, and the old one is dead. So columns only
grow. A :class:`View` lists the rows of one snapshot in the order of their keys. Other snapshots, and the writes of a
transaction, are the same view with a few rows exchanged. A commit only notes which keys it has changed.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeAlias

import numpy as np

from kvql_server.engines.column_cache.growing import Array, Growing
from kvql_server.engines.entries import Entry, Tombstone
from kvql_server.engines.row_layouts import Conversion

if TYPE_CHECKING:
    from kvql_server.engines.base import Order, Page

Rows: TypeAlias = "range | Array"
CHUNK_ROWS: Final = 32_768
"""The number of rows that a query computes at a time. One step of numpy then takes 10 to 100 microseconds."""
CHANGES: Final = 256
"""The number of changes that are added to a view at a time. This takes about a millisecond."""
STEP: Final = 4096
"""The number of rows that are made, checked or freed at a time."""
_STALE: Final = 65_536
NEVER: Final = 2**63 - 1
_ROOMY_ROWS: Final = 200_000
_LATEST, _ALWAYS = 2**63, -(2**63)


class Columns(Protocol):
    """The columns that queries keep for a frame."""

    @property
    def nbytes(self) -> int: ...

    def shrink(self, bytes_max: int) -> Iterator[None]:
        """Free the columns that were not used for the longest time. Other requests may run at each ``yield``."""


class _Roomy(chain[Any]):
    """Makes an empty list that it extends reserve 40 MB for a moment.

    The C library glibc gives such a list pages of its own, and from then on lets it grow without copying it (see
    ``M_MMAP_THRESHOLD`` in mallopt(3)). To copy a list of a million rows would block other requests for 5 to 30 ms.
    """

    def __length_hint__(self) -> int:
        return 5_000_000


def as_array(rows: Rows) -> Array:
    return np.arange(rows.start, rows.stop) if isinstance(rows, range) else rows


def numbers_of(name: str, entries: Sequence[Any], none: int) -> list[int]:
    """Return an attribute of entries. ``none`` takes the place of None."""
    return [none if entry is None or (one := getattr(entry, name)) is None else one for entry in entries]


class View:
    """The rows of one snapshot, in chunks. No chunk is empty or ever changes, so views share them."""

    __slots__ = ("chunks", "conversion", "frame")

    def __init__(self, frame: Frame, chunks: Iterable[Rows], conversion: Conversion | None = None) -> None:
        self.frame, self.chunks = frame, [chunk for chunk in chunks if len(chunk)]
        self.conversion = conversion
        """Gives the rows the columns that the reader expects."""

    def __len__(self) -> int:
        return sum(map(len, self.chunks))

    def _chunk_of(self, key: str) -> int:
        keys = self.frame.keys
        return max(0, bisect_right(self.chunks, key, key=lambda chunk: keys[chunk[0]]) - 1)

    def _place(self, key: str) -> tuple[int, int]:
        """Return the chunk in which a key is or belongs, and its place there."""
        keys, at = self.frame.keys, self._chunk_of(key)
        chunk = self.chunks[at]
        if isinstance(chunk, range):
            return at, bisect_left(keys, key, chunk.start, chunk.stop) - chunk.start
        return at, bisect_left(chunk.data, key, key=keys.__getitem__)

    def within(self, ranges: Iterable[tuple[str, str | None]]) -> View:
        """Return the rows whose keys are in these ranges, which must be in order."""
        out: list[Rows] = []
        for start, end in ranges if self.chunks else ():
            first, low = self._place(start) if start else (0, 0)
            last, high = (len(self.chunks) - 1, None) if end is None else self._place(end)
            for at in range(first, last + 1):
                out.append(self.chunks[at][low if at == first else 0 : high if at == last else None])
        return View(self.frame, out, self.conversion)

    def joined(self, count: int) -> Iterator[Rows]:
        """Yield the rows of ``count`` chunks at a time."""
        for at in range(0, len(self.chunks), count):
            some = self.chunks[at : at + count]
            whole = range(some[0][0], some[-1][-1] + 1)
            is_whole = all(isinstance(one, range) for one in some) and len(whole) == sum(map(len, some))
            yield some[0] if len(some) == 1 else whole if is_whole else np.concatenate(list(map(as_array, some)))

    def change(self, pairs: Iterable[tuple[str, Any]]) -> None:
        """Give some different keys other entries. None stands for no pair."""
        keys, waiting = self.frame.keys, sorted(pairs, key=itemgetter(0))
        while waiting:  # from the last key, so that the chunks before keep their numbers
            at = self._chunk_of(waiting[-1][0])
            start = bisect_left(waiting, keys[self.chunks[at][0]], key=itemgetter(0)) if at else 0
            chunk = self._changed(self.chunks[at] if self.chunks else range(0), waiting[start:])
            del waiting[start:]
            if 2 * len(chunk) >= 3 * CHUNK_ROWS:
                self.chunks[at : at + 1] = np.array_split(chunk, 1 + len(chunk) * 2 // (3 * CHUNK_ROWS))
            else:
                self.chunks[at : at + 1] = [chunk] if len(chunk) else []

    def _changed(self, chunk: Rows, pairs: list[tuple[str, Any]]) -> Rows:
        """Return a chunk with other entries for some keys, which must be in order."""
        frame, rows = self.frame, chunk if isinstance(chunk, range) else chunk.data
        keys, entries, key_of = frame.keys, frame.entries, frame.keys.__getitem__
        places: list[int] = []
        new: list[int] = []
        """The row that replaces the one at each place, or 0. If it is negative, it is inserted there."""
        for key, entry in pairs:
            place = bisect_left(rows, key, key=key_of)  # always from 0, so that the first steps are in the CPU's cache
            old = rows[place] if place < len(rows) and keys[rows[place]] == key else 0
            if entry is not entries[old]:
                row = 0 if entry is None else frame.row_of(key, entry)
                places.append(place)
                new.append(row if old else -row)
                if old:
                    frame.spare[id(entries[old])] = old
        if not places:
            return chunk
        out = as_array(chunk)
        if min(new) > 0:
            out = out.copy()
            out[places] = new
            return out
        pieces: list[Any] = []
        done = 0
        for place, row in zip(places, new, strict=True):
            pieces += (out[done:place], (abs(row),)) if row else (out[done:place],)
            done = place + (row >= 0)
        return np.concatenate([*pieces, out[done:]])

    def drop_expired(self, time: int) -> Iterator[None]:
        """Leave out the pairs that have expired at ``time``. Other requests may run at each ``yield``."""
        return self._keep("expires_at", NEVER, lambda times: times > time)

    def drop_newer(self, revision: int) -> Iterator[None]:
        """Leave out the pairs that were written after ``revision``. Other requests may run at each ``yield``."""
        return self._keep("revision", 0, lambda revisions: revisions <= revision)

    def _keep(self, name: str, none: int, is_kept: Callable[[Array], Array]) -> Iterator[None]:
        numbers, needed = self.frame.numbers.setdefault(name, Growing(np.int64)), len(self.frame.keys)
        while numbers.size < needed:
            yield
            if numbers.size < needed:  # another view may have read them meanwhile
                numbers.add(self.frame.read_numbers(name, numbers.size, none))
        kept: list[Rows] = []
        for chunk in self.chunks:
            lives = is_kept(numbers.array[as_array(chunk)])
            kept.append(chunk if lives.all() else as_array(chunk)[lives])
            yield
        self.chunks = [chunk for chunk in kept if len(chunk)]


class FrameTable(Protocol):
    """What a frame and its readers need from the engine's table. ``hashtable.table.Table`` documents the members."""

    name: str
    entries: dict[str, Entry]
    changed: int
    bytes: int
    longest: int
    expiring: int
    frame: Frame | None

    @property
    def live(self) -> int: ...
    @property
    def in_layers(self) -> object | None: ...
    def page(
        self, start: str, end: str | None, order: Order, limit: int, revision: int, time: int
    ) -> tuple[Page, str | None]: ...


class Frame:
    """The rows of one table. Row 0 has no pair: it stands for the missing partner in an outer join."""

    @property
    def changes(self) -> int:
        return CHANGES

    def __init__(self, table: FrameTable) -> None:
        self.table = table
        is_large = table.in_layers is None and table.live >= _ROOMY_ROWS
        self.keys: Any = []
        self.entries: Any = []
        self.keys += _Roomy([None]) if is_large else [None]
        self.entries += _Roomy([None]) if is_large else [None]
        self.numbers: dict[str, Growing] = {}
        """The times of expiry and the revisions of the rows, as far as views have needed them."""
        self.room = 0
        """The memory that the frame may take with its columns."""
        self.columns: Columns | None = None
        self.spare: dict[int, int] = {}
        """The rows that some view has not got, by the ``id`` of their entries. A view of the past can use them."""
        self.revision = table.changed
        """The frame knows which keys have changed after this revision. Earlier snapshots cannot use it."""
        self.used_by = 0
        """The newest revision that a snapshot with a view can have."""
        self.is_used = True
        """Whether a statement has used the frame since the upkeep of the store last looked."""
        self.used_at = 0
        self.seen = 0
        """The number of pending changes when the upkeep of the store last looked."""
        self._newest = View(self, ())
        self.is_filled = False
        """Whether all pairs have a first row."""
        self._next: str | None = ""
        self._changed: list[str] = []
        self._revisions: list[int] = []
        self._taken = 0
        """The number of changed keys that ``_newest`` shows."""
        self._sorted: list[str] = []
        """The keys that are still needed before ``_taken`` becomes ``_sorted_end``."""
        self._sorted_end = self._forgotten = 0

    def note(self, keys: Sequence[str], revision: int) -> None:
        """Note that these keys have changed, in this revision or an earlier one."""
        self._changed += keys
        self._revisions += [max(revision, self._revisions[-1]) if self._revisions else revision] * len(keys)

    def row_of(self, key: str, entry: Any) -> int:
        row = self.spare.get(id(entry))
        if row is None:
            row = self.spare[id(entry)] = len(self.keys)
            self.keys.append(key)
            self.entries.append(entry)
        return row

    def fetch(self, name: str) -> None:
        """Read from files what the next step needs: of ``read_numbers`` with this name, or else of ``catch_up``. Any
        thread may call this."""

    def read_numbers(self, name: str, start: int, none: int) -> Sequence[int] | Array:
        """Return an attribute of the entries of some rows from ``start`` on."""
        return numbers_of(name, self.entries[start : start + STEP], none)

    @property
    def pending(self) -> int:
        """The number of changes that have no rows yet."""
        return self._forgotten + len(self._changed) - self._taken

    @property
    def is_stale(self) -> bool:
        """Whether it takes less time to make a new frame than to keep this one."""
        return len(self.keys) + 2 * self.pending > 2 * self.table.live + _STALE

    def _fill(self) -> bool:
        """Make first rows for some pairs, and return whether there may be more."""
        page, self._next = self.table.page(self._next or "", None, "key", STEP, _LATEST, _ALWAYS)
        self.keys += page.keys
        self.entries += page.entries
        return self._next is not None

    def catch_up(self) -> Iterator[None]:
        """Make rows for all pairs and changes so far. Other requests may run at each ``yield``, and may do the same."""
        while not self.is_filled:
            if not self._fill():
                self.is_filled = True
                rows = range(1, len(self.keys))
                self._newest = View(self, [rows[at : at + CHUNK_ROWS] for at in range(0, len(rows), CHUNK_ROWS)])
            yield
        end = self._taken + self.pending
        while self._taken < end:
            if not self._sorted:  # keys that are near each other are found faster, and change few chunks
                first = self._taken - self._forgotten
                keys = self._changed[first : first + STEP]
                self._sorted, self._sorted_end = sorted(set(keys)), self._taken + len(keys)
                yield
            pairs = [(key, self.table.entries.get(key)) for key in self._sorted[-self.changes :]]
            del self._sorted[-self.changes :]
            self._newest.change([(key, None if type(entry) is Tombstone else entry) for key, entry in pairs])
            if not self._sorted:
                self._taken = self._sorted_end
            yield

    def view(self, revision: int) -> tuple[View, list[str]]:
        """Return the newest rows, and the keys for which a snapshot of ``revision`` may see other entries. The snapshot
        must have been open when ``catch_up`` began."""
        return View(self, self._newest.chunks), self._changed[bisect_right(self._revisions, revision) :]

    def forget(self, oldest: int) -> bool:
        """Free some of what only snapshots before the revision ``oldest`` need. Return whether there may be more."""
        count = min(self._taken - self._forgotten, bisect_right(self._revisions, oldest), 4 * STEP)
        if count:
            self.revision, self._forgotten = max(self.revision, self._revisions[count - 1]), self._forgotten + count
            del self._changed[:count], self._revisions[:count]
        for _ in range(min(len(self.spare), self.changes) if oldest > self.used_by else 0):
            row = self.spare.popitem()[1]
            if self.table.entries.get(self.keys[row]) is not self.entries[row] and not self._shows(row):
                self.entries[row] = None
        return bool(count or (self.spare and oldest > self.used_by))

    def _shows(self, row: int) -> bool:
        return any(chunk[0] == row for chunk in self._newest.within([(self.keys[row], self.keys[row] + "\0")]).chunks)

    def free(self) -> Iterator[None]:
        """Free a frame that nobody uses any more. Other requests may run at each ``yield``."""
        if self.columns is not None:
            yield from self.columns.shrink(0)
        while self.keys or self._changed:
            del self.keys[-STEP:], self.entries[-STEP:], self._changed[-STEP:], self._revisions[-STEP:]
            yield

    @property
    def bytes(self) -> int:
        """The approximate memory of the frame."""
        columns = 0 if self.columns is None else self.columns.nbytes
        numbers = sum([one.nbytes for one in self.numbers.values()])
        return self._rows_bytes + 16 * len(self._changed) + 100 * len(self.spare) + numbers + columns

    @property
    def _rows_bytes(self) -> int:
        return 24 * len(self.keys)
