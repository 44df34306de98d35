"""Describe what is known about the values of an operand before any row is read.

KVQL stores fewer types than PostgreSQL has: a date is a TIMESTAMP, and ``text[]`` is JSON. But constants and operators
beside such a value follow the rules of PostgreSQL's type. So an ``OperandType`` has the stored types of the values,
their type in SQL, and their origin.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum, auto
from typing import Final

from kvql.result import ResultColumn, column_of
from kvql.values import TIMES_AS_WRITTEN, Type
from kvql.values.sql_types import BY_OID, OF_STORED, SQL_TYPES, SqlType
from kvql_server.sql.expressions.library.types import class_of

FRACTIONS: Final = frozenset({Type.DECIMAL, Type.FLOAT})
FULL_CLOCK: Final = "HH:MM:SS"
_MONTH: Final = "YYYY-MM"
"""Two kinds of ``date_texts.TimeForm``. Only statements that read files import that module."""


class Origin(IntEnum):
    """How a value was made, if that changes the meaning of the constants and operators beside it."""

    PLAIN = 0
    AS_JSON = auto()
    """A value that was converted to JSON explicitly. It can be a number or a text."""
    JSON_NULL = auto()
    """The constant ``'null'::jsonb``."""
    MEMBER = auto()
    """A part of a JSON value, as ``->`` and ``#>`` give it."""
    JSON_ITEM = auto()
    """A part of a JSON value that always exists, so that NULL means JSON's null."""
    JSONB = auto()
    """A field that is declared as JSON, or the result of a function such as ``jsonb_set``."""
    SQL_ARRAY = auto()
    """An array whose subscripts PostgreSQL counts from 1, such as the result of ``string_to_array``."""
    LISTED = auto()
    """An array that is written with ``ARRAY`` or ``array_agg``. Beside it, ``||`` skips NULL."""
    BLANK = auto()
    """A value whose default is ``'{}'``, which can mean an empty object or an empty array."""
    DAYS = auto()
    """A difference that may be of two dates. Beside a number, whole days are a number."""
    MEAN_DAYS = auto()
    """An average of such differences. Beside a number, fractions of a day count too."""
    FRACTIONAL = auto()
    """A number from several sources, of which one always has a fraction. It is never divided as an integer."""
    LOCAL = auto()
    """A ``timestamp without time zone``."""
    DATE = auto()
    """A ``date``."""
    FLOAT_COLUMN = auto()
    """A field that is declared as a float. Its NaN is a stored value, and does not stand for NULL."""


@dataclass(frozen=True, slots=True)
class OperandType:
    """The type of an operand, or of a column that passes between the operators of a query."""

    stored: frozenset[Type]
    """The types that the values can have, without NULL. The constant NULL has none."""
    origin: Origin = Origin.PLAIN
    declared: SqlType | None = None
    """The type of SQL that a declaration, a cast or a rule of PostgreSQL has given the operand."""
    actual: Type | None = None
    """For a constant: the type of its value, if its expression allows others too."""
    times: tuple[str, str, str] | None = None
    """For a column of a file whose texts are times: the fields of its ``date_texts.TimeForm``."""
    fields: tuple[SqlType, ...] = ()
    """For the whole row of a source: the types of its columns, if equal rows can have different texts."""
    array_of: SqlType | None = None
    """Under KVQL's rules, for JSON that was computed from a declared array: the type of its items."""
    item_of: SqlType | None = None
    """The same for one such item."""
    inferred: Type | None = None
    """DECIMAL for a file's decimal column, and INTEGER for numbers that no document or file supplies, such as the
    counter of a recursive query. ``stored`` allows both types. Only division depends on this."""

    @property
    def is_any_number(self) -> bool:
        """Whether the values can be integers in some rows, and decimals in others."""
        return Type.INTEGER in self.stored and Type.DECIMAL in self.stored

    @property
    def is_untyped(self) -> bool:
        """Whether each value brings its own type, as in documents and files. A ``real`` is treated in the same way,
        because KVQL's own rules don't round it."""
        if self.declared is not None:
            return self.declared.name in ("float4", "_float4")
        return len(self.stored) > 1 or Type.JSON in self.stored or self.times is not None or self.is_json

    def computed_from(self, operands: Sequence[OperandType]) -> OperandType:
        """Return this type for a number that is computed from these operands, or is one of them."""
        if not self.is_any_number:
            return self
        inferred = {one.inferred for one in operands if one.is_any_number}
        if Type.DECIMAL in inferred:
            return replace(self, inferred=Type.DECIMAL)
        return replace(self, inferred=Type.INTEGER) if inferred == {Type.INTEGER} else self

    def as_item_of(self, element: SqlType | None) -> OperandType:
        """Return this type for an item of an array, whose declared items have the type ``element``."""
        is_integer = element is not None and element.stored is Type.INTEGER
        return replace(self, item_of=element, inferred=Type.INTEGER if is_integer else self.inferred)

    @property
    def element(self) -> SqlType | None:
        """The type of the items, if this is a declared array or was computed from one."""
        return self.array_of if self.declared is None else self.declared.element

    @property
    def has_labels(self) -> bool:
        """Whether this is an enum, or an array of one."""
        return self.declared is not None and self.declared.has_labels

    @property
    def has_written_times(self) -> bool:
        """Whether the texts are a file's times that must be converted before they are compared or sorted."""
        return self.times is not None and self.times[2] == TIMES_AS_WRITTEN

    @property
    def clock_format(self) -> str:
        """The format, such as ``HH:MM``, if the values are times of day. Otherwise an empty string."""
        if self.times is not None:
            return self.times[0] if self.times[0].startswith("H") else ""
        return FULL_CLOCK if self.declared is not None and self.declared.name == "time" else ""

    @property
    def is_time(self) -> bool:
        """Whether the values are dates, timestamps or times of day, either by their type or in a file."""
        return self.times is not None or self.only is Type.TIMESTAMP or bool(self.clock_format)

    @property
    def only(self) -> Type | None:
        """The type of all values but NULL, or None if they can have several types. A result reports it."""
        return next(iter(self.stored)) if len(self.stored) == 1 else self.actual

    @property
    def sql(self) -> SqlType | None:
        """The type that PostgreSQL's clients get. It is None for NULL and for a mixture."""
        stored = self.stored
        if self.declared is not None:
            return self.declared
        if self.is_member or self.is_as_json:
            return SQL_TYPES["jsonb"]
        if self.origin in (Origin.DATE, Origin.LOCAL) and stored == {Type.TIMESTAMP}:
            return SQL_TYPES["date" if self.origin is Origin.DATE else "timestamp"]
        is_number = bool(stored) and stored - FRACTIONS <= {Type.INTEGER}
        return OF_STORED[max(stored)] if len(stored) == 1 or is_number else None

    @property
    def compared_as(self) -> SqlType | None:
        """The type that decides which values are equal. That of a whole row is ``record``, although it is JSON."""
        return SQL_TYPES["record"]._replace(fields=self.fields) if self.fields else self.sql

    def column(self, name: str) -> ResultColumn:
        """Return the column of a result that has this type."""
        sql = self.sql if self.origin is Origin.DATE else self.declared
        return column_of(name, self.only, "" if sql is None or sql.stored is Type.NULL else sql.written)

    @property
    def is_as_json(self) -> bool:
        return self.origin in (Origin.AS_JSON, Origin.JSON_NULL)

    @property
    def is_member(self) -> bool:
        return self.origin in (Origin.MEMBER, Origin.JSON_ITEM)

    @property
    def is_json(self) -> bool:
        """Whether the values are ``json`` or ``jsonb`` in PostgreSQL, and not merely found in documents."""
        if self.declared is not None:
            return self.declared.name in ("json", "jsonb")
        return self.is_member or self.is_as_json or self.origin is Origin.JSONB

    @property
    def is_sql_array(self) -> bool:
        return self.origin in (Origin.SQL_ARRAY, Origin.LISTED)

    @property
    def is_days(self) -> bool:
        return self.origin in (Origin.DAYS, Origin.MEAN_DAYS)

    def with_sql(self, sql: SqlType | None) -> OperandType:
        """Return the same values, declared with this type of SQL."""
        if self.declared == sql:
            return self
        return OperandType(self.stored, self.origin, sql, self.actual, inferred=self.inferred)

    def with_origin(self, origin: Origin) -> OperandType:
        """Return the same values with another origin, and without their type of SQL."""
        return OperandType(self.stored, origin, None, self.actual)

    def with_actual(self, actual: Type | None) -> OperandType:
        """Return the type of a constant that was computed by an expression of this type."""
        if actual is None or len(self.stored) == 1:
            return self
        return OperandType(self.stored, self.origin, self.declared, actual)


_EXACTLY: Final = {kind: OperandType(frozenset({kind}) - {Type.NULL}) for kind in Type}
NULL_TYPE: Final = _EXACTLY[Type.NULL]
TRUTH_TYPE: Final = _EXACTLY[Type.BOOLEAN]
ANY_TYPE: Final = OperandType(frozenset(Type) - {Type.NULL})
VALUE_TYPE: Final = OperandType(ANY_TYPE.stored - {Type.INTERVAL})
"""The type of the value of a pair."""
FIELD_TYPE: Final = OperandType(frozenset({Type.BOOLEAN, Type.INTEGER, Type.DECIMAL, Type.TEXT, Type.JSON}))
"""The type of a field of a JSON value."""
MEMBER_TYPE: Final = FIELD_TYPE.with_origin(Origin.MEMBER)
AS_JSON_TYPE: Final = FIELD_TYPE.with_origin(Origin.AS_JSON)
JSON_NULL_TYPE: Final = NULL_TYPE.with_origin(Origin.JSON_NULL)

_ORIGINS: Final = {"date": Origin.DATE, "timestamp": Origin.LOCAL, "json": Origin.JSONB, "jsonb": Origin.JSONB}


def exactly(kind: Type) -> OperandType:
    """Return the type of an operand whose values all have this stored type."""
    return _EXACTLY[kind]


def of_type(sql: SqlType) -> OperandType:
    """Return the type of a value that is declared or cast with this type of SQL."""
    if sql.stored is Type.NULL:
        return FIELD_TYPE
    origin = Origin.LISTED if sql.element_oid else _ORIGINS.get(sql.name, Origin.PLAIN)
    return OperandType(_EXACTLY[sql.stored].stored, origin, sql)


def common(each: Iterable[OperandType]) -> SqlType | None:
    """Return the type of SQL that holds the values of several operands, or None."""
    found = [*dict.fromkeys([one.sql for one in each if one.stored])]
    known = [sql for sql in found if sql is not None]
    if not known or len(known) < len(found):
        return None
    if len({sql.oid for sql in known}) == 1:
        return BY_OID.get(known[0].oid, known[0]) if known[1:] else known[0]
    if all(sql.element_oid for sql in known):
        element = common([of_type(sql.element or sql) for sql in known])
        return element and element.array
    if len({sql.category for sql in known}) == 1 and all(class_of(sql).width for sql in known):
        return max(known, key=lambda sql: class_of(sql).width).sized(())
    return None


def need_one_spelling(types: Sequence[OperandType]) -> bool:
    """Return whether a file's times are among these operands, and must be converted before they can be compared."""
    forms = {(one.times[0], one.times[2]) for one in types if one.times}
    if not forms:
        return False
    has_other_clocks = len({one.clock_format for one in types} - {""}) > 1
    lacks_days = any(kind == _MONTH for kind, _ in forms) and any(one.only is Type.TIMESTAMP for one in types)
    return len(forms) > 1 or has_other_clocks or lacks_days or any(one.has_written_times for one in types)


def united(each: Iterable[OperandType]) -> OperandType:
    """Return the type of a value that is one of several, or NULL. It has the first origin among them."""
    distinct = [*each]
    if len(distinct) == 1 and distinct[0].origin is Origin.PLAIN and len(distinct[0].stored) == 1:
        return distinct[0]
    distinct = [*dict.fromkeys(distinct)]
    times = {one.times for one in distinct if one.stored}
    stored = frozenset[Type]().union(*[one.stored for one in distinct])
    first = next((one for one in distinct if one.origin not in (Origin.PLAIN, Origin.FLOAT_COLUMN)), None)
    if first is not None:
        origin = Origin.MEMBER if first.is_member or first.is_as_json else first.origin
    elif Type.INTEGER in stored and any(one.stored and one.stored <= FRACTIONS for one in distinct):
        origin = Origin.FRACTIONAL
    else:
        origin = Origin.PLAIN
    declared = common(distinct) if any(one.declared is not None for one in distinct) else None
    actual = distinct[0].actual if len(distinct) == 1 else None
    fields = distinct[0].fields if len(distinct) == 1 else ()
    either = OperandType(stored, origin, declared, actual, times.pop() if len(times) == 1 else None, fields)
    return either.computed_from(distinct)
