"""Take back the script that a store has had last. Its changes and its record are one commit, which RESTORE undoes."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import errors
from kvql.migrations import records
from kvql.names import in_quotes
from kvql.result import Notice

if TYPE_CHECKING:
    from kvql.client import Client

_RECORDING: Final = re.compile(r"INSERT INTO [^;]*applied_at\) VALUES \([?, ]+now\(\)\)")
"""Finds the statement that records a script among those of a commit."""
_CUT: Final = re.compile(r"(^|; )…$")
"""Finds the mark that the list of a commit's statements is cut."""
_OLDER_TABLE: Final = re.compile(r"CREATE TABLE [^;]* applied_at timestamptz NOT NULL, PRIMARY KEY \(version\)\); ")
"""Matches the first statement of a commit in which 0.4.0 has created the table, without the column fingerprint."""


class Undone(NamedTuple):
    """A script that is pending again. ``revision`` is the commit that had applied it."""

    version: int
    name: str
    revision: int
    notices: list[Notice]


def undo(client: Client, table: str, version: int, name: str) -> Undone:
    """Undo a script and remove its record, in the open transaction."""
    revision, statements = _commit_of(client, table, version, name)
    _reset_record(client, in_quotes(table), version, revision)
    if _OLDER_TABLE.match(statements):  # the undo drops the table, which must be as this commit has created it
        client.run(f"ALTER TABLE {in_quotes(table)} DROP COLUMN IF EXISTS fingerprint")
    statement = f"RESTORE REVISION {revision}"
    try:
        notices = list(client.run(statement).notices)
    except errors.Error as e:
        if e.sqlstate in (errors.COMPACTED, errors.NOT_READY):
            hint = e.hint and (e.hint if e.hint.startswith("RESTORE") else f"run {statement} yourself; {e.hint}")
            raise errors.error(e.sqlstate, f"{name} stays applied: {e.message}", hint=hint) from None
        raise
    return Undone(version, name, revision, notices)


def _commit_of(client: Client, table: str, version: int, name: str) -> tuple[int, str]:
    """Return the revision that has applied a script, and its statements. Raise an error if it has left the history, or
    if the record has another source: to undo that would leave the script's changes in the store."""
    quoted = in_quotes(table)
    query = f"SELECT max(key.revision) FROM HISTORY OF {quoted} WHERE version = ? AND key.event = 'PUT'"
    [(revision,)] = client.run(query, [version]).rows
    found = list(client.run(f"SHOW HISTORY OF {quoted} WHERE revision = ?", [revision or 0]).rows)
    by_hand = "write a new script that takes its changes back"
    if not found:
        raise errors.error(errors.COMPACTED, f"{name} cannot be undone: its history has ended", hint=by_hand)
    [(_, _, _, changes, comment, statements)] = found
    counts = changes.to_python().get(table, {})
    if comment == records.BASELINE:
        raise errors.error(errors.NOT_READY, f"{name} cannot be undone: --baseline has only recorded it", hint=by_hand)
    if statements is None:  # before 0.4.0, the history had no definitions either
        message = f"{name} cannot be undone: the history lacks the statements of revision {revision}"
        raise errors.error(errors.COMPACTED, message, hint=by_hand)
    is_recorded = _RECORDING.search(statements)
    if counts.get("inserted") != 1 or not (is_recorded or _CUT.search(statements)):
        message = f"{name} cannot be undone: its record comes from revision {revision}, and not from kvql migrate"
        raise errors.error(errors.NOT_READY, message, hint=by_hand)
    if not is_recorded and _may_be_dump(client, quoted, revision):
        message = f"{name} cannot be undone: revision {revision} may be the load of a dump, with its record"
        hint = f"if SHOW HISTORY shows that it has run the script, run RESTORE REVISION {revision} yourself"
        raise errors.error(errors.NOT_READY, message, hint=hint)
    return revision, statements


def _may_be_dump(client: Client, table: str, revision: int) -> bool:
    """Return whether a commit that has inserted one record, and whose last statements are not known, may be another's.
    A dump has all records."""
    if list(client.run(f"SELECT version FROM {table} LIMIT 1 OFFSET 1").rows):
        return False
    query = "SHOW HISTORY VERBOSE WHERE revision = ? AND application = ?"
    return not list(client.run(query, [revision, records.APPLICATION]).rows)


def _reset_record(client: Client, table: str, version: int, revision: int) -> None:
    """Take back later changes of a record, such as that of ``--accept``. They are no reason for a conflict."""
    query = f"SELECT key.revision FROM HISTORY OF {table} WHERE version = ? AND key.revision > ?"
    if list(client.run(query, [version, revision]).rows):
        client.run(f"RESTORE FROM {table} WHERE version = ? AS OF REVISION {revision}", [version])
