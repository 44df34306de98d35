"""Remove the members of collections that have expired or were evicted.

The engine removes only the head. But each collection with a time to live has two more pairs, its *schedule*: one under
its time, and one under its key. They go last, so the removal continues after a crash. A new collection with the same
key finds the second one, and deletes the remaining members itself.

``Engine.evict`` spares a pair that was written again. So nothing here conflicts with a client, or with another server.
"""

from __future__ import annotations

import math
from contextlib import closing
from typing import Final, NamedTuple

from kvql_server.catalog.records import Catalog
from kvql_server.collections import layout
from kvql_server.collections.member_pairs import PAGE, MemberPairs
from kvql_server.engines.admin_interface import file_reading
from kvql_server.engines.base import Engine, Pause, Snapshot, StoreFull, Unchanged, members_storage
from kvql_server.engines.sizes import pair_bytes
from kvql_server.model.validation import is_head
from kvql_server.request.running_request import Work
from kvql_server.transaction import Transaction

EVICTED: Final = 0
"""In a schedule, this time says that the head must go too, unless it was written since."""
LOOK_US: Final = 1_000_000
_FEW_STEPS: Final = 8
_COMMIT_BYTES: Final = 2 << 20
_BEFORE_ALL: Final = 1
"""A snapshot at this time also shows the pairs that have expired, but are not removed yet."""


class Removal(NamedTuple):
    """The progress with one collection. It counts only while its schedule has this ``revision``."""

    storage: str
    key: str
    revision: int = 0
    start: str = ""


class Sweeper:
    """Finds and removes the members that are due, in all namespaces of a store."""

    def __init__(self, engine: Engine, catalog: Catalog) -> None:
        self._engine = engine
        self._files = file_reading(engine)
        self._catalog = catalog
        self._due: list[Removal] = []
        self._look_at = 0
        self._quiet: dict[str, tuple[int | None, float]] = {}
        """For each storage: the last change of its members, and the first time in its schedules then."""

    async def is_due(self, now: int, *, at_once: bool = False) -> bool:
        """Return whether ``step`` has work. This only reads, and looks once a second unless ``at_once`` is set."""
        if self._due or (now < self._look_at and not at_once):
            return bool(self._due)
        self._look_at = now + LOOK_US
        storages = [storage for storage, record in self._catalog.records.items() if record.has_collections]
        self._quiet = {storage: self._quiet.get(storage, (None, 0)) for storage in storages}
        with closing(self._engine.snapshot(None, now)) as snapshot:
            for storage, (seen, first) in list(self._quiet.items()):
                changed = snapshot.changed(members_storage(storage))
                if changed is None or changed != seen or first <= snapshot.time:
                    due, first = await _scheduled(snapshot, storage)
                    self._due += due
                    self._quiet[storage] = changed, first
        return bool(self._due)

    async def step(self, now: int) -> bool:
        """Make one small commit. Return whether there may be more to do now."""
        if not await self.is_due(now):
            return False
        if self._engine.expire_due():  # the heads go first
            return True
        if self._files is not None and self._files.is_overrun():  # only a save frees the memory of the removals
            return False
        removal = self._due.pop()
        try:
            rest = await _remove_some(self._engine, removal)
        except StoreFull:
            return False
        if rest is not None:
            self._due.append(rest)
            self._look_at = 0
        return True


async def _scheduled(snapshot: Snapshot, storage: str) -> tuple[list[Removal], float]:
    """Return some collections that are due, and the first time of all schedules."""
    prefix = layout.EXPIRY_BY_TIME
    async for page in snapshot.scan(members_storage(storage), prefix, prefix + layout.AFTER):
        if len(page):
            due = [Removal(storage, entry.value) for key, entry in page if layout.expiry_in(key) <= snapshot.time]
            return due, layout.expiry_in(page.keys[0])
    return [], math.inf


async def _remove_some(engine: Engine, removal: Removal) -> Removal | None:
    """Take the next step with one collection, and return the progress. Return None if no step is possible."""
    storage, key, revision, start = removal
    members = members_storage(storage)
    with closing(engine.snapshot(None, _BEFORE_ALL)) as snapshot:
        schedule = await snapshot.get(members, layout.EXPIRY_BY_KEY + key)
        if schedule is None:
            return None
        time = schedule.value
        assert isinstance(time, int)
        head = await snapshot.get(storage, key)
        if head is not None and is_head(head.value):
            if time != EVICTED:
                return None
            if head.revision > schedule.revision:
                await _reschedule(engine, Unchanged(storage, key, head.revision), head.expires_at)
                return None
            return removal if await engine.evict([Unchanged(storage, key, head.revision)]) else None
        first, end = layout.key_range(key)
        pairs, is_last = await _next_pairs(snapshot, members, start if revision == schedule.revision else first, end)
    start = end if is_last else pairs[-1].key + "\0"
    if is_last:
        names = layout.EXPIRY_BY_KEY + key, layout.expiry_key(time, key)
        pairs += [Unchanged(members, name, schedule.revision) for name in names]
    return Removal(storage, key, schedule.revision, start) if await engine.evict(pairs) else None


async def _next_pairs(snapshot: Snapshot, members: str, start: str, end: str) -> tuple[list[Unchanged], bool]:
    """Return the pairs for one commit, and whether the range has no others."""
    pairs: list[Unchanged] = []
    size = 0
    async for page in snapshot.scan(members, start, end):
        for key, entry in page:
            pairs.append(Unchanged(members, key, entry.revision))
            size += pair_bytes(key, entry.value)
            if len(pairs) == PAGE or size > _COMMIT_BYTES:
                return pairs, False
    return pairs, True


async def _reschedule(engine: Engine, head: Unchanged, time: int | None) -> bool:
    """Commit another schedule for a collection. Return False if its head has changed."""
    with closing(Transaction(engine, "")) as transaction:
        entry = await transaction.get(head.namespace, head.key)
        if entry is None or entry.revision != head.revision:
            return False
        await MemberPairs(transaction, Work(math.inf), head.namespace, head.key).set_expiry(time)
        return type(await transaction.commit_own_records()) is int


async def evict(engine: Engine, head: Unchanged, pause: Pause) -> bool:
    """Remove a whole collection as if it had expired. Return False if its head has changed."""
    if not await _reschedule(engine, head, EVICTED):
        return False
    steps = 0
    removal = await _remove_some(engine, Removal(head.namespace, head.key))
    while removal is not None:
        steps += 1
        if steps > _FEW_STEPS:  # a small collection goes before another request sees the namespace above its limit
            await pause()
        removal = await _remove_some(engine, removal)
    return steps > 0


async def remove_few(engine: Engine, storage: str) -> None:
    """Remove some expired members at once, because a write needs their space."""
    with closing(engine.snapshot()) as snapshot:
        due, _ = await _scheduled(snapshot, storage)
    for _ in range(_FEW_STEPS):
        if due and not engine.expire_due() and (rest := await _remove_some(engine, due.pop())) is not None:
            due.append(rest)
