"""Find the changes that a reader may not see, because they are older than the reader's access to their keys.

A diff, a watch or an undo that spans such a change must fail, because leaving it out would give a wrong result.
"""

from __future__ import annotations

from kvql_server.catalog.records import Namespace
from kvql_server.engines.base import Pause, Snapshot
from kvql_server.model.history_horizon import NEVER, Horizon, Start
from kvql_server.model.permitted_key_ranges import prefix_end

_EVER = range(-NEVER, NEVER)


async def first_hidden(
    snapshot: Snapshot,
    storage: str,
    record: Namespace,
    horizon: Horizon,
    revisions: range,
    pause: Pause,
    times: range = _EVER,
) -> Start | None:
    """Return the start of an access that hides a change in one of these revisions and times, or None if none does."""
    after = max(revisions.start - 1, record.since)
    for start in horizon.starts:
        hidden = range(after + 1, min(revisions.stop, start.revision + 1))
        if not hidden:
            continue
        if any(change.revision in hidden and change.time in times for change in record.changes):
            return start
        for part in record.storages(storage):
            async for page in snapshot.history(part, start.prefix, prefix_end(start.prefix), after):
                await pause()
                for key, state in page:
                    if state.revision in hidden and state.updated_at in times and state.revision <= horizon.of(key):
                        return start
    return None
