"""Check a numbered script after the earlier ones of its folder, as ``kvql migrate`` would run it."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.errors import Error
from kvql.migrations import scripts
from kvql.migrations.scripts import Migration
from kvql.scripts.reading import Text
from kvql_shell.script_check.script import ERRORS_MAX, Checker, Mistake

if TYPE_CHECKING:
    from kvql_shell.script_check.schema import Schema

_DUPLICATES: Final = (errors.DUPLICATE_NAMESPACE, errors.DUPLICATE_INDEX, errors.DUPLICATE_USER)
"""The codes for an object of any kind that exists already."""


def is_numbered(path: str) -> bool:
    return _version(os.path.basename(path)) is not None


def _version(name: str) -> int | None:
    return None if scripts.is_down_file(name) else scripts.version_of(name)


def _is_duplicate(mistake: Mistake) -> bool:
    return mistake.error.sqlstate in _DUPLICATES


class Series:
    """The numbered scripts of a folder. With ``schema``, a pending one begins with the store's tables."""

    def __init__(self, folder: str, schema: Schema | None) -> None:
        self._schema = schema
        self._scripts: dict[str, Migration] = {}
        names: list[str] = []
        with suppress(OSError):
            names = os.listdir(folder or os.curdir)
        for version, name in sorted((version, name) for name in names if (version := _version(name)) is not None):
            path = os.path.join(folder, name)
            with suppress(Error):  # its own check reports this
                if os.path.isfile(path):
                    self._scripts[name] = scripts.read(version, path)
        self._statuses = {name: self._status(one) for name, one in self._scripts.items()}
        self._checker: Checker | None = None
        self._is_for_pending = False
        self._checked: list[str] = []
        """The scripts that the checker has seen, in order."""
        self.are_independent = False
        """Whether a script creates something again, as dumps and lessons do. From then on, each is checked alone."""

    def close(self) -> None:
        if self._checker is not None:
            self._checker.close()
            self._checker = None

    def _status(self, one: Migration) -> str:
        record = None if self._schema is None else self._schema.records.get(one.version)
        if record is not None and record.matches(one):
            return "applied"
        # a record with another name and another text probably belongs to another folder
        return "changed" if record is not None and record.name == one.name else "pending"

    def status(self, path: str) -> str:
        """Return whether a script is ``pending``, ``applied`` or ``changed``."""
        return self._statuses.get(os.path.basename(path), "pending")

    @staticmethod
    def order(path: str) -> int:
        return scripts.version_of(os.path.basename(path)) or 0

    def mistakes(self, path: str, text: Text, content: str | None = None) -> Iterator[Mistake]:
        """Yield the errors of a script. ``content`` is that of ``text``, if it differs from the file.

        It is fastest to ask in the order of the numbers.
        """
        is_pending = self.status(path) == "pending"
        checker = self._after_earlier(path, is_pending=is_pending)
        is_first = not self._checked
        self._checked.append(os.path.basename(path))
        # only a store can tell migrations from other numbered scripts, which may contain BEGIN
        are_migrations = any(status != "pending" for status in self._statuses.values())
        refusal = scripts.refusal if are_migrations and is_pending else None
        found = list(islice(checker.mistakes(text, follows=True, refusal=refusal), ERRORS_MAX + 1))
        one = self._script(path, content)
        if one is None or is_first or are_migrations or not any(map(_is_duplicate, found)):
            yield from found
            return
        self.are_independent = True
        again = one.text()
        for mistake in self._after_earlier(path, is_pending=True).mistakes(again, follows=True):
            yield mistake._replace(text=text) if mistake.text is again else mistake

    def _script(self, path: str, content: str | None) -> Migration | None:
        return self._scripts.get(os.path.basename(path)) if content is None else Migration(0, path, content)

    def down_section(self, path: str, content: str | None = None) -> Error | None:
        """Return the error for a pending script with a down section. ``content`` replaces the text of its file."""
        one = self._script(path, content)
        return one.down_section() if one is not None and self.status(path) == "pending" else None

    def checker(self) -> Checker:
        """Return the checker of the last call of ``mistakes``."""
        assert self._checker is not None
        return self._checker

    def _after_earlier(self, path: str, *, is_pending: bool) -> Checker:
        """Return a checker that has seen the scripts before one. For an applied one, it has no store."""
        earlier = [
            name
            for name, one in self._scripts.items()
            if one.version < self.order(path) and (self._statuses[name] == "pending" or not is_pending)
        ]
        if self.are_independent:
            self.close()
            earlier = []
        if (
            self._checker is None
            or is_pending != self._is_for_pending
            or earlier[: len(self._checked)] != self._checked
        ):
            self.close()
            self._checker = Checker(self._schema if is_pending else None)
            self._is_for_pending = is_pending
            self._checked = []
        for name in earlier[len(self._checked) :]:
            self._checked.append(name)
            for _ in self._checker.mistakes(self._scripts[name].text(), follows=True):
                pass
        return self._checker
