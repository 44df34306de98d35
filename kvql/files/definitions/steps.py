"""Parse and run statements under the rules of a given dialect."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from kvql import ast
from kvql.errors import Error, Reason
from kvql.files.host import Session
from kvql.language.dialects import KVQL, Dialect
from kvql.language.full_names import full_name, schema_of
from kvql.node import changed, found
from kvql.parser import parse
from kvql.result import Result


def only(text: str, dialect: Dialect = KVQL) -> Any:
    """Return the statement of a text. Raise ValueError if it has several, or an ALTER with several actions."""
    [statement] = parse(text, postgres=dialect.postgres)
    if len(getattr(statement, "actions", ())) > 1:
        raise ValueError(text)
    return statement


@contextmanager
def under_rules(session: Session, dialect: Dialect) -> Iterator[None]:
    """Run the statements of the block in a dialect."""
    before = session.dialect
    session.dialect = dialect
    try:
        yield
    finally:
        session.dialect = before


class Step(NamedTuple):
    """A statement, and the rules under which it must run."""

    statement: ast.Statement
    dialect: Dialect = KVQL

    @property
    def needs_pragma(self) -> bool:
        """Whether a script must name the rules. The frozen ones only matter if the statement computes something."""
        computes = any(found(self.statement, kind) for kind in (ast.Chain, ast.Call, ast.Cast, ast.Index))
        computes |= any(len(column.parts) > 1 for column in found(self.statement, ast.Column))
        computes |= any("~" in test.operator for test in found(self.statement, ast.Compare))
        is_query = bool(found(self.statement, ast.Select))
        is_partial = isinstance(self.statement, ast.CreateIndex) and self.statement.where is not None
        return self.dialect is not KVQL and (computes or is_query or is_partial or not self.dialect.has_editions)

    def run(self, session: Session) -> Result:
        index = self.statement
        if isinstance(index, ast.CreateIndex) and index.name is not None and self.dialect.has_global_index_names:
            return _create_index(session, index, index.name, self.dialect)
        return _run(session, self.statement, self.dialect)


def _run(session: Session, statement: ast.Statement, dialect: Dialect) -> Result:
    with under_rules(session, dialect):
        return session.run(statement)


def _create_index(session: Session, index: ast.CreateIndex, name: ast.Name, dialect: Dialect) -> Result:
    """Create an index with its name, although the original has that name too, and the dialect forbids this.

    The expressions need their dialect, but the name does not. So the index gets it under KVQL's rules.
    """
    result = _run(session, changed(index, if_not_exists=True), dialect)
    if not any(notice.reason == Reason.SKIPPED for notice in result.notices):
        return result
    free = ast.Name(f"copied_{os.urandom(8).hex()}")
    result = _run(session, changed(index, name=free), dialect)
    whole = ast.Name(full_name(schema_of(index.namespace.text), free.text))
    try:
        _run(session, ast.Alter("INDEX", whole, (ast.Alteration("RENAME", new_name=name),)), KVQL)
    except Error:
        with suppress(Error):  # a transaction has failed as a whole
            _run(session, ast.DropIndex(free, index.namespace), KVQL)
        raise
    return result
