"""Merge many single-row INSERTs of a transaction into one INSERT of many rows.

The rows come from ``executemany``, or from a *series* in a script, whose statements differ only in their literals:

    INSERT INTO t VALUES (1, 'a');
    INSERT INTO t VALUES (2, 'b');      INSERT INTO t VALUES (1, 'a'), (2, 'b')

Merging must not change the outcome. The merged request has ``separate_rows``, so the store rejects it wherever separate
statements could behave differently. It runs under a savepoint (``attempt``). If it is rejected for any reason, it is
rolled back and the caller runs the statements one by one, which also finds the row to blame.

A rollback doesn't return generated IDs, so series and upserts are also ``strictly_separate``: the store rejects them
before it generates one. ``executemany`` of a plain INSERT may generate IDs, because it is only retried if a row fails.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from itertools import chain
from typing import Any, Final, cast

from msgspec.structs import replace

from kvql import ast, errors
from kvql.changes import of_table
from kvql.compiler import bulk
from kvql.compiler.expressions import encode_constants
from kvql.compiler.operands import pair_value
from kvql.compiler.parameters import Given, Parameters
from kvql.compiler.statements import Prepared, compile_statement
from kvql.node import found
from kvql.protocol.fast_path_fields import Handled
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import DECIMAL_DIGITS_MAX, from_python

ROWS_MIN: Final = 32
_VALUES_MAX: Final = 16_384
_BYTES_MAX: Final = 2 << 20
_PLAIN: Final = frozenset({str, int, bool, float, bytes, type(None)})
_HANDLED: Final = Handled(Insert="namespace columns rows alias overriding resolution on_conflict")
_IN_SERIES: Final = Handled(Insert="namespace columns rows overriding")
"""With a clause for conflicts, the merged result wouldn't tell what each statement has done."""
SERIES_MIN: Final = 16
"""Fewer statements don't repay the savepoint and the planning."""
_SERIES_MAX: Final = 256
_SERIES_LENGTH_MAX: Final = 64 * 1024
_SAVEPOINT: Final = "kvql_many"
_NOT_RETRIED: Final = ("08", "40", "53", "55P03", "57", "58", "72", "XX")
"""The errors that come from the connection, other transactions, time limits or resources, rather than from a row."""


def merges(statement: ast.Statement) -> bool:
    """Return whether a statement inserts or upserts one row of parameters and constants, and does nothing else."""
    if not isinstance(statement, ast.Insert) or len(statement.rows) != 1:
        return False
    if statement.on_conflict is not None and found(statement.on_conflict, ast.Param):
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
    return with_rows(request, values)


def with_rows(request: pb.Request, values: list[Any]) -> pb.Request:
    """Return a copy of a single-row INSERT that stands for one such statement for each row in ``values``."""
    made = pb.Request()
    made.CopyFrom(request)
    made.insert.ClearField("values")
    made.insert.separate_rows = True
    # An upsert is often retried although none of its rows is wrong, and the retry must get the same IDs.
    made.insert.strictly_separate = made.insert.HasField("on_conflict")
    encode_constants(values, made.insert.values)
    return made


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


# ── scripts ───────────────────────────────────────────────────────────────────────────────────────────────────────


class Series:
    """Collects consecutive INSERTs that have one row of literals each, and are otherwise the same."""

    def __init__(self, statements: Iterable[object] = ()) -> None:
        """Take the series at the start of ``statements``. It is empty if the first one isn't such an INSERT."""
        self.size = 0
        self.values: list[Any] = []
        """The values of all rows, in one list."""
        self._form: object = None
        self._length = 0
        for statement in statements:
            if not self.add(statement):
                break

    def add(self, statement: object) -> bool:
        """Add a statement, or return False if it doesn't belong to the series or the series is full."""
        if type(statement) is not ast.Insert or len(statement.rows) != 1 or statement.span is None:
            return False
        [row] = statement.rows
        values = [one.value for one in row if type(one) is ast.Literal]
        form = statement.namespace, statement.columns, statement.overriding, len(row)
        length = self._length + statement.span.end - statement.span.start
        if len(values) < len(row) or self.size == _SERIES_MAX or length > _SERIES_LENGTH_MAX:
            return False
        if (self.size and form != self._form) or not _IN_SERIES.covers(statement):
            return False
        self.size += 1
        self.values += values
        self._form = form
        self._length = length
        return True

    async def run(self, execute: Execute, first: pb.Request) -> Result | None:
        """Run the series, given the request of its first statement. Return the result that each statement would have
        had, without a ``last_id``. Return None if nothing has changed, and they must run one by one."""
        request = with_rows(first, self.values)
        request.insert.strictly_separate = True
        result = await attempt(execute, request, self.size)
        if result is None:
            return None
        changes = of_table(result.changes[0].table, inserted=1) if result.changes else ()
        return replace(result, row_count=result.row_count // self.size, changes=changes, completed=0, last_id=None)


Execute = Callable[[pb.Request], Awaitable[Result]]
"""Runs a request in the open transaction. It may change the request."""


async def attempt(execute: Execute, request: pb.Request, rows: int) -> Result | None:
    """Run a merged request under a savepoint. Return its result if it has written all ``rows`` or skipped all of them.

    After an error, a notice or a mixed outcome, undo it and return None, because only separate statements can tell
    which row was concerned. An error that a retry shouldn't hide, such as a cancellation or a conflict, is raised.
    """
    await execute(_savepoint_request(pb.TransactionCommand.SAVEPOINT))
    result: Result | None = None
    try:
        result = await execute(request)
    except errors.Error as e:
        if e.rolled_back or e.sqlstate.startswith(_NOT_RETRIED):
            raise
    if result is None or result.row_count not in (0, rows) or result.notices:
        await execute(_savepoint_request(pb.TransactionCommand.ROLLBACK_TO))
        result = None
    await execute(_savepoint_request(pb.TransactionCommand.RELEASE))
    return result


def _savepoint_request(action: pb.TransactionCommand.Action.ValueType) -> pb.Request:
    return pb.Request(transaction=pb.TransactionCommand(action=action, name=_SAVEPOINT))
