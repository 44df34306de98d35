"""Choose the index for a scan at run time, because its condition depends on the results of subqueries."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions.index_predicates import Written
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Operator, is_of_rows
from kvql_server.sql.scans import index_choice

if TYPE_CHECKING:
    from kvql_server.sql.operators.sources import Scan


class Awaited:
    """Comparisons that all pairs of a result satisfy. Their constants are the ``slots`` in the only row of ``last``."""

    def __init__(self, last: Operator, slots: Sequence[Slot], comparisons: Sequence[Written]) -> None:
        self._last = last
        self._slots = slots
        self._comparisons = comparisons
        last.need(frozenset(slots))

    async def choose(self, scan: Scan) -> None:
        """Let a scan that reads all pairs, or an index in order, read only the part that the comparisons allow."""
        values = await self._values()
        if values is None:
            return
        if any(_is_never_true(one, values) for one in self._comparisons):
            scan.found = []
            return
        own, start = scan.where, len(scan.where.constants)
        moved = [_moved(one, start) for one in self._comparisons]
        where = own._replace(constants=[*own.constants, *values], implied=[*own.implied, *moved])
        record = scan.table.record
        namespace = scan.table.namespace
        transaction = scan.context.transaction
        if scan.lookup is not None and scan.ordered_by is not None:
            lookup = index_choice.for_order(record, where, scan.lookup, scan.ordered_by)
            is_better = lookup is not None and lookup.declared == scan.lookup.declared
        else:
            lookup = index_choice.for_condition(record, where, partial(index_choice.expected, transaction, namespace))
            most = index_choice.worth_finding(transaction, scan.table.size)
            is_better = lookup is not None and index_choice.finds_few(transaction, namespace, lookup, most)
        if is_better:
            if len(values) == 1:  # otherwise, it isn't known which of them the index looks for
                scan.sought = values
            scan.read_by(lookup, None)

    async def _values(self) -> Sequence[Any] | None:
        try:
            [row] = [row async for batch in self._last.batches() for row in batch.rows(self._slots)]
        except Error as e:
            if is_of_rows(e):  # the filter reports it, if a row needs the value
                return None
            raise
        return row


def _moved(comparison: Written, start: int) -> Written:
    then = comparison.then and _moved(comparison.then, start)
    return comparison._replace(places=[start + at for at in comparison.places], then=then)


def _is_never_true(comparison: Written, values: Sequence[Any]) -> bool:
    nulls = [values[at] is None for at in comparison.places]
    return any(nulls) if comparison.operator == pb.OP_BETWEEN else all(nulls)
