"""Find the rows of a table that sum up others. A query would count their numbers twice.

Such a row may also be data, so it is never dropped by a guess. If its label and its sums both say that it is a total,
the user must choose with the option ``totals``. Published totals are often rounded, or include suppressed cells, so
the sums needn't be exact. The first and the last row need no label, if their sums can't be a coincidence.
"""

from __future__ import annotations

import math
import re
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import islice, product
from typing import Final, NamedTuple

from kvql import errors
from kvql.files.hints import add_option
from kvql.files.pages import Findings
from kvql.files.readers.blocks import Block, Row, is_blank
from kvql.language.names import counted
from kvql.values.texts import shorten

_TOTAL: Final = r"(?:sub-?)?total(?:s|e|es|t)?|totaal|(?:zwischen|gesamt|end)?summe|(?:ins)?gesamt(?:ergebnis|betrag)?"
_GRAND_TOTAL: Final = r"grand total|total g[eé]n?[eé]?ral|gesamtergebnis"
_WORDS: Final = rf"{_TOTAL}|sum|suma|summa|somme|soma|overall|razem|celkem|toplam|итого|всего|[合总總小][计計]|합계"
_STEMS: Final = ("tota", "sum", "som", "gesamt", "overall", "razem", "celkem", "toplam", "all")
"""Each of these words in ASCII contains one of them."""
_OF_WHAT: Final = (
    r"g[eé]n?[eé]?ral|amount|assets|budget|costs?|due|expenditures?|expenses|hours|income|paid|population|revenue"
    r"|sales|spending|value|(?:for|of|all) .*|\(.*"
)
_ALL: Final = "all(?: [a-z]+s)?"
_LABEL: Final = rf"(?i)\W*(?:(?:.* )?(?:{_TOTAL})(?: (?:{_OF_WHAT}))?|sub-?total .*|{_ALL}|{_WORDS})\W*"
"""Matches a cell that can hardly be anything else."""
_LOOSE_LABEL: Final = rf"(?i)\W*(?:grand )?(?:{_WORDS})\b"
"""Matches the start of a cell such as ``Total 2025``. It may be a name, so several sums must agree."""
_AMOUNT: Final = r"[^\w.,]*[0-9][0-9.,'\s]*\W*"
_OUTER_ROWS: Final = 200
"""Every kind of label is looked for in this many rows at the start and the end of a file."""
_has_plain_label: Final = re.compile(r"""T(?<![^,;|"\t\r\n]T)(?:otal|OTAL)(?![^,;|"\t\r\n])""").search
_COLUMNS_MAX: Final = 8
"""The number of columns that are summed up."""
_LEVELS_MAX: Final = 4
"""The number of levels of nested subtotals, including the rows themselves, that are recognized."""
_SUSPECTS_MAX: Final = 5000
"""The number of labelled rows that are kept in memory."""
_FEW_ROWS: Final = 20
_TOLERANCE: Final = 0.01
"""How far a total may be from the sum of its rows, as a fraction."""
_ROUNDING: Final = 0.001
"""A total without a label that is this close to the sum of its rows needs no second column to confirm it."""
_MANY_TERMS: Final = 10
"""A row without a label may be an inexact total if it is close to the sum of this many numbers."""
_ODDS_MIN: Final = 10_000
"""Sums that agree by chance less often than once in so many files are not a coincidence."""


class Label(NamedTuple):
    """The labels of one column. A cell such as ``All`` is a ``word`` that is judged on its own, as it may be a name."""

    column: int
    word: str


class Total(NamedTuple):
    """A first or last row that has the sums of the others. Unless it ``is_certain``, this may be a coincidence."""

    row: Row
    is_certain: bool


def is_amount(cell: str) -> bool:
    return len(cell) < 50 and re.fullmatch(_AMOUNT, cell) is not None


def _is_loose_label(cell: str) -> bool:
    return re.match(_LOOSE_LABEL, cell) is not None


def has_label(cells: Sequence[str]) -> bool:
    """Return whether a row has a number, and a cell such as ``Total`` or ``Total 2025``."""
    is_labelled = any(len(cell) < 80 and (_is_loose_label(cell) or re.fullmatch(_LABEL, cell)) for cell in cells)
    return is_labelled and any(map(is_amount, cells))


def has_plain_label(block: Block, width: int) -> bool:
    """Return whether a block has the cell ``Total``. This is fast enough for every block of a large file."""
    text = block.text or "".join(map(block.joined, range(width)))
    return _has_plain_label(text) is not None


def _labels_in(block: Block, at: int) -> set[str]:
    """Return the cells of a column that are like ``Total``, ``North subtotal`` or ``All ages``."""
    joined = block.joined(at).lower()
    cells = block.column(at) if not joined.isascii() or any(stem in joined for stem in _STEMS) else ()
    return {cell for cell in set(cells) if len(cell) < 80 and not cell[-1:].isdigit() and re.fullmatch(_LABEL, cell)}


def _label(at: int, cell: str) -> Label:
    return Label(at, cell if re.fullmatch(rf"(?i)\W*{_ALL}\W*", cell) else "")


def _labels(blocks: Iterable[Block], width: int) -> list[Label]:
    """Return the labels in a table. If a column has nothing else, its labels don't set any row apart."""
    labels: set[Label] = set()
    cells: dict[int, set[str]] = {at: set() for at in range(width)}
    for block in blocks:
        for at in range(width):
            found = _labels_in(block, at)
            if found and not _are_beside(block, width, at, found):
                labels.update([_label(at, cell) for cell in found])
            if len(cells[at]) < 2:
                cells[at].update(block.column(at))
    return sorted([label for label in labels if len(cells[label.column]) > 1])


def _are_beside(block: Block, width: int, at: int, labels: set[str]) -> bool:
    """Return whether the labels in a column belong to a summary beside the table, so that their rows are data too.

    Such a summary follows an empty column, and is much shorter than the table.
    """
    if at < 3 or any(block.column(at - 1)):
        return False
    rows = list(zip(*map(block.column, range(width)), strict=True))
    without_summary = sum([sum(map(bool, row[:at])) > 1 and not any(row[at:]) for row in rows])
    shares_rows = all(any(row[:at]) for row in rows if row[at] in labels)
    return shares_rows and 4 * without_summary > len(rows)


def labelled(block: Block, labels: Collection[Label]) -> list[int]:
    """Return the rows that have one of these labels, and a number."""
    found: set[int] = set()
    for at in {label.column for label in labels}:
        if cells := {cell for cell in _labels_in(block, at) if _label(at, cell) in labels}:
            found.update([row for row, cell in enumerate(block.column(at)) if cell in cells])
    return [at for at in sorted(found) if any(map(is_amount, block.row(at).cells))]


def labels_to_skip(blocks: Callable[[], Iterator[Block]], width: int) -> list[Label]:
    """Return the labels of the rows that ``totals = false`` skips. ``ALL`` may be a name, so its sums must agree."""
    labels = _labels(blocks(), width)
    plain = [label for label in labels if not label.word]
    words = [label for label in labels if label.word]
    return plain + [label for label in words if _find_total(blocks, width, [label], plain)]


def check(
    first: Block,
    last: Block,
    width: int,
    outer: Total | None,
    blocks: Callable[[], Iterator[Block]],
    findings: Findings,
    *,
    has_total: bool,
) -> None:
    """Raise 22023 if a row is a total.

    ``blocks`` reads the file. ``outer`` comes from ``leading`` or ``trailing``. ``has_total`` says that
    ``has_plain_label`` is true for some block.
    """
    head = first.only(range(min(len(first), _OUTER_ROWS)))
    tail = last.only(range(max(0, len(last) - _OUTER_ROWS), len(last)))
    has_labels = has_total or any(_labels_in(part, at) for part in (head, tail) for at in range(width))
    labels = _labels(blocks(), width) if has_labels else []
    plain = [label for label in labels if not label.word]
    # Totals may be labelled in several columns, or one of these columns may be a dimension of its own.
    trials = [([label], plain if label.word else []) for label in labels]
    if len(plain) > 1:
        trials.insert(0, (plain, []))
    for own, ignored in trials[:_COLUMNS_MAX]:
        if message := _find_total(blocks, width, own, ignored):
            raise refusal(message)
    if outer is not None and outer.is_certain:
        raise refusal(looks_like_total(outer.row))
    if outer is not None:
        message = f"line {outer.row.line} looks like a total, but is read as a row: {shorten(outer.row.text)}"
        findings.warn(message, "to skip it, " + add_option("totals", False))
    if suspects := {row.line: row for part in (head, tail) for row in map(part.row, labelled(part, plain))}:
        row = suspects[min(suspects)]
        more = len(suspects) - 1
        if not more and row.line == last.row(len(last) - 1).line and _is_total_of_rates(row, len(head)):
            raise refusal(looks_like_total(row))
        message = f"line {row.line} is read as a row, because it isn't the sum of other rows: {shorten(row.text)}"
        message += f"; so {'is' if more == 1 else 'are'} {counted(more, 'later row')}" * bool(more)
        findings.note(message, "if you know that such rows are totals, " + add_option("totals", False))


def _is_total_of_rates(last: Row, rows: int) -> bool:
    """Return whether the last row is a total without any sums, as below a pivot table of averages.

    ``Total`` may also be a name, but it is unlikely to be the last of many ``rows`` by chance.
    """
    label = rf"{_GRAND_TOTAL}|{_TOTAL}" if rows > _MANY_TERMS else _GRAND_TOTAL
    return any(re.fullmatch(rf"(?i)\W*(?:{label})\W*", cell) for cell in last.cells)


def looks_like_total(row: Row) -> str:
    return f"line {row.line} looks like a total of other rows: {shorten(row.text)}"


def _find_total(
    blocks: Callable[[], Iterator[Block]], width: int, labels: Sequence[Label], ignored: Sequence[Label]
) -> str | None:
    """Return a message if a row with one of the ``labels`` has the sums of other rows, apart from ``ignored`` ones."""
    ignored = [label for label in ignored if label.column == labels[0].column]
    suspects: list[Row] = []

    def data() -> Iterator[Block]:
        return (_without(block, ignored) for block in blocks())

    for block in data():
        suspects += map(block.row, labelled(block, labels)[: _SUSPECTS_MAX - len(suspects)])
    columns = list(dict.fromkeys([at for row in suspects[:_OUTER_ROWS] for at in _amounts(row.cells)]))[:_COLUMNS_MAX]
    if not columns:
        return None
    # A frequent label may be an ordinary category, above all "All". Some of its small numbers then agree by chance.
    needed = max(1, len(suspects) // (2 if labels[0].word else 5))
    agreeing = list(islice(_agreeing(data(), labels, columns), needed))
    if len(agreeing) == needed:
        return looks_like_total(agreeing[0])
    sums = _Sums(columns)
    for block in data():
        others = _without(block, labels)
        sums.add({at: others.joined(at) for at in columns}, len(others))
    for row, levels in product((suspects[0], suspects[-1]), range(2, _LEVELS_MAX + 1)):
        if sums.rows > 2 * levels and sums.matches(row.cells, levels):
            return f"{looks_like_total(row)}; they add up to {levels} times as much, so filter out their subtotals too"
    total = _total_of_group(suspects, lambda: (_without(block, labels) for block in data()), width)
    return total and looks_like_total(total)


def _without(block: Block, labels: Collection[Label]) -> Block:
    rows = set(labelled(block, labels))
    return block.only([at for at in range(len(block)) if at not in rows]) if rows else block


def _total_of_group(suspects: Sequence[Row], others: Callable[[], Iterator[Block]], width: int) -> Row | None:
    """Return one of the labelled rows if most of them have the sums of a group, such as the rows of one date.

    A group's rows needn't be adjacent. They share the columns in which the labelled rows have no values of their own.
    """
    if len(suspects) < 2:
        return None
    unseen = [{row.cells[at] for row in suspects} for at in range(width)]
    for block in others():
        unseen = [cells and cells.difference(block.column(at)) for at, cells in enumerate(unseen)]
    keys = [at for at in range(width) if not unseen[at]]
    columns = [at for at in range(width) if unseen[at] and any(map(is_amount, unseen[at]))][:_COLUMNS_MAX]
    sample = suspects[:: len(suspects) // _FEW_ROWS or 1]
    groups = {tuple([row.cells[at] for at in keys]): (row, _Sums(columns)) for row in sample}
    for block in others() if keys and columns else ():
        members: dict[tuple[str, ...], list[int]] = {key: [] for key in groups}
        for number, key in enumerate(zip(*map(block.column, keys), strict=True)):
            if key in members:
                members[key].append(number)
        for key, rows in members.items():
            some = block.only(rows)
            groups[key][1].add({at: some.joined(at) for at in columns}, len(rows))
    agreeing = [row for row, sums in groups.values() if sums.rows > 1 and sums.matches(row.cells)]
    return agreeing[0] if len(agreeing) > 1 and 2 * len(agreeing) >= len(groups) else None


def refusal(message: str) -> errors.Error:
    """Return the error that asks the user to choose a value for the option ``totals``."""
    hint = "to skip totals, " + add_option("totals", False) + "; to keep them, " + add_option("totals", True)
    return errors.error(errors.INVALID, message, hint=hint)


def _amounts(cells: Sequence[str]) -> list[int]:
    """Return the columns in which a total has its sums. A number before the label is more likely an ID."""
    columns = [at for at, cell in enumerate(cells) if is_amount(cell)]
    label = next((at for at, cell in enumerate(cells) if len(cell) < 80 and re.fullmatch(_LABEL, cell)), 0)
    return [at for at in columns if at > label] or columns


def _agreeing(blocks: Iterator[Block], labels: Collection[Label], columns: Sequence[int]) -> Iterator[Row]:
    """Yield the labelled rows that have the sum of the rows next to it, up to the next label, or of all other rows."""
    run = _Sums(columns)
    whole = _Sums(columns)
    first = previous = None
    for block in blocks:
        cells = {at: block.column(at) for at in columns}
        start = 0
        for end in (*labelled(block, labels), len(block)):
            for sums in (run, whole):
                sums.add({at: "\n".join(cells[at][start:end]) for at in columns}, end - start)
            if end < len(block):
                row = block.row(end)
                if previous is not None and run.matches(previous.cells):
                    yield previous
                elif run.matches(row.cells) or whole.matches(row.cells):
                    yield row
                first = first or row
                previous = row
                run = _Sums(columns)
            start = end + 1
    if previous is not None and run.matches(previous.cells):
        yield previous
    if first is not None and whole.matches(first.cells):
        yield first


def leading(first: Block, width: int, blocks: Callable[[], Iterator[Block]]) -> Total | None:
    """Return the first row with numbers if it has the sums of the rows below. Further header rows may precede it."""
    for at in range(min(len(first), 3)):
        cells = _cells(first, at, width)
        if any(map(is_amount, cells)):
            nearby = first.only(range(at + 1, min(len(first), _OUTER_ROWS)))
            is_certain = _judge(cells, nearby, blocks, range(at + 1, sys.maxsize))
            return None if is_certain is None else Total(first.row(at), is_certain)
    return None


def above_subtotals(first: Block, width: int, blocks: Callable[[], Iterator[Block]]) -> Total | None:
    """Return the first row if it is close to the sums of the others, once the table's subtotals are left out.

    A table with subtotals usually has a grand total too, so this needs less evidence than ``leading``.
    """
    cells = _cells(first, 0, width)
    columns = _amounts(cells)[:_COLUMNS_MAX]
    count = _sums_of(blocks(), columns, range(1, sys.maxsize)).matches(cells)
    return Total(first.row(0), is_certain=True) if count > 1 and 3 * count >= len(columns) else None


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
    is_bare = 0 not in filled and all(is_amount(cells[at]) for at in filled)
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
        rounded = set()
        highest = set()
        for (at, mark), found in self._sums.items():
            largest = self._largest[at, mark]
            terms = self._terms[at, mark]
            for total in map(float, _numbers(cells[at], mark)):
                if terms > 3 and 1.25 * largest < total <= 2 * found:
                    large.add(at)
                # In a series that doubles, the last number is close to the sum of the others, too.
                if terms >= _MANY_TERMS and total > 3 * largest and math.isclose(found, total, rel_tol=_TOLERANCE):
                    close.add(total)
                is_precise = total * 1e6 * _ROUNDING >= self._steps[at, mark]
                if terms > 4 and total > 3 * largest and is_precise and math.isclose(found, total, rel_tol=_ROUNDING):
                    rounded.add(at)
                if total > largest:
                    highest.add(at)
        columns = {at for at, _ in self._sums}
        # The other cells of a total may be averages. If one is the highest without being a sum, the row is data.
        is_rounded = bool(rounded) and rounded == highest
        return len(close) > 1 or is_rounded or (is_labelled and 2 * len(large) >= len(columns))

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
                # A total of nested subtotals exceeds them all.
                is_plausible = float(total) > self._largest[at, mark] if times > 1 else float(total) != 0
                if is_plausible and math.isclose(found, times * float(total), rel_tol=tolerance, abs_tol=rounding):
                    matches.add(at)
        # Two ordinary rows often share a number, such as the year. The total of one row repeats all of them.
        differing = {at for at, _ in self._sums if not re.fullmatch(r"\W*0[0.,]*\W*", cells[at])} - matches
        return 0 if self.rows == 1 and differing else len(matches)
