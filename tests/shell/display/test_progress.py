"""The line that shows what a statement with BATCHES has changed so far."""

from __future__ import annotations

import io
import os
import pty
import termios

from kvql_shell.display.progress import Progress, changes, show

from tests.servers import wait_until


def test_the_text() -> None:
    assert changes(5000, 40, 2.0) == "5,000 changed, 2,500/s, 40 %"
    assert changes(1000, 0, 0.0) == "1,000 changed"


def test_it_is_shown_on_terminals_only_and_removed() -> None:
    out, pipe = io.StringIO(), io.StringIO()
    shown, hidden = Progress(out, shown=True), Progress(pipe)

    def is_shown() -> bool:
        shown.changed(1000, 1, 40)
        hidden.changed(1000, 1, 40)
        return bool(out.getvalue())

    wait_until(is_shown)
    shown.clear()
    assert out.getvalue() == "\r\x1b[K1,000 changed, 40 %\r\x1b[K"
    assert not pipe.getvalue()


def test_a_long_text_is_cut() -> None:
    """Otherwise each update would leave a line on a narrow terminal."""
    terminal, program = pty.openpty()
    termios.tcsetwinsize(terminal, (20, 40))
    with open(program, "w", encoding="utf-8") as out:
        show(out, "x" * 100)
        assert os.read(terminal, 1000) == b"\r\x1b[K" + b"x" * 39
    os.close(terminal)
