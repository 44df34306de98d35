"""Start the threads of stores again in a forked child, and end them before Python exits."""

from __future__ import annotations

import atexit
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, Final, Protocol

from kvql.hosts import greenlets, process

_JOIN_S: Final = 5.0
"""How long ``Store.close`` waits for a thread, which may run a slow function or log out of a frozen server."""
_SETTLE_S: Final = 0.05
"""How long the threads of a forked child wait, because it may at once close its files or run another program."""


class Owner(Protocol):
    """An object whose thread runs until ``stop`` is called."""

    @property
    def lock(self) -> Any:
        """Is held during a fork, so that the child finds the object in a consistent state."""

    def after_fork(self) -> None:
        """Make new locks, and call ``start`` again. This runs in the forked child."""

    def stop(self) -> None:
        """Let the thread end soon. This must not take ``lock``, because the garbage collector calls it, too."""


class _Task:
    """The thread of an owner. Under gevent it is a greenlet."""

    def __init__(self, owner: Owner, work: Callable[[], None], name: str, delay_s: float) -> None:
        self._owner = owner
        self._work = work
        self._name = name
        self._delay_s = delay_s
        self._ident: int | None = None
        self._join: Callable[[float], object] | None = None

    def start(self) -> None:
        if greenlets.is_patched():
            # no request of the parent may go on in a child that is about to run another program
            self._join = greenlets.spawn(self._run).join
        else:
            thread = threading.Thread(target=self._run, name=self._name, daemon=True)
            thread.start()
            self._join = thread.join

    def _run(self) -> None:
        self._ident = threading.get_ident()
        try:
            time.sleep(self._delay_s)
            if self._is_current:
                self._work()
        finally:
            if self._is_current:
                del _running[self._owner]

    @property
    def _is_current(self) -> bool:
        """False for a greenlet that a forked child has inherited."""
        return _running.get(self._owner) is self

    def join(self) -> None:
        if self._join is not None and self._ident != threading.get_ident():
            self._join(_JOIN_S)


_running: Final[dict[Owner, _Task]] = {}
_fork_lock = threading.RLock()
_held = ExitStack()


def start(owner: Owner, work: Callable[[], None], name: str, *, is_forked: bool = False) -> None:
    """Run ``work`` in a thread, as soon as this process may have one."""
    process.notice()
    task = _running[owner] = _Task(owner, work, name, _SETTLE_S if is_forked else 0)
    process.start_thread(task.start)


def join(owner: Owner) -> None:
    process.notice()
    if (task := _running.get(owner)) is not None:
        task.join()


def was_held(lock: Any) -> bool:
    """Return whether a thread held an owner's lock during a fork without hooks. Its work is then half done."""
    # a thread of the child can have the id of that thread, and so seem to own the lock
    return not process.was_announced and (lock._is_owned() or not lock.acquire(blocking=False))


@atexit.register
def _before_exit() -> None:
    """End all threads, because gRPC can crash if Python ends beneath it."""
    owners = list(_running)
    for owner in owners:
        owner.stop()
    for owner in owners:
        join(owner)


def _before_fork() -> None:
    process.notice()
    _fork_lock.acquire()
    _held.callback(_fork_lock.release)
    for owner in list(_running):
        _held.enter_context(owner.lock)


def _release() -> None:
    _held.pop_all().close()


def _in_child() -> None:
    global _fork_lock, _held
    _fork_lock, _held = threading.RLock(), ExitStack()
    owners = list(_running)
    _running.clear()
    for owner in owners:
        owner.after_fork()


process.around_fork(_before_fork, _release)
process.in_child(_in_child)
