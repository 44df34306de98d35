"""Bind a FROM clause: make a member for the names of each source, and a group of units for the joins."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.language import names
from kvql.language.full_names import own_name
from kvql.language.names import sql_name, sql_table
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.sql_types import OF_STORED
from kvql_server.catalog.records import Field
from kvql_server.request.context import SOURCES_MAX
from kvql_server.sql.costing import starts
from kvql_server.sql.expressions.code_fragments import malformed
from kvql_server.sql.expressions.decoding import lone
from kvql_server.sql.expressions.library import functions, implicit
from kvql_server.sql.expressions.library.environment import rules_of_view
from kvql_server.sql.expressions.library.functions import RowFunction
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, OperandType, exactly, united
from kvql_server.sql.expressions.scope import type_of_field
from kvql_server.sql.expressions.trees import AGGREGATE, ROWS, STARS, VOLATILE, WINDOW, Node, Slot
from kvql_server.sql.operators.base import Operator
from kvql_server.sql.operators.filter_limit_distinct import Compute
from kvql_server.sql.operators.joins import Expand, Join, Producer
from kvql_server.sql.operators.sources import Listed, OneRow, Scan
from kvql_server.sql.operators.sources import Named as NamedRows
from kvql_server.sql.operators.sources import Shared as SharedRows
from kvql_server.sql.operators.subqueries import LATERAL, Lateral, Subquery
from kvql_server.sql.operators.tables import Table
from kvql_server.sql.planning import joining
from kvql_server.sql.planning.joining import Group, Unit
from kvql_server.sql.planning.names import Member, Named, Names, Nest, Pairs, Rows, Shared
from kvql_server.sql.planning.plan_builder import Flow, refuse
from kvql_server.sql.planning.table_opening import READ, Computed, Query, View, too_many
from kvql_server.sql.planning.values_column_types import casts_in_rows, with_json_literals

if TYPE_CHECKING:
    from kvql_server.request.reports import ReportSource
    from kvql_server.sql.planning.queries import Planner

Source: Final = pb.Source
JOINS: Final = (Source.INNER, Source.LEFT, Source.RIGHT, Source.FULL)
SET_OPERATIONS: Final = (Source.UNION, Source.INTERSECT, Source.EXCEPT)


class Plan(NamedTuple):
    """The plan of a query: its last operator, and the slots and names of its columns."""

    last: Operator
    slots: Sequence[Slot]
    names: Sequence[str]
    has_documents: bool = False
    """Whether the column ``value`` is that of ``*`` for a namespace without declared fields."""
    nodes: Sequence[Node] = ()
    """The expressions of the columns."""
    origins: Sequence[tuple[Table, Slot]] = ()
    """The ``Member.origins`` of its sources, if the statement locks rows."""


class Side(NamedTuple):
    """Some sources with their joins."""

    group: Group
    members: Sequence[Member] = ()
    merged: Sequence[Named] = ()
    columns: Sequence[Named] = ()


class From:
    """Binds the FROM clause of a query. ``base`` is the number of steps before it in the statement."""

    def __init__(self, queries: Planner, index: int, query: Query, base: int, nest: Nest, outer: Names | None) -> None:
        self._queries, self._index, self._query, self._nest, self._outer = queries, index, query, nest, outer
        self._context, self._binder = queries.context, queries.binder
        self._base = base
        self._stack: list[Side] = []
        self._is_nullable = any(source.kind in JOINS[1:] for source in query.sources)

    def bound(self) -> tuple[Group, Names]:
        sources, stack = self._query.sources, self._stack
        if sources and sources[-1].kind in SET_OPERATIONS:
            plan = self._queries.combined(self._index, sources, self._nest, self._outer)
            stack.append(self._of_plan(plan._replace(origins=()), None, pb.Source()))
            sources = ()
        if len(sources) >= 2 * SOURCES_MAX:
            raise too_many()
        for at, source in enumerate(sources):
            self._binder.count(1)
            if source.kind == Source.SAMPLE:
                self._sample(at, source)
            elif source.kind not in JOINS:
                stack.append(self._source(at, source))
                self._check_name(stack[-1].members[0], at)
            elif len(stack) < 2:
                raise malformed("a join requires two sources")
            else:
                stack[-2:] = [self._join(source, *stack[-2:])]
        if len(stack) > 1:
            raise malformed("a join is missing between two FROM items")
        side = stack[0] if stack else Side(Group([], []))
        if len(side.members) == 1 and not isinstance(side.members[0], Rows):
            side = side._replace(columns=side.members[0].star(is_alone=True))
        return side.group, self._names(side)

    def _names(self, *sides: Side) -> Names:
        members = [member for side in sides for member in side.members]
        others = [member.name for side in self._stack for member in side.members if member not in members]
        merged, columns = (
            [one for side in sides for one in side.merged],
            [one for side in sides for one in side.columns],
        )
        return Names(self._nest, self._outer, members, merged, columns, others)

    def _bind(self, source: pb.Source, visible: Names) -> list[Node]:
        *bases, self._base = starts(source.expressions, self._base)
        return [self._binder.bind(one, base, visible) for one, base in zip(source.expressions, bases, strict=True)]

    def _check_name(self, member: Member, at: int) -> None:
        if member.name and any(one.name == member.name for side in self._stack[:-1] for one in side.members):
            item = len([source for source in self._query.sources[: at + 1] if source.name or source.kind in READ])
            own = sql_table(member.table.name) if isinstance(member, Pairs) else "…"
            raise errors.error(
                errors.DUPLICATE_ALIAS,
                f'table name "{member.name}" specified more than once',
                hint=f"give one of the tables an alias: JOIN {own} AS {sql_name(f'{own_name(member.name)}{item}')}",
                part=pb.PART_NAMESPACE,
                item=item if self._nest.parent is None else 0,
            )

    # ── sources ───────────────────────────────────────────────────────────────────────────────────────────────

    def _source(self, at: int, source: pb.Source) -> Side:
        if (other := self._query.others.get(at)) is not None:
            plan = self._view(other, source.name) if isinstance(other, View) else self._computed(other, source.name)
            own = source.name if isinstance(other, View) else source.name.rpartition(".")[2]
            alias = pb.Source(alias=source.alias or own, columns=source.columns)
            return self._of_plan(plan, None, alias, hidden=other.hidden if isinstance(other, Computed) else ())
        if source.kind in READ:
            table = self._query.tables[at]
            if isinstance(table, Error):
                raise table
            if table.record.materialized and not table.record.refresh and table.is_current:
                self._check_only_planned(table.namespace)
            table.alias = source.alias
            member = Pairs(
                self._context,
                source.alias or table.name,
                table,
                self._query.sights.get(table.name),
                nullable=self._is_nullable,
            )
            if member.is_typed and (self._context.describes or self._query.has_others):
                member.is_star_typed = any(lone(one.expression, STARS) for one in self._query.command.projections)
            self._queries.pairs.append(member)
            if table.lent is None:
                scan: Operator = Scan(self._context, table, member.keys, member.entries)
            else:
                from kvql_server.sql.operators.client_row_scans import InputPairs

                scan = InputPairs(self._context, table.lent, member.keys, member.entries)
            return _side(member, Unit(frozenset(member.slots), scan, member.name))
        if at in self._query.inputs:
            return self._input(at, source)
        if at in self._query.reports:
            return self._report(self._query.reports[at], source)
        if source.kind == Source.SUMMARY:
            return self._summary(source)
        if source.kind == Source.NAMED:
            return self._of_plan(*self._queries.named(source.query, source.name, self._nest), source)
        if source.kind in (Source.QUERY, Source.LATERAL):
            nest, visible = self._queries.nest_in(self._nest), self._stack if source.kind == Source.LATERAL else ()
            return self._of_plan(self._queries.plan(source.query, nest, self._names(*visible)), nest, source)
        if source.kind == Source.FUNCTION and len(source.expressions) == 1:
            return self._function(source, self._bind(source, self._names(*self._stack))[0])
        if source.kind == Source.VALUES and source.width and source.expressions:
            return self._values(source, self._bind(source, self._names()))
        raise malformed("incomplete FROM item")

    def _check_only_planned(self, name: str) -> None:
        """Raise 55000 if the statement would read a materialized view that has no data."""
        if not self._context.describes and self._context.call.request.mode != pb.MODE_EXPLAIN:
            hint = f"run REFRESH MATERIALIZED VIEW {sql_table(name)}"
            raise errors.error(errors.NOT_READY, f'materialized view "{name}" has not been populated', hint=hint)

    def _sample(self, at: int, source: pb.Source) -> None:
        """Add the condition of TABLESAMPLE to the table before it."""
        if not at or not 1 <= len(source.expressions) <= 2:
            raise malformed("incomplete TABLESAMPLE clause")
        side, nodes = self._stack[-1], self._context.nodes
        table = side.members[0]
        if at - 1 not in self._query.tables or not isinstance(table, Pairs) or table.table.of_members:
            message = "TABLESAMPLE clause can only be applied to tables and materialized views"
            raise errors.error(
                errors.NOT_SUPPORTED, message, hint="to sample a view or subquery, use WHERE random() < 0.1"
            )
        arguments = self._bind(source, self._names())
        refuse(arguments, AGGREGATE | WINDOW | ROWS, "TABLESAMPLE")
        if any(one.contains & VOLATILE for one in arguments):  # each row would get other values
            message = "TABLESAMPLE arguments cannot call volatile functions such as random()"
            raise errors.error(
                errors.NOT_SUPPORTED, message, hint="to get a different sample each time, omit REPEATABLE"
            )
        if len(arguments) == 1:
            arguments.append(nodes.constant(int.from_bytes(os.urandom(4))))
            self._context.builder.constants.is_reusable = False  # the next execution needs another seed
        numbers = [nodes.cast_to(one, "float8") for one in arguments]
        side.group.conditions.append(nodes.operator(pb.OP_CALL, [table.key, *numbers], "in_sample"))

    def _computed(self, computed: Computed, name: str) -> Plan:
        slots = [self._context.slot(type_of_field(one), name=one.name) for one in computed.fields]
        return Plan(Listed(self._context, name, slots, computed.rows), slots, [one.name for one in computed.fields])

    def _view(self, view: View, name: str) -> Plan:
        """Plan a view under the rules of its definition."""
        rules, own = self._context.builder.rules, [one.name for one in view.record.fields]
        with self._context.under(rules_of_view(view.dialect, rules)), self._context.in_view():
            plan = self._queries.plan(view.query, self._queries.nest_in(self._nest), None)
            flow = Flow(plan.last)
            slots = [slot if rules.keeps_json_null(slot.type) else flow.without_json_null(slot) for slot in plan.slots]
            plan = plan._replace(slots=slots, last=flow.last)
        if view.dialect is not rules.dialect:
            flow = Flow(plan.last)
            plan = plan._replace(slots=[*map(flow.normal, plan.slots)], last=flow.last)
        if len(plan.slots) != len(own):
            message = f"view {name} no longer matches the columns of its underlying tables"
            raise errors.error(errors.INVALID_REFERENCE, message, hint="drop and recreate the view")
        if (sight := self._query.sights.get(name)) is not None:
            own = sight.names(view.record.fields)
        return plan._replace(names=own, slots=plan.slots[: len(own)])

    def _input(self, at: int, source: pb.Source) -> Side:
        from kvql_server.sql.operators.client_row_scans import InputRows

        given, lent = self._query.inputs[at]
        if not given.columns:
            raise malformed("an input has no columns")
        self._binder.count(len(given.columns))
        rows = InputRows(self._context, given, lent)
        member = Rows(self._context, source.alias, rows.added, renamed(given.columns, source.columns, source.alias))
        return _side(member, Unit(frozenset(rows.added), rows, member.name))

    def _report(self, report: ReportSource, source: pb.Source) -> Side:
        from kvql_server.sql.operators.report_scans import ReportRows

        context = self._context
        slots = [context.slot(_type_in_report(column.type), column.name) for column in report.columns]
        for slot in slots:
            slot.is_from_documents = True
        # like a query of WITH, it is computed only once, even if a subquery runs for each row
        shared = SharedRows(ReportRows(context, report, slots), slots)
        shared.is_repeated = self._queries.may_repeat
        reader = NamedRows(shared, report.name)
        reader.name = ""  # EXPLAIN shows only the report
        return self._of_plan(Plan(reader, reader.added, [column.name for column in report.columns]), None, source)

    def _summary(self, source: pb.Source) -> Side:
        from kvql_server.sql.operators.summarize import COLUMNS, Summary

        self._queries.summarized.add(source.query)
        plan = self._queries.plan(source.query, self._queries.nest_in(self._nest), None)
        summary = Summary(plan.last, plan.slots, plan.names)
        return self._of_plan(Plan(summary, summary.added, list(COLUMNS)), None, source)

    def _of_plan(self, plan: Plan, nest: Nest | None, source: pb.Source, hidden: Sequence[str] = ()) -> Side:
        """Make a source of a plan. ``*`` leaves out the ``hidden`` columns."""
        if self._query.command.grouping_sets and len(set(plan.slots)) < len(plan.slots):
            copies = Compute(plan.last, [*map(self._context.nodes.of_slot, plan.slots)])  # a set may have only one
            plan = plan._replace(last=copies, slots=copies.added)
        slots = plan.slots
        self._context.quoted.difference_update(slots)
        if is_marked := self._is_nullable and self._context.dialect.nulls_missing_rows:
            slots = [*slots, *(marked := Flow(plan.last)).slots([self._context.nodes.constant(True)])]
            plan = plan._replace(last=marked.last)
        is_lateral = nest is not None and nest.imports
        origins = () if is_lateral or source.kind == Source.NAMED else plan.origins
        keys = [slot for _, slot in origins]
        unit = Unit(frozenset([*slots, *keys]), plan.last, is_stable=not self._binder.volatile)
        if nest is not None and nest.imports:
            subquery = Subquery(plan.last, slots, LATERAL, 0, nest.outer, nest.number)
            slots, imports = [self._context.like(slot) for slot in slots], nest.imports
            self._queries.passed_on += imports

            def attach(flow: Flow) -> Join:
                outer = flow.slots(imports)
                return Lateral(flow.last, subquery, outer, slots)

            unit = Unit(frozenset(slots), attach=attach, needs=_slots_of(imports))
        columns = renamed(plan.names, source.columns, source.alias)
        member = Rows(self._context, source.alias or source.name, slots[: len(columns)], columns)
        member.presence = slots[-1] if is_marked else None
        member.origins = origins
        member.columns = [name for name in columns if name not in hidden]
        if columns.count("value") == 1 and Type.JSON in (value := slots[columns.index("value")]).type.stored:
            member.item, member.has_documents = value, plan.has_documents
            member.namespaces = [*self._queries.pairs] if plan.has_documents else ()
        return _side(member, unit)

    def _function(self, source: pb.Source, call: Node) -> Side:
        refuse([call], AGGREGATE | WINDOW, "FROM")
        if call.op != pb.OP_CALL:
            raise malformed("expected a function call in FROM")
        context, name = self._context, source.alias or call.name
        function = functions.find(call.name)
        # the number of a row also shows that an outer join has found one
        is_marked = self._is_nullable and context.dialect.nulls_missing_rows
        is_numbered = source.option or is_marked
        if source.definitions or (isinstance(function, RowFunction) and function.has_open_columns):
            from kvql_server.sql.planning.json_to_record import records

            unit, slots = self._expanding(
                lambda flow: [records(flow, call, source)], [call], has_ordinality=is_numbered
            )
            columns = [*source.columns, *["ordinality"] * source.option]
            member = Rows(context, name, slots[: len(columns)], columns)
            member.presence = slots[-1] if is_marked else None
            return _side(member, unit)
        calls, own = [call], [call.name]
        if call.name == "unnest" and len(call.children) > 1:
            calls = [context.nodes.operator(pb.OP_CALL, [child], "unnest") for child in call.children]
            own *= len(calls)
        elif isinstance(function, RowFunction):
            own = [*function.columns] or own

        def producers(flow: Flow) -> list[Producer]:
            if isinstance(function, RowFunction):
                return [flow.producer(one) for one in calls]
            refuse([call], ROWS, "the arguments of a function")
            [slot] = flow.slots([call])  # any other function returns one row
            return [Producer(lambda value: (value,), [slot], [context.like(slot)], call)]

        unit, slots = self._expanding(producers, [call], has_ordinality=is_numbered)
        slots[0].counts_from_one = _numbers_items(call)
        slots[-1].counts_from_one |= source.option
        # in PostgreSQL, the alias renames only a column that has no name of its own, unlike ``value``
        keeps_name = own != [call.name] and context.dialect.names_columns_internally and not self._reads_documents()
        is_renamed = len(own) == 1 and bool(source.alias) and not keeps_name
        columns = [name] if is_renamed else own
        columns = renamed([*columns, *["ordinality"] * source.option], source.columns, name)
        member = Rows(context, name, slots[: len(columns)], columns)
        member.presence = slots[-1] if is_marked else None
        if len(own) == 1:
            member.item, member.is_scalar = slots[0], not source.option
            if source.alias and not source.columns:
                member.synonym = own[0] if is_renamed else name.lower()
        return _side(member, unit)

    def _reads_documents(self) -> bool:
        """Return whether a source has documents, so that ``value`` is the name of a column already."""
        tables = [one for one in self._query.tables.values() if isinstance(one, Table)]
        members = [member for side in self._stack for member in side.members]
        return any(not table.record.fields for table in tables) or any(member.has_documents for member in members)

    def _values(self, source: pb.Source, nodes: Sequence[Node]) -> Side:
        refuse(nodes, AGGREGATE | WINDOW | ROWS, "VALUES")
        width = source.width
        if len(nodes) % width:
            raise malformed("a row of VALUES is incomplete")

        def rows(*values: Any) -> Sequence[Any]:
            return values if width == 1 else [values[at : at + width] for at in range(0, len(values), width)]

        def producers(flow: Flow) -> list[Producer]:
            cells = flow.slots(nodes)
            if self._context.dialect.unifies_columns or any(cell.type.has_labels for cell in cells):
                cells = flow.cast(cells, casts_in_rows(self._context, cells, width))
            cells = with_json_literals(flow, cells, [cells[at::width] for at in range(width)])
            return [Producer(rows, cells, [self._context.like(*cells[at::width]) for at in range(width)], nodes[0])]

        unit, slots = self._expanding(producers, nodes, values=len(nodes) // width)
        columns = renamed([f"column{number + 1}" for number in range(width)], source.columns, source.alias)
        return _side(Rows(self._context, source.alias, slots, columns), unit)

    def _expanding(
        self,
        producers: Callable[[Flow], list[Producer]],
        nodes: Sequence[Node],
        *,
        has_ordinality: bool = False,
        values: int = 0,
    ) -> tuple[Unit, list[Slot]]:
        """Return the unit and the slots of a source whose rows are computed from ``nodes``. ``values`` is the number of
        rows, if it is VALUES."""
        context, alone = self._context, Flow(OneRow(self._context, []))
        first = producers(alone)  # the types of the columns are needed before the joins are planned
        ordinality = context.slot(exactly(Type.INTEGER)) if has_ordinality else None

        def expand(flow: Flow, made: Sequence[Producer]) -> Expand:
            join = Expand(
                flow.last, [new._replace(added=old.added) for new, old in zip(made, first, strict=True)], ordinality
            )
            join.name, join.detail = ("values", f"{values:,} rows") if values else ("unnest", context.text(nodes))
            return join

        source, needs = expand(alone, first), _slots_of(nodes)
        if needs:
            return Unit(
                frozenset(source.added), attach=lambda flow: expand(flow, producers(flow)), needs=needs
            ), source.added
        source.size = values or 100
        return Unit(frozenset(source.added), source), source.added

    # ── joins ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _join(self, source: pb.Source, left: Side, right: Side) -> Side:
        visible = self._names(left, right)
        own = {member.name for member in visible.members}
        visible.unavailable = [name for one in self._query.sources if (name := one.alias or one.name) not in own]
        self._binder.is_negated ^= source.kind != Source.INNER  # a row that fails the condition stays
        conditions = self._bind(source, visible)
        self._binder.is_negated ^= source.kind != Source.INNER
        refuse(conditions, AGGREGATE | WINDOW | ROWS, "JOIN conditions")
        shared: Sequence[str] = source.columns
        if source.option:
            name_key = self._context.dialect.name_key
            others = {name_key(name) for name, _ in right.columns}
            shared = list(dict.fromkeys([name for name, _ in left.columns if name_key(name) in others]))
        self._binder.count(len(shared))
        nodes = self._context.nodes
        merged: list[Named] = []
        replaced: set[tuple[str, int]] = set()
        for name in shared:
            a, b = (replace(self._names(side), outer=None).find([names.part(name)]) for side in (left, right))
            conditions.append(nodes.operator(pb.OP_EQ, [a, b]))
            self._binder.compared += [a, b]
            merged.append((name, self._merged(source.kind, a, b)))
            replaced |= _columns_meant(left, name, a) | _columns_meant(right, name, b)
        both = (*left.columns, *right.columns)
        columns = [(name, node) for name, node in both if (name, node.identity) not in replaced]
        for side, kind in ((right, Source.LEFT), (left, Source.RIGHT)):
            if source.kind in (kind, Source.FULL):  # NULL can also mean that the row has no partner
                for slot in [slot for member in side.members for slot in member.slots]:
                    slot.type = united([slot.type])
        groups = (right.group, left.group) if source.kind == Source.RIGHT else (left.group, right.group)
        group = _JOINED.get(source.kind, joining.left_outer)(*groups, conditions)
        members = [*left.members, *right.members]
        if source.alias:
            if any(one.name == source.alias for side in self._stack for one in side.members):
                raise errors.error(errors.DUPLICATE_ALIAS, f'table name "{source.alias}" specified more than once')
            members.append(Shared(self._context, source.alias, merged))
        return Side(group, members, [*left.merged, *right.merged, *merged], [*merged, *columns])

    def _merged(self, kind: int, left: Node, right: Node) -> Node:
        """Return the column of USING. By PostgreSQL's rules, it has the common type of both sides."""
        context = self._context
        if kind == Source.FULL:
            return context.nodes.operator(pb.OP_CALL, [left, right], "coalesce")
        sides = [left, right]
        if kind == Source.RIGHT:
            sides = [right]
        elif kind == Source.LEFT:
            sides = [left]
        if not context.dialect.unifies_columns:
            return sides[0]
        types = {node: context.builder.translate(node).type for node in (left, right)}
        sql = implicit.common_type(types.values())
        if sql is None or not context.builder.rules.for_operands(types.values()).dialect.unifies_columns:
            return sides[0]
        fitting = {node: own for node in sides if (own := types[node].sql) is not None and own.name == sql.name}
        # a side that needs no conversion wins, and to lose a length or a scale counts as one
        for node, own in fitting.items():
            if not own.arguments:
                return node
        return sides[0] if sides[0] in fitting else context.nodes.cast(sides[0], sql)


_JOINED: Final[dict[int, Any]] = {Source.INNER: joining.inner, Source.FULL: joining.full_outer}


def _columns_meant(side: Side, name: str, node: Node) -> set[tuple[str, int]]:
    """Return the names and identities of the columns that a name of USING replaces. An exact match wins."""
    fitting = {(own, one.identity) for own, one in side.columns if one.identity == node.identity}
    return fitting & {(name, node.identity)} or {one for one in fitting if one[0].lower() == name.lower()}


def _type_in_report(stored: Type | None) -> OperandType:
    """Return the type of a column of SHOW DIFF or SHOW HISTORY. None stands for values of any type."""
    return ANY_TYPE if stored is None else type_of_field(Field("", OF_STORED[stored].name))


def _side(member: Member, unit: Unit) -> Side:
    return Side(Group([unit], []), [member], (), member.star())


def _numbers_items(call: Node) -> bool:
    """Return whether a function gives the positions of an array's items, counted from 1."""
    if call.name == "generate_series" and len(call.children) == 2:
        first, last = call.children
        is_length = last.name.endswith("array_length") or last.name == "cardinality"
        return is_length and first.op == pb.OP_CONSTANT and first.value == 1
    return call.name == "generate_subscripts"


def _slots_of(nodes: Sequence[Node]) -> frozenset[Slot]:
    return frozenset[Slot]().union(*[node.slots for node in nodes])


def renamed(columns: Sequence[str], given: Sequence[str], name: str) -> list[str]:
    """Return the names of columns, of which the first ones get the ``given`` names."""
    if len(given) > len(columns):
        message = f'"{name}" has {len(columns)} columns available but {len(given)} columns specified'
        raise errors.error(errors.INVALID_REFERENCE, message)
    return [*given, *columns[len(given) :]]
