"""A ``NamedTuple`` that is about five times faster to define than the one in ``typing``.

``typing.NamedTuple`` compiles each annotation and a constructor, which adds up to a tenth of KVQL's start-up time. This
version keeps the annotations as strings, and copies the constructor from a template with as many fields. The classes
behave the same and are just as fast to use. Type checkers see ``typing.NamedTuple``.

Use it for private records, in modules with ``from __future__ import annotations``. Public and generic records use
``typing.NamedTuple``.
"""

from __future__ import annotations

from collections import namedtuple
from collections.abc import Iterable
from functools import cache
from types import FunctionType
from typing import TYPE_CHECKING, Any


@cache
def _template(size: int) -> Any:
    return namedtuple("Template", [f"field{index}" for index in range(size)])


def _make(cls: Any, values: Iterable[Any]) -> Any:
    record = tuple.__new__(cls, values)
    if len(record) != len(cls._fields):
        raise TypeError(f"Expected {len(cls._fields)} arguments, got {len(record)}")
    return record


def _replace(self: Any, /, **changes: Any) -> Any:
    record = tuple.__new__(type(self), map(changes.pop, self._fields, self))
    if changes:
        raise ValueError(f"Got unexpected field names: {list(changes)!r}")
    return record


def _asdict(self: Any) -> dict[str, Any]:
    return dict(zip(self._fields, self, strict=True))


def _repr(self: Any) -> str:
    fields = ", ".join([f"{name}={value!r}" for name, value in zip(self._fields, self, strict=True)])
    return f"{type(self).__name__}({fields})"


def _arguments(self: Any) -> tuple[Any, ...]:
    return tuple(self)


_METHODS = {
    "_make": classmethod(_make),
    "_replace": _replace,
    "__replace__": _replace,
    "_asdict": _asdict,
    "__repr__": _repr,
    "__getnewargs__": _arguments,
}


def _constructor(name: str, annotations: dict[str, str], defaults: dict[str, Any]) -> FunctionType:
    """Return the template's ``__new__``, with the names of the fields as its parameters."""
    template = _template(len(annotations)).__new__
    code = template.__code__.replace(co_varnames=("_cls", *annotations))
    constructor = FunctionType(code, template.__globals__, "__new__", tuple(defaults.values()))
    constructor.__qualname__ = f"{name}.__new__"
    constructor.__annotations__ = annotations
    return constructor


class _RecordType(type):
    """Turns a class statement into a direct subclass of ``tuple``."""

    def __new__(cls, name: str, bases: tuple[type, ...], body: dict[str, Any]) -> Any:
        if len(bases) > 1 or "__annotations__" not in body:
            raise TypeError(f"{name} must use typing.NamedTuple, because it has another base class or no annotations")
        fields = tuple(body["__annotations__"])
        defaults = {field: body[field] for field in fields if field in body}
        if tuple(defaults) != fields[len(fields) - len(defaults) :]:
            raise TypeError(f"a field of {name} without a default follows one with a default")
        template = _template(len(fields))
        getters = {field: getattr(template, other) for field, other in zip(fields, template._fields, strict=True)}
        generated = {
            "__slots__": (),
            "__new__": _constructor(name, body["__annotations__"], defaults),
            "__match_args__": fields,
            "_fields": fields,
            "_field_defaults": defaults,
        }
        return type(name, (tuple,), _METHODS | body | getters | generated)


if TYPE_CHECKING:
    from typing import NamedTuple as NamedTuple
else:
    NamedTuple = type.__new__(_RecordType, "NamedTuple", (), {})
