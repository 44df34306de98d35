"""Decide whether a stored definition can mean something else under the frozen rules than under today's.

Most definitions from earlier releases can't. New queries then use them like any other, and scripts declare them without
``PRAGMA rules = kvql_0_10``. These functions must recognize every difference that ``dialects._Frozen`` lists.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final

from kvql.v1 import kvql_pb2 as pb

AFFECTED: Final = frozenset({pb.OP_DIVIDE, pb.OP_SORT})
_DISTINCT: Final = 4
"""The flag of a call with DISTINCT, as in ``kvql.proto``."""


@lru_cache(maxsize=1024)
def affect_query(serialized: bytes) -> bool:
    """Return whether a request divides, or sorts in a way that leaves the place of NULL to its rules."""
    waiting: list[Any] = [pb.Request.FromString(serialized)]
    for message in waiting:
        if type(message) is pb.Expression:
            if _affect_expression(message):
                return True
        elif type(message) is pb.Ordering and not (message.descending or message.HasField("nulls_first")):
            return True
        else:
            for field, value in message.ListFields():
                if field.message_type is not None:
                    waiting += [value] if hasattr(value, "ListFields") else value
    return False


def _affect_expression(expression: pb.Expression) -> bool:
    for step in expression.steps:
        # Some aggregates sort their distinct values.
        is_sorted = step.op == pb.OP_CALL and step.flags & _DISTINCT and expression.names[step.argument] != "count"
        if step.op in AFFECTED or is_sorted:
            return True
    return False
