"""Prepare the folder for a restored store, so that no server can open the store before it is complete.

If the folder doesn't exist yet, the store is assembled next to it. An existing folder may be the root of a new disk,
which can't be replaced, so the store is assembled inside it instead. If a restore is killed, the next one removes
whatever it left behind.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvql_server.engines import base
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.engines.hashtable.recovery import OURS
from kvql_server.system import private_file
from kvql_server.system.os_calls import FolderLock, native
from kvql_server.tools.continuous_backup.marker_files import RESTORED
from kvql_server.tools.store_copy.destinations import NoBackup

WORK: Final = ".restoring"


class Destination:
    """Write the store to ``folder``, and call :meth:`finish`. Close it in any case."""

    def __init__(self, to: str) -> None:
        self.name = os.path.abspath(to)
        self._is_inside = os.path.isdir(self.name)
        self._work = os.path.join(self.name, WORK) if self._is_inside else self.name + WORK
        self.folder = os.path.join(self._work, "store")
        self._files = OsFiles()
        self._lock: FolderLock | None = None

    def begin(self) -> None:
        self._check_empty(self._half_moved())
        try:
            manifest.refuse_nested(self.name)
        except base.Nested as e:
            raise NoBackup(str(e)) from None
        os.makedirs(self._work, 0o700, exist_ok=True)
        if os.path.islink(self._work):
            raise NoBackup(f"{self._work} is a symbolic link; remove it")
        lock = native.folder_lock(self._work)
        if not lock.try_lock():
            lock.close()
            raise base.Locked(f"another restore is writing to {self.name}")
        self._lock = lock
        self._clear()
        os.mkdir(self.folder, 0o700)

    def _half_moved(self) -> set[str]:
        """Return the files that an interrupted ``finish`` has moved into an existing folder."""
        if not self._is_inside or not os.path.exists(os.path.join(self.folder, manifest.NAME)):
            return set()
        names = set(os.listdir(self.name))
        ours = {name for name in names if OURS.fullmatch(name) or name in (manifest.SPARE, RESTORED)}
        return set() if manifest.NAME in names else ours

    def _check_empty(self, ignored: set[str]) -> None:
        if self._is_inside:
            is_taken = bool(set(os.listdir(self.name)) - ignored - {WORK, "lost+found"})
        else:
            is_taken = os.path.lexists(self.name)
        if is_taken:
            raise NoBackup(f"{self.name} exists and is not an empty folder; choose another path")

    def _clear(self) -> None:
        for name in self._half_moved():
            os.unlink(os.path.join(self.name, name))
        for name in os.listdir(self._work):
            shutil.rmtree(os.path.join(self._work, name))

    def finish(self) -> None:
        self._check_empty(set())
        self._files.sync_folder(self.folder)
        if not self._is_inside:
            native.rename(self.folder, self.name)
            self._files.sync_folder(os.path.dirname(self.name))
            return
        private_file.close_folder(Path(self.name))
        for name in os.listdir(self.folder):
            self._give_away(name)
            if name != manifest.NAME:
                native.rename(os.path.join(self.folder, name), os.path.join(self.name, name))
        self._files.sync_folder(self.name)
        native.rename(os.path.join(self.folder, manifest.NAME), os.path.join(self.name, manifest.NAME))
        self._files.sync_folder(self.name)

    def _give_away(self, name: str) -> None:
        """Otherwise root would lock the owner of the folder out."""
        owner = os.stat(self.name)
        path = os.path.join(self.folder, name)
        if owner.st_uid != os.stat(path).st_uid:  # on Windows, both are 0
            with suppress(OSError):
                os.chown(path, owner.st_uid, owner.st_gid)

    def close(self) -> None:
        if self._lock is not None:
            with suppress(OSError):
                self._clear()
                os.rmdir(self._work)
            self._lock.close()
            self._lock = None
