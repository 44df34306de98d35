"""Keep the type of a job's value in the column ``job``, which can hold only JSON.

Documents, texts, integers and truth values stay as they are, for SQL and for other languages. Bytes, floats, decimals
and times become an object with one member, such as ``{"$bytes": "AAE="}``.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Callable
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any, Final

from kvql import errors
from kvql.values import Json, from_python

_READERS: Final[dict[str, Callable[[str], Any]]] = {
    "$bytes": b64decode,
    "$float": float,
    "$decimal": Decimal,
    "$timestamp": datetime.fromisoformat,
    "$json": Json.parse,
}


def wrapped(value: Any) -> Any:
    """Return the parameter for the column. Raise 22023 if KVQL cannot store the value."""
    if type(value) is dict and len(value) != 1:  # the usual job
        return value
    match stored := from_python(value):
        case bytes():
            return {"$bytes": b64encode(stored).decode()}
        case float():
            return {"$float": repr(stored)}
        case Decimal():
            return {"$decimal": str(stored)}
        case datetime():
            return {"$timestamp": stored.isoformat()}
        case Json() if _wrapper_in(stored) is not None:
            return {"$json": stored.text}
        case timedelta():
            raise errors.error(
                errors.INVALID, "a duration cannot be stored", hint="push the number of seconds instead, or pass type="
            )
    return stored


def unwrapped(stored: Any) -> Any:
    """Do the opposite of ``wrapped``. A document is a ``Json``, before and after."""
    if type(stored) is Json and (wrapper := _wrapper_in(stored)) is not None:
        name, text = wrapper
        return _READERS[name](text)
    return stored


def _wrapper_in(document: Json) -> tuple[str, str] | None:
    members = document.to_python() if '"$' in document.text else None
    if type(members) is not dict or len(members) != 1:
        return None
    [(name, text)] = members.items()
    return (name, text) if name in _READERS and type(text) is str else None
