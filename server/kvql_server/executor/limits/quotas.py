"""Enforce the options ``max_keys`` and ``max_bytes`` of namespaces.

A commit that adds pairs or bytes to a full namespace is refused. Deletions, updates that do not grow, expiry and the
bookkeeping of jobs (``growth``) always work. A namespace with ``evict = TRUE`` refuses only a commit that exceeds a
limit alone: see ``eviction``.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.errors import Error, Reason
from kvql.language.names import sql_table
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Catalog, Quota
from kvql_server.engines import peers
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import MEMBERS, Pause, Put, Write, members_storage
from kvql_server.engines.sizes import pair_bytes
from kvql_server.executor import on_demand

if TYPE_CHECKING:
    from kvql_server.executor.limits.eviction import Evictor
    from kvql_server.executor.limits.growth import Growth

ERRORS_FACTOR: Final = 2
"""The error texts of jobs may take a queue or a store to this multiple of its limit, but no further."""
_EXPIRY_STEPS: Final = 4
"""How often the engine is asked to remove expired pairs before a write to a full namespace is refused. Each time takes
about a millisecond."""


class _Size(NamedTuple):
    pairs: int
    bytes: int


class Quotas:
    """Refuses commits that would exceed the quota of a namespace."""

    def __init__(self, engine: ManagedEngine, catalog: Catalog) -> None:
        self._engine = engine
        self._peers = peers.of(engine)
        self._catalog = catalog
        self._expected: dict[str, _Size] = {}
        """The size that each namespace will have after its unfinished large commits. The engine reports only the size
        before them."""
        self._unfinished = Counter[str]()
        """The number of unfinished large commits to each namespace with a quota."""
        self._evictors: dict[str, Evictor] = {}
        if self._peers is not None:
            self._peers.limit_keys(self._key_limit)

    def _key_limit(self, storage: str, pairs: int, added: int) -> int | None:
        """See ``peers.KeyLimit``."""
        quota = self._catalog.quotas.get(storage)
        if quota is None or quota.evicts or quota.max_keys is None:
            return None
        if pairs + added > quota.max_keys:
            raise _full(quota, pairs, quota.max_keys, "rows" if quota.is_table else "keys", "max_keys")
        return quota.max_keys

    def size(self, storage: str) -> tuple[int, int]:
        """Return the pairs and the bytes that count for the quota of a namespace."""
        if self._peers is not None and self._peers.is_in_unconfirmed_group:
            quota = self._catalog.quotas.get(storage)
            if quota is not None and not quota.evicts:
                raise peers.Alone  # other servers may have filled the namespace, and no guard would notice
        pairs, size = self._engine.size(storage)
        if self._catalog.has_collections:
            size += self._engine.size(members_storage(storage))[1]
        return pairs, size

    def fits(self, writes: Sequence[Write]) -> bool:
        """Return whether these writes would stay within all quotas even if each put were new. This reads no pair."""
        sizes: dict[str, tuple[int, int]] = {}
        for write in writes:
            storage = write.namespace.removesuffix(MEMBERS)
            if isinstance(write, Put) and (quota := self._catalog.quotas.get(storage)) is not None:
                pairs, size = sizes.get(storage) or self.size(storage)
                sizes[storage] = pairs + 1, size + pair_bytes(write.key, write.value)
                if not quota.allows(*sizes[storage]):
                    return False
        return not self._unfinished

    async def evict(self, written: Mapping[str, str], newest: int, pause: Pause) -> None:
        """Bring caches back to their limits after a commit. ``written`` maps its storages to one of its keys each.
        Pairs that were written after the revision ``newest`` stay."""
        for storage, key in written.items():
            quota = self._catalog.quotas.get(storage)
            if quota is None or not quota.evicts or storage in self._unfinished:
                continue  # an unfinished commit evicts at its end
            if self._peers is not None and self._peers.is_in_unconfirmed_group:
                self._peers.postpone(partial(self._evict_before, {storage: key}, pause))  # the size may be stale
            elif not quota.allows(*self.size(storage)):
                await self._evictor(storage, key).evict(quota, newest, pause)

    async def _evict_before(self, written: Mapping[str, str], pause: Pause, revision: int) -> None:
        await self.evict(written, revision - 1, pause)

    def _evictor(self, storage: str, key: str) -> Evictor:
        caches = self._catalog.caches
        evictor = self._evictors.get(storage)
        if evictor is None or evictor.marks is not caches[storage]:
            self._evictors = {name: one for name, one in self._evictors.items() if name in caches}
            # if each short program began at the first key, the last keys would stay for ever
            size = partial(self.size, storage)
            evictor = on_demand.eviction.Evictor(self._engine, storage, caches[storage], size, hand=key)
            self._evictors[storage] = evictor
        return evictor

    def concern(self, writes: Sequence[Write]) -> bool:
        """Return whether one of the namespaces that these writes change has a quota."""
        quotas = self._catalog.quotas
        return bool(quotas) and any(write.namespace in quotas for write in writes)

    def check(self, growth: Growth) -> None:
        """Raise error 53400 if a commit of this size would exceed a quota. No other request may run between this check
        and the commit."""
        self.make_room(growth)
        self._expect(growth)

    def has_room(self, growth: Growth) -> bool:
        return self._error(growth) is None

    def make_room(self, growth: Growth) -> None:
        """Remove expired pairs if a commit needs their space. Raise 53400 if it still does not fit."""
        error = self._error(growth)
        if error is not None:
            for _ in range(_EXPIRY_STEPS):
                if not self._engine.expire_due():
                    break
            error = self._error(growth)
        if error is not None:
            raise error

    def _expect(self, growth: Growth) -> None:
        for storage in self._expected.keys() & growth.pairs.keys():
            pairs, size = self._expected[storage]
            self._expected[storage] = _Size(pairs + growth.pairs[storage], size + growth.bytes[storage])

    def admits(self, storage: str, pairs: int, size: int) -> bool:
        """Return whether a namespace has space for this number of new pairs and bytes."""
        if storage not in self._catalog.quotas:
            return True
        growth = on_demand.growth.Growth()
        growth.pairs[storage] = growth.written_pairs[storage] = pairs
        growth.bytes[storage] = growth.written_bytes[storage] = size
        try:
            self.check(growth)
        except Error:
            return False
        return True

    @contextmanager
    def reserved(self, growth: Growth) -> Iterator[None]:
        """Check a large commit, and count its growth while it is being applied, so that other commits cannot use the
        same free space."""
        self.make_room(growth)  # first, because the expected size does not follow expiry
        storages = growth.pairs.keys() & self._catalog.quotas.keys()
        for storage in storages:
            self._unfinished[storage] += 1
            self._expected.setdefault(storage, _Size(*self.size(storage)))
        try:
            self._expect(growth)
            yield
        finally:
            for storage in storages:
                self._unfinished[storage] -= 1
                if not self._unfinished[storage]:
                    del self._unfinished[storage], self._expected[storage]

    def _error(self, growth: Growth) -> Error | None:
        """Return the error for the first quota that a commit of this size would exceed, or None."""
        for storage in growth.pairs.keys() & self._catalog.quotas.keys():
            quota = self._catalog.quotas[storage]
            if quota.evicts:
                grows = growth.pairs[storage] > 0 or growth.bytes[storage] > 0
                if grows and not quota.allows(growth.written_pairs[storage], growth.written_bytes[storage]):
                    return _too_large(quota, growth.written_pairs[storage], growth.written_bytes[storage])
                continue
            max_keys, max_bytes = quota.max_keys, quota.max_bytes
            pairs, size = self._expected.get(storage) or self.size(storage)
            if growth.pairs[storage] > 0 and max_keys is not None and pairs + growth.pairs[storage] > max_keys:
                return _full(quota, pairs, max_keys, "rows" if quota.is_table else "keys", "max_keys")
            if growth.bytes[storage] > 0 and max_bytes is not None and size + growth.bytes[storage] > max_bytes:
                return _full(quota, size, max_bytes, "bytes", "max_bytes")
            error_bytes = growth.error_bytes[storage]
            if error_bytes > 0 and max_bytes is not None and size + error_bytes > ERRORS_FACTOR * max_bytes:
                return _full(quota, size, max_bytes, "bytes", "max_bytes")
        return None


def _too_large(quota: Quota, pairs: int, size: int) -> Error:
    option = "max_bytes" if quota.allows(pairs, 0) else "max_keys"
    if option == "max_bytes":
        room = f"{quota.max_bytes:,} bytes, but this write alone needs {size:,}"
    else:
        room = f"{quota.max_keys:,} keys, but this write alone needs {pairs:,}"
    return errors.error(
        errors.LIMIT,
        f"namespace {quota.name} has room for {room}",
        hint="write less data at a time, or raise the limit: "
        f"ALTER NAMESPACE {sql_table(quota.name)} SET ({option} = …)",
        part=pb.PART_NAMESPACE,
    ).about(reason=Reason.NAMESPACE_QUOTA, subject=quota.name)


def _full(quota: Quota, used: int, most: int, what: str, option: str) -> Error:
    items = "rows" if quota.is_table else "pairs"
    return errors.error(
        errors.LIMIT,
        f"namespace {quota.name} has {used:,} of {most:,} {what}",
        hint=f"delete some {items}, or raise the limit: ALTER NAMESPACE {sql_table(quota.name)} SET ({option} = …)",
        part=pb.PART_NAMESPACE,
    ).about(reason=Reason.NAMESPACE_QUOTA, subject=quota.name)
