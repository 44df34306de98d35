"""Carry out the commands for strings and counters."""

from __future__ import annotations

import re
from decimal import Decimal, InvalidOperation
from typing import Any, Final

from kvql.errors import Error
from kvql.values import EXACT, INTEGER_MAX, INTEGER_MIN, Json, check_decimal
from kvql_server.engines.base import Entry
from kvql_server.frontends.redis.pairs import DEFAULT, Pairs
from kvql_server.frontends.redis.replies import OK, SYNTAX, Refusal
from kvql_server.frontends.redis.times import UNITS, expires_at
from kvql_server.frontends.redis.values import WRONG_TYPE, bytes_of, integer_of, is_object, key_of, value_of
from kvql_server.model.validation import is_head
from kvql_server.model.write_metadata import ADDED, COMPUTED, KEPT
from kvql_server.request.running_request import SHORT_BYTES
from kvql_server.statements.keys import AT_ONCE_MAX

_NOT_FLOAT: Final = "ERR value is not a valid float"
_DIGITS_MAX: Final = 5_000
INFINITY: Final = re.compile(rb"[+-]?inf(inity)?", re.IGNORECASE)
_FLOAT: Final = re.compile(rb"[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]+)?")
"""The numbers that Redis and ``Decimal`` both accept. ``Decimal`` also accepts spaces, underscores and other digits."""


def _string(entry: Entry | None) -> bytes | None:
    """Return the bytes of a string, or None if the key does not exist. Raise Refusal for other types."""
    if entry is None:
        return None
    if is_object(entry.value):
        raise Refusal(WRONG_TYPE)
    return bytes_of(entry.value)


# ── reading ───────────────────────────────────────────────────────────────────────────────────────────────────────────


async def get(pairs: Pairs, key: bytes) -> bytes | None:
    """Carry out GET. Unlike all other commands for strings, it accepts a hash, so that clients can read documents."""
    name = key_of(key)
    entry = pairs.count_lookup(name, await pairs.get(name))
    if entry is None:
        return None
    value = entry.value
    if is_head(value):
        raise Refusal(WRONG_TYPE)
    return bytes_of(value)


async def mget(pairs: Pairs, *keys: bytes) -> list[bytes | None]:
    work = pairs.call.work
    uncharged = 0

    def shown(name: str, entry: Entry | None) -> bytes | None:
        nonlocal uncharged
        pairs.count_lookup(name, entry)
        if entry is None or (type(entry.value) is Json and is_object(entry.value)):
            return None
        value = bytes_of(entry.value)
        uncharged += len(value)
        if uncharged > SHORT_BYTES:
            work.take(uncharged)
            uncharged = 0
        return value

    values = await pairs.read(await pairs.names(keys), shown)
    work.take(uncharged)
    return values


async def _read(pairs: Pairs, key: bytes) -> bytes | None:
    name = key_of(key)
    return _string(pairs.count_lookup(name, await pairs.get(name)))


async def strlen(pairs: Pairs, key: bytes) -> int:
    return len(await _read(pairs, key) or b"")


async def getrange(pairs: Pairs, key: bytes, first: bytes, last: bytes) -> bytes:
    start, end = integer_of(first), integer_of(last)
    value = await _read(pairs, key) or b""
    if end < start < 0:
        return b""
    # as in Redis, an end before the first byte counts as the first byte
    start, end = (max(0, at + len(value)) if at < 0 else at for at in (start, end))
    return value[start : end + 1]


# ── writing ───────────────────────────────────────────────────────────────────────────────────────────────────────────


async def set_(pairs: Pairs, key: bytes, value: bytes, *options: bytes) -> Any:
    """Carry out SET with all its options."""
    flags, at, keeps = set[bytes](), DEFAULT, False
    left = list(options)[::-1]
    while left:
        option = left.pop().upper()
        if option in UNITS and left and not at and not keeps:
            at = expires_at(pairs, option, left.pop(), "set")
        elif option == b"KEEPTTL" and not at:
            keeps = True
        elif option in (b"NX", b"XX", b"GET"):
            flags.add(option)
        else:
            raise Refusal(SYNTAX)
    if flags >= {b"NX", b"XX"}:
        raise Refusal(SYNTAX)
    name = key_of(key)
    old = await pairs.get(name) if flags or keeps else None
    before = _string(old) if b"GET" in flags else None
    refused = (b"NX" in flags and old is not None) or (b"XX" in flags and old is None)
    if not refused:
        if keeps:
            await pairs.replace(name, old, value_of(value))
        else:
            await pairs.put({name: value_of(value)}, at)
    if b"GET" in flags:
        return before
    return None if refused else OK


async def setex(command: str, unit: bytes, pairs: Pairs, key: bytes, number: bytes, value: bytes) -> Any:
    await pairs.put({key_of(key): value_of(value)}, expires_at(pairs, unit, number, command))
    return OK


async def setnx(pairs: Pairs, key: bytes, value: bytes) -> int:
    return int(await set_(pairs, key, value, b"NX") is OK)


async def getset(pairs: Pairs, key: bytes, value: bytes) -> Any:
    return await set_(pairs, key, value, b"GET")


async def getdel(pairs: Pairs, key: bytes) -> bytes | None:
    value = _string(await pairs.get(key_of(key)))
    if value is not None:
        await pairs.delete((key_of(key),))
    return value


async def getex(pairs: Pairs, key: bytes, *options: bytes) -> bytes | None:
    """Carry out GETEX: return a value, and change or remove its time of expiry."""
    name, words = key_of(key), [option.upper() for option in options]
    is_timed = len(words) == 2 and words[0] in UNITS
    if not is_timed and words not in ([], [b"PERSIST"]):
        raise Refusal(SYNTAX)
    entry = pairs.count_lookup(name, await pairs.get(name))
    value = _string(entry)
    at = expires_at(pairs, words[0], options[1], "getex") if is_timed else None
    if entry is not None and words:
        await pairs.put({name: entry.value}, at, pairs.columns, KEPT)
    return value


async def _new_pairs(pairs: Pairs, arguments: tuple[bytes, ...], command: str) -> dict[str, Any]:
    """Return the pairs of MSET. If a key occurs twice, the last value counts."""
    if len(arguments) % 2:
        raise Refusal(f"ERR wrong number of arguments for '{command}' command")
    names, values, out = await pairs.names(arguments[::2]), arguments[1::2], dict[str, Any]()
    for at in range(0, len(names), AT_ONCE_MAX):
        await pairs.call.work.turn()
        out.update(zip(names[at : at + AT_ONCE_MAX], map(value_of, values[at : at + AT_ONCE_MAX]), strict=True))
    return out


async def mset(pairs: Pairs, *arguments: bytes) -> Any:
    await pairs.put(await _new_pairs(pairs, arguments, "mset"))
    return OK


async def msetnx(pairs: Pairs, *arguments: bytes) -> int:
    given = await _new_pairs(pairs, arguments, "msetnx")
    if any(await pairs.read(list(given), lambda _, entry: entry is not None)):
        return 0
    await pairs.put(given)
    return 1


async def append(pairs: Pairs, key: bytes, more: bytes) -> int:
    name = key_of(key)
    entry = await pairs.get(name)
    value = (_string(entry) or b"") + more
    await pairs.replace(name, entry, value_of(value), facts=COMPUTED)
    return len(value)


async def setrange(pairs: Pairs, key: bytes, offset: bytes, part: bytes) -> int:
    name, start = key_of(key), integer_of(offset)
    if start < 0:
        raise Refusal("ERR offset is out of range")
    entry = await pairs.get(name)
    value = _string(entry) or b""
    if not part:
        return len(value)
    most = await pairs.value_bytes_max()
    if start + len(part) > most:  # check this before the gap is filled with zeros
        raise Refusal(f"ERR string exceeds maximum allowed size ({most:,} bytes)")
    value = value[:start].ljust(start, b"\0") + part + value[start + len(part) :]
    await pairs.replace(name, entry, value_of(value), facts=COMPUTED)
    return len(value)


# ── counters ──────────────────────────────────────────────────────────────────────────────────────────────────────────


async def incrby(pairs: Pairs, key: bytes, number: bytes) -> int:
    return await add(integer_of(number), pairs, key)


async def decrby(pairs: Pairs, key: bytes, number: bytes) -> int:
    less = integer_of(number)
    if less == INTEGER_MIN:
        raise Refusal("ERR decrement would overflow")
    return await add(-less, pairs, key)


async def add(number: int, pairs: Pairs, key: bytes) -> int:
    name = key_of(key)
    entry = await pairs.get(name)
    old = 0 if entry is None else entry.value
    total = sum_of(old if type(old) is int else integer_of(_string(entry) or b""), number)
    await pairs.replace(name, entry, total, facts=ADDED)
    return total


def sum_of(old: int, number: int) -> int:
    """Return the sum of two integers. Raises Refusal if it does not fit into 64 bits."""
    if not INTEGER_MIN <= old + number <= INTEGER_MAX:
        raise Refusal("ERR increment or decrement would overflow")
    return old + number


async def incrbyfloat(pairs: Pairs, key: bytes, number: bytes) -> bytes:
    name = key_of(key)
    entry = await pairs.get(name)
    old = _string(entry)
    total = decimal_sum(b"0" if old is None else old, number)
    await pairs.replace(name, entry, value_of(total), facts=ADDED)
    return total


def decimal_sum(old: bytes, number: bytes, message: str = _NOT_FLOAT) -> bytes:
    """Return the exact sum of two numbers as text. Raises Refusal, with ``message`` if ``old`` is not a number."""
    if INFINITY.fullmatch(number) or INFINITY.fullmatch(old):
        raise Refusal("ERR increment would produce NaN or Infinity")
    term = _decimal_of(number, _NOT_FLOAT)
    try:
        total = format(check_decimal(EXACT.add(_decimal_of(old, message), term)), "f")
    except Error:
        raise Refusal(message) from None
    total = total.rstrip("0").rstrip(".") if "." in total else total
    return b"0" if total == "-0" else total.encode()


def _decimal_of(text: bytes, message: str) -> Decimal:
    try:
        if len(text) <= _DIGITS_MAX and _FLOAT.fullmatch(text):
            return check_decimal(Decimal(text.decode()))
    except (InvalidOperation, Error):
        pass
    raise Refusal(message)
