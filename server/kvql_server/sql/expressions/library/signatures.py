"""Describe the parameters and the result of a function. Its record in ``functions`` has one or more signatures."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final, TypeAlias

from kvql import errors
from kvql.errors import Error, Reason
from kvql.support.records import NamedTuple
from kvql.values import Json, Type, parse_timestamp, type_of
from kvql.values.sql_types import named
from kvql.values.texts import shorten
from kvql_server.sql.expressions.library import arrays, casts
from kvql_server.sql.expressions.library.operand_coercion import Quoted
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, OperandType, exactly, of_type

Result: TypeAlias = str | Type | OperandType | Callable[[Sequence[OperandType]], OperandType]
"""The type of a result: its name in SQL, a type, or a function that computes it from those of the arguments."""


class Parameter(NamedTuple):
    sql: str
    """The type that ``pg_proc`` shows, and that a placeholder such as ``$1`` gets at this position. As in PostgreSQL,
    ``anyarray`` and ``anyelement`` are an array and one of its items."""
    accepts: Mapping[Type, Callable[[Any], Any] | None]
    """The types that an argument can have, each with the function that converts it, if any. Hints name the first."""
    is_alike: bool = False
    """Whether a placeholder gets the common type of the arguments with this mark."""
    reads_json: bool = False
    """Whether a text constant is read as JSON."""
    is_pattern: bool = False
    """Whether the argument is a regular expression."""


def either(first: Parameter, second: Parameter) -> Parameter:
    """Return a parameter that accepts the types of both. If both accept a type, the second converts it."""
    return first._replace(accepts={**first.accepts, **second.accepts})


def or_null(parameter: Parameter) -> Parameter:
    """Return a parameter that also passes NULL to the Python function."""
    return parameter._replace(accepts={**parameter.accepts, Type.NULL: None})


def alike(parameter: Parameter) -> Parameter:
    return parameter._replace(is_alike=True)


def _array(value: Any) -> Json:
    array = arrays.array_in(value)
    if array is None:
        if type(value) is Json:
            raise errors.error(errors.INVALID, "expected an array, but got an object")
        raise errors.error(
            errors.BAD_CAST, f"malformed array literal: {shorten(value)}", hint="use an array literal such as '{a,b}'"
        )
    return array


_to_float: Final = casts.caster("float", ())
BOOLEAN: Final = Parameter("bool", {Type.BOOLEAN: None})
INTEGER: Final = Parameter("int4", {Type.INTEGER: None})
BIGINT: Final = INTEGER._replace(sql="int8")
DECIMAL: Final = Parameter("numeric", {Type.DECIMAL: None, Type.INTEGER: Decimal})
FLOAT: Final = Parameter("float8", {Type.FLOAT: None, Type.INTEGER: _to_float, Type.DECIMAL: _to_float})
NUMBER: Final = Parameter("numeric", {Type.DECIMAL: None, Type.INTEGER: None, Type.FLOAT: None})
TEXT: Final = Parameter("text", {Type.TEXT: None})
PATTERN: Final = TEXT._replace(is_pattern=True)
BYTES: Final = Parameter("bytea", {Type.BYTES: None})
TIME: Final = Parameter("timestamptz", {Type.TIMESTAMP: None, Type.TEXT: parse_timestamp})
"""A time. JSON stores times as texts, so these are accepted, too."""
ONLY_INTERVAL: Final = Parameter("interval", {Type.INTERVAL: None})
INTERVAL: Final = Parameter("interval", {Type.INTERVAL: None, Type.TEXT: casts.caster("interval", ())})
JSON: Final = Parameter("jsonb", {Type.JSON: None})
"""An object or an array."""
ARRAY: Final = Parameter("anyarray", {Type.JSON: _array, Type.TEXT: _array})
TEXTS: Final = ARRAY._replace(sql="text[]")
VALUE: Final = Parameter("any", dict.fromkeys(sorted(ANY_TYPE.stored)))
ITEM: Final = or_null(VALUE._replace(sql="anyelement"))
DOCUMENT: Final = VALUE._replace(sql="jsonb", reads_json=True)
"""Any JSON value. Its numbers, texts and truth values are plain values."""
ALTERNATIVE: Final = alike(or_null(VALUE))
"""One of the values among which a function such as ``coalesce`` chooses."""


class Signature(NamedTuple):
    """One way to call a function."""

    parameters: Sequence[Parameter]
    result: Result
    compute: Callable[..., Any] | None = None
    """Computes one row. It gets only arguments of the accepted types. It is None if other code computes the result."""
    optional: int = 0
    """The number of parameters at the end that can be left out."""
    repeats: bool = False
    """Whether the last parameter can be given any number of times."""
    reads_clock: bool = False
    """Whether the result depends on the time of the transaction."""

    @property
    def least(self) -> int:
        return len(self.parameters) - self.optional

    def taking(self, count: int) -> Sequence[Parameter] | None:
        """Return the parameters for this number of arguments, or None if the number is wrong."""
        more = count - len(self.parameters)
        if more < -self.optional or (more > 0 and not self.repeats):
            return None
        return [*self.parameters, *[self.parameters[-1]] * more] if more > 0 else self.parameters[:count]

    def result_type(self, arguments: Sequence[OperandType]) -> OperandType:
        result = self.result
        if isinstance(result, str):
            return of_type(named(result))
        if isinstance(result, Type):
            return exactly(result)
        return result if isinstance(result, OperandType) else result(arguments)


def type_of_argument(value: Any) -> Type:
    return Type.TEXT if type(value) is Quoted else type_of(value)


def no_function(name: str, arguments: Iterable[Any], hint: str) -> Error:
    """Return the error 42883, which says that no function with this name takes arguments of these types."""
    types = [type_of_argument(a).name for a in arguments]
    if name.isidentifier():
        message = f"function {name}({', '.join(types)}) does not exist"
    else:
        message = f"operator does not exist: {f' {name} '.join(types)}"
    reason = Reason.JSON_OPERAND if Type.JSON.name in types else None
    error = errors.error(errors.UNKNOWN_FUNCTION, message, hint=hint)
    return error.about(reason=reason, postgres_message=message.lower())
