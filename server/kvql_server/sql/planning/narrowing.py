"""Let a condition, a join or ORDER BY outside a view, a subquery or groups choose the keys or the index inside.

The condition itself stays outside. So it is never computed for a row that the inner query leaves out, and neither an
error nor a notice of it can show such a row. EXISTS works the other way: its conditions choose the pairs outside.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.library.operand_types import OperandType
from kvql_server.sql.expressions.trees import VOLATILE, Node, Nodes, Slot, rebuilt
from kvql_server.sql.operators.aggregation import Aggregate
from kvql_server.sql.operators.base import Context, Operator
from kvql_server.sql.operators.joins import HashJoin, Join
from kvql_server.sql.operators.rows import Compute, Distinct, Filter, Limit, Pass
from kvql_server.sql.operators.sorting import Sort
from kvql_server.sql.operators.sources import Given, Listed, Named, Scan, Shared
from kvql_server.sql.operators.subqueries import Apply, Subquery
from kvql_server.sql.planning import access
from kvql_server.sql.planning.flow import Flow

_CHOSEN_MAX: Final = 16


class Start(NamedTuple):
    """The first scan of a plan. If it leaves out the pairs with some value, only the rows with this value are lost."""

    scan: Scan
    origins: Mapping[Slot, Node]
    shared: Sequence[Shared]
    """The queries of WITH through which its rows pass."""

    def inner(self, root: Node) -> Node:
        """Return an expression on the result of the plan as one on the pairs, as far as this is possible."""
        nodes = self.scan.context.nodes
        return rebuilt(root, bool, lambda node: _origin(nodes, self.origins, node)) if self.origins else root

    def own(self, conditions: Sequence[Node]) -> list[Node]:
        """Return those conditions on the result that depend on the pairs alone."""
        inner = [self.inner(one) for one in conditions if not one.contains]
        return [one for one in inner if one.slots and one.slots <= {self.scan.keys, self.scan.entries}]

    def claim(self) -> Scan:
        """Return the scan, in order to narrow it."""
        for one in self.shared:
            one.is_narrowed = True
        return self.scan


def start_of(last: Operator) -> Start | None:
    """Return the first scan of a plan, if it can still be narrowed."""
    start = _traced(last)
    return start if start and start.scan.path.keys is None and start.scan.chosen is None else None


def _traced(last: Operator) -> Start | None:
    nodes, origins, shared, is_grouped = last.context.nodes, dict[Slot, Node](), list[Shared](), False
    while not isinstance(last, Scan):
        if isinstance(last, Compute) and not any(node.contains & VOLATILE for node in last.nodes):
            origins.update(zip(last.added, last.nodes, strict=True))
        elif isinstance(last, Named) and last.shared.is_private and last.shared.readers == 1:
            origins.update(zip(last.added, map(nodes.of_slot, last.shared.slots), strict=True))
            shared.append(last.shared)
        elif isinstance(last, Aggregate) and not last.is_whole:
            is_grouped = True
        elif not _treats_rows_alone(last):
            return None
        last = last.inputs[0]
    # 1 and 1.0 are one group, but an index on an expression can tell them apart
    if is_grouped and (last.pushed is not None or access.has_formulas(last)):
        return None
    return Start(last, origins, shared)


def choose_listed(source: Listed, conditions: Sequence[Node]) -> None:
    """Let each ``column = constant`` and ``column IN (…)`` choose the rows of a table of the catalog."""
    for one in conditions:
        if one.op not in (pb.OP_EQ, pb.OP_IN) or one.step.flags or one.contains or len(one.children) > _CHOSEN_MAX:
            continue
        column, *others = one.children
        slot = column.plain
        if slot is None or slot not in source.added or any(other.slots for other in others):
            continue
        if (kind := _plain_kind(slot.type)) is not None:
            values = [_value(source.context, other, kind) for other in others]
            if all(value.kind is kind for value in values):
                source.choose(slot, values)


def _value(context: Context, node: Node, kind: object) -> Known[Any]:
    """Return the value of a constant of this kind, or of a cast such as ``'t'::regclass``. Otherwise return NULL."""
    null = Known("", None)
    item = context.builder.translate(node)
    if _plain_kind(item.type) is not kind:
        return null
    is_cast = node.op == pb.OP_CAST and node.children[0].op == pb.OP_CONSTANT
    if item.is_constant or not is_cast or context.describes or context.is_prepared:
        return item.known or null
    try:
        return context.builder.constants.computed(item.code, context.builder.compiled(item.code)(None, None))
    except Error:  # the filter reports it
        return null


def join_listed(join: HashJoin, source: Listed) -> None:
    """Let the first input of a join choose the rows of a table of the catalog."""
    on = [one for one in join.on if one.right in source.added and _plain_kind(one.right.type) is not None]
    on = [one for one in on if _plain_kind(one.left.type) is _plain_kind(one.right.type)]
    if on:
        join.listed = source, on


def _plain_kind(type: OperandType) -> object:
    """Return ``int`` or ``str`` if Python compares the values as SQL does, or else None."""
    if type.sql is None:
        return None
    if type.sql.stored is Type.INTEGER:
        return int
    return str if type.sql.name in ("text", "varchar", "name", "char") else None


def narrow(last: Operator, conditions: Sequence[Node]) -> None:
    """Let the first scan of a plan leave out pairs, if their rows cannot satisfy conditions on its result."""
    if conditions and (start := start_of(last)) is not None and (own := start.own(conditions)):
        access.choose_unchecked(start.claim(), own)
        access.choose_branches(start.scan, own)


def before_effects(last: Operator, conditions: Sequence[Node]) -> list[Node]:
    """Check conditions on the result of a query before its SELECT list has effects, as PostgreSQL does. Return those
    that need a value from there."""
    first = None
    later: set[Slot] = set()
    added: set[Slot] = set()
    while isinstance(last, Compute | Pass | Apply):
        if isinstance(last, Compute):
            added.update(last.added)
        elif isinstance(last, Apply):
            added.add(last.added)
        if last.pace is not None:
            first, later = last, {*added}
        last = last.inputs[0]
    early = [one for one in conditions if not one.contains and later.isdisjoint(one.slots)]
    if first is None or not early:
        return [*conditions]
    flow = Flow(first.inputs[0])
    flow.filter(early)
    narrow(first.inputs[0], early)
    first.inputs = [flow.last]
    return [one for one in conditions if one not in early]


def by_exists(scan: Scan, conditions: Sequence[Node]) -> None:
    """Let a scan read only the partners of the few rows that keys or an index find inside an EXISTS."""
    for exists in [one for one in conditions if one.op == pb.OP_EXISTS and not one.step.flags]:
        for column, source, own in _correlations(exists):
            index, is_free = access.index_for(scan, column), scan.is_whole and scan.pushed is None
            if not (is_free and scan.table.is_current and (index or column.plain is scan.keys)):
                continue
            access.choose_unchecked(few := source.another(), source.conditions)
            access.choose_branches(few, source.conditions)
            rows = min(few.size, access.narrowed(few, source.conditions)[0])
            if (few.searches or few.path.keys is not None) and rows * access.CHOSEN_COST <= scan.table.size:
                values = (flow := Flow(few)).slots([own])
                scan.chosen = Subquery(flow.last, values, pb.OP_ROWS, exists.at, Given(scan.context, []), None)
                scan.chosen_by = index


def _correlations(exists: Node) -> Iterator[tuple[Node, Scan, Node]]:
    """Yield each outer value that must equal a column for EXISTS to be TRUE, with this column's scan and the column."""
    subquery: Subquery = exists.value
    outer, last = dict(zip(subquery.outer.added, exists.children, strict=True)), subquery.last
    while isinstance(last, Compute | Limit | Distinct) or _treats_rows_alone(last):
        if isinstance(last, HashJoin) and not last.is_outer and (start := _traced(last.inputs[1])) is not None:
            for left, right, reads_times in last.on:
                own = start.inner(last.context.nodes.of_slot(right))
                if left in outer and not reads_times and start.scan.field_of(own) and start.scan.table.is_current:
                    yield outer[left], start.scan, own
        last = last.inputs[0]


def _treats_rows_alone(operator: Operator) -> bool:
    """Return whether the results for each row of the first input do not depend on its other rows."""
    if isinstance(operator, Sort):
        return operator.count is None
    return isinstance(operator, Filter | Pass | Apply | Join) and operator.keeps_order


def _origin(nodes: Nodes, origins: Mapping[Slot, Node], node: Node) -> Node:
    """Return the column of a pair that a name stands for, as far as the inner queries only pass it on."""
    while (outer := node.reference) is not None and not outer.found.clock and outer.slot in origins:
        source = origins[outer.slot]
        inner, field = source.reference, source.field
        if inner is None or (
            inner.columns is not None and (field is None or field.type.stored != outer.slot.type.stored)
        ):
            break
        deeper = inner.found._replace(path=inner.found.path + outer.found.path, declared=None, seen=None)
        node = nodes.named(inner._replace(found=deeper)) if outer.found.path else source
    return node
