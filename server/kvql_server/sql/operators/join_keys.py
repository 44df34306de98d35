"""Compute the keys of an outer join without failing on rows that can't have a partner.

    p LEFT JOIN m ON m.kind = 'id' AND m.val::int = p.id

An outer join finds partners by their keys first, and checks its other conditions afterwards. But ``m.val::int`` must
not fail for a row of another kind. The conditions on the key's own side are its *guard*: a row that they reject gets a
NULL key, which matches nothing. The guard only takes effect once a key has failed, because it can raise errors too,
on rows that the join would never have checked.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvql.errors import Error
from kvql_server.sql.expressions.trees import Node, Slot
from kvql_server.sql.operators.base import Batches, Operator, is_of_rows
from kvql_server.sql.operators.batches import Batch, with_nulls
from kvql_server.sql.operators.joins import Test, with_unmatched
from kvql_server.sql.operators.rows import Compute


class GuardedKeys(Compute):
    """Adds a column for each key. Only the join may read these columns, because they can be NULL for rejected rows."""

    def __init__(self, source: Operator, nodes: Sequence[Node], guard: Test) -> None:
        super().__init__(source, nodes)
        self._guard = guard
        self.depends |= guard.last.depends - guard.given.depends

    def need(self, wanted: frozenset[Slot]) -> None:
        self._guard.last.need(frozenset({self._guard.number}))
        super().need(wanted | self._guard.given.wanted)

    def forget(self) -> None:
        self._guard.last.forget()
        super().forget()

    async def _run(self) -> Batches:
        has_failed = False
        async for batch in self.paced():
            done = 0
            if not has_failed:
                try:
                    async for part, columns in self.evaluator.values(batch):
                        done += part.size
                        yield part.beside(dict(zip(self.computed, columns, strict=True)))
                except Error as e:
                    if not is_of_rows(e):
                        raise
                    has_failed = True
            if done < batch.size:
                async for part in self._guarded(batch.part(done, batch.size)):
                    yield part

    async def _guarded(self, batch: Batch) -> Batches:
        """Yield all rows in their order, with keys for those that pass the guard."""
        passed = await self._guard.passing(batch, as_array=batch.is_columnar)
        done = 0
        if len(passed):
            async for part, columns in self.evaluator.values(batch.take(passed, self.reads)):
                keys = Batch(dict(zip(self.computed, columns, strict=True)), part.size, is_columnar=part.is_columnar)
                _, keys = await with_unmatched(passed[: part.size], keys, done, self.work)
                yield batch.part(done, done + keys.size).beside(keys.columns)
                done += keys.size
                passed = passed[part.size :]
        if done < batch.size:
            yield with_nulls(batch.part(done, batch.size), self.computed)
