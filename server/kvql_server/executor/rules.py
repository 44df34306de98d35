"""The rules that decide whether a statement may run. ``Pipeline.authorize`` applies them on every port.

A rule is a function with the ``@rule`` decorator that raises an ``Error`` to refuse a statement. For example, with an
imaginary setting::

    @rule
    def limit_ttl(statement: Submission) -> None:
        most_ms = statement.settings.ttl_max_s * 1000
        if most_ms and statement.command == "write" and statement.request.write.ttl_ms:    # has a TTL at all?
            if statement.execution().request.write.ttl_ms > most_ms:                       # how long is it?
                error = errors.error(errors.PERMISSION_DENIED, "the TTL is too long", hint="use a shorter TTL")
                raise error.limited_by("ttl_max_s")

KVQL caches the verdict together with a prepared statement, so a rule must depend only on its ``Submission``. That shows
just what all executions of the statement have in common, until the rule asks for the ``execution``.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from msgspec import Struct

from kvql.protocol.commands import COMMANDS
from kvql.v1 import kvql_pb2 as pb
from kvql_server.executor import on_demand
from kvql_server.request.context import Call
from kvql_server.system.settings import Settings


class DependsOnExecution(Exception):
    """Ends ``Pipeline.authorize_reuse``, because a rule needs to see every execution of the statement."""


class NeedsTables(Exception):
    """Interrupts a rule until ``Submission.find_tables`` has read the catalog, which most statements don't need."""


class Submission(Struct):
    """A statement as the rules see it. Each write in a WITH clause is submitted as a statement of its own."""

    command: str
    """The name of its message in ``kvql.proto``, and its key in ``COMMANDS``. SQL's UPDATE is ``update_rows``, while
    PUT, UPSERT and ``UPDATE key value`` are ``write``. A Redis command has the nearest equivalent
    (``frontends.redis.authorization``), or "" if there is none."""
    redis_command: str
    """The name of a Redis command, such as ``FLUSHDB``, or "" for any other statement."""
    settings: Settings
    _call: Call
    _request: pb.Request
    _is_for_reuse: bool
    _without_values: pb.Request | None = None
    _namespaces: frozenset[str] | None = None
    _targets: frozenset[str] | None = None

    @property
    def user(self) -> str:
        return self._call.principal.name

    @property
    def writes(self) -> bool:
        """Whether the statement changes data or definitions. This includes a DRY RUN of such a statement."""
        return bool(self.command) and COMMANDS[self.command].writes

    @property
    def namespaces(self) -> frozenset[str]:
        """All tables and namespaces that the statement uses, including those in subqueries and behind views.

        This leaves out tables that it reaches only through a foreign key or CASCADE, and those that a statement about
        whole commits finds in the history. Redis's MOVE, COPY and FLUSHALL are submitted once for each database,
        each time as a write.
        """
        if self._namespaces is None:
            raise NeedsTables
        return self._namespaces

    @property
    def targets(self) -> frozenset[str]:
        """The ``namespaces`` that the statement changes. For a write through a view, these are all behind the view."""
        if self._targets is None:
            raise NeedsTables
        return self._targets

    async def find_tables(self) -> None:
        """Fill in ``namespaces`` and ``targets``. The pipeline calls this when a rule first asks for them."""
        tables = on_demand.statement_tables
        call = self._call
        named = frozenset(tables.named_in(call.request, call.namespace_in_use))
        targets = frozenset(tables.named_by_command(self._request, call.namespace_in_use) if self.writes else ())
        if self.redis_command:  # it can't use views
            self._namespaces = named
            self._targets = targets
            return
        self._namespaces = await tables.behind_views(call, named)
        self._targets = await tables.behind_views(call, targets)
        if self._is_for_reuse and self._namespaces != named:
            raise DependsOnExecution  # a stamp wouldn't notice that a view has been replaced

    @property
    def request(self) -> pb.Request:
        """The statement's clauses without their values, as in ``request.delete_rows.HasField("where")``.

        Keys and constants are blank, and any LIMIT, OFFSET or TTL is 1. The COMMENT is missing too. For a rule about
        queries, use ``queries_in``. A client may merge many writes or GETs into one request.
        """
        if self._without_values is None:
            self._without_values = on_demand.plan_cache.without_values(self._request, self._call.namespace_in_use)
        return self._without_values

    def execution(self) -> Call:
        """Return this execution, with the values in its ``request``, its ``comment`` and its session (``lane``).

        A statement for which a rule calls this is never prepared, and so runs much more slowly. Test the setting and
        ``request`` first, so that all other statements stay fast.
        """
        if self._is_for_reuse:
            raise DependsOnExecution
        return self._call if self._request is self._call.request else self._call.part(self._request)


def queries_in(request: pb.Request) -> list[pb.SelectCommand]:
    """Return every query in a request, including subqueries and the query of INSERT, CREATE TABLE AS or CREATE VIEW.

    Pass ``statement.request``, or ``statement.execution().request`` to get the values too. A statement that reads a
    view doesn't contain the view's query, so the rules see that query only when the view is created. TAKE arrives as
    an UPDATE with ``lease_ms``, and with a subquery that finds the next jobs.
    """
    found = list(request.queries)
    name = request.WhichOneof("command")
    if name is None:
        return found
    command = getattr(request, name)
    if isinstance(command, pb.SelectCommand):
        return [command, *found]
    for field, value in command.ListFields():
        if field.message_type is pb.SelectCommand.DESCRIPTOR:
            found += value if field.is_repeated else [value]
    return found


Rule: TypeAlias = Callable[[Submission], None]
RULES: Final[list[Rule]] = []


def rule(function: Rule) -> Rule:
    """Apply a function to every statement, after the rules that are defined above it."""
    RULES.append(function)
    return function


HARMLESS: Final = frozenset({
    "get", "has", "list", "select", "assertion", "watch", "use", "namespaces", "describe", "show_create",
    "show_history", "show_diff", "access_list", "check_access", "transaction", "lock", "set_constraints", "cancel",
    "show_prefixes",
})  # fmt: skip
"""The commands that change nothing in the store."""
WRITES: Final = frozenset({
    "write", "delete", "rename", "expire", "push", "pop", "insert", "update_rows", "delete_rows", "merge",
    "writing_select", "restore", "restore_revision", "transfer",
})  # fmt: skip
"""The commands whose effects ``reversibility.check_commit`` sees in full, whichever clauses they have."""


@rule
def keep_changes_reversible(statement: Submission) -> None:
    """Refuse a definition that couldn't be undone if its user has ``max_changed_rows`` or ``max_unreviewed_rows``.

    Changes of rows are counted and checked when they are committed (``limits.changed_rows``).
    """
    if statement.redis_command or statement.command in HARMLESS or statement.command in WRITES:
        return
    call = statement.execution()
    if call.is_limited:
        on_demand.reversibility.check_request(call, statement.command)
