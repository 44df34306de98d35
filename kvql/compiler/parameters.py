"""Read the values that a caller passes for the parameters of a statement (``?``, ``?2``, ``:name``).

Keys, comments, durations and limits can be constants or parameters; this module reads and checks both.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, TypeAlias, final

from kvql import ast, errors
from kvql.errors import Error
from kvql.language.dialects import KVQL
from kvql.language.names import counted
from kvql.protocol.commands import COMPUTED_KEY
from kvql.span import Span
from kvql.values import Type, from_python, parse_interval, type_of
from kvql.values.texts import shorten

if TYPE_CHECKING:
    from kvql.compiler.nested import Nested

Given: TypeAlias = "Sequence[Any] | Mapping[str, Any] | None"
"""The parameter values that a caller passes with a statement: a list for ``?``, a dictionary for ``:name``, or None."""

_MILLISECOND: Final = timedelta(milliseconds=1)
_NOTHING: Final[dict[str, Any]] = {}


@final
class Parameters:
    """The values that a caller passed for the parameters of a statement.

    If the caller passed too many values for ``?``, this is probably a mistake, and ``finish`` raises an error. Values
    with names may remain unused: they can be all the variables of a script, or a row of data with more columns.
    """

    __slots__ = ("_nested", "_places", "_python", "_used", "dialect", "names")

    def __init__(self, places: Sequence[Any] = (), names: Mapping[str, Any] = _NOTHING, *, python: bool = True) -> None:
        self._places = places
        self.names = names
        self._python = python
        self._used = 0
        self.dialect = KVQL
        self._nested: Nested | None = None

    @property
    def has_nested(self) -> bool:
        return self._nested is not None

    @property
    def nested(self) -> Nested:
        """The queries inside the statement that is being compiled with these values."""
        from kvql.compiler.nested import Nested

        if self._nested is None:
            self._nested = Nested(self.dialect)
        return self._nested

    def end_nested(self) -> None:
        self._nested = None

    @classmethod
    def of(cls, given: Given) -> Parameters:
        """Check the parameter values of a caller. Refuse a text, because Python would take it for a list of letters."""
        if type(given) is list or type(given) is tuple:
            return cls(given)
        if given is None:
            return cls()
        if isinstance(given, Mapping):
            return cls((), given)
        if isinstance(given, Sequence) and not isinstance(given, str | bytes | bytearray | memoryview):
            return cls(given)
        raise errors.error(
            errors.UNDEFINED_PARAMETER,
            f"parameters must be a list, a tuple or a dict, not {type(given).__name__}",
            hint="to pass a single parameter, use [value]" if isinstance(given, str | bytes | int | float) else None,
        )

    def get(self, param: ast.Param) -> Any:
        """Return the value that the caller passed for a parameter. Raise error 42P02 if there is none."""
        name = param.name
        try:
            if isinstance(name, int):
                value = self._places[name]
                if name >= self._used:
                    self._used = name + 1
            else:
                value = self.names[name]
        except LookupError:
            raise self._missing(param) from None
        if type(value) is str and value.isascii():
            return value
        try:
            return from_python(value)
        except Error as e:
            raise e.at(param.span) from None

    def finish(self, span: Span | None = None) -> None:
        """Raise error 42P02 if the caller passed too many values for ``?``. Call this after the last statement."""
        if len(self._places) > self._used:
            raise errors.error(
                errors.UNDEFINED_PARAMETER,
                f"{counted(len(self._places), 'parameter')} given, but the statement has {self._used or 'none'}",
                hint="pass one value for each ?; a ? inside quotes is not a parameter",
                span=span,
            )

    def hint(self, python: str, other: str) -> str:
        """Return the hint for the caller's language: ``python``, or ``other`` with KVQL's names of types."""
        return python if self._python else other

    def _missing(self, param: ast.Param) -> Error:
        hint: str | None = None
        if isinstance(param.name, str):
            shown = f":{param.name}"
            if not self.names:
                hint = self.hint(f'pass a dict: {{"{param.name}": …}}', "pass the parameters by name")
        else:
            shown = f"?{param.name + 1}"
            hint = f"{counted(len(self._places), 'value')} given"
            if self.names:
                hint = self.hint("pass a list for ?, or use :name", "pass the values by position, or use :name")
        error = errors.error(errors.UNDEFINED_PARAMETER, f"no value for parameter {shown}", hint=hint, span=param.span)
        return error.about(variable=param.name) if isinstance(param.name, str) else error


# ── operands ──────────────────────────────────────────────────────────────────────────────────────────────────────


def value_of(operand: ast.Operand, parameters: Parameters) -> Any:
    """Return the value of a constant, or the value that the caller passed for a parameter."""
    return operand.value if isinstance(operand, ast.Literal) else parameters.get(operand)


def key_of(operand: ast.Expression, parameters: Parameters) -> str:
    """Return the text of a key. Refuse the number 7, because it would be the same key as the text '7'.

    For an expression that the server must compute, return a placeholder. Call this for a command's keys in order."""
    if isinstance(operand, ast.Literal):
        value = operand.value
    elif isinstance(operand, ast.Param):
        value = parameters.get(operand)
    elif (joined := _concatenation(operand, parameters)) is not None:
        return encodable(joined, operand.span)
    else:
        parameters.nested.keys.append(operand)
        return COMPUTED_KEY
    if type(value) is not str:
        hint = parameters.hint("pass str(…)", "pass it as TEXT")
        if isinstance(operand, ast.Literal):
            hint = "put the key in single quotes"
        error = errors.error(
            errors.INVALID, f"a key must be a string, not {kind_of(value)}", hint=hint, span=operand.span, part=1
        )
        if isinstance(operand, ast.Param) and isinstance(operand.name, str):
            raise error.about(key_variable=operand.name)
        raise error
    if not value.isascii() and type(operand) is ast.Literal:
        encodable(value, operand.span)
    return value


def _concatenation(node: ast.Expression, parameters: Parameters) -> str | None:
    """Compute the most common kind of key, a string followed by strings and integers, as in ``'user:' || :id``.

    Return None for any other expression. Computing a key on the server doubles the cost of a short statement.
    """
    if not isinstance(node, ast.Chain) or any(operator != "||" for operator, _ in node.rest):
        return None
    parts: list[str] = []
    for term in (node.first, *[term for _, term in node.rest]):
        value = value_of(term, parameters) if isinstance(term, ast.Operand) else None
        if type(value) is not str and not (parts and type(value) is int):
            return None
        parts.append(str(value))
    return "".join(parts)


def encodable(text: str, span: Span | None) -> str:
    """Return ``text`` if it is valid Unicode. Otherwise raise error 22023 with its position in the statement."""
    try:
        from_python(text)
    except Error as e:
        raise e.at(span) from None
    return text


def text_of(operand: ast.Operand, parameters: Parameters, what: str) -> str:
    """Return the text of a pattern or a comment, which can be a constant or a parameter."""
    value = value_of(operand, parameters)
    if type(value) is not str:
        raise errors.error(errors.INVALID, f"{what} must be a string, not {kind_of(value)}", span=operand.span)
    return encodable(value, operand.span)


def ttl_ms_of(operand: ast.Operand, parameters: Parameters) -> int:
    """Return a time to live as a number of milliseconds, rounded up."""
    value = value_of(operand, parameters)
    if type(value) is str:  # many languages have no type for durations
        try:
            value = parse_interval(value)
        except Error as e:
            message = f"a TTL must be a duration, not {shorten(value)}"
            raise errors.error(errors.INVALID, message, hint=e.hint, span=operand.span, part=5) from None
    if type(value) is not timedelta:
        raise errors.error(
            errors.INVALID,
            f"a TTL must be a duration, not {kind_of(value)}",
            hint=f"include a unit (60s, 5m, 2h), or pass {parameters.hint('a timedelta', 'an INTERVAL')}",
            span=operand.span,
            part=5,
        )
    if value <= timedelta(0):
        raise errors.error(errors.INVALID, "a TTL must be greater than zero", span=operand.span, part=5)
    return -(-value // _MILLISECOND)


def number_of(operand: ast.Operand, parameters: Parameters, what: str) -> int:
    """Return the number after LIMIT or OFFSET. Raise error 22023 if it is negative or not an integer."""
    value = value_of(operand, parameters)
    if type(value) is not int:
        raise errors.error(
            errors.INVALID,
            f"{what} must be an integer, not {kind_of(value)}",
            hint=f"omit {what} for no limit" if value is None else None,
            span=operand.span,
        )
    if value < 0:
        raise errors.error(errors.INVALID, f"{what} must not be negative", span=operand.span)
    return value


def kind_of(value: object) -> str:
    """Return the name of the type that a value has, for an error message."""
    try:
        kind = type_of(value)
    except TypeError:
        return type(value).__name__
    return "a duration" if kind is Type.INTERVAL else kind.name
