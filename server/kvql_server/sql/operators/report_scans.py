"""Read SHOW DIFF or SHOW HISTORY as a source of a query."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from typing import Final

from kvql.errors import Error
from kvql_server.request.reports import ReportSource
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions.execution import placed
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Batches, Context, Operator
from kvql_server.sql.operators.batches import BATCH_ROWS, Batch

_USUAL_SIZE: Final = 1_000


class ReportRows(Operator):
    """Returns the rows of a report while they are computed, so that it needs no more memory than the statement."""

    name = "read"

    def __init__(self, context: Context, source: ReportSource, added: Sequence[Slot]) -> None:
        super().__init__(context, [])
        self._source = source
        self.added = added
        self.size = _USUAL_SIZE
        self.detail = f"the rows of {source.name}"
        context.is_small = False

    async def run(self) -> Batches:
        report = self._source.report
        if report is None:  # the query is only described
            return
        try:
            with closing(report.pages()) as pages:
                async for page in pages:
                    self._add_notices()
                    whole = Batch(dict(zip(self.added, map(list, zip(*page, strict=True)), strict=True)), len(page))
                    for start in range(0, whole.size, BATCH_ROWS):
                        yield whole.part(start, start + BATCH_ROWS)
        except Error as e:
            raise self._source.placed(placed(e, sql_context(self.context.call).places)) from None
        self._add_notices()

    def _add_notices(self) -> None:
        assert self._source.report is not None
        notes = self.context.builder.notes
        notes += [notice for notice in self._source.report.notices if notice not in notes]
