"""Run the pending scripts of a folder, and record them.

A script and its record are one transaction, so a kill leaves both or neither. That transaction also counts the records.
So if two programs migrate at once, only one commits; the other reads the records again, and goes on from there.
"""

from __future__ import annotations

import random
import re
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import ast, errors
from kvql.errors import Error
from kvql.language.full_names import TEMPORARY, full_name
from kvql.language.names import in_quotes
from kvql.migrations import records, undoing
from kvql.migrations.records import Record
from kvql.migrations.scripts import Migration
from kvql.migrations.undoing import Undone
from kvql.result import Notice
from kvql.scripts.given_names import GivenNames

if TYPE_CHECKING:
    from kvql.client import Client

_ATTEMPTS: Final = 8
"""How often a script is tried if it conflicts with other clients."""
_TEMPORARY: Final = {
    "VIEW": "SELECT table_name FROM information_schema.views WHERE starts_with(table_schema, 'pg_temp_')",
    "TABLE": "SELECT table_name FROM information_schema.tables WHERE starts_with(table_schema, 'pg_temp_')",
    "SEQUENCE": "SELECT sequence_name FROM information_schema.sequences WHERE starts_with(sequence_schema, 'pg_temp_')",
}
"""The queries for the temporary objects of the session, in an order in which these can be dropped."""
_MAY_MAKE_TEMPORARY: Final = re.compile(r"temp|source", re.IGNORECASE)
"""The queries take long in a store with many tables, and no script without these words needs them."""
Around = Callable[[], AbstractContextManager[None]]
"""Returns a ``with`` block that surrounds the work inside a transaction, for example to show its changes."""


class State(NamedTuple):
    """``status`` is applied, pending, changed or missing."""

    version: int
    name: str
    status: str
    applied_at: datetime | None


class Migrator:
    """The scripts of a folder and the records of a store. Before ``apply`` or ``dry_run``, ask for ``mistakes``.

    ``run`` executes a script on ``client``, and raises its first error. The client must have no open transaction and no
    temporary tables.
    """

    def __init__(
        self, client: Client, migrations: Sequence[Migration], table: str, run: Callable[[Migration], None]
    ) -> None:
        self._client = client
        self._migrations = migrations
        self._run_script = run
        self._table_name = table
        self._table = in_quotes(table)
        self._read()
        self.running: Migration | None = None
        """The script that ``apply`` has begun and not finished."""

    def _read(self) -> None:
        self._records, self._has_fingerprints = records.read(self._client, self._table_name)

    # ── before any script runs ────────────────────────────────────────────────────────────────────────────────────

    def states(self) -> list[State]:
        """Return the state of each script, and of each record whose script is missing."""
        states = {
            version: State(version, one.name, "missing", one.applied_at) for version, one in self._records.items()
        }
        for one in self._migrations:
            record = self._records.get(one.version)
            if record is None:
                states[one.version] = State(one.version, one.name, "pending", None)
            else:
                status = "applied" if record.matches(one) else "changed"
                states[one.version] = State(one.version, one.name, status, record.applied_at)
        return sorted(states.values())

    def pending(self) -> list[Migration]:
        return [one for one in self._migrations if one.version not in self._records]

    def check_names(self, given: GivenNames) -> None:
        """Raise an error if a parameter seems to be a misspelling of one that a pending script has a default for."""
        for one in reversed(self._migrations):
            given.search(one.text(), will_run=one.version not in self._records)
        given.check()

    def mistakes(self) -> Iterator[Error]:
        """Yield the reasons not to begin."""
        yield from self._changes()
        for one in self.pending():
            yield from one.mistakes()

    def _changes(self) -> Iterator[Error]:
        for one in self._migrations:
            record = self._records.get(one.version)
            if record is None or record.matches(one):
                continue
            before = "" if record.name == one.name else f" as {record.name}"
            hint = (
                "restore the original script and put the change in a new migration; if its effect is unchanged, "
                f"run kvql migrate with --accept {one.version}"
            )
            yield errors.error(errors.NOT_READY, f"{one.path} has changed since it was applied{before}", hint=hint)

    def gaps(self) -> Iterator[Notice]:
        newest = max(self._records, default=-1)
        for one in self.pending():
            if one.version < newest:
                yield Notice(
                    f"{one.name} is pending, but the later migration {self._records[newest].name} has been applied"
                )
        for version in sorted(self._records.keys() - {one.version for one in self._migrations}):
            yield Notice(f"{self._records[version].name} was applied, but is not in the folder")

    # ── scripts ───────────────────────────────────────────────────────────────────────────────────────────────────

    def apply(self) -> Iterator[Migration]:
        """Apply the pending scripts in order, and yield each after its commit. Raise the error of the first to fail."""
        self._add_fingerprints()
        conflicts = 0
        while pending := self.pending():
            one = self.running = pending[0]
            try:
                with self._transaction():
                    self._run(one)
                    self._record(one)
                    self._client.run("COMMIT")
            except Error as e:
                if self._was_overtaken(e):
                    self.running = None
                    if (change := next(self._changes(), None)) is not None:
                        raise change from None
                elif e.sqlstate == errors.CONFLICT and conflicts + 1 < _ATTEMPTS:
                    conflicts += 1
                    time.sleep(random.uniform(0, 0.01 * 2**conflicts))
                else:
                    raise
                continue
            self.running = None
            self._records[one.version] = Record(one.name, one.checksum)
            conflicts = 0
            yield one
            if pending[1:]:
                self._drop_temporary(one)

    def dry_run(self, *, around: Around = nullcontext) -> list[Migration]:
        """Run all pending scripts in one transaction, roll it back, and return them."""
        pending = self.pending()
        if pending:
            with self._transaction(), around():
                for one in pending:
                    self._run(one)
                    self._record(one)
                    self._drop_temporary(one)
                self._client.run("SET CONSTRAINTS ALL IMMEDIATE")
        return pending

    def undo(self, *, is_dry: bool = False, around: Around = nullcontext) -> Undone:
        """Take back the script that was applied last, and make it pending. After an error, nothing has changed."""
        if not self._records:
            raise errors.error(errors.NOT_READY, "there is nothing to undo: no script has been applied")
        version = max(self._records, key=lambda version: (self._records[version].applied_at, version))
        conflicts = 0
        while True:
            try:
                with self._transaction(), around():
                    undone = undoing.undo(self._client, self._table_name, version, self._records[version].name)
                    self._client.run("SET CONSTRAINTS ALL IMMEDIATE" if is_dry else "COMMIT")
                break
            except Error as e:
                conflicts += 1
                if e.sqlstate != errors.CONFLICT or conflicts == _ATTEMPTS or self._was_overtaken(e):
                    raise
                time.sleep(random.uniform(0, 0.01 * 2**conflicts))
        self._read()
        if any(one.version == version and one.changes_rights for one in self._migrations):
            undone.notices.append(
                Notice(f"{undone.name} changed users, roles or privileges, and those changes were not undone")
            )
        return undone

    def _run(self, one: Migration) -> None:
        """Run a script. Its variables and its USE end with it, so it does the same alone as after others."""
        namespace = self._client.namespace
        try:
            self._run_script(one)
        finally:
            self._client.namespace = namespace

    def _drop_temporary(self, one: Migration) -> None:
        """End the temporary objects of a script, which would hide the tables of the next one."""
        if self._client.foreign is not None or not _MAY_MAKE_TEMPORARY.search(one.content):
            return
        for kind, query in _TEMPORARY.items():
            names = [ast.Name(full_name(TEMPORARY, name)) for (name,) in self._client.run(query).rows]
            if names:
                self._client.run(ast.Drop(kind, tuple(names), if_exists=True, cascade=True))

    def _was_overtaken(self, error: Error) -> bool:
        """Read the records again after an error, and return whether they have changed."""
        if error.sqlstate.startswith(("08", "28")) or error.sqlstate in (errors.SHUTTING_DOWN, errors.OUTCOME_UNKNOWN):
            return False
        before = self._records.keys()
        self._read()
        return self._records.keys() != before

    # ── records ───────────────────────────────────────────────────────────────────────────────────────────────────

    def baseline(self, version: int) -> list[Migration]:
        """Record the pending scripts up to a number without running them, and return them."""
        self._script(version)
        self._add_fingerprints()
        taken = [one for one in self.pending() if one.version <= version]
        with self._transaction():
            for one in taken:
                self._record(one, f" COMMENT '{records.BASELINE}'")
            self._client.run("COMMIT")
        self._read()
        return taken

    def accept(self, version: int) -> Migration:
        """Let the record of an applied script describe its present text."""
        one = self._script(version)
        if version not in self._records:
            raise errors.error(errors.NOT_READY, f"{one.path} has not been applied")
        self._add_fingerprints()
        hashes = self._hashes(one)
        changes = ", ".join(f"{column} = ?" for column in hashes)
        self._client.run(f"UPDATE {self._table} SET {changes} WHERE version = ?", [*hashes.values(), version])
        self._read()
        return one

    def _script(self, version: int) -> Migration:
        for one in self._migrations:
            if one.version == version:
                return one
        hint = f"the migrations are numbered from {self._migrations[0].version} to {self._migrations[-1].version}"
        raise errors.error(errors.INVALID, f"the folder has no script with the number {version!r}", hint=hint)

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        """Begin a transaction in which the records are the known ones. Roll it back unless the block commits."""
        client = self._client
        try:
            client.run("BEGIN")
            if not self._records:
                client.run(f"CREATE TABLE IF NOT EXISTS {self._table} {records.DEFINITION}")
            if list(client.run(f"SELECT count(*) FROM {self._table}").rows) != [(len(self._records),)]:
                raise errors.error(errors.CONFLICT, "another process applied a migration at the same time")
            yield
        finally:
            if client.transaction_state != "none":
                with suppress(Error):  # without a connection, the server rolls back by itself
                    client.run("ROLLBACK")

    def _hashes(self, one: Migration) -> dict[str, str]:
        columns = {"name": one.name, "checksum": one.checksum}
        return columns | {"fingerprint": one.fingerprint} if self._has_fingerprints else columns

    def _record(self, one: Migration, clause: str = "") -> None:
        hashes = self._hashes(one)
        columns, places = ", ".join(hashes), ", ".join("?" * len(hashes))
        insert = f"INSERT INTO {self._table} (version, {columns}, applied_at) VALUES (?, {places}, now()){clause}"
        self._client.run(insert, [one.version, *hashes.values()])

    def _add_fingerprints(self) -> None:
        """Complete the records of older releases. A user who may not change the table goes on without."""
        older = {version: record for version, record in self._records.items() if record.fingerprint is None}
        known = [one for one in self._migrations if one.version in older and older[one.version].matches(one)]
        if self._has_fingerprints and not known:
            return
        with suppress(Error), self._transaction():
            if not self._has_fingerprints:
                self._client.run(f"ALTER TABLE {self._table} ADD COLUMN IF NOT EXISTS fingerprint text")
            for one in known:
                update = f"UPDATE {self._table} SET fingerprint = ? WHERE version = ?"
                self._client.run(update, [one.fingerprint, one.version])
            self._client.run("COMMIT")
            self._has_fingerprints = True
