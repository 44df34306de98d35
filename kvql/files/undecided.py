"""Describe a column whose cells have more than one reasonable meaning.

``1.200`` may be 1200 or 1.2, and ``9, 120, unknown`` may be text, or numbers with a gap. Such a column is *undecided*.
It is read as text, so a query can print or ignore it. Any use that depends on its meaning is an error.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from kvql import errors
from kvql.errors import Error, Reason
from kvql.files.hints import also_with, best_clauses, choices_in, clauses_in, join_hints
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
    value_hint: str = ""
    """A way to keep the dates or numbers that isn't in ``hint``, because it would be a poor way to store the column."""
    sorts_as_text: bool = False
    """Whether the cells are in the right order as strings too."""

    def for_ordering(self, *, allows_text: bool) -> Undecided:
        """Return the column with a hint for a statement that sorts it, compares it by order or adds it up.

        As text, 9 would sort after 120, so that choice comes last. Without ``allows_text``, it is left out.
        """
        if self.sorts_as_text:
            return self
        choices = choices_in(self.hint)
        as_text = [choice for choice in choices if any(clause.keeps_text for clause in clauses_in(choice))]
        as_values = join_hints([self.value_hint, *[choice for choice in choices if choice not in as_text]])
        as_values = as_values or "to keep the dates or numbers, convert the cells with string functions and a cast"
        return self._replace(hint=join_hints([as_values, *as_text]) if allows_text else as_values)


def refusal(columns: Sequence[Undecided], verb: str) -> Error:
    """Return the error for a statement that uses these columns. Its hint settles all of them at once."""
    first, *others = columns
    message = f"cannot {verb} column {short(first.column)}, which is undecided: {first.cause}"
    if hidden := [character for character in first.cause if not character.isprintable()]:
        message += f"; it contains the invisible character U+{ord(hidden[0]):04X}"
    if others:
        message += f"; also undecided: {listed([short(one.column) for one in others])}"
    hint = also_with(first.hint, [clause for one in others for clause in best_clauses(one.hint)[:1]])
    return errors.error(errors.BAD_CAST, message, hint=hint).about(reason=Reason.UNDECIDED_COLUMN, subject=first.column)
