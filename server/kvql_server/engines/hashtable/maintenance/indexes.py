"""Build large indexes on disk, and save them as soon as they are committed.

1. ``lsm.index_build`` writes the entries to staged layers in a temporary file. It reads only the store's layers, so
   other writers can continue. Further passes catch up with them, until few changes are left.
2. ``pending_index`` lets the transaction use these layers, and checks the last changes for duplicates.
3. The transaction commits. Only the index's definition goes into the log.
4. ``persistence.new_indexes`` adds the layers to MANIFEST. An embedded store does this before it releases the write
   lock, so other processes learn of the index and its layers together.

An index is derived data. So if there is no disk space for step 1 or 4, it is built in memory instead.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from kvql import errors
from kvql.support.stepping import step
from kvql_server.engines import base
from kvql_server.engines.hashtable.lsm.index_build import IndexBuild, Pass
from kvql_server.engines.hashtable.lsm.stored_index import section_name
from kvql_server.engines.hashtable.maintenance import scheduling_inputs
from kvql_server.engines.hashtable.maintenance.pending_index import PendingIndex
from kvql_server.engines.hashtable.persistence import new_indexes
from kvql_server.system.logs import logger

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.persistence.layers import LayerSaver
    from kvql_server.engines.index_builds import BuildRequest, Locks, Work
    from kvql_server.engines.index_entries import Index

_LOGGER_NAME: Final = "kvql_server.engines.hashtable.upkeep.indexes"
"""The module's former name, which logging configurations may refer to."""

FEW_CHANGES: Final = 256
"""The number of changed pairs that can be handled while writers wait."""
_PASSES_MAX: Final = 8
"""After this many passes, a build stops trying to overtake the other writers."""
_FEW_BYTES: Final = 4 << 20
"""The size of the layers that can be copied while writers wait."""
_SLICE_S: Final = 0.02
_REWRITE_WAIT_S: Final = 600.0
"""How long a concurrent build waits for another process to finish rewriting the files, as VACUUM does."""
_NO_TEMPORARY_SPACE: Final = (errors.DISK_FULL, errors.OTHER_SYSTEM, errors.LIMIT)


class Host(Protocol):
    """The runner of an embedded store or a server. The coroutines of an embedded store never suspend."""

    @property
    def saver(self) -> LayerSaver: ...

    def can_change_files(self) -> bool:
        """Return whether MANIFEST could be changed now, without waiting for other long work."""

    async def save_log(self, pause: base.Pause) -> None:
        """Save all commits as layers, and log any failure. ``pause`` is awaited once writers needn't be blocked."""

    async def change_files(self, job: Callable[[], None]) -> None:
        """Run a job while nothing else changes MANIFEST, and log any failure."""


class IndexBuilder:
    """Implements ``index_builds.IndexBuilder``."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._ahead: dict[Work, IndexBuild] = {}
        """The builds of ``building_ahead`` that their statements haven't taken yet."""
        self._locks: dict[Work, Locks] = {}
        """The locks of the statements that are inside ``admitting_threads``."""

    def is_large(self, namespace: str) -> bool:
        table = self._host.saver.store.tables.get(namespace)
        return table is not None and table.weight >= scheduling_inputs.NEW_INDEX_PAIRS

    def _suits(self, request: BuildRequest) -> bool:
        saver = self._host.saver
        threads = saver.store.threads
        conversion = request.definition.conversion
        if conversion is not None and not conversion.is_committed:
            return False  # the terms depend on a revision that isn't known yet
        if request.definition.name in saver.store.indexes.of(request.namespace):
            return False  # the engine has this index already
        if threads.is_on and not threads.may_wait:
            return False  # the statement runs alone, so it can't wait for the worker
        return self.is_large(request.namespace)

    def _new_build(self, request: BuildRequest) -> IndexBuild:
        return IndexBuild(request.namespace, request.definition, self._host.saver.folder, request.temporary())

    def _has_layers(self, namespace: str) -> bool:
        """Return whether the newest layers and the unsaved keys make up the namespace. After TRUNCATE they don't."""
        saver = self._host.saver
        table = saver.store.table(namespace)
        table.check_whole()
        is_current = table.born <= saver.stack.revision <= saver.store.revision
        return is_current and saver.is_converted and namespace in saver.stack.sections

    def _unsaved(self, namespace: str) -> int:
        """Count the keys that have changed since the newest layers."""
        saver = self._host.saver
        saved = saver.stack.revision
        return sum(revision > saved for revision in saver.store.table(namespace).all_unsaved().values())

    def _needs_save(self, namespace: str) -> bool:
        return not self._has_layers(namespace) or self._unsaved(namespace) > FEW_CHANGES

    # ── inside a statement ────────────────────────────────────────────────────────────────────────────────────

    async def build(self, request: BuildRequest) -> Index | None:
        if not self._suits(request):
            return None
        with _unless_out_of_space():
            ahead = self._take_ahead(request)
            build = ahead or self._new_build(request)
            index = None
            try:
                if await self._catch_up(build, request.work, may_save=ahead is None):
                    index = self._install(build, request)
            finally:
                if index is None:
                    _abandon(build)
            return index
        return None

    @contextmanager
    def admitting_threads(self, work: Work, locks: Locks) -> Iterator[None]:
        self._locks[work] = locks
        try:
            yield
        finally:
            del self._locks[work]

    def _take_ahead(self, request: BuildRequest) -> IndexBuild | None:
        """Return the statement's earlier build, unless the table has been replaced or altered in a way that matters."""
        build = self._ahead.get(request.work)
        if build is None or build.namespace != request.namespace:
            return None
        built = build.definition
        if (built.form, built.conversion) != (request.definition.form, request.definition.conversion):
            return None
        return self._ahead.pop(request.work)

    async def _catch_up(self, build: IndexBuild, work: Work, *, may_save: bool) -> bool:
        """Make passes until the build has the newest layers. Return False if these can't be used."""
        for _ in range(_PASSES_MAX):
            if may_save and self._needs_save(build.namespace) and self._host.can_change_files():
                with work.untimed():
                    # in a program, no commit may come between the new log file and the save
                    await self._host.save_log(work.turn if self._host.saver.store.threads.is_on else base.at_once)
            if not self._has_layers(build.namespace):
                return False
            revision = self._host.saver.store.revision
            current = build.begin_pass(self._host.saver.stack)
            if work in self._locks:
                self._locks[work].admit_threads(partial(step, self._run_pass(current, work)))
            else:
                await self._run_pass(current, work)
            saver = self._host.saver  # another thread may have reloaded the store
            if saver.resident.stack.revision > build.staged.revision:
                continue  # the tables no longer know which keys have changed since this pass
            if saver.store.revision == revision or self._lag(build) <= FEW_CHANGES:
                break
        return True

    def _lag(self, build: IndexBuild) -> int:
        return build.lag(self._host.saver.stack) + self._unsaved(build.namespace)

    async def _run_pass(self, current: Pass, work: Work) -> None:
        await self._run(current.read(), work)
        with work.untimed():
            await self._run(current.write(), work)

    async def _run(self, steps: Iterator[None], work: Work) -> None:
        """Exhaust an iterator. A server does this in a thread."""
        while await self._host.saver.store.threads.read(partial(_run_slice, steps)):
            await work.turn()
        work.check()

    def _install(self, build: IndexBuild, request: BuildRequest) -> Index | None:
        saver = self._host.saver
        indexes = saver.store.indexes
        if request.definition.name in indexes.of(build.namespace):
            return None  # another transaction is creating the same index, and the two share it
        index = indexes.reserve(build.namespace, request.definition)
        is_usable = False
        try:
            pending = PendingIndex(saver, index, build)
            pending.find_duplicate()
            is_usable = index.complete and pending.is_conclusive
        finally:
            if not is_usable:
                indexes.release(index)
        return index if is_usable else None

    # ── before a statement, in an embedded store ──────────────────────────────────────────────────────────────

    @contextmanager
    def building_ahead(self, request: BuildRequest, locks: Locks) -> Iterator[None]:
        build = None
        is_built = False
        try:
            if self._suits(request):
                with _unless_out_of_space():
                    build = self._new_build(request)
                    self._build_concurrently(build, request.work, locks)
                    self._ahead[request.work] = build
                    is_built = True
                if not is_built:
                    locks.block_writers()
            yield
        finally:
            is_taken = is_built and self._ahead.pop(request.work, None) is None
            if build is not None and not is_taken:
                _abandon(build)

    def _build_concurrently(self, build: IndexBuild, work: Work, locks: Locks) -> None:
        """Make passes without any lock, until so little is left that writers can wait for it."""

        async def admit_writers() -> None:
            locks.admit_writers()

        for number in range(_PASSES_MAX + 1):
            with work.untimed():
                self._await_files(locks)
                if number == _PASSES_MAX or (number and self._is_nearly_done(build)):
                    return
                if self._needs_save(build.namespace):
                    step(self._host.save_log(admit_writers))
            locks.admit_writers()
            saver = self._host.saver
            saver.index_copies[build.name] = build.copied
            current = build.begin_pass(saver.stack)
            locks.admit_threads(partial(self._pass_and_copy, build, current, work, saver.room.allowed()))
            locks.block_writers()

    def _pass_and_copy(self, build: IndexBuild, current: Pass, work: Work, free_bytes: int) -> None:
        step(self._run_pass(current, work))
        with work.untimed(), suppress(OSError):  # ``new_indexes.publish`` tries again, and reports a failure
            if new_indexes.missing_bytes(build) <= free_bytes:
                step(self._run(new_indexes.copy_layers(build), work))

    def _await_files(self, locks: Locks) -> None:
        """Wait until no other process is saving or merging, and let writers continue meanwhile."""
        until_s = time.monotonic() + _REWRITE_WAIT_S
        while not self._host.can_change_files() and time.monotonic() < until_s:
            locks.sleep(_SLICE_S)

    def _is_nearly_done(self, build: IndexBuild) -> bool:
        if not self._has_layers(build.namespace) or new_indexes.missing_bytes(build) > _FEW_BYTES:
            return False
        return self._lag(build) <= FEW_CHANGES

    # ── after the commit ──────────────────────────────────────────────────────────────────────────────────────

    async def save_committed(self, indexes: list[Index]) -> None:
        pending = [index.pending for index in indexes if isinstance(index.pending, PendingIndex)]
        in_memory = [index for index in indexes if index.pending is None]
        threads = self._host.saver.store.threads
        try:
            if pending:
                await self._host.change_files(partial(self._publish, pending))
        finally:
            if not threads.is_on:  # the job may not have got its lock; a server's job runs even if nobody waits for it
                _finish(pending)
        if in_memory and (scheduling_inputs.has_new_index(self._host.saver) or any(map(self._is_missing, in_memory))):
            await self._host.save_log(base.at_once)

    def _is_missing(self, index: Index) -> bool:
        """Return whether the layers have pairs of a namespace, but not its new index.

        Even a small index must be saved then. Other processes only update the indexes that the layers already have, so
        this one would stay unsaved however much the namespace grew. If all pairs are still in the log, the index is
        saved together with them."""
        saver = self._host.saver
        if not saver.stack.totals(index.namespace).pairs:
            return False
        return section_name(index) not in saver.stack.sections and self._host.can_change_files()

    def _publish(self, pending: list[PendingIndex]) -> None:
        saver = self._host.saver
        try:
            for one in pending:
                if one.index.is_kept and one.index.pending is one:
                    with _unless_out_of_space():
                        new_indexes.publish(saver, one.build)
        finally:
            saver.store.threads.inside(partial(_finish, pending))


def _finish(pending: list[PendingIndex]) -> None:
    for one in pending:
        if one.index.pending is one:
            one.finish()


def _abandon(build: IndexBuild) -> None:
    new_indexes.remove_copies(build)
    build.close()
    build.temporary.close()


def _run_slice(steps: Iterator[None]) -> bool:
    """Make steps for a moment, and return whether there may be more."""
    until_s = time.monotonic() + _SLICE_S
    return any(time.monotonic() > until_s for _ in steps)


@contextmanager
def _unless_out_of_space() -> Iterator[None]:
    """Leave the block if the temporary file can't be written."""
    try:
        yield
    except errors.Error as e:
        if e.sqlstate not in _NO_TEMPORARY_SPACE:
            raise
        logger(_LOGGER_NAME).info("building an index in memory instead of on disk: %s", e)
