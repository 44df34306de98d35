"""Remove pairs from a namespace with ``evict = TRUE`` until it is within its limits again.

The policy is segmented LRU, with the ghost list of 2Q:

- A read by key *marks* its pair (``catalog.cache_read_tracking``). Up to four fifths of the pairs keep their marks, and
  so stay.
- The other pairs leave in the order of their last writes. So pairs that nobody reads only displace each other.
- A miss of a key that was evicted lately marks it, too. So the marks of yesterday give way to new work.

No list has all pairs, because other programs write too, and a cache can be larger than the memory. Instead, a *hand*
goes round the keys, a few for each eviction, and puts unmarked pairs into a bounded queue. The oldest one in it leaves.

Eviction follows the commit that needs it. So a write that fails evicts nothing, and no transaction conflicts with its
own eviction.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import closing, nullcontext
from heapq import heappop, heappush
from typing import Final, NamedTuple

from kvql.errors import Error
from kvql_server.catalog.cache_read_tracking import Marks
from kvql_server.catalog.records import Quota
from kvql_server.collections.heads import members_bytes
from kvql_server.engines.admin_interface import ManagedEngine, file_reading
from kvql_server.engines.base import EngineError, Page, Pause, Unchanged
from kvql_server.engines.sizes import pair_bytes
from kvql_server.executor import on_demand
from kvql_server.model.validation import is_head
from kvql_server.system.logs import logger

MARKED_SHARE: Final = 0.8
QUEUE_PAIRS: Final = 16_384
SPARE_SHARE: Final = 64
SPARE_PAIRS: Final = 64
"""An eviction frees 1/64 of the limit for the next writes, but removes at most 64 pairs for that."""
COMMIT_PAIRS: Final = 512
COMMIT_BYTES: Final = 2 << 20
"""The most that one commit removes, apart from its last pair."""
_STEPS_AT_ONCE: Final = 12
"""A longer eviction lets other requests run, although they then see the namespace above its limit."""
_VAIN_LAPS: Final = 8
"""The laps without a removal after which marks give way. Two would do if no other process changed the pairs."""
_LOOKS_PER_VICTIM: Final = 16
_FIRST_LOOKS: Final = 512
_LOOK_BYTES: Final = 32 << 10
"""A *look* is the work of the hand for one pair. So many bytes count as one more."""


class Candidate(NamedTuple):
    revision: int
    key: str
    size: int
    is_collection: bool


class Queue:
    """Unmarked pairs that the hand has found. Others may have changed or removed them since."""

    def __init__(self, engine: ManagedEngine, storage: str, marks: Marks, hand: str) -> None:
        self._engine = engine
        self._storage = storage
        self._marks = marks
        self._hand = hand
        self._heap: list[Candidate] = []
        self._keys: set[str] = set()
        self._looks = _FIRST_LOOKS
        """The remaining budget for scanning keys, in looks. Each eviction adds to it."""
        self._is_new = True
        self.laps = 0

    async def take(self, newest: int) -> Candidate | None:
        """Take the oldest unmarked pair whose revision is at most ``newest``.

        If the queue has no such pair, scan a few more keys for the next call, and return None.
        """
        wanted = min(QUEUE_PAIRS, (self._engine.size(self._storage)[0] - len(self._marks)) // 2)
        last_lap = self.laps + 2  # the first lap may start in the middle of the keys
        while self._looks > 0 and self.laps < last_lap and (self._is_new or len(self._heap) <= wanted):
            await self._advance(newest)
        self._is_new = False
        while self._heap:
            oldest = heappop(self._heap)
            if oldest.revision <= newest and oldest.key not in self._marks:
                earned = _LOOKS_PER_VICTIM * (1 + oldest.size // _LOOK_BYTES)
                self._looks = min(self._looks, _FIRST_LOOKS) + earned
                return oldest
            self._keys.discard(oldest.key)
        await self._advance(newest)
        self._looks = max(self._looks, 0)  # a debt would keep the queue short
        return None

    def release(self, keys: Iterable[str]) -> None:
        """Let the hand find keys again that ``take`` has returned."""
        self._keys.difference_update(keys)

    async def _advance(self, newest: int) -> None:
        page = await self._read_page()
        if page is None:
            self._hand = ""
            self.laps += 1
            return
        self._hand = page.keys[-1] + "\0"
        for key, entry in page:
            size = pair_bytes(key, entry.value)
            self._looks -= 1 + size // _LOOK_BYTES
            if entry.revision <= newest and key not in self._keys and key not in self._marks:
                self._keys.add(key)
                heappush(
                    self._heap, Candidate(entry.revision, key, size + members_bytes(entry.value), is_head(entry.value))
                )

    async def _read_page(self) -> Page | None:
        files = file_reading(self._engine)
        # no other request should run, and see the namespace above its limit
        with nullcontext() if files is None else files.blocking(), closing(self._engine.snapshot()) as snapshot:
            async for page in snapshot.scan(self._storage, self._hand):
                if len(page):
                    return page
        return None


class Evictor:
    """Evicts from one namespace. Several requests may use it at the same time."""

    def __init__(
        self, engine: ManagedEngine, storage: str, marks: Marks, size: Callable[[], tuple[int, int]], hand: str
    ) -> None:
        """``size`` returns the pairs and bytes that count for the limits. The hand begins at the key ``hand``."""
        self.marks = marks
        self._engine = engine
        self._storage = storage
        self._size = size
        self._queue = Queue(engine, storage, marks, hand)
        self._leaving_pairs = 0
        self._leaving_bytes = 0
        """The size of the pairs that requests have chosen, but not removed yet."""
        self._has_failed = False

    async def evict(self, quota: Quota, newest: int, pause: Pause) -> None:
        """Evict pairs that were written up to the revision ``newest``. An error is only logged, because the caller's
        write is committed; the next write tries again."""
        try:
            while self._engine.expire_due() and self._exceeds(quota):
                await pause()
            await self._evict(quota, newest, pause)
        except (EngineError, Error) as e:
            if not self._has_failed:
                logger("kvql.server").warning("cannot evict from namespace %s: %s", quota.name, e)
            self._has_failed = True
        else:
            self._has_failed = False

    async def _evict(self, quota: Quota, newest: int, pause: Pause) -> None:
        queue = self._queue
        useful_lap = queue.laps
        steps = 0
        while self._exceeds(quota):
            steps += 1
            if steps > _STEPS_AT_ONCE:
                await pause()
            self.marks.keep_newest(int(max(self._size()[0] - 1, 0) * MARKED_SHARE))
            removed = await self._evict_some(quota, newest, pause)
            if removed:
                useful_lap = queue.laps
            elif queue.laps > useful_lap + _VAIN_LAPS:  # only marked pairs and the new ones are left
                if not self.marks:
                    return
                self.marks.keep_newest(len(self.marks) // 2)
                useful_lap = queue.laps

    async def _evict_some(self, quota: Quota, newest: int, pause: Pause) -> int:
        """Choose pairs for one commit, remove them, and return their number."""
        roomy = quota._replace(max_keys=_less_spare(quota.max_keys), max_bytes=_less_spare(quota.max_bytes))
        victims: dict[str, Candidate] = {}
        size = 0
        try:
            while len(victims) < COMMIT_PAIRS and size < COMMIT_BYTES:
                if not self._exceeds(roomy if len(victims) < SPARE_PAIRS else quota):
                    break
                victim = await self._queue.take(newest)
                if victim is None:
                    break
                victims[victim.key] = victim
                size += victim.size
                self._leaving_pairs += 1
                self._leaving_bytes += victim.size
            removed = await self._remove(list(victims.values()), pause) if victims else []
        finally:
            self._leaving_pairs -= len(victims)
            self._leaving_bytes -= size
            self._queue.release(victims)
        self.marks.note_evicted(removed, self._size()[0])
        return len(removed)

    async def _remove(self, victims: list[Candidate], pause: Pause) -> list[str]:
        """Remove those pairs that are unchanged since the hand found them, and return their keys."""
        plain = [Unchanged(self._storage, one.key, one.revision) for one in victims if not one.is_collection]
        removed = await self._engine.evict(plain) if plain else []
        for head in [Unchanged(self._storage, one.key, one.revision) for one in victims if one.is_collection]:
            if await on_demand.expiring.evict(self._engine, head, pause):
                removed.append(head)
        return [pair.key for pair in removed]

    def _exceeds(self, quota: Quota) -> bool:
        pairs, size = self._size()
        return not quota.allows(pairs - self._leaving_pairs, size - self._leaving_bytes)


def _less_spare(limit: int | None) -> int | None:
    return None if limit is None else limit - limit // SPARE_SHARE
