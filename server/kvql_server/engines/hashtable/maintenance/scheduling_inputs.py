"""Describe the state of a store with layers as plain values, for ``rules``. Each runner adds what only it knows, such
as its timers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvql_server.engines.hashtable.lsm import stored_index
from kvql_server.engines.hashtable.maintenance.rules import LogSize, State
from kvql_server.engines.hashtable.persistence import erasing

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.persistence.layers import LayerSaver

LOOK_US: Final = 1_000_000
"""The interval at which runners look for ended history and overdue values. This is too costly for each call."""
NEW_INDEX_PAIRS = 1024
"""The ``Table.weight`` from which a new index is worth saving at once. A smaller one is built in milliseconds."""
_REMOVAL_BYTES: Final = 512
"""An expired pair takes few bytes of the log, but about this much memory until it is saved. A server lets its log grow
far longer than a program does, so it counts this memory as part of the log."""


def observe(saver: LayerSaver, *, with_history: bool, with_deadlines: bool) -> State:
    found = saver.folder.manifest
    return State(
        log=log_size(saver),
        has_failed=saver.attempts.error is not None,
        is_history_due=with_history and saver.keeper.is_due(saver.history_time()),
        is_overdue=with_deadlines and erasing.is_overdue(saver),
        is_erasing=saver.is_erasing,
        has_new_index=has_new_index(saver),
        lacks_indexes=bool(saver.stack.indexes) and not saver.store.indexes.are_declared,
        is_unconverted=not saver.is_converted and bool(found.saved),
        has_checkpoint=found.checkpoint is not None,
    )


def log_size(saver: LayerSaver) -> LogSize:
    removals = saver.unsaved_removals if saver.is_served else 0
    return LogSize(
        commits=saver.store.revision - saver.revision,
        expiries=saver.store.wheel.taken,
        bytes=saver.log_bytes + removals * _REMOVAL_BYTES,
        files=len(saver.folder.manifest.segments),
        has_large_sweep=saver.keeper.has_large_sweep,
    )


def has_new_index(saver: LayerSaver) -> bool:
    """Return whether a large index is only in memory."""
    return any(
        name not in saver.stack.indexes.get(table.name, ())
        for table in saver.store.tables.values()
        if table.indexes and table.weight >= NEW_INDEX_PAIRS
        for name in stored_index.storable(table, (), builds=False)
    )
