"""Define the hashes of the extension ``pgcrypto``, the UUIDs of ``uuid-ossp``, and PostgreSQL's hash of a text."""

from __future__ import annotations

import hashlib
import hmac
import os
import struct
import uuid
from collections.abc import Callable
from functools import partial
from typing import Final

from kvql import errors
from kvql.language.functions import Volatility
from kvql.values import Type
from kvql.values.texts import shorten
from kvql_server.sql.expressions.library import casts
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.signatures import BIGINT, INTEGER, TEXT, Signature
from kvql_server.sql.functions.texts import AS_BYTES

_help: Final = partial(Help, "texts")
_ALGORITHMS: Final = ("md5", "sha1", "sha224", "sha256", "sha384", "sha512")
_RANDOM_BYTES_MAX: Final = 1024


def _algorithm(name: str) -> str:
    if name.lower() not in _ALGORITHMS:
        message = f"cannot use {shorten(name)}: no such hash algorithm"
        raise errors.error(errors.INVALID, message, hint=f"use one of {', '.join(_ALGORITHMS)}")
    return name.lower()


def digest(data: bytes, algorithm: str) -> bytes:
    return hashlib.new(_algorithm(algorithm), data).digest()


def keyed_digest(data: bytes, key: bytes, algorithm: str) -> bytes:
    return hmac.digest(key, data, _algorithm(algorithm))


def random_bytes(count: int) -> bytes:
    if not 0 < count <= _RANDOM_BYTES_MAX:
        raise errors.error(errors.INVALID, f"length not in range: it must be between 1 and {_RANDOM_BYTES_MAX}")
    return os.urandom(count)


define(
    "digest",
    [Signature([AS_BYTES, TEXT], Type.BYTES, digest)],
    _help(
        "digest(x, algorithm)",
        "Returns the hash of a string or bytes. `algorithm` is `'md5'`, `'sha1'`, `'sha224'`, `'sha256'`, "
        "`'sha384'` or `'sha512'`.",
        ["left(encode(digest('a', 'sha1'), 'hex'), 8)"],
    ),
)
define(
    "hmac",
    [Signature([AS_BYTES, AS_BYTES, TEXT], Type.BYTES, keyed_digest)],
    _help(
        "hmac(x, key, algorithm)",
        "Computes the HMAC of x with a secret key, using any algorithm that `digest` supports.",
        ["length(hmac('a', 'secret', 'sha256'))"],
    ),
)
define(
    "gen_random_bytes",
    [Signature([INTEGER], Type.BYTES, random_bytes)],
    _help(
        "gen_random_bytes(n)",
        "Returns n cryptographically secure random bytes, up to 1,024.",
        ["length(gen_random_bytes(16))"],
    ),
    volatility=Volatility.VOLATILE,
)

# ── UUIDs ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def timed_uuid() -> str:
    """Use a random multicast address (RFC 4122, 4.5), so that the server's own stays unknown."""
    return str(uuid.uuid1(int.from_bytes(os.urandom(6)) | 1 << 40))


def named_uuid(make: Callable[[uuid.UUID, str], uuid.UUID], space: str, name: str) -> str:
    return str(make(uuid.UUID(casts.caster("uuid")(space)), name))


define(
    "uuid_generate_v1mc",
    [Signature([], "uuid", timed_uuid)],
    _help(
        "uuid_generate_v1mc()",
        "Returns a new time-based UUID, with a random MAC address.",
        ["length(uuid_generate_v1mc())"],
    ),
    aliases=["uuid_generate_v1"],
    volatility=Volatility.VOLATILE,
)
for _name, _make, _hash in (("uuid_generate_v3", uuid.uuid3, "MD5"), ("uuid_generate_v5", uuid.uuid5, "SHA-1")):
    define(
        _name,
        [Signature([TEXT, TEXT], "uuid", partial(named_uuid, _make))],
        _help(
            f"{_name}(uuid, name)",
            f"Builds a UUID from the {_hash} hash of both arguments.",
            [f"{_name}(uuid_ns_dns(), 'example.com')"],
        ),
    )
for _name, _value, _text in (
    ("uuid_nil", uuid.UUID(int=0), "Returns the nil UUID, which is all zeros."),
    ("uuid_ns_dns", uuid.NAMESPACE_DNS, "Returns the standard namespace UUID for host names."),
    ("uuid_ns_url", uuid.NAMESPACE_URL, "Returns the standard namespace UUID for URLs."),
    ("uuid_ns_oid", uuid.NAMESPACE_OID, "Returns the standard namespace UUID for ISO object identifiers."),
    ("uuid_ns_x500", uuid.NAMESPACE_X500, "Returns the standard namespace UUID for X.500 names."),
):
    define(_name, [Signature([], "uuid", partial(str, _value))], _help(f"{_name}()", _text, [f"{_name}()"]))

# ── hashtext: Bob Jenkins's lookup3, with PostgreSQL's start and last block ───────────────────────────────────────

_WORD: Final = 0xFFFFFFFF
_BLOCK: Final = struct.Struct("<III")
_State = tuple[int, int, int]


def _rotated(word: int, bits: int) -> int:
    return (word << bits | word >> 32 - bits) & _WORD


def _added(state: _State, words: _State) -> _State:
    a, b, c = [(one + word) & _WORD for one, word in zip(state, words, strict=True)]
    return a, b, c


def _mixed(state: _State) -> _State:
    a, b, c = state
    for bits in (4, 6, 8, 16, 19, 4):  # each round treats the next word as the first
        a, b, c = b, (c + b) & _WORD, ((a - c) & _WORD) ^ _rotated(c, bits)
    return a, b, c


def hash_of_text(text: str, seed: int) -> int:
    """Return the 64 bits that PostgreSQL computes on a little-endian machine. Programs choose locks by them."""
    data = text.encode(errors="surrogatepass")
    start = (0x9E3779B9 + len(data) + 3923095) & _WORD
    state = start, start, start
    if seed:
        state = _mixed(_added(state, (seed >> 32, seed, 0)))
    whole = len(data) - len(data) % _BLOCK.size
    for words in _BLOCK.iter_unpack(data[:whole]):
        state = _mixed(_added(state, words))
    first, second, third = _BLOCK.unpack(data[whole:].ljust(_BLOCK.size, b"\0"))
    a, b, c = _added(state, (first, second, third << 8))
    for bits in (14, 11, 25, 16, 4, 14, 24):
        a, b, c = b, ((c ^ b) - _rotated(b, bits)) & _WORD, a
    return _signed(a << 32 | b, 64)


def _signed(number: int, bits: int) -> int:
    half = 1 << bits - 1
    return (number + half) % (2 * half) - half


define(
    "hashtext",
    [Signature([TEXT], "integer", lambda text: _signed(hash_of_text(text, 0), 32))],
    _help("hashtext(text)", "Returns PostgreSQL's 32-bit hash of a string.", ["hashtext('jobs')"]),
    is_slow=True,
)
define(
    "hashtextextended",
    [Signature([TEXT, BIGINT], "bigint", hash_of_text)],
    _help(
        "hashtextextended(text, seed)", "Returns PostgreSQL's 64-bit hash of a string.", ["hashtextextended('jobs', 0)"]
    ),
    is_slow=True,
)
