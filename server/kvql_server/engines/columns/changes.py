"""The changes of a table since its frame was made (see ``frame``), until the frame has rows for them."""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Sequence
from operator import attrgetter
from typing import Final, NamedTuple

import numpy as np

from kvql_server.engines.columns.arrays import Array
from kvql_server.engines.entries import Entry

_FORGOTTEN: Final = 16_384
"""The number of changes that are removed from the front of the lists at a time."""
_revision_of: Final = attrgetter("revision")


class Some(NamedTuple):
    """Some changes. Each list has one item for each of them."""

    keys: Sequence[str]
    entries: Sequence[Entry]
    """The new entries. A :class:`Tombstone` stands for a removed pair."""
    replaced: Array
    """The addresses of the entries that were replaced or removed."""


class Changes:
    """A queue of changes, in the order of their revisions."""

    __slots__ = ("_entries", "_first", "_keys", "_replaced", "before", "copy")

    def __init__(self) -> None:
        self._keys: list[str] = []
        self._entries: list[Entry] = []
        self._replaced = array("q")
        """The addresses of the entries that were replaced or removed, and that of None for new pairs. With references
        instead, Python would have to access all these old objects again, which takes long."""
        self.before: dict[str, Entry | None] | None = {}
        """The entries of all changed pairs before the first change. None means that there was no pair. The frame needs
        them until it has its first rows, and then sets this to None."""
        self.copy: Changes | None = None
        """The queue of the frame that will replace this one. It gets all changes, too."""
        self._first = 0
        """The number of changes at the front of the lists that were taken from the queue."""

    def __len__(self) -> int:
        return len(self._keys) - self._first

    def add(self, key: str, entry: Entry, replaced: Entry | None) -> None:
        self._keys.append(key)
        self._entries.append(entry)
        self._replaced.append(id(replaced))
        if self.before is not None:
            self.before.setdefault(key, replaced)
        if self.copy is not None:
            self.copy.add(key, entry, replaced)

    def add_new(self, keys: Sequence[str], entries: Sequence[Entry]) -> None:
        """Add changes that put new pairs."""
        self._keys += keys
        self._entries += entries
        self._replaced.extend([id(None)] * len(keys))
        if self.before is not None:
            for key in keys:
                self.before.setdefault(key, None)
        if self.copy is not None:
            self.copy.add_new(keys, entries)

    def have(self, revision: int) -> bool:
        """Return whether there are changes up to this revision."""
        return len(self) > 0 and self._entries[self._first].revision <= revision

    def take(self, limit: int, revision: int) -> Some:
        """Take up to ``limit`` changes up to this revision from the queue."""
        entries, first = self._entries, self._first
        last = min(first + limit, len(entries))
        if last > first and entries[last - 1].revision > revision:
            last = bisect_right(entries, revision, first, last, key=_revision_of)
        replaced = np.array(self._replaced[first:last])
        some = Some(self._keys[first:last], entries[first:last], replaced[replaced != id(None)])
        self._first = last
        if last >= _FORGOTTEN or last == len(entries):
            del self._keys[:last], entries[:last], self._replaced[:last]
            self._first = 0
        return some
