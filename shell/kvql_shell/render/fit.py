"""Choose the columns of a table that fit on the screen, and their widths."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql_shell.render.terminal_text import width

CUT: Final = "…"
"""Marks the place where a text was cut, or where columns are hidden."""
PER_COLUMN: Final = 4
"""A text with more characters than this for each column of its cell is cut. It has many combining characters."""
BORDER: Final = 3
"""The width of the space and the line between two columns."""


def fit(natural: Sequence[int], least: Sequence[int], columns: int) -> list[tuple[int | None, int]]:
    """Choose the columns of a table for a screen that is ``columns`` wide. Return their indexes and widths.

    ``natural`` are the widths at which no cell is cut. If a line with them is too long, the longest cells are cut. No
    column becomes narrower than in ``least``. Instead, the middle columns are hidden, and a column with the index None,
    which contains ``CUT``, takes their place. The first column is always shown.
    """
    count = len(natural)
    if _line(natural) <= columns:
        return list(enumerate(natural))
    least = [max(1, min(least[0], columns - _line([0, 1]))), *least[1:]]
    left, right = count, count
    room = columns - _line(least)
    if room < 0:
        left, right, room = _outer(least, columns - _line([1]))
    widths = {i: least[i] for i in (*range(left), *range(right, count))}
    missing = sorted((natural[i] - least[i], i) for i in widths)
    for done, (wanted, i) in enumerate(missing):
        more = min(wanted, room // (len(missing) - done))
        widths[i] += more
        room -= more
    chosen: list[tuple[int | None, int]] = [*widths.items()]
    if len(widths) < count:
        chosen.insert(left, (None, width(CUT)))
    return chosen


def fit_from_left(natural: Sequence[int], least: Sequence[int], columns: int) -> list[tuple[int | None, int]]:
    """Do the same as ``fit``, but hide the last columns."""
    count = len(least)
    while count > 1 and _line(least[:count]) > columns:
        count -= 1
    return fit(natural[:count], least[:count], columns)


def _line(widths: Sequence[int]) -> int:
    """Return the width of a line with these columns. A space is at both of its ends."""
    return sum(widths) + BORDER * (len(widths) - 1) + 2


def _outer(least: Sequence[int], room: int) -> tuple[int, int, int]:
    """Add columns from both ends of the line, as long as there is room.

    Return the end of the left columns, the start of the right ones, and the room that is left.
    """
    left, right = 1, len(least)
    room -= least[0] + BORDER
    failed, from_left = 0, False
    while left < right and failed < 2:
        needed = least[left if from_left else right - 1] + BORDER
        if needed <= room:
            room -= needed
            left, right = (left + 1, right) if from_left else (left, right - 1)
            failed = 0
        else:
            failed += 1
        from_left = not from_left
    return left, right, room


def clip(text: str, columns: int) -> str:
    """Return ``text`` if it is at most ``columns`` wide. Otherwise return its beginning, with ``CUT`` at the end.

    ``text`` must be a result of the function ``terminal_text.safe``, and ``columns`` at least 1.
    """
    if len(text) <= columns * PER_COLUMN and width(text) <= columns:
        return text
    start = text[: columns - 1]
    while start and (excess := width(start) - (columns - 1)) > 0:
        start = start[: -((excess + 1) // 2)]  # a character is at most two columns wide
    return start + CUT
