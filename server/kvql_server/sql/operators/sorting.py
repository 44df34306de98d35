"""Sort the rows of a query."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions.library.ordering import AFTER_ALL, Descending, order_key
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Batches, Operator, chained, columnar
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.scans.indexed import Rows, TooFar
from kvql_server.sql.scans.sorted_rows import ordered

if TYPE_CHECKING:
    from kvql_server.sql.operators.mixed_values import MixedValues


class SortKey(NamedTuple):
    slot: Slot
    descending: bool = False
    nulls_first: bool | None = None
    """None if NULL is smaller than all other values."""

    @property
    def has_largest_null(self) -> bool:
        """Whether NULL is sorted as the largest value. An index has it as the smallest."""
        return self.nulls_first is self.descending


def sort_keys(batch: Batch, keys: Sequence[SortKey], reverse: bool, *last: Iterable[Any]) -> list[tuple[Any, ...]]:
    """Return for each row a tuple by which Python sorts it, if it sorts in ``reverse``. ``last`` are further columns
    for the tuples."""
    columns: list[Iterable[Any]] = []
    for slot, descending, nulls_first in keys:
        column: Iterable[Any] = map(order_key, batch[slot])
        if nulls_first is descending:
            column = [AFTER_ALL if value is None else order_key(value) for value in batch[slot]]
        columns.append(column if descending is reverse else map(Descending, column))
    return list(zip(*columns, *last, strict=True)) if columns or last else [()] * batch.size


class Sort(Operator):
    """Sorts rows, and keeps only the first ``count`` if this is set. Equal rows keep their order. With
    ``reverses_ties``, they get the direction of the first key instead."""

    name = "sort"

    def __init__(
        self, source: Operator, keys: Sequence[SortKey], count: int | None = None, *, reverses_ties: bool = False
    ) -> None:
        super().__init__(source.context, [source], [key.slot for key in keys])
        self.keys, self.count, self.reverses_ties = keys, count, reverses_ties
        self.paces = frozenset()
        self.command: pb.SelectCommand | None = None
        """The query whose LIMIT and OFFSET give ``count``."""
        self.received = Rows(count or 0)
        """Counts the rows of the input, for a scan that reads an index in order until there are enough."""
        self.has_walk = False
        """Whether there is such a scan."""
        self.is_exact_walk = False
        """Whether each pair of that scan gives one row, in the final order."""
        self.unsettled: Sequence[Slot] = ()
        """The later keys that have NULL last. The index delivers a row with NULL in one of them too early, so that row
        doesn't count as received."""
        self.checks: Sequence[MixedValues] = ()
        """The keys whose order may be wrong because of the way in which their values are spelt."""
        self.leave_index: Callable[[], None] = lambda: None
        """Lets this scan read the pairs as it would without ORDER BY."""

    def set_count(self, count: int) -> None:
        """Change the ``count`` of a sort that has one."""
        self.count = self.received.wanted = count

    async def run(self) -> Batches:
        skipped = dict(self.context.builder.skipped.types)
        with suppress(TooFar):
            async for batch in self._sorted(self.inputs[0].batches()):
                yield batch
            return
        self.leave_index()
        self.received.passed = 0
        self.unsettled = ()
        async for batch in self._sorted(self.again(self.inputs[0], skipped)):
            yield batch

    async def _sorted(self, source: Batches) -> Batches:
        self.memory.free()
        self.received.count, slots = 0, self.wanted | self.reads
        rest = self._counted(source)
        enough = math.inf if self.count is None else 4 * self.count + 1  # the sort keeps about so many rows
        fits, batches = await self.buffered(rest, slots, [key.slot for key in self.keys], enough)
        is_columnar, stream = bool(batches) and batches[0].is_columnar, chained(batches, rest)
        if not fits:
            stream = self._spilled(stream)
        else:
            stream = columnar().sorting.ordered(self, stream) if is_columnar else self._by_rows(stream)
        async for batch in stream:
            yield batch
        self.memory.free()

    async def _counted(self, source: Batches) -> Batches:
        if self.checks:
            from kvql_server.sql.operators.mixed_values import checked

            source = checked(source, self.checks, self.context)
        async for batch in source:
            if self.unsettled:
                self.received.count += sum([None not in row for row in batch.rows(self.unsettled)])
            else:
                self.received.count += batch.size
            yield batch

    async def _spilled(self, stream: Batches) -> Batches:
        left, reverses_ties = self.count, self.reverses_ties and self.keys[0].descending
        with self.spill() as spill:
            rows = spill.narrowed(stream, self.wanted | self.reads)
            async for batch in spill.sorted(rows, self.keys, reverses_ties=reverses_ties):
                if left is not None and left <= batch.size:
                    if left:
                        yield batch.part(0, left)
                    return
                left = None if left is None else left - batch.size
                yield batch

    async def _by_rows(self, stream: Batches) -> Batches:
        reverse, slots = self.keys[0].descending, list[Slot]()
        sign = 1 if self.reverses_ties or not reverse else -1

        async def rows() -> AsyncIterator[list[Any]]:
            seen = 0
            async for whole in stream:
                slots[:] = slots or [slot for slot in whole.columns if slot in self.wanted]
                async for batch in whole.pieces(self.reads, self.work):
                    numbers = range(sign * seen, sign * (seen + batch.size), sign)
                    yield list(zip(sort_keys(batch, self.keys, reverse, numbers), batch.rows(slots), strict=True))
                    seen += batch.size

        async for some in ordered(rows(), reverse, self.memory, self.work, self.count):
            if some:
                yield Batch.of(slots, some)
