"""How a queue of ``kvql.aio.Store`` waits, and extends leases."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Final, TypeVar
from weakref import WeakValueDictionary

from kvql import errors
from kvql.mapping.cancellation import Cancellation
from kvql.mapping.queues.leases import LOG, STOP_S, Lease

if TYPE_CHECKING:
    from kvql._async import AsyncConnection
    from kvql.mapping.async_backend import AsyncBackend

T = TypeVar("T")
_POLLING: Final[WeakValueDictionary[tuple[int, int, str], asyncio.Lock]] = WeakValueDictionary()
"""The lock of the worker that polls, by event loop, store and queue. It ends with the last waiter."""


async def wait_for_job(
    backend: AsyncBackend,
    queue: str,
    timeout: timedelta,
    take: Callable[[AsyncConnection, timedelta], Awaitable[T]],
    stop: Cancellation,
    connect_s: float | None = None,
) -> T:
    """Call ``take`` with the time for which it may wait, as ``threads.wait_for_job`` does.

    ``connect_s`` has no effect, because tasks share a connection instead of opening new ones.
    """
    if backend.is_remote or backend.is_in_transaction:
        return await backend.run_waiting(lambda connection: take(connection, timeout), stop)
    loop = asyncio.get_running_loop()
    ends_s = loop.time() + timeout.total_seconds()
    polling = _POLLING.setdefault((id(loop), id(backend), queue), asyncio.Lock())

    async def take_in_turn(connection: AsyncConnection) -> T:
        async with AsyncExitStack() as stack:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(ends_s):
                    await stack.enter_async_context(polling)
            taken = await take(connection, timedelta(seconds=max(0, ends_s - loop.time())))
        return taken

    return await backend.run_waiting(take_in_turn, stop)


class AsyncKeeper:
    """A task that calls ``extend`` in time and outside all transactions, until it returns False."""

    def __init__(
        self, backend: AsyncBackend, lease: Lease, extend: Callable[[AsyncConnection], Awaitable[bool]]
    ) -> None:
        self._backend = backend
        self._lease = lease
        self._extend = extend
        self._is_stopped = False
        self._is_extending = False
        self._task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        while not (self._is_stopped or self._backend.is_closed):
            await asyncio.sleep(self._lease.extend_in_s)
            self._lease.begin_again()
            self._is_extending = True
            try:
                if not await self._backend.run_urgently(self._extend):
                    return
            except errors.Error as e:
                self._lease.note_failure(e)
                LOG.warning("could not extend the lease of a job: %s", e)
            finally:
                self._is_extending = False

    async def stop(self) -> None:
        self._is_stopped = True
        try:
            if self._is_extending:
                # on a server, a cancelled statement could still commit, after the job's next one
                if not self._backend.is_remote:
                    self._task.cancel()  # it may wait for our own write turn
                await asyncio.wait([self._task], timeout=STOP_S)
        finally:
            self._task.cancel()
