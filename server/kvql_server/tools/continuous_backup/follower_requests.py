"""Pass ``backup --take-over`` and ``backup --keep 0s`` to a running ``backup --follow`` process (the *follower*), so
that its server needn't stop.

The command creates a file in the folder of the store. The follower makes an attempt at once, and removes the file.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

from kvql_server.engines import base
from kvql_server.engines.disk import clock_file
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.system import backup_reports
from kvql_server.system.backup_options import Options
from kvql_server.tools.continuous_backup import diverged_timelines, marker_files, retention
from kvql_server.tools.continuous_backup.choosing import Chooser
from kvql_server.tools.continuous_backup.errors import Refused
from kvql_server.tools.continuous_backup.points import Point, Points
from kvql_server.tools.status import read_manifest

_WAIT_S: Final = 600.0
_POLL_S: Final = 0.05


def send(folder: str, options: Options, *, forces: bool) -> Point | None:
    """Return the newest point after the follower's attempt, or None if the follower has ended meanwhile."""
    store = read_manifest(OsReader(), folder).store
    points = Points.at(options)
    Chooser(points).newest  # noqa: B018 - a wrong key must fail before anything changes
    if not _ask(marker_files.stem_of(folder, options.address), marker_files.TAKE_OVER if forces else marker_files.SEND):
        return None
    newest = Chooser(points).newest
    if newest.store != store:
        raise Refused(f"another store ({newest.store}) has written to {points.url} in the meantime")
    if options.keep_s == 0:
        now_s = retention.cautious_time_s(clock_file.join(folder))  # a running restore must keep its lease
        retention.prune(points, 0, now_s)
        diverged_timelines.remove_closed(points, newest, 0, now_s)
    return newest


def _ask(stem: str, kind: str) -> bool:
    request = Path(stem + kind)
    asked_at = time.time_ns() // 1000
    ends_s = time.monotonic() + _WAIT_S
    request.touch()
    try:
        while request.exists():
            if not marker_files.is_locked(f"{stem}.lock"):
                return False
            if time.monotonic() > ends_s:
                raise base.Locked("the running backup process is not responding; stop it, and try again")
            time.sleep(_POLL_S)
    finally:
        request.unlink(missing_ok=True)
    report = backup_reports.read(f"{stem}.json")
    if report is None or report.current_at < asked_at:
        cause = "try again" if report is None or not report.error else report.error
        raise Refused(f"the running backup process could not update the backup: {cause}")
    return True
