"""Let a statement read parts of a file a second time, using a bounded amount of memory.

Bytes that the file contains as they are can be read from it again. Others, such as decompressed text, are saved in a
temporary file. Rows that are already parsed may stay in memory, within one budget for the whole process.
"""

from __future__ import annotations

import os
import tempfile
import threading
import weakref
import zlib
from collections.abc import Callable
from typing import BinaryIO, Final

from kvql import errors
from kvql.files.pages import changed_file
from kvql.hosts import process

_SLACK: Final = 1 << 16
_IN_MEMORY_MAX: Final = 1 << 20
_SHARED_MAX: Final = 1 << 28
_PARSED_MAX: Final = 64 << 20
"""The memory that all open files of the process together may use for rows that are already parsed."""
_reserved: Final[dict[int, int]] = {}


def may_fit(file_size: int) -> bool:
    """Return whether a whole file could be kept in parsed form. A part of a larger one would save little time."""
    return file_size * 3 // 2 <= _PARSED_MAX


def reserve(owner: object, size: int) -> bool:
    """Reserve memory for parsed rows until ``owner`` is freed. Return false if there isn't enough."""
    if sum(_reserved.values()) + size > _PARSED_MAX:
        return False
    _reserved[id(owner)] = size
    weakref.finalize(owner, _reserved.pop, id(owner))
    return True


class _Spool:
    """A temporary file without a name. Files share one while it is small, because a query may read thousands."""

    def __init__(self) -> None:
        self.file, self.size = tempfile.TemporaryFile(prefix="kvql-"), 0  # noqa: SIM115 - its finalizer closes it
        weakref.finalize(self, self.file.close)

    def add(self, data: bytes) -> int:
        at = self.file.seek(self.size)
        self.file.write(data)
        self.file.flush()
        self.size += len(data)
        return at


_spools: Final = weakref.WeakValueDictionary[int, _Spool]()
"""For each generation of processes, the newest spool."""
_lock = threading.Lock()


def _after_fork() -> None:
    global _lock
    _lock = threading.Lock()


process.in_child(_after_fork)


class Kept:
    """Bytes that can be read again. Those that the file contains are read there. Others, such as the text of a
    compressed file, go to a temporary file."""

    def __init__(self, path: str | None, name: str) -> None:
        process.notice()
        self._path, self._name = path and os.path.abspath(path), name
        self._file: BinaryIO | None = None
        self._spool: _Spool | None = None
        self._next = 0
        """The place in the file where the next bytes are expected."""
        self._first: dict[int, bytes] = {}
        """The bytes of a small file by their places, so that it may change while it is open."""

    def _spooled(self, data: bytes) -> int:
        with _lock:
            if self._spool is None:
                shared = _spools.get(process.generation)
                self._spool = _spools[process.generation] = shared if shared and shared.size < _SHARED_MAX else _Spool()
            return self._spool.add(data)

    def add(self, data: bytes) -> Callable[[], bytes]:
        size, check = len(data), zlib.crc32(data)
        found = self._find(data) if self._path else None
        self._next, is_spooled = (self._next if found is None else found) + size, found is None
        at = self._spooled(data) if found is None else found
        if self._next > _IN_MEMORY_MAX:
            self._first.clear()
        elif not is_spooled:
            self._first[at] = data

        def load() -> bytes:
            try:
                held = b"" if is_spooled else self._first.get(at, b"")
                again = held if len(held) == size else self._read(at, size, is_spooled=is_spooled)
            except OSError as e:
                raise errors.error(errors.NO_SUCH_FILE, f"{self._name}: {e.strerror}") from None
            if zlib.crc32(again) != check:
                raise changed_file(self._name)
            return again

        return load

    def _find(self, data: bytes) -> int | None:
        """Return the place of bytes in the file. Lines such as the header may stand between them and the last ones."""
        if self._read(self._next, len(data)) == data:
            return self._next
        start = max(0, self._next - _SLACK)
        near = self._read(start, len(data) + 2 * _SLACK)
        at = near.find(data[:1024], 0, 2 * _SLACK + 1024)
        return start + at if at >= 0 and near.startswith(data, at) else None

    def _read(self, at: int, size: int, *, is_spooled: bool = False) -> bytes:
        with _lock:
            if not is_spooled and self._file is None and self._path:
                self._file = open(self._path, "rb", buffering=0)  # noqa: SIM115 - later reads use it, too
            file = self._spool.file if is_spooled and self._spool else self._file
            assert file is not None
            file.seek(at)
            return file.read(size)

    def rest(self) -> None:
        with _lock:
            if self._file is not None:
                self._file.close()
            self._file, self._first = None, {}

    def close(self) -> None:
        self.rest()
        self._spool = None
