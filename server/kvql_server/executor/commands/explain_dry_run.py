"""Carry out EXPLAIN and DRY RUN. The plan of a query, such as SELECT, comes from the query's own code; the plans of all
other statements are made here."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any, Final, cast

from kvql import changes as counts
from kvql import errors
from kvql.language.names import counted
from kvql.protocol.commands import COMMANDS, keys_of, properties_of
from kvql.result import Notice, Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.catalog.auth import READ, WRITE
from kvql_server.engines.base import Entry, members_storage
from kvql_server.executor import lifecycle, on_demand
from kvql_server.executor.change_counts import are_tables
from kvql_server.executor.handlers import HANDLERS, NO_NEEDS
from kvql_server.request.context import Call, Statement
from kvql_server.request.feature_detection import command_of, writes_members
from kvql_server.request.pages import Pages
from kvql_server.sql.expressions import access_path
from kvql_server.sql.expressions.access_path import FULL
from kvql_server.sql.scans.explain import Stage, described, explained, with_totals
from kvql_server.sql.scans.sorted_rows import in_order
from kvql_server.statements import count_and_show
from kvql_server.statements.returned_pairs import ExpiryChanges, ReturnedPairs, Rows
from kvql_server.statements.write import put_decoding
from kvql_server.transaction import Transaction
from kvql_server.transaction.statement_writes import StatementWrites

CHANGES: Final = (
    ResultColumn("change", Type.TEXT), ResultColumn("key", Type.TEXT), ResultColumn("old_value"),
    ResultColumn("new_value"),
)  # fmt: skip
_MODES: Final = {pb.WRITE_MODE_PUT: "put", pb.WRITE_MODE_UPDATE: "update", pb.WRITE_MODE_UPSERT: "upsert"}


def check(mode: int, command: str) -> None:
    """Raise error 0A000 if the command cannot be used with EXPLAIN or DRY RUN."""
    if mode not in pb.Mode.values():
        raise errors.error(errors.INVALID, f"unknown mode {mode}")
    known = COMMANDS[command]
    if mode == pb.MODE_DRY_RUN:
        if not (known.explain and known.writes) and not HANDLERS.get(command, NO_NEEDS).has_dry_run:
            raise errors.error(errors.NOT_SUPPORTED, "DRY RUN can only be used with statements that write data")
    elif not known.explain:
        raise errors.error(errors.NOT_SUPPORTED, "EXPLAIN can only be used with statements that read or write data")


def applied(statement: Statement, mode: int, command: str) -> Statement:
    """Return a function that carries out the statement with EXPLAIN or DRY RUN, instead of running it normally."""
    check(mode, command)
    if HANDLERS[command].handles_modes:  # its difference has several namespaces, definitions and conflicts
        return statement
    return partial(dry_run, statement) if mode == pb.MODE_DRY_RUN else partial(explain, statement, command=command)


async def explain(statement: Statement, transaction: Transaction, call: Call, command: str) -> Result:
    """Return the plan of a statement, for EXPLAIN. With EXPLAIN ANALYZE, also carry it out, and add the number of rows
    and the time."""
    if COMMANDS[command].explain == "plan":
        return await statement(transaction, call)
    stages = await _stages(transaction, call, command)
    if call.request.mode == pb.MODE_EXPLAIN:
        return explained(stages)
    started = time.perf_counter()
    result = await statement(transaction, call)
    count = result.row_count
    if isinstance(result.rows, Pages):
        count = sum([len(page) async for page in result.rows])
    return with_totals(stages, count, started)


async def _stages(transaction: Transaction, call: Call, command: str) -> list[Stage]:
    request = call.request
    if command == "namespaces":
        return [Stage("read", "the namespaces that you may read")]
    namespace = call.namespace(getattr(command_of(request), "namespace", ""))
    if command == "write":
        await put_decoding.access(transaction, call, await put_decoding.read(call), namespace)
    elif command == "push":
        await call.access.writable(transaction, call.principal, namespace)
    else:
        right = WRITE if COMMANDS[command].writes else READ
        await call.access.existing(transaction, call.principal, namespace, right)
    if command in ("list", "show_prefixes"):
        return _list_stages(command_of(request), namespace, groups=command == "show_prefixes")
    message = getattr(request, command)
    read = Stage("read", described(access_path.point(*keys_of(request)), namespace, "key"))
    known = COMMANDS[command]
    if not known.writes:
        return [read]
    change = _MODES.get(request.write.mode, known.explain) if command == "write" else known.explain
    return [read, Stage("write", f"{change} {counted(len(getattr(message, 'keys', (1,))), 'pair')}")]


def _list_stages(command: pb.ListCommand, namespace: str, *, groups: bool) -> list[Stage]:
    path, test = count_and_show.keys_of(command)
    counts_all = command.what == pb.ListCommand.COUNT and not groups
    if counts_all and path == FULL and not test:
        return [Stage("count", f"all pairs of namespace {namespace}")]
    stages = [Stage("read", described(path, namespace, "key"))]
    if test:
        stages.append(Stage("filter", f"key LIKE '{command.pattern}'"))
    if groups:
        stages.append(Stage("aggregate", "count and size of each prefix"))
    if counts_all:
        stages.append(Stage("aggregate", "count"))
    elif command.HasField("limit"):
        stages.append(Stage("limit", f"limit {command.limit}"))
    return stages


async def dry_run(statement: Statement, transaction: Transaction, call: Call) -> Result:
    """Return the pairs that a statement would change, with old and new values, for DRY RUN. If the statement would
    fail, raise its error."""
    namespace = _namespace_of(call)
    mark = transaction.writes.mark()
    transaction.statement_writes = StatementWrites()
    # DRY RUN may write in a read-only transaction, because its writes are undone below
    read_only, transaction.read_only = transaction.read_only, False
    news: dict[str, Entry | None] = {}
    expiry = ExpiryChanges()
    totals = Result()
    try:
        with transaction.writes.without_spills():
            result = await statement(transaction, call)
            if isinstance(result.rows, Pages):
                result.rows.close()
            await lifecycle.finish_write(transaction, call, totals, checks_unique=False)
        tables = result.changes if writes_members(call.request) else totals.changes
        namespace = await _behind_view(transaction, call, namespace)
        of_members = writes_members(call.request)
        changed = members_storage(transaction.storage(namespace)) if of_members else namespace
        olds = ReturnedPairs(transaction, call, changed)
        async for key, old, new in transaction.reading.changes(changed, mark, call.work.turn):
            olds.extend([(key, old)])
            news[key] = new
            expiry.add(old, new)
        olds.pairs = [pair async for page in in_order(olds.pairs, False, call.work) for pair in page]
        async for page in call.work.pieces(olds.pairs):
            keys = [key for key, _ in page]
            transaction.writing.add_unchecked(namespace, _collections_of(keys) if of_members else keys)
        await transaction.check_unique(call.work.turn)
        if _needs_same_space(transaction, call, namespace):
            await call.check_quotas(transaction)
        over_limit = await call.preview_limit(transaction)
        for _ in transaction.writes.back_to(mark):
            await call.work.pause()
    finally:  # after an error, the transaction can only be rolled back, and this undoes the writes
        transaction.read_only = read_only
        transaction.statement_writes = None
        transaction.writes.forget()
    notices = [*result.notices, *totals.notices, *over_limit]
    if any(one.table != namespace for one in tables):
        noun = "rows" if await are_tables(transaction, call, tables) else "pairs"
        notices.append(Notice(f"{noun} that would change: {counts.described(tables)}"))
    notices += expiry.notices()
    # PURGE also erases rows that were deleted before
    erased = cast(Rows, result.rows) if call.request.HasField("purge_rows") else []
    rows = await olds.rows(partial(_change_rows, news, of_members=of_members), erased)
    count = -1 if isinstance(rows, Pages) else len(rows)
    return Result(CHANGES, rows, count, notices=notices, changes=tables)


def _change_rows(news: Mapping[str, Entry | None], olds: Iterable[tuple[str, Any]], *, of_members: bool) -> Rows:
    changes = [(key, old, news[key]) for key, old in olds]
    return [
        (
            "INSERT" if old is None else "DELETE" if new is None else "UPDATE",
            key,
            None if old is None else old.value,
            None if new is None else new.value,
        )
        for key, old, new in (_as_members(changes) if of_members else changes)
    ]


def _needs_same_space(transaction: Transaction, call: Call, namespace: str) -> bool:
    """Return whether the real statement needs the space that the writes of its DRY RUN need."""
    name = call.request.WhichOneof("command") or ""
    if HANDLERS[name].defines:  # DRY RUN writes rows that the real ALTER may leave as they are
        return False
    has_batches = bool(getattr(command_of(call.request), "batch_size", 0))
    is_cache = call.marks(transaction, namespace) is not None
    return not (has_batches and is_cache)  # a cache evicts after each batch


def _collections_of(pair_keys: Iterable[str]) -> list[str]:
    from kvql_server.collections.rows import key_in

    return list(map(key_in, pair_keys))


def _as_members(changes: Iterable[tuple[str, Any, Any]]) -> list[tuple[str, Any, Any]]:
    from kvql_server.collections.rows import entry_of, key_in

    states = [(key_in(key), old and entry_of(key, old), new and entry_of(key, new)) for key, old, new in changes]
    return [(key, old, new) for key, old, new in states if old or new]


async def _behind_view(transaction: Transaction, call: Call, namespace: str) -> str:
    """Return the table that a successful write to a table or view has changed."""
    record = await call.access.catalog.namespace(transaction, namespace)
    if record is None or record.view is None or call.request.HasField("alter"):
        return namespace
    return (await on_demand.updatable_views.table_behind(transaction, call, namespace))[0]


def _namespace_of(call: Call) -> str:
    """Return the namespace whose pairs DRY RUN lists. For a query, it is that of the first write in its WITH."""
    command = call.request.WhichOneof("command") or ""
    if command == "alter":
        return call.request.alter.name
    if command == "writing_select":
        writes = [command_of(query.write) for query in call.request.queries if properties_of(query.write).is_planned]
        return call.namespace(writes[0].namespace) if writes else ""
    return call.namespace(getattr(getattr(call.request, command), "namespace", ""))
