"""Fail at a row that can't be read or written. With ``ignore_errors``, save it in a file instead, with the reason."""

from __future__ import annotations

import json
import os
import stat
import tempfile
from contextlib import suppress
from typing import Final, NoReturn, TextIO

from kvql import errors
from kvql.errors import Error, Reason
from kvql.files.hints import add_option, join_hints
from kvql.files.pages import Findings, Origin
from kvql.language.names import counted
from kvql.result import Notice, WarningNotice

ALL_ROWS_IN: Final = "the rejected rows are in "
REJECTED_ROWS_IN: Final = "all rejected rows are in "
SKIP_HINT: Final = "to skip such rows, " + add_option("ignore_errors", True)


def at_line(origin: Origin, error: Error, *hints: str) -> Error:
    """Return the error for a statement that fails because of one row of a file."""
    hint = join_hints([error.hint, *hints]) or None
    located = errors.error(error.sqlstate, f"line {origin.line}: {error.message}", hint=hint)
    return located.about(**error.facts).about(file_line=origin.line, reason=error.reason or Reason.ROWS_REJECTED)


def fail(origin: Origin, error: Error) -> NoReturn:
    """Reject a row by failing the whole statement."""
    raise at_line(origin, error, SKIP_HINT)


class Rejected:
    """A file with an object for each rejected row, as JSON Lines. It is created for the first one. Without a ``path``,
    the rows are only counted."""

    def __init__(self, path: str | None, *, appends: bool = False, is_private: bool = False) -> None:
        """With ``appends``, keep the rows that an earlier part of the same import has rejected.

        With ``is_private``, only its owner can read the file.
        """
        self.path = path
        self._mode = 0o600 if is_private else 0o666
        self._appends = appends
        self.count = 0
        self.first: tuple[Origin, Error] | None = None
        """The rejected row that comes first in the file."""
        self._file: TextIO | None = None

    def add(self, origin: Origin, error: Error) -> None:
        self.count += 1
        if self.first is None or origin.line < self.first[0].line:
            self.first = origin, error
        if self.path is not None:
            entry = {"line": origin.line, "reason": reason(error), "text": origin.text, "row": origin.row}
            (self._file or self._open(self.path)).write(json.dumps(entry, ensure_ascii=False, default=str) + "\n")

    def check_any_left(self, findings: Findings) -> None:
        """For a file that has given no row: raise an error if it had rows, and otherwise add a notice."""
        if self.first is not None:
            origin, error = self.first
            rows = "the only row was rejected:" if self.count == 1 else f"all {self.count:,} rows were rejected:"
            hints = [error.hint, *[n.message for n in findings.notices], self.path and ALL_ROWS_IN + self.path]
            hint = join_hints(hints)
            failure = errors.error(error.sqlstate, f"{rows} line {origin.line}: {error.message}", hint=hint)
            raise failure.about(reason=Reason.ROWS_REJECTED, subject=self.path)
        if findings.options.get("header"):
            findings.note("the file has no rows below its header")

    def note(self, findings: Findings, hint: str | None = None, *, is_dry: bool = False) -> None:
        if self.first is not None:
            origin, error = self.first
            verb = "would be" if is_dry else "was" if self.count == 1 else "were"
            rows = f"{counted(self.count, 'row')} {verb} rejected{':' if self.count == 1 else ', such as'}"
            hints = [error.hint, hint, self.path and REJECTED_ROWS_IN + self.path]
            kind = Notice if is_dry else WarningNotice
            notice = kind(f"{rows} line {origin.line}: {reason(error)}", join_hints(hints) or None)
            findings.notices.append(notice.about(reason=Reason.ROWS_REJECTED, subject=self.path))

    def _open(self, path: str) -> TextIO:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
        try:
            with suppress(FileNotFoundError):
                status = os.lstat(path)
                if self._appends and stat.S_ISREG(status.st_mode) and status.st_nlink == 1:
                    flags = os.O_WRONLY | os.O_APPEND
                else:
                    os.unlink(path)  # it may be a link to another file
            number = os.open(path, flags, self._mode)
        except OSError:  # the folder of the data may be read-only
            number, self.path = tempfile.mkstemp(".rejected.jsonl", "kvql-")
        self._file = os.fdopen(number, "w", encoding="utf-8", errors="backslashreplace")
        return self._file

    def __enter__(self) -> Rejected:
        return self

    def __exit__(self, *_: object) -> None:
        if self._file is not None:
            self._file.close()


def reason(error: Error) -> str:
    return f"{error.sqlstate} {error.message}"
