"""A fast replacement for frozen dataclasses (classes whose objects never change). The syntax tree uses it.

``dataclasses`` compiles six methods for each class at import. For the 85 classes of the tree this takes 40 ms, a
quarter of the time of ``kvql -c 'GET k'``. To create an object takes 0.3 µs here, and 0.8 µs with a frozen
dataclass. This matters, because a script can make half a million objects. Here all classes share their methods, and the
constructor of a class is compiled when it is first called.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, ClassVar, Final, TypeVar, dataclass_transform

_T = TypeVar("_T")


class _Field:
    """The default value of fields that ``==`` and ``repr`` ignore, and that only a keyword argument can set."""


def hidden(*, default: None, kw_only: bool) -> Any:
    """Declare a field that ``==`` and ``repr`` ignore. Its value is None unless a keyword argument sets it."""
    return _HIDDEN


_HIDDEN: Final = _Field()


class Node:
    """The base class of all nodes of the syntax tree. Nodes are equal if their classes and visible fields are equal."""

    __slots__ = ()
    _fields: ClassVar[tuple[str, ...]] = ()
    """The names of the fields that ``==`` and ``repr`` use, in the order of their declaration."""

    def __new__(cls, *args: Any, **kwargs: Any) -> Any:
        write_constructor(cls)
        return cls.__new__(cls, *args, **kwargs)

    def __eq__(self, other: object) -> bool:
        if type(other) is not type(self):
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in self._fields)

    def __hash__(self) -> int:
        return hash((type(self), *[getattr(self, name) for name in self._fields]))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({', '.join(f'{name}={getattr(self, name)!r}' for name in self._fields)})"

    def __setattr__(self, name: str, value: Any) -> None:
        raise AttributeError(f"cannot assign to field {name!r}")

    def __delattr__(self, name: str) -> None:
        raise AttributeError(f"cannot delete field {name!r}")

    def __reduce__(self) -> tuple[Any, ...]:
        slots: tuple[str, ...] = self.__slots__
        hidden_fields = {name: getattr(self, name) for name in slots if name not in self._fields}
        return _rebuild, (type(self), tuple([getattr(self, name) for name in self._fields]), hidden_fields)

    def __copy__(self: _T) -> _T:
        return self


def _rebuild(cls: type[Any], values: tuple[Any, ...], hidden_fields: dict[str, Any]) -> Any:
    return cls(*values, **hidden_fields)


@dataclass_transform(frozen_default=True, eq_default=True, field_specifiers=(hidden,))
def node(cls: type[_T]) -> type[_T]:
    """Turn a class with annotated fields into an immutable class for the syntax tree. Use it as a decorator."""
    names = tuple(cls.__annotations__)
    given = dict(cls.__dict__)
    defaults = {name: given.pop(name) for name in names if name in given}
    for name in ("__dict__", "__weakref__"):
        given.pop(name, None)
    given["__slots__"] = names
    given["_fields"] = tuple(name for name in names if defaults.get(name) is not _HIDDEN)
    given["__match_args__"] = given["_fields"]
    given["_defaults"] = defaults
    made: type[_T] = type(cls.__name__, (Node,), given)
    return made


def write_constructor(cls: Any) -> None:
    """Compile the constructor of a class of the syntax tree now. Otherwise this happens when it is first called."""
    scope: dict[str, Any] = {"make": maker(cls)}
    parameters: list[str] = []
    by_name: list[str] = []
    for name in cls.__slots__:
        default = cls._defaults.get(name, scope)
        if default is _HIDDEN:
            by_name.append(f"{name}=None")
            continue
        if default is not scope:
            scope[f"d_{name}"] = default
        parameters.append(name if default is scope else f"{name}=d_{name}")
    signature = ", ".join(["_", *parameters, *(["*", *by_name] if by_name else [])])
    exec(f"def __new__({signature}): return make({', '.join(cls.__slots__)})", scope)  # noqa: S102 - names of our own fields, as in dataclasses
    made: Callable[..., Any] = scope["__new__"]
    made.__qualname__ = f"{cls.__name__}.__new__"
    cls.__new__ = staticmethod(made)


def maker(cls: type[_T]) -> Callable[..., _T]:
    """Return a function that creates objects of the class ``cls`` in half the time of ``cls(…)``.

    It takes the values of all fields by position. It creates an object of a second class, which has the same fields but
    allows changes. Then it sets the fields, and changes the class of the object to ``cls``.
    """
    # the type is ``Any``, because the type checker does not know the attributes that the decorator ``node`` adds
    node_class: Any = cls
    slots: tuple[str, ...] = node_class.__slots__
    twin = type(cls.__name__, (Node,), {"__slots__": slots, "__setattr__": object.__setattr__})
    scope: dict[str, Any] = {"new": object.__new__, "twin": twin, "cls": cls}
    body = "".join(f"    o.{name} = {name}\n" for name in slots)
    exec(f"def make({', '.join(slots)}):\n    o = new(twin)\n{body}    o.__class__ = cls\n    return o", scope)  # noqa: S102 - names of our own fields, as in dataclasses
    made: Any = scope["make"]
    defaults: dict[str, Any] = node_class._defaults
    made.__defaults__ = tuple([None if d is _HIDDEN else d for d in defaults.values()])
    constructor: Callable[..., _T] = made
    return constructor


def changed(node: Any, **fields: Any) -> Any:
    """Return a copy of a node of the syntax tree with other fields."""
    slots = {name: fields.get(name, getattr(node, name)) for name in node.__slots__}
    return type(node)(**slots)


def replaced(node: Any, kind: type[_T], replace: Callable[[_T], Any]) -> Any:
    """Return a copy of a syntax tree in which each node of the class ``kind`` is replaced."""
    if isinstance(node, kind):
        return replace(node)
    if isinstance(node, tuple):
        return tuple([replaced(item, kind, replace) for item in node])
    if isinstance(node, Node):
        return changed(node, **{name: replaced(getattr(node, name), kind, replace) for name in node._fields})
    return node
