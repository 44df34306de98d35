"""Compress a backup object, and wrap it in an envelope that detects damage. With a key, encrypt it by AES-256-GCM.

The name of an object is part of its checksum or tag, so no object can stand in for another. Only a key needs the
package cryptography, which is large, and does not load under Wine 8.
"""

from __future__ import annotations

import hmac
import os
import struct
import zlib
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from kvql_server.engines import base, formats
from kvql_server.tools.continuous_backup.errors import Broken, Refused

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

_UNCOMPRESSED_FORMAT: Final = 1
_LEVEL: Final = 1
"""Higher levels of zlib save little more, and take the CPU from the server."""
MAGIC: Final = b"KVQLbak\n"
DIGEST_BYTES: Final = 20
_HEADER: Final = struct.Struct("<8sI8s")
_CRC_BYTES: Final = 4
_HEADER_BYTES: Final = _HEADER.size + _CRC_BYTES
_NO_KEY: Final = bytes(8)
_NONCE_BYTES: Final = 12
_TAG_BYTES: Final = 16


def _crc(*parts: bytes | memoryview) -> bytes:
    crc = 0
    for part in parts:
        crc = zlib.crc32(part, crc)
    return crc.to_bytes(_CRC_BYTES, "little")


def _derived(key: bytes, purpose: str, length: int) -> bytes:
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF

    return HKDF(SHA256(), length, salt=None, info=f"kvql backup {purpose}".encode()).derive(key)


def _cipher_of(key: bytes) -> AESGCM:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    return AESGCM(_derived(key, "cipher", 32))


class Sealer:
    """Seals and opens the objects of the backup at ``url``."""

    def __init__(self, url: str, key: bytes | None) -> None:
        self._url = url
        self._cipher = None if key is None else _cipher_of(key)
        self._digest_key = b"" if key is None else _derived(key, "digest", 32)
        self._key_id = _NO_KEY if key is None else _derived(key, "id", len(_NO_KEY))
        header = _HEADER.pack(MAGIC, formats.BACKUP, self._key_id)
        self._header = header + _crc(header)
        self.extra_bytes = _HEADER_BYTES + (_CRC_BYTES if key is None else _NONCE_BYTES + _TAG_BYTES)

    def digest(self, content: bytes) -> bytes:
        """Return a name for some content. Without the key, nobody can test a guess of the content against it."""
        return hmac.digest(self._digest_key, content, "sha256")[:DIGEST_BYTES]

    def seal(self, name: str, content: bytes) -> bytes:
        content = zlib.compress(content, _LEVEL)
        if self._cipher is None:
            return b"".join((self._header, content, _crc(name.encode(), content)))
        nonce = os.urandom(_NONCE_BYTES)
        return b"".join((self._header, nonce, self._cipher.encrypt(nonce, content, self._header + name.encode())))

    def open(self, name: str, sealed: bytes) -> bytes:
        """Return the content. Raises :class:`Broken`, :class:`Refused` for a wrong key, or ``NewerFormat``."""
        header = sealed[: _HEADER.size]
        is_whole = len(sealed) >= _HEADER_BYTES and sealed[_HEADER.size : _HEADER_BYTES] == _crc(header)
        if is_whole and header.startswith(MAGIC):
            _, version, key_id = _HEADER.unpack(header)
            self._check_header(name, version, key_id)
            content = self._content(name, sealed[:_HEADER_BYTES], memoryview(sealed)[_HEADER_BYTES:])
            if content is not None:
                with suppress(zlib.error):
                    return content if version == _UNCOMPRESSED_FORMAT else zlib.decompress(content)
        raise Broken(f"{self._url}/{name} is damaged")

    def _check_header(self, name: str, version: int, key_id: bytes) -> None:
        if version > formats.BACKUP:
            raise base.NewerFormat.of(f"{self._url}/{name}", version, formats.BACKUP)
        if key_id == self._key_id:
            return
        if self._cipher is None:
            raise Refused(
                f"the backup at {self._url} is encrypted; pass --key-file (or --backup-key-file when starting a server)"
            )
        if key_id == _NO_KEY:
            raise Refused(f"the backup at {self._url} is not encrypted; omit the key file, or use another URL")
        raise Refused(
            f"the backup at {self._url} is encrypted with another key; use the key file that it was created with"
        )

    def _content(self, name: str, header: bytes, body: memoryview) -> bytes | None:
        if self._cipher is None:
            content = body[:-_CRC_BYTES]
            return bytes(content) if body[-_CRC_BYTES:] == _crc(name.encode(), content) else None
        from cryptography.exceptions import InvalidTag

        with suppress(InvalidTag, ValueError):
            return self._cipher.decrypt(body[:_NONCE_BYTES], body[_NONCE_BYTES:], header + name.encode())
        return None
