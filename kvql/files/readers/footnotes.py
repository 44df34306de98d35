"""Find the notes below a table, such as ``Source: Eurostat``, and summaries such as its average.

A guess must never drop a row of data. So the notes have to begin with a label, and none of their lines may have a
second cell. Every label except ``Source:`` and ``©`` also needs an empty line above it. A summary has
numbers, so it is only left out if the user asks for that with the option ``totals``.
"""

from __future__ import annotations

import re
from itertools import pairwise, starmap
from typing import Final

from kvql.files.readers.blocks import Block, Row, is_blank, length
from kvql.files.text import line_ends

_ROWS_MAX: Final = 50
_LABEL_MAX: Final = 30
_SOURCE: Final = r"(?i)\s*(?:(?:data )?sources?|quellen?|fuentes?|fonte|bron) ?:|\s*(?:©|copyright )"
_NOTE: Final = (
    r"(?i)\s*(?:(?:foot)?notes?(?: ?[:0-9]|$)|(?:last )?updated\b|data from |(?:exported|generated|downloaded) "
    r"|(?:[*†]+|\(?[0-9a-z][.)/]|\[[0-9a-z]\]) ?\S+ \S+ \S)"
)
_AVERAGE: Final = r"(?i)\W*(?:avg|average|mean|median|mittelwert|durchschnitt|moyenne|promedio)\W*"
_AVERAGE_OR_TOTAL: Final = rf"{_AVERAGE}|\W*(?:grand )?totals?\W*"
"""The total of a column of rates isn't their sum, so ``readers.totals`` can't recognize it."""
_STATISTIC: Final = (
    rf"{_AVERAGE_OR_TOTAL}|\W*(?:min(?:imum)?|max(?:imum)?|count|n|sum|st(?:d|andard)?\.? ?(?:dev\w*)?|variance"
    r"|(?:quartile|percentile) ?[0-9]*)\W*"
)


def first_note(last: Block) -> Row | None:
    """Return the row at which the notes begin in the last block of a table, or None if there are none."""
    second_cell = last.only([len(last) - 1]).column(1)[0]
    if not last.failed and not is_blank(second_cell) and second_cell[0] != " ":
        return None  # the usual case, in which no row has to be parsed again
    tail = map(last.row, range(max(0, len(last) - _ROWS_MAX), len(last)))
    rows = sorted([*tail, *last.failed[-_ROWS_MAX:]], key=lambda row: row.line)
    failed = {row.line for row in last.failed}
    found = None
    for above, row in reversed(list(pairwise(rows))):
        if not _is_prose(row, is_failed=row.line in failed):
            break
        if re.match(_SOURCE, row.cells[0]) or (_is_apart(above, row) and re.match(_NOTE, row.cells[0])):
            found = row
    return found


def first_of_summary(last: Block, width: int) -> Row | None:
    """Return the row at which a summary begins in the last block of a table, or None if there is none.

    A summary follows an empty line. Its rows have labels such as ``Max`` in one column, and one of them is an average
    or a total."""
    final = last.only([len(last) - 1])
    column = next((at for at in range(width) if _is_label(_STATISTIC, final.column(at)[0])), None)
    if column is None:
        return None  # the usual case, in which no row has to be parsed again
    rows = [*map(last.row, range(max(0, len(last) - _ROWS_MAX), len(last)))]
    labels = ["".join(row.cells[column : column + 1]) for row in rows]
    start = None
    for at in reversed(range(1, len(rows))):
        if not _is_label(_STATISTIC, labels[at]):
            break
        if _is_apart(rows[at - 1], rows[at]):
            start = at
    if start is None or (start > 1 and all(starmap(_is_apart, pairwise(rows[:start])))):
        return None  # an empty line means nothing if every row has one
    if any(_is_label(_AVERAGE, label) for label in labels[:start]):
        return None  # the word is data, as in a column of ratings
    return rows[start] if any(_is_label(_AVERAGE_OR_TOTAL, label) for label in labels[start:]) else None


def _is_label(pattern: str, cell: str) -> bool:
    return len(cell) < _LABEL_MAX and re.fullmatch(pattern, cell) is not None


def _is_apart(above: Row, row: Row) -> bool:
    return row.line > above.line + 1 + line_ends(above.text)


def may_be_note(row: Row, block: Block) -> bool:
    """Return whether a row that doesn't fit the table is a sentence below the last row of its block."""
    is_sentence = _is_prose(row, is_failed=True) and len(row.text.split()) > 2
    return is_sentence and len(block) > 0 and row.line > block.row(len(block) - 1).line


def _is_prose(row: Row, *, is_failed: bool) -> bool:
    """Return whether a row has a single cell, or is a sentence that its commas have split."""
    if row.error or not row.cells or is_blank(row.cells[0]):
        return False
    further = row.cells[1 : length(row.cells)]
    may_be_split = is_failed or re.match(_SOURCE, row.cells[0]) is not None
    return not further or (may_be_split and all(cell.startswith(" ") for cell in further))
