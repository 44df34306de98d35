"""Write values as text, for results and statements, and read bare words and loose times (``docs/reference``)."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import datetime, timedelta
from decimal import Decimal
from json.encoder import encode_basestring
from typing import Any, Final

from kvql.errors import Error
from kvql.support.patterns import lazy_pattern
from kvql.values.intervals import SplitInterval, interval_text, stored_text
from kvql.values.json_text import Json, shown_text
from kvql.values.limits import DECIMAL_DIGITS_MAX, INTEGER_MAX, INTEGER_MIN
from kvql.values.texts import quote
from kvql.values.times import timestamp_or_infinity, timestamp_text, utc
from kvql.values.types import Value


def display(value: Value | timedelta) -> str:
    """Return a value as results show it: texts without quotes, BYTES as ``x'1fff'``, times in ISO 8601."""
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if isinstance(value, Decimal):
        return format(value, "f")
    if isinstance(value, float):
        return _float_text(value)
    if value is None:
        return "NULL"
    if isinstance(value, datetime):
        return timestamp_text(value)
    if isinstance(value, bytes):
        return f"x'{value.hex()}'"
    if isinstance(value, timedelta):
        return interval_text(value)
    return shown_text(value)


def literal(value: Value | timedelta) -> str:
    """Return a value as it is written in a statement. An expression with this text has the same value and type.

    NaN and infinity have no text of their own; they are written as conversions (``'NaN'::float``).
    """
    if isinstance(value, str):
        return quote(value)
    if isinstance(value, bool):
        return "TRUE" if value else "FALSE"
    if isinstance(value, Decimal):
        text = format(value, "f")
        return text if "." in text or not INTEGER_MIN <= int(text) <= INTEGER_MAX else f"'{text}'::decimal"
    if isinstance(value, float):
        text = _float_text(value)
        return f"'{text}'::float" if text[-1] in "Nfy" else text if "e" in text else f"{text}e0"
    if isinstance(value, datetime):
        return f"TIMESTAMP '{timestamp_text(value)}'"
    if isinstance(value, timedelta):
        return f"INTERVAL '{stored_text(value)}'"
    return display(value)


def as_json(value: Any) -> str:
    """Return a value as JSON text. Times, bytes and numbers that JSON does not have become texts."""
    kind = type(value)
    if kind is str:
        return encode_basestring(value)
    if kind is int:
        return str(value)
    if value is None:
        return "null"
    if kind is Json:
        return shown_text(value)
    if kind is bytes:
        return f'"{value.hex()}"'
    text = stored_text(value) if kind is SplitInterval else display(value)
    if kind is bool or kind is Decimal or (kind is float and text[-1] not in "Ny"):
        return text
    return encode_basestring(text)


def _float_text(value: float) -> str:
    if value != value:
        return "NaN"
    if value in (float("inf"), float("-inf")):
        return "Infinity" if value > 0 else "-Infinity"
    text = repr(value)
    return text[:-2] if text.endswith(".0") else text


_BARE_NUMBER: Final = lazy_pattern(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?")


def bare_value(word: str) -> bool | int | Decimal | str:
    """Return the value that a word without quotes means, as in ``PUT apples 5`` (``docs/reference``).

    It is a number or a boolean only if results show that value with the same text; otherwise it is a text. So GET
    always shows what the user wrote after PUT.
    """
    first = word[0]
    if first in "0123456789-" and _BARE_NUMBER.fullmatch(word) and word != "-0":
        if "." not in word:
            if len(word) < 19:
                return int(word)
            if len(word.removeprefix("-")) > DECIMAL_DIGITS_MAX:
                return word
            number = int(word)
            return number if INTEGER_MIN <= number <= INTEGER_MAX else Decimal(word)
        if len(word) <= DECIMAL_DIGITS_MAX:
            exact = Decimal(word)
            # some numbers, such as 0.0000001, are shown with another text: then the word stays a text
            return exact if display(exact) == word else word
        return word
    if word == "true":
        return True
    if word == "false":
        return False
    return word


_INTEGERS: Final = lazy_pattern(r"(?:(?:-?[1-9][0-9]{0,16}|0)(?:,|\Z)|(?!))++")


def bare_values(words: list[str]) -> list[bool | int | Decimal | str]:
    """Return the values that words without quotes mean. The words must not contain a comma.

    Integers are converted together, because that is much faster than one by one.
    """
    if _INTEGERS.fullmatch(",".join(words)):
        return list(map(int, words))
    return list(map(bare_value, words))


def spelt_timestamp(text: str) -> datetime:
    """Read a time also in other spellings than ISO 8601, unless day and month could be in either order."""
    try:
        return timestamp_or_infinity(text)
    except Error:
        from kvql.values.spellings import read_time

        if not re.match(r"\s*\d\d?[-/. ]+\d", text):
            with suppress(ValueError):
                return utc(read_time(text))
        raise
