"""Execute an ON CONFLICT statement whose final text can't be decided at compile time.

A target with ``as_integer()`` must match its index. Indexes from 0.10 only convert to 64 bits, and earlier ones don't
convert at all. The compiler writes the full statement, and puts each part of a conversion between two marks. This
module removes the conversions one by one, until an index matches.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from kvql import errors

WIDE_MARK: Final = "/* kvql wide */"
CAST_MARK: Final = "/* kvql cast */"
_NO_MATCHING_INDEX: Final = "42P10"


def execute(run: Callable[[str], Any], statement: str, connection: Any) -> None:
    """Call ``run`` with the fullest form of a statement that KVQL accepts."""
    for mark in (WIDE_MARK, CAST_MARK):
        if mark in statement:
            if _attempt(run, statement, connection):
                return
            statement = "".join(statement.split(mark)[::2])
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
