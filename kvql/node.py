"""A fast replacement for frozen dataclasses (classes whose objects never change). The syntax tree uses it.

``dataclasses`` compiles six methods for each class at import. For the 85 classes of the tree this takes 40 ms, a
quarter of the time of ``kvql -c 'GET k'``. To create an object takes 0.3 µs here, and 0.8 µs with a frozen
dataclass. This matters, because a script can make half a million objects. Here all classes share their methods, and the
constructor of a class is compiled when it is first called.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from operator import is_
from types import UnionType
from typing import Any, ClassVar, Self, TypeVar, dataclass_transform

from kvql.span import Span

_T = TypeVar("_T")


def hidden(*, default: None, kw_only: bool) -> Any:
    """Tell type checkers that only a keyword argument can set a field."""
    return default


@dataclass_transform(frozen_default=True, field_specifiers=(hidden,))
class _Typed:
    """Makes type checkers treat its subclasses as frozen dataclasses."""

    __slots__ = ()


class Node(_Typed):
    """The base class of all nodes of the syntax tree. Nodes are equal if their classes and their fields are equal."""

    __slots__ = ()
    span: Span | None = hidden(default=None, kw_only=True)
    """The place of the node in its text. ``==`` and ``repr`` ignore it."""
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
        return partial(type(self), span=self.span), tuple([getattr(self, name) for name in self._fields])

    def __copy__(self: _T) -> _T:
        return self

    def walk(self) -> Iterator[Node]:
        """Yield this node and all its descendants, with parents before their children, and children in field order.

        The table of a ``Join`` is yielded as a ``Source``, like the tables of all other joins.
        """
        waiting: list[Any] = [self]
        while waiting:
            part = waiting.pop()
            if type(part) is tuple:
                waiting += reversed(part)
            elif isinstance(part, Node):
                yield part
                waiting += reversed(part._parts())

    def _parts(self) -> list[Any]:
        return [getattr(self, name) for name in self._fields]

    def find_all(self, *classes: type[_T]) -> list[_T]:
        """Return the nodes of these classes, in the order of ``walk``."""
        if not classes or not all(isinstance(one, type | UnionType) for one in classes):
            raise TypeError("specify the node classes to find, such as kvql.ast.Column")
        return [node for node in self.walk() if isinstance(node, classes)]

    def find(self, *classes: type[_T]) -> _T | None:
        """Return the first node of one of these classes, or None."""
        return next(iter(self.find_all(*classes)), None)

    def replace(self, **fields: Any) -> Self:
        """Return a copy of this node with new values for some fields. You can pass a list instead of a tuple.

        An unknown field or a value of the wrong type raises ``TypeError``.
        """
        from kvql.language import node_fields

        fields = {name: _frozen(value) for name, value in fields.items()}
        made: Self = changed(self, **fields)
        for name in fields.keys() - {"span"}:
            node_fields.check_field(type(self), name, fields[name])
        return made

    def transform(self, function: Callable[[Node], Node]) -> Self:
        """Return a copy of the tree in which each node is replaced by the result of ``function``.

        The function visits children before their parents, and is never called on its own results. To keep a node,
        return it unchanged. A result of the wrong type for its position raises ``TypeError``.

        For a ``Join``, the function first receives the table as a ``Source``, and then the join with its original
        table. If it changes the table in both calls, the change made to the join wins.
        """
        made: Self = self._transformed(function)
        return made

    def _transformed(self, function: Callable[[Node], Node]) -> Any:
        return applied(function, with_parts(self, function, self._fields))


def _frozen(value: Any) -> Any:
    return tuple(map(_frozen, value)) if type(value) in (list, tuple) else value


def _transformed(part: Any, function: Callable[[Node], Node]) -> Any:
    """Return the same object if nothing in it has changed."""
    if type(part) is tuple:
        items = tuple([_transformed(item, function) for item in part])
        return part if all(map(is_, items, part)) else items
    return part._transformed(function) if isinstance(part, Node) else part


def with_parts(node: Node, function: Callable[[Node], Node], names: Iterable[str]) -> Any:
    """Return a node in which some fields are transformed. It is the same object if none has changed."""
    fields = {name: _transformed(getattr(node, name), function) for name in names}
    fields = {name: value for name, value in fields.items() if value is not getattr(node, name)}
    return node.replace(**fields) if fields else node


def applied(function: Callable[[Node], Node], node: Node) -> Any:
    """Call the function of ``transform`` for one node."""
    made: object = function(node)
    if not isinstance(made, Node):
        raise TypeError(
            f"the function must return a node, not {type(made).__name__}; to leave a node unchanged, return it"
        )
    return made


def node(cls: type[_T]) -> type[_T]:
    """Turn a subclass of ``Node`` with annotated fields into an immutable class. Use it as a decorator."""
    names = tuple(cls.__annotations__)
    members = {name: member for name, member in vars(cls).items() if name not in ("__dict__", "__weakref__")}
    defaults = {name: members.pop(name) for name in names if name in members}
    members |= {"__slots__": (*names, "span"), "_fields": names, "__match_args__": names, "_defaults": defaults}
    made: type[_T] = type(cls.__name__, (Node,), members)
    return made


def write_constructor(cls: Any) -> None:
    """Compile the constructor of a class of the syntax tree now. Otherwise this happens when it is first called."""
    scope: dict[str, Any] = {"make": maker(cls), "defaults": cls._defaults, "refuse": _refuse}
    parameters = [f"{name}=defaults[{name!r}]" if name in cls._defaults else name for name in cls._fields]
    signature = ", ".join(["_", *parameters, "*", "span=None", "**unknown"])
    body = f"return refuse(_, unknown) if unknown else make({', '.join(cls.__slots__)})"
    exec(f"def __new__({signature}): {body}", scope)  # noqa: S102 - names of our own fields, as in dataclasses
    made: Callable[..., Any] = scope["__new__"]
    made.__qualname__ = f"{cls.__name__}.__new__"
    cls.__new__ = staticmethod(made)


def _refuse(cls: type, unknown: dict[str, Any]) -> None:
    from kvql.language.node_fields import unknown_field

    raise unknown_field(cls, unknown)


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
    made.__defaults__ = (*defaults.values(), None)
    constructor: Callable[..., _T] = made
    return constructor


def changed(node: Any, **fields: Any) -> Any:
    """Return a copy of a node of the syntax tree with other fields. Unlike ``replace``, do not check their values."""
    slots = {name: getattr(node, name) for name in node.__slots__}
    return type(node)(**slots | fields)


def replaced(node: Any, kind: type[_T], replace: Callable[[_T], Any]) -> Any:
    """Return a copy of a syntax tree in which each node of the class ``kind`` is replaced."""
    if isinstance(node, kind):
        return replace(node)
    if isinstance(node, tuple):
        return tuple([replaced(item, kind, replace) for item in node])
    if isinstance(node, Node):
        return changed(node, **{name: replaced(getattr(node, name), kind, replace) for name in node._fields})
    return node


def found(node: Any, kind: type[_T]) -> list[_T]:
    """Return all nodes of the class ``kind`` in a syntax tree, the outer ones first."""
    waiting = [node]
    for one in waiting:
        if type(one) is tuple:
            waiting += one
        elif isinstance(one, Node):
            waiting += [value for name in one._fields if (value := getattr(one, name))]
    return [one for one in waiting if isinstance(one, kind)]


def _rebuild(cls: type[_T], values: tuple[Any, ...], hidden_fields: dict[str, Any]) -> _T:
    """Create a node from a pickle of release 0.1 or 0.2, which refers to this function by name."""
    return cls(*values, **hidden_fields)
