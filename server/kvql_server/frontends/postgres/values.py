"""Convert single values from and to PostgreSQL's text and binary forms."""

from __future__ import annotations

import ipaddress
import math
import struct
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import lru_cache, partial
from typing import Any, Final
from uuid import UUID

from kvql import errors
from kvql.dialects import POSTGRES
from kvql.values import EXACT, Json, Type, check_decimal, type_of
from kvql.values.spellings import clock_text
from kvql.values.sql_types import BY_OID, OF_STORED, VECTORS, SqlType
from kvql.values.times import interval_of, interval_parts
from kvql_server.frontends.postgres.wire import INT32, Body, changed_type, decoded
from kvql_server.sql.expressions.library import arrays, casts
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.output import float_text, text_of

Decoder = Callable[[bytes], Any]
Encoder = Callable[[Any], bytes]
NULL: Final = INT32.pack(-1)
_EPOCH: Final = datetime(2000, 1, 1, tzinfo=UTC)
_MICRO, _DAY = timedelta(microseconds=1), 86_400_000_000
_INT64, _INTERVAL, _NUMERIC = struct.Struct("!q"), struct.Struct("!qii"), struct.Struct("!HhHH")
_CODES: Final = {"bool": "?", "int2": "h", "int4": "i", "int8": "q", "float4": "f", "float8": "d"}
_JSON: Final = ("json", "jsonb")
_DIMENSIONS_MAX: Final = 6


def packing(sql: SqlType) -> struct.Struct | None:
    """Return the binary form of a type that is one number."""
    code = _CODES.get(sql.name, "I" if sql.stored is Type.INTEGER else "")
    return struct.Struct("!" + code) if code else None


def sized(data: bytes | None) -> bytes:
    return NULL if data is None else INT32.pack(len(data)) + data


# ── from the client ───────────────────────────────────────────────────────────────────────────────────────────────


@lru_cache(maxsize=512)
def decoder(oid: int, is_binary: int, zone: str) -> Decoder:
    """Return the function that reads a value. JSON that is no array or object stays a text, for a cast to read."""
    sql = BY_OID[oid]
    if zone and sql.name in ("date", "timestamp"):  # a datetime would count as a moment, and be moved into the zone
        return lambda data: text_of(decoder(oid, is_binary, "")(data), sql)
    if not is_binary:
        if sql.category == "S" or sql.name.startswith("reg"):
            return decoded
        cast = _json if sql.name in _JSON else casts.caster(sql.title, (), Rules(POSTGRES, zone))
        if sql.name in ("int4", "int8"):
            return lambda data: int(data) if len(data) < 10 and data.isdigit() else cast(decoded(data))
        return lambda data: cast(decoded(data))
    form = None if sql.name in _READERS else packing(sql)
    read = _READERS.get(sql.name, decoded) if sql.element is None else partial(_read_array, sql.element)

    def decode(data: bytes) -> Any:
        try:
            return read(data) if form is None else form.unpack(data)[0]
        except OverflowError:
            raise errors.error("22008", f"{sql.title} out of range") from None
        except (struct.error, ValueError):
            raise errors.error("22P03", f"incorrect binary data format for type {sql.title}") from None

    return decode


def _json(text: str) -> Any:
    return value if type(value := casts.json_value(text)) is Json else text


def _read_jsonb(data: bytes) -> Any:
    if data[:1] != b"\1":
        raise ValueError
    return _json(decoded(data[1:]))


def _read_numeric(data: bytes) -> Decimal:
    count, weight, sign, scale = _NUMERIC.unpack_from(data)
    digits = struct.unpack(f"!{count}H", data[8:])
    if sign in (0xC000, 0xD000, 0xF000):
        raise errors.error(errors.NOT_SUPPORTED, "NaN and Infinity are not supported for numeric")
    if sign not in (0, 0x4000) or max(digits, default=0) > 9999:
        raise ValueError
    whole = Decimal(f"{'-' if sign else ''}0{'%04d' * count % digits}e{4 * (weight + 1 - count)}")
    return check_decimal(Decimal(f"{whole:.{scale}f}"))


def _read_time(data: bytes) -> datetime:
    return _EPOCH + timedelta(microseconds=_INT64.unpack(data)[0])


def _read_clock(data: bytes) -> str:
    if (moment := _read_time(data)).date() != _EPOCH.date():
        raise OverflowError
    return clock_text(moment.time())


def _read_interval(data: bytes) -> timedelta:
    micros, days, months = _INTERVAL.unpack(data)
    return interval_of(micros + days * _DAY, months)


def _read_array(element: SqlType, data: bytes) -> Json:
    body, read = Body(data), decoder(element.oid, True, "")
    count, _, oid = body.number(), body.number(), body.number()
    if not 0 <= count <= _DIMENSIONS_MAX or oid not in BY_OID or BY_OID[oid].stored is not element.stored:
        raise ValueError
    sizes = struct.unpack(f"!{2 * count}I", body.part(8 * count))[::2]
    items = [None if (one := body.value()) is None else read(one) for _ in range(math.prod(sizes) if sizes else 0)]
    body.end()
    if element.name in _JSON:
        items = list(map(casts.json_value, items))
    for size in sizes[:0:-1] if items else ():
        items = [arrays.array_of_values(items[at : at + size]) for at in range(0, len(items), size)]
    return arrays.array_of_values(items)


def _read_record(_: bytes) -> None:
    raise errors.error(errors.NOT_SUPPORTED, "a record as a parameter is not supported")


_READERS: Final[dict[str, Decoder]] = {
    "bytea": bytes,
    "float4": lambda data: float(float_text(struct.unpack("!f", data)[0], is_single=True)),
    "numeric": _read_numeric,
    "date": lambda data: _EPOCH + timedelta(INT32.unpack(data)[0]),
    "time": _read_clock,
    "timestamp": _read_time,
    "timestamptz": _read_time,
    "interval": _read_interval,
    "uuid": lambda data: str(UUID(bytes=data)),
    "inet": lambda data: casts.caster("inet")(f"{ipaddress.ip_address(data[4:])}/{data[1]}"),
    "json": lambda data: _json(decoded(data)),
    "jsonb": _read_jsonb,
    "record": _read_record,
}

# ── to the client ─────────────────────────────────────────────────────────────────────────────────────────────────


def fitted(value: Any, sql: SqlType) -> Any:
    """Return a value for a column of this type. Raises an error if it could not be sent exactly."""
    kind, stored = type_of(value), sql.stored
    if kind is stored and (sql.element is None or arrays.is_array(value)):
        return casts.within(sql, value) if sql.name in casts.RANGES else value
    if sql.category == "S" or sql.name in _JSON or (kind is Type.TEXT and sql.name.startswith("reg")):
        return value
    if kind is Type.INTEGER and stored is Type.DECIMAL:
        return Decimal(value)
    if kind in (Type.INTEGER, Type.DECIMAL) and stored is Type.FLOAT and Decimal(repr(float(value))) == value:
        return float(value)
    raise changed_type(f"a column of type {sql.title} has a value of type {OF_STORED[kind].title}")


@lru_cache(maxsize=512)
def encoder(sql: SqlType, is_binary: int, zone: str) -> Encoder:
    """Return the function that writes a value that is not NULL."""
    form = packing(sql)
    write = partial(_array, sql) if sql.element else _WRITERS.get(sql.name) if form is None else form.pack
    if not is_binary and sql.name in ("int4", "int8"):
        return lambda value: b"%d" % (value if type(value) is int and abs(value) < 2**31 else fitted(value, sql))
    if not is_binary or write is None:
        return lambda value: _text(fitted(value, sql), sql, zone)

    def encode(value: Any) -> bytes:
        try:
            return write(fitted(value, sql))
        except OverflowError:
            raise errors.error(errors.OVERFLOW, f"{sql.title} out of range") from None
        except (struct.error, ValueError):
            raise changed_type(f"a value has no binary form of type {sql.title}") from None

    return encode


def _text(value: Any, sql: SqlType, zone: str) -> bytes:
    text = str(value).lower() if type(value) is bool and sql.category == "S" else text_of(value, sql, zone)
    if "\0" in text:  # clients would cut the text there
        raise errors.error("22021", "a text with the character 0x00 cannot be sent", hint="cast it to bytea")
    return (text.ljust(sql.arguments[0]) if sql.name == "bpchar" and sql.arguments else text).encode()


def _numeric(value: Decimal) -> bytes:
    whole, _, fraction = f"{EXACT.abs(value):f}".partition(".")
    text = (whole + fraction + "0" * (-len(fraction) % 4)).lstrip("0")
    text = "0" * (-len(text) % 4) + text
    digits = [int(text[at : at + 4]) for at in range(0, len(text.rstrip("0")), 4)]
    weight = (len(text) - len(fraction)) // 4 - 1 if digits else 0
    return struct.pack(f"!HhHH{len(digits)}H", len(digits), weight, 0x4000 * (value < 0), len(fraction), *digits)


def _time(value: datetime) -> bytes:
    return _INT64.pack((value - _EPOCH) // _MICRO)


def _interval(value: timedelta) -> bytes:
    months, micros = interval_parts(value)
    days = abs(micros) // _DAY * (-1 if micros < 0 else 1)
    return _INTERVAL.pack(micros - days * _DAY, days, months)


def _inet(value: str) -> bytes:
    found = ipaddress.ip_interface(value)
    return bytes([2 if found.version == 4 else 3, found.network.prefixlen, 0, len(found.packed)]) + found.packed


def _array(sql: SqlType, value: Json) -> bytes:
    element, items = BY_OID[sql.element_oid], arrays.items_of(value) or []
    sizes = [len(items)]
    while items and element.stored is not Type.JSON and all(map(arrays.is_array, items)):
        inner = [arrays.items_of(item) or [] for item in items]
        (size,) = set(map(len, inner))
        items, sizes = [item for some in inner for item in some], [*sizes, size]
    read, write = casts.reader(element.stored), encoder(element, True, "")
    bounds = [struct.pack("!ii", size, sql.name not in VECTORS) for size in sizes if items]
    cells = [NULL if item is None else sized(write(read(item))) for item in items]
    return b"".join([struct.pack("!iiI", len(bounds), None in items, element.oid), *bounds, *cells])


def _record(value: Json) -> bytes:
    pieces = arrays.item_pieces(value) if arrays.is_array(value) else arrays.member_pieces(value).values()
    out = [INT32.pack(len(pieces))]
    for item in map(arrays.value_of, pieces):
        sql = OF_STORED[Type.TEXT if item is None else type_of(item)]
        out += INT32.pack(sql.oid), NULL if item is None else sized(encoder(sql, True, "")(item))
    return b"".join(out)


_WRITERS: Final[dict[str, Encoder]] = {
    "bytea": bytes,
    "numeric": _numeric,
    "date": lambda value: INT32.pack((value - _EPOCH).days),
    "time": lambda value: _time(datetime.fromisoformat(f"2000-01-01 {value}Z")),
    "timestamp": _time,
    "timestamptz": _time,
    "interval": _interval,
    "uuid": lambda value: UUID(value).bytes,
    "inet": _inet,
    "jsonb": lambda value: b"\1" + text_of(value, OF_STORED[Type.JSON]).encode(),
    "record": _record,
}
