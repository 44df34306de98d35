"""Go on in the middle of a file with statements: the option ``--from`` of ``kvql run``.

The statements before that place are read, but only those that prepare the session are carried out: USE and LET. Files
that SOURCE names are read in the same way.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from itertools import chain
from typing import TYPE_CHECKING, Final

from kvql import ast
from kvql.client.lane import ends_transaction
from kvql.errors import Error
from kvql.files.positions import Positions
from kvql.parser import Parsed
from kvql.span import Position
from kvql_shell.exits import Misuse

if TYPE_CHECKING:
    from kvql_shell.scripts.script import Runner, Text

_PLACE: Final = re.compile(r"([1-9][0-9]{0,17})(?::([1-9][0-9]{0,17}))?", re.ASCII)
_END: Final = "COMMIT"
"""A statement that is added where the skipped text ends. If it is not read as one, the text ends in a statement."""


def place(text: str) -> Position:
    """Parse the value of ``--from``: ``LINE`` or ``LINE:COLUMN``."""
    found = _PLACE.fullmatch(text)
    if found is None:
        raise Misuse(f"--from {text}: not a valid line number")
    return Position(int(found[1]), int(found[2] or 1))


def shown(place: Position) -> str:
    return str(place.line) if place.column == 1 else f"{place.line}:{place.column}"


def skipped(runner: Runner, text: Text, start: Position) -> Text:
    """Prepare the session with the statements before ``start``. Return the text that begins there."""
    head = _Head(text.chunks, start)
    _prepare(runner, replace(text, chunks=iter(head)), head)
    return replace(text, chunks=chain((head.rest,), text.chunks), first=start)


class _Head:
    """The chunks of a text up to a line and column. ``rest`` is what remains of the last chunk."""

    def __init__(self, chunks: Iterator[str], end: Position) -> None:
        self._chunks = chunks
        self.end = end
        self.size = 0
        self.rest = ""

    def __iter__(self) -> Iterator[str]:
        lines, columns = self.end.line - 1, self.end.column - 1
        for chunk in self._chunks:
            at = 0
            while lines and (found := chunk.find("\n", at)) >= 0:
                at = found + 1
                lines -= 1
            if not lines:
                taken = min(columns, len(chunk) - at)
                columns -= taken
                at += taken
                if not columns:
                    self.size += at
                    self.rest = chunk[at:]
                    yield chunk[:at]
                    yield _END
                    return
            self.size += len(chunk)
            yield chunk
        raise Misuse(f"--from {shown(self.end)}: this line is past the end of the file")


def _prepare(runner: Runner, text: Text, head: _Head | None = None) -> None:
    runner.within(text, lambda: _skip(runner, head))


def _skip(runner: Runner, head: _Head | None) -> None:
    """Carry out USE and LET. ``head`` is the text if it ends at the place from which to go on."""
    positions = runner.text.positions
    begun = False
    for item in runner.text.read(columnar=True):
        if runner.is_over:
            return
        start = item.span.start
        if not isinstance(item, Parsed):
            positions.release(start)
            continue
        if item.error is not None and not item.text:  # the rest cannot be read
            raise item.error
        if head is not None and start + len(item.text) > head.size:
            if start < head.size:
                positions.mark(start)
            if start < head.size or begun:
                what = "a transaction" if begun else "a statement"
                raise _inside(head.end, what, positions)
            return
        statement = item.statement
        if isinstance(statement, ast.Begin):
            begun = True
            positions.mark(start)
        elif statement is not None and ends_transaction(statement):
            begun = False
        try:
            if isinstance(statement, ast.Use):
                runner.result(statement, item.text)
                runner.outcome.done += 1
            elif isinstance(statement, ast.Let):
                runner.execute(statement, start, item.text)
            elif isinstance(statement, ast.SourceFile):
                runner.source(statement, lambda file: _prepare(runner, file))
        except Error as e:
            runner.failed(e, start, item.text)
    if head is not None:
        raise Misuse(f"--from {shown(head.end)} is inside a comment")


def _inside(end: Position, what: str, positions: Positions) -> Misuse:
    begin = positions.marked
    assert begin is not None
    return Misuse(f"--from {shown(end)} is inside {what} that starts earlier; use --from {shown(begin)}")
