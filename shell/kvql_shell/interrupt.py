"""Makes Ctrl-C cancel the running statement instead of ending the program."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType, TracebackType
from typing import Any, Final

from kvql import errors
from kvql.scripts.in_flight import Interrupts

_RAISE_AT: Final = 3
_STANDARD_ERROR: Final = 2


class Interrupt(Interrupts):
    """A ``with`` block in which Ctrl-C (SIGINT) calls the function ``cancel``.

    The third Ctrl-C raises ``KeyboardInterrupt``, because the server may not answer.
    """

    def __init__(self, cancel: Callable[[], object]) -> None:
        self._cancel = cancel
        self._previous: Any = None
        self._mine = False
        self.count = 0

    def __enter__(self) -> Interrupt:
        if threading.current_thread() is threading.main_thread():
            self._previous = signal.signal(signal.SIGINT, self._handle)
            self._mine = True
        return self

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> None:
        if self._mine:
            signal.signal(signal.SIGINT, self._previous)

    @contextmanager
    def lifted(self) -> Iterator[None]:
        """Let Ctrl-C raise ``KeyboardInterrupt`` as usual while the user is asked a question."""
        if self._mine:
            signal.signal(signal.SIGINT, self._previous)
        try:
            yield
        finally:
            if self._mine:
                signal.signal(signal.SIGINT, self._handle)

    def _handle(self, signum: int, frame: FrameType | None) -> None:
        self.count += 1
        _end_line()
        if self.count >= _RAISE_AT:
            raise KeyboardInterrupt
        self._cancel()

    def check(self) -> None:
        """Raise 57014 if the user has pressed Ctrl-C."""
        if self.count:
            raise errors.cancelled()

    def watch(self, rows: Iterable[Any]) -> Iterator[Any]:
        """Yield the rows of a result until the user presses Ctrl-C. Then raise 57014, even if there are more rows."""
        for row in rows:
            self.check()
            yield row


def _end_line() -> None:
    """Begin a new line on the terminal, because it has written ``^C`` on the current one.

    Write directly to the file descriptor: a signal handler must not use a stream that the program may be writing to.
    """
    if os.name != "posix":
        return
    import termios

    with suppress(termios.error):  # standard error is not a terminal
        if termios.tcgetattr(_STANDARD_ERROR)[3] & termios.ECHO:
            os.write(_STANDARD_ERROR, b"\n")
