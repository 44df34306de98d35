"""Decide whether a store may add restore points to a backup that already has some.

A restore takes the newest point, so a test copy that wrote one would hide the real data. Only the folder that wrote
the newest point may continue the backup. A restored store or a copied folder needs ``--take-over``, however long the
original has been silent, because a store that is backed up by cron is silent most of the time.

A takeover by the wrong folder would hide the newest commits too. So a store that hasn't seen the newest point must
also name that point's revision with ``--give-up``. A restore with ``--as-of`` has seen it, and left commits out on
purpose.

After a mistaken takeover, the ID of the right store is the ``newest_store`` in the wrong store's ``restored.json``. An
unrelated store can never take over.
"""

from __future__ import annotations

from kvql_server.tools.continuous_backup import marker_files
from kvql_server.tools.continuous_backup.errors import TAKE_OVER, Refused
from kvql_server.tools.continuous_backup.marker_files import Marks, Restored
from kvql_server.tools.continuous_backup.points import Point


def admit(
    url: str,
    newest: Point,
    own: Marks,
    store: str,
    reach: int,
    origin: Restored | None,
    *,
    forces: bool,
    gives_up: int | None,
) -> None:
    """Raise :class:`Refused` unless the store may write. ``reach`` is the highest revision that it has used or
    reserved. If the operator ``forces`` it, a descendant of the backup's stores may, provided that it has seen the
    newest point or ``gives_up`` that point's revision."""
    is_same_folder = own.has_written(newest)
    if not is_same_folder and marker_files.is_held(newest.lock, newest.lock_id):
        advice = "choose another URL, or stop that process if this store is meant to replace the original"
        raise Refused(f"another process is already writing to {url}; {advice}")
    is_restored = origin is not None and origin.backup == newest.backup
    has_written = own.report is not None and own.report.backup == newest.backup
    if newest.store != store and not is_restored and not has_written:
        raise of_another_store(url, newest)
    if forces:
        is_writer = is_same_folder and newest.store == store and reach >= newest.revision
        if not is_writer and gives_up != newest.revision:
            _check_current(url, newest, own, store, reach, origin)
        return
    if newest.store != store:
        raise Refused(f"the backup at {url} belongs to another store ({newest.store}); {TAKE_OVER}")
    if reach < newest.revision:
        own.change_identity()  # otherwise it would be admitted as soon as it has enough commits of its own
        raise Refused(
            f"the backup at {url} (revision {newest.revision}) is newer than this store; "
            f"restore the backup, {TAKE_OVER}"
        )
    if not is_same_folder:
        raise Refused(f"the backup at {url} belongs to another copy of this store; {TAKE_OVER}")


def _check_current(url: str, newest: Point, own: Marks, store: str, reach: int, origin: Restored | None) -> None:
    """Raise :class:`Refused` unless the store's marker files show that it has seen the newest point.

    Comparing revisions isn't enough, because a test copy uses the same numbers for its own commits.
    """
    state = f"at revision {reach}"
    if origin is not None and origin.backup == newest.backup:
        if (origin.newest_store, origin.newest_revision) == (newest.store, newest.revision):
            return
        state = f"restored at revision {origin.revision}"
    if (report := own.report) is not None and report.backup == newest.backup:
        if newest.store == store and report.point >= newest.number and reach >= newest.revision:
            return
        state = f"last backed up at revision {report.revision}"
    own.change_identity()  # as in ``admit``
    raise Refused(
        f"this store ({state}) may lack commits that the backup at {url} has (up to revision {newest.revision} of "
        f"store {newest.store}); to keep them, run kvql-server restore into a new folder and take over with that "
        f"folder, or add --give-up {newest.revision} to continue without them"
    )


def of_another_store(url: str, newest: Point) -> Refused:
    return Refused(
        f"{url} contains the backup of another store ({newest.store}); restore that backup, or choose another URL"
    )
