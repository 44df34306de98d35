"""Keep the objects of a backup as synced files in a folder, for ``file://``."""

from __future__ import annotations

import errno
import heapq
import math
import os
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from typing import Final

from kvql_server.engines.base import Nested
from kvql_server.engines.disk.manifest import refuse_nested, write_whole
from kvql_server.engines.disk.os_files import OsFiles, OsReader
from kvql_server.engines.disk.program_lock import wait_for
from kvql_server.system.backup_options import FolderAddress
from kvql_server.system.os_calls import native
from kvql_server.tools.continuous_backup.errors import Away, Denied, NoPlace, Refused
from kvql_server.tools.continuous_backup.storage_interface import PIECES, POINTS, SIGNS, TEMPORARY, Listed

PAGE_NAMES = 50_000
_FOLDERS: Final = (POINTS, PIECES, SIGNS, TEMPORARY)
_LASTING: Final = (errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOTDIR, errno.EEXIST, errno.ENAMETOOLONG)
_NO_LINKS: Final = (errno.EPERM, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL)


class InFolder:
    """Implements ``Objects``."""

    def __init__(self, address: FolderAddress) -> None:
        self._name = address.name
        self._root = address.path
        self._files = OsFiles()
        self._device: int | None = None

    def below(self, folder: str) -> InFolder:
        return InFolder(FolderAddress(self._path(folder)))

    def _path(self, name: str) -> str:
        return os.path.join(self._root, name)

    @contextmanager
    def _translated(self) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError:
            raise NoPlace(
                f"there is no backup at {self._name}; check the URL, and make sure that the disk is mounted"
            ) from None
        except OSError as e:
            kind = Denied if e.errno in _LASTING else Away
            raise kind(f"cannot use {self._name}: {e.strerror or e}") from None

    def prepare(self, device: int | None) -> int:
        with self._translated():
            self._check_mounted(device)
            try:
                refuse_nested(self._path(POINTS))
            except Nested:
                raise Refused(
                    f"cannot back up to {self._name} because it is a store or is inside one; choose another URL"
                ) from None
            self._files.make_folder(self._root)
            names = set(os.listdir(self._root))
            if POINTS not in names and names - {*_FOLDERS, "lost+found"}:
                raise Refused(f"{self._name} is not empty and does not contain a backup; choose another URL")
            if not names.issuperset(_FOLDERS):
                for name in _FOLDERS:
                    self._files.make_folder(self._path(name))
            self._device = os.stat(self._root).st_dev
            return self._device

    def _check_mounted(self, device: int | None) -> None:
        """A new backup in the place of a missing disk would fill the disk below it, and would be lost with that one."""
        has_existed = device is not None or self._device is not None
        if has_existed and not os.path.isdir(self._path(POINTS)):
            raise Away(
                f"the backup at {self._name} is missing; "
                f"mount its disk, or create the folder {self._path(POINTS)} to start a new backup"
            )

    @contextmanager
    def _written(self, data: bytes) -> Iterator[str]:
        """Yield the path of a synced temporary file."""
        path = self._path(f"{TEMPORARY}/file-{os.urandom(8).hex()}")
        with self._translated():
            try:
                write_whole(self._files, path, data)
                yield path
            finally:
                with suppress(OSError):
                    os.unlink(path)

    def put(self, name: str, data: bytes) -> None:
        with self._written(data) as written:
            native.rename(written, self._path(name))
            self._files.sync_folder(os.path.dirname(self._path(name)))

    def create(self, name: str, data: bytes) -> bool:
        with self._written(data) as written:
            is_new = _link(written, self._path(name))
            self._files.sync_folder(os.path.dirname(self._path(name)))
            return is_new

    def get(self, name: str) -> bytes | None:
        with self._translated():
            try:
                with closing(OsReader().open(self._path(name))) as file:
                    return file.read_at(file.size(), 0)
            except FileNotFoundError:
                os.stat(self._root)
                return None

    def exists(self, name: str) -> bool:
        return os.path.exists(self._path(name))

    is_visible = exists

    def page(self, folder: str, after: str) -> tuple[list[Listed], bool]:
        found = []
        with self._translated():
            if folder != POINTS and self.exists(POINTS) and not self.exists(folder):
                return [], False  # some tools do not copy an empty folder
            with os.scandir(self._path(folder)) as entries:
                names = (f"{folder}/{entry.name}" for entry in entries)
                first = heapq.nsmallest(PAGE_NAMES, (name for name in names if name > after))
            for name in first:
                with suppress(FileNotFoundError):
                    status = os.stat(self._path(name))
                    found.append(Listed(name, status.st_size, status.st_mtime))
        return found, len(first) == PAGE_NAMES

    def delete(self, names: Sequence[str]) -> None:
        with self._translated():
            for name in names:
                with suppress(FileNotFoundError):
                    os.unlink(self._path(name))
            # after a power loss, no point may come back whose pieces are gone
            for folder in {os.path.dirname(name) for name in names}:
                self._files.sync_folder(self._path(folder))


def _link(path: str, new_path: str) -> bool:
    """Give a file a new name, unless that exists."""
    try:
        os.link(path, new_path)
        return True
    except FileExistsError:
        return False
    except OSError as e:
        if e.errno not in _NO_LINKS:
            raise
    with closing(native.folder_lock(os.path.dirname(new_path))) as lock:  # as on exFAT
        wait_for(lock.try_lock, math.inf)
        if os.path.exists(new_path):
            return False
        native.rename(path, new_path)
        return True
