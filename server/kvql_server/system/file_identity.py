"""Tell a file or folder from its copies, even from those that ``cp -a`` makes.

The identity survives a rename, a remount, and the change of owner with which a container platform prepares a volume.
"""

from __future__ import annotations

import ctypes
import os
import struct
import sys
from typing import Final

# See statx(2). Python's os.stat doesn't report the birth time on Linux.
_AT_FDCWD: Final = -100
_STATX_BTIME: Final = 0x800
_STATX_BYTES: Final = 256
_MASK_AND_BTIME: Final = struct.Struct("=I76xqI")


def identity(path: str) -> str:
    """Return the inode and the birth time, which is 0 if the file system has none. Inodes alone can be reused."""
    status = os.stat(path)
    return f"{status.st_ino}.{_birth_ns(path, status)}"


def _birth_ns(path: str, status: os.stat_result) -> int:
    statx = getattr(ctypes.CDLL(None), "statx", None) if sys.platform == "linux" else None
    if statx is None:
        return int(getattr(status, "st_birthtime", 0) * 1_000_000_000)
    result = ctypes.create_string_buffer(_STATX_BYTES)
    has_failed = statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, result)
    mask, seconds, nanoseconds = _MASK_AND_BTIME.unpack_from(result)
    return 0 if has_failed or not mask & _STATX_BTIME else int(seconds * 1_000_000_000 + nanoseconds)
