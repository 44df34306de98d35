"""Save a replica's pairs in a file, so that a program can start while its server is down.

The header has a signature, and digests of the target, the login and the pairs. The body is MessagePack. The
modification time is when the server last confirmed the pairs, so an idle replica only has to touch the file. Several
processes can share one file, because each of them checks the header before it does so.

The file doesn't contain the password. It is ignored if it is damaged, if it was saved for another target or user, or if
another user of the operating system can write to it. A refused login or a missing namespace deletes the file, unless it
was saved with a different password. Opening a replica fails if the path can't be written (58P01), but a full disk or a
later failure only causes a ``ReplicaWarning``.
"""

from __future__ import annotations

import os
import tempfile
import time
from contextlib import suppress
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
from google.protobuf.message import DecodeError

from kvql import errors
from kvql.protocol.codec import decode_values, encode_values
from kvql.replica.pairs import Pair
from kvql.v1 import kvql_pb2 as pb

if TYPE_CHECKING:
    from kvql.transport.login import Access

_SIGNATURE: Final = b"KVQL replica 1\n"
_DIGEST_BYTES: Final = 16
_HEADER_BYTES: Final = len(_SIGNATURE) + 2 * _DIGEST_BYTES + 2


class _Content(msgspec.Struct):
    """The part of the body that is equal in all processes with the same pairs."""

    keys: list[str]
    values: bytes
    are_json: list[bool]
    sizes: list[int]
    expiry_times: list[float]
    columns: list[Any]


class _Body(msgspec.Struct):
    content: msgspec.Raw
    store: str
    revision: int
    clock_offset_us: float
    """The server's clock minus this machine's."""


class Saved(NamedTuple):
    """The state in a file. ``age_s`` is the time since the server confirmed it, and ``now_us`` the server's clock."""

    pairs: dict[str, Pair]
    store: str
    revision: int
    age_s: float
    now_us: float


class UnusableCache(Exception):
    """Raised if a replica can't start from its file. The message continues a sentence that names the file."""


class CacheFile:
    """The file for one user, namespace and key prefix on one server."""

    def __init__(self, path: str, access: Access, namespace: str, prefix: str = "") -> None:
        self.path: Final = path
        self.columns: list[Any] = []
        """The columns of the table, which a dict with ``type=`` needs before it can decode a row."""
        self._access = access
        addresses = sorted({address for place in access.places for address in place.addresses})
        self._origin = _digest(msgspec.msgpack.encode([addresses, access.user, namespace, prefix]))
        self._header = b""
        """The start of the file when it was last saved."""

    def _login(self) -> bytes:
        """Return the origin and 16 bits of a hash of the password: enough to notice a typo, but not to recover it."""
        password = (self._access.password or "").encode(errors="surrogatepass")
        return self._origin + _digest(self._origin + password)[:2]

    def check_path(self) -> None:
        """Refuse to replace an unrelated file, such as a settings file that was named by mistake."""
        if not os.path.exists(self.path):
            return
        if os.path.isfile(self.path):
            start = self._read(len(_SIGNATURE), is_trusted=True)
            if self.path.endswith(".cache") or _SIGNATURE.startswith(start):
                return
        hint = "choose a new file for the cache, such as settings.cache"
        raise errors.error(errors.INVALID, f"{self.path} exists, and is not a replica's cache file", hint=hint)

    def _read(self, size: int, *, is_trusted: bool = False) -> bytes:
        """Return the start of the file, or nothing if it is missing or somebody else could have written it."""
        with suppress(OSError), open(self.path, "rb") as file:
            if is_trusted or _is_own(os.fstat(file.fileno())):
                return file.read(size)
        return b""

    def exists(self) -> bool:
        """Return whether there is a file for this target and user."""
        return self._read(_HEADER_BYTES).startswith(_SIGNATURE + self._origin)

    def load(self) -> Saved:
        """Return the saved state. Raises ``UnusableCache``."""
        try:
            with open(self.path, "rb") as file:
                status = os.fstat(file.fileno())
                data = file.read()
        except FileNotFoundError:
            raise UnusableCache("does not exist") from None
        except OSError as e:
            raise UnusableCache(f"cannot be read ({e.strerror})") from None
        if not _is_own(status):
            raise UnusableCache("could have been written by another user of this machine")
        if len(data) < _HEADER_BYTES or not data.startswith(_SIGNATURE):
            raise UnusableCache("is damaged")
        if not data.startswith(_SIGNATURE + self._origin):
            raise UnusableCache("was saved for a different server, user, namespace or prefix")
        try:
            body = msgspec.msgpack.decode(data[_HEADER_BYTES:], type=_Body)
            if _digest(bytes(body.content)) != data[_HEADER_BYTES - _DIGEST_BYTES : _HEADER_BYTES]:
                raise UnusableCache("is damaged")
            content = msgspec.msgpack.decode(body.content, type=_Content)
            values = decode_values(pb.Values.FromString(content.values), intervals=True, trusted=True)
        except (msgspec.MsgspecError, DecodeError):
            raise UnusableCache("is damaged") from None
        confirmed_s = status.st_mtime
        # If the time is in the future, the clock has been set back, and the file may be at least that old.
        age_s = abs(time.time() - confirmed_s)
        self.columns = content.columns
        pairs = map(Pair, values, content.are_json, content.sizes, content.expiry_times)
        now_us = (confirmed_s + age_s) * 1_000_000 + body.clock_offset_us
        return Saved(dict(zip(content.keys, pairs, strict=True)), body.store, body.revision, age_s, now_us)

    def save(self, state: Saved) -> None:
        """Replace the file atomically. Raises ``OSError``."""
        keys = sorted(state.pairs)
        pairs = [state.pairs[key] for key in keys]
        content = msgspec.msgpack.encode(
            _Content(
                keys,
                encode_values([pair.value for pair in pairs]).SerializeToString(),
                [pair.is_json for pair in pairs],
                [pair.size for pair in pairs],
                [pair.expires_at for pair in pairs],
                self.columns,
            )
        )
        self._header = _SIGNATURE + self._login() + _digest(content)
        body = _Body(msgspec.Raw(content), state.store, state.revision, state.now_us - time.time() * 1_000_000)
        folder, name = os.path.split(self.path)
        descriptor, draft = tempfile.mkstemp(".part", f".{name}.", folder)  # only its owner can read it
        try:
            with open(descriptor, "wb") as file:
                file.write(self._header + msgspec.msgpack.encode(body))
                file.flush()
                os.fsync(descriptor)
            os.utime(draft, _times(state.age_s))
            os.replace(draft, self.path)
        except BaseException:
            with suppress(OSError):
                os.unlink(draft)
            raise

    def confirm(self, age_s: float) -> bool:
        """Record that the saved pairs were current ``age_s`` ago. Return False if the file now has other pairs."""
        with suppress(OSError), open(self.path, "rb") as file:
            status = os.fstat(file.fileno())
            is_private = os.name != "posix" or (status.st_uid == os.geteuid() and not status.st_mode & 0o077)
            if is_private and file.read(_HEADER_BYTES) == self._header:
                os.utime(file.fileno() if os.utime in os.supports_fd else self.path, _times(age_s))
                return True
        return False

    def discard(self, *, only_same_password: bool) -> None:
        """Delete the file after the server has refused the replica, so that a later outage can't bring it back."""
        start = _SIGNATURE + (self._login() if only_same_password else self._origin)
        if self._read(len(start)) == start:
            with suppress(OSError):
                os.unlink(self.path)


def _is_own(status: os.stat_result) -> bool:
    """Return whether only this user can have written a file."""
    return os.name != "posix" or (status.st_uid == os.geteuid() and not status.st_mode & 0o022)


def _digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=_DIGEST_BYTES).digest()


def _times(age_s: float) -> tuple[float, float]:
    return time.time(), time.time() - age_s
