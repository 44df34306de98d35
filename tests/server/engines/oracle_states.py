"""The pairs of one namespace in a :class:`tests.server.engines.oracle.Oracle`, with the old entries that snapshots
and the history need."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import Final, TypeAlias

from kvql_server.engines.base import Removed, WholeEntry
from kvql_server.engines.index_entries import Index
from kvql_server.engines.journal import Journal
from kvql_server.engines.sizes import pair_bytes

TOMBSTONES_MAX: Final = 10_000
"""The number of removed keys that a namespace remembers. If there are more, it forgets those that no snapshot needs."""

States: TypeAlias = list[tuple[int, WholeEntry | Removed]]


class Namespace:
    """The pairs of a namespace: each key has the list of its entries, oldest first."""

    def __init__(self, journal: Journal, indexes: Mapping[Hashable, Index]) -> None:
        self.journal = journal
        self.indexes = indexes
        self.states: dict[str, States] = {}
        self.tombstones = 0
        self.tombstones_max = TOMBSTONES_MAX
        self.forgotten = 0  # removed keys may be forgotten if they were removed at this revision or earlier
        self.changed = 0
        self.bytes = 0
        self._sorted: list[str] | None = []

    def current(self, key: str) -> WholeEntry | None:
        states = self.states.get(key)
        state = states[-1][1] if states else None
        return state if isinstance(state, WholeEntry) else None

    def at(self, key: str, revision: int, time: int) -> WholeEntry | None:
        """Return the entry of ``key`` that a snapshot of ``revision`` sees, or None if it had expired at ``time``."""
        for written, entry in reversed(self.states.get(key, ())):
            if written <= revision:
                if not isinstance(entry, WholeEntry):
                    return None
                return entry if entry.expires_at is None or entry.expires_at > time else None
        return None

    def set(self, key: str, revision: int, entry: WholeEntry | Removed, oldest_open: int) -> None:
        before = _bytes(key, self.current(key))
        states = self.states.get(key)
        if states is None:
            states = self.states[key] = []
            self._sorted = None
        self.tombstones -= bool(states) and isinstance(states[-1][1], Removed)
        if states and states[-1][0] == revision:
            states.pop()  # if a transaction writes a key several times, keep only the last write
        while len(states) > 1 and states[1][0] <= oldest_open:
            del states[0]
        if not (isinstance(entry, Removed) and states and isinstance(states[-1][1], Removed)):
            states.append((revision, entry))
        if len(states) == 2 and states[0][0] <= oldest_open and revision <= oldest_open:
            del states[0]
        self.tombstones += isinstance(states[-1][1], Removed)
        self.bytes += _bytes(key, entry) - before
        self.changed = revision

    def ordered(self) -> list[str]:
        if self._sorted is None:
            self._sorted = sorted(self.states)
        return self._sorted

    def forget(self, oldest_open: int) -> None:
        """Free removed keys and old entries that no snapshot of the revision ``oldest_open`` or later can see."""
        for states in self.states.values():
            while len(states) > 1 and states[1][0] <= oldest_open:
                del states[0]
        removed = [
            key
            for key, states in self.states.items()
            if isinstance(states[-1][1], Removed) and states[-1][0] <= oldest_open
        ]
        for key in removed:
            self.forgotten = max(self.forgotten, self.states.pop(key)[-1][0])
        self.tombstones -= len(removed)
        # The history may still need many removed keys. Raise their limit, so that not every commit searches all keys
        # again.
        self.tombstones_max = max(TOMBSTONES_MAX, 2 * self.tombstones)
        self._sorted = None


def _bytes(key: str, state: WholeEntry | Removed | None) -> int:
    return pair_bytes(key, state.value) if isinstance(state, WholeEntry) else 0
