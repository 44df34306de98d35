"""Fix the meaning of the times in an expression that the catalog will store.

PostgreSQL reads a literal once, when it is declared. So ``'2025-01-10 09:00'`` keeps the zone of that session, and
``'now'`` its time. The catalog stores literals as texts, so these must be rewritten.
"""

from __future__ import annotations

import re
from typing import Final

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql.values.texts import quote
from kvql_server.catalog.records import Field
from kvql_server.sql.costing import expressions_of
from kvql_server.sql.expressions import encoding
from kvql_server.sql.expressions.builder import Builder
from kvql_server.sql.expressions.decoding import nodes_of
from kvql_server.sql.expressions.items import Item
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.postgres import conversions
from kvql_server.sql.expressions.trees import Node

_QUOTED: Final = re.compile(r"""(?:'[^']*')+|"[^"]*"|`[^`]*`""")


def pinned(builder: Builder, expression: pb.Expression, field: Field | None, *, has_zone: bool) -> pb.Expression:
    """Return an expression whose literals mean the same in every session. ``field`` is the column for its result.

    Only sessions of the PostgreSQL port have a zone. Without ``has_zone``, moments stay as they are written, so that a
    copy of a definition equals the original."""
    nodes, items = nodes_of(expression), dict[Node, Item]()
    result = builder.translate(nodes[-1], items=items)
    if field is not None:
        builder.for_field(result, field)
    literals = [node for node in nodes if node.op == pb.OP_CONSTANT]
    return encoding.with_constants(
        expression, [_fixed_text(builder, items[one], has_zone) or one.value for one in literals]
    )


def pin_view(builder: Builder, request: pb.Request, text: str) -> str:
    """Change the literals in the query of a view, which ``builder`` has translated. Return its new ``text``.

    Equal literals must stay equal, as in SELECT and GROUP BY. So one that is also read as another type is kept."""
    readings: dict[str, set[str | None]] = {}
    for known in list(builder.literal_types):
        if type(known.peek()) is str:
            readings.setdefault(known.peek(), set()).add(_fixed_text(builder, builder.known(known), has_zone=True))
    fixed = {old: new for old, (new, *others) in readings.items() if new is not None and not others}
    for query in (request.select, *request.queries):
        for expression in expressions_of(query):
            if not fixed.keys().isdisjoint(expression.constants.texts):
                expression.constants.texts[:] = [fixed.get(one, one) for one in expression.constants.texts]
    spellings = {quote(old): quote(new) for old, new in fixed.items()}
    return _QUOTED.sub(lambda found: spellings.get(found[0], found[0]), text)


def _fixed_text(builder: Builder, literal: Item, has_zone: bool) -> str | None:
    """Return another text for a literal whose meaning depends on the session, or None."""
    if literal.known is None or literal.kind not in (str, Json):
        return None
    sql = builder.literal_types.get(literal.known)
    if sql is None or (sql.element or sql).category != "D":
        return None
    is_relative = literal.kind is str and conversions.is_relative(literal.known.value)
    if not (is_relative or (has_zone and (sql.element or sql).name == "timestamptz")):
        return None
    known = conversions.cast(builder, literal, sql).known
    return None if known is None else types.of(sql, Rules(builder.rules.dialect)).text(known.value)
