"""Plan one SELECT, clause by clause."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from copy import copy
from dataclasses import replace
from itertools import accumulate
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.names import CLOCKS, ROW_FUNCTIONS, exact, short
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import INTEGER_MAX
from kvql_server.request import expiry
from kvql_server.sql.expressions import has_aggregate
from kvql_server.sql.expressions.comparands import note
from kvql_server.sql.expressions.constants import EVERYWHERE
from kvql_server.sql.expressions.items import PLACE, malformed, names_of
from kvql_server.sql.expressions.library.aggregates import AGGREGATES
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.steps import STARS, expressions_of, listed
from kvql_server.sql.expressions.trees import (
    AGGREGATE,
    ROWS,
    VOLATILE,
    WINDOW,
    Node,
    Reference,
    Slot,
    blamed,
    terms_of,
    walk,
)
from kvql_server.sql.operators.joins import HashJoin, Join
from kvql_server.sql.operators.rows import Compute, Distinct, Filter, Limit, Pass
from kvql_server.sql.operators.sorting import Sort, SortKey
from kvql_server.sql.operators.sources import Scan
from kvql_server.sql.operators.subqueries import Apply
from kvql_server.sql.planning import access, calls, narrowing
from kvql_server.sql.planning.binding import Aliases, refuse
from kvql_server.sql.planning.flow import Flow
from kvql_server.sql.planning.joining import Group, Joiner
from kvql_server.sql.planning.names import Named, Names, Nest, Pairs
from kvql_server.sql.planning.opening import STATEMENT, Query
from kvql_server.sql.planning.sources import From, Plan
from kvql_server.sql.reading.index_choice import FOUND_MAX, Ordering
from kvql_server.sql.reading.indexed import SPARE_MAX

if TYPE_CHECKING:
    from kvql_server.sql.planning.queries import Planner
    from kvql_server.sql.planning.stars import Stars

_NOT_FOR_ROWS: Final = AGGREGATE | WINDOW | ROWS
_SHORT_ROWS: Final = 4096
"""For a LIMIT up to this, the pairs are read sooner than their columns are made."""


class _Order(NamedTuple):
    node: Node
    descending: bool
    nulls_first: bool | None


class Select:
    """Plans a query. ``outer`` has the sources of the queries around it."""

    def __init__(self, queries: Planner, index: int, query: Query, nest: Nest, outer: Names | None) -> None:
        self._context, self._binder, self._nest = queries.context, queries.binder, nest
        command = self._command = query.command
        self._is_statement = index == STATEMENT
        if command.offset > INTEGER_MAX or command.limit > INTEGER_MAX:
            raise errors.error(errors.INVALID, "LIMIT and OFFSET must be 64-bit integers")
        if command.HasField("write"):
            raise errors.error(
                errors.NOT_SUPPORTED, "only a write with RETURNING, earlier in the statement's own WITH, can be read"
            )
        if not command.projections:
            raise errors.error(errors.INVALID, "SELECT needs at least one column")
        if command.from_session and not command.namespace and not self._context.dialect.has_implicit_from:
            query = query._replace(sources=())
        elif (
            command.from_session and not command.namespace and not query.is_apart and not _reads_session(command, outer)
        ):
            query = query if self._is_statement and _is_plain(command, query) else query._replace(sources=())
        bases = iter(accumulate([len(one.steps) for one in expressions_of(command)], initial=query.base))
        self._items_at = [next(bases) for _ in command.projections]
        self._where_at, *self._groups_at, self._having_at = [next(bases) for _ in range(len(command.group_by) + 2)]
        self._orders_at = [next(bases) for _ in command.order_by]
        from_at = next(bases)
        end = from_at + sum([len(one.steps) for source in query.sources for one in source.expressions])
        last = (*command.distinct_on, command.qualify, command.limit_expression)
        *self._distinct_at, self._qualify_at, self._limit_at, self._offset_at = accumulate(
            [len(one.steps) for one in last], initial=end
        )
        self._group, self._names = From(queries, index, query, from_at, nest, outer).bound()
        if queries.on_sources is not None:
            queries.on_sources(index, self._names)
        self._is_grouped = bool(
            command.group_by or command.group_all or command.grouping_sets or command.HasField("having")
        ) or any(map(has_aggregate, [*listed(command), command.qualify]))
        self._items: list[Named] = []
        self._has_documents = False
        self._stars: Stars | None = None
        """Expands the stars, unless all are plain."""
        self._known_fields, self._is_summarized = queries.fields, index in queries.summarized
        # a statement that only returns some fields does not depend on their types, and can be prepared
        is_listing = not query.has_others and all(len(one.expression.steps) == 1 for one in command.projections)
        typed = [one for one in self._names.members if isinstance(one, Pairs) and one.is_typed]
        for one in typed:
            one.is_typed = self._context.describes or not is_listing
        self._fields_first = (
            queries.fields_first or not self._context.dialect.prefers_aliases or bool(command.grouping_sets)
        )
        self._aliases = self._bind_items()
        for one in typed:
            one.is_typed = True
        self._unless_missing: list[Reference] = []
        """The fields in ORDER BY that have the name of a result column."""
        if query.tells_expiry and _is_plain(command, query) and expiry.is_missing([name for name, _ in self._items]):
            self._items.append((expiry.COLUMN.name, self._binder.bind(expiry.EXPRESSION, 0, self._names)))

    def plan(self, *, is_ordered: bool) -> Plan:
        """Return the plan. ``is_ordered`` says whether rows have their usual order even without ORDER BY."""
        command, nest = self._command, self._nest
        where = [self._condition(command.where, self._where_at, "WHERE")] if command.HasField("where") else []
        refuse(where, _NOT_FOR_ROWS, "WHERE")
        if self._stars is not None and self._stars.unknown is not None:
            raise self._fields_needed(*self._stars.unknown, where)
        keys = self._group_by()
        has_having = command.HasField("having")
        having = [self._condition(command.having, self._having_at, "HAVING", groups=True)] if has_having else []
        refuse(having, WINDOW | ROWS, "HAVING")
        self._aliases.always = self._is_grouped
        qualify = (
            [self._bind(command.qualify, self._qualify_at, groups=self._is_grouped)]
            if command.HasField("qualify")
            else []
        )
        refuse(qualify, ROWS, "QUALIFY")
        self._binder.conditions += [*self._group.conditions, *where, *having, *qualify]
        self._aliases.come_first = True
        sets, bounds = self._sets(keys or ()), self._bounds()
        command = self._command
        orders = [
            _Order(node, one.descending, one.nulls_first if one.HasField("nulls_first") else None)
            for one, base in zip(command.order_by, self._orders_at, strict=True)
            for node in self._listed(one.expression, base, "ORDER BY")
        ]
        firsts = [
            node
            for expression, base in zip(command.distinct_on, self._distinct_at, strict=True)
            for node in self._listed(expression, base, "DISTINCT ON")
        ]
        values = [node for _, node in self._items]
        later = [*values, *[order.node for order in orders], *firsts]

        group = Group(self._group.units, [*self._group.conditions, *where])
        flow = Joiner(self._context, nest).plan(group, has_outer=bool(nest.imports))
        each = [nest.number] if nest.number and nest.imports else []
        ties: list[SortKey] = []
        if self._is_grouped:
            calls.group(flow, keys, [*later, *having, *qualify], self._names, sets)
            ties = (
                [flow.sort_key(flow.known[key.identity], False, False if sets else None) for key in keys or ()]
                if is_ordered
                else []
            )
            is_sorted_later = (
                orders and not command.distinct and not any(one.contains & WINDOW for one in (*later, *qualify))
            )
            if ties and not is_sorted_later:
                flow.last, ties = Sort(flow.last, ties), []
                flow.last.name = ""
            flow.filter(terms := [term for one in having for term in terms_of(one)], "having")
            narrowing.narrow(flow.last, terms)
        calls.add_windows(flow, [*later, *qualify], each)
        flow.filter(qualify, "qualify")
        flow.expand(later)
        flow.slots([node for node in values if node.contains & VOLATILE])  # ORDER BY must not call them again
        slots = flow.slots(later)
        for one in [*self._unless_missing, *[node.reference for node in (self._stars.fields if self._stars else ())]]:
            if one is not None and (path := self._context.builder.paths.get(one.location)) is not None:
                path.found = True  # it need not exist
        flow.last = Pass(flow.last, "project", self._context.text(values))
        columns, ordered, first = (
            slots[: len(values)],
            slots[len(values) :][: len(orders)],
            slots[len(later) - len(firsts) :],
        )
        if command.distinct:
            flow.last = Distinct(flow.last, [*each, *columns])
        self._sort(flow, orders, ordered, ties, has_limit=not (each or firsts or bounds))
        if firsts:
            flow.last = Distinct(flow.last, [*each, *first])
            flow.last.detail = "on " + self._context.text(firsts)
        if bounds:
            from kvql_server.sql.operators.bounds import Bounded

            counts = flow.slots(bounds)
            flow.last = Bounded(flow.last, counts, each, ordered if command.with_ties else ())
            flow.last.detail = "limit " + self._context.text(bounds, " offset ") + " with ties" * command.with_ties
        elif command.HasField("offset") or (command.HasField("limit") and flow.last.name != "top"):
            flow.last = Limit(flow.last, command, *each)
        if self._is_statement and not self._context.describes:
            columns = [_by_name(flow, slot) for slot in columns]
        scan, *others = flow.last.stream()
        if isinstance(scan, Scan) and all(isinstance(one, Compute | Pass | Limit) for one in others):
            is_short = scan.may_stop and command.offset + command.limit <= _SHORT_ROWS
            scan.is_plain = is_short or (self._is_statement and not self._context.builder.paths)
        return Plan(flow.last, columns, [name for name, _ in self._items], self._has_documents, values)

    def _sets(self, keys: Sequence[Node]) -> list[set[int]]:
        """Return the identities of the keys in each grouping set."""
        sets = [one.columns for one in self._command.grouping_sets]
        self._binder.count(len(sets) * (1 + len(keys)) // 8)
        if any(at >= len(keys) for one in sets for at in one):
            raise malformed("a grouping set has an unknown key")
        if not all(sets):
            self._nest.number = None
        return [{keys[at].identity for at in one} for one in sets]

    def _bounds(self) -> list[Node]:
        """Return LIMIT and OFFSET if only the rows tell where the result ends. Otherwise put them into the command."""
        command, context = self._command, self._context
        if not (command.with_ties or command.HasField("limit_expression") or command.HasField("offset_expression")):
            return []
        from kvql_server.sql.operators.bounds import count_of

        if command.with_ties and not command.order_by:
            raise errors.error(errors.SYNTAX, "WITH TIES cannot be specified without ORDER BY clause")
        context.builder.constants.is_reusable = False
        self._command, bounds, is_known = copy(command), list[Node](), not command.with_ties
        for name, is_set, expression, base in (
            ("limit", command.HasField("limit"), command.limit_expression, self._limit_at),
            ("offset", command.HasField("offset"), command.offset_expression, self._offset_at),
        ):
            node = context.nodes.constant(getattr(command, name) if is_set else None)
            if expression.steps:
                node = self._binder.bind(expression, base, Names(self._nest, self._names.outer))
            refuse([node], _NOT_FOR_ROWS, name.upper())
            item = None if node.slots or node.contains else context.builder.translate(node)
            if item is None or not item.is_constant:
                is_known = False
            elif (count := count_of(item.value, name.upper())) is not None:
                setattr(self._command, name, count)
            bounds.append(node)
        return [] if is_known else bounds

    def _fields_needed(self, place: Hashable, node: Node, where: list[Node]) -> Exception:
        """Return a plan for a value in all rows that the result may have."""
        from kvql_server.sql.planning.stars import FieldsNeeded

        command, conditions = self._command, [one for one in where if not one.contains & VOLATILE]
        group = Group(self._group.units, [*self._group.conditions, *conditions])
        flow = Joiner(self._context, self._nest).plan(group, has_outer=False)
        if self._nest.imports or flow.last.depends:
            message = "a subquery that reads outer values cannot have a column for each field"
            return blamed(errors.error(errors.NOT_SUPPORTED, message, hint="name the fields"), node)
        [slot] = flow.slots([node])
        scan, *_ = flow.last.stream()
        is_reordered = (
            command.order_by
            or command.distinct
            or command.distinct_on
            or self._is_grouped
            or command.qualify.steps
            or command.offset_expression.steps
        )
        if isinstance(scan, Scan) and conditions == where and len(self._names.members) == 1:
            scan.is_plain = not where
            if command.HasField("limit") and not (is_reordered or any(n.contains for _, n in self._items)):
                flow.last = Limit(flow.last, command)
        return FieldsNeeded(place, flow.last, slot)

    def _star(self, projection: pb.Projection, step: pb.Step, at: int) -> Sequence[Named]:
        names, expression = self._names, projection.expression
        parts = [] if step.op == pb.OP_STAR else names_of(expression.names, step.argument, step.arity or 1)
        if projection.excluded or self._is_summarized or len(parts) > 1 or (parts and not names.member(parts[0])):
            from kvql_server.sql.planning.stars import Stars

            self._stars = self._stars or Stars(self._context, names, self._known_fields, spreads=self._is_summarized)
            return self._stars.columns(parts, projection.excluded, at)
        meant = [names.member(parts[0])] if parts else names.members
        self._has_documents |= any(member is not None and member.has_documents for member in meant)
        return names.star(parts[0] if parts else "")

    def _bind(self, expression: pb.Expression, base: int, *, groups: bool = False) -> Node:
        self._aliases.used.clear()
        return self._binder.bind(expression, base, self._names, self._aliases, groups=groups)

    def _condition(self, expression: pb.Expression, base: int, clause: str, *, groups: bool = False) -> Node:
        """Bind an expression in which PostgreSQL knows no aliases, and note those that may hide a field."""
        if not self._context.dialect.prefers_aliases and not any(one.has_documents for one in self._names.members):
            return self._binder.bind(expression, base, self._names, groups=groups)
        node, context = self._bind(expression, base, groups=groups), self._context
        for parts, alias in self._aliases.used:
            try:
                field = self._names.find(parts)
            except Error:
                continue
            if (
                self._fields_first
                or field.identity == alias.identity
                or alias.contains & AGGREGATE
                or field.reference is None
            ):
                continue
            name, found = short(parts[0]), field.reference.found
            owner = next((one for one in self._names.members if field.reference.slot in one.slots), None)
            if owner is None:
                continue
            written = f"value.{name}" if found.path and len(self._names.members) == 1 else f"{owner.name}.{name}"
            hint = f"for the field, write {written}; to avoid this notice, choose another name after AS"
            notice = Notice(f"{name} in {clause} means the result column, not the field of that name", hint)
            if not owner.has_documents or any(one.identity == field.identity for one in walk([alias], bool)):
                note(context.builder, notice.message, hint)
            elif isinstance(owner, Pairs):
                context.if_field[owner.table.namespace, exact(parts[0])] = notice
        return node

    def _bind_items(self) -> Aliases:
        names = self._names
        members = [one for one in names.members if not (isinstance(one, Pairs) and one.has_documents)]
        declared = {name.lower() for member in members for name in member.columns}
        hiding = declared if names.members and self._context.dialect.prefers_aliases else None
        aliases = Aliases(self._binder, hiding, names.has if self._fields_first else None)
        for projection, base in zip(self._command.projections, self._items_at, strict=True):
            expression = projection.expression
            step = expression.steps[0] if len(expression.steps) == 1 else None
            if step is None or step.op not in STARS:
                node = self._binder.bind(expression, base, names, groups=self._is_grouped)
                self._items.append((projection.name, node))
                if projection.aliased:
                    aliases.add(projection.name, expression, node)
                continue
            try:
                columns = self._star(projection, step, base + 1)
            except Error as e:
                raise blamed(e, Node(step, at=base + 1)) from None
            self._binder.count(len(columns))
            self._items += [(name, replace(node, at=base + 1)) for name, node in columns]
        self._items = self._items if self._stars is None else self._stars.distinguished(self._items)
        return aliases

    def _position(self, expression: pb.Expression, base: int, clause: str) -> Node | None:
        """Return the item of the SELECT list for a position such as the 2 in ``ORDER BY 2``."""
        steps, constants = expression.steps, expression.constants
        if len(steps) != 1 or steps[0].op != pb.OP_CONSTANT or not steps[0].flags & PLACE:
            return None
        if len(constants.integers) != 1 or constants.types != b"\x03":
            return None
        if not 1 <= constants.integers[0] <= len(self._items):
            message = f"{clause} position {constants.integers[0]} is not in select list"
            raise errors.error(errors.INVALID_REFERENCE, message, item=base + 1, part=pb.PART_STEP)
        return self._items[constants.integers[0] - 1][1]

    def _by_name(self, expression: pb.Expression) -> Node | None:
        """Return the item of the SELECT list that has this name, if there is just one."""
        if len(expression.steps) != 1 or expression.steps[0].op != pb.OP_COLUMN or len(expression.names) != 1:
            return None
        name = exact(expression.names[0])
        found = [node for own, node in self._items if own == name]
        count = len({node.identity for node in found})
        if count > 1 and self._context.dialect.refuses_ambiguous_results:
            raise errors.error(errors.AMBIGUOUS_COLUMN, f'result column "{short(name)}" is ambiguous')
        return found[0] if count == 1 else None

    def _group_by(self) -> list[Node] | None:
        command = self._command
        self._aliases.always = True
        if not (command.group_by or command.group_all or command.grouping_sets):
            return None
        keys = [node for _, node in self._items if command.group_all and not node.contains & (AGGREGATE | WINDOW)]
        for expression, base in zip(command.group_by, self._groups_at, strict=True):
            try:
                keys.append(self._position(expression, base, "GROUP BY") or self._bind(expression, base))
            except Error as e:
                # as in PostgreSQL, a name that no source has can be that of a result column
                if e.sqlstate != errors.UNKNOWN_COLUMN or (node := self._by_name(expression)) is None:
                    raise
                keys.append(node)
        refuse(keys, AGGREGATE | WINDOW, "GROUP BY")
        return keys

    def _listed(self, expression: pb.Expression, base: int, clause: str) -> list[Node]:
        """Bind an expression of ORDER BY or DISTINCT ON. Return the expressions that it stands for."""
        command, members, nodes = self._command, self._names.members, self._context.nodes
        named = self._by_name(expression)
        node = self._position(expression, base, clause)
        if named is not None and (
            len(members) != 1 or not isinstance(members[0], Pairs) or self._is_grouped or self._fields_first
        ):
            node = named
        elif named is not None and self._aliases.named(expression.names[0]) is None:
            if members[0].declares(expression.names[0]):
                node = None
            elif command.distinct or not members[0].has_documents:
                node = named
            elif (field := self._bind(expression, base)).identity != named.identity and field.reference is not None:
                # a field comes first, so the result column counts only for documents that lack it
                self._unless_missing += [field.reference] * (not field.reference.found.clock)
                return [field, nodes.operator(pb.OP_CASE, [nodes.operator(pb.OP_IS_MISSING, [field]), named], arity=1)]
        if node is None and len(expression.steps) == 1:
            node = self._bind(expression, base, groups=self._is_grouped)
        node = node or self._condition(expression, base, clause, groups=self._is_grouped)
        if command.distinct and all(node.identity != one.identity for _, one in self._items):
            message = "for SELECT DISTINCT, ORDER BY expressions must appear in select list"
            raise errors.error(errors.INVALID_REFERENCE, message, item=base + len(expression.steps), part=pb.PART_STEP)
        return [node]

    def _sort(
        self, flow: Flow, orders: Sequence[_Order], slots: Sequence[Slot], ties: Sequence[SortKey], *, has_limit: bool
    ) -> None:
        """Sort the rows. ``ties`` decide between groups that are equal in ORDER BY."""
        if not orders:
            return
        command, scan = self._command, flow.last.stream()[0]
        is_by_key = isinstance(scan, Scan) and list(slots) == [scan.keys] and not scan.table.is_history
        if isinstance(scan, Scan) and is_by_key and self._context.transaction.abilities.sorts_keys:
            if not orders[0].descending:
                return
            if not any(isinstance(one, Limit | Distinct) for one in flow.last.stream()):
                scan.order = "reverse"
                return
        keys = [
            flow.sort_key(slot, order.descending, order.nulls_first) for slot, order in zip(slots, orders, strict=True)
        ]
        count = command.limit + command.offset if has_limit and command.HasField("limit") else 0
        flow.last = sort = Sort(
            flow.last, [*keys, *ties], count or None, reverses_ties=not self._is_grouped and scan.has_pairs
        )
        sort.command = command if count else None
        if isinstance(scan, Scan):
            _use_index(scan, sort, [one.node for one in orders])
        if self._context.explains:
            shown = ", ".join([self._context.text([one.node]) + _direction(one) for one in orders])
            flow.last.detail = f"{count} by {shown}" if count else shown
        flow.last.name, flow.last.size = ("top", min(count, flow.last.size)) if count else ("sort", flow.last.size)


def _use_index(scan: Scan, sort: Sort, nodes: Sequence[Node]) -> None:
    """Let the scan before a sort read only the first pairs of an index, if one has the order of the first keys."""
    others = [one for one in sort.inputs[0].stream()[1:] if not isinstance(one, Filter | Compute | Pass)]
    descending, fields = sort.keys[0].descending, list[tuple[str, ...]]()
    if sort.count and scan.order == "key" and (start := narrowing.start_of(sort.inputs[0])) is not None:
        nodes = [start.inner(node) for node in nodes]
    for key, node in zip(sort.keys, nodes, strict=False):
        has_other_nulls = key.nulls_first is descending and not access.is_never_null(scan, node)
        if (field := scan.field_of(node)) is None or key.descending is not descending or has_other_nulls:
            break
        fields.append(field.path)
    ordering, lookup = Ordering(fields, descending, has_more=len(fields) < len(nodes)), None
    decided = {key.slot for key, node in zip(sort.keys, nodes, strict=False) if access.has_one_spelling(node.field)}
    takes_any_order = all(
        decided.issuperset(one.slots) if isinstance(one, Distinct) else isinstance(one, Join | Apply) for one in others
    )
    # before a join, a condition may have chosen the pairs better than the order does
    may_pass = not others or (scan.keys_to_read is EVERYWHERE and takes_any_order)
    if sort.count and sort.count <= FOUND_MAX and may_pass:
        lookup = access.index_in_order(scan, ordering)
    if lookup and others and scan.lookup and scan.lookup.declared.paths[0] != lookup.declared.paths[0]:
        lookup = None
    if lookup is not None:
        access.read_in_order(scan, ordering, lookup, sort)
        if others or lookup.tied:
            sort.received.most = sort.received.wanted + SPARE_MAX
        for join in others:
            if isinstance(join, HashJoin) and join.for_few_rows is not None:
                join.look_up(*join.for_few_rows)
    if lookup is not None or not (others or scan.context.transaction.abilities.sorts_keys):
        sort.keys, sort.reads = [*sort.keys, SortKey(scan.keys, descending)], sort.reads | {scan.keys}


def _by_name(flow: Flow, slot: Slot) -> Slot:
    """Return a result column. A type such as ``regclass`` is a number until here, and is shown as a name."""
    sql, nodes = slot.type.declared, flow.context.nodes
    if sql is None or not class_of(sql).names_objects:
        return slot
    return flow.slots([nodes.operator(pb.OP_CAST, [nodes.of_slot(slot)], "text")])[0]


def _direction(order: _Order) -> str:
    nulls = "" if order.nulls_first is None else " NULLS FIRST" if order.nulls_first else " NULLS LAST"
    return " DESC" * order.descending + nulls


def _is_plain(command: pb.SelectCommand, query: Query) -> bool:
    """Return whether a statement has a row for each of some pairs of one namespace, and no other queries."""
    if query.has_others or command.sources or command.joins or command.distinct_on or not query.sources:
        return False
    calls = [
        (step, one.names[step.argument].lower())
        for one in listed(command)
        for step in one.steps
        if step.op == pb.OP_CALL and step.argument < len(one.names)
    ]
    is_grouped = command.grouping_sets or command.group_by or command.group_all or command.HasField("having")
    return not is_grouped and not any(
        step.clauses or name in AGGREGATES or name in ROW_FUNCTIONS for step, name in calls
    )


def _reads_session(command: pb.SelectCommand, outer: Names | None) -> bool:
    """Return whether a query without FROM reads the namespace in use. Inside a query with sources, it never does: its
    names are theirs. Otherwise it does if it has a column, or an aggregate."""
    if outer is not None and outer.has_sources:
        return False
    known = CLOCKS | {
        one.name.lower() for one in command.projections if one.aliased and not _has_columns(one.expression)
    }
    for expression in expressions_of(command):
        for step in expression.steps:
            name = expression.names[step.argument].lower() if step.argument < len(expression.names) else ""
            is_column = step.op == pb.OP_COLUMN and (step.arity > 1 or name not in known)
            if is_column or step.op in STARS or (step.op == pb.OP_CALL and name in AGGREGATES):
                return True
    return False


def _has_columns(expression: pb.Expression) -> bool:
    return any(step.op == pb.OP_COLUMN for step in expression.steps)
