"""Write and read the heartbeat (the *sign*) of the process that writes a backup.

An idle store adds no restore points, so without a heartbeat it would look like a store that has been lost.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import msgspec

from kvql_server.tools.continuous_backup.errors import Broken, Refused
from kvql_server.tools.continuous_backup.points import Point, Points
from kvql_server.tools.continuous_backup.storage_interface import SIGNS

EVERY_S = 15.0
NAME: Final = f"{SIGNS}/writer"


class Sign(msgspec.Struct, frozen=True):
    store: str
    lock_id: str
    time: int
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
