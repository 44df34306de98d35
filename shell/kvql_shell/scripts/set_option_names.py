"""Warn about a misspelled name after ``--set``, which would silently leave a ``LET … DEFAULT`` at its default."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from kvql import ast
from kvql.language.names import nearest
from kvql.parser import Parsed


class GivenNames:
    """Records how scripts use the parameters of the command line.

    An unused name alone is not a mistake, because a caller may pass the same parameters to many scripts.
    """

    def __init__(self, names: Iterable[str]) -> None:
        self._unused = set(names)
        self.defaulted: set[str] = set()
        """The variables that took their default."""

    def note_uses(self, item: Parsed) -> None:
        statement = item.statement
        # searching the text is much faster than searching the tree
        if statement is not None and any(f":{name}" in item.text for name in self._unused):
            self._unused.difference_update(parameter.name for parameter in statement.find_all(ast.Param))
        if isinstance(statement, ast.Let):
            self._unused.discard(statement.name.text)

    def warnings(self) -> Iterator[str]:
        """Yield a message for each name that seems misspelled. Call this after the last statement."""
        for name in sorted(self._unused):
            if meant := nearest(name, sorted(self.defaulted)):
                yield f"parameter {name} was not used, and {meant} kept its default value; did you mean {meant}?"
