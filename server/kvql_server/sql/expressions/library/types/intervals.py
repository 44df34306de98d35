"""Define the type ``interval``."""

from __future__ import annotations

import struct
from datetime import datetime, timedelta
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.values import Type
from kvql.values.times import clock_text, interval_of, interval_parts, spelt_interval
from kvql_server.sql.expressions.library.types.base import DataType, define, refused

_DAY: Final = 86_400_000_000
_FORM: Final = struct.Struct("!qii")


@define("interval", oid=1186, array_oid=1187, size=16)
class Interval(DataType):
    stored = Type.INTERVAL
    category = "T"
    casts_parameters = False

    def parse(self, text: str) -> timedelta:
        try:
            return spelt_interval(text)
        except Error as e:
            if self.rules.dialect.has_specific_codes and e.sqlstate == errors.BAD_CAST:
                raise errors.error("22007", e.message) from None
            raise

    def convert(self, value: Any) -> timedelta:
        if not isinstance(value, timedelta):
            raise refused(value, "INTERVAL")
        return value

    @property
    def has_json_spelling(self) -> bool:
        return True

    def format(self, value: timedelta) -> str:
        months, micros = interval_parts(value)
        days, rest = divmod(abs(micros), _DAY)
        years = int(months / 12)
        parts: list[str] = []
        was_negative = False
        for count, unit in ((years, "year"), (months - 12 * years, "mon"), (-days if micros < 0 else days, "day")):
            if count:
                parts.append(f"{'+' if was_negative and count > 0 else ''}{count} {unit}{'' if count == 1 else 's'}")
                was_negative = count < 0
        if rest or not parts:
            clock = clock_text((datetime.min + timedelta(microseconds=rest)).time())
            parts.append(f"{'-' if micros < 0 else '+' if was_negative else ''}{clock}")
        return " ".join(parts)

    def pack(self, value: timedelta) -> bytes:
        months, micros = interval_parts(value)
        days = abs(micros) // _DAY * (-1 if micros < 0 else 1)
        return _FORM.pack(micros - days * _DAY, days, months)

    def unpack(self, data: bytes) -> timedelta:
        micros, days, months = _FORM.unpack(data)
        return interval_of(micros + days * _DAY, months)

    def described(self) -> dict[str, int | None]:
        return {"datetime_precision": 6}
