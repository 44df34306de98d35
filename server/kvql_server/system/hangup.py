"""Handle SIGHUP: reopen the log, and reload the settings and the certificates.

A thread does the work, so it neither blocks the event loop nor needs one while the server starts.
"""

from __future__ import annotations

import logging
import os
import queue
import signal
import stat
import sys
import threading
from collections.abc import Callable
from typing import Final

_LOG: Final = logging.getLogger("kvql.server")
_OUTPUT, _ERRORS = 1, 2
_reloads: Final[list[Callable[[], None]]] = []


def listen() -> None:
    """Handle the signal from now on. Call this in the main thread, before anybody can rename the log."""
    signals: queue.SimpleQueue[int] = queue.SimpleQueue()  # unlike a lock, it is safe inside a signal handler
    signal.signal(signal.SIGHUP, lambda number, _: signals.put(number))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGHUP})  # ``kvql_server.start`` has blocked it
    threading.Thread(target=_handle, args=(signals, _log_file()), name="kvql-hangup", daemon=True).start()


def also(reload: Callable[[], None]) -> None:
    """Call ``reload`` after each signal, in another thread. It must log its errors and not raise them."""
    _reloads.append(reload)


def _handle(signals: queue.SimpleQueue[int], path: str | None) -> None:
    while signals.get():
        try:
            if path is not None:
                _reopen(path)
            _LOG.info("received SIGHUP%s", "" if path is None else f"; reopened the log {path}")
        except OSError as e:
            _LOG.error("cannot reopen the log %s, so logging continues in the old file: %s", path, e.strerror)
        for reload in _reloads:
            reload()


def _log_file() -> str | None:
    """Return the path of the file to which standard error is redirected, or None if it is not a file with a name."""
    try:
        status = os.fstat(_ERRORS)
        if not stat.S_ISREG(status.st_mode) or not status.st_nlink:
            return None
        if sys.platform == "darwin":
            import fcntl

            return os.fsdecode(fcntl.fcntl(_ERRORS, fcntl.F_GETPATH, bytes(1024)).partition(b"\0")[0])
        return os.readlink(f"/proc/self/fd/{_ERRORS}")
    except OSError:
        return None


def _reopen(path: str) -> None:
    """Redirect standard error to this path, and standard output too if it goes to the same file."""
    old = os.fstat(_ERRORS)
    new = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW, stat.S_IMODE(old.st_mode))
    try:
        if os.path.samestat(os.fstat(_OUTPUT), old):
            os.dup2(new, _OUTPUT)
        os.dup2(new, _ERRORS)
    finally:
        os.close(new)
