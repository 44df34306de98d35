"""Stop ``backup --follow`` after one last attempt: on SIGTERM or Ctrl-C, or when the server that started it has
exited."""

from __future__ import annotations

import os
import queue
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from kvql_server.serving.backup_process import END_S
from kvql_server.tools.continuous_backup.errors import Away


class _TooLate(BaseException):
    """It is no ``Exception``, so that nothing takes it for a failure that is worth another attempt."""


@contextmanager
def ending(url: str, *, with_input: bool) -> Iterator[Callable[[float], bool]]:
    """Yield a function that pauses, and returns whether it is time to end. Call this in the main thread."""
    signals = _Signals(with_input=with_input)
    try:
        yield signals.wait
    except _TooLate:
        raise Away(
            f"the backup stopped before the latest commits were sent to {url}; run kvql-server backup again"
        ) from None
    finally:
        signals.close()


class _Signals:
    def __init__(self, *, with_input: bool) -> None:
        self._signals: queue.SimpleQueue[int] = queue.SimpleQueue()  # unlike a lock, it is safe in a signal handler
        self._has_begun = False
        signal.signal(signal.SIGALRM, self._give_up)
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._begin)
        if with_input:
            threading.Thread(target=_end_with_input, name="kvql-input", daemon=True).start()

    def _begin(self, number: int, frame: object) -> None:
        if self._has_begun and number == signal.SIGINT:
            raise _TooLate
        if not self._has_begun:
            self._has_begun = True
            signal.setitimer(signal.ITIMER_REAL, END_S)
            self._signals.put(number)

    def _give_up(self, number: int, frame: object) -> None:
        raise _TooLate

    def wait(self, seconds: float) -> bool:
        """Pause, and return whether it is time to end."""
        with suppress(queue.Empty):
            self._signals.get(timeout=seconds)
        return self._has_begun

    def close(self) -> None:
        self._has_begun = True
        signal.setitimer(signal.ITIMER_REAL, 0)


def _end_with_input() -> None:
    while os.read(0, 1024):
        pass
    signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
