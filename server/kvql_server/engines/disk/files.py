"""The operations that a store needs of its files. ``os_files`` has them for a folder, and ``etcd`` for a cluster.

Tests implement them to simulate failing disks and power losses.
"""

from __future__ import annotations

import errno
import threading
from abc import ABC, abstractmethod
from typing import Final, Protocol

from kvql.support.records import NamedTuple
from kvql_server.engines import base
from kvql_server.engines.store_lock import Lock

SEE: Final = "run kvql-server verify on the store's folder to see what can be recovered"
REBUILD: Final = "run kvql-server verify on the store's folder, and add --repair to recreate MANIFEST"
"""The advice at the end of each error message about a damaged file."""


class File(Protocol):
    """An open file of a store."""

    def write_at(self, data: bytes, offset: int) -> int:
        """Write ``data`` at this offset. Return how many bytes were written, which may be fewer than ``data`` has."""

    def read_at(self, length: int, offset: int) -> bytes:
        """Return ``length`` bytes from this offset on, or fewer at the end of the file."""

    def size(self) -> int: ...

    def allocate(self, offset: int, length: int) -> None:
        """Reserve disk space for ``length`` bytes of the file. They are zeros until they are written."""

    def truncate(self, length: int) -> None: ...

    def sync(self) -> None:
        """Wait until everything that was written to the file is on the disk."""

    def close(self) -> None: ...


class Reader(Protocol):
    """The operations that are needed to read a store without changing it."""

    def names(self, folder: str) -> list[str]: ...

    def open(self, path: str) -> File: ...


class NewFiles(Protocol):
    """The operations of ``Files`` that are needed to write new layers."""

    def create(self, path: str) -> File: ...

    def open(self, path: str) -> File: ...

    def remove(self, path: str) -> None: ...

    def sync_folder(self, folder: str) -> None: ...


class Files(Reader, Protocol):
    """The operations on the files of a store. After a file was created, renamed or removed, call ``sync_folder``: a
    power loss can undo this otherwise."""

    compresses: bool
    """Whether checkpoints are compressed. They then need less space, but more time."""

    def make_folder(self, folder: str) -> None: ...

    def lock(self, folder: str) -> Lock:
        """Lock the folder for this process. Raises :class:`base.Locked` if another process has locked it."""

    def create(self, path: str) -> File:
        """Create an empty file with the permissions of the store. An existing file of the same name is replaced."""

    def rename(self, path: str, new_path: str) -> None: ...

    def remove(self, path: str) -> None: ...

    def sync_folder(self, folder: str) -> None: ...


class Space(NamedTuple):
    """The free bytes of a disk, and how many of them should stay free."""

    free: int
    spare: int

    def figures(self) -> dict[str, int]:
        return {"disk_free_bytes": self.free, "disk_writable_bytes": max(0, self.free - self.spare)}


class MeasuredFiles(ABC):
    """Files on a disk that reports its free space."""

    @abstractmethod
    def space(self, folder: str) -> Space | None:
        """Return the space of the folder's disk, or None if it is unknown."""


class SparingFiles:
    """Files whose logs and layers leave some space on the disk, so that values can still be removed when it is full."""

    def __init__(self) -> None:
        self._spare_users: set[int] = set()

    @property
    def uses_spare(self) -> bool:
        """Whether the calling thread may take this space now. While a server's worker erases, its clients must not."""
        return threading.get_ident() in self._spare_users

    @uses_spare.setter
    def uses_spare(self, is_allowed: bool) -> None:
        if is_allowed:
            self._spare_users.add(threading.get_ident())
        else:
            self._spare_users.discard(threading.get_ident())

    def release_ballast(self, folder: str) -> None:
        """Free the space that the store keeps in a file, if other files have taken its spare space."""


def write_all(file: File, data: bytes, offset: int) -> None:
    """Write all of ``data``. If the disk is nearly full, one write stores only a part, and the next one fails."""
    while data:
        written = file.write_at(data, offset)
        if not written:
            raise OSError(f"short write: 0 of {len(data)} bytes")
        data, offset = data[written:], offset + written


def missing(path: str) -> base.Corrupted:
    return base.Corrupted(f"{path} is listed in MANIFEST but is missing; put the file back, or {SEE}")


def cannot_open(path: str, error: OSError) -> base.EngineError:
    """Turn the OSError that occurred while the store in ``path`` was opened into an error with advice for the operator.

    Its type depends on the reason: the disk is full, the disk is failing, or the folder cannot be used.
    """
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return base.StoreFull(f"no space left to open the store in {path} ({error.strerror}); free some space")
    if error.errno == errno.EBADMSG:
        return base.Corrupted(f"{error.filename} is damaged: {error.strerror}; {SEE}")
    if error.errno in (errno.EIO, None):
        file, reason = error.filename or "a file", error.strerror or error
        return base.DiskFailed(
            f"cannot open the store in {path}: {file} cannot be used ({reason}); the disk may be failing, so copy the "
            "folder to another disk and open the copy"
        )
    file = f" ({error.filename})" if error.errno == errno.EACCES and error.filename not in (None, path) else ""
    reason = f"{error.strerror}{file}"
    if error.errno in (errno.EACCES, errno.EROFS):
        reason += "; check the file permissions, and that the file system is writable"
    return base.Unusable(f"cannot open the store in {path}: {reason}")
