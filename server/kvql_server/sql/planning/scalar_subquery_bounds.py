"""Find comparisons of a column with a scalar subquery, such as ``id >= (SELECT id …)``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions import binder
from kvql_server.sql.expressions.index_predicates import MIRRORED, Condition
from kvql_server.sql.expressions.indexable_columns import compare_as_stored
from kvql_server.sql.expressions.trees import SUBQUERY, Node, Slot, terms_of, walk
from kvql_server.sql.expressions.typed_tree import Bindings
from kvql_server.sql.operators.deferred_index_scan import Awaited
from kvql_server.sql.operators.sources import OneRow, Scan
from kvql_server.sql.planning.plan_builder import Flow

_DEPTH_MAX: Final = 6
_TERMS_MAX: Final = 16


def of_conditions(scan: Scan, conditions: Sequence[Node]) -> Awaited | None:
    """Return the comparisons with subqueries by which an index could narrow a scan."""
    reader = _Operands(scan)
    terms = [reader.skeleton(one, 0) for one in conditions if one.contains == SUBQUERY]
    builder = scan.context.builder.scratch()
    bindings: Bindings = {}
    where = Condition.of([binder.bind(builder, one, bindings) for one in terms if one is not None], builder.rules)
    comparisons = [*filter(None, where.written), *where.implied]
    if not comparisons:
        return None
    slots = {bindings[node].constant: slot for node, slot in reader.slots.items() if node in bindings}
    return Awaited(reader.flow.last, [slots[constant] for constant in where.places], comparisons)


class _Operands:
    """Plans the operands of comparisons in a query without sources."""

    def __init__(self, scan: Scan) -> None:
        self.flow = Flow(OneRow(scan.context, []))
        self.slots: dict[Node, Slot] = {}
        """The slot of each operand, by the constant that stands for it."""
        self._scan = scan
        self._nodes = scan.context.nodes
        self._indexed = {path for index in scan.table.record.indexes for path in index.paths}

    def skeleton(self, node: Node, depth: int) -> Node | None:
        """Return a condition that follows from ``node``, and only compares columns with constants."""
        if node.op not in (pb.OP_AND, pb.OP_OR):
            return self._comparison(node)
        terms = terms_of(node, node.op)
        if depth > _DEPTH_MAX or len(terms) > _TERMS_MAX:
            return None
        kept = [one for term in terms if (one := self.skeleton(term, depth + 1)) is not None]
        is_implied = len(kept) == len(terms) or (kept and node.op == pb.OP_AND)
        return self._nodes.joined(node.op, kept) if is_implied else None

    def _comparison(self, node: Node) -> Node | None:
        op, children = node.op, node.children
        if (op not in MIRRORED and op != pb.OP_BETWEEN) or node.step.flags:
            return None
        if op in MIRRORED and not children[0].slots:
            op, children = MIRRORED[op], children[::-1]
        column, *operands = children
        field = self._scan.field_of(column)
        if not (field and field.declared and field.path in self._indexed and all(map(_is_constant, operands))):
            return None
        slots = self.flow.slots(operands)
        if not all(compare_as_stored(field.type, slot.type) for slot in slots):
            return None
        constants = {self._nodes.constant(None): slot for slot in slots}
        self.slots |= constants
        return self._nodes.operator(op, [column, *constants])


def _is_constant(operand: Node) -> bool:
    """Return whether an operand has one value for the whole statement."""
    if operand.slots or operand.contains not in (0, SUBQUERY):
        return False
    subqueries = [one.value for one in walk([operand], lambda one: one.contains) if one.kind & SUBQUERY]
    return not any(one.depends or one.is_volatile for one in subqueries)
