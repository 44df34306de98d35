"""Prepare a large commit in parts: encode its writes, and check its guards (the conditions for the commit).

Other transactions may commit in between. The guards that they may have broken are checked again at the end.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Final
from zlib import crc32

from kvql_server.engines import base, python_gc_tuning
from kvql_server.engines.base import Absent, Conflict, Delete, Duplicate, Guard, Pause, Put, Unchanged
from kvql_server.engines.disk import record
from kvql_server.engines.disk.crc import combine
from kvql_server.engines.hashtable.commit_applier import PAGE_WRITES, Backlog
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.unique import Check

PAGE_GUARDS: Final = 1024
_WITH_KEY: Final = (Absent, Unchanged)


class LargeCommit:
    """Prepares a large commit: encodes its writes, and checks its guards (the conditions for the commit).

    Call ``prepare`` and ``check``, and finally ``check_again``. No other transaction may commit between the last
    call and this commit.
    """

    __slots__ = (
        "_enforcements",
        "_guards",
        "_keyed",
        "_ranges",
        "_since",
        "_store",
        "_unique",
        "backlog",
        "crc",
        "payload",
        "size",
    )  # fmt: skip

    def __init__(self, store: Store, guards: Sequence[Guard]) -> None:
        self._store = store
        self._guards = guards
        self._keyed: dict[str, dict[str, int]] = {}
        """For each namespace and key, the index of the guard (condition) for this key. Guards for a range of keys are
        in ``_ranges``."""
        self._ranges: list[int] = []
        self._since = store.revision
        self._unique: Check | None = None
        """Checks the writes against the unique indexes, if the store has any."""
        self._enforcements = 0
        self.payload: list[bytes] = []
        self.backlog = Backlog(store, large=True)
        self.size = 0
        """The length of the encoded commit in bytes."""
        self.crc = 0

    async def prepare(self, transaction: base.Transaction, pages: AsyncIterator[Sequence[base.Write]]) -> None:
        """Encode the writes for the log. Also add them to ``backlog``, which applies them to the tables later."""
        count = 0
        async for page in self._with_deletions(pages) if self._store.clock.pause_us else pages:
            self.backlog.add(page)
            for write in page:
                if type(write) is Put and write.expires_at is not None:
                    self._store.wheel.expect(write.namespace, write.key, write.expires_at)
            data = record.encode_writes(page)
            self.crc = crc32(data, self.crc)
            self.payload.append(data)
            self.size += len(data)
            if count < python_gc_tuning.LARGE <= count + len(page):
                python_gc_tuning.settle()
            count += len(page)
        head = record.encode_head(transaction, count)
        self.payload.insert(0, head)
        self.crc = combine(crc32(head), self.crc, self.size)
        self.size += len(head)

    async def _with_deletions(self, pages: AsyncIterator[Sequence[base.Write]]) -> AsyncIterator[Sequence[base.Write]]:
        """Begin each page with the deletion of the hidden pairs that are in its way."""
        from kvql_server.engines.hashtable.expired_overwrites import find_displaced

        store = self._store
        time = store.clock.statement_time()
        guards = self._guards = list(self._guards)
        async for page in pages:
            deletions = []
            with store.mutex:
                for pair in find_displaced(store, page, self.backlog.cleared, time):
                    if self.backlog.last_write(pair.namespace, pair.key) is None:
                        deletions.append(Delete(pair.namespace, pair.key))
                        guards.append(pair)  # another commit may reuse the key before this one ends
            yield [*deletions, *page]

    async def check(self, pause: Pause) -> Conflict | Duplicate | None:
        """Check all guards, and whether a unique index forbids a write. Let other requests run in between. Return the
        first guard that fails, or the first forbidden write."""
        guards = self._guards
        for at in range(0, len(guards), PAGE_GUARDS):
            page = guards[at : at + PAGE_GUARDS]
            index = self._store.guards.broken(page)
            if index is not None:
                return Conflict(page[index], at + index)
            for number, guard in enumerate(page, at):
                if isinstance(guard, _WITH_KEY):
                    self._keyed.setdefault(guard.namespace, {})[guard.key] = number
                else:
                    self._ranges.append(number)
            await pause()
        return await self._check_unique(pause)

    async def _check_unique(self, pause: Pause) -> Duplicate | None:
        self._enforcements = self._store.indexes.enforcements
        for number, duplicate in enumerate(self._duplicates(), 1):
            if duplicate is not None:
                return duplicate
            if not number % PAGE_WRITES:
                await pause()
        return None

    def _duplicates(self) -> Iterator[Duplicate | None]:
        """Check one write after the other. Yield None for each write that is allowed."""
        indexes, backlog = self._store.indexes, self.backlog
        if indexes.enforced:
            self._unique = Check(indexes, backlog.last_write, backlog.cleared, 0)
            yield from map(self._unique.add, backlog.last_writes())

    def check_again(self) -> Conflict | Duplicate | None:
        """Check again those guards and writes for which other commits since ``check`` may have changed the result.
        Return the first guard that fails, or the first forbidden write."""
        refusal = self._conflict() or self._duplicate()
        if refusal is None and self._unique is not None:
            self._store.indexes.claimed = self._unique.claimed
        return refusal

    def _duplicate(self) -> Duplicate | None:
        indexes = self._store.indexes
        if indexes.enforcements != self._enforcements:  # a unique index was created meanwhile, which is rare
            return next(filter(None, self._duplicates()), None)
        return None if self._unique is None else self._unique.again(self._since)

    def _conflict(self) -> Conflict | None:
        store = self._store
        if store.revision == self._since:
            return None
        indexes = list(self._ranges)
        for namespace, keyed in self._keyed.items():
            indexes += store.guards.touched(namespace, self._since, keyed)
        indexes.sort()
        index = store.guards.broken([self._guards[index] for index in indexes])
        return None if index is None else Conflict(self._guards[indexes[index]], indexes[index])
