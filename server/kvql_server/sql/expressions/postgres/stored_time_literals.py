"""Resolve the time literals of an expression before the catalog stores it, so that their meaning can't change.

PostgreSQL reads a literal once, when it is declared. So ``'2025-01-10 09:00'`` keeps the zone of that session, and
``'now'`` its time. The catalog stores literals as texts, so these must be rewritten.
"""

from __future__ import annotations

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql.values.sql_types import SqlType
from kvql_server.catalog.records import Field
from kvql_server.sql.expressions import binder, encoding
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.code_generator import Builder
from kvql_server.sql.expressions.decoding import nodes_of
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.postgres import conversions
from kvql_server.sql.expressions.typed_tree import Bindings


def pinned(builder: Builder, expression: pb.Expression, field: Field | None, *, has_zone: bool) -> pb.Expression:
    """Return an expression whose literals mean the same in every session. ``field`` is the column for its result.

    Only sessions of the PostgreSQL port have a zone. Without ``has_zone``, moments stay as they are written, so that a
    copy of a definition equals the original."""
    nodes = nodes_of(expression)
    bindings: Bindings = {}
    result = binder.bind(builder, nodes[-1], bindings).item
    if field is not None:
        builder.for_field(result, field)
    values = []
    for node in [one for one in nodes if one.op == pb.OP_CONSTANT]:
        item = bindings[node].item
        sql = None if item.known is None else builder.literal_types.get(item.known)
        values.append(fixed_text(builder, item, sql, has_zone=has_zone) or node.value)
    return encoding.with_constants(expression, values)


def fixed_text(builder: Builder, literal: Item, sql: SqlType | None, *, has_zone: bool) -> str | None:
    """Return another text for a literal whose meaning as this type depends on the session, or None."""
    if literal.known is None or literal.kind not in (str, Json):
        return None
    if sql is None or (sql.element or sql).category != "D":
        return None
    is_relative = literal.kind is str and conversions.is_relative(literal.known.value)
    if not (is_relative or (has_zone and (sql.element or sql).name == "timestamptz")):
        return None
    known = conversions.cast(builder, literal, sql).known
    return None if known is None else types.of(sql, Rules(builder.rules.dialect)).text(known.value)
