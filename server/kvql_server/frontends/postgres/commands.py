"""Execute a portal. The statements about the session are carried out here, all others by the executor."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Any, Final

from kvql import ast, errors
from kvql.language.extensions import BUILT_IN
from kvql.language.full_names import spelt
from kvql.result import Notice, Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql.values.sql_types import named
from kvql_server.executor import Steps
from kvql_server.executor.commands import explain_dry_run
from kvql_server.executor.transactions import control
from kvql_server.frontends.postgres import copying, explain_formats, wire
from kvql_server.frontends.postgres.portals import ALL, Portal
from kvql_server.frontends.postgres.prepared import COMMAND_OF, Prepared, looking, table, types_named
from kvql_server.frontends.postgres.rows import Columns, columns_of
from kvql_server.frontends.postgres.session import Session
from kvql_server.frontends.shared.text_statements import TextStatement
from kvql_server.request.reports import PREFIX_COLUMNS
from kvql_server.sql.scans import explain
from kvql_server.sql.session_settings import SETTINGS
from kvql_server.sql.type_inference import Column
from kvql_server.statements import count_and_show, keys
from kvql_server.statements.admin.schemas import temporary
from kvql_server.statements.read import history_columns
from kvql_server.statements.undoing.driver import report
from kvql_server.statements.watching import events

_PLAN: Final = "QUERY PLAN"
_COLUMNS: Final[dict[type, tuple[ResultColumn, ...]]] = {
    ast.Get: keys.KEY_VALUE, ast.Has: keys.KEY_EXISTS, ast.Count: count_and_show.COUNT,
    ast.ShowKeys: count_and_show.KEY,
    ast.ShowData: keys.KEY_VALUE, ast.DryRun: explain_dry_run.CHANGES, ast.Watch: events.COLUMNS,
    ast.DeleteKeys: keys.KEY_VALUE,
    ast.Pop: keys.KEY_VALUE, ast.ShowDiff: history_columns.OF_DIFF, ast.ShowPrefixes: PREFIX_COLUMNS,
}  # fmt: skip


async def execute(portal: Portal, most: int) -> None:
    """Send up to ``most`` rows, and then say whether the statement is complete."""
    session, node = portal.session, portal.statement.node
    session.backend.check_serving()
    session.last = portal.statement
    portal.statement.check_allowed(session)
    if portal.is_complete and not portal.columns:
        raise errors.error("55000", "the portal has already been executed")
    if node is None:
        portal.describe()
        session.connection.out += wire.EMPTY
        return
    tag: str | None
    if portal.result is None and (function := _COMMANDS.get(type(node))) is not None:
        portal.tag = await function(portal, node)
    if portal.result is None and portal.tag:
        portal.describe()
        tag = portal.tag
    else:
        tag = await _rows(portal, most)
    portal.is_complete = tag is not None
    session.connection.out += wire.SUSPENDED if tag is None else wire.complete(tag)


async def take_snapshot(portal: Portal) -> None:
    """Start a query at Bind, as PostgreSQL does, so that its cursor doesn't see the transaction's later writes."""
    statement = portal.statement
    if statement.is_planned and type(statement.node) not in _COMMANDS:
        statement.check_allowed(portal.session)
        await portal.start(is_cursor=True)


async def _rows(portal: Portal, most: int) -> str | None:
    if portal.is_endless and most == ALL:
        hint = "use DECLARE c CURSOR FOR WATCH …, and then FETCH ALL FROM c for the next changes"
        raise errors.error(
            errors.NOT_SUPPORTED, "WATCH without a cursor is not supported, because it would never finish", hint=hint
        )
    if portal.result is not None:
        await portal.check_rights()
    result = portal.result or await portal.start(is_cursor=most != ALL)
    tag = portal.tag or portal.statement.tag
    portal.describe()
    if not portal.columns:
        portal.tell_notices()
        return tag.format(max(0, result.row_count))
    count = await portal.send(most, portal.shape.messages)
    return tag.format(count) if portal.is_past_end else None


async def columns_before(session: Session, statement: Prepared) -> Columns:
    """Return the columns of a statement that planning does not describe, without changing anything."""
    node, kind = statement.node, type(statement.node).__name__
    match node:
        case ast.Fetch(move=False) if node.name in session.portals:
            return session.portals[node.name].columns or ()
        case ast.Execute():
            return (inner := session.statement(node.name)).columns or await columns_before(session, inner)
        case ast.ShowSetting():
            return columns_of(_shown(session, node.name))
        case ast.ShowHistory():
            return columns_of(Result(history_columns.columns(verbose=node.verbose)))
        case ast.Watch(members=True):
            return columns_of(Result(events.OF_MEMBERS))
        case ast.DeleteKeys() if await _uses_secret_namespace(session):
            return ()
        case ast.ExplainAs():
            return _plan_columns(node)
        case ast.Explain():
            return columns_of(Result(explain.ANALYZE if node.analyze else explain.EXPLAIN))
        case ast.DryRun(statement=ast.RestoreRevision()):
            return columns_of(Result(report.COLUMNS))
    if type(node) in _COLUMNS:
        return columns_of(Result(_COLUMNS[type(node)]))
    if kind not in COMMAND_OF or COMMAND_OF[kind].writes or COMMAND_OF[kind].statements[kind]:
        return ()
    with closing(Portal(session, statement, ["0"] * len(statement.parameters))) as trial:  # a list, as of SHOW USERS
        return columns_of(Result((await trial.start()).columns))


async def _uses_secret_namespace(session: Session) -> bool:
    name = session.lane.namespace
    async with looking(session, await session.new_work()) as transaction:
        record = await session.executor.catalog.namespace(transaction, name)
    return record is not None and record.is_secret


# ── transactions ──────────────────────────────────────────────────────────────────────────────────────────────────


async def _begin(portal: Portal, node: ast.Begin) -> str:
    session = portal.session
    if session.block == "explicit":
        session.tell(Notice("there is already a transaction in progress", sqlstate=errors.ACTIVE_TRANSACTION))
    session.block = "explicit"
    if node.read_only or node.read_write:
        session.settings.set("transaction_read_only", str(node.read_only))
    if node.isolation:
        session.settings.set("transaction_isolation", node.isolation)
        session.check_isolation()
    if node.immediate:
        await session.enter(await session.new_work(), immediate=True)
    return "BEGIN"


async def _end(portal: Portal, node: ast.Commit | ast.Rollback) -> str:
    session = portal.session
    if isinstance(node, ast.Rollback) and node.savepoint is not None:
        return await _savepoint(portal, node)
    if session.block != "explicit":
        session.tell(control.NONE_OPEN)
    return "COMMIT" if await session.finish(commits=isinstance(node, ast.Commit)) else "ROLLBACK"


async def _chain(portal: Portal, node: ast.EndAndChain) -> str:
    session = portal.session
    session.check_block("COMMIT AND CHAIN" if node.commits else "ROLLBACK AND CHAIN")
    modes = {key: value for key, value in session.settings.values.items() if key.startswith("transaction_")}
    is_committed = await session.finish(commits=node.commits)
    session.block = "explicit"
    for key, value in modes.items():
        session.settings.set(key, value)
    return "COMMIT" if is_committed else "ROLLBACK"


async def _savepoint(portal: Portal, _: ast.Statement) -> str:
    command: pb.TransactionCommand = portal.statement.compiled(portal.session, ()).request.transaction
    await portal.session.savepoint(command.action, command.name)
    return portal.statement.tag


async def _lock(portal: Portal, _: ast.Lock) -> str:
    session = portal.session
    if not session.block:
        session.check_block("LOCK TABLE")
    one = portal.statement.compiled(session, ())
    for notice in (await session.run(one, await session.new_work())).notices:
        session.tell(notice)
    return "LOCK TABLE"


async def _analyze(portal: Portal, node: ast.Analyze) -> str:
    """Only check the names: planning takes samples instead of keeping statistics."""
    for name in node.names:
        await portal.session.backend.scheduler.pause()
        await table(portal.session, name)
    return "ANALYZE"


# ── settings ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _warn_outside(session: Session, what: str) -> None:
    if not session.block:
        session.tell(Notice(f"{what} can only be used in transaction blocks", sqlstate=errors.NO_TRANSACTION))


async def _set(portal: Portal, node: ast.SetSetting) -> str:
    if node.local:
        _warn_outside(portal.session, "SET LOCAL")
    values = [spelt(one) if node.name == "search_path" else one for one in node.values]
    portal.session.settings.set(node.name, ", ".join(values) if node.values else None, is_local=node.local)
    return "SET"


async def _set_transaction(portal: Portal, node: ast.SetTransaction) -> str:
    if not node.session:
        _warn_outside(portal.session, "SET TRANSACTION")
    if node.isolation:
        portal.session.settings.set("default_" * node.session + "transaction_isolation", node.isolation)
        portal.session.check_isolation()
    if node.read_only is not None:
        portal.session.settings.set("default_" * node.session + "transaction_read_only", str(node.read_only))
    return "SET"


async def _reset(portal: Portal, node: ast.ResetSetting) -> str:
    settings = portal.session.settings
    if node.name == "all":
        own = {key: value for key, value in settings.values.items() if key.startswith("transaction_")}
        settings.values, settings.lasting = {**settings.first, **own}, settings.first
    else:
        settings.set(node.name, None)
    return "RESET"


def _shown(session: Session, name: str) -> Result:
    if name == "all":
        columns = tuple([ResultColumn(one, Type.TEXT) for one in ("name", "setting", "description")])
        return Result(columns, [(one.name, session.settings.get(key), "") for key, one in SETTINGS.items()])
    title = SETTINGS[name].name if name in SETTINGS else name
    return Result((ResultColumn(title, Type.TEXT),), [(session.settings.get(name),)])


async def _show(portal: Portal, node: ast.ShowSetting) -> str:
    portal.show(_shown(portal.session, node.name))
    return "SHOW"


async def _discard(portal: Portal, node: ast.Discard) -> str:
    session = portal.session
    if node.what == "ALL":
        if session.block == "explicit" or session.lane.transaction is not None:
            raise errors.error(errors.ACTIVE_TRANSACTION, "DISCARD ALL cannot run inside a transaction block")
        await _deallocate(portal, ast.Deallocate(None))
        await _reset(portal, ast.ResetSetting("all"))
        session.close_portals()
        session.channels.add("UNLISTEN", "")
        session.locks.release_all()
        session.renew_lane()
    elif node.what == "SEQUENCES":
        session.lane.taken.clear()
    if node.what in ("ALL", "TEMP", "TEMPORARY") and session.path.temporary:
        one = TextStatement(None, session.flagged(pb.Request()), None)
        # As in PostgreSQL, a read-only session may drop its own tables. Connection pools rely on that.
        if not session.block:
            session.settings.values = {**session.settings.values, "transaction_read_only": "off"}
        await session.run(one, await session.new_work(), Steps(temporary.discard))
    return f"DISCARD {node.what}"


# ── prepared statements and cursors ───────────────────────────────────────────────────────────────────────────────


async def _prepare(portal: Portal, node: ast.Prepare) -> str:
    session, types = portal.session, await types_named(portal.session, node.types)
    session.check_unused(node.name)
    session.keep(node.name, await Prepared(portal.statement.text, node.statement, types).described(session))
    return "PREPARE"


async def _execute(portal: Portal, node: ast.Execute) -> str:
    """Turn the portal into one of the prepared statement. A query computes the arguments."""
    session, statement, cells = portal.session, portal.session.statement(node.name), list[bytes | None]()
    if len(node.arguments) != len(statement.parameters):
        raise errors.error(errors.SYNTAX, f'wrong number of parameters for prepared statement "{node.name}"')
    if type(statement.node) in _COMMANDS or statement.node is None:
        raise errors.error(
            errors.NOT_SUPPORTED, "EXECUTE is not supported for session or transaction control statements"
        )
    await statement.check_columns(session)
    if node.arguments:
        pairs = zip(node.arguments, statement.parameters, strict=True)
        items = tuple([ast.Item(ast.Cast(argument, ast.TypeName(sql.cast_name))) for argument, sql in pairs])
        with closing(await portal.inner(ast.Select(items))) as query:
            await query.start()
            await query.keep_all()
            cells = [column[0] for column in query.shape.cells(query.scroll("FORWARD", 1))]
    portal.statement, portal.columns = statement, portal.columns or statement.columns
    portal.arguments = statement.arguments(wire.Bind("", "", (), cells, ()), session.rules)
    return ""


async def _deallocate(portal: Portal, node: ast.Deallocate) -> str:
    session = portal.session
    for name in list(filter(None, session.statements)) if node.name is None else [node.name]:
        session.statement(name)
        session.keep(name, None)
    return "DEALLOCATE ALL" if node.name is None else "DEALLOCATE"


def _plan_columns(node: ast.ExplainAs) -> Columns:
    return (Column(_PLAN, named("json" if node.format == "json" else "text")),)


async def _explain(portal: Portal, node: ast.ExplainAs) -> str:
    started_s = time.perf_counter()
    with closing(await portal.inner(ast.Explain(node.statement, node.analyze, span=node.span))) as inner:
        result = await inner.start()
    assert isinstance(result, explain.Explained)
    text = explain_formats.document(result.stages, node, time.perf_counter() - started_s)
    portal.columns = _plan_columns(node)
    portal.show(
        Result((ResultColumn(_PLAN),), [(Json(text) if node.format == "json" else text,)], notices=result.notices)
    )
    return "EXPLAIN"


async def _declare(portal: Portal, node: ast.Declare) -> str:
    session, cursor = portal.session, await portal.inner(node.statement, node.binary)
    cursor.is_held = node.hold or (cursor.is_endless and session.block != "explicit")
    if not (cursor.is_held or session.block):
        session.check_block("DECLARE CURSOR")
    if node.scroll and cursor.is_endless:
        raise errors.error(errors.NOT_SUPPORTED, "SCROLL is not supported for WATCH")
    session.open(node.name, cursor)
    await cursor.start(is_cursor=True)
    if node.scroll:
        await cursor.keep_all()
    return "DECLARE CURSOR"


async def _fetch(portal: Portal, node: ast.Fetch) -> str:
    cursor = portal.session.portal(node.name)
    direction, count = node.direction, ALL if node.count is None else node.count
    if direction == "BACKWARD":
        direction, count = "FORWARD", -count
    if cursor.result is None:
        if type(cursor.statement.node) in _COMMANDS or cursor.statement.node is None:
            raise errors.error("55000", f'portal "{node.name}" cannot be run')
        await cursor.start(is_cursor=True)
    await cursor.check_rights()
    columns = () if node.move else cursor.columns or ()
    if portal.columns not in (None, columns):
        raise wire.changed_type("the cursor's columns have changed")
    portal.columns, portal.formats = columns, cursor.formats if portal.is_simple else portal.formats
    if cursor.is_scrollable:
        rows = cursor.scroll(direction, count)
        if not node.move and cursor.result is not None:
            portal.show(Result(cursor.result.columns, rows))
        return f"MOVE {len(rows)}" if node.move else "FETCH {}"
    count -= cursor.position if direction == "ABSOLUTE" else 0
    if count < 0 or (not count and cursor.position and not (node.move or cursor.is_past_end)):
        raise errors.error("55000", "cursor can only scan forward", hint="declare it with SCROLL")
    if direction != "FORWARD" and count:
        await cursor.send(count - 1, None)
        count = 1
    portal.describe()
    count = await cursor.send(count, None if node.move else portal.shape.messages)
    return f"{'MOVE' if node.move else 'FETCH'} {count}"


async def _close(portal: Portal, node: ast.Close) -> str:
    if node.name is None:
        portal.session.close_portals()
        return "CLOSE CURSOR ALL"
    portal.session.portal(node.name)
    portal.session.close_portal(node.name)
    return "CLOSE CURSOR"


async def _channel(portal: Portal, node: ast.Listen | ast.Unlisten | ast.Notify) -> str:
    verb: Any = portal.statement.tag
    portal.session.channels.add(verb, node.channel or "", getattr(node, "payload", "") or "")
    await portal.session.channels.admit()
    return portal.statement.tag


async def _extension(portal: Portal, node: ast.AboutExtension) -> str:
    for name in node.names:
        reason = "is built in" if name in BUILT_IN else "does not exist"
        portal.session.tell(Notice(f'extension "{name[:64]}" {reason}, skipping'))
    return node.verb if node.verb == "COMMENT" else f"{node.verb} EXTENSION"


async def _file(portal: Portal, _: ast.Import | ast.Export) -> str:
    message = "COPY, IMPORT and EXPORT with a file on the server are not supported"
    raise errors.error(errors.NOT_SUPPORTED, message, hint="use COPY with STDIN or STDOUT, or psql's \\copy")


_COMMANDS: Final[dict[type, Callable[[Portal, Any], Awaitable[str]]]] = {
    ast.Begin: _begin, ast.Commit: _end, ast.Rollback: _end, ast.Savepoint: _savepoint, ast.Release: _savepoint,
    ast.Lock: _lock, ast.Analyze: _analyze, ast.SetSetting: _set, ast.SetTransaction: _set_transaction,
    ast.ResetSetting: _reset, ast.ShowSetting: _show, ast.Discard: _discard, ast.Prepare: _prepare,
    ast.Execute: _execute, ast.Deallocate: _deallocate, ast.Declare: _declare, ast.Fetch: _fetch, ast.Close: _close,
    ast.Listen: _channel, ast.Unlisten: _channel, ast.Notify: _channel, ast.CopyStream: copying.copy,
    ast.Import: _file, ast.Export: _file, ast.EndAndChain: _chain, ast.AboutExtension: _extension,
    ast.ExplainAs: _explain,
}  # fmt: skip
"""Each function returns the words for its success."""
