"""Point out that ``ORDER BY x LIMIT n`` returned rows without an x, where the user probably wanted the smallest."""

from __future__ import annotations

from typing import Final

from kvql.result import Notice
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Batches, Operator

_NOTICE: Final = Notice(
    "NULL sorts first, so the result starts with rows that have no value to sort by",
    "to see the smallest values, add NULLS LAST after the first ORDER BY expression; NULLS FIRST keeps this order",
)


class LeadingNulls(Operator):
    """Passes sorted rows on, and gives a notice if they start with a NULL key."""

    name = ""
    keeps_order = True

    def __init__(self, source: Operator, key: Slot) -> None:
        super().__init__(source.context, [source], [key])
        self._key = key

    async def run(self) -> Batches:
        async for batch in self.inputs[0].batches():
            if batch.size and batch.part(0, 1)[self._key][0] is None:
                self.context.builder.skipped.doubts[_NOTICE] = _NOTICE
            yield batch
