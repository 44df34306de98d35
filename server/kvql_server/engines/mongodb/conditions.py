"""Write a ``Choice`` in MongoDB's query language. Each layout of a table's rows gets a branch of its own."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from kvql_server.engines.mongodb.database import Choice, Layout
from kvql_server.engines.mongodb.filtering import passed
from kvql_server.engines.mongodb.records import Span
from kvql_server.engines.peers import Test

Document = dict[str, Any]
TYPES: Final = {int: ["int", "long"], str: ["string"]}
_ALWAYS: Final[Document] = {}
_NEVER: Final[Document] = {"r": -1}


def within(span: Span) -> Document:
    return {"_id": {"$gte": span[0], "$lt": span[1]}}


def _has_type(test: Test, layout: Layout) -> Document:
    kind = type(test.constants[0])
    if stored := layout.stored_name(test.field):
        return {f"f.{stored}": {"$type": TYPES[kind]}}
    return _ALWAYS if type(layout.constants.get(test.field)) is kind else _NEVER


def _passes(test: Test, layout: Layout) -> Document:
    if stored := layout.stored_name(test.field):
        operand = list(test.constants) if test.operator == "in" else test.constants[0]
        return {f"f.{stored}": {f"${test.operator}": operand}}
    count, _ = passed(layout.constants, [test])
    return _ALWAYS if count else _NEVER


def _in_layout(layout: Layout, conditions: Sequence[Document]) -> Document:
    return {"r": {"$gte": layout.since, "$lt": layout.until}, "$and": conditions}


def needed(span: Span, choice: Choice) -> Document:
    """Return the filter for the documents that a scan must not leave out."""
    condition = within(span)
    if choice.since:
        condition["r"] = {"$gte": choice.since}
    if choice.tests:
        condition["$or"] = [{"r": {"$gt": choice.revision}}]
        for layout in choice.layouts:
            undecided = _ALWAYS
            for test in reversed(choice.tests):
                odd = {"$nor": [_has_type(test, layout)]}
                undecided = {"$or": [odd, {"$and": [_passes(test, layout), undecided]}]}
            condition["$or"].append(_in_layout(layout, [undecided]))
    return condition


def reaches_last_test(choice: Choice) -> Document:
    """Return the filter for the pairs that pass all tests but the last, and have that one's field."""
    *before, last = choice.tests
    branches = [
        _in_layout(layout, [_has_type(last, layout), *[_passes(test, layout) for test in before]])
        for layout in choice.layouts
    ]
    return {"d": {"$exists": False}, "$or": branches}


def value_of(field: str, choice: Choice) -> Any:
    """Return the expression for a field in an aggregation."""

    def in_layout(layout: Layout) -> Any:
        stored = layout.stored_name(field)
        return f"$f.{stored}" if stored else {"$literal": layout.constants.get(field)}

    *earlier, newest = choice.layouts
    branches = [{"case": {"$lt": ["$r", layout.until]}, "then": in_layout(layout)} for layout in earlier]
    return {"$switch": {"branches": branches, "default": in_layout(newest)}} if branches else in_layout(newest)
