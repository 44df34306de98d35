"""Open the bytes of a file for reading: a path, a pipe or standard input, compressed or not.

A source can be read several times. A pipe is first copied to a temporary file.
"""

from __future__ import annotations

import importlib
import io
import os
import tempfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from kvql import ast, errors
from kvql.files.host import STANDARD_INPUT, Host
from kvql.files.text import CHUNK_BYTES
from kvql.language.names import listed
from kvql.result import Notice

if TYPE_CHECKING:
    from kvql.files.reread_cache import Kept

_PACKED: Final = {b"\x1f\x8b\x08": "gzip", b"BZh91AY": "bz2", b"\xfd7zXZ\0": "lzma"}
"""The first bytes of compressed files, each with the module that unpacks them."""
PACKED_ENDINGS: Final = (".gz", ".bz2", ".xz")
_ZIP: Final = "zip"
_HEAD_BYTES: Final = 4096
_BUFFERS_BYTES: Final = 8 << 20
"""Roughly the memory that a reader allocates and frees again for each piece of a large file."""


def _keep_freed_buffers() -> None:
    """Keep glibc from returning each piece's buffers to the system, which causes page faults for the next piece.

    When a large allocation is freed, glibc raises its thresholds to that size (``M_MMAP_THRESHOLD`` in mallopt(3)).
    These bytes are never touched, so they cost nothing on other platforms.
    """
    bytes(_BUFFERS_BYTES)


class Source:
    """The bytes of one file. Use it in ``with``, which removes its temporary files."""

    def __init__(self, host: Host, operand: ast.Operand) -> None:
        self._host, self._span = host, operand.span
        self._is_stdin = isinstance(operand, ast.Literal) and operand.value == STANDARD_INPUT
        self.name = self._path = host.path(operand)
        self.notices: list[Notice] = []
        if self._is_stdin and os.path.isfile(self._path):
            self._is_stdin = False
            hint = "delete that file to read standard input, or use './-' if you mean the file"
            self.notices.append(Notice("reading the file called '-' instead of standard input", hint, errors.DOUBT))
        self._ending = ExitStack()
        self.is_pipe = False
        self.packing = ""
        """The module that unpacks the file, or an empty text."""
        self.passes = 1
        """How often the file will be read to its end."""
        self.size = self._read = 0
        self.member = ""
        """The name of the file inside a ZIP archive."""
        self._kept: Kept | None = None

    def __enter__(self) -> Source:
        with ExitStack() as ending:
            self._ending = ending
            self._find()
            self.size = os.path.getsize(self._path)
            if self.size > _BUFFERS_BYTES // 4:
                _keep_freed_buffers()
            with open(self._path, "rb") as file:
                head = file.read(8)
            head = b"BZh9" + head[4:] if head.startswith(b"BZh") else head  # the digit is the level of compression
            self.packing = next((module for start, module in _PACKED.items() if head.startswith(start)), "")
            if head.startswith(b"PK\x03\x04"):
                self._find_member()
            self._ending = ending.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._ending.close()

    def _find(self) -> None:
        if self._is_stdin:
            if self._host.stdin is None:
                hint = "pipe the data to kvql, and pass the statement with -c"
                raise errors.error(
                    errors.NOT_SUPPORTED, "cannot read data from standard input in this context", hint=hint
                )
            self.name, self.is_pipe = "standard input", True
            self._path = self._copy(self._host.stdin)
        elif not os.path.exists(self._path) or os.path.isdir(self._path):
            message = "not a file" if os.path.exists(self._path) else "no such file"
            raise errors.error(errors.NO_SUCH_FILE, f"{self.name}: {message}", span=self._span)
        elif not os.path.isfile(self._path):
            with open(self._path, "rb") as file:
                if file.seekable():  # a device such as /dev/zero, which never ends
                    raise errors.error(errors.NO_SUCH_FILE, f"{self.name}: not a file", span=self._span)
                self.is_pipe, self._path = True, self._copy(file)

    def _find_member(self) -> None:
        """Find the only file of a ZIP archive. Workbooks, which are such archives, too, stay as they are."""
        import zipfile

        try:
            with zipfile.ZipFile(self._path) as archive:
                names = archive.namelist()
        except (zipfile.BadZipFile, NotImplementedError, ValueError):
            return  # the reader of workbooks reports it
        if not {"xl/workbook.xml", "[content_types].xml", "mimetype"}.isdisjoint(map(str.lower, names)):
            return
        names = [name for name in names if name.rpartition("/")[2][:1] not in ("", ".")]  # macOS adds hidden files
        if len(names) != 1:
            message = f"{self.name} is a ZIP archive with {len(names)} files{': ' * bool(names)}{listed(names)}"
            raise errors.error(
                errors.NOT_SUPPORTED,
                message,
                hint="extract the files first; only archives that contain a single file can be read",
            )
        self.packing, self.member = _ZIP, names[0]

    def keep(self, data: bytes) -> Callable[[], bytes]:
        """Return a function that reads these bytes again. They are the next ones of the file, or made from them."""
        if self._kept is None:
            from kvql.files.reread_cache import Kept

            self._kept = Kept(None if self.packing else self._path, self.name)
            self._ending.callback(self._kept.close)
        return self._kept.add(data)

    def rest(self) -> None:
        """Close the file until bytes are read again."""
        if self._kept is not None:
            self._kept.rest()

    def _copy(self, file: BinaryIO) -> str:
        folder = self._ending.enter_context(tempfile.TemporaryDirectory(prefix="kvql-import-"))
        with open(os.path.join(folder, "input"), "wb") as copy:
            while data := file.read(CHUNK_BYTES):
                self._host.check()
                copy.write(data)
        return copy.name

    @contextmanager
    def open(self, *, counts: bool = True) -> Iterator[BinaryIO]:
        """Open the unpacked bytes at their start. ``counts`` is false if only their beginning is read."""
        with _Counted(self._path, self if counts else None) as raw:
            if not self.packing:
                yield raw
                return
            module: Any = importlib.import_module("zipfile" if self.member else self.packing)
            faults = getattr(module, "LZMAError", OSError), getattr(module, "BadZipFile", EOFError)
            try:
                with self._unzipped(module.ZipFile(raw)) if self.member else module.open(raw) as file:
                    yield file
            except (EOFError, zlib.error, *faults) as e:
                raise errors.error(errors.INVALID, f"could not decompress {self.name}: {e}") from None

    def _unzipped(self, archive: Any) -> Any:
        try:
            return archive.open(self.member)
        except (NotImplementedError, RuntimeError) as e:  # an unknown method, or a password
            reason = "the archive is password-protected" if "password" in str(e) else e
            raise errors.error(errors.NOT_SUPPORTED, f"could not decompress {self.name}: {reason}") from None

    def head(self) -> bytes:
        with self.open(counts=False) as file:
            return file.read(_HEAD_BYTES)

    def plain_path(self) -> str:
        """Return the path of a regular file with the unpacked bytes, for readers that jump around in it."""
        if self.packing:
            with self.open() as file:
                self._path = self._copy(file)
            self.packing = self.member = ""
        return self._path

    def check(self) -> None:
        """Raise 57014 if the statement was cancelled."""
        self._host.check()

    def count(self, size: int) -> None:
        """Note that so many bytes were read. Raise 57014 if the statement was cancelled."""
        self._host.check()
        self._host.progress(0, self.share)
        self._read += size

    def rewind(self) -> None:
        """Measure the progress from zero again, after a pass that only checked the file."""
        self._read = 0

    @property
    def share(self) -> float:
        """The share of the reading that is done."""
        return self._read / max(1, self.size * self.passes)


class _Counted(io.FileIO):
    """A file that reports how much of it was read."""

    def __init__(self, path: str, source: Source | None) -> None:
        super().__init__(path)
        self._source = source

    def read(self, size: int | None = -1, /) -> bytes:
        data = super().read(size)
        if self._source is not None:
            self._source.count(len(data))
        return data
