"""Notice numeric strings and numbers that miss each other in a hash table (``library.surprises``).

Joins and set operations never compare such values directly, because their hashes differ. So they track which kinds of
values occur in each of their inputs.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvql_server.sql.expressions.library.surprises import BOTH, OPPOSITE, Comparison, conflict, kinds_in
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.vectors.base import Vector


class MixedKeys:
    """The check of one compared column. ``slots`` has its slot in each input."""

    def __init__(self, context: Context, comparison: Comparison, slots: Sequence[Slot]) -> None:
        self._context = context
        self.comparison = comparison
        self.slots = slots
        self._kinds = [0] * len(slots)

    async def add(self, side: int, batch: Batch, *, is_last: bool = False) -> None:
        """Look at a batch of one input. With ``is_last``, the other of two inputs has been read already."""
        wanted = OPPOSITE[self._kinds[1 - side]] if is_last else BOTH
        wanted &= ~self._kinds[side]
        if not wanted or not batch.size:
            return
        column = batch[self.slots[side]]
        if batch.is_columnar and isinstance(column, Vector):
            from kvql_server.sql.vectors.notice_sample_rows import kinds_of

            found = await kinds_of(column, wanted, self._context.work)
        else:
            found = kinds_in(column, wanted)
        self._kinds[side] |= found
        if found and conflict(self._kinds):
            self.comparison.report(self._context.builder.skipped)
