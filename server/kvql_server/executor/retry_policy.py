"""Decide when a statement is repeated, blocks other writers, or runs alone.

The rules take plain values, and touch no engine, lock or clock. The scopes of ``lifecycle`` ask them, and act.

Outside BEGIN … COMMIT, a statement is repeated in a new transaction:

- if its commit conflicts with another one (``after_conflict``). A first conflict on one pair only makes it queue up
  with the other writers of that key (``key_queues``);
- if it has waited for a lock, and has no commit whose guards could decide (``repeats_after_locks``);
- if it has given up its locks to end a deadlock (``locks_tables``), or must wait while it runs alone (``runs_alone``).

Inside, only a statement that writes or locks is repeated, and never the transaction: a COMMIT that conflicts fails
with 40001. The statement is undone, and runs on another snapshot:

- at READ COMMITTED, if it has waited or its rows have changed (``repeats_read_committed``, ``waits_after_error``);
- if serializable, only if its reads are outdated while those of all earlier statements still hold (``may_move``), or
  if the choice of the snapshot may have caused its error (``after_serializable_error``, ``tries_first_snapshot``).

Four causes need no rule, because they always repeat a statement: SKIP LOCKED has lost a row to another transaction;
another server has claimed one of its locks first; the statement has waited for an advisory lock; a query outside BEGIN
has found the code for columns still loading or, in embedded mode, the columns newer than its snapshot.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from kvql import errors

TRIES_FREE: Final = 4
"""The number of conflicts after which a statement blocks other writes to its namespace, so that it can finish."""
FREE_S: Final = 0.05
"""The time, in seconds, after which one conflict is enough for this. So long a statement would probably have more."""
TRIES_ALONE: Final = 16
"""The number of conflicts after which no other request runs until the statement has ended (ADR 16)."""
RESTARTS_FREE: Final = 2
"""The number of restarts up to which a statement locks only rows."""
VAIN_MAX: Final = 3
"""The number of attempts without a wait or a new lock after which a statement leaves the decision to COMMIT."""


class Next(Enum):
    """The next step of a statement whose attempt has not succeeded."""

    FAIL = auto()
    REPEAT = auto()
    BLOCK_WRITERS = auto()
    """Repeat, and let other writes to the namespace wait meanwhile (``write_block``)."""
    RUN_ALONE = auto()
    """Repeat, and let no other request run meanwhile."""
    MOVE = auto()
    """Repeat on a newer snapshot, if the statement's reads are outdated and the transaction can move."""
    MOVE_BACK = auto()
    """Repeat on the snapshot with which the statement began."""


def waits_after_error(sqlstate: str) -> bool:
    """Return whether a failed statement takes its locks all the same, and is repeated if it had to wait for one.

    The cause of a broken constraint may be a row that another transaction is about to change."""
    return sqlstate.startswith("23")


# ── outside BEGIN … COMMIT ────────────────────────────────────────────────────────────────────────────────────


def after_conflict(conflicts: int, conflicts_max: int, took_s: float, *, yields: bool, has_peers: bool) -> Next:
    """Choose the step after a failed commit, which ``conflicts`` includes. With ``yields``, other requests can run
    during the statement. With ``has_peers``, other servers share the store."""
    if conflicts > conflicts_max:
        return Next.FAIL
    if runs_alone(conflicts, has_peers=has_peers):
        return Next.RUN_ALONE
    if (yields or has_peers) and (conflicts >= TRIES_FREE or took_s > FREE_S):
        return Next.BLOCK_WRITERS
    return Next.REPEAT


def runs_alone(conflicts: int, *, has_peers: bool) -> bool:
    """Return whether no other request may run during an attempt. A server cannot stop its peers."""
    return conflicts >= TRIES_ALONE and not has_peers


def commits_at_once(conflicts: int, *, yields: bool, takes_locks: bool) -> bool:
    """Return whether no other request can have run during an attempt. Then its commit succeeds even if pairs that it
    has read have expired meanwhile."""
    return not yields and (not takes_locks or conflicts >= TRIES_ALONE)


def repeats_after_locks(*, has_waited: bool, will_commit: bool) -> bool:
    """Return whether an attempt that has got its locks may be outdated. The guards of a commit find that out anyway."""
    return has_waited and not will_commit


def locks_tables(restarts: int) -> bool:
    """Return whether a statement locks whole tables, so that it gets through after several deadlocks."""
    return restarts > RESTARTS_FREE


# ── inside BEGIN … COMMIT ─────────────────────────────────────────────────────────────────────────────────────


def may_move(vain: int) -> bool:
    """Return whether a statement tries a newer snapshot after so many attempts without a wait or a new lock."""
    return vain < VAIN_MAX


def repeats_read_committed(vain: int, *, guards_hold: bool, waited_after_reads: bool, asks_for_rows: bool) -> bool:
    """Return whether an attempt at READ COMMITTED is repeated, now that it has its locks."""
    if waited_after_reads:
        return True
    # the client may act on the rows of FOR UPDATE before COMMIT, so they must never be outdated
    return not guards_hold and (asks_for_rows or may_move(vain))


def after_serializable_error(sqlstate: str, *, has_locked: bool, has_moved: bool) -> Next:
    """Choose the step after an error. ``has_locked`` means that the statement has waited, or has asked for locks."""
    if not has_moved:
        # The parent may be newer than the snapshot. Without a lock, programs expect 23503.
        return Next.MOVE if has_locked and sqlstate == errors.FOREIGN_KEY_VIOLATION else Next.FAIL
    if has_locked or sqlstate in (errors.CANCELLED, errors.LIMIT):
        return Next.FAIL
    # Only the move has caused this error. Programs expect 40001 from COMMIT instead.
    return Next.MOVE_BACK


def tries_first_snapshot(sqlstate: str, *, has_locked: bool) -> bool:
    """Return whether the move of an earlier statement may have caused a wrong value or a broken constraint."""
    return sqlstate[:2] in ("22", "23") and not has_locked
