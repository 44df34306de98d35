"""Read the arguments that the commands for collections share, with the errors of Redis."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from kvql.values import INTEGER_MAX
from kvql_server.frontends.redis.replies import SYNTAX, Refusal
from kvql_server.frontends.redis.strings import INFINITY
from kvql_server.frontends.redis.values import integer_of

NOT_FLOAT: Final = "ERR value is not a valid float"
_DECIMAL: Final = re.compile(rb"[+-]?([0-9]++\.?+[0-9]*+|\.[0-9]++)(e[+-]?[0-9]++)?", re.IGNORECASE)
_HEXADECIMAL: Final = re.compile(rb"[+-]?0x([0-9a-f]++\.?+[0-9a-f]*+|\.[0-9a-f]++)(p[+-]?[0-9]++)?", re.IGNORECASE)
_FOREVER_S: Final = 1e9
"""A longer timeout counts as none, because the timers of the event loop would overflow."""


def wrong_count(command: str) -> Refusal:
    return Refusal(f"ERR wrong number of arguments for '{command}' command")


def at_least(least: int, data: bytes, message: str) -> int:
    number = integer_of(data, message)
    if number < least:
        raise Refusal(message)
    return number


def count_of(data: bytes) -> int:
    return at_least(0, data, "ERR value is out of range, must be positive")


def signed_count_of(data: bytes) -> int:
    """Return an integer whose opposite has 64 bits, too."""
    count = integer_of(data)
    if count < -INTEGER_MAX:
        raise Refusal(f"ERR value is out of range, value must between {-INTEGER_MAX} and {INTEGER_MAX}")
    return count


def is_first_word(data: bytes, words: tuple[bytes, bytes]) -> bool:
    """Return whether an argument is the first of the two words that it can be."""
    if data.upper() not in words:
        raise Refusal(SYNTAX)
    return data.upper() == words[0]


def indexes(first: int, last: int, size: int) -> range:
    """Return the indexes that exist from ``first`` to ``last``. Negative ones count from the end."""
    start = max(0, first + size) if first < 0 else first
    stop = last + size + 1 if last < 0 else min(size, last + 1)
    return range(start, stop) if start < stop else range(0)


def float_of(data: bytes, message: str = NOT_FLOAT, *, may_overflow: bool = False) -> float:
    """Read a number as C's ``strtod`` does, but never NaN."""
    if found := _DECIMAL.fullmatch(data):
        number = float(data)
    elif found := _HEXADECIMAL.fullmatch(data):
        try:
            number = float.fromhex(data.decode())
        except OverflowError:
            number = -math.inf if data.startswith(b"-") else math.inf
    elif INFINITY.fullmatch(data):
        return float(data)
    else:
        raise Refusal(message)
    if not may_overflow and (math.isinf(number) or (number == 0 and found[1].strip(b"0."))):
        raise Refusal(message)
    return number


def timeout_of(data: bytes) -> float | None:
    """Read a timeout in seconds. Return None for an unlimited wait."""
    return checked_timeout(float_of(data, "ERR timeout is not a float or out of range"))


def checked_timeout(seconds: float) -> float | None:
    if seconds < 0:
        raise Refusal("ERR timeout is negative")
    if seconds * 1000 >= INTEGER_MAX:
        raise Refusal("ERR timeout is out of range")
    return seconds if 0 < seconds < _FOREVER_S else None


class MultiPop(NamedTuple):
    """The arguments of LMPOP and ZMPOP."""

    keys: Sequence[bytes]
    from_start: bool
    most: int

    @classmethod
    def parse(cls, arguments: Sequence[bytes], ends: tuple[bytes, bytes]) -> MultiPop:
        key_count = at_least(1, arguments[0], "ERR numkeys should be greater than 0")
        if key_count + 1 >= len(arguments):
            raise Refusal(SYNTAX)
        end, *options = arguments[key_count + 1 :]
        from_start = is_first_word(end, ends)
        most = 1
        if len(options) >= 2 and options[0].upper() == b"COUNT":
            most = at_least(1, options[1], "ERR count should be greater than 0")
            del options[:2]
        if options:
            raise Refusal(SYNTAX)
        return cls(arguments[1 : key_count + 1], from_start, most)
