"""Plan a subquery that only joins and filters tables once more, in the other direction.

IN can ask for single values instead of listing all, and EXISTS can list the values for which it may be TRUE.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions.code_fragments import NEGATED
from kvql_server.sql.expressions.indexable_columns import compare_as_stored, family_of
from kvql_server.sql.expressions.trees import Node, Slot, terms_of
from kvql_server.sql.operators import tables
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.filter_limit_distinct import Append, Limit, Side
from kvql_server.sql.operators.sources import Given, Scan
from kvql_server.sql.operators.subqueries import Question, Subquery
from kvql_server.sql.planning import access, predicate_pushdown
from kvql_server.sql.planning.clauses import Clauses
from kvql_server.sql.planning.joining import Group, Joiner, Unit
from kvql_server.sql.planning.names import Nest
from kvql_server.sql.planning.plan_builder import Flow, QuestionPlanner

_TABLES_MAX: Final = 6
_ASKED_FREE: Final = 64
_EXACT: Final = ("int8", "text", "uuid")


class Variants(QuestionPlanner):
    """The sources and conditions of a subquery before they are planned. ``outer`` has the slots of its outer values."""

    def __init__(self, context: Context, clauses: Clauses) -> None:
        self._context = context
        self._units = [replace(unit, on=unit.on and [*unit.on]) for unit in clauses.sources.units]
        self._scans = [unit.source for unit in self._units if isinstance(unit.source, Scan)]
        self._conditions = [term for one in clauses.sources.conditions for term in terms_of(one)]
        self._values = clauses.values
        self._outer = [*clauses.names.nest.outer.added]

    @classmethod
    def of(cls, clauses: Clauses, use: int) -> Variants | None:
        """Return None if the subquery does more than to join and filter, or if its tables are small."""
        context, command = clauses.names.nest.outer.context, clauses.command
        units, conditions = clauses.sources
        scans = [unit.source for unit in units if isinstance(unit.source, Scan)]
        if context.is_prepared or context.describes or not 0 < len(scans) == len(units) <= _TABLES_MAX:
            return None
        if not all(scan.table.record.fields and access.may_seek(scan) for scan in scans):
            return None
        is_cut = command.HasField("offset") or (command.HasField("limit") and use != pb.OP_EXISTS)
        if is_cut or clauses.is_grouped or clauses.bounds or clauses.qualify or clauses.distinct_on or command.locks:
            return None
        nodes = [*conditions, *clauses.computed, *[one for unit in units for one in unit.on or ()]]
        if any(node.contains for node in nodes) or max([scan.table.size for scan in scans]) <= tables.ROWS_FEW:
            return None
        return cls(context, clauses)

    def _flow(self, conditions: Sequence[Node], nest: Nest) -> Flow:
        units: list[Unit] = [
            replace(unit, source=scan.another(), on=unit.on and [*unit.on])
            for unit, scan in zip(self._units, self._scans, strict=True)
        ]
        return Joiner(self._context, nest).plan(Group(units, [*conditions]), has_outer=bool(nest.outer.added))

    def question(self, flow: Flow, rows: Subquery, outer: Sequence[Slot]) -> Question | None:
        """Return a subquery with only those of ``rows`` that decide IN for each row of ``flow``."""
        context, nodes = self._context, self._context.nodes
        if rows.sought is None or not (outer or rows.last.size > tables.ROWS_FEW):
            return None
        column = self._values[0]
        [value] = flow.slots([rows.sought])
        found = rows.sought.field
        may_be_null = flow.group_slots is not None or not (found and found.declared and found.declared.not_null)
        scan = next((one for one in self._scans if one.field_of(column)), None)
        field = None if scan is None else scan.field_of(column)
        if len(self._values) > 1 or scan is None or field is None or family_of(field.type) not in _EXACT:
            return None
        if not compare_as_stored(field.type, value.type) or not (self._outer or access.index_for(scan, column)):
            return None
        nest = Nest(context, None)
        nest.outer.added += [*self._outer, sought := context.like(value)]
        number, own = nest.number, nodes.of_slot(sought)
        assert number is not None
        tests = [nodes.operator(pb.OP_EQ, [column, own])]
        if not self._lacks_nulls(scan, column):
            tests.append(nodes.operator(pb.OP_IS_NULL, [column]))
        if may_be_null or (found and found.nullable):  # then any row makes the result NULL
            tests.append(nodes.operator(pb.OP_IS_NULL, [own]))
        sides: list[Side] = []
        for test in tests:
            side = self._flow([*self._conditions, test], nest)
            slots = side.slots([column])
            from kvql_server.sql.planning import subquery_limits

            first = Limit(subquery_limits.first_rows(side.last, number, None, 1), pb.SelectCommand(limit=1), number)
            sides.append((first, [*slots, number]))
        last = Append(context, sides)
        last.name, last.added[-1] = "", number
        subquery = Subquery(last, last.added[:1], pb.OP_ROWS, rows.at, nest.outer, number)
        return Question(subquery, [*outer, value], max(_ASKED_FREE, scan.table.size // access.CHOSEN_COST))

    def _lacks_nulls(self, scan: Scan, column: Node) -> bool:
        guard = self._context.nodes.operator(pb.OP_IS_NULL, [column], flags=NEGATED)
        if any(one.op == pb.OP_IS_NULL and one.identity == guard.identity for one in self._conditions):
            return True
        is_optional = any(unit.on is not None and scan.keys in unit.slots for unit in self._units)
        return not is_optional and bool(column.field and column.field.declared and column.field.declared.not_null)

    def choose_partners(self, scan: Scan, exists: Node) -> None:
        """Let an outer scan read only the pairs for which EXISTS may be TRUE, if a join finds few of them."""
        outer = dict(zip(self._outer, exists.children, strict=True))
        free = [one for one in self._conditions if one.slots.isdisjoint(outer)]
        if len(self._scans) == 1 or not all(unit.needs.isdisjoint(outer) for unit in self._units):
            return
        if not any(self._is_narrowed(one, free) for one in self._scans):
            return
        for equality in [one for one in self._conditions if one.op == pb.OP_EQ]:
            for given, own in (equality.children, equality.children[::-1]):
                column = outer.get(given.plain) if given.plain else None
                index = column and access.index_for(scan, column)
                field = column and scan.field_of(column)
                if not (index and field and own.field and compare_as_stored(field.type, own.field.type)):
                    continue
                flow = self._flow(free, Nest(self._context, None))
                if predicate_pushdown.reads_few(flow.last) and flow.last.size * access.CHOSEN_COST <= scan.table.size:
                    values = flow.slots([own])
                    scan.chosen = Subquery(flow.last, values, pb.OP_ROWS, exists.at, Given(self._context, []), None)
                    scan.chosen_by = index
                return

    def _is_narrowed(self, scan: Scan, conditions: Sequence[Node]) -> bool:
        own = [one for one in conditions if one.slots and one.slots <= {scan.keys, scan.entries}]
        return bool(own) and access.narrowed(scan, own)[0] <= max(tables.ROWS_FEW, scan.table.size / access.CHOSEN_COST)
