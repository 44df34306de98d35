"""Bind the clauses of one SELECT: find what each name, alias and position in them means."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager
from copy import copy
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.functions import Volatility
from kvql.language.names import CLOCKS, exact, short, sql_path, sql_table
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import INTEGER_MAX
from kvql_server.request import expiry_column
from kvql_server.sql.costing import count_steps, expressions_of, starts, total_steps, uses
from kvql_server.sql.expressions import encoding, whole_rows
from kvql_server.sql.expressions.binder import preview
from kvql_server.sql.expressions.code_fragments import AS_WRITTEN, PLACE, malformed
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.decoding import calls_without_window, lone, nodes_with
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.functions import Aggregate, RowFunction
from kvql_server.sql.expressions.trees import AGGREGATE, ROWS, STARS, VOLATILE, WINDOW, Node, Reference, blamed, walk
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.filter_limit_distinct import Limit
from kvql_server.sql.operators.sources import Scan
from kvql_server.sql.planning.binding import Aliases
from kvql_server.sql.planning.joining import Group, Joiner
from kvql_server.sql.planning.names import Named, Names, Nest, Pairs
from kvql_server.sql.planning.paging import Page
from kvql_server.sql.planning.plan_builder import refuse
from kvql_server.sql.planning.sources import From
from kvql_server.sql.planning.table_opening import STATEMENT, Query

if TYPE_CHECKING:
    from kvql_server.sql.planning.queries import Planner
    from kvql_server.sql.planning.stars import Stars

_NOT_FOR_ROWS: Final = AGGREGATE | WINDOW | ROWS


class Order(NamedTuple):
    node: Node
    descending: bool
    nulls_first: bool | None


class Clauses(NamedTuple):
    """A SELECT whose expressions are trees. A clause with one condition is a list that is empty without it."""

    command: pb.SelectCommand
    """The query. If LIMIT and OFFSET are constant expressions, it has their values."""
    names: Names
    sources: Group
    """The FROM clause, with the condition of WHERE."""
    items: Sequence[Named]
    is_grouped: bool
    keys: Sequence[Node] | None
    """The expressions of GROUP BY, or None without this clause."""
    sets: Sequence[set[int]]
    """The identities of the keys in each grouping set."""
    having: Sequence[Node]
    qualify: Sequence[Node]
    orders: Sequence[Order]
    distinct_on: Sequence[Node]
    bounds: Sequence[Node]
    """LIMIT and OFFSET, if only the rows tell where the result ends."""
    page: Page | None
    """LIMIT and OFFSET, if a kept plan may get other values for them."""
    optional: Sequence[Reference]
    """The fields that need no notice if no pair has them."""
    has_documents: bool
    is_statement: bool

    @property
    def values(self) -> list[Node]:
        return [node for _, node in self.items]

    @property
    def computed(self) -> list[Node]:
        """The expressions that are computed for each row of the result."""
        return [*self.values, *[order.node for order in self.orders], *self.distinct_on]


class _Bases(NamedTuple):
    """The number of steps in the statement before each expression of a query."""

    items: Sequence[int]
    where: int
    group_by: Sequence[int]
    having: int
    order_by: Sequence[int]
    sources: int
    distinct_on: Sequence[int]
    qualify: int
    limit: int
    offset: int

    @classmethod
    def of(cls, query: Query) -> _Bases:
        command = query.command
        *items, where = starts([one.expression for one in command.projections], query.base)
        *group_by, having = starts(command.group_by, where + count_steps(command.where))
        *order_by, sources = starts([one.expression for one in command.order_by], having + count_steps(command.having))
        end = sources + total_steps([one for source in query.sources for one in source.expressions])
        last = (*command.distinct_on, command.qualify, command.limit_expression)
        *distinct_on, qualify, limit, offset = starts(last, end)
        return cls(items, where, group_by, having, order_by, sources, distinct_on, qualify, limit, offset)


class ClauseBinder:
    """Binds a query in two halves: its sources and the SELECT list at once, and the rest in ``clauses``. ``outer`` has
    the sources of the queries around it."""

    def __init__(self, queries: Planner, index: int, query: Query, nest: Nest, outer: Names | None) -> None:
        self._context = queries.context
        self._binder = queries.binder
        self._nest = nest
        self._command = command = query.command
        self._is_statement = index == STATEMENT
        self._is_in_expression = queries.is_in_expression
        self._counts: dict[str, Known[int | None]] = {}
        """The values of the constant expressions after LIMIT and OFFSET."""
        _check(command)
        if self._has_no_sources(query, outer):
            query = query._replace(sources=())
        self._bases = _Bases.of(query)
        self._group, self._names = From(queries, index, query, self._bases.sources, nest, outer).bound()
        self._is_grouped = _has_groups(command) or _has_aggregate([*_listed(command), command.qualify])
        self._items: list[Named] = []
        self._volatile: list[tuple[pb.Expression, Node]] = []
        """The items of the SELECT list with functions such as ``random``, as they are written and bound."""
        self._has_documents = False
        self._stars: Stars | None = None
        """Expands the stars, unless all are plain."""
        self._known_fields = queries.fields
        self._is_summarized = index in queries.summarized
        dialect = self._context.dialect
        has_documents = any(one.has_documents for one in self._names.members)
        self._prefers_aliases = ((has_documents and dialect.for_documents) or dialect).prefers_aliases
        self._fields_first = queries.fields_first or not self._prefers_aliases or bool(command.grouping_sets)
        self._unless_missing: list[Reference] = []
        """The fields in ORDER BY that have the name of a result column."""
        with self._types_if_needed(query):
            self._aliases = self._bind_items()
        if (
            query.tells_expiry
            and _is_plain(command, query)
            and expiry_column.is_missing([name for name, _ in self._items])
        ):
            column = self._binder.bind(encoding.column(expiry_column.PARTS), 0, self._names)
            self._items.append((expiry_column.COLUMN.name, column))

    def _has_no_sources(self, query: Query, outer: Names | None) -> bool:
        """Return whether a query lacks FROM, and does not read the namespace in use either."""
        command = query.command
        if not command.from_session or command.namespace:
            return False
        if not self._context.dialect.has_implicit_from:
            return True
        if query.is_apart or _reads_session(command, outer):
            return False
        return not (self._is_statement and _is_plain(command, query))

    @contextmanager
    def _types_if_needed(self, query: Query) -> Iterator[None]:
        """Hide the types of fields from a statement that only returns some. It can then be prepared."""
        typed = [one for one in self._names.members if isinstance(one, Pairs) and one.is_typed]
        is_listing = not query.has_others and all(count_steps(one.expression) == 1 for one in self._command.projections)
        for one in typed:
            one.is_typed = self._context.describes or not is_listing
        yield
        for one in typed:
            one.is_typed = True

    def clauses(self) -> Clauses:
        """Bind the clauses after FROM. Their order decides which aliases each can use, and which error comes first."""
        where = self._where()
        keys = self._group_by()
        having = self._having()
        qualify = self._qualify()
        self._binder.conditions += [*self._group.conditions, *where, *having, *qualify]
        self._aliases.come_first = True
        sets = self._sets(keys or ())
        if keys and sets:
            having = self._keep_constants(having, keys)
        written = self._command
        bounds = self._bounds()
        page = self._page(written, is_known=not bounds)
        orders = self._order_by()
        distinct_on = self._distinct_on()
        if self._context.describes:
            items = [node for _, node in self._items if self._command.distinct]
            self._binder.compared += [*items, *(keys or ()), *[one.node for one in orders], *distinct_on]
        starred = [node.reference for node in self._stars.fields if node.reference] if self._stars else []
        return Clauses(
            command=self._command,
            names=self._names,
            sources=Group(self._group.units, [*self._group.conditions, *where]),
            items=self._items,
            is_grouped=self._is_grouped,
            keys=keys,
            sets=sets,
            having=having,
            qualify=qualify,
            orders=orders,
            distinct_on=distinct_on,
            bounds=bounds,
            page=page,
            optional=[*self._unless_missing, *starred],
            has_documents=self._has_documents,
            is_statement=self._is_statement,
        )

    def _where(self) -> list[Node]:
        command = self._command
        where = [self._condition(command.where, self._bases.where, "WHERE")] if command.HasField("where") else []
        refuse(where, _NOT_FOR_ROWS, "WHERE")
        if self._stars is not None and self._stars.unknown is not None:
            raise self._fields_needed(*self._stars.unknown, where)
        return where

    def _having(self) -> list[Node]:
        if not self._command.HasField("having"):
            return []
        having = [self._condition(self._command.having, self._bases.having, "HAVING", groups=True)]
        refuse(having, WINDOW | ROWS, "HAVING")
        return having

    def _qualify(self) -> list[Node]:
        self._aliases.always = self._is_grouped
        if not self._command.HasField("qualify"):
            return []
        qualify = [self._bind(self._command.qualify, self._bases.qualify, groups=self._is_grouped)]
        refuse(qualify, ROWS, "QUALIFY")
        return qualify

    def _order_by(self) -> list[Order]:
        return [
            Order(node, one.descending, one.nulls_first if one.HasField("nulls_first") else None)
            for one, base in zip(self._command.order_by, self._bases.order_by, strict=True)
            for node in self._sort_values(one.expression, base)
        ]

    def _sort_values(self, expression: pb.Expression, base: int) -> list[Node]:
        """Bind an item of ORDER BY. ALL means the whole SELECT list, unless a column or a field can have that name."""
        try:
            return self._listed(expression, base, "ORDER BY")
        except Error as e:
            column = lone(expression, (pb.OP_COLUMN,))
            is_all = column is not None and [part.lower() for part in column.parts] == ["all"]
            if e.sqlstate != errors.UNKNOWN_COLUMN or not is_all:
                raise
            return [node for _, node in self._items]

    def _distinct_on(self) -> list[Node]:
        return [
            node
            for expression, base in zip(self._command.distinct_on, self._bases.distinct_on, strict=True)
            for node in self._listed(expression, base, "DISTINCT ON")
        ]

    def _sets(self, keys: Sequence[Node]) -> list[set[int]]:
        """Return the identities of the keys in each grouping set."""
        sets = [one.columns for one in self._command.grouping_sets]
        self._binder.count(len(sets) * (1 + len(keys)) // 8)
        if any(at >= len(keys) for one in sets for at in one):
            raise malformed("a grouping set has an unknown key")
        if not all(sets):
            self._nest.number = None
        if not sets or not self._context.dialect.resolves_overloads:
            return [{keys[at].identity for at in one} for one in sets]
        # for PostgreSQL, a column and its cast to its own type are one key
        meant = [_without_redundant_cast(self._context, key).identity for key in keys]
        spellings: dict[int, set[int]] = {}
        for identity, key in zip(meant, keys, strict=True):
            spellings.setdefault(identity, set()).add(key.identity)
        return [{identity for at in one for identity in spellings[meant[at]]} for one in sets]

    def _bounds(self) -> list[Node]:
        """Return LIMIT and OFFSET if only the rows tell where the result ends. Otherwise put them into the command."""
        command, context = self._command, self._context
        if not (command.with_ties or command.HasField("limit_expression") or command.HasField("offset_expression")):
            return []
        from kvql_server.sql.operators.dynamic_limit import count_of

        if command.with_ties and not command.order_by:
            raise errors.error(errors.SYNTAX, "WITH TIES cannot be specified without ORDER BY clause")
        self._command, bounds, is_known = copy(command), list[Node](), not command.with_ties
        for name, is_set, expression, base in (
            ("limit", command.HasField("limit"), command.limit_expression, self._bases.limit),
            ("offset", command.HasField("offset"), command.offset_expression, self._bases.offset),
        ):
            node = context.nodes.constant(getattr(command, name) if is_set else None)
            if count_steps(expression):
                node = self._binder.bind(expression, base, Names(self._nest, self._names.outer))
            refuse([node], _NOT_FOR_ROWS, name.upper())
            item = None if node.slots or node.contains else context.builder.translate(node)
            bounds.append(node)
            if item is None or item.known is None:
                is_known = False
                continue
            known = context.builder.constants.derive(partial(count_of, clause=name.upper()), item.known)
            if (count := known.peek()) is not None:  # ``_page`` decides whether the plan is tied to it
                setattr(self._command, name, count)
            if count_steps(expression):
                self._counts[name] = known
        return [] if is_known else bounds

    def _page(self, written: pb.SelectCommand, *, is_known: bool) -> Page | None:
        """Return LIMIT and OFFSET if a kept plan can follow their values. Otherwise tie the plan to these."""
        constants = self._context.builder.constants
        if not (self._counts or constants.bounds):
            return None
        each = []
        for name in ("limit", "offset"):
            fixed = Known("", getattr(written, name) if written.HasField(name) else None)
            each.append(self._counts.get(name) or constants.bounds.get((id(written), name), fixed))
        page = Page(*each)
        # equal subqueries of expressions share one plan, whichever values their holes get later
        if is_known and not (constants.is_for_function or self._is_in_expression or constants.stay(page)):
            return page
        page.fix()
        return None

    def _fields_needed(self, place: Hashable, node: Node, where: list[Node]) -> Exception:
        """Return a plan for a value in all rows that the result may have."""
        from kvql_server.sql.planning.stars import FieldsNeeded

        command, conditions = self._command, [one for one in where if not one.contains & VOLATILE]
        group = Group(self._group.units, [*self._group.conditions, *conditions])
        flow = Joiner(self._context, self._nest).plan(group, has_outer=False)
        if self._nest.imports or flow.last.depends:
            message = "a correlated subquery cannot expand fields into columns with .*"
            return blamed(errors.error(errors.NOT_SUPPORTED, message, hint="list the fields explicitly"), node)
        [slot] = flow.slots([node])
        scan, *_ = flow.last.stream()
        is_reordered = (
            command.order_by
            or command.distinct
            or command.distinct_on
            or self._is_grouped
            or count_steps(command.qualify)
            or count_steps(command.offset_expression)
        )
        if isinstance(scan, Scan) and conditions == where and len(self._names.members) == 1:
            scan.is_plain = not where
            if command.HasField("limit") and not (is_reordered or any(n.contains for _, n in self._items)):
                flow.last = Limit(flow.last, command)
        return FieldsNeeded(place, flow.last, slot)

    def _star(self, projection: pb.Projection, star: Node) -> Sequence[Named]:
        names = self._names
        parts = names.with_source(star.parts)
        if projection.excluded or self._is_summarized or len(parts) > 1 or (parts and not names.member(parts[0])):
            from kvql_server.sql.planning.stars import Stars

            self._stars = self._stars or Stars(self._context, names, self._known_fields, spreads=self._is_summarized)
            return self._stars.columns(parts, projection.excluded, star.at)
        meant = [names.member(parts[0])] if parts else names.members
        self._has_documents |= any(member is not None and member.has_documents for member in meant)
        return names.star(parts[0] if parts else "")

    def _bind(self, expression: pb.Expression, base: int, *, groups: bool = False) -> Node:
        self._aliases.used.clear()
        return self._binder.bind(expression, base, self._names, self._aliases, groups=groups)

    def _condition(self, expression: pb.Expression, base: int, clause: str, *, groups: bool = False) -> Node:
        """Bind an expression in which PostgreSQL knows no aliases, and refuse those that hide a field."""
        has_documents = any(one.has_documents for one in self._names.members)
        if not (self._context.dialect.has_aliases_in_conditions or has_documents):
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
            qualifier = "value" if found.path and len(self._names.members) == 1 else sql_table(owner.name)
            written = f"{qualifier}.{sql_path([name])}"
            if any(one.identity == field.identity for one in walk([alias], bool)):
                continue  # as in ``lower(city) AS city … GROUP BY city``, which can only mean the alias
            refusal = errors.error(
                errors.AMBIGUOUS_COLUMN,
                f"{name} in {clause} is ambiguous: it names both a field and an output column",
                hint=f"for the field, use {written}; for the output column, give it a different alias",
            )
            if not context.builder.may_refuse:
                continue
            if not owner.has_documents:
                raise refusal
            if isinstance(owner, Pairs):
                context.if_field[owner.table.namespace, exact(parts[0])] = refusal
        return node

    def _bind_items(self) -> Aliases:
        names = self._names
        members = [one for one in names.members if not (isinstance(one, Pairs) and one.has_documents)]
        declared = {name.lower() for member in members for name in member.columns}
        hiding = declared if names.members and self._prefers_aliases else None
        aliases = Aliases(self._binder, hiding, names.has if self._fields_first else None)
        for projection, base in zip(self._command.projections, self._bases.items, strict=True):
            expression = projection.expression
            star = lone(expression, STARS, base)
            if star is None:
                node = self._binder.bind(expression, base, names, groups=self._is_grouped)
                self._items.append((self._name_of(projection), node))
                if node.contains & VOLATILE:
                    self._volatile.append((expression, node))
                if projection.aliased:
                    aliases.add(projection.name, expression, node)
                continue
            try:
                columns = self._star(projection, star)
            except Error as e:
                raise blamed(e, star) from None
            self._binder.count(len(columns))
            self._items += [(name, replace(node, at=star.at)) for name, node in columns]
        self._items = self._items if self._stars is None else self._stars.distinguished(self._items)
        return aliases

    def _name_of(self, projection: pb.Projection) -> str:
        """Return the name of a result column. The client takes ``key.size`` for metadata, even in a table ``key``."""
        own = projection.name.removeprefix("key.")
        if own == projection.name or projection.aliased or not self._context.dialect.prefers_sources:
            return projection.name
        member = self._names.nearest_member("key")
        return own if member is not None and member.lists(own) else projection.name

    def _position(self, expression: pb.Expression, base: int, clause: str) -> Node | None:
        """Return the item of the SELECT list for a position such as the 2 in ``ORDER BY 2``. An expression with
        ``random`` also means the item with its text, and is not computed again."""
        for written, node in self._volatile:
            if written == expression:
                return node
        place = lone(expression, (pb.OP_CONSTANT,), base)
        if place is None or not place.step.flags & PLACE or type(place.value) is not int:
            return None
        if not 1 <= place.value <= len(self._items):
            message = f"{clause} position {place.value} is not in select list"
            raise blamed(errors.error(errors.INVALID_REFERENCE, message), place)
        return self._items[place.value - 1][1]

    def _by_name(self, expression: pb.Expression) -> Node | None:
        """Return the item of the SELECT list that has this name, if there is just one."""
        column = lone(expression, (pb.OP_COLUMN,))
        if column is None or len(column.parts) > 1:
            return None
        name = exact(column.parts[0])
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
        for expression, base in zip(command.group_by, self._bases.group_by, strict=True):
            try:
                item = self._position(expression, base, "GROUP BY") or self._exact_result(expression)
                keys.append(item or self._bind(expression, base))
            except Error as e:
                # as in PostgreSQL, a name that no source has can be that of a result column
                if e.sqlstate != errors.UNKNOWN_COLUMN or (node := self._by_name(expression)) is None:
                    raise
                keys.append(node)
        refuse(keys, AGGREGATE | WINDOW, "GROUP BY")
        if command.grouping_sets:
            return self._with_items_apart(keys)
        if self._context.dialect.resolves_overloads:  # GROUP BY n::int also groups by the integer n
            keys += [own for key in keys if (own := _without_redundant_cast(self._context, key)) is not key]
        # operators on a whole row read its columns
        rows = [self._context.nodes.rows.get(key.identity) for key in keys if self._context.dialect.has_records]
        return [*keys, *[node for row in rows if row for node in (*row.columns, row.exists) if node is not None]]

    def _exact_result(self, expression: pb.Expression) -> Node | None:
        """Return the item of the SELECT list for a name after GROUP BY that no source has in this very case."""
        column = lone(expression, (pb.OP_COLUMN,))
        if column is None or not self._context.dialect.prefers_exact_case or self._names.has_exactly(column.parts[0]):
            return None
        return self._by_name(expression)

    def _with_items_apart(self, keys: Sequence[Node]) -> list[Node]:
        """Return the keys of grouping sets. A result column among them is NULL in a total by itself, even if it is a
        constant, or equals an earlier such column."""
        nodes = self._context.nodes
        apart: dict[Node, Node] = {}
        seen: set[int] = set()
        # ``ARRAY[1]`` is one constant, which must mean the first equal result column, as its position would
        arrays = {node.identity: node for _, node in self._items[::-1] if _is_constant_array(node)}
        keys = [key if any(key is node for _, node in self._items) else arrays.get(key.identity, key) for key in keys]
        chosen = set(keys)
        for node in [node for _, node in self._items if node in chosen]:
            is_repeated = node.identity in seen
            if node.op == pb.OP_CONSTANT or is_repeated:
                apart[node] = nodes.apart(node)
            seen.add(node.identity)
        # of equal constant expressions, only the first can be a key
        for node in [node for _, node in self._items if not (node in chosen or node.slots or node.contains)]:
            if node.identity in seen and _is_computed(node):
                apart[node] = replace(node, identity=nodes.of_both(node, node))
            seen.add(node.identity)
        self._items = [(name, apart.get(node, node)) for name, node in self._items]
        return [apart.get(key, key) for key in keys]

    def _keep_constants(self, having: Sequence[Node], keys: Sequence[Node]) -> list[Node]:
        """Let a constant operand or condition keep its value in a total, although it equals a key of the grouping sets.
        Return the conditions of HAVING."""
        constants = {key.identity for key in keys if _is_computed(key) and not (key.slots or key.contains)}
        grouped = {key.identity for key in keys}
        nodes = self._context.nodes

        def enters(node: Node) -> bool:
            return node.identity not in grouped and not node.kind & AGGREGATE and node.name != "grouping"

        def kept(node: Node) -> Node:
            return replace(node, identity=nodes.of_both(node, node)) if node.identity in constants else node

        conditions = [*map(kept, having)]
        roots = [*[node for _, node in self._items], *conditions] if constants else []
        for node in filter(enters, walk(roots, enters)):
            node.children = [*map(kept, node.children)]
        return conditions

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
        if node is None and count_steps(expression) == 1:
            node = self._bind(expression, base, groups=self._is_grouped)
        node = node or self._condition(expression, base, clause, groups=self._is_grouped)
        if command.distinct and all(node.identity != one.identity for _, one in self._items):
            message = "for SELECT DISTINCT, ORDER BY expressions must appear in select list"
            raise errors.error(
                errors.INVALID_REFERENCE, message, item=base + count_steps(expression), part=pb.PART_STEP
            )
        return [whole_rows.as_record(nodes, node) if self._context.dialect.has_records else node]


def _without_redundant_cast(context: Context, node: Node) -> Node:
    typed = preview(context.builder, node) if node.is_cast else None
    return node.children[0] if typed is not None and typed.cast is not None and typed.cast.is_redundant else node


def _is_constant_array(node: Node) -> bool:
    return node.op == pb.OP_CONSTANT and bool(node.step.flags & AS_WRITTEN)


def _is_computed(node: Node) -> bool:
    """Return whether a node has operands, or is a call without any that always has one value, such as ``pi()``."""
    function = functions.find(node.name) if node.op == pb.OP_CALL else None
    return bool(node.children) or (function is not None and function.volatility is Volatility.IMMUTABLE)


def _check(command: pb.SelectCommand) -> None:
    if command.offset > INTEGER_MAX or command.limit > INTEGER_MAX:
        raise errors.error(errors.INVALID, "LIMIT and OFFSET must be 64-bit integers")
    if command.HasField("write"):
        raise errors.error(
            errors.NOT_SUPPORTED,
            "a data-modifying WITH query can be referenced only if it has RETURNING and appears earlier in the "
            "top-level WITH clause",
        )
    if not command.projections:
        raise errors.error(errors.INVALID, "SELECT requires at least one column")


def _listed(command: pb.SelectCommand) -> list[pb.Expression]:
    """Return the expressions after SELECT and ORDER BY."""
    return [*[one.expression for one in command.projections], *[one.expression for one in command.order_by]]


def _has_groups(command: pb.SelectCommand) -> bool:
    return bool(command.group_by or command.group_all or command.grouping_sets or command.HasField("having"))


def _has_aggregate(expressions: Sequence[pb.Expression]) -> bool:
    return any(functions.is_of(name, Aggregate) for one in expressions for name in calls_without_window(one))


def _is_plain(command: pb.SelectCommand, query: Query) -> bool:
    """Return whether a statement has a row for each of some pairs of one namespace, and no other queries."""
    if query.has_others or command.sources or command.joins or command.distinct_on or not query.sources:
        return False
    calls = (call for one in _listed(command) for call in nodes_with(one, (pb.OP_CALL,)))
    return not _has_groups(command) and not any(
        call.step.clauses or isinstance(functions.find(call.name), Aggregate | RowFunction) for call in calls
    )


def _stands_alone(command: pb.SelectCommand, outer: Names) -> bool:
    """Return whether a subquery of ON CONFLICT names no column. ``(SELECT count(*))`` is then the same as in VALUES."""
    if not outer.is_conflict or outer.nest.outer.context.dialect.prefers_sources:
        return False
    return not any(uses(one, (pb.OP_COLUMN, pb.OP_STAR_OF)) for one in expressions_of(command))


def _reads_session(command: pb.SelectCommand, outer: Names | None) -> bool:
    """Return whether a query without FROM reads the namespace in use. Inside a query with sources, it never does: its
    names are theirs. Otherwise it does if it has a column, or an aggregate."""
    if outer is not None and outer.has_sources and not _stands_alone(command, outer):
        return False
    known = CLOCKS | {
        one.name.lower() for one in command.projections if one.aliased and not uses(one.expression, (pb.OP_COLUMN,))
    }
    for expression in expressions_of(command):
        for node in nodes_with(expression, (pb.OP_COLUMN, pb.OP_CALL, *STARS)):
            is_column = node.op == pb.OP_COLUMN and (len(node.parts) > 1 or node.parts[0].lower() not in known)
            if is_column or node.op in STARS or (node.op == pb.OP_CALL and functions.is_of(node.name, Aggregate)):
                return True
    return False
