"""File and lock operations that differ between operating systems. ``native`` has the ones for this system.

Start with :class:`Calls`, which describes each operation; ``posix`` and ``windows`` implement it. The descriptors that
they return also work with ``os.close``, ``os.fstat`` and ``open``. All operations report failure by raising OSError.
"""

from __future__ import annotations

import sys
from typing import Final, Protocol

if sys.platform == "win32":
    from kvql_server.system.os_calls import windows as _module
else:
    from kvql_server.system.os_calls import posix as _module


class FolderLock(Protocol):
    """An advisory lock that ends with its process. Two objects exclude each other, also within one process."""

    def try_lock(self) -> bool:
        """Take the lock, or keep it. Return False at once if another object holds it."""

    def unlock(self) -> None:
        """Release the lock, if this object holds it."""

    def close(self) -> None:
        """Give up this process's part in the lock. In a forked child, this leaves the lock to the parent."""


class FileLock(FolderLock, Protocol):
    """The same for an open file. It keeps nobody from reading or writing the file."""

    fd: int

    def try_lock(self, *, shared: bool = False) -> bool:
        """A change between shared and exclusive first releases the lock. On NFS, an exclusive lock needs a descriptor
        that can write."""

    def is_free(self) -> bool:
        """Return whether no other object holds the lock, not even shared. This takes the lock for a moment, and then
        releases it. A descriptor that only reads is enough."""


class Calls(Protocol):
    def open_file(self, path: str, *, writable: bool) -> int:
        """Open an existing file. It can still be read after another process has removed it."""

    def create_file(self, path: str, model: str) -> int:
        """Create a file for the users of the file ``model``, or of the folder if that is missing. Raises
        FileExistsError, also for a symbolic link."""

    def read_at(self, fd: int, length: int, offset: int) -> bytes:
        """Return at most so many bytes, and none at the end of the file."""

    def write_at(self, fd: int, data: bytes, offset: int) -> int:
        """Return the number of bytes that were written."""

    def allocate(self, fd: int, offset: int, length: int) -> None:
        """Reserve disk space. New bytes are zeros."""

    def truncate(self, fd: int, length: int) -> None: ...

    def sync_data(self, fd: int) -> None:
        """Wait until the content and the size of a file are on the disk."""

    def sync(self, fd: int) -> None:
        """The same, also for its owner and mode."""

    def sync_folder(self, folder: str) -> None:
        """Wait until the names in a folder are on the disk."""

    def rename(self, path: str, new_path: str) -> None:
        """Rename a file or a folder, and replace a file or an empty folder. Nobody may keep that one open for long."""

    def remove(self, path: str) -> None:
        """Remove a file, even if it is open. Its name is free at once."""

    def names(self, folder: str, *, may_write: bool) -> list[str]:
        """List a folder. With ``may_write``, also finish what a killed ``remove`` has begun."""

    def file_id(self, file: int | str) -> tuple[int, int]:
        """Return the number of the disk, and that of the file or folder on it."""

    def disk_bytes(self, path: str, fd: int | None = None) -> tuple[int, int]:
        """Return the size of the disk, and what this user may still fill. ``path`` is a folder, or the file ``fd``."""

    def file_lock(self, fd: int, path: str) -> FileLock:
        """Return the lock of an open file, without taking it. Closing it closes the descriptor."""

    def folder_lock(self, folder: str) -> FolderLock:
        """Return the lock of a folder, without taking it. It may exclude only the processes of this machine."""

    def machine_id(self) -> str:
        """Return a text that all processes of this machine share. It is part of the format of the file SHARED."""

    def boot_id(self) -> str:
        """The same, but it does not change while the machine runs."""

    def allow_files(self, count: int) -> int:
        """Raise the limit of open files to ``count``, or as far as the process may. Return the limit."""


native: Final[Calls] = _module
