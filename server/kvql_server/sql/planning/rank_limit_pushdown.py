"""Push a limit below ``rank() OVER (ORDER BY …)`` when a LIMIT or a condition needs only the first rows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions.trees import Node, Slot
from kvql_server.sql.operators.aggregation import Call
from kvql_server.sql.operators.base import Operator
from kvql_server.sql.operators.filter_limit_distinct import Compute, Filter, Pass
from kvql_server.sql.operators.index_top_n import Leading
from kvql_server.sql.operators.sorting import Sort
from kvql_server.sql.operators.sources import Named, Scan, Shared
from kvql_server.sql.operators.windows import FOLLOWING, Frame, Window
from kvql_server.sql.planning import top_n_optimization

_UPPER_BOUNDS: Final = frozenset({pb.OP_LE, pb.OP_LT, pb.OP_EQ, pb.OP_BETWEEN})
_NUMBERS: Final = ("row_number", "rank")
"""The functions whose result is at most n only in the first n rows, and in those that tie with the last of them."""
_OF_FRAMES: Final = frozenset({"count", "sum", "avg", "min", "max", "first_value"})


class _Numbering(NamedTuple):
    """A window on the rows of ``sort`` that never looks ahead, and whose rows become those of a plan one by one."""

    window: Window
    sort: Sort
    origins: dict[Slot, Slot]
    """For each slot that only repeats another one: this other slot."""
    shared: Sequence[Shared]
    """The queries of WITH through which the rows pass."""

    def origin(self, slot: Slot) -> Slot:
        while slot in self.origins:
            slot = self.origins[slot]
        return slot

    def is_number(self, slot: Slot | None) -> bool:
        numbers = [call.result for call, _ in self.window.calls if call.name in _NUMBERS]
        return slot is not None and self.origin(slot) in numbers

    def has_order_of(self, later: Sort) -> bool:
        """Return whether a later sort leaves the rows in the order of the window, except for ties."""
        first = later.keys[0]
        if self.is_number(first.slot):
            return not first.descending
        keys = [key._replace(slot=self.origin(key.slot)) for key in later.keys]
        own = list(self.sort.keys)
        if keys[: len(own)] == own:
            return True
        return not later.reverses_ties and keys == own[: len(keys)]

    def stop_after(self, count: int) -> None:
        first_rows = top_n_optimization.first_rows(self.sort, count)
        if not isinstance(first_rows, Leading):
            return
        first_rows.keeps_ties = True
        self.window.inputs = [first_rows]
        for one in self.shared:
            one.is_narrowed = True
            one.source.need(frozenset(one.slots))  # the new operator must learn which columns are wanted


def by_limit(last: Operator, count: int) -> bool:
    """Use the fact that only the first ``count`` rows of a plan are needed. Return whether the plan may rely on it."""
    found = _numbering(last.inputs[0] if isinstance(last, Sort) else last)
    if found is None or (isinstance(last, Sort) and not found.has_order_of(last)):
        return False
    found.stop_after(count)
    return True


def by_conditions(last: Operator, conditions: Sequence[Node]) -> None:
    """Use the fact that only those rows of a plan are needed which satisfy conditions."""
    context = last.context
    if not conditions or context.is_prepared or context.describes or (found := _numbering(last)) is None:
        return
    for one in conditions:
        if one.op not in _UPPER_BOUNDS or one.step.flags or one.contains:
            continue
        column, *_, bound = one.children
        if bound.slots or not found.is_number(column.plain):
            continue
        known = context.builder.translate(bound).known
        if known is not None and known.kind is int:
            found.stop_after(known.value)
            return


def _numbering(last: Operator) -> _Numbering | None:
    origins: dict[Slot, Slot] = {}
    shared: list[Shared] = []
    while not isinstance(last, Window):
        if isinstance(last, Named) and last.shared.is_private and last.shared.readers == 1:
            origins.update(zip(last.added, last.shared.slots, strict=True))
            shared.append(last.shared)
        elif isinstance(last, Filter) or not _is_repeatable(last):
            return None
        last = last.inputs[0]
    sort = last.inputs[0]
    if last.partition or not isinstance(sort, Sort) or not all(_looks_back(*both) for both in last.calls):
        return None
    if not last.is_ordered and any(call.name != "row_number" for call, _ in last.calls):
        return None  # the sort belongs to a subquery, and all rows tie in the window
    source = sort.inputs[0]
    while _is_repeatable(source):
        source = source.inputs[0]
    return _Numbering(last, sort, origins, shared) if isinstance(source, Scan) else None


def _looks_back(call: Call, frame: Frame) -> bool:
    """Return whether the result for a row depends only on the rows before it, and on those that tie with it."""
    if call.name in _OF_FRAMES:
        return frame.end.kind != FOLLOWING
    if call.name == "lag":
        return len(call.arguments) == 1  # an offset can be negative
    return call.name in (*_NUMBERS, "dense_rank")


def _is_repeatable(operator: Operator) -> bool:
    """Return whether an operator only filters or extends each row, without effects, random values or subqueries."""
    if isinstance(operator, Filter):
        return not any(node.contains for node in operator.condition.parts)
    if isinstance(operator, Compute):
        return not any(node.contains for node in operator.nodes)
    return isinstance(operator, Pass)
