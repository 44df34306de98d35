"""Convert between character offsets and the Language Server Protocol's positions (a line and a UTF-16 column)."""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import Final

from lsprotocol import types

_LINE_END: Final = re.compile(r"\r\n|\r|\n")
"""The protocol has only these. The documents of pygls also end a line at a form feed or at U+2028."""
_TWO_UNITS: Final = re.compile("[\U00010000-\U0010ffff]")


class Document:
    """A text in an editor. An offset counts characters; a position counts the lines, and the units of UTF-16 in one."""

    def __init__(self, text: str, path: str | None = None) -> None:
        self.text = text
        self.path = path
        ends = list(_LINE_END.finditer(text))
        self._starts = [0, *[end.end() for end in ends]]
        self._ends = [*[end.start() for end in ends], len(text)]
        self._wide = [found.start() for found in _TWO_UNITS.finditer(text)]

    def position(self, offset: int) -> types.Position:
        line = bisect_right(self._starts, offset) - 1
        return types.Position(line, self._units(self._starts[line], min(offset, self._ends[line])))

    def range(self, start: int, end: int) -> types.Range:
        return types.Range(self.position(start), self.position(end))

    def offset(self, position: types.Position) -> int:
        """Return the offset of a position. One beyond the end of its line means that end."""
        if position.line >= len(self._starts):
            return len(self.text)
        start = self._starts[position.line]
        offsets = range(start, self._ends[position.line])
        return start + bisect_left(offsets, position.character, key=lambda end: self._units(start, end))

    def pieces(self, start: int, end: int) -> Iterator[tuple[int, int, int]]:
        """Yield the line, the column and the length of each line's part of a range, unless it is empty."""
        for line in range(bisect_right(self._starts, start) - 1, bisect_left(self._starts, end)):
            first, last = max(start, self._starts[line]), min(end, self._ends[line])
            if first < last:
                yield line, self._units(self._starts[line], first), self._units(first, last)

    def _units(self, start: int, end: int) -> int:
        return end - start + bisect_left(self._wide, end) - bisect_left(self._wide, start)
