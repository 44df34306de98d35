"""Compute the value of one pair in a short form such as PUT. It has no sources, so it needs no planner."""

from __future__ import annotations

from functools import partial
from typing import Any

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import Entry
from kvql_server.model import commit_statement_format
from kvql_server.request.context import Call
from kvql_server.request.time_slices import aside
from kvql_server.sql.costing import costs
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.decoding import tree_of
from kvql_server.sql.expressions.trees import Node
from kvql_server.sql.expressions.typed_tree import Bindings
from kvql_server.sql.history import recorded_reads
from kvql_server.sql.history.effects import Effects, Write, inputs_of, needs_value
from kvql_server.statements.write.pair_validation import stored


async def value_of(
    call: Call, now: int, expression: pb.Expression, scope: Scope, key: str = "", entry: Entry | None = None
) -> tuple[Any, str, Builder]:
    """Compute the expression that gives one pair its value, as in ``UPSERT visits (coalesce(value, 0) + 1)``. Return
    the value, which can be ``Glued``, its facts, and the builder, which knows what was read. ``entry`` is the old pair,
    if any."""
    builder = Builder.of(call, scope, now, is_checked=True, places=False)

    def compute() -> tuple[Any, str, Builder]:
        value, facts = builder.compiled(value_code(builder, expression))(key, entry)
        return stored(value), facts, builder

    return await aside(call.work, costs([expression]), compute)


def value_code(builder: Builder, expression: pb.Expression) -> str:
    """Return the code of a tuple with the value and its facts."""
    scope = builder.scope
    if scope.namespace is None:
        return f"({builder.new_value(builder.tree(expression, 0)).code}, '')"

    builder.clause = "SET"
    tree = builder.tree(expression, 0)
    bindings: Bindings = {}
    value = builder.new_value(tree, bindings).code
    effects = Effects([Write((), tree)], partial(_locate, scope), bindings)
    if not effects.has_probes:
        return f"({value}, {builder.bind(effects.text())})"
    return f"({value}, {builder.bind(effects.text)}({effects.probe_code(builder)}))"


def lines_of(builder: Builder, expression: pb.Expression, storage: str) -> str:
    """Return the facts that the commit keeps about an expression which ``value_code`` has accepted."""
    tree = tree_of(expression)
    locate = partial(_locate, builder.scope)
    names = inputs_of(Write((), tree), locate, lambda node: builder.constants.given(node.step.arity, node.value).value)
    found = recorded_reads.line_of(storage, recorded_reads.of_names(builder.scope, names))
    if needs_value(tree, locate):
        found += commit_statement_format.line_of(
            [builder.scope.namespace or ""], "", commit_statement_format.NEEDS_VALUE
        )
    return found


def _locate(scope: Scope, node: Node) -> tuple[str, ...] | None:
    try:
        found = scope.find(node.parts)
    except Error:  # a word such as ``user``, which the builder has accepted
        return None
    return found.path if found.column == "value" and not found.clock else None
