"""Read bytes of a file only if the operating system has them in memory.

Only Linux can do this, and not on all file systems. Builds of Python for old systems, such as conda-forge's, lack the
flags of ``os.preadv``, so this module calls the C library.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

_NOWAIT: Final = 8
"""``RWF_NOWAIT`` of preadv2(2)."""


def _reader() -> Callable[[int, int, int], bytes | None]:
    try:
        import ctypes

        function = ctypes.PyDLL(None).preadv64v2  # it keeps Python's lock, because it never waits
    except (ImportError, OSError, AttributeError, TypeError):  # Windows raises the last one
        return lambda fd, length, offset: None
    vector = ctypes.c_size_t * 2  # struct iovec: an address and a length
    function.argtypes = (ctypes.c_int, ctypes.c_void_p, ctypes.c_int, ctypes.c_int64, ctypes.c_int)
    function.restype = ctypes.c_ssize_t

    def read(fd: int, length: int, offset: int) -> bytes | None:
        if length <= 0:
            return None
        data = bytearray(length)
        start = ctypes.c_char.from_buffer(data)
        count = function(fd, vector(ctypes.addressof(start), length), 1, offset, _NOWAIT)
        return bytes(data) if count == length else None

    return read


read: Final = _reader()
"""Returns all of a number of bytes at an offset, or None."""
