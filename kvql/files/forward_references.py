"""Import rows that refer to later rows of the same table, such as employees who are listed before their managers.

A foreign key is checked after each statement, so such a row fails if the other row is in a later batch. It is set
aside, and written again after the last batch. The result is the same as if the whole file had been one statement.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Generic, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.files.definitions.steps import only
from kvql.files.description import Description
from kvql.files.pages import Origin, Reject
from kvql.values.json_text import is_object

Row = TypeVar("Row")
Attempt = Callable[[Sequence[Row]], Error | None]
"""Writes some rows with one statement, or returns the error."""


@dataclass(frozen=True, slots=True)
class _Waiting(Generic[Row]):
    row: Row
    origin: Origin
    value: Any
    error: Error


class ForwardReferences(Generic[Row]):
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
        self._waiting: list[_Waiting[Row]] = []

    @property
    def are_possible(self) -> bool:
        return bool(self._references)

    def may_explain(self, error: Error) -> bool:
        return self.are_possible and error.sqlstate == errors.FOREIGN_KEY_VIOLATION

    def add(self, row: Row, origin: Origin, value: Any, error: Error) -> None:
        self._waiting.append(_Waiting(row, origin, value, error))

    def settle(self, attempt: Attempt[Row], reject: Reject) -> None:
        """Write the rows that are waiting, and reject those whose references are still missing."""
        waiting = self._waiting
        if not waiting or attempt([one.row for one in waiting]) is None:
            return
        count = 0
        is_reversed = False
        while len(waiting) != count:
            count = len(waiting)
            # Most rows refer to later ones, so the first round goes backwards. The direction then alternates.
            waiting = [replace(one, error=error) for one in reversed(waiting) if (error := attempt([one.row]))]
            is_reversed = not is_reversed
        waiting = waiting[::-1] if is_reversed else waiting
        cyclic = self._in_cycles(waiting)
        are_written = bool(cyclic) and attempt([waiting[at].row for at in sorted(cyclic)]) is None
        for at, one in enumerate(waiting):
            if not (are_written and at in cyclic):
                reject(one.origin, one.error)

    def _in_cycles(self, waiting: Sequence[_Waiting[Row]]) -> set[int]:
        """Return the indexes of the rows that only wait for each other, and so must be written together."""
        rows = [one.value.load() if is_object(one.value) else {} for one in waiting]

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
