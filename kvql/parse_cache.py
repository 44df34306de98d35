"""Cache parsed statements by their exact text, because applications run the same few statements many times."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvql import ast
from kvql.compiler import Given, compile_statement
from kvql.support.imports import load
from kvql.support.recent import Recent
from kvql.v1 import kvql_pb2 as pb

if TYPE_CHECKING:
    from kvql.compiler.single_keys import SingleKeyTemplate
    from kvql.compiler.templates import Template

GET: Final = ast.Get((ast.Param(0),))
"""The statement of ``Connection.get``. As a text, it would load the parser, and would be parsed again for the position
of each key that is not found."""
GET_TEXT: Final = "\0get"
"""Takes the place of its text."""
SQL_VERBS: Final = frozenset({"SELECT", "INSERT", "UPDATE", "DELETE"})
_PLANNED: Final = frozenset({"select", "insert", "update_rows", "delete_rows"})
_TEXTS_MAX: Final = 512
_LENGTH_MAX: Final = 4096


def mark_parameters(request: pb.Request, parameters: Given) -> None:
    """Tell the server that a SQL statement has parameters, so that it prepares the statement at once."""
    if parameters and request.WhichOneof("command") in _PLANNED:
        request.has_parameters = True


class Texts:
    """A cache of parsed statements. It finds a statement by its exact text."""

    def __init__(self) -> None:
        self._known: Recent[str, ast.Statement] = Recent(_TEXTS_MAX)
        self._single_keys: Recent[str, SingleKeyTemplate | None] = Recent(_TEXTS_MAX)
        self._last: tuple[ast.Statement, SingleKeyTemplate | None] | None = None
        self._validated: ast.Statement | None = None
        self.templates: dict[str, Template] = {}
        self._compiled: dict[str, int] = {}
        """How often each text without a template was compiled."""

    def validated(self, tree: ast.Statement) -> ast.Statement:
        """Validate a tree that an application has passed. Skip the check if the same tree is executed again."""
        if tree is not self._validated:
            load("kvql.compiler.validation")
            from kvql.compiler.validation import executable

            self._validated = executable(tree)
        return self._validated

    def single_key(self, text: str | ast.Statement) -> SingleKeyTemplate | None:
        """Return the prepared form of a statement on one key, such as ``GET $1``. Its parameters are added later.

        Return None for any other statement.
        """
        if not isinstance(text, str):
            if self._last is None or self._last[0] is not text:
                from kvql.compiler.single_keys import single_key_template

                self._last = text, single_key_template(text)
            return self._last[1]
        try:
            return self._single_keys[text]
        except KeyError:
            from kvql.compiler.single_keys import single_key_template

            shape = single_key_template(self.one(text))
            if text in self._known:
                self._single_keys[text] = shape
            return shape

    def template(self, statement: ast.Statement, text: str | None) -> Template | None:
        """Return the template of a statement, if it was compiled from the same ``text`` repeatedly."""
        if statement is GET:
            return self.templates.get(GET_TEXT)
        return self.templates.get(text) if text is not None and self._known.get(text) is statement else None

    def request(self, statement: ast.Statement, parameters: Given, text: str | None) -> pb.Request:
        """Compile a statement. If it was parsed from the same ``text`` before, only insert the parameters."""
        if statement is GET:
            text = GET_TEXT
        elif text is None or self._known.get(text) is not statement:
            return compile_statement(statement, parameters)
        template = self.templates.get(text)
        if template is not None and (values := template.values(parameters)) is not None:
            return template.bind(values)
        request = compile_statement(statement, parameters)
        if len(self._compiled) >= _TEXTS_MAX:
            self._compiled.clear()
            self.templates.clear()
        count = self._compiled[text] = self._compiled.get(text, 0) + 1
        if template is None and count > 1 and not count & (count - 1):  # the next parameters may be more usual
            from kvql.compiler.templates import template_of

            if (template := template_of(statement, parameters, request)) is not None:
                template.is_lenient, self.templates[text] = statement is GET, template
        return request

    def known(self, text: str) -> ast.Statement | None:
        """Return the statement of a text that has been parsed recently."""
        return self._known.get(text)

    def one(self, text: str) -> ast.Statement:
        """Parse a text that contains exactly one statement.

        Fail with a syntax error (42601) if it has none or several.
        """
        if (known := self._known.get(text)) is not None:
            return known
        load("kvql.parser.scripts")  # unlike the import alone, this defers garbage collection and signal handlers
        from kvql.parser.scripts import only_statement, parse

        statement = only_statement(text, parse(text))
        if len(text) <= _LENGTH_MAX:
            self._known[text] = statement
        return statement
