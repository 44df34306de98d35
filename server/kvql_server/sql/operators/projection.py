"""Compute a clause of a write, such as SET or RETURNING, for rows that the statement supplies while it runs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from kvql_server.request import time_slices
from kvql_server.request.running_request import SEARCH_COST
from kvql_server.sql.expressions import Item
from kvql_server.sql.expressions.batch_function_builder import row_cells
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, NULL_TYPE
from kvql_server.sql.expressions.memory_metering import may_be_long
from kvql_server.sql.expressions.trees import Node, Slot
from kvql_server.sql.expressions.typed_tree import Bindings
from kvql_server.sql.operators.base import Batches, Operator, columnar
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.operators.evaluation import Evaluator
from kvql_server.sql.operators.sources import Given

_ROWS: Final = 4096
_FIRST_ROW: Final = time_slices.ShortPage((), [0])


class Feed(NamedTuple):
    """The operators below a projection. They begin with the supplied rows, and add the results of subqueries."""

    first: Given
    last: Operator
    row: Node
    """Its operands are the expressions of the clause. They read slots in the place of subqueries."""

    @property
    def is_direct(self) -> bool:
        """Whether the expressions need nothing but the supplied rows."""
        return self.last is self.first


class Projection(Evaluator):
    """Adds the slot ``added``, which has a tuple with the values of ``items``. It has None unless ``condition`` holds.

    The caller translates the items, because a value for a column needs that column's conversions. Vectors lack these,
    so ``batches`` runs only the code for single rows."""

    def __init__(self, feed: Feed, items: Sequence[Item], condition: Item | None = None) -> None:
        context = feed.first.context
        builder = context.builder
        is_heavy = builder.heavy
        super().__init__(context, [])
        self.heavy = builder.heavy = is_heavy
        self.steps = builder.steps
        self.extra = builder.extra
        self.feed = feed
        self.added = context.slot()
        self.code = row_cells(builder, items, is_heavy=is_heavy)
        if condition is not None:
            self.code = f"({self.code} if {condition.truth} else None)"
        self.nodes = [feed.row]
        # the type decides whether the length of each row is counted
        is_long = any(may_be_long(item.type) for item in items)
        self.items = [Item(self.code, type=ANY_TYPE if is_long else NULL_TYPE)]
        self._is_quick = feed.is_direct and not time_slices.goes_aside(self._work, self.steps)
        if self.extra >= SEARCH_COST:  # even a short INSERT can search a long stored value
            self._is_quick = False
            self._work.lengthen()
        if not context.is_prepared:  # a prepared statement needs only the code
            self.prepare_values([0])

    async def batches(self, rows: Batch) -> Batches:
        """Yield the rows with their values. If one fails, the rows before it come first."""
        first, last, _ = self.feed
        first.rows = [rows.part(start, start + _ROWS) for start in range(0, rows.size, _ROWS)]
        async for whole in last.batches():
            async for listed in whole.listed(last.wanted, self._work):
                async for batch, (values,) in self.values(listed):
                    yield batch.beside({self.added: values})
        first.rows = ()

    async def vectors(self, rows: Batch, nodes: Sequence[Node], bindings: Bindings) -> list[list[Any]] | None:
        """Compute expressions that need no conversion for a columnar batch, and return a list of values for each.
        Return None if any row needs the code for single rows. Always pass the same expressions."""
        if self._terms is None:
            with self._context.under(self.rules):
                self._terms = columnar().evaluation.Terms(self._context, nodes, bindings, self.slow)
        found = await self._terms.values(rows)
        if found is None or len(found[1]):
            return None
        return [(await vector.for_lists(self._work)).tolist() for vector in found[0]]

    async def of_row(self, cells: dict[Slot, Sequence[Any]]) -> Any:
        """Return the values for a single row, or None if a condition rejects it."""
        if self._is_quick:  # an upsert comes here for each of its rows
            variables = self._builder.variables
            for slot in self.slots:
                variables[slot.variable] = cells[slot]
            self._builder.skipped.next_row()
            return self._function(_FIRST_ROW)[0]
        found = [batch[self.added][0] async for batch in self.batches(Batch(cells, 1))]
        return found[0] if found else None
