"""Compute the keys of an outer join without failing on rows that can't have a partner.

    p LEFT JOIN m ON m.kind = 'id' AND m.val::int = p.id

An outer join finds partners by their keys first, and checks its other conditions afterwards. But ``m.val::int`` must
not fail for a row of another kind. The conditions on the key's own side are its *guard*: a row that they reject gets a
NULL key, which matches nothing. The guard only takes effect once a key has failed, because it can raise errors too,
on rows that the join would never have checked.

A condition on both sides, such as ``m.kind = p.kind``, can't reject a row by itself. So if a key still fails, the join
stops hashing its computed keys, and compares them only for the pairs of rows that pass its other conditions.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from kvql.errors import Error
from kvql_server.sql.expressions.trees import Node, Slot
from kvql_server.sql.operators.base import Batches, Operator, is_of_rows
from kvql_server.sql.operators.batches import Batch, with_nulls
from kvql_server.sql.operators.filter_limit_distinct import Compute
from kvql_server.sql.operators.joins import Equality, HashJoin, Test, with_unmatched


class GuardedKeys(Compute):
    """Adds a column for each key. Only the join may read these columns, because they can be NULL for rejected rows."""

    def __init__(self, source: Operator, nodes: Sequence[Node], guard: Test | None) -> None:
        super().__init__(source, nodes)
        self._guard = guard
        self.give_up: Callable[[], bool] | None = None
        """Asks the join to continue without these keys, and returns whether it can."""
        if guard is not None:
            self.depends |= guard.last.depends - guard.given.depends

    def need(self, wanted: frozenset[Slot]) -> None:
        super().need(wanted if self._guard is None else wanted | self._guard.prepare())

    def forget(self) -> None:
        if self._guard is not None:
            self._guard.last.forget()
        super().forget()

    async def _run(self) -> Batches:
        compute: Callable[[Batch], Batches] = self._unguarded
        guard = self._guard
        async for batch in self.paced():
            done = 0
            while done < batch.size:
                try:
                    async for part in compute(batch.part(done, batch.size) if done else batch):
                        done += part.size
                        yield part
                except Error as e:
                    if not is_of_rows(e):
                        raise
                    if guard is not None:
                        compute = partial(self._guarded, guard)
                        guard = None
                    elif self.give_up is not None and self.give_up():
                        compute = self._without_keys
                    else:
                        raise

    async def _unguarded(self, batch: Batch) -> Batches:
        async for part, columns in self.evaluator.values(batch):
            yield part.beside(dict(zip(self.computed, columns, strict=True)))

    async def _without_keys(self, batch: Batch) -> Batches:
        yield with_nulls(batch, self.computed)

    async def _guarded(self, guard: Test, batch: Batch) -> Batches:
        """Yield all rows in their order, with keys for those that pass the guard."""
        passed = await guard.passing(batch, as_array=batch.is_columnar)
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


class FallbackJoin(HashJoin):
    """An outer join that can continue without its computed keys."""

    def allow_fallback(self, keys: Sequence[Operator], plain: Sequence[Equality], test: Test) -> None:
        """``keys`` are the operators that compute the keys of both inputs. If one fails, hash only the ``plain``
        equalities, and check all other conditions with ``test``."""
        self._plain = plain
        self._full_test = test
        self._is_spilling = False
        for operator, is_left in zip(keys, (True, False), strict=True):
            if isinstance(operator, GuardedKeys):
                operator.give_up = partial(self._fall_back, is_left=is_left)

    def need(self, wanted: frozenset[Slot]) -> None:
        super().need(wanted | self._full_test.prepare() - {self._full_test.number})

    def forget(self) -> None:
        self._full_test.last.forget()
        super().forget()

    def _spilled(self, left: Batches, right: Batches) -> Batches:
        self._is_spilling = True
        return super()._spilled(left, right)

    def _fall_back(self, *, is_left: bool) -> bool:
        has_fallen_back = self.test is self._full_test
        if self.demand is not None or (self._is_spilling and not has_fallen_back):
            return False  # the rows are already sought or partitioned by their keys
        self.on = self._plain
        self.test = self._full_test
        self.dates = []
        self._rows = None
        if is_left:  # its keys can no longer choose the rows of the second input
            self.read_all_partners()
        return True
