"""Repeat a query until the user presses q or Ctrl-C: the command ``\\watch``."""

from __future__ import annotations

import os
import select
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final, TextIO

from kvql import ast
from kvql.language import functions
from kvql.node import found
from kvql.parser import parse_script
from kvql.protocol.commands import COMMANDS
from kvql_shell.scripts.questions import writes_in_with

if TYPE_CHECKING:
    from kvql_shell.commands.dispatch import Shell

_DEFAULT_S: Final = 2.0
_RANGE_S: Final = (0.1, 86_400.0)
_QUERIES: Final = frozenset(name for command in COMMANDS.values() if command.query for name in command.statements)


def repeat(shell: Shell, entry: str, interval: str) -> None:
    """Run ``entry`` every ``interval`` seconds, until it fails or the user presses q or Ctrl-C."""
    seconds = _seconds(interval)
    if seconds is None:
        shell.output.info("the interval must be a number of seconds, as in \\watch 2")
    elif not entry:
        shell.output.info("\\watch requires a query to repeat, as in SELECT … \\watch 2")
    elif not all(_only_reads(parsed.statement) for parsed in parse_script(entry)):
        shell.output.info("\\watch cannot repeat a statement that might modify data")
    else:
        with suppress(KeyboardInterrupt):
            ended = False
            while not ended:
                start = time.monotonic()
                shell.say(f"{time.strftime('%H:%M:%S')}, every {seconds:g} s; press q or Ctrl-C to stop")
                ended = shell.execute(entry, is_logged=False).ended or _quits(start + seconds)


@contextmanager
def _single_keys() -> Iterator[TextIO | None]:
    """Yield the standard input, from which the program can now read each key without Enter. The terminal does not show
    the keys. Ctrl-C still interrupts the program. Yield None if this is not possible."""
    if os.name != "posix" or not sys.stdin.isatty():
        yield None
        return
    import termios

    before = termios.tcgetattr(sys.stdin)
    single = termios.tcgetattr(sys.stdin)
    single[3] &= ~(termios.ICANON | termios.ECHO)
    try:
        termios.tcsetattr(sys.stdin, termios.TCSANOW, single)
        yield sys.stdin
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSANOW, before)


def _quits(until: float) -> bool:
    """Wait until the time ``until``, and return whether the user has pressed q, also before this call.

    Drop the keys before the q. Those after it are not read, so the prompt gets them.
    """
    with _single_keys() as keys:
        while True:
            left = max(0.0, until - time.monotonic())
            if keys is None:
                time.sleep(left)
                return False
            if not select.select([keys], [], [], left)[0]:
                return False
            if os.read(keys.fileno(), 1) in (b"q", b"Q", b""):  # an empty text means that the terminal was closed
                return True


def _seconds(interval: str) -> float | None:
    """Read the number of seconds between two runs. Return None if it is invalid."""
    try:
        seconds = float(interval.removesuffix("s") or _DEFAULT_S)
    except ValueError:
        return None
    shortest, longest = _RANGE_S
    return seconds if shortest <= seconds <= longest else None


def _only_reads(statement: ast.Statement | None) -> bool:
    """Return whether a statement changes no data. One with a syntax error changes nothing either."""
    if isinstance(statement, ast.Explain):
        return not statement.analyze or _only_reads(statement.statement)
    if isinstance(statement, ast.Select):
        calls = {node.name.lower() for node in found(statement, ast.Call)}
        return not writes_in_with(statement) and not any(map(functions.writes, calls))
    return statement is None or isinstance(statement, ast.DryRun) or type(statement).__name__ in _QUERIES
