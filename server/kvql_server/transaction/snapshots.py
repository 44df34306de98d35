"""Hold the snapshot that a transaction reads, share it with results, and replace it by a newer one."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql_server.engines.base import Engine, Entry, Snapshot
from kvql_server.engines.row_layouts import Conversion
from kvql_server.transaction.interfaces import SharedSnapshot
from kvql_server.transaction.schema_converting_snapshot import conversions_of, converted

_MANY_KEYS: Final = 16


class Snapshots:
    """The snapshots of one transaction. Most transactions have only one; ``executor.transactions.locking_and_retry``
    decides on a move."""

    __slots__ = ("_shared", "current", "current_at", "engine", "first_revision", "revision", "store_time", "time")

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.current = engine.snapshot()
        """It shows each opened table with the columns that the transaction sees."""
        self.revision = self.current.revision
        self.first_revision = self.revision
        self.current_at = self.revision
        """The revision up to which only own counters follow the snapshot. A move past them would await their sync."""
        self.time = self.current.time
        """The time at which pairs count as expired. It stays the same after a move."""
        self.store_time = self.time - self.current.pause_us
        """The same moment by the cautious clock, which ends history."""
        self._shared: SharedSnapshot | None = None

    @property
    def commit_time(self) -> int:
        """The earliest time that the transaction's commit can get."""
        return max(self.time, self.engine.last_commit_time)

    def use_store_time(self) -> None:
        if self.time != self.store_time:
            self.time = self.store_time
            self.move(SharedSnapshot(self.engine.snapshot(self.revision, self.time))).release()

    def convert(self, storage: str, conversion: Conversion | None) -> None:
        """Let all reads of a table return its rows with the columns of this conversion."""
        self.current = converted(self.current, storage, conversion)

    def conversion(self, storage: str) -> Conversion | None:
        return conversions_of(self.current).get(storage)

    def with_columns(self, snapshot: Snapshot) -> Snapshot:
        """Let another snapshot show the opened tables with the columns that this transaction sees."""
        for storage, conversion in conversions_of(self.current).items():
            snapshot = converted(snapshot, storage, conversion)
        return snapshot

    async def stored(self, storage: str, keys: Sequence[str], *, is_large: bool) -> list[Entry | None]:
        """Return pairs of the snapshot, without guards. A large transaction fills no cache with them."""
        if len(keys) < _MANY_KEYS or not is_large:
            return await self.current.get_many(storage, keys)
        from kvql_server.transaction.spilled_reading import stored_entries

        return await stored_entries(self.current, storage, keys)

    def share(self) -> SharedSnapshot:
        """Return the snapshot for a result that is read after the transaction has ended. The caller must call
        ``release`` on it."""
        if self._shared is None:
            self._shared = SharedSnapshot(self.current)
        self._shared.hold()
        return self._shared

    @property
    def has_cursors(self) -> bool:
        """Whether a result is still being read from the snapshot of the open transaction."""
        return self._shared is not None and self._shared.is_shared

    @property
    def is_held(self) -> bool:
        """Whether a result is still being read from the snapshot after ``close``."""
        return self._shared is not None and self._shared.is_held

    def newer(self) -> SharedSnapshot | None:
        """Return a snapshot of the newest commits at the transaction's own time, or None if there are no new ones."""
        snapshot = self.engine.snapshot(None, self.time)
        if snapshot.revision != self.current_at:
            return SharedSnapshot(snapshot)
        snapshot.close()
        return None

    def move(self, to: SharedSnapshot) -> SharedSnapshot:
        """Take over another snapshot, for which the guards must hold. Return the old one; the caller releases it."""
        old = self._shared or SharedSnapshot(self.current)
        self.current = self.with_columns(to.snapshot)
        self._shared = to
        self.revision = self.current.revision
        self.current_at = self.revision
        return old

    def close(self) -> None:
        if self._shared is not None:
            self._shared.release()
        else:
            self.current.close()
