"""Turn many executions of an INSERT into one INSERT of many rows, for ``executemany`` inside a transaction."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from itertools import chain
from typing import Any, Final, cast

from kvql import ast, errors
from kvql.compiler import bulk
from kvql.compiler.expressions import encode_constants
from kvql.compiler.operands import pair_value
from kvql.compiler.parameters import Given, Parameters
from kvql.compiler.statements import Prepared, compile_statement
from kvql.protocol.fast_path_fields import Handled
from kvql.v1 import kvql_pb2 as pb
from kvql.values import DECIMAL_DIGITS_MAX, from_python

ROWS_MIN: Final = 32
_VALUES_MAX: Final = 16_384
_BYTES_MAX: Final = 2 << 20
_PLAIN: Final = frozenset({str, int, bool, float, bytes, type(None)})
_HANDLED: Final = Handled(Insert="namespace columns rows alias overriding resolution")


def merges(statement: ast.Statement) -> bool:
    """Return whether a statement inserts one row of parameters and constants, and does nothing else."""
    if not isinstance(statement, ast.Insert) or len(statement.rows) != 1:
        return False
    return _HANDLED.covers(statement) and {*map(type, statement.rows[0])} in ({ast.Param}, {ast.Param, ast.Literal})


def chunks(statement: Any, rows: Iterable[Given]) -> Iterator[list[Given]]:
    return bulk.chunks(rows, max(ROWS_MIN, _VALUES_MAX // len(statement.rows[0])))


def merged(statement: Any, rows: list[Any]) -> ast.Statement | None:
    """Return one statement for all rows, or None if they must be executed one by one."""
    if len(rows) < ROWS_MIN:
        return None
    try:
        request = _request(statement, rows)
    except (errors.Error, ValueError):
        return None
    return cast(ast.Statement, Prepared(lambda: request)) if request.ByteSize() <= _BYTES_MAX else None


def _request(statement: ast.Insert, rows: list[Any]) -> pb.Request:
    request, [operands] = compile_statement(statement, rows[0]), statement.rows
    request.insert.ClearField("values")
    request.insert.separate_rows = True
    values = _parameters(operands, rows)
    if values is None:
        values = []
        for row in rows:
            bound = Parameters.of(row)
            values += [pair_value(one, bound, timed=True) for one in operands]
            bound.finish(statement.span)
    else:
        width = len(operands)
        for at in range(width):
            if not _needs_no_conversion(column := values[at::width]):
                values[at::width] = map(from_python, column)
    encode_constants(values, request.insert.values)
    return request


def _parameters(operands: Sequence[Any], rows: list[Any]) -> list[Any] | None:
    """Return the values of all rows in one list, if each row simply has one for each operand."""
    names = [one.name for one in operands if isinstance(one, ast.Param)]
    kinds = set(map(type, rows))
    if names == list(range(len(operands))) and kinds <= {tuple, list} and set(map(len, rows)) == {len(operands)}:
        return list(chain.from_iterable(rows))
    if len(names) == len(operands) and set(map(type, names)) == {str} and kinds == {dict}:
        with suppress(KeyError):
            return [row[name] for row in rows for name in names]
    return None


def _needs_no_conversion(column: list[Any]) -> bool:
    kinds = set(map(type, column))
    if kinds - _PLAIN != {Decimal}:
        return kinds <= _PLAIN
    # the store checks the digits, but a huge exponent mustn't be written out
    decimals = [one for one in column if type(one) is Decimal]
    return max(map(abs, map(Decimal.adjusted, decimals))) <= DECIMAL_DIGITS_MAX
