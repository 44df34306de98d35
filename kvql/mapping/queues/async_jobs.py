"""A queue and its jobs. Each operation is one statement on the table, and joins the store's transaction.

A job's ``tries`` is its receipt: the next TAKE changes it, and then the statements of the earlier worker match no row.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from datetime import timedelta
from functools import cached_property, partial
from time import monotonic
from types import TracebackType
from typing import Any, Final, Generic, Literal, NoReturn, Self, TypeVar, cast, overload

from kvql import errors
from kvql._async.connection import AsyncConnection
from kvql._async.cursor import AsyncCursor
from kvql.client.open_blocks import outside_blocks
from kvql.client.rows import Row
from kvql.mapping.async_backend import AsyncBackend
from kvql.mapping.async_pairs import _fetch, catch_up  # sync: from kvql.mapping.pairs import _fetch, catch_up
from kvql.mapping.cancellation import Cancellation
from kvql.mapping.coding import _is_parameter
from kvql.mapping.queues.async_batches import AsyncJobBatch, finish_jobs, insert_jobs
from kvql.mapping.queues.leases import (
    LOG,
    Lease,
    SweepSchedule,
    checked_delay,
    checked_lease,
    checked_timeout_s,
    pause_after,
)
from kvql.mapping.queues.outages import PAUSE_S, Outage, is_server_outage
from kvql.mapping.queues.table import DONE, EXTEND, GIVE_BACK, RENEW, Host, JobTable
from kvql.mapping.queues.tasks import AsyncKeeper, wait_for_job
from kvql.mapping.queues.wrapping import unwrapped, wrapped
from kvql.mapping.values import V, check_plain, waiting_time
from kvql.values import from_python, to_python

T = TypeVar("T")

_ERROR_MAX: Final = 2_000
"""The number of characters of an error that a job keeps."""
_OBJECTS: Final = "specify the class of the values with store.queue(name, type=…), or open the store with pickle=True"
_OWN: Final = " WHERE id = ? AND tries = ?"
_DONE: Final = DONE + _OWN
_EXTEND: Final = EXTEND + _OWN
_RENEW: Final = RENEW + _OWN
# after its last try, a job is dead at once
_POSTPONE: Final = "UPDATE {} SET due = CASE WHEN tries < max_tries THEN now() + ? ELSE now() END"
_IS_DEAD: Final = " RETURNING tries >= max_tries"
_RETRY: Final = _POSTPONE + _OWN + _IS_DEAD
_FAIL: Final = _POSTPONE + ", error = ?" + _OWN + _IS_DEAD
_WITH_EARLIER: Final = "? || coalesce('; the previous error was: ' || error, '')"
_RETRY_OR_EXPLAIN: Final = (
    f"{_POSTPONE}, error = CASE WHEN tries < max_tries THEN error ELSE {_WITH_EARLIER} END{_OWN}{_IS_DEAD}"
)
_NO_ATTEMPT_LEFT: Final = "retry() was called, but no attempts are left"
# A worker that reports a failure sets ``due`` to the time of that write. A later ``due`` is the end of a lease.
_ABANDONED: Final = "tries >= max_tries AND due <= now() AND (error IS NULL OR due > key.updated_at)"
_LEASE_EXPIRED: Final = "the lease expired during the last attempt, so the worker may have crashed"
_SWEPT_MAX: Final = 100
_LIMIT_MAX: Final = 2**63 - 1
_FOLDER_WAIT: Final = timedelta(seconds=1)
"""The longest wait of a loop in embedded mode, where a statement that is just beginning can miss a cancellation."""
_GIVE_BACK: Final = GIVE_BACK + _OWN
_LONG_WAIT_S: Final = 1.0
_GRACE_S: Final = 0.5
"""Leases can't be renewed while someone else holds the write lock. After a long wait for the lock, a worker gives the
others this much time to renew their leases or finish their jobs, which would otherwise run twice."""


class AsyncQueue(Generic[V]):
    """A queue of jobs, as returned by ``store.queue``.

    Iterating over the queue waits for jobs until you call ``stop`` or close the store. If the server is unreachable for
    more than 30 seconds, the loop logs a warning to the ``kvql.queue`` logger, and continues when the server is back.
    In embedded mode, the loop and its jobs wait for the write lock in the same way. To limit these waits, pass
    ``timeout`` to ``store.queue``. Permanent errors, such as a revoked privilege, are raised.

    To shut down, call ``stop`` and let the workers leave their loops before you close the store. Otherwise their jobs
    are treated as interrupted, just as they would be after a crash.
    """

    def __init__(
        self,
        host: Host[AsyncBackend],
        name: str,
        kind: Any,
        lease: float | timedelta,
        timeout: float | timedelta | None = None,
    ) -> None:
        self.name = name
        self._table = JobTable.of_type(host, name, kind, checked_timeout_s(timeout))
        self._lease = checked_lease(lease)
        self._exists = False
        self._stop = Cancellation()
        self._sweeps = SweepSchedule(self._lease)

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        if isinstance(state["_table"], str):  # it was pickled by 0.7.0
            del vars(self)["_host"]
            self._table = JobTable(state["_store"], self.name, state["_coding"])
            self._stop = Cancellation()
            self._sweeps = SweepSchedule(self._lease)

    def __repr__(self) -> str:
        return f"<queue {self.name!r} of {self._table.store!r}>"

    async def _open(self) -> Self:
        await self._table.backend.run(self._create, writes=False)  # this isn't one of the program's writes
        return self

    async def _create(self, connection: AsyncConnection, timeout: float | None = None) -> None:
        """Create the table if it is missing. Look first, because a user with only WRITE may not even try."""
        look = f"EXPLAIN TAKE FROM {self._table.quoted_name}"
        try:
            if connection.transaction_state == "none":
                await _fetch(connection, look, (), timeout=timeout)
            else:
                async with connection.transaction():  # the error must not abort the caller's transaction
                    await _fetch(connection, look, (), timeout=timeout)
        except errors.Error as e:
            if e.sqlstate != errors.NO_SUCH_NAMESPACE:
                e.span = None
                raise
        else:
            self._found(connection)
            return
        with outside_blocks():
            await connection.execute(f"CREATE QUEUE IF NOT EXISTS {self._table.quoted_name}", timeout=timeout)
        self._found(connection)

    def _found(self, connection: AsyncConnection) -> None:
        self._exists = True
        connection._on_rollback(lambda: setattr(self, "_exists", False))

    @overload
    async def push(
        self, value: V, delay: float | timedelta = 0, max_tries: int = 5, *, on_conflict: None = None
    ) -> int: ...
    @overload
    async def push(
        self, value: V, delay: float | timedelta = 0, max_tries: int = 5, *, on_conflict: Literal["skip"] | None
    ) -> int | None: ...
    async def push(
        self, value: V, delay: float | timedelta = 0, max_tries: int = 5, *, on_conflict: Literal["skip"] | None = None
    ) -> int | None:
        """Add a job that is due in ``delay`` seconds, and return its ID. It is attempted up to ``max_tries`` times.

        A job that violates a unique index of the table raises an error (23505). With ``on_conflict="skip"``, this
        method returns None instead, and an open transaction can continue.
        """
        _check_push_options(max_tries, on_conflict)
        encoded = self.__encoded(value)
        pause = checked_delay(delay)
        if not self._exists:
            await self._open()
        insert = f"INSERT INTO {self._table.quoted_name} (job, due, max_tries) VALUES (?, now() + ?, ?)"
        statement = f"{insert} ON CONFLICT DO NOTHING RETURNING id" if on_conflict else f"{insert} RETURNING id"
        try:
            rows = await self._table.backend.run(_fetch, statement, [wrapped(encoded), pause, max_tries])
        except errors.DataError as e:
            if not _is_parameter(encoded):
                e.hint = _OBJECTS
            raise
        number: int | None = rows[0][0] if rows else None
        return number

    @overload
    async def push_many(
        self, values: Iterable[V], delay: float | timedelta = 0, max_tries: int = 5, *, on_conflict: None = None
    ) -> list[int]: ...
    @overload
    async def push_many(
        self,
        values: Iterable[V],
        delay: float | timedelta = 0,
        max_tries: int = 5,
        *,
        on_conflict: Literal["skip"] | None,
    ) -> list[int | None]: ...
    async def push_many(
        self,
        values: Iterable[V],
        delay: float | timedelta = 0,
        max_tries: int = 5,
        *,
        on_conflict: Literal["skip"] | None = None,
    ) -> list[Any]:
        """Add a job for each value in one commit, and return their IDs in the same order.

        The options work as in ``push``. If one value is rejected, no job is added.
        """
        if isinstance(values, str | bytes | Mapping):
            raise TypeError(f"values must be a list of jobs, not {type(values).__name__}; to add one job, use push()")
        _check_push_options(max_tries, on_conflict)
        pause = checked_delay(delay)
        stored = [self.__to_column(value) for value in values]
        if not stored:
            return []
        if not self._exists:
            await self._open()
        table = self._table
        return await table.backend.run(insert_jobs, table.quoted_name, stored, pause, max_tries, bool(on_conflict))

    def __encoded(self, value: V) -> Any:
        coding = self._table.coding
        check_plain(value, coding.encode, coding.decode)
        return coding.encode(value)

    def __to_column(self, value: V) -> Any:
        encoded = self.__encoded(value)
        try:
            return from_python(wrapped(encoded))
        except errors.DataError as e:
            if not _is_parameter(encoded):
                e.hint = _OBJECTS
            raise

    async def take(
        self, lease: float | timedelta | None = None, timeout: float | timedelta | None = 0
    ) -> AsyncJob[V] | None:
        """Return the job that has been due the longest, and hide it from other workers for ``lease`` seconds.

        If no job is ready, wait up to ``timeout`` seconds, or indefinitely if it is None, and then return None. You
        can't take a job inside a transaction (25001).
        """
        length = self._lease if lease is None else checked_lease(lease)
        return await self._take(length, waiting_time(timeout), Cancellation())

    async def _take(
        self, lease: timedelta, wait: timedelta, stop: Cancellation, timeout: float | None = None
    ) -> AsyncJob[V] | None:
        """``timeout`` limits each statement, including its ``wait`` for a job."""
        backend = self._table.backend
        if wait:
            rows = await wait_for_job(backend, self.name, wait, partial(self._take_on, lease, timeout), stop, timeout)
        else:
            rows = await backend.run(partial(self._take_on, lease, timeout), wait)
        if not rows:
            return None
        number, stored, tries = rows[0]
        return AsyncJob(self._table, number, stored, tries, Lease(lease))

    async def take_many(
        self, count: int, lease: float | timedelta | None = None, timeout: float | timedelta | None = 0
    ) -> AsyncJobBatch[V]:
        """Take up to ``count`` of the jobs that have been due the longest, in one commit.

        The options work as in ``take``, and ``timeout`` only waits for the first job. If there is none, the batch is
        empty. A batch ends early if more jobs wouldn't fit into a message. A job on its last attempt is taken alone, so
        that a job which crashes its workers can't use up the last attempt of others.
        """
        _check_positive(count, "count")
        length = self._lease if lease is None else checked_lease(lease)
        take = partial(self._take_on, length, None, count=min(count, _LIMIT_MAX))
        backend = self._table.backend
        if wait := waiting_time(timeout):
            rows = await wait_for_job(backend, self.name, wait, take, Cancellation())
        else:
            rows = await backend.run(take, wait)
        jobs: list[AsyncJob[V]] = [AsyncJob(self._table, row[0], row[1], row[2], Lease(length)) for row in rows]
        return AsyncJobBatch(self._table, jobs, length)

    async def done_many(self, jobs: Iterable[AsyncJob[V]]) -> list[AsyncJob[V]]:
        """Delete the jobs that this worker still holds in one commit, and return the others.

        A worker no longer holds a job that was taken again, deleted, finished or retried. Inside a transaction, such a
        job raises an error (55000) instead, and the transaction can only be rolled back.
        """
        given = dict.fromkeys(jobs)
        for job in given:
            if not isinstance(job, AsyncJob):
                raise TypeError(f"done_many() needs the jobs that you have taken, not {type(job).__name__}")
            if (job._table.name, job._table.backend.target) != (self.name, self._table.backend.target):
                raise ValueError(f"{job!r} was not taken from {self!r}")
        finish = partial(finish_jobs, self._table, given)
        finished = await _persistently(self._table, finish, any(job._survives_outages for job in given))
        return [job for job in given if job not in finished]

    async def _take_on(
        self, lease: timedelta, timeout: float | None, connection: AsyncConnection, wait: timedelta, count: int = 0
    ) -> list[Any]:
        if not self._exists:
            await self._create(connection, timeout)
        if self._sweeps.is_due(is_idle=False):
            await self._sweep(connection, timeout)
        take = f"TAKE FROM {self._table.quoted_name} FOR ?"
        parameters: list[Any] = [lease]
        if wait:
            take += " WAIT ?"
            parameters.append(wait)
        if count:
            take += f" LIMIT {count}"  # as a parameter, it would keep the call off the client's fast path
        rows = await _fetch(connection, take, parameters, True, timeout=timeout)
        if not rows and self._sweeps.is_due(is_idle=True):
            await self._sweep(connection, timeout)
        return rows

    async def _sweep(self, connection: AsyncConnection, timeout: float | None) -> None:
        """Record and log the end of the jobs whose workers vanished during their last attempt."""
        if connection.transaction_state != "none":
            return
        table = self._table.quoted_name
        began_s = monotonic()
        try:
            # look first, because an UPDATE that reads the whole table would conflict with the other workers
            found = await _fetch(
                connection, f"SELECT id FROM {table} WHERE {_ABANDONED} LIMIT {_SWEPT_MAX}", (), timeout=timeout
            )
            self._sweeps.note_sweep(began_s)
            for (number,) in found:
                update = f"UPDATE {table} SET error = {_WITH_EARLIER} WHERE id = ? AND {_ABANDONED} RETURNING tries"
                for (tries,) in await _fetch(connection, update, [_LEASE_EXPIRED, number], timeout=timeout):
                    _log_death(self.name, number, tries, _LEASE_EXPIRED)
        except errors.Error as e:
            if e.sqlstate == errors.CANCELLED or is_server_outage(e, is_remote=self._table.backend.is_remote):
                raise
            self._sweeps.note_sweep(began_s)  # the table may have no column ``error``, which must not stop its workers

    async def count(self) -> int:
        """Return the number of jobs that are waiting, delayed or running. Finished and dead jobs aren't counted."""
        if not self._exists:
            await self._open()
        query = f"SELECT count(*) FROM {self._table.quoted_name} WHERE tries < max_tries OR due > now()"
        rows = await self._table.backend.run(_fetch, query, (), writes=False)
        return int(rows[0][0])

    def stop(self) -> None:
        """End all loops over this queue object: idle ones immediately, and busy ones after their current job.

        This is permanent, so later loops over this object end at once. ``push``, ``take`` and other objects for the
        same queue keep working. This is a plain method, even with ``kvql.aio``, and is safe to call from a signal
        handler or another thread. It doesn't wait for the loops to end.
        """
        self._stop.set()

    @property
    def _has_ended(self) -> bool:
        return self._stop.is_set or self._table.backend.is_closed

    async def __aiter__(self) -> AsyncIterator[AsyncJob[V]]:
        is_remote = self._table.backend.is_remote
        wait = self._sweeps.period if is_remote else _FOLDER_WAIT
        timeout_s = self._table.timeout_s
        # an outage is only noticed when an answer is overdue, so a short timeout needs short waits
        wait_s = min(wait.total_seconds(), max(timeout_s / 10, 1))
        outage = Outage(self.name, timeout_s, is_remote=is_remote)
        while not self._has_ended:
            try:
                if outage.is_waiting_for_lock:
                    await self.__wait_for_lock(outage.begin_attempt())
                    job = None
                else:
                    timeout = outage.begin_attempt(wait_s)
                    job = await self._take(self._lease, timedelta(seconds=wait_s), self._stop, timeout)
            except errors.Error as e:
                if self._has_ended:
                    return
                await self._pause(outage.note_failure(e))
                continue
            outage.note_success()
            if job is None:
                continue
            job._survives_outages = True
            if self._stop.is_set:  # the job arrived before the cancellation reached the store
                await job._give_back()
                return
            yield job

    async def __wait_for_lock(self, timeout: float | None) -> None:
        """Wait for the write lock without taking a job, because running jobs may have lost their leases meanwhile."""

        async def write_nothing(connection: AsyncConnection, _: timedelta) -> None:
            if not self._exists:
                await self._create(connection, timeout)
            await connection.execute(_DONE.format(self._table.quoted_name), (0, -1), timeout=timeout)

        await wait_for_job(self._table.backend, self.name, timedelta(), write_nothing, self._stop)
        await self._pause(round(_GRACE_S / PAUSE_S))

    async def _pause(self, steps: int) -> None:
        for _ in range(steps):
            if not self._has_ended:
                await asyncio.sleep(PAUSE_S)


class AsyncJob(Generic[V]):
    """A job that this worker has taken. ``tries`` is the number of attempts so far, including this one.

    ``async with job:`` keeps renewing the lease while the block runs, and calls ``done`` at the end. If the block
    raises an ``Exception``, the error is logged and saved in the job's row, the job is scheduled for a retry, and your
    code continues after the block. Ctrl-C returns the job to the queue.

    If the job no longer belongs to this worker, its methods raise an error (55000), and any open transaction can only
    be rolled back.
    """

    _kvql_batch: AsyncJobBatch[V] | None = None
    """The job's batch, while the batch's block is running."""
    _kvql_was_read = False
    """True once the worker has asked for ``value``, even if it couldn't be decoded."""
    _kvql_was_sent = False
    """True once the job has been pickled. Another process may then have finished or retried it."""

    def __init__(self, queue: JobTable[AsyncBackend], id: int, stored: Any, tries: int, lease: Lease) -> None:
        self.id: Final = id
        self.tries: Final = tries
        self._table = queue
        self._stored = stored
        self._lease = lease
        self._is_settled = False
        self._is_entered = False
        self._survives_outages = False
        """True for a job from a loop, which must go on even if the job can't be settled."""
        self._keeper: AsyncKeeper | None = None

    def __getstate__(self) -> dict[str, Any]:
        """Leave out the batch, which goes on renewing the lease in this process."""
        self._kvql_was_sent = True
        return {name: value for name, value in vars(self).items() if name != "_kvql_batch"}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        if "_table" not in state:  # it was pickled by 0.7.0
            self._table = state["_queue"]._table
            self._survives_outages = False

    def __repr__(self) -> str:
        return f"<job {self.id} of queue {self._table.name!r}, try {self.tries}>"

    @cached_property
    def value(self) -> V:
        """The value that was pushed. It is decoded on first use, so that decoding errors occur in the job's block."""
        self._kvql_was_read = True
        coding = self._table.coding
        stored = unwrapped(self._stored)
        if coding.converter is not None:
            return cast(V, coding.converter.decode(stored, str(self.id)))
        value: V = coding.decode(stored if coding.encoding else to_python(stored))
        return value

    async def done(self) -> None:
        """Delete the job. Any other writes in the same transaction take effect exactly once."""
        await self._settle(_DONE)

    async def retry(self, delay: float | timedelta = 0, error: object = None) -> None:
        """Return the job to the queue, to run in ``delay`` seconds. ``error`` is a string or exception to record.

        Every retry uses up an attempt. If this was the last one, the job is dead, which is logged and
        recorded as its error.
        """
        pause = checked_delay(delay)
        reason = _NO_ATTEMPT_LEFT if error is None else _text_of(error)
        if error is not None:
            rows = await self._retry_with_error(_FAIL, pause, reason)
        elif await self._has_error_column():
            rows = await self._retry_with_error(_RETRY_OR_EXPLAIN, pause, reason)
        else:
            rows = await self._settle(_RETRY, pause)
        if rows[0][0]:
            _log_death(self._table.name, self.id, self.tries, reason)

    async def _retry_with_error(self, statement: str, pause: timedelta, reason: str) -> list[Any]:
        try:
            return await self._settle(statement, pause, reason)
        except errors.Error as e:
            if e.sqlstate not in (errors.LIMIT, errors.DISK_FULL) or self._table.backend.is_in_transaction:
                raise
            # the store has no room for the text, and the retry matters more
            LOG.warning("could not store the error message for job %s in queue %s: %s", self.id, self._table.name, e)
        return await self._settle(_RETRY, pause)

    async def _has_error_column(self) -> bool:
        table = self._table
        if table.has_error_column is None:
            query = f"SELECT * FROM {table.quoted_name} LIMIT 0"
            cursor = await table.backend.run(AsyncConnection.execute, query, writes=False)
            table.has_error_column = any(column[0] == "error" for column in cursor.description or ())
        return table.has_error_column

    async def _give_back(self) -> None:
        """Return the job without using up an attempt."""
        try:
            await self.__settle_once(_GIVE_BACK, ())
        except errors.Error as e:
            LOG.warning("could not record the outcome of job %s in queue %s: %s", self.id, self._table.name, e)

    async def extend(self, lease: float | timedelta) -> None:
        """Renew the lease so that it expires ``lease`` seconds from now."""
        length = checked_lease(lease)
        is_kept = self._keeper is not None or self._kvql_batch is not None
        try:
            await self._stop_keeping()
            if is_kept and self._table.backend.is_in_transaction and await self._is_ours():
                # leave it to the keeper, whose next write would conflict with one of the transaction
                self._lease = Lease(length)
                self._lease.extend_at_once()
                return
            with outside_blocks():
                await self._table.backend.run(self._change, _EXTEND, (length,))
            self._lease = Lease(length)
        finally:
            self._keep()

    async def _is_ours(self) -> bool:
        query = f"SELECT id FROM {self._table.quoted_name}{_OWN}"
        await self._table.backend.run_urgently(catch_up)
        return bool(await self._table.backend.run_urgently(_fetch, query, (self.id, self.tries)))

    async def _settle(self, statement: str, *parameters: Any) -> list[Row]:
        """Finish the job with a statement."""
        settle = partial(self.__settle_once, statement, parameters)
        return await _persistently(self._table, settle, self._survives_outages)

    async def __settle_once(
        self, statement: str, parameters: tuple[Any, ...], timeout: float | None = None
    ) -> list[Row]:
        try:
            await self._stop_keeping()  # a later extension would conflict with the transaction, or replace a delay
            return await self._table.backend.run(self._settle_on, statement, parameters, timeout)
        finally:
            self._keep()

    async def _settle_on(
        self, connection: AsyncConnection, statement: str, parameters: tuple[Any, ...], timeout: float | None = None
    ) -> list[Row]:
        rows = await self._change(connection, statement, parameters, timeout)
        self._is_settled = True
        connection._on_rollback(self._unsettle)
        return rows

    def _unsettle(self) -> None:
        self._is_settled = False
        self._keep()

    async def _change(
        self, connection: AsyncConnection, statement: str, parameters: tuple[Any, ...], timeout: float | None = None
    ) -> list[Row]:
        """Run a statement on the job's row, and return its rows. Raise 55000 if the job is no longer this worker's."""
        if not self._is_settled:
            cursor = await self._execute(connection, statement, parameters, timeout)
            cursor.row_factory = None  # the program may have set one on the connection of its transaction
            rows = [] if cursor.columns is None else await cursor.fetchall()
            if rows or cursor.rowcount > 0:
                return rows
        await self._kvql_raise_lost(connection)

    async def _kvql_raise_lost(self, connection: AsyncConnection) -> NoReturn:
        if connection.transaction_state == "open":
            with suppress(errors.Error):  # abort the transaction, because the caller might catch our error
                await connection.execute("ASSERT FALSE")
        cause = "done() or retry() was already called" if self._is_settled else "it was taken again or deleted"
        message = f"this worker no longer holds job {self.id} in queue {self._table.name}: {cause}"
        hint = (
            None
            if self._is_settled
            else "pass a longer lease, or work inside `async with job:`, which renews the lease"
        )
        raise errors.error(errors.NOT_READY, message, hint=hint)

    async def _execute(
        self, connection: AsyncConnection, statement: str, parameters: tuple[Any, ...], timeout: float | None = None
    ) -> AsyncCursor:
        text = statement.format(self._table.quoted_name)
        return await connection.execute(text, (*parameters, self.id, self.tries), timeout=timeout)

    # ── the block ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _keep(self) -> None:
        batch = self._kvql_batch
        if batch is not None and batch._keep(self):
            return
        if (self._is_entered or batch is not None) and not self._is_settled and self._keeper is None:
            self._keeper = AsyncKeeper(self._table.backend, self._lease, self._extend_on)

    async def _extend_on(self, connection: AsyncConnection) -> bool:
        cursor = await self._execute(connection, _RENEW, (self._lease.length,))
        return cursor.rowcount > 0

    async def _stop_keeping(self) -> None:
        if (batch := self._kvql_batch) is not None:
            await batch._stop_keeping(self)
        if (keeper := self._keeper) is not None:
            self._keeper = None
            await keeper.stop()

    async def __aenter__(self) -> Self:
        self._is_entered = True
        self._keep()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None
    ) -> bool:
        self._is_entered = False
        await self._stop_keeping()
        self._keep()  # only for a batch, whose renewals have just been stopped
        if self._table.backend.is_in_transaction:
            # swallow nothing, or the transaction around the block would commit the half of a job
            if e is None and not self._is_settled:
                await self.done()
            return False
        if isinstance(e, Exception):
            LOG.error("job %s in queue %s failed on attempt %s", self.id, self._table.name, self.tries, exc_info=e)
        try:
            await self._end(e)
        except errors.Error as failure:
            if e is None and not self._may_ignore(failure):
                raise
            LOG.warning("could not record the outcome of job %s in queue %s: %s", self.id, self._table.name, failure)
        return isinstance(e, Exception)

    def _may_ignore(self, failure: errors.Error) -> bool:
        """Return whether the worker should go on after it has failed to delete a finished job."""
        backend = self._table.backend
        if failure.sqlstate == errors.NOT_READY or backend.is_closed:
            return True
        return self._survives_outages and is_server_outage(failure, is_remote=backend.is_remote)

    async def _end(self, e: BaseException | None) -> None:
        if self._is_settled:
            return
        if e is None:
            await self.done()
        elif isinstance(e, Exception | SystemExit):  # a job that calls sys.exit must reach its limit, too
            await self.retry(pause_after(self.tries), e)
        else:  # Ctrl-C or a cancelled task, which is not the job's fault
            await self.__settle_once(_GIVE_BACK, ())


async def _persistently(
    table: JobTable[AsyncBackend], attempt: Callable[[float | None], Awaitable[T]], survives_outages: bool
) -> T:
    """Call ``attempt`` with its timeout. Outside a transaction, keep trying while the write lock is busy."""
    backend = table.backend
    if backend.is_in_transaction or (backend.is_remote and not survives_outages):
        return await attempt(None)
    outage = Outage(table.name, table.timeout_s, is_remote=backend.is_remote)
    began_s = monotonic()
    while True:
        try:
            result = await attempt(outage.begin_attempt())
            break
        except errors.Error as e:
            if is_server_outage(e, is_remote=backend.is_remote):  # the connection has already waited and retried
                raise
            outage.note_failure(e)
    outage.note_success()
    if not backend.is_remote and monotonic() - began_s > _LONG_WAIT_S:
        await asyncio.sleep(_GRACE_S)
    return result


def _check_push_options(max_tries: int, on_conflict: str | None) -> None:
    if on_conflict not in (None, "skip"):
        raise ValueError(f'on_conflict must be "skip" or None, not {on_conflict!r}')
    _check_positive(max_tries, "max_tries")


def _check_positive(number: int, name: str) -> None:
    if type(number) is not int:
        raise TypeError(f"{name} must be int, not {type(number).__name__}")
    if number < 1:
        raise ValueError(f"{name} must be at least 1")


def _log_death(queue: str, number: int, tries: int, reason: str) -> None:
    LOG.error(
        "job %s in queue %s has used its last attempt (%s) and will not be retried: %s", number, queue, tries, reason
    )


def _text_of(error: object) -> str:
    """Return a text that a column accepts."""
    if isinstance(error, BaseException):
        import traceback

        error = "".join(traceback.format_exception_only(error)).strip()
    return str(error)[:_ERROR_MAX].replace("\0", "\\0").encode(errors="backslashreplace").decode()[:_ERROR_MAX]
