"""Slice the columns of JSON members (``member_columns``) by row, for a batch that is sealed in pieces."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from kvql_server.engines import member_columns

if TYPE_CHECKING:
    from kvql_server.engines.columns.pieces import Lines


class MemberRows:
    """Divides the lines of some members, which may also be put in another ``order``."""

    def __init__(self, members: Mapping[str, bytes] | None, count: int, order: list[int] | None = None) -> None:
        self._members = members
        self._count = count
        self._order = order
        self._lines: dict[str, Lines] = {}

    def part(self, start: int, end: int) -> Mapping[str, bytes] | None:
        """Return the lines of some rows, or None if they aren't known."""
        if not self._members or (self._order is None and end - start == self._count):
            return self._members
        if self._count <= member_columns.FEW_ROWS:  # they aren't worth the import of numpy
            return None
        try:
            from kvql_server.engines.columns.pieces import Lines, picked
        except ImportError:  # numpy is missing
            return None
        self._lines = self._lines or {name: Lines(text) for name, text in self._members.items()}
        if self._order is None:
            return {name: lines.between(start, end) for name, lines in self._lines.items()}
        return picked(self._lines, self._order[start:end])
