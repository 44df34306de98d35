"""Take the locks for a statement that has run: on the rows and unique terms that it wrote, their parents and tables.

Only then is it known what the statement writes. The caller must check afterwards whether these rows have changed.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import NAMESPACE, Namespace, decode, decode_entry
from kvql_server.engines.base import SYSTEM_NAMESPACE, Guard, IndexUnchanged, Put
from kvql_server.engines.index_entries import Index, entries_of, is_null
from kvql_server.request import lock_modes as modes
from kvql_server.request.context import Call
from kvql_server.request.lock_modes import ROW, TABLE, TERM, Name, term_lock
from kvql_server.request.locks import AskedRows, Locker
from kvql_server.transaction import Transaction
from kvql_server.transaction.write_set import PAGE_WRITES

MANY_ROWS: Final = 5_000
"""The number of locks above which a transaction locks a table instead of its rows, if nobody else writes to it."""
_RESTARTS_FREE: Final = 2
_OF_ROWS: Final = frozenset({"insert", "update_rows", "delete_rows", "merge"})
_NOT_DEFINING: Final = frozenset({"grant", "comment_on", "drop_user", "drop_role"})
"""The commands that change the record of a table without waiting for its writers. Nobody may delay a REVOKE."""

Written = Mapping[str, Collection[str] | None]
"""The keys that a statement has written, by storage. None stands for too many to list."""


class Locking:
    """Takes the locks of one attempt to run a statement. ``is_firm`` applies to those that it has not asked for."""

    def __init__(self, transaction: Transaction, call: Call, locker: Locker, *, is_firm: bool) -> None:
        self._transaction = transaction
        self._call = call
        self._locker = locker
        self._is_firm = is_firm
        locker.tentative.clear()
        self.new_terms: list[Guard] = []
        """The conditions that nobody has committed one of the statement's unique values since its snapshot."""

    async def _take(self, name: Name, mode: int) -> None:
        if not self._locker.try_take(name, mode, is_firm=self._is_firm):
            await self._locker.take(name, mode, self._call.work, is_firm=self._is_firm)

    def _may_lock_table(self, storage: str) -> bool:
        """Return whether the user may write all rows. A cascade also reaches tables for which this is not known."""
        name = self._transaction.name(storage)
        opened = self._transaction.names.opened
        return name in opened and ((reach := opened[name]) is None or reach.may_write(None))

    def _covers(self, storage: str, count: int, *, is_firm: bool) -> bool:
        """Return whether a lock on the table stands for those of ``count`` rows. Take it if they are many."""
        name = (TABLE, storage, None)
        if self._locker.modes(name) & (modes.WHOLE << modes.COUNT if is_firm else modes.WHOLE):
            return True
        if count + self._locker.rows.get(storage, 0) <= MANY_ROWS or not self._may_lock_table(storage):
            return False
        return self._locker.try_take(name, modes.EXCLUSIVE, is_firm=is_firm)

    async def asked(self, rows: AskedRows) -> bool:
        """Lock the rows of the locking clauses. Return False if SKIP LOCKED must look for others."""
        locker = self._locker
        work = self._call.work
        for (storage, mode, wait), keys in rows.keys.items():
            await locker.take((TABLE, storage, None), modes.ROW_SHARE, work, is_firm=True)
            is_plain = wait == pb.RowLock.WAIT and mode == modes.FOR_UPDATE
            if is_plain and self._covers(storage, len(keys), is_firm=True):
                continue
            for key in keys:
                await work.turn()
                name = (ROW, storage, key)
                if locker.try_take(name, mode, is_firm=True):
                    continue
                if wait == pb.RowLock.SKIP_LOCKED:
                    return False
                if wait == pb.RowLock.NOWAIT:
                    table = self._transaction.name(storage)
                    raise locker.refusal(name, mode, f'could not obtain lock on row in relation "{table}"')
                await locker.take(name, mode, work, is_firm=True)
        return True

    async def written(self, written: Written, whole: Collection[str] = ()) -> None:
        """Lock what the statement has written. In the storages ``whole``, keep all other writers out."""
        transaction = self._transaction
        if SYSTEM_NAMESPACE in written:
            await self._definitions(written[SYSTEM_NAMESPACE] or transaction.writes.of(SYSTEM_NAMESPACE))
        for storage in sorted(transaction.writes.cleared):
            await self._take((TABLE, storage, None), modes.ACCESS_EXCLUSIVE)
        for storage, keys in (written or self._target()).items():
            if storage != SYSTEM_NAMESPACE:
                await self._table(storage, keys, storage in whole)
        for parent in transaction.guards.reads.parents:
            await self._call.work.turn()
            await self._take((TABLE, parent.storage, None), modes.ROW_SHARE)
            await self._take((ROW, parent.storage, parent.key), modes.FOR_KEY_SHARE)

    def _target(self) -> Written:
        """Return the table of a write that has found no rows. It waits for LOCK TABLE all the same."""
        request = self._call.request
        command = request.WhichOneof("command")
        if command is None or command not in _OF_ROWS:
            return {}
        return {self._transaction.storage(self._call.namespace(getattr(request, command).namespace)): ()}

    async def _definitions(self, keys: Iterable[str]) -> None:
        if self._call.request.WhichOneof("command") in _NOT_DEFINING:
            return
        for key in sorted([key for key in keys if key.startswith(NAMESPACE)]):
            entry = await self._transaction.snapshot.get(SYSTEM_NAMESPACE, key)
            if entry is None:
                await self._take((ROW, SYSTEM_NAMESPACE, key), modes.WRITE_KEY)
                continue
            record = decode_entry(entry, Namespace)
            table = (TABLE, record.storage_of(key.removeprefix(NAMESPACE)), None)
            if self._changes_only_views(key, record):  # this needs only the right to read, so it must stop no writer
                await self._locker.take(table, modes.ACCESS_SHARE, self._call.work, is_firm=False)
                await self._locker.take((ROW, SYSTEM_NAMESPACE, key), modes.WRITE, self._call.work, is_firm=False)
            else:
                await self._take(table, modes.ACCESS_EXCLUSIVE)

    def _changes_only_views(self, key: str, before: Namespace) -> bool:
        write = self._transaction.writes.write(SYSTEM_NAMESPACE, key)
        if not isinstance(write, Put):
            return False
        after = decode(write.value, Namespace)
        if after == before:  # a view was replaced, or a child has got another foreign key
            return not self._may_lock_table(before.storage_of(key.removeprefix(NAMESPACE)))
        return replace(after, readers=before.readers) == before

    async def _table(self, storage: str, keys: Collection[str] | None, is_whole: bool) -> None:
        name = (TABLE, storage, None)
        if (keys is None or is_whole) and self._may_lock_table(storage):
            mode = modes.EXCLUSIVE if keys is None else modes.SHARE_ROW_EXCLUSIVE
            await self._take(name, mode)
        await self._take(name, modes.ROW_EXCLUSIVE)
        if not keys or self._covers(storage, len(keys), is_firm=self._is_firm):
            return
        self._locker.rows[storage] = self._locker.rows.get(storage, 0) + len(keys)
        indexes = [index for index in self._call.engine.indexes.named(storage).values() if index.unique]
        listed = list(keys)
        for at in range(0, len(listed), PAGE_WRITES // 8):
            await self._call.work.turn()
            await self._rows(storage, listed[at : at + PAGE_WRITES // 8], indexes)

    async def _rows(self, storage: str, keys: Sequence[str], indexes: Sequence[Index]) -> None:
        transaction = self._transaction
        own = transaction.writes.of(storage)
        olds = await transaction.snapshot.get_many(storage, keys)
        for key, old in zip(keys, olds, strict=True):
            write = own[key]
            terms: list[Name] = []
            for index in indexes:
                term_of = index.definition.term
                before = None if old is None else term_of(key, old.value)
                after = term_of(key, write.value) if isinstance(write, Put) else None
                if before != after:
                    terms += [term_lock(storage, index, one) for one in (before, after) if one and not is_null(one)]
                    if after and not is_null(after):
                        guard = IndexUnchanged(storage, index.name, *entries_of(after), transaction.revision)
                        self.new_terms.append(guard)
            self._locker.tentative.update(terms if old is not None else [*terms, (ROW, storage, key)])
            keeps_key = type(write) is Put and not terms
            await self._take((ROW, storage, key), modes.WRITE if keeps_key else modes.WRITE_KEY)
            for term in terms:
                await self._take(term, modes.WRITE_KEY)

    async def await_duplicates(self) -> None:
        """Wait for those who write the rows that an INSERT has found in its way. They may remove them."""
        reads = self._transaction.guards.reads
        names: list[Name] = [(ROW, *read) for read, revision in reads.keys.items() if revision]
        names += [(TERM, one.namespace, (one.index, one.start)) for one in reads.indexes if type(one) is IndexUnchanged]
        for storage in self._target():
            await self._take((TABLE, storage, None), modes.ROW_EXCLUSIVE)
            for name in names:
                await self._call.work.turn()
                if name[1] == storage:
                    await self._take(name, modes.OUTCOME)


async def lock_alone(transaction: Transaction, call: Call, before_wait: Callable[[], None]) -> bool:
    """Take the locks of a statement outside BEGIN … COMMIT. Return False if it must run again before it commits.

    In a deadlock, this raises ``Restart``. After a few of them it locks whole tables, so that it gets through."""
    locker = call.sessions.locks.locker(call.lane)
    locker.release_tentative(0)
    locking = Locking(transaction, call, locker, is_firm=False)
    waits = locker.waits
    locker.can_restart = True
    locker.before_wait = before_wait
    locker.idle_since_s = math.inf
    try:
        if call.lane.asked_rows is not None and not await locking.asked(call.lane.asked_rows):
            return False
        written = transaction.writes.keys_since(None)
        await locking.written(written, written if call.restarts > _RESTARTS_FREE else ())
    finally:
        locker.can_restart = False
        locker.before_wait = None
    return bool(transaction.writes) or locker.waits == waits  # without writes, no guard is checked
