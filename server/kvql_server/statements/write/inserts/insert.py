"""Carry out INSERT INTO. The module ``insert_rows`` reads the rows, and ``row_writer`` writes them.

A new key whose expiry time is already in the past is skipped.
"""

from __future__ import annotations

import time
from contextlib import ExitStack, closing
from typing import Final

from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import NAMESPACE, Namespace, encode
from kvql_server.engines import python_gc_tuning
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.model import validation
from kvql_server.model.common_errors import not_together
from kvql_server.request.context import Call
from kvql_server.request.time_slices import aside
from kvql_server.sql import expressions
from kvql_server.sql.costing import total_steps
from kvql_server.sql.planning.write_plans import InsertPlan
from kvql_server.sql.scans.explain import Stage, explained, with_totals
from kvql_server.statements.write import import_bulk_commits
from kvql_server.statements.write.inserts.insert_rows import Selected, Source, SourceOf, Values, source_of
from kvql_server.statements.write.inserts.on_conflict import Conflicts
from kvql_server.statements.write.planning import plan_insert
from kvql_server.statements.write.put_decoding import DEFAULT_TTL
from kvql_server.statements.write.returning import Returning
from kvql_server.statements.write.row_writer import Applier
from kvql_server.statements.write.updates.assignments import time_of
from kvql_server.system.user_limits import STATEMENT_TIMEOUT
from kvql_server.transaction import Transaction

_MANY_VALUES: Final = 2048


async def insert(
    transaction: Transaction, call: Call, source: SourceOf = source_of, *, written_keys: list[str] | None = None
) -> Result:
    """Carry out ``INSERT INTO ns …``: insert all rows in one commit. Create the namespace if it does not exist.
    COPY passes a ``source`` for rows that are not in the request. ``written_keys`` collects the keys of the rows."""
    if call.request.insert.members:
        from kvql_server.statements.write.collections import inserting

        return await inserting.insert(transaction, call)
    if call.work.yields or len(call.request.insert.values.types) < _MANY_VALUES:
        return await _insert(transaction, call, source, written_keys)
    with python_gc_tuning.without_collector():  # it would take a fifth of a program's load
        return await _insert(transaction, call, source, written_keys)


async def _insert(transaction: Transaction, call: Call, source: SourceOf, written_keys: list[str] | None) -> Result:
    started = time.perf_counter()
    command = call.request.insert
    if command.ttl_ms:
        validation.check_ttl(command.ttl_ms)
    namespace = call.namespace(command.namespace)
    record, new = await call.access.writable(
        transaction, call.principal, namespace, must_exist=call.request.needs_namespace
    )
    if (
        new and not call.dialect.insert_creates_namespaces and namespace != call.request.namespace
    ):  # probably a misspelt table
        raise await call.access.no_such(transaction, call.principal, namespace)
    if new:
        await call.note_new_namespace(transaction, namespace)
    if command.separate_rows and command.resolution == "REPLACE" and _replaces_related_rows(record):
        raise not_together("foreign keys")
    if command.separate_rows and written_keys is not None:  # the check would see the later rows
        raise not_together("a view's CHECK OPTION")
    if command.strictly_separate and _has_statement_limits(call):
        raise not_together("limits that apply to each statement")
    if transaction.writes.is_load:
        import_bulk_commits.check(transaction, call, namespace, record)
    transaction.will_read(("value", "key.ttl"))
    with closing(await source(transaction, call, namespace, record)) as rows, ExitStack() as opened:
        stage = Stage("insert", f"{rows.shown} into namespace {namespace}{_shown(command)}".strip(), target=namespace)
        if call.request.mode == pb.MODE_EXPLAIN:
            return explained([*rows.stages, stage])
        planner, plan = await plan_insert(transaction, call, namespace, record, opened)
        await (rows.read(plan.values) if isinstance(rows, Values) else rows.read())
        result = await _insert_all(transaction, call, namespace, record, rows, plan, written_keys, is_new=new)
    if planner is not None:
        result.notices[:0] = expressions.notices(planner.context.builder)
    result.notices[:0] = rows.notices
    if call.request.mode == pb.MODE_EXPLAIN_ANALYZE:
        return with_totals([*rows.stages, stage], result.row_count, started)
    return result


async def _insert_all(
    transaction: Transaction,
    call: Call,
    namespace: str,
    record: Namespace,
    rows: Source,
    plan: InsertPlan,
    written_keys: list[str] | None,
    *,
    is_new: bool,
) -> Result:
    command = call.request.insert
    now = time_of(transaction, call)

    def compiled() -> tuple[Conflicts, Returning | None]:
        conflicts = Conflicts(transaction, call, namespace, record, now, plan.conflict)
        return conflicts, None if plan.returning is None else Returning(plan.returning)

    conflicts, returning = await aside(call.work, _steps(command), compiled)
    if command.separate_rows and conflicts.depends_on_order:
        raise not_together("ON CONFLICT DO UPDATE")
    if is_new:
        transaction.put(SYSTEM_NAMESPACE, NAMESPACE + namespace, encode(record), None)
    default = default_end(call, record, now)
    applier = Applier(transaction, call, namespace, record, returning)
    applier.written_keys = written_keys
    writes_all = not (conflicts.ignores or conflicts.updates)
    if isinstance(rows, Selected) and writes_all and not (transaction.is_block or transaction.writes.is_spilled):
        transaction.writes.foresee(rows.held_rows, rows.held_bytes)
    updated = 0
    proposed = 0
    last_key = None
    async for page in rows.pages():
        keys, olds = await applier.insert(page, conflicts, default)
        if command.separate_rows and record.foreign_keys:
            await _check_separately(transaction, call, namespace, record, list(keys))
        proposed += len(page)
        updated += len(olds) - olds.count(None)
        last_key = keys[-1] if keys else last_key
    result = applier.result()
    if command.separate_rows:
        result.completed = proposed  # the metrics count each of the merged statements
    if last_key is not None and record.has_integer_key:
        result.last_id = int(last_key)
    await conflicts.check_names(updated)
    return result


def _replaces_related_rows(record: Namespace) -> bool:
    """Return whether OR REPLACE can delete a child or a parent, or change the values that children refer to."""
    key = record.enforced_by_keys
    has_unique = any(one.unique and not (key and key.name == one.name) for one in record.indexes)
    return has_unique and bool(record.foreign_keys or record.children)


def _has_statement_limits(call: Call) -> bool:
    """Return whether the request has a timeout, or its user has a statement timeout or a rate limit."""
    account = call.lane.account
    if account is not None and (account.pace is not None or account.limits.get(STATEMENT_TIMEOUT)):
        return True
    return bool(call.request.deadline_ms)


async def _check_separately(
    transaction: Transaction, call: Call, namespace: str, record: Namespace, keys: list[str]
) -> None:
    """Refuse what separate INSERTs of these written rows would refuse, but a check at the end would not see."""
    if len(set(keys)) < len(keys):  # a row was replaced before its check
        raise not_together("foreign keys")
    if namespace in record.children:
        from kvql_server.statements.constraints.checking import check_order

        await check_order(transaction, namespace, keys, call.work.turn)


def default_end(call: Call, record: Namespace, now: int) -> int | None:
    ttl_ms: int = call.request.insert.ttl_ms or record.options.get(DEFAULT_TTL, 0)
    return now + ttl_ms * 1000 if ttl_ms else None


def _steps(command: pb.InsertCommand) -> int:
    """Return the number of expression steps (operators, constants and names) that INSERT compiles once for all rows. If
    there are many, a separate thread compiles them."""
    assigned = [a.expression for a in command.on_conflict.assignments]
    expressions = [*assigned, command.on_conflict.where, *[p.expression for p in command.returning]]
    return total_steps(expressions)


def _shown(command: pb.InsertCommand) -> str:
    if not command.HasField("on_conflict"):
        return ""
    return ", updating those that exist" if command.on_conflict.assignments else ", leaving those that exist"
