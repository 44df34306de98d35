"""Find the notes below a table, such as ``Source: Eurostat``, and summaries such as its average.

A guess must never drop a row of data. So a note must be alone in its row, and the first one must either begin with a
label or be a sentence in a column that has no others. Most notes also need an empty line or a total above them. A
summary has numbers, so it is only left out if the user asks for that with the option ``totals``.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from itertools import pairwise, starmap
from typing import Final

from kvql.files.readers import totals
from kvql.files.readers.blocks import Block, Row, is_blank
from kvql.files.text import line_ends

_ROWS_MAX: Final = 50
_LABEL_MAX: Final = 30
_SENTENCE_WORDS: Final = 6
_SOURCE: Final = r"(?i)\s*(?:(?:data )?sources?|quellen?|fuentes?|fonte|bron) ?:|\s*(?:©|copyright )"
_NOTE: Final = (
    r"(?i)\s*(?:(?:foot)?notes?(?: ?[:0-9]| (?:to|on) table|$)|(?:last )?updated\b|data from "
    r"|(?:exported|generated|downloaded) |(?:[*†]+|\(?[0-9a-z][.)/]|\[[0-9a-z]\]) ?\S+ \S+ \S)"
)
_HEADING: Final = rf"{_NOTE}|\s*(?:[*†]|[-–—] |(?:foot)?notes?\b|.*: *$)"
"""Matches a line that isn't enough to start the notes, but belongs to them if they follow."""
_MARK: Final = r"(?i)\s*(?:(?:sources?|(?:foot)?notes?)(?: ?[0-9]+)? ?:?|[*†]+|[(\[]?[0-9a-z][)\]/])\s*"
"""Matches the label of a note that has a cell of its own."""
_AVERAGE: Final = r"(?i)\W*(?:[^\W\d]+ ){0,2}(?:avg|averages?|mean|median|mittelwert|durchschnitt|moyenne|promedio)\W*"
_AVERAGE_OR_TOTAL: Final = rf"{_AVERAGE}|\W*(?:grand )?totals?\W*"
"""The total of a column of rates isn't their sum, so ``readers.totals`` can't recognize it."""
_STATISTIC: Final = (
    rf"{_AVERAGE_OR_TOTAL}|\W*(?:min(?:imum)?|max(?:imum)?|count|n|sum|st(?:d|andard)?\.? ?(?:dev\w*)?|variance"
    r"|(?:quartile|percentile) ?[0-9]*)\W*"
)


def first_note(last: Block, width: int) -> Row | None:
    """Return the row at which the notes begin in the last block of a table, or None if there are none."""
    final = last.only([len(last) - 1])
    if not last.failed and not _may_continue_notes([final.column(at)[0] for at in range(width)], is_failed=False):
        return None  # the usual case, in which no row has to be parsed again
    tail = map(last.row, range(max(0, len(last) - _ROWS_MAX), len(last)))
    rows = sorted([*tail, *last.failed[-_ROWS_MAX:]], key=lambda row: row.line)
    failed = {row.line for row in last.failed}
    data = [
        at
        for at, row in enumerate(rows)
        if row.error or not _may_continue_notes(row.cells, is_failed=row.line in failed)
    ]
    start = max(data, default=0) + 1  # the first row is never a note
    above = [rows[at] for at in data]
    is_below_total = totals.has_label(rows[start - 1].cells)
    first = start
    for at in range(start, len(rows)):
        row = rows[at]
        note = _note_in(row.cells, is_failed=row.line in failed)
        is_apart = is_below_total or any(starmap(_is_apart, pairwise(rows[first - 1 : at + 1])))
        if note and _starts_notes(row, note, above, is_apart=is_apart):
            return rows[first]
        # Headings and sentences that lead up to a note are notes too.
        if not (note and (re.match(_HEADING, note) or _is_stray_sentence(row, note, above))):
            first = at + 1
    return None


def _starts_notes(row: Row, note: str, above: Sequence[Row], *, is_apart: bool) -> bool:
    """Return whether a row is certainly a note. ``is_apart`` says that it follows an empty line or a total."""
    is_in_first_column = not is_blank(row.cells[0])
    has_label = re.match(_NOTE, note) is not None
    if re.match(_SOURCE, note) and (is_apart or (is_in_first_column and not re.fullmatch(_MARK, row.cells[0]))):
        return True
    if has_label and is_apart and is_in_first_column:
        return True
    if not _is_stray_sentence(row, note, above):
        return False
    column = _column_above(row, above)
    is_among_values = 2 * sum([cell[-1].isdecimal() and len(cell.split()) == 1 for cell in column]) > len(column)
    is_prose = note.rstrip().endswith(".") or len(note.split()) >= 2 * _SENTENCE_WORDS
    # Among names, a long cell may be just another name, so a single further sign isn't enough.
    return has_label or sum([is_apart, is_among_values, is_prose]) > 1


def _may_continue_notes(cells: Sequence[str], *, is_failed: bool) -> bool:
    """Return whether a row may be a note, or explains a term in a wide table, as in ``GDP,gross domestic …``."""
    filled = [cell for cell in cells if not is_blank(cell)]
    is_explanation = len(filled) == 2 and len(cells) > 4 and len(filled[1].split()) >= _SENTENCE_WORDS
    return is_explanation or bool(_note_in(cells, is_failed=is_failed))


def _note_in(cells: Sequence[str], *, is_failed: bool) -> str:
    """Return the text of a row that may be a note, and otherwise an empty string.

    Such a row has a single cell, a label beside some words, or a sentence that its commas have split.
    """
    first, *further = [cell for cell in cells if not is_blank(cell)] or [""]
    is_split = (is_failed or re.match(_SOURCE, first)) and all(cell.startswith(" ") for cell in further)
    is_labelled = len(further) == 1 and re.fullmatch(_MARK, first) and len(further[0].split()) > 1
    return " ".join([first, *further]) if not further or is_split or is_labelled else ""


def _is_stray_sentence(row: Row, note: str, above: Sequence[Row]) -> bool:
    """Return whether a note is a sentence in a column that has only much shorter cells in the rows ``above``."""
    words = len(note.split())
    longest = max([len(cell.split()) for cell in _column_above(row, above)], default=words)
    return words >= _SENTENCE_WORDS and words > 2 * longest


def _column_above(row: Row, above: Sequence[Row]) -> list[str]:
    """Return the cells that aren't blank in the column in which a row begins."""
    at = next(at for at, cell in enumerate(row.cells) if not is_blank(cell))
    return [other.cells[at] for other in above if at < len(other.cells) and not is_blank(other.cells[at])]


def first_of_summary(last: Block, width: int, has_averages: Callable[[Sequence[str], int], bool]) -> Row | None:
    """Return the row at which a summary begins in the last block of a table, or None if there is none.

    The rows of a summary have labels such as ``Max`` in one column, and one of them is an average or a total. Unless
    they follow an empty line, ``has_averages`` must confirm the average, given the number of the block's rows above it.
    """
    final = last.only([len(last) - 1])
    column = next((at for at in range(width) if _is_label(_STATISTIC, final.column(at)[0])), None)
    if column is None:
        return None  # the usual case, in which no row has to be parsed again
    skipped = max(0, len(last) - _ROWS_MAX)
    rows = [*map(last.row, range(skipped, len(last)))]
    labels = ["".join(row.cells[column : column + 1]) for row in rows]
    first = max([at for at, label in enumerate(labels) if not _is_label(_STATISTIC, label)], default=0) + 1
    if any(_is_label(_AVERAGE, label) for label in labels[:first]):
        return None  # the word is data, as in a column of ratings
    gaps = list(starmap(_is_apart, pairwise(rows)))
    start = next((at for at in range(first, len(rows)) if gaps[at - 1]), None)
    # An empty line means nothing if every row has one.
    is_apart = start is not None and (start == 1 or not all(gaps[: start - 1]))
    average = next((at for at in range(first, len(rows)) if _is_label(_AVERAGE, labels[at])), None)
    if average is not None and not (is_apart and start == first):
        for at in range(average, first - 1, -1):  # Max may be the name in the last row of data
            if has_averages(rows[average].cells, skipped + at):
                return rows[at]
    if start is not None and is_apart and any(_is_label(_AVERAGE_OR_TOTAL, label) for label in labels[start:]):
        return rows[start]
    return None


def _is_label(pattern: str, cell: str) -> bool:
    return len(cell) < _LABEL_MAX and re.fullmatch(pattern, cell) is not None


def _is_apart(above: Row, row: Row) -> bool:
    return lines_between(above, row) > 0


def lines_between(above: Row, row: Row) -> int:
    return row.line - above.line - 1 - line_ends(above.text)


def is_source(cell: str) -> bool:
    return re.match(_SOURCE, cell) is not None


def is_labelled_note(row: Row) -> bool:
    """Return whether a row has nothing but a note with a label, such as ``Source: …``, in its first column."""
    note = _note_in(row.cells, is_failed=False)
    return not is_blank(row.cells[0]) and (is_source(note) or re.match(_NOTE, note) is not None)


def may_be_note(row: Row, block: Block) -> bool:
    """Return whether a row that doesn't fit the table is a sentence below the last row of its block."""
    is_sentence = not row.error and len(_note_in(row.cells, is_failed=True).split()) > 2
    return is_sentence and len(block) > 0 and row.line > block.row(len(block) - 1).line
