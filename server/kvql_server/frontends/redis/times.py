"""Read the times that Redis commands contain, such as ``EX 60``, and carry out the commands for expiry."""

from __future__ import annotations

from typing import Final

from kvql.values import INTEGER_MAX, INTEGER_MIN
from kvql_server.frontends.redis.pairs import Pairs
from kvql_server.frontends.redis.replies import Refusal
from kvql_server.frontends.redis.values import integer_of, key_of

_SECOND, _MILLISECOND = 1_000_000, 1_000
UNITS: Final = {
    b"EX": (_SECOND, False), b"PX": (_MILLISECOND, False), b"EXAT": (_SECOND, True), b"PXAT": (_MILLISECOND, True)
}  # fmt: skip
"""The options of SET and GETEX: the unit of the number in microseconds, and whether it counts from 1970."""
_CONDITIONS: Final = frozenset({b"NX", b"XX", b"GT", b"LT"})
_NO_TTL: Final = -1
_NO_KEY: Final = -2


def expires_at(pairs: Pairs, option: bytes, number: bytes, command: str, least: int = 1) -> int:
    """Return the time of expiry, in microseconds since 1970. Raise Refusal if the number is below ``least``, or if the
    time overflows in Redis, which keeps it in 64 bits as milliseconds."""
    unit, since_1970 = UNITS[option]
    count, start = integer_of(number), 0 if since_1970 else pairs.now
    if count < least or not INTEGER_MIN <= count * unit // _MILLISECOND <= INTEGER_MAX - start // _MILLISECOND:
        raise Refusal(f"ERR invalid expire time in '{command}' command")
    return start + count * unit


async def expire(command: str, unit: bytes, pairs: Pairs, key: bytes, number: bytes, *options: bytes) -> int:
    """Carry out EXPIRE, PEXPIRE, EXPIREAT or PEXPIREAT. ``unit`` is the option of SET that means the same."""
    at = expires_at(pairs, unit, number, command, INTEGER_MIN)
    conditions = {option.upper() for option in options}
    if unknown := conditions - _CONDITIONS:
        raise Refusal(f"ERR Unsupported option {unknown.pop().decode(errors='replace')}")
    if b"NX" in conditions and len(conditions) > 1:
        raise Refusal("ERR NX and XX, GT or LT options at the same time are not compatible")
    if conditions >= {b"GT", b"LT"}:
        raise Refusal("ERR GT and LT options at the same time are not compatible")
    name = key_of(key)
    entry = await pairs.get(name)
    if entry is None:
        return 0
    old = entry.expires_at
    refused = (
        (b"NX" in conditions and old is not None)
        or (b"XX" in conditions and old is None)
        or (b"GT" in conditions and (old is None or at <= old))
        or (b"LT" in conditions and old is not None and at >= old)
    )
    if refused:
        return 0
    if at <= pairs.now:
        return await pairs.delete((name,))
    await pairs.set_expiry(name, entry, at)
    return 1


async def persist(pairs: Pairs, key: bytes) -> int:
    name = key_of(key)
    entry = await pairs.get(name)
    if entry is None or entry.expires_at is None:
        return 0
    await pairs.set_expiry(name, entry, None)
    return 1


async def ttl(pairs: Pairs, key: bytes) -> int:
    left = await pttl(pairs, key)
    return left if left < 0 else (left + 500) // 1000


async def pttl(pairs: Pairs, key: bytes) -> int:
    at = await _expires_at(pairs, key)
    return at if at < 0 else max(0, at - pairs.now) // _MILLISECOND


async def expiretime(pairs: Pairs, key: bytes) -> int:
    at = await _expires_at(pairs, key)
    return at if at < 0 else at // _SECOND


async def pexpiretime(pairs: Pairs, key: bytes) -> int:
    at = await _expires_at(pairs, key)
    return at if at < 0 else at // _MILLISECOND


async def _expires_at(pairs: Pairs, key: bytes) -> int:
    """Return when a pair expires, in microseconds since 1970; -1 if it does not, and -2 if it does not exist."""
    entry = await pairs.get(key_of(key))
    return _NO_KEY if entry is None else _NO_TTL if entry.expires_at is None else entry.expires_at
