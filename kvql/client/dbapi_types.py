"""The type objects and constructors that PEP 249 requires, such as ``NUMBER`` and ``Date``."""

from __future__ import annotations

from datetime import UTC, date, datetime
from datetime import time as time_of_day
from typing import Final

from kvql.values import Type


class TypeObject:
    """A group of column types, such as all numbers. It equals each type of the group: ``column[1] == kvql.NUMBER``."""

    def __init__(self, name: str, *types: Type) -> None:
        self._name = name
        self._types = frozenset(types)

    def __eq__(self, other: object) -> bool:
        return self is other or other in self._types

    def __hash__(self) -> int:
        return hash(self._name)

    def __repr__(self) -> str:
        return self._name


STRING: Final = TypeObject("STRING", Type.TEXT, Type.JSON)
BINARY: Final = TypeObject("BINARY", Type.BYTES)
NUMBER: Final = TypeObject("NUMBER", Type.INTEGER, Type.DECIMAL, Type.FLOAT, Type.BOOLEAN)
DATETIME: Final = TypeObject("DATETIME", Type.TIMESTAMP)
ROWID: Final = TypeObject("ROWID")

Binary = bytes


def Date(year: int, month: int, day: int) -> datetime:
    """Return midnight UTC of the given day as a timestamp, because KVQL has no type for dates."""
    return datetime(year, month, day, tzinfo=UTC)


def Time(hour: int, minute: int, second: int) -> str:
    """Return a time of day as text, because KVQL has no type for times of day."""
    return time_of_day(hour, minute, second).isoformat()


def Timestamp(year: int, month: int, day: int, hour: int, minute: int, second: int) -> datetime:
    """Return the given time in UTC."""
    return datetime(year, month, day, hour, minute, second, tzinfo=UTC)


def DateFromTicks(ticks: float) -> datetime:
    """Return the local date for a Unix timestamp in seconds."""
    day = date.fromtimestamp(ticks)
    return Date(day.year, day.month, day.day)


def TimeFromTicks(ticks: float) -> str:
    """Return the local time of day for a Unix timestamp in seconds."""
    return datetime.fromtimestamp(ticks).time().isoformat()


def TimestampFromTicks(ticks: float) -> datetime:
    """Return the moment in the local time zone, so that its date and time are those of the other two constructors."""
    return datetime.fromtimestamp(ticks, UTC).astimezone()
