"""Short texts for values on a terminal: ``1,234,567``, ``38m 53s``, and JSON on one line.

Files and pipes get the exact values of ``kvql.values.display`` instead.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from datetime import timedelta
from decimal import Decimal
from typing import Any, Final

from kvql.support.visible import UNSAFE
from kvql.values import Json, display
from kvql_shell.render.terminal_text import safe

SEPARATED_FROM: Final = 10_000
"""If a column contains a number of this size, its numbers get separators. Numbers of four digits may be years."""
UNLIMITED: Final = 1 << 30
NUMBERS: Final = frozenset({int, float, Decimal})
_NAMES: Final = frozenset({"key", "id", "revision", "version", "port", "code", "zip"})
"""Columns whose numbers name something. People copy them into statements, so they get no separators."""
_UNITS: Final = (("d", 86_400), ("h", 3_600), ("m", 60))
_encode = json.JSONEncoder(ensure_ascii=False).encode


def separated(name: str, values: Sequence[Any]) -> bool:
    """Return whether to write the numbers of a column with separators, as in ``1,234,567``."""
    last = name.lower().replace("_", ".").rsplit(".", 1)[-1]
    return last not in _NAMES and any(type(v) in NUMBERS and abs(v) >= SEPARATED_FROM for v in values)


def brief(value: Any, characters: int, *, separators: bool = False) -> str:
    """Return a value as one line of text that is safe to show on a terminal.

    A dict or list is the content of a JSON value. If the text has more than ``characters``, its end may be missing.
    """
    kind = type(value)
    if kind is str:
        return safe(value[: characters + 1])
    if kind in NUMBERS:
        return _separate(display(value)) if separators else display(value)
    if kind is timedelta:
        return _interval(value)
    if kind is dict or kind is list:
        return on_one_line(value, characters)
    if kind is Json:
        return safe_json(value.text[: characters + 1])
    return safe(display(value)[: characters + 1])


def safe_json(line: str) -> str:
    """Replace the same characters as ``safe``, but by escapes that JSON has, so that the line can be pasted back."""
    return line if line.isprintable() else UNSAFE.sub(lambda found: json.dumps(found[0])[1:-1], line)


def _text(value: Any) -> str:
    return safe_json(_encode(value))


def _separate(number: str) -> str:
    """Write the digits before the decimal point in groups of three."""
    whole, point, fraction = number.partition(".")
    return f"{int(whole):,}{point}{fraction}" if len(whole) > 3 and whole.lstrip("-").isdigit() else number


def _interval(value: timedelta) -> str:
    """Return an interval such as ``2d 5h`` or ``38m 53s``. Seconds have a fraction only if they stand alone."""
    seconds = abs(value.total_seconds())
    parts = []
    if seconds >= 60:
        seconds = int(seconds)
        for unit, size in _UNITS:
            count, seconds = divmod(seconds, size)
            if count:
                parts.append(f"{count}{unit}")
    if seconds or not parts:
        parts.append(f"{seconds:.6f}".rstrip("0").rstrip(".") + "s")
    return ("-" if value < timedelta(0) else "") + " ".join(parts)


def on_one_line(value: Any, characters: int) -> str:
    """Return the content of a JSON value as text that is safe to show on a terminal.

    Stop after ``characters``. Then the returned text is longer than that, and its end is missing.
    """
    text = ""
    for piece in _pieces(value, characters):
        text += piece
        if len(text) > characters:
            break
    return text


def _pieces(value: Any, characters: int) -> Iterator[str]:
    kind = type(value)
    if kind is dict:
        yield "{"
        for number, (name, item) in enumerate(value.items()):
            yield f"{', ' if number else ''}{_text(name)}: "
            yield from _pieces(item, characters)
        yield "}"
    elif kind is list:
        yield "["
        for number, item in enumerate(value):
            if number:
                yield ", "
            yield from _pieces(item, characters)
        yield "]"
    elif kind is str and len(value) > characters:
        yield _text(value[: characters + 1])
    else:
        yield format(value, "f") if kind is Decimal else _text(value)
