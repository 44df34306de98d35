"""Find numeric strings and numbers that miss each other in a hash table (``library.surprises``).

Joins and set operations never compare such values directly, because their hashes differ. So they track which kinds of
values occur in each of their two inputs. If one has numbers and the other numeric strings, they compare the values.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

from kvql_server.request.running_request import PIECE_ROWS, Work
from kvql_server.sql.expressions.library.surprises import (
    BOTH,
    NUMBER,
    NUMERIC_STRING,
    OPPOSITE,
    Comparison,
    kinds_in,
    numbers_in,
)
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.vectors.base import Vector

_KEPT_MAX: Final = 100_000
"""The number of rows that the check keeps of an input that its operator doesn't keep in memory."""


class _Input:
    """The compared column of one input."""

    def __init__(self) -> None:
        self.kinds = 0
        self.rows = 0
        self.columns: list[Sequence[Any]] = []
        """The batches that aren't yet in ``_numbers``."""
        self.dropped_kinds = 0
        """The kinds in the batches that came after ``_KEPT_MAX`` rows."""
        self._numbers: dict[int, set[Any]] = {NUMBER: set(), NUMERIC_STRING: set()}

    async def numbers(self, kind: int, work: Work) -> set[Any]:
        """Return the values of one kind, as numbers."""
        while self.columns:
            async for values in _pieces(self.columns.pop(), work):
                for one, numbers in self._numbers.items():
                    numbers |= numbers_in(values, one)
        return self._numbers[kind]


async def _pieces(column: Sequence[Any], work: Work) -> AsyncIterator[list[Any]]:
    for start in range(0, len(column), PIECE_ROWS):
        await work.turn()
        yield list(column[start : start + PIECE_ROWS])


class MixedKeys:
    """The check of one compared column. ``slots`` has its slot in each input."""

    def __init__(self, context: Context, comparison: Comparison, slots: Sequence[Slot]) -> None:
        self._context = context
        self.comparison = comparison
        self.slots = slots
        self.has_match = False
        self._inputs = [_Input(), _Input()]

    def keep(self, side: int, batches: Sequence[Batch]) -> None:
        """Use the batches that the operator keeps in memory anyway. Call ``add`` for each of them first."""
        kept = _Input()
        kept.kinds = self._inputs[side].kinds
        kept.columns = [batch[self.slots[side]] for batch in batches] if kept.kinds else []
        self._inputs[side] = kept

    async def add(self, side: int, batch: Batch, *, is_last: bool = False) -> None:
        """Look at a batch of one input. With ``is_last``, the other input has been read already."""
        own = self._inputs[side]
        other = self._inputs[1 - side]
        wanted = OPPOSITE[other.kinds] if is_last else BOTH
        if not wanted or not batch.size:
            return
        column = batch[self.slots[side]]
        if batch.is_columnar and isinstance(column, Vector):
            from kvql_server.sql.vectors.notice_sample_rows import kinds_of

            found = await kinds_of(column, wanted, self._context.work)
        else:
            found = kinds_in(column, wanted)
        for kind in (NUMBER, NUMERIC_STRING):
            if kind & found & OPPOSITE[other.kinds] and await self._meets(column, kind, other):
                self.has_match = True
                self.comparison.report(self._context.builder.skipped)
        if found and not is_last:
            own.kinds |= found
            if own.rows < _KEPT_MAX:
                own.columns.append(column)
            else:
                own.dropped_kinds |= found
            own.rows += batch.size

    def needs_second_pass(self, side: int) -> bool:
        """Return whether the rows of an input that weren't kept could match a value of the other input."""
        other = self._inputs[1 - side]
        return not self.has_match and bool(self._inputs[side].dropped_kinds & OPPOSITE[other.kinds])

    async def _meets(self, column: Sequence[Any], kind: int, other: _Input) -> bool:
        """Return whether the other input has one of a column's values of this kind, as the opposite kind."""
        work = self._context.work
        opposites = await other.numbers(OPPOSITE[kind], work)
        async for values in _pieces(column, work):
            if not opposites.isdisjoint(numbers_in(values, kind)):
                return True
        return False
