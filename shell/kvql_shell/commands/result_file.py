"""Open the file to which ``\\last`` or ``\\o`` writes results. The end of its name sets format and compression."""

from __future__ import annotations

import io
import os
from dataclasses import replace
from importlib import import_module
from pathlib import PurePath
from typing import IO, TYPE_CHECKING, Any, Final

from kvql.errors import Error
from kvql.files import formats
from kvql.files.destination import PACKINGS
from kvql.files.writers.delimited import Formulas
from kvql_shell import secrets
from kvql_shell.display.output import Output
from kvql_shell.exits import Misuse
from kvql_shell.render import Format, Style

if TYPE_CHECKING:
    from kvql.client import Client

_BY_ENDING: Final = {**{f".{form}": form for form in Format}, ".md": Format.MARKDOWN}


def format_of(path: str) -> Format | None:
    """Return the format that the end of a name means. Raise ``Misuse`` if results cannot be written in it."""
    if ending := formats.binary_ending(path):
        is_exported = ending in (formats.PARQUET, formats.XLSX)
        other = f"or run EXPORT (SELECT …) TO 'file.{ending}'" if is_exported else "spreadsheets can open CSV"
        raise Misuse(f"results cannot be written as .{ending}; use a .csv, .json or .csv.gz file ({other})")
    name = PurePath(path.lower())
    inner = PurePath(name.stem) if name.suffix in PACKINGS else name
    return _BY_ENDING.get(inner.suffix) or _BY_ENDING.get(f".{formats.by_ending(path)}")


def opened(path: str, output: Output, client: Client, *, stays_open: bool = False) -> Output:
    """Create a file, and return an ``Output`` that writes results to it. Errors and messages stay on the terminal.

    The end of the name, such as ``.csv``, sets the format. Other files get the format that the terminal has.
    If the user can read a secret namespace, any result may contain its values, so only the owner can read the file.
    """
    try:
        file: Any = open(path, "wb", opener=_open_privately if _may_read_secrets(client) else None)  # noqa: SIM115 - it is closed with the text
        if packing := PACKINGS.get(PurePath(path).suffix.lower()):
            file = _Packed(file, import_module(packing))
        if stays_open:  # the file must be valid before its first result, too
            file.flush()
    except OSError as e:
        raise Misuse(f"{path}: {e.strerror}") from None
    out = io.TextIOWrapper(file, encoding="utf-8", errors="backslashreplace", newline="")
    form, style = format_of(path) or output.form, Style(header=output.style.header, formulas=Formulas(), is_file=True)
    return replace(
        output,
        out=out,
        form=form,
        style=style,
        pager=None,
        results=None,
        kept_by=output.results,
        terminal=output,
        has_told_formulas=False,
    )


def _may_read_secrets(client: Client) -> bool:
    try:
        return bool(secrets.namespaces(client))
    except Error:
        return True


def _open_privately(path: str, flags: int) -> int:
    if os.path.isfile(path):
        os.chmod(path, 0o600)
    return os.open(path, flags, 0o600)


class _Packed(io.BufferedIOBase):
    """Compresses into a file, which is complete after each ``flush``, however the shell ends.

    A file of gzip, bzip2 or xz may consist of several streams.
    """

    def __init__(self, file: IO[bytes], module: Any) -> None:
        self._file, self._module = file, module
        self._stream: IO[bytes] | None = module.open(file, "wb")

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        self._stream = self._stream or self._module.open(self._file, "wb")
        return self._stream.write(data)

    def flush(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()
        self._file.flush()

    def close(self) -> None:
        with self._file:
            super().close()
