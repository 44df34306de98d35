"""The types of operators follow from those of their operands, without any generated code."""

from __future__ import annotations

from typing import NoReturn

import pytest
from kvql_server.sql.expressions import result_types
from kvql_server.sql.expressions.library.operand_types import (
    FIELD_TYPE,
    MEMBER_TYPE,
    NULL_TYPE,
    OperandType,
    Origin,
    exactly,
    of_type,
)

from kvql.values import Type
from kvql.values.sql_types import named

INTEGER, DECIMAL, FLOAT, TEXT, INTERVAL = map(
    exactly, (Type.INTEGER, Type.DECIMAL, Type.FLOAT, Type.TEXT, Type.INTERVAL)
)
DATE = of_type(named("date"))


def not_asked() -> NoReturn:
    raise AssertionError("the answer would tie a prepared statement to its constants")


@pytest.mark.parametrize(
    ("a", "b", "stored", "origin"),
    [
        (INTEGER, DECIMAL, Type.DECIMAL, Origin.PLAIN),
        (FLOAT, NULL_TYPE, Type.FLOAT, Origin.PLAIN),
        (DATE, INTEGER, Type.TIMESTAMP, Origin.DATE),
        (DATE, INTERVAL, Type.TIMESTAMP, Origin.LOCAL),
    ],
)
def test_a_sum_needs_no_constants(a: OperandType, b: OperandType, stored: Type, origin: Origin) -> None:
    found = result_types.of_arithmetic("add", a, b, removes_member=not_asked, are_dates=not_asked)
    assert found == exactly(stored).with_origin(origin)


def test_a_difference_of_dates_counts_days() -> None:
    found = result_types.of_arithmetic("subtract", DATE, DATE, removes_member=not_asked, are_dates=lambda: True)
    assert (found.only, found.is_days) == (Type.INTERVAL, True)


def test_json_stays_json_without_one_of_its_members() -> None:
    found = result_types.of_arithmetic("subtract", MEMBER_TYPE, TEXT, removes_member=lambda: True, are_dates=not_asked)
    assert found.sql == named("jsonb")


def test_an_array_stays_an_array_beside_an_item() -> None:
    assert result_types.of_concatenation(of_type(named("_int4")), INTEGER).is_sql_array
    assert result_types.of_concatenation(TEXT, INTEGER) == TEXT


def test_a_cast_to_json_can_give_a_number() -> None:
    jsonb = named("jsonb")
    assert result_types.of_cast(TEXT, jsonb).stored == FIELD_TYPE.stored
    assert result_types.of_cast(exactly(Type.JSON), jsonb).only is Type.JSON


def test_integers_are_widened_only_beside_a_sure_fraction() -> None:
    assert result_types.widening([INTEGER, DECIMAL, NULL_TYPE]) is Type.DECIMAL
    assert result_types.widening([FIELD_TYPE, DECIMAL, FLOAT]) is Type.FLOAT
    assert result_types.widening([INTEGER, FIELD_TYPE]) is None
