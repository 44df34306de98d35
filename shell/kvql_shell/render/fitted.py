"""Tables for a terminal. JSON objects become columns, and what does not fit on the screen is cut or hidden."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Any, Final

from kvql.values import Json
from kvql_shell.render import Row, Style
from kvql_shell.render.brief import UNLIMITED, brief, separated
from kvql_shell.render.changes import Changes, OneSided, are_changes
from kvql_shell.render.differences import Change
from kvql_shell.render.fields import ABSENT, OTHERS, Fields, fields_of
from kvql_shell.render.fit import CUT, PER_COLUMN, clip, fit, fit_from_left
from kvql_shell.render.table import Layout, is_numeric
from kvql_shell.render.terminal_text import safe, width

_LEAST: Final = 10
"""Columns with longer cells are hidden before they become narrower than this."""
_PADDED_MAX: Final = 200
"""In a table of any width, a longer cell does not make the other cells of its column wider."""
_SHORTENED: Final = frozenset({timedelta, dict, list, Json})
"""Types of values whose text differs from that in other formats."""


class Table:
    """A table whose columns depend on the first rows of a result, ``sample``.

    ``columns`` is the width of the screen. If it is None, the table may have any width, and nothing is cut or hidden.
    With ``more``, the result has later rows, which may have other fields. The first ``leading`` columns get their
    room before the others.
    """

    def __init__(
        self,
        names: Sequence[str],
        sample: Sequence[Row],
        style: Style,
        columns: int | None = None,
        *,
        more: bool = False,
        leading: int = 0,
    ) -> None:
        self._fields = _new_columns(names, sample, more=more)
        if self._fields is not None:
            names, sample = self._fields.names, list(map(self._fields.split, sample))
        values = list(zip(*sample, strict=True)) or [()] * len(names)
        self._characters = UNLIMITED if columns is None else PER_COLUMN * columns
        self._separated = list(map(separated, names, values))
        self._names = [safe(name[: self._characters]) for name in names]
        cells = list(zip(*map(self._texts, sample), strict=True)) or [()] * len(names)
        filled = [max([4 if text is None else width(text) for text in column], default=0) for column in cells]
        # a text of combining characters alone has no width, but it needs a place if it is cut
        natural = [max(1, width(name), w) for name, w in zip(self._names, filled, strict=True)]
        kinds = {type(value) for column in values for value in column}
        right = [is_numeric(column, ABSENT) for column in values]
        if columns is None:
            self._places: list[tuple[int | None, int]] = [(i, min(w, _PADDED_MAX)) for i, w in enumerate(natural)]
        else:
            # hide a column with numbers instead of cutting digits
            least = [max(min(n, _LEAST), f if r else 0) for n, f, r in zip(natural, filled, right, strict=True)]
            least[0] = max(least[0], min(natural[0], columns // 3))  # the first column is usually the key
            least[:leading] = [min(n, columns // 3) for n in natural[:leading]]
            self._places = (fit_from_left if leading else fit)(natural, least, columns)
            if names[-1] is OTHERS and any(i is None for i, _ in self._places):
                self._places = fit(natural[:-1], least[:-1], columns)  # hide the rare fields before all others
        self.columns = len(names)
        """The number of columns, also of those that are hidden."""
        self.shown = sum(i is not None for i, _ in self._places)
        self.cut = False
        """Whether a cell was cut."""
        self._whole = columns is None
        aligned = [i is not None and right[i] for i, _ in self._places]
        self._layout = Layout([w for _, w in self._places], aligned, style)
        as_is = self._fields is None and not any(self._separated) and _SHORTENED.isdisjoint(kinds)
        self._as_is = self._whole and as_is
        """Whether ``Layout`` alone can write the rows. This takes a third of the time."""

    @property
    def width(self) -> int:
        """The width of a line on the screen, unless a later row has longer cells."""
        return len(self._layout.rule()) - 1

    def heading(self) -> str:
        """Return the names of the columns, and the line below them."""
        return self._layout.heading([name or "" for name in self._chosen(self._names)]) + self._layout.rule()

    def line(self, row: Row) -> str:
        """Return the line for a row of the result. A change that does not fit into its cell gets further lines."""
        if self._as_is:
            return self._layout.line(row)
        row = row if self._fields is None else self._fields.split(row)
        cells = list(self._chosen(self._texts(row)))
        for at, (i, columns) in enumerate(self._places):
            if i is not None and type(row[i]) is Change and not self._whole:
                return self._layout.lines(cells, at, row[i].in_cell(columns))
        return self._layout.line(tuple(cells))

    def _texts(self, row: Row) -> list[str | None]:
        return [self._text(value, separators) for value, separators in zip(row, self._separated, strict=True)]

    def _text(self, value: Any, separators: bool) -> str | None:
        if value is None:
            return None
        if value is ABSENT:
            return ""
        return brief(str(value) if type(value) is Change else value, self._characters, separators=separators)

    def _chosen(self, cells: Sequence[str | None]) -> Sequence[str | None]:
        """Return the cells of the columns that are shown. Cut those that are too long."""
        if self._whole:
            return cells
        shown: list[str | None] = []
        for i, columns in self._places:
            text = CUT if i is None else cells[i]
            shown.append(None if text is None else clip(text, columns))
            self.cut |= shown[-1] != text
        return shown


def _new_columns(names: Sequence[str], sample: Sequence[Row], *, more: bool) -> Fields | Changes | OneSided | None:
    """Return what to show instead of the values of a result, or None if it is shown as it is."""
    if are_changes(names):
        made = (Changes(names, sample), OneSided(names, sample, more=more))
        return next((columns for columns in made if columns.found), None)
    return fields_of(names, sample, more=more)
