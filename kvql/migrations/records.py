"""Read the table in which a store records the scripts that it has had."""

from __future__ import annotations

import os
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.language.names import in_quotes
from kvql.migrations import checksums

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.migrations.scripts import Migration

TABLE: Final = "kvql_migrations"
APPLICATION: Final = "kvql migrate"
"""The name in the origin of the commits, unless the user gives another."""
BASELINE: Final = "kvql migrate --baseline"
"""The comment of a commit that records scripts without running them."""
DEFINITION: Final = (
    "(version bigint PRIMARY KEY, name text NOT NULL, checksum text NOT NULL, applied_at timestamptz NOT NULL, "
    "fingerprint text)"
)


class Record(NamedTuple):
    name: str
    checksum: str
    applied_at: datetime | None = None
    fingerprint: str | None = None

    def matches(self, script: Migration) -> bool:
        """Return whether this is the script that was applied, apart from its format."""
        if self.checksum == script.checksum:
            return True
        fingerprint = self.fingerprint or checksums.noted(os.path.dirname(script.path)).get(self.checksum)
        return fingerprint is not None and fingerprint == script.fingerprint


class Records(NamedTuple):
    by_version: dict[int, Record]
    has_fingerprints: bool
    """False for a table that 0.4.0 or an older release has created, which lacks this column."""


def read(client: Client, table: str) -> Records:
    """Return the records. There are none if the table does not exist. No transaction may be open."""
    try:
        try:
            return Records(_select(client, table, ", fingerprint"), has_fingerprints=True)
        except Error as e:
            if e.sqlstate != errors.UNKNOWN_COLUMN:
                raise
        return Records(_select(client, table, ""), has_fingerprints=False)
    except Error as e:
        if e.sqlstate not in (errors.NO_SUCH_NAMESPACE, errors.UNKNOWN_TABLE):
            raise
        return Records({}, has_fingerprints=True)


def _select(client: Client, table: str, more: str) -> dict[int, Record]:
    rows = client.run(f"SELECT version, name, checksum, applied_at{more} FROM {in_quotes(table)}").rows
    records = {version: Record(*rest) for version, *rest in rows}
    if not all(type(version) is int and record.checksum for version, record in records.items()):
        message = f"table {in_quotes(table)} contains rows that were not written by kvql migrate"
        raise errors.error(errors.WRONG_OBJECT, message, hint="specify a different table with --table")
    return records
