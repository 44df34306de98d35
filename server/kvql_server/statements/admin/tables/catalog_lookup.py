"""Find records of the catalog by their content, such as the sequences of a table, without decoding all of them.

A ``Directory`` is an in-memory index of the records. It only ever adds what it sees, in any snapshot or in any
transaction's own writes. So it needs no invalidation, but it also names records that do not match, or do not exist. The
caller must read and check each of them.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from contextlib import suppress
from typing import Any, Final
from weakref import WeakKeyDictionary

from kvql_server.catalog.records import Catalog
from kvql_server.engines.base import SYSTEM_NAMESPACE, Compacted, Entry, Put
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction

_STALE_MAX: Final = 4
"""A directory begins again when it has seen so many states for each record."""
_FEW: Final = 256
SCANNED_MAX = 64
"""With more records, a directory reads the changes since its last snapshot from the history."""


class _Seen:
    """The content of a directory for one store."""

    def __init__(self) -> None:
        self.names: dict[Hashable, set[str]] = {}
        self.committed: set[tuple[str, int]] = set()
        """The keys and revisions of the committed states that ``names`` has."""
        self.added = 0
        self.records = 0
        """About the number of records in the snapshot that was read last. ``revision`` is that of this snapshot."""
        self.revision: int | None = None
        self.written: list[str] = []
        """The keys that the last transaction has written. ``names`` has those before ``position``."""
        self.position = 0


class Directory:
    """The records whose keys have a prefix. ``tags_of`` takes the name and the value of one, and returns the things by
    which it is found."""

    def __init__(self, prefix: str, tags_of: Callable[[str, Any], Iterable[Hashable]]) -> None:
        self._prefix = prefix
        self._tags_of = tags_of
        self._seen: WeakKeyDictionary[Catalog, _Seen] = WeakKeyDictionary()

    async def candidates(self, transaction: Transaction, call: Call, tag: Hashable) -> list[str]:
        """Return the sorted names of all records that may have a tag. This adds no guard and checks no right."""
        seen = self._seen.get(call.access.catalog)
        if seen is None or seen.added > _STALE_MAX * (seen.records + seen.position + _FEW):
            seen = self._seen[call.access.catalog] = _Seen()
        if seen.revision != transaction.snapshot.revision:
            await self._add_committed(seen, transaction, call)
        self._add_written(seen, transaction)
        return sorted(seen.names.get(tag, ()))

    async def _add_committed(self, seen: _Seen, transaction: Transaction, call: Call) -> None:
        snapshot = transaction.snapshot
        if seen.records > SCANNED_MAX and seen.revision is not None and seen.revision < snapshot.revision:
            with suppress(Compacted):
                async for changes in snapshot.changes(SYSTEM_NAMESPACE, seen.revision, snapshot.revision):
                    await call.work.turn()
                    for change in [one for one in changes if one.key.startswith(self._prefix)]:
                        self._add_entry(seen, change.key, change.entry)
                        seen.records += (change.previous is None) - (change.entry is None)
                seen.revision = snapshot.revision
                return
        records = 0
        async for page in snapshot.scan(SYSTEM_NAMESPACE, self._prefix, prefix_end(self._prefix)):
            await call.work.turn()
            records += len(page)
            for key, entry in page:
                self._add_entry(seen, key, entry)
        seen.records = records
        seen.revision = snapshot.revision

    def _add_entry(self, seen: _Seen, key: str, entry: Entry | None) -> None:
        if entry is not None and (key, entry.revision) not in seen.committed:
            self._add(seen, key, entry.value)
            seen.committed.add((key, entry.revision))

    def _add_written(self, seen: _Seen, transaction: Transaction) -> None:
        written = transaction.writes.follow(SYSTEM_NAMESPACE)
        for key in set(written[seen.position if written is seen.written else 0 :]):
            write = transaction.writes.write(SYSTEM_NAMESPACE, key)
            if key.startswith(self._prefix) and isinstance(write, Put):
                self._add(seen, key, write.value)
        seen.written = written
        seen.position = len(written)

    def _add(self, seen: _Seen, key: str, value: Any) -> None:
        name = key.removeprefix(self._prefix)
        for tag in self._tags_of(name, value):
            seen.names.setdefault(tag, set()).add(name)
        seen.added += 1
