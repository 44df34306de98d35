"""Report the matches that a hash join misses because its two sides format their dates differently."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from kvql_server.sql.expressions.library.date_string_comparisons import Dates, is_other_date, starts_as_date
from kvql_server.sql.expressions.library.type_mismatch_detection import Computed
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.batches import Batch

_SAMPLE: Final = 32
"""All rows are checked only if about so many of a batch show such dates, or if a miss would make a write fail."""


def _sample(batch: Batch, slot: Slot) -> list[Any]:
    rows = list(range(0, batch.size, 1 + batch.size // _SAMPLE))
    return list(batch.take(rows, [slot])[slot])


class JoinedDates:
    """The check of one equality, whose ``left`` slot belongs to the first input of the join."""

    def __init__(self, context: Context, check: Computed, left: Slot, right: Slot) -> None:
        self._context = context
        self._check = check
        self.left = left
        self.right = right
        self._dates = Dates()

    def needs_all_partners(self, batch: Batch) -> bool:
        """Return whether an index must not choose the partners of a few rows, because it would hide a miss."""
        return self._check.refuses_misses and any(map(starts_as_date, batch[self.left]))

    async def fill(self, first: Batch, partners: Sequence[Batch]) -> None:
        """Remember the dates of the second input. ``first`` has rows of the first input."""
        self._dates = Dates()
        if self._check.refuses_misses or self._seem_to_differ(first, partners):
            for batch in partners:
                async for piece in batch.pieces([self.right], self._context.work):
                    self._dates.add(piece[self.right])

    def _seem_to_differ(self, first: Batch, partners: Sequence[Batch]) -> bool:
        samples = [_sample(batch, self.right) for batch in partners[:1]]
        dates = [value for sample in samples for value in sample if starts_as_date(value)]
        return bool(dates) and any(map(is_other_date, [*dates, *_sample(first, self.left)]))

    async def check(self, batch: Batch) -> None:
        """Report the rows of the first input that have a partner only as times."""
        if not self._dates:
            return
        skipped = self._context.builder.skipped
        async for piece in batch.pieces([self.left], self._context.work):
            for value in dict.fromkeys(filter(starts_as_date, piece[self.left])):
                self._check.look_up(False, skipped, value, self._dates)
