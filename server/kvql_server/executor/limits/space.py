"""Keep the store smaller than the setting ``max_bytes``.

Current pairs may use four fifths of this size. History and dropped namespaces may use the rest. If they need more, some
of them are deleted, always from the user who has the most. So a user with much data cannot cause the history of others
to be deleted.

The limit applies only to statements of users, not to logins or the removal of expired pairs. All sizes are estimates.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import asynccontextmanager, closing, nullcontext
from heapq import heappush, nlargest
from time import monotonic
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.errors import Reason
from kvql_server.catalog.records import DROPPED, Catalog
from kvql_server.engines import admin_interface
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import MEMBERS, READS, SYSTEM_NAMESPACE, Pause, Put, PutRun, Write, members_storage
from kvql_server.engines.sizes import pair_bytes, run_bytes
from kvql_server.executor import on_demand
from kvql_server.executor.limits.quotas import ERRORS_FACTOR, Quotas
from kvql_server.system.logs import logger

if TYPE_CHECKING:
    from kvql_server.executor.limits.growth import Growth

PAGE_BYTES: Final = 1 << 20
PAGE_NAMESPACES: Final = 64
"""The limits for one step of deleting old data: a mebibyte, and 64 namespaces. Other requests run between two steps."""


def _size(writes: Iterable[Write]) -> int:
    return sum([pair_bytes(write.key, write.value) for write in writes if isinstance(write, Put)])


class Space:
    """Refuses commits that would make the store larger than ``max_bytes`` or exceed the quota of a namespace. Removes
    old data above ``max_bytes``; 0 means no limit."""

    def __init__(self, engine: ManagedEngine, catalog: Catalog, max_bytes: int) -> None:
        self._engine = engine
        self._catalog = catalog
        self._quotas = Quotas(engine, catalog)
        self.limit(max_bytes)
        self._dropped_bytes = 0
        """The size, in bytes, of the pairs in dropped namespaces when it was last measured."""
        self._histories: dict[str, list[str]] = {}
        """For each namespace at that time: its storage, and that of its members if it has any."""
        self.newest_history: dict[str, int] = {}
        """For each storage, the bytes of history of the last large commit. They are the last to be deleted."""
        self._was_full = False
        self._disk_look_s = 0.0

    def limit(self, max_bytes: int) -> None:
        self._pairs_max = max_bytes * 4 // 5
        self._max_bytes = max_bytes

    # ── before a commit ───────────────────────────────────────────────────────────────────────────────────────

    @property
    def is_limited(self) -> bool:
        """Whether the store or a namespace has a limit, so that commits must be checked."""
        return bool(self._max_bytes or self._catalog.quotas)

    @property
    def history_capacity(self) -> int | None:
        """The part of ``max_bytes`` that no pairs take, not even dropped ones. It is None without this setting."""
        return self._max_bytes - self._engine.pair_bytes if self._max_bytes else None

    def history_room(self, storages: Collection[str], added_bytes: int) -> int | None:
        """Return the part of ``max_bytes`` that some storages can keep for their history, once the pairs have grown.

        Older history gives way, but other users keep their fair share.
        """
        if not self._max_bytes:
            return None
        from kvql_server.engines.history_limits import fair_share

        held = self._by_owner(self._look())
        for storage in storages:
            del held[self._owner(storage.removesuffix(MEMBERS))]
        return fair_share(self._max_bytes - min(self._live + added_bytes, self._pairs_max), held.values())

    def fits(self, writes: Sequence[Write]) -> bool:
        """Return whether it is quickly seen that these writes need neither a refusal nor an eviction."""
        return not (self._max_bytes and self._is_near(_size(writes))) and self._quotas.fits(writes)

    async def admit(self, writes: Sequence[Write]) -> None:
        """Raise error 53400 if the store or a namespace has no space for these writes. Call this right before the
        commit."""
        if self.fits(writes):
            return
        if self._catalog.has_collections:
            await self._remove_expired_members({write.namespace for write in writes})
        is_near, concerns = self._is_near(_size(writes) if self._max_bytes else 0), self._quotas.concern(writes)
        if is_near or concerns:
            growth = await self.growth_of(writes)
            if is_near:
                self._check(growth)
            if concerns:
                self._quotas.check(growth)

    async def growth_of(self, writes: Sequence[Write]) -> Growth:
        """Measure what a commit of these writes would add."""
        growth: Growth = on_demand.growth.Growth(self._catalog.records)
        await growth.add(self._engine, writes)
        return growth

    async def _remove_expired_members(self, storages: Iterable[str]) -> None:
        """Free a little space in the namespaces with quotas. In a program, the next sweep may be far away."""
        for storage in self._catalog.quotas.keys() & storages:
            if self._engine.size(members_storage(storage))[0]:
                await on_demand.expiring.remove_few(self._engine, storage)

    @asynccontextmanager
    async def admitted(self, pages: Callable[[], Iterable[Sequence[Write]]], pause: Pause) -> AsyncIterator[None]:
        """Raise error 53400 if there is no space for the writes of a large commit. Make the commit inside the ``with``
        block. Count the writes in small portions, and call ``pause`` in between, so that other requests can run."""
        size, concerns = 0, False
        for page in pages():
            size += _size(page) if self._max_bytes else 0
            concerns = concerns or self._quotas.concern(page)
            await pause()
        if not self._is_near(size) and not concerns:
            yield
            return
        growth = on_demand.growth.Growth(self._catalog.records)
        for page in pages():
            await growth.add(self._engine, page)
            await pause()
        if self._is_near(size):
            self._check(growth)
        newest = self._revision()
        with self._quotas.reserved(growth):
            yield
        await self._quotas.evict(dict.fromkeys(+growth.written_pairs, ""), newest, pause)

    async def check_quotas(self, pages: Iterable[Sequence[Write]], pause: Pause) -> None:
        """Raise error 53400 if these writes would exceed a quota. Reserve no space, and evict nothing."""
        quotas = self._catalog.quotas
        if not quotas:
            return
        growth = on_demand.growth.Growth(self._catalog.records)
        for page in pages:
            limited = [write for write in page if write.namespace.removesuffix(MEMBERS) in quotas]
            await growth.add(self._engine, limited)
            await pause()
        if self._quotas.has_room(growth):
            return
        sharing = admin_interface.sharing(self._engine)
        with nullcontext(True) if sharing is None else sharing.writing() as may_write:
            if not may_write:  # the sizes may include expired data, which the real write would remove
                return
            if self._catalog.has_collections:
                await self._remove_expired_members(growth.pairs)
            self._quotas.make_room(growth)

    @asynccontextmanager
    async def evicting(self, writes: Sequence[Write] | PutRun, pause: Pause) -> AsyncIterator[None]:
        """Evict from the caches that these writes have filled. Commit them inside the ``with`` block."""
        if isinstance(writes, PutRun):
            written = {writes.namespace: writes.keys[-1]} if writes.keys else {}
        else:
            written = {write.namespace: write.key for write in writes if isinstance(write, Put)}
        newest = self._revision()
        yield
        await self._quotas.evict(written, newest, pause)

    def _revision(self) -> int:
        with closing(self._engine.snapshot()) as snapshot:
            return snapshot.revision

    async def admit_run(self, run: PutRun) -> None:
        """Raise error 53400 unless there is space for a run, whichever of its statements succeed. This reads no pair
        if they would all fit as new ones."""
        size = run_bytes(run.keys, run.values)
        is_near = self._is_near(size)
        if not is_near and self._quotas.admits(run.namespace, len(run.keys), size):
            return
        growth = on_demand.growth.Growth(self._catalog.records)
        await growth.add_most(self._engine, run)
        if is_near:
            self._check(growth)
        self._quotas.check(growth)

    def _is_near(self, size: int) -> bool:
        """Return whether ``size`` more bytes could exceed the limit of the store, so that a commit must be measured."""
        return bool(self._max_bytes and size) and self._live + size > self._pairs_max

    @property
    def _live(self) -> int:
        return self._engine.pair_bytes - self._dropped_bytes

    def _check(self, growth: Growth) -> None:
        if self._has_room(growth):
            return
        self._look()  # measure the size of the store again, because it may have changed since the last measurement
        if self._has_room(growth):
            return
        if not self._was_full:
            self._was_full = True
            logger("kvql.server").warning(
                "the store is full: rejected a write that would take the data above %s bytes "
                "(80%% of max_bytes; about %s are in use)",
                f"{self._pairs_max:,}", f"{self._live:,}",
            )  # fmt: skip
        raise errors.error(
            errors.LIMIT,
            f"the store is full: this write would take the data above {self._pairs_max:,} bytes (80% of "
            f"max_bytes; about {self._live:,} are in use)",
            hint="nothing was written; free some space with DELETE, TRUNCATE or DROP NAMESPACE, or raise max_bytes",
        ).about(reason=Reason.STORE_FULL)

    def _has_room(self, growth: Growth) -> bool:
        total = growth.user_bytes + growth.system_bytes
        error_bytes = growth.error_bytes.total()
        if error_bytes > 0 and self._live + total + error_bytes > ERRORS_FACTOR * self._pairs_max:
            return False
        if total <= 0 or growth.makes_room:
            return True
        if growth.user_bytes > 0 or total > on_demand.growth.RECORD_BYTES:
            return self._live + total <= self._pairs_max
        # a commit that only adds a small record of the server may exceed the limit a little
        return self._live + total <= self._pairs_max + self._max_bytes // 20

    # ── upkeep ────────────────────────────────────────────────────────────────────────────────────────────────

    def _look(self) -> dict[str, int]:
        """Measure the size of the store again. Returns for each namespace the number of bytes of old data that could be
        deleted."""
        kept = self._catalog.dropped_storages
        spare = Counter[str]()
        self._dropped_bytes = 0
        self._histories = {}
        for name, pairs, history in self._engine.usage():
            storage = name.removesuffix(MEMBERS).removesuffix(READS)
            if storage in kept:
                self._dropped_bytes += pairs
                spare[storage] += pairs + history
            elif storage != SYSTEM_NAMESPACE:
                spare[storage] += history
                self._histories.setdefault(storage, []).append(name)
        return spare

    async def make_room(self) -> bool:
        """Delete some history or dropped namespaces if they take too much memory. Returns whether there is more to
        delete now."""
        if self._catalog.dropped_storages and (storage := self._in_the_way()) is not None:
            return await self._remove_early(storage, "the disk is full")
        if not self._max_bytes:
            return False
        spare = self._look()
        if self._live < self._pairs_max * 19 // 20:
            self._was_full = False
        excess = sum(spare.values()) - (self._max_bytes - min(self._live, self._pairs_max))
        if excess <= 0:
            return False
        held = self._by_owner(spare)
        # a namespace that was removed permanently has no owner, so its history is deleted first
        most = "" if held[""] else max(held, key=held.__getitem__)
        second = max((size for owner, size in held.items() if owner != most), default=0)
        left = min(excess, PAGE_BYTES, held[most] - second) if most else min(excess, PAGE_BYTES)
        theirs = [storage for storage in spare if self._owner(storage) == most]
        older = {storage: spare[storage] - self.newest_history.get(storage, 0) for storage in theirs}
        theirs = [storage for storage in theirs if older[storage] > 0] or theirs
        for storage in nlargest(PAGE_NAMESPACES, theirs, key=older.__getitem__):
            if not await self._remove_some(storage):
                return False
            left -= spare[storage]
            if left <= 0:
                break
        return True

    def _by_owner(self, sizes: dict[str, int]) -> Counter[str]:
        held = Counter[str]()
        for storage, size in sizes.items():
            held[self._owner(storage)] += size
        return held

    def _in_the_way(self) -> str | None:
        """Return the largest dropped namespace, if writes need its disk space. Look only once a second."""
        files = admin_interface.archiving(self._engine)
        if files is None or monotonic() < self._disk_look_s:
            return None
        self._disk_look_s = monotonic() + 1
        dropped = self._catalog.dropped_storages
        largest = max([*dropped, *map(members_storage, dropped)], key=lambda storage: self._engine.size(storage)[1])
        return largest.removesuffix(MEMBERS) if files.needs_space_of(largest) else None

    def _owner(self, storage: str) -> str:
        return self._catalog.owners.get(storage, "")

    async def _remove_some(self, storage: str) -> bool:
        """Delete some history of a namespace, or everything if the namespace was dropped. Returns False if nothing can
        be deleted now."""
        if storage not in self._catalog.dropped_storages:
            for name in self._histories.get(storage, ()):
                self._engine.trim_history(name)
            return True
        return await self._remove_early(storage, "max_bytes has been reached")

    async def _remove_early(self, storage: str, why: str) -> bool:
        key = self._catalog.dropped_storages[storage]
        name = key.removeprefix(DROPPED).partition("/")[0]
        logger("kvql.server").warning(
            "%s: removing dropped namespace %s (owned by %s) early", why, name, self._owner(storage)
        )
        heappush(self._catalog.ends, (0, key))
        return await on_demand.dropped.remove_due(self._engine, self._catalog)
