"""Import rows that refer to later rows of the same table, such as employees who are listed before their managers.

A foreign key is checked after each statement, so such a row fails if the other row is in a later batch. It is set
aside, and written again after the last batch. The result is the same as if the whole file had been one statement.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.files.definitions.steps import only
from kvql.files.description import Description
from kvql.files.keys import Pairs
from kvql.files.pages import Reject
from kvql.values.json_text import is_object

Attempt = Callable[[Pairs], Error | None]
"""Writes some rows with one statement, or returns the error."""


class _Waiting(NamedTuple):
    row: Pairs
    error: Error


class ForwardReferences:
    """The rows of one import that are waiting for later rows."""

    def __init__(self, name: str, table: Description) -> None:
        texts = [text for text in table.constraints.values() if text.startswith("FOREIGN KEY")]
        foreign_keys = [only(f"CREATE TABLE t ({text.removesuffix(' NOT VALID')})").constraints[0] for text in texts]
        self._references = [
            ([column.text for column in key.columns], [column.text for column in key.parent_columns])
            for key in foreign_keys
            if key.parent.text.lower() == name.lower()
        ]
        """The referencing and the referenced columns of each foreign key to the table itself."""
        self._waiting: list[_Waiting] = []

    @property
    def are_possible(self) -> bool:
        return bool(self._references)

    def may_explain(self, error: Error) -> bool:
        return self.are_possible and error.sqlstate == errors.FOREIGN_KEY_VIOLATION

    def add(self, row: Pairs, error: Error) -> None:
        self._waiting.append(_Waiting(row, error))

    def settle(self, attempt: Attempt, reject: Reject) -> None:
        """Write the rows that are waiting, and reject those whose references are still missing."""
        waiting = self._waiting
        if not waiting or attempt(_joined(waiting)) is None:
            return
        count = 0
        while len(waiting) != count:
            count = len(waiting)
            # Most rows refer to later ones, so the first round goes backwards. The direction then alternates.
            waiting = [_Waiting(row, error) for row, _ in reversed(waiting) if (error := attempt(row)) is not None]
        waiting.sort(key=lambda one: one.row.before + one.row.rows[0])
        cyclic = self._in_cycles(waiting)
        are_written = bool(cyclic) and attempt(_joined([waiting[at] for at in sorted(cyclic)])) is None
        for at, (row, error) in enumerate(waiting):
            if not (are_written and at in cyclic):
                reject(row.origin(0), error)

    def _in_cycles(self, waiting: Sequence[_Waiting]) -> set[int]:
        """Return the indexes of the rows that only wait for each other, and so must be written together."""
        rows = [row.values[0].load() if is_object(row.values[0]) else {} for row, _ in waiting]

        def cells(at: int, side: int) -> list[tuple[object, ...]]:
            columns = [reference[side] for reference in self._references]
            return [(number, *[str(rows[at].get(name)) for name in names]) for number, names in enumerate(columns)]

        left = set(range(len(rows)))
        while True:
            offered = {key for at in left for key in cells(at, 1)}
            hopeless = {at for at in left if offered.isdisjoint(cells(at, 0))}
            if not hopeless:
                return left
            left -= hopeless


def _joined(waiting: Sequence[_Waiting]) -> Pairs:
    """Return the rows as one batch, whose origins are those of the last row."""
    rows = [one.row for one in waiting]
    keys = [key for row in rows for key in row.keys or ()]
    last = rows[-1]
    return last._replace(keys=keys or None, values=[row.values[0] for row in rows], rows=[last.rows[0]] * len(rows))
