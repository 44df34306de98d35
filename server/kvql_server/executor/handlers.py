"""One record for each command: the function that carries it out, and the steps that it needs from the executor.

The properties that clients or statements need too, such as whether a command writes, are in ``kvql.protocol.commands``.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Literal

from msgspec import Struct

from kvql import errors
from kvql.errors import Error
from kvql.protocol.commands import COMMANDS, reports_of
from kvql.result import Result
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.executor import on_demand
from kvql_server.request.context import Call, Statement
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql.result import Notice
    from kvql_server.catalog.auth import Subject
    from kvql_server.request.reports import AffectedFinder, Report


class Handler(Struct, frozen=True):
    """The needs of one command. The defaults fit a statement on keys, such as GET or RENAME KEY."""

    module: str
    """The module in ``statements`` that has the function."""
    function: str
    commits: Literal["once", "run", "batches", "purge", "attempts"] = "once"
    """How a write commits outside BEGIN: once; for each statement of its request (``autocommit_writes``); for each
    batch, if it has BATCHES (``commands.batches``); once, followed by a wait for the erasure (``commands.purging``);
    or in the first attempt that finds an item (``commands.popping``)."""

    # steps around the function
    is_prepared: bool = False
    """Whether a repeated statement gets a prepared function or a kept plan."""
    has_effects: bool = False
    """Whether it can have writes in WITH, and expressions that change sequences."""
    defines: bool = False
    """Whether it can store the key of an enum, or create a temporary object."""
    sweeps_first: bool = False
    """Whether the temporary tables of ended sessions are dropped first, because they may depend on its object."""
    needs_counters: bool = False
    """Whether it can take a number from an existing sequence. In process, postponed ``counters`` must commit first."""
    has_dry_run: bool = False
    """Whether DRY RUN accepts it, although EXPLAIN does not."""
    handles_modes: bool = False
    """Whether the function itself carries out EXPLAIN and DRY RUN."""
    reports_tables: bool = False
    """Whether its message differs for tables and for namespaces of documents."""
    has_plain_shape: bool = False
    """Whether it is frequent, and the statistics tell its statements apart by little but their namespace."""

    # locks
    always_locks: bool = False
    """Whether it takes locks inside BEGIN, although it does not write."""
    locks_target: bool = False
    """Whether it locks the table that it names, even if it writes no row."""
    may_delete: bool = False
    """Whether it may delete rows, so that a large one locks the tables of their children."""
    passes_writers: bool = False
    """Whether it changes the record of a table without waiting for its writers. Nobody may delay a REVOKE."""

    # guards inside BEGIN
    shows_comments: bool = False
    """Whether its result has the comments of a table, so that another's COMMENT ON is a conflict."""
    checks_rows: bool = False
    """Whether it checks rows itself, so that READ COMMITTED must guard all its reads."""
    copies_rows: bool = False
    """Whether it defines an object, but at most copies the rows that it reads. READ COMMITTED does not guard these."""


HANDLERS: Final[dict[str | None, Handler]] = {
    "get": Handler("keys", "get", has_plain_shape=True),
    "has": Handler("keys", "has"),
    "write": Handler(
        "write.put_in_transaction", "write", commits="run", is_prepared=True, needs_counters=True, has_plain_shape=True
    ),
    "delete": Handler("keys", "delete", reports_tables=True, has_plain_shape=True),
    "rename": Handler("keys", "rename"),
    "transfer": Handler("write.copy_and_rename_keys", "transfer", locks_target=True),
    "expire": Handler("keys", "expire"),
    "push": Handler("write.collections.queues", "push", has_plain_shape=True),
    "pop": Handler("write.collections.queues", "pop", commits="attempts", has_plain_shape=True),
    "list": Handler("count_and_show", "show"),
    "show_prefixes": Handler("prefixes", "show"),
    "select": Handler("read.select", "select", is_prepared=True),
    "insert": Handler(
        "write.inserts.insert",
        "insert",
        is_prepared=True,
        has_effects=True,
        needs_counters=True,
        reports_tables=True,
        locks_target=True,
    ),
    "update_rows": Handler(
        "write.updates.update_delete",
        "change",
        commits="batches",
        is_prepared=True,
        has_effects=True,
        needs_counters=True,
        reports_tables=True,
        locks_target=True,
    ),
    "delete_rows": Handler(
        "write.updates.update_delete",
        "change",
        commits="batches",
        is_prepared=True,
        has_effects=True,
        reports_tables=True,
        locks_target=True,
        may_delete=True,
    ),
    "purge_rows": Handler(
        "purging.statement", "purge", commits="purge", reports_tables=True, locks_target=True, may_delete=True
    ),
    "truncate": Handler("admin.truncating", "truncate", reports_tables=True),
    "merge": Handler(
        "write.merge",
        "merge",
        has_effects=True,
        needs_counters=True,
        reports_tables=True,
        locks_target=True,
        may_delete=True,
    ),
    "lock": Handler("admin.table_locks", "lock_tables"),
    "set_constraints": Handler("constraints.modes", "set_constraints", always_locks=True, checks_rows=True),
    "writing_select": Handler("read.select", "select", has_effects=True, needs_counters=True, reports_tables=True),
    "restore": Handler("write.restore", "restore", commits="batches", reports_tables=True),
    "restore_revision": Handler("undoing.driver.statement", "restore_revision", handles_modes=True, checks_rows=True),
    "show_history": Handler("show_history.statement", "show"),
    "show_diff": Handler("diff.statement", "show"),
    "assertion": Handler("read.assertions", "check"),
    "watch": Handler("read.watch", "watch"),
    "use": Handler("admin.namespaces", "use"),
    "namespaces": Handler("count_and_show", "show_namespaces"),
    "describe": Handler("admin.describing", "describe", shows_comments=True),
    "show_create": Handler("admin.describing", "show_create", shows_comments=True),
    "create_namespace": Handler("admin.namespaces", "create", defines=True, copies_rows=True),
    "alter_namespace": Handler("admin.namespaces", "alter", defines=True, has_dry_run=True, reports_tables=True),
    "drop_namespace": Handler("admin.dropped", "drop", sweeps_first=True),
    "restore_namespace": Handler("admin.dropped", "restore", reports_tables=True),
    "create_index": Handler("admin.indexes", "create", defines=True),
    "drop_index": Handler("admin.indexes", "drop"),
    "alter": Handler("admin.tables.altering", "alter", defines=True, needs_counters=True, has_dry_run=True),
    "comment_on": Handler("admin.tables.altering", "comment", passes_writers=True),
    "drop": Handler("admin.tables.dropping", "drop", sweeps_first=True),
    "create_view": Handler("admin.tables.views", "create", defines=True, copies_rows=True),
    "refresh_view": Handler("admin.tables.materialized", "refresh", reports_tables=True, copies_rows=True),
    "create_sequence": Handler("admin.tables.creating", "sequence", defines=True),
    "create_schema": Handler("admin.schemas.statements", "create"),
    "create_type": Handler("admin.schemas.enums", "create"),
    "grant_schema": Handler("admin.schemas.granting", "grant"),
    "create_user": Handler("admin.users", "create"),
    "alter_user": Handler("admin.users", "alter"),
    "accept_changes": Handler("admin.users", "accept_changes"),
    "drop_user": Handler("admin.users", "drop", passes_writers=True),
    "create_role": Handler("admin.roles", "create"),
    "drop_role": Handler("admin.roles", "drop", passes_writers=True),
    "grant": Handler("admin.grants", "grant", passes_writers=True),
    "access_list": Handler("admin.access_lists", "show"),
    "cancel": Handler("admin.sessions", "cancel"),
    "check_access": Handler("check_access", "check"),
    "rotate_key": Handler("admin.users", "rotate_key"),
    "vacuum": Handler("admin.vacuum", "vacuum"),
}
"""BEGIN, COMMIT and ROLLBACK are missing here, because the module ``transactions`` handles them."""
NO_NEEDS: Final = Handler("", "")
"""Stands in for a request without a handler, such as a COMMIT or the ``Steps`` of a Redis command."""


class Steps(NamedTuple):
    """Several steps that are carried out as one transaction. Protocols whose commands are not KVQL statements need
    this."""

    function: Statement
    statements: int = 1
    """The number of statements for which they count, if the user may run only some in a second."""
    writes: bool = True
    kind: str = "redis"
    """Their name in the metrics, if the request has no command."""
    fingerprint: bytes | None = None
    """The fingerprint of their statement in the plan cache, if it is already known."""
    key: str = ""
    """The key that they read and write, if it is known before. Its writers queue up."""
    cleared: Callable[[], Sequence[str]] = tuple
    """Returns the namespaces that they have tried to empty, for the audit log."""


def handler_of(request: pb.Request) -> Handler:
    return HANDLERS.get(request.WhichOneof("command"), NO_NEEDS)


def known(command: str | None) -> str:
    """Return a command if it has a handler. Otherwise raise 0A000."""
    if command is None or command not in HANDLERS:
        what = "an empty request" if command is None else f"command {command}"
        raise errors.error(errors.NOT_SUPPORTED, f"{what} is not supported here")
    return command


def function_of(command: str | None) -> Statement:
    """Return the general function of a command, with the steps that its record asks for."""
    function = _plain(command)
    if HANDLERS[command].has_effects:
        function = partial(_with_effects, function, command or "")
    if COMMANDS[command or ""].writes:
        function = partial(on_demand.statement_text.recording, function)
    return function


def _plain(command: str | None) -> Statement:
    """Return the function without the steps that a request needs only once. The writes in its WITH use this."""
    handler = HANDLERS[command]
    function: Statement = getattr(on_demand.statements(handler.module), handler.function)
    if COMMANDS[command or ""].passes_views:
        return partial(_through_views, function)
    return partial(_defining, function) if handler.defines else function


async def _through_views(statement: Statement, transaction: Transaction, call: Call, **more: Any) -> Result:
    """Carry out a write. If it names a view, this fails before any effect, and the write goes to the view's table."""
    try:
        return await statement(transaction, call, **more)
    except Error as e:
        if more or "written_view" not in e.facts:
            raise
    if on_demand.feature_detection.writes_members(call.request):
        raise errors.error(
            errors.WRONG_OBJECT, "MEMBERS OF cannot be used with a view", hint="specify a namespace after MEMBERS OF"
        )
    return await on_demand.updatable_views.write(transaction, call)


def _defining(statement: Statement, transaction: Transaction, call: Call) -> Awaitable[Result]:
    if not call.lane.path.temporary and not on_demand.feature_detection.names_an_enum(call.request):
        return statement(transaction, call)
    return on_demand.schema_hooks.define(statement, transaction, call)


def _with_effects(
    statement: Statement, command: str, transaction: Transaction, call: Call, **more: Any
) -> Awaitable[Result]:
    """Carry out the writes in WITH, and let expressions change sequences unless they clearly have no such call."""
    if any(query.HasField("write") for query in call.request.queries):
        statement = partial(on_demand.in_with.run, _plain)
        more = {}
    if more or not on_demand.feature_detection.may_change_sequences(call.request, command):
        return statement(transaction, call, **more)
    return on_demand.sequences.run(statement, transaction, call)


def open_report(transaction: Transaction, call: Call, source: pb.Source) -> Awaitable[Report]:
    """Open a report that a query reads, such as SHOW DIFF. Each one's module has this function beside the handler."""
    [command] = reports_of(source)
    module = on_demand.statements(HANDLERS[command].module)
    opening: Awaitable[Report] = module.open_report(transaction, call, getattr(source, command))
    return opening


def find_affected(
    transaction: Transaction, call: Call, user: Subject, first: int, last: int
) -> Awaitable[tuple[list[int], list[Notice]]]:
    """Compute ``affected_by(first, last)`` for the WHERE that selects commits."""
    finder: AffectedFinder = on_demand.statements("undoing.side_effects.readers").affected_by
    return finder(transaction, call, user, first, last)
