"""Carry out requests on a foreign store, such as Redis, and refuse everything that it is not known to support.

``SUPPORTED`` lists the commands that work, and the parts that each may have. So a new statement or clause fails with
0A000 until somebody adds it here, and never gives a wrong answer.
"""

from __future__ import annotations

from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.protocol.commands import COMMANDS
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import LOCAL, Principal
from kvql_server.catalog.records import NAMESPACE, Namespace, encode
from kvql_server.engines import base
from kvql_server.engines.foreign import ForeignStore
from kvql_server.executor.executor import Executor
from kvql_server.executor.handlers import Steps
from kvql_server.request.running_request import Work
from kvql_server.request.session_state import Lane

_REQUEST: Final = {
    "id",
    "lane",
    "namespace",
    "deadline_ms",
    "on_error",
    "mode",
    "tell_expiry",
    "tell_changed",
    "export",
    "queries",
    "language",
    "inputs",
    "exact_values",
    "application",
    "session_comment",
    "call_id",
    "has_parameters",
    "has_built_json",
    "key_expressions",
    "notices",
}
_SELECT: Final = {
    "namespace", "from_session", "projections", "where", "distinct", "group_by", "group_all", "having", "order_by",
    "limit", "offset", "alias", "joins", "sources", "distinct_on", "named", "column_names",
}  # fmt: skip
SUPPORTED: Final[dict[str, set[str]]] = {
    "get": {"keys", "each"},
    "has": {"keys"},
    "list": {"what", "namespace", "pattern", "limit"},
    "show_prefixes": {"namespace", "pattern", "limit"},
    "select": _SELECT,
    "show_diff": {"old_state", "new_state", "pattern", "limit", "verbose"},
    "assertion": {"condition", "message", "subqueries"},
    "namespaces": {"tables"},
    "use": {"namespace"},
    "describe": {"namespace", "as_declared"},
    "write": {"mode", "keys", "values", "statement_sizes", "each", "ttl_ms", "tell_revisions"},
    "insert": {"namespace", "columns", "values", "width", "ttl_ms", "on_conflict", "returning", "select"},
    "delete": {"keys"},
    "expire": {"key", "ttl_ms"},
    "update_rows": {"namespace", "assignments", "where", "returning", "batch_size", "alias", "sources"},
    "delete_rows": {"namespace", "where", "returning", "batch_size", "alias", "sources"},
    "transaction": {"action"},
}
"""The commands that a foreign store supports, each with the fields of its message that it may use."""
_NAMES: Final = {
    "rename": "RENAME KEY", "access_list": "SHOW USERS, ROLES, GRANTS, SESSIONS or STATUS",
    "rotate_key": "ALTER SYSTEM", "purge_rows": "PURGE FROM", "show_create": "SHOW CREATE TABLE",
    "refresh_view": "REFRESH MATERIALIZED VIEW", "members": "MEMBERS OF",
    "as_of": "AS OF", "history": "HISTORY OF", "idempotency_key": "an idempotency key", "repeat_key": "a repeat key",
    "locks_rows": "FOR UPDATE or FOR SHARE", "locks": "FOR UPDATE or FOR SHARE", "grant_schema": "GRANT ON SCHEMA",
    "writing_select": "a write in WITH", "write": "a write in WITH", "resolution": "INSERT OR …",
    "limit_expression": "an expression in LIMIT", "offset_expression": "an expression in OFFSET",
    "resolves": "a temporary table or an enum", "first": "SHOW DIFF REVISION", "where": "SHOW DIFF REVISION",
    "transaction": "SHOW DIFF TRANSACTION", "transfer": "copying or renaming keys",
}  # fmt: skip


class ForeignExecutor(Executor):
    """Carries out requests on a foreign store."""

    store: ForeignStore

    async def start(self) -> None:
        """Enter the namespaces of the foreign store into the catalog."""
        record = encode(Namespace(LOCAL.name, {"keys": "any"}))
        names = [base.Put(base.SYSTEM_NAMESPACE, NAMESPACE + name, record) for name in self.store.namespaces]
        await self.engine.commit_many((base.Transaction((), names),))
        await super().start()

    async def execute(
        self, request: pb.Request, lane: Lane, principal: Principal, work: Work, steps: Steps | None = None
    ) -> Result:
        self._check(request)
        self.store.begin()
        return await super().execute(request, lane, principal, work, steps)

    def _check(self, request: pb.Request) -> None:
        command = request.WhichOneof("command") or ""
        if command not in SUPPORTED:
            raise self._unsupported(command)
        message = getattr(request, command)
        self._check_fields(request, _REQUEST | {command})
        self._check_fields(message, SUPPORTED[command])
        queries = [*request.queries, *request.assertion.subqueries, request.insert.select, request.select]
        for query in queries:
            self._check_fields(query, _SELECT)
        reports = [source for query in queries for source in query.sources if source.kind == source.REPORT]
        if any(source.HasField("show_history") for source in reports):
            raise self._unsupported("show_history")
        for diff in (request.show_diff, *[source.show_diff for source in reports]):
            self._check_fields(diff, SUPPORTED["show_diff"])
            self._check_fields(diff.old_state, {"namespace"})
            self._check_fields(diff.new_state, {"namespace"})
        clauses = [request.update_rows.sources, request.delete_rows.sources, *[query.sources for query in queries]]
        if any(source.kind == source.HISTORY for sources in clauses for source in sources):
            raise self._unsupported("history")
        if any(source.kind == source.MEMBERS for sources in clauses for source in sources):
            raise self._unsupported(
                "members", "lists and sets in this store are JSON arrays, so use FROM ns, unnest(value)"
            )
        if command == "transaction" and message.action not in (
            pb.TransactionCommand.COMMIT,
            pb.TransactionCommand.ROLLBACK,
        ):
            raise self._unsupported("begin", "each statement is committed on its own")
        if command == "write" and message.mode == pb.WRITE_MODE_UPSERT:
            raise self._unsupported("upsert", "use PUT to insert a pair, or UPDATE to replace its value")
        if command == "use" and message.namespace not in self.store.namespaces:
            raise errors.error(
                errors.NO_SUCH_NAMESPACE,
                f"namespace {message.namespace} does not exist",
                hint=f"the namespaces in {self.store.name} are: {', '.join(self.store.namespaces)}",
                part=pb.PART_NAMESPACE,
            )
        writes = COMMANDS[command].writes and request.mode in (pb.MODE_RUN, pb.MODE_EXPLAIN_ANALYZE)
        if writes and not self.store.writable:
            raise errors.error(
                errors.READ_ONLY,
                f"{self.store.name} was opened read-only",
                hint="add ?write=yes to the URL to allow writes, or use DRY RUN to see what a statement would change",
            )

    def _check_fields(self, message: Any, supported: set[str]) -> None:
        for field, _ in message.ListFields():
            if field.name not in supported:
                raise self._unsupported(field.name)

    def _unsupported(self, what: str, hint: str | None = None) -> Error:
        name = _NAMES.get(what) or what.upper().replace("_", " ")
        return errors.error(errors.NOT_SUPPORTED, f"{name} is not supported on {self.store.name}", hint=hint)
