"""The calls for files and locks on Windows. The package describes them.

Python's own calls do not fit: nobody can remove a file that ``os.open`` has opened, and ``os.read`` and
``os.ftruncate`` use one position for all threads. Constants have the names of Microsoft's reference of the Win32 API.
"""

from __future__ import annotations

import ctypes
import msvcrt
import os
import re
import struct
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from ctypes import byref
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR, LPVOID
from typing import Any, Final, TypeVar

assert sys.platform == "win32"  # on other systems, mypy skips the rest

T = TypeVar("T")

GENERIC_READ: Final = 0x8000_0000
GENERIC_WRITE: Final = 0x4000_0000
DELETE: Final = 0x1_0000
FILE_SHARE_READ_WRITE_DELETE: Final = 7
CREATE_NEW: Final = 1
OPEN_EXISTING: Final = 3
FILE_FLAG_BACKUP_SEMANTICS: Final = 0x0200_0000  # needed to open a folder
FILE_FLAG_OPEN_REPARSE_POINT: Final = 0x20_0000  # do not follow a symbolic link
MOVEFILE_REPLACE_EXISTING: Final = 1
MOVEFILE_WRITE_THROUGH: Final = 8
FILE_END_OF_FILE_INFO: Final = 6
FILE_RENAME_INFO_EX: Final = 22
FILE_RENAME_REPLACE_IF_EXISTS: Final = 1
FILE_RENAME_POSIX_SEMANTICS: Final = 2
LOCKFILE_FAIL_IMMEDIATELY: Final = 1
LOCKFILE_EXCLUSIVE_LOCK: Final = 2
INVALID_HANDLE_VALUE: Final = HANDLE(-1).value

ERROR_INVALID_FUNCTION: Final = 1
ERROR_ACCESS_DENIED: Final = 5
ERROR_INVALID_HANDLE: Final = 6
ERROR_WRITE_PROTECT: Final = 19
ERROR_SHARING_VIOLATION: Final = 32
ERROR_LOCK_VIOLATION: Final = 33
ERROR_HANDLE_EOF: Final = 38
ERROR_HANDLE_DISK_FULL: Final = 39
ERROR_NOT_SUPPORTED: Final = 50
ERROR_INVALID_PARAMETER: Final = 87
ERROR_DISK_FULL: Final = 112
ERROR_NOT_LOCKED: Final = 158
ERROR_ALREADY_EXISTS: Final = 183
ERROR_USER_MAPPED_FILE: Final = 1224
ERROR_DISK_QUOTA_EXCEEDED: Final = 1295

_BUSY: Final = (ERROR_ACCESS_DENIED, ERROR_SHARING_VIOLATION, ERROR_LOCK_VIOLATION, ERROR_USER_MAPPED_FILE)
_UNSUPPORTED: Final = (ERROR_INVALID_FUNCTION, ERROR_INVALID_HANDLE, ERROR_NOT_SUPPORTED, ERROR_INVALID_PARAMETER)
_PAUSES_S: Final = tuple(0.025 * n for n in range(1, 20))
"""Virus scanners open files for a moment. SQLite (``os_win.c``) makes the first ten of these pauses. We wait for almost
five seconds, because other programs also read the file that a rename replaces."""
_LOCKED_BYTE: Final = 1 << 40
"""Windows lets nobody else read or write a locked byte, so it lies far beyond the end of the file."""
_CALL_BYTES_MAX: Final = 16 << 20
_FILES_MAX: Final = 8192
"""The fixed number of descriptors in Microsoft's C library."""
_REMOVED: Final = re.compile(r"removed-[0-9a-f]{16}\.tmp")

_kernel: Final = ctypes.WinDLL("kernel32", use_last_error=True)
_is_read_only: Final[dict[int, bool]] = {}
"""How each descriptor was last opened."""


def _function(name: str, *parameters: Any, result: Any = BOOL) -> Callable[..., int]:
    """Return a function of Windows, which raises OSError if it fails."""
    function = _kernel[name]
    function.argtypes = parameters
    function.restype = result

    def call(*arguments: object) -> int:
        answer: int | None = function(*arguments)
        if answer and answer != INVALID_HANDLE_VALUE:
            return answer
        code = ctypes.get_last_error()
        if code in (ERROR_HANDLE_DISK_FULL, ERROR_DISK_QUOTA_EXCEEDED):
            code = ERROR_DISK_FULL  # Python gives ENOSPC only for this code
        path = arguments[0] if parameters[0] is LPCWSTR else None
        raise OSError(0, ctypes.FormatError(code).rstrip("."), path, code)

    return call


_CloseHandle = _function("CloseHandle", HANDLE)
_CreateEvent = _function("CreateEventW", LPVOID, BOOL, BOOL, LPCWSTR, result=HANDLE)
_CreateFile = _function("CreateFileW", LPCWSTR, DWORD, DWORD, LPVOID, DWORD, DWORD, HANDLE, result=HANDLE)
_FlushFileBuffers = _function("FlushFileBuffers", HANDLE)
_GetComputerName = _function("GetComputerNameW", LPVOID, LPVOID)
_GetDiskFreeSpaceEx = _function("GetDiskFreeSpaceExW", LPCWSTR, LPVOID, LPVOID, LPVOID)
_GetFileInformationByHandle = _function("GetFileInformationByHandle", HANDLE, LPVOID)
_LockFileEx = _function("LockFileEx", HANDLE, DWORD, DWORD, DWORD, DWORD, LPVOID)
_MoveFileEx = _function("MoveFileExW", LPCWSTR, LPCWSTR, DWORD)
_ReadFile = _function("ReadFile", HANDLE, LPVOID, DWORD, LPVOID, LPVOID)
_ReOpenFile = _function("ReOpenFile", HANDLE, DWORD, DWORD, DWORD, result=HANDLE)
_SetFileInformationByHandle = _function("SetFileInformationByHandle", HANDLE, ctypes.c_int, LPVOID, DWORD)
_UnlockFileEx = _function("UnlockFileEx", HANDLE, DWORD, DWORD, DWORD, LPVOID)
_WriteFile = _function("WriteFile", HANDLE, LPVOID, DWORD, LPVOID, LPVOID)


class _Overlapped(ctypes.Structure):
    _fields_ = (("status", LPVOID), ("count", LPVOID), ("offset", ctypes.c_uint64), ("event", HANDLE))


def _at(offset: int) -> object:
    return byref(_Overlapped(offset=offset))


def _retry(function: Callable[..., T], *arguments: object) -> T:
    """Call a function, and repeat this while another program keeps the file busy."""
    for pause_s in _PAUSES_S:
        try:
            return function(*arguments)
        except OSError as e:
            if e.winerror not in _BUSY:
                raise
        time.sleep(pause_s)
    return function(*arguments)


class _Ignoring:
    """Suppress errors with these codes. A generator would keep the frames of all callers until the next garbage
    collection, and with them a mapped file, which nobody can delete."""

    def __init__(self, *codes: int) -> None:
        self._codes = codes

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        return isinstance(error, OSError) and error.winerror in self._codes


def _open(path: str, access: int, disposition: int, flags: int) -> int:
    return _CreateFile(os.fspath(path), access, FILE_SHARE_READ_WRITE_DELETE, None, disposition, flags, None)


class _Handle:
    """Open a file or a folder for a block."""

    def __init__(self, path: str, access: int) -> None:
        self._handle = _open(path, access, OPEN_EXISTING, FILE_FLAG_BACKUP_SEMANTICS)

    def __enter__(self) -> int:
        return self._handle

    def __exit__(self, *_: object) -> None:
        _CloseHandle(self._handle)


def _descriptor(path: str, access: int, disposition: int, flags: int) -> int:
    handle = _retry(_open, path, access, disposition, flags)
    try:
        fd = msvcrt.open_osfhandle(handle, os.O_NOINHERIT)
    except OSError:
        _CloseHandle(handle)
        raise
    _is_read_only[fd] = not access & GENERIC_WRITE
    return fd


def open_file(path: str, *, writable: bool) -> int:
    access = GENERIC_READ | GENERIC_WRITE if writable else GENERIC_READ
    return _descriptor(path, access, OPEN_EXISTING, 0)


def create_file(path: str, model: str) -> int:
    """The file inherits the access rights of its folder, as its model did."""
    return _descriptor(path, GENERIC_READ | GENERIC_WRITE, CREATE_NEW, FILE_FLAG_OPEN_REPARSE_POINT)


def read_at(fd: int, length: int, offset: int) -> bytes:
    if length <= 0:
        return b""
    data = bytearray(min(length, _CALL_BYTES_MAX))
    start = ctypes.c_char.from_buffer(data)  # an array of ctypes would need a new class for each length
    count = DWORD()
    with _Ignoring(ERROR_HANDLE_EOF):
        _retry(_ReadFile, msvcrt.get_osfhandle(fd), byref(start), len(data), byref(count), _at(offset))
    return bytes(memoryview(data)[: count.value])


def write_at(fd: int, data: bytes, offset: int) -> int:
    part = bytes(data[:_CALL_BYTES_MAX])
    count = DWORD()
    _retry(_WriteFile, msvcrt.get_osfhandle(fd), part, len(part), byref(count), _at(offset))
    return count.value


def allocate(fd: int, offset: int, length: int) -> None:
    # files on Windows have no holes unless a program asks for them, so a longer file reserves its space
    if os.fstat(fd).st_size < offset + length:
        truncate(fd, offset + length)


def truncate(fd: int, length: int) -> None:
    end = ctypes.c_int64(length)
    _retry(_SetFileInformationByHandle, msvcrt.get_osfhandle(fd), FILE_END_OF_FILE_INFO, byref(end), ctypes.sizeof(end))


def sync(fd: int) -> None:
    handle = msvcrt.get_osfhandle(fd)
    if not _is_read_only.get(fd):
        _FlushFileBuffers(handle)
        return
    # Readers sync a log before they copy it, but FlushFileBuffers needs a handle that can write.
    # They get none if the file is removed, or if they may only read it.
    try:
        writable = _ReOpenFile(handle, GENERIC_WRITE, FILE_SHARE_READ_WRITE_DELETE, 0)
    except (PermissionError, FileNotFoundError):
        return
    try:
        _FlushFileBuffers(writable)
    finally:
        _CloseHandle(writable)


sync_data = sync


def sync_folder(folder: str) -> None:
    """NTFS can do this. Where it is refused, go on as SQLite does, which never syncs a folder on Windows."""
    with _Ignoring(*_BUSY, *_UNSUPPORTED, ERROR_WRITE_PROTECT), _Handle(folder, GENERIC_WRITE) as handle:
        _FlushFileBuffers(handle)


def rename(path: str, new_path: str) -> None:
    if os.path.isdir(path) and os.path.isdir(new_path):
        _retry(os.rmdir, new_path)  # MoveFileEx replaces only files
    _retry(_rename, os.fspath(path), os.fspath(new_path))


def _rename(path: str, new_path: str) -> None:
    try:
        _MoveFileEx(path, new_path, MOVEFILE_REPLACE_EXISTING | MOVEFILE_WRITE_THROUGH)
    except PermissionError as refusal:
        try:
            _replace_open_file(path, new_path)
        except OSError:
            raise refusal from None


def _replace_open_file(path: str, new_path: str) -> None:
    """Only NTFS can do this, from Windows 10 on."""
    name = os.path.abspath(new_path).encode("utf-16-le", "surrogatepass")
    flags = FILE_RENAME_REPLACE_IF_EXISTS | FILE_RENAME_POSIX_SEMANTICS
    info = struct.pack("IPI", flags, 0, len(name)) + name + bytes(4)  # FILE_RENAME_INFO
    with _Handle(path, DELETE) as handle:
        _SetFileInformationByHandle(handle, FILE_RENAME_INFO_EX, info, len(info))


def remove(path: str) -> None:
    """A deleted file may keep its name until all programs have closed it, so it first gets another name."""
    removed = os.path.join(os.path.dirname(path), f"removed-{os.urandom(8).hex()}.tmp")
    _retry(os.rename, path, removed)
    _retry(_delete, removed)


def _delete(path: str) -> None:
    """Another program may be faster. Windows then denies all access to the file, until its last handle is closed."""
    try:
        file_id(path)
    except (FileNotFoundError, PermissionError):
        return
    with suppress(FileNotFoundError):
        os.unlink(path)


def names(folder: str, *, may_write: bool) -> list[str]:
    found = []
    for name in os.listdir(folder):
        if not _REMOVED.fullmatch(name):
            found.append(name)
        elif may_write:
            with suppress(OSError):  # it is deleted already, but still open
                os.unlink(os.path.join(folder, name))
    return found


def file_id(file: int | str) -> tuple[int, int]:
    """The numbers of ``os.stat`` differ between releases of Python, and are 0 if it cannot open the file."""
    info = (DWORD * 13)()  # BY_HANDLE_FILE_INFORMATION
    if isinstance(file, int):
        _GetFileInformationByHandle(msvcrt.get_osfhandle(file), info)
    else:
        with _Handle(file, 0) as handle:
            _GetFileInformationByHandle(handle, info)
    volume, _, _, _, index_high, index_low = info[7:]
    return volume, index_high << 32 | index_low


def disk_bytes(path: str, fd: int | None = None) -> tuple[int, int]:
    folder = os.path.abspath(path if fd is None else os.path.dirname(path))
    size = ctypes.c_uint64()
    free = ctypes.c_uint64()
    _GetDiskFreeSpaceEx(os.path.join(folder, ""), byref(free), byref(size), None)  # a share needs the last backslash
    return size.value, free.value


class _ByteLock:
    def __init__(self, fd: int) -> None:
        self.fd = fd
        self._held: int | None = None

    def try_lock(self, *, shared: bool = False) -> bool:
        flags = LOCKFILE_FAIL_IMMEDIATELY | (0 if shared else LOCKFILE_EXCLUSIVE_LOCK)
        if self._held != flags:
            self.unlock()  # Windows adds a second lock, and does not change the first one
            with _Ignoring(ERROR_LOCK_VIOLATION):
                _LockFileEx(msvcrt.get_osfhandle(self.fd), flags, 0, 1, 0, _at(_LOCKED_BYTE))
                self._held = flags
        return self._held == flags

    def is_free(self) -> bool:
        try:
            return self.try_lock()
        finally:
            self.unlock()

    def unlock(self) -> None:
        # Do not rely on ``_held``, because Ctrl-C can come before it is set. Wine has the second code for the first.
        self._held = None
        with _Ignoring(ERROR_NOT_LOCKED, ERROR_LOCK_VIOLATION):
            _UnlockFileEx(msvcrt.get_osfhandle(self.fd), 0, 1, 0, _at(_LOCKED_BYTE))

    def close(self) -> None:
        if self.fd >= 0:
            self.unlock()  # Windows may take its time to release the locks of a closed file
            fd, self.fd = self.fd, -1
            os.close(fd)


class _NameLock:
    """A folder has no bytes to lock, and a reader may not create a file. So the lock is a name in the kernel, which
    exists while its creator has it open. ``Global`` includes services and the sessions of other users."""

    def __init__(self, folder: str) -> None:
        volume, index = file_id(folder)
        self._name = f"Global\\kvql-{volume:x}-{index:x}"
        self._handle: int | None = None

    def try_lock(self) -> bool:
        if self._handle is None:
            with _Ignoring(ERROR_ACCESS_DENIED):  # another user has created it
                ctypes.set_last_error(0)
                handle = _CreateEvent(None, False, False, self._name)
                if ctypes.get_last_error() == ERROR_ALREADY_EXISTS:
                    _CloseHandle(handle)
                else:
                    self._handle = handle
        return self._handle is not None

    def unlock(self) -> None:
        handle, self._handle = self._handle, None
        if handle is not None:
            _CloseHandle(handle)

    close = unlock


def file_lock(fd: int, path: str) -> _ByteLock:
    return _ByteLock(fd)


def folder_lock(folder: str) -> _NameLock:
    return _NameLock(folder)


def machine_id() -> str:
    name = ctypes.create_unicode_buffer(256)
    _GetComputerName(name, byref(DWORD(len(name))))
    return name.value


boot_id = machine_id  # a new name takes effect only with the next start of Windows


def allow_files(count: int) -> int:
    return _FILES_MAX
