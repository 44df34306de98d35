"""Find out whether another process that uses a folder is still running.

A program that holds something between its statements, such as the write turn or a temporary table, locks an empty file
that is named after its id. The system releases the lock when the program dies. A process id could not show this: it
means nothing in another container, and is used again.
"""

from __future__ import annotations

import os
import re
from contextlib import closing, suppress
from typing import Final

from kvql_server.engines.disk import os_files
from kvql_server.engines.store_lock import new_program_id
from kvql_server.system.os_calls import FileLock, native

_NAME: Final = r"program-[0-9a-f]{16}\.lock"


class Presence:
    """The sign of life of this program, and the test for those of others."""

    def __init__(self, folder: str) -> None:
        self.id = new_program_id()
        self._folder = folder
        self._file: FileLock | None = None
        os_files.locks.add(self)

    def show(self) -> bool:
        """Lock this program's file, before its id is published. Return False if the file cannot be created."""
        if self._file is None:
            with suppress(OSError):
                self._remove_dead()
                while self._file is None:
                    self._lock()
        return self._file is not None

    def _lock(self) -> None:
        path = self._path(self.id)
        self._file = os_files.open_lock(path)
        is_held = False
        try:
            # until the file is locked, another program can take it for that of a dead one, and remove it
            is_held = self._file.try_lock() and os.path.exists(path)
        finally:
            if not is_held:
                self.after_fork()

    def has_ended(self, program: int) -> bool:
        """Return whether a program that has shown itself has closed the folder, or died."""
        return program != self.id and _remove_if_free(self._path(program))

    def _remove_dead(self) -> None:
        for name in os.listdir(self._folder):
            if name.endswith(".lock") and re.fullmatch(_NAME, name):
                _remove_if_free(os.path.join(self._folder, name))

    def _path(self, program: int) -> str:
        return os.path.join(self._folder, f"program-{program:016x}.lock")

    def release(self) -> None:
        if self._file is not None:
            self.after_fork()
            with suppress(OSError):
                native.remove(self._path(self.id))

    def after_fork(self) -> None:
        """Close the file. In a forked child, this leaves the lock to the parent."""
        if self._file is not None:
            self._file.close()
            self._file = None


def _remove_if_free(path: str) -> bool:
    """Return whether no program locks a file, and then remove it. In doubt, its program counts as alive."""
    try:
        with closing(os_files.open_lock(path, read_only=True)) as file:
            # a shared lock, because a third program must not take this one for the owner
            if not file.try_lock(shared=True):
                return False
            with suppress(OSError):
                native.remove(path)
    except OSError as e:
        return isinstance(e, FileNotFoundError)
    return True
