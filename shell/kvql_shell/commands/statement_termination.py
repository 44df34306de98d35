"""Decide whether Enter runs a complete statement that has no ``;``, or begins a new line."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from kvql import ast, errors, parser
from kvql.client import Client
from kvql.node import changed
from kvql.parser.assist import is_in_comment
from kvql_shell.render.terminal_text import safe
from kvql_shell.scripts import questions
from kvql_shell.session import Session

_TIMEOUT_S: Final = 2.0
"""How long Enter waits at most to learn whether the namespace is empty."""


class Endings:
    """With ``multi_line``, all statements but the short forms wait for their ``;``."""

    def __init__(self, session: Session, parameters: dict[str, Any], *, multi_line: bool) -> None:
        self.multi_line = multi_line
        self._session = session
        self._parameters = parameters
        self._first_namespace = session.client.namespace
        self._is_unused: bool | None = None
        self._tables: dict[str, bool] = {}
        """Whether a table exists, for each name that was asked for."""

    def forget(self) -> None:
        """Forget what the store has answered. Call this after each entry."""
        self._tables.clear()
        self._is_unused = None

    def reason_to_wait(self, text: str) -> str:
        """Return what the user must type to end the last statement of ``text``. It is empty if Enter runs it."""
        if "/*" in text and is_in_comment(text) and not parser.is_complete(text):
            return "waiting for */ to close the comment"
        reason = self._reason(text)
        return reason if reason and parser.is_complete(text) else ""  # in an open string, a `;` would end nothing

    def _reason(self, text: str) -> str:
        if questions.lacks_end(text):
            return questions.NEEDS_END
        *earlier, statement = questions.unended(text) or (None,)
        if isinstance(statement, ast.UpdateKey) and self._may_name_table(statement, text):
            return "add SET, or type ; to update the key with this name"
        if statement is None or isinstance(statement, ast.ShortQuery | ast.ShortWrite | ast.Use | ast.Take):
            return ""
        if self.multi_line:
            return "type ; to run this statement"
        # earlier statements may choose a namespace, or fill it
        if not earlier and self._reads_namespace(statement) and self._namespace_is_unused():
            return f"add FROM, or type ; to query the empty namespace {safe(self._first_namespace)}"
        return ""

    def _may_name_table(self, statement: ast.UpdateKey, text: str) -> bool:
        """Return whether ``UPDATE a b`` may be the first line of an UPDATE of the table ``a`` with the alias ``b``."""
        key, value = statement.pair.key, statement.pair.value
        if statement.comment is not None or not isinstance(key, ast.Literal) or not isinstance(value, ast.Literal):
            return False
        if not isinstance(value.value, str) or not value.value.isidentifier() or f"'{value.value}'" in text:
            return False
        name = str(key.value)
        if name not in self._tables:
            self._tables[name] = False
            with suppress(errors.Error), questions.outside(self._session.client) as other:
                list(other.run(ast.ShowKeys(ast.Name(name), limit=ast.Literal(1)), timeout=_TIMEOUT_S).rows)
                self._tables[name] = True
        return self._tables[name]

    def _reads_namespace(self, statement: ast.Statement) -> bool:
        """Return whether a statement ends in a SELECT that has no FROM, and reads the namespace in use."""
        from kvql.compiler import compile_statement

        query = statement.statement if isinstance(statement, ast.Explain) else statement
        while isinstance(query, ast.Select) and isinstance(query.source, ast.Combined):
            query = query.source.steps[-1].select
        if not isinstance(query, ast.Select) or query.source is not None:
            return False
        try:
            return compile_statement(changed(query, with_=None), self._parameters).select.from_session
        except errors.Error:  # the statement reports it
            return False

    def _namespace_is_unused(self) -> bool:
        """Return whether the user has not chosen the namespace with USE or by opening a file, and it has no pairs."""
        if self._session.file is not None or self._session.client.namespace != self._first_namespace:
            return False
        if self._is_unused is None:
            self._is_unused = False
            # after an error, the statement runs and reports it
            with suppress(errors.Error), questions.outside(self._session.client) as other:
                self._is_unused = _lacks_pairs(other)
        return self._is_unused


def _lacks_pairs(client: Client) -> bool:
    try:
        return not list(client.run(ast.ShowKeys(limit=ast.Literal(1)), timeout=_TIMEOUT_S).rows)
    except errors.Error as e:
        if e.sqlstate != errors.NO_SUCH_NAMESPACE:
            raise
        return True
