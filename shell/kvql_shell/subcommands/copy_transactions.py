"""Make the writes of ``kvql copy`` one commit, so that no reader sees a part of them.

``--replace`` can't make a single commit if the changes exceed the transaction limits, if conflicts keep occurring, or
if the target is a Redis server. It then gives a notice. With ``--prefix`` or several files, it fails instead.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final, TypeVar

from kvql import ast, errors
from kvql.client import Client
from kvql.errors import Error

ATTEMPTS: Final = 4
_SAVEPOINT: Final = ast.Name("copy")
_PASSING: Final = frozenset(
    {errors.CONFLICT, errors.DEADLOCK, errors.OUTCOME_UNKNOWN, errors.LOCK_NOT_AVAILABLE, errors.CONNECTION_LOST}
)
"""The errors after which another attempt may succeed. It compares again, so it writes nothing twice."""
_LIMITS: Final = ("25P", "53", "54", "72", errors.CANCELLED)
"""The beginnings of the errors of a transaction that is too large, or takes too long."""
T = TypeVar("T")


class NoSingleCommit(Exception):
    """Raised if a transaction fails, although smaller commits may succeed."""

    def __init__(self, error: Error) -> None:
        self.error = error


def exceeds_row_limit(target: Client, error: Error) -> bool:
    """Return whether a commit may have failed for ``max_changed_rows``. Smaller commits would get around that limit."""
    if error.sqlstate != errors.LIMIT or target.foreign is not None or target.transaction_state != "none":
        return False
    return row_limit(target) is not None


def row_limit(target: Client) -> int | None:
    """Return the most rows that the user may change in one commit, or None if there is no limit."""
    listing = target.run(ast.ShowNamespaces())
    listing.rows = list(listing.rows)  # the notices arrive after the last row
    for notice in listing.notices:
        if notice.reason == errors.Reason.LIMITED_USER and notice.subject:
            return int(notice.subject)
    return None


def in_one_commit(
    source: Client, target: Client, work: Callable[[], T], may_commit: Callable[[T], bool], *, is_guarded: bool = False
) -> T:
    """Call ``work`` in a transaction of the target, with one snapshot of the source. Repeat it after a conflict.

    ``is_guarded`` means that ``work`` refuses a target that has changed. It isn't repeated after a commit whose outcome
    is unknown, because it would mistake that commit for somebody else's change.
    """
    attempts = 0
    while True:
        attempts += 1
        is_committing = False
        try:
            with snapshot_of(source):
                target.run(ast.Begin())
                outcome = work()
            if may_commit(outcome):
                is_committing = True
                target.run(ast.Commit())
            return outcome
        except Error as e:
            may_repeat = e.sqlstate in _PASSING and not (is_guarded and e.sqlstate == errors.OUTCOME_UNKNOWN)
            if may_repeat and attempts < ATTEMPTS:
                continue
            if is_committing and exceeds_row_limit(target, e):
                raise
            is_deferred = is_committing and e.sqlstate.startswith("23")
            if is_deferred or e.sqlstate in _PASSING or e.sqlstate.startswith(_LIMITS):
                raise NoSingleCommit(e) from None
            raise
        finally:
            _roll_back(target)


@contextmanager
def snapshot_of(source: Client) -> Iterator[None]:
    """Let all reads in the block see one state of the source, unless that is a Redis. The blocks can be nested."""
    if source.foreign is not None or source.transaction_state != "none":
        yield
        return
    source.run(ast.Begin(read_only=True))
    try:
        yield
    finally:
        _roll_back(source)


@contextmanager
def atomically(client: Client) -> Iterator[None]:
    """Undo the writes of the block if it fails. An open transaction can then go on."""
    if client.transaction_state != "none":
        with recoverable(client):
            yield
        return
    client.run(ast.Begin())
    try:
        yield
        client.run(ast.Commit())
    finally:
        _roll_back(client)


@contextmanager
def recoverable(client: Client) -> Iterator[None]:
    """Let an open transaction survive an error in the block. Without a transaction, do nothing."""
    if client.transaction_state == "none":
        yield
        return
    client.run(ast.Savepoint(_SAVEPOINT))
    try:
        yield
    except Error as e:
        try:
            client.run(ast.Rollback(_SAVEPOINT))
        except Error:  # the transaction is lost, and later statements must not commit by themselves
            if e.sqlstate in _PASSING:
                raise e from None
            raise NoSingleCommit(e) from None
        client.run(ast.Release(_SAVEPOINT))
        raise
    client.run(ast.Release(_SAVEPOINT))


def _roll_back(client: Client) -> None:
    if client.transaction_state != "none":
        with suppress(Error):  # a lost connection has rolled back, too
            client.run(ast.Rollback())
