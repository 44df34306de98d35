"""The default storage engine. It combines the tables in memory with the log on the disk."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, Final, Self, TypeVar
from zlib import crc32

from kvql_server.engines import base
from kvql_server.engines.base import Clear, CommitOutcome, Conflict, IndexUnchanged, NoDuplicates, RangeUnchanged
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import Files, Lock, cannot_open
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.log import FULL, Log, Segment, SyncMode
from kvql_server.engines.disk.manifest import refuse_nested
from kvql_server.engines.entries import Meta
from kvql_server.engines.hashtable import heap
from kvql_server.engines.hashtable.backlog import PAGE_WRITES, Backlog
from kvql_server.engines.hashtable.direct import Direct
from kvql_server.engines.hashtable.expiry import touched
from kvql_server.engines.hashtable.fail_stop import FailStop
from kvql_server.engines.hashtable.follower import Follower
from kvql_server.engines.hashtable.group import Group
from kvql_server.engines.hashtable.large import LargeCommit
from kvql_server.engines.hashtable.recovery import Recovered, remove_leftovers
from kvql_server.engines.hashtable.snapshots import TRIM_STEP
from kvql_server.engines.hashtable.store import UPKEEP_STEPS, Store
from kvql_server.engines.interests import Interest
from kvql_server.system.clock import Clock, SystemClock
from kvql_server.system.logs import logger

T = TypeVar("T")

RESERVE_REVISIONS: Final = 1_000_000
RETRY_US: Final = 10_000_000
"""The time after which a failed save is tried again."""
_VACUUM_S: Final = 0.005
_CONCERNS_ALL: Final = (RangeUnchanged, IndexUnchanged, NoDuplicates, Clear)
"""The guards and writes that depend on many pairs, so that all expired pairs are removed before them."""


class HashTableEngine:
    """A store with all pairs in memory, a log and checkpoints, as in etcd. For folders, the subclasses in ``layers``
    write layers instead. Use :meth:`open` to make one."""

    abilities = base.Abilities()
    _expiry_steps = UPKEEP_STEPS

    def __init__(
        self, folder: Folder, store: Store, log: Log, clock: Clock, interval_s: float, recovered: Recovered
    ) -> None:
        self._folder = folder
        self.lock = folder.lock
        self._store = store
        self.indexes = store.indexes
        self.history_defaults = base.HISTORY_US, base.HISTORY_BYTES
        if store.archive is not None:
            self.history_defaults = folder.manifest.history_us, base.BY_DISK
        if folder.manifest.copied_at:
            store.stopped_us = max(0, clock.now() - folder.manifest.copied_at)
        self._log = log
        self._clock = clock
        self._mode = log.mode
        self._reserved = 0
        self._interval_us = round(interval_s * 1_000_000)
        self._began = clock.now() if recovered.began is None else recovered.began
        """The time of the last checkpoint, even of an earlier opening, or else that of the first commit."""
        self._save_at, self._retry_at = clock.steady() + self._interval_us, 0
        self._in_checkpoint = -1 if recovered.records else recovered.revision, store.trimmed
        """The revision of the last checkpoint, and how often history had been removed then."""
        self._last_save: int | None = None
        self._error: str | None = None
        self._requested = self._begun = self._ended = 0
        """Rewrites of all files have numbers. These are the last one that VACUUM needs, that has begun, and ended."""
        self.broken: str | None = None
        self._fail_stop = FailStop(self)
        self.together = Group(log, store, clock, self._reserve, self._append)
        self._closed = False
        self.warnings = recovered.warnings
        """Messages for operators about damage that was repaired when the store was opened."""

    @staticmethod
    def new_store() -> Store:
        return Store()

    @classmethod
    def open(
        cls,
        folder: str | os.PathLike[str],
        *,
        clock: Clock | None = None,
        files: Files | None = None,
        follower: Follower | None = None,
        sync: SyncMode = "always",
        checkpoint_interval_s: float = 300.0,
    ) -> Self:
        """Open the store in ``folder``, or create it. Its files are those of the operating system, unless ``files`` is
        given; ``folder`` is then only a name. A ``follower`` has read the store already, and has its files.

        Raises :class:`base.Locked`, :class:`base.Corrupted`, :class:`base.StoreFull` or another ``EngineError``.
        """
        from kvql_server.engines.disk.os_files import OsFiles  # Windows has stores in memory, but no fcntl

        path, files = os.fspath(folder), files if follower is None else follower.files
        if files is None or isinstance(files, OsFiles):
            path, files = os.path.abspath(path), files or OsFiles()
            refuse_nested(path)
        clock = clock or SystemClock()
        try:
            files.make_folder(path)
            lock = files.lock(path)
        except OSError as e:
            raise cannot_open(path, e) from None
        try:
            with heap.without_collector():
                source = follower or Follower(files, path, cls.new_store)
                return cls._recover(source, lock, clock, sync, checkpoint_interval_s)
        except OSError as e:
            lock.release()
            raise cannot_open(path, e) from None
        except BaseException:
            lock.release()
            raise

    @classmethod
    def _recover(cls, source: Follower, lock: Lock, clock: Clock, sync: SyncMode, interval_s: float) -> Self:
        begun_s, state = monotonic(), source.recover()
        files, path, store = source.files, source.folder, source.store
        clock.advance_to(state.time)
        store.start(state.revision)
        folder = Folder(files, path, manifest.opened_again(state.manifest), lock)
        segment = folder.new_segment()
        remove_leftovers(files, [path for path in state.leftovers if path != segment.path])
        log = Log(segment, folder.manifest.epoch, state.crc, state.revision, sync, lock, store.watchers.durable)
        if monotonic() - begun_s > 0.05:  # a shorter recovery has not used much memory
            heap.give_back()
        return cls(folder, store, log, clock, interval_s, state)

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def failed(self) -> str | None:
        return self._log.failed or self.broken

    def snapshot(
        self, revision: int | None = None, time: int | None = None, pause: base.Pause = base.at_once
    ) -> base.Snapshot:
        if self._closed:
            self._check()
        return self._store.snapshot(revision, self._clock.now(), time, pause)

    def renew(self, direct: Direct, now_s: float) -> bool:
        """Move ``direct`` to the newest revision, at the monotonic time ``now_s``. Return False if a snapshot must be
        taken instead."""
        store = self._store
        direct.revision, direct.time = store.revision, self._clock.now()
        return direct.store is store and not (self._closed or self._log.failed or self.broken)

    def keep_history(self, namespace: str, keep_us: int, bytes_max: int) -> None:
        self._store.keep_history(namespace, keep_us, bytes_max)

    def forget(self, namespace: str) -> None:
        self._store.forget(namespace)

    async def find_oldest(self, namespace: str) -> tuple[int, int | None]:
        store = self._store
        return await store.reach(namespace, self._clock.now()), store.history_of(namespace).floor_time

    async def find_revision(self, namespace: str, time: int) -> int:
        self._check()
        store = self._store
        await self.find_oldest(namespace)
        journal = store.history_of(namespace)
        archived = journal.archived
        revision = await store.threads.read(journal.find_revision(time, self._clock.now(), store.revision))
        if revision < archived:
            found, _ = await store.read_archive(journal, lambda volumes: volumes.last_until(time))
            journal.find_revision(time, self._clock.now(), store.revision)  # it raises if the floor has risen too far
            revision = max(revision, min(found, archived))
        return revision

    @property
    def store_id(self) -> str:
        return self._folder.manifest.store

    def shown_revision(self, namespace: str) -> int:
        return self._store.journal_of(namespace).shown(self._store.watchers.revision)

    def watch(self, namespace: str, from_revision: int, interest: Interest | None = None) -> AsyncIterator[base.Commit]:
        from kvql_server.engines.hashtable.replay import Replay

        store = self._store
        replay = Replay(store, namespace)
        return store.watchers.watch(store.journal(namespace), from_revision, self._check, interest, replay)

    @property
    def pair_bytes(self) -> int:
        return self._store.pair_bytes

    def size(self, namespace: str) -> tuple[int, int]:
        return self._store.size(namespace)

    def usage(self) -> Iterable[tuple[str, int, int]]:
        return self._store.usage()

    def trim_history(self, namespace: str) -> None:
        self._store.trim_history(namespace)

    # ── committing ────────────────────────────────────────────────────────────────────────────────────────────

    async def commit_many(
        self, transactions: Sequence[base.Transaction], relied: Sequence[base.Guard] = ()
    ) -> list[CommitOutcome]:
        self._check()
        store = self._store
        with store.mutex:
            if relied and store.guards.broken(relied) is not None:
                raise base.Outdated
            now = self._clock.now()
            due = transactions[0].time if len(transactions) == 1 and transactions[0].time else now
            if store.wheel.earliest <= due:
                self._expire(due, transactions)
            payloads = record.encode_transactions(transactions)
            size = sum(map(len, payloads)) + record.RECORD_EXTRA_BYTES * len(payloads)
            self._reserve(size, len(payloads))
            try:
                with self._fail_stop:
                    return self._commit(transactions, payloads, now)
            finally:
                store.readers.trim(TRIM_STEP)

    async def commit_large(
        self, transaction: base.Transaction, pages: AsyncIterator[Sequence[base.Write]], pause: base.Pause
    ) -> CommitOutcome:
        import asyncio

        self._check()
        store = self._store
        commit = LargeCommit(store, transaction.guards)
        await commit.prepare(transaction, pages)
        # remove expired pairs before the guards are checked, because a removal after the check could make a guard fail
        while self.expire_due():
            await pause()
        if (refusal := await commit.check(pause)) is not None:
            return refusal
        while store.backlog is not None or self.expire_due():
            await (pause() if store.backlog is None else store.backlog.ended())
        self._check()
        with store.mutex:
            now = self._clock.now()
            while store.wheel.earliest <= now:
                self._expire_page(store.due(now), now)
            if (refusal := commit.check_again()) is not None:
                return refusal
            self._reserve(commit.size + record.RECORD_EXTRA_BYTES, 1)
            revision = store.revision + 1
            with self._fail_stop:
                log = self._log
                pieces, log.crc = record.frame_large(
                    log.epoch, log.crc, revision, log.synced_revision, now, commit.payload, commit.crc
                )
                log.append(pieces[0], revision, *pieces[1:])
                meta = Meta(now, transaction.user, transaction.comment, transaction.statements)
                store.begin(commit.backlog, meta, revision)
                self._after_append()
        # The log already contains the commit. So apply all its writes to the tables, even if the caller is cancelled.
        await asyncio.shield(asyncio.ensure_future(self._carry_out(commit.backlog, pause)))
        return revision

    async def _carry_out(self, backlog: Backlog, pause: base.Pause) -> None:
        import asyncio

        with self._fail_stop:
            try:
                while not self._closed and backlog.carry_out(PAGE_WRITES):
                    await pause()
            except asyncio.CancelledError:  # if the event loop is closing, apply all remaining writes now
                backlog.finish()

    async def commit_puts(self, run: base.PutRun, relied: Sequence[base.Guard] = ()) -> int | None:
        self._check()
        store = self._store
        with store.mutex:
            if relied and store.guards.broken(relied) is not None:
                raise base.Outdated
            now = self._clock.now()
            if store.wheel.earliest <= now:
                self._expire(now)
            if not run.keys or not store.puttable(run):
                return None
            payloads = record.encode_puts(run)
            size = sum(len(payload) + record.RECORD_EXTRA_BYTES for payload, _ in payloads)
            self._reserve(size, len(run.keys))
            first, log = store.revision + 1, self._log
            with self._fail_stop:
                data, crc, revision = b"", log.crc, first
                for payload, size in payloads:
                    made, crc = record.frame(
                        record.PUTS, log.epoch, crc, revision, log.synced_revision, now, payload, size
                    )
                    data += made
                    revision += size
                store.apply_puts(run, Meta(now, run.user, run.comment, run.statements), first)
                log.crc = crc
                log.append(data, store.revision)
                self._after_append()
            return first

    def _commit(self, transactions: Sequence[base.Transaction], payloads: list[bytes], now: int) -> list[CommitOutcome]:
        store, log = self._store, self._log
        revision, crc, durable = store.revision, log.crc, log.synced_revision
        # To make bulk loads fast, compute only once what is the same for all commits of this call.
        prefix, pack_rest, pack_crc = record.prefix(record.COMMIT, log.epoch), record.pack_rest, record.pack_crc
        prefix_crc, broken = crc32(prefix), store.guards.broken
        apply, indexes = store.apply, self.indexes
        parts: list[bytes] = []
        outcomes: list[CommitOutcome] = []
        meta = Meta(now, "", "")
        for transaction, payload in zip(transactions, payloads, strict=True):
            guards = transaction.guards
            if guards:
                index = broken(guards)
                if index is not None:
                    outcomes.append(Conflict(guards[index], index))
                    continue
            if indexes.enforced and (duplicate := indexes.duplicate(transaction.writes, now)) is not None:
                outcomes.append(duplicate)
                continue
            statements = transaction.statements
            if transaction.user != meta.user or transaction.comment != meta.comment or statements != meta.statements:
                meta = Meta(now, transaction.user, transaction.comment, statements)
            revision += 1
            rest = pack_rest(crc, revision, durable, now, len(payload))
            header_crc = crc32(rest, prefix_crc)
            crc = crc32(payload, header_crc)
            parts += (prefix, rest, pack_crc(header_crc), payload, pack_crc(crc))
            apply(transaction.writes, meta, revision)
            outcomes.append(revision)
        if parts:
            log.crc = crc
            log.append(b"".join(parts), revision)
            self._after_append()
        return outcomes

    def _after_append(self) -> None:
        if self._mode != "always":
            self._store.watchers.durable(self._store.revision)

    def _append(self, kind: int, payload: bytes, now: int, size: int = 0) -> None:
        """Append a record of the server, or a group of ``size`` commits. Call :meth:`_reserve` first."""
        if self.broken is not None:
            return  # one of the commits of the group failed, and nobody has got an answer to the others
        log, last, first = self._log, self._store.revision, self._store.revision + 1 - (size or 1)
        data, log.crc = record.frame(kind, log.epoch, log.crc, first, log.synced_revision, now, payload, size)
        log.append(data, last)

    def _reserve(self, size: int, revisions: int) -> None:
        """Reserve disk space for ``size`` bytes in the log. Unless each commit is synced, also reserve revisions: a
        crash can lose commits whose results clients have seen, and later commits must not get the same revisions. So
        the log records the highest revision that may have been used."""
        try:
            if self._mode != "always" and self._store.revision + revisions > self._reserved:
                self._reserve_revisions(revisions)
            self._log.reserve(size)
        except OSError as e:
            raise base.StoreFull(f"no space could be reserved for the log: {e.strerror or e}") from None

    def _reserve_revisions(self, revisions: int) -> None:
        until = self._store.revision + revisions + RESERVE_REVISIONS
        payload = record.encode_reserve(until)
        self._log.reserve(record.RECORD_EXTRA_BYTES + len(payload))
        self._append(record.RESERVE, payload, self._clock.now())
        self._log.flush()
        self._reserved = until

    # ── expiry ────────────────────────────────────────────────────────────────────────────────────────────────

    def _expire(self, now: int, transactions: Sequence[base.Transaction] = ()) -> None:
        """Before a commit, remove some expired pairs, and all those that its ``transactions`` read or write."""
        everything = any(isinstance(part, _CONCERNS_ALL) for t in transactions for part in (*t.guards, *t.writes))
        self._expire_page(self._store.due(now), now)
        while everything and self._store.wheel.earliest <= now:
            self._expire_page(self._store.due(now), now)
        if transactions and self._store.wheel.earliest <= now:
            self._expire_page(touched(self._store.current, now, transactions), now)

    def _expire_page(self, due: list[base.Delete], now: int) -> None:
        if not due:
            return
        store = self._store
        (payload,) = record.encode_transactions([base.Transaction((), due)])
        try:
            self._reserve(len(payload) + record.RECORD_EXTRA_BYTES, 1)
        except base.StoreFull:
            for delete in due:  # the disk is full, so remember these expired pairs, and try to remove them again later
                entry = store.current(delete.namespace, delete.key)
                assert entry is not None
                store.wheel.add(delete.namespace, delete.key, entry.expires_at)
            raise
        with self._fail_stop:
            store.apply(due, Meta(now, "", ""), store.revision + 1, expired=True)
            self._append(record.EXPIRY, payload, now)
            self._after_append()

    # ── durability ────────────────────────────────────────────────────────────────────────────────────────────

    async def synced(self, revision: int) -> None:
        if revision > self._log.synced_revision or monotonic() > self.lock.held_until:
            await self._log.synced(revision)

    def sync(self, revision: int) -> None:
        self._log.sync(revision)

    def flush(self) -> None:
        """Make all commits durable, whatever the sync mode is. Any thread may call this."""
        self._log.flush()

    def upkeep(self) -> Iterator[None]:
        self._check_lock()
        if self._closed or self.failed is not None:
            return
        yield from self._store.in_steps(self.expire_due, self._expiry_steps)
        yield from self._store.tidy(self._history_time())
        if self._closed:
            return
        if self._mode == "always" and self._log.has_queued:
            self._log.poke()
        self._drive_checkpoints()

    def _history_time(self) -> int:
        """Return the time by which histories are shortened. Their limits at this time must be known."""
        return self._clock.now()

    def tick(self) -> None:
        for _ in self.upkeep():
            pass

    def expire_due(self) -> bool:
        store, now = self._store, self._clock.now()
        # do nothing if the engine has failed, because it cannot log the removal of pairs any more
        if store.wheel.earliest > now or self.failed is not None:
            return False
        with store.mutex:
            return self._expire_some(now) and store.wheel.earliest <= now

    def hold_expiry(self, namespace: str) -> None:
        self._store.hold_expiry(namespace)

    def _expire_all(self, now: int) -> None:
        """Remove all expired pairs before a checkpoint. If the disk is full, they stay until the next checkpoint."""
        while self._store.wheel.earliest <= now and self._expire_some(now):
            pass

    def _expire_some(self, now: int) -> bool:
        """Remove some expired pairs. Return false if the disk has no space to log their removal."""
        try:
            self._expire(now)
        except base.StoreFull as e:
            logger(__name__).warning("expired pairs cannot be removed yet: %s", e)
            return False
        return True

    # ── checkpoints ───────────────────────────────────────────────────────────────────────────────────────────

    def _drive_checkpoints(self) -> None:
        self._drive_worker()

    def _drive_worker(self) -> None:
        """Serve the worker, or give it the next job. It must not see half of a large commit."""
        threads = self._store.threads
        if self._store.backlog is None:
            threads.serve()
            if not threads.is_busy and (job := self._next_job()) is not None:
                threads.start(lambda: self._attempt(job))

    def _next_job(self) -> Callable[[], object] | None:
        store, steady = self._store, self._clock.steady()
        # values whose history has ended must also leave a store that is never open for a whole interval
        has_ended = store.trimmed != self._in_checkpoint[1] or store.has_unkept
        is_time = steady >= self._save_at or (has_ended and self._clock.now() >= self._began + self._interval_us)
        is_due = is_time and steady >= self._retry_at and (store.revision, store.trimmed) != self._in_checkpoint
        if not is_due and self._requested <= self._begun:
            return None
        self._begun += 1
        return self._write_checkpoint

    def _attempt(self, job: Callable[[], object]) -> bool:
        """Run a job that writes files, and return whether it has succeeded. Otherwise log why."""
        try:
            job()
        except base.Closed:
            return False
        except Exception as e:  # noqa: BLE001 - any error is logged, and the job is tried again later
            path, self._error = self._folder.path, str(e) or type(e).__name__
            if isinstance(e, OSError) and e.errno in FULL:
                self._error = f"no space left for a checkpoint in {path} ({e.strerror}); free some space"
            message = "the checkpoint of %s failed; the log still contains all commits: %s"
            is_expected = isinstance(e, OSError | base.EngineError)
            logger(__name__).error(message, path, self._error, exc_info=None if is_expected else e)
            self._retry_at, self._ended = self._clock.steady() + min(self._interval_us, RETRY_US), self._begun
            return False
        return True

    def _write_checkpoint(self) -> None:
        from kvql_server.engines.hashtable.checkpoint_job import Job

        store, clock = self._store, self._clock

        def end() -> None:
            store.forget_unkept(job.state[0])
            self._began = self._last_save = clock.now()
            self._in_checkpoint, self._save_at = job.state, clock.steady() + self._interval_us
            self._error, self._ended = None, self._begun

        store.threads.inside(lambda: self._expire_all(clock.now()))
        job = self._rotate(lambda: Job(self._folder, store, clock.now()))
        try:
            job.write(self._log.segment.number)
        finally:
            store.threads.inside(job.close)
        store.threads.inside(end)

    def _rotate(self, take: Callable[[], T]) -> T:
        """Sync the log, and let later commits go to an empty file. At that moment, call ``take`` in the engine's
        thread, and return its result."""
        log, store = self._log, self._store
        old = new = log.segment

        def switch(new: Segment) -> tuple[T] | None:
            if new is old and log.begun != store.revision:
                return None  # it has got commits meanwhile
            with store.mutex:
                taken = take()
                log.rotate(new, store.revision)
                if self._mode != "always":
                    self._reserve_again()
            return (taken,)

        try:
            taken = None
            while taken is None:
                # use an empty file again, or failing attempts would fill a disk that is nearly full
                new = old if log.begun == store.revision else self._folder.new_segment()
                taken = store.threads.inside(partial(switch, new))
            log.flush()
            with suppress(OSError):  # readers ignore the zeros at its end
                if new is not old:
                    old.file.truncate(old.end)
        finally:
            if new is not old:
                (old if new is log.segment else new).file.close()
        return taken[0]

    def _reserve_again(self) -> None:
        """Record the reserved revisions in a new log file too, because a checkpoint may remove the old file."""
        payload = record.encode_reserve(max(self._reserved, self._store.revision))
        self._append(record.RESERVE, payload, self._clock.now())

    def _finish_job(self) -> None:
        if self._store.backlog is not None:
            self._store.backlog.finish()
        self._store.threads.finish()

    def checkpoint(self) -> None:
        """Write a checkpoint now, in the caller's thread. Raises :class:`base.EngineError` if this fails."""
        self._check()
        self._finish_job()
        with self._store.mutex:
            self._expire_all(self._clock.now())
        is_current = (self._store.revision, self._store.trimmed) == self._in_checkpoint
        if not (is_current or self._attempt(self._write_checkpoint)):
            self._check()
            raise base.EngineError(f"the checkpoint failed: {self._error}")

    async def vacuum(self, pause: base.Pause) -> None:
        """Rewrite all files while other requests run. Raises :class:`base.EngineError` if this fails."""
        import asyncio

        number = self._requested = self._begun + 1
        while self._ended < number:
            self._check()
            self._drive_checkpoints()
            await asyncio.sleep(_VACUUM_S)
            await pause()
        if self._error is not None:
            raise base.DiskFailed(f"the checkpoint failed: {self._error}")

    @property
    def has_purged(self) -> bool:
        """Whether a namespace was removed permanently since the last call of :meth:`shorten_log`."""
        return self._store.purged

    def check_purge(self) -> None:
        """Do nothing: only a server on a folder can predict whether the files can be rewritten."""

    def shorten_log(self) -> None:
        """Write a checkpoint now. If this fails, the reason is logged, and the log still contains all commits."""
        self._store.purged = False
        with suppress(base.EngineError):
            self.checkpoint()

    # ── the end ───────────────────────────────────────────────────────────────────────────────────────────────

    def status(self) -> dict[str, Any]:
        store, log = self._store, self._log
        return {
            "sync": self._mode,
            "revision": store.revision,
            "synced_revision": log.synced_revision,
            "pairs": store.pairs,
            "open_snapshots": len(store.readers),
            "history": {name: self._with_archive(name, one) for name, one in store.history_figures(self._clock.now())},
            "segments": len(self._folder.manifest.segments),
            "last_checkpoint": self._last_save,
            "checkpoint_running": store.threads.is_busy,
            "checkpoint_error": self._error,
            "failed": self.failed,
        }

    def _with_archive(self, namespace: str, figures: dict[str, Any]) -> dict[str, Any]:
        """Add the period and the files of a history to the figures of its journal."""
        archive = self._store.archive
        files = manifest.History(namespace) if archive is None else archive.of(namespace)
        if files.floor > figures["oldest_revision"]:
            figures |= {"oldest_revision": files.floor, "oldest_time": files.floor_time}
        return figures | {"period": self._store.journal_of(namespace).keep_us, "disk_bytes": files.bytes}

    async def close(self) -> None:
        self.close_now()

    def close_now(self) -> None:
        """Make all commits durable and release the files. This needs no event loop."""
        if self._closed:
            return
        self._check_lock()
        self._closed = True
        self.lock.hurry()
        self._stop_threads()
        try:
            log, revision, now = self._log, self._store.revision, self._clock.now()
            log.drain()  # first, because the last record of the log states that all commits are on the disk
            final, _ = record.frame(record.CLOSED, log.epoch, log.crc, revision, log.synced_revision, now, b"")
            log.close(final, revision)
        finally:
            self._store.watchers.close()
            self.lock.release()

    def _stop_threads(self) -> None:
        if self._store.threads.is_on or self._store.threads.is_busy:
            self._store.threads.is_cancelled = True
            self._finish_job()
            self._store.threads.close()

    def _check_lock(self) -> None:
        """Stop the engine if another process may have opened the store: two writers would damage the files."""
        if not self._closed and self.failed is None:
            try:
                self.lock.check()
            except OSError as e:
                self._log.fail(e)

    def _check(self) -> None:
        if self._closed:
            raise base.Closed("the store was closed")
        self._log.check()
        if self.broken is not None:
            raise base.OutcomeUnknown(self.broken)
