"""Compare an object with the copy that was read back from its document.

There are two comparisons. ``inequalities`` goes by ``==``, and a write that fails it is refused. But ``==`` can
overlook fields: a class may compare only its ID, or mark a field with ``compare=False``. So ``field_differences`` also
goes through the declared fields, and what it finds causes a warning.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterator, Mapping
from datetime import datetime
from functools import lru_cache
from typing import Any, Final

from kvql.values.scalars import plain_scalar

_SCALARS: Final = frozenset({str, int, float, bool, type(None)})
_SEQUENCES: Final = (list, tuple, deque)
_NOT_STATE: Final = ("__dict__", "__weakref__", "__orig_class__", "__pydantic_fields_set__")
_EXTRA: Final = "__pydantic_extra__"
_ABSENT: Final = object()


@lru_cache(maxsize=512)
def _declared(cls: Any) -> tuple[str, ...] | None:
    """Return the names of the fields of a class, or None if it doesn't declare any."""
    if dataclasses.is_dataclass(cls):
        return tuple(field.name for field in dataclasses.fields(cls))
    if hasattr(cls, "__pydantic_validator__"):
        return (*cls.model_fields, *([_EXTRA] if cls.model_config.get("extra") == "allow" else []))
    if hasattr(cls, "__attrs_attrs__"):
        return tuple(field.name for field in cls.__attrs_attrs__)
    fields: tuple[str, ...] | None = getattr(cls, "__struct_fields__", None)
    return fields


def _excluded(value: Any) -> list[str]:
    """Return the fields that a pydantic object leaves out of its document on purpose."""
    names = []
    for name, field in getattr(type(value), "__pydantic_fields__", {}).items():
        condition = getattr(field, "exclude_if", None)
        if field.exclude or (condition is not None and condition(getattr(value, name, None))):
            names.append(name)
    return names


def is_identical(given: Any, read: Any) -> bool:
    """Return True if the copy certainly has the same types and values in all fields, which is the usual case."""
    try:
        return _is_identical(given, read)
    except (RecursionError, TypeError, ValueError):  # a field that ``==`` leaves out can hold anything, even a cycle
        return False


def _is_identical(given: Any, read: Any) -> bool:
    kind = type(given)
    if kind is not type(read):
        return False
    if kind in _SCALARS:
        return bool(given == read)
    if (names := _declared(kind)) is not None:  # type: ignore[arg-type]  # a class is hashable
        attributes = getattr(read, "__dict__", None)
        for name in names:
            if attributes is not None and name not in attributes and name != _EXTRA:
                return False  # an inherited default, which needs ``dump_with_defaults``
            if not _is_identical(getattr(given, name, _ABSENT), getattr(read, name, _ABSENT)):
                return False
        return True
    if isinstance(given, _SEQUENCES):
        if len(given) > 8 and _SCALARS.issuperset(types := list(map(type, given))):
            return types == list(map(type, read)) and bool(given == read)
        return len(given) == len(read) and all(map(_is_identical, given, read))
    if isinstance(given, set | frozenset):
        twins = {item: item for item in read}
        return len(given) == len(read) and all(_is_identical(item, twins.get(item, _ABSENT)) for item in given)
    if isinstance(given, Mapping):
        return _is_identical(list(given), list(read)) and all(map(_is_identical, given.values(), read.values()))
    return (given == read) is True


def objects_in(value: Any) -> Iterator[Any]:
    """Yield an object and all the objects and containers inside it, once each."""
    waiting = [value]
    seen = {id(value)}  # an excluded field can refer back to its parent
    for part in waiting:  # the list grows
        yield part
        for item in _fields(part).values():
            if type(item) not in _SCALARS and id(item) not in seen:
                seen.add(id(item))
                waiting.append(item)


def inequalities(given: Any, read: Any, path: str = "$", *, allows_excluded: bool = True) -> Iterator[str]:
    """Yield the places at which an object has changed. Classes without ``==`` are compared by their attributes."""
    if (given == read) is True or _is_equivalent(given, read):
        return
    if type(given) is not type(read):
        yield _other_type(given, read, path)
        return
    if isinstance(given, datetime) and given.tzinfo is not None and read.tzinfo is None:
        yield f"the datetime would lose its time zone - at `{path}`"
        return
    before = _state(given)
    after = _state(read)
    if not before:
        yield f"{type(given).__name__} would be read back with a different value - at `{path}`"
    excluded = [f".{name}" for name in _excluded(given)] if allows_excluded else []
    for step in before | after:
        if step in excluded:
            continue
        if step in before and step in after:
            yield from inequalities(before[step], after[step], path + step, allows_excluded=allows_excluded)
        else:
            yield f"a field or item would be {'lost' if step in before else 'added'} - at `{path}{step}`"


def field_differences(given: Any, read: Any, path: str = "$") -> Iterator[str]:
    """Yield the places at which the declared fields have changed, whatever the classes' ``==`` says."""
    kind: type = type(given)
    if _declared(kind) is not None:
        if _unparameterized(kind) is not _unparameterized(type(read)):
            yield _other_type(given, read, path)
            return
        before = _fields(given)
        after = _fields(read)
        for name in _excluded(given):
            before.pop(f".{name}", None)
        pairs = [(step, item, after[step]) for step, item in before.items()]
    elif isinstance(given, set | frozenset) and given == read:
        twins = {item: item for item in read}
        pairs = [("[…]", item, twins[item]) for item in given]
    elif isinstance(given, Mapping) and isinstance(read, Mapping) and given.keys() == read.keys():
        pairs = [(f"[{name!r}]", item, read[name]) for name, item in given.items()]
    elif isinstance(given, _SEQUENCES) and isinstance(given, type(read)) and len(given) == len(read):
        pairs = [(f"[{at}]", *pair) for at, pair in enumerate(zip(given, read, strict=True))]
    else:
        yield from inequalities(given, read, path)
        return
    for step, one, other in pairs:
        if not is_identical(one, other):
            yield from field_differences(one, other, path + step)


def _unparameterized(cls: type) -> type:
    """Return ``Box`` for pydantic's ``Box[int]``, which is a subclass with the same fields."""
    return getattr(cls, "__pydantic_generic_metadata__", {}).get("origin") or cls


def _other_type(given: Any, read: Any, path: str) -> str:
    return f"{type(given).__name__} would be read back as {type(read).__name__} - at `{path}`"


def _is_equivalent(given: Any, read: Any) -> bool:
    """Cover what ``==`` misses: NaN, numpy's numbers, and times in the hour that daylight saving repeats (PEP 495)."""
    if isinstance(given, datetime) and isinstance(read, datetime):
        return bool(given.tzinfo and read.tzinfo) and not given - read
    plain = plain_scalar(given)
    return isinstance(plain, int | float) and (plain == read or (plain != plain and read != read))


def _fields(value: Any) -> dict[str, Any]:
    """Return the declared fields of an object or the items of a container, by their steps in a path."""
    kind: type = type(value)
    if (names := _declared(kind)) is not None:
        return {f".{name}": getattr(value, name, _ABSENT) for name in names}
    items = value.values() if isinstance(value, Mapping) else value
    if isinstance(value, Mapping | list | tuple | deque | set | frozenset):
        return {} if _SCALARS.issuperset(map(type, items)) else {f"[{at}]": item for at, item in enumerate(items)}
    return {}


def _state(value: Any) -> dict[str, Any]:
    """Return all attributes of an object or the items of a container, by their steps in a path."""
    if isinstance(value, Mapping):
        return {f"[{name!r}]": item for name, item in value.items()}
    if isinstance(value, list | tuple):
        return {f"[{at}]": item for at, item in enumerate(value)}
    slots = [name for cls in type(value).__mro__ for name in vars(cls).get("__slots__", ())]
    names = [*getattr(value, "__dict__", ()), *slots]
    return {f".{name}": getattr(value, name, None) for name in names if name not in _NOT_STATE}
