"""Work in a program in which gevent has replaced threads by greenlets.

The patch can come after KVQL was imported, as with ``gunicorn --preload``. So look up ``threading.get_ident``,
``queue.SimpleQueue`` and ``time.sleep`` in their modules when you need them.

``gevent.Timeout`` and ``kill()`` cancel a statement on a server. Inside a transaction, they only take effect once the
server has responded.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable
from functools import cache
from importlib import import_module
from typing import Any, NoReturn, TypeVar, cast

from kvql.hosts import uwsgi

T = TypeVar("T")


def is_patched(module: str = "threading") -> bool:
    return module in getattr(sys.modules.get("gevent.monkey"), "saved", ())


def is_in_hub() -> bool:
    """Return whether gevent's own loop runs this code, as it does with signal handlers. It cannot wait."""
    return is_patched() and sys.modules["gevent"].getcurrent() is sys.modules["gevent"].get_hub()


def is_patch_ahead() -> bool:
    """Return whether the host patches each worker after it has forked it."""
    will_patch = "gunicorn.workers.ggevent" in sys.modules or uwsgi.has_option("gevent-monkey-patch")
    return will_patch and not is_patched()


def after_patch(function: Callable[[], None]) -> None:
    events = import_module("gevent.events")

    def on_event(event: object) -> None:
        if isinstance(event, events.GeventDidPatchAllEvent):
            function()

    events.subscribers.append(on_event)


def spawn(function: Callable[[], None]) -> Any:
    """Start a greenlet. Unlike ``Thread.start``, this lets no other greenlet run."""
    return sys.modules["gevent"].spawn(function)


def vanish() -> NoReturn:
    """Never continue the current greenlet. A fork copies all greenlets, but ours must be gone, like threads."""
    while True:
        time.sleep(24 * 3600)


def per_thread(kind: type[T]) -> T:
    """Make an object whose attributes belong to the current thread, or greenlet if gevent has patched by now."""
    return cast(T, _combined(cast(type, kind), threading.local)())


@cache
def _combined(kind: type, local: type) -> type:
    return type(kind.__name__, (kind, local), {})


def _original(module: str, name: str) -> Any:
    return sys.modules["gevent.monkey"].get_original(module, name)


class NativeThread:
    """A daemon thread of the operating system, with those methods of ``Thread`` that gRPC's poller uses."""

    def __init__(self, target: Callable[[], None], **options: object) -> None:
        self._target = target
        self._running = _original("_thread", "allocate_lock")()

    def start(self) -> None:
        self._running.acquire()
        _original("_thread", "start_new_thread")(self._run, ())

    def _run(self) -> None:
        try:
            self._target()
        finally:
            self._running.release()

    def join(self, timeout: float | None = None) -> None:
        if self._running.acquire(timeout=-1 if timeout is None else timeout):
            self._running.release()


class ThreadingForGrpc:
    """Replaces the module ``threading`` in gRPC's core.

    The poller of ``grpc.aio`` waits in C, so as a greenlet it would stop the process. It reports through a socket, for
    which greenlets can wait. Other threads stay greenlets, because the program may use gRPC's own support for gevent.
    """

    def __getattr__(self, name: str) -> Any:
        return self._thread if name == "Thread" else getattr(threading, name)

    @staticmethod
    def _thread(*arguments: Any, **options: Any) -> NativeThread | threading.Thread:
        owner = getattr(options.get("target"), "__self__", None)
        if type(owner).__name__ == "PollerCompletionQueue":
            return NativeThread(**options)
        return threading.Thread(*arguments, **options)
