"""Present the writes of a transaction to ``Pipeline.commit``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import chain
from typing import TYPE_CHECKING

from kvql.result import Result
from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE, CommitOutcome, Duplicate, Write
from kvql_server.executor import on_demand
from kvql_server.request.context import Call
from kvql_server.sql.history import retention
from kvql_server.transaction import Transaction
from kvql_server.transaction.committing import Commit, remove_file
from kvql_server.transaction.conflicts import duplicate_error
from kvql_server.transaction.interfaces import Permit
from kvql_server.transaction.write_set import WriteSet

if TYPE_CHECKING:
    from kvql_server.engines.index_entries import Index
    from kvql_server.request.idempotency import Remembered
    from kvql_server.system.temporary import TemporaryFile


class TransactionCommit:
    """A ``PendingCommit`` for a transaction. It also fills in the revision and the notices of ``result``.

    With a ``key``, the commit stores that result. ``release`` frees whatever other requests may be waiting for, before
    the slow steps after the commit. Set ``at_once`` only if no other request has run since the transaction began.
    """

    commits: Sequence[base.Transaction] = ()
    writes: Sequence[Write] = ()
    has_locks = True
    has_effects = True

    def __init__(
        self,
        transaction: Transaction,
        result: Result,
        key: Remembered | None,
        release: Callable[[], None],
        *,
        at_once: bool = False,
    ) -> None:
        self.key = key
        self._transaction = transaction
        self._result = result
        self._release = release
        self._at_once = at_once
        self._has_writes = bool(transaction.writes)  # the stored result doesn't count
        self._catalog = list(transaction.writes.of(SYSTEM_NAMESPACE).values())
        self._commit: Commit | None = None
        self._small: list[Write] | None = None
        """All the writes, if the engine can take them in one call."""
        self._built: list[Index] = []
        self._file: TemporaryFile | None = None
        self._is_spilled = False

    async def collect(self, call: Call) -> list[Write] | WriteSet | None:
        transaction = self._transaction
        writes = transaction.writes
        work = call.work
        if writes.is_sizable:
            self._result.notices += await call.pipeline.admission.check_undo_room(call, writes)
        if self.key is not None:
            self.key.remember(transaction, self._result)
        work.check()
        work.is_interruptible = False
        if not writes:
            return None
        self._commit = transaction.new_commit(at_once=self._at_once and not work.yields)
        if transaction.has_built_indexes:
            if transaction.abilities.is_shared:
                await transaction.indexes.rebuild_lost(base.at_once)
            self._built = transaction.indexes.take_built()  # closing the transaction would remove them
        if writes.is_spilled:
            self._is_spilled = True
            self._file = writes.file
            writes.file = None  # closing would remove it too, but a commit through the log reads it after that
            for sealing in writes.sealing.values():
                await sealing.end_part(work)
        elif not (work.yields and transaction.is_large):
            self._small = list(chain.from_iterable(writes.pages()))
            return self._small
        return writes

    async def send(self, call: Call, permit: Permit) -> CommitOutcome | None:
        transaction = self._transaction
        commit = self._commit
        if commit is None:
            return transaction.revision
        if self._small is not None:
            outcome = await commit.at_once(self._small, permit, call.work)
        elif self._is_spilled:
            outcome = await commit.in_bulk(permit, self._built, call.work)
        else:
            outcome = await commit.in_pages(permit, call.work)
        if isinstance(outcome, Duplicate):
            call.work.saw(call.engine.indexes.pairs.revision)  # the error shows the newest state
            error = duplicate_error(outcome, transaction.names.reaches.get(outcome.namespace))
            if transaction.name(outcome.namespace) in transaction.names.secrets:
                error.hint = None  # it has the values
            raise error
        return outcome

    def close(self, outcome: CommitOutcome | None) -> None:
        transaction = self._transaction
        if self._is_spilled:
            transaction.close()
            transaction.writes.file = self._file
            remove_file(transaction.snapshots, transaction.writes)
        if self._built:
            transaction.indexes.end_building(self._built, committed=type(outcome) is int)
        if type(outcome) is int:
            self._result.revision = outcome
            if self._has_writes:
                self._result.committed = outcome

    async def take_effect(self, call: Call) -> None:
        transaction = self._transaction
        self._release()
        has_purged = bool(self._catalog) and retention.follow(call, self._catalog)
        if transaction.jumps and transaction.is_block and self._has_writes:
            await on_demand.sequences.save_jumps(transaction, call)
        if self._built:
            await transaction.indexes.save_created(self._built)
        if has_purged:
            await on_demand.dropped.finish_purge(call, self._catalog)
