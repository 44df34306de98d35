# Made by tools/make_sync.py from kvql/_async/transaction.py. Never edit: run `make sync`.
"""Run transactions as ``with`` blocks, and repeat them after conflicts with other clients and lost connections."""

from __future__ import annotations

import contextlib
import time
import warnings
from collections.abc import Callable, Iterator
from types import TracebackType
from typing import TYPE_CHECKING, Final, Generic, TypeVar

from kvql import ast, errors
from kvql.errors import Error
from kvql.protocol.repeating import IS_REPEAT, TAKES_TURN

if TYPE_CHECKING:
    from kvql._sync.connection import Connection

T = TypeVar("T")
C = TypeVar("C", bound="Connection", covariant=True)
_DOUBLED_MAX: Final = 8
"""The maximum pause before the next attempt doubles this many times, up to half a second."""
_REPEATED: Final = frozenset({errors.CONFLICT, errors.DEADLOCK, errors.CONNECTION_LOST})
"""After these errors, nothing of the transaction was committed."""
_LEFT: Final = (
    "the transaction was not committed: return or break exited the retry loop after a conflict (40001) or a lost "
    "connection (08006); remove the return or break, or use .run(function)"
)
_NOT_REPEATED: Final = (
    "a `with` block runs only once, so this transaction will not be retried after a conflict (40001)\n"
    "HINT: use for attempt in transaction(retries=5), or use .run(function)"
)


class Attempts(Generic[C]):
    """Run a block in a transaction, which commits at the end or rolls back if the block raises.

    ``with con.transaction():`` runs the block once. To retry it after a conflict (40001) or a lost connection
    (08006), use a loop or pass a function::

        for attempt in con.transaction(retries=5):
            with attempt:
                …
        con.transaction(retries=5).run(work)

    Inside an open transaction, the block is a savepoint. If it raises, only its own changes are rolled back, and the
    transaction can continue. After a conflict, the outermost block is retried. See ``kvql.Connection.transaction`` for
    the full rules.
    """

    def __init__(
        self, begin: Callable[[ast.Begin], tuple[C, ast.Name | None]], *, retries: int, read_only: bool
    ) -> None:
        """Prepare the transaction. The function ``begin`` is called at the start of each block.

        It returns the connection. If a transaction was already open, it also returns the name of a savepoint.
        """
        self._begin = begin
        self._statement = ast.Begin(read_only)
        self._left = retries
        self._looped = self._is_repeat = False
        self._failed = False
        """Whether the last attempt failed with such an error and must be repeated."""
        self._done = False
        self._connection: C | None = None
        self._savepoint: ast.Name | None = None
        self._outer_undoings: list[Callable[[], None]] | None = None

    def __iter__(self) -> Iterator[Attempts[C]]:
        import random

        self._looped = True
        attempt = 0
        while not self._done:
            self._failed = False
            try:
                yield self
            except GeneratorExit:
                if self._failed:
                    warnings.warn(_LEFT, RuntimeWarning, stacklevel=2)
                raise
            attempt += 1
            if not self._done:
                time.sleep(random.uniform(0, 0.002 * 2 ** min(attempt, _DOUBLED_MAX)))

    def run(self, work: Callable[[C], T]) -> T:
        """Call ``work(connection)`` in a transaction and return its result.

        The function is called again after a conflict or a lost connection.
        """
        for attempt in self:
            with attempt as connection:
                outcome = work(connection)
        return outcome

    def __enter__(self) -> C:
        self._connection = None
        try:
            mark = IS_REPEAT if self._is_repeat else TAKES_TURN
            token = mark.set(self._is_repeat or self._needs_turn)
            try:
                self._connection, self._savepoint = self._begin(self._statement)
            finally:
                mark.reset(token)
            if self._left > 0 or self._is_repeat:
                self._note_retries(self._connection)  # its warning may raise, so the outer block's state must be intact
            self._outer_undoings = None if self._savepoint is None else self._connection._undoings
            self._connection._undoings = []
        except BaseException:
            self._abandon()
            raise
        return self._connection

    @property
    def _needs_turn(self) -> bool:
        """Whether the caller wants to survive conflicts, but has no loop."""
        return self._left > 0 and not self._looped and not self._statement.read_only

    def _note_retries(self, connection: Connection) -> None:
        if self._savepoint is None:
            connection._has_retries = True
            can_help = connection._client.is_local
        else:
            can_help = connection._has_retries
        if self._needs_turn and not can_help:
            from kvql.support.warning import emit

            emit(errors.TransactionWarning(_NOT_REPEATED))

    def _abandon(self) -> None:
        """Roll back after the exception of a signal handler. Otherwise later statements would join the transaction."""
        if self._connection is not None:
            with contextlib.suppress(Error):
                self._end(False)

    def __exit__(
        self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None
    ) -> bool | None:
        # with ``-> bool``, type checkers reject a ``return`` inside the block, though only a loop swallows errors
        try:
            self._end_and_report(kind is None)
        except Error as failure:
            if self._again(failure):
                return True
            raise
        except BaseException:
            if self._savepoint is None:
                self._abandon()
            raise
        if isinstance(e, Error) and self._again(e):
            return True
        self._done = True
        return False

    def _end_and_report(self, well: bool) -> None:
        """End the block, and call the functions of ``_on_rollback`` unless its writes stay."""
        assert self._connection is not None
        undoings = self._connection._undoings or []
        self._connection._undoings = self._outer_undoings
        is_kept = False
        try:
            self._end(well)
            is_kept = well
        finally:
            if not is_kept:
                for undo in undoings:
                    undo()
            elif self._outer_undoings is not None:
                self._outer_undoings += undoings

    def _end(self, well: bool) -> None:
        connection, savepoint = self._connection, self._savepoint
        assert connection is not None
        state = connection.transaction_state
        if savepoint is not None:
            self._end_savepoint(connection, savepoint, well)
            return
        try:
            if well and state == "open":
                self._commit(connection)
            elif state != "none" and not connection.closed:
                connection.rollback()
                if well:
                    raise _aborted()
        finally:  # until the transaction has ended, a signal handler's blocks belong to it
            connection._is_in_block = False
            if connection._has_retries:
                connection._has_retries = False

    def _commit(self, connection: Connection) -> None:
        """Commit the transaction. If this fails and the transaction is still open, roll it back.

        This happens if the block has caught the error of a statement that failed after its first rows.
        """
        try:
            connection.commit()
        except BaseException as e:
            if connection.transaction_state != "none":
                with contextlib.suppress(Error):
                    connection.rollback()
                if isinstance(e, Error) and e.sqlstate == errors.TRANSACTION_ABORTED:
                    raise _aborted() from None
            raise

    def _end_savepoint(self, connection: Connection, savepoint: ast.Name, well: bool) -> None:
        if well and connection.transaction_state == "open":
            try:
                connection._release(savepoint)
                return
            except Error as e:
                if e.sqlstate != errors.TRANSACTION_ABORTED:
                    raise
        if connection.transaction_state != "none" and not connection.closed:
            # if the block raised an exception, ignore errors of this rollback, so that the caller gets the exception
            with contextlib.nullcontext() if well else contextlib.suppress(Error):
                connection._roll_back_to(savepoint)
            if well:
                raise errors.error(
                    errors.TRANSACTION_ABORTED,
                    "the block was rolled back because a statement in it failed",
                    hint="catch the error outside the block, not inside it",
                )

    def _again(self, failure: Error) -> bool:
        if self._savepoint is None and failure.sqlstate in _REPEATED:
            if not self._looped and failure.sqlstate == errors.CONFLICT:
                failure.hint = "retry the transaction: for attempt in con.transaction(retries=5)"
                if self._needs_turn and self._connection is not None and self._connection._client.is_local:
                    from kvql.support.warning import emit

                    emit(errors.TransactionWarning(_NOT_REPEATED))  # the block has lost the turn
            elif self._looped and self._left > 0:
                self._left -= 1
                self._failed = self._is_repeat = True
                return True
        self._done = True
        return False


def _aborted() -> Error:
    return errors.error(
        errors.TRANSACTION_ABORTED,
        "the transaction was rolled back because a statement in it failed",
        hint="catch the error outside the block, or wrap the statement in a nested con.transaction()",
    )
