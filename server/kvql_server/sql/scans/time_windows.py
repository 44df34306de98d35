"""Search an index for a time that documents store as a string.

``2026-03-01T12:00:00Z`` and ``2026-03-01T07:00:00-05:00`` are the same time, but far apart in an index. So a comparison
must consider every string within a day of its constant. Most fields have only one spelling, however, and strings with
the same spelling have the order of their times. A lookup therefore reads a narrow range for the constant's spelling,
and lets the index pick the other spellings out of the surrounding days (``engines.index_entries.Sieve``).
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from kvql.support.patterns import lazy_pattern
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.index_entries import END, PART, Sieve
from kvql_server.sql.expressions.index_predicates import Restriction
from kvql_server.sql.expressions.index_terms import TEXT
from kvql_server.sql.expressions.library.type_mismatch_detection import days_around, time_of

_DAY: Final = "[0-9]{4}-[0-9]{2}-[0-9]{2}"
_CLOCK: Final = "(?:[01][0-9]|2[0-3]):[0-5][0-9]:[0-5][0-9]"
_MIDNIGHT: Final = "00:00:00"
_SECONDS_END: Final = len("2026-03-01T12:00:00")
_FULL_TIME: Final = lazy_pattern(f"{_DAY}([T ]){_CLOCK}(\\.[0-9]{{1,6}})?(Z|[+-][0-9]{{2}}:[0-9]{{2}})?")
_DATE: Final = lazy_pattern(_DAY)
_UTC: Final = (None, "Z", "+00:00")


def for_range(
    before: Sequence[str], comparisons: Sequence[Restriction], order: str
) -> tuple[list[Restriction], Sieve] | None:
    """Return comparisons with narrower ends, and the sieve for the strings that these ends could miss.

    ``before`` has the beginnings of the entries, up to the field. Return None if narrow ends don't apply."""
    if not before or not all(one.doubted and not one.allows_others for one in comparisons):
        return None
    far_ends = {"first": (pb.OP_LT, pb.OP_LE), "last": (pb.OP_GT, pb.OP_GE)}.get(order, ())
    if all(one.operator in far_ends for one in comparisons):
        return None  # a walk with a LIMIT rarely gets that far
    constants = [constant for one in comparisons for constant in one.constants]
    spellings = set(map(_ordered_spelling, constants))
    spelling = spellings.pop()
    if spelling is None or spellings:
        return None
    narrow = [one._replace(doubted=(_first_of(one.constants[0]), _last_of(one.constants[-1]))) for one in comparisons]
    return narrow, _sieve(before, constants, spelling)


def for_equality(before: Sequence[str], constants: Sequence[object]) -> Sieve | None:
    """Return the sieve for the other strings that may equal one constant, or None if it isn't a time with seconds."""
    constant = constants[0]
    if not before or len(constants) > 1 or type(constant) is not str or (parts := _full_time(constant)) is None:
        return None
    separator, fraction, zone = parts.groups("")
    spelling = f"{_DAY}{separator}{_CLOCK}{re.sub('[0-9]', '[0-9]', re.escape(fraction))}{re.escape(zone)}"
    return _sieve(before, [constant], spelling)


def _full_time(constant: str) -> re.Match[str] | None:
    return _FULL_TIME.fullmatch(constant) if time_of(constant) else None


def _ordered_spelling(constant: object) -> str | None:
    """Return a pattern for the strings whose order beside this constant is that of their times, to the second."""
    if type(constant) is not str:
        return None
    if _DATE.fullmatch(constant):
        constant += f"T{_MIDNIGHT}"
    if (parts := _full_time(constant)) is None:
        return None
    separator, _, zone = parts.groups()
    clock = f"{separator}{_CLOCK}(?:\\.[0-9]+)?"
    # a date alone means midnight in UTC
    return f"{_DAY}(?:{clock}(?:Z|\\+00:00)?)?" if zone in _UTC else f"{_DAY}{clock}{re.escape(zone)}"


def _first_of(constant: str) -> str:
    """Return the first string that can be in the same second as a constant. At midnight, this is the date alone."""
    second = constant[:_SECONDS_END]
    return second[:10] if second.endswith(_MIDNIGHT) else second


def _last_of(constant: str) -> str:
    second = f"{constant}T{_MIDNIGHT}" if _DATE.fullmatch(constant) else constant[:_SECONDS_END]
    return second + "~"


def _sieve(before: Sequence[str], constants: Sequence[str], spelling: str) -> Sieve:
    """Return a sieve with one range for each day, so that searches for different times can share their results."""
    days = sorted({day for constant in constants for day in days_around(constant)})
    ranges = [(start + TEXT + day, f"{start}{TEXT}{day}\U0010ffff") for start in before for day in days]
    return Sieve(tuple(ranges), _entry_pattern(before[0].count(PART), spelling))


@lru_cache(maxsize=64)
def _entry_pattern(position: int, spelling: str) -> re.Pattern[str]:
    return re.compile(f"[^{PART}]*{PART}" * position + f"{TEXT}{spelling}[{END}{PART}]")
