"""Commit a very large number of writes directly as layers, bypassing the log and the in-memory tables. ``lsm.bulk``
writes the files.

The commit is durable when MANIFEST names its layers (``LayerSaver.switch_to``). Programs and servers take the same
steps. Their *hosts* differ in how they keep other writers away: ``multiprocess.bulk`` and ``server_bulk``.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Final, Protocol

from kvql_server.engines import base
from kvql_server.engines.bulk import Bulk, SortedWrites
from kvql_server.engines.hashtable.lsm.bulk import BulkGuards, BulkLayer, failure, system_writes

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.persistence.layers import LayerSaver

_PAGE_GUARDS: Final = 4096


class GivenUp(Exception):
    """Other work is in the way of a bulk commit, or nobody waits for it any more."""


class Host(Protocol):
    """Any method may raise :class:`GivenUp`."""

    @property
    def saver(self) -> LayerSaver: ...

    def is_alone(self, own_snapshots: int) -> bool:
        """See ``BulkEngine.is_used_alone``. The caller itself has so many snapshots open."""

    def turn(self, bulk: Bulk) -> AbstractAsyncContextManager[None]:
        """Return a context in which no other bulk commit runs. Expired pairs are removed before it begins."""

    def new_layer(self, bulk: Bulk) -> AbstractAsyncContextManager[BulkLayer]:
        """Save all earlier commits, and yield empty layers on top of them. Upkeep changes no file meanwhile."""

    def early(self, bulk: Bulk) -> Sequence[SortedWrites]:
        """Return the namespaces that are written while other commits go on."""

    async def write_ahead(self, layer: BulkLayer, guards: BulkGuards) -> base.Conflict | base.Duplicate | None:
        """Write these namespaces, and catch up with the other commits. None may come after this has returned."""

    def switch(self, layer: BulkLayer, late: Sequence[SortedWrites]) -> None:
        """Replace MANIFEST, and show the commit in the tables."""


async def commit(bulk: Bulk, host: Host) -> base.CommitOutcome | None:
    """See ``bulk.BulkEngine``."""
    try:
        async with host.turn(bulk):
            guards = await _guards(bulk, host)
            if (conflict := guards.conflict()) is not None:
                return conflict
            async with host.new_layer(bulk) as layer:
                return await _write(layer, guards, host)
    except GivenUp:
        return None
    except OSError as e:
        raise failure(host.saver.folder, e) from None


async def _guards(bulk: Bulk, host: Host) -> BulkGuards:
    guards = BulkGuards(host.saver.store, bulk.revision)
    for at in range(0, len(bulk.transaction.guards), _PAGE_GUARDS):
        guards.add(bulk.transaction.guards[at : at + _PAGE_GUARDS])
        if host.saver.store.threads.may_wait:
            await bulk.pause()
    return guards


async def _write(layer: BulkLayer, guards: BulkGuards, host: Host) -> base.CommitOutcome:
    if (refusal := await host.write_ahead(layer, guards)) is not None:
        return refusal
    early = {one.namespace for one in host.early(layer.bulk)}
    late = [one for one in layer.bulk.namespaces if one.namespace not in early]
    late += system_writes(layer.bulk)
    if (duplicate := layer.write(late)) is not None:
        return duplicate
    host.switch(layer, late)
    return layer.revision
