"""Hold generated SQL as a tree, so that it can be shrunk, and its constants can be varied or bound."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from enum import Enum, Flag, auto


class Trait(Flag):
    """A property of a part of a statement that matters for the comparison of its result."""

    NONE = 0
    ORDERED = auto()
    """The clause puts all rows of the whole statement in one order."""
    CHOOSES = auto()
    """The part chooses one of several equal values, which can have different texts, such as 1.0 and 1.00."""
    ROUNDS = auto()
    """The part adds floats in an order that is not defined."""
    ANY_ORDER = auto()
    """The items of this list can be given in any order."""
    FIXED = auto()
    """The shrinker must not change what is inside, or the statement would have several right answers."""


class Spelling(Enum):
    CAST = auto()
    """``'1'::int4``"""
    BARE = auto()
    """``1``, for numbers and truth values."""
    PREFIXED = auto()
    """``date '2024-02-29'``"""
    ESCAPED = auto()
    """``E'a\\nb'::text``"""
    QUOTED = auto()
    """``'1'``, which takes the type of its place."""


@dataclass(frozen=True, eq=False)
class Sql:
    """A part of a statement. One object can stand in several places, as in SELECT and GROUP BY."""

    parts: tuple[str | Sql, ...] = ()
    type: str = ""
    """The type of an expression, such as ``int4[]``. The shrinker replaces a part by an inner one of the same type."""
    label: str = ""
    """The construct, such as ``lower(text)``. Differences with the same labels probably have the same cause."""
    separator: str | None = None
    """The text between the parts, if they are a list that can lose all but one of them."""
    is_optional: bool = False
    traits: Trait = Trait.NONE
    column: str = ""
    """The table and the column, if this is its definition, its name or one of its cells in the setup."""

    def __str__(self) -> str:
        return render(self)


@dataclass(frozen=True, eq=False)
class Constant(Sql):
    values: tuple[str | None, ...] = (None,)
    """The text of the value in each execution of the statement. The last one also holds for all later executions."""
    spelling: Spelling = Spelling.CAST
    theme: str = ""
    """The meaning of a text, such as ``zone``: a key of ``values.THEMES``."""

    def value(self, execution: int) -> str | None:
        return self.values[min(execution, len(self.values) - 1)]

    def literal(self, execution: int) -> str:
        value = self.value(execution)
        if self.spelling is Spelling.BARE and value is not None:
            return f"({value})" if value.startswith("-") else value
        if self.spelling is Spelling.PREFIXED and value is not None:
            return f"{self.type} {quoted(value)}"
        if self.spelling is Spelling.ESCAPED and value is not None:
            escaped = quoted(value.replace("\\", "\\\\").replace("\n", "\\n"))
            return f"E{escaped}::{self.type}"
        return quoted(value) if self.spelling is Spelling.QUOTED else f"{quoted(value)}::{self.type}"


def quoted(value: str | None) -> str:
    return "NULL" if value is None else "'" + value.replace("'", "''") + "'"


def sql(*parts: str | Sql | None, type: str = "", label: str = "", traits: Trait = Trait.NONE) -> Sql:
    """Join parts without spaces. None is left out."""
    return Sql(tuple(part for part in parts if part is not None), type, label, traits=traits)


def optional(*parts: str | Sql | None, label: str = "", traits: Trait = Trait.NONE) -> Sql:
    return replace(sql(*parts, label=label, traits=traits), is_optional=True)


def listed(items: Iterable[str | Sql], separator: str = ", ", traits: Trait = Trait.NONE) -> Sql:
    """Return a list that the shrinker can shorten."""
    parts = tuple(sql(item) if isinstance(item, str) else item for item in items)
    return Sql(parts, separator=separator, traits=traits)


def joined(items: Iterable[str | Sql], separator: str = ", ") -> Sql:
    """Return a list that must keep its length."""
    parts: list[str | Sql] = []
    for item in items:
        parts += [separator, item]
    return Sql(tuple(parts[1:]))


def walk(tree: Sql) -> Iterator[Sql]:
    """Yield all parts, each before those that it contains."""
    waiting = [tree]
    while waiting:
        node = waiting.pop()
        yield node
        waiting += [part for part in reversed(node.parts) if isinstance(part, Sql)]


def operands(node: Sql) -> Iterator[Sql]:
    """Yield the outermost expressions inside a part."""
    for part in node.parts:
        if isinstance(part, Sql):
            yield from [part] if part.type else operands(part)


def labels(tree: Sql) -> frozenset[str]:
    return frozenset(node.label for node in walk(tree) if node.label)


def traits(tree: Sql) -> Trait:
    found = Trait.NONE
    for node in walk(tree):
        if node.traits is not Trait.NONE:
            found |= node.traits
    return found


def constants(tree: Sql) -> list[Constant]:
    return [*dict.fromkeys(node for node in walk(tree) if isinstance(node, Constant))]


def rewritten(tree: Sql, changes: dict[Sql, Sql | None]) -> Sql:
    """Replace these parts wherever they stand. None removes a part."""
    done = dict(changes)

    def visit(node: Sql) -> Sql | None:
        if node not in done:
            parts = [part if isinstance(part, str) else visit(part) for part in node.parts]
            kept = tuple(part for part in parts if part is not None)
            done[node] = node if kept == node.parts else replace(node, parts=kept)
        return done[node]

    return visit(tree) or Sql()


def render(
    tree: Sql, execution: int = 0, *, backwards: bool = False, bind: Callable[[Constant], str] | None = None
) -> str:
    """Return the text of a statement.

    ``backwards`` reverses the lists whose order must not matter. ``bind`` returns the placeholder for a constant.
    """

    def text(node: str | Sql) -> str:
        if isinstance(node, str):
            return node
        if isinstance(node, Constant):
            return bind(node) if bind else node.literal(execution)
        parts = reversed(node.parts) if backwards and Trait.ANY_ORDER in node.traits else node.parts
        return (node.separator or "").join(map(text, parts))

    return text(tree)


def render_bound(tree: Sql, execution: int = 0) -> tuple[str, list[tuple[str | None, str]]]:
    """Return the text with ``$1`` for constants, and for each parameter its value and its type, if that is declared."""
    numbers: dict[Constant, int] = {}

    def bind(constant: Constant) -> str:
        number = numbers.setdefault(constant, len(numbers) + 1)
        return f"${number}" if constant.spelling in (Spelling.BARE, Spelling.QUOTED) else f"${number}::{constant.type}"

    text = render(tree, execution, bind=bind)
    return text, [(one.value(execution), one.type if one.spelling is Spelling.BARE else "") for one in numbers]
