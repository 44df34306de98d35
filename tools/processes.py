"""Run programs in the background for ``make cluster``, ``make shards`` and ``make edge``, and stop them again.

Each program has the files ``NAME.pid``, ``NAME.log`` and ``NAME.command`` in one folder.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import shlex
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

_WAIT_S: Final = 60.0
_PORTS: Final = range(20_000, 32_768)


def free_ports(count: int) -> list[int]:
    """Return ports that no program uses at the moment. Linux does not choose them for outgoing connections, which could
    otherwise take a port before its server has started."""
    found: set[int] = set()
    while len(found) < count:
        port = secrets.choice(_PORTS)
        with contextlib.suppress(OSError), socket.socket() as one:
            one.bind(("127.0.0.1", port))
            found.add(port)
    return [*found]


def run(folder: Path, name: str, command: Sequence[str], environment: dict[str, str] | None = None) -> Path:
    """Start a process that goes on when this program ends. Returns the path of its log."""
    log = folder / f"{name}.log"
    with log.open("wb") as out:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
            start_new_session=True,
            env=None if environment is None else os.environ | environment,
        )
    (folder / f"{name}.pid").write_text(f"{process.pid}\n")
    (folder / f"{name}.command").write_text(f"{shlex.join(command)}\n")
    return log


def script(path: Path, command: str) -> None:
    """Write a script that runs a command."""
    path.write_text(f"#!/bin/sh\nexec {command}\n")
    path.chmod(0o700)


def revive(folder: Path) -> list[str]:
    """Start the processes again that have ended, and return their names."""
    ended = [path.stem for path in sorted(folder.glob("*.pid")) if not _lives(int(path.read_text()))]
    for name in ended:
        run(folder, name, shlex.split((folder / f"{name}.command").read_text()))
    return ended


def stop(folder: Path, kills: tuple[str, ...] = ()) -> None:
    """Stop all processes, in the reverse order of their names. Kill those whose names begin with one of ``kills``."""
    for path in sorted(folder.glob("*.pid"), reverse=True):
        with contextlib.suppress(ProcessLookupError, ValueError):
            process = int(path.read_text())
            os.kill(process, signal.SIGKILL if path.name.startswith(kills) else signal.SIGTERM)
            wait(lambda process=process: not _lives(process), f"{path.stem} does not stop")  # type: ignore[misc]  # mypy cannot infer lambdas with defaults
        path.unlink()


def wait(condition: Callable[[], bool], message: str) -> None:
    """Wait until the condition holds. Raises TimeoutError with this message after a minute."""
    ends_s = time.monotonic() + _WAIT_S
    while not condition():
        if time.monotonic() > ends_s:
            raise TimeoutError(message)
        time.sleep(0.05)


def _lives(process: int) -> bool:
    with contextlib.suppress(ChildProcessError):
        os.waitpid(process, os.WNOHANG)
    try:
        os.kill(process, 0)
    except ProcessLookupError:
        return False
    with contextlib.suppress(OSError):  # in a container, an orphan that has ended can stay a zombie for long
        return Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return True
