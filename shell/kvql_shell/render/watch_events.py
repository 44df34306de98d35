"""Writes the events of a WATCH, in every format, as soon as they arrive.

The columns of a table have fixed widths, because later values are not known yet. In the format ``kvql``, each event
becomes a statement that makes the same change to another store.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Final, TextIO

from kvql import ast, errors
from kvql.files.writers import objects
from kvql.files.writers.script import pair
from kvql.language.names import MEMBER, resembles_summary
from kvql.printer import unparse
from kvql.values import Json
from kvql.values.differences import HIDDEN
from kvql.values.times import EPOCH
from kvql_shell.render import PEOPLE, Format, Row, Style, Write, begin_delimited, markdown, plural, raw, vertical
from kvql_shell.render.brief import UNLIMITED, brief
from kvql_shell.render.differences import Change
from kvql_shell.render.fit import BORDER, clip
from kvql_shell.render.rows_by_primary_key import ROW, title
from kvql_shell.render.table import Layout
from kvql_shell.render.terminal_text import cell

_WIDTHS: Final = (7, 8, 16, 12, 12, 0)
"""Widths of the columns event, revision, key, old_value, value and by, in characters."""
_MEMBER_WIDTHS: Final = (*_WIDTHS[:-1], 8, 12, 0)
_REVISION: Final = 1
_KEY: Final = 2
_VALUE: Final = 4
_NARROW: Final = 80
_REMOVALS: Final = frozenset({"DELETE", "LEAVE"})
Page = Sequence[Row]


class Live:
    """Writes the events of a watch, which arrive in lists. Call ``finish`` at the end, also after an error."""

    def __init__(
        self,
        form: Format,
        columns: Sequence[str],
        out: TextIO,
        style: Style,
        screen: int | None = None,
        naming: Sequence[str] = (),
    ) -> None:
        """Begin the output. A table fits on a screen that is ``screen`` wide; if it is None, it contains all values.

        On a screen, the columns ``naming`` name a row instead of its key.
        """
        self._naming = naming
        self._form = form
        self._of_members = MEMBER in columns
        self._columns = columns[:-1] if self._of_members else columns  # the last one only serves to resume
        self._out = out
        self._style = style
        self._screen = screen
        self._count = 0
        self._page = self._writer(form, out.write)
        out.flush()

    def write(self, pages: Iterable[Page]) -> None:
        for page in pages:
            self._page([row[:-1] for row in page] if self._of_members else page)
            self._count += len(page)
            self._out.flush()

    def finish(self) -> None:
        """Write the end of the output: a bracket in JSON, or the number of events in formats for people."""
        if self._form is Format.JSON:
            self._out.write("\n]\n" if self._count else "[]\n")
        if self._form in PEOPLE:
            self._out.write(f"({plural(self._count, 'event')})\n")
        self._out.flush()

    def _writer(self, form: Format, out: Write) -> Callable[[Page], object]:
        """Write the names of the columns, if the format has them. Return the function that writes a list of events."""
        columns = self._columns
        match form:
            case Format.TABLE:
                return self._table(out) if self._screen is None else self._short_table(out, self._screen)
            case Format.VERTICAL:
                return lambda page: vertical.write(columns, page, out, self._style, first=self._count + 1)
            case Format.CSV | Format.TSV:
                writer = begin_delimited(form, columns, out, self._style)
                return lambda page: writer.write(page, out)
            case Format.JSON | Format.JSONL:
                lines = form is Format.JSONL
                return lambda page: objects.write_part(columns, page, out, lines=lines, begun=self._count > 0)
            case Format.MARKDOWN:
                markdown.write(columns, (), out)
                return lambda page: markdown.write_rows(page, out)
            case Format.KVQL:
                return lambda page: out("".join(map(_statement, page)))
            case Format.RAW:
                # the event LIVE has no pair
                return lambda page: raw.write_values([row[_VALUE] for row in page if row[_KEY] is not None], self._out)

    def _table(self, out: Write) -> Callable[[Page], object]:
        columns = self._columns
        widths = [
            max(len(name), width)
            for name, width in zip(columns, _MEMBER_WIDTHS if self._of_members else _WIDTHS, strict=True)
        ]
        layout = Layout(widths, [i == _REVISION for i in range(len(columns))], self._style)
        if self._style.header:
            out(layout.heading(list(columns)) + layout.rule())
        return lambda page: out("".join(map(layout.line, page)))

    def _short_table(self, out: Write, screen: int) -> Callable[[Page], object]:
        """Write each event with the difference between the old and the new value.

        The column ``time`` contains the local time at which an event arrived. It is empty for INITIAL events. A narrow
        screen has neither this column nor ``revision``, so that the difference fits.
        """
        names = ["time", "event", "revision", ROW if self._naming else "key", "changes", "by"]
        widths = [8, 7, 8, screen // 5, 0, screen // 10]
        left_out = (2, 0) if screen < _NARROW else ()
        for column in left_out:
            del names[column], widths[column]
        widths[-2] = screen - sum(widths) - BORDER * (len(widths) - 1) - 2
        layout = Layout(widths, [name == "revision" for name in names], self._style)
        if self._style.header:
            out(layout.heading(names) + layout.rule())

        def line(row: Row) -> str:
            event, revision, key, old_value, value, by, *expiry = row
            if self._of_members and key is not None:
                key = " ".join([cell(part) for part in (key, *expiry) if part is not None])  # with member and score
                expiry = []
            now = "" if event == "INITIAL" else time.strftime("%H:%M:%S")
            cells = [now, event, revision, title(self._naming, key, value, old_value), "", by]
            change = Change(old_value, value)
            changes = change.in_cell(widths[-2])
            if event == "UPDATE" and expiry and (not change.differences or old_value is value is None):
                changes = [clip(_time_to_live(expiry[0]), widths[-2])]
            if key is None:  # LIVE separates the pairs of WITH INITIAL from later changes
                cells[3:] = "", "", ""
                changes = [""]
            for column in left_out:
                del cells[column]
            shown = [None if c is None else clip(cell(c), w) for c, w in zip(cells, widths, strict=True)]
            return layout.lines(shown, names.index("changes"), changes)

        return lambda page: out("".join(map(line, page)))


def without_values(columns: Sequence[str], page: Page) -> Page:
    """Return the events of a secret namespace as a table displays them."""
    are_values = [name in ("old_value", "value", MEMBER, "score") for name in columns]
    return [
        tuple(
            [HIDDEN if is_value and item is not None else item for item, is_value in zip(row, are_values, strict=True)]
        )
        for row in page
    ]


def _time_to_live(expires_at: datetime | None) -> str:
    if expires_at is None:
        return "same value, no expiry"
    seconds = round((expires_at - datetime.now(UTC)).total_seconds())
    length = brief(timedelta(seconds=abs(seconds)), UNLIMITED)
    return f"expires in {length}" if seconds >= 0 else f"expired {length} ago"


def _statement(row: Row) -> str:
    """Return a statement that repeats the change of an event in another store.

    The pair may already have expired there.
    """
    event, _, key, old_value, value, _, expires_at = row
    if key is None or event == "EXPIRE":
        return f"-- {cell(event)}{'' if key is None else ' ' + cell(key)}\n"
    if type(value) is Json and resembles_summary(value.load()):
        message = f"the kvql format cannot represent changes to collection {cell(key)}"
        raise errors.error(errors.NOT_SUPPORTED, message, hint="use kvql copy --follow")
    if event not in _REMOVALS:
        return pair(key, value, expires_at)
    if expires_at is not None:
        # write the pair with a time of expiry in the past, because DELETE would fail if the pair has already expired
        return pair(key, old_value, EPOCH)
    return unparse(ast.DeleteKeys((ast.Literal(key),))) + ";\n"
