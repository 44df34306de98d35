"""Make bulk commits on a server, while other clients go on reading and committing.

The worker writes the layers of the large namespaces before the revision is known. The commit gives up if one of these
changes meanwhile. Only the last step blocks the event loop: it saves the newest commits, adds the few other writes,
stamps the layers with the revision, and replaces MANIFEST.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final, TypeVar

from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.bulk import Bulk, SortedWrites
from kvql_server.engines.hashtable.layers.bulk import BulkGuards, BulkLayer, failure, system_writes
from kvql_server.engines.hashtable.layers.engine import LayeredEngine
from kvql_server.engines.hashtable.layers.stack import Stack

T = TypeVar("T")

_LAST_SAVES: Final = 2
"""The worker saves so often before the last step, which then has only the commits of a moment to save."""
_PAGE_GUARDS: Final = 4096
_WAIT_S: Final = 0.005
_ALL: Final = 2**62


class _Overtaken(Exception):
    """Another commit has changed a large namespace, or nobody waits for the bulk commit any more."""


class BulkServing(LayeredEngine):
    """The part of ``ServedEngine`` for bulk commits. While one ``has_worker``, upkeep must start no job."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.has_worker = False
        self._bulk_lock = asyncio.Lock()
        self._unfinished: BulkLayer | None = None
        self._is_abandoned = False

    async def commit_bulk(self, bulk: Bulk) -> base.CommitOutcome | None:
        store = self._store
        if not store.threads.may_wait:  # the statement runs alone
            return None
        guards = BulkGuards(store, bulk.revision)
        for at in range(0, len(bulk.transaction.guards), _PAGE_GUARDS):
            guards.add(bulk.transaction.guards[at : at + _PAGE_GUARDS])
            await bulk.pause()
        async with self._bulk_lock:
            while self.expire_due():
                await bulk.pause()
            if (conflict := guards.conflict()) is not None:
                return conflict
            self._drive_worker()  # so that a queue of bulk commits does not stop all upkeep
            self.has_worker = True
            self._is_abandoned = False
            store.freeze({one.namespace for one in bulk.namespaces if not one.is_small})
            try:
                return await self._write_bulk(bulk, guards)
            except _Overtaken:
                return None
            except OSError as e:
                raise failure(self._folder, e) from None
            finally:
                self.has_worker = False
                self._unfinished = None
                store.freeze(set())

    async def _write_bulk(self, bulk: Bulk, guards: BulkGuards) -> base.CommitOutcome:
        await self._in_worker(partial(self._save_and_merge, 0))
        large = [one for one in bulk.namespaces if not one.is_small]
        bulk = bulk._replace(check=partial(self._between_pages, bulk.check, large, self._saved))
        with closing(self._bulk_layer(bulk)) as layer:
            self._unfinished = layer
            if (duplicate := await self._in_worker(partial(layer.write_ahead, large))) is not None:
                return duplicate
            for _ in range(_LAST_SAVES):
                if self._store.revision > self._saved:
                    await self._in_worker(self.save)
            while self._store.backlog is not None or self.expire_due():
                await (bulk.pause() if self._store.backlog is None else self._store.backlog.ended())
            self._check()
            bulk.check()
            return guards.conflict() or self._last_step(layer, large)

    def _between_pages(self, check: Callable[[], None], large: list[SortedWrites], revision: int) -> None:
        check()
        tables = filter(None, [self._store.tables.get(one.namespace) for one in large])
        if self._is_abandoned or any(table.changed > revision for table in tables):
            raise _Overtaken
        if self._store.threads.is_working and self._is_log_long(_ALL, self._load_bytes):
            self.save()  # the loads of other clients would wait otherwise

    async def _in_worker(self, job: Callable[[], T]) -> T:
        result: Future[T] = Future()

        def run() -> None:
            try:
                result.set_result(job())
            except BaseException as e:  # noqa: BLE001 - the caller raises it again
                result.set_exception(e)

        await self._worker_ended()
        self._check()
        self._store.threads.start(run)
        try:
            await self._worker_ended()
        except asyncio.CancelledError:
            self._is_abandoned = True
            await self._worker_ended()
            raise
        finally:
            if self._store.threads.is_busy:  # it must not outlive its files, even after a second interruption
                self._is_abandoned = True
                self._finish_job()
        return result.result()

    async def _worker_ended(self) -> None:
        while self._store.threads.is_busy:
            self._drive_worker()
            await asyncio.sleep(_WAIT_S)

    def _last_step(self, layer: BulkLayer, large: list[SortedWrites]) -> int | base.Duplicate:
        store, log, bulk = self._store, self._log, layer.bulk
        if store.revision > self._saved:
            self.save()
        small = [*[one for one in bulk.namespaces if one.is_small], *system_writes(bulk)]
        layer.move_onto(self._stack, self._clock.now())
        if (duplicate := layer.write(small)) is not None:
            return duplicate
        log.flush()
        new = replace(layer.finish(), segments=())
        self._unfinished = None
        stack = Stack.open(self._folder.files, self._folder.path, new, self._stack.layers)
        self._switch_to(new)
        with self._fail_stop, store.mutex:
            self._stack = stack
            self._reserved = 0  # the old log had the reservation
            self._keeper.archive.follow(self._folder.manifest, stack)
            store.apply(list(_listed(small)), layer.meta, layer.revision)
            for index in bulk.built:
                self.indexes.keep(index)
            self._resident.install(stack, [one.namespace for one in large])
            log.skip(0, layer.revision)
        self.broken = None
        with suppress(OSError):  # so does the next save
            self._remove_unlisted(keeps_log=False)
        return layer.revision

    def _unlisted(self) -> list[str]:
        spared = set() if self._unfinished is None else self._unfinished.names
        return [name for name in super()._unlisted() if name not in spared]

    def _make_room(self) -> None:
        if self._unfinished is None:
            super()._make_room()


def _listed(namespaces: list[SortedWrites]) -> Iterator[base.Write]:
    for write in (write for one in namespaces for _, page in one.pages() for write in page):
        if type(write) is not base.Put:
            yield base.Delete(write.namespace, write.key)
        if isinstance(write, base.Put):
            yield base.Put(write.namespace, write.key, write.value, write.expires_at)
