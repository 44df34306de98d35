"""Show a text on the terminal, or in a pager such as ``less`` if the text does not fit on the screen."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import signal
import subprocess
from contextlib import suppress
from types import TracebackType
from typing import Any, Final, TextIO

from kvql_shell.render.terminal_text import USUAL_SIZE, is_dumb, screen_size, width

_COLORS: Final = re.compile("\x1b\\[[0-9;]*m")


def default_pager() -> str | None:
    """Return the variable ``PAGER``, or ``less``. Return None if there is no such program, or if it cannot work."""
    command = os.environ.get("PAGER") or "less"
    return command if not is_dumb() and shutil.which(command.split()[0]) else None


class Pager:
    """Writes text to the terminal ``out``. If it does not fit on the screen, the program ``command`` shows it.

    Use it as a context manager: the block ends when the user leaves the program. If ``command`` is None, all text goes
    to the terminal.
    """

    def __init__(self, out: TextIO, command: str | None) -> None:
        self._out = out
        self._words = shlex.split(command or "")
        self._size = screen_size(out) or USUAL_SIZE
        self._waiting: list[str] = []
        self._lines = 1  # the next prompt needs a line, too
        self._process: subprocess.Popen[str] | None = None
        self._handler: Any = None

    def __enter__(self) -> Pager:
        return self

    def write(self, text: str) -> int:
        if self._process is not None:
            assert self._process.stdin is not None
            return self._process.stdin.write(text)
        if not self._words:
            return self._out.write(text)
        self._waiting.append(text)
        self._lines += text.count("\n")
        if self._lines > self._size.lines or any(map(self._is_wide, text.split("\n"))):
            self._open()
        return len(text)

    def _is_wide(self, line: str) -> bool:
        return width(_COLORS.sub("", line)) > self._size.columns

    def _open(self) -> None:
        self._out.flush()
        # options for less: -R shows colours, -S does not wrap long lines, and -P sets the text of the last line
        options = os.environ.get("LESS", "-S -PsSpace for more, arrows to scroll, q to quit$")
        environment = os.environ | {"LESS": f"-R {options}"}
        try:
            # do not use the parameter preexec_fn: with it, gRPC prints a warning about the fork if a call is open
            self._process = subprocess.Popen(
                self._words, stdin=subprocess.PIPE, encoding="utf-8", errors="backslashreplace", env=environment
            )
        except OSError as e:
            self._out.write(f"cannot run the pager {self._words[0]}: {e.strerror}\n")
            self._words = []
        else:
            if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
                # no statement is running, so Ctrl-C is only for the pager
                self._handler = signal.signal(signal.SIGINT, signal.SIG_IGN)
        waiting, self._waiting = self._waiting, []
        self.write("".join(waiting))

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> bool:
        process = self._process
        if process is None:
            self._out.write("".join(self._waiting))
            return False
        assert process.stdin is not None
        while process.returncode is None:
            # after Ctrl-C, go on waiting; and the user may have left the pager before the end of the text
            with suppress(KeyboardInterrupt, BrokenPipeError):
                process.stdin.close()
                process.wait()
        if self._handler is not None:
            signal.signal(signal.SIGINT, self._handler)
        return kind is BrokenPipeError
