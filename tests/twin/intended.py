"""List the intended differences from PostgreSQL, each with its rule in the manual.

An entry describes one narrow way in which two answers differ. It must never cover a whole function or type, because
it would then hide their faults.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, NamedTuple

from tests.twin import tree
from tests.twin.compare import Difference, Verdict, have_same_rows
from tests.twin.model import Case
from tests.twin.sides import Answer


class Entry(NamedTuple):
    rule: str
    words: str
    """The words with which the rule describes the difference."""
    covers: Callable[[Case, Difference], bool]


def _same_after(case: Case, difference: Difference, change: Callable[[str, str], str]) -> bool:
    """Return whether the answers are the same once each cell is changed. ``change`` also gets its type."""
    if difference.verdict is not Verdict.SILENT or not difference.aspect.endswith("rows"):
        return False

    def changed(answer: Answer) -> Answer:
        rows = [zip(row, answer.types, strict=True) for row in answer.rows]
        return answer._replace(rows=tuple(tuple(cell and change(cell, type) for cell, type in row) for row in rows))

    return have_same_rows(changed(difference.expected), changed(difference.found), tree.traits(case.sql))


def _without_spaces(text: str) -> str:
    return re.sub(r'("(?:[^"\\]|\\.)*")|\s+', lambda found: found[1] or "", text)


def _json_spaces(case: Case, difference: Difference) -> bool:
    def change(cell: str, type: str) -> str:
        if type == "json[]":
            return re.sub(r'[\s"\\]', "", cell)
        return _without_spaces(cell) if type == "json" else cell

    return _same_after(case, difference, change)


ENTRIES: Final = (Entry("12.7", "`json` without its spaces", _json_spaces),)


def entry_for(case: Case, difference: Difference) -> Entry | None:
    return next((one for one in ENTRIES if one.covers(case, difference)), None)
