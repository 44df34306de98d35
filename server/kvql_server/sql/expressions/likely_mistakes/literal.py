"""Detect when a dotted path or a ``*`` is taken literally and matches nothing, as in ``value - 'o.x'`` or
``LIKE 'user:*'``.

It is a slip only if the path or the wildcard would have matched.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from copy import deepcopy
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from kvql import ast, errors
from kvql.language.names import KEY, VALUE, exact
from kvql.node import Node, changed
from kvql.values import Json
from kvql.values.texts import shorten
from kvql_server.engines.base import Page
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions import access_path
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.fields import (
    EACH,
    MISSING,
    Decoder,
    FieldPath,
    json_array,
    reach,
    resembles_path,
    steps_in,
    with_member,
)
from kvql_server.sql.expressions.library.arrays import items_of, texts_in
from kvql_server.sql.expressions.library.operators import Skipped
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.likely_mistakes.base import Names, Path, Slip, checked, counted, extended, name_of
from kvql_server.sql.expressions.runtime import compiled_like

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_PAIRS_MAX: Final = 10_000
"""About how many pairs are searched for the matches of a wildcard."""

# ── paths ─────────────────────────────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True)
class Dotted(Slip):
    sqlstate = errors.UNKNOWN_COLUMN

    text: str

    def message(self, count: int) -> str:
        start = f"{shorten(self.text)} is treated as a single field name, not a path"
        return (
            f"{start}, so it does not match the nested field in {counted(count)}"
            if count
            else f"{start}, and no document has that field"
        )

    def explicit_spelling(self) -> str:
        return f"for a name with dots, use {shorten(self.text)}::text, as in value[{shorten(self.text)}::text]"

    def advice(self) -> str:
        return f"remove the quotes from the path: {name_of(steps_in(self.text))}"

    def mended(self, node: Node, names: Names) -> Node:
        steps = steps_in(self.text)
        made = node
        match node:
            case ast.Column(parts) if self.text in map(exact, parts):
                at = [*map(exact, parts)].index(self.text)
                made = extended(ast.Column(parts[:at] or (VALUE,)), (*steps, *map(exact, parts[at + 1 :])))
            case ast.Call("jsonb_set" | "jsonb_insert", (base, ast.Literal(listed), *rest)) if EACH not in steps:
                if _names_in(listed)[:1] == [self.text]:
                    path = json_array([*map(str, steps), *_names_in(listed)[1:]])
                    made = changed(node, arguments=(base, ast.Literal(path), *rest))
            case ast.Field(base, self.text) | ast.Index(base, ast.Literal(self.text)):
                made = extended(base, steps)
            case ast.Chain(base, ((operator, ast.Literal(self.text)),)):
                made = _with_path(base, operator, steps) or node
            case ast.Chain(base, ((operator, ast.Literal(listed)),)) if self.text in _names_in(listed):
                made = self._in_list(base, operator, _names_in(listed)) or node
            case ast.Call(name, (document, ast.Literal(Json() as patch))) if name.lower() == "json_patch":
                if nested := self._nested(json_python(patch)):
                    made = changed(node, arguments=(document, ast.Literal(nested)))
            case ast.Update(assignments=changes):
                mended = map(self._as_removal, changes)
                made = changed(node, assignments=tuple(sorted(mended, key=lambda one: isinstance(one, ast.Removal))))
        return made

    def _nested(self, patch: Any) -> Json | None:
        """Turn ``{"o.x": 1}`` into ``{"o": {"x": 1}}``. A patch cannot name the items of an array."""
        steps = steps_in(self.text)
        if type(patch) is not dict or self.text not in patch or int in map(type, steps):
            return None
        rest = deepcopy(patch)
        return Json.dump(with_member(rest, steps, rest.pop(self.text)))

    def _in_list(self, base: ast.Expression, operator: str, listed: list[Any]) -> ast.Expression | None:
        steps = steps_in(self.text)
        rest = [one for one in listed if one != self.text]
        if operator == "-":
            return _with_path(ast.Chain(base, (("-", ast.Literal(json_array(rest))),)) if rest else base, "-", steps)
        if operator in ("#-", "#>", "#>>") and listed[0] == self.text and EACH not in steps:
            return ast.Chain(base, ((operator, ast.Literal(json_array([*map(str, steps), *rest]))),))
        return None

    def _as_removal(self, change: ast.Assignment | ast.Removal) -> ast.Assignment | ast.Removal:
        """Turn ``SET value = value - 'o.x'``, whose right side is mended already, into REMOVE."""
        steps = steps_in(self.text)
        written = ast.Chain(change.target, (("-", ast.Literal(self.text)),))
        if isinstance(change, ast.Assignment) and change.value in (written, _with_path(change.target, "-", steps)):
            return ast.Removal(extended(change.target, steps), change.loop)
        return change


def _with_path(base: ast.Expression, operator: str, steps: Path) -> ast.Expression | None:
    if EACH in steps:
        return None
    match operator:
        case "-":
            return ast.Chain(base, (("#-", ast.Literal(Json.dump(list(map(str, steps))))),))
        case "?":
            return ast.IsTest(extended(base, steps), ast.TestKind.MISSING, negated=True)
        case "->>":
            return ast.Chain(extended(base, steps[:-1]), (("->>", ast.Literal(steps[-1])),))
    return None


def watch_name(builder: Builder, operands: list[Item]) -> list[Item]:
    """Add a check to an operator that looks for a name which resembles a path."""
    value, names, *rest = operands
    assert names.known is not None
    paths = builder.variable(builder.constants.derive(_paths_in, names.known))
    return [checked(builder, _check_name, value, Item(paths)), names, *rest]


def _check_name(skipped: Skipped, value: Any, names: list[str]) -> Any:
    for name in names if type(value) is Json else ():
        if f'"{name}":' not in value.text:
            check_member(skipped, json_python(value), name)
    return value


def _names_in(constant: Any) -> list[Any]:
    """Return the names in ``'a'``, ``'{a,b}'`` or ``["a", "b"]``."""
    listed = texts_in(constant) if isinstance(constant, str) else constant
    return list(items_of(listed) or ()) if type(listed) is Json else [constant]


def _paths_in(constant: Any) -> list[str]:
    is_patch = type(constant) is Json and constant.text.startswith("{")
    return list(filter(resembles_path, json_python(constant) if is_patch else _names_in(constant)))


def check_member(skipped: Skipped, holder: Any, name: str) -> None:
    """Count a decoded object that lacks a name, but has the path which the name spells."""
    if type(holder) is not dict or name in holder or not (steps := steps_in(name)):
        return
    found: list[Any] = [holder]
    for step in steps:
        if step == EACH:
            found = [item for one in found if type(one) is list for item in one]
        else:
            found = [inner for one in found if (inner := reach(one, step)) is not MISSING]
    if found:
        skipped.types[Dotted(name)] += 1


# ── patterns ──────────────────────────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True)
class Starred(Slip):
    pattern: str
    path: Path
    is_complete: bool
    """Whether all matches were counted."""

    def message(self, count: int) -> str:
        matches = counted(count, "key" if self.path == (KEY,) else "document")
        least = "" if self.is_complete else "at least "
        return f"* is not a wildcard in LIKE: {shorten(self.pattern)} fails to match {least}{matches}"

    def advice(self) -> str:
        return "use % to match any sequence of characters"

    def mended(self, node: Node, names: Names) -> Node:
        if getattr(node, "pattern", None) != ast.Literal(self.pattern):
            return node
        return node.replace(pattern=ast.Literal(self.pattern.replace("*", "%")))


async def of_pattern(
    pattern: str,
    path: Path,
    read: Callable[[str, str | None], AsyncIterator[Page]],
    work: Work,
    *,
    ignores_case: bool = False,
) -> dict[Slip, int]:
    """Search pairs for the matches of a pattern with ``*``. ``path`` begins with ``key`` or ``value``, and
    ``read`` yields a range of keys.

    The statement cannot count them itself: it reads only the keys that the literal pattern allows."""
    meant = pattern.replace("*", "%")
    literal, wild = [compiled_like(one, "\\", ignores_case) for one in (pattern, meant)]
    is_key = path == (KEY,)
    field = FieldPath(path[1:], Decoder(), looks=False)
    count = 0
    pairs = 0
    keys = (
        access_path.prefix(wild.prefix, exact=False)
        if is_key and wild.prefix and not ignores_case
        else access_path.FULL
    )
    async for page in read(keys.start, keys.end):
        for key, entry in page:
            await work.turn()
            text = key if is_key else entry.value
            if field.steps and not is_key:
                text = field(entry.value)
            if type(text) is str and wild.matches(text):
                if literal.matches(text):
                    return {}
                count += 1
            pairs += 1
            if pairs == _PAIRS_MAX:
                return {Starred(pattern, path, is_complete=False): count} if count else {}
    return {Starred(pattern, path, is_complete=True): count} if count else {}
