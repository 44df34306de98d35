"""Find the line and column of a character in a text that is read in chunks."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from kvql.span import Position

FIRST: Final = Position(1, 1)


class Positions:
    """Returns the chunks of a text one by one, and converts offsets in the text to lines and columns.

    An offset is a number of characters from the start. Ask for offsets in ascending order only: earlier chunks are
    dropped, so that a file of any size takes little memory.
    """

    def __init__(self, chunks: Iterator[str], first: Position = FIRST) -> None:
        """``first`` is the position of the first character, if the text is the end of a file."""
        self._chunks = chunks
        self._kept: deque[tuple[int, str]] = deque()
        self._end = 0
        self._first = first  # the position of the first character that is still in memory
        self._mark: int | Position | None = None
        self._last = 0, first
        """The last offset whose position was counted, so that the next count can go on there."""

    def __iter__(self) -> Iterator[str]:
        for chunk in self._chunks:
            self._kept.append((self._end, chunk))
            self._end += len(chunk)
            yield chunk

    def release(self, offset: int) -> None:
        """Drop the chunks of the text that end before ``offset``, to save memory."""
        while len(self._kept) > 1 and self._kept[1][0] <= offset:
            self._mark = self.marked
            _, chunk = self._kept.popleft()
            self._first = _after(self._first, chunk)

    def at(self, offset: int) -> Position:
        self.release(offset)
        return self._in_first_chunk(offset)

    def mark(self, offset: int) -> None:
        """Remember one place of the text. ``marked`` returns its position, also after later offsets were asked for."""
        self.release(offset)
        self._mark = offset

    @property
    def marked(self) -> Position | None:
        return self._in_first_chunk(self._mark) if isinstance(self._mark, int) else self._mark

    def _in_first_chunk(self, offset: int) -> Position:
        start, chunk = self._kept[0] if self._kept else (0, "")
        offset = min(offset, start + len(chunk))
        counted, position = self._last if start <= self._last[0] <= offset else (start, self._first)
        position = _after(position, chunk[counted - start : offset - start])
        self._last = offset, position
        return position


def _after(start: Position, text: str) -> Position:
    """Return the position at which a text ends."""
    lines = text.count("\n")
    return Position(start.line + lines, len(text) - text.rfind("\n") if lines else start.column + len(text))
