"""Hold rows that several statements read, such as those of ``pg_class``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any


class Listing:
    """Rows that never change. A column is made when a statement first needs it."""

    def __init__(self, rows: Sequence[Sequence[Any]]) -> None:
        self.rows = rows
        self._columns: dict[int, list[Any]] = {}

    def column(self, at: int) -> list[Any]:
        if at not in self._columns:
            self._columns[at] = [row[at] for row in self.rows]
        return self._columns[at]
