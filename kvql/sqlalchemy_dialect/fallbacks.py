"""Execute an ON CONFLICT statement whose final text can't be decided at compile time.

A target with ``as_integer()`` must match its index, and indexes from before 0.10 lack the conversion. The compiler
writes the full statement, and records the text of the conversion. This module removes it if no index matches.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from kvql import errors

_NO_MATCHING_INDEX: Final = "42P10"


def execute(run: Callable[[str], Any], statement: str, connection: Any, compiled: Any) -> None:
    """Call ``run`` with the fullest form of a statement that KVQL accepts."""
    if not _attempt(run, statement, connection):
        for part in compiled.target_casts:
            statement = statement.replace(part, "")
        run(statement)


def _attempt(run: Callable[[str], Any], statement: str, connection: Any) -> bool:
    """Execute a statement. If no index matches its target, keep the transaction usable, and return False."""
    has_savepoint = connection.transaction_state == "open"
    if has_savepoint:
        connection.execute("SAVEPOINT kvql_attempt")
    has_matched = True
    try:
        run(statement)
    except errors.Error as e:
        if e.sqlstate != _NO_MATCHING_INDEX:
            raise
        has_matched = False
        if has_savepoint:
            connection.execute("ROLLBACK TO kvql_attempt")
        else:
            connection.rollback()  # this statement had begun the transaction
    if has_savepoint:
        connection.execute("RELEASE kvql_attempt")
    return has_matched
