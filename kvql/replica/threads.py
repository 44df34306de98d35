"""Start the threads of stores again in a forked child, and end them before Python exits."""

from __future__ import annotations

import atexit
import os
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, Final, Protocol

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
        """Let the thread end soon. This must take no lock, because the garbage collector calls it, too."""


_running: Final[dict[Owner, threading.Thread]] = {}
_fork_lock = threading.RLock()
_held = ExitStack()


def start(owner: Owner, work: Callable[[], None], name: str, *, is_forked: bool = False) -> None:
    def run() -> None:
        try:
            time.sleep(_SETTLE_S if is_forked else 0)
            work()
        finally:
            _running.pop(owner, None)

    thread = _running[owner] = threading.Thread(target=run, name=name, daemon=True)
    thread.start()


def join(owner: Owner) -> None:
    thread = _running.get(owner)
    if thread is not None and thread.is_alive() and thread is not threading.current_thread():
        thread.join(_JOIN_S)


@atexit.register
def _before_exit() -> None:
    """End all threads, because gRPC can crash if Python ends beneath it."""
    owners = list(_running)
    for owner in owners:
        owner.stop()
    for owner in owners:
        join(owner)


def _before_fork() -> None:
    _fork_lock.acquire()
    _held.callback(_fork_lock.release)
    for owner in list(_running):
        _held.enter_context(owner.lock)


def _in_parent() -> None:
    _held.pop_all().close()


def _in_child() -> None:
    global _fork_lock, _held
    _fork_lock, _held = threading.RLock(), ExitStack()
    owners = list(_running)
    _running.clear()
    for owner in owners:
        owner.after_fork()


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(before=_before_fork, after_in_parent=_in_parent, after_in_child=_in_child)
