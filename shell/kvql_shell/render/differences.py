"""Write the differences of two values for a screen, as in ``user.type: User → Bot``."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from kvql.language.names import resembles_summary
from kvql.values import Json
from kvql.values.differences import ABSENT, HIDDEN, differences, path_text
from kvql_shell.render import Row
from kvql_shell.render.brief import UNLIMITED, brief, on_one_line
from kvql_shell.render.fit import CUT, clip
from kvql_shell.render.terminal_text import cell, safe, width

LINES_MAX: Final = 5
"""The lines that a table has for the change of one pair."""
_SAME: Final = "unchanged"
_OF_COLLECTION: Final = "members or expiry changed"
"""Equal summaries do not show what a write has changed."""
_ARROW: Final = " → "
_OTHER_TYPE: Final = re.compile(r"(?:true|false|null|-?[0-9][-+.0-9e]*)\Z|[\[{]", re.IGNORECASE)
_VALUES_MIN: Final = 16
"""If a path leaves less room than this for the values, they get the next line."""


class Difference(NamedTuple):
    """The texts of the old and the new value at a path. A side is None if the path does not exist there."""

    path: str
    old: str | None
    new: str | None

    def __str__(self) -> str:
        return self._head() + _ARROW.join(side for side in (self.old, self.new) if side is not None)

    def lines(self, columns: int) -> list[str]:
        """Return one or two lines of at most this width. Values are cut so that the place of the change is visible."""
        head = self._head()
        room = columns - width(head)
        if _fits(str(self), columns):
            return [str(self)]
        if room >= _VALUES_MIN or not head:
            return [head + self._values(room)]
        head = head.rstrip()
        if len(head) > columns > 3:  # the end of a path says most; the beginning has the sign
            head = head[:2] + CUT + head[3 - columns :]
        return [clip(head, columns), clip("  " + self._values(max(columns - 2, 1)), columns)]

    def _head(self) -> str:
        sign = "+ " if self.old is None else "- " if self.new is None else ""
        return f"{sign}{self.path}: " if self.path else ""

    def _values(self, columns: int) -> str:
        _, old, new = self
        if old is None or new is None:
            return clip(old or new or "", columns)
        room = max(columns - len(_ARROW), 2)
        skipped = _common_length(old, new) - room // 8  # a little of the common beginning stays, as context
        if skipped > 1 and not _fits(old + new, room):
            old = CUT + old[skipped:]
            new = CUT + new[skipped:]
        old = clip(old, max(room // 2, room - width(new[:room])))
        return clip(old + _ARROW + new, columns)


class Change:
    """The differences between an old and a new value. If the old one is None, only the new one is shown."""

    def __init__(self, old: Any, new: Any) -> None:
        found = differences(ABSENT if old is None else old, new)
        self.differences = [_written(path_text(one.path), one.old, one.new) for one in found]
        self._otherwise = _OF_COLLECTION if is_summary(old) else _SAME
        if type(new) is str and new == HIDDEN and (old is None or not self.differences):  # they may differ
            self.differences = [Difference("", None if old is None else HIDDEN, HIDDEN)]

    @classmethod
    def whole(cls, old: Any, new: Any) -> Change:
        """Return a single difference, which is known already. One side may be ``ABSENT``."""
        made = cls(ABSENT, ABSENT)
        made.differences = [_written("", old, new)]
        return made

    def __str__(self) -> str:
        return ", ".join(map(str, self.differences)) or self._otherwise

    def lines(self, columns: int, most: int = UNLIMITED) -> list[str]:
        """Return a line for each difference. After ``most`` lines, only count the rest."""
        lines: list[str] = []
        for done, difference in enumerate(self.differences):
            left = len(self.differences) - done
            if len(lines) >= most - 1 and left > 1:
                return [*lines, clip(f"{CUT} {left:,} more", columns)]
            lines += difference.lines(columns)
        return lines or [clip(self._otherwise, columns)]

    def in_cell(self, columns: int) -> list[str]:
        """Return the lines for a cell of a table: a single one if all differences fit into it."""
        text = str(self)
        return [text] if _fits(text, columns) else self.lines(columns, LINES_MAX)


def told_apart(row: Row, at: int) -> Row:
    """Put the strings of a change in quotes if needed. The old value is in column ``at``, followed by the new one."""
    old, new = row[at : at + 2]
    if row[0] != "UPDATE" or (type(old) is type(new) and old == new):  # hidden values are equal, too
        return row
    if not _hides_change(old, new) and cell(old).strip() != cell(new).strip():
        return row
    values = [f'"{value}"' if type(value) is str else value for value in (old, new)]
    return (*row[:at], *values, *row[at + 2 :])


def _hides_change(old: Any, new: Any) -> bool:
    """Return whether a string that reads like another type, such as ``"25"``, replaces or becomes a non-string."""
    if (type(old) is str) == (type(new) is str) or old is ABSENT or new is ABSENT or None in (old, new):
        return False
    return _OTHER_TYPE.match(old if type(old) is str else new) is not None


def _fits(text: str, columns: int) -> bool:
    return clip(text, columns) == text


def _common_length(old: Sequence[str], new: Sequence[str]) -> int:
    """Return the length of the beginning that both have."""
    shorter = min(len(old), len(new))
    return next((at for at in range(shorter) if old[at] != new[at]), shorter)


def _written(path: str, old: Any, new: Any) -> Difference:
    look_alike = _text(old) == _text(new) or _hides_change(old, new)
    return Difference(safe(path), _text(old, quotes=look_alike), _text(new, quotes=look_alike))


def is_summary(value: Any) -> bool:
    """Return whether a value looks like the summary of a collection."""
    return type(value) is Json and value.text.startswith('{"collection"') and resembles_summary(value.load())


def _text(value: Any, *, quotes: bool = False) -> str | None:
    if value is ABSENT:
        return None
    if type(value) is str and (quotes or not value or value != value.strip()):
        return on_one_line(value, UNLIMITED)
    return brief(value, UNLIMITED)
