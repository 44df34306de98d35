"""Refuse a misspelled parameter name, as in ``--set day=30``, which would leave ``LET days DEFAULT …`` at its default.

An unused name alone is not a mistake, because a caller may pass the same parameters to many scripts. So the scripts
are searched before they run. A pipe can't be read twice, and is checked when it reaches each LET instead.
"""

from __future__ import annotations

import os
from collections.abc import Iterable

from kvql import ast, errors
from kvql.language.names import likely_meant, nearest
from kvql.parser import Parsed
from kvql.scripts.reading import Text, open_file


class GivenNames:
    """Records how scripts use the parameters that the caller has given."""

    def __init__(self, names: Iterable[str]) -> None:
        self._given = frozenset(names)
        self._unused = set(self._given)
        self._defaulted: set[str] = set()
        self._searched: set[str] = set()
        self._is_complete = True
        """Whether every script could be searched."""

    def search(self, text: Text, *, will_run: bool = True) -> None:
        """Note the parameters and defaults of a script, and of those that it includes."""
        for item in text.read(columnar=True):
            if not self._unused:
                return
            if not isinstance(item, Parsed):
                continue
            self.note_uses(item)
            match item.statement:
                case ast.Let(is_default=True, name=name) if will_run and name.text not in self._given:
                    self._defaulted.add(name.text)
                case ast.SourceFile(path=ast.Literal(value=str(path))):
                    self.search_file(text.beside(path), will_run=will_run)
                case ast.SourceFile():
                    self._is_complete = False

    def search_file(self, path: str, *, will_run: bool = True) -> None:
        if not (os.path.isfile(path) and os.access(path, os.R_OK)):
            self._is_complete = False
        elif (place := os.path.realpath(path)) not in self._searched:
            self._searched.add(place)
            with open_file(path) as text:
                self.search(text, will_run=will_run)

    def note_uses(self, item: Parsed) -> None:
        statement = item.statement
        # searching the text is much faster than searching the tree
        if statement is not None and any(f":{name}" in item.text for name in self._unused):
            self._unused.difference_update(parameter.name for parameter in statement.find_all(ast.Param))
        if isinstance(statement, ast.Let):
            self._unused.discard(statement.name.text)

    def check(self) -> None:
        """Raise 22023 if a name seems misspelled. Call this after searching all scripts."""
        # a script that we haven't seen may still use the name, so only an obvious typo counts then
        similar = nearest if self._is_complete else likely_meant
        for name in sorted(self._unused):
            if meant := similar(name, sorted(self._defaulted)):
                raise _misspelled(name, meant)

    def check_default(self, variable: str) -> None:
        """Raise 22023 if a variable that is about to take its default was probably meant by an unused name."""
        for name in sorted(self._unused):
            if likely_meant(name, [variable]):
                raise _misspelled(name, variable)


def _misspelled(name: str, meant: str) -> errors.Error:
    message = f"parameter {name} is not used, and {meant} would keep its default value"
    return errors.error(errors.INVALID, message, hint=f"did you mean {meant}? If not, remove {name}")
