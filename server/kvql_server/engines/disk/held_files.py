"""Hold new files in memory, until it is certain that the folder needs them."""

from __future__ import annotations

import errno
from contextlib import closing, suppress

from kvql_server.engines.disk.files import NewFiles, write_all


class HeldFile:
    """Implements ``File`` for a writer that only appends."""

    def __init__(self) -> None:
        self.content = bytearray()

    def write_at(self, data: bytes, offset: int) -> int:
        assert offset == len(self.content)
        self.content += data
        return len(data)

    def read_at(self, length: int, offset: int) -> bytes:
        return bytes(self.content[offset : offset + length])

    def size(self) -> int:
        return len(self.content)

    def allocate(self, offset: int, length: int) -> None: ...

    def truncate(self, length: int) -> None:
        del self.content[length:]

    def sync(self) -> None: ...

    def close(self) -> None: ...


class HeldFiles:
    """Implements ``NewFiles``."""

    def __init__(self) -> None:
        self._files: dict[str, HeldFile] = {}

    def create(self, path: str) -> HeldFile:
        self._files[path] = HeldFile()
        return self._files[path]

    def open(self, path: str) -> HeldFile:
        return self._files[path]

    def remove(self, path: str) -> None:
        del self._files[path]

    def sync_folder(self, folder: str) -> None: ...

    def write_to(self, files: NewFiles, folder: str) -> None:
        """Make all files durable with their names, or raise OSError and leave none."""
        try:
            for path, held in self._files.items():
                _write(files, path, bytes(held.content))
            files.sync_folder(folder)
        except BaseException:
            for path in self._files:
                with suppress(OSError):
                    files.remove(path)
            raise


def _write(files: NewFiles, path: str, content: bytes) -> None:
    with closing(files.create(path)) as file:
        write_all(file, content, 0)
        file.sync()
        if file.read_at(len(content), 0) != content:
            raise OSError(errno.EIO, "the data read back differs from the data written", path)
