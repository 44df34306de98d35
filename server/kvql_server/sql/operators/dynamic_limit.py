"""Apply a LIMIT that is known only at run time, because it has WITH TIES, a subquery or an outer value."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from typing import Any

from kvql import errors
from kvql_server.sql.expressions.library import casts
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Batches, Operator


def count_of(value: Any, clause: str) -> int | None:
    """Return the number of rows that the value after LIMIT or OFFSET means."""
    if type(value) is bool:
        raise errors.error(errors.TYPE_MISMATCH, f"argument of {clause} must be an integer, not BOOLEAN")
    count: int | None = casts.caster("bigint", ())(value)
    if count is not None and count < 0:
        error = errors.error(errors.INVALID, f"{clause} must not be negative")
        raise error.about(specific_sqlstate="2201W" if clause == "LIMIT" else "2201X")
    return count


class Bounded(Operator):
    """Applies the LIMIT and OFFSET in ``bounds`` for each value of ``each``. Further rows pass while they equal the
    last one in ``ties``."""

    name, keeps_order = "limit", True

    def __init__(self, source: Operator, bounds: Sequence[Slot], each: Sequence[Slot], ties: Sequence[Slot]) -> None:
        super().__init__(source.context, [source], [*bounds, *each, *ties])
        self._bounds, self._each, self._ties = bounds, each, ties
        source.slow_down()

    async def run(self) -> Batches:
        counts, last = Counter[Hashable](), dict[Hashable, Hashable]()
        bounds: dict[Hashable, tuple[int | None, int]] = {}
        async for whole in self.inputs[0].batches():
            async for batch in whole.pieces(self.reads, self.work):
                rows, has_ended = list[int](), False
                columns = batch.keys(self._each), batch.keys(self._ties), batch.rows(self._bounds)
                for at, (outer, key, given) in enumerate(zip(*columns, strict=True)):
                    if outer not in bounds:
                        bounds[outer] = count_of(given[0], "LIMIT"), count_of(given[1], "OFFSET") or 0
                    limit, offset = bounds[outer]
                    counts[outer] += 1
                    if counts[outer] <= offset:
                        continue
                    if (
                        limit is None
                        or counts[outer] <= offset + limit
                        or (self._ties and limit and last[outer] == key)
                    ):
                        rows.append(at)
                        last[outer] = key
                        has_ended = counts[outer] - offset == limit and not (self._each or self._ties)
                    else:
                        has_ended = not self._each
                if rows:
                    yield batch.take(rows, self.wanted)
                if has_ended:
                    return
