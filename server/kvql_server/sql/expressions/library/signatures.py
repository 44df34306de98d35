"""Declare the functions of the query language with the types of their parameters.

``define`` enters a Python function into ``FUNCTIONS``. The Python function gets only arguments of the declared types,
and never NULL. A name can be defined several times for different types; the first definition that fits is used.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.values import Json, Type, parse_timestamp, type_of
from kvql.values.sql_types import named
from kvql.values.texts import shorten
from kvql_server.sql.expressions.library import arrays, casts
from kvql_server.sql.expressions.library.operand_types import OperandType, of_type
from kvql_server.sql.expressions.library.readings import ANY, Quoted, Types

F = TypeVar("F", bound=Callable[..., Any])
Parameter: TypeAlias = Mapping[Type, Callable[[Any], Any] | None]
"""The types that an argument can have, each with the function that converts it, if any. Hints name the first type."""
Result: TypeAlias = str | Type | Types | Callable[[Sequence[Types]], Types]
"""The name of a result's type in SQL, its types, or a function that computes them from those of the arguments."""


def _array(value: Any) -> Json:
    array = arrays.array_in(value)
    if array is None:
        if type(value) is Json:
            raise errors.error(errors.INVALID, "an array is needed, not an object")
        raise errors.error(errors.BAD_CAST, f"malformed array literal: {shorten(value)}", hint="write it as '{a,b}'")
    return array


_to_float: Final = casts.caster("float", ())
BOOLEAN: Final[Parameter] = {Type.BOOLEAN: None}
INTEGER: Final[Parameter] = {Type.INTEGER: None}
DECIMAL: Final[Parameter] = {Type.DECIMAL: None, Type.INTEGER: Decimal}
FLOAT: Final[Parameter] = {Type.FLOAT: None, Type.INTEGER: _to_float, Type.DECIMAL: _to_float}
NUMBER: Final[Parameter] = {Type.DECIMAL: None, Type.INTEGER: None, Type.FLOAT: None}
TEXT: Final[Parameter] = {Type.TEXT: None}
BYTES: Final[Parameter] = {Type.BYTES: None}
TIME: Final[Parameter] = {Type.TIMESTAMP: None, Type.TEXT: parse_timestamp}
"""A time. JSON stores times as texts, so these are accepted, too."""
INTERVAL: Final[Parameter] = {Type.INTERVAL: None, Type.TEXT: casts.caster("interval", ())}
JSON: Final[Parameter] = {Type.JSON: None}
ARRAY: Final[Parameter] = {Type.JSON: _array, Type.TEXT: _array}
VALUE: Final[Parameter] = dict.fromkeys(sorted(ANY))


def or_null(parameter: Parameter) -> Parameter:
    """Return a parameter that also passes NULL to the Python function."""
    return {**parameter, Type.NULL: None}


def _type(value: Any) -> Type:
    return Type.TEXT if type(value) is Quoted else type_of(value)


def no_function(name: str, arguments: Iterable[Any], hint: str) -> Error:
    """Return the error 42883, which says that no function with this name takes arguments of these types."""
    types = [_type(a).name for a in arguments]
    if not name.isidentifier():
        return errors.error(errors.UNKNOWN_FUNCTION, f"operator does not exist: {f' {name} '.join(types)}", hint=hint)
    return errors.error(errors.UNKNOWN_FUNCTION, f"function {name}({', '.join(types)}) does not exist", hint=hint)


class Definition(NamedTuple):
    compute: Callable[..., Any]
    result: Result
    parameters: tuple[Parameter, ...]
    least: int
    most: int | None

    def taking(self, count: int) -> Sequence[Parameter] | None:
        """Return the parameters for this number of arguments, or None if the number is wrong."""
        if count < self.least or (self.most is not None and count > self.most):
            return None
        return self.parameters[:count] + self.parameters[-1:] * (count - len(self.parameters))


_MEANT: Final = {
    ("^", Type.TEXT): "write ^= for starts with",
    ("|", Type.TEXT): "write || to join texts, or \\| before a program at the prompt",
    ("|", Type.BOOLEAN): "write OR",
    ("&", Type.BOOLEAN): "write AND",
    ("&&", Type.BOOLEAN): "write AND",
}
"""Hints for operators that mean something else in other languages."""
_CHOSEN_MAX: Final = 256
_CHOSEN_ARGUMENTS_MAX: Final = 16


@dataclass(slots=True, eq=False)
class Function:
    """A function of the query language, with all its definitions."""

    name: str
    definitions: list[Definition] = field(default_factory=list)
    json_at: tuple[int, ...] = ()
    """The positions of the arguments at which a text constant is read as JSON."""
    takes_call: bool = False
    """Whether the Python functions get the request before their arguments."""
    _chosen: dict[tuple[type, ...], Callable[..., Any]] = field(default_factory=dict)

    @property
    def least(self) -> int:
        """The smallest number of arguments."""
        return min(d.least for d in self.definitions)

    @property
    def most(self) -> int | None:
        """The largest number of arguments, or None if there is no limit."""
        counts = [d.most for d in self.definitions if d.most is not None]
        return max(counts) if len(counts) == len(self.definitions) else None

    @property
    def takes_null(self) -> bool:
        """Whether the result can be a value although an argument is NULL."""
        return any(Type.NULL in parameter for d in self.definitions for parameter in d.parameters)

    def types(self, operands: Sequence[OperandType]) -> OperandType:
        """Return the type of the result for operands of these types."""
        arguments = [one.stored for one in operands]
        out: set[Type] = set()
        for definition in self.definitions:
            parameters = definition.taking(len(arguments))
            if parameters is None:
                continue
            given = [*zip(arguments, parameters, strict=True)]
            if len(self.definitions) > 1 and any(types and types.isdisjoint(taken) for types, taken in given):
                continue
            result = definition.result
            if isinstance(result, str):
                return of_type(named(result))
            out |= {result} if isinstance(result, Type) else result(arguments) if callable(result) else result
            if all(types and types <= taken.keys() for types, taken in given):
                break
        return OperandType(frozenset(out))

    def bound(self, call: object) -> Function:
        """Return the function for one request."""
        return Function(self.name, [one._replace(compute=partial(one.compute, call)) for one in self.definitions])

    def call(self, *arguments: Any) -> Any:
        """Compute the function. Raise error 42883 if no definition takes arguments of these types."""
        kinds = tuple(map(type, arguments))
        compute = self._chosen.get(kinds)
        if compute is None:
            compute = self._choose(arguments)
            if len(self._chosen) < _CHOSEN_MAX and len(kinds) <= _CHOSEN_ARGUMENTS_MAX:
                self._chosen[kinds] = compute
        return compute(*arguments)

    def _choose(self, arguments: Sequence[Any]) -> Callable[..., Any]:
        types = list(map(_type, arguments))
        misfits: list[list[Parameter]] = []
        for definition in self.definitions:
            parameters = definition.taking(len(types))
            if parameters is None:
                continue
            given = [*zip(types, parameters, strict=True)]
            wrong = [taken for kind, taken in given if kind not in taken]
            if not wrong:
                return _converting(definition.compute, [taken[kind] for kind, taken in given])
            misfits.append(wrong)
        # in ``SELECT key | sort``, the program is an absent field
        if Type.NULL in types and not (self.name == "|" and Type.TEXT in types):
            return _null
        if not misfits:
            raise no_function(self.name, arguments, f"type help {self.name} to see its arguments")
        for hint in filter(None, [_MEANT.get((self.name, kind)) for kind in types]):
            raise no_function(self.name, arguments, hint)
        wanted = next(iter(min(misfits, key=len)[0]))
        raise no_function(self.name, arguments, f"a cast may help: CAST(… AS {wanted.name})")


def _null(*arguments: Any) -> None:
    return None


def _converting(compute: Callable[..., Any], converters: list[Callable[[Any], Any] | None]) -> Callable[..., Any]:
    if not any(converters):
        return compute
    return lambda *arguments: compute(*[c(a) if c else a for c, a in zip(converters, arguments, strict=True)])


FUNCTIONS: Final[dict[str, Function]] = {}
"""All functions by their names. Import it from ``functions``, which loads the modules that fill it."""


def define(
    names: str,
    result: Result,
    *parameters: Parameter,
    optional: int = 0,
    repeats: bool = False,
    json_at: tuple[int, ...] = (),
    takes_call: bool = False,
    into: dict[str, Function] = FUNCTIONS,
) -> Callable[[F], F]:
    """Return a decorator that defines a function under each of ``names``, which are separated by spaces. The last
    ``optional`` parameters can be left out. With ``repeats``, the last one can be given any number of times."""

    def enter(compute: F) -> F:
        most = None if repeats else len(parameters)
        for name in names.split():
            function = into.setdefault(name, Function(name, json_at=json_at, takes_call=takes_call))
            function.definitions.append(Definition(compute, result, parameters, len(parameters) - optional, most))
        return compute

    return enter
