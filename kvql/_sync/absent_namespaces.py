# Made by tools/make_sync.py from kvql/_async/absent_namespaces.py. Never edit: run `make sync`.
"""Create a dict's namespace on a server at its first write, so that a program that only reads never creates one.

The connections of a dict share ``_absent``, which maps each such namespace to its CREATE statement. A transaction works
with a copy, because it can't see a namespace that is created later, and because it may roll its own CREATE back.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import ast, errors
from kvql.client.lane import is_write
from kvql.client.open_blocks import outside_blocks
from kvql.language.names import in_quotes

if TYPE_CHECKING:
    from kvql._sync.connection import Connection

MAY_NOT_CREATE: Final = (errors.PERMISSION_DENIED, errors.READ_ONLY, errors.NOT_SUPPORTED)
_NEED_NO_NAMESPACE: Final = (ast.CreateNamespace, ast.DropNamespace, ast.RestoreNamespace, ast.DryRun)
_CACHED_MAX: Final = 256
_CACHED_LENGTH_MAX: Final = 4096
_written: Final[dict[object, frozenset[str]]] = {}
"""The results of ``_written_by``. A program that only uses a dict's queues never creates its namespace, and would
otherwise analyze each of their statements."""


class _Rollback(Exception):
    """Ends a transaction that was only a test."""


def of(connection: Connection) -> dict[str, str]:
    """Return the namespaces that may not exist for the connection's next statement."""
    return connection._absent if connection.transaction_state == "none" else connection._absent_in_transaction


def note(connection: Connection, name: str, creation: str) -> None:
    """Remember how to create a namespace, unless it exists or the user isn't allowed to create it."""
    try:
        run_alone(connection, f"SELECT 1 FROM {in_quotes(name)} LIMIT 0")
    except (errors.ProgrammingError, errors.DataError, errors.NotSupportedError) as e:
        if e.sqlstate in (errors.NO_SUCH_NAMESPACE, errors.INVALID) and _may_create(connection, creation):
            connection._absent[name] = creation
            connection._absent_in_transaction = {**connection._absent_in_transaction, name: creation}


def _may_create(connection: Connection, creation: str) -> bool:
    """Try the statement and roll it back. If it is refused, the namespace may be one that the user can't see."""

    def rehearse(trial: Connection) -> None:
        trial.execute(creation)
        raise _Rollback

    try:
        with suppress(_Rollback), outside_blocks():
            connection.transaction().run(rehearse)
    except errors.Error as e:
        if e.sqlstate not in MAY_NOT_CREATE:
            raise
        return e.sqlstate == errors.READ_ONLY and connection.transaction_state != "none"
    return True


def run_alone(connection: Connection, statement: str) -> Any:
    """Run a statement of KVQL's own. An error doesn't abort the caller's transaction."""
    last_commit = connection._client._lane.last_commit
    unchanged_at = last_commit.unchanged_at
    try:
        with outside_blocks():
            if connection.transaction_state == "none":
                return connection.execute(statement)
            with connection.transaction():
                return connection.execute(statement)
    finally:
        last_commit.unchanged_at = unchanged_at  # this isn't one of the program's writes


def before(connection: Connection, statement: str | ast.Statement | None = None) -> None:
    """Create the absent namespaces that a statement writes to. None stands for a write to the current namespace."""
    if connection.transaction_state == "none":
        connection._absent_in_transaction = dict(connection._absent)  # the statement may be BEGIN
    if not of(connection) or connection.transaction_state == "failed":
        return
    names = {connection.namespace} if statement is None else _written_by(connection, statement)
    for name in names:
        if (creation := of(connection).get(name)) is not None:
            _create(connection, name, creation)


def _written_by(connection: Connection, statement: str | ast.Statement) -> frozenset[str]:
    """Return the namespaces that must exist for a statement to write to them."""
    parsed = connection._client.read(statement)[0]
    if not is_write(parsed) or isinstance(parsed, _NEED_NO_NAMESPACE):
        return frozenset()
    place = statement, connection.namespace
    is_cached = isinstance(statement, str) and len(statement) <= _CACHED_LENGTH_MAX
    if is_cached and (names := _written.get(place)) is not None:
        return names
    from kvql.syntax.usages import usage

    names = frozenset(usage(parsed, namespace=connection.namespace).writes)
    if is_cached:
        if len(_written) >= _CACHED_MAX:
            _written.clear()
        _written[place] = names
    return names


def _create(connection: Connection, name: str, creation: str) -> None:
    try:
        cursor = run_alone(connection, creation)
    except errors.Error as e:
        if e.sqlstate not in MAY_NOT_CREATE:
            raise
        if e.sqlstate != errors.READ_ONLY:
            _forget(connection, name)
        return  # the write reports the problem
    if connection.transaction_state == "none" or any(one.reason == errors.Reason.SKIPPED for one in cursor.notices):
        _forget(connection, name)
    else:
        connection._absent_in_transaction.pop(name, None)
        connection._on_rollback(partial(connection._absent_in_transaction.__setitem__, name, creation))


def _forget(connection: Connection, name: str) -> None:
    connection._absent.pop(name, None)
    connection._absent_in_transaction.pop(name, None)


def rows_if_present(connection: Connection, name: str, fetch: Callable[[], list[Any]]) -> list[Any]:
    """Return the rows of a dict's statement, or none if its namespace has not been created yet."""
    if name not in of(connection):
        return fetch()
    try:
        if connection.transaction_state == "none":
            rows = fetch()
        else:
            with connection.transaction():  # an error must not abort the caller's transaction
                rows = fetch()
    except errors.ProgrammingError as e:
        if e.sqlstate != errors.NO_SUCH_NAMESPACE:
            raise
        return []
    if name in of(connection):  # so this transaction has not created it
        _forget(connection, name)
    return rows
