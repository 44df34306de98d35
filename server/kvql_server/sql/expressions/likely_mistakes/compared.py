"""Detect when an array or object is compared with a scalar that it contains, as in ``tags = 'admin'``.

If it does not contain the scalar, the statement that was meant has the same result. So a field with values of several
types causes no notice.
"""

from __future__ import annotations

from collections.abc import Container, Hashable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import ast, errors
from kvql.language.names import VALUE
from kvql.node import Node, changed
from kvql.printer import unparse
from kvql.values import Json
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.comparands import path_to
from kvql_server.sql.expressions.fields import EACH, EACH_MEMBER, steps_in
from kvql_server.sql.expressions.library.arrays import items_of
from kvql_server.sql.expressions.library.operators import Skipped
from kvql_server.sql.expressions.library.ordering import group_key, json_python
from kvql_server.sql.expressions.likely_mistakes.base import Names, Path, Slip, checked, counted, extended, name_of

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_PLACES_MAX: Final = 100
"""The number of different slips that a statement remembers. The names in objects can be data."""
_EQUALITIES: Final = {"=": False, "<>": True, "IS NOT DISTINCT FROM": False, "IS DISTINCT FROM": True}
"""For each operator, whether it is negated."""
_CAST_TYPES: Final[dict[type, str]] = {str: "text", bool: "boolean"}


@dataclass(frozen=True)
class Compared(Slip):
    sqlstate = errors.UNKNOWN_FUNCTION

    path: Path
    inside: Path
    """The place of the scalar in the operand. It is empty if the scalar is the name of a member."""
    cast: str = ""
    """The scalar with a cast to its own type, or empty if it isn't a constant."""

    @property
    def subject(self) -> Hashable:
        return Compared, self.path

    def message(self, count: int) -> str:
        kind = "an array" if self.inside[:1] == (EACH,) else "an object"
        found = f"in {counted(count)}, {name_of(self.path)} is {kind}"
        return f"{found} that contains the value you compared it with, but is not equal to that value"

    def explicit_spelling(self) -> str:
        if not self.cast:
            return "to compare whole values, cast both sides to text"
        return f"to compare whole values, cast the constant, as in {self.cast}"

    def advice(self) -> str:
        return "to search an array, use x IN path, without parentheses; for an object, compare one of its fields"

    def is_intended(self, statement: Node, names: Names) -> bool:
        """``tags = 'a' OR 'a' IN tags`` is right for a field that can be a text or an array."""
        for junction in statement.walk():
            terms = junction.terms if isinstance(junction, ast.And | ast.Or) else ()
            meant = {self.mended(term, names) for term in terms if self.mended(term, names) is not term}
            if meant and not meant.isdisjoint(junction.walk()):
                return True
        return False

    def mended(self, node: Node, names: Names) -> Node:
        match node:
            case ast.Compare(operator, left, right) if operator in _EQUALITIES:
                others: Sequence[ast.Expression] = (right,)
                is_negated = _EQUALITIES[operator]
            case ast.In(left, others, is_negated, None):
                pass
            case ast.Quantified(operator, left, ast.Literal(Json() as listed), every) if self._is_operand(left, names):
                items = tuple(map(ast.Literal, items_of(listed) or ()))
                return (
                    self.mended(ast.In(left, items, every), names)
                    if items and _EQUALITIES.get(operator) is every
                    else node
                )
            case _:
                return node
        if len(others) == 1 and not self._is_operand(left, names):
            left, others = others[0], (left,)
        if not self._is_operand(left, names) or any(map(_is_container, others)):
            return node
        is_searched = self.inside == (EACH,) or isinstance(left, ast.Each)  # IN goes through its items
        place = extended(left, self.inside[1:] if is_searched else self.inside)
        if self.inside and EACH not in self.inside:
            fields = (
                {"left": place, "right": others[0]}
                if isinstance(node, ast.Compare)
                else {"operand": place, "items": others}
            )
            same: Node = changed(node, **fields)
            return same
        if isinstance(node, ast.Compare) and node.operator.startswith("IS"):
            return ast.IsTest(self._search(place, others[0], is_negated=False), ast.TestKind.TRUE, is_negated)
        tests = tuple([self._search(place, one, is_negated=is_negated) for one in others])
        if len(tests) == 1:
            return tests[0]
        return ast.And(tests) if is_negated else ast.Or(tests)

    def _is_operand(self, node: ast.Expression, names: Names) -> bool:
        return names.means(node, self.path) if self.path else isinstance(node, ast.Each)

    def _search(self, place: ast.Expression, scalar: ast.Expression, *, is_negated: bool) -> ast.Expression:
        if self.inside:
            return ast.Quantified("<>" if is_negated else "=", scalar, place, is_negated)
        has_name = ast.Chain(place, (("?", scalar),))
        return ast.Not(has_name) if is_negated else has_name


def _is_container(node: ast.Expression) -> bool:
    if isinstance(node, ast.Literal):
        return type(node.value) is Json
    return isinstance(node, ast.JsonArray | ast.JsonObject | ast.Array)


def watch_list(builder: Builder, scalar: Item, listed: Item) -> list[Item]:
    """Add a check to ``scalar IN (listed)``."""
    return [scalar, checked(builder, partial(_check_listed, path_to(listed), scalar.is_constant), listed, scalar)]


def _check_listed(path: Path, is_constant: bool, skipped: Skipped, listed: Any, scalar: Any) -> Any:
    if type(listed) is Json:
        check(listed, path, (group_key(scalar),), skipped, is_constant=is_constant)
    return listed


def check(operand: Json, path: Path, scalars: Container[Hashable], skipped: Skipped, *, is_constant: bool) -> None:
    """Count a document if its operand contains one of the scalars, which are given by their ``group_key``."""
    decoded = json_python(operand)
    found: tuple[Path, Any] | None
    if path == (VALUE,) and type(decoded) is dict:
        # a namespace often has both scalars and documents, so only a field of the same name is suspect
        found = ((VALUE,), decoded[VALUE]) if _is_among(decoded.get(VALUE), scalars) else None
    else:
        found = _place_in(decoded, scalars)
    if found is None:
        return
    inside, scalar = found
    if len(path) == 1 and ("[*]" in str(path[0]) or ".*" in str(path[0])):  # such an operand has only a name
        path, *further = map(steps_in, str(path[0]).split(".*"))
        for steps in further:
            path += (EACH_MEMBER, *steps)
    slip = Compared(path, inside, _with_cast(scalar) if is_constant else "")
    if len(skipped.types) >= _PLACES_MAX and slip not in skipped.types:
        slip = next((one for one in skipped.types if isinstance(one, Compared) and one.path == path), slip)
    skipped.types[slip] += 1


def _with_cast(scalar: Any) -> str:
    """Return a scalar as a literal with a cast to its own type, such as ``0::integer``."""
    literal = unparse(ast.Literal(scalar))
    if literal.startswith("-"):
        literal = f"({literal})"
    if type(scalar) is int and abs(scalar) < 2**31:
        return f"{literal}::integer"
    return f"{literal}::{_CAST_TYPES.get(type(scalar), 'numeric')}"


def _is_among(value: Any, scalars: Container[Hashable]) -> bool:
    return value is not None and type(value) not in (dict, list) and group_key(value) in scalars


def _place_in(container: Any, scalars: Container[Hashable]) -> tuple[Path, Any] | None:
    """Return the shortest path to one of the scalars, and that scalar."""
    waiting: list[tuple[Path, Any]] = [((), container)]
    for path, holder in waiting:  # the list grows
        members = holder.items() if type(holder) is dict else [(EACH, item) for item in holder]
        for step, member in members:
            if type(member) in (dict, list):
                waiting.append(((*path, step), member))
            elif _is_among(member, scalars):
                return (*path, step), member
    names = container if type(container) is dict else ()
    return next((((), name) for name in names if group_key(name) in scalars), None)
