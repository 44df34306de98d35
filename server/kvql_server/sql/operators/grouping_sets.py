"""Operators for ROLLUP, CUBE and GROUPING SETS. They stand before and after the usual operator for groups."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TypeAlias

from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.aggregation import Aggregate
from kvql_server.sql.operators.base import Batches, Operator
from kvql_server.sql.operators.batches import ONE_ROW
from kvql_server.sql.operators.sources import Given

Keys: TypeAlias = Mapping[Slot, Slot | int | None]
"""The keys for one set. Each has the values of another slot, or a constant."""


class Repeat(Operator):
    """Returns each row once for each set."""

    name = "grouping sets"

    def __init__(self, source: Operator, sets: Sequence[Keys]) -> None:
        reads = [one for keys in sets for one in keys.values() if isinstance(one, Slot)]
        super().__init__(source.context, [source], reads)
        self._sets, self.detail = sets, f"{len(sets):,}"
        self.size *= len(sets)

    async def run(self) -> Batches:
        async for batch in self.inputs[0].batches():
            for keys in self._sets:
                await self.work.turn()
                yield batch.beside(
                    {slot: batch[one] if isinstance(one, Slot) else batch.constant(one) for slot, one in keys.items()}
                )


class GrandTotals(Operator):
    """Gives each empty set its group if there are no rows. ``outer`` has the one outer row of a subquery."""

    def __init__(self, groups: Aggregate, sets: Sequence[Keys], outer: Given | None) -> None:
        super().__init__(groups.context, [groups])
        self._calls, self._outer = groups.calls, outer
        self._sets = [keys for keys in sets if not any(isinstance(one, Slot) for one in keys.values())]

    async def run(self) -> Batches:
        missing = self._sets
        async for batch in self.inputs[0].batches():
            missing = []
            yield batch
        for keys in missing:
            values = {call.result: call.start().result() for call in self._calls} | dict(keys)
            row = ONE_ROW if self._outer is None else self._outer.rows[0]
            yield row.beside({slot: [value] for slot, value in values.items()})
