"""Remove the points of a backup that have ended, and then the pieces that no point names.

A point ends a set time after the next one has replaced it, so the newest never ends. A restore protects its point by a
*lease*, a temporary object. It writes the lease first, and then reads the point. Retention removes points first, and
then lists the leases again. So either the restore misses the point, or retention sees the lease.

Like all erasure, retention goes by the store's time, which doubts a jump of the system's clock for a minute.
"""

from __future__ import annotations

import math
import os
import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import takewhile
from typing import Final

from kvql_server.system.clock import Clock
from kvql_server.tools.continuous_backup.errors import Away, Denied
from kvql_server.tools.continuous_backup.points import Points, point_name
from kvql_server.tools.continuous_backup.storage_interface import TEMPORARY

KEEP_S: Final = 7 * 86_400.0
LEASE_S = 900.0
"""The age at which a temporary object ends, such as the lease of a restore that was killed."""
RENEW_S = 60.0
_LEASE: Final = re.compile(rf"{TEMPORARY}/lease-([0-9]+)-[0-9a-f]+")


@contextmanager
def leased(points: Points, number: int) -> Iterator[None]:
    """Protect a point, unless the backup can only be read."""
    name = f"{TEMPORARY}/lease-{number}-{os.urandom(8).hex()}"
    ended = threading.Event()

    def write() -> None:
        points.far.put(name, points.sealer.seal(name, b""))

    def renew() -> None:
        while not ended.wait(RENEW_S):
            with suppress(Away):  # there are many more attempts before the lease ends
                write()

    try:
        write()
    except Denied:
        name = ""
    except Away:  # raise again unless the far end answers, as a full one does
        points.far.exists(point_name(number))
    if name:
        threading.Thread(target=renew, name="kvql-lease", daemon=True).start()
    try:
        yield
    finally:
        ended.set()
        if name:
            points.far.discard(name)


def cautious_time_s(clock: Clock) -> float:
    """Return the time for :func:`prune`. Objects are dated by the system's clock, so it is never ahead of that."""
    return min(clock.now() / 1_000_000, time.time())


def prune(points: Points, keep_s: float, now_s: float) -> float | None:
    """Remove all that has ended. Return the time at which more can end, or None if that needs a new point."""
    ended_s = now_s - keep_s if keep_s else math.inf  # the clock of the far end may be ahead
    oldest, due_s = _oldest_kept(points, ended_s)
    if not oldest:
        return None
    due_s = None if due_s is None else due_s + keep_s
    named = points.whole(points.point(oldest)).pieces
    spared = _leases(points, now_s)
    older = takewhile(lambda found: found[0] < oldest, points.numbers())
    points.far.delete(one.name for number, one in older if number not in spared)
    spared = {number for number in _leases(points, now_s) if number < oldest}
    for number in spared:
        if not points.far.exists(point_name(number)):  # its restore may have read it just in time
            return now_s
        named |= points.whole(points.point(number)).pieces
    names = {piece.name for piece in named}
    earlier = takewhile(lambda found: found[0] <= oldest, points.pieces())
    points.far.delete(one.name for _, one in earlier if one.name not in names)
    if spared:
        return now_s
    ends = [one.time_s + LEASE_S for one in points.far.listed(TEMPORARY)]
    return min(ends if due_s is None else [due_s, *ends], default=None)


def _oldest_kept(points: Points, ended_s: float) -> tuple[int, float | None]:
    """Return the point that was the newest at some time, or else the first. Also return when it was replaced."""
    oldest = 0
    for number, one in points.numbers():
        if oldest and one.time_s > ended_s:
            return oldest, one.time_s
        oldest = number
    return oldest, None


def _leases(points: Points, now_s: float) -> set[int]:
    """Return the numbers of the points that are being restored. Remove the temporary objects that have ended."""
    found = list(points.far.listed(TEMPORARY))
    points.far.delete(one.name for one in found if one.time_s + LEASE_S <= now_s)
    leases = [_LEASE.fullmatch(one.name) for one in found if one.time_s + LEASE_S > now_s]
    return {int(lease[1]) for lease in leases if lease}
