"""Compute with intervals whose months, days and time stay apart, as PostgreSQL does.

KVQL's own operators (``operators``) count every 24 hours as a day.
"""

from __future__ import annotations

import math
from datetime import timedelta
from typing import Any

from kvql.values.intervals import SECOND, divided, interval_with, out_of_range, parts_of
from kvql_server.sql.expressions.library.operators import division_by_zero


def add(a: timedelta, b: timedelta) -> timedelta:
    return interval_with(*[one + other for one, other in zip(parts_of(a), parts_of(b), strict=True)])


def negate(interval: timedelta) -> timedelta:
    return interval_with(*[-part for part in parts_of(interval)])


def subtract(a: timedelta, b: timedelta) -> timedelta:
    return add(a, negate(b))


def multiply(interval: timedelta, factor: Any) -> timedelta:
    return _whole(*[part * float(factor) for part in parts_of(interval)])


def divide(interval: timedelta, divisor: Any) -> timedelta:
    if not float(divisor):
        raise division_by_zero()
    return _whole(*[part / float(divisor) for part in parts_of(interval)])


def _whole(months: float, days: float, micros: float) -> timedelta:
    """Return the interval with these parts. A fraction of a month becomes days, and a fraction of a day becomes time.

    Both are first rounded to six digits, so that a third of a month is 10 days.
    """
    if not all(map(math.isfinite, (months, days, micros))):
        raise out_of_range()
    days_of_months = _rounded((months - int(months)) * 30)
    seconds = _rounded((days - int(days) + days_of_months - int(days_of_months)) * 86_400)
    days_of_seconds = int(seconds / 86_400)
    seconds -= days_of_seconds * 86_400
    whole_days = int(days) + int(days_of_months) + days_of_seconds
    return interval_with(int(months), whole_days, round(micros + seconds * SECOND))


def _rounded(number: float) -> float:
    return round(number * 1e6) / 1e6


def justify_days(interval: timedelta) -> timedelta:
    """Turn every 30 days into a month, and give months and days one sign."""
    months, days, micros = parts_of(interval)
    return interval_with(*divided(months * 30 + days, 30), micros)
