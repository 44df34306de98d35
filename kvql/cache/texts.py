"""Turn a value into a text that is the same in every process. These texts are in users' caches, so they must stay.

The text shows the type: 1, 1.0 and True differ, because a function can give them different results. Only exact types
count, because a subclass may have state that its base does not show.

The name of a class does not identify it: all rows of pandas' ``itertuples`` have one. A ``Shape`` is the rest, such as
the names of the fields. The caller decides which shapes the text shows.
"""

from __future__ import annotations

import dataclasses
import hashlib
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from functools import cached_property
from pathlib import PurePath
from typing import Any, Final, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

_BY_REPR: Final = frozenset(
    {type(None), bool, float, complex, str, bytes, bytearray, range, Decimal, Fraction, date, timedelta, UUID}
)
_DIGITS_BITS: Final = 2000
"""Python may refuse to print a longer number in decimal."""


class NoText(Exception):
    """A value has no text that identifies it in every process. The message is the name of its type."""


class Shape(NamedTuple):
    name: str
    text: str
    is_made_up: bool = False
    """Whether this is a named tuple that its module does not have, such as a row."""


class _Fields(dict[str, Any]):
    """The fields of a model, whose order is fixed by its class."""


Shows = Callable[[Shape], bool] | None


def _unfrozen(value: date) -> date:
    """Return Python's equal of a date or a time of freezegun."""
    return (
        datetime.combine(value, value.timetz()) if isinstance(value, datetime) else date.fromordinal(value.toordinal())
    )


def text_of(value: Any, shows: Shows = None, with_models: bool = False) -> str:
    """Return a value in printable ASCII. Raise ``NoText``, or ``RecursionError`` if it contains itself.

    pydantic's objects have a text only ``with_models``. Captured models and default arguments only count for a
    function's identity, so that they don't show in its name."""
    kind = type(value)
    if kind in _BY_REPR:
        return ascii(value)
    if kind is int:
        return str(value) if value.bit_length() < _DIGITS_BITS else hex(value)
    if kind.__module__ == "freezegun.api" and isinstance(value, date):
        return text_of(_unfrozen(value))
    if kind is tuple:
        return f"({listed(value, shows, with_models)})"
    if kind is list:
        return f"[{listed(value, shows, with_models)}]"
    if kind is dict or kind is _Fields:
        pairs = [
            f"{text_of(key, shows, with_models)}: {text_of(item, shows, with_models)}" for key, item in value.items()
        ]
        if kind is _Fields or len(pairs) < 2:
            return "{" + ", ".join(sorted(pairs)) + "}"
        return f"dict({', '.join(pairs)})"  # older releases ignored the order, so their results must not be found
    if kind is set or kind is frozenset:
        return f"{kind.__name__}({', '.join(sorted([text_of(item, shows, with_models) for item in value]))})"
    name = _class_name(kind)
    parts = listed(_parts(value, with_models), shows, with_models)
    if shows is not None and (shape := _shape(value, name)) is not None and shows(shape):
        return f"{name}[{shape.text}]({parts})"
    return f"{name}({parts})"


def exact_text(value: object, *, with_models: bool = False) -> str | None:
    try:
        return text_of(value, lambda _: True, with_models)
    except (NoText, RuntimeError, AttributeError):  # it contains itself, another thread changes it, or it is half made
        return None


def listed(values: Iterable[Any], shows: Shows = None, with_models: bool = False) -> str:
    texts = []
    for value in values:  # each hit comes here, and ``map`` calls a function of Python more slowly
        texts.append(text_of(value, shows, with_models))
    return ", ".join(texts)


def _parts(value: Any, with_models: bool) -> Iterable[Any]:
    """Return the values that identify an object within its class."""
    kind = type(value)
    if kind is datetime or kind is time:
        return value.isoformat(), value.fold, value.tzinfo
    if kind is timezone:
        return value.utcoffset(None), value.tzname(None)
    if kind is ZoneInfo and value.key is not None:
        return [value.key]
    if kind is OrderedDict:
        return list(value.items())
    if kind is Counter or kind is defaultdict:
        return [dict(value)]
    if kind is deque or (kind.__base__ is tuple and hasattr(kind, "_fields")):
        return list(value)
    if isinstance(value, Enum):
        return [value.name or value.value]  # a flag may have no name
    if isinstance(value, PurePath) and kind.__module__.startswith("pathlib"):
        return [str(value)]
    if "__dataclass_params__" in vars(kind) and vars(kind)["__dataclass_params__"].eq:
        return _state_of_dataclass(value)
    if isinstance(value, type) and "<locals>" not in value.__qualname__:
        return [_class_name(value)]
    if str(kind.__module__).partition(".")[0] == "numpy":
        return _parts_of_numpy(value)
    if with_models:
        return _parts_of_pydantic(value)
    raise NoText(kind.__name__)


def _parts_of_pydantic(value: Any) -> list[Any]:
    """Return the state of a model, or of a value that pydantic puts into the fields of models."""
    kind: Any = type(value)
    if hasattr(kind, "__pydantic_validator__") and hasattr(kind, "model_fields"):
        # not ``model_dump``, which leaves out excluded fields and hides secrets
        fields = {name: item for name, item in vars(value).items() if name in kind.model_fields}
        # a function can tell a default from the same value, for example with ``exclude_unset``
        unset = sorted(fields.keys() - value.model_fields_set)
        rest = {"extra": value.model_extra, "private": value.__pydantic_private__, "unset": unset}
        return [_Fields(fields), *[(name, part) for name, part in rest.items() if part]]
    package = kind.__module__.partition(".")[0]
    if package in ("pydantic", "pydantic_core"):
        if hasattr(value, "get_secret_value"):  # keys can be listed
            return [digest(text_of(value.get_secret_value(), with_models=True))]
        if hasattr(value, "unicode_string"):  # a URL, which can contain a password
            return [digest(str(value)) if "@" in str(value) else str(value)]
        if isinstance(value, tzinfo):
            return [value.utcoffset(None)]
    if package == "ipaddress":
        return [str(value)]
    raise NoText(kind.__name__)


def _parts_of_numpy(value: Any) -> list[Any]:
    numpy = sys.modules["numpy"]
    if isinstance(value, numpy.dtype):
        return [str(value)]
    if isinstance(value, numpy.generic):
        if value.dtype.kind in "biuf" and type(value.item()) in (bool, int, float):
            return [value.item()]
    elif type(value) not in (numpy.ndarray, numpy.memmap, numpy.matrix, numpy.recarray):  # a masked array has more
        raise NoText(type(value).__name__)
    # the bytes of objects are only their addresses
    content = value.tolist() if value.dtype.hasobject else hashlib.sha256(value.tobytes()).hexdigest()
    return [str(value.dtype), value.shape, content]


def _shape(value: Any, name: str) -> Shape | None:
    """Return the shape of a value that has ``_parts``."""
    kind = type(value)
    if isinstance(value, Enum):
        with suppress(NoText):
            return Shape(f"{name}.{value.name}", text_of(value.value)) if value.name else None
    elif dataclasses.is_dataclass(kind):
        return Shape(name, listed([field.name for field in dataclasses.fields(kind)]))
    elif kind.__base__ is tuple:
        found: object = sys.modules.get(kind.__module__)
        for part in kind.__qualname__.split("."):
            found = getattr(found, part, None)
        return Shape(name, listed(kind._fields), found is not kind)
    elif kind is deque:
        return Shape(name, str(value.maxlen))
    elif kind is defaultdict:
        return Shape(name, ascii(getattr(value.default_factory, "__qualname__", None)))
    return None


def _state_of_dataclass(value: Any) -> list[Any]:
    """Return the fields, and any further attributes, such as those that ``__post_init__`` makes from an InitVar."""
    fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    further = {
        name: item
        for name, item in getattr(value, "__dict__", {}).items()
        if name not in fields
        and name != "__orig_class__"  # ``typing`` sets it for Box[int](…)
        and not isinstance(getattr(type(value), name, None), cached_property)
    }
    return [*fields.values(), further] if further else list(fields.values())


def _class_name(kind: type) -> str:
    module = kind.__module__.replace("__mp_main__", "__main__")  # its name in a child of ``multiprocessing``
    return printable(f"{module}.{kind.__qualname__}")


def printable(text: str) -> str:
    return text.encode("unicode_escape").decode()


def digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="backslashreplace")).hexdigest()
