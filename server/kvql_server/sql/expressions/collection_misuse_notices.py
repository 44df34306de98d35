"""Refuse a statement that treats a collection as a document, and so sees only its summary.

The value of a list is ``{"collection": "list", "size": 2}``. So ``size < 10`` matches it, and ``email IS NULL`` does,
too. Any statement fails if it reads a field of a summary. A write also fails if a condition on values has chosen a
collection. A statement that asks for a type, as with ``key.type = 'LIST'``, always runs.

Likewise, ``key.size`` and ``value::text LIKE '%word%'`` only look at the summary, and miss the members.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import Entry
from kvql_server.model.validation import is_head
from kvql_server.request.feature_detection import messages_in
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions.decoding import tree_of
from kvql_server.sql.expressions.library.refusals import Refusal
from kvql_server.sql.expressions.trees import CASTS, Node, Slot, walk

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_fragments import Item
    from kvql_server.sql.expressions.code_generator import Builder
    from kvql_server.sql.expressions.library.operators import Skipped
    from kvql_server.sql.expressions.misspelt_names import Program

KIND: Final = "collection"
FIELDS: Final = (("size",), ("last_id",))
"""The paths in a summary, besides ``KIND``."""
MET_SUMMARY: Final = Refusal(
    "the statement reads a collection's summary as if it were a document",
    "filter by type, for example with key.type = 'JSON' for documents or key.type = 'LIST' for lists",
    errors.UNKNOWN_FUNCTION,
)
MISSED_MEMBERS: Final = Refusal(
    "the statement measures or searches only the summary of a collection, and not its members",
    "query the members with SELECT … FROM MEMBERS OF namespace, get full sizes from SHOW PREFIXES, "
    "or filter by type, as in key.type = 'TEXT'",
    errors.UNKNOWN_FUNCTION,
)
_READING_CONTENT: Final = CASTS | {pb.OP_CALL, pb.OP_CONCAT, pb.OP_LIKE, pb.OP_MATCH, pb.OP_STARTS_WITH, pb.OP_ANY}
_HARMLESS: Final = ("->", "->>", "coalesce", "ifnull", "nullif", "typeof", "pg_typeof", "json_typeof", "jsonb_typeof")
"""Functions that pass a value on, or only look at its type or at one field."""


def watched_operands(builder: Builder, node: Node, operands: list[Item]) -> list[Item]:
    """Return the operands of an operator. If it looks inside a whole value, their code also notes a summary."""
    if node.op not in _READING_CONTENT or node.name in _HARMLESS:
        return operands
    if node.op in CASTS and any(one.column == "value" for one in operands) and _only_shows_casts(builder):
        return operands
    return [
        replace(one, code=watched_content(builder, one.code, one.code)) if one.column == "value" else one
        for one in operands
    ]


def _only_shows_casts(builder: Builder) -> bool:
    """Return whether every cast of ``value`` is a whole result column, as in ``SELECT key, value::text``. Such a query
    shows a summary, as ``SELECT *`` does."""
    if builder.call is None:
        return False
    request = builder.call.statement
    # A column with an alias can be used in a condition.
    columns = [one.expression for one in request.select.projections if not one.aliased]
    shown = [tree_of(one, 0) for one in columns if count_steps(one)]
    trees = [tree_of(one, 0) for one in messages_in(request) if type(one) is pb.Expression and count_steps(one)]
    return sum(map(_casts_value, shown)) == sum(map(_casts_value, walk(trees, bool))) > 0


def _casts_value(node: Node) -> bool:
    return node.op in CASTS and [part.lower() for part in node.children[0].parts[-1:]] == ["value"]


def watched_content(builder: Builder, code: str, value: str) -> str:
    """Return code that computes the same as ``code``, and refuses the statement if ``value`` is a summary."""
    # PURGE reports by itself that it hasn't searched the members.
    is_purge = builder.call is not None and builder.call.statement.HasField("purge_rows")
    if is_purge or not builder.checks_mistakes or _asks_for_type(builder):
        return code
    builder.watches_summaries = builder.reads_contents = True
    return f"{builder.bind(_noted_content)}({code}, {value}, skipped)"


def _noted_content(result: Any, value: Any, skipped: Skipped) -> Any:
    if is_head(value):
        skipped.doubts[MISSED_MEMBERS] = MISSED_MEMBERS
    return result


def watched(builder: Builder, value: str) -> str:
    """Return code that computes the same as ``value``, and notes a summary."""
    if not builder.shows_notices or builder.is_stored or _asks_for_type(builder):
        return value
    builder.watches_summaries = True
    return f"{builder.bind(_noted)}({value}, skipped)"


def _noted(value: Any, skipped: Skipped) -> Any:
    if is_head(value):
        skipped.doubts[MET_SUMMARY] = MET_SUMMARY
    return value


def note_chosen(builder: Builder, programs: Iterable[Program], target: Slot, entries: Iterable[Entry]) -> None:
    """Look at some pairs that a write will change. ``target`` is their slot."""
    if not any(is_head(entry.value) for entry in entries):
        return
    from kvql_server.sql.expressions.misspelt_names import TRUE  # only writes need this module

    names = [node for one in programs if one.wanted == TRUE and one.names for node in one.names.values()]
    columns = [node.reference.found.column for node in names if node.reference is not None and target in node.slots]
    if "value" in columns and not (_asks_for_type(builder) or _reads_members(builder)):
        builder.skipped.doubts[MET_SUMMARY] = MET_SUMMARY


def _reads_members(builder: Builder) -> bool:
    """Return whether the statement has MEMBERS OF, and so chooses collections on purpose."""
    messages = () if builder.call is None else messages_in(builder.call.statement)
    return any(type(one) is pb.Source and one.kind == pb.Source.MEMBERS for one in messages)


def _asks_for_type(builder: Builder) -> bool:
    """Return whether the statement tests ``key.type`` or ``KIND`` with ``=`` or IN."""
    if builder.call is None:
        return False
    expressions = [one for one in messages_in(builder.call.statement) if type(one) is pb.Expression]
    trees = [tree_of(one, 0) for one in expressions if not {KIND, "type"}.isdisjoint(map(str.lower, one.names))]
    tests = [node for node in walk(trees, bool) if node.op in (pb.OP_EQ, pb.OP_IN)]
    names = [side.parts for node in tests for side in node.children if side.op == pb.OP_COLUMN]
    return any(parts[-1] == KIND or ".".join(parts[-2:]).lower() == "key.type" for parts in names)
