"""Keep a query that copies expiring pairs from silently making them permanent.

``*`` only stands for the key and the value, so ``INSERT INTO staging SELECT * FROM main`` would make sessions
permanent. An INSERT is refused if it really copies the whole value of an expiring pair, unless it says what the expiry
of the copies should be. An export only gets a notice, because the format of its file may have no place for an expiry.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from kvql import ast, errors
from kvql.errors import Error
from kvql.language.names import part
from kvql.printer import unparse
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions.scope import Found
from kvql_server.sql.expressions.trees import Node, Reference, walk
from kvql_server.sql.operators.filter_limit_distinct import Guard, Watcher
from kvql_server.sql.planning.names import Pairs
from kvql_server.sql.planning.plan_builder import Flow

if TYPE_CHECKING:
    from kvql_server.request.context import Call
    from kvql_server.sql.expressions import Builder
    from kvql_server.sql.planning.clauses import Clauses
    from kvql_server.sql.planning.sources import Plan

_EXPIRY: Final = ("key.expires_at", "key.ttl")
_EXPORTED: Final = Notice(
    "some of the exported pairs have an expiry time, which the file doesn't keep",
    "export the namespace to a .kvql file, or select key.expires_at as well; within a store, use COPY PREFIX",
    errors.DOUBT,
)


_EDITS: Final = frozenset(
    {pb.OP_CONCAT, pb.OP_SUBTRACT, "#-", "coalesce", "json_patch", "jsonb_set", "lower", "replace", "upper"}
)
"""The operators and functions that return an edited copy of a value, rather than a fact about it."""
_HINT_MAX: Final = 4_000


def is_checked(call: Call) -> bool:
    """Return whether a statement copies the rows of a query without saying what their expiry should be."""
    statement = call.statement
    if call.principal.writes_into:  # a materialized view is refreshed instead
        return False
    if statement.export:
        return not statement.tell_expiry
    insert = statement.insert
    sets_expiry = insert.ttl_ms or any(name.lower() in _EXPIRY for name in insert.columns)
    return insert.HasField("select") and not sets_expiry


def watch(plan: Plan, clauses: Clauses, call: Call, watchers: list[Watcher | Guard]) -> Plan:
    """Extend the plan of a query that feeds an INSERT or an EXPORT, so that it looks for expiring pairs.

    ``watchers`` collects the operators that have been added for the statement's subqueries.
    """
    if not is_checked(call):
        return plan
    is_export = call.statement.export
    columns = [node.reference for node in walk(clauses.values, bool) if node.reference is not None]
    copied = _copied(clauses.values)
    is_summary = clauses.is_grouped or any(one.found.column in _EXPIRY for one in columns)
    is_copy = not is_summary and (is_export or _may_be_whole(copied, len(clauses.values)))
    for watcher in watchers if clauses.is_statement and not is_copy else ():
        watcher.disable()
    if is_summary:
        return plan
    flow = Flow(plan.last)
    written = sql_context(call).written
    if clauses.is_statement and written is not None and any(rows.has_expiring for rows in written.rows.values()):
        if is_export:
            flow.context.builder.notes.append(_EXPORTED)
        elif is_copy:
            raise _refusal(None, ())
    for member in () if clauses.command.distinct else clauses.names.members:
        if not isinstance(member, Pairs) or not _may_expire(member):
            continue
        values = [one.found for one in (columns if is_export else copied) if one.slot is member.entries]
        fields = [] if is_export else [one.name for one in member.scope.fields if not one.generated]
        if not _has_whole_value(values, fields):
            continue
        [slot] = flow.slots([_null_if_expiring(member)])
        if is_export:
            watcher = Watcher(flow.last, slot, _EXPORTED)
        else:
            names = sql_context(call).insert_columns[: len(clauses.values)]
            is_direct = clauses.is_statement and len(names) == len(clauses.values)
            watcher = Guard(flow.last, slot, partial(_refusal, flow.context.builder, names if is_direct else ()))
        flow.last = watcher
        watchers.append(watcher)
    return plan._replace(last=flow.last)


def _copied(items: Sequence[Node]) -> list[Reference]:
    """Return the columns that a query passes on, perhaps with small changes, as in ``value || {"a": 1}``."""
    columns = []
    waiting = list(items)
    while waiting:
        node = waiting.pop()
        if node.reference is not None:
            columns.append(node.reference)
        elif node.is_cast or (node.name if node.op == pb.OP_CALL else node.op) in _EDITS:
            waiting += node.children
    return columns


def _may_be_whole(copied: Sequence[Reference], width: int) -> bool:
    """Return whether a query may pass on the whole pairs or rows of its subqueries."""
    whole = [one for one in copied if not one.found.path]
    return len(whole) >= width > 1 or any(one.found.column == "value" for one in whole)


def _has_whole_value(columns: Sequence[Found], fields: Sequence[str]) -> bool:
    """Return whether these columns include a pair's whole value, or all of its declared ``fields``."""
    paths = {tuple(one.path) for one in columns if one.column == "value"}
    return () in paths or (bool(fields) and all((name,) in paths for name in fields))


def _refusal(builder: Builder | None, columns: Sequence[str]) -> Error:
    """Return the error for a copy of an expiring pair. ``columns`` are those of an INSERT that names none, if known."""
    permanent = _with_expiry(builder, columns, ast.Literal(None))
    expiring = _with_expiry(builder, columns, ast.Column(("key", "expires_at")))
    if permanent and expiring:
        hint = f"to make the copies permanent, write {permanent}; to keep the expiry times, write {expiring}"
    else:
        hint = (
            "use an INSERT that names the column key.expires_at, and select key.expires_at to keep the expiry times "
            "or NULL to drop them; to create a table for the copies first, use CREATE TABLE … AS … WITH NO DATA"
        )
    message = "some of the copied pairs have an expiry time, and the statement doesn't say whether to keep it"
    return errors.error(errors.INVALID, message, hint=hint).about(suggestion=expiring, has_final_hint=True)


def _with_expiry(builder: Builder | None, columns: Sequence[str], expiry: ast.Expression) -> str | None:
    """Return the INSERT with a column for the expiry. Return None unless its query reads a single namespace."""
    from kvql_server.sql.expressions.decompiler.statements import statement_of

    if builder is None or builder.call is None:
        return None
    statement = statement_of(sql_context(builder.call).sent or builder.call.statement, builder.constants)
    insert = None if statement is None else statement.find(ast.Insert)
    if statement is None or insert is None or insert.select is None or statement.find(ast.With) is not None:
        return None
    source = insert.select.source
    targets = insert.columns or tuple(ast.Column((part(name),)) for name in columns)
    if not targets or (source is not None and (not isinstance(source, ast.Source) or source.joins)):
        return None
    select = insert.select.replace(items=(*insert.select.items, ast.Item(expiry)))
    new = insert.replace(columns=(*targets, ast.Column(("key", "expires_at"))), select=select)
    text = unparse(statement.transform(lambda node: new if node == insert else node))
    return text if len(text) <= _HINT_MAX else None


def _may_expire(member: Pairs) -> bool:
    table = member.table
    return table.lent is None and not (table.of_members or table.is_history)


def _null_if_expiring(member: Pairs) -> Node:
    """Return ``CASE WHEN key.expires_at IS NULL THEN TRUE END``, even if a declared column hides that name."""
    nodes = member.nodes
    found = Found(_EXPIRY[0], member.entries.code, member.scope.nullable, key=member.keys.code)
    expiry = nodes.named(Reference(member.entries, found, member.scope.columns, _EXPIRY[0].split(".")))
    return nodes.operator(pb.OP_CASE, [nodes.operator(pb.OP_IS_NULL, [expiry]), nodes.constant(True)], arity=1)
