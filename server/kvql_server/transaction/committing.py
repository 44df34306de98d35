"""Give the guards and writes of a transaction to the engine: at once, page by page, or as a bulk commit."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection
from itertools import chain
from typing import TYPE_CHECKING, cast

from msgspec import Struct
from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.base import CommitOutcome, Guard
from kvql_server.transaction.converted import conversions_of
from kvql_server.transaction.guards import Guards
from kvql_server.transaction.interfaces import Admit, Work
from kvql_server.transaction.snapshots import Snapshots
from kvql_server.transaction.write_set import WriteSet

if TYPE_CHECKING:
    from kvql_server.engines.index_entries import Index


class Commit(Struct):
    """The commit of one transaction."""

    snapshots: Snapshots
    guards: Guards
    writes: WriteSet
    user: str
    idempotency_key: bytes
    time: int
    """The time of the snapshot if no other request has run since, and otherwise 0 for the engine's own time."""
    admit: Admit
    close: Callable[[], None]
    """Closes the snapshot. Call it before the commit: while it is open, the engine must keep all replaced values."""

    async def at_once(self, work: Work | None) -> CommitOutcome:
        """Commit all writes in one call. On a full disk, try again with the spare space if the commit makes room."""
        writes = list(chain.from_iterable(self.writes.pages()))
        async with self.admit(writes) as disk:
            commit = await self._whole(writes)
            try:
                return (await self.snapshots.engine.commit_many([commit]))[0]
            except base.StoreFull:
                if disk is None or work is None or not await disk.prepare_spare(writes, work):
                    raise
        # other requests may have run meanwhile, so the admission and the time of the snapshot are out of date
        async with self.admit(writes):
            return (await self.snapshots.engine.commit_many([replace(commit, time=0, makes_room=True)]))[0]

    async def in_pages(self, work: Work) -> CommitOutcome:
        """Commit many writes page by page, so that other requests can run in between."""
        async with self.admit(self.writes):
            return await self._send_pages(work)

    async def in_bulk(self, built: Collection[Index], work: Work) -> CommitOutcome:
        """Commit writes that have spilled. ``built`` has the indexes that the transaction creates."""
        from kvql_server.transaction import bulk_writes

        writes = self.writes
        file = writes.file
        writes.file = None  # ``close`` would remove it, but an ordinary commit reads it after that
        try:
            async with self.admit(writes):
                head = await self._head(work, self.time)
                first = self.snapshots.first_revision
                outcome = await bulk_writes.commit(self.snapshots.engine, head, first, writes, built, work)
                if outcome is None and work.yields:
                    outcome = await self._send_pages(work)
                elif outcome is None:
                    outcome = await self._send(list(chain.from_iterable(writes.pages())))
            if work.yields and type(outcome) is int:
                await self.guards.free(cast("list[Guard]", head.guards), work.pause)
            return outcome
        finally:
            self.close()
            writes.file = file
            remove_file(self.snapshots, writes)

    async def _send(self, writes: list[base.Write]) -> CommitOutcome:
        return (await self.snapshots.engine.commit_many([await self._whole(writes)]))[0]

    async def _whole(self, writes: list[base.Write]) -> base.Transaction:
        """Return the commit with all its guards and writes, and close the snapshot."""
        if self.guards.reads_committed and self.guards.reads.parents:
            await self.guards.renew_parents_last()
        guards = list(chain.from_iterable(self.guards.pages()))
        digests = self.writes.digests
        commit = self._message(guards, [*writes, *digests] if digests else writes, self.time)
        self.close()
        return commit

    async def _send_pages(self, work: Work) -> CommitOutcome:
        head = await self._head(work, 0)
        self.close()

        async def pages() -> AsyncIterator[list[base.Write]]:
            for page in self.writes.pages():
                await work.turn()
                yield page
            if self.writes.digests:
                yield list(self.writes.digests)

        outcome = await self.snapshots.engine.commit_large(head, pages(), work.pause)
        await self.writes.drop_all(work.pause)
        return outcome

    async def _head(self, work: Work, time: int) -> base.Transaction:
        """Return the commit without its writes."""
        if work.yields:
            self._guard_altered()
        guards: list[Guard] = []
        for page in self.guards.pages():
            guards += page
            await work.turn()
        return self._message(guards, [], time)

    def _guard_altered(self) -> None:
        """Other commits can come between the checks of this one, and a new index would misread their layout."""
        conversions = conversions_of(self.snapshots.current)
        altered = {storage for storage, conversion in conversions.items() if not conversion.is_committed}
        for guard in self.guards.reads.indexes if altered else ():
            if type(guard) is base.NoDuplicates and guard.namespace in altered:
                self.guards.add_storage(guard.namespace)

    def _message(self, guards: list[Guard], writes: list[base.Write], time: int) -> base.Transaction:
        own = self.writes
        return base.Transaction(
            guards, writes, self.user, own.kept_comment, self.idempotency_key, time, own.recorded, own.origin
        )


def remove_file(snapshots: Snapshots, writes: WriteSet) -> None:
    """Remove the temporary file of a closed transaction. If a result still reads it, it goes with that result."""
    if writes.file is not None and not snapshots.is_held:
        writes.file.close()
