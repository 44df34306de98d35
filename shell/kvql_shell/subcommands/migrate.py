"""The command ``kvql migrate``: apply each numbered script of a folder once.

A script and its record are one transaction, so a kill leaves both or neither. That transaction also counts the records.
So if two programs migrate at once, only one commits; the other reads the records again, and goes on from there.
"""

from __future__ import annotations

import random
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvql import ast, errors
from kvql.errors import Error
from kvql.names import counted, in_quotes
from kvql.result import Notice, Result, ResultColumn
from kvql.span import Position
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.render.screen import safe
from kvql_shell.scripts import script
from kvql_shell.subcommands import migration_files
from kvql_shell.subcommands.migration_files import Migration

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql_shell.arguments import Arguments

_ATTEMPTS: Final = 8
"""How often a script is tried if it conflicts with other clients."""
_DEFINITION: Final = (
    "(version bigint PRIMARY KEY, name text NOT NULL, checksum text NOT NULL, applied_at timestamptz NOT NULL)"
)
_STATUS: Final = tuple(map(ResultColumn, ("version", "name", "status", "applied_at")))


class Record(NamedTuple):
    name: str
    checksum: str
    applied_at: datetime | None = None


class _Failed(Exception):
    """An error, with the file and the position of its statement if a script has caused it."""

    def __init__(self, error: Error, where: str | None = None, first: Position | None = None) -> None:
        self.error = error
        self.where = where
        self.first = first


class _Runner(script.Runner):
    """Keeps its error instead of printing it, because another program may have applied the script meanwhile."""

    failure: _Failed | None = None
    is_dry = False

    def refusal(self, statement: ast.Statement) -> Error | None:
        return migration_files.refusal(statement) or super().refusal(statement)

    def show(self, error: Error, where: str | None, first: Position | None) -> None:
        self.failure = self.failure or _Failed(error, where, first)

    def transfer(self, statement: ast.Statement, source: str) -> Result:
        if self.is_dry and isinstance(statement, ast.Export):
            self.notice(Notice("a dry run leaves out EXPORT"))
            return Result()
        return super().transfer(statement, source)


class Command:
    """One call of ``kvql migrate``. Its public methods return the exit code."""

    def __init__(self, client: Client, migrations: Sequence[Migration], options: Arguments, output: Output) -> None:
        self._client = client
        self._migrations = migrations
        self._options = options
        self._output = output
        self._parameters: dict[str, Any] = script.parameters_of(options.set)
        self._table = in_quotes(options.table)
        self._records = self._read()

    def status(self) -> int:
        """Print the state of each script, and of each record whose script is missing."""
        rows: dict[int, tuple[str, str, datetime | None]] = {}
        for version, record in self._records.items():
            rows[version] = record.name, "missing", record.applied_at
        for one in self._migrations:
            if one.version not in self._records:
                rows[one.version] = one.name, "pending", None
            else:
                state = "changed" if self._has_changed(one) else "applied"
                rows[one.version] = one.name, state, self._records[one.version].applied_at
        self._output.result(None, Result(_STATUS, [(version, *rows[version]) for version in sorted(rows)]))
        return exits.FAILED if any(map(self._has_changed, self._migrations)) else exits.FINE

    def apply(self) -> int:
        """Apply the pending scripts in order, up to the first that fails."""
        if code := self._check():
            return code
        applied = conflicts = 0
        while pending := self._pending():
            try:
                self._transact(pending[:1], "COMMIT")
            except _Failed as failed:
                if self._was_overtaken(failed.error):
                    if code := self._check_unchanged():
                        return code
                elif failed.error.sqlstate == errors.CONFLICT and conflicts + 1 < _ATTEMPTS:
                    conflicts += 1
                    time.sleep(random.uniform(0, 0.01 * 2**conflicts))
                else:
                    return self._report(failed, pending[0])
                continue
            self._records[pending[0].version] = Record(pending[0].name, pending[0].checksum)
            applied += 1
            conflicts = 0
            self._print(f"applied {pending[0].name}")
        self._output.info(f"{counted(applied, 'script')} applied" if applied else "nothing to apply")
        return exits.FINE

    def dry_run(self) -> int:
        """Run all pending scripts in one transaction, and roll it back."""
        if code := self._check():
            return code
        pending = self._pending()
        try:
            if pending:
                self._transact(pending, "SET CONSTRAINTS ALL IMMEDIATE")
        except _Failed as failed:
            self._output.error(failed.error, failed.where, failed.first)
            return exits.code(failed.error)
        for one in pending:
            self._print(f"would apply {one.name}")
        self._output.info("nothing was changed" if pending else "nothing to apply")
        return exits.FINE

    # ── before any script runs ────────────────────────────────────────────────────────────────────────────────────

    def _read(self) -> dict[int, Record]:
        try:
            rows = self._client.run(f"SELECT version, name, checksum, applied_at FROM {self._table}").rows
        except Error as e:
            if e.sqlstate not in (errors.NO_SUCH_NAMESPACE, errors.UNKNOWN_TABLE):
                raise
            return {}
        records = {version: Record(*rest) for version, *rest in rows}
        if not all(type(version) is int and record.checksum for version, record in records.items()):
            message = f"table {self._table} contains rows that are not records of kvql migrate"
            raise errors.error(errors.WRONG_OBJECT, message, hint="name another table with --table")
        return records

    def _pending(self) -> list[Migration]:
        return [one for one in self._migrations if one.version not in self._records]

    def _has_changed(self, one: Migration) -> bool:
        return one.version in self._records and self._records[one.version].checksum != one.checksum

    def _check_unchanged(self) -> int:
        changed = list(filter(self._has_changed, self._migrations))
        for one in changed:
            before = self._records[one.version].name
            message = f"{one.path} has changed since it was applied" + ("" if before == one.name else f" as {before}")
            hint = "restore the script, and put the change into one with a new number"
            self._output.error(errors.error(errors.NOT_READY, message, hint=hint))
        return exits.FAILED if changed else exits.FINE

    def _check(self) -> int:
        """Print the reasons not to begin, and notices about gaps."""
        code = self._check_unchanged()
        newest = max(self._records, default=-1)
        for one in self._pending():
            for error, first in one.mistakes():
                self._output.error(error, one.path, first)
                code = code or exits.code(error)
            if one.version < newest:
                self._output.notice(Notice(f"{one.name} is pending, although {self._records[newest].name} has run"))
        for version in sorted(self._records.keys() - {one.version for one in self._migrations}):
            self._output.notice(Notice(f"{self._records[version].name} was applied, but is not in the folder"))
        return code

    # ── transactions ──────────────────────────────────────────────────────────────────────────────────────────────

    def _transact(self, migrations: Sequence[Migration], last: str) -> None:
        """Run scripts, their records and the statement ``last`` in a transaction. Roll it back if it is then open."""
        client = self._client
        try:
            client.run("BEGIN")
            if not self._records:
                client.run(f"CREATE TABLE IF NOT EXISTS {self._table} {_DEFINITION}")
            if list(client.run(f"SELECT count(*) FROM {self._table}").rows) != [(len(self._records),)]:
                raise errors.error(errors.CONFLICT, "another program has applied a script meanwhile")
            for one in migrations:
                self._run(one)
                insert = f"INSERT INTO {self._table} (version, name, checksum, applied_at) VALUES (?, ?, ?, now())"
                client.run(insert, [one.version, one.name, one.checksum])
            client.run(last)
        except Error as e:
            raise _Failed(e) from None
        finally:
            if client.transaction_state != "none":
                with suppress(Error):  # without a connection, the server rolls back by itself
                    client.run("ROLLBACK")

    def _run(self, one: Migration) -> None:
        """Run a script. Its variables and its USE end with it, so it does the same alone as after others."""
        options, namespace = self._options, self._client.namespace
        runner = _Runner(
            self._client, self._output, dict(self._parameters), folders=options.folders, is_strict=options.strict
        )

        runner.is_dry = options.dry_run
        runner.show_waiting()
        outcome = runner.run(one.text())
        self._client.namespace = namespace
        if outcome.code == exits.INTERRUPTED:
            raise KeyboardInterrupt
        if runner.failure is not None:
            raise runner.failure

    def _was_overtaken(self, error: Error) -> bool:
        """Read the records again after an error, and return whether they have changed."""
        if exits.code(error) == exits.CONNECTION or error.sqlstate == errors.OUTCOME_UNKNOWN:
            return False
        before = self._records.keys()
        self._records = self._read()
        return self._records.keys() != before

    def _report(self, failed: _Failed, one: Migration) -> int:
        self._output.error(failed.error, failed.where, failed.first)
        if failed.error.sqlstate == errors.OUTCOME_UNKNOWN:
            self._output.info(f"{one.name} may have been applied; it is safe to run the same command again")
        else:
            self._output.info(f"{one.name} was not applied, and none of its changes were kept")
        return exits.code(failed.error)

    def _print(self, line: str) -> None:
        self._output.out.write(safe(line) + "\n")
        self._output.out.flush()
