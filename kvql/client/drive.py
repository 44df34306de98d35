"""Run coroutines for callers without an event loop.

``step`` runs the coroutines of a store in this process, which never wait. It costs 0.4 µs a call; an event loop would
cost 7 µs. ``Loop`` runs an event loop in the calling thread during each call. A background thread would need two thread
switches a call.
"""

from __future__ import annotations

import errno
from collections.abc import Coroutine
from typing import Any, Protocol, TypeVar

from kvql import errors
from kvql.client.shield import Shield
from kvql.errors import Error
from kvql.imports import lazy
from kvql.transport import forks

with lazy():
    import asyncio

T = TypeVar("T")


class Drive(Protocol):
    def __call__(self, work: Coroutine[Any, Any, T]) -> T: ...


def step(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never waits for anything, and return its result. No event loop is needed."""
    try:
        work.send(None)
    except StopIteration as e:
        outcome: T = e.value
        return outcome
    work.close()
    raise RuntimeError("the coroutine suspended")


class Loop:
    """An event loop for callers that have none. It runs in the calling thread, and only during a call.

    Exceptions of signal handlers are not raised inside the loop, where they could hit the tasks that keep the
    connection alive. They cancel the current call instead.
    """

    def __init__(self) -> None:
        # do not use uvloop: this loop starts and stops in every call, which takes uvloop 60 µs longer
        self.loop = asyncio.new_event_loop()
        self.loop.set_exception_handler(_log_exception)
        self.shield = Shield(self._stop)
        self._task: asyncio.Task[Any] | None = None
        forks.OPEN.add(self)

    def after_fork(self) -> None:
        """Do nothing in a forked process: the connection, which owns this loop, already refuses to be used there."""

    def __call__(self, work: Coroutine[Any, Any, T]) -> T:
        """Run the coroutine ``work`` and return its result. Ctrl-C cancels it; the event loop can be used again."""
        with self.shield:
            return self._run_nested(work)

    def _run_nested(self, work: Coroutine[Any, Any, T]) -> T:
        outer = asyncio._get_running_loop()
        if outer is None:
            return self._run(work)
        # The caller runs inside another event loop, as in a notebook. Hide that loop during the call, because asyncio
        # allows only one running loop in each thread. Since Python 3.14, it also allows only one running task.
        task = asyncio.current_task(outer)
        if task is not None:
            asyncio._leave_task(outer, task)
        asyncio._set_running_loop(None)
        try:
            return self._run(work)
        finally:
            asyncio._set_running_loop(outer)
            if task is not None:
                asyncio._enter_task(outer, task)

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        if self.loop.is_running():
            work.close()
            raise _busy()
        task = self.loop.create_task(work)
        self._task = task
        if self.shield.pending is not None:
            # a signal arrived before the task was created; cancel the task only after it has started, so that its
            # cleanup runs
            self.loop.call_soon(task.cancel)
        try:
            return self.loop.run_until_complete(task)
        except BaseException:
            if not task.done():
                task.cancel()
                self.loop.run_until_complete(asyncio.wait([task]))
            raise
        finally:
            self._task = None

    def _stop(self) -> None:
        if self._task is not None:
            self.loop.call_soon_threadsafe(self._task.cancel)

    def close(self) -> None:
        if not self.loop.is_closed():
            self(_end_tasks())
            self(self.loop.shutdown_asyncgens())
            self.loop.close()


def _log_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log exceptions of callbacks as asyncio does, except for harmless ones of gRPC.

    All event loops of a process share one object of gRPC that waits for sockets. If one loop ends, callbacks in another
    may find closed sockets, which does no harm.
    """
    error = context.get("exception")
    ended = isinstance(error, OSError) and error.errno in (errno.EBADF, errno.EAGAIN)
    if not ended or "handle" not in context:
        loop.default_exception_handler(context)


def _busy() -> Error:
    return errors.InterfaceError(
        "another call is in progress on this connection",
        sqlstate="HY010",
        hint="use a second connection for other threads, and for a generator that feeds executemany",
    )


async def _end_tasks() -> None:
    """Cancel the tasks that still run in the event loop, such as those of watches that were not closed."""
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    if tasks:
        await asyncio.wait(tasks)
