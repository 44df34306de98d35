"""Plan a SELECT: decide on the stages that compute its result, such as reading, filtering and sorting."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from functools import partial
from itertools import accumulate
from typing import Any

from kvql import errors
from kvql.names import exact
from kvql.result import ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql_server import expressions
from kvql_server.access.catalog import Namespace
from kvql_server.engines.base import Order
from kvql_server.expressions import Builder, Grouping, Item, Scope, check_grouped
from kvql_server.expressions.access_path import FULL
from kvql_server.expressions.generated import cells, first_function
from kvql_server.expressions.items import PLACE
from kvql_server.expressions.reuse import Translated
from kvql_server.history import as_of
from kvql_server.query import groups, index_choice
from kvql_server.query.pipeline import Stage
from kvql_server.request import expiry
from kvql_server.request.context import Call
from kvql_server.statements.read.stages import Plan, Rows, Stages
from kvql_server.transaction import Transaction


class Planner(Stages):
    """Builds the plan of one SELECT."""

    def __init__(
        self, reader: as_of.Reader, transaction: Transaction, call: Call, namespace: str, record: Namespace
    ) -> None:
        command = call.request.select
        aliases = {p.name: p.expression for p in reversed(command.projections) if p.aliased and p.name}
        self.history = isinstance(reader, as_of.History)
        name = command.alias or namespace
        self.scope = Scope(
            name,
            record.fields,
            aliases=aliases,
            kinds_of=partial(reader.kinds, namespace),
            history=self.history,
            renamed={} if name == namespace else {namespace: name},
        )
        builder = Builder(self.scope, transaction.time, call.settings.expression_steps_max, call.places)
        super().__init__(reader, transaction, call, namespace, record, builder)
        self.builder.clause = "SELECT"
        self.projections = list(expressions.projected(command.projections, self.scope))
        self.bases = bases(command)
        self.translated: tuple[Rows, Translated] | None = None
        """How the rows are computed, if the statement has no groups."""
        self._positions: dict[bytes, int] = {}
        """Maps each expression of the SELECT list, in serialized form, to its index in the list."""

    def plan(self) -> Plan:
        if (
            self.call.request.tell_expiry
            and not self._is_grouped()
            and expiry.is_missing([p[0] for p in self.projections])
        ):
            self.projections.append((expiry.COLUMN.name, expiry.EXPRESSION, 0))
        self._where()
        return self._finished(self._grouped() if self._is_grouped() else self._plain())

    def _columns_of(self, items: list[Item]) -> tuple[ResultColumn, ...]:
        return tuple(
            [ResultColumn(name, item.type) for (name, _, _), item in zip(self.projections, items, strict=True)]
        )

    def _is_grouped(self) -> bool:
        command = self.command
        if command.group_by or command.group_all or command.HasField("having"):
            return True
        programs = [p.expression for p in command.projections] + [o.expression for o in command.order_by]
        return any(expressions.has_aggregate(e) for e in programs)

    def _where(self) -> None:
        if not self.command.HasField("where"):
            return
        where, builder = self.command.where, self.builder
        self.path, self.condition = expressions.condition_of(builder, where, self.bases["where"])
        builder.clause = "SELECT"
        if not self.condition:
            return
        self._look_up(where, self.scope)
        if self.lookup is None:
            self._use_columns(where)

    # ── a row for each pair ───────────────────────────────────────────────────────────────────────────────────

    def _plain(self) -> tuple[ResultColumn, ...]:
        builder, command = self.builder, self.command
        aliases, self.scope.aliases = self.scope.aliases, {}
        items = [builder.program(expression, base) for _, expression, base in self.projections]
        self.scope.aliases = aliases
        orders = self._orders(items)
        by_key = self._order_of_reading(orders)
        count = self._rows_wanted()
        if count is not None and (not orders or by_key):
            if command.distinct:
                self.columns = None  # how many pairs DISTINCT reads depends on the size of the pages
            else:
                self.count = count
        elif count and not command.distinct and (lookup := index_choice.for_order(self, orders, count)) is not None:
            self.lookup, self.columns, self.rows.wanted = lookup, None, count
        elif count and not command.distinct:
            if not self.condition:
                self._use_columns(None)
            if self.columns is not None and not self.columns.first(items, orders, count) and not self.condition:
                self.columns = None
        elif command.distinct:
            if not self.condition:
                self._use_columns(None)
            if self.columns is not None and not self.columns.distinct(items) and not self.condition:
                self.columns = None
        order: Order = by_key or ("any" if orders and not command.distinct else "key")
        row, reverse = cells(builder, items), None
        if orders and not by_key:
            tie = ("k", "e.revision") if self.history else ("k",)
            key, reverse = _sort_key(builder, orders, tie)
            row = f"({key}, {row})"
        translate = expressions.page_function if self.count is None else first_function
        function = translate(builder, row, self.condition)
        recipe = index_choice.recipe(command.where, self.scope, self.record, self.lookup)
        rows = Rows(self._columns_of(items), order, reverse, self.count is not None, recipe)
        self._select_rows(rows, function, ", ".join(self._text(e) for _, e, _ in self.projections))
        self.translated = rows, Translated(builder, self.path, function)
        return rows.columns

    def _order_of_reading(self, orders: list[tuple[pb.Ordering, Item]]) -> Order | None:
        """Return the order in which to read the pairs so that the result needs no sorting. Return None if it must be
        sorted."""
        if not self.transaction.abilities.sorts_keys or (self.history and orders and orders[0][0].descending):
            return None
        if len(orders) != 1 or not orders[0][1].is_key:
            return None
        return "reverse" if orders[0][0].descending else "key"

    # ── a row for each group ──────────────────────────────────────────────────────────────────────────────────

    def _grouped(self) -> tuple[ResultColumn, ...]:
        builder, command = self.builder, self.command
        grouping = Grouping()
        builder.grouping = grouping
        self.scope.aliases_always = True
        self._group_by(grouping)
        aliases, self.scope.aliases = self.scope.aliases, {}
        items = [check_grouped(builder.program(e, base)) for _, e, base in self.projections]
        self.scope.aliases = aliases
        having = ""
        if command.HasField("having"):
            builder.clause = "HAVING"
            having = check_grouped(builder.program(command.having, self.bases["having"])).truth
        self.scope.aliases_always = False
        orders = [(o, check_grouped(item)) for o, item in self._orders(items)]
        if not self.condition and (grouping.groups or not self._is_count(grouping)):
            self._use_columns(None)
        from_columns = self.columns is not None and self.columns.group(grouping)
        if not from_columns and not self.condition:
            self.columns = None
        self._read("any" if self._order_is_free(grouping) else "key")
        self._groups(grouping, from_columns)
        row, reverse = cells(builder, items), None
        if orders:
            key, reverse = _sort_key(builder, orders)
            row = f"({key}, {row})"
        function = expressions.group_function(builder, row, having)
        shown = ", ".join(self._text(e) for _, e, _ in self.projections)

        async def rows(pages: groups.Groups) -> AsyncIterator[Any]:
            async for page in pages:
                found = function(page)
                if found:
                    yield found

        if having:
            self.stages.append(Stage("having", self._text(command.having), rows))
            self.stages.append(Stage("project", shown))
        else:
            self.stages.append(Stage("project", shown, rows))
        self._arrange(reverse)
        return self._columns_of(items)

    def _group_by(self, grouping: Grouping) -> None:
        """Compile the GROUP BY clause. It can name columns, aliases, positions in the SELECT list, or ALL."""
        builder, command = self.builder, self.command
        builder.clause = "GROUP BY"
        builder.about_rows = True
        programs: list[tuple[pb.Expression, int, bool]] = []
        """The expressions, their positions in the statement, and whether they are items of the SELECT list."""
        if command.group_all:
            programs = [(e, base, True) for _, e, base in self.projections if not expressions.has_aggregate(e)]
        for expression, base in zip(command.group_by, self.bases["group_by"], strict=True):
            item_of_list = self._position(expression, "GROUP BY", base)
            if item_of_list is None:
                item_of_list = self._aliased(expression)
            if item_of_list is None:
                programs.append((expression, base, False))
            else:
                programs.append((*self.projections[item_of_list][1:], True))
        aliases = self.scope.aliases
        for expression, base, is_listed in programs:
            last = base + len(expression.steps) - 1
            if expressions.has_aggregate(expression):
                raise _at(last, errors.GROUPING, "aggregate functions are not allowed in GROUP BY")
            self.scope.aliases = {} if is_listed else aliases  # in x + 1 AS x, the first x is the column
            item = builder.program(expression, base)
            if item.aggregated:  # an alias in GROUP BY may stand for an expression with an aggregate, which is an error
                raise _at(last, errors.GROUPING, "aggregate functions are not allowed in GROUP BY")
            if not item.is_constant:
                item.loose = None
                grouping.add(item)
        self.scope.aliases = aliases
        builder.clause = "SELECT"
        builder.about_rows = False

    def _order_is_free(self, grouping: Grouping) -> bool:
        """Return whether a query with groups gives the same result if the pairs are read in another order. It does not
        if it uses string_agg, or if a group has equal values of different types, such as 1 and 1.0."""
        if not grouping.groups and all(a.name == "count" and not a.distinct for a in grouping.aggregates):
            return True
        if not self.transaction.abilities.sorts_keys and any(a.name == "string_agg" for a in grouping.aggregates):
            raise errors.error(
                errors.NOT_SUPPORTED, "string_agg is not supported here: the store does not sort its keys"
            )
        kinds = self.scope.kinds
        single = kinds is not None and len(kinds) <= 1 and Json not in kinds
        return single and not any(a.name == "string_agg" for a in grouping.aggregates)

    def _groups(self, grouping: Grouping, from_columns: bool) -> None:
        builder, condition = self.builder, self.condition
        if self.condition:
            self.stages.append(Stage("filter", self._filter_detail()))
        names = ", ".join(sorted({a.name for a in grouping.aggregates})) or "no aggregates"
        if not grouping.groups and not self.command.group_by and not self.command.group_all:
            if self._is_count(grouping):
                what = f"all pairs of namespace {self.namespace}{as_of.suffix(self.reader)}"
                self.stages = [Stage("count", what, self._counted)]
                return
            run = groups.whole(builder, grouping, condition, self.memory, self.call.work)
            stage = Stage("aggregate", names, run)
        else:
            shown = [self._text(e) for e in self.command.group_by] or ["ALL"]
            run = groups.grouped(builder, grouping, condition, self.memory, self.call.work)
            stage = Stage("group", f"by {', '.join(shown)}: {names}", run)
        if self.columns is not None and from_columns:
            stage.run = groups.from_columns(self.columns, self.memory, run)
        self.stages.append(stage)

    def _is_count(self, grouping: Grouping) -> bool:
        """Return whether the query is count(*) over all pairs of a namespace. The engine always knows this number, so
        no pairs must be read."""
        only = [a for a in grouping.aggregates if a.arguments or a.condition]
        return not only and not self.condition and self.path == FULL

    async def _counted(self, _: None) -> groups.Groups:
        grouping = self.builder.grouping
        count = await self.reader.count(self.namespace, self.call.work.turn)
        assert grouping is not None, "a plain SELECT has no stage of this kind"
        yield [((), (count,) * len(grouping.aggregates))]

    # ── order ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _orders(self, items: list[Item]) -> list[tuple[pb.Ordering, Item]]:
        """Compile the ORDER BY clause. It can have positions in the SELECT list, aliases, names of result columns, and
        other expressions."""
        out = []
        names = {name: i for i, (name, _, _) in reversed(list(enumerate(self.projections)))}
        by_name = self.builder.grouping is not None
        self._positions = {_written(e): i for i, (_, e, _) in reversed(list(enumerate(self.projections)))}
        self.scope.aliases_first = True
        self.builder.clause = "ORDER BY"
        for ordering, base in zip(self.command.order_by, self.bases["order_by"], strict=True):
            position = self._position(ordering.expression, "ORDER BY", base)
            if position is None and by_name:
                position = names.get(_single_name(ordering.expression))
            if position is None:
                position = self._same(ordering.expression, names)
            if (
                position is None
                and self.command.distinct
                and _single_name(ordering.expression) not in self.scope.aliases
            ):
                raise _at(
                    base + len(ordering.expression.steps) - 1,
                    errors.INVALID_REFERENCE,
                    "for SELECT DISTINCT, ORDER BY expressions must appear in select list",
                )
            out.append(
                (ordering, items[position] if position is not None else self.builder.program(ordering.expression, base))
            )
        self.scope.aliases_first = False
        self.builder.clause = "SELECT"
        return out

    def _position(self, expression: pb.Expression, clause: str, base: int) -> int | None:
        """Return an index in the SELECT list for a position such as the 2 in ``ORDER BY 2``. Return None for any other
        expression."""
        if (
            len(expression.steps) != 1
            or expression.steps[0].op != pb.OP_CONSTANT
            or not expression.steps[0].flags & PLACE
        ):
            return None
        numbers = expression.constants.integers
        if len(numbers) != 1 or expression.constants.types != b"\x03":
            return None
        if not 1 <= numbers[0] <= len(self.projections):
            raise _at(base, errors.INVALID_REFERENCE, f"{clause} position {numbers[0]} is not in select list")
        return numbers[0] - 1

    def _aliased(self, expression: pb.Expression) -> int | None:
        """Return the index of the item in the SELECT list for whose alias the expression stands, or None."""
        alias = self.scope.alias([*expression.names]) if _single_name(expression) else None
        return None if alias is None else next((i for i, (_, e, _) in enumerate(self.projections) if e == alias), None)

    def _same(self, expression: pb.Expression, names: dict[str, int]) -> int | None:
        """Return the index at which the SELECT list contains ``expression``, or None if it does not contain it."""
        name = _single_name(expression)
        return names.get(name) if name in self.scope.aliases else self._positions.get(_written(expression))


def _written(expression: pb.Expression) -> bytes:
    return expression.SerializeToString(deterministic=True)


def _single_name(expression: pb.Expression) -> str:
    if len(expression.steps) == 1 and expression.steps[0].op == pb.OP_COLUMN and len(expression.names) == 1:
        return exact(expression.names[0])
    return ""


def _sort_key(
    builder: Builder, orders: Sequence[tuple[pb.Ordering, Item]], tie: Sequence[str] = ()
) -> tuple[str, bool]:
    """Return the Python expression that computes the sort key of a row, and whether to sort in reverse. ``tie`` has
    further Python expressions, which decide between rows that are equal in all columns of ORDER BY."""
    reverse = orders[0][0].descending
    parts = []
    for ordering, item in orders:
        builder.heavy = builder.heavy or item.type in (None, Type.JSON)
        key = f"order_key({item.code})"
        if ordering.HasField("nulls_first") and ordering.nulls_first is ordering.descending:
            # first compare whether the values are NULL; otherwise, NULL would come at the wrong end of the result
            key = f"({item.code} is None, {key})"
        parts.append(key if ordering.descending is reverse else f"Descending({key})")
    return f"({builder.spread([*parts, *tie])})", reverse


def bases(command: pb.SelectCommand) -> dict[str, Any]:
    """Return how many expression steps (operators, constants and names) of a SELECT come before each of its clauses.
    Errors need these numbers to say which step of the statement is wrong."""
    base = sum(len(p.expression.steps) for p in command.projections)
    out: dict[str, Any] = {"where": base}
    base += len(command.where.steps)
    *out["group_by"], base = accumulate((len(group.steps) for group in command.group_by), initial=base)
    out["having"] = base
    base += len(command.having.steps)
    *out["order_by"], base = accumulate((len(order.expression.steps) for order in command.order_by), initial=base)
    out["as_of"] = base
    return out


def _at(base: int, sqlstate: str, message: str) -> errors.Error:
    return errors.error(sqlstate, message, item=base + 1, part=pb.PART_STEP)
