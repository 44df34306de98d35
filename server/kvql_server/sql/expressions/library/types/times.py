"""Define ``date``, ``timestamp``, ``timestamptz`` and ``time``.

The values of the first three are datetimes in UTC. That of a ``timestamptz`` is a moment, and the others are what a
clock shows. A ``time`` is a text. ``spellings`` and ``zones`` are imported late, because few statements need them.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Sequence
from datetime import UTC, date, datetime, timedelta
from functools import partial
from operator import attrgetter
from typing import Any, ClassVar, Final

from kvql import errors
from kvql.errors import Error
from kvql.support.patterns import lazy_pattern
from kvql.values import Type, from_micros, quote, to_micros, utc
from kvql.values.literals import spelt_timestamp
from kvql.values.sql_types import Modifier
from kvql.values.times import (
    DATE_PATTERN,
    INFINITIES,
    INFINITY,
    MINUS_INFINITY,
    TIME_PATTERN,
    clock_text,
    infinity_text,
    is_infinite,
)
from kvql_server.sql.expressions.library.types.base import (
    INT32,
    Conversion,
    DataType,
    Spelt,
    all_match,
    define,
    in_quotes,
    invalid,
    refused,
    unpacked_all,
)

_EPOCH: Final = datetime(2000, 1, 1, tzinfo=UTC)
"""The binary forms count from this time."""
_MICRO: Final = timedelta(microseconds=1)
_DAY: Final = timedelta(days=1)
_END_OF_DAY: Final = "24:00:00"
_SOME_DAY: Final = datetime(9000, 1, 1, tzinfo=UTC)
"""Stands in for the date of a time of day. No real text has the day after it."""
_INT64: Final = struct.Struct("!q")
_ISO: Final = lazy_pattern(r"\d{4}-\d\d-\d\d(?:[T ](?!24)\d\d:\d\d:[0-5]\d(?:\.\d{1,6})?(?:Z|[+-]\d\d(?::\d\d)?)?)?")
_COPIED: Final = (
    rb"\d{4}-\d\d-\d\d(?:[T ](?!24)\d\d:\d\d(?::[0-5]\d(?:\.\d{1,6})?)?(?:Z|[+-](?:0\d|1[0-5])(?::?[0-5]\d)?)?)?"
)
"""The spellings of a time that COPY reads a column at a time."""


class Temporal(DataType):
    """A type of the category of times."""

    category = "D"
    takes: ClassVar[Modifier] = "precision"
    is_moment: ClassVar[bool] = False

    def adapter(self, source: DataType) -> Conversion | None:
        if not self.rules.zone or not isinstance(source, Dated) or source.is_moment == self.is_moment:
            return None
        from kvql.values import zones

        return partial(zones.moment_of if self.is_moment else zones.on_clocks_of, self.rules.zone)

    def described(self) -> dict[str, int | None]:
        return {"datetime_precision": self.sql.arguments[0] if self.sql.arguments else 6}

    def _round(self, time: datetime) -> datetime:
        if self.sql.arguments[0] not in range(6):
            return time
        step = 10 ** (6 - self.sql.arguments[0])
        half = step // 2 if time >= _EPOCH else step // 2 - 1  # PostgreSQL rounds away from the year 2000
        return from_micros((to_micros(time) + half) // step * step)


class Dated(Temporal):
    """A type whose values have a date."""

    stored = Type.TIMESTAMP
    form: ClassVar[struct.Struct] = _INT64
    """The binary form, which counts in ``unit``. Its smallest and largest numbers are the infinities."""
    unit: ClassVar[timedelta] = _MICRO

    def parse(self, text: str) -> datetime:
        if not self.rules.dialect.guesses_times:
            return spelt_timestamp(text)
        from kvql.values import spellings, zones

        is_iso = _ISO.fullmatch(text)
        if not is_iso and (infinity := INFINITIES.get(text.strip().lower())):
            return infinity
        try:
            time = datetime.fromisoformat(text) if is_iso else spellings.read_time(text, day_first=self.rules.day_first)
        except ValueError as e:
            raise _wrong_time(self.sql.title, text, spellings.OutOfRangeError() if is_iso else e) from None
        if not self.is_moment:  # only a moment heeds the zone in a text
            return time.replace(tzinfo=UTC)
        return zones.moment_of(self.rules.zone, time) if time.tzinfo is None and self.rules.zone else utc(time)

    def convert(self, value: Any) -> datetime:
        if type(value) is not datetime:
            raise refused(value, "TIMESTAMP")
        return value

    def fit(self, value: datetime) -> datetime:
        return self._round(value) if self.rules.dialect.has_exact_types and not is_infinite(value) else value

    def format(self, value: datetime) -> str:
        return infinity_text(value) if is_infinite(value) else self.format_finite(value)

    def format_finite(self, value: datetime) -> str:
        raise NotImplementedError  # each subclass defines it

    @property
    def has_json_spelling(self) -> bool:
        return True

    def json_text(self, value: Any) -> str:
        return self.text(value).replace(" ", "T")

    def pack(self, value: datetime) -> bytes:
        if is_infinite(value):
            end = 1 << 8 * self.form.size - 1
            return self.form.pack(end - 1 if value == INFINITY else -end)
        return self.form.pack((value - _EPOCH) // self.unit)

    def unpack(self, data: bytes) -> datetime:
        (count,) = self.form.unpack(data)
        end = 1 << 8 * self.form.size - 1
        if count in (end - 1, -end):
            return INFINITY if count > 0 else MINUS_INFINITY
        since: timedelta = count * self.unit
        return _EPOCH + since

    def as_parameter(self, value: datetime) -> Any:
        # a datetime would count as a moment, and be moved into the zone
        return self.format(value) if self.rules.zone and not self.is_moment else value

    @property
    def member_pattern(self) -> str | None:
        return None if self.sql.arguments else f'"{DATE_PATTERN}T{TIME_PATTERN}Z"'

    def member_texts(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        is_plain = all_match(self._plain_spelling, cells)
        if not is_plain and not all_match(_COPIED, cells):
            return None
        try:
            times = list(map(datetime.fromisoformat, map(bytes.decode, cells)))
            if is_plain:  # the cells are valid, and editing them is much faster than formatting the times
                return in_quotes(_as_stored(cells), b"Z")
            times = self._in_utc(times)
            if self.sql.arguments:
                times = list(map(self.fit, times))
        except (ValueError, OverflowError, Error):
            return None
        texts = "\n".join(map(datetime.isoformat, times)).replace("+00:00", "")
        return in_quotes(texts.encode().split(b"\n"), b"Z")

    @property
    def _plain_spelling(self) -> bytes:
        """A pattern for the usual spellings of times that need no rounding and no change of zone."""
        digits = min((*self.sql.arguments, 6)[0], 6)
        fraction = rb"(?:\.\d{1,%d}+)?" % digits if digits > 0 else b""
        zone = rb"(?:Z|\+00(?::00)?)" + (b"" if self.is_moment and self.rules.zone else b"?")
        return rb"\d{4}-\d\d-\d\d[T ](?!24)\d\d:\d\d:\d\d" + fraction + zone

    def _in_utc(self, times: list[datetime]) -> list[datetime]:
        """Do to many times what ``parse`` does after it has read one."""
        if not self.is_moment:
            return [time.replace(tzinfo=UTC) for time in times]
        if zone := self.rules.zone:
            from kvql.values import zones

            return [utc(time) if time.tzinfo else zones.moment_of(zone, time) for time in times]
        return times if set(map(attrgetter("tzinfo"), times)) == {UTC} else list(map(utc, times))

    def text_forms(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        counts = unpacked_all(self.form, cells)
        if counts is None:
            return None
        try:
            # an infinity is too far away to be a datetime
            return self.send_texts(list(map(_EPOCH.__add__, map(self.unit.__mul__, counts))))
        except OverflowError:
            return None


@define("date", oid=1082, array_oid=1182, size=4)
class Date(Dated):
    width = 1
    takes = ""
    form = INT32
    unit = _DAY

    def cast(self, value: Any) -> Any:
        time = super().cast(value)
        return time if time is None or is_infinite(time) else time.replace(hour=0, minute=0, second=0, microsecond=0)

    @property
    def narrows(self) -> bool:
        return True

    @property
    def member_pattern(self) -> str:
        return f'"{DATE_PATTERN}T00:00:00Z"'

    def member_texts(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        distinct = list(set(cells))
        if not all_match(rb"\d{4}-\d\d-\d\d", distinct):
            return None
        try:
            list(map(date.fromisoformat, map(bytes.decode, distinct)))
        except ValueError:
            return None
        return in_quotes(cells, b"T00:00:00Z")

    def format_finite(self, value: datetime) -> str:
        return value.date().isoformat()

    def format_all(self, values: Sequence[datetime]) -> str | None:
        return "\0".join([value.date().isoformat() for value in values]) if _are_in_utc(values) else None

    def described(self) -> dict[str, int | None]:
        return {"datetime_precision": 0}


@define("timestamp", oid=1114, array_oid=1115, size=8, spellings="timestamp without time zone,datetime")
class Timestamp(Dated):
    width = 2

    def format_finite(self, value: datetime) -> str:
        return f"{value.date().isoformat()} {clock_text(value.time())}"

    def format_all(self, values: Sequence[datetime]) -> str | None:
        return _joined(values, "")


@define("timestamptz", oid=1184, array_oid=1185, size=8, spellings="timestamp with time zone")
class Moment(Dated):
    width = 3
    is_moment = True
    casts_parameters = False

    def json_text(self, value: Any) -> str:
        text = super().json_text(value)
        return f"{text}:00" if text[-3] in "+-" else text

    def format_finite(self, value: datetime) -> str:
        if self.rules.zone:
            from kvql.values import zones

            value = zones.in_zone(self.rules.zone, value)
        offset = value.isoformat(timespec="seconds")[19:].removesuffix(":00")
        return f"{value.date().isoformat()} {clock_text(value.time())}{offset}"

    def format_all(self, values: Sequence[datetime]) -> str | None:
        return None if self.rules.zone else _joined(values, "+00")

    def text_forms(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        if self.rules.zone:  # texts in UTC mean the same, and are faster to write and to read
            return Moment(self.sql, self.rules._replace(zone="")).text_forms(cells)
        return super().text_forms(cells)


@define("time", oid=1083, array_oid=1183, size=8, spellings="time without time zone")
class Time(Temporal, Spelt):
    """A time of day. Its texts are sorted as the times are."""

    is_foreign = True
    assignable = frozenset({Type.TIMESTAMP, Type.INTERVAL})

    def spell(self, text: str) -> str:
        from kvql.values import spellings

        try:
            time = spellings.read_time(re.sub(r"^(\d\d)(\d\d)(\d\d)?$", _with_colons, text), _SOME_DAY)
        except ValueError as e:
            if self.rules.dialect.has_specific_codes:
                raise _wrong_time("time", text, e) from None
            raise
        return _END_OF_DAY if time.replace(tzinfo=UTC) == _SOME_DAY + _DAY else clock_text(time.time())

    def convert(self, value: Any) -> str | None:
        if isinstance(value, timedelta):
            value = _EPOCH + value % _DAY
        if type(value) is not datetime:
            raise refused(value, "time")
        return None if is_infinite(value) else clock_text(value.time())

    def fit(self, value: str | None) -> str | None:
        return value and _clock_of(self._round(_on_first_day(value)))

    def pack(self, value: str) -> bytes:
        return _INT64.pack((_on_first_day(value) - _EPOCH) // _MICRO)

    def unpack(self, data: bytes) -> str:
        since = timedelta(microseconds=_INT64.unpack(data)[0])
        if not timedelta() <= since <= _DAY:
            raise OverflowError
        return _clock_of(_EPOCH + since)

    def member_texts(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        digits = min((*self.sql.arguments, 6)[0], 6)
        fraction = rb"(?:\.\d{1,%d}+0{0,%d}+)?" % (digits, 6 - digits) if digits > 0 else b""
        if not all_match(rb"(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d" + fraction, cells):
            return None
        return in_quotes([cell.rstrip(b"0").rstrip(b".") if len(cell) > len("00:00:00") else cell for cell in cells])


def _as_stored(cells: Sequence[bytes]) -> list[bytes]:
    """Respell timestamps in UTC as ``datetime.isoformat`` does without a zone: with a T, and six digits or none."""
    lines = b"\n".join(cells).replace(b"+00:00", b"").replace(b"+00", b"").replace(b"Z", b"").replace(b" ", b"T")
    if b"." not in lines:
        return lines.split(b"\n")
    width = len("2000-01-01T00:00:00.000000")
    return [cell.ljust(width, b"0").removesuffix(b".000000") if b"." in cell else cell for cell in lines.split(b"\n")]


def _with_colons(digits: re.Match[str]) -> str:
    return ":".join(digits.groups("00"))


def _on_first_day(clock: str) -> datetime:
    return _EPOCH + _DAY if clock == _END_OF_DAY else datetime.fromisoformat(f"2000-01-01 {clock}Z")


def _clock_of(time: datetime) -> str:
    return _END_OF_DAY if time == _EPOCH + _DAY else clock_text(time.time())


def _are_in_utc(values: Sequence[datetime]) -> bool:
    """Return quickly whether no time is infinite."""
    return set(map(attrgetter("tzinfo"), values)) == {UTC}


def _joined(values: Sequence[datetime], offset: str) -> str | None:
    if not _are_in_utc(values):
        return None
    texts = [text[:26].rstrip("0") if text[19] == "." else text[:19] for text in map(datetime.isoformat, values)]
    return f"{offset}\0".join(texts).replace("T", " ") + offset


def _wrong_time(name: str, text: str, cause: ValueError) -> Error:
    """Return PostgreSQL's error for a text that is not a time."""
    from kvql.values.spellings import OutOfRangeError

    if isinstance(cause, OutOfRangeError):
        return errors.time_field_out_of_range("22008", quote(text))
    error = invalid(name, text)
    return errors.error("22007", error.message).about(**error.facts)
