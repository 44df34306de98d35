"""Decide whether a store may add restore points to a backup that already has some.

A restore takes the newest point. So a copy of the store, or a restored one, must not write while the store itself goes
on: its older state would hide the right one. A store that passes here must still wait for ``heartbeat.Silence``.
"""

from __future__ import annotations

from kvql_server.tools.continuous_backup import marker_files
from kvql_server.tools.continuous_backup.errors import TAKE_OVER, Refused
from kvql_server.tools.continuous_backup.marker_files import Marks, Restored
from kvql_server.tools.continuous_backup.points import Point


def admit(
    url: str, newest: Point, own: Marks, store: str, reach: int, origin: Restored | None, *, forces: bool
) -> None:
    """Raise :class:`Refused` unless the store may write. ``reach`` is the highest revision that it has used or
    reserved. If the operator ``forces`` it, any descendant of the backup's stores may."""
    is_same_folder = newest.lock_id == own.lock_id
    has_returned = any(one.store == store for one in newest.replaced)
    if not is_same_folder and not (forces and has_returned) and marker_files.is_held(newest.lock, newest.lock_id):
        advice = "choose another URL, or stop that process if this store is meant to replace the original"
        raise Refused(f"another process is already writing to {url}; {advice}")
    if origin is not None and origin.backup != newest.backup:
        origin = None
    has_written = has_returned or (own.report is not None and own.report.backup == newest.backup)
    if newest.store != store and origin is None and not has_written:
        raise Refused(
            f"{url} contains the backup of another store ({newest.store}); restore that backup, or choose another URL"
        )
    if forces:
        return
    if newest.store != store:
        if origin is None or (origin.newest_store, origin.newest_revision) != (newest.store, newest.revision):
            raise Refused(f"another store ({newest.store}) has written to {url} in the meantime; {TAKE_OVER}")
    elif reach < newest.revision:
        own.change_identity()  # otherwise it would be admitted as soon as it has enough commits of its own
        raise Refused(
            f"the backup at {url} (revision {newest.revision}) is newer than this store; "
            f"restore the backup, {TAKE_OVER}"
        )
    elif not is_same_folder and (own.report is None or own.report.point != newest.number):
        raise Refused(f"another copy of this store has written to {url} in the meantime; {TAKE_OVER}")
