"""Compile a statement once, and only insert the parameters when it is executed again.

Programs repeat a few statements with other parameters. To compile ``SELECT value WHERE key = ?`` takes ten times as
long as to copy the finished request and insert the key. A store in this process needs no request at all.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any, Final

from kvql import ast
from kvql.compiler.parameters import Given
from kvql.compiler.statements import compile_statement
from kvql.errors import Error
from kvql.protocol import parameter_slots
from kvql.protocol.commands import COMMANDS
from kvql.v1 import kvql_pb2 as pb
from kvql.values import INTEGER_MAX, Json, from_python

_MARK: Final = 0x5EED << 30
"""The first of the numbers that stand for parameters. As milliseconds, it is still a valid interval."""
_MILLISECOND: Final = timedelta(milliseconds=1)
_KINDS: Final = (
    ast.Select, ast.Insert, ast.Update, ast.Delete, ast.Get, ast.Has, ast.Put, ast.Upsert, ast.UpdateKey,
    ast.DeleteKeys, ast.Expire, ast.Persist, ast.Take, ast.Push, ast.Pop, ast.Count,
)  # fmt: skip


def _constant(value: Any) -> Any:
    if (type(value) is str and value.isascii()) or (type(value) is int and 0 <= value <= INTEGER_MAX):
        return value
    return Json.parse(value.text) if type(value) is Json else from_python(value)


def _stored(value: Any) -> Any:
    if type(value) is dict:
        return Json.dump(value)
    if isinstance(made := _constant(value), timedelta):
        raise TypeError
    return made


def _key(value: Any) -> Any:
    if type(value) is not str:
        raise TypeError
    return value if value.isascii() else from_python(value)


def _number(value: Any) -> Any:
    if type(value) is not int or not 0 <= value <= INTEGER_MAX:
        raise TypeError
    return value


def _ttl_ms(value: Any) -> Any:
    if type(value) is not timedelta or value <= timedelta(0):
        raise TypeError
    return -(-value // _MILLISECOND)


_CONVERT: Final[dict[str, Callable[[Any], Any]]] = {
    "constants": _constant, "values": _stored, "keys": _key, "key": _key, "limit": _number, "offset": _number,
    "ttl_ms": _ttl_ms, "lease_ms": _ttl_ms, "job_wait_ms": _ttl_ms,
}  # fmt: skip
"""For each kind of hole, a function that converts a usual parameter. It leaves all others to the compiler."""


class _Marks(dict[Any, Any]):
    """Makes a mark for each parameter that the compiler asks for. It has the type that LIMIT and TTL need."""

    def __init__(self, given: Any) -> None:
        self._parameters = given
        self.names: dict[Any, Any] = {}
        """The name of the parameter for each mark, as a request contains it."""

    def __missing__(self, name: Any) -> Any:
        number, kind = _MARK + len(self), type(self._parameters[name])
        mark = self[name] = number if kind is int else number * _MILLISECOND if kind is timedelta else f"\1{number}"
        self.names[mark] = self.names[number] = name
        return mark


class Template:
    """A request whose holes (``kvql.protocol.parameter_slots``) with the numbers ``changing`` take the values of
    parameters."""

    def __init__(self, statement: ast.Statement, given: Given) -> None:
        marks, is_named = _Marks(given), isinstance(given, Mapping)
        self.statement = statement
        self.request = compile_statement(
            statement, marks if is_named else [marks[at] for at in range(len(given or ()))]
        )
        self.command = self.request.WhichOneof("command") or ""
        self.writes = COMMANDS[self.command].writes
        self.binder = parameter_slots.Binder()
        self.changing = self.binder.numbers
        self.is_lenient = False
        """Whether a GET of a missing key may return no rows, instead of failing."""
        self.prepared: dict[str, Any] = {}
        """The functions that a store in this process has prepared for the statement, by the namespace in use."""
        self._width = -1 if is_named else len(marks)
        self._parameters: list[tuple[Callable[[Any], Any], Any]] = []
        self._names = set(marks)
        for place in parameter_slots.places(self.request):
            values, convert = place.read(), _CONVERT[place.name]
            found = [at for at, one in enumerate(values) if type(one) in (int, str, timedelta) and one in marks.names]
            for at in found:
                is_time = place.name == "values" and type(values[at]) is timedelta  # for the column key.ttl
                self._parameters.append((_constant if is_time else convert, marks.names[values[at]]))
            self.binder.add(place, values, found)

    def values(self, given: Any) -> list[Any] | None:
        """Return the values for the changing holes. Return None if the parameters are wrong or unusual."""
        kind = type(given)
        if kind is tuple or kind is list:
            if len(given) != self._width:
                return None
        elif self._width != (0 if given is None else -1 if kind is dict else None):
            return None
        try:
            values = []
            for convert, name in self._parameters:  # before Python 3.12, a comprehension costs a call
                values.append(convert(given[name]))
            return values
        except (Error, KeyError, TypeError):
            return None

    def stands_for(self, request: pb.Request, given: Any) -> bool:
        """Return whether all parameters are holes. ``request`` is the statement, compiled with ``given``."""
        if self._names != {name for _, name in self._parameters}:
            return False  # the compiler may have decided by the value of another parameter
        values = self.values(given)
        return values is not None and self.bind(values) == request

    def bind(self, values: list[Any]) -> pb.Request:
        """Return the request for a result of ``values``."""
        request = pb.Request()
        request.CopyFrom(self.request)
        self.binder.fill(request, values)
        return request


def template_of(statement: ast.Statement, given: Given, request: pb.Request) -> Template | None:
    """Return a template for a statement that reads or writes pairs, if all its parameters are holes. ``request`` is the
    statement, compiled with ``given``."""
    if not isinstance(statement, _KINDS) or request.pop.HasField("wait_ms") or request.key_expressions:
        return None
    if isinstance(given, Mapping):
        from kvql.compiler import unquoted_words

        if any(unquoted_words.suspects(statement)):
            return None  # whether it is refused depends on which parameters each call passes
    try:
        made = Template(statement, given)
    except Error:
        return None
    return made if made.stands_for(request, given) else None
