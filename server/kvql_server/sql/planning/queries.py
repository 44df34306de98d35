"""Plan the queries of a statement: subqueries, those of WITH, and set operations."""

from __future__ import annotations

import math
import weakref
from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.language.names import sql_name
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.sql_types import SqlType
from kvql_server.request.context import Call
from kvql_server.sql.costing import steps_of
from kvql_server.sql.expressions import encoding
from kvql_server.sql.expressions.code_fragments import malformed
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, MEMBER_TYPE, OperandType
from kvql_server.sql.expressions.trees import Node, Slot
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.filter_limit_distinct import Append, Distinct, Guard, Side, Subtract, Watcher
from kvql_server.sql.operators.sources import Given, Named, Once, Recursion, Shared
from kvql_server.sql.operators.subqueries import Subquery
from kvql_server.sql.planning import selects
from kvql_server.sql.planning.binding import Binder, Planned
from kvql_server.sql.planning.clauses import ClauseBinder, Clauses
from kvql_server.sql.planning.names import Names, Nest, Pairs
from kvql_server.sql.planning.plan_builder import Flow
from kvql_server.sql.planning.sources import SET_OPERATIONS, Plan, renamed
from kvql_server.sql.planning.table_opening import STATEMENT, Query
from kvql_server.sql.planning.values_column_types import casts_in_sides, casts_to_subtract, with_json_literals
from kvql_server.sql.planning.variants import Variants
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.sql.planning.writes import BoundWrite

NESTED_MAX: Final = 50
"""The maximum number of queries that are planned inside each other. A query of WITH is inside the first that uses
it."""
_COMPARED_STEPS_MAX: Final = 5_000


@dataclass(slots=True)
class _Definition:
    """A query of WITH. ``outer`` has the sources that it can use."""

    outer: Names | None = None
    shared: tuple[Shared, Plan] | None = None
    is_open: bool = False
    """Whether the query is being planned, so that a reference to it is recursive."""
    last: tuple[Given, Plan] | None = None
    """The rows of the last round, while the second query of a recursion is planned."""
    is_recursive: bool = False


class Planner:
    """Plans one statement. ``queries`` come from ``table_opening.opened``."""

    def __init__(self, transaction: Transaction, call: Call, queries: dict[int, Query], *, asks_engine: bool) -> None:
        has_one_row = len(queries) == 1 and not queries[STATEMENT].sources and not call.request.HasField("insert")
        self.context = Context(transaction, call, has_one_row=has_one_row, asks_engine=asks_engine)
        # without a cycle of references, the plan and its rows are freed as soon as the statement ends
        plan = partial(Planner._subquery, weakref.proxy(self))
        self.binder = Binder(self.context, call.settings.expression_steps_max, plan)
        self.top = Nest(self.context, None)
        self.queries = queries
        self.pairs: list[Pairs] = []
        """The namespaces among the sources of all queries."""
        self.passed_on: list[Node] = []
        """The columns of all queries, and the outer values of lateral ones. No written name need stand for these."""
        self.write: BoundWrite | None = None
        self.fields: dict[Hashable, Any] = {}
        """The fields that stars stand for, as far as they are known. See ``stars``."""
        self.summarized: set[int] = set()
        """The indexes of the queries after SUMMARIZE."""
        self.writes: dict[int, Callable[[Nest], Plan]] = {}
        """While a statement is described: the function that plans each of its writes, by the index of its query."""
        self.fields_first = False
        """Whether a field hides an alias of the same name, as in PostgreSQL."""
        self._definitions: dict[int, _Definition] = {}
        self._bound: ClauseBinder | None = None
        self.planned: set[int] = set()
        """The indexes of the queries that have a plan."""
        self._shapes: dict[int, int] = {}
        self._texts: dict[bytes, int] = {}
        self._expiry_watchers: list[Watcher | Guard] = []
        self._depth = 0
        self._repeats = 0
        """The number of subqueries around the query that is being planned."""

    def bind_statement(self) -> None:
        """Do the first half of the work of ``statement``, so that other requests can run in between."""
        self._bound = self._bind(STATEMENT, self.top, None)

    def statement(self) -> Plan:
        select, self._bound = self._bound or self._bind(STATEMENT, self.top, None), None
        return self._finish(select.clauses(), STATEMENT, self.top)

    @property
    def is_in_expression(self) -> bool:
        """Whether the query that is being planned is a subquery of an expression, or a part of one."""
        return self._repeats > 0

    @property
    def may_repeat(self) -> bool:
        """Whether the query that is being planned may run several times: for each outer row, or in each round of a
        recursion."""
        return self._repeats > 0 or any(one.last for one in self._definitions.values())

    def nest_in(self, parent: Nest) -> Nest:
        return Nest(self.context, parent)

    def plan(self, index: int, nest: Nest, outer: Names | None) -> Plan:
        if index in self.writes:
            return self.writes[index](nest)
        volatile, effects = self.binder.volatile, self.binder.effects
        clauses = self._bind(index, nest, outer).clauses()
        nest.outer.is_volatile |= volatile != self.binder.volatile
        if effects != self.binder.effects:
            nest.outer.has_effects = True
            nest.number = None  # the effects for one outer row come before those for the next
        return self._finish(clauses, index, nest)

    def _bind(self, index: int, nest: Nest, outer: Names | None) -> ClauseBinder:
        query = self.queries.get(index)
        if query is None and len(self.queries) == 1:
            raise errors.error(
                errors.NOT_SUPPORTED, "the request refers to a subquery, but does not include a list of queries"
            )
        if query is None:
            raise malformed("a subquery is missing")
        if self._depth > NESTED_MAX:
            hint = f"queries can be nested up to {NESTED_MAX} levels deep"
            raise errors.error(errors.TOO_COMPLEX, "the statement is nested too deeply", hint=hint)
        self._depth += 1
        self.binder.count(1 + len(query.command.named))
        for named in query.command.named:
            self._definitions[named] = _Definition(outer)
        return ClauseBinder(self, index, query, nest, outer)

    def _finish(self, clauses: Clauses, index: int, nest: Nest) -> Plan:
        if nest.use is not None:
            nest.variants = Variants.of(clauses, nest.use)
        plan = selects.plan(clauses, is_ordered=not nest.imports, is_stable=not self.binder.volatile)
        call = self.context.call
        is_copy = call.statement.export or call.statement.insert.HasField("select")
        if is_copy and not (self.is_in_expression or self.context.describes):
            from kvql_server.sql.planning import lost_expiry

            plan = lost_expiry.watch(plan, clauses, call, self._expiry_watchers)
        if not nest.has_unread_list:
            self.passed_on += plan.nodes
        self._depth -= 1
        self.planned.add(index)
        return plan

    def _subquery(self, step: pb.Step, at: int, names: Names) -> Planned:
        nest, volatile = self.nest_in(names.nest), self.binder.volatile
        nest.has_unread_list = step.op == pb.OP_EXISTS
        if step.op in (pb.OP_EXISTS, pb.OP_ROWS):
            nest.use = step.op
        self._repeats += 1
        plan = self.plan(step.argument, nest, names)
        self._repeats -= 1
        if len(plan.slots) > 1 and step.op in (pb.OP_SUBQUERY, pb.OP_ARRAY_OF):
            raise errors.error(errors.SYNTAX, "subquery must return only one column")
        if step.op == pb.OP_ARRAY_OF:
            flow = Flow(plan.last)
            plan = plan._replace(slots=[flow.as_item(plan.slots[0])], last=flow.last)
        number = nest.number if nest.imports else None
        subquery = Subquery(plan.last, plan.slots, step.op, at, nest.outer, number)
        subquery.variants = nest.variants
        is_unique = volatile != self.binder.volatile
        return Planned(subquery, nest.imports, -at if is_unique else self._shape(step.argument))

    def _shape(self, index: int) -> int:
        """Return a number that is the same for planned queries with the same text. The indexes of the queries inside
        them differ, so these are replaced by their shapes."""
        if index not in self._shapes:
            command, text = pb.SelectCommand(), index.to_bytes(4)
            self._shapes[index] = 0  # in a damaged request, a query can name itself
            if index in self.planned and self._may_share(self.queries[index].command):
                command.CopyFrom(self.queries[index].command)
                encoding.renumber_subqueries(command, self._shape)
                for source in [one for one in command.sources if one.kind in (pb.Source.QUERY, pb.Source.LATERAL)]:
                    source.query = self._shape(source.query)
                text = b"query" + command.SerializeToString(deterministic=True)
            self._shapes[index] = self._texts.setdefault(text, len(self._texts) + 1)
        return self._shapes[index]

    def _may_share(self, command: pb.SelectCommand) -> bool:
        """Return whether one plan can serve a query and others with the same text."""
        if self.context.is_prepared and (command.HasField("limit") or command.HasField("offset")):
            return False  # the function gets these numbers for each of the queries, and they may differ later
        return steps_of(command) <= _COMPARED_STEPS_MAX

    def named(self, index: int, name: str, parent: Nest) -> tuple[Plan, Nest]:
        """Plan a reference to a query of WITH. All references share its rows, unless it reads outer values."""
        definition, nest = self._definitions.setdefault(index, _Definition()), self.nest_in(parent)
        if definition.is_open:
            if definition.last is None or definition.is_recursive:
                query = sql_name(name)
                hint = (
                    f"use {query} AS (SELECT … UNION ALL SELECT … FROM {query} …), "
                    "with exactly one self-reference after UNION"
                )
                message = f'invalid recursive reference to query "{name}"'
                raise errors.error(errors.INVALID_RECURSION, message, hint=hint)
            (last, first), definition.is_recursive = definition.last, True
            last.detail = f"of {name}"
            return self._renamed(index, name, first._replace(last=last, slots=last.added)), nest
        if definition.shared is None or definition.shared[0].is_narrowed:
            definition.is_open = True
            plan = self._renamed(index, name, self.plan(index, nest, definition.outer))
            uses = self._uses[index] - definition.is_recursive
            definition.is_open = definition.is_recursive = False
            if nest.imports or plan.last.depends:
                return plan, nest
            definition.shared = Shared(plan.last, plan.slots), plan
            definition.shared[0].is_private = uses == 1
        shared, plan = definition.shared
        shared.is_repeated |= self.may_repeat
        reader = Named(shared, name)
        return plan._replace(last=reader, slots=reader.added), nest

    @cached_property
    def _uses(self) -> Counter[int]:
        """How often the statement names each query of WITH."""
        return Counter([one.query for query in self.queries.values() for one in query.sources if one.kind == one.NAMED])

    def _renamed(self, index: int, name: str, plan: Plan) -> Plan:
        return plan._replace(names=renamed(plan.names, self.queries[index].command.column_names, name))

    def combined(self, index: int, sources: Sequence[pb.Source], nest: Nest, outer: Names | None) -> Plan:
        """Plan the set operations that are the source of the query ``index``."""
        nest.number, definition = None, self._definitions.get(index)
        may_recur = definition is not None and definition.is_open and sources[-1].kind == pb.Source.UNION
        stack: list[Plan] = []
        for at, source in enumerate(sources):
            if source.kind == pb.Source.QUERY:
                if definition is not None and may_recur and len(stack) == 1 and at == len(sources) - 2:
                    slots = [self.context.slot(self._in_later_rounds(slot.type), slot.name) for slot in stack[0].slots]
                    for slot in slots:
                        slot.is_from_documents = self._reads_documents()
                    definition.last = Given(self.context, slots, "last round"), stack[0]
                is_removed = any(one.kind == pb.Source.EXCEPT for one in sources[at + 1 : at + 2])
                self.binder.is_negated ^= is_removed
                stack.append(self.plan(source.query, nest, outer))
                self.binder.is_negated ^= is_removed
            elif source.kind not in SET_OPERATIONS or len(stack) < 2:
                raise malformed("a set operation requires two queries")
            else:
                last = definition.last[0] if definition and definition.last and definition.is_recursive else None
                stack[-2:] = [self._operation(source, stack[-2], stack[-1], last)]
        if definition is not None:
            definition.last = None
        if len(stack) != 1:
            raise malformed("a set operation is missing between two queries")
        return stack[0]

    def _in_later_rounds(self, first: OperandType) -> OperandType:
        """Return the type of a recursive query's column that has this type in the first round."""
        # With documents among the sources, a later round can bring a value of any type.
        has_documents = self.context.dialect.for_documents is not None and self._reads_documents()
        if not ((self.context.dialect.unifies_columns and not has_documents) or first.has_labels):
            # A column that starts as an integer, such as a counter, is not an untyped field.
            inferred = Type.INTEGER if first.only is Type.INTEGER else first.inferred
            return ANY_TYPE if inferred is None else replace(ANY_TYPE, inferred=inferred)
        if first.is_json:
            return MEMBER_TYPE.with_sql(first.sql)
        return first if len(first.stored) == 1 else ANY_TYPE

    def _reads_documents(self) -> bool:
        tables = [table for query in self.queries.values() for table in query.tables.values()]
        has_files = any(query.inputs or query.reports for query in self.queries.values())
        return has_files or any(not isinstance(table, errors.Error) and not table.record.fields for table in tables)

    def _operation(self, source: pb.Source, first: Plan, second: Plan, last: Given | None) -> Plan:
        if len(first.slots) != len(second.slots):
            word = pb.Source.Kind.Name(source.kind)
            raise errors.error(errors.SYNTAX, f"each {word} query must have the same number of columns")
        sides: list[Side] = [(first.last, first.slots), (second.last, second.slots)]
        slots = [*first.slots, *second.slots]
        if last is None and any(slot.type.times for slot in slots):
            from kvql_server.sql.planning.file_time_columns import with_common_times

            sides = with_common_times(sides, is_compared=source.kind != pb.Source.UNION or not source.option)
        is_untyped_recursion = last is not None and not self.context.rules_for(last.added).dialect.unifies_columns
        is_unified = self.context.dialect.unifies_columns and not is_untyped_recursion
        if is_unified or any(slot.type.has_labels for slot in slots):
            casts = casts_in_sides(self.context, sides, is_recursive=last is not None)
            sides = [_with_casts(side, types) for side, types in zip(sides, casts, strict=True)]
        elif source.kind != pb.Source.UNION:
            types = casts_to_subtract(self.context, sides[0][1], sides[1][1])
            sides[1] = _with_casts(_only_finite(sides[1], types), types)
        if last is None and source.kind == pb.Source.UNION and any(slot.type.is_json for slot in slots):
            columns = list(zip(sides[0][1], sides[1][1], strict=True))
            sides = [_with_json_literals(side, columns) for side in sides]
        if last is not None:
            recursion = Recursion(sides, last, is_distinct=not source.option)
            return first._replace(last=recursion, slots=recursion.added)
        made: Append | Subtract
        if source.kind == pb.Source.UNION:
            # a long series of UNION is one operator, and not a deep tree
            before = first.last.inputs[0] if isinstance(first.last, Distinct) and not source.option else first.last
            is_series = isinstance(before, Append) and before.added == sides[0][1]
            made = Append(
                self.context, [*before.sides, sides[1]] if isinstance(before, Append) and is_series else sides
            )
        else:
            made = self._subtraction(source, sides)
        if isinstance(made, Subtract):
            made.check_kinds(list(zip(first.names, second.names, strict=True)))
        flow = Flow(made)
        slots = made.added[: len(first.slots)]
        if not source.option:
            flow.distinct(slots)
        return first._replace(last=flow.last, slots=slots)

    def _subtraction(self, source: pb.Source, sides: Sequence[Side]) -> Subtract:
        """Return the operator for INTERSECT or EXCEPT. If it must compare other values, these are further columns."""
        flows = [Flow(last) for last, _ in sides]
        columns = [[*slots] for _, slots in sides]
        keys = [flow.hashable(slots) for flow, slots in zip(flows, columns, strict=True)]
        if keys != columns:
            columns = [[*own, *more] for own, more in zip(columns, keys, strict=True)]
        both = [(Once.of(flow.last), slots) for flow, slots in zip(flows, columns, strict=True)]
        made = Subtract(self.context, both, keeps_matches=source.kind == pb.Source.INTERSECT, counts=source.option)
        made.keys = made.added[-len(keys[0]) :]
        return made


def _only_finite(side: Side, types: Sequence[SqlType | None]) -> Side:
    """Leave out the rows with NaN or an infinity in a column that is cast to DECIMAL. They equal no decimal."""
    flow = Flow(side[0])
    nodes = flow.context.nodes
    for slot, sql in zip(side[1], types, strict=True):
        if sql is not None and sql.stored is Type.DECIMAL:
            size = nodes.operator(pb.OP_CALL, [nodes.of_slot(slot)], "abs")
            is_finite = nodes.operator(pb.OP_LT, [size, nodes.constant(math.inf)])
            flow.filter([nodes.operator(pb.OP_OR, [nodes.operator(pb.OP_IS_NULL, [size]), is_finite])], "")
    return flow.last, side[1]


def _with_json_literals(side: Side, columns: Sequence[Sequence[Slot]]) -> Side:
    flow = Flow(side[0])
    slots = with_json_literals(flow, side[1], columns)
    return flow.last, slots


def _with_casts(side: Side, types: Sequence[SqlType | None]) -> Side:
    flow = Flow(side[0])
    slots = flow.cast(side[1], types)
    return flow.last, slots
