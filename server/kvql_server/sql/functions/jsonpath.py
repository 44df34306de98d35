"""Find the parts of a JSON value that a path such as ``$.items[*] ? (@.qty > 1).sku`` names.

A path is compiled to nested Python functions. Each takes the search and the current item, and returns a list of items.
A condition returns one item: true, false, or None for unknown.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import lru_cache, partial
from typing import Any, Final, TypeAlias

from kvql import errors
from kvql.errors import Error
from kvql.values import Json
from kvql.values.texts import shorten
from kvql_server.sql.expressions.fields import kvql
from kvql_server.sql.expressions.library import arrays, casts, functions, operators
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.functions import regexps

_TOKEN: Final = re.compile(
    r'\$?"(?:[^"\\]|\\.|(?!))*+"|[0-9]+(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?|\$?\w+|[=!<>]=|<>|&&|\|\||\*\*|\S'
)
_LENGTH_MAX: Final = 4_000
_TOKENS_MAX: Final = 200
_STEPS_MAX: Final = 2_000_000
_CONSTANTS: Final = {"true": True, "false": False, "null": None}
_TESTS: Final = {
    "==": operator.eq, "!=": operator.ne, "<>": operator.ne, "<": operator.lt, "<=": operator.le, ">": operator.gt,
    ">=": operator.ge,
}  # fmt: skip
_ARITHMETIC: Final = {
    "+": operators.add, "-": operators.subtract, "*": operators.multiply, "/": operators.divide, "%": operators.modulo,
}  # fmt: skip
_RANKS: Final = {
    "||": 1, "&&": 2, **dict.fromkeys([*_TESTS, "like_regex", "starts"], 3), "+": 4, "-": 4, "*": 5, "/": 5, "%": 5,
}  # fmt: skip
_TYPES: Final = {dict: "object", list: "array", str: "string", bool: "boolean", type(None): "null"}


class _Search:
    def __init__(self, root: Any, variables: dict[str, Any], is_strict: bool) -> None:
        self.root, self.variables, self.is_strict = root, variables, is_strict
        self.last, self._left = -1, _STEPS_MAX

    def count(self, steps: int) -> None:
        self._left -= steps
        if self._left < 0:
            raise errors.error(errors.LIMIT, "the JSON path visits too many items", hint="use fewer wildcards")

    def opened(self, items: list[Any]) -> list[Any]:
        """Replace arrays by their items, unless the path is strict."""
        out = items if self.is_strict else [one for item in items for one in (item if type(item) is list else [item])]
        self.count(len(out))
        return out

    def absent(self, sqlstate: str, what: str) -> list[Any]:
        if self.is_strict:
            raise errors.error(sqlstate, f"JSON path in strict mode found no {what}")
        return []


_Part: TypeAlias = Callable[[_Search, Any], list[Any]]


def found(value: Any, path: str, variables: Json | None = None, is_silent: bool = False) -> list[Any] | None:
    """Return the values that a path finds. With ``is_silent``, return None if the value does not fit the path."""
    if variables is not None and arrays.is_array(variables):
        raise errors.error(errors.INVALID, "JSON path variables must be passed as an object")
    part, is_strict = _compiled(path)
    root = json_python(Json(arrays.piece_of(value)))
    search = _Search(root, json_python(variables) if variables else {}, is_strict)
    items = _tried(part, search, root) if is_silent else part(search, root)
    return items and [*map(kvql, items)]


def _tried(part: _Part, search: _Search, item: Any) -> list[Any] | None:
    try:
        return part(search, item)
    except Error as e:
        if not e.sqlstate.startswith("22"):
            raise
        return None


@lru_cache(maxsize=128)
def _compiled(path: str) -> tuple[_Part, bool]:
    reader = _Reader(path)
    is_strict = not reader.takes("lax") and reader.takes("strict")
    part = reader.expression()
    reader.expect("")
    return part, is_strict


class _Reader:
    def __init__(self, path: str) -> None:
        self._tokens: list[str] = ["", *reversed(_TOKEN.findall(path[:_LENGTH_MAX]))]
        if len(path) > _LENGTH_MAX or len(self._tokens) > _TOKENS_MAX:
            raise errors.error(errors.TOO_COMPLEX, "the JSON path is too long")

    def _next(self) -> str:
        return self._tokens.pop() if self._tokens[-1] else ""

    def takes(self, token: str) -> bool:
        return self._tokens[-1] == token and self._next() == token

    def expect(self, token: str) -> None:
        if not self.takes(token):
            raise _unexpected(self._tokens[-1])

    def _enclosed(self) -> _Part:
        part = self.expression()
        self.expect(")")
        return part

    def expression(self, least: int = 0) -> _Part:
        left = self._operand()
        while (step := self._step()) is not None:
            left = partial(_chained, left, step)
        while (rank := _RANKS.get(self._tokens[-1], 0)) > least:
            sign = self._next()
            if sign == "starts":
                self.expect("with")
            right = self.expression(rank)
            if rank == 3:
                flags = _text(self._next()) if sign == "like_regex" and self.takes("flag") else ""
                left = partial(_compared, partial(_holds, sign, flags), left, right)
            else:
                left = partial(_logic if rank < 3 else _computed, sign, left, right)
        return left

    def _operand(self) -> _Part:
        token = self._next()
        if token in ("$", "@", "last"):
            return lambda search, item: [search.root if token == "$" else item if token == "@" else search.last]
        if token == "(":
            inner = self._enclosed()
            if not self.takes("is"):
                return inner
            self.expect("unknown")
            return lambda search, item: [inner(search, item) == [None]]
        if token == "exists":
            self.expect("(")
            inner = self._enclosed()
            return lambda search, item: [None if (items := _tried(inner, search, item)) is None else bool(items)]
        if token in ("!", "-", "+"):
            inner = self.expression(5)
            if token == "!":
                return lambda search, item: [operators.negation(_truth(inner(search, item)))]
            return lambda search, item: [
                _ARITHMETIC[token](0, _number([n])) for n in search.opened(inner(search, item))
            ]
        if token[:1] == "$":
            return partial(_variable, _text(token[1:]) if token[1] == '"' else token[1:])
        value = (
            _CONSTANTS[token]
            if token in _CONSTANTS
            else casts.caster("numeric")(token)
            if token[:1].isdigit()
            else _text(token)
        )
        return lambda search, item: [value]

    def _step(self) -> _Part | None:
        if self.takes("?"):
            self.expect("(")
            test = self._enclosed()
            return lambda search, item: [one for one in search.opened([item]) if _truth(test(search, one))]
        if self.takes("["):
            ranges: list[tuple[_Part, _Part]] = []
            while self.takes(",") if ranges else not self.takes("*"):
                start = self.expression()
                ranges.append((start, self.expression() if self.takes("to") else start))
            self.expect("]")
            return partial(_items, ranges)
        if not self.takes("."):
            return None
        name = self._next()
        if name == "**":
            return lambda search, item: [*_below(item)]
        if self.takes("("):
            self.expect(")")
            if name not in ("size", "type", "abs", "floor", "ceiling", "double"):
                raise errors.error(errors.NOT_SUPPORTED, f"JSON path method {shorten(name)} is not supported")
            return partial(_method, name)
        return partial(_members, None if name == "*" else name if name.isidentifier() else _text(name))


def _unexpected(token: str) -> Error:
    message = f"syntax error at {shorten(token)} in JSON path" if token else "syntax error at end of JSON path"
    return errors.error(errors.SYNTAX, message, hint="a JSON path looks like '$.items[*] ? (@.qty > 1).sku'")


def _text(token: str) -> str:
    if token[:1] != '"' or (items := arrays.items_of(f"[{token}]")) is None:
        raise _unexpected(token)
    return str(items[0])


def _variable(name: str, search: _Search, item: Any) -> list[Any]:
    if name not in search.variables:
        raise errors.error("42704", f"could not find JSON path variable {shorten(name)}")
    return [search.variables[name]]


def _chained(first: _Part, step: _Part, search: _Search, item: Any) -> list[Any]:
    out: list[Any] = []
    for one in first(search, item):
        out += (more := step(search, one))
        search.count(1 + len(more))
    return out


def _below(item: Any) -> Iterator[Any]:
    waiting = [item]
    while waiting:
        yield (one := waiting.pop())
        waiting += reversed(one.values() if type(one) is dict else one if type(one) is list else ())


def _members(name: str | None, search: _Search, item: Any) -> list[Any]:
    out: list[Any] = []
    for one in search.opened([item]):
        if type(one) is dict and (name is None or name in one):
            out += one.values() if name is None else [one[name]]
        elif search.is_strict:
            search.absent("2203A", f"member {shorten(name or '*')}")
    return out


def _items(ranges: list[tuple[_Part, _Part]], search: _Search, item: Any) -> list[Any]:
    array, out = item if type(item) is list else search.absent("22039", "array") or [item], list[Any]()
    for ends in ranges:
        search.last = len(array) - 1
        start, end = (int(_number(one(search, item))) for one in ends)
        if not 0 <= start <= end < len(array):
            search.absent("22033", "item at this position")
        out += array[max(start, 0) : max(end + 1, 0)]
    return out if ranges else array


def _method(name: str, search: _Search, item: Any) -> list[Any]:
    if name == "type":
        return [_TYPES.get(type(item), "number")]
    if name == "size":
        return [len(item)] if type(item) is list else search.absent("22039", "array") or [1]
    if name == "double":
        return [casts.caster("numeric")(kvql(one)) for one in search.opened([item])]
    return [functions.get(name, functions.Scalar).call(_number([one])) for one in search.opened([item])]


def _number(items: list[Any]) -> Decimal:
    if len(items) != 1 or type(items[0]) in _TYPES:
        raise errors.error("22038", "an operand in a JSON path is not a single number")
    return Decimal(items[0])


def _truth(items: list[Any]) -> Any:
    if len(items) != 1 or not isinstance(items[0], bool | None):
        raise errors.error(
            errors.SYNTAX, "a JSON path filter must be a boolean condition", hint="use a comparison, such as @.qty > 1"
        )
    return items[0]


def _computed(sign: str, left: _Part, right: _Part, search: _Search, item: Any) -> list[Any]:
    return [_ARITHMETIC[sign](*[_number(search.opened(side(search, item))) for side in (left, right)])]


def _logic(sign: str, left: _Part, right: _Part, search: _Search, item: Any) -> list[Any]:
    both, decisive = [_truth(side(search, item)) for side in (left, right)], sign == "||"
    return [decisive if decisive in both else None if None in both else not decisive]


def _compared(test: Callable[[Any, Any], Any], left: _Part, right: _Part, search: _Search, item: Any) -> list[Any]:
    lefts, rights = _tried(left, search, item), _tried(right, search, item)
    if lefts is None or rights is None:
        return [None]
    lefts, rights = search.opened(lefts), search.opened(rights)
    search.count(len(lefts) * len(rights))
    results = {test(a, b) for a in lefts for b in rights}
    return [None if None in results and (search.is_strict or True not in results) else True in results]


def _holds(sign: str, flags: str, a: Any, b: Any) -> Any:
    if sign not in _TESTS:
        if type(a) is not str or type(b) is not str:
            return None
        return a.startswith(b) if sign == "starts" else regexps.like(a, b, flags)
    if a is None or b is None:
        return _TESTS[sign](0, 0) if a is b else sign in ("!=", "<>")
    return None if type(a) in (dict, list) or _TYPES.get(type(a)) != _TYPES.get(type(b)) else _TESTS[sign](a, b)
