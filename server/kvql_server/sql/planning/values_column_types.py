"""Find a common type for each column of VALUES or of a set operation.

A column with values from documents keeps the type of each value.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvql import errors
from kvql.values import Json, Type
from kvql.values.sql_types import SqlType
from kvql_server.sql.expressions.library import arrays, implicit
from kvql_server.sql.expressions.library.operand_types import MEMBER_TYPE, common
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.filter_limit_distinct import Side
from kvql_server.sql.planning.plan_builder import Flow


def _wanted(context: Context, column: Sequence[Slot]) -> list[SqlType | None]:
    """Return for each slot of a column the type to which it must be cast, if any."""
    rules = context.builder.rules
    typed = [slot for slot in column if slot not in context.quoted]
    sql = implicit.common_type(dict.fromkeys([slot.type for slot in typed]))
    if sql is None or not (sql.has_labels or context.rules_for(column).dialect.unifies_columns):
        return [None] * len(column)
    if sql.name == "text":
        return [sql if implicit.carries_padding(slot.type.sql, rules) else None for slot in column]
    if (sql.element or sql).name == "bpchar" and len(typed) < len(column):
        sql = sql.sized(())  # a literal has no length

    def needs_cast(slot: Slot) -> bool:
        own = slot.type.sql
        if slot in context.quoted or own is None:
            return slot in context.quoted
        # the column reports the type of its values, and computes with the range of that type
        is_other = own.stored is not sql.stored or (sql.element or sql).category == "S"
        return implicit.needs_cast(own, sql, rules) or (is_other and own.name != sql.name and not slot.type.is_json)

    return [sql if needs_cast(slot) else None for slot in column]


def casts_in_rows(context: Context, cells: Sequence[Slot], width: int) -> list[SqlType | None]:
    """Return the cast that each cell of VALUES needs, if any. The cells are given row by row."""
    columns = [_wanted(context, cells[at::width]) for at in range(width)]
    return [sql for row in zip(*columns, strict=True) for sql in row]


def with_json_literals(flow: Flow, cells: Sequence[Slot], columns: Sequence[Sequence[Slot]]) -> list[Slot]:
    """Read a literal such as ``'{"a": 1}'`` as JSON if its column has JSON values, as ``coalesce`` does.

    The cells are given row by row, and ``columns`` has all the slots of each column.
    """
    are_json = [any(slot.type.is_json for slot in column) for column in columns]
    converted = [*cells]
    for at, cell in enumerate(cells):
        if are_json[at % len(columns)] and cell in flow.context.quoted:
            [converted[at]] = flow.slots([flow.context.nodes.converted(cell, _as_nested, "json_literal")])
            converted[at].type = MEMBER_TYPE
    return converted


def _as_nested(text: str | None) -> Json | str | None:
    if text is None or text.lstrip()[:1] not in ("{", "["):
        return text
    json = arrays.json_in(text)
    return text if json is None else json


def casts_in_sides(context: Context, sides: Sequence[Side], *, is_recursive: bool) -> list[Sequence[SqlType | None]]:
    """Return the casts for the columns of both queries of a set operation. In a recursion, the first one decides."""
    columns = []
    for at, (first, second) in enumerate(zip(sides[0][1], sides[1][1], strict=True), 1):
        columns.append(_wanted(context, [first, second]))
        own = first.type.sql
        if is_recursive and own is not None and (own.element or own).name == "bpchar" and columns[-1][0] is not None:
            raise _other_type_overall(at, own.written)
        if (
            is_recursive
            and context.rules_for((first, second)).dialect.unifies_columns
            and Type.JSON not in first.type.stored
            and len(first.type.stored) == 1
            and (sql := first.type.sql) is not None
            and not second.type.stored <= first.type.stored
        ):
            fits = second in context.quoted or common([first.type, second.type]) == sql.sized(())
            if second.type.sql is not None and not fits:
                raise _other_type_overall(at, sql.title)
            columns[-1] = [None, sql]
    return list(zip(*columns, strict=True))


def _other_type_overall(column: int, name: str) -> errors.Error:
    message = f"recursive query column {column} has type {name} in non-recursive term but a different type overall"
    return errors.error(
        errors.TYPE_MISMATCH, message, hint="cast the output of the non-recursive term to the correct type"
    )


def casts_to_subtract(context: Context, first: Sequence[Slot], second: Sequence[Slot]) -> list[SqlType | None]:
    """Return the casts for the second query of INTERSECT or EXCEPT, if the values of the first keep their types."""
    rules = context.builder.rules
    return [
        own.type.sql.sized(()) if own.type.sql and implicit.differ(own.type, other.type, rules) else None
        for own, other in zip(first, second, strict=True)
    ]
