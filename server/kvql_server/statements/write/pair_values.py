"""Compute the value of one pair in a short form such as PUT. It has no sources, so it needs no planner."""

from __future__ import annotations

from typing import Any

from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import Entry
from kvql_server.request.context import Call
from kvql_server.request.time_slices import aside
from kvql_server.sql.costing import costs
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.statements.write.admission import stored


async def value_of(
    call: Call, now: int, expression: pb.Expression, scope: Scope, key: str = "", entry: Entry | None = None
) -> tuple[Any, Builder]:
    """Compute the expression that gives one pair its value, as in ``UPSERT visits (coalesce(value, 0) + 1)``. Return
    the value, which can be ``Glued``, and the builder, which knows what was read. ``entry`` is the old pair, if any."""
    builder = Builder.of(call, scope, now, is_checked=True, places=False)

    def compute() -> Any:
        code = value_code(builder, expression)
        return stored(builder.compiled(code)(key, entry))

    return await aside(call.work, costs([expression]), compute), builder


def value_code(builder: Builder, expression: pb.Expression) -> str:
    if builder.scope.namespace is not None:
        builder.clause = "SET"
    return builder.new_value(builder.tree(expression, 0)).code
