"""The calls for files and locks on Linux and macOS. The package describes them."""

from __future__ import annotations

import errno
import fcntl
import os
import resource
import struct
import sys
from contextlib import closing, suppress
from typing import Final

_ZEROS_MAX: Final = 1 << 20
_NO_FULL_SYNC: Final = (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY)
_BOOT_ID: Final = "/proc/sys/kernel/random/boot_id"
_FLOCK: Final = "hhqqi0q"
"""Linux's ``struct flock``: the type, whence, start, length and process."""


def open_file(path: str, *, writable: bool) -> int:
    # without O_NONBLOCK, opening a named pipe for reading would wait for another process
    return os.open(path, os.O_RDWR if writable else os.O_RDONLY | os.O_NONBLOCK)


def create_file(path: str, model: str) -> int:
    """The file gets the owner, group and mode of its model, as far as this process may give them. Otherwise root would
    lock the owner out by opening a store."""
    try:
        wanted = os.stat(model)
        group = wanted.st_gid
        mode = wanted.st_mode & 0o066 | 0o600
    except FileNotFoundError:
        wanted = os.stat(os.path.dirname(path) or ".")
        group = -1 if wanted.st_uid == os.geteuid() else wanted.st_gid
        mode = 0o600
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    made = os.fstat(fd)
    with suppress(OSError):
        if group not in (-1, made.st_gid):
            os.fchown(fd, -1, group)
            made = os.fstat(fd)
    with suppress(OSError):
        if mode != 0o600:
            os.fchmod(fd, mode if made.st_gid == group else mode & ~0o060)
    with suppress(OSError):
        if made.st_uid != wanted.st_uid:
            os.fchown(fd, wanted.st_uid, -1)
    return fd


def read_at(fd: int, length: int, offset: int) -> bytes:
    return os.pread(fd, length, offset)


def write_at(fd: int, data: bytes, offset: int) -> int:
    return os.pwrite(fd, data, offset)


def allocate(fd: int, offset: int, length: int) -> None:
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


def truncate(fd: int, length: int) -> None:
    os.ftruncate(fd, length)


def sync_data(fd: int) -> None:
    getattr(os, "fdatasync", sync)(fd)


def sync(fd: int) -> None:
    """On macOS, ``fsync`` writes only to the drive's cache, and F_FULLFSYNC to the disk; see the manual page fsync(2).
    Some file systems, such as network shares, do not support F_FULLFSYNC. Then use ``fsync``."""
    command = getattr(fcntl, "F_FULLFSYNC", None)
    if command is not None:
        try:
            fcntl.fcntl(fd, command)
            return
        except OSError as e:
            if e.errno not in _NO_FULL_SYNC:
                raise
    os.fsync(fd)


def _open_folder(folder: str) -> int:
    return os.open(folder, os.O_RDONLY | os.O_DIRECTORY)


def sync_folder(folder: str) -> None:
    fd = _open_folder(folder)
    try:
        sync(fd)
    except OSError as e:
        raise OSError(e.errno, e.strerror, folder) from None
    finally:
        os.close(fd)


def rename(path: str, new_path: str) -> None:
    os.rename(path, new_path)


def remove(path: str) -> None:
    os.unlink(path)


def names(folder: str, *, may_write: bool) -> list[str]:
    return os.listdir(folder)


def file_id(file: int | str) -> tuple[int, int]:
    status = os.stat(file)
    return status.st_dev, status.st_ino


def disk_bytes(path: str, fd: int | None = None) -> tuple[int, int]:
    opened = _open_folder(path) if fd is None else fd
    try:
        disk = os.fstatvfs(opened)
    finally:
        if fd is None:
            os.close(opened)
    free_blocks = disk.f_bavail if os.geteuid() else disk.f_bfree
    return disk.f_blocks * disk.f_frsize, free_blocks * disk.f_frsize


class _Flock:
    """A lock by ``lockf`` would not be safe: it ends as soon as the process closes any other descriptor of the file."""

    def __init__(self, fd: int, path: str) -> None:
        self.fd = fd
        self._path = path

    def try_lock(self, *, shared: bool = False) -> bool:
        try:
            fcntl.flock(self.fd, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def is_free(self) -> bool:
        try:
            return self._probe()
        except OSError as e:
            if e.errno != errno.EBADF:
                raise
        # Linux turns a flock on NFS into a lock on all bytes, which needs a descriptor that can write; see flock(2).
        try:
            writable = _Flock(open_file(self._path, writable=True), self._path)
        except OSError:  # this user or this mount may only read, but may ask for locks on bytes
            answer = fcntl.fcntl(self.fd, fcntl.F_GETLK, struct.pack(_FLOCK, fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))
            return bool(struct.unpack(_FLOCK, answer)[0] == fcntl.F_UNLCK)
        with closing(writable):
            return writable._probe()

    def _probe(self) -> bool:
        try:
            return self.try_lock()
        finally:
            self.unlock()

    def unlock(self) -> None:
        fcntl.flock(self.fd, fcntl.LOCK_UN)

    def close(self) -> None:
        fd, self.fd = self.fd, -1
        if fd >= 0:
            os.close(fd)


def file_lock(fd: int, path: str) -> _Flock:
    return _Flock(fd, path)


def folder_lock(folder: str) -> _Flock:
    return _Flock(_open_folder(folder), folder)


def machine_id() -> str:
    try:
        with open(_BOOT_ID) as file:
            return file.read().strip()
    except OSError:
        return os.uname().nodename


def boot_id() -> str:
    """The name of a Mac changes with its network."""
    if os.path.exists(_BOOT_ID):
        return machine_id()
    return _kernel_text(b"kern.bootsessionuuid") or machine_id()


def _kernel_text(name: bytes) -> str | None:
    """Return a value of macOS's kernel; see sysctlbyname(3)."""
    with suppress(ImportError, AttributeError, OSError):
        import ctypes

        text = ctypes.create_string_buffer(64)
        size = ctypes.c_size_t(len(text))
        if ctypes.CDLL(None).sysctlbyname(name, text, ctypes.byref(size), None, ctypes.c_size_t(0)) == 0:
            return text.value.decode()
    return None


def allow_files(count: int) -> int:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return sys.maxsize
    wanted = count if hard == resource.RLIM_INFINITY else min(count, hard)
    # macOS has an infinite hard limit, but refuses more than its kernel allows; see setrlimit(2)
    while wanted > soft:
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return wanted
        wanted //= 2
    return soft
