"""Show results at a prompt: as much of them as fits on the screen. Keep the last one for the command ``\\last``.

The modules that write tables are imported with the first result, so that the first prompt appears sooner.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice
from sys import getsizeof
from typing import TYPE_CHECKING, Final, TextIO

from kvql.language.names import counted
from kvql.values import Json
from kvql_shell.render import PEOPLE, Row, write_rows
from kvql_shell.render.terminal_text import USUAL_SIZE, screen_size

if TYPE_CHECKING:
    from kvql_shell.display.output import Output
    from kvql_shell.render.rows_by_primary_key import Naming
    from kvql_shell.render.screen_excerpt import Excerpt

KEPT_BYTES: Final = 32 << 20
"""The memory for the rows of the last result."""
_COLUMNS_MIN: Final = 20
_ROWS_MIN: Final = 5
_SAMPLE_ROWS: Final = 1_000
_OTHER_LINES: Final = 5
"""The lines on the screen besides the rows: the statement, the names of the columns, a rule, the footer, the prompt."""


def screen_columns(out: TextIO) -> int | None:
    """Return the width of the lines for the terminal that ``out`` writes to, or None if it is not a terminal."""
    size = screen_size(out)
    return None if size is None else max(size.columns, _COLUMNS_MIN)


class Recent:
    """A result whose rows are kept as they are read, until they need ``KEPT_BYTES``.

    ``foot`` is the text of the last line, with ``{rows}`` for the number of rows.
    """

    def __init__(
        self,
        names: Sequence[str],
        foot: str,
        rows: Iterable[Row],
        declared: Sequence[str] = (),
        naming: Naming | None = None,
    ) -> None:
        self._naming = naming
        self.names = names
        self.declared = declared
        self.foot = foot
        self.kept: list[Row] = []
        self.count = 0
        """The number of rows that were read."""
        self.ended = False
        """Whether all rows were read."""
        self._room = KEPT_BYTES
        self._source = self._read(rows)

    def __iter__(self) -> Iterator[Row]:
        """Return an iterator over the rows that were not read yet."""
        return self._source

    def _read(self, rows: Iterable[Row]) -> Iterator[Row]:
        for row in rows:
            self.count += 1
            if not self.is_full:
                self.kept.append(row)
                self._room -= getsizeof(row) + sum([getsizeof(v.text if type(v) is Json else v) for v in row])
            yield row
        self.ended = True

    def on_screen(self, rows: Iterable[Row]) -> tuple[Sequence[str], Iterable[Row]]:
        """Return the names of the columns and the rows as a screen shows them."""
        if self._naming is None:
            return self.names, rows
        from kvql_shell.render.rows_by_primary_key import view_of

        rest = iter(rows)
        sample = list(islice(rest, _SAMPLE_ROWS))
        view = view_of(self.names, sample, self._naming, is_whole=len(sample) < _SAMPLE_ROWS)
        return view.names, map(view.row, chain(sample, rest))

    @property
    def is_full(self) -> bool:
        return self._room <= 0

    @property
    def is_whole(self) -> bool:
        """Whether all rows are kept."""
        return self.ended and self.count == len(self.kept)


class Results:
    """Shows results at a prompt, and keeps the last one."""

    def __init__(self) -> None:
        self.recent: Recent | None = None

    def keep(
        self, names: Sequence[str], rows: Iterable[Row], foot: str, declared: Sequence[str], naming: Naming | None
    ) -> Recent:
        """Make this the last result. Its rows are kept while the caller iterates over the returned object."""
        self.recent = Recent(names, foot, rows, declared, naming)
        return self.recent

    def show(
        self,
        output: Output,
        names: Sequence[str],
        rows: Iterable[Row],
        foot: str,
        *,
        may_stop: bool,
        declared: Sequence[str] = (),
        naming: Naming | None = None,
    ) -> None:
        """Write the part of a result that fits on the screen, or open the pager that the user has configured.

        Read all rows, to count them. But if ``may_stop`` is true, read no more than can be kept.
        """
        from kvql_shell.display.pager import Pager
        from kvql_shell.render.screen_excerpt import ROWS_MAX, Excerpt, excerpt, write_whole

        recent = self.keep(names, rows, foot, declared, naming)
        rows = output.shown(declared, recent, output.form)
        columns = screen_columns(output.out)
        if columns is None or output.form not in PEOPLE:
            with Pager(output.out, output.pager) as pager:
                write_rows(output.form, names, rows, output.stream(pager), output.style, foot)
            return
        names, rows = recent.on_screen(rows)
        if output.pager:
            with Pager(output.out, output.pager) as pager:
                write_whole(output.form, names, rows, pager.write, output.style, columns)
                pager.write(footer(recent, Excerpt("", recent.count), columns))
            _read_rest(recent, may_stop)
            return
        rows_max = min(ROWS_MAX, max((screen_size(output.out) or USUAL_SIZE).lines - _OTHER_LINES, _ROWS_MIN))
        shown = excerpt(output.form, names, list(islice(rows, rows_max)), output.style, columns)
        output.out.write(shown.text)
        output.out.flush()
        _read_rest(recent, may_stop)
        output.out.write(footer(recent, shown, columns))


def _read_rest(recent: Recent, may_stop: bool) -> None:
    for _ in recent:
        if may_stop and recent.is_full:
            return


def footer(recent: Recent, shown: Excerpt, columns: int, *, hints: bool = True) -> str:
    """Return the last line of a result: the number of rows, and with ``hints`` how to see what is not ``shown``.

    Break the line if it is wider than ``columns``.
    """
    total = counted(recent.count, "row")
    if not recent.ended:
        total = f"more than {total}"
    parts = [recent.foot.format(rows=total)]
    hint = "\\last shows everything" if shown.columns or shown.cut else ""
    if shown.rows < recent.count or not recent.ended:
        # "40 of 3,001 rows deleted" would mean that only 40 were deleted
        parts = [f"{shown.rows} of {total}"] if recent.foot == "{rows}" else [*parts, f"{shown.rows} shown"]
        hint = "\\last shows them all" if recent.is_whole else f"\\last shows the first {len(recent.kept):,}"
    if shown.columns:
        parts.append(shown.columns)
    count = f"({', '.join(parts)})"
    hint = hint if hints else ""
    if len(count) + 2 + len(hint) <= columns:
        return f"{count}  {hint}".rstrip() + "\n"
    return "".join([textwrap.fill(line, columns) + "\n" for line in (count, hint) if line])
