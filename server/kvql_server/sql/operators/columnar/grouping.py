"""Find equal rows: for GROUP BY, DISTINCT, INTERSECT, EXCEPT, and LIMIT in a subquery."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import numpy as np

from kvql_server.engines.column_cache.growing import Array, Growing
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.aggregation import Aggregate
from kvql_server.sql.operators.base import Batches, Operator
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.operators.columnar.aggregates import totals_of
from kvql_server.sql.operators.columnar.batches import Gathering, in_chunks
from kvql_server.sql.operators.columnar.joining import integers
from kvql_server.sql.operators.columnar.totals import Grouped
from kvql_server.sql.vectors import documents
from kvql_server.sql.vectors.kinds import NUMBER, Typed
from kvql_server.sql.vectors.numbering import Keys
from kvql_server.sql.vectors.ordering import Key, order_of

_KEY_BYTES: Final = 40
"""The estimated memory of each column of a different row, and of each aggregate of a group."""


class Rows:
    """Numbers the different rows that an operator has seen."""

    def __init__(self, owner: Operator, width: int) -> None:
        self._owner, self.keys = owner, Keys(width, owner.work)

    async def number(self, batch: Batch, slots: Sequence[Slot], *, adds: bool = True) -> tuple[Array, Array]:
        await self._owner.work.turn()
        numbers, firsts = await self.keys.number([batch[slot] for slot in slots], batch.size, adds=adds)
        if len(firsts):
            texts = max(self.keys.grown(), batch.take(firsts, slots).weight(slots))
            self._owner.memory.take(len(firsts) * _KEY_BYTES * len(slots) + texts)
        return numbers, firsts


async def count_nulls(column: Sequence[Any], work: Work) -> int:
    found = await documents.nulls(await documents.opened(column, work), work)
    return 0 if found is None else int(np.count_nonzero(found))


async def aggregated(owner: Aggregate, stream: Batches) -> Batches:
    work, memory, calls = owner.work, owner.memory, owner.calls
    rows, carried = Rows(owner, len(owner.keys)), Gathering(owner.carried, memory, work)
    states = [totals_of(call, memory, work, owner.slow) for call in calls]

    async def groups_of(batch: Batch) -> Grouped:
        if not owner.keys and carried.size:
            return Grouped(np.broadcast_to(np.intp(0), batch.size), 1)
        groups, firsts = await rows.number(batch, owner.keys)
        if len(firsts):
            memory.take(len(firsts) * _KEY_BYTES * len(calls))
            carried.add(batch.take(firsts, owner.carried))
        return Grouped(groups, carried.size)

    for batch in owner.first_rows():
        await groups_of(batch)
    async for batch in stream:
        grouped = await groups_of(batch)
        for state in states:
            await work.turn()
            await state.add_passing(grouped, batch)
    out = await carried.as_batch()
    if out.size:
        out = out.beside({call.result: await state.result(out.size) for call, state in zip(calls, states, strict=True)})
    async for batch in in_chunks(out, work):
        yield batch


async def distinct(owner: Operator, stream: Batches, slots: Sequence[Slot]) -> Batches:
    rows = Rows(owner, len(slots))
    async for batch in stream:
        _, firsts = await rows.number(batch, slots)
        if len(firsts):
            yield batch.take(firsts, owner.wanted)


async def limited(owner: Operator, stream: Batches, each: Slot, start: int, end: float) -> Batches:
    """Yield the rows from ``start`` up to ``end`` among those that have the same number in ``each``."""
    seen = Growing(np.int64)
    async for batch in stream:
        groups = await integers(batch[each], owner.work)
        order = await order_of([Key(Typed(NUMBER, groups))], batch.size, owner.work)
        ordered, counts = groups.take(order), seen.pad(max(seen.size, int(groups.max(initial=0)) + 1))
        places = np.empty(batch.size, np.int64)
        places[order] = np.arange(batch.size) - ordered.searchsorted(ordered) + counts.take(ordered)
        np.add.at(counts, groups, 1)
        if len(rows := np.flatnonzero((places >= start) & (places < end))):
            yield batch.take(rows, owner.wanted)


async def subtracted(
    owner: Operator, first: Batches, second: Batches, slots: Sequence[Slot], *, keeps_matches: bool
) -> Batches:
    """Yield the rows of the first side that the second one has, or has not."""
    rows = Rows(owner, len(slots))
    async for batch in second:
        await rows.number(batch, slots)
    async for batch in first:
        numbers, _ = await rows.number(batch, slots, adds=False)
        if len(kept := np.flatnonzero((numbers >= 0) == keeps_matches)):
            yield batch.take(kept, owner.wanted)
