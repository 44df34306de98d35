"""Take back the script that a store has had last. Its changes and its record are one commit, which RESTORE undoes.

A script that was only recorded, by ``--baseline`` or by a copy, can't be undone, because that commit lacks its changes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import ast, errors
from kvql.language.names import in_quotes
from kvql.migrations import records
from kvql.parser import parse
from kvql.result import Notice

if TYPE_CHECKING:
    from kvql.client import Client

_CUT: Final = "…"
"""Stands for the statements of a commit that the history has no room for."""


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
    if _creates_older_table(statements[0]):  # the undo drops the table, which must be as it was created
        client.run(f"ALTER TABLE {in_quotes(table)} DROP COLUMN IF EXISTS fingerprint")
    statement = f"RESTORE REVISION {revision}"
    try:
        notices = list(client.run(statement).notices)
    except errors.Error as e:
        if e.sqlstate in (errors.COMPACTED, errors.NOT_READY):
            hint = e.hint and (e.hint if e.facts.get("suggestion") else f"run {statement} yourself; {e.hint}")
            raise errors.error(e.sqlstate, f"{name} was not undone: {e.message}", hint=hint).about(**e.facts) from None
        raise
    return Undone(version, name, revision, notices)


def _commit_of(client: Client, table: str, version: int, name: str) -> tuple[int, list[str]]:
    """Return the revision that has applied a script, and its statements. Raise an error if it has left the history, or
    if the record has another source: to undo that would leave the script's changes in the store."""
    quoted = in_quotes(table)
    query = f"SELECT max(key.revision) FROM HISTORY OF {quoted} WHERE version = ? AND key.event = 'PUT'"
    [(revision,)] = client.run(query, [version]).rows
    found = list(client.run(f"SHOW HISTORY OF {quoted} WHERE revision = ?", [revision or 0]).rows)
    by_hand = "write a new script that reverses the changes"
    if not found:
        raise errors.error(errors.COMPACTED, f"{name} cannot be undone: its history has expired", hint=by_hand)
    [(_, _, _, changes, comment, statements)] = found
    counts = changes.to_python().get(table, {})
    if comment == records.BASELINE:
        raise errors.error(
            errors.NOT_READY, f"{name} cannot be undone: it was marked as applied by --baseline, not run", hint=by_hand
        )
    if statements is None:  # before 0.4.0, the history had no definitions either
        message = f"{name} cannot be undone: the history does not include the statements of revision {revision}"
        raise errors.error(errors.COMPACTED, message, hint=by_hand)
    texts = statements.split("; ")
    is_recorded = any(map(_records_script, reversed(texts)))
    if counts.get("inserted") != 1 or not (is_recorded or texts[-1] == _CUT):
        message = f"{name} cannot be undone: its record in revision {revision} was not written by kvql migrate"
        raise errors.error(errors.NOT_READY, message, hint=by_hand)
    if not is_recorded and _may_be_dump(client, quoted, revision):
        message = f"{name} cannot be undone: revision {revision} may have loaded a dump instead of running it"
        hint = f"if SHOW HISTORY confirms that this revision ran the script, run RESTORE REVISION {revision} yourself"
        raise errors.error(errors.NOT_READY, message, hint=hint)
    return revision, texts


def _tree_of(text: str) -> ast.Statement | None:
    try:
        return next(iter(parse(text)), None)
    except errors.Error:  # the history cuts long statements
        return None


def _records_script(text: str) -> bool:
    """Return whether a statement inserts a record with the present time. A dump has a constant there."""
    tree = _tree_of(text)
    if not isinstance(tree, ast.Insert) or not tree.columns or len(tree.rows) != 1:
        return False
    time = tree.rows[0][-1]
    return tree.columns[-1].parts == ("applied_at",) and isinstance(time, ast.Call) and time.name == "now"


def _creates_older_table(text: str) -> bool:
    """Return whether a statement creates the table of the records as 0.4.0 did, without the column fingerprint."""
    tree = _tree_of(text)
    columns = [field.name.text for field in tree.fields] if isinstance(tree, ast.CreateNamespace) else []
    return columns == ["version", "name", "checksum", "applied_at"]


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
