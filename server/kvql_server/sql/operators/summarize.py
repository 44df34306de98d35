"""Compute the result of SUMMARIZE: summary statistics for each column of a query."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import Any, Final

from kvql.values import Type, type_of
from kvql_server.sql.expressions import own_order
from kvql_server.sql.expressions.library.operand_types import exactly
from kvql_server.sql.expressions.library.ordering import order_key
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Batches, Operator, columnar, peeked
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.operators.filter_limit_distinct import Seen

COLUMNS: Final = {
    "column_name": Type.TEXT, "column_type": Type.TEXT, "count": Type.INTEGER, "null_count": Type.INTEGER,
    "null_percentage": Type.DECIMAL, "distinct_count": Type.INTEGER, "min": None, "max": None,
}  # fmt: skip
_SORTED_BY_PYTHON: Final = ({str}, {int}, {Decimal}, {int, Decimal})


class _Figures:
    """The figures of one column. All but ``nulls`` follow from its different values."""

    def __init__(self, owner: Operator, slot: Slot, *, is_columnar: bool) -> None:
        self._slot, self._work = slot, owner.work
        self._numbered = columnar().grouping.Rows(owner, 1) if is_columnar else None
        self._seen = Seen([slot], owner.memory)
        self.nulls = self.different = 0
        self._types: set[Type] = set()
        self.ends: list[Any] = []

    async def add(self, batch: Batch) -> None:
        slot, work = self._slot, self._work
        if self._numbered is None:
            async for piece in batch.pieces([slot], work):
                self.nulls += piece[slot].count(None)
                self._add_new([piece[slot][at] for at in self._seen.new(piece)])
            return
        self.nulls += await columnar().grouping.count_nulls(batch[slot], work)
        _, firsts = await self._numbered.number(batch, [slot])
        async for piece in batch.take(firsts, [slot]).pieces([slot], work):
            self._add_new(piece[slot])

    def _add_new(self, given: Sequence[Any]) -> None:
        if values := [value for value in given if value is not None]:
            self.different += len(values)
            values += self.ends
            samples = dict(zip(map(type, values), values, strict=True))
            self._types.update(map(type_of, samples.values()))
            key: Any = None if set(samples) in _SORTED_BY_PYTHON else order_key
            if key is None and str in samples:
                key = own_order.sortable(self._slot.type)
            self.ends = [min(values, key=key), max(values, key=key)]

    @property
    def type(self) -> str:
        types = self._types - {Type.INTEGER} if Type.DECIMAL in self._types else self._types
        return " or ".join(sorted([one.name.lower() for one in types])) or "NULL"


class Summary(Operator):
    name = "summarize"

    def __init__(self, source: Operator, slots: Sequence[Slot], names: Sequence[str]) -> None:
        super().__init__(source.context, [source], slots)
        self._slots, self._names, self.size, self.detail = slots, names, len(slots), f"{len(slots):,} columns"
        self.added = [self.context.slot(exactly(one)) if one else self.context.slot() for one in COLUMNS.values()]

    def need(self, wanted: frozenset[Slot]) -> None:
        self.wanted = wanted
        self.inputs[0].need(self.reads)

    async def run(self) -> Batches:
        self.memory.free()
        is_columnar, stream = await peeked(self.inputs[0].batches())
        columns, count = [_Figures(self, slot, is_columnar=is_columnar) for slot in self._slots], 0
        async for batch in stream:
            count += batch.size
            for column in columns:
                await column.add(batch)
        rows = [
            (name, one.type, count, one.nulls, _percent(one.nulls, count), one.different, *(one.ends or [None, None]))
            for name, one in zip(self._names, columns, strict=True)
        ]
        columns.clear()
        self.memory.free()
        yield Batch.of(self.added, rows)


def _percent(part: int, whole: int) -> Decimal | None:
    return Decimal(f"{(20_000 * part + whole) // (2 * whole)}e-2") if whole else None
