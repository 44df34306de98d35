"""Check a numbered script after the earlier ones of its folder, as ``kvql migrate`` would run it."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from kvql.errors import Error
from kvql.migrations import scripts
from kvql.migrations.scripts import Migration
from kvql.scripts.reading import Text
from kvql_shell.checking.script import Checker, Mistake

if TYPE_CHECKING:
    from kvql_shell.checking.schema import Schema


def is_numbered(path: str) -> bool:
    return _version(os.path.basename(path)) is not None


def _version(name: str) -> int | None:
    return None if scripts.is_down_file(name) else scripts.version_of(name)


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

    def mistakes(self, path: str, text: Text) -> Iterator[Mistake]:
        """Yield the errors of a script. It is fastest to ask in the order of the numbers."""
        is_pending = self.status(path) == "pending"
        checker = self._after_earlier(path, is_pending=is_pending)
        self._checked.append(os.path.basename(path))
        # only a store can tell migrations from other numbered scripts, which may contain BEGIN
        is_migration = is_pending and any(status != "pending" for status in self._statuses.values())
        yield from checker.mistakes(text, follows=True, refusal=scripts.refusal if is_migration else None)

    def down_section(self, path: str, content: str | None = None) -> Error | None:
        """Return the error for a pending script with a down section. ``content`` replaces the text of its file."""
        one = self._scripts.get(os.path.basename(path)) if content is None else Migration(0, path, content)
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
