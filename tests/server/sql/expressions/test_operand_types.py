"""The type of an operand keeps its origin and its type of SQL wherever the operand goes."""

from __future__ import annotations

from dataclasses import FrozenInstanceError
from typing import Any

import pytest
from kvql_server.sql.expressions.library.operand_types import (
    AS_JSON_TYPE,
    FIELD_TYPE,
    MEMBER_TYPE,
    NULL_TYPE,
    Origin,
    common,
    exactly,
    of_type,
    united,
)

from kvql.values import Type
from kvql.values.sql_types import named


def test_a_type_cannot_be_changed() -> None:
    date: Any = of_type(named("date"))
    with pytest.raises(FrozenInstanceError):
        date.declared = named("timestamp")
    assert date.with_sql(named("timestamp")).sql == named("timestamp")
    assert date.sql == named("date")


def test_types_with_the_same_stored_values_differ() -> None:
    """Caches of generated code have types in their keys."""
    times = [exactly(Type.TIMESTAMP), *[of_type(named(name)) for name in ("date", "timestamp", "timestamptz")]]
    texts = [of_type(named("varchar", sizes)) for sizes in ((), (3,), (4,))]
    every = [*times, *texts, FIELD_TYPE, MEMBER_TYPE, AS_JSON_TYPE]
    assert len(set(every)) == len(every)
    assert of_type(named("date")) in set(every)


@pytest.mark.parametrize(
    ("names", "wanted"),
    [("int2 int8", "int8"), ("int4 numeric", "numeric"), ("date timestamp", "timestamp"), ("_int2 _int4", "_int4")],
)
def test_alternatives_have_the_wider_type(names: str, wanted: str) -> None:
    each = [of_type(named(name)) for name in names.split()]
    assert common(each) == united([NULL_TYPE, *each]).sql == named(wanted)


def test_alternatives_of_other_categories_have_no_type_of_sql() -> None:
    both = united([of_type(named("date")), of_type(named("int4"))])
    assert (both.stored, both.sql, both.only) == ({Type.TIMESTAMP, Type.INTEGER}, None, None)


def test_an_integer_beside_a_fraction_is_not_divided_as_an_integer() -> None:
    assert united([exactly(Type.INTEGER), exactly(Type.DECIMAL)]).origin is Origin.FRACTIONAL
    assert united([exactly(Type.INTEGER), FIELD_TYPE]).origin is Origin.PLAIN


def test_a_computed_constant_reports_the_type_of_its_value() -> None:
    member = MEMBER_TYPE.with_actual(Type.INTEGER)
    assert (member.only, member.sql) == (Type.INTEGER, named("jsonb"))
    assert united([member]).only is Type.INTEGER
    assert united([member, FIELD_TYPE]).only is None
