"""The write-ahead log: apply each commit to the tables, and append its record to the log.
``docs/internals/format/log.md`` has the bytes.

Suppose that the store is at revision 7, and a commit puts ``a``:

1. :meth:`WriteAheadLog.commit_many` encodes it and reserves disk space. A full disk refuses it here, before anything
   has changed.
2. It checks the guards, gives the commit revision 8, and changes the table. New snapshots show the commit.
3. It appends the record to the queue of ``disk.log.Log``. The commit is not durable yet.
4. Before any client gets an answer that depends on revision 8, somebody calls ``Engine.synced(8)`` or ``sync(8)``.
   ``Log.flush`` then writes the queue and calls ``fdatasync``, once for all commits that wait. **When that call
   returns, the commit is durable.**

After a crash, ``recovery`` applies the records again. ``persistence`` keeps the log short. Only a bulk commit has no
record: see ``maintenance.bulk``.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

from kvql_server.engines import base
from kvql_server.engines.base import Clear, CommitOutcome, Conflict, IndexUnchanged, NoDuplicates, RangeUnchanged
from kvql_server.engines.disk import record
from kvql_server.engines.disk.files import SparingFiles
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.log import ALLOCATE_MIN, Log, Segment
from kvql_server.engines.entries import Meta
from kvql_server.engines.hashtable.commit_applier import PAGE_WRITES, Backlog
from kvql_server.engines.hashtable.expiry import touched
from kvql_server.engines.hashtable.large_commits import LargeCommit
from kvql_server.engines.hashtable.snapshots import TRIM_STEP
from kvql_server.engines.metadata_only_commits import Additions
from kvql_server.system.logs import logger

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.recovery import Recovered
    from kvql_server.engines.hashtable.store import Store
    from kvql_server.system.clock import Clock

T = TypeVar("T")

RESERVE_REVISIONS: Final = 1_000_000
_CONCERNS_ALL: Final = (RangeUnchanged, IndexUnchanged, NoDuplicates, Clear)
"""The guards and writes that depend on many pairs, so that all expired pairs are removed before them."""


class WriteLock(Protocol):
    holds: bool
    """Whether this process may append to the log."""


class WriteAheadLog:
    """Keeps the tables of an open store and its log in step. Call the methods in the engine's thread."""

    def __init__(self, folder: Folder, store: Store, log: Log, clock: Clock, recovered: Recovered) -> None:
        self.folder = folder
        self.store = store
        self.log = log
        self.clock = clock
        store.clock = clock
        self.recovered = recovered
        """The state of the files when they were opened."""
        self.broken: str | None = None
        """The reason why the tables and the log may differ, or None."""
        self.is_closed = False
        self.fail_stop = FailStop(self)
        self.together = Group(self)
        self.write_lock: WriteLock | None = None
        """The lock that programs take in turn, if they share the folder."""
        self.on_full: Callable[[Callable[[], None], int], None] | None = None
        """Frees so many bytes, and calls the function that has failed for lack of them. It raises ``StoreFull``."""
        self.on_growth: Callable[[int, int], None] | None = None
        """Gets the bytes and revisions that were reserved. The revisions are 0 for the records of other programs."""
        self.savable_growth: Callable[[], int] | None = None
        """Returns the number of bytes by which the log may grow and still be saved."""
        self.keeps_log_savable = False
        """Whether ordinary commits must stay within that."""
        self.removals = 0
        """The number of pairs that this process has removed by expiry or eviction."""
        self._syncs_always = log.mode == "always"
        self.reserved = 0
        """The highest revision that may be used without a further record of a reservation."""

    # ── health ────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def failed(self) -> str | None:
        return self.log.failed or self.broken

    def check(self) -> None:
        """Raise an error if the store was closed, or has stopped."""
        if self.is_closed:
            raise base.Closed("the store was closed")
        if (failed := self.log.failed or self.broken) is not None:
            raise base.OutcomeUnknown(failed)

    def check_lock(self) -> None:
        """Stop the log if another process may have opened the store: two writers would damage the files."""
        if self.is_closed or self.failed is not None:
            return
        try:
            self.folder.lock.check()
        except OSError as e:
            self.log.fail(e)

    def stop(self, error: type[BaseException]) -> None:
        """Accept no more commits, because this error has interrupted one."""
        self.broken = f"the store failed while applying a commit ({error.__name__}) and must be reopened"

    # ── committing ────────────────────────────────────────────────────────────────────────────────────────────

    def commit_many(
        self, transactions: Sequence[base.Transaction], relied: Sequence[base.Guard]
    ) -> list[CommitOutcome]:
        self.check()
        store = self.store
        with store.mutex:
            if relied and store.guards.broken(relied) is not None:
                raise base.Outdated
            now = self.clock.now()
            transactions, payloads, time = self._prepare(transactions, now)
            try:
                return self._commit(transactions, payloads, now, time)
            except BaseException as e:  # as ``fail_stop`` does, which would cost two calls
                self.stop(type(e))
                raise
            finally:
                store.readers.trim(TRIM_STEP)

    def _prepare(
        self, transactions: Sequence[base.Transaction], now: int
    ) -> tuple[Sequence[base.Transaction], list[bytes], int]:
        """Remove the expired pairs that are in the way of some commits, encode the commits, and reserve disk space.

        Return the transactions to apply, their payloads, and their time."""
        store = self.store
        if store.wheel.earliest <= now + self.clock.pause_us:
            due = transactions[0].time if len(transactions) == 1 and 0 < transactions[0].time < now else now
            if store.wheel.earliest <= due:
                self._expire(due, transactions)
            if self.clock.pause_us and store.wheel.earliest <= now + self.clock.pause_us:
                from kvql_server.engines.hashtable import expired_overwrites

                transactions = list(expired_overwrites.with_deletions(store, transactions))
            now = self.clock.now()  # an expiry may have been committed with a later time
        began = 0
        for transaction in transactions:
            if transaction.began > began:
                began = transaction.began
        time = self.commit_time(began, now=now)
        payloads = record.encode_transactions(transactions)
        size = 0
        for payload in payloads:
            size += len(payload) + record.RECORD_EXTRA_BYTES
        try:
            self.reserve(size, len(payloads))
        except base.StoreFull:
            makes_room = all(one.makes_room or not Additions(one.writes).found for one in transactions)
            if not (makes_room and self._reserve_spare(size, len(payloads))):
                raise
        return transactions, payloads, time

    def _commit(
        self, transactions: Sequence[base.Transaction], payloads: list[bytes], now: int, time: int
    ) -> list[CommitOutcome]:
        store = self.store
        revision = store.revision
        indexes = store.indexes
        applied: list[bytes] = []
        outcomes: list[CommitOutcome] = []
        meta: Meta | None = None
        for position, transaction in enumerate(transactions):
            guards = transaction.guards
            if guards:
                index = store.guards.broken(guards)
                if index is not None:
                    outcomes.append(Conflict(guards[index], index))
                    continue
            if indexes.enforced and (duplicate := indexes.duplicate(transaction.writes, now)) is not None:
                outcomes.append(duplicate)
                continue
            if (
                meta is None
                or transaction.user != meta.user
                or transaction.comment != meta.comment
                or transaction.statements != meta.statements
                or transaction.origin != meta.origin
            ):
                meta = Meta(time, transaction.user, transaction.comment, transaction.statements, transaction.origin)
            revision += 1
            store.apply(transaction.writes, meta, revision)
            applied.append(payloads[position])
            outcomes.append(revision)
        if applied:
            self.log.append_commits(applied, revision, time)
            self._after_append()
        return outcomes

    def commit_puts(self, run: base.PutRun, relied: Sequence[base.Guard]) -> int | None:
        self.check()
        store = self.store
        with store.mutex:
            if relied and store.guards.broken(relied) is not None:
                raise base.Outdated
            now = self.clock.now()
            if store.wheel.earliest <= now:
                self._expire(now)
            if not run.keys or not store.puttable(run):
                return None
            payloads = record.encode_puts(run)
            size = sum(len(payload) + record.RECORD_EXTRA_BYTES for payload, _ in payloads)
            time = self.commit_time()
            self.reserve(size, len(run.keys))
            first = store.revision + 1
            with self.fail_stop:
                data, crc = self._frame_puts(payloads, first, time)
                store.apply_puts(run, Meta(time, run.user, run.comment, run.statements, run.origin), first)
                self.log.crc = crc
                self.log.append(data, store.revision)
                self._after_append()
            return first

    def _frame_puts(self, payloads: Iterable[tuple[bytes, int]], revision: int, now: int) -> tuple[bytes, int]:
        """Return the records of a run that begins at ``revision``, and the checksum of the last one."""
        log = self.log
        data = b""
        crc = log.crc
        for payload, count in payloads:
            made, crc = record.frame(record.PUTS, log.epoch, crc, revision, log.synced_revision, now, payload, count)
            data += made
            revision += count
        return data, crc

    async def commit_large(
        self,
        transaction: base.Transaction,
        pages: AsyncIterator[Sequence[base.Write]],
        pause: base.Pause,
        expire_due: Callable[[], bool],
    ) -> CommitOutcome:
        import asyncio

        self.check()
        store = self.store
        additions = Additions()

        async def inspected() -> AsyncIterator[Sequence[base.Write]]:
            async for page in pages:
                additions.count(page)
                yield page

        commit = LargeCommit(store, transaction.guards)
        await commit.prepare(transaction, inspected())
        # remove expired pairs before the guards are checked, because a removal after the check could make a guard fail
        while expire_due():
            await pause()
        if (refusal := await commit.check(pause)) is not None:
            return refusal
        while store.backlog is not None or expire_due():
            await (pause() if store.backlog is None else store.backlog.ended())
        self.check()
        with store.mutex:
            now = self.clock.now()
            while store.wheel.earliest <= now:
                self._expire_page(store.due(now))
            if (refusal := commit.check_again()) is not None:
                return refusal
            time = self.commit_time(transaction.began)
            size = commit.size + record.RECORD_EXTRA_BYTES
            try:
                self.reserve(size, 1)
            except base.StoreFull:
                if additions.found or not self._reserve_spare(size, 1):
                    raise
            revision = self._begin_large(commit, transaction, time)
        # The log already contains the commit. So apply all its writes to the tables, even if the caller is cancelled.
        await asyncio.shield(asyncio.ensure_future(self._carry_out(commit.backlog, pause)))
        return revision

    def _begin_large(self, commit: LargeCommit, about: base.Transaction, now: int) -> int:
        log = self.log
        revision = self.store.revision + 1
        with self.fail_stop:
            pieces, log.crc = record.frame_large(
                log.epoch, log.crc, revision, log.synced_revision, now, commit.payload, commit.crc
            )
            log.append(pieces[0], revision, *pieces[1:])
            meta = Meta(now, about.user, about.comment, about.statements, about.origin)
            self.store.begin(commit.backlog, meta, revision)
            self._after_append()
        return revision

    async def _carry_out(self, backlog: Backlog, pause: base.Pause) -> None:
        import asyncio

        with self.fail_stop:
            try:
                while not self.is_closed and backlog.carry_out(PAGE_WRITES):
                    await pause()
            except asyncio.CancelledError:  # if the event loop is closing, apply all remaining writes now
                backlog.finish()

    def _after_append(self) -> None:
        if self.store.lead.limit:
            self.store.progress.note(self.clock.steady(), self.store.revision)
        # in the other modes, clients see commits before the sync, and so do watches
        if not self._syncs_always:
            self.store.watchers.durable(self.store.revision)

    def append(self, kind: int, payload: bytes, now: int, size: int = 0) -> None:
        """Append a record of the engine's own, or a group of ``size`` commits. Call :meth:`reserve` first."""
        if self.broken is not None:
            return  # one of the commits of the group failed, and nobody has got an answer to the others
        log = self.log
        last = self.store.revision
        first = last + 1 - (size or 1)
        data, log.crc = record.frame(kind, log.epoch, log.crc, first, log.synced_revision, now, payload, size)
        log.append(data, last)

    # ── commit times ──────────────────────────────────────────────────────────────────────────────────────────

    def commit_time(self, began: int = 0, *, is_expiry: bool = False, now: int = 0) -> int:
        """Return the time for the next commit, whose transaction has ``began`` as its ``now()``.

        This may first commit a record about the clock (see ``commit_times``), so call it before you reserve space or
        choose a revision. An expiry is dated by the store's time, which has decided it. Otherwise even a read under a
        wrong clock could leave commit times ahead. Pass ``now`` if you have read the clock since the last commit.
        """
        store = self.store
        now = now or self.clock.now()
        if began <= now and not (self.clock.pause_us or store.lead.limit):
            return now
        time = now if is_expiry else max(now + self.clock.pause_us, began)
        with store.mutex:
            last = store.commit_time
            lead = store.lead.before_commit(time, last, now, self.clock)
            if lead != store.lead:
                self._commit_own([lead.put()], record.COMMIT, max(now, last))
                store.lead = lead
        return time if time >= last else last + 1

    @property
    def has_unrecorded_period(self) -> bool:
        """Whether a jump of the clock has turned out to be wrong since the last commit."""
        lead = self.store.lead
        return bool(lead.jumped_at) and lead.checked(self.store.commit_time, self.clock) is not lead

    # ── disk space and revisions ──────────────────────────────────────────────────────────────────────────────

    def reserve(self, size: int, revisions: int) -> None:
        """Reserve ``size`` bytes in the log for so many revisions, or raise :class:`base.StoreFull`."""
        if self.write_lock is not None and not self.write_lock.holds:
            raise RuntimeError("cannot commit without the write lock")
        try:
            self._reserve(size, revisions)
        except base.StoreFull:
            if self.on_full is None:
                raise
            self.on_full(partial(self._reserve, size, revisions), size)
        if self.on_growth is not None:
            self.on_growth(size, revisions)

    def _reserve(self, size: int, revisions: int) -> None:
        try:
            if not self._syncs_always and self.store.revision + revisions > self.reserved:
                self._reserve_revisions(revisions)
            self.log.reserve(size, self.savable_growth if self.keeps_log_savable else None)
        except OSError as e:
            raise base.StoreFull(
                f"no space could be reserved for the log: {e.strerror or e}; "
                "check that the disk is healthy and writable"
            ) from None

    def _reserve_revisions(self, revisions: int) -> None:
        """Record the highest revision that may be used. Unless each commit is synced, a crash can lose commits whose
        results clients have seen, and later commits must not get the same revisions."""
        until = self.store.revision + revisions + RESERVE_REVISIONS
        payload = record.encode_reserve(until)
        self.log.reserve(record.RECORD_EXTRA_BYTES + len(payload))
        self.append(record.RESERVE, payload, self.clock.now())
        self.log.flush()
        self.reserved = until

    def _reserve_spare(self, size: int, revisions: int) -> bool:
        """Reserve a part of the spare space, for a commit that makes room. Return False if there is none."""
        if not isinstance(self.folder.files, SparingFiles):
            return False
        with self.using_spare():
            self.reserve(size, revisions)
        return True

    @contextmanager
    def using_spare(self, is_allowed: bool = True) -> Iterator[None]:
        """Let the work inside, which removes values, use the space that all other work must leave on the disk."""
        files = self.folder.files
        if not isinstance(files, SparingFiles):
            yield
            return
        if is_allowed:
            files.release_ballast(self.folder.path)
        # a server's worker must not change how the event loop reserves space
        is_appender = not self.store.threads.is_working
        before = files.uses_spare
        try:
            files.uses_spare = is_allowed
            if is_appender:
                self.log.is_tight = is_allowed
            yield
        finally:
            files.uses_spare = before
            if is_appender:
                self.log.is_tight = before

    # ── expiry ────────────────────────────────────────────────────────────────────────────────────────────────

    def expire_due(self) -> bool:
        """Commit the removal of some expired pairs, and return whether there are more."""
        store = self.store
        now = self.clock.now()
        # do nothing if the engine has failed, because it cannot log the removal of pairs any more
        if self.failed is not None:
            return False
        if store.lead.jumped_at and self.has_unrecorded_period:
            with suppress(base.StoreFull):
                self.commit_time()  # a reboot or a pause would hide that the clock was wrong
        if store.wheel.earliest > now:
            return False
        with store.mutex:
            return self._expire_some(now) and store.wheel.earliest <= now

    def expire_all(self, now: int) -> None:
        """Remove all expired pairs before a save. If the disk is full, they stay until the next one."""
        while self.store.wheel.earliest <= now and self._expire_some(now):
            pass

    def _expire_some(self, now: int) -> bool:
        """Remove some expired pairs. Return false if the disk has no space to log their removal."""
        try:
            self._expire(now)
        except base.StoreFull as e:
            logger(__name__).warning("expired pairs cannot be removed yet: %s", e)
            return False
        return True

    def _expire(self, now: int, transactions: Sequence[base.Transaction] = ()) -> None:
        """Before a commit, remove some expired pairs, and all those that its ``transactions`` read or write."""
        store = self.store
        everything = any(isinstance(part, _CONCERNS_ALL) for t in transactions for part in (*t.guards, *t.writes))
        self._expire_page(store.due(now))
        while everything and store.wheel.earliest <= now:
            self._expire_page(store.due(now))
        if transactions and store.wheel.earliest <= now:
            self._expire_page(touched(store.current, now, transactions))

    def _expire_page(self, due: list[base.Delete]) -> None:
        if not due:
            return
        store = self.store
        try:
            self._commit_expiry(due)
        except base.StoreFull:
            for delete in due:  # the disk is full, so remember these expired pairs, and try to remove them again later
                entry = store.current(delete.namespace, delete.key)
                assert entry is not None
                store.wheel.add(delete.namespace, delete.key, entry.expires_at)
            raise

    def evict(self, pairs: Sequence[base.Unchanged]) -> list[base.Unchanged]:
        self.check()
        with self.store.mutex:
            found = [pair for pair in pairs if self.store.guards.broken((pair,)) is None]
            if found:
                self._commit_expiry([base.Delete(pair.namespace, pair.key) for pair in found])
            if found and found[0].namespace.endswith(base.MEMBERS):
                self.store.discount_reads(found[0].namespace, len(found))
        return found

    def _commit_expiry(self, due: list[base.Delete]) -> None:
        self._commit_own(due, record.EXPIRY, self.commit_time(is_expiry=True))
        self.removals += len(due)

    def _commit_own(self, writes: Sequence[base.Write], kind: int, time: int) -> None:
        """Commit writes of the engine's own, which may use the disk's spare space."""
        store = self.store
        (payload,) = record.encode_transactions([base.Transaction((), writes)])
        self._reserve_for_own(len(payload) + record.RECORD_EXTRA_BYTES)
        with self.fail_stop:
            store.apply(writes, Meta(time, "", ""), store.revision + 1, expired=kind == record.EXPIRY)
            self.append(kind, payload, time)
            self._after_append()

    def _reserve_for_own(self, size: int) -> None:
        try:
            self.reserve(size, 1)
        except base.StoreFull:
            if not self._reserve_spare(size, 1):
                raise

    # ── new files, and the end ────────────────────────────────────────────────────────────────────────────────

    def rotate(self, take: Callable[[], T]) -> T:
        """Sync the log, and let later commits go to an empty file. At that moment, call ``take`` in the engine's
        thread, and return its result. A server's worker may call this."""
        log = self.log
        store = self.store
        old = new = log.segment

        def switch(new: Segment) -> tuple[T] | None:
            if new is old and log.begun != store.revision:
                return None  # it has got commits meanwhile
            with store.mutex:
                taken = take()
                log.rotate(new, store.revision)
                if self.write_lock is not None:
                    self.reserved = 0  # no program commits before the old file is synced, and the first one reserves
                elif not self._syncs_always or self.folder.lock.has_standbys:
                    # a standby needs a record in the new file to prove that its copy belongs to this log
                    self._reserve_again()
            return (taken,)

        try:
            taken = None
            while taken is None:
                # use an empty file again, or failing attempts would fill a disk that is nearly full
                new = old if log.begun == store.revision else self._new_segment()
                taken = store.threads.inside(partial(switch, new))
            log.flush()
            with suppress(OSError):  # readers ignore the zeros at its end
                if new is not old:
                    old.file.truncate(old.end)
        finally:
            if new is not old:
                unused = old if new is log.segment else new
                unused.file.close()
        return taken[0]

    def _new_segment(self) -> Segment:
        # any write may use what the file reserves, so this must not come from the spare space
        with self.using_spare(False):
            # nor may it exceed what a save could still write, because commits don't check reserved space again
            limit = self.savable_growth if self.keeps_log_savable else None
            return self.folder.new_segment(reserves=limit is None or limit() >= ALLOCATE_MIN)

    def _reserve_again(self) -> None:
        """Record the reserved revisions in a new log file too, because a save may remove the old file."""
        payload = record.encode_reserve(max(self.reserved, self.store.revision))
        self.append(record.RESERVE, payload, self.clock.now())

    def restart(self, segment: Segment, revision: int) -> None:
        """Go on in an empty file after a bulk commit with this revision."""
        self.log.segment.file.close()
        self.log.rotate(segment, revision)
        self.reserved = 0  # the old file had the reservation

    def finish_work(self) -> None:
        """Apply the rest of a large commit, and wait until the worker has ended its job."""
        if self.store.backlog is not None:
            self.store.backlog.finish()
        self.store.threads.finish()

    def stop_threads(self) -> None:
        threads = self.store.threads
        if threads.is_on or threads.is_busy:
            threads.is_cancelled = True
            self.finish_work()
            threads.close()

    def close(self) -> None:
        """Make all commits durable, and release the log file and the lock."""
        self.check_lock()
        self.is_closed = True
        self.folder.lock.hurry()
        self.stop_threads()
        try:
            log = self.log
            revision = self.store.revision
            now = self.clock.now()
            log.drain()  # first, because the last record of the log states that all commits are on the disk
            final, _ = record.frame(record.CLOSED, log.epoch, log.crc, revision, log.synced_revision, now, b"")
            log.close(final, revision)
        finally:
            self.store.watchers.close()
            self.folder.lock.release()


class FailStop:
    """A context manager for code that changes both the tables and the log. If an error occurs inside it, the two may
    differ, and the engine stops."""

    def __init__(self, wal: WriteAheadLog) -> None:
        self._wal = wal

    def __enter__(self) -> None: ...

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if kind is not None:
            self._wal.stop(kind)


class Group:
    """A context manager that writes the commits inside it as one record. A crash keeps all of them, or none."""

    def __init__(self, wal: WriteAheadLog) -> None:
        self._wal = wal
        self._crc = 0
        self._revision = 0

    def __enter__(self) -> None:
        wal = self._wal
        # also reserve all revisions now, because that needs a record which is on the disk before they are used
        wal.reserve(record.RECORD_EXTRA_BYTES, record.RUN_MAX)
        self._crc = wal.log.crc
        self._revision = wal.store.revision
        wal.log.begin_group()

    def __exit__(self, *error: object) -> None:
        wal = self._wal
        records = wal.log.end_group()
        if records:
            wal.log.crc = self._crc
            size = wal.store.revision - self._revision
            wal.append(record.GROUP, record.encode_group(records), wal.store.commit_time, size)
