"""Carry out transactions on any storage engine. They are optimistic: only the executor knows of locks.

A transaction sees the pairs as they were when it began, and its own writes. When it commits, it gives the engine a list
of everything that it has read: existing keys, missing keys, and ranges. If another commit has changed any of these, the
engine writes nothing, and the commit fails. Each statement outside BEGIN … COMMIT has its own transaction.

This module begins and ends a transaction. ``reading`` and ``writing`` have its other methods, and ``write_set``
collects the writes and implements savepoints.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import nullcontext
from itertools import chain, islice
from typing import TYPE_CHECKING, cast

from kvql_server.engines import base
from kvql_server.engines.base import Absent, Conflict, Engine, Guard, Put, RangeUnchanged, Unchanged
from kvql_server.engines.management import file_reading
from kvql_server.model.key_ranges import Reach
from kvql_server.transaction.converted import conversions_of
from kvql_server.transaction.interfaces import SharedSnapshot, Space, Work
from kvql_server.transaction.moving import Parent
from kvql_server.transaction.statement_writes import StatementWrites
from kvql_server.transaction.write_set import PAGE_WRITES, WriteSet
from kvql_server.transaction.writing import Writing

if TYPE_CHECKING:
    from kvql_server.engines.index_entries import Index
    from kvql_server.transaction.checks import Checks

DROPPED_READS = 4096
"""The number of reads that a commit frees without a pause."""


class Transaction(Writing):
    """A transaction. It reads the pairs as they were when it began, and commits all its writes together. Only one
    statement may use it at a time.

    With ``tracked=False``, it does not remember what it reads. This is enough if it does not commit.

    All methods take names of namespaces. The engine keeps a namespace under another name, its *storage*; only this
    class translates between the two.

    If the user has rights on some keys only (see ``open``), all other keys look as if they did not exist, and writing
    them fails with 42501.
    """

    __slots__ = (
        "_closed",
        "_first_revision",
        "failed",
        "failure",
        "idempotency_key",
        "is_block",
        "last_used_s",
        "on_abandon",
    )  # fmt: skip

    def __init__(self, engine: Engine, user: str, *, tracked: bool = True, read_only: bool = False) -> None:
        self._uses, self.missed_columns, self.used_columns = None, False, False
        self._engine = engine
        self._checks: Checks | None = None
        self._snapshot = engine.snapshot()
        self._shared: SharedSnapshot | None = None
        self._tracked = tracked
        self._reads: dict[tuple[str, str], int] = {}
        self._ranges: set[tuple[str, str, str | None]] = set()
        self._parents: dict[Parent, int] = {}
        self._storages: dict[str, str] = {}
        self._reaches: dict[str, Reach] = {}
        """The keys that the user may read and write, for each namespace in which the user may not write all keys. The
        namespaces have the names that the engine uses."""
        self.opened: dict[str, Reach | None] = {}
        """The namespaces that the current statement uses, and the keys that the user may read and write there. None
        means all keys."""
        self.writes = WriteSet()
        self.statement_writes: StatementWrites | None = None
        """The writes of the running statement, if its result counts them."""
        self.user = user
        self.idempotency_key = b""
        self.revision = self._first_revision = self._snapshot.revision
        self._current_at = self.revision
        self.time = self._snapshot.time
        self.read_only = read_only
        self.failed = False
        self.last_used_s = 0.0
        self.is_block = False
        """Whether this is a transaction between BEGIN and COMMIT, so that its snapshot may be old."""
        self.failure = ""
        """The reason why the server has rolled the transaction back, or "". After that, ROLLBACK TO is not possible."""
        self.reads_committed = False
        self.on_abandon: Callable[[], None] | None = None
        self._closed = False

    def newest(self) -> Transaction:
        """Return a transaction that reads the newest commits. The caller must close it."""
        return Transaction(self._engine, self.user, tracked=False, read_only=True)

    async def commit(
        self, *, at_once: bool = False, space: Space | None = None, work: Work | None = None
    ) -> int | Conflict:
        """Commit and close the transaction. Returns the revision of the commit. Without writes, this is the newest
        revision that was read. If another commit has changed what the transaction has read, writes nothing and returns
        the conflict. Raises error 23505 if a unique index forbids a write.

        Set ``at_once`` only if no other request has run since the transaction began. With ``space``, raises error 53400
        if the store has no space for the writes. With ``work``, other requests can run during a large commit.
        """
        if not self.writes:
            return self.revision
        if work is not None and self.writes.is_spilled:
            built = list(self.uses.built)
            return await self._outcome(self._commit_spilled(built, at_once, space, work), work)
        if work is not None and work.yields and self.is_large:
            return await self._outcome(self._commit_large(space, work), work)
        return await self._outcome(self._commit_at_once(at_once, space), work)

    async def commit_apart(self, guard: Guard, write: Put) -> bool:
        """Commit a write at once, outside this transaction. Return False if its guard fails, or the disk is full."""
        try:
            [outcome] = await self._engine.commit_many([base.Transaction((guard,), (write,), self.user)])
        except base.StoreFull:
            return False
        if outcome == self._current_at + 1:
            self._current_at += 1
        return type(outcome) is int

    async def _commit_at_once(self, at_once: bool, space: Space | None) -> base.CommitOutcome:
        writes = list(chain.from_iterable(self.writes.pages()))
        if (files := file_reading(self._engine)) is not None:
            await files.fetch(writes)
        if space is not None:
            await space.admit(writes)
        if self._parents and self.reads_committed:
            await self._renew_parents_last()
        transaction = base.Transaction(
            list(chain.from_iterable(self._guards())),
            writes,
            self.user,
            self.writes.comment,
            self.idempotency_key,
            self.time if at_once else 0,
            self.writes.recorded,
        )
        self.close()  # close the snapshot before the commit: while it is open, the engine must keep all replaced values
        return (await self._engine.commit_many([transaction]))[0]

    async def _commit_large(self, space: Space | None, work: Work) -> base.CommitOutcome:
        """Commit many writes page by page, so that other requests can run in between."""
        if space is None:
            return await self._commit_pages(work)
        async with space.admitted(self.writes.pages, work.pause):
            return await self._commit_pages(work)

    async def _commit_spilled(
        self, built: list[Index], at_once: bool, space: Space | None, work: Work
    ) -> base.CommitOutcome:
        from kvql_server.transaction import bulk_writes

        writes = self.writes
        file, writes.file = writes.file, None  # an ordinary commit reads it after ``close``
        try:
            async with space.admitted(writes.pages, work.pause) if space and space.is_limited else nullcontext():
                head = await self._head(work, self.time if at_once else 0)
                outcome = await bulk_writes.commit(self._engine, head, self._first_revision, writes, built, work)
                if outcome is None:
                    outcome = await (self._commit_pages(work) if work.yields else self._commit_at_once(at_once, None))
            if work.yields and type(outcome) is int and len(head.guards) > DROPPED_READS:
                await self._drop_reads(cast("list[Guard]", head.guards), work)
            return outcome
        finally:
            self.close()
            writes.file = file
            self._remove_file()

    async def _drop_reads(self, guards: list[Guard], work: Work) -> None:
        """Free the guards and reads of a commit in steps, as ``WriteSet.drop_all`` does. Those of the catalog stay."""
        while guards:
            del guards[-DROPPED_READS:]
            await work.pause()
        reads = list(self._reads)
        while reads:
            for read in reads[-DROPPED_READS:]:
                if read[0] != base.SYSTEM_NAMESPACE:
                    del self._reads[read]
            del reads[-DROPPED_READS:]
            await work.pause()

    async def _head(self, work: Work, time: int = 0) -> base.Transaction:
        """Return the commit without its writes."""
        if work.yields:
            self._guard_altered()
        guards: list[Guard] = []
        for page in self._guards():
            guards += page
            await work.turn()
        writes = self.writes
        return base.Transaction(guards, (), self.user, writes.comment, self.idempotency_key, time, writes.recorded)

    def _guard_altered(self) -> None:
        """Other commits can come between the checks of this one, and a new index would misread their layout."""
        altered = {name for name, one in conversions_of(self._snapshot).items() if not one.is_committed}
        indexed = {guard.namespace for guard in self.uses.guards if type(guard) is base.NoDuplicates} if altered else ()
        self._ranges |= {(storage, "", None) for storage in altered.intersection(indexed)}

    async def _commit_pages(self, work: Work) -> base.CommitOutcome:
        transaction = await self._head(work)
        self.close()

        async def pages() -> AsyncIterator[list[base.Write]]:
            for page in self.writes.pages():
                await work.turn()
                yield page

        outcome = await self._engine.commit_large(transaction, pages(), work.pause)
        await self.writes.drop_all(work.pause)
        return outcome

    @property
    def is_large(self) -> bool:
        """Whether the commit may take longer than a millisecond, so that other requests should run in between."""
        return self.writes.is_large or len(self._reads) + len(self._parents) > PAGE_WRITES

    @property
    def reads_ranges(self) -> bool:
        """Whether the transaction has read ranges of keys. If so, it cannot commit if another commit has changed these
        ranges."""
        return bool(self._ranges or (self._uses is not None and self._uses.guards))

    def _guards(self) -> Iterator[list[Guard]]:
        reads = iter(self._reads.items())
        while page := list(islice(reads, PAGE_WRITES)):
            yield [
                Unchanged(namespace, key, revision) if revision else Absent(namespace, key, self.revision)
                for (namespace, key), revision in page
            ]
        yield [RangeUnchanged(namespace, start, end, self.revision) for namespace, start, end in self._ranges]
        if self._uses is not None:
            yield list(self._uses.guards)
        if self._parents:
            yield from self._parent_guards()

    def abandon(self, why: str) -> None:
        """Roll back because the server wants to, not the user. Later statements fail with the message ``why``, until
        the user sends ROLLBACK."""
        self.failed = True
        self.failure = why
        self.writes.forget_all()
        self.close()
        if self.on_abandon is not None:
            self.on_abandon()

    def close(self) -> None:
        """End the transaction. Unless it was committed before, its writes are lost. Further calls do nothing."""
        if self._closed:
            return
        self._closed = True
        if self._uses is not None:
            self._end_building(self._uses.built, committed=False)
        if self._shared is not None:
            self._shared.release()
        else:
            self._snapshot.close()
        if self.writes.file is not None:
            self._remove_file()

    def _remove_file(self) -> None:
        """Remove the temporary file. If a result still reads it, it goes with the last reference to it."""
        if self.writes.file is not None and not (self._shared is not None and self._shared.is_held):
            self.writes.file.close()
