"""Turn a call into a key, such as ``shop.price('tea', 2)``.

The text of an argument is the same in every process, and shows its type: 1, 1.0 and True differ, because a function can
give them different results. Only exact types count, because a subclass may have state that its base does not show.
"""

from __future__ import annotations

import dataclasses
import hashlib
import inspect
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from functools import cached_property
from pathlib import PurePath
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

LENGTH_MAX: Final = 400
_BY_REPR: Final = frozenset(
    {type(None), bool, float, complex, str, bytes, bytearray, range, Decimal, Fraction, date, timedelta, UUID}
)
_DIGITS_BITS: Final = 2000
"""Python may refuse to print a longer number in decimal."""
_POSITIONAL: Final = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)


class NoText(Exception):
    """A value has no text that identifies it in every process. The message is the name of its type."""


def text_of(value: Any) -> str:
    """Return a value in printable ASCII. Raise ``NoText``, or ``RecursionError`` if it contains itself."""
    kind = type(value)
    if kind in _BY_REPR:
        return ascii(value)
    if kind is int:
        return str(value) if value.bit_length() < _DIGITS_BITS else hex(value)
    if kind is tuple:
        return f"({_listed(value)})"
    if kind is list:
        return f"[{_listed(value)}]"
    if kind is dict:
        return "{" + ", ".join(sorted([f"{text_of(key)}: {text_of(item)}" for key, item in value.items()])) + "}"
    if kind is set or kind is frozenset:
        return f"{kind.__name__}({', '.join(sorted(map(text_of, value)))})"
    return f"{_class_name(kind)}({_listed(_parts(value))})"


def _parts(value: Any) -> Iterable[Any]:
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
    raise NoText(kind.__name__)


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


def _listed(values: Iterable[Any]) -> str:
    return ", ".join(map(text_of, values))


def _class_name(kind: type) -> str:
    module = kind.__module__.replace("__mp_main__", "__main__")  # its name in a child of ``multiprocessing``
    return _printable(f"{module}.{kind.__qualname__}")


def _printable(text: str) -> str:
    return text.encode("unicode_escape").decode()


def digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="backslashreplace")).hexdigest()


class CallKeys:
    """Makes the keys for the calls of one function. An argument counts the same by position, name or default."""

    def __init__(self, function: Callable[..., Any], name: str, ignored: frozenset[str]) -> None:
        self.name = _printable(name)
        self._ignored = ignored
        try:
            self._signature = inspect.signature(function)
        except ValueError:  # some built-in functions
            self._signature = inspect.signature(lambda *args, **kwargs: None)
        parameters = self._signature.parameters
        if unknown := ignored - parameters.keys():
            raise TypeError(f"cannot ignore {min(unknown)}: {name} has no such parameter")
        is_plain = not ignored and all(one.kind in _POSITIONAL for one in parameters.values())
        self._plain_count = len(parameters) if is_plain else -1
        """So many positional arguments need no binding. They must give the same key as with it."""

    def of(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> str:
        try:
            is_plain = len(args) == self._plain_count and not kwargs
            arguments = _listed(args) if is_plain else self._bound(args, kwargs)
        except (NoText, RecursionError):
            arguments = self._bound(args, kwargs)
        key = f"{self.name}({arguments})"
        return key if len(key) <= LENGTH_MAX else f"{key[: LENGTH_MAX // 2]}#{digest(key)}"

    def _bound(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> str:
        try:
            bound = self._signature.bind(*args, **kwargs)
        except TypeError:  # the function raises it, unless another decorator adds the missing arguments
            return f"*{self._text('*args', args)}, **{self._text('**kwargs', dict(kwargs))}"
        bound.apply_defaults()
        given = bound.arguments.items()
        return ", ".join(["_" if name in self._ignored else self._text(name, value) for name, value in given])

    def _text(self, name: str, value: Any) -> str:
        try:
            return text_of(value)
        except NoText as e:
            reason = f"an object of type {e} has no value that is the same in every process"
        except RecursionError:
            reason = "it contains itself, or is nested too deeply"
        parameter = self._signature.parameters.get(name)
        if parameter is not None and value is parameter.default:
            return "default"
        remedy = f"pass plain data, or memoize(ignore=[{name!r}]) if the result does not depend on it"
        raise TypeError(f"argument {name} of {self.name} cannot be part of a key: {reason}; {remedy}") from None
