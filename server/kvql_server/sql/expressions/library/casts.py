"""Convert values to another type, for ``CAST(e AS t)``. A text is parsed like a constant in a statement. Other values
are converted to text in the form in which they are displayed."""

from __future__ import annotations

import math
import re
from array import array
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from decimal import ROUND_HALF_EVEN, ROUND_HALF_UP, Decimal, InvalidOperation
from functools import lru_cache, partial
from typing import Any, Final

from kvql import errors
from kvql.dialects import POSTGRES
from kvql.errors import Error
from kvql.values import (
    DECIMAL_DIGITS_MAX,
    EXACT,
    INTEGER_MAX,
    INTEGER_MIN,
    Json,
    Type,
    check_decimal,
    display,
    from_micros,
    quote,
    to_micros,
    type_of,
    utc,
)
from kvql.values.sql_types import TYPE_NAMES, VECTORS, SqlType, named
from kvql.values.times import spelt_interval, spelt_timestamp
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.library.environment import OWN, Rules

ALIASES: Final = TYPE_NAMES
TRUTHS: Final = {
    **dict.fromkeys(("true", "t", "yes", "y", "on", "1"), True),
    **dict.fromkeys(("false", "f", "no", "n", "off", "0"), False),
}


RANGES: Final = {"int2": range(-(2**15), 2**15), "int4": range(-(2**31), 2**31), "oid": range(2**32)}
"""The integers that the smaller types hold under PostgreSQL's rules."""
SPELT: Final = frozenset({"uuid", "time", "inet"})
"""The types whose values are texts in one spelling."""


@lru_cache(maxsize=512)
def caster(name: str, arguments: tuple[int, ...] = (), rules: Rules = OWN) -> Callable[[Any], Any]:
    """Return the function that casts a value to the type with this name. Raise error 22023 if the type does not
    exist."""
    sql = named(name, arguments)
    target, convert = sql.stored, _converter(sql, rules)

    def cast(value: Any) -> Any:
        if value is None:
            return None
        out = convert(value)
        return _fit(out, target, arguments) if arguments and sql.name not in SPELT else out

    return cast


def _converter(sql: SqlType, rules: Rules) -> Callable[[Any], Any]:
    if (element := sql.element) is not None:
        return partial(_to_array, sql, caster(element.title, sql.arguments, rules))
    if sql.name == "time" and sql.arguments:
        rounded = caster("timestamp", sql.arguments, Rules(POSTGRES))
        return lambda value: _to_spelt("time", rules, rounded(f"2000-01-01 {_to_spelt('time', rules, value)}"))
    if sql.name in SPELT:
        return partial(_to_spelt, sql.name, rules)
    if rules.dialect.has_exact_types:
        if sql.name in RANGES:
            return lambda value: within(sql, _to_integer(value))
        if sql.stored is Type.TIMESTAMP:
            return partial(_to_time_in_zone, sql, rules)
        if sql.stored is Type.INTERVAL:
            return partial(_to_interval, rules=rules)
        if sql.stored is Type.BYTES:
            return _to_bytea
        if sql.name == "float4":
            return lambda value: shortest_single(_to_float(value))
        if sql.name in ("bpchar", "char"):  # spaces at the end have no meaning
            return lambda value: display(value)[: 1 if sql.name == "char" else None].rstrip(" ")
    return _to_date if sql.name == "date" else _CASTS[sql.stored]


def reader(target: Type) -> Callable[[Any], Any]:
    """Return the function that gives a part of a JSON value the type that JSON could not keep."""
    if target is Type.BYTES:  # functions such as array_agg write them as literals
        return lambda value: value and _to_bytes(re.sub(r"^x'(.*)'$", r"\\x\1", value) if type(value) is str else value)
    return (
        _unchanged if target in (Type.NULL, Type.TEXT, Type.INTEGER, Type.BOOLEAN, Type.JSON) else caster(target.name)
    )


def _unchanged(value: Any) -> Any:
    return value


def within(sql: SqlType, value: Any) -> Any:
    """Return an integer, or raise error 22003 if the type is too small for it."""
    if type(value) is int and value not in RANGES[sql.name]:
        raise errors.error(errors.OVERFLOW, f"{sql.title} out of range")
    return value


def expression_caster(name: str, arguments: tuple[int, ...], rules: Rules = OWN) -> Callable[[Any], Any]:
    """Return the function for a cast in an expression. Unlike that of ``caster``, its cast to JSON can give a number, a
    text or a truth value."""
    return json_value if named(name).name in ("json", "jsonb") else caster(name, arguments, rules)


def _to_array(sql: SqlType, convert: Callable[[Any], Any], value: Any) -> Json:
    if type(value) is str and sql.name in VECTORS and "{" not in value:
        value = f"{{{','.join(value.split())}}}"
    texts = arrays.texts_in(value) if type(value) is str else None
    items = arrays.items_of(texts or value)
    if items is None:
        raise _invalid("array", value) if type(value) is str else _refuse(value, "an array")
    if sql.name in ("_json", "_jsonb", "_record"):
        return arrays.array_of_values(map(json_value, items) if texts else items)
    if sql.name == "_bytea" and texts is None:
        convert = reader(Type.BYTES)
    items = [_to_array(sql, convert, item) if arrays.is_array(item) else convert(item) for item in items]
    return arrays.array_of_values([f"\\x{item.hex()}" if type(item) is bytes else item for item in items])


def _to_spelt(name: str, rules: Rules, value: Any) -> str:
    from kvql.values import spellings

    if type_of(value) not in ((Type.TEXT, Type.TIMESTAMP, Type.INTERVAL) if name == "time" else (Type.TEXT,)):
        raise _refuse(value, name)
    try:
        return (spellings.to_clock if name == "time" else spellings.to_uuid if name == "uuid" else spellings.to_inet)(
            value
        )
    except ValueError as e:
        raise (
            _wrong_time(name, value, e)
            if rules.dialect.has_specific_codes and name == "time"
            else _invalid(name, value)
        ) from None


def _wrong_time(name: str, text: str, cause: ValueError) -> Error:
    """Return PostgreSQL's error for a text that is no time."""
    from kvql.values.spellings import OutOfRangeError

    if isinstance(cause, OutOfRangeError):
        return errors.error("22008", f"date/time field value out of range: {quote(text)}")
    return errors.error("22007", _invalid(name, text).message)


def _to_time_in_zone(sql: SqlType, rules: Rules, value: Any) -> datetime:
    """Convert a value to a time by PostgreSQL's rules. Only ``timestamptz`` heeds the zone in a text."""
    from kvql.values import spellings, zones

    if type(value) is str:
        try:
            value = datetime.fromisoformat(value) if _ISO.fullmatch(value) else spellings.read_time(value)
        except ValueError as e:
            raise _wrong_time(sql.title, value, spellings.OutOfRangeError() if _ISO.fullmatch(value) else e) from None
        if sql.name != "timestamptz":
            value = value.replace(tzinfo=UTC)
        value = zones.moment_of(rules.zone, value) if value.tzinfo is None and rules.zone else utc(value)
    time = _to_date(value) if sql.name == "date" else _to_timestamp(value)
    if sql.arguments and sql.arguments[0] in range(6):
        step = 10 ** (6 - sql.arguments[0])
        return from_micros((to_micros(time) + step // 2) // step * step)
    return time


_ISO: Final = re.compile(r"\d{4}-\d\d-\d\d(?:[T ](?!24)\d\d:\d\d:[0-5]\d(?:\.\d{1,6})?(?:Z|[+-]\d\d(?::\d\d)?)?)?")


def single(value: float) -> float:
    """Return the nearest float of 32 bits. It is infinite for a value that is too large."""
    return array("f", [value])[0]


def shortest_single(value: float) -> float:
    """Return the number with the fewest digits that is the same float of 32 bits."""
    exact = single(value)
    if math.isinf(exact) != math.isinf(value) or (value and not exact):
        raise errors.error(errors.OVERFLOW, "value out of range for type real")
    return next((near for digits in range(5, 9) if single(near := float(f"{exact:.{digits}e}")) == exact), exact)


def _to_bytea(value: Any) -> bytes:
    from kvql.values.spellings import unescaped_bytes

    return unescaped_bytes(value) if type(value) is str and not value.startswith("\\x") else _to_bytes(value)


def json_value(value: Any) -> Any:
    """Read a text as JSON of any kind. A value that a field of a document can have stays as it is."""
    if type(value) is not str:
        return value if value is None or type(value) in (bool, int, Decimal) else _to_json(value)
    if value.lstrip()[:1] in ("{", "["):
        return Json.parse(value)
    items = arrays.items_of(f"[{value}]")
    if items is None or len(items) != 1:
        error = _invalid("json", value)
        error.hint = "a text in JSON needs double quotes: '\"a\"'; to_jsonb(…) takes a text as it is"
        raise error
    return items[0]


def _fit(value: Any, target: Type, arguments: tuple[int, ...]) -> Any:
    """Apply the arguments of the type in a cast: ``varchar(n)`` cuts a text, and ``numeric(p, s)`` rounds a number."""
    if target is Type.TEXT:
        return value[: max(arguments[0], 0)]
    if target is Type.DECIMAL:
        precision, scale = arguments[0], arguments[1] if len(arguments) > 1 else 0
        if not 1 <= precision <= 1000 or not 0 <= scale <= precision:
            raise errors.error(
                errors.INVALID,
                f"invalid precision or scale: numeric({precision}, {scale})",
                hint="numeric(10, 2) has 10 digits, 2 of them after the point",
            )
        rounded = value.quantize(Decimal(1).scaleb(-scale), rounding=ROUND_HALF_UP, context=EXACT)
        if rounded and rounded.adjusted() >= precision - scale:
            raise errors.error(
                errors.OVERFLOW, f"numeric field overflow: more than {precision - scale} digits before the point"
            )
        return rounded
    return value


_LONG: Final = 1_100
"""The maximum length, in characters, of a text that can be cast to DECIMAL: 1,000 digits, a sign, a point and an
exponent."""
_LONG_NUMBER: Final = re.compile(rf"(?=.{{{_LONG + 1}}})[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]+)?")


def _invalid(target: str, text: str) -> Error:
    shown = quote(text if len(text) <= 60 else text[:57] + "...")
    return errors.error(errors.BAD_CAST, f"invalid input syntax for type {target}: {shown}")


def _refuse(value: Any, target: str) -> Error:
    return errors.error(errors.BAD_CAST, f"cannot cast type {type_of(value).name} to {target}")


def _to_boolean(value: Any) -> bool:
    if type(value) is bool:
        return value
    if type(value) is int:
        return value != 0
    if type(value) is str:
        if (truth := TRUTHS.get(value.strip().lower())) is None:
            raise _invalid("boolean", value)
        return truth
    raise _refuse(value, "BOOLEAN")


def _bounded(value: int) -> int:
    if not INTEGER_MIN <= value <= INTEGER_MAX:
        raise errors.error(errors.OVERFLOW, "INTEGER out of range")
    return value


def _to_integer(value: Any) -> int:
    kind = type(value)
    if kind is int or kind is bool:
        return int(value)
    if kind is Decimal:
        return _bounded(int(value.to_integral_value(ROUND_HALF_UP)))
    if kind is float:
        if not math.isfinite(value):
            raise errors.error(errors.OVERFLOW, "INTEGER out of range")
        return _bounded(int(Decimal(value).to_integral_value(ROUND_HALF_EVEN)))
    if kind is str:
        text = value.strip()
        digits = text[1:] if text[:1] in ("+", "-") else text
        if not (digits.isascii() and digits.isdigit()):
            raise _invalid("integer", value)
        if len(digits) > 1000:
            raise errors.error(errors.OVERFLOW, "INTEGER out of range")
        return _bounded(int(text))
    raise _refuse(value, "INTEGER")


def _to_decimal(value: Any) -> Decimal:
    kind = type(value)
    if type(value) is Decimal:
        return value
    if kind is int:
        return Decimal(value)
    if kind is float:
        # convert a float as it is displayed, not its exact binary value: 0.1 becomes 0.1, as in PostgreSQL
        return check_decimal(Decimal(repr(value)))
    if kind is str:
        text = value.strip()
        if _LONG_NUMBER.fullmatch(text):
            raise errors.error(errors.OVERFLOW, f"a decimal has at most {DECIMAL_DIGITS_MAX:,} digits")
        if len(text) > _LONG or not text.isascii() or "_" in text:
            raise _invalid("decimal", value)
        try:
            number = Decimal(text)
        except InvalidOperation:
            raise _invalid("decimal", value) from None
        check_decimal(number)
        return Decimal(format(number, "f"))
    raise _refuse(value, "DECIMAL")


def _to_float(value: Any) -> float:
    kind = type(value)
    if type(value) is float:
        return value
    if kind is str:
        text = value.strip()
        if not text.isascii() or "_" in text or (len(text) > _LONG and not _LONG_NUMBER.fullmatch(text)):
            raise _invalid("float", value)
        try:
            number = float(text)
        except ValueError:
            raise _invalid("float", value) from None
        if math.isinf(number) and "inf" not in text.lower():
            raise errors.error(errors.OVERFLOW, "FLOAT out of range: overflow")
        return number
    if kind is int or kind is Decimal:
        try:
            return float(value)
        except OverflowError:
            raise errors.error(errors.OVERFLOW, "FLOAT out of range: overflow") from None
    raise _refuse(value, "FLOAT")


def _to_bytes(value: Any) -> bytes:
    if type(value) is bytes:
        return value
    if type(value) is str:
        if value.startswith("\\x"):
            try:
                return bytes.fromhex(value[2:])
            except ValueError:
                raise _invalid("bytes", value) from None
        return value.encode()
    raise _refuse(value, "BYTES")


def _to_timestamp(value: Any) -> datetime:
    if type(value) is datetime:
        return value
    if type(value) is str:
        return spelt_timestamp(value)
    raise _refuse(value, "TIMESTAMP")


def _to_date(value: Any) -> datetime:
    return _to_timestamp(value).replace(hour=0, minute=0, second=0, microsecond=0)


def _to_json(value: Any) -> Json:
    if type(value) is Json:
        return value
    if type(value) is str:
        return Json.parse(value)
    raise _refuse(value, "JSON")


def _to_interval(value: Any, rules: Rules = OWN) -> timedelta:
    if isinstance(value, timedelta):
        return value
    if type(value) is str:
        try:
            return spelt_interval(value)
        except Error as e:
            raise (
                errors.error("22007", e.message)
                if rules.dialect.has_specific_codes and e.sqlstate == errors.BAD_CAST
                else e
            ) from None
    raise _refuse(value, "INTERVAL")


_CASTS: Final[dict[Type, Callable[[Any], Any]]] = {
    Type.BOOLEAN: _to_boolean, Type.INTEGER: _to_integer, Type.DECIMAL: _to_decimal, Type.FLOAT: _to_float,
    Type.TEXT: display, Type.BYTES: _to_bytes, Type.TIMESTAMP: _to_timestamp, Type.JSON: _to_json,
    Type.INTERVAL: _to_interval, Type.NULL: _unchanged,
}  # fmt: skip
