"""Find the numbered scripts of ``kvql migrate``, and check them before any of them runs."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from kvql import ast, errors
from kvql.client.lane import ends_transaction
from kvql.errors import Error
from kvql.result import Notice
from kvql.scripts.reading import Text, open_file
from kvql.span import Position
from kvql_shell.display.output import Output
from kvql_shell.exits import Misuse

_NUMBERED: Final = re.compile(r"([0-9]+)(?![0-9]|\.[0-9]).*\.kvql", re.IGNORECASE | re.DOTALL)
_DIGITS_MAX: Final = 18


@dataclass(frozen=True, slots=True)
class Migration:
    """A numbered script. It is read once, so the text that runs is the one whose checksum is recorded."""

    version: int
    path: str
    content: str

    @property
    def name(self) -> str:
        return os.path.basename(self.path)

    @property
    def checksum(self) -> str:
        """The SHA-256 of the text. It ignores the kind of line ends, which Git may change."""
        text = self.content.removeprefix("\ufeff").replace("\r\n", "\n")
        return hashlib.sha256(text.encode()).hexdigest()

    def text(self) -> Text:
        return Text(iter((self.content,)), self.path, pipelined=True)

    def mistakes(self) -> Iterator[tuple[Error, Position]]:
        """Yield the errors that can be found without a store, each with the position of its statement."""
        text = self.text()
        for item in text.statements():
            error = item.error if item.statement is None else refusal(item.statement)
            if error is not None:
                yield error.at(None, item.text or None), text.positions.at(item.span.start)


def refusal(statement: ast.Statement) -> Error | None:
    """Return an error for a statement that would separate a script from its record, or never end."""
    if isinstance(statement, ast.Begin) or ends_transaction(statement):
        message = "a migration cannot begin or end a transaction"
        hint = "remove BEGIN, COMMIT and ROLLBACK: each script runs in a transaction"
        return errors.error(errors.ACTIVE_TRANSACTION, message, hint=hint, span=statement.span)
    if isinstance(statement, ast.Watch):
        return errors.error(errors.NOT_SUPPORTED, "a migration cannot contain WATCH", span=statement.span)
    return None


def find(folder: str, output: Output) -> list[Migration]:
    """Return the scripts of a folder in the order of their numbers. Raise ``Misuse`` if this order is not clear."""
    if not os.path.isdir(folder):
        raise Misuse(f"{folder} is not a folder; write: kvql migrate FOLDER TARGET")
    found: dict[int, Migration] = {}
    for name in sorted(os.listdir(folder)):
        path = os.path.join(folder, name)
        numbered = _NUMBERED.fullmatch(name)
        if numbered is None:
            if name.lower().endswith((".kvql", ".sql")) and not name.startswith("."):
                output.notice(Notice(f"{path} is left out: its name is not like 001_users.kvql"))
            continue
        if len(numbered[1].lstrip("0")) > _DIGITS_MAX:
            raise Misuse(f"{path}: the number of a script has at most {_DIGITS_MAX} digits")
        version = int(numbered[1])
        if version in found:
            raise Misuse(f"{found[version].path} and {path} have the same number; rename the one that has not run")
        found[version] = Migration(version, path, _content(path))
    if not found:
        raise Misuse(f"{folder} has no script with a name like 001_users.kvql; write: kvql migrate FOLDER TARGET")
    return [found[version] for version in sorted(found)]


def _content(path: str) -> str:
    try:
        with open_file(path) as text:
            return "".join(text.chunks)
    except Error as e:
        raise Misuse(e.message if path in e.message else f"{path}: {e.message}") from None
