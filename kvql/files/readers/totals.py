"""Find the rows of a table that sum up others. A query would count their numbers twice.

Such a row may also be data, so it is never dropped by a guess. If its label and its sums both say that it is a total,
the user must choose with the option ``totals``. Published totals are often rounded, or include suppressed cells, so
the sums needn't be exact. The first and the last row need no label, if their sums can't be a coincidence.
"""

from __future__ import annotations

import math
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from itertools import product
from typing import Final, NamedTuple

from kvql import errors
from kvql.files.hints import add_option
from kvql.files.pages import Findings
from kvql.files.readers.blocks import Block, Row, is_blank
from kvql.language.names import counted
from kvql.values.texts import shorten

_TOTAL: Final = r"(?:sub-?)?total(?:s|e|es|t)?|totaal|(?:zwischen|gesamt|end)?summe|(?:ins)?gesamt(?:ergebnis|betrag)?"
_WORDS: Final = rf"{_TOTAL}|sum|suma|summa|somme|soma|overall|razem|celkem|toplam|итого|всего|[合总總小][计計]|합계"
_STEMS: Final = ("tota", "sum", "som", "gesamt", "overall", "razem", "celkem", "toplam", "all")
"""Each of these words in ASCII contains one of them."""
_OF_WHAT: Final = (
    r"g[eé]n?[eé]?ral|amount|assets|budget|costs?|due|expenditures?|expenses|hours|income|paid|population|revenue"
    r"|sales|spending|value|(?:for|of|all) .*|\(.*"
)
_LABEL: Final = rf"(?i)\W*(?:(?:.* )?(?:{_TOTAL})(?: (?:{_OF_WHAT}))?|sub-?total .*|all(?: [a-z]+s)?|{_WORDS})\W*"
"""Matches a cell that can hardly be anything else."""
_LOOSE_LABEL: Final = rf"(?i)\W*(?:grand )?(?:{_WORDS})\b"
"""Matches the start of a cell such as ``Total 2025``. It may be a name, so several sums must agree."""
_AMOUNT: Final = r"[^\w.,]*[0-9][0-9.,'\s]*\W*"
_OUTER_ROWS: Final = 200
"""A file with totals has one among so many rows at its start or its end."""
_COLUMNS_MAX: Final = 8
"""The number of columns that are summed up."""
_LEVELS_MAX: Final = 4
"""The number of levels of nested subtotals, including the rows themselves, that are recognized."""
_FEW_ROWS: Final = 20
_TOLERANCE: Final = 0.01
"""How far a total may be from the sum of its rows, as a fraction."""
_MANY_TERMS: Final = 10
"""A row without a label may be an inexact total if it is close to the sum of this many numbers."""
_ODDS_MIN: Final = 10_000
"""Sums that agree by chance less often than once in so many files are not a coincidence."""


class Total(NamedTuple):
    """A first or last row that has the sums of the others. Unless it ``is_certain``, this may be a coincidence."""

    row: Row
    is_certain: bool


def _is_amount(cell: str) -> bool:
    return len(cell) < 50 and re.fullmatch(_AMOUNT, cell) is not None


def _is_loose_label(cell: str) -> bool:
    return re.match(_LOOSE_LABEL, cell) is not None


def has_label(cells: Sequence[str]) -> bool:
    """Return whether a row has a number, and a cell such as ``Total`` or ``Total 2025``."""
    is_labelled = any(len(cell) < 80 and (_is_loose_label(cell) or re.fullmatch(_LABEL, cell)) for cell in cells)
    return is_labelled and any(map(_is_amount, cells))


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
    first: Block,
    last: Block,
    width: int,
    outer: Total | None,
    blocks: Callable[[], Iterator[Block]],
    findings: Findings,
) -> None:
    """Raise 22023 if a row is a total. ``outer`` is from ``leading`` or ``trailing``. ``blocks`` reads the file."""
    head = first.only(range(min(len(first), _OUTER_ROWS)))
    tail = last.only(range(max(0, len(last) - _OUTER_ROWS), len(last)))
    suspects = {row.line: row for part in (head, tail) for row in map(part.row, labelled(part, width))}
    columns = list(dict.fromkeys([at for row in suspects.values() for at in _amounts(row.cells)]))
    total = _agreeing(blocks(), width, columns[:_COLUMNS_MAX]) if columns else None
    if total is None and columns:
        _check_nested([*suspects.values()], blocks(), width, columns[:_COLUMNS_MAX])
    if outer is not None and outer.is_certain:
        total = total or outer.row
    if total is not None:
        raise refusal(f"line {total.line} looks like a total of other rows: {shorten(total.text)}")
    if outer is not None:
        message = f"line {outer.row.line} looks like a total, but is read as a row: {shorten(outer.row.text)}"
        findings.warn(message, "to skip it, " + add_option("totals", False))
    if suspects:
        row = suspects[min(suspects)]
        more = len(suspects) - 1
        message = f"line {row.line} is read as a row, because it isn't the sum of other rows: {shorten(row.text)}"
        message += f"; so {'is' if more == 1 else 'are'} {counted(more, 'later row')}" * bool(more)
        findings.note(message, "to skip totals, " + add_option("totals", False))


def _check_nested(suspects: Sequence[Row], blocks: Iterator[Block], width: int, columns: Sequence[int]) -> None:
    """Raise 22023 if the unlabelled rows add up to a multiple of a total, because they include its subtotals."""
    sums = _Sums(columns)
    for block in blocks:
        labels = set(labelled(block, width))
        others = block.only([at for at in range(len(block)) if at not in labels])
        sums.add({at: others.joined(at) for at in columns}, len(others))
    for row, levels in product(suspects, range(2, _LEVELS_MAX + 1)):
        if sums.rows > 2 * levels and sums.matches(row.cells, levels):
            message = f"line {row.line} looks like a total of other rows: {shorten(row.text)}"
            raise refusal(f"{message}; they add up to {levels} times as much, so filter out their subtotals too")


def refusal(message: str) -> errors.Error:
    """Return the error that asks the user to choose a value for the option ``totals``."""
    hint = "to skip totals, " + add_option("totals", False) + "; to keep them, " + add_option("totals", True)
    return errors.error(errors.INVALID, message, hint=hint)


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


def leading(first: Block, width: int, blocks: Callable[[], Iterator[Block]]) -> Total | None:
    """Return the first row with numbers if it has the sums of the rows below. Further header rows may precede it."""
    for at in range(min(len(first), 3)):
        cells = _cells(first, at, width)
        if any(map(_is_amount, cells)):
            nearby = first.only(range(at + 1, min(len(first), _OUTER_ROWS)))
            is_certain = _judge(cells, nearby, blocks, range(at + 1, sys.maxsize))
            return None if is_certain is None else Total(first.row(at), is_certain)
    return None


def trailing(last: Block, width: int, done: int, blocks: Callable[[], Iterator[Block]]) -> Total | None:
    """Return the last row if it has the sums of the rows above. ``done`` rows precede the block."""
    at = len(last) - 1
    nearby = last.only(range(max(0, at - _OUTER_ROWS), at))
    is_certain = _judge(_cells(last, at, width), nearby, blocks, range(done + at))
    return None if is_certain is None else Total(last.row(at), is_certain)


def _cells(block: Block, at: int, width: int) -> list[str]:
    return [column[0] for column in map(block.only([at]).column, range(width))]


def _judge(cells: Sequence[str], nearby: Block, blocks: Callable[[], Iterator[Block]], others: range) -> bool | None:
    """Return True if a row is the total of the ``others``, False if it may be, and None if it isn't.

    Weak evidence only counts in a bare row, which has nothing but numbers and perhaps a label such as ``Total 2025``.
    Any other row must exceed some ``nearby`` rows together, so that an ordinary file isn't read again.
    """
    filled = [at for at, cell in enumerate(cells) if not (is_blank(cell) or _is_loose_label(cell))]
    is_bare = 0 not in filled and all(_is_amount(cells[at]) for at in filled)
    columns = _amounts(cells)[:_COLUMNS_MAX]
    is_labelled = has_label(cells)
    may_be_total = (
        is_bare
        or is_labelled
        or len(nearby) < _FEW_ROWS
        or any(_exceeds(cells[at], nearby.column(at)) for at in columns)
    )
    if not columns or not may_be_total:
        return None
    sums = _sums_of(blocks(), columns, others)
    odds = sums.odds(cells)
    if math.prod(odds) >= _ODDS_MIN or len(odds) > max(1, len(columns) // 2):
        return True
    if sums.is_inexact_total(cells, is_labelled=is_labelled):
        return True
    needed = 2 if any(map(_is_loose_label, cells)) else min(2, len(columns))
    return len(columns) > 1 if is_bare and sums.rows > 1 and sums.matches(cells) >= needed else None


def _sums_of(blocks: Iterator[Block], columns: Sequence[int], wanted: range) -> _Sums:
    """Add up some columns in the rows with the ``wanted`` indexes."""
    sums = _Sums(columns)
    done = 0
    for block in blocks:
        rows = range(max(0, wanted.start - done), min(len(block), wanted.stop - done))
        some = block if len(rows) == len(block) else block.only(rows)
        sums.add({at: some.joined(at) for at in columns}, len(some))
        done += len(block)
    return sums


def has_averages(blocks: Callable[[], Iterator[Block]], cells: Sequence[str], rows: int) -> bool:
    """Return whether at least half of a row's numbers are the averages of the first ``rows`` rows of the table."""
    columns = _amounts(cells)[:_COLUMNS_MAX]
    return bool(columns) and 2 * _sums_of(blocks(), columns, range(rows)).averages(cells) >= len(columns)


def _exceeds(cell: str, others: Sequence[str]) -> bool:
    """Return whether a number is about as large as some others together, or larger. Signs are ignored."""

    def size(cells: Sequence[str], mark: str) -> float:
        return sum([abs(float(number)) for number in _numbers("\n".join(cells), mark)])

    limits = {mark: 1.01 * size([cell], mark) for mark in ".,"}
    return any(size(others[:5], mark) <= most and 0 < size(others, mark) <= most for mark, most in limits.items())


def _numbers(cells: str, mark: str) -> Sequence[str]:
    """Return the number on each line that has one, with a decimal point."""
    digits = re.sub(f"[^-0-9{mark}\n]+", "", cells.replace("(", "-").replace("−", "-")).replace(",", ".")
    return re.findall(r"(?m)^-?(?:[0-9]{1,30}(?:\.[0-9]*)?|\.[0-9]+)$", digits)


class _Sums:
    """The sums of some columns. The decimal separator isn't known yet, so each column has a sum for both."""

    def __init__(self, columns: Sequence[int]) -> None:
        self._sums = {(at, mark): 0.0 for at in columns for mark in ".,"}
        self._terms = dict.fromkeys(self._sums, 0)
        """How many numbers other than 0 each sum has."""
        self._steps = dict.fromkeys(self._sums, 0)
        """Their greatest common divisor, in millionths."""
        self._counts = dict.fromkeys(self._sums, 0)
        """How many numbers each sum has, including 0."""
        self._largest = dict.fromkeys(self._sums, 0.0)
        self.rows = 0

    def add(self, lines: dict[int, str], rows: int) -> None:
        self.rows += rows
        for at, mark in self._sums:
            numbers = _numbers(lines[at], mark)
            terms = list(filter(None, map(float, numbers)))
            self._counts[at, mark] += len(numbers)
            self._largest[at, mark] = max([self._largest[at, mark], *map(abs, terms)])
            self._sums[at, mark] += math.fsum(terms)
            self._terms[at, mark] += len(terms)
            self._steps[at, mark] = math.gcd(self._steps[at, mark], *[round(term * 1e6) for term in terms])

    def odds(self, cells: Sequence[str]) -> set[int]:
        """Return the odds against a coincidence for each cell that is the exact sum of three or more numbers.

        The odds are the sum divided by the numbers' greatest common divisor. So 1000 + 2000 + 4000 is no better
        evidence than 1 + 2 + 4, and proportional columns, such as a quantity and its cost, only count once.
        """
        odds: dict[int, int] = {}
        for (at, mark), found in self._sums.items():
            step = self._steps[at, mark]
            for total in map(float, _numbers(cells[at], mark)) if step and self._terms[at, mark] > 2 else ():
                is_exact = abs(total) < 1e14 and math.isclose(found, total, rel_tol=1e-14)
                # If one column agrees by chance, the row's share of it is a half, which is no further evidence.
                is_half = re.fullmatch(r"(?:50(?:[.,]0*)?|0?[.,]50*)\W*", cells[at].strip()) is not None
                if total and is_exact and not is_half:
                    odds[at] = round(abs(total) * 1e6 / step)
        return set(odds.values())

    def averages(self, cells: Sequence[str]) -> int:
        """Return how many cells of a row are the average of their column, apart from rounding."""
        matches = set()
        for (at, mark), found in self._sums.items():
            for average in _numbers(cells[at], mark) if self._counts[at, mark] > 1 else ():
                rounding = min(0.51 / 10 ** len(average.partition(".")[2]), abs(float(average)) / 20)
                if math.isclose(found / self._counts[at, mark], float(average), rel_tol=1e-9, abs_tol=rounding):
                    matches.add(at)
        return len(matches)

    def is_inexact_total(self, cells: Sequence[str], *, is_labelled: bool) -> bool:
        """Return whether a row is too large to be just another row, although it doesn't have the exact sums.

        With a label, the row must clearly exceed every other one. Without a label, it must also be close to their sum.
        """
        large = set()
        close = set()
        for (at, mark), found in self._sums.items():
            largest = self._largest[at, mark]
            terms = self._terms[at, mark]
            for total in map(float, _numbers(cells[at], mark)):
                if terms > 3 and 1.25 * largest < total <= 2 * found:
                    large.add(at)
                # In a series that doubles, the last number is close to the sum of the others, too.
                if terms >= _MANY_TERMS and total > 3 * largest and math.isclose(found, total, rel_tol=_TOLERANCE):
                    close.add(total)
        columns = {at for at, _ in self._sums}
        return len(close) > 1 or (is_labelled and 2 * len(large) >= len(columns))

    def matches(self, cells: Sequence[str], times: int = 1) -> int:
        """Return how many cells of a row are the sum of their column, after they are multiplied by ``times``."""
        amounts = _amounts(cells)
        matches = set()
        for (at, mark), found in self._sums.items():
            for total in _numbers(cells[at], mark) if at in amounts else ():
                # each of the rows may have been rounded
                rounding = 0.51 * min(self.rows, 10) / 10 ** len(total.partition(".")[2]) if "." in total else 0
                is_large = self._terms[at, mark] > 3 and float(total) > 2 * self._largest[at, mark]
                tolerance = _TOLERANCE if is_large else 1e-12
                if float(total) and math.isclose(found, times * float(total), rel_tol=tolerance, abs_tol=rounding):
                    matches.add(at)
        return len(matches)
