"""Let a kept plan serve other values of LIMIT and OFFSET, as an application sends them for each page."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from functools import partial
from typing import Final

from kvql.support.records import NamedTuple
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.operators.base import Operator
from kvql_server.sql.operators.filter_limit_distinct import Limit
from kvql_server.sql.operators.index_top_n import Leading
from kvql_server.sql.operators.sorting import Sort

_STEPS: Final = (128, 1024, 4096, 8192)
"""A plan serves the numbers of rows between two of these. For others, the planner may choose another way to read."""


class Page(NamedTuple):
    """LIMIT and OFFSET of a query, as a kept plan gets them. A value is None if the query lacks the clause."""

    limit: Known[int | None]
    offset: Known[int | None]

    def fix(self) -> None:
        """Tie the plan to the present values."""
        for known in self:
            known.is_read = True


def follow(page: Page, last: Operator, source: Operator, *, may_change: bool) -> None:
    """Give the values of each run to the operators after ``source``, up to ``last``. Without ``may_change``, other
    operators rely on the present values too."""
    if not may_change:
        page.fix()
        return
    counting: list[Limit | Sort | Leading] = []
    while last is not source:
        if isinstance(last, Limit | Leading) or (isinstance(last, Sort) and last.count is not None):
            counting.append(last)
        last = last.inputs[0]
    # the plan computes this again before each run, and is used only if the result is the same
    last.context.builder.constants.derive(partial(_turn_to, counting), *page).is_read = True


def _turn_to(counting: Sequence[Limit | Sort | Leading], limit: int | None, offset: int | None) -> tuple[int, ...]:
    """Set the counts of the operators. Return all that the planner has decided by."""
    count = (limit or 0) + (offset or 0)
    for operator in counting:
        if isinstance(operator, Limit):
            operator.set_bounds(limit, offset or 0)
        else:
            operator.set_count(count)
    return limit is None, limit == 0, offset is None, bisect_left(_STEPS, count)
