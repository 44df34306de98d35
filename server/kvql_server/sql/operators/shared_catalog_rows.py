"""Hold catalog rows that several statements read, such as those of ``pg_class``."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any


class Listing:
    """Rows that never change. A column is made when a statement first needs it."""

    def __init__(self, rows: Sequence[Sequence[Any]]) -> None:
        self.rows = rows
        self._columns: dict[int, list[Any]] = {}
        self._places: dict[int, dict[Any, list[int]]] = {}

    def column(self, at: int) -> list[Any]:
        if at not in self._columns:
            self._columns[at] = [row[at] for row in self.rows]
        return self._columns[at]

    def places(self, at: int, values: Iterable[Any]) -> list[int]:
        """Return the numbers of the rows that have one of these values in a column, in ascending order."""
        if at not in self._places:
            places: dict[Any, list[int]] = {}
            for place, value in enumerate(self.column(at)):
                places.setdefault(value, []).append(place)
            self._places[at] = places
        return sorted([place for value in set(values) - {None} for place in self._places[at].get(value, ())])
