"""The function ``kvql.migrate``."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import closing
from functools import partial
from operator import call
from typing import Any

from kvql import ast, errors
from kvql._sync import script
from kvql.client import result_warnings
from kvql.client.opening import folder_of
from kvql.dbapi import Connection, connect
from kvql.errors import Error
from kvql.migrations import records, scripts
from kvql.migrations.migrator import Migrator
from kvql.migrations.scripts import Migration
from kvql.protocol.origin import first_claims
from kvql.result import Result
from kvql.scripts import programs
from kvql.scripts.given_names import GivenNames
from kvql.scripts.pipelining import can_pipeline


def migrate(
    folder: str | os.PathLike[str],
    target: str | os.PathLike[str] | Connection,
    parameters: Mapping[str, Any] | None = None,
    *,
    table: str = records.TABLE,
    sql: bool = False,
    baseline: int | None = None,
    dry_run: bool = False,
    files: str | os.PathLike[str] | None = None,
    undo: bool = False,
) -> list[str]:
    """Apply the numbered scripts in ``folder`` that haven't been applied yet, and return their names.

    ``target`` is anything that ``connect`` accepts, or a connection with no open transaction. With asyncio, pass a path
    or URL, and call this function in a thread.

    ``parameters`` supplies the scripts' variables. The scripts can use files in the ``files`` folder, which defaults to
    ``folder``. The other arguments match the options of ``kvql migrate``. With ``baseline``, the scripts up to that
    number are recorded as applied without being run. With ``undo=True``, the most recently applied script is undone
    instead, and its name is returned.

    Each script is committed separately. The first error is raised, with the ``file`` and ``line`` of its statement.
    """
    variables = programs.variables_of(parameters)
    if (dry_run or undo) and baseline is not None:
        raise errors.error(errors.INVALID, f"{'undo' if undo else 'dry_run'} and baseline cannot be used together")
    found = scripts.find(os.fspath(folder), takes_sql=sql, sql_option="sql=True", applies=not undo, may_be_empty=undo)
    result_warnings.warn(found.notices)
    with closing(_own_connection(target)) as connection:
        client = connection._client
        client.files = folder_of(folder if files is None else files)
        migrator = Migrator(client, found.migrations, table, partial(_run, connection, variables, is_dry=dry_run))
        if undo:
            undone = migrator.undo(is_dry=dry_run)
            result_warnings.warn(undone.notices)
            return [undone.name]
        if baseline is not None:
            return [one.name for one in migrator.baseline(baseline)]
        migrator.check_names(GivenNames(variables))
        if (mistake := next(migrator.mistakes(), None)) is not None:
            raise mistake
        return [one.name for one in (migrator.dry_run() if dry_run else migrator.apply())]


def _own_connection(target: str | os.PathLike[str] | Connection) -> Connection:
    """Return a new session, so that the scripts and the program do not see each other's temporary tables."""
    if isinstance(target, str | os.PathLike):
        name = first_claims(None, None, records.APPLICATION).application
        return connect(target, autocommit=True, application_name=name)
    if not isinstance(target, Connection):
        raise TypeError(f"target must be a folder, an address or a kvql.Connection, not {type(target).__name__}")
    if target.transaction_state != "none":
        message = "migrations cannot run inside a transaction"
        raise errors.error(errors.ACTIVE_TRANSACTION, message, hint="call commit() first")
    client = target._client.sibling()
    client.reads_committed = False  # the count of the records must be guarded
    client.claims = client.claims.changed(client.claims.application or records.APPLICATION, None)
    return Connection(client, autocommit=True)


class _Runner(script._Runner):
    is_dry = False

    def refusal(self, statement: ast.Statement) -> Error | None:
        return scripts.refusal(statement)

    def transfer(self, statement: ast.Statement, source: str) -> Result:
        return Result() if self.is_dry and isinstance(statement, ast.Export) else super().transfer(statement, source)


def _run(connection: Connection, variables: dict[str, Any], one: Migration, *, is_dry: bool) -> None:
    checked = programs.Checked(one.content)
    with checked.opener as text:
        text.name = one.path
    with connection.cursor() as cursor:
        runner = _Runner(script._Session(connection, cursor, None, can_pipeline(None), call), checked, dict(variables))
        runner.is_dry = is_dry
        runner.run()
