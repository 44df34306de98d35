"""Check the fields of a syntax tree that a program has made, against the annotations of its classes.

The parser's trees need no check, and constructors must be fast. So ``Node.replace`` and ``Node.transform`` check what
they change, and ``compiler.validation`` checks a whole tree when it is executed or printed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache
from operator import call
from types import NoneType, UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints

from kvql.language.names import nearest
from kvql.support.imports import load


def unknown_field(cls: Any, names: Iterable[str]) -> TypeError:
    """Return the error for the first of ``names``, which are not fields of the class."""
    name = next(iter(names))
    near = nearest(name, cls._fields)
    hint = f"did you mean {near}?" if near else f"its fields are: {', '.join(cls._fields) or 'none'}"
    return TypeError(f"{cls.__name__} has no field {name}; {hint}")


def check_field(cls: Any, name: str, value: object) -> None:
    """Raise ``TypeError`` if a value does not fit a field. The fields of the nodes in it are not checked."""
    wanted = _annotations(cls)[name]
    if _tests(cls)[name](value):
        return
    message = f"{cls.__name__}.{name} must be {cls.__annotations__[name]}, not {_described(value)}"
    hint = _hint(value, wanted)
    raise TypeError(f"{message}; {hint}" if hint else message)


def check_tree(tree: Any) -> None:
    """Raise ``TypeError`` for the first field in a tree whose value does not fit."""
    for node in tree.walk():
        for name in node._fields:
            check_field(type(node), name, getattr(node, name))


def misfits(node: Any) -> list[str]:
    """Return the fields of a node whose values don't match their annotations."""
    return [name for name, fits in _tests(node.__class__).items() if not fits(getattr(node, name))]


def child_fields(node: Any) -> list[str]:
    """Return the fields of a node that can contain other nodes."""
    return _child_fields(node.__class__)


@cache
def _child_fields(cls: Any) -> list[str]:
    return [name for name in cls._fields if _has_nodes(_annotations(cls)[name])]


def _has_nodes(wanted: Any) -> bool:
    return hasattr(wanted, "walk") or any(map(_has_nodes, get_args(wanted)))


@cache
def _tests(cls: Any) -> dict[str, Callable[[Any], bool]]:
    return {name: _test(_annotations(cls)[name]) for name in cls._fields}


@cache
def _annotations(cls: type) -> dict[str, Any]:
    # the modules of the classes import some names only for type checkers; ``kvql.ast`` has all of them
    return get_type_hints(cls, localns=vars(load("kvql.ast")))


def _choices(wanted: Any) -> tuple[Any, ...]:
    return get_args(wanted) if get_origin(wanted) in (Union, UnionType) else (wanted,)


def _test(wanted: Any) -> Callable[[Any], bool]:
    """Return a function that tells whether a value matches an annotation."""
    if wanted is Any:
        return lambda _: True
    if get_origin(wanted) is tuple:
        tests = [_test(item) for item in get_args(wanted) if item is not Ellipsis]
        if get_args(wanted)[-1] is Ellipsis:
            return lambda value: type(value) is tuple and all(map(tests[0], value))
        return lambda value: type(value) is tuple and len(value) == len(tests) and all(map(call, tests, value))
    classes = frozenset([one for one in _choices(wanted) if get_origin(one) is not tuple])
    bases = tuple(classes)
    tuples = [_test(one) for one in _choices(wanted) if get_origin(one) is tuple]
    return lambda value: type(value) in classes or isinstance(value, bases) or any(test(value) for test in tuples)


def _described(value: object) -> str:
    if type(value) is tuple:
        return f"a tuple of {', '.join(dict.fromkeys(map(_described, value))) or 'nothing'}"
    return "None" if value is None else type(value).__name__


def _hint(value: object, wanted: Any) -> str:
    """Return how to make a value fit, for the usual mistakes."""
    ast = load("kvql.ast")
    choices = [one for one in _choices(wanted) if one is not NoneType]
    if get_origin(choices[0]) is tuple:
        item = get_args(choices[0])[0]
        if type(value) is not tuple:
            return f"pass a tuple, such as ({value!r},)" if item is str and type(value) is str else "pass a tuple"
        return next((_hint(one, item) for one in value if not _test(item)(one)), "")
    if choices == [ast.Item] and isinstance(value, ast.Expression):
        return "use kvql.ast.Item(expression)"
    if value is None or hasattr(value, "walk"):
        return ""
    if ast.Name in choices:
        return "use kvql.ast.Name(text)"
    if ast.Column in choices and isinstance(value, str):
        return "use kvql.parse_expression(text), or kvql.ast.Literal(text) for a constant"
    return "use kvql.ast.Literal(value)" if ast.Literal in choices else ""
