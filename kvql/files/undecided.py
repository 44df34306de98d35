"""Describe a column whose cells have more than one reasonable meaning.

``1.200`` may be 1200 or 1.2, and ``9, 120, unknown`` may be text, or numbers with a gap. Such a column is *undecided*.
It is read as text, so a query can print or ignore it. Any use that depends on its meaning is an error.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from kvql import errors
from kvql.errors import Error, Reason
from kvql.files.hints import also_with, clauses_in
from kvql.language.names import listed, short

ODD_CELLS_MAX: Final = 24
"""A hint lists up to this many different cells that don't fit their column."""


class Undecided(NamedTuple):
    column: str
    cause: str
    """Names the cell that leaves the meaning open."""
    hint: str
    """Suggests the options that settle the column, with the most likely one first."""
    is_spelling: bool = False
    """Whether the type is clear, but not the values, so that neither a cast nor a declared type settles it."""
    may_store: bool = False
    """Whether the cells are known to be strings, as in JSON. They still can't be compared."""


def refusal(columns: Sequence[Undecided], verb: str) -> Error:
    """Return the error for a statement that uses these columns. Its hint settles all of them at once."""
    first, *others = columns
    message = f"cannot {verb} column {short(first.column)}, which is undecided: {first.cause}"
    if hidden := [character for character in first.cause if not character.isprintable()]:
        message += f"; it contains the invisible character U+{ord(hidden[0]):04X}"
    if others:
        message += f"; also undecided: {listed([short(one.column) for one in others])}"
    hint = also_with(first.hint, [clause for one in others for clause in clauses_in(one.hint)[:1]])
    return errors.error(errors.BAD_CAST, message, hint=hint).about(reason=Reason.UNDECIDED_COLUMN, subject=first.column)
