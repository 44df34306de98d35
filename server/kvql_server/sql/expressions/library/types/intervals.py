"""Define the type ``interval``."""

from __future__ import annotations

import struct
from datetime import timedelta
from typing import Any, Final

from kvql import errors
from kvql.values import Type, to_interval_micros
from kvql.values.intervals import SplitInterval, interval_with, iso_text, parts_of, postgres_text, spelt_interval
from kvql.values.texts import shorten
from kvql_server.sql.expressions.library.types.base import Conversion, DataType, define, invalid, refused

_FORM: Final = struct.Struct("!qii")


@define("interval", oid=1186, array_oid=1187, size=16)
class Interval(DataType):
    stored = Type.INTERVAL
    category = "T"

    def parse(self, text: str) -> timedelta:
        if self.rules.dialect.folds_intervals:
            return spelt_interval(text)
        from kvql.values.interval_spellings import FieldOverflowError, read_parts

        try:
            return interval_with(*read_parts(text))
        except FieldOverflowError:
            raise errors.error("22015", f"interval field value out of range: {shorten(text)}") from None
        except ValueError:
            raise errors.error("22007", invalid("interval", text).message) from None

    def convert(self, value: Any) -> timedelta:
        if not isinstance(value, timedelta):
            raise refused(value, "INTERVAL")
        return value

    def fit(self, value: timedelta) -> timedelta:
        if self.rules.dialect.folds_intervals or self.sql.arguments[0] not in range(6):
            return value
        months, days, micros = parts_of(value)
        step = 10 ** (6 - self.sql.arguments[0])
        rounded = (abs(micros) + step // 2) // step * step
        return interval_with(months, days, rounded if micros > 0 else -rounded)

    @property
    def equal_item(self) -> Conversion:
        return lambda item: timedelta(microseconds=to_interval_micros(self.from_item(item)))

    @property
    def has_json_spelling(self) -> bool:
        return True

    def format(self, value: timedelta) -> str:
        return iso_text(value) if self.rules.iso_intervals else postgres_text(value)

    def pack(self, value: timedelta) -> bytes:
        return _FORM.pack(*reversed(parts_of(value)))

    def unpack(self, data: bytes) -> timedelta:
        return interval_with(*reversed(_FORM.unpack(data)))

    def as_parameter(self, value: timedelta) -> Any:
        # a request has only the length of an interval
        return postgres_text(value) if type(value) is SplitInterval else value

    def described(self) -> dict[str, int | None]:
        return {"datetime_precision": 6}
