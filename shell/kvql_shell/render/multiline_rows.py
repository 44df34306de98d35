"""Write a row over several lines. A JSON value that does not fit on one line is divided into its parts.

It remains valid JSON unless a part is left out, so that it can be pasted into a statement.
"""

from __future__ import annotations

import json
from collections.abc import Generator, Iterator, Sequence
from typing import Any, Final

from kvql.values import Json
from kvql_shell.render import Row, Style
from kvql_shell.render.brief import UNLIMITED, brief, on_one_line, safe_json, separated
from kvql_shell.render.changes import changes_of
from kvql_shell.render.differences import Change
from kvql_shell.render.fields import fields_of
from kvql_shell.render.fit import CUT, clip
from kvql_shell.render.terminal_text import DIM, RESET, safe, width

ITEMS_MAX: Final = 10
"""How many lines of a list are shown, unless the whole value is."""
_TEXT_LINES_MAX: Final = 20
"""How many lines of a long text are shown, unless the whole value is."""


class Record:
    """Writes rows as blocks of lines, for a screen that is ``columns`` wide.

    Only a long text makes a line wider. It is not divided, so that it can be copied. With ``whole``, nothing is left
    out. Otherwise ``cut`` is true after something was left out.
    """

    def __init__(self, style: Style, columns: int, *, whole: bool = False) -> None:
        self._style = style
        self._columns = columns
        self._characters = UNLIMITED if whole else _TEXT_LINES_MAX * columns
        self._name_columns = UNLIMITED if whole else columns // 2
        self._items = UNLIMITED if whole else ITEMS_MAX
        self._whole = whole
        self.cut = False

    def lines(self, names: Sequence[str], row: Row, number: int) -> Iterator[str]:
        """Yield the lines of a row: one for each column and each field of a JSON object, and more for long values.

        ``number`` is the number of the row in the result.
        """
        if fields := changes_of(names, [row]) or fields_of(names, [row]):
            names, row = fields.names, fields.split(row)
        shown = [clip(safe(name), self._name_columns) for name in names]
        widest = max(map(width, shown), default=0)
        yield f"-[ row {number} ]".ljust(min(widest + 20, self._columns), "-")
        for name, short, value in zip(names, shown, row, strict=True):
            head = short + " " * (widest - width(short)) + " | "
            if isinstance(value, Json | dict | list):
                yield from self._parts(head, value.load() if isinstance(value, Json) else value, "")
            elif type(value) is Change:
                yield from self._change(head, value)
            elif _is_indented_json(value):
                for line in value.rstrip().split("\n"):
                    yield head + self._text(safe_json(line.replace("\r", "").expandtabs(2)))
                    head = ""
            elif value is None and self._style.color:
                yield f"{head}{DIM}NULL{RESET}"
            else:
                yield head + self._text(brief(value, self._characters, separators=separated(name, [value])))

    def _text(self, text: str) -> str:
        shown = clip(text, self._characters)
        self.cut |= shown != text
        return shown

    def _change(self, head: str, change: Change) -> Iterator[str]:
        margin = width(head)
        for line in change.lines(UNLIMITED if self._whole else self._columns - margin):
            self.cut |= CUT in line
            yield head + line
            head = "| ".rjust(margin)

    def _parts(self, head: str, value: Any, indent: str, comma: str = "") -> Iterator[str]:
        """Yield the lines of a part of a JSON value. ``head`` is the text before it, such as its name."""
        inner = indent + "  "
        text = _short(value, self._columns - len(indent) - width(head) - len(comma))
        if text is not None:
            yield indent + head + text + comma
        elif not value or not isinstance(value, dict | list) or len(indent) > self._columns // 3:
            # parts that are nested this deeply are not divided, because their lines would have no room
            yield indent + head + self._text(on_one_line(value, self._characters)) + comma
        elif isinstance(value, dict):
            yield f"{indent}{head}{{"
            for number, (name, item) in enumerate(value.items(), 1):
                shown = self._text(on_one_line(name, self._characters))
                yield from self._parts(f"{shown}: ", item, inner, "," if number < len(value) else "")
            yield f"{indent}}}{comma}"
        else:
            yield f"{indent}{head}["
            done = yield from self._run(value, inner)
            if done < len(value):
                self.cut = True
                yield f"{inner}… {len(value) - done:,} more"
            yield f"{indent}]{comma}"

    def _run(self, items: list[Any], indent: str) -> Generator[str, None, int]:
        """Yield lines with as many items as fit. Return how many items were shown."""
        room = self._columns - len(indent) - len(",")
        line, lines = "", 0
        for done, item in enumerate(items):
            text = _short(item, room)
            may_join = line and not isinstance(item, dict)  # objects below each other read like a table
            if text is not None and may_join and width(line) + 2 + width(text) <= room:
                line += f", {text}"
                continue
            if line:
                yield f"{indent}{line},"
                lines += 1
            line = text or ""
            if lines >= self._items:
                return done
            if text is None:
                yield from self._parts("", item, indent, "," if done + 1 < len(items) else "")
                lines += 1
        if line:
            yield indent + line
        return len(items)


def has_indented_json(rows: Sequence[Row]) -> bool:
    """Return whether a column has only texts such as those of ``jsonb_pretty``, and one has several lines."""
    columns = zip(*rows, strict=True)
    return any(any(map(_is_indented_json, cells)) and all(map(_is_json_text, filter(None, cells))) for cells in columns)


def _is_indented_json(value: Any) -> bool:
    """Other texts keep their escapes, because their lines could pass for output of the shell."""
    return type(value) is str and value.startswith(("{\n", "[\n")) and _is_json_text(value)


def _is_json_text(value: Any) -> bool:
    try:
        json.loads(value)
    except (TypeError, ValueError, RecursionError):
        return False
    return True


def _short(value: Any, room: int) -> str | None:
    """Return the content of a JSON value on one line, or None if it does not fit into ``room``."""
    text = on_one_line(value, max(room, 0))
    return text if len(text) <= room and width(text) <= room else None
