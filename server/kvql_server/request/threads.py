"""Run work in threads that would otherwise block all other requests: parsing a long text, or computing a single costly
row.

Python runs one thread at a time, so threads do not make this work faster. But the event loop can go on meanwhile, and
users do not wait for each other: each user has one thread, in which that user's work is done in order.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections import deque
from collections.abc import Callable
from concurrent import futures  # ``ThreadPoolExecutor`` cannot be imported while Python exits
from typing import TYPE_CHECKING, Final, TypeVar

if TYPE_CHECKING:
    from kvql_server.request.running_request import Work

T = TypeVar("T")

THREADS_MAX: Final = 64
"""The maximum number of threads. Each user has one, so this is also the number of users who can have work in threads at
the same time."""
_NAME: Final = "kvql-work"
_ANSWER_S: Final = 60.0
_LOOK_S: Final = 1.0
"""The interval, in seconds, at which work that waits for a thread checks whether it was cancelled."""


class Threads:
    """The threads of a server: one for each user who has work that cannot be interrupted."""

    def __init__(self) -> None:
        self._pool = futures.ThreadPoolExecutor(THREADS_MAX, thread_name_prefix=_NAME)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._waiting: dict[str, deque[asyncio.Future[None]]] = {}
        """Maps each user whose thread is busy to the work that waits for this thread."""

    @property
    def busy(self) -> int:
        """The number of busy threads. Some may still work for clients that have disconnected."""
        return len(self._waiting)

    async def run(self, work: Work, function: Callable[[], T]) -> T:
        """Call ``function`` in the thread of the user who sent the request, and return its result.

        If the request is cancelled or too late, it no longer waits for the thread. A function that already runs ends
        only when it calls ``Work.check``.
        """
        if work.user in self._waiting:
            await self._wait(work)
        else:
            self._waiting[work.user] = deque()
        loop = self._loop = asyncio.get_running_loop()
        job = self._pool.submit(function)

        def ended(_: object) -> None:
            # ignore the error if the event loop is closed already: then nobody waits for the result
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(self._free, work.user)

        job.add_done_callback(ended)
        try:
            return await asyncio.wrap_future(job)
        finally:
            # after an error, ``job`` and this call refer to each other; delete the reference, so that their memory is
            # freed
            del job

    def in_loop(self, function: Callable[[], T]) -> T:
        """Call a function in the event loop, also if the caller is one of these threads."""
        if self._loop is None or not threading.current_thread().name.startswith(_NAME):
            return function()

        async def called() -> T:
            return function()

        return asyncio.run_coroutine_threadsafe(called(), self._loop).result(_ANSWER_S)

    async def _wait(self, work: Work) -> None:
        mine: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting[work.user].append(mine)
        try:
            while not mine.done():
                left_s = work.left_s
                await asyncio.wait({mine}, timeout=_LOOK_S if left_s is None else min(_LOOK_S, left_s))
                work.check()
        except BaseException:
            if mine.done():
                self._free(work.user)
            mine.cancel()
            raise

    def _free(self, user: str) -> None:
        """Start the work that has waited longest for this user's thread. If no work is waiting, free the thread."""
        waiting = self._waiting[user]
        while waiting:
            following = waiting.popleft()
            if not following.done():  # skip work that was cancelled while it waited
                following.set_result(None)
                return
        del self._waiting[user]

    def close(self) -> None:
        """Start no more work in threads. Does not wait for work that is already running."""
        self._pool.shutdown(wait=False, cancel_futures=True)
