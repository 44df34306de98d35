"""Decide whether a commit may go to the engine. ``Pipeline.commit`` asks ``Admission`` before every write.

A commit must meet four conditions, in this order:

1. Files: the pairs that the engine needs are in memory, because a commit cannot wait for a file.
2. The hold: no long statement blocks writes to its namespace (``write_block``).
3. Locks: no transaction has locked its rows or its unique values (``request.locks``).
4. Space: the store and its namespaces stay within their limits (``space``). A full cache evicts after the commit.

Before these, the commit of a limited user must be small enough and reversible (``changed_rows``, ``review_budget``).
The fast paths always send the writes of such a user down the general path. A sizable transaction must also have room
for its own history (``undo_room``).

A statement with a transaction waits for the hold and takes its locks before it gets here, because a wait can make it
run again. The fast paths never wait for these. They get ``NotAdmitted``, and fall back on the general path.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from typing import Any, Final

from kvql.errors import Error
from kvql.result import Notice
from kvql_server.engines.admin_interface import ManagedEngine, archiving, file_reading
from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE, Clear, Put, PutRun, Write
from kvql_server.engines.sizes import pair_bytes
from kvql_server.executor import on_demand
from kvql_server.executor.limits.space import Space
from kvql_server.executor.locking.write_block import Hold
from kvql_server.request.context import Call
from kvql_server.request.errors import NotAdmitted
from kvql_server.request.sessions import Sessions
from kvql_server.transaction.interfaces import Permit, Work
from kvql_server.transaction.write_set import WriteSet

_SHORT_BYTES_MAX: Final = 32 << 20
"""No statement without a transaction writes more than this."""
_PAIR_OVERHEAD: Final = 200
"""More than a transaction adds to the size of each pair when it enforces ``statement_bytes_max``."""


class Admission:
    """The checks before each commit of one store."""

    def __init__(self, engine: ManagedEngine, space: Space, hold: Hold, sessions: Sessions) -> None:
        self._engine = engine
        self._files = file_reading(engine)
        self._space = space
        self._hold = hold
        self._sessions = sessions
        self._permit = Permit(self)

    def is_clear(self, call: Call, writes: Sequence[Write]) -> bool:
        """Return whether it is quickly seen that ``admitted`` has nothing to do, before or after the commit."""
        if self._files is not None and not self._files.has_all(writes):
            return False
        if call.settings.statement_bytes_max < _SHORT_BYTES_MAX:
            return False
        account = call.lane.account
        if account is not None and (
            account.rows_max is not None or self._hold.call is not None or self._sessions.locks.lockers
        ):
            return False
        return not self._space.is_limited or self._space.fits(writes)

    def admitted(
        self, call: Call, writes: Sequence[Write] | PutRun | WriteSet | None, *, has_locks: bool
    ) -> AbstractAsyncContextManager[Permit]:
        """Check some writes. Commit them inside the ``with`` block, and let no other request run before that.

        Pass a large transaction as its ``WriteSet``. With ``has_locks``, raise 53400 if there is no space. A fast path
        has no locks, and gets ``NotAdmitted`` instead of any wait or refusal. None stands for a commit that has no
        writes of the user.
        """
        if writes is None:
            return nullcontext(self._permit)
        if has_locks and type(writes) is list and not self._space.is_limited and self.is_clear(call, writes):
            return nullcontext(self._permit)
        return self._checked(call, writes, has_locks)

    @asynccontextmanager
    async def _checked(
        self, call: Call, writes: Sequence[Write] | PutRun | WriteSet, has_locks: bool
    ) -> AsyncIterator[Permit]:
        account = call.lane.account
        permit = self._permit
        place = None
        locks = None if has_locks or not call.is_served else self._sessions.locks
        try:
            if account is not None and account.rows_max is not None:
                if not has_locks or isinstance(writes, PutRun):
                    raise NotAdmitted
                from kvql_server.executor.limits.changed_rows import check

                place = on_demand.budget_queue.Place(account, is_large=isinstance(writes, WriteSet))
                pages = writes.pages() if isinstance(writes, WriteSet) else [writes]
                charge = await check(call, pages, account.limits, self._space)
                permit = Permit(self, charge)
                if charge is None:
                    place.leave()
                elif not call.work.runs_alone and self._hold.call is not call:  # other users would have to wait too
                    await place.wait(call)
            if not (has_locks or isinstance(writes, WriteSet)) and _may_be_too_large(call, writes):
                raise NotAdmitted
            await self._fetch(writes)
            if locks is not None:
                assert not isinstance(writes, WriteSet)  # only transactions are large
                if self._must_wait(call, writes):
                    raise NotAdmitted
                locks.unlocked.add(call)  # a transaction that locks these rows now waits for this commit
            if not self._space.is_limited:
                yield permit
            elif isinstance(writes, WriteSet):
                async with self._space.admitted(writes.pages, call.work.pause):
                    yield permit
            else:
                await self._check_space(writes, has_locks)
                async with self._space.evicting(writes, call.work.pause):
                    yield permit
        finally:
            if place is not None:
                place.leave()
            if locks is not None:
                locks.unlocked.discard(call)

    async def prepare_spare(self, writes: Sequence[Write], work: Work) -> bool:
        """See ``FullDisk``."""
        growth = await self._space.growth_of(writes)
        if not growth.makes_room:
            return False
        if (disk := archiving(self._engine)) is not None:
            size = sum([pair_bytes(write.key, write.value) for write in writes if isinstance(write, Put)])
            await disk.free_spare(size, work.turn)
            # error texts stay on the disk, so they must leave enough of the spare space for taking and deleting jobs
            return growth.error_bytes.total() <= 0 or not disk.is_spare_low()
        return True

    async def check_quotas(self, call: Call, writes: WriteSet) -> None:
        await self._space.check_quotas(writes.pages(), call.work.pause)

    async def check_undo_room(self, call: Call, writes: WriteSet) -> list[Notice]:
        if not self._engine.abilities.limits_history_size:
            return []
        from kvql_server.executor.limits.undo_room import UndoRoom

        return await UndoRoom(call, self._space, writes).check()

    async def preview_limit(self, call: Call, writes: WriteSet) -> list[Notice]:
        """Check uncommitted writes against the user's row limits, as ``changed_rows.preview`` does."""
        account = call.lane.account
        if account is None or not call.is_limited:
            return []
        from kvql_server.executor.limits.changed_rows import preview

        return await preview(call, writes.pages(), account.limits, self._space)

    async def _fetch(self, writes: Sequence[Write] | PutRun | WriteSet) -> None:
        if self._files is None or isinstance(writes, WriteSet):  # the engine fetches for each page of a large commit
            return
        if isinstance(writes, PutRun):
            await self._files.fetch_run(writes.namespace, writes.keys, writes.values)
        else:
            await self._files.fetch(writes)

    def _must_wait(self, call: Call, writes: Sequence[Write] | PutRun) -> bool:
        """Return whether the hold or a lock is in the way. A fast path writes to one namespace."""
        if isinstance(writes, PutRun):
            storage = writes.namespace
        else:  # members are locked by their head, and counters and stored results not at all
            writes = [
                one for one in writes if one.namespace != SYSTEM_NAMESPACE and not one.namespace.endswith(MEMBERS)
            ]
            if not writes:
                return False
            storage = writes[0].namespace
        if self._hold.blocks(storage):
            return True
        locks = self._sessions.locks
        if not locks.lockers:
            return False
        if isinstance(writes, PutRun):
            keys = writes.keys
            pairs = list(zip(writes.keys, writes.values, strict=True))
        else:
            keys = [write.key for write in writes if not isinstance(write, Clear)]
            pairs = [(write.key, write.value) for write in writes if isinstance(write, Put)]
        return locks.stops(call.lane, storage, keys, self._unique_terms(storage, pairs))

    def _unique_terms(self, storage: str, pairs: Sequence[tuple[str, Any]]) -> Iterator[tuple[str, str, Any]]:
        """Yield the names of the locks on the unique values of some pairs."""
        for index in self._engine.indexes.named(storage).values():
            for key, value in pairs if index.unique else ():
                if term := index.definition.term(key, value):
                    yield on_demand.lock_modes.term_lock(storage, index, term)

    async def _check_space(self, writes: Sequence[Write] | PutRun, has_locks: bool) -> None:
        try:
            if isinstance(writes, PutRun):
                await self._space.admit_run(writes)
            else:
                await self._space.admit(writes)
        except Error:
            if has_locks:
                raise
            raise NotAdmitted from None  # some of the statements may still fit


def _may_be_too_large(call: Call, writes: Sequence[Write] | PutRun) -> bool:
    """Return whether a statement may exceed ``statement_bytes_max``, which only a transaction enforces exactly."""
    bytes_max = call.settings.statement_bytes_max
    if bytes_max >= _SHORT_BYTES_MAX:
        return False
    if isinstance(writes, PutRun):
        sizes = list(map(pair_bytes, writes.keys, writes.values))
    else:
        sizes = [pair_bytes(one.key, getattr(one, "value", None)) for one in writes if not isinstance(one, Clear)]
    return sum(sizes) + _PAIR_OVERHEAD * len(sizes) > bytes_max
