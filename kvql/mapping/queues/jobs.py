# Made by tools/make_sync.py from kvql/mapping/queues/async_jobs.py. Never edit: run `make sync`.
"""A queue and its jobs. Each operation is one statement on the table, and joins the store's transaction.

A job's ``tries`` is its receipt: the next TAKE changes it, and then the statements of the earlier worker match no row.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from functools import cached_property, partial
from types import TracebackType
from typing import Any, Final, Generic, Self, cast

from kvql import errors
from kvql._sync.connection import Connection
from kvql.mapping.backend import Backend
from kvql.mapping.coding import _is_parameter
from kvql.mapping.pairs import _fetch
from kvql.mapping.queues.leases import LOG, Lease, checked_delay, checked_lease, pause_after
from kvql.mapping.queues.table import JobTable
from kvql.mapping.queues.threads import Keeper, wait_for_job
from kvql.mapping.queues.wrapping import unwrapped, wrapped
from kvql.mapping.values import V, waiting_time
from kvql.values import to_python

_ERROR_MAX: Final = 2_000
"""The number of characters of an error that a job keeps."""
_OBJECTS: Final = "name the class of the values in store.queue(name, type=…), or open the store with pickle=True"
_OWN: Final = " WHERE id = ? AND tries = ?"
_DONE: Final = "DELETE FROM {}" + _OWN
_EXTEND: Final = "UPDATE {} SET due = now() + ?" + _OWN
# after its last try, a job is dead at once
_POSTPONE: Final = "UPDATE {} SET due = CASE WHEN tries < max_tries THEN now() + ? ELSE now() END"
_RETRY: Final = _POSTPONE + _OWN
_FAIL: Final = _POSTPONE + ", error = ?" + _OWN
_GIVE_BACK: Final = "UPDATE {} SET due = now(), max_tries = max_tries + 1" + _OWN


class Queue(Generic[V]):
    """A queue of jobs, as returned by ``store.queue``. Iterating over it waits for jobs until the store is closed.

    Let busy workers leave their loops before you close the store. Otherwise their jobs are treated as interrupted, just
    as they would be after a crash.
    """

    def __init__(self, table: JobTable[Backend], lease: float | timedelta) -> None:
        self.name = table.name
        self._table = table
        self._lease = checked_lease(lease)
        self._exists = False

    def __repr__(self) -> str:
        return f"<queue {self.name!r} of {self._table.store!r}>"

    def _open(self) -> Self:
        self._table.backend.run(self._create)
        return self

    def _create(self, connection: Connection) -> None:
        """Create the table if it is missing. Look first, because a user with only WRITE may not even try."""
        look = f"EXPLAIN TAKE FROM {self._table.quoted_name}"
        try:
            if connection.transaction_state == "none":
                _fetch(connection, look, ())
            else:
                with connection.transaction():  # the error must not abort the caller's transaction
                    _fetch(connection, look, ())
        except errors.Error as e:
            if e.sqlstate != errors.NO_SUCH_NAMESPACE:
                e.span = None
                raise
        else:
            self._found(connection)
            return
        connection.execute(f"CREATE QUEUE IF NOT EXISTS {self._table.quoted_name}")
        self._found(connection)

    def _found(self, connection: Connection) -> None:
        self._exists = True
        connection._on_rollback(lambda: setattr(self, "_exists", False))

    def push(self, value: V, delay: float | timedelta = 0, max_tries: int = 5) -> int:
        """Add a job that is due in ``delay`` seconds, and return its ID. It is attempted up to ``max_tries`` times."""
        if type(max_tries) is not int:
            raise TypeError(f"max_tries must be int, not {type(max_tries).__name__}")
        if max_tries < 1:
            raise ValueError("max_tries must be at least 1")
        encoded = self._table.coding.encode(value)
        pause = checked_delay(delay)
        if not self._exists:
            self._open()
        statement = f"INSERT INTO {self._table.quoted_name} (job, due, max_tries) VALUES (?, now() + ?, ?) RETURNING id"
        try:
            rows = self._table.backend.run(_fetch, statement, [wrapped(encoded), pause, max_tries])
        except errors.DataError as e:
            if not _is_parameter(encoded):
                e.hint = _OBJECTS
            raise
        number: int = rows[0][0]
        return number

    def take(self, lease: float | timedelta | None = None, timeout: float | timedelta | None = 0) -> Job[V] | None:
        """Return the job that has been due the longest, and hide it from other workers for ``lease`` seconds.

        If no job is ready, wait up to ``timeout`` seconds, or indefinitely if it is None, and then return None. You
        can't take a job inside a transaction (25001).
        """
        length = self._lease if lease is None else checked_lease(lease)
        wait = waiting_time(timeout)
        if not self._exists:
            self._open()
        if wait:
            rows = wait_for_job(self._table.backend, self.name, wait, partial(self._wait_on, length))
        else:
            rows = self._table.backend.run(_fetch, f"TAKE FROM {self._table.quoted_name} FOR ?", [length], True)
        if not rows:
            return None
        number, stored, tries = rows[0]
        return Job(self._table, number, stored, tries, Lease(length))

    def _wait_on(self, lease: timedelta, connection: Connection, wait: timedelta) -> list[Any]:
        return _fetch(connection, f"TAKE FROM {self._table.quoted_name} FOR ? WAIT ?", [lease, wait], True)

    def __iter__(self) -> Iterator[Job[V]]:
        while not self._table.backend.is_closed:
            try:
                job = self.take(timeout=None)
            except errors.Error:
                if self._table.backend.is_closed:
                    return
                raise
            if job is not None:
                yield job


class Job(Generic[V]):
    """A job that this worker has taken. ``tries`` is the number of attempts so far, including this one.

    ``with job:`` keeps renewing the lease while the block runs, and calls ``done`` at the end. If the block
    raises an ``Exception``, the error is logged and saved in the job's row, the job is scheduled for a retry, and your
    code continues after the block. Ctrl-C returns the job to the queue.

    If the job no longer belongs to this worker, its methods raise an error (55000), and any open transaction can only
    be rolled back.
    """

    def __init__(self, table: JobTable[Backend], id: int, stored: Any, tries: int, lease: Lease) -> None:
        self.id: Final = id
        self.tries: Final = tries
        self._table = table
        self._stored = stored
        self._lease = lease
        self._is_settled = False
        self._is_entered = False
        self._keeper: Keeper | None = None

    def __repr__(self) -> str:
        return f"<job {self.id} of queue {self._table.name!r}, try {self.tries}>"

    @cached_property
    def value(self) -> V:
        """The value that was pushed. It is decoded on first use, so that decoding errors occur in the job's block."""
        coding = self._table.coding
        stored = unwrapped(self._stored)
        if coding.converter is not None:
            return cast(V, coding.decode(stored, str(self.id)))
        value: V = coding.decode(stored if coding.encoding else to_python(stored))
        return value

    def done(self) -> None:
        """Delete the job. Any other writes in the same transaction take effect exactly once."""
        self._settle(_DONE)

    def retry(self, delay: float | timedelta = 0, error: object = None) -> None:
        """Return the job to the queue, to run in ``delay`` seconds. ``error`` is a string or exception to record."""
        if error is None:
            self._settle(_RETRY, checked_delay(delay))
        else:
            self._settle(_FAIL, checked_delay(delay), _text_of(error))

    def extend(self, lease: float | timedelta) -> None:
        """Renew the lease so that it expires ``lease`` seconds from now."""
        length = checked_lease(lease)
        is_kept = self._keeper is not None
        try:
            self._stop_keeping()
            if is_kept and self._table.backend.is_in_transaction and self._is_ours():
                # leave it to the keeper, whose next write would conflict with one of the transaction
                self._lease = Lease(length)
                self._lease.extend_at_once()
                return
            self._table.backend.run(self._change, _EXTEND, (length,))
            self._lease = Lease(length)
        finally:
            self._keep()

    def _is_ours(self) -> bool:
        query = f"SELECT id FROM {self._table.quoted_name}{_OWN}"
        return bool(self._table.backend.run_urgently(_fetch, query, (self.id, self.tries)))

    def _settle(self, statement: str, *parameters: Any) -> None:
        try:
            self._stop_keeping()  # a later extension would conflict with the transaction, or replace a delay
            self._table.backend.run(self._settle_on, statement, parameters)
        finally:
            self._keep()

    def _settle_on(self, connection: Connection, statement: str, parameters: tuple[Any, ...]) -> None:
        self._change(connection, statement, parameters)
        self._is_settled = True
        connection._on_rollback(self._unsettle)

    def _unsettle(self) -> None:
        self._is_settled = False
        self._keep()

    def _change(self, connection: Connection, statement: str, parameters: tuple[Any, ...]) -> None:
        if not self._is_settled and self._matches(connection, statement, parameters):
            return
        if connection.transaction_state == "open":
            with suppress(errors.Error):  # abort the transaction, because the caller might catch our error
                connection.execute("ASSERT FALSE")
        cause = "done() or retry() was called" if self._is_settled else "it was taken again or deleted"
        message = f"job {self.id} of queue {self._table.name} is no longer this worker's: {cause}"
        hint = None if self._is_settled else "pass a longer lease, or work inside `with job:`, which extends it"
        raise errors.error(errors.NOT_READY, message, hint=hint)

    def _matches(self, connection: Connection, statement: str, parameters: tuple[Any, ...]) -> bool:
        cursor = connection.execute(statement.format(self._table.quoted_name), (*parameters, self.id, self.tries))
        return cursor.rowcount > 0

    # ── the block ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _keep(self) -> None:
        if self._is_entered and not self._is_settled and self._keeper is None:
            self._keeper = Keeper(self._table.backend, self._lease, self._extend_on)

    def _extend_on(self, connection: Connection) -> bool:
        return self._matches(connection, _EXTEND, (self._lease.length,))

    def _stop_keeping(self) -> None:
        if (keeper := self._keeper) is not None:
            self._keeper = None
            keeper.stop()

    def __enter__(self) -> Self:
        self._is_entered = True
        self._keep()
        return self

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> bool:
        self._is_entered = False
        self._stop_keeping()
        if self._table.backend.is_in_transaction:
            # swallow nothing, or the transaction around the block would commit the half of a job
            if e is None and not self._is_settled:
                self.done()
            return False
        if isinstance(e, Exception):
            LOG.error("job %s of queue %s failed in try %s", self.id, self._table.name, self.tries, exc_info=e)
        try:
            self._end(e)
        except errors.Error as failure:
            if e is None and failure.sqlstate != errors.NOT_READY and not self._table.backend.is_closed:
                raise
            LOG.warning("could not settle job %s of queue %s: %s", self.id, self._table.name, failure)
        return isinstance(e, Exception)

    def _end(self, e: BaseException | None) -> None:
        if self._is_settled:
            return
        if e is None:
            self.done()
        elif isinstance(e, Exception | SystemExit):  # a job that calls sys.exit must reach its limit, too
            self.retry(pause_after(self.tries), e)
        else:  # Ctrl-C or a cancelled task, which is not the job's fault
            self._settle(_GIVE_BACK)


def _text_of(error: object) -> str:
    """Return a text that a column accepts."""
    if isinstance(error, BaseException):
        import traceback

        error = "".join(traceback.format_exception_only(error)).strip()
    return str(error)[:_ERROR_MAX].replace("\0", "\\0").encode(errors="backslashreplace").decode()
