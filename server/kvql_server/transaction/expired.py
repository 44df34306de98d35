"""Notice that a statement between BEGIN and COMMIT reads a pair that has expired since the transaction began.

The transaction must go on seeing the pair, or it would not read one state. But a program that checks a token would
accept it for ever, so the statement gets a warning. Roads that look at no single pair, such as a scan on columns, are
not taken while ``Snapshot.may_expire`` is true.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable
from typing import Final

from kvql.result import Notice, WarningNotice
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Page, Snapshot

_NOTICE: Final = WarningNotice(
    "the statement read a pair that has expired since the transaction began",
    "end the transaction to see the current data; in Python, even a read starts a transaction unless autocommit is on",
)


class Expired:
    """Watches the reads of one transaction."""

    __slots__ = ("_now", "is_seen")

    def __init__(self, now: Callable[[], int]) -> None:
        self._now = now
        self.is_seen = False

    def is_over(self, storage: str, entry: Entry | None) -> bool:
        if entry is None or entry.expires_at is None or storage == SYSTEM_NAMESPACE:
            return False
        return entry.revision > 0 and entry.expires_at <= self._now()  # an own write has the revision 0

    def is_possible(self, snapshot: Snapshot, storage: str) -> bool:
        return storage != SYSTEM_NAMESPACE and snapshot.may_expire(storage, self._now())

    def note(self, storage: str, entries: Iterable[Entry | None]) -> None:
        self.is_seen = self.is_seen or any(self.is_over(storage, entry) for entry in entries)

    async def watch(self, storage: str, pages: AsyncIterator[Page]) -> AsyncIterator[Page]:
        async for page in pages:
            self.note(storage, page.entries)
            yield page

    def report(self, notices: list[Notice]) -> None:
        """Add the warning if an expired pair was read since the last call."""
        if self.is_seen and _NOTICE not in notices:
            notices.append(_NOTICE)
        self.is_seen = False
