"""Read a consistent snapshot of a store's files while other processes keep writing."""

from __future__ import annotations

import errno
import os
from contextlib import closing, suppress
from typing import Any, Final, NoReturn

import msgspec

from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import File, Reader, missing
from kvql_server.engines.disk.program_lock import END, ProgramLock
from kvql_server.engines.disk.record import SEGMENT_HEADER_BYTES, segment_name

_SHIFT: Final = 37
"""The word END has the number of a log file above this number of bits, and an offset in the file below them."""


def pack(number: int, offset: int) -> int:
    return number << _SHIFT | offset


def unpack(word: int) -> tuple[int, int]:
    return word >> _SHIFT, word & ((1 << _SHIFT) - 1)


def has_unpublished(found: manifest.Manifest, number: int) -> bool:
    """Return whether the last layers are a bulk commit after the log file with this number. Such a commit leaves out
    the number of a log file, so that other programs cannot follow the log past it."""
    last = [segment.number for segment in found.segments[-2:]]
    return len(last) == 2 and number <= last[0] < last[1] - 1


class View:
    """The first bytes of an open file. Closing it leaves the file open."""

    def __init__(self, file: File, size: int) -> None:
        self._file = file
        self._size = size

    def size(self) -> int:
        return min(self._size, self._file.size())

    def read_at(self, length: int, offset: int) -> bytes:
        return self._file.read_at(min(length, self._size - offset), offset)

    def close(self) -> None: ...


class _Copy:
    """A read-only ``File`` with the content of a small one."""

    def __init__(self, file: File) -> None:
        self._content = file.read_at(file.size(), 0)

    def size(self) -> int:
        return len(self._content)

    def read_at(self, length: int, offset: int) -> bytes:
        return self._content[offset : offset + length]

    def _refuse(self, *arguments: object, **named: object) -> NoReturn:
        raise OSError(errno.EBADF, os.strerror(errno.EBADF))

    write_at = allocate = truncate = _refuse

    def sync(self) -> None: ...

    def close(self) -> None: ...


class Published:
    """A ``Reader`` for MANIFEST and the files that it names, up to the end of the log that writers have published.

    If the lock is alone, the files are whole, and the folder must still be locked. All are opened at once, because an
    open file can be read after a checkpoint has removed it. Call ``close`` after use.
    """

    def __init__(self, files: Reader, lock: ProgramLock, *, gives_layers: bool = False, salvages: bool = False) -> None:
        """With ``gives_layers``, each layer can be opened once, and stays open until the caller closes it. If it
        ``salvages``, it shows a bulk commit that its dead writer has not published."""
        self._gives_layers, self._salvages = gives_layers, salvages
        self.opened: dict[str, File] = {}
        self._sizes: dict[str, int] = {}
        try:
            while not self._open(files, lock):
                self.close()
        except BaseException:
            self.close()
            raise

    def _open(self, files: Reader, lock: ProgramLock) -> bool:
        """Open the files. Return False if a checkpoint has changed MANIFEST meanwhile."""
        folder = lock.folder
        # close MANIFEST at once: on Windows, not all file systems let a writer replace an open file
        with closing(files.open(os.path.join(folder, manifest.NAME))) as file:
            self.opened[manifest.NAME] = _Copy(file)
        self.manifest = found = manifest.read(self, folder)
        self.word = lock.words[END]  # after MANIFEST: a checkpoint begins at an end that is published
        names = [segment.file for segment in found.segments] + [each.file for each in found.saved]
        if not self._gives_layers:  # an engine opens these when it needs them
            names += sorted(found.history_files)
        if lock.is_alone:  # other files can show that MANIFEST is an old copy
            names += [
                name for name in files.names(folder) if name.endswith((".kvl", ".kvc", ".kvt")) and name not in names
            ]
        for name in names:
            with suppress(FileNotFoundError):
                self.opened[name] = files.open(os.path.join(folder, name))
        number, offset = unpack(self.word)
        if lock.is_alone:
            return True
        if has_unpublished(found, number) and not self._salvages:
            layers = tuple(layer for layer in found.layers if layer.revision < found.revision)
            self.manifest = msgspec.structs.replace(found, layers=layers, segments=found.segments[:-1])
        self._sizes = {each.file: offset for each in found.segments if each.number == number}
        if self._sizes and all(name in self.opened for name in names):
            self._sizes |= {each.file: SEGMENT_HEADER_BYTES for each in found.segments if each.number > number}
            return True
        if manifest.read(files, folder) == found:
            name = next((name for name in names if name not in self.opened), segment_name(number))
            raise missing(os.path.join(folder, name))
        return False

    def names(self, folder: str) -> list[str]:
        return sorted(self.opened)

    def open(self, path: str) -> Any:
        name = os.path.basename(path)
        if name not in self.opened:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        if self._gives_layers and name.endswith(".kvt"):
            return self.opened.pop(name)
        return View(self.opened[name], self._sizes.get(name, 1 << 62))

    def close(self) -> None:
        self._sizes = {}
        while self.opened:
            self.opened.popitem()[1].close()
