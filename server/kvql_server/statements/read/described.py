"""Plan a statement only for the types of its columns and parameters."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from copy import copy
from datetime import timedelta
from functools import cache, partial
from typing import Any, Final, NamedTuple, TypeAlias

from kvql import ast, compiler, values
from kvql.compiler.public_names import with_public
from kvql.errors import Error
from kvql.language.dialects import POSTGRES, copy_rules
from kvql.node import Node as Syntax
from kvql.node import changed, found, replaced
from kvql.protocol.commands import properties_of
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.sql_types import OF_STORED, SQL_TYPES, SqlType, named
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.request.feature_detection import command_of
from kvql_server.sql.context import sql_context
from kvql_server.sql.costing import steps_of, total_steps
from kvql_server.sql.expressions.library.operand_coercion import OF_FIELD
from kvql_server.sql.expressions.library.operand_types import AS_JSON_TYPE, NULL_TYPE, OperandType, exactly
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.trees import Node, Nodes
from kvql_server.sql.planning import write_plans
from kvql_server.sql.planning.names import Nest, Pairs
from kvql_server.sql.planning.queries import Planner
from kvql_server.sql.planning.sources import Plan
from kvql_server.sql.planning.table_opening import STATEMENT
from kvql_server.sql.planning.writes import WriteBinder, expressions_in, first_step, from_clause
from kvql_server.sql.resolving import Resolver
from kvql_server.sql.type_inference import Column, Description
from kvql_server.sql.type_inference.document_field_types import Relied
from kvql_server.sql.type_inference.parameters import BOOL, INT8, INTERVAL, MARK, TEXT, Parameters, type_of
from kvql_server.statements.read import history_columns, planned
from kvql_server.transaction import Transaction

_OPERANDS: Final[dict[str, tuple[SqlType, Any]]] = {
    **dict.fromkeys(("limit", "offset", "batch_size", "revision", "from_revision"), (INT8, 1)),
    **dict.fromkeys(("key", "keys", "new_key", "comment", "message", "password", "key_like"), (TEXT, "")),
    "timestamp": (named("timestamptz"), None),
    **dict.fromkeys(("ttl", "lease", "wait"), (INTERVAL, timedelta(seconds=1))),
}
"""The fields of the syntax tree that are no expressions, each with its type and a valid value."""

_READ_FIRST: Final = {"with_": -2, "source": -1}
"""PostgreSQL reads these clauses before the others, and the first use of a parameter decides its type."""
_ROUNDS_MAX: Final = 8
_LIST_MAX: Final = 64

Meaning: TypeAlias = frozenset[tuple[str, str]]
"""The tables and columns from which a value comes unchanged."""


class _Columns(NamedTuple):
    columns: tuple[Column, ...] | None
    seen: tuple[Relied, ...] = ()


async def columns_of(transaction: Transaction, call: Call) -> tuple[Column, ...] | None:
    """Return the columns of a request, or None if only its result can tell them."""
    if call.request.mode not in (pb.MODE_RUN, pb.MODE_DRY_RUN):
        return None
    return (await _columns(transaction, call, call.request, Parameters())).columns


async def meanings_of(transaction: Transaction, call: Call) -> list[Meaning]:
    """Return the meaning of each name in a query and its views, and of each column that they compare."""
    planner = await planner_of(transaction, call)
    tables = {one.entries: one.table.name for one in planner.pairs}

    def meaning(root: Node) -> Meaning:
        found = set()
        seen = set()
        waiting = [root.reference]
        for reference in waiting:
            if reference is None:
                continue
            slot = reference.slot
            if slot in tables:
                found.add((tables[slot], "".join(reference.found.path[:1])))
            elif slot not in seen:
                seen.add(slot)
                waiting += [slot.origin, *[node.reference for node in planner.context.made_of.get(slot, ())]]
        return frozenset(found)

    named = [node for bound in planner.binder.bound for node in bound.names.values()]
    return [*map(meaning, named), *map(meaning, planner.binder.compared)]


async def planner_of(
    transaction: Transaction, call: Call, constant: Callable[[Nodes, Node], Node | None] | None = None
) -> Planner:
    """Plan a query without running it. ``constant`` can return another node for a constant."""
    planning = _Planning(call.request, Parameters())
    planning.constant = constant or planning.constant
    command = call.request.select
    with ExitStack() as closing:
        planner, _ = await planned.planned(transaction, call, command, range(steps_of(command)), closing, planning.plan)
    return planner


async def describe(
    transaction: Transaction, call: Call, statement: ast.Statement, given: Sequence[SqlType | None] = ()
) -> Description:
    """Describe a statement under the rules of ``call.request``. ``given`` are the types that the client has chosen."""
    if len(given) > _LIST_MAX:
        with suppress(Error):  # only the whole statement gives an error its position
            return await _described(transaction, call, statement, given, shortens=True)
    return await _described(transaction, call, statement, given, shortens=False)


async def _described(
    transaction: Transaction, call: Call, statement: ast.Statement, given: Sequence[SqlType | None], *, shortens: bool
) -> Description:
    weight = 0 if statement.span is None else statement.span.end - statement.span.start
    parameters = Parameters(given)
    history_key = await _history_key(transaction, call, statement)
    inner, request = await time_slices.aside(
        call.work, weight, lambda: _compiled(statement, parameters, call, history_key, shortens=shortens)
    )
    if request.resolves or call.lane.path.is_active:
        await (await Resolver.of(transaction, call)).request(request)
    copy_rules(call.request, request)
    request.namespace, is_open = call.request.namespace, None in parameters.types
    columns, seen = await _with_types(transaction, call, request, parameters)
    types = tuple([sql or TEXT for sql in parameters.types])
    if is_open and columns:
        columns, _ = await _columns(transaction, call, request, Parameters(types))
    columns = columns if inner is statement else None
    casts_texts = any(types[number].category == "S" for number in parameters.later)
    if request.WhichOneof("command") and (casts_texts or any(class_of(sql).casts_parameters for sql in types)):
        return Description(
            types, columns, await time_slices.aside(call.work, weight, lambda: _cast(statement, types)), seen
        )
    return Description(types, columns, statement, seen)


async def _history_key(transaction: Transaction, call: Call, statement: ast.Statement) -> tuple[str, ...]:
    """Return the columns of the primary key that the condition of SHOW HISTORY OF can use."""
    if not isinstance(statement, ast.ShowHistory) or statement.namespace is None or not found(statement, ast.Param):
        return ()
    resolver = await Resolver.of(transaction, call)
    name = await resolver.name(with_public(statement.namespace.text))
    record = await call.access.catalog.namespace(transaction, name)
    return record.primary_key.columns if record is not None and record.primary_key else ()


async def _with_types(transaction: Transaction, call: Call, request: pb.Request, parameters: Parameters) -> _Columns:
    """Plan a request to type its parameters. A later use may fail for lack of the type that an earlier one has just
    given; then plan it again."""
    for _ in range(_ROUNDS_MAX):
        before = parameters.types.count(None)
        try:
            columns = await _columns(transaction, call, request, parameters)
        except Error as e:
            has_more = parameters.types.count(None) < before
            if not e.sqlstate.startswith(("42", "22")) or not (has_more or parameters.settle()):
                raise
        else:
            parameters.settle()
            return columns
    parameters.settle()
    return await _columns(transaction, call, request, parameters)


def _compiled(
    statement: ast.Statement, parameters: Parameters, call: Call, history_key: tuple[str, ...], *, shortens: bool
) -> tuple[Any, pb.Request]:
    """Return the part of a statement that can be planned, and its request with a mark for each parameter."""
    count = max([one.name + 1 for one in found(statement, ast.Param) if isinstance(one.name, int)], default=0)
    parameters.types += [None] * (count - len(parameters.types))
    inner: Any = statement
    while (part := getattr(inner, "statement", None) or getattr(inner, "query", None)) is not None:
        inner = part
    plain = _without_operands(inner, parameters) if count else inner
    if shortens:
        plain = replaced(plain, ast.In, partial(_shortened, parameters.types))
    if isinstance(plain, ast.Watch | ast.Restore | ast.PurgeRows) and plain.namespace is not None and count:
        inner, plain = None, ast.Delete(plain.namespace, plain.where, members=getattr(plain, "members", False))
    if found(plain, ast.Report):
        plain = replaced(plain, ast.Select, _with_bare_reports)
    if isinstance(plain, ast.RestoreRevision | ast.ShowDiff) and plain.where is not None and count:
        plain = ast.ShowHistory(where=plain.where)
    if isinstance(plain, ast.ShowHistory) and count:
        inner, plain = None, history_columns.as_select(plain, history_key)
    if not isinstance(plain, ast.Select | ast.Take) and not hasattr(plain, "returning"):
        inner, plain = None, getattr(plain, "select", None) if count else None
    if call.lane.path.is_active:
        plain = with_public(plain)
    marks = compiler.Parameters(range(MARK, MARK + count))
    marks.dialect = POSTGRES
    return inner, pb.Request() if plain is None else compiler.compile_statement(plain, marks)


def _with_bare_reports(query: ast.Select) -> ast.Select:
    """Reduce each report in a query to its columns, and move its condition to where planning types the parameters."""
    made: ast.Select
    if not isinstance(query.source, ast.Report):
        fields = {name: replaced(getattr(query, name), ast.Select, _with_bare_reports) for name in query._fields}
        made = changed(query, **fields)
        return made
    report = query.source.statement
    if isinstance(report, ast.ShowPrefixes):
        made = changed(query, source=ast.Report(ast.ShowPrefixes()))
        return made
    where = None
    if found(report.where, ast.Param):
        listing = report if isinstance(report, ast.ShowHistory) else ast.ShowHistory(where=report.where)
        where = ast.Exists(history_columns.as_select(listing, ()))
    made = changed(query, source=ast.Report(type(report)(verbose=report.verbose)), where=where)
    return made


def _shortened(types: Sequence[SqlType | None], test: ast.In) -> ast.In:
    """Leave out of a list the parameters that have the same types and casts as many earlier ones."""
    counts = Counter[object]()
    kept = []
    for item in test.items:
        cast, operand = (item.type, item.operand) if isinstance(item, ast.Cast) else (None, item)
        sql = types[operand.name] if isinstance(operand, ast.Param) and isinstance(operand.name, int) else None
        counts[cast, sql] += 1
        if sql is None or counts[cast, sql] <= _LIST_MAX:
            kept.append(item)
    made: ast.In = changed(test, items=tuple(kept))
    return made


def _without_operands(node: Any, parameters: Parameters, field: str = "") -> Any:
    """Type the parameters of casts and of clauses such as TTL. Replace those that the planning would need."""
    if isinstance(node, ast.Cast) and isinstance(node.operand, ast.Param) and isinstance(node.operand.name, int):
        parameters.meet(node.operand.name, SQL_TYPES.get(node.type.name))  # the planning finds an enum
    if isinstance(node, ast.Param) and isinstance(node.name, int):
        sql, valid = _OPERANDS.get(field, (None, None))
        parameters.meet(node.name, sql)
        return node if sql is None else ast.Literal(valid)
    if isinstance(node, ast.RestoreRevision | ast.ShowDiff):
        _without_operands((node.first, node.last), parameters, "revision")
    if isinstance(node, tuple):
        return tuple([_without_operands(one, parameters, field) for one in node])
    if not isinstance(node, Syntax) or isinstance(node, ast.Literal | ast.Param | ast.Column):
        return node
    fields = sorted(node._fields, key=lambda name: _READ_FIRST.get(name, 0))
    made = changed(node, **{name: _without_operands(getattr(node, name), parameters, name) for name in fields})
    if isinstance(node, ast.AsOf | ast.Frame) and found(node, ast.Param):
        return None
    return made


def _cast(node: Any, types: Sequence[SqlType], is_guarded: bool = False) -> Any:
    """Return a tree with casts around parameters. ``is_guarded`` says that a condition may skip the node."""
    if isinstance(node, ast.Param) and isinstance(node.name, int) and class_of(types[node.name]).casts_parameters:
        return ast.Cast(node, ast.TypeName(types[node.name].cast_name), span=node.span)
    if isinstance(node, tuple):
        return tuple([_cast(one, types, is_guarded) for one in node])
    if not isinstance(node, Syntax):
        return node
    if isinstance(node, ast.Cast) and isinstance(node.operand, ast.Param) and isinstance(node.operand.name, int):
        sql = types[node.operand.name]
        if SQL_TYPES.get(node.type.name) == sql:
            return node
        if is_guarded and sql.name in ("text", "varchar"):  # as in CASE WHEN $1 <> '' THEN $1::uuid END
            return changed(node, operand=ast.Cast(node.operand, ast.TypeName("text"), span=node.operand.span))
    is_guarded |= isinstance(node, ast.Case | ast.Or)
    fields = [name for name in node._fields if name not in _OPERANDS]
    return changed(node, **{name: _cast(getattr(node, name), types, is_guarded) for name in fields})


async def _columns(transaction: Transaction, call: Call, request: pb.Request, parameters: Parameters) -> _Columns:
    kind = request.WhichOneof("command")
    is_write = properties_of(request).is_planned
    if not is_write and kind not in ("select", "writing_select"):
        return _Columns(None)
    has_rows = not is_write or bool(command_of(request).returning)
    if not has_rows and None not in parameters.types:
        return _Columns(())
    planning = _Planning(request, parameters)
    own, command = call.nested(planning.request), planning.request.select
    steps = range(planning.own_steps, planning.own_steps + steps_of(command))
    try:
        with ExitStack() as closing:
            planner, plan = await planned.planned(transaction, own, command, steps, closing, planning.plan)
    except Error as e:
        if not planning.can_locate(e):
            e.item, e.part = 0, 0
        raise
    columns = planned.typed_columns(planner, plan)
    seen = [Relied(one.namespace, not one.is_current, one.relied) for one in planned.tables_of(planner) if one.relied]
    return _Columns(columns if has_rows else (), tuple(seen))


class _Planning:
    """Plans a request for its types. The query in the place of a write serves to open its sources."""

    def __init__(self, request: pb.Request, parameters: Parameters) -> None:
        self.request, self._parameters = copy(request), parameters
        self.constant: Callable[[Nodes, Node], Node | None] = parameters.node
        self.writes = {at: one.write for at, one in enumerate(request.queries) if one.HasField("write")}
        self._inserted: dict[int, int] = {}
        """For each INSERT … SELECT: the index of its query."""
        self.own_steps = 0
        """If the statement is a write: the steps of its clauses. Its sources and queries get the later numbers."""
        if properties_of(request).is_planned:
            self.writes[STATEMENT] = request
            command = command_of(request)
            self.own_steps = first_step(command) + total_steps(expressions_in(command))
        else:
            self.request.select.CopyFrom(command_of(request))
        for index, write in self.writes.items():
            query = self.request.select if index == STATEMENT else self.request.queries[index]
            query.ClearField("write")
            command = command_of(write)
            query.sources.extend(from_clause(command, command.namespace))
            query.projections.extend(command.returning)
            if write.insert.HasField("select"):
                self._inserted[index] = len(self.request.queries)
                self.request.queries.append(write.insert.select)

    def can_locate(self, error: Error) -> bool:
        """Return whether the number in an error is the one that the statement would give if it ran."""
        if not self.writes:
            return True
        # each write in WITH counts its steps from the start, and clients do not number those of MERGE
        if self.writes.keys() != {STATEMENT} or self.writes[STATEMENT].HasField("merge"):
            return False
        return error.part == pb.PART_COLUMN or (error.part == pb.PART_STEP and error.item <= self.own_steps)

    def plan(self, planner: Planner) -> Plan:
        context = planner.context
        parameters = self._parameters
        binders: dict[int, WriteBinder] = {}

        def of_write(index: int, nest: Nest) -> Plan:
            binder = binders[index] = WriteBinder(planner, command_of(self.writes[index]), nest, index)
            if isinstance(binder.target, Pairs) and binder.target.has_documents and binder.command.returning:
                binder.target.assigned = self._assigned(planner, index, binder)
            return write_plans.described(binder)

        context.describes = True
        context.builder.tolerates_mistakes = True  # the query may be that of CREATE VIEW
        context.builder.literals = {}
        written = sql_context(context.call).written
        finished = {} if written is None else written.rows  # these are plain rows by now
        planner.writes = {index: partial(of_write, index) for index in self.writes if index not in finished}
        planner.binder.parameter = partial(self.constant, context.nodes)
        try:
            plan = of_write(STATEMENT, planner.top) if STATEMENT in self.writes else planner.statement()
        except Error:
            self._infer(planner)
            raise
        if None not in parameters.types:
            return plan
        try:
            for index in [*self.request.select.named, *self.writes]:
                if index not in binders and index not in planner.planned:
                    planner.named(index, "", planner.top)
            for member in planner.pairs:
                member.assigned = {}
            expected = [one for index in self.writes for one in self._expected(planner, index, binders[index])]
        except Error:
            self._infer(planner)
            raise
        self._infer(planner)
        parameters.settle()
        expected += [(node, BOOL) for node in planner.binder.conditions]
        expected += [
            (node, type_of(slot.type)) for slot, nodes in reversed(planner.context.made_of.items()) for node in nodes
        ]
        for node, sql in expected:
            parameters.expect(node, sql)
        return plan

    def _infer(self, planner: Planner) -> None:
        """Type the parameters by the expressions that have been bound so far."""
        for root in planner.binder.roots:
            planner.context.work.check()
            if None in self._parameters.types:
                self._parameters.infer(planner.context, root)

    def _assigned(self, planner: Planner, index: int, binder: WriteBinder) -> dict[tuple[str, ...], OperandType]:
        """Return the types that a write stores in documents. Its RETURNING can have them before any pair does."""
        out: dict[tuple[str, ...], OperandType] = {(): AS_JSON_TYPE} if index in self._inserted else {}
        parameters = self._parameters
        for target, value in binder.stored():
            column = target.reference
            if column is None or column.found.column != "value":
                continue
            if isinstance(value, Node):
                sql = parameters.infer(planner.context, value)
            else:
                number = parameters.number(value)
                sql = OF_STORED[values.type_of(value)] if number is None else parameters.types[number]
            path, kind = column.found.path, Type.JSON if sql is None else sql.stored
            if path and kind not in OF_FIELD:
                kind = {Type.FLOAT: Type.DECIMAL, Type.NULL: Type.NULL}.get(kind, Type.TEXT)
            out[path] = OperandType(out.get(path, NULL_TYPE).stored | exactly(kind).stored)
        return out

    def _expected(self, planner: Planner, index: int, binder: WriteBinder) -> list[tuple[Node, SqlType | None]]:
        """Bind the clauses of a write. Return each expression that it stores, with the type that this must have."""
        parameters = self._parameters
        type_for = cache(partial(parameters.infer, planner.context))
        out = []
        for target, value in binder.stored():
            if isinstance(value, Node):
                out.append((value, type_for(target)))
            else:
                parameters.decide(parameters.number(value), type_for(target))
        if index in self._inserted:
            plan = planner.plan(self._inserted[index], planner.nest_in(planner.top), None)
            for slot, target in zip(plan.slots, binder.columns(self.writes[index].insert.columns), strict=False):
                out += [(node, type_for(target)) for node in planner.context.made_of.get(slot, ())]
        return out
