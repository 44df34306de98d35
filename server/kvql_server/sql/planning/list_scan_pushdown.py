"""Push conditions on positions, and ORDER BY with LIMIT, down into a scan of MEMBERS OF, so that it reads only some
items of each list.

The plan keeps its filter and its sort. So these choices change no answer, and other kinds of collections ignore them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kvql.language.names import MEMBER
from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions.index_predicates import MIRRORED
from kvql_server.sql.expressions.trees import Node
from kvql_server.sql.operators.filter_limit_distinct import Compute, Filter, Pass
from kvql_server.sql.operators.member_tables import Items, MemberTable
from kvql_server.sql.operators.sorting import Sort
from kvql_server.sql.operators.sources import Scan
from kvql_server.sql.operators.subqueries import Subquery


def by_positions(scan: Scan, conditions: Sequence[Node], subqueries: Sequence[tuple[Node, Subquery]]) -> None:
    """Use the conditions that compare ``member`` with constants, or with the values of a subquery."""
    for column, subquery in subqueries:
        if _is_member(scan, column) and not subquery.is_volatile:
            _items_of(scan).chosen = subquery
    for condition in conditions:
        op: int = condition.op
        operands = list(condition.children)
        if op in MIRRORED and _is_member(scan, operands[-1]):
            op = MIRRORED[op]
            operands.reverse()
        if condition.step.flags or op not in (*MIRRORED, pb.OP_IN, pb.OP_BETWEEN) or not _is_member(scan, operands[0]):
            continue
        values = [_constant(scan, one) for one in operands[1:]]
        if op in (pb.OP_EQ, pb.OP_IN):
            _items_of(scan).only(values)
        if op in (pb.OP_GT, pb.OP_GE, pb.OP_BETWEEN):
            _items_of(scan).at_least(values[0])
        if op in (pb.OP_LT, pb.OP_LE, pb.OP_BETWEEN):
            _items_of(scan).at_most(values[-1])


def by_order(scan: Scan, sort: Sort, nodes: Sequence[Node]) -> None:
    """Use ``ORDER BY member LIMIT n``. ``nodes`` are the keys of the sort."""
    between = sort.inputs[0].stream()[1:]
    if not sort.count or sort.has_effects or not all(isinstance(one, Filter | Compute | Pass) for one in between):
        return
    at = 1 if nodes[0].plain is scan.keys else 0  # all items of a list have one key
    if at < len(nodes) and _is_member(scan, nodes[at]):
        items = _items_of(scan)
        items.received = sort.received
        items.order = "reverse" if sort.keys[at].descending else "key"


def _items_of(scan: Scan) -> Items:
    assert isinstance(scan.table, MemberTable)
    if scan.list_items is None:
        scan.list_items = Items(scan.table)
    return scan.list_items


def _is_member(scan: Scan, node: Node) -> bool:
    reference = node.reference
    return reference is not None and reference.slot is scan.entries and reference.found.column == MEMBER


def _constant(scan: Scan, node: Node) -> Any:
    known = None if node.slots or node.contains else scan.context.builder.translate(node).known
    return None if known is None else known.value
