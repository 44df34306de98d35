"""Shows at a terminal that a statement is still running."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import Final, TextIO

from kvql_shell.display.progress import Progress, changes, show

_AFTER_S: Final = 1.0
_INTERVAL_S: Final = 0.25


class Waiting:
    """A ``with`` block around a statement. After a second, a line on the terminal shows how long it has been running.

    A thread writes the line, because the statement keeps the main thread busy. It sleeps while no statement runs.
    ``measure`` returns the pairs that the statement has read and will read, and the bytes of its temporary files.
    The line of ``other`` has priority.
    """

    def __init__(
        self,
        out: TextIO,
        measure: Callable[[], tuple[int, int, int]] = lambda: (0, 0, 0),
        other: Progress | None = None,
    ) -> None:
        self._out, self._measure, self._other = out, measure, other
        self._lock = threading.Lock()
        self._running = threading.Event()
        self._since = 0.0
        self._dirty = False
        self._was_long = False
        self._changed = (0, 0)
        self._thread: threading.Thread | None = None

    def __enter__(self) -> None:
        if self._thread is None:
            self._thread = threading.Thread(target=self._show, name="kvql-waiting", daemon=True)
            with suppress(RuntimeError):  # there is no memory for a thread
                self._thread.start()
        self._since, self._changed = time.monotonic(), (0, 0)
        self._running.set()

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> None:
        with self._lock:
            self._running.clear()
            if self._dirty:
                show(self._out, "")
                self._dirty = False
                self._was_long = True

    def took_long(self) -> bool:
        """Return whether a statement since the last call was so long that the line was shown."""
        was_long, self._was_long = self._was_long, False
        return was_long

    def changed(self, pairs: int, commits: int, percent: int) -> None:
        """Show what a statement with BATCHES has changed so far."""
        self._changed = pairs, percent

    def _show(self) -> None:
        while self._running.wait():
            time.sleep(_INTERVAL_S)
            with self._lock:
                elapsed = time.monotonic() - self._since
                if self._running.is_set() and elapsed >= _AFTER_S and self._has_line():
                    done = changes(*self._changed, elapsed) if self._changed[0] else _work(*self._measure())
                    show(self._out, f"running for {elapsed:.0f} s{done and ': '}{done}; Ctrl-C to cancel")
                    self._dirty = True

    def _has_line(self) -> bool:
        with suppress(OSError, AttributeError):  # it is not the terminal of this process, or this is Windows
            if os.tcgetpgrp(self._out.fileno()) != os.getpgrp():
                return False  # a job in the background
        return self._other is None or not self._other.is_moving


def _work(read: int, expected: int, spilled: int) -> str:
    parts = []
    if read:
        share = f" ({100 * read // expected} %)" if read < expected else ""
        parts.append(f"{read:,} read{share}")
    if spilled >= 2**20:
        parts.append(f"{spilled / 2**20:,.0f} MB spilled")
    return ", ".join(parts)
