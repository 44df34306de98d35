"""Bring the file of an EXPORT to its place: a path, a compressed file, a pipe or a terminal.

EXPORT always writes a regular file first. So an old file is replaced only by a complete one, the new one can be read
again, and a slow reader of a pipe does not keep the query open.
"""

from __future__ import annotations

import errno
import importlib
import os
import stat
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import PurePath
from typing import BinaryIO, Final

from kvql import ast, errors
from kvql.files import formats
from kvql.files.host import Host
from kvql.files.text import CHUNK_BYTES
from kvql.support.visible import safe_data

PACKINGS: Final = {".gz": "gzip", ".bz2": "bz2", ".xz": "lzma"}
_OTHER_DATA: Final = (".md", ".markdown", ".table", ".vertical")
_FULL: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
_PRIVATE: Final = 0o600


def _descriptor_of(path: str) -> int | None:
    """Return the descriptor that a name such as /dev/stdout or /dev/fd/3 means. The file must exist."""
    folder, name = os.path.split(path)
    if os.path.realpath(folder) == os.path.realpath("/dev/fd"):
        return int(name)
    if os.path.islink(path):
        return _descriptor_of(os.path.join(folder, os.readlink(path)))
    return None


def _configures_shell(path: str) -> bool:
    """Return whether the shell may take its server and its pager from this file. Some file systems ignore case."""
    named = os.environ.get("KVQL_CONFIG")
    if named and os.path.realpath(named).casefold() == path.casefold():
        return True
    return PurePath(path.casefold()).parts[-2:] == ("kvql", "config.toml")


def _create(path: str, mode: int) -> None:
    os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode))


def _final_mode(path: str, unused_path: str) -> int:
    """Return the mode of the file at ``path``, or else the mode that a new file would get in its folder."""
    with suppress(FileNotFoundError):
        return stat.S_IMODE(os.stat(path).st_mode)
    # Reading the umask would change it for all threads, so create an empty file to see its effect.
    _create(unused_path, 0o666)
    mode = stat.S_IMODE(os.stat(unused_path).st_mode)
    os.unlink(unused_path)
    return mode


class Destination:
    """The place that an EXPORT names."""

    def __init__(self, host: Host, operand: ast.Operand) -> None:
        self._host = host
        self.name = host.path(operand, writes=True)
        self._real = os.path.realpath(self.name)
        self._packing = PACKINGS.get(PurePath(self.name).suffix.lower())
        is_file = os.path.isfile(self.name)
        self._descriptor = _descriptor_of(self.name) if is_file else None
        """Set for output that is redirected to a file. To open this file again would erase the earlier output."""
        self.replaces = is_file and self._descriptor is None
        self.is_pipe = os.path.exists(self.name) and not is_file
        self._is_stream = self.is_pipe or self._descriptor is not None
        self.folder = None if self._is_stream else os.path.dirname(self._real)
        """The folder for temporary files, or None for that of the system."""
        self.is_private = False
        """Whether only its owner may read the file. You can set this until the draft is complete."""

    def check_is_data(self, form: str) -> None:
        """Raise 42501 if a statement that is confined to a folder would write a file that can run programs."""
        folder, real = self._host.folder, PurePath(self._real)
        if folder is None or formats.by_ending(self._real) is not None or real.suffix.lower() in _OTHER_DATA:
            return
        if formats.of_settings(self._real) != form:
            hint = f"use a name such as {real.name}.{form}"
            raise errors.error(errors.PERMISSION_DENIED, f"{folder.user} can only write data files", hint=hint)
        # even a new file, such as compose.override.yaml, can decide which programs run
        hint = "run the statement with kvql -c"
        if not folder.creates_settings:
            raise errors.error(
                errors.PERMISSION_DENIED, f"{folder.user} is not allowed to write settings files", hint=hint
            )
        if _configures_shell(self._real) or _configures_shell(os.path.abspath(self.name)):
            message = f"{folder.user} is not allowed to write the shell's configuration file"
            raise errors.error(errors.PERMISSION_DENIED, message, hint=hint)
        if self.replaces:
            message = f"{folder.user} is not allowed to overwrite a settings file"
            raise errors.error(errors.PERMISSION_DENIED, message, hint=f"remove {real.name} first, or use another name")

    @contextmanager
    def draft(self, *, is_text: bool) -> Iterator[str]:
        """Yield the path of a regular file. If the block succeeds, its content goes to the destination.

        A symbolic link stays, and the file to which it leads is replaced. The new file has the mode of the old one,
        unless it is private.
        """
        try:
            with ExitStack() as ending:
                path = self.name if self._is_stream else ending.enter_context(self._part())
                if not self._is_stream and self._packing is None:
                    yield path
                    return
                place = path if self._descriptor is None else os.dup(self._descriptor)
                out = ending.enter_context(open(place, "wb"))
                if out.isatty() and (self._packing or not is_text):
                    raise errors.error(errors.NOT_SUPPORTED, "cannot write binary data to a terminal")
                folder = ending.enter_context(tempfile.TemporaryDirectory(prefix=".kvql-export-", dir=self.folder))
                yield (plain := os.path.join(folder, "plain"))
                self._copy(plain, out)
        except OSError as e:
            if isinstance(e, BrokenPipeError) and self._host.ends_at_closed_pipe:
                raise
            code = errors.DISK_FULL if e.errno in _FULL else errors.NO_SUCH_FILE
            raise errors.error(code, f"{self.name}: {e.strerror}") from None

    @contextmanager
    def _part(self) -> Iterator[str]:
        part = f"{self._real}.part"
        with suppress(FileNotFoundError):
            os.unlink(part)  # it may be a link to another file
        try:
            mode = _final_mode(self._real, part)
            _create(part, _PRIVATE)  # it may turn out to contain secrets
            yield part
            if not self.is_private:
                with suppress(PermissionError):  # some file systems, such as FAT, have no modes
                    os.chmod(part, mode)
            os.replace(part, self._real)
        except BaseException:
            with suppress(OSError):
                os.unlink(part)
            raise

    def _copy(self, plain: str, out: BinaryIO) -> None:
        if out.isatty():
            with open(plain, encoding="utf-8", newline="") as text:
                while lines := text.readlines(CHUNK_BYTES):
                    self._host.check()
                    out.write(safe_data("".join(lines)).encode())
            return
        with open(plain, "rb") as file, ExitStack() as ending:
            if self._packing == "gzip":
                import gzip

                # the default name would be that of the unfinished file; level 9 takes three times as long
                out = ending.enter_context(gzip.GzipFile("", "wb", 6, out))  # type: ignore[assignment]  # it is a binary file
            elif self._packing is not None:
                out = ending.enter_context(importlib.import_module(self._packing).open(out, "wb"))
            while data := file.read(CHUNK_BYTES):
                self._host.check()
                out.write(data)
