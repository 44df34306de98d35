"""Watch the cells of an exported CSV file for anything that could change how IMPORT reads its first rows.

IMPORT chooses the dialect and the types by the whole file, so one late cell can change every row. If EXPORT has written
no such cell, it only needs to read the first rows back (see ``kvql.files.losses``).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql.values import Type

_LINES_LENGTH_MAX: Final = 4 << 20
"""Well below the length from which a row is an error."""
_NUMBER_LENGTH_MAX: Final = 30
"""A JSON number of this length without an exponent is imported as it is written."""


class PlainCells:
    """Looks at everything that is written below the header of one file."""

    def __init__(self, delimiter: str) -> None:
        self.delimiter = delimiter
        self.are_all = True
        """Whether all cells so far are plain."""
        self.with_fractions: set[str] = set()
        """The columns of numbers that have a decimal point."""

    def look_at_lines(self, lines: str) -> None:
        """Look for the things that make a reader change its dialect, or see a comment."""
        may_escape = "\\" in lines and '\\"' in lines
        may_be_unquoted = self.delimiter == "\t" and '"' in lines
        may_have_comment = "#" in lines and (lines[0] == "#" or "\n#" in lines or "\r#" in lines)
        if may_escape or may_be_unquoted or may_have_comment or len(lines) > _LINES_LENGTH_MAX:
            self.are_all = False

    def look_at_column(self, name: str, cells: Sequence[str], types: set[Type]) -> None:
        """Look at cells as they are written. ``types`` are those of their values."""
        if not self.are_all or Type.TEXT in types or Type.DECIMAL not in types:
            return
        joined = "".join(cells)
        self.are_all = "e" not in joined and "E" not in joined and max(map(len, cells)) <= _NUMBER_LENGTH_MAX
        if "." in joined:
            self.with_fractions.add(name)
