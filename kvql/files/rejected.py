"""Write the rows that cannot be written to the store to a file, with the reason."""

from __future__ import annotations

import json
import os
import tempfile
from contextlib import suppress
from typing import Final, TextIO

from kvql import errors
from kvql.errors import Error, Reason
from kvql.files.hints import join_hints
from kvql.files.pages import Findings, Origin
from kvql.language.names import counted
from kvql.result import Notice, WarningNotice

ALL_ROWS_IN: Final = "the rejected rows are in "
REJECTED_ROWS_IN: Final = "all rejected rows are in "


class Rejected:
    """A file with an object for each rejected row, as JSON Lines. It is created for the first one. Without a ``path``,
    the rows are only counted."""

    def __init__(self, path: str | None, *, is_strict: bool = False) -> None:
        self.path, self._is_strict = path, is_strict
        self.count = 0
        self.first: tuple[Origin, Error] | None = None
        """The rejected row that comes first in the file."""
        self._file: TextIO | None = None

    def add(self, origin: Origin, error: Error) -> None:
        if self._is_strict:
            located = errors.error(error.sqlstate, f"line {origin.line}: {error.message}", hint=error.hint)
            raise located.about(**error.facts).about(file_line=origin.line)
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
        try:
            with suppress(FileNotFoundError):
                os.unlink(path)  # it may be a link to another file
            number = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666)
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
