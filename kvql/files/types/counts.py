"""Count what the cells of one column look like, and keep an example of each sort for messages.

A cell's *sort* is either a ``Spelling`` of a number, or one of the constants below.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from kvql.errors import Error
from kvql.files.options import Options
from kvql.files.readers.blocks import EMPTY_TEXT, Block, SheetText, Uncalculated
from kvql.files.types import numbers
from kvql.files.types.date_doubts import dotted_months
from kvql.files.types.numbers import SPACES, Spelling
from kvql.files.undecided import ODD_CELLS_MAX
from kvql.values import Json, date_texts
from kvql.values.texts import GAP_MARKERS, NULL_MARKERS, is_placeholder, shorten

TEXT: Final = "text"
MISSING: Final = "missing"
BOOLEAN: Final = "boolean"
JSON: Final = "json"
CONVERTED: Final = "converted date"
PLUS: Final = "whole number with a plus"
PLACEHOLDER: Final = "placeholder"
_is_near_number: Final = re.compile(r"[<>≤≥~]=? ?[0-9][0-9.,]*%?|\([0-9,]+\)|[0-9]+[-.]|[-+–] [0-9][0-9., ]*").fullmatch
"""Matches cells such as ``<5``, ``12.``, ``(1)`` and ``(3,4)``, which may stand for numbers. Like placeholders,
they don't show that a column is text."""
_is_code: Final = re.compile(r"0[0-9]+|[0-9]+(?:[- /][0-9]+){2,}").fullmatch
_is_identifier: Final = re.compile(r"[A-Z][-A-Z0-9./ ]*[0-9][A-Z]?|[0-9]+[AC-FH-JLN-SU-Z]").fullmatch
"""Matches cells such as ``PC 17599`` and ``85123A``, but not ``12K`` or ``5 kg``."""
_is_range: Final = re.compile(r"[0-9]+ ?(?:[-–]|to) ?[0-9]+").fullmatch
_is_date: Final = re.compile(r"[0-9]{1,2}/[0-9]{1,2}/[0-9]{4}|[0-9]{4}-[0-9]{2}-[0-9]{2}").fullmatch
_is_abbreviated: Final = re.compile(r"(?:[$€£][0-9]+(?:\.[0-9]+)?|[0-9]+\.[0-9]+) ?(?:[kKMB]|bn|[mb]illion)").fullmatch
_has_cell_without_digits: Final = re.compile(r"\n[^0-9\n]+\n").search
_has_four_digits: Final = re.compile("[0-9]{4}").search
_BY_DIGITS: Final = re.compile(r"\s*[\[{]|.*[0-9][eE][-+]?[0-9]{3}").match
"""Matches the shapes of JSON and long exponents, whose cells can be of several sorts."""
_LABEL_SUFFIXES: Final = (numbers.ORDINAL, "g")
"""After a single digit, these suffixes usually make a label, such as ``1st`` or ``4g``."""
_SURELY_TEXT: Final = 200
"""A column is not looked at any more if it has so many texts, and they are most of its cells."""
_EXAMPLE_ROWS: Final = 100
"""Examples are usually among the first rows, so the other cells need not become strings."""


class Example(NamedTuple):
    line: int
    cell: str
    file: str = ""

    def __str__(self) -> str:
        return f"{shorten(self.cell)} on line {self.line}" + f" of {self.file}" * bool(self.file)


class Rules:
    """What the options say about the cells of one column."""

    def __init__(self, options: Options, *, is_export: bool) -> None:
        self.options = options
        self.convert = date_texts.converter(options.date_format or "")
        self.nulls = options.null or frozenset()
        markers = NULL_MARKERS if is_export else NULL_MARKERS | GAP_MARKERS
        self.markers = markers if options.null is None or any(options.null) else frozenset[str]()
        self.needs_digits = self.convert is not None or any(map(str.isdigit, "".join(self.nulls)))


@dataclass(slots=True)
class Counts:
    """How many cells of a column are of each sort, and the first one of each."""

    rules: Rules
    of: Counter[Hashable] = field(default_factory=Counter)
    examples: dict[Hashable, Example] = field(default_factory=dict)
    is_plain: bool = True
    """Whether all cells are empty, or numbers as JSON writes them."""
    has_negative: bool = False
    starts: set[str] = field(default_factory=set)
    """The first characters of the numbers that have no unit."""
    has_empty_text: bool = False
    has_empty_quotes: bool = False
    has_formulas: bool = False
    units: dict[str, Example] = field(default_factory=dict)
    """The signs beside the numbers. The empty one stands for numbers that have none."""
    stored_as_text: Example | None = None
    """A cell of a sheet that is a text, but looks like a number."""
    fractions: set[int] = field(default_factory=set)
    """The numbers of digits after the point that such cells have."""
    has_trailing_zero: bool = False
    """Whether one of them is like ``1.10``."""
    nans: int = 0
    """The number of cells that are exactly ``NaN``."""
    values: frozenset[str] = frozenset()
    """The markers of NULL that are values in this column."""
    odd_cells: dict[str, None] = field(default_factory=dict)
    """The first few cells that are text."""
    has_codes: bool = False
    """Whether a cell is like ``00601``."""
    has_ranges: bool = False
    """Whether a cell is like ``5-14``."""
    identifiers: int = 0
    dates: int = 0
    """The number of cells that are text, and look like ``2/12/2013``."""
    measures: Counter[str] = field(default_factory=Counter)
    """The numbers of cells such as ``5 kg``, by their unit. The unit is empty for cells such as ``1.2M``."""
    has_long_labels: bool = False
    """Whether a cell with one of the ``_LABEL_SUFFIXES`` has several digits."""
    measured: set[Spelling | None] = field(default_factory=set)
    """The spellings of the numbers in these cells."""
    months: set[int] | None = field(default_factory=set)
    """The months seen so far, or None once a cell doesn't look like ``12.2019``."""
    has_single_digits: bool = False
    has_several_digits: bool = False
    """Whether any number is more than a single digit."""
    has_long_integers: bool = False
    """Whether a number of 1,000 or more has no separator."""
    has_native_cells: bool = False
    """Whether a sheet stores some cells as numbers, booleans or dates."""
    has_native_fractions: bool = False
    """Whether some of these have a fraction, which KVQL spells with a point."""
    uncalculated: str = ""
    """The name of the first cell of a sheet with a formula but no result."""

    def keep_nan(self) -> None:
        self.of[MISSING] = max(self.of[MISSING] - self.nans, 0)
        self.values = frozenset({"NaN"})

    def accept_suppression_mark(self) -> None:
        """Count ``x`` as NULL if it recurs, as it does where statistics suppress cells.

        A stray ``x`` may be a typo. Among single digits or booleans, it may be a check mark, or a draw in ``1 x 2``.
        """
        is_recurring = list(self.odd_cells) == ["x"] and self.of[PLACEHOLDER] > 2
        if is_recurring and self.has_several_digits and GAP_MARKERS.issubset(self.rules.markers):
            self.rules.markers |= {"x"}
            self.of[MISSING] += self.of.pop(PLACEHOLDER)
            self.examples.setdefault(MISSING, self.examples.pop(PLACEHOLDER))

    @property
    def is_surely_text(self) -> bool:
        return self.of[TEXT] > max(_SURELY_TEXT, self.of.total() // 2)

    @property
    def spellings(self) -> set[Spelling]:
        return {sort for sort in self.of if isinstance(sort, Spelling)}

    @property
    def measure(self) -> str:
        """The suffix of the cells such as ``5 kg``, if they all have the same one, and their numbers are clear."""
        proves_point = not self.measured.isdisjoint({Spelling.POINT, Spelling.COMMAS})
        is_clear = proves_point or self.measured <= {Spelling.WHOLE} or self.rules.options.decimal is not None
        return next(iter(self.measures)) if is_clear and len(self.measures) == 1 else ""

    @property
    def suffixed(self) -> int:
        """The number of cells whose suffix keeps them from sorting as numbers. ``1st`` to ``9th`` sort correctly."""
        labels = 0 if self.has_long_labels else sum([self.measures[suffix] for suffix in _LABEL_SUFFIXES])
        open_ranges = self.measures["+"] if self.has_ranges else 0  # beside 5-14, 60+ is the name of a group too
        return self.measures.total() - labels - open_ranges

    def count(self, sorts: Iterable[Hashable]) -> int:
        return sum([self.of[sort] for sort in sorts if sort in self.of])

    def example(self, sorts: Iterable[Hashable]) -> Example:
        return min([self.examples[sort] for sort in sorts if sort in self.examples])

    def look_at(self, block: Block, at: int, file: str, *, is_sheet: bool, may_be_times: bool) -> None:
        """Count the cells of the column ``at``. ``file`` names the file in examples, if there are several."""
        # Dates count as text here, but a marker such as NA among them is NULL even if it first appears near the end.
        if not self.is_surely_text or (may_be_times and _has_cell_without_digits("\n" + block.joined(at))):
            self._count(block, at, file)
            if is_sheet:
                self._look_for_stored_texts(block, at)
        if is_sheet and not self.uncalculated:
            self.uncalculated = next((cell.name for cell in block.column(at) if type(cell) is Uncalculated), "")

    def _count(self, block: Block, at: int, file: str) -> None:
        cells = {} if self.rules.needs_digits else block.shapes(at)
        if not cells or any(map(_BY_DIGITS, cells)):
            cells = Counter(block.column(at))
        joined = "\n".join(cells) + "\n"
        self.is_plain &= not self.rules.nulls and joined.count("\n") == len(cells) and bool(numbers.are_plain(joined))
        self.nans += cells.get("NaN", 0)
        if self.months is not None:
            self._look_for_months(block, at, cells)
        new: set[tuple[Hashable, str | None]] = set()
        has_odd_cells = False
        for cell, count in cells.items():
            sort, unit = found = self._sort(cell)
            if sort is not None:
                self.of[sort] += count
                self.has_several_digits |= type(sort) is Spelling and len(cell.strip(SPACES)) > 1
                if sort is Spelling.WHOLE:
                    self.has_long_integers |= _has_four_digits(cell) is not None
                    self.has_single_digits |= len(cell) == 1
                elif sort == TEXT:
                    self._count_text(cell.strip(SPACES), count)
                has_odd_cells |= sort in (TEXT, PLACEHOLDER)
                if sort not in self.examples or (unit is not None and unit not in self.units):
                    new.add(found)
        if new and len(block) > _EXAMPLE_ROWS:
            self._find_examples(block.only(range(_EXAMPLE_ROWS)), at, file, new)
        if new:
            self._find_examples(block, at, file, new)
        if has_odd_cells and len(self.odd_cells) <= ODD_CELLS_MAX and not self.is_surely_text:
            self._find_odd_cells(block, at, cells)

    def _look_for_months(self, block: Block, at: int, shapes: Iterable[str]) -> None:
        gaps = {"", EMPTY_TEXT, *self.rules.nulls, *self.rules.markers}
        # The shapes rule out most columns, whose cells then don't have to be decoded.
        may_be_months = all(shape in gaps or shape[-len(".2019") :][:1] == "." for shape in map(str.strip, shapes))
        cells = map(str.strip, block.column(at) if may_be_months else ())
        months = dotted_months(cell for cell in cells if cell not in gaps) if may_be_months else None
        self.months = None if months is None else months.union(self.months or ())

    def _count_text(self, cell: str, count: int) -> None:
        if _is_identifier(cell):
            self.identifiers += count
        if cell[0] not in "0123456789-$€£":
            return
        self.has_codes |= _is_code(cell) is not None
        self.has_ranges |= _is_range(cell) is not None
        if _is_date(cell):
            self.dates += count
        elif _is_abbreviated(cell):
            self.measures[""] += count
        else:
            number, unit = numbers.without_measure(cell)
            if unit:
                self.measures[unit] += count
                self.measured.add(numbers.spelling(number))
                self.has_long_labels |= unit in _LABEL_SUFFIXES and len(number) > 1

    def _find_odd_cells(self, block: Block, at: int, shapes: Iterable[str]) -> None:
        texts = [shape for shape in shapes if self._sort(shape)[0] in (TEXT, PLACEHOLDER)]
        # A shape without digits is a cell. The others must be looked up.
        has_digits = any(map(str.isdigit, "".join(texts)))
        for cell in dict.fromkeys(block.column(at)) if has_digits else texts:
            if len(self.odd_cells) > ODD_CELLS_MAX:
                break
            if self._sort(cell)[0] in (TEXT, PLACEHOLDER):
                self.odd_cells[cell.strip(SPACES)] = None

    def _find_examples(self, block: Block, at: int, file: str, new: set[tuple[Hashable, str | None]]) -> None:
        """Note the first cell for each of the ``new`` sorts and units, and remove those that were found."""
        column = block.column(at)
        for cell in dict.fromkeys(column):
            sort, unit = found = self._sort(cell)
            if found in new:
                example = Example(block.row(column.index(cell)).line, cell, file)
                self.examples.setdefault(sort, example)
                if unit is not None:
                    self.units.setdefault(unit, example)
                new.remove(found)
                if not new:
                    break

    def _sort(self, written: str) -> tuple[Hashable, str | None]:
        """Return what a cell looks like, or None if it is NULL in any column. For a number, also return its unit."""
        cell = written.strip(SPACES)
        if not cell or cell == EMPTY_TEXT or written in self.rules.nulls or cell in self.rules.nulls:
            self.has_empty_text |= bool(written) and written not in self.rules.nulls
            return None, None
        if self.rules.convert is not None and self.rules.convert(cell) is not None:
            return CONVERTED, None
        spelling = numbers.spelling(cell)
        number, unit = (cell, "") if spelling else numbers.without_unit(cell)
        if spelling is None and number != cell and not _is_near_number(cell):
            spelling = numbers.spelling(number)
        if spelling is not None:
            self.starts.add("" if unit else cell[0])
            self.has_negative |= number[0] in "-−"
            return PLUS if number[0] == "+" and spelling in (Spelling.WHOLE, Spelling.CODE) else spelling, unit
        return self._sort_of_text(written, cell), None

    def _sort_of_text(self, written: str, cell: str) -> str:
        if cell in self.rules.markers:
            return MISSING
        if len(cell) <= 5 and cell.lower() in ("true", "false"):
            return BOOLEAN
        if written[0] in "[{":
            try:
                Json.parse(written)
            except Error:
                return TEXT
            return JSON
        return PLACEHOLDER if is_placeholder(cell) or _is_near_number(cell) else TEXT

    def _look_for_stored_texts(self, block: Block, at: int) -> None:
        """Note the cells of a sheet that are stored as texts, but look like numbers."""
        for row, cell in enumerate(block.column(at)):
            self.has_native_cells |= type(cell) is str and cell != ""
            self.has_native_fractions |= type(cell) is str and "." in cell
            if type(cell) is SheetText and numbers.spelling(cell.strip(SPACES)):
                self.stored_as_text = self.stored_as_text or Example(block.row(row).line, cell)
                whole, _, fraction = cell.strip(SPACES).partition(".")
                if whole.isdigit() and fraction.isdigit():
                    self.fractions.add(len(fraction))
                    self.has_trailing_zero |= len(fraction) > 1 and fraction[-1] == "0"
