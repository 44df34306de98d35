"""Decide whether a stored definition can mean something else under the frozen rules than under today's.

Most definitions from earlier releases can't. New queries then use them like any other, and scripts declare them without
``PRAGMA rules = kvql_0_10``. These functions must recognize every difference that ``dialects._Frozen`` lists.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from kvql.v1 import kvql_pb2 as pb
from kvql_server.request.feature_detection import messages_in
from kvql_server.sql.costing import distinct_calls, uses

AFFECTED: Final = frozenset({pb.OP_DIVIDE, pb.OP_SORT})


def affect_expression(expression: pb.Expression) -> bool:
    """Return whether an expression divides, or sorts the rows of an aggregate or a window."""
    # Some aggregates sort their distinct values, and so decide where NULL goes.
    return uses(expression, AFFECTED) or any(name != "count" for name in distinct_calls(expression))


@lru_cache(maxsize=1024)
def affect_query(serialized: bytes) -> bool:
    """Return whether a request has such an expression, or an ascending sort that doesn't say where NULL goes."""
    for message in messages_in(pb.Request.FromString(serialized)):
        if type(message) is pb.Expression and affect_expression(message):
            return True
        if type(message) is pb.Ordering and not (message.descending or message.HasField("nulls_first")):
            return True
    return False
