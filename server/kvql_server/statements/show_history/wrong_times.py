"""Find out whether a condition on commits depends on timestamps from a clock that was wrong.

A commit that was made during ``Engine.period_ahead`` is dated at the end of that period, but could have been made at
any moment in it. So a condition is only reliable if it treats all these moments alike::

    period                     09:00 to 17:00, and now() is 09:30
    now() - time < 1h          reliable, because it is true for the whole period
    now() - time < 10m         not reliable, because it is false at 09:00 and true at 17:00

Each comparison is evaluated at moments throughout the period. It is split into ``<`` and ``<=`` first, so that a narrow
range or an equality can't hide between two of them.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any, Final

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import from_micros
from kvql_server.sql.expressions import Builder
from kvql_server.sql.expressions.trees import Node, Nodes, rebuilt, reduced

_COMPARISONS: Final = (
    pb.OP_EQ, pb.OP_NE, pb.OP_LT, pb.OP_LE, pb.OP_GT, pb.OP_GE, pb.OP_DISTINCT, pb.OP_BETWEEN, pb.OP_IN
)  # fmt: skip
_STEPS: Final = 97
"""The two ends are enough for most conditions, but not for one such as ``extract(hour FROM time) = 3``."""
_UNKNOWN: Final = object()


def depends_on_period(constants: Builder, condition: Node, period: range) -> bool:
    """Return whether a condition may tell two moments of the period apart. ``constants`` has no columns."""
    nodes = Nodes()
    moments = [period.start + len(period) * step // _STEPS for step in range(_STEPS + 1)]
    for test in _tests_of_time(nodes, condition):
        outcomes = (_outcome(constants, rebuilt(test, bool, partial(_at, nodes, moment))) for moment in moments)
        first = next(outcomes)
        if first is _UNKNOWN or any(outcome != first for outcome in outcomes):
            return True
    return False


def _tests_of_time(nodes: Nodes, condition: Node) -> list[Node]:
    """Return the smallest boolean expressions through which a condition depends on the column ``time``."""
    tests: list[Node] = []

    def uses_time(node: Node, uses: list[bool]) -> bool:
        """Collect the tests in a node, and return whether it also uses the column outside them."""
        if node.op in (pb.OP_AND, pb.OP_OR, pb.OP_NOT):
            tests.extend(child for child, is_used in zip(node.children, uses, strict=True) if is_used)
        elif node.op in _COMPARISONS and any(uses):
            left, *others = node.children
            tests.extend(nodes.operator(op, [left, other]) for other in others for op in (pb.OP_LT, pb.OP_LE))
        else:
            return any(uses) or _is_time(node)
        return False

    if reduced(condition, uses_time):
        tests.append(condition)
    return tests


def _is_time(node: Node) -> bool:
    return node.op == pb.OP_COLUMN and node.parts[-1].strip('"').lower() == "time"


def _at(nodes: Nodes, moment: int, node: Node) -> Node:
    """Return a node as a constant expression for a commit that was made at this moment."""
    if node.op == pb.OP_CALL and node.name.lower() in ("clock_timestamp", "statement_timestamp"):
        return nodes.operator(pb.OP_CALL, [], "now")
    return nodes.constant(from_micros(moment)) if _is_time(node) else node


def _outcome(constants: Builder, test: Node) -> Any:
    with suppress(Error):  # it reads another column
        item = constants.translate(test)
        if item.is_constant:
            return item.value
    return _UNKNOWN
