"""Convert between the values of Python's client and PostgreSQL's texts, without the code of the server."""

from __future__ import annotations

import re
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any, Final

import kvql

_TIMES: Final = ("date", "timestamp", "timestamptz")
_CLOCK: Final = {"hour": r"\1\2:00:00", "minute": r"\g<1>0:\2:00", "second": r"\g<1>0:00:\2"}
_FLOATS: Final = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}


def of_bare(text: str) -> bool | int | Decimal:
    """Return the value of a constant without quotes."""
    if text in ("true", "false"):
        return text == "true"
    return int(text) if re.fullmatch(r"-?\d{1,18}", text) else Decimal(text)


def as_text(value: Any, type: str) -> str | None:
    """Spell a value as PostgreSQL does in UTC. Nothing is rounded or cut to fit the type. Numbers and
    intervals get a text that ``compare`` reads as the same value."""
    match value:
        case None:
            return None
        case bool():
            return "t" if value else "f"
        case list():
            return "{" + ",".join(_item(one, type.removesuffix("[]")) for one in value) + "}"
        # the items of arrays are JSON, which has times and intervals only as texts
        case str() if type in _TIMES and value.endswith("Z"):
            return _time(datetime.fromisoformat(value), type)
        case str() if type == "interval":
            return re.sub(r"(-?)([\d.]+) (hour|minute|second)s?", lambda one: one.expand(_CLOCK[one[3]]), value)
        case bytes():
            return "\\x" + value.hex()
        case datetime():
            return _time(value, type)
        case timedelta():
            return f"{value.days} days 00:00:{value.seconds}.{value.microseconds:06}"
        case float():
            return _FLOATS.get(repr(value), repr(value))
        case Decimal():
            return format(value, "f")
    return str(value)


def _time(value: datetime, type: str) -> str:
    if value in (kvql.INFINITY, kvql.MINUS_INFINITY):
        return "infinity" if value == kvql.INFINITY else "-infinity"
    text = value.replace(tzinfo=None).isoformat(" ", "microseconds").rstrip("0").removesuffix(".")
    if type == "date":
        return text.removesuffix(" 00:00:00")
    return f"{text}+00" if type == "timestamptz" else text


def _item(value: Any, type: str) -> str:
    text = as_text(value, type)
    if text is None:
        return "NULL"
    if isinstance(value, list) or (text.upper() not in ("", "NULL") and not re.search(r'[\s{},"\\]', text)):
        return text
    return '"' + re.sub(r'(["\\])', r"\\\1", text) + '"'
