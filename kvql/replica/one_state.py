"""Let ``dict(store)`` and ``{**store}`` see one state of a replica.

Python calls ``keys()``, lists the result, and then looks up each key. Between these calls a commit could arrive, or
remove a listed key. All of them come from one instruction of the program, and that tells them from other reads.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from kvql.support.records import NamedTuple

if TYPE_CHECKING:
    from kvql.replica.pairs import Pair

Place = tuple[int, int]


class Listed(NamedTuple):
    """The pairs whose keys an instruction has listed, and has not looked up yet."""

    place: Place
    pairs: dict[str, Pair]


class Listing:
    """The latest listing of one store in one thread. Create it with ``greenlets.per_thread``."""

    listed: Listed | None = None


def calling_place() -> Place | None:
    """Return the frame and the instruction that have called the caller of this function."""
    frame = sys._getframe(1).f_back
    return None if frame is None else (id(frame), frame.f_lasti)
