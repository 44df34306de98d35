"""Answer HTTP requests from the copies of public namespaces.

The URL of a pair is ``/NAMESPACE/KEY``. The key is all that follows, decoded once: ``%2F`` is a slash, ``+`` a plus.

``max_age`` is rounded down to whole seconds. If it is 0, nginx only uses its cached copy when no gateway responds. The
gateway ignores the Range header, which nginx supports. After an outage, readers get current values again within a
second or two.
"""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import unquote_to_bytes
from zlib import crc32

from kvql_server.frontends.gateway.copies import Copy, Pair, Public, ServerClock
from kvql_server.model.content_types import TEXT, by_ending

if TYPE_CHECKING:
    from kvql_server.frontends.gateway.memcached import Memcached

Headers = list[tuple[bytes, bytes]]
MAX_AGE_MS: Final = 1_000
"""The ``max_age`` of namespaces without this option."""
_AGE_MAX_S: Final = 31_536_000
_STORE_EXPIRED: Final = (b"x-accel-expires", b"@1")
"""Makes nginx store an answer as one that has expired already (see ``proxy_cache_valid`` in its manual). It would not
store one with ``max-age=0``: it would keep an older value for the time when the gateway is away, and let readers wait
for each other. nginx before 1.23 needs this header before Cache-Control."""


class Answer(NamedTuple):
    status: int
    headers: Headers
    body: bytes


class Answers:
    """The copies that this gateway serves, by the name of the namespace."""

    def __init__(self, clock: ServerClock, stale_s: float, memcached: Memcached | None = None) -> None:
        self.copies: dict[bytes, Copy] = {}
        self.listed_s = -math.inf
        """When the server listed its public namespaces last, on the clock of ``time.monotonic``."""
        self._clock = clock
        self._stale_s = stale_s
        self._memcached = memcached

    def to(self, method: str, path: bytes, query: bytes, matches: bytes) -> Answer:
        """Return the answer to a request. ``path`` is the path as it was sent, and ``matches`` the value of the header
        If-None-Match."""
        if method not in ("GET", "HEAD"):
            return _refusal(405, b"only GET and HEAD are allowed", (b"allow", b"GET, HEAD"))
        if query:
            return _refusal(400, b"a URL with a query string is not allowed")
        name, _, escaped = path[1:].partition(b"/")
        now = self._clock.now()
        copy = self.copies.get(name)
        if copy is None:
            return _absent() if time.monotonic() - self.listed_s <= self._stale_s else _away()
        if not copy.complete or not self._is_fresh(copy.time_us, now):
            return _away()
        try:
            key = (unquote_to_bytes(escaped) if b"%" in escaped else escaped).decode()
        except UnicodeDecodeError:
            return _absent()
        pair = copy.pairs.get(key)
        if pair is None or pair.expires_at <= now:
            return _absent(min(1, _age_s(copy.public)))
        if pair.is_collection:  # caches store a 404, which replaces the value that the key may have had
            message = b"this key is a collection, and a gateway serves no members"
            return _refusal(404, message, *_kept_for(min(1, _age_s(copy.public))))
        return self._found(copy.public, key, pair, pair.expires_at - now, matches)

    def _is_fresh(self, time_us: float, now: float) -> bool:
        return time_us > 0 and now - time_us <= self._stale_s * 1_000_000

    def _found(self, public: Public, key: str, pair: Pair, left_us: float, matches: bytes) -> Answer:
        content_type = (by_ending(key, public.types) if public.types else None) or pair.content_type
        if self._memcached is not None and content_type is pair.content_type:
            self._memcached.fill(public.name, key, pair, left_us)
        age_s = int(min(_age_s(public), left_us / 1_000_000, _AGE_MAX_S))
        # the tag changes with the headers too: after a 304, nginx sends those that it has stored with the value
        tag = b'"%s-%x-%x-%x"' % (public.id.encode(), pair.revision, age_s, crc32(content_type))
        headers: Headers = [
            (b"content-type", content_type),
            (b"etag", tag),
            *_kept_for(age_s),
            (b"x-content-type-options", b"nosniff"),
        ]
        if matches and _is_among(tag, matches):
            return Answer(304, headers, b"")
        return Answer(200, [*headers, (b"content-length", b"%d" % len(pair.body))], pair.body)


def _age_s(public: Public) -> int:
    return (MAX_AGE_MS if public.max_age_ms is None else public.max_age_ms) // 1000


def _kept_for(age_s: int) -> Headers:
    """Return the headers that let caches use an answer for this time."""
    control = (b"cache-control", b"public, max-age=%d" % age_s)
    return [control] if age_s else [_STORE_EXPIRED, control]


def _is_among(tag: bytes, matches: bytes) -> bool:
    """Return whether a client already has the answer with this ETag (RFC 9110, section 13.1.2)."""
    return matches == tag or any(one.strip().removeprefix(b"W/") in (tag, b"*") for one in matches.split(b","))


def _refusal(status: int, message: bytes, *more: tuple[bytes, bytes]) -> Answer:
    headers = [(b"content-type", TEXT), (b"x-content-type-options", b"nosniff"), *more]
    return Answer(status, [*headers, (b"content-length", b"%d" % (len(message) + 1))], message + b"\n")


def _absent(age_s: int = 1) -> Answer:
    """Return the answer that there is no such pair. Caches store it too, or they would show the old value again as soon
    as the gateway is away."""
    return _refusal(404, b"no such pair", *_kept_for(age_s))


def _away() -> Answer:
    return _refusal(503, b"the gateway has no current data", (b"retry-after", b"1"), (b"cache-control", b"no-store"))
