"""An event loop for callers that have none. It runs in the calling thread, and only during a call.

A background thread would need two thread switches a call. uvloop takes 60 µs longer to start and to stop.
"""

from __future__ import annotations

import asyncio
import errno
import selectors
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeVar

from kvql import errors
from kvql.client.green_loops import GreenSelector, own_state
from kvql.client.shared_socket import HAS_EPOLL, SharedSocketSelector
from kvql.hosts import greenlets
from kvql.hosts.signals import Shield
from kvql.transport import FRESH_S, forks

T = TypeVar("T")
_LAST_ROUNDS_MAX: Final = 10
"""How many generations of callbacks may still run after a call has ended. Sending a message takes several."""


class Loop(asyncio.SelectorEventLoop):
    """Runs a coroutine when it is called.

    Exceptions of signal handlers are not raised inside the loop, where they could hit the tasks that keep the
    connection alive. They cancel the current call instead.
    """

    _closed: bool
    _ready: deque[asyncio.Handle]
    _selector: selectors.BaseSelector
    _thread_id: int | None
    _write_to_self: Callable[[], None]
    get_debug: Any = bool  # false, without a call in Python: each future and callback asks

    def __init__(self) -> None:
        self._is_green = greenlets.is_patched("select")
        self._sharing = SharedSocketSelector() if HAS_EPOLL and not self._is_green else None
        super().__init__(GreenSelector(self._interrupt) if self._is_green else self._sharing)
        self.shield: Final = Shield(self._cancel, self._stop_leading)
        self._task: asyncio.Task[Any] | None = None
        self._poll_s = 0.0
        """The time at which the sockets and timers must be looked at again, even if callbacks are ready."""
        self._is_inherited = False
        forks.add(self)

    def after_fork(self) -> None:
        """Stop a call that a greenlet of the parent has begun. It would take the parent's answers."""
        self._is_inherited = self._is_green and self.is_running()
        if self._sharing is not None:
            self._sharing.stop_sharing()  # the epoll sets still belong to the parent

    def add_reader(self, fd: Any, callback: Any, *arguments: Any) -> None:  # type: ignore[override]  # any callback
        """Watch a socket. gRPC calls this with the socket that all event loops of the process share."""
        super().add_reader(fd, callback, *arguments)
        if self._sharing is not None and isinstance(fd, socket.socket):
            self._sharing.share(fd)

    def _remove_reader(self, fd: Any) -> bool:
        """Stop watching a socket, which gRPC may have removed and closed in another thread since its last event."""
        try:
            return bool(super()._remove_reader(fd))  # type: ignore[misc]  # private, and the same in Python 3.11 to 3.14
        except (KeyError, ValueError):
            return False

    def lead(self) -> None:
        """Receive gRPC's events in this thread for the rest of the call, which must not run the application's code."""
        if self._sharing is not None:
            self._sharing.hold()

    def _stop_leading(self) -> None:
        """Leave gRPC's events to the other threads, because a signal handler may wait for one of them."""
        if self._sharing is not None and self.is_running():
            self._sharing.release()
            self.call_soon_threadsafe(lambda: None)  # ends the interrupted wait, so that the next one leads again

    def _process_events(self, events: Any) -> None:
        if self._is_inherited:
            greenlets.vanish()
        super()._process_events(events)  # type: ignore[misc]  # private, and the same in Python 3.11 to 3.14

    def __call__(self, work: Coroutine[Any, Any, T]) -> T:
        """Run the coroutine ``work`` and return its result. Ctrl-C cancels it; the event loop can be used again."""
        with self.shield:
            if self._is_green:
                with own_state():
                    return self._run(work)
            outer = asyncio._get_running_loop()
            if outer is None:
                return self._run(work)
            # The caller runs inside another event loop, as in a notebook. Hide that loop during the call, because
            # asyncio allows only one running loop in each thread. Since Python 3.14, it also allows only one task.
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
        if self.is_running():
            work.close()
            hint = "use a separate connection in each thread, and in any generator passed to executemany"
            raise errors.InterfaceError(
                "another call is in progress on this connection", sqlstate=errors.CALL_IN_PROGRESS, hint=hint
            )
        self._task = task = asyncio.Task(work, loop=self)
        if self.shield.pending is not None:
            # a signal arrived before the task was created; cancel it only after it has started, so that it cleans up
            self.call_soon(task.cancel)
        try:
            self.run_forever()
        except BaseException:
            if task.cancel():
                self.run_forever()
            if not task.cancelled():
                task.exception()  # otherwise asyncio would log that nobody has seen it
            raise
        finally:
            self._task = None
            if self._sharing is not None:
                self._sharing.release()
        return task.result()

    def without_task(self, function: Callable[..., T], *arguments: Any) -> T | None:
        """Call a function that drives this loop itself, with the ``step`` method as its last argument.

        The function must not run the application's code. Return None without calling it under gevent, or if this loop
        or another loop of the thread is running.
        """
        if self._is_green or self._thread_id is not None or asyncio._get_running_loop() is not None:
            return None
        sharing = self._sharing
        self._thread_id = threading.get_ident()
        asyncio._set_running_loop(self)
        try:
            if sharing is not None:
                sharing.hold()
            # Run what was scheduled between calls first, so that an earlier ``cancel`` can't affect this call.
            while self._ready and self._step(0):
                pass
            return function(*arguments, self._step)
        finally:
            if sharing is not None:
                sharing.release()
            asyncio._set_running_loop(None)
            self._thread_id = None

    def _step(self, timeout_s: float) -> bool:
        """Run one callback, or wait for an event. Return False after the timeout, or if the caller was interrupted."""
        if not self._ready:
            try:
                events = self._selector.select(timeout_s)
            except BaseException as e:  # noqa: BLE001 - the shield raises it again, once the call has been cancelled
                self.shield.pending = e  # another thread can inject one, for example to enforce a time limit
                return False
            self._process_events(events)
            if not self._ready:
                return False
        handle = self._ready.popleft()
        if not handle._cancelled:
            handle._run()
        return self.shield.pending is None

    def call_soon(self, callback: Any, *arguments: Any, context: Any = None) -> asyncio.Handle:  # type: ignore[override]  # any callback
        """Add a callback, without asyncio's checks. Only KVQL and gRPC use this loop."""
        self._ready.append(handle := asyncio.Handle(callback, arguments, self, context))
        return handle

    def call_soon_threadsafe(self, callback: Any, *arguments: Any, context: Any = None) -> asyncio.Handle:  # type: ignore[override]  # any callback
        """Add a callback from any thread, or drop it if the loop is closed.

        After an interrupted connect or close, gRPC still passes events to this loop, from a callback of another loop.
        That loop would log the ``RuntimeError`` that asyncio raises.
        """
        handle = asyncio.Handle(callback, arguments, self, context)
        if not self._closed:
            self._ready.append(handle)
            self._write_to_self()
        return handle

    def _run_once(self) -> None:
        """Run the callbacks that are ready, and those that they add, until the task is done.

        asyncio asks the system about its sockets before each generation of callbacks, ten times for a short statement.
        This loop asks only if it has nothing to do, or has not asked for ``FRESH_S``.
        """
        ready, task = self._ready, self._task
        assert task is not None
        while not task.done():
            if not ready or time.monotonic() > self._poll_s:
                super()._run_once()  # type: ignore[misc]  # private, and the same in Python 3.11 to 3.14
                self._poll_s = time.monotonic() + FRESH_S
            elif not (handle := ready.popleft())._cancelled:
                handle._run()
        # The message that cancels an abandoned statement must not wait for the next call.
        rounds = 0
        while ready and rounds < _LAST_ROUNDS_MAX:
            super()._run_once()  # type: ignore[misc]  # see above
            rounds += 1
        self.stop()

    def _interrupt(self, thrown: BaseException) -> None:
        """Delay gevent's ``Timeout`` or ``kill`` like a signal, so that the client still notes a BEGIN or a COMMIT."""
        self.shield.pending = thrown
        self._cancel()

    def _cancel(self) -> None:
        if self._task is not None:
            self.call_soon_threadsafe(self._task.cancel)
        elif self.is_running():
            self.call_soon_threadsafe(lambda: None)  # ends the wait in ``_step``

    def end(self) -> None:
        """Cancel the tasks that still run, such as those of watches that were not closed, and close the loop."""
        if not self.is_closed():
            self(_end_tasks())
            self(self.shutdown_asyncgens())
            self.close()

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Log exceptions of callbacks as asyncio does, except for harmless ones of gRPC.

        All event loops of a process share one object of gRPC that waits for sockets. If one loop ends, callbacks in
        another may find closed sockets, which does no harm.
        """
        error = context.get("exception")
        if not (isinstance(error, OSError) and error.errno in (errno.EBADF, errno.EAGAIN) and "handle" in context):
            super().default_exception_handler(context)


async def _end_tasks() -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    if tasks:
        await asyncio.wait(tasks)
