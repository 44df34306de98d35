"""Define what all likely mistakes (*slips*) have in common, and read and write the paths in a syntax tree."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar, TypeAlias

from kvql import ast
from kvql.language.names import RESERVED, VALUE, exact, part, short
from kvql.node import Node
from kvql_server.sql.expressions.code_fragments import Item, deepest
from kvql_server.sql.expressions.fields import EACH, EACH_MEMBER, WILD_STEPS, shown, wild_depths

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

Path: TypeAlias = tuple[str | int, ...]


class Slip(ABC):
    """A slip at one place of a statement. It is the key under which its documents are counted."""

    sqlstate: ClassVar[str | None] = None
    """The code of the error with which the statement is refused. If it is None, the slip only gets a notice."""

    @property
    def subject(self) -> Hashable:
        """Slips with the same subject share a notice. The most frequent one gives its words and its correction."""
        return self

    @abstractmethod
    def message(self, count: int) -> str: ...

    @abstractmethod
    def advice(self) -> str:
        """Return the hint for a statement that cannot be mended, for example because the slip is inside a view."""

    def explicit_spelling(self) -> str:
        """Return the end of an error's hint, which says how to get the result of the statement as it was written."""
        return ""

    @abstractmethod
    def mended(self, node: Node, names: Names) -> Node:
        """Return what a node of the statement was probably meant to be, or the node itself."""

    def is_intended(self, statement: Node, names: Names) -> bool:
        """Return whether another part of the statement shows that the user knows of these documents."""
        return False


class Names:
    """Finds out which parts of a statement name a field."""

    def __init__(self, statement: Node) -> None:
        sources = {word for name in statement.find_all(ast.Name) for word in name.text.lower().split(".")}
        self._qualifiers = sources | {VALUE, "old", "new", "excluded"}
        self._defined: dict[str | int, Path] = {}
        """The paths for which aliases and the variables of FOR stand."""
        for node in statement.walk():
            if isinstance(node, ast.Item) and node.alias is not None:
                self._defined[node.alias.text] = path_of(node.expression)
            elif isinstance(node, ast.ForEach):
                array = path_of(node.array)
                self._defined[node.variable] = array if wild_depths(array) else (*array, EACH)

    def means(self, node: Node, path: Path) -> bool:
        written = path_of(node)
        meanings = [
            start + written[at + 1 :] for at, word in enumerate(written[:2]) if (start := self._defined.get(word))
        ]
        return any(self._spells(one, path) for one in (written, *meanings))

    def _spells(self, written: Path, path: Path) -> bool:
        if not path or written[-len(path) :] != path:
            return False
        return all(str(word).lower() in self._qualifiers for word in written[: -len(path)])


def path_of(node: Node) -> Path:
    """Return the names and indexes of a path as it is written. It is empty for any other expression."""
    last: Any
    match node:
        case ast.Column(parts):
            return tuple([one.lower() if one.lower() in RESERVED else exact(one) for one in parts])
        case (
            ast.Field(base, last)
            | ast.Index(base, ast.Literal(str() | int() as last))
            | ast.Chain(base, (("->" | "->>", ast.Literal(str() | int() as last)),))
        ):
            start = path_of(base)
            return (*start, last) if start else ()
        case ast.Each(base, steps):
            wild: dict[type, int] = {ast.Star: EACH, ast.EachMember: EACH_MEMBER}
            rest: list[Any] = [wild.get(type(one)) or getattr(one, "value", one) for one in steps]
            return (*path_of(base), EACH_MEMBER if node.of_object else EACH, *rest)
    return ()


def extended(base: ast.Expression, steps: Path) -> Any:
    """Return the path that goes on from ``base``. It leaves out a needless ``value.`` at its start."""
    if path_of(base) == (VALUE,) and steps and isinstance(steps[0], str) and _stands_alone(steps[0]):
        return extended(ast.Column((steps[0],)), steps[1:])
    for step in steps:
        if isinstance(path := base, ast.Each):
            named = step if isinstance(step, str) else ast.Literal(step)
            wild = ast.Star() if step == EACH else ast.EachMember()
            base = ast.Each(path.operand, (*path.steps, wild if step in WILD_STEPS else named), path.of_object)
        elif step in WILD_STEPS:
            base = ast.Each(base, of_object=step == EACH_MEMBER)
        elif isinstance(step, int):
            base = ast.Index(base, ast.Literal(step))
        elif isinstance(base, ast.Column):
            base = ast.Column((*base.parts, part(step)))
        else:
            base = ast.Field(base, step)
    return base


def _stands_alone(name: str) -> bool:
    return name.isidentifier() and name.lower() not in (*RESERVED, "ttl", "expires_at", "old", "new", "excluded")


def name_of(path: Path) -> str:
    return short(shown(path)) or "the operand"


def counted(count: int, noun: str = "document") -> str:
    return f"1 {noun}" if count == 1 else f"{count:,} {noun}s"


def checked(builder: Builder, check: Callable[..., Any], operand: Item, *others: Item) -> Item:
    """Return an operand whose value passes through ``check(skipped, value, *others)``."""
    builder.settle(operand)
    codes = ", ".join([one.code for one in (operand, *others)])
    code = f"{builder.bind(check)}(skipped, {codes})"
    return replace(operand, code=code, depth=deepest((operand, *others)), parts=[], raw="", location=None)
