"""Stage large new files in one anonymous temporary file, and copy them to the folder once they are needed.

In the folder, other processes would remove them, because MANIFEST doesn't list them yet. An anonymous file also
disappears if its process is killed.
"""

from __future__ import annotations

import errno
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Final
from zlib import crc32

from kvql_server.engines.disk.files import File, NewFiles, write_all

if TYPE_CHECKING:
    from kvql_server.system.temporary import TemporaryFile

_CHUNK_BYTES: Final = 1 << 20


class StagedFile:
    """Implements ``File`` as a range of the temporary file. Nothing else may append to that until this is complete."""

    def __init__(self, temporary: TemporaryFile) -> None:
        self._temporary = temporary
        self._start = temporary.size
        self._size = 0
        self.checksum = 0

    def write_at(self, data: bytes, offset: int) -> int:
        position = self._temporary.reserve(len(data))
        assert position == self._start + offset
        self._temporary.write(position, data)
        self._size += len(data)
        self.checksum = crc32(data, self.checksum)
        return len(data)

    def read_at(self, length: int, offset: int) -> bytes:
        return self._temporary.read(self._start + offset, min(length, self._size - offset))

    def size(self) -> int:
        return self._size

    def allocate(self, offset: int, length: int) -> None: ...

    def truncate(self, length: int) -> None:
        raise OSError(errno.ENOTSUP, "a staged file cannot be truncated")

    def sync(self) -> None: ...

    def close(self) -> None: ...


class StagedFiles:
    """Implements ``NewFiles``."""

    def __init__(self, temporary: TemporaryFile) -> None:
        self._temporary = temporary
        self._files: dict[str, StagedFile] = {}

    def create(self, path: str) -> StagedFile:
        self._files[path] = StagedFile(self._temporary)
        return self._files[path]

    def open(self, path: str) -> StagedFile:
        return self._files[path]

    def remove(self, path: str) -> None:
        del self._files[path]

    def sync_folder(self, folder: str) -> None: ...

    def copy_to(self, files: NewFiles, path: str) -> None:
        """Copy a file to its path, sync it and read it back. If this raises an error, no copy is left."""
        staged = self._files[path]
        try:
            with closing(files.create(path)) as copy:
                for offset in range(0, staged.size(), _CHUNK_BYTES):
                    write_all(copy, staged.read_at(_CHUNK_BYTES, offset), offset)
                copy.sync()
                if _checksum(copy) != staged.checksum:
                    raise OSError(errno.EIO, "the data read back differs from the data written", path)
        except BaseException:
            with suppress(OSError):
                files.remove(path)
            raise


def _checksum(file: File) -> int:
    checksum = 0
    for offset in range(0, file.size(), _CHUNK_BYTES):
        checksum = crc32(file.read_at(_CHUNK_BYTES, offset), checksum)
    return checksum
