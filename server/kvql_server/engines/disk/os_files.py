"""The files of a store in a folder of the operating system, and its lock. This module needs Linux or macOS.

Each read and write names its offset in the file. Python keeps no data in a buffer of its own.
"""

from __future__ import annotations

import errno
import fcntl
import os
import stat
import time
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any, Final, NamedTuple, TypeVar
from weakref import WeakSet

from kvql_server.engines import base
from kvql_server.engines.disk.files import MeasuredFiles, Space, SparingFiles
from kvql_server.engines.store_lock import Lock

T = TypeVar("T")

SPARE_BYTES = 64 << 20
"""The space that a store leaves on its disk, so that it can still remove values. On a small disk, it is an eighth."""
BALLAST: Final = "BALLAST"
BALLAST_BYTES: Final = 4 << 20
"""A server keeps so much space in a file, because other programs do not leave the spare space free."""
_FEW_FILES: Final = 32
_ZEROS_MAX: Final = 1 << 20
_NO_FULL_SYNC: Final = (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY)


def _sync(fd: int) -> None:
    """Wait until the content of an open file or folder is on the disk.

    On macOS, ``fsync`` writes only to the drive's cache, and F_FULLFSYNC to the disk; see the manual page fsync(2).
    Some file systems, such as network shares, do not support F_FULLFSYNC. Then use ``fsync``.
    """
    command = getattr(fcntl, "F_FULLFSYNC", None)
    if command is not None:
        try:
            fcntl.fcntl(fd, command)
            return
        except OSError as e:
            if e.errno not in _NO_FULL_SYNC:
                raise
    os.fsync(fd)


def _allow_files(count: int) -> None:
    """Raise the limit of open files, as far as the process may. Each layer is open, and the rest of the program must
    not run out of descriptors because of them."""
    with suppress(ImportError, OSError, ValueError):  # nothing can be imported while Python exits
        import resource

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if 0 <= soft < count:
            wanted = 2 * count if hard == resource.RLIM_INFINITY else min(2 * count, hard)
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


class OsFile:
    """An open file of the operating system. If an operation fails, the OSError contains the path of the file."""

    __slots__ = ("_fd", "_path")

    def __init__(self, fd: int, path: str) -> None:
        self._fd = fd
        self._path = path
        if fd >= _FEW_FILES:
            _allow_files(2 * fd)

    def write_at(self, data: bytes, offset: int) -> int:
        return self._call(os.pwrite, data, offset)

    def read_at(self, length: int, offset: int) -> bytes:
        parts: list[bytes] = []
        while length > 0 and (part := self._call(os.pread, length, offset)):
            parts.append(part)
            offset += len(part)
            length -= len(part)
        return b"".join(parts)

    def read_cached(self, length: int, offset: int) -> bytes | None:
        """Return all these bytes if the system's cache has them, or else None. This never waits for the disk."""
        from kvql_server.engines.disk.system_cache import read

        return read(self._fd, length, offset)

    def size(self) -> int:
        return os.fstat(self._fd).st_size

    def allocate(self, offset: int, length: int) -> None:
        self._call(_allocate, offset, length)

    def truncate(self, length: int) -> None:
        self._call(os.ftruncate, length)

    def sync(self) -> None:
        self._call(getattr(os, "fdatasync", _sync))

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def _call(self, function: Callable[..., T], *arguments: object) -> T:
        try:
            return function(self._fd, *arguments)
        except OSError as e:
            raise OSError(e.errno, e.strerror, self._path) from None


def _allocate(fd: int, offset: int, length: int) -> None:
    try:
        getattr(os, "posix_fallocate", _append_zeros)(fd, offset, length)
    except OSError as e:
        # glibc emulates the call where the file system lacks it, as ZFS does; musl and FreeBSD give these errors
        if e.errno not in (errno.EOPNOTSUPP, errno.EINVAL):
            raise
        _append_zeros(fd, offset, length)


def _append_zeros(fd: int, offset: int, length: int) -> None:
    """Reserve disk space by writing zeros. On macOS, ``ftruncate`` does not reserve any.

    Write only after the present end of the file, because another thread may be writing before it.
    """
    size = at = os.fstat(fd).st_size
    try:
        while at < offset + length:
            at += os.pwrite(fd, bytes(min(offset + length - at, _ZEROS_MAX)), at)
    except OSError:
        os.ftruncate(fd, size)
        raise


def create_new(path: str) -> int:
    """Create a file of a store, and return its descriptor. Raises FileExistsError, also for a symbolic link.

    It gets the owner, group and mode of MANIFEST, as far as this process may give them. Otherwise root would lock the
    owner out by opening the store. In a new store it gets the owner of the folder.
    """
    folder = os.path.dirname(path) or "."
    try:
        model = os.stat(os.path.join(folder, "MANIFEST"))
        group, mode = model.st_gid, model.st_mode & 0o066 | 0o600
    except FileNotFoundError:
        model, mode = os.stat(folder), 0o600
        group = -1 if model.st_uid == os.geteuid() else model.st_gid
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    made = os.fstat(fd)
    with suppress(OSError):
        if group not in (-1, made.st_gid):
            os.fchown(fd, -1, group)
            made = os.fstat(fd)
    with suppress(OSError):
        if mode != 0o600:
            os.fchmod(fd, mode if made.st_gid == group else mode & ~0o060)
    with suppress(OSError):
        if made.st_uid != model.st_uid:
            os.fchown(fd, model.st_uid, -1)
    return fd


def open_lock_file(path: str) -> int:
    """Open a file for locking, or create it."""
    try:
        return os.open(path, os.O_RDWR | os.O_CLOEXEC)
    except FileNotFoundError:
        with suppress(FileExistsError):
            return create_new(path)
    return os.open(path, os.O_RDWR | os.O_CLOEXEC)


def _create(path: str) -> int:
    try:
        return create_new(path)
    except FileExistsError:
        os.unlink(path)
    return create_new(path)


LOCK: Final = "LOCK"
SHARED: Final = "SHARED"
_LOCK_BYTES_MAX: Final = 4096
GATEWAYS: Final = "gateways.json"
LOCK_AGAIN_S: Final = 0.05
"""The number of seconds after which a failed attempt to lock a folder is repeated. ``kvql-server status`` may have
locked the folder for a moment."""


class OsLock(Lock):
    """The lock of a server or a repair: an exclusive ``flock`` on the file LOCK. Programs take a ``ProgramLock``.

    A lock by ``lockf`` would not be safe: it ends as soon as the process closes any other descriptor of the file.
    """

    def __init__(self, folder: str) -> None:
        self._path = os.path.join(folder, LOCK)
        self._fd = open_lock_file(self._path)
        locks.add(self)
        try:
            flock_or_refuse(self._fd, fcntl.LOCK_EX, folder)
        except base.Locked:
            self._close()
            raise
        os.ftruncate(self._fd, 0)
        os.pwrite(self._fd, f"{os.getpid()}\n".encode(), 0)
        self._held = os.fstat(self._fd)

    def check(self) -> None:
        check_same(self._path, self._held)

    def announce(self, url: str, command: str = "") -> None:
        os.pwrite(self._fd, f"{os.getpid()}\n{url}\n{command}\n".encode(), 0)

    def show_gateways(self, reports: bytes) -> None:
        path = os.path.join(os.path.dirname(self._path), GATEWAYS)
        with open(_create(path + ".tmp"), "wb") as file:
            file.write(reports)
        os.replace(path + ".tmp", path)

    def release(self) -> None:
        if self._fd >= 0:
            os.ftruncate(self._fd, 0)
            # Unlock the file explicitly. Closing it is not enough: a child that is being forked may have it open.
            fcntl.flock(self._fd, fcntl.LOCK_UN)
            self._close()

    def _close(self) -> None:
        fd, self._fd = self._fd, -1
        os.close(fd)

    def after_fork(self) -> None:
        """Close the file in a forked child. The parent still has it open, and so keeps the lock.

        Otherwise the child would keep the folder locked after its parent was killed.
        """
        if self._fd >= 0:
            self._close()


locks: Final[WeakSet[Any]] = WeakSet()
"""The locks of this process, also some that were released. Each has a method ``after_fork``."""


def _after_fork() -> None:
    for lock in list(locks):
        lock.after_fork()


os.register_at_fork(after_in_child=_after_fork)


class Holder(NamedTuple):
    """Tells whether a process has opened a store (``held``), and which process it is."""

    held: bool
    process: int | None
    """The id of the process, or None if it only reads the store or runs on another machine."""
    url: str | None
    """The address of the server, or None if the process does not accept connections."""


def lock_holder(folder: str) -> Holder:
    """Find out which process has opened the store in ``folder``."""
    try:
        fd = os.open(os.path.join(folder, LOCK), os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return Holder(False, None, None)
    try:
        process, url, _ = _content(fd)
        # programs take a shared lock, and create the file SHARED
        how = fcntl.LOCK_EX if os.path.exists(os.path.join(folder, SHARED)) else fcntl.LOCK_SH
        return Holder(not try_flock(fd, how), process, url)
    finally:
        os.close(fd)


def check_same(path: str, held: os.stat_result) -> None:
    """Raise OSError if ``path`` is no longer the file that this process has locked."""
    try:
        if os.path.samestat(os.stat(path), held):
            return
    except FileNotFoundError:
        pass
    raise OSError(errno.ESTALE, f"{path} was removed or replaced, and another process may have opened the store")


def flock_or_refuse(fd: int, how: int, folder: str) -> None:
    """Lock a file of the store in ``folder``. Raises :class:`base.Locked` if another process prevents this."""
    if not try_flock(fd, how):
        time.sleep(LOCK_AGAIN_S)
        if not try_flock(fd, how):
            raise _locked(folder, *_content(fd))


def try_flock(fd: int, how: int) -> bool:
    try:
        fcntl.flock(fd, how | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _content(fd: int) -> tuple[int | None, str | None, str]:
    """Return the content of the file LOCK: the process id, the server's address, and the command that connects to it.

    The first two are None, and the last one is empty, if the file does not have them or the process has ended.
    """
    text = os.pread(fd, _LOCK_BYTES_MAX, 0).decode("utf-8", "replace")
    process, url, command = [*text.split("\n"), "", ""][:3]
    if not (process.isascii() and process.isdigit() and is_alive(int(process))):
        return None, None, ""
    is_server = url.startswith("kvql") and url.isprintable()
    return int(process), url if is_server else None, command if is_server and command.isprintable() else ""


def _locked(folder: str, process: int | None, url: str | None, command: str) -> base.Locked:
    who = "another process" if process is None else f"process {process}"
    if url is not None:
        return base.Served(
            f"the store in {folder} is in use by {who}, a server; connect to it at {url} instead of opening the "
            "folder, or stop it",
            command,
        )
    return base.Locked(f"the store in {folder} is in use by {who}; end it first")


def is_alive(process: int) -> bool:
    """Return whether a process with this id exists. The file LOCK may name one that was killed."""
    try:
        os.kill(process, 0)
    except (ProcessLookupError, OverflowError):
        return False
    except PermissionError:
        return True
    return True


def _space(fd: int) -> Space | None:
    disk = os.fstatvfs(fd)
    if not disk.f_blocks:
        return None
    free = (disk.f_bavail if os.geteuid() else disk.f_bfree) * disk.f_frsize
    return Space(free, min(SPARE_BYTES, disk.f_blocks * disk.f_frsize // 8))


class OsFiles(MeasuredFiles):
    """The operations on real files and folders. Tests use other classes, which simulate a disk."""

    compresses = False

    def make_folder(self, folder: str) -> None:
        made = not os.path.isdir(folder)
        os.makedirs(folder, mode=0o700, exist_ok=True)
        if made:
            self.sync_folder(os.path.dirname(os.path.abspath(folder)))

    def names(self, folder: str) -> list[str]:
        return sorted(os.listdir(folder))

    def space(self, folder: str) -> Space | None:
        with suppress(OSError):
            fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                return _space(fd)
            finally:
                os.close(fd)
        return None

    def lock(self, folder: str) -> OsLock:
        return OsLock(folder)

    def create(self, path: str) -> OsFile:
        return OsFile(_create(path), path)

    def open(self, path: str) -> OsFile:
        return OsFile(os.open(path, os.O_RDWR | os.O_CLOEXEC), path)

    def rename(self, path: str, new_path: str) -> None:
        os.rename(path, new_path)

    def remove(self, path: str) -> None:
        os.unlink(path)

    def sync_folder(self, folder: str) -> None:
        fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            _sync(fd)
        except OSError as e:
            raise OSError(e.errno, e.strerror, folder) from None
        finally:
            os.close(fd)


class StoreFiles(OsFiles, SparingFiles):
    """The files of a program or a server. Tools use ``OsFiles``, and may fill the disk."""

    def create(self, path: str) -> OsFile:
        return _SparingFile(_create(path), path, self)

    def open(self, path: str) -> OsFile:
        return _SparingFile(os.open(path, os.O_RDWR | os.O_CLOEXEC), path, self)

    def release_ballast(self, folder: str) -> None:
        space = self.space(folder)
        if space is not None and space.free < space.spare // 2:
            with suppress(OSError):
                os.unlink(os.path.join(folder, BALLAST))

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
                os.unlink(path)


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
        if growth > 0 and (space := _space(self._fd)) is not None and space.free - growth < space.spare:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), self._path)


class OsReader:
    """The operations for reading the files of a store that must not be changed. Files are opened only for reading."""

    def names(self, folder: str) -> list[str]:
        return sorted(os.listdir(folder))

    sync_folder = OsFiles.sync_folder

    def open(self, path: str) -> OsFile:
        # open the file with O_NONBLOCK: if it is a named pipe, ``open`` would otherwise wait for another process
        fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            os.close(fd)
            raise OSError(errno.EINVAL, "not a regular file", path)
        return OsFile(fd, path)
