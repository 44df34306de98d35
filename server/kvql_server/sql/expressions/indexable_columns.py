"""Recognize the declared columns that a query reads and compares in the same form as an index stores them."""

from __future__ import annotations

from typing import Final

from kvql_server.sql.expressions.library.operand_types import OperandType

_FAMILIES: Final = {
    **dict.fromkeys(["int2", "int4", "int8"], "int8"),
    **dict.fromkeys(["text", "varchar"], "text"),
    **{name: name for name in ("uuid", "timestamptz", "timestamp", "date", "numeric", "float8", "bool")},
}
"""The types whose terms have the order of their values. Those of one family are compared without a conversion."""


def family_of(type: OperandType) -> str | None:
    sql = type.sql
    if sql is None or type.times is not None or type.stored != {sql.stored}:
        return None
    return _FAMILIES.get(sql.name)


def compare_as_stored(first: OperandType, second: OperandType) -> bool:
    """Return whether the values of two types are compared as their terms are."""
    family = family_of(first)
    return family is not None and family == family_of(second)
