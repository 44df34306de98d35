"""Make a storage engine of a foreign store: its pairs, and a catalog in memory.

The engine keeps only the system namespace itself, in memory. Reads and writes of all other namespaces go to the store.
A snapshot is therefore not a state at one moment: each page shows the pairs as they are when it is read. A write is
still safe, because the commit compares each pair with the one that the statement has read.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Sequence
from itertools import chain
from typing import Any, Final

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.result import Notice
from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE, Absent, Clear, Conflict, Entry, Order, Page, Unchanged
from kvql_server.engines.foreign import EXPIRES_AT, PARTS, VALUE, ForeignStore
from kvql_server.engines.hashtable.engine import HashTableEngine
from kvql_server.engines.hashtable.memory import MemoryRunner, new_log
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.system.clock import Clock

WRITES_MAX: Final = 1_000
"""The maximum number of pairs that one commit can change, and half of the number that it can insert. A foreign store
answers nobody else meanwhile."""
_DEFAULT: Final = frozenset((VALUE, EXPIRES_AT))


class ForeignSnapshot(base.Snapshot):
    """Reads the pairs of a foreign store for one statement."""

    def __init__(self, store: ForeignStore, own: base.Snapshot) -> None:
        """``own`` reads the system namespace."""
        self._store, self._own = store, own
        self.revision, self.time = own.revision, own.time
        self._columns: list[Collection[str]] = []
        self._notes: list[Notice] | None = None
        self._known: dict[tuple[str, str], Entry | None] = {}
        """Pairs that every later read returns as they were. Otherwise a statement could compute a new value from one
        state of a pair, and be committed because a later state has not changed."""

    def will_read(self, columns: Collection[str], notes: list[Notice] | None) -> None:
        self._columns.append(columns)
        self._notes = self._notes if notes is None else notes

    def choose(self, namespace: str, pairs: Sequence[tuple[str, Entry, Any]], *, commits: bool) -> None:
        self._known.update([((namespace, key), entry) for key, entry, _ in pairs])
        if commits and len(self._known) > WRITES_MAX:
            raise _too_many(self._store)

    @property
    def _parts(self) -> frozenset[str]:
        if not self._columns:
            return _DEFAULT
        return frozenset([PARTS[column] for column in chain(*self._columns) if column in PARTS])

    async def get(self, namespace: str, key: str) -> Any:
        if namespace == SYSTEM_NAMESPACE:
            return await self._own.get(namespace, key)
        if (namespace, key) not in self._known:
            self._known[namespace, key] = (await self.get_many(namespace, (key,)))[0]
        return self._known[namespace, key]

    async def get_many(self, namespace: str, keys: Sequence[str]) -> list[Entry | None]:
        if namespace == SYSTEM_NAMESPACE:
            return await self._own.get_many(namespace, keys)
        unknown = [key for key in keys if (namespace, key) not in self._known] if self._known else keys
        found = dict(zip(unknown, self._store.get_many(namespace, unknown, self._parts, self._notes), strict=True))
        return [found[key] if key in found else self._known[namespace, key] for key in keys]

    async def scan(
        self, namespace: str, start: str = "", end: str | None = None, order: Order = "key"
    ) -> AsyncIterator[Page]:
        """Yield pairs in the order of the store, whatever ``order`` says. The planner sorts them if it must."""
        if namespace == SYSTEM_NAMESPACE:
            async for page in self._own.scan(namespace, start, end, order):
                yield page
            return
        prefix = start if end == prefix_end(start) else ""
        notes = [] if self._notes is None else self._notes
        for page in self._store.scan(namespace, prefix, self._parts, notes):
            if prefix or (not start and end is None):
                yield page
            else:
                yield Page.of(pair for pair in page if pair[0] >= start and (end is None or pair[0] < end))

    async def count(self, namespace: str, pause: base.Pause = base.at_once) -> int:
        if namespace == SYSTEM_NAMESPACE:
            return await self._own.count(namespace, pause)
        return self._store.count(namespace)

    def changed(self, namespace: str) -> int | None:
        return self._own.changed(namespace) if namespace == SYSTEM_NAMESPACE else None

    def history(self, namespace: str, start: str = "", end: str | None = None, after: int = 0) -> AsyncIterator[Page]:
        return self._own.history(namespace, start, end)

    def close(self) -> None:
        self._own.close()


class ForeignEngine(HashTableEngine):
    """Reads and writes the pairs of a foreign store. Its own tables, in memory, have only the catalog."""

    def __init__(self, store: ForeignStore, clock: Clock) -> None:
        abilities = base.Abilities(
            sorts_keys=False,
            has_snapshots=False,
            has_history=False,
            is_near=False,
            commits_many=False,
            rewrites_files=False,
        )
        wal = new_log(clock)
        super().__init__(abilities, wal, None, MemoryRunner(wal))
        self.store = store

    def snapshot(
        self, revision: int | None = None, time: int | None = None, pause: base.Pause = base.at_once
    ) -> ForeignSnapshot:
        return ForeignSnapshot(self.store, super().snapshot(revision, time))

    def size(self, namespace: str) -> tuple[int, int]:
        return self.store.count(namespace), 0

    async def commit_many(
        self, transactions: Sequence[base.Transaction], relied: Sequence[base.Guard] = ()
    ) -> list[base.CommitOutcome]:
        """``relied`` needs no check: the catalog of a foreign store never changes."""
        outcomes: list[base.CommitOutcome] = []
        for transaction in transactions:
            if all(write.namespace == SYSTEM_NAMESPACE for write in transaction.writes):
                outcomes += await super().commit_many((transaction,))
            else:
                outcomes.append(self._commit_there(transaction))
        return outcomes

    async def commit_large(
        self, transaction: base.Transaction, pages: AsyncIterator[Sequence[base.Write]], pause: base.Pause
    ) -> base.CommitOutcome:
        writes = [write async for page in pages for write in page]
        return (await self.commit_many([msgspec.structs.replace(transaction, writes=writes)]))[0]

    async def commit_puts(self, run: base.PutRun, relied: Sequence[base.Guard] = ()) -> int | None:
        return None

    def _commit_there(self, transaction: base.Transaction) -> base.CommitOutcome:
        namespace = transaction.writes[0].namespace
        writes = [
            write for write in transaction.writes if write.namespace == namespace and not isinstance(write, Clear)
        ]
        if len(writes) < len(transaction.writes):
            raise errors.error(
                errors.NOT_SUPPORTED, f"{self.store.name} only supports changing pairs in one namespace at a time"
            )
        # the records of namespaces never change, and a store cannot compare ranges of keys
        guards = [
            (guard, index)
            for index, guard in enumerate(transaction.guards)
            if isinstance(guard, Unchanged | Absent) and guard.namespace == namespace
        ]
        compared = sum([isinstance(guard, Unchanged) for guard, _ in guards])
        if len(writes) + compared > 2 * WRITES_MAX:
            raise _too_many(self.store)
        failed = self.store.commit(namespace, [guard for guard, _ in guards], writes)
        return self._store.revision if failed is None else Conflict(*guards[failed])

    async def close(self) -> None:
        self.store.close()
        await super().close()


def _too_many(store: ForeignStore) -> Error:
    return errors.error(
        errors.LIMIT,
        f"cannot change more than {WRITES_MAX:,} pairs at once in {store.name}",
        hint=f"add BATCHES OF {WRITES_MAX} to the end of the statement to split it into several commits",
    )
