"""Report a query that copies expiring pairs without their expiry.

``*`` only stands for the key and the value, so ``INSERT INTO staging SELECT * FROM main`` makes sessions permanent. The
statement may be right, so it only gets a notice, and only if a pair that it really copies has an expiry time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions.scope import Found
from kvql_server.sql.expressions.trees import Node, Reference, walk
from kvql_server.sql.operators.filter_limit_distinct import Watcher
from kvql_server.sql.planning.names import Pairs
from kvql_server.sql.planning.plan_builder import Flow

if TYPE_CHECKING:
    from kvql_server.request.context import Call
    from kvql_server.sql.planning.clauses import Clauses
    from kvql_server.sql.planning.sources import Plan

_EXPIRY: Final = ("key.expires_at", "key.ttl")
_INSERTED: Final = Notice(
    "some of the copied pairs have an expiry time, which the copies don't keep",
    "use COPY PREFIX or RENAME PREFIX, which keep expiry times, or select and insert key.expires_at as well",
    errors.DOUBT,
)
_EXPORTED: Final = Notice(
    "some of the exported pairs have an expiry time, which the file doesn't keep",
    "export the namespace to a .kvql file, or select key.expires_at as well; within a store, use COPY PREFIX",
    errors.DOUBT,
)


def notice_for(call: Call) -> Notice | None:
    """Return the notice that a statement gets if it copies an expiring pair, or None if it needs no check."""
    statement = call.statement
    if not call.dialect.reports_slips or call.principal.writes_into:  # a materialized view is refreshed instead
        return None
    if statement.export:
        return None if statement.tell_expiry else _EXPORTED
    insert = statement.insert
    sets_expiry = insert.ttl_ms or any(name.lower() in _EXPIRY for name in insert.columns)
    return _INSERTED if insert.HasField("select") and not sets_expiry else None


def watch(plan: Plan, clauses: Clauses, call: Call, watchers: list[Watcher]) -> Plan:
    """Extend the plan of a query that feeds an INSERT or an EXPORT, so that it looks for expiring pairs.

    ``watchers`` collects the operators that have been added for the statement's subqueries.
    """
    notice = notice_for(call)
    if notice is None:
        return plan
    columns = [node.reference for node in walk(clauses.values, bool) if node.reference is not None]
    if clauses.is_grouped or any(one.found.column in _EXPIRY for one in columns):
        # The result is a summary, or the user has thought of the expiry.
        for watcher in watchers if clauses.is_statement else ():
            watcher.notice = None
        return plan
    flow = Flow(plan.last)
    written = sql_context(call).written
    if clauses.is_statement and written is not None and any(rows.has_expiring for rows in written.rows.values()):
        flow.context.builder.notes.append(notice)
    # An export of single fields is a report, rather than a copy.
    values = [one for one in columns if one.found.column == "value" and not (notice is _EXPORTED and one.found.path)]
    for member in () if clauses.command.distinct else clauses.names.members:
        if isinstance(member, Pairs) and _may_expire(member) and any(one.slot is member.entries for one in values):
            [slot] = flow.slots([_null_if_expiring(member)])
            flow.last = watcher = Watcher(flow.last, slot, notice)
            watchers.append(watcher)
    return plan._replace(last=flow.last)


def _may_expire(member: Pairs) -> bool:
    table = member.table
    return table.lent is None and not (table.of_members or table.is_history)


def _null_if_expiring(member: Pairs) -> Node:
    """Return ``CASE WHEN key.expires_at IS NULL THEN TRUE END``, even if a declared column hides that name."""
    nodes = member.nodes
    found = Found(_EXPIRY[0], member.entries.code, member.scope.nullable, key=member.keys.code)
    expiry = nodes.named(Reference(member.entries, found, member.scope.columns, _EXPIRY[0].split(".")))
    return nodes.operator(pb.OP_CASE, [nodes.operator(pb.OP_IS_NULL, [expiry]), nodes.constant(True)], arity=1)
