"""Write and read the heartbeat (the *sign*) of the process that writes a backup, and wait for it to stop.

An idle store adds no restore points, so without a heartbeat it would look like a store that has been lost.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from itertools import islice
from typing import Final

import msgspec

from kvql_server.tools.continuous_backup.errors import TAKE_OVER, Broken, Refused, Waiting
from kvql_server.tools.continuous_backup.points import Point, Points
from kvql_server.tools.continuous_backup.storage_interface import SIGNS, TEMPORARY

EVERY_S = 15.0
SILENCE_S = 60.0
NAME: Final = f"{SIGNS}/writer"


class Sign(msgspec.Struct, frozen=True):
    store: str
    lock_id: str
    time: int
    follows: bool = False
    """Whether the writer means to send more signs."""
    failing_since: int = 0
    """The time since which all its attempts to send commits have failed, or 0."""


def write(points: Points, sign: Sign) -> None:
    points.far.put(NAME, points.sealer.seal(NAME, msgspec.msgpack.encode(sign)))


def read(points: Points) -> Sign | None:
    """Return None if the sign is missing or unreadable. No restore needs it."""
    with suppress(Broken, Refused):
        return points.read(NAME, Sign)
    return None


def newest(points: Points, point: Point) -> Sign:
    """Return the last sign of life of the store that wrote a point. This may be the point itself."""
    sign = read(points)
    if sign is not None and sign.store == point.store and sign.time > point.time:
        return sign
    return Sign(point.store, point.lock_id, point.time)


class Silence:
    """Watches the writer of the newest point, for another one that wants to replace it."""

    def __init__(self, points: Points, point: Point, store: str, lock_id: str) -> None:
        self._points = points
        self._store = point.store
        self._sign = sign = read(points)
        if sign is not None and (sign.store, sign.lock_id) == (store, lock_id):
            self._is_needed = False  # an earlier process of this folder has waited already
        elif point.store == store:  # the folder was moved or copied
            self._is_needed = sign is not None and sign.follows
        else:
            self._is_needed = True
        age_s = self._age_s(point) if self._is_needed else 0
        self._began_s = time.monotonic() - age_s

    def _age_s(self, point: Point) -> float:
        """Measure by the clock of the far end, because those of two machines may differ."""
        far = self._points.far
        name = f"{TEMPORARY}/clock-{os.urandom(8).hex()}"
        far.put(name, self._points.sealer.seal(name, b""))
        now_s = next((one.time_s for one in far.listed(TEMPORARY) if one.name == name), 0)
        far.discard(name)
        times = [one.time_s for one in far.listed(SIGNS)]
        times += [one.time_s for _, one in islice(self._points.numbers(point.number - 1), 1)]
        return max(0, now_s - max(times, default=now_s))

    def check(self, outage_s: float) -> None:
        """Raise ``Waiting`` until the silence is long enough, and ``Refused`` if it ends. Only the time after the last
        outage of the far end counts, which is given by the monotonic clock."""
        if not self._is_needed:
            return
        url = self._points.url
        if read(self._points) != self._sign:
            raise Refused(f"store {self._store} is still being backed up to {url}; {TAKE_OVER}")
        if time.monotonic() < max(self._began_s, outage_s) + SILENCE_S:
            raise Waiting(
                f"waiting until the previous backup process for {url} has sent no heartbeat for {SILENCE_S:g} "
                "seconds; if the original store is lost, run kvql-server backup once with --take-over"
            )
