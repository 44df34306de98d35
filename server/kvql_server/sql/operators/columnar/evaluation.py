"""Compute the expressions of an operator for a batch of vectors."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from typing import Any, cast

import numpy as np

from kvql_server.engines.column_cache.growing import Array
from kvql_server.request import time_slices
from kvql_server.sql.expressions.fields import LOOKS_MAX
from kvql_server.sql.expressions.trees import Node
from kvql_server.sql.expressions.typed_tree import Bindings
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.vectors.batch_expressions import Run, Term
from kvql_server.sql.vectors.by_rows import Spent, TooLong
from kvql_server.sql.vectors.concatenation import patched
from kvql_server.sql.vectors.dictionary import TRUE, exact
from kvql_server.sql.vectors.documents import encoded, plain
from kvql_server.sql.vectors.expression_compiler import Program


def count(mask: Array) -> int:
    return int(np.count_nonzero(mask))


class Terms:
    """The terms of some expressions. Their methods also return the numbers of the doubtful rows, or return None if the
    code for single rows should compute all rows."""

    def __init__(self, context: Context, nodes: Sequence[Node], bindings: Bindings, slow: Counter[str]) -> None:
        self._work, self._nodes, self._slow = context.work, nodes, slow
        room = math.inf if context.work.held is None else context.work.held.left
        self._spent = context.spent = context.spent or Spent(
            context.transaction.user, only_own_rows=context.hides_pairs, room=room
        )
        self._program, self._size = Program(bindings, context.builder, context.work, self._spent), len(bindings)
        self._terms: list[Term] | None = None
        self._is_too_long = False

    async def _run(self, batch: Batch, *, is_test: bool) -> tuple[list[Any], Array] | None:
        if self._terms is None:
            self._terms = await time_slices.aside(
                self._work, self._size, lambda: [self._program.term(node, is_test=is_test) for node in self._nodes]
            )
            await self._work.turn()
        if self._is_too_long:
            return None
        self._spent.batch = 0
        run = Run(batch.columns, batch.size, self._work, self._slow)
        try:
            found = [await (term.truth if is_test else term.value)(run, None) for term in self._terms]
        except TooLong:
            self._is_too_long = True
            return None
        return found, np.arange(0) if run.doubtful is None else np.flatnonzero(run.doubtful)

    async def passing(self, batch: Batch) -> tuple[Array, Array] | None:
        """Return a mask of the rows for which the only expression is TRUE. It has the doubtful rows too."""
        found = await self._run(batch, is_test=True)
        if found is None:
            return None
        passes = found[0][0] == TRUE
        passes[found[1]] = True
        return passes, found[1]

    async def values(self, batch: Batch) -> tuple[list[Any], Array] | None:
        found = await self._run(batch, is_test=False)
        return None if found is None or len(found[1]) > LOOKS_MAX + batch.size // 4 else found

    async def merged(self, vector: Any, rows: Array, values: Sequence[Any]) -> Sequence[Any]:
        """Return a vector in which some rows have the values that the code for single rows has computed."""
        if list(map(exact, vector.take(rows))) == list(map(exact, values)):
            return cast("Sequence[Any]", vector)
        return patched(await plain(vector, self._work), rows, await encoded(values, self._work))
