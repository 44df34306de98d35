"""Let code that blocks use a connection of asyncio."""

from __future__ import annotations

import asyncio
import queue
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, TypeVar

T = TypeVar("T")
_Work = Callable[[], Awaitable[Any]]


class Worker:
    """Runs a function in a thread. The task that waits for it also awaits the coroutines that the function needs.

    So cancelling the task stops the running statement, and warnings name the line of the task.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._requests: asyncio.Queue[_Work | BaseException | None] = asyncio.Queue()
        """Work for the task. The last item is the function's exception, or None."""
        self._answers: queue.SimpleQueue[tuple[Any, BaseException | None]] = queue.SimpleQueue()
        self._is_abandoned = False

    async def run(self, function: Callable[[], None]) -> None:
        """Call ``function`` in a new thread. One of the loop's pool could be needed by the work that it waits for."""
        threading.Thread(target=self._main, args=(function,), name="kvql-script", daemon=True).start()
        try:
            while callable(request := await self._requests.get()):
                try:
                    self._answers.put((await request(), None))
                except Exception as e:  # noqa: BLE001 - the waiting thread gets it, and raises it again
                    self._answers.put((None, e))
        finally:
            self._is_abandoned = True
            self._answers.put((None, asyncio.CancelledError()))
        if request is not None:
            raise request

    def __call__(self, work: Callable[[], Awaitable[T]]) -> T:
        """Let the task await ``work()``, and return its result. Call this in the thread."""
        if self._is_abandoned:
            raise asyncio.CancelledError
        self._loop.call_soon_threadsafe(self._requests.put_nowait, work)
        value: T
        value, error = self._answers.get()
        if error is not None:
            raise error
        return value

    def _main(self, function: Callable[[], None]) -> None:
        error = None
        try:
            function()
        except BaseException as e:  # noqa: BLE001 - the waiting task gets it, and raises it again
            error = e
        with suppress(RuntimeError):  # the task was cancelled, and its loop is closed
            self._loop.call_soon_threadsafe(self._requests.put_nowait, error)
