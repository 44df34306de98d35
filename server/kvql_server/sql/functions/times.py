"""Define the functions for times and intervals. All of them compute in UTC, unless they are given a time zone."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from functools import partial
from time import monotonic, time_ns
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.language.functions import Volatility
from kvql.values import EXACT, Type, from_micros, interval_of, to_interval_micros, to_micros, utc, zones
from kvql.values.interval_spellings import UNITS
from kvql.values.intervals import DAY, HOUR, MINUTE, SECOND, divided, folded, interval_with, months_and_micros, parts_of
from kvql.values.sql_types import SQL_TYPES
from kvql.values.times import INFINITY, MINUS_INFINITY, clock_text, days_in_month, difference, is_infinite
from kvql_server.request.context import STATEMENT_TIME
from kvql_server.sql.expressions import calls, traps
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import interval_parts, operators
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.operand_types import OperandType, Origin, exactly
from kvql_server.sql.expressions.library.signatures import (
    FLOAT,
    INTEGER,
    INTERVAL,
    TEXT,
    TIME,
    Parameter,
    Signature,
    either,
    or_null,
)
from kvql_server.sql.expressions.postgres import conversions
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import (
    DATE,
    FLOAT8,
    MOMENT,
    TIMESTAMP,
    cast,
    common,
    computed,
    marked,
    placed,
    sql_of,
)
from kvql_server.sql.expressions.postgres.operators import moved_time
from kvql_server.sql.functions.time_templates import JULIAN_START

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


_help: Final = partial(Help, "times")
T = TypeVar("T")
DATE_RESULT: Final = exactly(Type.TIMESTAMP).with_origin(Origin.DATE)
FOLDED: Final = Parameter("interval", {Type.INTERVAL: folded})
"""An interval in which every 24 hours count as a day."""
_LOCAL: Final = exactly(Type.TIMESTAMP).with_origin(Origin.LOCAL)
_SPELLINGS: Final = {**UNITS, "qtr": "quarter", "j": "julian", "jd": "julian"}


def _out_of_range() -> Error:
    return errors.time_overflow("timestamp out of range")


def _unit(units: Mapping[str, T], name: str, kind: str = "timestamp") -> T:
    """Return the entry for a unit, which can also be written in the plural. An unknown unit raises error 22023."""
    word = name[:17].lower()
    found = units.get(_SPELLINGS.get(word) or word.removesuffix("s"))
    if found is None:
        shown = name if len(name) <= 16 else name[:13] + "..."
        error = errors.error(
            errors.INVALID, f"{kind} units {shown!r} not recognized", hint=f"use one of {', '.join(units)}"
        )
        is_of_other_type = _SPELLINGS.get(word, word) in _OF_TIME and kind == "interval"
        raise error.about(specific_sqlstate=errors.NOT_SUPPORTED) if is_of_other_type else error
    return found


# ── zones ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def at_zone(zone: str, time: datetime) -> datetime:
    return zones.on_clocks_of(zones.by_name(zone), time)


def at_offset(offset: timedelta, time: datetime) -> datetime:
    return time if is_infinite(time) else from_micros(to_micros(time) + to_interval_micros(offset))


def _checking_zone(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    return calls.plain(builder, function, traps.at_zone(builder, *operands))


def as_time(builder: Builder, item: Item) -> Item:
    """Return the argument of a function of times. A text or a date is a moment, and a time of day an interval."""
    sql = sql_of(item)
    if sql.name == "time":
        return cast(builder, item, conversions.INTERVAL)
    return cast(builder, item, MOMENT) if builder.rules.zone and (sql is DATE or Type.TEXT in item.types) else item


def _as_offset(interval: timedelta) -> timedelta:
    if any(parts_of(interval)[:2]):
        raise errors.error(errors.INVALID, "an interval used as a time zone must not include months or days")
    return truncated_interval("second", interval)


def _zone(builder: Builder, item: Item) -> Item:
    """Return the argument that names a zone, or gives its offset in whole seconds."""
    if is_interval(item):
        return computed(builder, _as_offset, conversions.INTERVAL, item)
    return computed(builder, zones.abbreviated, conversions.TEXT, item) if item.types == {Type.TEXT} else item


def _at_zone(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    zone, time = _zone(builder, operands[0]), operands[1]
    if sql_of(time).name == "time":
        raise errors.error(errors.NOT_SUPPORTED, "time with time zone is not supported")
    if sql_of(time).name != "timestamp":
        if zone.types == {Type.TEXT}:
            has_kernel = zone.is_constant and not time.is_constant and sql_of(time) is MOMENT and not builder.is_special
            if has_kernel:
                plain(operands)  # this records the operands for the kernel
            item = computed(builder, zones.on_clocks_of, TIMESTAMP, zone, cast(builder, time, MOMENT))
            builder.is_special &= not has_kernel
            return item
        return marked(plain([zone, as_time(builder, time)]), TIMESTAMP)
    if sql_of(zone).name == "interval":
        return computed(builder, lambda offset, clock: at_offset(-offset, clock), MOMENT, zone, time)
    return computed(builder, zones.moment_of, MOMENT, cast(builder, zone, conversions.TEXT), time)


def _in_other_zone(arguments: Sequence[OperandType]) -> OperandType:
    """Return the type of AT TIME ZONE, which turns a local time into a moment, and a moment into a local time."""
    return exactly(Type.TIMESTAMP) if arguments[-1].origin is Origin.LOCAL else _LOCAL


define(
    "timezone",
    [Signature([TEXT, TIME], _in_other_zone, at_zone), Signature([INTERVAL, TIME], _in_other_zone, at_offset)],
    _help(
        "timezone(zone, time)",
        "The same as `time AT TIME ZONE zone`. Converts a `timestamptz` to local time in `zone`, and interprets a "
        "`timestamp` without time zone as local time in `zone`. `zone` is a name, or a duration such as `2h`.",
        ["TIMESTAMP '2026-01-02T03:04:05Z' AT TIME ZONE 'Asia/Tokyo'"],
    ),
    kernel="TIMEZONE",
    translate=_checking_zone,
    postgres=_at_zone,
)


# ── the start of a period ─────────────────────────────────────────────────────────────────────────────────────────


def _to_day(time: datetime) -> datetime:
    return time if is_infinite(time) else time.replace(hour=0, minute=0, second=0, microsecond=0, fold=0)


def _date_in_zone(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    return cast(builder, operands[0], DATE) if builder.rules.zone else marked(plain(operands), DATE)


define(
    "date",
    [Signature([TIME], DATE_RESULT, _to_day)],
    _help("date(time)", "Returns the start of the day, like `time::date`.", ["date('2026-01-02T03:04:05Z')"]),
    kernel="DATE",
    postgres=_date_in_zone,
)


def _to_year(time: datetime, year: int) -> datetime:
    if year < 1:
        raise _out_of_range()
    return _to_day(time).replace(year=year, month=1, day=1)


_TRUNCATED: Final[dict[str, Callable[[datetime], datetime]]] = {
    "microsecond": lambda time: time,
    "millisecond": lambda time: time.replace(microsecond=time.microsecond // 1000 * 1000),
    "second": lambda time: time.replace(microsecond=0),
    "minute": lambda time: time.replace(second=0, microsecond=0),
    "hour": lambda time: time.replace(minute=0, second=0, microsecond=0),
    "day": _to_day,
    "week": lambda time: _to_day(time) - timedelta(days=time.weekday()),
    "month": lambda time: _to_day(time).replace(day=1),
    "quarter": lambda time: _to_day(time).replace(month=(time.month - 1) // 3 * 3 + 1, day=1),
    "year": lambda time: _to_year(time, time.year),
    "decade": lambda time: _to_year(time, time.year // 10 * 10),
    "century": lambda time: _to_year(time, (time.year - 1) // 100 * 100 + 1),
    "millennium": lambda time: _to_year(time, (time.year - 1) // 1000 * 1000 + 1),
}


def date_trunc(unit: str, time: datetime, zone: str | None = None) -> datetime:
    """Return the start of the hour, day, month or other unit that contains a time. A week starts on Monday, and a
    century in its year 1."""
    truncated = _TRUNCATED.get(unit) or _unit(_TRUNCATED, unit)
    if is_infinite(time):
        return time
    if zone is None:
        return truncated(time)
    return utc(truncated(zones.in_zone(zone, time)))


_LENGTHS: Final = {"microsecond": 1, "millisecond": 1_000, "second": SECOND, "minute": MINUTE, "hour": HOUR, "day": DAY}
_MONTHS: Final = {"month": 1, "quarter": 3, "year": 12, "decade": 120, "century": 1200, "millennium": 12_000}


def truncated_interval(unit: str, interval: timedelta) -> timedelta:
    months, days, micros = parts_of(interval)
    name = _unit({one: one for one in _LENGTHS | _MONTHS}, unit, "interval")
    if name in _MONTHS:
        return interval_with(months - divided(months, _MONTHS[name])[1], 0, 0)
    return interval_with(months, days, 0 if name == "day" else micros - divided(micros, _LENGTHS[name])[1])


def is_interval(item: Item) -> bool:
    return sql_of(item).category == "T"


def is_zoned(builder: Builder, item: Item) -> bool:
    return bool(builder.rules.zone) and sql_of(item).name == "timestamptz"


def _truncated_in_zone(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    unit, time, *rest = operands
    if name == "date_bin" and sql_of(time) is DATE and sql_of(rest[0]).name == "timestamp":
        time = cast(builder, time, TIMESTAMP)
    time = as_time(builder, time)
    if name == "date_trunc" and not rest and is_interval(time):
        return computed(builder, truncated_interval, conversions.INTERVAL, cast(builder, unit, conversions.TEXT), time)
    if name == "date_trunc" and not rest and is_zoned(builder, time):
        rest = [builder.constant(builder.rules.zone)]
    elif name == "date_trunc" and rest:
        time = cast(builder, time, MOMENT) if sql_of(time).name == "timestamp" else time
        rest = [_zone(builder, rest[0])]
    elif name == "date_bin":
        rest = [as_time(builder, rest[0]) if sql_of(time).name != "timestamp" else rest[0]]
        time = cast(builder, time, sql_of(rest[0])) if not time.types else placed(builder, time, common([time, *rest]))
        if (sql_of(time).name, sql_of(rest[0]).name) == ("timestamp", "timestamptz"):  # in UTC, no cast was needed
            time = marked(time, MOMENT)
        rest = [placed(builder, rest[0], sql_of(time))]
    item = plain([unit, time, *rest])
    return (
        item if Type.INTERVAL in time.types else marked(item, TIMESTAMP if sql_of(time).name == "timestamp" else MOMENT)
    )


def local_if_given(arguments: Sequence[OperandType]) -> OperandType:
    return _LOCAL if any(one.origin is Origin.LOCAL for one in arguments) else exactly(Type.TIMESTAMP)


define(
    "date_trunc",
    [
        Signature([TEXT, TIME, TEXT], local_if_given, date_trunc, optional=1),
        Signature([TEXT, FOLDED], Type.INTERVAL, truncated_interval),
    ],
    _help(
        "date_trunc(unit, time [, zone])",
        "Rounds the time down to a unit such as `'second'`, `'minute'`, `'hour'`, `'day'`, `'week'`, `'month'`, "
        "`'quarter'` or `'year'`. Weeks begin on Monday.",
        [
            "date_trunc('hour', TIMESTAMP '2026-01-02T03:04:05Z')",
            "date_trunc('day', '2026-01-02T03:04:05Z', 'Europe/Berlin')",
        ],
    ),
    kernel="DATE_TRUNC",
    postgres=_truncated_in_zone,
)


def date_bin(stride: timedelta, time: datetime, origin: datetime) -> datetime:
    months, micros = months_and_micros(stride)
    if months:
        message = "timestamps cannot be binned into intervals containing months or years"
        error = errors.error(errors.INVALID, message, hint="use date_trunc('month', …)")
        raise error.about(specific_sqlstate=errors.NOT_SUPPORTED)
    if micros <= 0:
        error = errors.error(errors.INVALID, "stride must be greater than zero")
        raise error.about(specific_sqlstate=errors.TIME_OVERFLOW)
    if is_infinite(time):
        return time
    return from_micros(to_micros(time) - to_interval_micros(difference(time, origin)) % micros)


define(
    "date_bin",
    [Signature([INTERVAL, TIME, TIME], local_if_given, date_bin)],
    _help(
        "date_bin(length, time, origin)",
        "Rounds the time down to a multiple of `length`, counting from `origin`. The length cannot contain months"
        " or years.",
        ["date_bin(15m, '2026-01-02T03:44:05Z', '2026-01-01')"],
    ),
    kernel="DATE_BIN",
    postgres=_truncated_in_zone,
)


# ── fields ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _seconds(micros: int, places: int = 6) -> Decimal:
    return Decimal(micros).scaleb(-places)


def offset_of(time: datetime) -> int:
    """Return the seconds by which the zone of a time is ahead of UTC."""
    return int((time.utcoffset() or timedelta()).total_seconds())


def _julian(time: datetime) -> Decimal:
    micros = (time.hour * 3600 + time.minute * 60 + time.second) * SECOND + time.microsecond
    fraction = operators.divide_decimal(Decimal(micros), Decimal(DAY))
    return EXACT.add(time.toordinal() + JULIAN_START, fraction)


_OF_TIME: Final[dict[str, Callable[[datetime], int | Decimal]]] = {
    "microsecond": lambda time: time.second * SECOND + time.microsecond,
    "millisecond": lambda time: _seconds(time.second * SECOND + time.microsecond, 3),
    "second": lambda time: _seconds(time.second * SECOND + time.microsecond),
    "minute": lambda time: time.minute,
    "hour": lambda time: time.hour,
    "day": lambda time: time.day,
    "dow": lambda time: time.isoweekday() % 7,
    "isodow": lambda time: time.isoweekday(),
    "doy": lambda time: time.timetuple().tm_yday,
    "week": lambda time: time.isocalendar().week,
    "month": lambda time: time.month,
    "quarter": lambda time: (time.month + 2) // 3,
    "year": lambda time: time.year,
    "isoyear": lambda time: time.isocalendar().year,
    "decade": lambda time: time.year // 10,
    "century": lambda time: (time.year + 99) // 100,
    "millennium": lambda time: (time.year + 999) // 1000,
    "epoch": lambda time: _seconds(to_micros(time)),
    "julian": _julian,
    "timezone": offset_of,
    "timezone_hour": lambda time: divided(offset_of(time), 3600)[0],
    "timezone_minute": lambda time: divided(offset_of(time), 3600)[1] // 60,
}


def interval_fields(interval: timedelta) -> dict[str, int | Decimal]:
    """Return the fields of an interval by their names."""
    months, day, micros = parts_of(interval)
    years, month = divided(months, 12)
    hour, rest = divided(micros, HOUR)
    minute, rest = divided(rest, MINUTE)
    return {
        "microsecond": rest, "millisecond": _seconds(rest, 3), "second": _seconds(rest), "minute": minute,
        "hour": hour, "day": day, "month": month, "quarter": divided(month, 3)[0] + 1, "year": years,
        "decade": divided(years, 10)[0], "century": divided(years, 100)[0], "millennium": divided(years, 1000)[0],
        "epoch": _seconds(micros + years * (365 * DAY + 6 * HOUR) + (month * 30 + day) * DAY),
    }  # fmt: skip


_RISING: Final = [_OF_TIME[unit] for unit in ("year", "isoyear", "decade", "century", "millennium", "epoch", "julian")]
"""The fields that are infinite for an infinite time. The others, which repeat, are NULL."""


def field_of(number: type[Decimal | float], unit: str, value: datetime | timedelta) -> Decimal | float | None:
    """Return a field as a number of this type. An infinite one is always a float."""
    if isinstance(value, timedelta):
        return number(_unit(interval_fields(value), unit, "interval"))
    take = _OF_TIME.get(unit) or _unit(_OF_TIME, unit)
    if not is_infinite(value):
        return number(take(value))
    if take not in _RISING:
        return None
    return math.inf if value == INFINITY else -math.inf


def _rounded_field(unit: str, value: datetime | timedelta) -> float | None:
    """Compute ``date_part`` as PostgreSQL does. It adds up floats, so the last digit can differ from the exact one."""
    exact = field_of(float, unit, value)
    name = _unit({one: one for one in _OF_TIME}, unit)
    if name not in _SUMMED or exact is None or math.isinf(exact):
        return None if exact is None else float(exact)
    if isinstance(value, datetime):
        micros = (value.hour * 3600 + value.minute * 60 + value.second) * SECOND + value.microsecond
    else:
        months, days, micros = parts_of(value)
    seconds, fraction = divided(micros, SECOND)
    if name == "second":
        return divided(seconds, 60)[1] + fraction / 1e6
    if name == "millisecond":
        return divided(seconds, 60)[1] * 1e3 + fraction / 1e3
    if not isinstance(value, datetime):
        years, months = divided(months, 12)
        return micros / 1e6 + 365.25 * 86_400 * years + 30.0 * 86_400 * months + 86_400.0 * days
    if name == "epoch":
        return to_micros(value) / 1e6
    return value.toordinal() + JULIAN_START + (seconds + fraction / 1e6) / 86_400


_SUMMED: Final = ("second", "millisecond", "epoch", "julian")


def _is_rounded(builder: Builder, unit: Item, time: Item) -> bool:
    """Return whether ``date_part`` may need ``_rounded_field``. The other cases keep their kernel."""

    def is_summed(name: Any) -> bool:
        word = str(name).lower()
        return (_SPELLINGS.get(word) or word.removesuffix("s")) in _SUMMED

    if not builder.rules.dialect.has_exact_types or sql_of(time).stored not in (Type.INTERVAL, Type.TIMESTAMP):
        return False
    return unit.known is None or builder.constants.derive(is_summed, unit.known).value


def _extracted(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    unit, time = operands
    time = time if sql_of(time) is DATE else as_time(builder, time)
    if is_zoned(builder, time):
        time = computed(builder, partial(zones.in_zone, builder.rules.zone), MOMENT, time)
    if name == "date_part" and _is_rounded(builder, unit, time):
        plain([unit, time])
        has_kernel = not (builder.is_special or is_interval(time)) and unit.is_constant and unit.value == "epoch"
        item = computed(builder, _rounded_field, FLOAT8, cast(builder, unit, conversions.TEXT), time)
        builder.is_special = not has_kernel
        return item
    if is_interval(time):
        number, sql = (Decimal, SQL_TYPES["numeric"]) if name == "extract" else (float, FLOAT8)
        plain([unit, time])
        is_special = builder.is_special
        item = computed(builder, partial(field_of, number), sql, cast(builder, unit, conversions.TEXT), time)
        builder.is_special = is_special  # the kernel fits, because a vector has only folded intervals
        return item
    if (
        name == "extract"
        and sql_of(time) is DATE
        and unit.known is not None
        and builder.constants.derive(_has_fraction, unit.known).value
    ):
        return computed(builder, _whole, SQL_TYPES["numeric"], plain([unit, time]))
    return plain([unit, time])


def _has_fraction(unit: Any) -> bool:
    return str(unit).lower() in ("epoch", "julian")


def _whole(number: Decimal | float) -> Decimal | float:
    return Decimal(int(number)) if type(number) is Decimal else number


define(
    "extract",
    [Signature([TEXT, either(FOLDED, TIME)], Type.DECIMAL, partial(field_of, Decimal))],
    _help(
        "extract(field FROM x)",
        "Returns a field of a time or an interval: `year`, `quarter`, `month`, `day`, `hour`, `minute`, `second`,"
        " `milliseconds`, `microseconds`, `decade`, `century`, `millennium`, or `epoch` (seconds since 1970, or "
        "an interval's total seconds). Times also have `week` and `isoyear` (ISO 8601), `julian` (Julian day), "
        "`doy` (day of the year), `dow` (weekday; Sunday is 0) and `isodow` (Sunday is 7).",
        ["extract(year FROM DATE '2026-01-02')", "extract(epoch FROM 90m)"],
    ),
    kernel="EXTRACT",
    postgres=_extracted,
)
define(
    "date_part",
    [Signature([TEXT, either(FOLDED, TIME)], Type.FLOAT, partial(field_of, float))],
    _help(
        "date_part(field, x)",
        "Works like `extract`, but returns a FLOAT.",
        ["date_part('hour', '2026-01-02T03:04:05Z')"],
    ),
    kernel="DATE_PART",
    postgres=_extracted,
)


def age(late: datetime, early: datetime) -> timedelta:
    """Return the difference of two times in months and days. A month that is not complete has the length of the month
    of the earlier time."""
    sign = 1
    if difference(late, early) < timedelta():
        sign, late, early = -1, early, late
    months = (late.year - early.year) * 12 + late.month - early.month
    micros = to_interval_micros((late - date_trunc("month", late)) - (early - date_trunc("month", early)))
    if micros < 0:
        months, micros = months - 1, micros + days_in_month(early.year, early.month) * DAY
    return interval_of(sign * micros, sign * months)


def _today(now: int) -> datetime:
    return _to_day(from_micros(now))


def _until_today(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    if len(operands) == 1:
        operands = [builder.known(builder.constants.derive(_today, builder.constants.now)), *operands]
    return calls.plain(builder, function, operands)


def _age_in_zone(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    if not builder.rules.zone:
        return plain(operands)
    names = {sql_of(item).name for item in operands}
    if MOMENT.name in names or TIMESTAMP.name not in names:  # offsets count, and a skipped time moves on
        operands = [cast(builder, item, MOMENT) for item in operands]
    return plain([cast(builder, item, TIMESTAMP) for item in [builder.meaning("current_date"), *operands][-2:]])


define(
    "age",
    [Signature([TIME, TIME], Type.INTERVAL, age), Signature([TIME], Type.INTERVAL, reads_clock=True)],
    _help(
        "age([time,] earlier)",
        "Subtracts `earlier` from `time`, and returns the difference in years, months, days and smaller units. "
        "The default for `time` is `current_date`.",
        ["age(DATE '2026-03-05', DATE '1990-01-01')::text"],
    ),
    translate=_until_today,
    postgres=_age_in_zone,
)


# ── new times ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _micros(seconds: float) -> int:
    try:
        return round(Fraction(seconds) * SECOND)
    except (ValueError, OverflowError):
        raise _out_of_range() from None


def _now(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    return builder.known(builder.constants.derive(from_micros, builder.constants.now))


define(
    "now",
    [Signature([], Type.TIMESTAMP, reads_clock=True)],
    _help(
        "now()",
        "Returns the current time. The value stays the same throughout a transaction.",
        ["now() = now()", "now() + 15m > now()"],
    ),
    aliases=["transaction_timestamp"],
    volatility=Volatility.STABLE,
    translate=_now,
)


def _of_statement(now: int) -> datetime:
    transaction, statement = STATEMENT_TIME.get()
    return from_micros(max(statement, now) if transaction == now else now)


def _statement_time(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    builder.constants.is_reusable = False
    if builder.call is not None:
        return builder.constant(_of_statement(builder.now))
    # the code of a default serves the whole transaction
    return Item(f"{builder.bind(partial(_of_statement, builder.now))}()", 1, exactly(Type.TIMESTAMP))


define(
    "statement_timestamp",
    [Signature([], Type.TIMESTAMP, reads_clock=True)],
    _help(
        "statement_timestamp()", "Returns the time at which the statement began.", ["statement_timestamp() >= now()"]
    ),
    volatility=Volatility.STABLE,
    translate=_statement_time,
)


def _clock_time(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    builder.constants.is_reusable = False
    builder.needs_rows = True
    clock = _system_micros if builder.call is None else builder.call.clock.statement_time
    now = builder.now
    return Item(f"{builder.bind(lambda: from_micros(max(clock(), now)))}()", 1, exactly(Type.TIMESTAMP))


def _system_micros() -> int:
    return time_ns() // 1000


define(
    "clock_timestamp",
    [Signature([], Type.TIMESTAMP, reads_clock=True)],
    _help(
        "clock_timestamp()",
        "Returns the current time. Unlike `now()`, its value changes with each call.",
        ["clock_timestamp() >= now()"],
    ),
    volatility=Volatility.VOLATILE,
    translate=_clock_time,
)


def of_seconds(seconds: float) -> datetime:
    if math.isinf(seconds):
        return INFINITY if seconds > 0 else MINUS_INFINITY
    return from_micros(_micros(seconds))


def make_time(
    year: int, month: int, day: int, hour: int = 0, minute: int = 0, seconds: float = 0, zone: str = "UTC"
) -> datetime:
    try:
        if not 0 <= seconds <= 60:
            raise ValueError
        is_end = (hour, minute, seconds) == (24, 0, 0)
        since = timedelta(days=is_end, microseconds=_micros(seconds))
        clock = datetime(year, month, day, 0 if is_end else hour, minute, tzinfo=UTC) + since
    except (ValueError, OverflowError):
        shown = f"{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{seconds:02g}"
        error = errors.time_field_out_of_range(errors.INVALID, shown)
        raise error.about(specific_sqlstate=errors.TIME_OVERFLOW) from None
    return zones.moment_of(zones.with_iso_sign(zone), clock)


def _in_session_zone(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    if len(operands) == 7:
        zone = operands[6]
        if zone.types == {Type.TEXT}:  # an abbreviation must not look like an offset, whose sign is read otherwise
            zone = computed(builder, _not_abbreviated, conversions.TEXT, zone)
        return plain([*operands[:6], zone])
    item, own = plain(operands), builder.rules.zone
    return computed(builder, partial(zones.moment_of, own), MOMENT, item) if own else item


def _not_abbreviated(zone: str) -> str:
    return f"UTC{zones.abbreviated(zone)}" if zone.lower() in zones.OFFSETS else zone


define(
    "make_timestamptz",
    [Signature([*[INTEGER] * 5, FLOAT, TEXT], Type.TIMESTAMP, make_time, optional=1)],
    _help(
        "make_timestamptz(year, month, day, hour, minute, seconds [, zone])",
        "Builds a timestamp from a local date and time in the given zone.",
        ["make_timestamptz(2026, 7, 1, 12, 0, 0, 'Europe/Berlin')"],
    ),
    named_parameters=dict.fromkeys(("year", "month", "mday", "hour", "min", "sec", "timezone")),
    postgres=_in_session_zone,
)
define(
    "make_timestamp",
    [Signature([*[INTEGER] * 5, FLOAT], _LOCAL, make_time)],
    _help(
        "make_timestamp(year, month, day, hour, minute, seconds)",
        "Builds a timestamp.",
        ["make_timestamp(2026, 1, 2, 3, 4, 5.5)"],
    ),
    named_parameters=dict.fromkeys(("year", "month", "mday", "hour", "min", "sec")),
)
define(
    "make_date",
    [Signature([INTEGER, INTEGER, INTEGER], DATE_RESULT, make_time)],
    _help("make_date(year, month, day)", "Builds a date.", ["make_date(2026, 1, 2)"]),
    named_parameters=dict.fromkeys(("year", "month", "day")),
)


def make_interval(
    years: int = 0, months: int = 0, weeks: int = 0, days: int = 0, hours: int = 0, minutes: int = 0, seconds: float = 0
) -> timedelta:
    return interval_with(years * 12 + months, weeks * 7 + days, hours * HOUR + minutes * MINUTE + _micros(seconds))


def _of_parts(compute: Callable[..., Any], builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Keep the days and the time of an interval apart. KVQL's function checks the arguments."""
    checked = plain(operands)
    if name == "justify_days" and not is_interval(operands[0]):
        return checked
    return computed(builder, lambda _, *given: compute(*given), conversions.INTERVAL, checked, *operands)


define(
    "make_interval",
    [Signature([*[INTEGER] * 6, FLOAT], Type.INTERVAL, lambda *parts: folded(make_interval(*parts)), optional=7)],
    _help(
        "make_interval(years, months, weeks, days, hours, mins, secs)",
        "Builds an interval. Omitted arguments are 0.",
        ["make_interval(0, 0, 1, 2)"],
    ),
    postgres=partial(_of_parts, make_interval),
    named_parameters=dict.fromkeys(("years", "months", "weeks", "days", "hours", "mins", "secs"), 0),
)


def make_clock(hour: int, minute: int, seconds: float) -> str:
    time = make_time(2000, 1, 1, hour, minute, seconds)
    return clock_text(time.time()) if time.day == 1 else "24:00:00"


define(
    "make_time",
    [Signature([INTEGER, INTEGER, FLOAT], "time", make_clock)],
    _help("make_time(hour, min, sec)", "Builds a time of day.", ["make_time(9, 5, 0)"]),
    named_parameters=dict.fromkeys(("hour", "min", "sec")),
)
define(
    "isfinite",
    [
        Signature(
            [either(INTERVAL, TIME)], Type.BOOLEAN, lambda value: type(value) is not datetime or not is_infinite(value)
        )
    ],
    _help(
        "isfinite(t)",
        "Returns false for the times `infinity` and `-infinity`, and true for all others.",
        ["isfinite(1d)"],
    ),
)
define(
    "justify_hours",
    [Signature([INTERVAL], Type.INTERVAL, folded)],
    _help("justify_hours(interval)", "Turns 24 hours into a day.", ["justify_hours(27h)::text"]),
)


def justified(interval: timedelta) -> timedelta:
    months, micros = divided(to_interval_micros(interval), 30 * DAY)
    return interval_of(micros, months)


define(
    "justify_days",
    [Signature([INTERVAL], Type.INTERVAL, justified)],
    _help("justify_days(interval)", "Turns 30 days into a month.", ["justify_days(35d)::text"]),
    postgres=partial(_of_parts, interval_parts.justify_days),
)
define(
    "justify_interval",
    [Signature([INTERVAL], Type.INTERVAL, justified)],
    _help(
        "justify_interval(interval)",
        "Turns 24 hours into a day, and 30 days into a month.",
        ["justify_interval(35d)::text"],
    ),
)


def _period(start: Any, end: Any) -> tuple[Any, Any]:
    """Return the earlier and the later end. If only one is known, it is the first."""
    if isinstance(end, timedelta):
        end = operators.add(start, end)
    return (end, start) if start is None or (end is not None and end < start) else (start, end)


def overlaps(*ends: Any) -> bool | None:
    early, late = _period(*ends[:2]), _period(*ends[2:])
    if early[0] is None or late[0] is None:
        return None
    if late[0] < early[0]:
        early, late = late, early
    if early[0] != late[0] and early[1] is not None and late[0] < early[1]:
        return True
    return None if early[1] is None or late[1] is None else bool(early[0] == late[0])


def _periods(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    sql = common([item for item in operands if sql_of(item).category == "D"])
    has_interval = any(map(is_interval, operands))
    sql = MOMENT if sql is DATE and has_interval else sql
    items = [placed(builder, item, sql) for item in operands]
    for at in (1, 3):
        if is_interval(items[at]) and sql_of(items[at - 1]).category == "D":
            items[at] = moved_time(builder, "+", items[at - 1], items[at], partial(_sum, builder))
    is_time = [not item.types or sql_of(item).name == "time" for item in items]
    fits = all(is_time[at] or (at % 2 and is_interval(items[at])) for at in range(4))
    if sql.name == "time" and fits:  # its texts have the order of the times
        return conversions.computed_with_null(builder, overlaps, conversions.BOOL, *items)
    return plain(items)


def _sum(builder: Builder, operands: list[Item]) -> Item:
    return computed(builder, operators.add, MOMENT, *operands)


define(
    "overlaps",
    [Signature([*[or_null(TIME), or_null(either(INTERVAL, TIME))] * 2], Type.BOOLEAN, overlaps)],
    _help(
        "overlaps(start, end, start, end)",
        "Returns true if two periods overlap. Each `end` can be a time or a duration. The result is NULL if it "
        "depends on an `end` that is NULL.",
        ["overlaps(now(), 2d, now(), 1d)"],
    ),
    postgres=_periods,
)


def wait(call: Any, seconds: float) -> str:
    """Wait, until the statement is cancelled at the latest. A server does this in the thread of the user."""
    if call.work.scheduler is not None and threading.current_thread() is threading.main_thread():
        raise errors.error(errors.NOT_SUPPORTED, "pg_sleep is not supported here", hint="use SELECT pg_sleep(1)")
    end = monotonic() + seconds
    while (left := end - monotonic()) > 0:
        call.work.check()
        call.work.sleep(min(left, 0.02))
    return ""


def _in_a_thread(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    builder.extra += 10**9  # so costly that a thread computes each row
    return calls.plain(builder, function, operands)


define(
    "pg_sleep",
    [Signature([FLOAT], "void", wait)],
    Help("session", "pg_sleep(seconds)", "Waits for the given number of seconds."),
    volatility=Volatility.VOLATILE,
    takes_call=True,
    translate=_in_a_thread,
)
