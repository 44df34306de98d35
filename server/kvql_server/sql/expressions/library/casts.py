"""Find the function for a cast. The records in ``types`` do the work."""

from __future__ import annotations

from functools import lru_cache

from kvql.values import Type
from kvql.values.sql_types import OF_STORED, SqlType, named
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.environment import OWN, Rules
from kvql_server.sql.expressions.library.types.base import Conversion, Spelt
from kvql_server.sql.expressions.library.types.booleans import TRUTHS
from kvql_server.sql.expressions.library.types.jsons import json_value
from kvql_server.sql.expressions.library.types.times import Dated, Moment

__all__ = [
    "TRUTHS",
    "between",
    "caster",
    "expression_caster",
    "is_read_raw",
    "is_spelt",
    "json_value",
    "needs_zone",
    "normal_when_read",
    "reader",
]


@lru_cache(maxsize=512)
def caster(name: str, arguments: tuple[int, ...] = (), rules: Rules = OWN) -> Conversion:
    """Return the function that casts a value to the type with this name. Raise error 22023 if the type does not
    exist."""
    return types.of(named(name, arguments), rules).cast


def expression_caster(name: str, arguments: tuple[int, ...], rules: Rules = OWN) -> Conversion:
    """Return the function for a cast in an expression. Unlike that of ``caster``, its cast to JSON can give a number, a
    text or a truth value."""
    return types.of(named(name, arguments), rules).expression_cast


def between(source: SqlType | None, target: SqlType, rules: Rules) -> Conversion:
    """Return the function that casts values of one type to another, as PostgreSQL does in the zone of the session."""
    return types.of(target, rules).cast_from(source or OF_STORED[Type.NULL])


def needs_zone(source: SqlType, wanted: SqlType, rules: Rules) -> bool:
    """Return whether dates or local times must be cast where moments are wanted. Both types may be arrays."""
    if not rules.zone or types.class_of(wanted.element or wanted) is not Moment:
        return False
    record = types.class_of(source.element or source)
    return issubclass(record, Dated) and not record.is_moment


def reader(target: Type) -> Conversion:
    """Return the function that gives a part of a JSON value the type that JSON could not keep."""
    return types.of(OF_STORED[target]).from_item


def normal_when_read(sql: SqlType | None, rules: Rules) -> Conversion | None:
    """Return the function that gives the stored texts of a column one spelling, if these rules need it."""
    return None if sql is None else types.of(sql, rules).normal_when_read


def is_read_raw(sql: SqlType | None, rules: Rules) -> bool:
    """Return whether these rules tell texts of a column apart that are equal in its indexes."""
    return sql is not None and types.of(sql).normal is not None and normal_when_read(sql, rules) is None


def is_spelt(sql: SqlType) -> bool:
    """Return whether the values of a type are texts in one spelling, which a constant must get before a comparison."""
    return issubclass(types.class_of(sql), Spelt)
