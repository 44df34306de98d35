"""Describe the functions for ``pg_proc``: one row for each signature in their records."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any, Final, NamedTuple

from kvql.language.functions import Kind, Volatility
from kvql.values import Type
from kvql.values.sql_types import SQL_TYPES, SqlType, named
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.functions import Function, RowFunction, Scalar
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, of_type
from kvql_server.sql.expressions.library.signatures import Parameter, Signature

_FIRST_OID: Final = 7000
_KINDS: Final = {Kind.SCALAR: "f", Kind.ROWS: "f", Kind.AGGREGATE: "a", Kind.WINDOW: "w"}
_ANY: Final = SQL_TYPES["any"]


class Procedure(NamedTuple):
    function: Function
    signature: Signature

    @property
    def parameter_types(self) -> list[SqlType]:
        return [_type_of(one) for one in self.signature.parameters]

    @property
    def result_type(self) -> SqlType:
        """The type of the result under PostgreSQL's rules, or ``any`` if it follows from those of the arguments."""
        function = self.function
        if isinstance(function, Scalar) and function.postgres_type:
            return SQL_TYPES[function.postgres_type]
        result = self.signature.result_type([ANY_TYPE if sql is _ANY else of_type(sql) for sql in self.parameter_types])
        if isinstance(function, RowFunction) and len(function.columns) == 1:
            [result] = function.columns.values()
        if result.declared is not None:
            return result.declared
        if result.only is Type.INTEGER and function.kind in (Kind.SCALAR, Kind.ROWS):
            return SQL_TYPES["int8" if isinstance(function, Scalar) and function.takes_call else "int4"]
        return _ANY if result.is_sql_array else result.sql or _ANY

    def arguments(self) -> str:
        """Return the parameters as ``pg_get_function_arguments`` shows them."""
        shown = [sql.title for sql in self.parameter_types]
        if self.signature.repeats:
            shown[-1] = f"VARIADIC {shown[-1]}"
        return ", ".join(shown)

    def result(self) -> str:
        """Return the result as ``pg_get_function_result`` shows it."""
        title = self.result_type.title
        return f"SETOF {title}" if self.function.kind is Kind.ROWS else title

    def row(self) -> dict[str, Any]:
        function, signature, types = self.function, self.signature, self.parameter_types
        volatility = Volatility.STABLE if signature.reads_clock else function.volatility
        names = [*function.named_parameters]
        return {
            "proname": function.name,
            "prokind": _KINDS[function.kind],
            "proisstrict": function.kind in (Kind.SCALAR, Kind.ROWS) and not function.takes_null,
            "proretset": function.kind is Kind.ROWS,
            "provolatile": volatility.value[0],
            "proparallel": "u" if volatility is Volatility.VOLATILE else "s",
            "pronargs": len(types),
            "pronargdefaults": signature.optional,
            "provariadic": types[-1].oid if signature.repeats else 0,
            "prorettype": self.result_type.oid,
            "proargtypes": [sql.oid for sql in types],
            "proargnames": names or None,
            "prosrc": function.name,
        }


def _type_of(parameter: Parameter) -> SqlType:
    return _ANY if parameter.sql.startswith("any") else named(parameter.sql)


def _each(taken: Collection[str]) -> Iterator[Procedure]:
    for function in functions.every():
        if function.name.isidentifier() and function.name not in taken:
            # signatures that differ only in the stored types which they accept are one in SQL
            by_types = {tuple(map(_type_of, one.parameters)): one for one in function.signatures}
            yield from [Procedure(function, one) for one in by_types.values()]


def by_oid(taken: Collection[str]) -> dict[int, Procedure]:
    """Return the signatures of all functions, except those with the ``taken`` names. Their OIDs can change with a
    release, and lie below those of the converters in ``built_in``."""
    return dict(enumerate(_each(taken), _FIRST_OID))
