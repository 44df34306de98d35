"""Compile GET, PUT and UPSERT of one key in a short form, which consists of a mode, a key and a value.

Programs with many asyncio tasks send mostly such statements. A request for each one would cost more time than the work
itself. Many statements in the short form fit into one request (see ``transport.single_keys``). Statements with a time
to live, a comment, an expression, a large value or named parameters cannot have this form.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final, NamedTuple

from kvql import ast
from kvql.compiler.parameters import Given
from kvql.compiler.statements import MODES
from kvql.errors import Error
from kvql.protocol.fast_path_fields import Handled
from kvql.values import from_python
from kvql.values.json_text import length_of
from kvql.values.limits import check_text

GET: Final = 0
"""The number that stands for GET in the short form of a statement. PUT and UPSERT have the numbers of
``pb.WriteMode``."""
TEXT_LENGTH_MAX: Final = 4096
"""The maximum length of a TEXT, JSON or BYTES value for a statement that shares a request with others. A statement with
a longer value is sent in a request of its own, which costs little in comparison."""
_HANDLED: Final = Handled(Get="keys", Put="pairs", Upsert="pairs", Pair="key value")


@dataclass(slots=True)
class SingleKeyStatement:
    mode: int
    key: str
    value: Any
    size: int
    """The approximate size of the statement in a request, in bytes."""


class SingleKeyTemplate(NamedTuple):
    """A parsed GET, PUT or UPSERT of one key, which can be used again and again with other parameter values.

    ``key_index`` and ``value_index`` say which parameter is the key and which the value. They are None for a constant.
    """

    mode: int
    key_index: int | None
    value_index: int | None
    key: Any
    value: Any
    width: int
    """The number of parameter values that the statement needs."""

    def bind(self, parameters: Given) -> SingleKeyStatement | None:
        """Return the statement as a mode, a key and a value, with these parameter values inserted.

        Return None if this form does not allow the values, for example a very long text. ``compile_statement`` then
        handles it.
        """
        given = () if parameters is None else parameters
        if not isinstance(given, (list, tuple)) or len(given) != self.width:
            return None
        key = self.key if self.key_index is None else given[self.key_index]
        if type(key) is not str:
            return None
        try:
            if not key.isascii():
                check_text(key)
            if self.mode == GET:
                return SingleKeyStatement(GET, key, None, 16 + len(key))
            value = from_python(self.value if self.value_index is None else given[self.value_index])
        except Error:
            return None
        if type(value) is timedelta or (length := length_of(value)) > TEXT_LENGTH_MAX:
            return None
        return SingleKeyStatement(self.mode, key, value, 16 + len(key) + length)


def single_key_template(statement: ast.Statement) -> SingleKeyTemplate | None:
    """Return a reusable form of a GET, PUT or UPSERT of one key. Return None for any other statement."""
    if not _HANDLED.covers(statement):
        return None
    value: ast.Expression = ast.Literal(None)
    if type(statement) is ast.Get:
        if len(statement.keys) != 1:
            return None
        mode, key = GET, statement.keys[0]
    elif isinstance(statement, ast.Put | ast.Upsert):
        if len(statement.pairs) != 1 or not _HANDLED.covers(statement.pairs[0]):
            return None
        mode, pair = MODES[type(statement)], statement.pairs[0]
        key, value = pair.key, pair.value
    else:
        return None
    operands: list[Any] = [key, value]
    indexes = [getattr(one, "name", None) for one in operands]
    if not {ast.Literal, ast.Param}.issuperset(map(type, operands)) or str in map(type, indexes):
        return None
    constants = [getattr(one, "value", None) for one in operands]
    width = max((index + 1 for index in indexes if index is not None), default=0)
    return SingleKeyTemplate(mode, indexes[0], indexes[1], constants[0], constants[1], width)
