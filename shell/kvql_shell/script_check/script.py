"""Check the statements of scripts, and of the files that they read with SOURCE.

Names are no longer checked after a ROLLBACK of schema changes, or after a SOURCE whose file isn't known in advance.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import ast, errors
from kvql.errors import Error
from kvql.hints import improve
from kvql.language.dialects import by_pragma
from kvql.node import changed
from kvql.parser import Parsed, parse
from kvql.parser.scripts import Rows
from kvql.scripts.reading import DEPTH_MAX, Text, open_file
from kvql.span import Position
from kvql_shell.script_check import calls
from kvql_shell.script_check.dry_run import Descriptions, Rehearsal

if TYPE_CHECKING:
    from kvql.parser.bulk_put_parser import Columns
    from kvql_shell.script_check.schema import Schema

ERRORS_MAX: Final = 1000
"""The number of errors after which the rest of a script is left unchecked."""


Refusal = Callable[[ast.Statement], Error | None]


class Mistake(NamedTuple):
    """An error with the place at which its statement begins in ``text``."""

    error: Error
    text: Text
    start: int
    position: Position


class Checker:
    """Checks scripts, each by itself. With ``schema``, each begins with these tables, and with no others."""

    def __init__(self, schema: Schema | None = None) -> None:
        self._schema = schema
        self._rehearsal = Rehearsal(schema)
        self._exported: set[str | None] = set()
        """The files that the script writes. None stands for one whose name is a parameter."""
        self._refusal: Refusal | None = None
        self._namespace: str | None = None
        """The namespace of the last USE."""

    def close(self) -> None:
        self._rehearsal.close()

    def descriptions(self) -> Descriptions:
        """Describe the tables that the last script has defined."""
        return self._rehearsal.descriptions()

    def mistakes(self, text: Text, *, follows: bool = False, refusal: Refusal | None = None) -> Iterator[Mistake]:
        """Yield the errors of the statements that can never run, in order.

        With ``follows``, the script runs after the last one. ``refusal`` returns an error for a forbidden statement.
        """
        if not follows:
            self._exported.clear()
            if not self._rehearsal.is_unchanged:
                self._rehearsal.close()
                self._rehearsal = Rehearsal(self._schema)
        self._refusal = refusal
        self._namespace = None
        return self._in_text(text, ())

    def _in_text(self, text: Text, readers: tuple[str, ...]) -> Iterator[Mistake]:
        """``readers`` are the real paths of the files whose SOURCE has led to this one."""
        readers = (*readers, os.path.realpath(text.name or ""))
        for item in self._items(text):
            start = item.span.start
            if isinstance(item, Parsed):
                found: list[Error] = []
                try:
                    if isinstance(item.statement, ast.SourceFile):
                        yield from self._in_source(item.statement, text, readers)
                    else:
                        found = self._in_statement(item, text)
                except Error as e:
                    found = [e.at(None, item.text)]
                if isinstance(item.statement, ast.Use):
                    self._namespace = item.statement.namespace.text
                for error in found:
                    if text.reading.rules == "kvql":
                        improve(error, item.text, self._namespace)
                    yield Mistake(error, text, start, text.positions.at(start))
            text.positions.release(start)

    def _items(self, text: Text) -> Iterator[Parsed | Columns]:
        """Yield the statements of a script. A series of PUTs is one item, followed by those that may be refused."""
        for item in text.read(columnar=True):
            yield item
            if not isinstance(item, Parsed):
                for place in self._rehearsal.doubtful(item, self._namespace):
                    span, own = item.statement(place)
                    yield Parsed(span=span, text=own, statement=parse(own)[0], error=None)

    def _in_statement(self, item: Parsed, text: Text) -> list[Error]:
        statement = item.statement
        if statement is None:
            assert item.error is not None
            return [item.error]
        if isinstance(statement, ast.UseRules | ast.Skipped):
            return []
        if self._refusal is not None and (refused := self._refusal(statement)) is not None:
            raise refused
        if isinstance(statement, ast.Export):
            self._exported.add(_path(statement.path, text))
        if isinstance(item.text, Rows) and isinstance(
            statement, ast.Insert
        ):  # to check all would take as long as a load
            statement = changed(statement, rows=statement.rows[:1])
        wrong_calls = [] if isinstance(item.text, Rows) else calls.mistakes(item)
        try:
            self._rehearsal.check(statement, by_pragma(text.reading.rules), self._namespace)
        except Error as e:
            return wrong_calls or [e.at(None, item.text)]
        return wrong_calls

    def _in_source(self, statement: ast.SourceFile, text: Text, readers: tuple[str, ...]) -> Iterator[Mistake]:
        path = _path(statement.path, text)
        if path is None or not self._exported.isdisjoint({path, None}):  # its statements are not known yet
            self._rehearsal.forget()
            return
        try:
            if os.path.realpath(path) in readers:
                raise errors.error(errors.TOO_COMPLEX, f"{path} includes itself through SOURCE")
            if len(readers) > DEPTH_MAX:
                message = f"scripts are nested too deeply (the limit is {DEPTH_MAX} levels)"
                raise errors.error(errors.TOO_COMPLEX, message)
            opener = open_file(path)
        except Error as e:
            self._rehearsal.forget()
            raise e.at(statement.path.span) from None
        if not os.path.isfile(path):  # a pipe or a device can be read only once
            self._rehearsal.forget()
            return
        with opener as other:
            yield from self._in_text(other, readers)


def _path(operand: ast.Operand, text: Text) -> str | None:
    """Return the path of a file that a script names, or None if it is a parameter."""
    if isinstance(operand, ast.Literal) and isinstance(operand.value, str):
        return os.path.normpath(text.beside(operand.value))
    return None
