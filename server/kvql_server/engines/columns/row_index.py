"""Find the rows of pairs that have changed, in a frame (see ``frame``).

A commit gives the frame the addresses of the entries that it has replaced. No other object has the address of an entry
while a row refers to it. So no keys are compared: an array has the row for each address at which an entry can begin.
Python puts objects of equal size together, so most of this array is used.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from kvql_server.engines.base import Entry
from kvql_server.engines.columns.arrays import Array, Growing

_PAGE_BITS: Final = 14
"""Python divides its memory into pages of 16,384 bytes. Each has objects of one size."""
_ENTRY_BITS: Final = 5
"""No entry is shorter than 32 bytes."""
_PLACES: Final = 1 << _PAGE_BITS - _ENTRY_BITS
STEP: Final = 4096
"""The number of rows that are added or found at a time. This takes about half a millisecond."""


class RowIndex:
    """Finds rows by their entries. ``entries`` has the entry of each row, and grows."""

    __slots__ = ("_count", "_entries", "_first_places", "_pages", "_rows")

    def __init__(self, entries: list[Entry]) -> None:
        self._entries = entries
        self._count = 0
        """The number of rows in the index."""
        self._pages: Array = np.array([2**62])
        """The numbers of the pages that have entries, sorted. After them comes a number that no page has."""
        self._first_places: Array = np.zeros(1, np.int64)
        """Where each page begins in ``_rows``."""
        self._rows = Growing(np.int32)
        """The newest row for each place at which an entry can begin."""

    def grow(self) -> bool:
        """Add some thousand rows. Return False if the index already had all of them."""
        first = self._count
        self._count = last = min(first + STEP, len(self._entries))
        if first == last:
            return False
        # an array of objects has their addresses as its data
        addresses = np.frombuffer(np.fromiter(self._entries[first:last], np.object_, last - first), np.int64)
        places = self._places(addresses)  # this may make ``_rows`` longer
        self._rows.array[places] = np.arange(first, last)
        return True

    def find(self, addresses: Array) -> Array:
        """Return the rows of the entries with these addresses. The index must have these entries."""
        places = self._places(addresses)
        return self._rows.array[places]

    def _places(self, addresses: Array) -> Array:
        """Return the places of these addresses in ``_rows``."""
        pages = addresses >> _PAGE_BITS
        at = self._pages.searchsorted(pages)
        new = pages[self._pages[at] != pages]
        if len(new):
            new = new[np.concatenate(([True], new[1:] != new[:-1]))]  # neighbours are mostly in the same page
            self._add_pages(np.array(sorted(set(new.tolist()))))  # ``np.unique`` would first import modules for 60 ms
            at = self._pages.searchsorted(pages)
        places: Array = self._first_places[at] + (addresses >> _ENTRY_BITS & _PLACES - 1)
        return places

    def _add_pages(self, new: Array) -> None:
        places = np.zeros(len(new) * _PLACES, np.int32)
        pages = np.concatenate((self._pages, new))
        order = pages.argsort(kind="stable")  # this takes little time, because both parts are sorted
        first_places = np.concatenate((self._first_places, self._rows.size + np.arange(0, len(places), _PLACES)))
        self._pages, self._first_places = pages[order], first_places[order]
        self._rows.add(places)

    @property
    def nbytes(self) -> int:
        return self._rows.nbytes
