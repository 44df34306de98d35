"""Carry each part of a definition in the dialect in which it was declared, so that a copy has exactly its meaning.

The usual rows of DESCRIBE are translated for KVQL's rules, which is not always exact. They serve to compare two
definitions, and they are all that an older server or export has.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from kvql import ast
from kvql.dialects import KVQL, POSTGRES, Dialect
from kvql.files.host import Session
from kvql.parser import parse
from kvql.result import Result

_DIALECTS: Final = {one.name: one for one in (KVQL, POSTGRES)}


def only(text: str, dialect: Dialect = KVQL) -> Any:
    """Return the statement of a text. Raise ValueError if it has several, or an ALTER with several actions."""
    [statement] = parse(text, postgres=dialect.postgres)
    if len(getattr(statement, "actions", ())) > 1:
        raise ValueError(text)
    return statement


class Step(NamedTuple):
    """A statement, and the rules under which it must run."""

    statement: ast.Statement
    dialect: Dialect = KVQL

    def run(self, session: Session) -> Result:
        before = session.dialect
        session.dialect = self.dialect
        try:
            return session.run(self.statement)
        finally:
            session.dialect = before


@dataclass(frozen=True, slots=True)
class Declared:
    """The name of the dialect and the text of each part, such as ``index by_name``, ``column tag`` or ``view``."""

    parts: dict[str, tuple[str, str]] = field(default_factory=dict)
    is_known: bool = field(default=False, compare=False)
    """Whether the server has told the dialects. Older ones do not."""

    @classmethod
    def of_rows(cls, rows: Iterable[tuple[Any, ...]]) -> Declared:
        own = [row for row in rows if row[0] in _DIALECTS]
        return cls({name: (kind, text) for kind, name, text in own if name}, bool(own))

    @classmethod
    def of_json(cls, found: dict[str, Any]) -> Declared:
        """Read ``parts``. Raise ValueError, TypeError or AttributeError if they are damaged."""
        parts = {name: (kind, text) for name, (kind, text) in found.items()}
        if not all(kind in _DIALECTS and text.encode() for kind, text in parts.values()):
            raise ValueError(found)
        return cls(parts)

    def text(self, part: str, usual: str) -> tuple[Dialect, str]:
        """Return the dialect and the text of a part. ``usual`` is its text in the usual rows."""
        kind, text = self.parts.get(part, (KVQL.name, usual))
        return _DIALECTS[kind], text
