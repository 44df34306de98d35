"""Find the rows of a table that sum up others. A query would count their numbers twice.

Such a row may also be data, so it is never dropped by a guess. If its label and its sums both say that it is a total,
the user must choose with the option ``totals``.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from kvql import errors
from kvql.files.hints import add_option
from kvql.files.pages import Findings
from kvql.files.readers.blocks import Block, Row, is_blank
from kvql.language.names import counted
from kvql.values.texts import shorten

_TOTAL: Final = r"(?:sub-?)?total(?:s|e|es|t)?|totaal|(?:zwischen|gesamt|end)?summe|(?:ins)?gesamt(?:ergebnis|betrag)?"
_WORDS: Final = rf"{_TOTAL}|sum|suma|summa|somme|soma|overall|razem|celkem|toplam|итого|всего|[合总總小][计計]|합계|all"
_STEMS: Final = ("tota", "sum", "som", "gesamt", "overall", "razem", "celkem", "toplam", "all")
"""Each of these words in ASCII contains one of them."""
_OF_WHAT: Final = (
    r"g[eé]n?[eé]?ral|amount|assets|budget|costs?|due|expenditures?|expenses|hours|income|paid|population|revenue"
    r"|sales|spending|value|(?:for|of|all) .*|\(.*"
)
_LABEL: Final = rf"(?i)\W*(?:(?:.* )?(?:{_TOTAL})(?: (?:{_OF_WHAT}))?|sub-?total .*|all [a-z]+s|{_WORDS})\W*"
"""Matches a cell that can hardly be anything else."""
_LOOSE_LABEL: Final = rf"(?i)\W*(?:grand )?(?:{_TOTAL})\b"
"""Matches the start of a cell such as ``Total 2025``. It may be a name, so several sums must agree."""
_AMOUNT: Final = r"[^\w.,]*[0-9][0-9.,'\s]*\W*"
_OUTER_ROWS: Final = 200
"""A file with totals has one among so many rows at its start or its end."""
_COLUMNS_MAX: Final = 8
"""The number of columns that are summed up."""


def _is_amount(cell: str) -> bool:
    return len(cell) < 50 and re.fullmatch(_AMOUNT, cell) is not None


def _is_loose_label(cell: str) -> bool:
    return re.match(_LOOSE_LABEL, cell) is not None


def labelled(block: Block, width: int) -> list[int]:
    """Return the rows that have a cell such as ``Total`` or ``North subtotal``, and a number."""
    found: set[int] = set()
    for at in range(width):
        joined = block.joined(at).lower()
        cells = block.column(at) if not joined.isascii() or any(stem in joined for stem in _STEMS) else ()
        if labels := {
            cell for cell in set(cells) if len(cell) < 80 and not cell[-1:].isdigit() and re.fullmatch(_LABEL, cell)
        }:
            found.update([row for row, cell in enumerate(cells) if cell in labels])
    return [at for at in sorted(found) if any(map(_is_amount, block.row(at).cells))]


def check(
    first: Block, last: Block, width: int, bare: int | None, blocks: Callable[[], Iterator[Block]], findings: Findings
) -> None:
    """Raise 22023 if a row is a total. ``bare`` comes from ``unlabelled``, and ``blocks`` reads the whole file."""
    head = first.only(range(min(len(first), _OUTER_ROWS)))
    tail = last.only(range(max(0, len(last) - _OUTER_ROWS), len(last)))
    suspects = {row.line: row for part in (head, tail) for row in map(part.row, labelled(part, width))}
    columns = list(dict.fromkeys([at for row in suspects.values() for at in _amounts(row.cells)]))
    total = _agreeing(blocks(), width, columns[:_COLUMNS_MAX]) if columns else None
    if bare is not None and len(_amounts(last.row(bare).cells)) > 1:
        total = total or last.row(bare)
    if total is not None:
        message = f"line {total.line} looks like a total of other rows: {shorten(total.text)}"
        hint = "to skip totals, " + add_option("totals", False) + "; to keep them, " + add_option("totals", True)
        raise errors.error(errors.INVALID, message, hint=hint)
    if bare is not None:  # a single sum may be a coincidence
        message = f"line {last.row(bare).line} looks like a total, but is read as a row: {shorten(last.row(bare).text)}"
        findings.warn(message, "to skip it, " + add_option("totals", False))
    if suspects:
        row = suspects[min(suspects)]
        more = len(suspects) - 1
        message = f"line {row.line} is read as a row, because it isn't the sum of other rows: {shorten(row.text)}"
        message += f"; so {'is' if more == 1 else 'are'} {counted(more, 'later row')}" * bool(more)
        findings.note(message, "to skip totals, " + add_option("totals", False))


def _amounts(cells: Sequence[str]) -> list[int]:
    """Return the columns in which a total has its sums. A number before the label is more likely an ID."""
    columns = [at for at, cell in enumerate(cells) if _is_amount(cell)]
    label = next((at for at, cell in enumerate(cells) if len(cell) < 80 and re.fullmatch(_LABEL, cell)), 0)
    return [at for at in columns if at > label] or columns


def _agreeing(blocks: Iterator[Block], width: int, columns: Sequence[int]) -> Row | None:
    """Return a labelled row that has the sum of the rows next to it, up to the next label, or of all other rows."""
    run = _Sums(columns)
    whole = _Sums(columns)
    first = previous = None
    for block in blocks:
        cells = {at: block.column(at) for at in columns}
        start = 0
        for end in (*labelled(block, width), len(block)):
            for sums in (run, whole):
                sums.add({at: "\n".join(cells[at][start:end]) for at in columns}, end - start)
            if end < len(block):
                row = block.row(end)
                if previous is not None and run.matches(previous.cells):
                    return previous
                if run.matches(row.cells) or whole.matches(row.cells):
                    return row
                first = first or row
                previous = row
                run = _Sums(columns)
            start = end + 1
    if previous is not None and run.matches(previous.cells):
        return previous
    return first if first is not None and whole.matches(first.cells) else None


def unlabelled(last: Block, width: int, done: int, blocks: Callable[[], Iterator[Block]]) -> int | None:
    """Return the index of the last row if it has nothing but the sums of its columns, and perhaps a label such as
    ``Total 2025``. ``done`` rows precede the block."""
    at = len(last) - 1
    cells = [column[0] for column in map(last.only([at]).column, range(width))]
    columns = [column for column, cell in enumerate(cells) if not (is_blank(cell) or _is_loose_label(cell))]
    if not columns or 0 in columns or done + at < 2 or not all(_is_amount(cells[one]) for one in columns):
        return None
    sums = _Sums(columns[:_COLUMNS_MAX])
    count = done + at
    for block in blocks():
        some = block if len(block) <= count else block.only(range(count))
        sums.add({column: some.joined(column) for column in columns[:_COLUMNS_MAX]}, len(some))
        count -= len(some)
    needed = 2 if any(map(_is_loose_label, cells)) else min(2, len(columns))
    return at if sums.matches(cells) >= needed else None


def _numbers(cells: str, mark: str) -> Sequence[str]:
    """Return the number on each line that has one, with a decimal point."""
    digits = re.sub(f"[^-0-9{mark}\n]+", "", cells.replace("(", "-").replace("−", "-")).replace(",", ".")
    return re.findall(r"(?m)^-?(?:[0-9]{1,30}(?:\.[0-9]*)?|\.[0-9]+)$", digits)


class _Sums:
    """The sums of some columns. The decimal separator isn't known yet, so each column has a sum for both."""

    def __init__(self, columns: Sequence[int]) -> None:
        self._sums = {(at, mark): 0.0 for at in columns for mark in ".,"}
        self._rows = 0

    def add(self, lines: dict[int, str], rows: int) -> None:
        self._rows += rows
        for at, mark in self._sums:
            self._sums[at, mark] += math.fsum(map(float, _numbers(lines[at], mark)))

    def matches(self, cells: Sequence[str]) -> int:
        """Return how many cells of a row are the sum of their column."""
        amounts = _amounts(cells)
        matches = set()
        for (at, mark), found in self._sums.items():
            for total in _numbers(cells[at], mark) if at in amounts else ():
                # each of the rows may have been rounded
                rounding = 0.51 * min(self._rows, 10) / 10 ** len(total.partition(".")[2]) if "." in total else 0
                if float(total) and math.isclose(found, float(total), rel_tol=1e-12, abs_tol=rounding):
                    matches.add(at)
        return len(matches)
