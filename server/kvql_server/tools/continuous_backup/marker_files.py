"""Maintain the files in a store's folder that link it to its backups.

There is a lock file and a report for each backup URL. A restored store also has a file that records where it came from.
"""

from __future__ import annotations

import errno
import hashlib
import os
from contextlib import closing, suppress
from functools import partial
from typing import Final

import msgspec

from kvql_server.engines import base
from kvql_server.engines.disk.manifest import write_whole
from kvql_server.engines.disk.os_files import OsFiles, open_lock, open_lock_file
from kvql_server.engines.disk.program_lock import wait_for
from kvql_server.system import backup_reports, file_identity
from kvql_server.system.backup_options import Address, S3Address
from kvql_server.system.backup_reports import Report
from kvql_server.system.os_calls import FileLock, native
from kvql_server.tools.continuous_backup.points import Point

RESTORED: Final = "restored.json"
SEND: Final = ".send"
TAKE_OVER: Final = ".take-over"
"""The endings of the files with which a command asks a follower for an attempt."""
LOCK_WAIT_S = 0.5
_UNWRITABLE: Final = (errno.EROFS, errno.EACCES, errno.EPERM, errno.ENOSPC, errno.EDQUOT)


class Restored(msgspec.Struct, frozen=True):
    """The origin of a restored store."""

    store: str
    revision: int
    time: int
    """The new store, its revision, and the time of the restore."""
    backup: str
    newest_store: str
    newest_revision: int
    """The backup, and its newest point at that time."""

    def write(self, folder: str) -> None:
        write_whole(OsFiles(), os.path.join(folder, RESTORED), msgspec.json.encode(self))


def restored(folder: str, store: str) -> Restored | None:
    with suppress(FileNotFoundError, msgspec.MsgspecError), open(os.path.join(folder, RESTORED), "rb") as file:
        found = msgspec.json.decode(file.read(), type=Restored)
        return found if found.store == store else None
    return None


def _identity(lock: str) -> str:
    """Return a text that no copy of a lock file shares. Compare two of them with ``is_same_lock``."""
    status = os.stat(lock)
    return f"{file_identity.identity(lock)}.{status.st_mtime_ns}-{status.st_ctime_ns}"


def is_same_lock(first: str, second: str) -> bool:
    """Return whether two identities belong to one file.

    Either part is enough. Changing the owner alters the ctime, and some file systems renumber their inodes when they
    are mounted, but a copy has neither part in common with its original.
    """
    first_file, _, first_ctime = first.partition("-")
    second_file, _, second_ctime = second.partition("-")
    return first_file == second_file or first_ctime == second_ctime != ""


def is_held(path: bytes, identity: str) -> bool:
    """Return whether a process on this machine holds the lock of a ``Marks``."""
    lock = os.fsdecode(path)
    with suppress(OSError):
        return is_same_lock(_identity(lock), identity) and is_locked(lock)
    return False


def is_locked(path: str) -> bool:
    with closing(open_lock(path, read_only=True)) as file:
        return not file.try_lock(shared=True)


def stem_of(folder: str, address: Address) -> str:
    """Return the path of the files for a URL, without their endings."""
    endpoint = address.endpoint if isinstance(address, S3Address) else ""
    key = hashlib.sha256(os.fsencode(f"{address.name} {endpoint}")).hexdigest()[:16]
    return os.path.join(os.path.abspath(folder), f"backup-{key}")


class Marks:
    """The lock and the report of one URL. A folder that cannot be written has neither. Close it after use."""

    def __init__(self, folder: str, address: Address) -> None:
        """Raises :class:`base.Locked` if another process sends this folder to this URL."""
        self._stem = stem = stem_of(folder, address)
        self.lock = os.fsencode(f"{stem}.lock")
        self.report_path = f"{stem}.json"
        self._file = _opened(f"{stem}.lock")
        self._folder_id = str(os.stat(folder).st_ino)
        if self._file is None:
            self.lock_id = self._folder_id
        else:
            self.lock_id = _identity(f"{stem}.lock")
            if not wait_for(partial(_try_lock, self._file), LOCK_WAIT_S):
                self.close()
                raise base.Locked(f"another process is already backing up {folder} to {address.name}")
        self.report = backup_reports.read(self.report_path)
        self.remove_requests(self.requests())  # those of a killed command, or of the original of this folder

    def has_written(self, point: Point) -> bool:
        """Return whether this very folder wrote a point, rather than its original or a copy of it."""
        return is_same_lock(point.lock_id, self.lock_id) or point.lock_id == self._folder_id

    def requests(self) -> list[str]:
        return [kind for kind in (SEND, TAKE_OVER) if os.path.exists(self._stem + kind)]

    def remove_requests(self, kinds: list[str]) -> None:
        for kind in kinds:
            with suppress(OSError):
                os.unlink(self._stem + kind)

    def write(self, report: Report) -> None:
        """Try to replace the report. A backup is not less valid without it."""
        self.report = report
        if self._file is None:
            return
        with suppress(OSError):
            if native.file_id(os.fsdecode(self.lock)) != native.file_id(self._file.fd):
                return  # the folder was replaced
            with open(open_lock_file(self.report_path), "r+b") as file:
                file.write(report.encode())

    def change_identity(self) -> None:
        """Make later writers of this folder count as those of a copy. A snapshot of a disk has the same lock as its
        original, and only a refusal shows that there are two."""
        if self._file is not None:
            with suppress(OSError):
                os.utime(self.lock)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None


def _try_lock(file: FileLock) -> bool:
    try:
        return file.try_lock()
    except OSError as e:
        if e.errno != errno.EBADF:
            raise
    # on NFS, a file that cannot be written has only shared locks
    return file.is_free() and file.try_lock(shared=True)


def _opened(path: str) -> FileLock | None:
    try:
        return open_lock(path)
    except OSError as e:
        if e.errno not in _UNWRITABLE:
            raise
    with suppress(OSError):
        return open_lock(path, read_only=True)
    return None
