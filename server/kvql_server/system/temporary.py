"""Keep data that does not fit into memory in a temporary file.

The file has no name, so nobody else can open it, and the system removes it even if the process is killed.
"""

from __future__ import annotations

import errno
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import IO, Final

from kvql import errors

FILES_MAX: Final = 128
"""The maximum number of open temporary files of one user, who must not use up the descriptors of the process."""
SPARE_BYTES: Final = 128 << 20
"""The space that is left free, or a quarter of a smaller disk, so that the store can still commit if it is there."""


class Quota:
    """Counts the temporary files of one user. ``is_shared`` says that an event loop serves other users meanwhile."""

    __slots__ = ("bytes", "bytes_max", "files", "is_shared")

    def __init__(self, bytes_max: int, *, is_shared: bool = False) -> None:
        self.bytes_max, self.is_shared, self.bytes, self.files = bytes_max, is_shared, 0, 0


def folder() -> str:
    """Return the folder for temporary files. ``/tmp`` comes last, because it is often in memory."""
    import tempfile

    return os.environ.get("TMPDIR") or ("/var/tmp" if os.access("/var/tmp", os.W_OK) else tempfile.gettempdir())


def has_room(size: int) -> bool:
    """Return whether a temporary file of this size could be written now."""
    import shutil

    with suppress(OSError):
        return os.access(folder(), os.W_OK) and shutil.disk_usage(folder()).free >= size + SPARE_BYTES
    return False


class TemporaryFile:
    """A file that is created by the first write. ``write`` and ``read`` block, so a server calls them in a thread.
    Call the other methods in the thread of the statement."""

    def __init__(self, quota: Quota) -> None:
        self._quota, self.size = quota, 0
        self._file: IO[bytes] | None = None
        self._lock = threading.Lock()
        self._is_closed = quota.files >= FILES_MAX
        if self._is_closed:
            message = f"too many temporary files (the limit is {FILES_MAX} per user)"
            raise errors.error(
                errors.LIMIT, message, hint="wait for your other large statements to finish, and then retry"
            )
        quota.files += 1

    def has_room_for(self, size: int) -> bool:
        """Return whether the quota and the disk would now allow so many more bytes."""
        return self._quota.bytes + size <= self._quota.bytes_max and has_room(size)

    def reserve(self, size: int) -> int:
        """Charge the user for so many more bytes, and return their offset. Raises 53400 above the quota."""
        quota = self._quota
        if self._is_closed:
            raise errors.cancelled()
        if quota.bytes + size > quota.bytes_max:
            raise errors.error(
                errors.LIMIT,
                f"the statement needs too much space for temporary files (the limit is {quota.bytes_max:,} bytes per "
                "user)",
                hint="filter the rows with WHERE, or select fewer columns",
            ).limited_by("temp_bytes_max")
        quota.bytes += size
        self.size += size
        return self.size - size

    def write(self, offset: int, data: bytes) -> None:
        """Fill reserved bytes. Raises 53100 if the disk is full or nearly so, and 58000 if it fails."""
        with self._opened("write", offset) as file:
            if hasattr(os, "fstatvfs"):
                disk = os.fstatvfs(file.fileno())
                spare = min(SPARE_BYTES, disk.f_blocks * disk.f_frsize // 4)
                if disk.f_blocks and disk.f_bavail * disk.f_frsize < len(data) + spare:
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            rest = memoryview(data)
            while rest:
                rest = rest[file.write(rest) :]

    def read(self, offset: int, size: int) -> bytes:
        with self._opened("read", offset) as file:
            data = file.read(size)
            if len(data) != size:
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return data

    @contextmanager
    def _opened(self, verb: str, offset: int) -> Iterator[IO[bytes]]:
        import tempfile

        with self._lock:
            if self._is_closed:
                raise errors.cancelled()
            try:
                self._file = self._file or tempfile.TemporaryFile(buffering=0, prefix="kvql-", dir=folder())  # noqa: SIM115 - it stays open for later calls
                self._file.seek(offset)
                yield self._file
            except OSError as e:
                is_full = e.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
                where, whose = ("", "the server's ") if self._quota.is_shared else (f" in {folder()}", "the ")
                hint = f"set {whose}TMPDIR environment variable to another folder"
                if is_full:
                    hint = f"free some space, or {hint}"
                raise errors.error(
                    errors.DISK_FULL if is_full else errors.OTHER_SYSTEM,
                    f"could not {verb} a temporary file{where}: {e.strerror}",
                    hint=hint,
                ) from None

    def close(self) -> None:
        """Remove the file, and give its bytes back to the user. Further calls do nothing."""
        if self._is_closed:
            return
        self._is_closed = True
        self._quota.bytes -= self.size
        self._quota.files -= 1
        if self._quota.is_shared:  # to free a large file takes long, and a cancelled write may still be running
            threading.Thread(target=self._remove, name="kvql-temporary", daemon=True).start()
        else:
            self._remove()

    def _remove(self) -> None:
        with self._lock:
            if self._file is not None:
                self._file.close()

    def __del__(self) -> None:
        self.close()
