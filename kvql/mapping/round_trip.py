"""Refuse a value that a plain dict or queue would give back changed, such as a datetime inside a list."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Any

from kvql import errors
from kvql.values import from_python, to_python


def check_round_trip(value: Any) -> None:
    """Raise 22023 unless the value would be read back equal. A tuple may come back as a list."""
    if isinstance(value, timedelta) or (isinstance(value, datetime) and value.utcoffset() is not None):
        return  # == is always false for an ambiguous local time, and the store itself refuses a duration
    try:
        read = to_python(from_python(value))
    except errors.Error:  # the write reports this, with a better hint
        return
    changed = _first_change(value, read, "")
    if changed is not None:
        given, returned, path = changed
        kind = "naive datetime" if isinstance(given, datetime) and given.tzinfo is None else type(given).__name__
        raise errors.error(
            errors.INVALID,
            f"cannot store the {kind}{path and f' at {path}'}, because it would be read back as {returned!r}",
            hint="pass the class of the values as type=, or convert this value to a string or a number yourself",
        )


def _first_change(given: Any, read: Any, path: str) -> tuple[Any, Any, str] | None:
    """Return the first part of a value that differs from its copy, with that copy and its path."""
    if isinstance(given, dict):
        parts = [(item, read.get(name), f"{path}[{name!r}]") for name, item in given.items()]
    elif isinstance(given, list | tuple):
        parts = [(item, read[at], f"{path}[{at}]") for at, item in enumerate(given)]
    elif read is None:  # pandas.NA has no truth value
        return None if given is None else (given, read, path)
    else:
        is_nan = read != read  # only NaN differs from itself
        return None if is_nan or given == read else (given, read, path)
    return next(filter(None, (_first_change(*part) for part in parts)), None)
