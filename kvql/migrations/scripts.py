"""Find the numbered scripts of a folder, and check them before any of them runs.

Nothing runs if the folder has a script that would be skipped, such as one without a number. Subfolders and names like
``001_users.down.sql`` are ignored. A pending script with a lower number than an applied one runs with a notice.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple

from kvql import ast, errors
from kvql.client.lane import ends_transaction
from kvql.errors import Error
from kvql.migrations import checksums
from kvql.protocol import phrases
from kvql.result import Notice
from kvql.scripts.programs import placed
from kvql.scripts.reading import Text, open_file
from kvql.span import Span

_NUMBERED: Final = re.compile(r"([0-9]+)(?![0-9]|\.[0-9]).*\.(?:kvql|sql)", re.IGNORECASE | re.DOTALL)
_DIGITS_MAX: Final = 18
_DOWN_FILE: Final = re.compile(r"\.(?:down|undo|rollback)\.", re.IGNORECASE)
"""Matches a part of the name of a file that undoes another, as golang-migrate, Postgrator and yoyo write it."""
_DOWN_MARK: Final = re.compile(
    r"""(?:--+|/\*+)\s*(?:
        (?:migrate\s*:\s*down|\+\s*(?:goose|migrate|micrate)\s+down|//\s*@undo|!downs)\b.*  # dbmate, goose, MyBatis
        | (?::?down(?:\s+migration)?:?|create\ above\ /\ drop\ below)[\s*/-]*  # node-pg-migrate, tern
    )""",
    re.IGNORECASE | re.VERBOSE | re.DOTALL,
)
"""Matches a comment after which another tool expects the statements that undo the script."""
_MAY_HAVE_MARK: Final = re.compile(r"down|@undo|drop below", re.IGNORECASE)
ABOUT_RIGHTS: Final = (
    ast.CreateUser, ast.AlterUser, ast.DropUser, ast.CreateRole, ast.DropRole, ast.Grant, ast.GrantRole,
    ast.AcceptChanges,
)  # fmt: skip


@dataclass(frozen=True)
class Migration:
    """A numbered script. It is read once, so the text that runs is the one whose checksum is recorded."""

    version: int
    path: str
    content: str

    @property
    def name(self) -> str:
        return os.path.basename(self.path)

    @cached_property
    def checksum(self) -> str:
        return checksums.checksum(self.content)

    @cached_property
    def fingerprint(self) -> str:
        return checksums.fingerprint(self.content)

    @property
    def changes_rights(self) -> bool:
        """Whether the script has a statement about users or rights, which no undo takes back."""
        return any(isinstance(item.statement, ABOUT_RIGHTS) for item in self.text().statements())

    def text(self) -> Text:
        return Text(iter((self.content,)), self.path, pipelined=True)

    def mistakes(self) -> Iterator[Error]:
        """Yield the errors that can be found without a store, each with its file and position."""
        text = self.text()
        for item in text.statements():
            error = item.error if item.statement is None else refusal(item.statement)
            if error is not None:
                yield placed(error.at(None, item.text or None), text, item.span.start)
        if (error := self.down_section()) is not None:
            yield error

    def down_section(self) -> Error | None:
        """Return an error if the script has statements that are meant to undo it. Its span counts from the start."""
        if is_down_file(self.name):
            message = f"{self.path} looks like a down migration, which is not supported"
            return errors.error(errors.NOT_SUPPORTED, message, hint="move it out of the folder, or rename it")
        if not _MAY_HAVE_MARK.search(self.content):
            return None
        mark = None
        for piece in checksums.pieces(self.content):
            if mark is None and piece.is_comment and _DOWN_MARK.fullmatch(piece.text):
                mark = piece
            elif mark is not None and not piece.is_comment and piece.text != ";":
                error = errors.error(
                    errors.NOT_SUPPORTED,
                    "a migration cannot have a down section, because those statements would also be run",
                    hint="remove the statements after this comment",
                    span=Span(mark.start, mark.start + len(mark.text)),
                    source=self.content,
                )
                return placed(error, self.text(), 0)
        return None


def refusal(statement: ast.Statement) -> Error | None:
    """Return an error for a statement that would separate a script from its record, or never end."""
    if isinstance(statement, ast.Begin) or ends_transaction(statement):
        message = "a migration cannot begin or end a transaction"
        hint = "remove BEGIN, COMMIT and ROLLBACK: each script runs in a transaction"
        return errors.error(errors.ACTIVE_TRANSACTION, message, hint=hint, span=statement.span)
    if isinstance(statement, ast.Watch):
        return errors.error(errors.NOT_SUPPORTED, "a migration cannot contain WATCH", span=statement.span)
    return None


def version_of(name: str) -> int | None:
    """Return the number in the name of a script, or None if it has none."""
    numbered = _NUMBERED.fullmatch(name)
    return None if numbered is None else int(numbered[1])


def is_down_file(name: str) -> bool:
    return _DOWN_FILE.search(name) is not None


class Folder(NamedTuple):
    """The scripts of a folder in the order of their numbers, and a notice for each file that is left out."""

    migrations: list[Migration]
    notices: list[Notice]


def find(folder: str, *, takes_sql: bool, sql_option: str, applies: bool = True, may_be_empty: bool = False) -> Folder:
    """Read the scripts of a folder. Raise an error if their order is not clear, or if a script would be left out.

    ``sql_option`` is what the user must write for ``takes_sql``. Unless the caller ``applies`` the scripts, one that is
    left out only gets a notice.
    """
    if not os.path.isdir(folder):
        raise errors.error(errors.NO_SUCH_FILE, f"{folder} is not a folder").about(subject=folder)
    names = sorted(os.listdir(folder))
    ups = {version_of(name) for name in names if not is_down_file(name)}
    found: dict[int, Migration] = {}
    notices: list[Notice] = []
    left_out: list[str] = []
    for name in names:
        path = os.path.join(folder, name)
        version = version_of(name)
        is_sql = name.lower().endswith(".sql")
        if version is None:
            if (is_sql or name.lower().endswith(".kvql")) and not name.startswith(".") and os.path.isfile(path):
                left_out.append(name)
        elif is_down_file(name) and version in ups:
            notices.append(Notice(f"{path} was skipped: it is a down migration"))
        elif is_sql and not takes_sql:
            left_out.append(name)
        elif version >= 10**_DIGITS_MAX:
            raise errors.error(
                errors.INVALID, f"{path}: the migration number is too long (the limit is {_DIGITS_MAX} digits)"
            )
        elif version in found:
            message = f"{found[version].path} and {path} have the same number"
            raise errors.error(errors.INVALID, message, hint="renumber the script that has not been applied yet")
        else:
            found[version] = read(version, path)
    if not found and not may_be_empty and not any(map(version_of, left_out)):
        message = f"{folder} has no script with a name like 001_users.kvql"
        raise errors.error(errors.NO_SUCH_FILE, message).about(subject=folder)
    for name in _not_included(folder, left_out, list(found.values())):
        error = _would_be_skipped(folder, name, sql_option)
        if applies:
            raise error
        notices.append(Notice(error.message, error.hint))
    return Folder([found[version] for version in sorted(found)], notices)


def _not_included(folder: str, names: list[str], scripts: list[Migration]) -> list[str]:
    """Return the files that no script names, for example after SOURCE or IMPORT, not even through another file."""
    waiting = list(scripts)
    while waiting and names:
        content = waiting.pop().content
        if not any(name in content for name in names):
            continue
        words = [piece.text for piece in checksums.pieces(content) if not piece.is_comment]
        included = [name for name in names if any(f"'{name}'" in word or f"/{name}'" in word for word in words)]
        waiting += [read(0, os.path.join(folder, name)) for name in included]
        names = [name for name in names if name not in included]
    return names


def _would_be_skipped(folder: str, name: str, sql_option: str) -> Error:
    if version_of(name) is None:
        reason = "its name is not like 001_users.kvql"
        hint = "rename it, or move it to another folder"
    else:
        reason = "its name ends in .sql"
        hint = f"to apply it, add {sql_option}; otherwise move it to another folder"
    return errors.error(errors.INVALID, f"{os.path.join(folder, name)} would be skipped, because {reason}", hint=hint)


def read(version: int, path: str) -> Migration:
    try:
        with open_file(path) as text:
            return Migration(version, path, "".join(text.chunks))
    except Error as e:
        raise errors.error(e.sqlstate, phrases.with_path(e.message, path)) from None
