"""Turn the statement of a request back into a syntax tree.

A hint must not lose a clause. So for a hint, a request has no tree if it has any field beyond ``_KNOWN``.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Any, Final

from kvql import ast
from kvql.errors import Error
from kvql.node import changed
from kvql.printer.words import OMITTED, Verbatim
from kvql.protocol.fast_path_fields import Handled
from kvql.support.patterns import lazy_pattern
from kvql.v1 import kvql_pb2 as pb
from kvql.values import sql_types
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions.constants import Constants
from kvql_server.sql.expressions.decoding import lone
from kvql_server.sql.expressions.decompiler.expressions import Unknown, of_change
from kvql_server.sql.expressions.decompiler.spelling import MASK, text_of
from kvql_server.sql.expressions.decompiler.styles import Exact, Style

_BYTES_MAX: Final = 8_000
_SEARCH: Final = "namespace where batch_size returning alias sources"
_KNOWN: Final = Handled(
    SelectCommand="distinct group_all named projections where group_by having order_by from_session namespace history "
    "alias joins sources distinct_on qualify limit offset limit_expression offset_expression with_ties as_of locks "
    "column_names",
    Source="kind width option columns alias name query expressions",
    UpdateRowsCommand=f"assignments {_SEARCH}",
    DeleteRowsCommand=_SEARCH,
    InsertCommand="namespace columns width values select alias overriding resolution ttl_ms on_conflict returning",
    OnConflict="assignments target where",
    MergeCommand="namespace alias sources condition clauses returning",
    MergeClause="matched action overriding condition assignments columns values",
    Assignment="path target expression remove in_item",
    WriteCommand="mode keys values each statement_sizes tell_revisions",
    ListCommand="what namespace pattern limit",
)
_PLAIN: Final = Handled(
    SelectCommand="projections sources order_by limit offset limit_expression offset_expression with_ties locks named "
    "column_names"
)
_JOINS: Final = (pb.Source.INNER, pb.Source.LEFT, pb.Source.RIGHT, pb.Source.FULL)
_SETS: Final = (pb.Source.UNION, pb.Source.INTERSECT, pb.Source.EXCEPT)
SQL_COMMANDS: Final = frozenset({
    "select", "writing_select", "insert", "update_rows", "delete_rows", "merge", "purge_rows", "truncate", "restore",
    "restore_revision",
})  # fmt: skip
_PART: Final = lazy_pattern(r'"(?:[^"]|"")*"|[^.]+')
_NAME: Final = lazy_pattern(r"[\w -]{0,200}")
_ON_CONFLICT: Final[dict[int, str]] = {
    pb.RestoreRevisionCommand.MERGE: "MERGE",
    pb.RestoreRevisionCommand.KEEP_LATER: "KEEP LATER",
    pb.RestoreRevisionCommand.DO_NOTHING: "NOTHING",
    pb.RestoreRevisionCommand.DO_UPDATE: "UPDATE",
}
_OMITTED_QUERY: Final = ast.Select((ast.Item(OMITTED),))


def statement_of(request: pb.Request, constants: Constants | None) -> ast.Statement | None:
    if request.inputs or request.ByteSize() > _BYTES_MAX:
        return None
    try:
        return in_mode(Decompiler(request, Exact(constants)).statement(), request)
    except (Unknown, Error, RecursionError):
        return None


def in_mode(statement: Any, request: pb.Request) -> ast.Statement:
    """Add the request's comment, and DRY RUN or EXPLAIN."""
    if request.comment and hasattr(statement, "comment"):
        statement = changed(statement, comment=ast.Literal(request.comment))
    if request.mode == pb.MODE_DRY_RUN:
        return ast.DryRun(statement)
    return ast.Explain(statement, analyze=request.mode == pb.MODE_EXPLAIN_ANALYZE) if request.mode else statement


class Decompiler:
    """Reads one request. Each list passes the style's ``some``, and each name its ``name`` or ``table``."""

    def __init__(self, request: pb.Request, style: Style) -> None:
        self._request = request
        self._style = style
        self._queries = request.queries or request.assertion.subqueries
        self._read: set[int] = set()
        self._named: dict[int, str] = {}
        """The queries of WITH that were used and not read yet. A request has their names only where they are used."""

    # ── statements ────────────────────────────────────────────────────────────────────────────────────────────

    def statement(self) -> Any:
        request = self._request
        is_shown = not self._style.is_exact
        match request.WhichOneof("command"):
            case "select" | "writing_select" as kind:
                return self.select(getattr(request, kind))
            case "list":
                return self._list(request.list)
            case "show_prefixes":
                return self._list(request.show_prefixes, ast.ShowPrefixes)
            case "write":
                return self._pair(request.write)
            case "assertion":
                message = request.assertion.message
                return ast.Assert(self.tree(request.assertion.condition), ast.Literal(message) if message else None)
            case "purge_rows" if is_shown:
                purge = request.purge_rows
                return ast.PurgeRows(self._table(purge.namespace), self.tree(purge.where), history=purge.history)
            case "truncate" if is_shown:
                return self._truncate(request.truncate)
            case "restore" if is_shown:
                return self._restore(request.restore)
            case "restore_revision" if is_shown:
                return self._undo(request.restore_revision)
        write = self._write(request, returns=not is_shown)  # the last RETURNING changes nothing
        return changed(write, with_=self._with(range(len(self._queries)))) if self._queries else write

    def _pair(self, command: pb.WriteCommand) -> ast.Statement:
        self._need(_KNOWN.covers(command) and len(command.keys) == len(command.values.expressions) == 1)
        self._need(command.mode != pb.WRITE_MODE_PUT)
        pair = ast.Pair(ast.Literal(command.keys[0]), self.tree(command.values.expressions[0]))
        return ast.UpdateKey(pair) if command.mode == pb.WRITE_MODE_UPDATE else ast.Upsert((pair,))

    def _list(self, command: pb.ListCommand, kind: Any = None) -> Any:
        self._check(command)
        namespace = self._name(command.namespace)
        if kind is None and command.what == pb.ListCommand.COUNT:
            return ast.Count(namespace, ast.Literal(command.pattern))
        kind = kind or (ast.ShowKeys if command.what == pb.ListCommand.KEYS else ast.ShowData)
        return kind(namespace, ast.Literal(command.pattern), self._number(command, "limit"))

    def _write(self, request: pb.Request, *, returns: bool) -> Any:
        tree: ast.Statement
        kind = request.WhichOneof("command") or ""
        match kind:
            case "update_rows":
                tree = ast.Update(assignments=self._changes(request.update_rows), **self._search(request.update_rows))
            case "delete_rows":
                tree = ast.Delete(**self._search(request.delete_rows))
            case "insert":
                tree = self._insert(request.insert)
            case "merge":
                tree = self._merge(request.merge)
            case _:
                raise Unknown
        return changed(tree, returning=self._items(getattr(request, kind).returning)) if returns else tree

    def _search(self, command: pb.UpdateRowsCommand | pb.DeleteRowsCommand) -> dict[str, Any]:
        self._check(command)
        self._need(command.namespace)
        return {
            "namespace": self._table(command.namespace),
            "members": command.members,
            "alias": self._name(command.alias),
            "source": self._sources(command.sources),
            "where": self.tree(command.where),
            "batch_size": self._number(command, "batch_size"),
        }

    def _insert(self, command: pb.InsertCommand) -> ast.Insert:
        self._check(command)
        style = self._style
        # merged statements are shown as their client wrote them, with one row
        count = command.width if command.separate_rows and not style.is_exact else len(command.values.types)
        rows = self._rows(style.cells(command.values, command.width), command.width, count)
        # each COPY has OVERRIDING SYSTEM VALUE, which only permits a write
        is_implied = command.overriding != "USER" and not style.is_exact
        return ast.Insert(
            self._table(command.namespace),
            self._columns(command.columns),
            rows if rows or command.default_values or command.HasField("select") else ((OMITTED,),),
            select=self.select(command.select) if command.HasField("select") else None,
            ttl=style.value(timedelta(milliseconds=command.ttl_ms)) if command.ttl_ms else None,
            on_conflict=self._on_conflict(command.on_conflict) if command.HasField("on_conflict") else None,
            alias=self._name(command.alias),
            overriding="" if is_implied else command.overriding,
            resolution=command.resolution,
            members=command.members,
        )

    def _rows(self, cells: Sequence[Any], width: int, count: int) -> tuple[tuple[Any, ...], ...]:
        """Return the rows of VALUES, which has ``count`` cells. Only a hint gets more than the first row."""
        style = self._style
        cells = cells if style.is_exact else style.some(cells[:width])
        trees = [self.tree(one) if isinstance(one, pb.Expression) else style.value(one) for one in cells]
        rows = tuple([tuple(trees[at : at + width]) for at in range(0, len(trees), width or 1)])
        return rows if len(trees) == count else (*rows, (OMITTED,))

    def _on_conflict(self, conflict: pb.OnConflict) -> ast.OnConflict:
        self._check(conflict)
        # a target that is no name can be the text of an expression, with its values
        target = [
            one if self._style.is_exact or _NAME.fullmatch(one) else Verbatim(OMITTED.value)
            for one in self._style.some(conflict.target)
        ]
        return ast.OnConflict(
            target=tuple(target),
            target_expressions=tuple(map(_as_target, self._trees(conflict.target_expressions))),
            target_where=self.tree(conflict.target_where),
            constraint=self._name(conflict.constraint),
            assignments=self._changes(conflict),
            where=self.tree(conflict.where),
        )

    def _truncate(self, command: pb.TruncateCommand) -> ast.Truncate:
        first, *others = map(self._table, (command.namespace, *self._style.some(command.others)))
        return ast.Truncate(first, None, tuple(others), command.cascade, command.restart_identity)

    def _restore(self, command: pb.RestoreCommand) -> ast.Restore:
        table = self._table(command.namespace)
        if command.keys:
            keys = (self._style.value(command.keys[0]), OMITTED)[: len(command.keys)]
            return ast.Restore(self._as_of(command.as_of), keys)
        batch_size = self._number(command, "batch_size")
        return ast.Restore(self._as_of(command.as_of), (), table, self.tree(command.where), batch_size=batch_size)

    def _undo(self, command: pb.RestoreRevisionCommand) -> ast.RestoreRevision:
        style = self._style
        counters = [
            ast.Counter(self._table(one.namespace), style.name(one.column)) for one in style.some(command.counters)
        ]
        return ast.RestoreRevision(
            None if command.whole_history else ast.Literal(command.first),  # revisions are no values
            ast.Literal(command.last) if command.HasField("last") else None,
            _ON_CONFLICT.get(command.on_conflict),
            where=self.tree(command.where),
            counters=tuple(counters),
            force=command.force,
        )

    def _merge(self, command: pb.MergeCommand) -> ast.Merge:
        written = self._style.some(command.clauses)
        for message in (command, *written):
            self._check(message)
        clauses = [
            ast.MergeClause(
                one.action, one.matched, self.tree(one.condition), self._changes(one), self._columns(one.columns),
                self._trees(one.values), one.overriding,
            )
            for one in written
        ]  # fmt: skip
        return ast.Merge(
            self._table(command.namespace), self._name(command.alias), self._sources(command.sources),
            self.tree(command.condition), tuple(clauses),
        )  # fmt: skip

    def _changes(self, clause: pb.UpdateRowsCommand | pb.OnConflict | pb.MergeClause) -> tuple[Any, ...]:
        return tuple(map(self._change, self._style.some(clause.assignments)))

    def _change(self, change: pb.Assignment) -> ast.Assignment | ast.Removal:
        self._check(change)
        return of_change(change, self._column(change.path), self.tree)

    # ── queries ───────────────────────────────────────────────────────────────────────────────────────────────

    def query(self, at: int) -> Any:
        is_new = at < len(self._queries) and at not in self._read
        self._need(is_new)
        if not (is_new and self._style.takes_query()):
            return _OMITTED_QUERY
        self._read.add(at)
        query = self._queries[at]
        return self._write(query.write, returns=True) if query.HasField("write") else self.select(query)

    def select(self, command: pb.SelectCommand) -> ast.Select:
        self._check(command)
        order = [
            ast.Order(
                self.tree(one.expression), one.descending, one.nulls_first if one.HasField("nulls_first") else None
            )
            for one in self._style.some(command.order_by)
        ]
        return ast.Select(
            self._items(command.projections),
            distinct=command.distinct,
            source=self._from(command),
            where=self.tree(command.where),
            group_by=self._groups(command),
            group_all=command.group_all,
            having=self.tree(command.having),
            order_by=tuple(order),
            limit=self._number(command, "limit") or self.tree(command.limit_expression),
            offset=self._number(command, "offset") or self.tree(command.offset_expression),
            distinct_on=self._trees(command.distinct_on),
            qualify=self.tree(command.qualify),
            with_ties=command.with_ties,
            locks=tuple(map(self._lock, self._style.some(command.locks))),
            with_=self._with(command.named),  # last, because the other clauses show its names
        )

    def _groups(self, command: pb.SelectCommand) -> tuple[Any, ...]:
        groups = self._trees(command.group_by)
        some = self._style.some
        sets = [ast.Row(tuple([groups[at] for at in some(one.columns)])) for one in some(command.grouping_sets)]
        return (ast.Call("grouping sets", tuple(sets)),) if sets else groups

    def _lock(self, lock: pb.RowLock) -> ast.RowLock:
        strength = pb.RowLock.Strength.Name(lock.strength).replace("_", " ")
        wait = pb.RowLock.Wait.Name(lock.wait).replace("_", " ")
        return ast.RowLock(strength, self._names(lock.of), "" if wait == "WAIT" else wait)

    def _with(self, places: Sequence[int]) -> ast.With | None:
        queries: list[ast.NamedQuery] = []
        is_recursive = False
        for at in reversed(self._style.some(places)):
            if at not in self._read and self._queries[at].HasField("write"):
                self._need(False)
                self._named.setdefault(at, f"unused{at + 1}")  # a write runs even if nothing reads it
            if at in self._named:
                name = self._style.name(self._named.pop(at))
                queries.insert(0, ast.NamedQuery(name, self.query(at), self._names(self._queries[at].column_names)))
                is_recursive |= self._named.pop(at, None) is not None
        self._need(self._named.keys().isdisjoint(places))
        return ast.With(tuple(queries), is_recursive) if queries else None

    def _from(self, command: pb.SelectCommand) -> Any:
        source = self._sources(command.sources)
        if command.namespace or (command.from_session and self._style.in_use):
            joins = [
                ast.Join(self._table(one.namespace), self.tree(one.condition), self._name(one.alias), one.left)
                for one in self._style.some(command.joins)
            ]
            source = ast.Source(
                self._table(command.namespace), None, command.history, self._name(command.alias), tuple(joins)
            )
        if isinstance(source, ast.Values | ast.Combined | ast.Summary | ast.Report) and not _takes_all(command):
            source = ast.Derived(ast.Select((ast.Item(ast.Star()),), source=source))
        if not command.HasField("as_of"):
            return source
        self._need(isinstance(source, ast.Source | ast.Joined))
        return changed(source, as_of=self._as_of(command.as_of))

    def _as_of(self, as_of: pb.AsOf) -> ast.AsOf:
        return ast.AsOf(self.tree(as_of.revision), self.tree(as_of.timestamp))

    def _sources(self, sources: Sequence[pb.Source]) -> Any:
        stack: list[Any] = []
        for one in self._style.some(sources):
            self._check(one)
            if one.kind in _JOINS and len(stack) > 1:
                stack[-2:] = [self._joined(one, *stack[-2:])]
            elif one.kind in _SETS:
                stack[-2:] = [_combined(one, *stack[-2:])]
            elif one.kind == pb.Source.SAMPLE and not self._style.is_exact:
                stack[-1] = ast.Sampled(
                    stack[-1], "SYSTEM" if one.option else "BERNOULLI", *self._trees(one.expressions)
                )
            else:
                stack.append(self._source(one))
        return stack[0] if stack else None

    def _source(self, one: pb.Source) -> ast.FromItem | ast.Values | ast.Summary | ast.Report:
        alias = self._name(one.alias)
        columns = self._names(one.columns)
        match one.kind:
            case pb.Source.NAMED:
                self._need(one.name and not columns)
                self._named[one.query] = one.name
                return ast.Source(self._style.name(one.name), alias=alias)
            case pb.Source.NAMESPACE | pb.Source.HISTORY | pb.Source.MEMBERS:
                members = one.kind == pb.Source.MEMBERS
                self._need(one.name and not columns and not members)
                return ast.Source(self._table(one.name), None, one.kind == pb.Source.HISTORY, alias, members=members)
            case pb.Source.QUERY | pb.Source.LATERAL:
                return ast.Derived(self.query(one.query), alias, columns, one.kind == pb.Source.LATERAL)
            case pb.Source.FUNCTION if isinstance(call := self.tree(one.expressions[0]), ast.Call):
                fields = tuple(map(self._field, self._style.some(one.definitions)))
                return ast.TableFunction(call, alias, columns, one.option, fields)
            case pb.Source.VALUES:
                return ast.Values(self._rows(one.expressions, one.width, len(one.expressions)))
        self._need(False)
        if one.kind == pb.Source.SUMMARY:
            return ast.Summary(self.query(one.query))
        if one.kind == pb.Source.REPORT:
            return ast.Report(self._report(one))
        return ast.File(MASK if one.kind == pb.Source.INPUT else OMITTED, alias=alias, columns=columns)

    def _report(self, source: pb.Source) -> ast.ShowDiff | ast.ShowHistory | ast.ShowPrefixes:
        if source.HasField("show_prefixes"):
            keys = source.show_prefixes
            table = self._table(keys.namespace) if keys.namespace else None
            pattern = self._clause(keys, "pattern")
            return ast.ShowPrefixes(table, pattern, self._clause(keys, "limit"))
        if source.HasField("show_history"):
            listing = source.show_history
            table = self._table(listing.namespace) if listing.namespace else None
            limit = self._clause(listing, "limit")
            return ast.ShowHistory(table, self.tree(listing.where), limit, listing.verbose)
        diff = source.show_diff
        old, new = [
            ast.DiffState(self._table(one.namespace), self._as_of(one.as_of) if one.HasField("as_of") else None)
            if one.namespace
            else None
            for one in (diff.old_state, diff.new_state)
        ]
        pattern = self._clause(diff, "pattern")
        limit = self._clause(diff, "limit")
        first = self._clause(diff, "first")
        last = self._clause(diff, "last")
        where = self.tree(diff.where)
        return ast.ShowDiff(old, new, pattern, limit, first, last, where, diff.verbose, diff.transaction)

    def _field(self, field: pb.FieldDefinition) -> ast.FieldDef:
        kind = ast.TypeName(sql_types.shown(field.type), tuple(self._style.some(field.type_arguments)))
        return ast.FieldDef(self._style.name(field.name), kind)

    def _joined(self, one: pb.Source, left: Any, right: Any) -> ast.Joined:
        condition = self.tree(one.expressions[0]) if one.expressions else None
        kind = pb.Source.Kind.Name(one.kind) if condition or one.columns or one.option else "CROSS"
        step = ast.JoinStep(kind, right, condition, self._names(one.columns), one.option, self._name(one.alias))
        match left:
            case ast.Joined(first, steps):
                return ast.Joined(first, (*steps, step))
        return ast.Joined(left, (step,))

    def _items(self, projections: Sequence[pb.Projection]) -> tuple[ast.Item, ...]:
        made = []
        for one in self._style.some(projections):
            tree = self.tree(one.expression)
            if isinstance(tree, ast.Star):
                tree = changed(tree, excluded=self._names(one.excluded))
            made.append(ast.Item(tree, self._style.name(one.name) if one.aliased else None))
        return tuple(made)

    def _clause(self, report: Any, field: str) -> ast.Literal | None:
        return self._style.value(getattr(report, field)) if report.HasField(field) else None

    def _number(self, command: Any, field: str) -> ast.Literal | None:
        is_set = command.HasField(field) and (self._style.is_exact or field != "offset" or command.offset)
        given = self._style.value(getattr(command, field)) if is_set else None
        return self._style.bound(command, field) or given

    # ── expressions and names ─────────────────────────────────────────────────────────────────────────────────

    def _trees(self, expressions: Sequence[pb.Expression]) -> tuple[Any, ...]:
        return tuple(map(self.tree, self._style.some(expressions)))

    def tree(self, expression: pb.Expression) -> Any:
        """Return None for a clause that is left out."""
        return self._style.tree(expression, self.query) if count_steps(expression) else None

    def _table(self, given: str) -> Any:
        """An empty name means the namespace in use. Return None if the style does not know that."""
        name = given or self._style.in_use
        return self._style.table(name) if name else None

    def _name(self, text: str) -> ast.Name | None:
        return self._style.name(text) if text else None

    def _names(self, texts: Sequence[str]) -> tuple[ast.Name, ...]:
        return tuple(map(self._style.name, self._style.some(texts)))

    def _column(self, parts: Sequence[str]) -> ast.Column:
        return ast.Column(tuple([one.text for one in self._names(parts)]))

    def _columns(self, texts: Sequence[str]) -> tuple[ast.Column, ...]:
        return tuple([self._column(_PART.findall(one.text)) for one in self._names(texts)])

    def _check(self, message: object) -> None:
        if self._style.is_exact and not _KNOWN.covers(message):
            raise Unknown

    def _need(self, condition: object) -> None:
        """Give up a hint unless the condition holds."""
        if self._style.is_exact and not condition:
            raise Unknown


def _as_target(tree: Any) -> Any:
    """Show a function in ON CONFLICT without the brackets that other expressions need there."""
    if isinstance(tree, ast.Call) and tree.name.isidentifier() and text_of(tree).startswith(f"{tree.name}("):
        return ast.Column((Verbatim(text_of(tree)),))
    return tree


def _takes_all(command: pb.SelectCommand) -> bool:
    """Return whether a query is a plain ``SELECT *``. Around VALUES or UNION, the printer would lose anything else."""
    has_star = len(command.projections) == 1 and lone(command.projections[0].expression, (pb.OP_STAR,)) is not None
    return has_star and _PLAIN.covers(command)


def _combined(one: pb.Source, left: Any, right: Any) -> ast.Combined:
    if not (isinstance(right, ast.Derived) and isinstance(left, ast.Derived | ast.Combined)):
        raise Unknown
    step = ast.SetStep(pb.Source.Kind.Name(one.kind), right.select, one.option)
    match left:
        case ast.Combined(first, steps):
            return ast.Combined(first, (*steps, step))
    return ast.Combined(left.select, (step,))
