"""Work out whether a dot or a comma in a number is the decimal separator.

``1.200`` alone may be 1.2 or 1200. Another cell of its column can settle that, and so can another column of the file.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence

from kvql.files.types.counts import MISSING, PLUS, Counts
from kvql.files.types.numbers import NEEDS, Spelling


class Separators:
    """What the columns of a file show about its decimal separator. ``delimiter`` is empty for a sheet."""

    def __init__(self, columns: Sequence[Counts], delimiter: str, given: str | None, *, is_export: bool) -> None:
        self._delimiter = delimiter
        self._is_export = is_export
        self._has_doubtful_comma = False
        self._marks = {given} if given else self._proven_marks(columns)

    def _proven_marks(self, columns: Sequence[Counts]) -> set[str]:
        """Return the decimal marks that columns of numbers show without doubt."""
        is_sheet = not self._delimiter
        if is_sheet and any(seen.has_native_fractions for seen in columns):
            return {"."}  # this sheet stores its numbers as numbers, so the text "1,2" may be a list
        marks = set()
        for seen in columns:
            sure = {NEEDS[one] for one in seen.spellings & {Spelling.POINT, Spelling.COMMAS, Spelling.COMMA}}
            if len(sure) == 1 and 2 * seen.count(seen.spellings) > seen.of.total() - seen.of[MISSING]:
                marks |= sure
        if self._delimiter == "," and "," in marks and (len(marks) > 1 or _may_be_list(columns)):
            return {"."}  # "1,2" is probably a list
        if self._delimiter != ";" and marks == {","} and _may_be_list(columns):
            self._has_doubtful_comma = True
            return set()
        return marks or ({"."} if is_sheet else set())

    def mark_of(self, seen: Counts) -> str | None:
        """Return the decimal mark of a column, or None if neither the column nor the file shows it."""
        point = seen.count({Spelling.POINT, Spelling.COMMAS})
        comma = seen.of[Spelling.COMMA]
        if seen.rules.options.decimal is not None:
            return seen.rules.options.decimal
        if point or comma:
            return "," if comma > point and "," in self._marks else "."
        if len(self._marks) == 1:
            return next(iter(self._marks))
        spellings = seen.spellings
        if Spelling.DOTS in spellings and {Spelling.DOT_THREE, Spelling.WHOLE} & spellings:
            return ","  # 1.200.300 beside 1.200
        if Spelling.DOT_THREE in spellings and (seen.has_long_integers or Spelling.POWER in spellings):
            return "."  # the column doesn't group its thousands
        if (
            self._delimiter == ","
            and {Spelling.COMMA_THREE, Spelling.WHOLE} <= spellings
            and not seen.has_long_integers
        ):
            return "."  # "1,200" beside 950
        return "." if {"$", "£"} & seen.units.keys() or self._is_export else None

    def doubt_about(self, seen: Counts) -> str:
        """Return why the separator in the numbers of a column has two meanings, or nothing if it has one."""
        mark = self.mark_of(seen)
        spellings = seen.spellings
        if mark is None and Spelling.COMMA_THREE in spellings:
            return f"the comma in {seen.example({Spelling.COMMA_THREE})} could be a decimal or thousands separator"
        # Semicolons are usual where the dot groups thousands. Elsewhere it takes a sign, such as 950 beside 1.200.
        is_suspect = self._delimiter == ";" or self._has_doubtful_comma or Spelling.WHOLE in spellings
        if mark is None and Spelling.DOT_THREE in spellings and self._delimiter != "," and is_suspect:
            return f"the dot in {seen.example({Spelling.DOT_THREE})} could be a decimal or thousands separator"
        return ""

    def candidates(self, seen: Counts) -> str:
        """Return both decimal marks, with the more likely one first."""
        if self._has_doubtful_comma and Spelling.COMMA not in seen.spellings:
            return ".,"
        return ",." if self._delimiter == ";" or Spelling.COMMA_THREE not in seen.spellings else ".,"


def number_sorts(seen: Counts, mark: str | None) -> set[Hashable]:
    """Return the sorts of cells that are numbers in this column."""
    good: set[Hashable] = {one for one in Spelling if NEEDS.get(one, mark or ".") == (mark or ".")}
    if mark is None:
        good.remove(Spelling.COMMA_THREE)
    has_fractions = bool((seen.spellings & good) - {Spelling.WHOLE, Spelling.CODE})
    code = seen.examples[Spelling.CODE].cell.strip() if Spelling.CODE in seen.examples else ""
    if not has_fractions and not (Spelling.WHOLE in seen.examples and " " in code):
        good.remove(Spelling.CODE)
    is_short = PLUS in seen.examples and len(seen.examples[PLUS].cell) <= len("+1000")
    if has_fractions or seen.has_negative or (is_short and Spelling.WHOLE in seen.examples):
        # otherwise, +49 is probably the start of a phone number
        good.add(PLUS)
    return good


def _may_be_list(counts: Sequence[Counts]) -> bool:
    """Return whether only one column shows a decimal comma, and would turn ``1.250`` in another one into 1250."""
    [first, *others] = [seen for seen in counts if Spelling.COMMA in seen.spellings]
    is_number = any(first.units) or "." in first.examples[Spelling.COMMA].cell
    has_points = any(Spelling.DOT_THREE in seen.spellings for seen in counts if seen is not first)
    return has_points and not others and not is_number
