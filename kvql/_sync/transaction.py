# Made by tools/make_sync.py from kvql/_async/transaction.py. Never edit: run `make sync`.
"""Run transactions as ``with`` blocks, and repeat them after conflicts with other clients and lost connections."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from types import CoroutineType, GeneratorType, TracebackType
from typing import TYPE_CHECKING, Any, Final, Generic, NoReturn, TypeVar, cast

from kvql import ast, errors
from kvql.client.open_blocks import OpenBlock
from kvql.errors import Error
from kvql.protocol.repeating import IS_REPEAT, TAKES_TURN

if TYPE_CHECKING:
    from kvql._sync.connection import Connection

T = TypeVar("T")
C = TypeVar("C", bound="Connection", covariant=True)
_DOUBLED_MAX: Final = 8
"""The maximum pause before the next attempt doubles this many times, up to half a second."""
_DEFERRED: Final = (CoroutineType, GeneratorType)
_REPEATED: Final = frozenset({errors.CONFLICT, errors.DEADLOCK, errors.CONNECTION_LOST})
"""After these errors, nothing of the transaction was committed."""


class Attempts(Generic[C]):
    """Run a block in a transaction, which commits at the end or rolls back if the block raises.

    ``with con.transaction():`` runs the block once. To retry after a conflict (40001) or a lost connection
    (08006), put the work in a function::

        con.transaction(retries=5).run(work)

    Inside an open transaction, the block is a savepoint. If it raises, only its own changes are rolled back, and the
    transaction can continue. After a conflict, only the outermost transaction is retried. See
    ``kvql.Connection.transaction`` for the full rules.
    """

    def __init__(
        self, begin: Callable[[ast.Begin], tuple[C, ast.Name | None]], *, retries: int, read_only: bool
    ) -> None:
        """Prepare the transaction. The function ``begin`` is called at the start of each block.

        It returns the connection. If a transaction was already open, it also returns the name of a savepoint.
        """
        self._begin = begin
        self._statement = ast.Begin(read_only)
        self._retries = retries
        self._is_repeat = False
        self._takes_turn = retries > 0 and not read_only
        """A ``with`` block can't be repeated, so in embedded mode it avoids conflicts by taking the write lock."""
        self._open_block: OpenBlock | None = None
        self._outer_block: OpenBlock | None = None
        self._connection: C | None = None
        self._savepoint: ast.Name | None = None
        self._outer_undoings: list[Callable[[], None]] | None = None

    def run(self, work: Callable[[C], T]) -> T:
        """Call ``work(connection)`` in a transaction, and return its result once the transaction has committed.

        After a conflict or a lost connection, the function is called again, up to ``retries`` times.
        """
        self._takes_turn = False
        failures = 0
        while True:
            self._is_repeat = failures > 0
            try:
                with self as connection:
                    outcome = work(connection)
                    if type(outcome) in _DEFERRED:
                        _refuse_deferred(outcome)
                return outcome
            except Error as e:
                is_outermost = self._connection is not None and self._savepoint is None
                if failures >= self._retries or not is_outermost or e.sqlstate not in _REPEATED:
                    raise
            import random

            failures += 1
            time.sleep(random.uniform(0, 0.002 * 2 ** min(failures, _DOUBLED_MAX)))

    def __enter__(self) -> C:
        self._connection = None
        try:
            mark = IS_REPEAT if self._is_repeat else TAKES_TURN
            token = mark.set(self._is_repeat or self._takes_turn)
            try:
                self._connection, self._savepoint = self._begin(self._statement)
            finally:
                mark.reset(token)
            self._outer_undoings = None if self._savepoint is None else self._connection._undoings
            self._connection._undoings = []
            read_only = self._statement.read_only
            if not (read_only and self._connection._is_blocking):  # only a shared connection refuses reads
                self._open_block = OpenBlock(self._connection, self, read_only=read_only)
                self._outer_block = self._connection._exclusive_block
                self._connection._note_block(self._open_block)
        except BaseException:
            self._abandon()
            raise
        return self._connection

    def _abandon(self) -> None:
        """Roll back after the exception of a signal handler. Otherwise later statements would join the transaction."""
        self._end_open_block()
        if self._connection is not None:
            with contextlib.suppress(Error):
                self._end(False)

    def _end_open_block(self) -> None:
        if self._open_block is not None and (connection := self._open_block.connection) is not None:
            self._open_block.end()
            vars(connection)["_exclusive_block"] = self._outer_block

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> None:
        try:
            self._end_open_block()
            self._end_and_report(kind is None)
        except Error as failure:
            self._suggest_retries(failure)
            raise
        except BaseException:
            if self._savepoint is None:
                self._abandon()
            raise
        if e is not None:
            self._suggest_retries(e)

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
            vars(connection).update(_is_in_block=False, _exclusive_block=None)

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

    def _suggest_retries(self, failure: BaseException) -> None:
        is_conflict = isinstance(failure, Error) and failure.sqlstate == errors.CONFLICT
        if is_conflict and self._savepoint is None and not self._is_repeat:
            cast(Error, failure).hint = "to retry, put the work in a function: con.transaction(retries=5).run(function)"


def _refuse_deferred(outcome: Any) -> NoReturn:
    """Refuse the result of a function whose body would only run after the commit."""
    outcome.close()
    raise TypeError(
        f"the function returned a {type(outcome).__name__}, which would run after the transaction has ended; "
        "return a finished result, and use kvql.aio for coroutines"
    )


def _aborted() -> Error:
    return errors.error(
        errors.TRANSACTION_ABORTED,
        "the transaction was rolled back because a statement in it failed",
        hint="catch the error outside the block, or wrap the statement in a nested con.transaction()",
    )
