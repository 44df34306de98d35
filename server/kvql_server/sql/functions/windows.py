"""Define the window functions, such as ``rank`` and ``lag``. ``operators.windows`` calls them for each partition."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.values import Type
from kvql_server.sql.expressions.library.functions import Help, define_window
from kvql_server.sql.expressions.library.operand_types import OperandType, united
from kvql_server.sql.expressions.library.signatures import ALTERNATIVE, INTEGER, VALUE, Signature, or_null

if TYPE_CHECKING:
    from kvql_server.sql.operators.aggregation import Call
    from kvql_server.sql.operators.windows import Frame, Partition

_help: Final = partial(Help, "windows")


def _whole(value: Any, name: str, *, is_positive: bool) -> int:
    if type(value) is Decimal and value == value.to_integral_value():
        value = int(value)
    if type(value) is not int or (is_positive and value < 1):
        wanted = "an integer greater than zero" if is_positive else "an integer"
        raise errors.error(errors.INVALID, f"argument of {name} must be {wanted}")
    return value


# ── ranks ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def _ranked(rank: Callable[[Partition, int, int], Any]) -> Callable[[Partition, Call, Frame], Iterator[Any]]:
    return lambda rows, call, frame: (rank(rows, row, group) for row, group in rows.rows())


define_window(
    "row_number",
    [Signature([], Type.INTEGER)],
    _help("row_number()", "Returns the number of this row, counting from 1.", ["row_number() OVER (ORDER BY n)"]),
    of_partition=_ranked(lambda p, row, group: row - p.start + 1),
    kernel="row_number",
)
define_window(
    "rank",
    [Signature([], Type.INTEGER)],
    _help(
        "rank()",
        "Returns the rank of this row, which is one more than the number of rows that sort before it.",
        ["rank() OVER (ORDER BY n)"],
    ),
    of_partition=_ranked(lambda p, row, group: p.peers[group] - p.start + 1),
    kernel="rank",
)
define_window(
    "dense_rank",
    [Signature([], Type.INTEGER)],
    _help("dense_rank()", "Works like `rank`, but without gaps after ties.", ["dense_rank() OVER (ORDER BY n)"]),
    of_partition=_ranked(lambda p, row, group: group + 1),
    kernel="dense_rank",
)
define_window(
    "percent_rank",
    [Signature([], Type.FLOAT)],
    _help("percent_rank()", "Returns the rank on a scale from 0 to 1.", ["percent_rank() OVER (ORDER BY n)"]),
    of_partition=_ranked(lambda p, row, group: (p.peers[group] - p.start) / max(1, p.end - p.start - 1)),
    kernel="percent_rank",
)
define_window(
    "cume_dist",
    [Signature([], Type.FLOAT)],
    _help(
        "cume_dist()",
        "Returns the fraction of rows that sort before this row or tie with it.",
        ["cume_dist() OVER (ORDER BY n)"],
    ),
    of_partition=_ranked(lambda p, row, group: (p.peers[group + 1] - p.start) / (p.end - p.start)),
    kernel="cume_dist",
)


def _ntile(rows: Partition, call: Call, frame: Frame) -> Iterator[Any]:
    """The first argument that is not NULL counts, and the parts begin at its row, as in PostgreSQL."""
    arguments, count = rows.batch[call.arguments[0]], rows.end - rows.start
    first = next((at for at in range(rows.start, rows.end) if arguments[at] is not None), rows.end)
    yield from [None] * (first - rows.start)
    if first == rows.end:
        return
    size, larger = divmod(count, _whole(arguments[first], "ntile", is_positive=True))
    for at in range(rows.end - first):
        yield 1 + (at // (size + 1) if at < larger * (size + 1) else (at - larger) // size)


define_window(
    "ntile",
    [Signature([INTEGER], "int4")],
    _help(
        "ntile(count)",
        "Splits the rows evenly into `count` buckets, and returns this row's bucket number.",
        ["ntile(2) OVER (ORDER BY n)"],
    ),
    of_partition=_ntile,
    kernel="ntile",
)

# ── values of other rows ──────────────────────────────────────────────────────────────────────────────────────────


def _value_or_default(arguments: Sequence[OperandType]) -> OperandType:
    return united(arguments[::2])


def _shifted(sign: int, rows: Partition, call: Call, frame: Frame) -> Iterator[Any]:
    values, *more = [rows.batch[slot] for slot in call.arguments]
    for row in range(rows.start, rows.end):
        if more and more[0][row] is None:
            yield None
            continue
        other = row + sign * (_whole(more[0][row], call.name, is_positive=False) if more else 1)
        yield values[other] if rows.start <= other < rows.end else more[1][row] if len(more) > 1 else None


_SHIFT: Final = [Signature([ALTERNATIVE, INTEGER, ALTERNATIVE], _value_or_default, optional=2)]

define_window(
    "lag",
    _SHIFT,
    _help(
        "lag(x [, distance [, default]])",
        "Returns the value from the previous row, or from `distance` rows earlier. If there is no such row, the "
        "result is `default`, or NULL if you omit it.",
        ["lag(n) OVER (ORDER BY n)"],
    ),
    of_partition=partial(_shifted, -1),
    kernel="lag",
)
define_window(
    "lead",
    _SHIFT,
    _help(
        "lead(x [, distance [, default]])",
        "Returns the value from the next row, or from `distance` rows later. If there is no such row, the result "
        "is `default`, or NULL if you omit it.",
        ["lead(n, 2, 0) OVER (ORDER BY n)"],
    ),
    of_partition=partial(_shifted, 1),
    kernel="lead",
)


def _picked(rows: Partition, call: Call, frame: Frame, *, is_last: bool = False) -> Iterator[Any]:
    values, *more = [rows.batch[slot] for slot in call.arguments]
    for row, group in rows.rows():
        parts = rows.parts(frame, row, group)
        number = more[0][row] if more else 1
        if is_last:
            other = parts[-1][-1] if parts else None
        else:
            other = None if number is None else _row_at(parts, _whole(number, call.name, is_positive=True) - 1)
        yield None if other is None else values[other]


def _row_at(parts: list[range], position: int) -> int | None:
    for part in parts:
        if position < len(part):
            return part[position]
        position -= len(part)
    return None


define_window(
    "first_value",
    [Signature([or_null(VALUE)], _value_or_default)],
    _help("first_value(x)", "Returns the value in the first row of the frame.", ["first_value(n) OVER (ORDER BY n)"]),
    of_partition=_picked,
    kernel="nth_value",
)
define_window(
    "last_value",
    [Signature([or_null(VALUE)], _value_or_default)],
    _help(
        "last_value(x)",
        "Returns the value in the last row of the frame. By default, the frame ends at the last row that has the "
        "same ORDER BY value as the current row.",
        ["last_value(n) OVER (ORDER BY n)"],
    ),
    of_partition=partial(_picked, is_last=True),
    kernel="last_value",
)
define_window(
    "nth_value",
    [Signature([or_null(VALUE), INTEGER], _value_or_default)],
    _help(
        "nth_value(x, n)",
        "Returns the value in the n-th row of the frame, or NULL if the frame has fewer rows.",
        ["nth_value(n, 2) OVER (ORDER BY n)"],
    ),
    of_partition=_picked,
    kernel="nth_value",
)
