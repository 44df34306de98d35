"""Decide whether a statement from ``with_for_update()`` keeps its locking clauses.

SQLAlchemy compiles a statement once for all connections, but the isolation level belongs to the connection. So the
compiler always writes the clauses, and this module removes them where they aren't wanted or can't work.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from kvql import errors
from kvql.support.warning import advise

_REFUSALS: Final = ("0A000", "25006", "42501", "42809", "42P01")
"""The errors of a query that may still work without locks, such as one by a user who may only read."""


def execute(cursor: Any, statement: str, parameters: Any, clauses: Iterable[str], *, always_lock: bool) -> None:
    connection = cursor.connection
    unlocked = statement
    for clause in clauses:
        unlocked = unlocked.replace(clause, "")
    # Serializable transactions lose no update without locks, and a lock in embedded mode covers the whole store.
    if connection.autocommit or not (always_lock or connection._client.reads_committed):
        cursor.execute(unlocked, parameters)
    elif (refusal := _try_to_lock(cursor, statement, parameters)) is not None:
        cursor.execute(unlocked, parameters)
        advise(errors.DoubtWarning(f"with_for_update() has locked no rows: {refusal.message}"))


def _try_to_lock(cursor: Any, statement: str, parameters: Any) -> errors.Error | None:
    """Execute a statement. If KVQL refuses it, keep the transaction usable, and return the error."""
    connection = cursor.connection
    has_savepoint = connection.transaction_state == "open"
    if has_savepoint:
        connection.execute("SAVEPOINT kvql_lock")
    refusal = None
    try:
        cursor.execute(statement, parameters)
    except errors.Error as e:
        if e.sqlstate not in _REFUSALS:
            raise
        refusal = e
        if has_savepoint:
            connection.execute("ROLLBACK TO kvql_lock")
        else:
            connection.rollback()  # this statement had begun the transaction
    if has_savepoint:
        connection.execute("RELEASE kvql_lock")
    return refusal
