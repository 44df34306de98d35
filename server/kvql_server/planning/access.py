"""Choose how a namespace is read: by keys, by a range of keys, by an index, or whole."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from kvql import names
from kvql.v1 import kvql_pb2 as pb
from kvql_server.expressions import Scope
from kvql_server.expressions.items import EVERY
from kvql_server.expressions.trees import SUBQUERY, Node, Reference, flat, translated
from kvql_server.operators.sources import Scan
from kvql_server.operators.subqueries import Subquery
from kvql_server.planning.flow import Flow
from kvql_server.query import index_choice, pushdown


def read(scan: Scan, conditions: Sequence[Node], *, asks_engine: bool) -> Flow:
    """Return a plan for the pairs that satisfy conditions on their namespace alone. ``asks_engine`` must be false in a
    thread."""
    context, table, flow = scan.context, scan.table, Flow(scan)
    plain = [one for one in conditions if not one.contains & SUBQUERY]
    on_keys = [one for one in plain if one.slots == {scan.keys}]
    if on_keys:
        scan.path = translated(context.builder, context.nodes.joined(pb.OP_AND, on_keys), scan.keys).path.peek()
        scan.size = len(scan.path.keys) if scan.path.keys is not None else scan.size / 4
        if scan.path.exact:
            conditions = [one for one in conditions if one not in on_keys]
    subquery = next(filter(None, [_keys_from(one, scan) for one in conditions]), None)
    if subquery is not None:
        scan.chosen, scan.size = partial(_values, subquery), min(scan.size, subquery.last.size)
    elif plain and table.is_current and (table.record.indexes or table.can_push):
        where, scope = flat(context.nodes.joined(pb.OP_AND, plain), _in_full), Scope("", table.record.fields)
        scan.lookup = index_choice.for_condition(
            context.transaction, table.namespace, where, scope, scan.path, table.record, measured=asks_engine
        )
        left = [one for one in conditions if one in plain]
        if left and scan.lookup is None and scan.path.keys is None and table.can_push:
            scan.pushed = pushdown.of_condition(flat(context.nodes.joined(pb.OP_AND, left), _in_full), scope)
    flow.filter(conditions)
    if scan.pushed is not None and scan.pushed.is_whole and flow.last.inputs == [scan]:
        scan.decides = flow.last
    return flow


def _in_full(reference: Reference) -> Sequence[str]:
    """Return the name of a column without that of its source."""
    found = reference.found
    if found.clock:
        return [found.clock]
    return (
        [names.part(found.declared.name)]
        if found.declared
        else [*found.column.split("."), *map(names.part, found.path)]
    )


def _keys_from(condition: Node, scan: Scan) -> Subquery | None:
    """Return the subquery of ``key = (SELECT …)`` or ``key IN (SELECT …)``, unless it reads outer values."""
    step = condition.step
    if step.op != pb.OP_EQ and not (step.op == pb.OP_ANY and step.argument == pb.OP_EQ and not step.flags & EVERY):
        return None
    if len(condition.children) != 2:
        return None
    for key, other in (condition.children, condition.children[::-1]):
        if key.plain is scan.keys and other.op in (pb.OP_SUBQUERY, pb.OP_ROWS) and not other.children:
            subquery: Subquery = other.value
            return None if subquery.depends else subquery
    return None


async def _values(subquery: Subquery) -> Sequence[Any] | None:
    """Return the values of a subquery, or None if they are not all texts. Then the user needs an error or a notice."""
    result = await subquery.only()
    values = result.values if subquery.use == pb.OP_ROWS else [result]
    kinds = set(map(type, result.extremes if subquery.use == pb.OP_ROWS else values))
    return values if kinds <= {str, type(None)} else None
