"""The arguments of ``kvql.open`` that concern a replica."""

from __future__ import annotations

import os
from datetime import timedelta
from typing import Final

from kvql import errors
from kvql.support.records import NamedTuple

MAX_BYTES: Final = 256 << 20


class Options(NamedTuple):
    max_stale_s: float
    max_bytes: int
    cache: str | None = None
    """The absolute path of the cache file."""


def checked_options(
    max_stale: float | timedelta | None, max_bytes: int, replica: bool | str | os.PathLike[str] = True
) -> Options:
    seconds = max_stale.total_seconds() if isinstance(max_stale, timedelta) else max_stale
    if seconds is None:
        seconds = float("inf")
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not seconds > 0:
        hint = "pass a positive number of seconds, or None"
        raise errors.error(errors.INVALID, f"invalid max_stale={max_stale!r}", hint=hint)
    if isinstance(max_bytes, bool) or not isinstance(max_bytes, int) or max_bytes <= 0:
        raise errors.error(errors.INVALID, f"invalid max_bytes={max_bytes!r}", hint="pass a positive integer")
    if not isinstance(replica, str | os.PathLike):
        return Options(seconds, max_bytes)
    if not os.fspath(replica):
        raise errors.error(errors.INVALID, "invalid replica=''", hint="pass True, or the path of a cache file")
    return Options(seconds, max_bytes, os.path.realpath(os.path.expanduser(replica)))
