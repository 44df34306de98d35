"""Recognize consecutive SET commands without conditions, so that they can run as one batch of UPSERTs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from kvql_server.frontends.redis.values import value_of

RUN_MAX: Final = 512
"""The maximum number of SETs that are carried out together."""
RUN_MIN: Final = 16
"""The number of SETs in a row from which a run is faster than the fast path."""
SET_NAMES: Final = frozenset({"SET", "SETEX", "PSETEX"})
_UNITS: Final = {b"SETEX": b"EX", b"PSETEX": b"PX"}
_TTL_END: Final = 10**13

Request = Sequence[bytes]


class PlainSet(Struct, frozen=True):
    """A SET without conditions. ``ttl_ms`` is 0 if it has no time to live."""

    key: bytes
    value: bytes
    ttl_ms: int


def plain_set(request: Request) -> PlainSet | None:
    """Return the SET, SETEX or PSETEX in a request, or None for all others and for invalid ones."""
    name, count = request[0].upper(), len(request)
    if name == b"SET":
        if count == 3:
            return PlainSet(request[1], request[2], 0)
        if count != 5:
            return None
        _, key, value, unit, number = request
        unit = unit.upper()
    elif count == 4 and name in _UNITS:
        _, key, number, value = request
        unit = _UNITS[name]
    else:
        return None
    ttl = value_of(number)
    if unit not in (b"EX", b"PX") or type(ttl) is not int or not 0 < ttl < _TTL_END:
        return None
    return PlainSet(key, value, ttl * 1000 if unit == b"EX" else ttl)


def run_at(requests: Sequence[Request], at: int, most: int = RUN_MAX) -> list[PlainSet]:
    """Return the SETs with one time to live that begin at the index ``at``."""
    run: list[PlainSet] = []
    for request in requests[at : at + most]:
        following = plain_set(request)
        if following is None or (run and following.ttl_ms != run[0].ttl_ms):
            break
        run.append(following)
    return run
