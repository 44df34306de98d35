"""Run the program of ``kvql exec --restart`` as a child process, and restart it when its environment changes.

The child stays in this process group, so it can use the terminal, and a signal for the whole group reaches it too.

A restart sends SIGTERM, and kills the program if it hasn't ended within ``--stop-timeout``. On Windows, the program
gets no chance to clean up. If the server is down or the new keys are refused, the program keeps running with a warning.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvql.errors import Error
from kvql.language.names import listed
from kvql_shell.exits import Misuse

if TYPE_CHECKING:
    from kvql_shell.display.output import Output

Environment = dict[str, str]
_LOOK_S: Final = 0.2
_FROM_KEYBOARD: Final = ("SIGINT", "SIGQUIT")
_ENDING: Final = ("SIGTERM", *_FROM_KEYBOARD)
_FORWARDED: Final = (*_ENDING, "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGWINCH")


class Supervisor:
    def __init__(self, command: Sequence[str], stop_timeout_s: float, output: Output) -> None:
        self._command = command
        self._stop_timeout_s = stop_timeout_s
        self._output = output
        self._child: subprocess.Popen[bytes] | None = None
        self._unsent: list[int] = []
        """The signals that arrived while the program was being started."""
        self._is_ending = False
        """Whether the user has asked the program to end, so that it must not be started again."""
        self._problem = ""

    def run(self, environment: Environment, read: Callable[[], Environment | None]) -> int:
        """Run the program until it ends by itself or through a signal, and return its exit code.

        ``read`` returns the newest environment, or None if nothing has changed.
        """
        for name in _FORWARDED:
            # under nohup, the program must inherit the ignored SIGHUP
            if hasattr(signal, name) and (name != "SIGHUP" or signal.getsignal(signal.SIGHUP) != signal.SIG_IGN):
                signal.signal(getattr(signal, name), self._forward)
        child = self._start(environment)
        while not _has_ended(child, _LOOK_S):
            newest = self._read(read)
            if newest is None or newest == environment or self._is_ending:
                continue
            names = sorted(name for name in {*environment, *newest} if environment.get(name) != newest.get(name))
            self._output.info(f"NOTICE: restarting {self._command[0]}, because its settings changed: {listed(names)}")
            self._stop(child)
            environment = self._read(read) or newest  # a change during the stop needs no second restart
            if not self._is_ending:
                child = self._start(environment)
        return _exit_code(child.returncode)

    def _read(self, read: Callable[[], Environment | None]) -> Environment | None:
        try:
            environment = read()
        except (Error, Misuse) as e:
            problem = e.sqlstate if isinstance(e, Error) and e.sqlstate.startswith("08") else str(e)
            if problem != self._problem:
                reason = e.message if isinstance(e, Error) else e
                self._output.warning(f"{self._command[0]} keeps running with its current settings: {reason}")
            self._problem = problem
            return None
        if environment is not None and self._problem:
            self._output.info(f"NOTICE: the settings of {self._command[0]} are being updated again")
            self._problem = ""
        return environment

    def _start(self, environment: Environment) -> subprocess.Popen[bytes]:
        self._child = None
        # keep the descriptors that the caller has passed, such as the sockets of systemd
        self._child = child = subprocess.Popen(self._command, env=environment, close_fds=False)
        while self._unsent:
            child.send_signal(self._unsent.pop(0))
        return child

    def _forward(self, number: int, frame: object) -> None:
        name = signal.Signals(number).name
        self._is_ending |= name in _ENDING
        if self._child is None:
            self._unsent.append(number)
        elif name not in _FROM_KEYBOARD or not _is_in_foreground():  # the terminal has already sent it to the program
            self._child.send_signal(number)

    def _stop(self, child: subprocess.Popen[bytes]) -> None:
        """Stop the program, and then any processes that it leaves behind, as a script without ``exec`` does."""
        descendants = _descendants(child.pid)
        deadline_s = time.monotonic() + self._stop_timeout_s
        child.terminate()
        if not _has_ended(child, self._stop_timeout_s):
            self._output.warning(f"killing {self._command[0]}, which didn't stop within {self._stop_timeout_s:g} s")
            child.kill()
            child.wait()
        if not descendants:
            return
        _send(descendants, signal.SIGTERM)
        while time.monotonic() < deadline_s and descendants & _processes().keys():
            time.sleep(_LOOK_S / 4)
        _send(descendants, signal.SIGKILL)


def _has_ended(child: subprocess.Popen[bytes], timeout_s: float) -> bool:
    with suppress(subprocess.TimeoutExpired):
        child.wait(timeout_s)
    return child.returncode is not None


def _exit_code(code: int) -> int:
    """Return the exit code. After a signal such as SIGTERM, end by it too, which systemd counts as a clean stop."""
    if code >= 0:
        return code
    if -code in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(-code, signal.SIG_DFL)
        signal.raise_signal(-code)
    return 128 - code


def _is_in_foreground() -> bool:
    if os.name != "posix":
        return True
    with suppress(OSError), open("/dev/tty", "rb", buffering=0) as terminal:
        return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    return False


Process = tuple[int, bytes]
"""A process ID with its start time, which tells it from a later process with the same ID."""


def _processes() -> dict[Process, int]:
    """Return the parent of each running process. This only works on Linux (``man 5 proc``)."""
    parents = {}
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, IndexError):
            fields = (path / "stat").read_bytes().rpartition(b")")[2].split()
            if fields[0] != b"Z":
                parents[int(path.name), fields[19]] = int(fields[1])
    return parents


def _descendants(pid: int) -> set[Process]:
    parents = _processes()
    found: set[Process] = set()
    generation = {pid}
    while children := {process for process, parent in parents.items() if parent in generation} - found:
        found |= children
        generation = {child for child, _ in children}
    return found


def _send(processes: set[Process], number: int) -> None:
    for pid, _ in processes & _processes().keys():
        with suppress(OSError):
            os.kill(pid, number)
