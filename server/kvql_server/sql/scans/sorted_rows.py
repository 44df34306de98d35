"""Sort lists of rows incrementally, so that other requests can run in between. A row is a tuple: its sort key, and its
cells."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import AsyncIterator
from itertools import groupby
from operator import itemgetter
from typing import Any, Final, TypeAlias

from kvql_server.request.memory import Memory
from kvql_server.request.running_request import Work

Rows: TypeAlias = list[Any]
Stream: TypeAlias = AsyncIterator[Rows]

PAGE_ROWS: Final = 1024
SORTED_ROWS: Final = 512
"""The maximum number of rows that are sorted without a pause. This takes about 0.5 ms. Then other requests may run."""
_PARTS: Final = 64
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
    import random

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
