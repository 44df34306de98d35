"""Map SQLAlchemy's types to KVQL's, and back.

``Uuid`` is stored as 32 digits and ``Interval`` as a timestamp (see ``intervals``), because existing tables have them
in these forms.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from sqlalchemy import types
from sqlalchemy.dialects import postgresql
from sqlalchemy.sql import compiler

from kvql.values import Json, Type
from kvql.values.sql_types import SqlType, named
from kvql.values.times import plain_utc, timestamp_or_infinity


def _unless_null(convert: Callable[[Any], Any]) -> Callable[[Any], Any]:
    return lambda value: None if value is None else convert(value)


class _Integer(types.Integer):
    def result_processor(self, dialect: Any, coltype: Any) -> Any:
        """Convert the whole numbers that arrive as decimals, such as those of ``as_integer()``."""
        return None if coltype is Type.INTEGER else _whole


def _whole(value: Any) -> Any:
    return int(value) if type(value) is Decimal and value.as_tuple().exponent == 0 else value


def _time_of(value: date | str) -> datetime:
    """Return a timestamp. In a document without declared fields, it is an ISO text."""
    if not isinstance(value, datetime | str):
        return plain_utc(value)
    return timestamp_or_infinity(value) if isinstance(value, str) else value


class _DateTime(types.DateTime):
    def result_processor(self, dialect: Any, coltype: Any) -> Any:
        return _unless_null(_time_of if self.timezone else lambda value: _time_of(value).replace(tzinfo=None))


class _Date(types.Date):
    def result_processor(self, dialect: Any, coltype: Any) -> Any:
        return _unless_null(lambda value: _time_of(value).date())


class _Time(types.Time):
    """A time of day, stored as text."""

    def bind_processor(self, dialect: Any) -> Any:
        return _unless_null(time.isoformat)

    def result_processor(self, dialect: Any, coltype: Any) -> Any:
        return _unless_null(time.fromisoformat)


class _Interval(types.Interval):
    def literal_processor(self, dialect: Any) -> Any:
        return lambda value: f"TIMESTAMP '{self.epoch + value}'"

    def result_processor(self, dialect: Any, coltype: Any) -> Any:
        def read(value: Any) -> timedelta:
            return value if isinstance(value, timedelta) else _time_of(value).replace(tzinfo=None) - self.epoch

        return _unless_null(read)


class _Json(types.JSON):
    def bind_processor(self, dialect: Any) -> Any:
        serialize = dialect._json_serializer

        def bind(value: Any) -> Any:
            if serialize is not None and value is not None and value is not self.NULL:
                text = serialize(value)
                text = text.decode() if isinstance(text, bytes) else text  # as orjson returns it
                return Json.parse(text) if text.lstrip().startswith(("{", "[")) else bind_plain(json.loads(text))
            return bind_plain(value)

        def bind_plain(value: Any) -> Any:
            if type(value) is float:  # JSON numbers are decimals
                return Decimal(repr(value))
            # a field of the type JSON would read a str as JSON text, and store another value
            return None if value is self.NULL else json.dumps(value) if isinstance(value, str) else value

        return bind

    def result_processor(self, dialect: Any, coltype: Any) -> Any:
        if (deserialize := dialect._json_deserializer) is None:
            return _json_number
        return _unless_null(lambda value: deserialize(Json.dump([value]).text[1:-1]))


def _json_number(value: Any) -> Any:
    """Return a number in the form that it would have inside a document, such as a float for 0.1."""
    return Json.dump([value]).to_python()[0] if type(value) is Decimal and value.is_finite() else value


class _JsonPath(types.JSON.JSONPathType):
    def literal_processor(self, dialect: Any) -> Any:
        write_step = super().literal_processor(dialect)
        return lambda path: f"ARRAY[{', '.join(map(write_step, map(str, path)))}]"


class _Uuid(types.UUID[Any]):
    def bind_processor(self, dialect: Any) -> Any:
        return _unless_null(str)

    def result_processor(self, dialect: Any, coltype: Any) -> Any:
        return _unless_null(UUID) if self.as_uuid else None


def _nested(convert: Callable[[Any], Any] | None, kind: type = list) -> Callable[[Any], Any]:
    def each(value: Any) -> Any:
        if isinstance(value, list | tuple):
            return kind(map(each, value))
        return value if convert is None or value is None else convert(value)

    return each


class _Array(postgresql.ARRAY[Any]):
    def bind_processor(self, dialect: Any) -> Any:
        return _nested(self.item_type.dialect_impl(dialect).bind_processor(dialect))

    def result_processor(self, dialect: Any, coltype: Any) -> Any:
        item, kind = self.item_type.dialect_impl(dialect), tuple if self.as_tuple else list
        if getattr(item, "asdecimal", False):
            return _nested(lambda number: Decimal(str(number)), kind)
        return _nested(item.result_processor(dialect, coltype), kind)


IMPLEMENTATIONS: Final[dict[Any, Any]] = {
    types.DateTime: _DateTime, types.Date: _Date, types.Time: _Time, types.JSON: _Json, types.UUID: _Uuid,
    types.ARRAY: _Array, types.Interval: _Interval, types.JSON.JSONPathType: _JsonPath, types.Integer: _Integer,
}  # fmt: skip


class TypeNames(compiler.GenericTypeCompiler):
    def visit_TIMESTAMP(self, type_: Any, **kw: Any) -> str:
        return "TIMESTAMPTZ" if type_.timezone else "TIMESTAMP"

    def visit_TIME(self, type_: Any, **kw: Any) -> str:
        return "TEXT" if type_.timezone else "TIME"

    def visit_ARRAY(self, type_: Any, **kw: Any) -> str:
        return f"{self.process(type_.item_type, **kw)}[]"

    def visit_JSON(self, type_: Any, **kw: Any) -> str:
        return str(type_.__visit_name__)

    visit_DATETIME = visit_TIMESTAMP
    visit_JSONB = visit_INTERVAL = visit_INET = visit_BYTEA = visit_JSON


_DECLARED: Final[dict[str, Any]] = {
    "bool": types.BOOLEAN, "int2": types.SMALLINT, "int4": types.INTEGER, "int8": types.BIGINT,
    "float4": types.REAL, "float8": types.DOUBLE_PRECISION, "text": types.TEXT, "varchar": types.VARCHAR,
    "bpchar": types.CHAR, "bytea": types.LargeBinary, "date": types.DATE, "time": types.TIME, "uuid": types.UUID,
    "timestamp": types.TIMESTAMP, "timestamptz": types.TIMESTAMP, "interval": postgresql.INTERVAL,
    "cidr": postgresql.CIDR, "macaddr": postgresql.MACADDR,
    "inet": postgresql.INET, "json": types.JSON, "jsonb": postgresql.JSONB, "numeric": types.NUMERIC,
}  # fmt: skip
_GENERAL: Final[dict[str, Any]] = {
    **dict.fromkeys(("int2", "int4", "int8"), types.BigInteger),
    **dict.fromkeys(("float4", "float8"), types.Double),
    **dict.fromkeys(("timestamp", "timestamptz"), types.DateTime),
    "bool": types.Boolean, "numeric": types.Numeric, "date": types.Date, "jsonb": types.JSON,
}  # fmt: skip


def parsed(written: str) -> SqlType:
    """Return the type for a text such as ``numeric(10, 2)``."""
    sizes = "".join(re.findall(r"\(.*\)", written))
    return named(written.replace(sizes, ""), map(int, re.findall(r"\d+", sizes)))


def reflected(sql: SqlType, *, general: bool = False) -> Any:
    """Return SQLAlchemy's type for a declared one. A ``general`` type holds all values that the column can store."""
    if sql.element is not None:
        return types.ARRAY(reflected(sql.element))
    kind = (_DECLARED | _GENERAL if general else _DECLARED).get(sql.name, types.NullType)
    if general and sql.category == "S":
        kind = types.String if sql.arguments else types.Text
    return kind(timezone=True) if sql.name == "timestamptz" else kind(*sql.arguments if sql.category in "NS" else ())
