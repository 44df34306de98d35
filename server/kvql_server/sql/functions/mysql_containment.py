"""Detect MySQL's use of ``json_contains``, as in ``json_contains(tags, '"dev"')``.

MySQL parses the second argument as JSON and tests for containment, like ``@>``. KVQL searches for the argument itself,
which in this example includes the double quotes. It is a slip only if ``@>`` would have matched instead.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from kvql import ast, errors
from kvql.node import Node
from kvql.values import Json
from kvql.values.texts import shorten
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import casts
from kvql_server.sql.expressions.library.operand_coercion import meanings
from kvql_server.sql.expressions.library.operators import Skipped
from kvql_server.sql.expressions.library.ordering import has_item
from kvql_server.sql.expressions.likely_mistakes.base import Names, Slip, checked, counted
from kvql_server.sql.functions.arrays import contains

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


@dataclass(frozen=True)
class UnparsedJson(Slip):
    sqlstate = errors.UNKNOWN_FUNCTION

    text: str

    def message(self, count: int) -> str:
        return f"json_contains searches for {shorten(self.text)} as one item, so it fails to match {counted(count)}"

    def explicit_spelling(self) -> str:
        return "to search for exactly this string, cast it with ::text"

    def advice(self) -> str:
        return "for the meaning of MySQL's JSON_CONTAINS, use the operator @>"

    def mended(self, node: Node, names: Names) -> Node:
        match node:
            case ast.Call(name, (document, ast.Literal(self.text) as part)) if name.lower() == "json_contains":
                return ast.Chain(document, (("@>", part),))
        return node


def watch(builder: Builder, document: Item, item: Item) -> Item:
    """Return the first argument of ``json_contains``, with a check if the constant ``item`` is valid JSON."""
    assert item.known is not None
    if not builder.constants.derive(_is_json, item.known).value:
        return document
    part = builder.variable(builder.constants.derive(_parsed, item.known))
    return checked(builder, _check, document, item, Item(part))


def _parsed(text: str) -> Any:
    """Return the value that a string spells in JSON, or None if there is none to search for."""
    try:
        part = casts.json_value(str(text))
    except errors.Error:
        return None
    # Every array contains an empty one, so that match would be no evidence of a mistake.
    return None if type(part) is Json and part.text in ("[]", "{}") else part


def _is_json(text: Any) -> bool:
    return isinstance(text, str) and _parsed(text) is not None


def _check(skipped: Skipped, document: Any, text: str, part: Any) -> Any:
    if type(document) is not Json or any(has_item(document, one) for one in meanings([text])):
        return document
    if contains(document, part):
        skipped.types[UnparsedJson(str(text))] += 1
    return document
