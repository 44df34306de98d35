"""The prompt for terminals that cannot move the cursor (``TERM=dumb``). It reads line by line."""

from __future__ import annotations

import os
import select
import sys
from collections import deque
from typing import Final

from kvql_shell import exits
from kvql_shell.commands.dispatch import Shell
from kvql_shell.scripts.questions import ANSWERS, QUIET_S

_LINE_BYTES_MAX: Final = 4096
"""The longest line that a terminal passes on to a program, in bytes (``man 3 termios``, canonical mode)."""


def loop(shell: Shell) -> int:
    """Read lines until they form a complete statement, and run it. Repeat this until the user leaves the shell."""
    ahead: deque[str] = deque()
    shell.ask = lambda question: _ask(question, ahead)
    shell.banner()
    pending = ""
    while not shell.left:
        try:
            line = ahead.popleft() if ahead else input(_continuation(shell, pending) if pending else shell.prompt())
        except EOFError:
            print()
            break
        except KeyboardInterrupt:
            print()
            pending = ""
            continue
        pending += line + "\n"
        if shell.is_ready(pending):
            shell.run(pending)
            pending = ""
    shell.farewell()
    return exits.FINE


def _continuation(shell: Shell, pending: str) -> str:
    reason = shell.endings.reason_to_wait(pending)
    return f"... {reason}: " if reason else "... "


def _ask(question: str, ahead: deque[str]) -> bool:
    """Ask a yes-or-no question, and return whether the answer is yes.

    Lines that the user pasted before the question are not an answer. After a yes they are put into ``ahead`` and run
    later; after a no they are dropped.
    """
    try:
        ahead.extend(_waiting())
        if _answer(question).strip().lower() in ANSWERS:
            return True
    except (EOFError, KeyboardInterrupt):
        print()
    _waiting()
    ahead.clear()
    return False


def _answer(question: str) -> str:
    """Print the question and read the user's answer.

    Python's ``input`` alone would miss a Ctrl-C that arrives just before it begins to read.
    """
    print(question, end="", flush=True)
    while os.name == "posix" and not select.select([sys.stdin], [], [], QUIET_S)[0]:
        pass
    return input()


def _waiting() -> list[str]:
    """Wait until the user sends no more lines, and return the lines that have arrived."""
    lines: list[str] = []
    while os.name == "posix" and select.select([sys.stdin], [], [], QUIET_S)[0]:
        line = os.read(sys.stdin.fileno(), _LINE_BYTES_MAX)
        if not line:
            break
        lines.append(line.decode(errors="replace").removesuffix("\n"))
    return lines
