"""The files of a store in a folder of the operating system, and its lock.

Each read and write names its offset in the file. Python keeps no data in a buffer of its own.
"""

from __future__ import annotations

import errno
import os
import stat
import time
import warnings
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any, Final, TypeVar
from weakref import WeakSet

from kvql.hosts import process
from kvql.support.records import NamedTuple
from kvql_server.engines import base
from kvql_server.engines.disk.files import MeasuredFiles, Space, SparingFiles
from kvql_server.engines.store_lock import Lock
from kvql_server.system.os_calls import FileLock, native

T = TypeVar("T")

SPARE_BYTES = 64 << 20
"""The space that a store leaves on its disk, so that it can still remove values. On a small disk, it is an eighth."""
BALLAST: Final = "BALLAST"
BALLAST_BYTES: Final = 4 << 20
"""A server keeps so much space in a file, because other programs do not leave the spare space free."""
_FEW_FILES: Final = 32


class OsFile:
    """An open file of the operating system. If an operation fails, the OSError contains the path of the file."""

    __slots__ = ("_fd", "_path")

    def __init__(self, fd: int, path: str) -> None:
        self._fd = fd
        self._path = path
        if fd >= _FEW_FILES:
            # each layer is open, and the rest of the program must not run out of descriptors because of them
            native.allow_files(4 * fd)

    def write_at(self, data: bytes, offset: int) -> int:
        try:
            return native.write_at(self._fd, data, offset)
        except OSError as e:
            raise self._with_path(e) from None

    def read_at(self, length: int, offset: int) -> bytes:
        parts: list[bytes] = []
        try:
            while length > 0 and (part := native.read_at(self._fd, length, offset)):
                if len(part) == length and not parts:
                    return part
                parts.append(part)
                offset += len(part)
                length -= len(part)
        except OSError as e:
            raise self._with_path(e) from None
        return b"".join(parts)

    def read_cached(self, length: int, offset: int) -> bytes | None:
        """Return all these bytes if the system's cache has them, or else None. This never waits for the disk."""
        from kvql_server.engines.disk.system_cache import read

        return read(self._fd, length, offset)

    def size(self) -> int:
        return os.fstat(self._fd).st_size

    def allocate(self, offset: int, length: int) -> None:
        self._call(native.allocate, offset, length)

    def truncate(self, length: int) -> None:
        self._call(native.truncate, length)

    def sync(self) -> None:
        try:
            native.sync_data(self._fd)
        except OSError as e:
            raise self._with_path(e) from None

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def _call(self, function: Callable[..., T], *arguments: object) -> T:
        try:
            return function(self._fd, *arguments)
        except OSError as e:
            raise self._with_path(e) from None

    def _with_path(self, error: OSError) -> OSError:
        return OSError(error.errno, error.strerror, self._path)


def create_new(path: str) -> int:
    """Create a file for the users of a store, and return its descriptor. Raises FileExistsError."""
    return native.create_file(path, os.path.join(os.path.dirname(path), "MANIFEST"))


def open_lock_file(path: str) -> int:
    """Open a file for locking, or create it."""
    try:
        return native.open_file(path, writable=True)
    except FileNotFoundError:
        with suppress(FileExistsError):
            return create_new(path)
    return native.open_file(path, writable=True)


def open_lock(path: str, *, read_only: bool = False) -> FileLock:
    """Return the lock of a file, without taking it. Create the file, unless ``read_only`` is set."""
    fd = native.open_file(path, writable=False) if read_only else open_lock_file(path)
    return native.file_lock(fd, path)


def _create(path: str) -> int:
    try:
        return create_new(path)
    except FileExistsError:
        native.remove(path)
    return create_new(path)


LOCK: Final = "LOCK"
SHARED: Final = "SHARED"
_LOCK_BYTES_MAX: Final = 4096
GATEWAYS: Final = "gateways.json"
LOCK_AGAIN_S: Final = 0.05
"""The number of seconds after which a failed attempt to lock a folder is repeated. ``kvql-server status`` may have
locked the folder for a moment."""
TAKE_OVER_S = 1.0
"""Where locks have no effect: the seconds in which the former writer can finish a write that it has begun."""


class Mark:
    """Random bytes in a locked file. They change only if the lock has failed to keep another process out."""

    _BYTES: Final = 8

    def __init__(self, file: FileLock, offset: int, *, is_new: bool) -> None:
        self._file = file
        self._offset = offset
        self._value = os.urandom(self._BYTES) if is_new else native.read_at(file.fd, self._BYTES, offset)
        if is_new:
            native.write_at(file.fd, self._value, offset)

    def is_intact(self) -> bool:
        try:
            self.check()
        except OSError as e:
            if e.errno != errno.ESTALE:
                raise
            return False
        return True

    def check(self) -> None:
        # not from a mapping, which may not show the writes of another machine
        if self._file.fd >= 0 and native.read_at(self._file.fd, self._BYTES, self._offset) != self._value:
            raise OSError(
                errno.ESTALE, "another process has opened the store, because file locks do not work in its folder"
            )


def locks_work(path: str) -> bool:
    """Return whether the lock that the caller holds on a file would keep others out."""
    try:
        with closing(open_lock(path, read_only=True)) as other:
            return not other.is_free()
    except FileNotFoundError:  # another process is taking the store over
        return False
    except OSError:
        return True


def warn_of_locks(folder: str) -> None:
    message = (
        f"file locks have no effect in {folder}: if a second process opens the store, the first will stop working\n"
        "HINT: use one process at a time, or move the store to a local disk or a Docker volume"
    )
    warnings.warn(message, RuntimeWarning, stacklevel=1)


class OsLock(Lock):
    """The lock of a server or a repair: an exclusive lock on the file LOCK. Programs take a ``ProgramLock``."""

    is_advisory = True
    _mark: Mark | None = None

    def __init__(self, folder: str) -> None:
        self._path = os.path.join(folder, LOCK)
        self._file = open_lock(self._path)
        locks.add(self)
        try:
            lock_or_refuse(self._file, folder, shared=False)
            if locks_work(self._path):
                self._sign()
            else:
                warn_of_locks(folder)
                self._take_over()
        except BaseException:
            self._file.close()
            raise

    def _sign(self) -> None:
        native.truncate(self._file.fd, 0)
        native.write_at(self._file.fd, f"{os.getpid()}\n".encode(), 0)
        self._held = native.file_id(self._file.fd)

    def _take_over(self) -> None:
        """Stop the former writer by replacing LOCK, which it checks before and after each write.

        Refusing the new one is not possible: without locks, a killed writer looks like an idle one.
        """
        may_be_open = os.fstat(self._file.fd).st_size > 0
        with suppress(FileNotFoundError):
            native.remove(self._path)
        self._file.close()
        self._file = open_lock(self._path)
        self._sign()
        self._mark = Mark(self._file, _LOCK_BYTES_MAX, is_new=True)  # any process that opens the store erases it
        time.sleep(TAKE_OVER_S if may_be_open else LOCK_AGAIN_S)
        self.check()

    def check(self) -> None:
        check_same([(self._path, self._held)])
        if self._mark is not None:
            self._mark.check()

    def announce(self, url: str, command: str = "") -> None:
        native.write_at(self._file.fd, f"{os.getpid()}\n{url}\n{command}\n".encode(), 0)

    def show_gateways(self, reports: bytes) -> None:
        path = os.path.join(os.path.dirname(self._path), GATEWAYS)
        with open(_create(path + ".tmp"), "wb") as file:
            file.write(reports)
        native.rename(path + ".tmp", path)

    def release(self) -> None:
        if self._file.fd >= 0:
            if self._mark is None or self._mark.is_intact():
                native.truncate(self._file.fd, 0)
            # Unlock the file explicitly. Closing it is not enough: a child that is being forked may have it open.
            self._file.unlock()
            self._file.close()

    def after_fork(self) -> None:
        """Close the file in a forked child. The parent still has it open, and so keeps the lock.

        Otherwise the child would keep the folder locked after its parent was killed.
        """
        self._file.close()


locks: Final[WeakSet[Any]] = WeakSet()
"""The locks of this process, also some that were released. Each has a method ``after_fork``."""


def _after_fork() -> None:
    for lock in list(locks):
        lock.after_fork()


process.in_child(_after_fork)


class Holder(NamedTuple):
    """Tells whether a process has opened a store (``held``), and which process it is."""

    held: bool
    process: int | None
    """The id of the server, or of the program that was the last to open the store, in its own container."""
    url: str | None
    """The address of the server, or None if the process does not accept connections."""


def lock_holder(folder: str) -> Holder:
    """Find out which process has opened the store in ``folder``."""
    held, process, url, _ = _holder(folder)
    return Holder(held, process, url)


def _holder(folder: str) -> tuple[bool, int | None, str | None, str]:
    """A killed process leaves its lines in LOCK. So they count only while the lock is held as that one held it."""
    try:
        file = open_lock(os.path.join(folder, LOCK), read_only=True)
    except FileNotFoundError:
        return False, None, None, ""
    with closing(file):
        process, url, command = _content(file.fd)
        if not file.try_lock(shared=True):
            return True, process, url, command
        file.unlock()
        # programs take a shared lock, create the file SHARED, and have no address
        held = os.path.exists(os.path.join(folder, SHARED)) and not file.is_free()
        return held, process if held and url is None else None, None, ""


def check_same(files: list[tuple[str, tuple[int, int]]]) -> None:
    """Raise OSError if a path is no longer the file that this process has locked. Pass each path with its id."""
    for path, held in files:
        try:
            if native.file_id(path) == held:
                continue
        except FileNotFoundError:
            pass
        raise OSError(errno.ESTALE, f"{path} was removed or replaced, and another process may have opened the store")


def lock_or_refuse(file: FileLock, folder: str, *, shared: bool) -> None:
    """Lock a file of the store in ``folder``. Raises :class:`base.Locked` if another process prevents this."""
    if not file.try_lock(shared=shared):
        time.sleep(LOCK_AGAIN_S)
        if not file.try_lock(shared=shared):
            raise _locked(folder, *_holder(folder)[1:])


def _content(fd: int) -> tuple[int | None, str | None, str]:
    """Return the content of the file LOCK: the process id, the server's address, and the command that connects to it.

    The first two are None, and the last one is empty, if the file does not have them.
    """
    text = native.read_at(fd, _LOCK_BYTES_MAX, 0).decode("utf-8", "replace")
    process, url, command = [*text.split("\n"), "", ""][:3]
    if not (process.isascii() and process.isdigit()):
        return None, None, ""
    is_server = url.startswith("kvql") and url.isprintable()
    return int(process), url if is_server else None, command if is_server and command.isprintable() else ""


def _locked(folder: str, process: int | None, url: str | None, command: str) -> base.Locked:
    who = "another process" if process is None else f"process {process}"
    if url is not None:
        return base.Served(
            f"the store in {folder} is in use by a server ({who}); connect to it at {url} instead of opening the "
            "folder, or stop the server",
            command,
        )
    return base.Locked(f"the store in {folder} is in use by {who}; stop that process first")


def _space(path: str, fd: int | None = None) -> Space | None:
    size, free = native.disk_bytes(path, fd)
    return Space(free, min(SPARE_BYTES, size // 8)) if size else None


class OsFiles(MeasuredFiles):
    """The operations on real files and folders. Tests use other classes, which simulate a disk."""

    compresses = False

    def make_folder(self, folder: str) -> None:
        made = not os.path.isdir(folder)
        os.makedirs(folder, mode=0o700, exist_ok=True)
        if made:
            self.sync_folder(os.path.dirname(os.path.abspath(folder)))

    def names(self, folder: str) -> list[str]:
        return sorted(native.names(folder, may_write=True))

    def space(self, folder: str) -> Space | None:
        with suppress(OSError):
            return _space(folder)
        return None

    def lock(self, folder: str) -> OsLock:
        return OsLock(folder)

    def create(self, path: str) -> OsFile:
        return OsFile(_create(path), path)

    def open(self, path: str) -> OsFile:
        return OsFile(native.open_file(path, writable=True), path)

    def rename(self, path: str, new_path: str) -> None:
        native.rename(path, new_path)

    def remove(self, path: str) -> None:
        native.remove(path)

    def sync_folder(self, folder: str) -> None:
        native.sync_folder(folder)


class StoreFiles(OsFiles, SparingFiles):
    """The files of a program or a server. Tools use ``OsFiles``, and may fill the disk."""

    def create(self, path: str) -> OsFile:
        return _SparingFile(_create(path), path, self)

    def open(self, path: str) -> OsFile:
        return _SparingFile(native.open_file(path, writable=True), path, self)

    def release_ballast(self, folder: str) -> None:
        space = self.space(folder)
        if space is not None and space.free < space.spare // 2:
            with suppress(OSError):
                native.remove(os.path.join(folder, BALLAST))

    def keep_ballast(self, folder: str) -> None:
        """Create that file, unless it exists or the disk is nearly full."""
        path = os.path.join(folder, BALLAST)
        space = self.space(folder)
        if space is None or space.free < 2 * space.spare or os.path.exists(path):
            return
        with suppress(OSError), closing(self.create(path)) as file:
            try:
                file.allocate(0, min(BALLAST_BYTES, space.spare // 2))
            except OSError:  # a quota
                native.remove(path)


class _SparingFile(OsFile):
    __slots__ = ("_files",)

    def __init__(self, fd: int, path: str, files: SparingFiles) -> None:
        super().__init__(fd, path)
        self._files = files

    def allocate(self, offset: int, length: int) -> None:
        self._check_room(offset + length)
        super().allocate(offset, length)

    def _check_room(self, end: int) -> None:
        growth = 0 if self._files.uses_spare else end - self.size()
        if growth > 0 and (space := _space(self._path, self._fd)) is not None and space.free - growth < space.spare:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), self._path)


class OsReader:
    """The operations for reading the files of a store that must not be changed. Files are opened only for reading."""

    def names(self, folder: str) -> list[str]:
        return sorted(native.names(folder, may_write=False))

    sync_folder = OsFiles.sync_folder

    def open(self, path: str) -> OsFile:
        fd = native.open_file(path, writable=False)
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            os.close(fd)
            raise OSError(errno.EINVAL, "not a regular file", path)
        return OsFile(fd, path)
