"""Shows at the prompt that a statement is still running."""

from __future__ import annotations

import threading
import time
from types import TracebackType
from typing import Final, TextIO

from kvql_shell.display.progress import changes, show

_AFTER_S: Final = 1.0
_INTERVAL_S: Final = 0.25


class Waiting:
    """A ``with`` block around a statement. After a second, a line on the terminal shows how long it has been running.

    A thread writes the line, because the statement keeps the main thread busy. It sleeps while no statement runs.
    """

    def __init__(self, out: TextIO) -> None:
        self._out = out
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
                if self._running.is_set() and elapsed >= _AFTER_S:
                    pairs, percent = self._changed
                    done = f": {changes(pairs, percent, elapsed)}" if pairs else ""
                    show(self._out, f"running for {elapsed:.0f} s{done}; Ctrl-C cancels")
                    self._dirty = True
