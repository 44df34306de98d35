"""Decide what a cast does to the values of its operand. This is the only place that knows whether a cast matters.

=========================  =======  ===========
cast                       keeps    transparent
=========================  =======  ===========
``varchar`` to ``text``    always   yes
``int`` to ``numeric``     always   no, because division changes
``numeric`` to ``int``     some     no
``text`` to ``char(2)``    some     no
=========================  =======  ===========

Each rule lists the cases that are proven. Any other cast, such as one to a new type, is assumed to change values.
"""

from __future__ import annotations

from decimal import MAX_PREC, Context, Decimal, InvalidOperation
from functools import lru_cache
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.extensions import check_not_text_search
from kvql.support.records import NamedTuple
from kvql.values import Type
from kvql.values.sql_types import OF_STORED, SQL_TYPES, SqlType, find, named, spelling
from kvql_server.sql.expressions.indexable_columns import compare_as_stored, family_of
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, OperandType, of_type

_HOLD_ANY_VALUE: Final = ("any", "text", "varchar", "json", "jsonb")
_REAL_BITS_MAX: Final = 24
"""PostgreSQL reads ``float(n)`` as ``real`` up to this precision."""
_EXACT: Final = Context(prec=MAX_PREC)
_NEARLY_HALF: Final = Decimal("0.4999")
"""A sum of floats can miss a tie by a rounding error."""


@lru_cache(maxsize=512)
def target_of(name: str, sizes: tuple[int, ...], *, is_postgres: bool) -> SqlType:
    """Return the type that a cast names. Raise an error if there is no such type."""
    if not is_postgres:
        return named(name, sizes)
    word = spelling(name)
    if find(name) is None:
        check_not_text_search(word)
        raise errors.error("42704", f'type "{name[:64]}" does not exist')
    if word == "float" and sizes and sizes[0] <= _REAL_BITS_MAX:
        return SQL_TYPES["float4"]
    if word.removesuffix("[]") in ("char", "character") and not sizes:
        return named(name, [1])
    return named(name, sizes)


class Cast(NamedTuple):
    """A cast whose types the binder has resolved."""

    source: OperandType
    target: SqlType
    rules: Rules
    is_try: bool = False
    """Whether a value that can't be converted becomes NULL instead of raising an error."""

    @property
    def keeps_all_values(self) -> bool:
        """Whether the cast never loses information, as it would by rounding or truncating. It may still fail."""
        return _is_lossless(self.source, self.target) and not (self.is_try and self._rejects_values)

    def keeps_number(self, value: Any) -> bool:
        """Return whether the cast keeps one number, which may be written as a string. NULL is always kept."""
        try:
            result = types.of(self.target, self.rules).cast(value)
            # compare the digits, because the float 0.1 stands for the decimal 0.1
            return result is value or Decimal(str(result)) == Decimal(str(value))
        except (Error, InvalidOperation):
            return False

    @property
    def is_transparent(self) -> bool:
        """Whether the operand can stand for the result: both have the same values, order and index entries."""
        return self._widens and self.keeps_all_values

    @property
    def is_redundant(self) -> bool:
        """Whether the operand has exactly the target type already. PostgreSQL removes such a cast."""
        return self.source.sql == self.target and not self.is_try

    def is_absorbed_by(self, final: SqlType) -> bool:
        """Return whether a later conversion to ``final`` gives the same values with and without this cast."""
        is_same_type = self.target.name == final.name or compare_as_stored(of_type(self.target), of_type(final))
        if is_same_type and self.target.arguments in ((), final.arguments):
            return not self.is_try
        if _is_string(final) and not _is_string(self.target):
            return self.is_transparent or self.is_redundant  # '007'::numeric keeps the number, but not its spelling
        return self.keeps_all_values

    @property
    def can_fail(self) -> bool:
        """Whether some value of the operand makes the cast raise an error."""
        return self._rejects_values and not self.is_try

    @property
    def _rejects_values(self) -> bool:
        return not self._widens or types.of(self.target, self.rules).narrows

    @property
    def enforced_type(self) -> SqlType:
        """The type whose limits apply to the result. Under KVQL's own rules, ``int`` has the range of ``bigint``."""
        if self.target.arguments or types.of(self.target, self.rules).narrows:
            return self.target
        return OF_STORED[self.target.stored]

    @property
    def recorded_name(self) -> str:
        """The ``enforced_type`` as the history records it, such as ``numeric,10,2``."""
        sql = self.enforced_type
        return ",".join([sql.name, *map(str, sql.arguments)])

    @property
    def _widens(self) -> bool:
        own = self.source.sql
        family = family_of(self.source)
        if own is None or family is None or self.target.arguments:
            return False
        return family == family_of(of_type(self.target)) and own.size <= self.target.size


def scale_of(operand: OperandType) -> int | None:
    """Return the number of decimal places that the values of a type have at most, or None if there is no limit."""
    if operand.stored <= {Type.INTEGER}:
        return 0
    sql = operand.declared
    if sql is None or sql.stored is not Type.DECIMAL or not sql.arguments:
        return None
    return sql.arguments[1] if len(sql.arguments) > 1 else 0


def is_tie(scale: int, value: Any) -> bool:
    """Return whether a number lies halfway between two numbers with ``scale`` decimal places."""
    try:
        shifted = Decimal(value).scaleb(scale, _EXACT)
        return abs(shifted - shifted.to_integral_value()) > _NEARLY_HALF
    except (ArithmeticError, TypeError):  # NULL, NaN or not a number at all
        return False


def _is_string(sql: SqlType) -> bool:
    return (sql.element or sql).category == "S"


def _is_lossless(source: OperandType, target: SqlType) -> bool:
    if target.arguments:
        return False
    if target.element is not None:
        return _is_lossless(ANY_TYPE if source.element is None else of_type(source.element), target.element)
    if target.name in _HOLD_ANY_VALUE or not source.stored:
        return True
    if target.stored is Type.DECIMAL:
        return Type.FLOAT not in source.stored
    if source.stored != {target.stored}:
        return False
    is_same_type = source.declared is not None and source.declared.name == target.name
    return is_same_type or family_of(of_type(target)) in ("int8", "bool")
