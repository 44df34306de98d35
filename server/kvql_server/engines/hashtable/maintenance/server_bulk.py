"""Run bulk commits on a server, while other clients keep reading and committing.

The worker writes the layers of the large namespaces before the revision is known. The commit gives up if one of these
changes meanwhile. Only the last step blocks the event loop: it saves the newest commits, adds the few other writes,
stamps the layers with the revision, and replaces MANIFEST.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from typing import Final, TypeVar

from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.bulk import Bulk, SortedWrites
from kvql_server.engines.hashtable.lsm.bulk import BulkGuards, BulkLayer
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.hashtable.maintenance.bulk import GivenUp
from kvql_server.engines.hashtable.maintenance.worker import Worker
from kvql_server.engines.hashtable.persistence import merges
from kvql_server.engines.hashtable.persistence.layers import LayerSaver

T = TypeVar("T")

_LAST_SAVES: Final = 2
"""The worker saves so often before the last step, which then has only the commits of a moment to save."""
_WAIT_S: Final = 0.005


class ServerHost:
    """Implements ``bulk.Host``."""

    def __init__(self, saver: LayerSaver, worker: Worker, is_save_urgent: Callable[[], bool]) -> None:
        self.saver = saver
        self.has_worker = False
        """Whether a bulk commit uses the worker, so that upkeep must start no job."""
        self._wal = saver.wal
        self._store = saver.store
        self._worker = worker
        self._is_save_urgent = is_save_urgent
        self._lock = asyncio.Lock()
        self._is_abandoned = False

    @asynccontextmanager
    async def turn(self, bulk: Bulk) -> AsyncIterator[None]:
        if not self._store.threads.may_wait:  # the statement runs alone
            raise GivenUp
        async with self._lock:
            while self._wal.expire_due():
                await bulk.pause()
            yield

    def is_alone(self, own_snapshots: int) -> bool:
        return len(self._store.readers) <= own_snapshots

    def early(self, bulk: Bulk) -> list[SortedWrites]:
        return [one for one in bulk.namespaces if not one.is_small]

    @asynccontextmanager
    async def new_layer(self, bulk: Bulk) -> AsyncIterator[BulkLayer]:
        saver = self.saver
        large = self.early(bulk)
        self._worker.drive()  # so that a queue of bulk commits does not stop all upkeep
        self.has_worker = True
        self._is_abandoned = False
        self._store.freeze({one.namespace for one in large})
        try:
            await self._in_worker(partial(merges.save_and_merge, saver, 0))
            check = partial(self._between_pages, bulk.check, large, saver.revision)
            with closing(saver.bulk_layer(bulk._replace(check=check))) as layer:
                saver.unfinished = layer
                yield layer
        finally:
            self.has_worker = False
            saver.unfinished = None
            self._store.freeze(set())

    def _between_pages(self, check: Callable[[], None], large: list[SortedWrites], revision: int) -> None:
        check()
        tables = filter(None, [self._store.tables.get(one.namespace) for one in large])
        if self._is_abandoned or any(table.changed > revision for table in tables):
            raise GivenUp
        if self._store.threads.is_working and self._is_save_urgent():
            self.saver.save()  # the loads of other clients would wait otherwise

    async def write_ahead(self, layer: BulkLayer, guards: BulkGuards) -> base.Conflict | base.Duplicate | None:
        saver = self.saver
        store = self._store
        bulk = layer.bulk
        if (duplicate := await self._in_worker(partial(layer.write_ahead, self.early(bulk)))) is not None:
            return duplicate
        for _ in range(_LAST_SAVES):
            if store.revision > saver.revision:
                await self._in_worker(saver.save)
        while store.backlog is not None or self._wal.expire_due():
            await (bulk.pause() if store.backlog is None else store.backlog.ended())
        # from here on, no other request runs until the commit has ended
        self._wal.check()
        bulk.check()
        if bulk.must_be_alone and not self.is_alone(own_snapshots=1):
            raise GivenUp
        if (conflict := guards.conflict()) is not None:
            return conflict
        time = self._wal.commit_time(bulk.transaction.began)
        if store.revision > saver.revision:
            saver.save()
        layer.move_onto(saver.stack, max(time, self._wal.clock.now()))
        return None

    def switch(self, layer: BulkLayer, late: Sequence[SortedWrites]) -> None:
        saver = self.saver
        wal = self._wal
        wal.log.flush()
        new = replace(layer.finish(), segments=())
        saver.unfinished = None
        stack = Stack.open(saver.folder.files, saver.folder.path, new, saver.stack.layers)
        saver.switch_to(new)
        with wal.fail_stop, self._store.mutex:
            self._show(layer, late, stack)
        wal.broken = None
        with suppress(OSError):  # the next save removes them, too
            saver.remove_unlisted(keeps_log=False)

    def _show(self, layer: BulkLayer, late: Sequence[SortedWrites], stack: Stack) -> None:
        """Apply the few writes as usual, and give the large namespaces new tables."""
        saver = self.saver
        saver.stack = stack
        saver.keeper.archive.follow(saver.folder.manifest, stack)
        self._store.apply(list(_listed(late)), layer.meta, layer.revision)
        for index in layer.bulk.built:
            self._store.indexes.keep(index)
        saver.resident.install(stack, [one.namespace for one in self.early(layer.bulk)], layer.with_deletions)
        self._wal.log.skip(0, layer.revision)

    async def _in_worker(self, job: Callable[[], T]) -> T:
        results: list[T] = []
        failures: list[BaseException] = []

        def run() -> None:
            try:
                results.append(job())
            except BaseException as e:  # noqa: BLE001 - the caller raises it again
                failures.append(e)

        await self._worker_ended()
        self._wal.check()
        self._store.threads.start(run)
        try:
            await self._worker_ended()
            if failures:
                raise failures[0]
            return results[0]
        except asyncio.CancelledError:
            self._is_abandoned = True
            await self._worker_ended()
            raise
        finally:
            if self._store.threads.is_busy:  # it must not outlive its files, even after a second interruption
                self._is_abandoned = True
                self._wal.finish_work()
            # The traceback refers to this list. That cycle would keep deleted layers open, and so the disk full.
            failures.clear()

    async def _worker_ended(self) -> None:
        while self._store.threads.is_busy:
            self._worker.drive()
            await asyncio.sleep(_WAIT_S)


def _listed(namespaces: Sequence[SortedWrites]) -> Iterator[base.Write]:
    for one in namespaces:
        for page in one.decoded():
            for write, is_new in zip(page.writes(one.namespace, base.Put), page.are_new, strict=True):
                if is_new:
                    yield base.Delete(write.namespace, write.key)
                yield write
