"""A cancellation token: a flag that also interrupts the waits that depend on it."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

ANSWER_S: Final = 2.0
"""How long a cancelled wait lets its server answer. The answer may contain a job that was taken just before."""


class Cancellation:
    def __init__(self, is_set: bool = False) -> None:
        self.is_set = is_set
        self._waits: set[_Wait] = set()

    def __reduce__(self) -> tuple[Any, ...]:
        return Cancellation, (self.is_set,)

    def set(self) -> None:
        """Set the flag for good, and interrupt the current waits. Safe to call from signal handlers and threads."""
        self.is_set = True
        for wait in self._waits.copy():
            wait.interrupt()

    @contextmanager
    def calling(self, interrupt: Callable[[], object]) -> Iterator[None]:
        """Call ``interrupt`` if the flag is or becomes set during the block. It is never called after the block."""
        wait = _Wait(interrupt)
        try:
            self._waits.add(wait)
            if self.is_set:
                wait.interrupt()
            yield
        finally:
            wait.end()
            self._waits.discard(wait)

    @property
    def waiting_threads(self) -> frozenset[int]:
        return frozenset([wait.thread for wait in self._waits.copy()])


class _Wait:
    def __init__(self, interrupt: Callable[[], object]) -> None:
        self.thread = threading.get_ident()
        self._interrupt: Callable[[], object] | None = interrupt
        self._lock = threading.RLock()  # reentrant, because a signal handler can run while its thread holds it

    def interrupt(self) -> None:
        with self._lock:
            if self._interrupt is not None:
                self._interrupt()

    def end(self) -> None:
        with self._lock:
            self._interrupt = None
