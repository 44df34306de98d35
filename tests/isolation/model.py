"""A model of the whole server in dictionaries: the result of every statement, and the pairs after it.

It is simple rather than fast: each transaction copies all pairs at BEGIN. It records its reads and writes. At COMMIT,
the reads decide whether there is a conflict, and the writes are applied to the current pairs.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

SECOND = 1_000_000
Now = Callable[[], int]


class Pair(NamedTuple):
    value: int
    version: int
    created: int
    updated: int
    expires: int | None
    comment: str | None
    revision: int


class Put(NamedTuple):
    value: int
    expires: int | None
    anew: bool
    """The transaction deleted the key before this write, so the pair starts with version 1."""


Space = dict[str, Pair]
Writes = dict[str, dict[str, Put | None]]


class Failed(Exception):
    """The statement fails with this SQLSTATE."""

    def __init__(self, sqlstate: str) -> None:
        super().__init__(sqlstate)
        self.sqlstate = sqlstate


class Model:
    """The namespaces with their default TTL (in seconds) and pairs. ``expire`` removes expired pairs."""

    def __init__(self, now: Now) -> None:
        self.now = now
        self.spaces: dict[str, Space] = {}
        self.ttl: dict[str, int | None] = {}
        self.born: dict[str, int] = {}
        self.changed: dict[str, dict[str, int]] = {}
        """For each namespace and key, the number of the commit that last changed, deleted or expired it."""
        self.commits = 0

    def create(self, space: str, ttl: int | None) -> None:
        """Create a namespace. Replaces an earlier one of this name."""
        self.commits += 1
        for key in self.spaces.get(space, {}):
            self.changed[space][key] = self.commits
        self.spaces[space], self.ttl[space], self.born[space] = {}, ttl, self.commits
        self.changed.setdefault(space, {})

    def expire(self) -> None:
        """Delete expired pairs in a commit of their own."""
        self.commits += 1
        for space, pairs in self.spaces.items():
            for key in [key for key, pair in pairs.items() if is_expired(pair.expires, self.now())]:
                del pairs[key]
                self.changed[space][key] = self.commits

    def live(self) -> dict[str, Space]:
        now = self.now()
        return {
            space: {key: pair for key, pair in pairs.items() if not is_expired(pair.expires, now)}
            for space, pairs in self.spaces.items()
        }

    def begin(self) -> Transaction:
        """Begin a transaction. Pairs that expired before cannot conflict with it."""
        self.expire()
        return Transaction(self)


def is_expired(expires: int | None, now: int) -> bool:
    return expires is not None and expires <= now


class Transaction:
    """A transaction, or a single statement outside one."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.time = model.now()
        self.commits = model.commits
        self.base = model.live()
        self.writes: Writes = {}
        self.cleared: set[str] = set()
        self.comment: str | None = None
        self.keys_read: set[tuple[str, str]] = set()
        self.ranges_read: set[tuple[str, str]] = set()
        """(namespace, prefix) of each range that was read."""
        self.spaces_used: set[str] = set()
        self.savepoints: list[tuple[str, Any]] = []

    # ── reads ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _own(self, space: str, key: str) -> tuple[bool, Pair | None]:
        if key in self.writes.get(space, {}):
            return True, self._pending(space, key)
        return space in self.cleared, None

    def _pending(self, space: str, key: str) -> Pair | None:
        put = self.writes[space][key]
        if put is None or is_expired(put.expires, self.time):
            return None
        before = None if put.anew or space in self.cleared else self.base[space].get(key)
        version, created = (1, self.time) if before is None else (before.version + 1, before.created)
        return Pair(put.value, version, created, self.time, put.expires, self.comment, 0)

    def get(self, space: str, key: str) -> Pair | None:
        decided, own = self._own(space, key)
        if decided:
            return own
        self.keys_read.add((space, key))
        return self.base[space].get(key)

    def scan(self, space: str, prefix: str = "") -> Space:
        self.ranges_read.add((space, prefix))
        keys = self.base[space].keys() | self.writes.get(space, {}).keys()
        seen = {}
        for key in sorted(keys):
            decided, own = self._own(space, key)
            pair = own if decided else self.base[space].get(key)
            if pair is not None and key.startswith(prefix):
                seen[key] = pair
        return seen

    # ── writes ────────────────────────────────────────────────────────────────────────────────────────────────

    def put(self, space: str, key: str, value: int, expires: int | None) -> None:
        own = self.writes.setdefault(space, {})
        before = own.get(key, Put(0, None, False))
        own[key] = Put(value, expires, before is None or before.anew or is_expired(before.expires, self.time))

    def delete(self, space: str, key: str) -> None:
        self.writes.setdefault(space, {})[key] = None

    def clear(self, space: str) -> None:
        self.writes.pop(space, None)
        self.cleared.add(space)

    def state(self) -> Any:
        return {s: dict(own) for s, own in self.writes.items()}, set(self.cleared), self.comment

    def restore(self, state: Any) -> None:
        writes, cleared, self.comment = state
        self.writes, self.cleared = {s: dict(own) for s, own in writes.items()}, set(cleared)

    # ── COMMIT ────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def writes_something(self) -> bool:
        return bool(any(self.writes.values()) or self.cleared)

    def conflicts(self) -> bool:
        """Return whether something that was read has changed. Transactions without writes never conflict."""
        self.model.expire()
        return self.writes_something and self._is_outdated()

    def move(self, unremoved: dict[str, Space]) -> None:
        """Move to the newest commits, which no read may contradict. ``unremoved`` are the pairs that have expired since
        BEGIN, but that the store still has. The transaction sees them, and their removal comes later."""
        model = self.model
        model.expire()
        late = [(space, key) for space, pairs in unremoved.items() for key in pairs]
        for space, key in late:
            model.changed[space][key] = 0
        assert not self._is_outdated(), "the snapshot has moved past a change of what was read"
        self.base = {space: pairs | unremoved[space] for space, pairs in model.live().items()}
        self.commits = model.commits
        model.commits += 1
        for space, key in late:
            model.changed[space][key] = model.commits

    def _is_outdated(self) -> bool:
        model = self.model
        return (
            any(model.born[space] > self.commits for space in self.spaces_used)
            or any(model.changed[space].get(key, 0) > self.commits for space, key in self.keys_read)
            or any(
                number > self.commits and key.startswith(prefix)
                for space, prefix in self.ranges_read
                for key, number in model.changed[space].items()
            )
        )

    def commit(self, revision: int) -> None:
        """Apply the writes to the current pairs."""
        model = self.model
        model.expire()
        model.commits += 1
        for space in self.cleared:
            for key in model.spaces[space]:
                model.changed[space][key] = model.commits
            model.spaces[space].clear()
        for space, own in self.writes.items():
            pairs = model.spaces[space]
            for key, put in own.items():
                old = pairs.get(key)
                if put is None:
                    if pairs.pop(key, None) is not None:
                        model.changed[space][key] = model.commits
                    continue
                model.changed[space][key] = model.commits
                now = model.now()
                version, created = (1, now) if old is None or put.anew else (old.version + 1, old.created)
                pairs[key] = Pair(put.value, version, created, now, put.expires, self.comment, revision)
