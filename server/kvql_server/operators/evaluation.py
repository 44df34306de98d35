"""Compute expressions for the rows of a batch."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any, Final

from kvql_server.engines.base import Page
from kvql_server.expressions import Item
from kvql_server.expressions.generated import cells
from kvql_server.expressions.runtime import weight
from kvql_server.expressions.trees import Node, Slot, translated
from kvql_server.operators.base import Context
from kvql_server.operators.batches import Batch
from kvql_server.request import time_slices

_BYTES_MAX: Final = 4 * 1024 * 1024
"""The estimated size of computed values after which a batch is cut, so that long values need little memory."""


class Evaluator:
    """Translates expressions to Python code, and runs it in pieces between which other requests can run."""

    def __init__(self, context: Context, nodes: Sequence[Node], keys: Slot | None = None) -> None:
        builder = self._builder = context.builder
        self._work = context.work
        steps, extra, builder.heavy = builder.steps, builder.extra, False
        self.items: list[Item] = [translated(builder, node, keys) for node in nodes]
        self.heavy, self.steps, self.extra = builder.heavy, builder.steps - steps, builder.extra - extra
        self.slots = frozenset[Slot]().union(*[node.slots for node in nodes])
        self._function: Callable[[Page], list[Any]] = list
        self._width = 0

    def prepare_test(self) -> None:
        """Prepare ``passing`` for the only expression."""
        self._compile("e", f" if {self.items[0].truth}")

    def prepare_values(self, items: Sequence[Item], slots: frozenset[Slot]) -> None:
        """Prepare ``values`` for some of the expressions, which read ``slots``."""
        self._width, self.slots = len(items), slots
        self._compile(items[0].code if len(items) == 1 else cells(self._builder, items), "")

    def _compile(self, row: str, condition: str) -> None:
        source = f"def rows(page):\n return [{row} for e in page.entries{condition}]\n"
        self._builder.variables["k"] = None
        self._function = self._builder.run(source, "rows")

    async def passing(self, batch: Batch) -> list[int]:
        """Return the numbers of the rows for which the expression is TRUE."""
        out: list[int] = []
        async for some in self._results(batch):
            out += some
        return out

    async def values(self, batch: Batch) -> AsyncIterator[tuple[Batch, Sequence[Sequence[Any]]]]:
        """Yield the batch, in parts if the values are long, with a column for each expression."""
        start, size, rows = 0, 0, list[Any]()
        async for some in self._results(batch):
            rows += some
            size += weight(some[-1]) * len(some)
            if size > _BYTES_MAX or start + len(rows) == batch.size:
                yield batch.part(start, start + len(rows)), [rows] if self._width == 1 else [*zip(*rows, strict=True)]
                start, size, rows = start + len(rows), 0, []

    async def _results(self, batch: Batch) -> AsyncIterator[list[Any]]:
        work, variables = self._work, self._builder.variables
        lengths: Any = batch.lengths(self.slots) if self.heavy and work.yields else bytes(batch.size)
        whole = time_slices.single(Page(lengths, range(batch.size)))
        async for page in time_slices.in_turns(whole, work, self, None if work.yields else frozenset()):
            for slot in self.slots:  # other operators may have run since the last piece
                variables[slot.variable] = batch[slot]
            self._builder.skipped.next_row()
            yield await time_slices.computed(work, self._function, page)
        for slot in self.slots:
            variables[slot.variable] = None
