"""Kernels for times and intervals. JSON has times as texts; each different text is read only once."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from itertools import repeat
from operator import floordiv, sub
from typing import Any, Final

import numpy as np

from kvql.errors import Error
from kvql.values import from_micros, parse_interval, to_micros, zones
from kvql.values.intervals import DAY, HOUR, MICROSECOND, SECOND
from kvql.values.times import EPOCH, is_infinite
from kvql_server.engines.column_cache.growing import Array
from kvql_server.sql.expressions.library.operand_coercion import time_in
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.kernels import Answer, numbers
from kvql_server.sql.vectors.kinds import (
    FIRST_TIME,
    INTERVAL,
    LAST_TIME,
    LIMIT,
    NUMBER,
    TIME,
    Mask,
    Plain,
    Typed,
    either,
    some,
    typed,
)

_LENGTHS: Final = {"millisecond": 1000, "second": SECOND, "minute": 60 * SECOND, "hour": HOUR, "day": DAY}
_LONGER: Final = frozenset(
    {"day", "dow", "isodow", "doy", "week", "month", "quarter", "year", "isoyear", "decade", "century", "millennium"}
)
_RESULTS: Final = {
    (TIME, INTERVAL, 1): TIME, (INTERVAL, TIME, 1): TIME, (INTERVAL, INTERVAL, 1): INTERVAL,
    (TIME, INTERVAL, -1): TIME, (TIME, TIME, -1): INTERVAL, (INTERVAL, INTERVAL, -1): INTERVAL,
}  # fmt: skip
_DAYS_MAX: Final = 10_000
"""The maximum number of different days for which a kernel asks a time zone."""
_DATE_TEMPLATE: Final = re.compile(r"(?:FM|I?Y{1,4}|MM|MONTH|MON|DDD?|DAY|DY|IW|WW|ID|D|Q|[-/.,: ])*", re.IGNORECASE)
_HOUR_TEMPLATE: Final = re.compile(r"HH(?:24|12)?(?::00)*", re.IGNORECASE)


def read(values: Sequence[Any]) -> tuple[Plain, Mask]:
    """Return the times that values are or mean, and the rows of those that are neither finite times nor NULL."""
    for epoch in (EPOCH, EPOCH.replace(tzinfo=None)):
        with suppress(TypeError, ValueError):
            spans = map(sub, map(datetime.fromisoformat, values), repeat(epoch))
            data = np.fromiter(map(floordiv, spans, repeat(MICROSECOND)), np.int64, len(values))
            if data.min() >= FIRST_TIME and data.max() <= LAST_TIME and max(map(len, values)) <= 40:
                return Typed(TIME, data), None
    times = list(map(_finite_time, values))
    wrong = np.array([time is None and one is not None for time, one in zip(times, values, strict=True)])
    return typed(TIME, times), some(wrong)


def _finite_time(value: Any) -> datetime | None:
    if type(value) is str:
        return time_in(value)
    return value if type(value) is datetime and not is_infinite(value) else None


def _operand(vector: Plain, beside: Plain) -> Typed | None:
    if isinstance(vector, Constant) and type(text := vector.value) is str:
        value: Any = time_in(text)
        if value is None and isinstance(beside, Typed) and beside.domain == TIME:
            with suppress(Error):
                value = parse_interval(text, with_months=True)
        vector = Constant(value, 1)
    return numbers.operand(vector)


def shifted(sign: int, left: Plain, right: Plain) -> Answer:
    """Add or subtract times and intervals."""
    a, b = _operand(left, right), _operand(right, left)
    if a is None or b is None or (domain := _RESULTS.get((a.domain, b.domain, sign))) is None:
        return None
    data = a.data + b.data if sign > 0 else a.data - b.data
    low, high = (FIRST_TIME, LAST_TIME) if domain == TIME else (1 - LIMIT, LIMIT - 1)
    aside = None if low <= data.min() and data.max() <= high else (data < low) | (data > high)
    return Typed(domain, data if aside is None else data * ~aside, empty=either(a.empty, b.empty)), aside


def _unit(vector: Plain) -> str:
    return vector.value.lower().removesuffix("s") if isinstance(vector, Constant) and type(vector.value) is str else ""


def floored(time: Plain, length: int) -> Answer:
    if not isinstance(time, Typed) or time.domain != TIME:
        return None
    return Typed(TIME, time.data // length * length, empty=time.empty), None


def truncated(unit: Plain, time: Plain, *zone: Plain) -> Answer:
    return floored(time, _LENGTHS[_unit(unit)]) if _unit(unit) in _LENGTHS and not zone else None


def binned(stride: Plain, time: Plain, origin: Plain) -> Answer:
    step, start = numbers.operand(stride), _operand(origin, origin)
    if not isinstance(time, Typed) or step is None or start is None or len(step) > 1 or step.data[0] <= 0:
        return None
    if (step.domain, time.domain, start.domain) != (INTERVAL, TIME, TIME):
        return None
    rest = Typed(INTERVAL, (time.data - start.data) % step.data[0], empty=start.empty)
    return shifted(-1, time, rest)


def extracted(unit: Plain, time: Plain) -> Answer:
    if not isinstance(time, Typed) or time.domain < TIME:
        return None
    name, data = _unit(unit), time.data
    if name == "epoch":
        return Typed(NUMBER, data, 6, 7, time.empty), None
    if time.domain == INTERVAL:
        return (Typed(NUMBER, np.abs(data) // DAY * np.sign(data), 0, 1, time.empty), None) if name == "day" else None
    if name in ("hour", "minute"):
        count, period = data // _LENGTHS[name], 24 if name == "hour" else 60
        return Typed(NUMBER, count - count // period * period, 0, 1, time.empty, None, period), None
    return (Typed(NUMBER, data % (60 * SECOND), 6, 7, time.empty), None) if name == "second" else None


def on_clocks(zone: Plain, time: Plain) -> Answer:
    """Compute AT TIME ZONE with one offset for each day. The days on which the offset changes are left aside."""
    name = zone.value if isinstance(zone, Constant) else None
    if type(name) is not str or not isinstance(time, Typed) or time.domain != TIME:
        return None
    if name.upper() == "UTC":
        return Typed(TIME, time.data, empty=time.empty), None
    if "/" not in name:  # the dialects read abbreviations and offsets differently
        return None
    data = time.data if time.empty is None else np.where(time.empty, 0, time.data)
    days, places = np.unique(data // DAY, return_inverse=True)
    if not 0 < len(days) <= _DAYS_MAX or days[0] <= FIRST_TIME // DAY + 1 or days[-1] >= LAST_TIME // DAY - 2:
        return None
    try:
        at_start = _offsets(name, (days * DAY).tolist())
        at_end = _offsets(name, (days * DAY + DAY).tolist())
    except Error:  # the code for single rows reports the unknown zone
        return None
    return Typed(TIME, data + at_start[places], empty=time.empty), some((at_start != at_end)[places])


def _offsets(zone: str, moments: Sequence[int]) -> Array:
    return np.array([to_micros(zones.on_clocks_of(zone, from_micros(one))) - one for one in moments], np.int64)


def of_seconds(given: Plain, *template: Plain) -> Answer:
    """Compute ``to_timestamp`` for whole seconds."""
    if template or not isinstance(given, Typed) or given.domain != NUMBER or given.is_wide or np.all(given.marks):
        return None
    seconds = given.data // 10 ** min(given.scale, 18)
    aside = (np.abs(seconds) > -FIRST_TIME // SECOND) | (given.marks != 0) | (given.scale > 18)
    return Typed(TIME, seconds * ~aside * SECOND, empty=given.empty), aside


def part(unit: Plain, time: Plain) -> Answer:
    answer = extracted(unit, time)
    return answer and numbers.to_float(answer[0])


def period_of_unit(operands: Sequence[Any]) -> tuple[int, int] | None:
    """Return the position of the time and the length of a day, if the unit before it is a day or longer."""
    return (1, DAY) if len(operands) == 2 and _unit(operands[0]) in _LONGER else None


def period_of_template(operands: Sequence[Any]) -> tuple[int, int] | None:
    """Return the position of the time and the length of a day or an hour, if its template shows nothing shorter."""
    template = operands[-1].value if isinstance(operands[-1], Constant) else None
    if type(template) is str and len(template) < 40 and _DATE_TEMPLATE.fullmatch(_HOUR_TEMPLATE.sub("", template)):
        return 0, DAY if _DATE_TEMPLATE.fullmatch(template) else HOUR
    return None
