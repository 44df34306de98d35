"""Execute the statements whose final text can't be decided at compile time.

SQLAlchemy compiles a statement once for all connections, but two decisions depend on the connection:

- ``with_for_update()`` locks rows at some isolation levels only, and KVQL can't lock the rows of every query.
- An ON CONFLICT target with ``as_integer()`` must match its index, and indexes from before 0.10 lack the conversion.

The compiler writes the full statement, and records the optional parts. This module removes them where they aren't
wanted or can't work.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, Final

from kvql import errors
from kvql.support.warning import emit

_LOCK_REFUSALS: Final = ("0A000", "25006", "42501", "42809", "42P01")
"""The errors of a query that may still work without locks, such as one by a user who may only read."""
_NO_MATCHING_INDEX: Final = ("42P10",)


def execute(run: Callable[[str], Any], statement: str, connection: Any, compiled: Any) -> None:
    """Call ``run`` with the fullest form of a statement that KVQL accepts."""

    def run_with_matching_target(text: str) -> None:
        if not compiled.target_casts:
            run(text)
        elif _attempt(run, text, connection, _NO_MATCHING_INDEX) is not None:
            run(_without(text, compiled.target_casts))

    unlocked = _without(statement, compiled.locks)
    # Serializable transactions lose no update without locks, and a lock in embedded mode covers the whole store.
    wants_locks = compiled.dialect.always_lock or connection._client.reads_committed
    if not compiled.locks or connection.autocommit or not wants_locks:
        run_with_matching_target(unlocked)
    elif (refusal := _attempt(run_with_matching_target, statement, connection, _LOCK_REFUSALS)) is not None:
        run_with_matching_target(unlocked)
        emit(errors.ResultWarning(f"with_for_update() has locked no rows: {refusal.message}"))


def _without(statement: str, parts: Collection[str]) -> str:
    for part in parts:
        statement = statement.replace(part, "")
    return statement


def _attempt(
    run: Callable[[str], Any], statement: str, connection: Any, refusals: Collection[str]
) -> errors.Error | None:
    """Execute a statement. If it fails with one of these codes, keep the transaction usable, and return the error."""
    has_savepoint = connection.transaction_state == "open"
    if has_savepoint:
        connection.execute("SAVEPOINT kvql_attempt")
    refusal = None
    try:
        run(statement)
    except errors.Error as e:
        if e.sqlstate not in refusals:
            raise
        refusal = e
        if has_savepoint:
            connection.execute("ROLLBACK TO kvql_attempt")
        else:
            connection.rollback()  # this statement had begun the transaction
    if has_savepoint:
        connection.execute("RELEASE kvql_attempt")
    return refusal
