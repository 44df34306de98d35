"""The line that shows the progress of ``kvql run`` and IMPORT."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from typing import Final, TextIO

from kvql_shell.render.terminal_text import screen_size

_INTERVAL_S: Final = 0.1
_CHECK_EVERY: Final = 256
_BAR: Final = 20


class Progress:
    """Counts the statements or rows that were carried out.

    With ``shown``, it displays the number on the terminal, and updates it at most ten times a second. If ``total``, the
    size of the file in bytes, is known, it also shows a bar and the time that is left.
    """

    def __init__(self, out: TextIO = sys.stderr, *, shown: bool = False, bytes_total: int | None = None) -> None:
        self._out = out
        self.shown = shown
        self._total = bytes_total
        self._start = time.monotonic()
        self._next = self._start + _INTERVAL_S
        self._dirty = False
        self._changing_since = self._start
        self.statements = 0
        self.position: Callable[[], int] | None = None
        """A function that returns how many bytes of the file were read so far. None if this is unknown."""

    def step(self, count: int = 1) -> None:
        """Add ``count`` to the number of statements that have run."""
        looked = self.statements // _CHECK_EVERY
        self.statements += count
        if self.shown and self.statements // _CHECK_EVERY != looked and time.monotonic() >= self._next:
            self._draw()

    def read(self) -> None:
        """Update the bar while the file is read, also if no statement has run yet. Call this often."""
        if self.shown and time.monotonic() >= self._next:
            self._draw()

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self._start

    @property
    def is_moving(self) -> bool:
        """Whether the line was updated within the last second."""
        return self._dirty and time.monotonic() < self._next + 1

    def _draw(self) -> None:
        self._next = time.monotonic() + _INTERVAL_S
        elapsed = self.elapsed_s
        parts = [f"{self.statements:,}", f"{self.statements / max(elapsed, 1e-9):,.0f}/s"] if self.statements else []
        if self._total and self.position is not None:
            share = min(0.99, self.position() / self._total)
            full = int(share * _BAR)
            parts.insert(0, f"{'█' * full}{'░' * (_BAR - full)} {share * 100:.0f} %")
            if share > 0:
                minutes, seconds = divmod(int(elapsed / share - elapsed), 60)
                parts.append(f"{minutes}:{seconds:02} left")
        show(self._out, "  ".join(parts))
        self._dirty = True

    def clear(self) -> None:
        """Remove the progress line. Call this before writing anything else to the terminal."""
        if self._dirty:
            show(self._out, "")
            self._dirty = False

    def changed(self, pairs: int, commits: int, percent: int) -> None:
        """Show what a statement with BATCHES has changed so far."""
        now = time.monotonic()
        if commits == 1:
            self._changing_since = now
        if self.shown and now >= self._next:
            self._next = now + _INTERVAL_S
            show(self._out, changes(pairs, percent, now - self._changing_since))
            self._dirty = True


def show(out: TextIO, text: str) -> None:
    """Replace the line on the terminal. If the text is too long, cut it: the next call could only replace its end."""
    size = screen_size(out)
    out.write("\r\x1b[K" + (text if size is None else text[: size.columns - 1]))
    out.flush()


def changes(pairs: int, percent: int, seconds: float) -> str:
    """Return what a statement with BATCHES has changed in so many seconds: ``5,000 changed, 2,500/s, 40 %``.

    The text has no noun, because only the result shows whether these are rows or pairs.
    """
    rate = f", {pairs / seconds:,.0f}/s" if seconds >= _INTERVAL_S else ""
    return f"{pairs:,} changed{rate}" + (f", {percent} %" if percent else "")
