"""Split the work of long statements into pieces of a third of a millisecond, between which other requests can run.

To filter a page of 4,096 pairs takes a fraction of a millisecond if integers are compared, but minutes if long texts
are matched with long patterns. So the cost of each row is estimated, pages are split by cost, and the estimate is
corrected by measuring the time. Work that cannot be split, such as one costly row or the compilation of a long
statement, runs in a thread.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable
from typing import Any, Final, Protocol, TypeVar

from kvql.values import Json
from kvql_server.engines import peers
from kvql_server.engines.base import Page, PartialEntry
from kvql_server.request.context import Call
from kvql_server.request.running_request import SEARCH_COST, Work

T = TypeVar("T")

PIECE_S: Final = 0.00035
_PIECE_COST: Final = round(PIECE_S * 2e9)
"""The estimated cost of one piece of work, after which other requests can run. All costs in this module are in units of
half a nanosecond."""
_ROW_COST: Final = 100
"""The estimated cost of computing one operator for one row, in units of half a nanosecond. The length of the row's
value is added to it."""
_ASIDE_COST: Final = 20 * _PIECE_COST
"""The estimated cost above which a single row is computed in a thread, because it would block other requests."""
SEARCHED_BYTES: Final = 6000
"""The length of a row above which a thread does such searches. Their time can grow with the square of the length."""
_FIRST: Final = 1 / 4
"""The size of the first piece of work of a statement, as a fraction of the normal size. It is smaller because the cost
of the rows is only estimated, and not measured yet."""
_MOST: Final = 8
"""The factor by which a piece of work may grow over its normal size, if measuring shows that it takes less time than
estimated."""
_FEW: Final = 8
_STEPS_AT_ONCE: Final = 300


class Cost(Protocol):
    """The estimated cost of the expressions for one row. See ``Builder`` for the attributes."""

    heavy: bool
    steps: int
    extra: int


class Aside(Page):
    """A page with a single row that takes long to compute. A thread computes it, so that other requests can run
    meanwhile."""

    __slots__ = ()


class ShortPage(Page):
    """A page with very few rows. The time to compute them is not measured, because measuring would take longer than
    computing."""

    __slots__ = ()


def goes_aside(work: Work, steps: int) -> bool:
    """Return whether an expression has so many operators that it must be compiled in a thread. Code in that thread must
    not use the storage engine."""
    return steps > _STEPS_AT_ONCE and work.yields


async def aside(work: Work, steps: int, make: Callable[[], T]) -> T:
    """Call ``make``, which compiles an expression, and return its result. It runs in a thread if the expression has
    many operators."""
    return await work.aside(make) if goes_aside(work, steps) else work.compute(make)


async def expiry(call: Call) -> None:
    """Remove all expired pairs in small batches. Other requests can run between two batches.

    No other request runs after the last batch. So if the caller then takes a snapshot, it contains no expired pair.
    If several servers share the store, this removes only one batch.
    """
    if (shared := peers.of(call.engine)) is not None:
        await shared.expire()
    while call.engine.expire_due():
        await call.work.turn()


async def computed(work: Work, function: Callable[[Any], T], page: Any) -> T:
    """Call ``function`` with a page of rows, and return its result. Measure the time, to correct the estimated cost of
    later rows. If a single row takes long, a thread computes it."""
    if type(page) is Aside:
        return await work.aside(function, page)
    if type(page) is ShortPage:
        return work.compute(function, page)
    started = time.thread_time()
    rows = work.compute(function, page)
    work.computed_s += time.thread_time() - started
    return rows


async def single(page: Page) -> AsyncIterator[Page]:
    """Yield only ``page``. This is for functions that take an iterator of pages."""
    yield page


async def in_turns(
    pages: AsyncIterator[Page], work: Work, builder: Cost, *, weighs: bool = True
) -> AsyncIterator[Page]:
    """Split pages of rows into pieces that take about a third of a millisecond each. ``weighs`` says whether
    long values count as more."""
    weighed = builder.heavy and weighs
    step_cost = builder.steps + builder.extra + 1
    size_max = _ASIDE_COST // step_cost - _ROW_COST
    if builder.extra >= SEARCH_COST:
        size_max = min(size_max, SEARCHED_BYTES)
    share, most = _FIRST, 1 if builder.heavy else _MOST
    async for page in pages:
        await work.turn()
        at = 0
        while at < len(page):
            budget = int(_PIECE_COST * share) // step_cost
            if weighed:
                end, size = _piece(page, at, budget)
            else:
                end, size = min(len(page), at + max(1, budget // _ROW_COST)), 0
            await work.turn()
            costly = end - at == 1 and work.yields and size > size_max
            if at == 0 and end == len(page) and not costly:
                piece = ShortPage(page.keys, page.entries) if end <= _FEW else page
            else:
                piece = (Aside if costly else Page)(page.keys[at:end], page.entries[at:end])
            before_s = work.computed_s
            yield piece
            spent_s = work.computed_s - before_s
            if spent_s > 2 * PIECE_S:
                share = max(share * PIECE_S / spent_s, 2**-20)
            elif spent_s < PIECE_S / 2 and share < most:
                share *= 2
            at = end


def _piece(page: Page, start: int, budget: int) -> tuple[int, int]:
    """Return the index of the row before which a piece of work must end. The piece begins at row ``start``, and its
    estimated cost is at most ``budget``, but it always has at least one row. Also return the total length of its
    values."""
    size = total = 0
    at = start
    if len(page) and isinstance(page.entries[start], PartialEntry):
        return len(page), 0  # a foreign store is used in process, where no other request waits
    for at in range(start, len(page)):
        entry = page.entries[at]
        if type(entry) is int:  # the number of a row in a batch; the page has its length in place of a key
            more: Any = page.keys[at]
        else:
            value = entry.value
            kind = type(value)
            more = len(value) if kind is str or kind is bytes else len(value.text) if kind is Json else 16
        if at > start and total + more + _ROW_COST > budget:
            return at, size
        size += more
        total += more + _ROW_COST
    return at + 1, size
