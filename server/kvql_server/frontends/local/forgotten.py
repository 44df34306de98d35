"""Warn about a forgotten transaction or cursor, whose snapshot keeps all later writes in memory.

A server rolls back a transaction that has been idle for too long. An embedded store doesn't, because programs may keep
one open for as long as they like.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import TYPE_CHECKING

from kvql.errors import ResultWarning
from kvql.support.warning import emit

if TYPE_CHECKING:
    from kvql_server.request.session_state import Lane


def warn(revision: int, lanes: Iterable[tuple[Lane, str]]) -> None:
    """Warn about the snapshot of ``revision``. Each lane comes with the line at which the program first used it."""
    culprit = "a cursor with unread rows"
    hint = "read the remaining rows, or close the cursor"
    for lane, place in lanes:
        if lane.transaction is not None and lane.transaction.revision == revision:
            idle_s = time.monotonic() - lane.transaction.last_used_s
            culprit = f"an open transaction (idle for {idle_s:.0f} s, on the connection first used at {place})"
            hint = "call commit() or rollback(), even after a SELECT, or connect with autocommit=True"
    message = f"{culprit} is keeping all writes since revision {revision} in memory, and they now exceed memory_bytes"
    emit(ResultWarning(f"{message}\nHINT: {hint}"))
