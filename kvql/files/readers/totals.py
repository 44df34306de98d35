"""Find the rows of a table that sum up others. A query would count their numbers twice."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from kvql.files.hints import add_option
from kvql.files.pages import Findings
from kvql.files.readers.blocks import Block, is_blank
from kvql.language.names import counted
from kvql.values.texts import shorten

_TOTAL: Final = r"(?:sub-?)?total(?:s|e|es|t)?|totaal|(?:zwischen|gesamt|end)?summe|(?:ins)?gesamt(?:ergebnis|betrag)?"
_WORDS: Final = rf"{_TOTAL}|sum|suma|summa|somme|soma|overall|razem|celkem|toplam|итого|всего|[合总總小][计計]|합계"
_STEMS: Final = ("tota", "sum", "som", "gesamt", "overall", "razem", "celkem", "toplam")
"""Each of these words in ASCII contains one of them."""
_LABEL: Final = rf"(?i)\W*(?:(?:.* )?(?:{_TOTAL})(?: g[eé]n?[eé]?ral)?|{_WORDS})\W*"
"""Matches a cell that can hardly be anything else."""
_MENTION: Final = rf"(?i)\b(?:{_WORDS}|all)\b"
_AMOUNT: Final = r"[^\w.,]*[0-9][0-9.,'\s]*\W*"
_LAST_ROWS: Final = 200
_COLUMNS_MAX: Final = 3
"""The number of columns that are summed up in a file with several blocks."""


def _is_amount(cell: str) -> bool:
    return len(cell) < 50 and re.fullmatch(_AMOUNT, cell) is not None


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


def last_total(
    block: Block, width: int, done: int, blocks: Iterator[Block], findings: Findings, *, drops: bool | None
) -> int | None:
    """Return the index of a row that must be left out of the last block, and add a notice about it, or about rows that
    may be totals. ``done`` rows stand before the block, and ``blocks`` yields all. ``drops`` says whether a likely
    total is left out; if it is None, only a clear one is."""
    tail = block.only(range(max(0, len(block) - _LAST_ROWS), len(block)))
    rows = list(zip(*map(tail.column, range(width)), strict=True))
    # remarks may follow the total
    at = next((at for at in range(len(rows))[:-6:-1] if any(map(_is_amount, rows[at]))), None)
    doubtful, left_out = labelled(tail, width), None
    if at is not None and (above := done + len(block) - len(rows) + at):
        amounts = {column: cell for column, cell in enumerate(rows[at]) if _is_amount(cell)}
        words = [cell for cell in rows[at] if not is_blank(cell) and not _is_amount(cell)]
        has_label = any(re.search(_MENTION, word[:80]) for word in words)
        is_bare = not words and is_blank(rows[at][0]) and above > 1
        if has_label or is_bare or (not done and above > 2 and len(amounts) > 1):
            amounts = dict(list(amounts.items())[-_COLUMNS_MAX:]) if done else amounts
            count = _count_sums(amounts, blocks, above)
            is_likely = count > (not is_bare and not has_label) and (has_label or 2 * count > len(amounts))
            is_clear = (has_label and (above > 1 or at in doubtful)) or (is_bare and count > 1)
            if is_likely and (is_clear if drops is None else drops):
                row = tail.row(at)
                message = f"line {row.line} was skipped because it is the total of the rows above: {shorten(row.text)}"
                if drops:
                    findings.note(message)
                else:
                    findings.warn(message, "to keep it, " + add_option("totals", True))
                doubtful, left_out = [other for other in doubtful if other != at], len(block) - len(rows) + at
            elif is_likely:
                doubtful = sorted({*doubtful, at})
    if doubtful:
        row, more = tail.row(doubtful[0]), len(doubtful) - 1
        message = f"line {row.line} looks like a total, but is read as a row: {shorten(row.text)}"
        message += f"; so {'is' if more == 1 else 'are'} {counted(more, 'later row')}" * bool(more)
        findings.warn(message, "to skip totals, " + add_option("totals", False))
    return left_out


def _numbers(cells: str, mark: str) -> Sequence[str]:
    """Return the number on each line that has one, with a decimal point."""
    digits = re.sub(f"[^-0-9{mark}\n]+", "", cells.replace("(", "-").replace("−", "-")).replace(",", ".")
    return re.findall(r"(?m)^-?(?:[0-9]{1,30}(?:\.[0-9]*)?|\.[0-9]+)$", digits)


def _count_sums(amounts: Mapping[int, str], blocks: Iterator[Block], count: int) -> int:
    """Return how many of the cells of a row are the sum of their column in the first ``count`` rows."""
    sums = {(at, mark): 0.0 for at, cell in amounts.items() for mark in ".," if _numbers(cell, mark)}
    for block in blocks:
        some, count = block if len(block) <= count else block.only(range(count)), max(0, count - len(block))
        for at in amounts:
            cells, own = some.joined(at), None
            for mark in [mark for mark in ".," if (at, mark) in sums]:
                if own is None or "," in cells or "." in cells:
                    own = math.fsum(map(float, _numbers(cells, mark)))
                sums[at, mark] += own
    matches = set()
    for (at, mark), found in sums.items():
        total = _numbers(amounts[at], mark)[0]
        rounding = 0.51 / 10 ** len(total.partition(".")[2]) if "." in total else 0
        if float(total) and math.isclose(found, float(total), rel_tol=1e-12, abs_tol=rounding):
            matches.add(at)
    return len(matches)
