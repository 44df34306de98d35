"""Run the stages of a query, such as filtering and sorting. Each stage reads pages (lists of rows) from the stage
before it, and yields pages to the next one.

Between two pages, other requests can run. Some stages must keep rows in memory, for example to sort them. The size of
these rows counts towards the memory limit of the query. A row that is to be sorted is a tuple: its sort key, and the
values of its columns.
"""

from __future__ import annotations

import time
from bisect import bisect_left, bisect_right
from collections.abc import AsyncIterator, Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import itemgetter
from typing import Any, Final, TypeAlias

from kvql import errors
from kvql.imports import lazy
from kvql_server.expressions.library.ordering import group_key
from kvql_server.expressions.runtime import weight
from kvql_server.request.context import Work
from kvql_server.system.accounts import Held

with lazy():
    import random

Rows: TypeAlias = list[Any]
Stream: TypeAlias = AsyncIterator[Rows]

PAGE_ROWS: Final = 1024
SORTED_ROWS: Final = 512
"""The maximum number of rows that are sorted without a pause. This takes about 0.5 ms. Then other requests may run."""
_PARTS: Final = 64
_SAMPLE: Final = 16


@dataclass(slots=True)
class Stage:
    """One stage of a query, such as a filter or a sort. EXPLAIN ANALYZE also measures ``rows``, the number of rows that
    the stage returned, and ``time_s``, the time in seconds of this stage and all stages before it."""

    name: str
    detail: str
    run: Callable[[Any], AsyncIterator[Any]] | None = None
    """The function that does the work of this stage. It is None if the previous stage already does this work. EXPLAIN
    shows the stage even then."""
    rows: int | None = None
    time_s: float | None = None


def connect(stages: Iterable[Stage], source: Any, *, measured: bool = False) -> AsyncIterator[Any]:
    """Connect the stages of a query, so that each stage reads the output of the one before it. ``source`` is the input
    of the first stage. Return the output of the last stage."""
    stream: AsyncIterator[Any] = source
    for stage in stages:
        if stage.run is not None:
            stream = stage.run(stream)
            if measured:
                stream = _measured(stage, stream)
    return stream


async def _measured(stage: Stage, stream: AsyncIterator[Any]) -> AsyncIterator[Any]:
    rows, spent = 0, 0.0
    while True:
        start = time.perf_counter()
        page = await anext(stream, None)
        spent += time.perf_counter() - start
        rows += 0 if page is None else len(page)
        stage.rows, stage.time_s = rows, spent
        if page is None:
            return
        yield page


class Memory:
    """Counts the estimated memory that a query uses. Raises error 53400 if the query exceeds its limit, or the user's.
    ``held`` counts the memory for the user, until the statement has ended. ``setting`` is the name of the limit."""

    def __init__(self, bytes_max: int, held: Held | None = None, setting: str = "query_bytes_max") -> None:
        self._left = bytes_max
        self._max = bytes_max
        self._held = held
        self._setting = setting
        self._whole: Memory | None = None

    def part(self) -> Memory:
        """Return a counter for a part of the query, which can give all its memory back with ``free``."""
        made = Memory(self._max, None, self._setting)
        made._whole = self
        return made

    def free(self) -> None:
        self.give_back(self._max - self._left)

    def give_back(self, size: int) -> None:
        self._left += size
        if self._whole is not None:
            self._whole.give_back(size)
        if self._held is not None:
            self._held.give_back(size)

    def hold(self, rows: Sequence[Any]) -> None:
        """Count the memory of rows that the query keeps from now on. The size of all rows is estimated from a few of
        them."""
        if not rows:
            return
        sample = rows[:: max(1, len(rows) // _SAMPLE)]
        self.take(sum(map(weight, sample)) * len(rows) // len(sample))

    def take(self, size: int) -> None:
        self._left -= size
        if self._left < 0:
            raise errors.error(
                errors.LIMIT,
                f"the query needs more than its {self._max // (1024 * 1024):,} MiB of memory",
                hint=f"narrow it with WHERE, or add a LIMIT ({self._setting} is the setting)",
            )
        if self._held is not None:
            self._held.take(size)
        if self._whole is not None:
            self._whole.take(size)

    def release(self, rows: Sequence[Any]) -> None:
        """Stop counting the memory of rows that the query no longer keeps. The size of all rows is estimated from a few
        of them."""
        if rows:
            sample = rows[:: max(1, len(rows) // _SAMPLE)]
            self.give_back(sum(map(weight, sample)) * len(rows) // len(sample))


# ── limit, distinct ───────────────────────────────────────────────────────────────────────────────────────────────


async def limited(stream: Stream, limit: int | None, offset: int) -> Stream:
    """Apply LIMIT and OFFSET to the rows of a query. Stop reading as soon as there are enough rows."""
    left = limit
    if left == 0:
        return
    async for given in stream:
        rows = given
        if offset:
            rows, offset = rows[offset:], max(0, offset - len(rows))
        if left is not None:
            rows = rows[:left]
            left -= len(rows)
        if rows:
            yield rows
        if left == 0:
            return


async def distinct(stream: Stream, cells: Callable[[Any], tuple[Any, ...]], memory: Memory, work: Work) -> Stream:
    """Remove duplicate rows for SELECT DISTINCT. Equal numbers are duplicates even if their types differ, and NULL is a
    duplicate of NULL."""
    seen: set[Hashable] = set()
    async for page in stream:
        fresh = []
        async for rows in work.pieces(page):
            for row in rows:
                key = tuple(map(group_key, cells(row)))
                if key not in seen:
                    seen.add(key)
                    fresh.append(row)
        memory.hold(fresh)
        if fresh:
            yield fresh
    while seen:  # free the memory of DISTINCT in steps, because one large step would block other requests
        await work.turn()
        for _ in range(min(len(seen), SORTED_ROWS)):
            seen.pop()


# ── sort ──────────────────────────────────────────────────────────────────────────────────────────────────────────

_KEY: Final = itemgetter(0)


async def ordered(stream: Stream, reverse: bool, memory: Memory, work: Work, count: int | None = None) -> Stream:
    """Sort the rows of a query. If ``count`` is given, yield only the first ``count`` rows. The others are dropped
    early, so that at most about twice as many rows are in memory."""
    rows: Rows = []
    last: Any = None
    """The sort key of the last row that is kept. A new row is dropped unless it comes before this one, because it
    cannot be among the first ``count`` rows."""
    async for page in stream:
        if last is not None:
            page = [r for r in page if (r[0] > last if reverse else r[0] < last)]
        rows += page
        memory.hold(page)
        if count is not None and len(rows) >= 2 * count + SORTED_ROWS:
            memory.release(rows)
            rows = await _first(rows, count, reverse, work)
            memory.hold(rows)
            last = rows[-1][0]
    ready: Rows = []
    left = len(rows) if count is None else count
    async for some in in_order(rows, reverse, work):
        ready += [cells for _, cells in some[:left]]
        left -= len(some)
        if len(ready) >= PAGE_ROWS or left <= 0:
            yield ready
            ready = []
        if left <= 0:
            return
    if ready:
        yield ready


async def _first(rows: Rows, count: int, reverse: bool, work: Work) -> Rows:
    out: Rows = []
    async for some in in_order(rows, reverse, work):
        out += some
        if len(out) >= count:
            break
    return out[:count]


async def in_order(rows: Rows, reverse: bool, work: Work) -> Stream:
    """Sort rows by their sort keys, and empty the list ``rows``. Equal rows keep their order. Other requests can run in
    between, because only a small part of the rows is sorted at a time.

    The method is a quicksort that divides the rows into many parts instead of two. The sort keys of a few random rows
    are the borders between the parts.
    """
    if len(rows) <= SORTED_ROWS:
        await work.turn()
        rows.sort(key=_KEY, reverse=reverse)
        yield rows
        return
    sample = sorted([row[0] for row in random.choices(rows, k=4 * min(_PARTS, 2 * len(rows) // SORTED_ROWS))])
    bounds = [key for key, _ in groupby(sample[2::4])]
    # if many rows have the same sort key, they get a part of their own, which needs no sorting
    frequent = len(bounds) < len(sample) // 4
    parts: list[Rows] = [[] for _ in range(2 * len(bounds) + 1 if frequent else len(bounds) + 1)]
    async for some in work.pieces(rows):
        if frequent:
            for row in some:
                parts[bisect_left(bounds, row[0]) + bisect_right(bounds, row[0])].append(row)
        else:
            for row in some:
                parts[bisect_right(bounds, row[0])].append(row)
    rows.clear()
    for at in reversed(range(len(parts))) if reverse else range(len(parts)):
        part, parts[at] = parts[at], []
        if frequent and at % 2:
            async for some in work.pieces(part):
                yield some
        elif part:
            async for some in in_order(part, reverse, work):
                yield some
