"""Define what transactions share with their callers: the checks of a commit, and snapshots that several readers use."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Protocol, TypeAlias, TypeVar

from kvql.support.records import NamedTuple
from kvql_server.engines import base
from kvql_server.engines.base import Delete, Entry, Order, Page, Put, Snapshot
from kvql_server.engines.row_layouts import Conversion
from kvql_server.transaction.write_set import Own

T = TypeVar("T")


class FullDisk(Protocol):
    """Gives a second chance to a commit that the disk has refused."""

    async def prepare_spare(self, writes: Sequence[base.Write], work: Work) -> bool:
        """Return whether these writes may use the disk's spare space. If so, first wait until it has room for them."""


Bookkeeping: TypeAlias = Callable[[], Awaitable[tuple[Sequence[base.Guard], Sequence[Put]]]]
"""Returns guards and system writes to add to a commit, or raises an error to reject it. The transaction doesn't depend
on them, so if one of these guards fails, the function is called again and the commit is retried."""


class Permit(NamedTuple):
    """The result of admitting a commit."""

    disk: FullDisk
    bookkeeping: Bookkeeping | None = None


class Work(Protocol):
    """The request that commits. A long commit pauses it again and again, so that other requests can run."""

    @property
    def yields(self) -> bool:
        """Whether other requests may run before this request has ended."""

    async def turn(self) -> None:
        """Let other requests run if this one has computed for a millisecond. Raises an error if it was cancelled or its
        deadline has passed."""

    async def pause(self) -> None:
        """Let other requests run if this one has computed for a millisecond. Ignores cancellation."""

    async def aside(self, function: Callable[[], T]) -> T:
        """Call a function that takes long. On a server, a thread does this."""

    def check(self) -> None:
        """Raise an error if the request was cancelled or its deadline has passed."""

    def renew(self, limit_s: float) -> None:
        """Give the request so many more seconds, but not more than its client allows."""

    def saw(self, revision: int) -> None:
        """Record that the answer depends on this commit, which must then be durable before the answer is sent."""


class SharedSnapshot:
    """A snapshot (the pairs at one moment) that a transaction shares with results that are still being read. The last
    of them closes it."""

    __slots__ = ("_holders", "snapshot")

    def __init__(self, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self._holders = 1

    @property
    def is_held(self) -> bool:
        return self._holders > 0

    @property
    def is_shared(self) -> bool:
        return self._holders > 1

    def hold(self) -> None:
        self._holders += 1

    def release(self) -> None:
        self._holders -= 1
        if self._holders == 0:
            self.snapshot.close()


class Decided(NamedTuple):
    """The writes that a transaction has made to one namespace so far. ``cleared`` is true if it has deleted all older
    pairs."""

    writes: Own
    cleared: bool
    conversion: Conversion | None = None
    """That of the table at this moment. A later statement may change its columns."""


async def merge(
    pages: AsyncIterator[Page], own: dict[str, Put | Delete], pending: dict[str, Entry], order: Order
) -> AsyncIterator[Page]:
    """Merge committed pairs with those that the transaction has written. If both have the same key, use the latter."""
    # sort the pairs backwards, because ``pop`` takes the last one first
    waiting: list[tuple[str, Entry]] = sorted(pending.items(), reverse=order != "reverse")
    async for page in pages:
        merged: list[tuple[str, Entry]] = []
        for item in page:
            key = item[0]
            if order != "any":
                while waiting and (waiting[-1][0] > key if order == "reverse" else waiting[-1][0] < key):
                    merged.append(waiting.pop())
            if key not in own:
                merged.append(item)
        yield Page.of(merged)
    if waiting:
        yield Page.of(waiting[::-1])
