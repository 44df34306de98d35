"""Carry out KEYS and SCAN.

SCAN returns keys in their order. Its cursor is a hash of the last key. The server remembers the keys of the last
cursors of each user. If it does not know a cursor, for example after a restart, it looks for a key with this hash. If
that key was deleted meanwhile, the scan begins again, so a client can get a key twice but never misses one.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Any, Final

from kvql.support.recent import Recent
from kvql_server.frontends.redis.glob import TOGETHER, matcher, prefix_of
from kvql_server.frontends.redis.pairs import Pairs
from kvql_server.frontends.redis.replies import SYNTAX, Refusal
from kvql_server.frontends.redis.values import integer_of, key_of, position_of, type_of
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.model.redis_texts import bytes_of_key

_COUNT_MAX: Final = 10_000
"""The maximum number of keys that one SCAN looks at."""
_CURSOR_BYTES: Final = 6
"""The size of a cursor. JavaScript cannot hold larger integers exactly."""
USERS_MAX, _CURSORS_MAX = 100, 1_000
"""The number of users whose cursors are remembered, and the number of cursors of each of them."""


class Cursors:
    """Remembers at which key each of the last cursors of a user continues."""

    def __init__(self) -> None:
        self._keys: Recent[int, str] = Recent(_CURSORS_MAX)

    def add(self, key: str) -> int:
        """Return the cursor of a scan whose last key is ``key``."""
        cursor = cursor_of(key)
        self._keys[cursor] = key
        return cursor

    async def find(self, cursor: int, pairs: Pairs) -> str | None:
        """Return the key after which a scan continues, or None if it must begin again."""
        known = self._keys.get(cursor)
        if known is not None:
            return known
        async for page in pairs.scan():
            for key in page.keys:
                if cursor_of(key) == cursor:
                    return key
        return None


def cursor_of(key: str) -> int:
    return int.from_bytes(blake2b(key.encode(), digest_size=_CURSOR_BYTES).digest()) or 1


async def keys(pairs: Pairs, pattern: bytes) -> list[bytes]:
    text = key_of(pattern)
    matches, prefix, out = matcher(text), prefix_of(text), list[bytes]()
    async for page in pairs.scan(prefix, prefix_end(prefix)):
        found: list[bytes] = []
        for at in range(0, len(page.keys), TOGETHER):
            await pairs.call.work.turn()
            found += [bytes_of_key(key) for key in page.keys[at : at + TOGETHER] if matches(key)]
        pairs.count_reply(found)
        out += found
    return out


async def scan(pairs: Pairs, cursor: bytes, *options: bytes) -> list[Any]:
    """Carry out SCAN with the options MATCH, COUNT and TYPE."""
    position = position_of(cursor)
    given = {name.upper(): value for name, value in zip(options[::2], options[1::2], strict=False)}
    if len(options) % 2 or given.keys() - {b"MATCH", b"COUNT", b"TYPE"}:
        raise Refusal(SYNTAX)
    pattern, kind = key_of(given.get(b"MATCH", b"*")), given.get(b"TYPE", b"").lower()
    left = min(integer_of(given.get(b"COUNT", b"10")), _COUNT_MAX)
    if left < 1:
        raise Refusal(SYNTAX)
    matches, prefix, last = matcher(pattern), prefix_of(pattern), ""
    start, found = prefix, list[bytes]()
    if position and (after := await pairs.session.cursors.find(position, pairs)) is not None:
        start = max(start, after + "\0")
    async for page in pairs.scan(start, prefix_end(prefix)):
        for key, entry in page:
            if not left:
                pairs.count_reply(found)
                return [b"%d" % pairs.session.cursors.add(last), found]
            if not left % TOGETHER:
                await pairs.call.work.turn()
            if matches(key) and (not kind or type_of(entry.value) == kind):
                found.append(bytes_of_key(key))
            left, last = left - 1, key
    pairs.count_reply(found)
    return [b"0", found]
