"""Compute a hash over all pairs of a store, with their revisions and times. The hash does not depend on how the files
of the store are written (see ``docs/internals/format/hash.md``)."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from hashlib import sha256
from typing import Any, Final

from kvql.values import Type, to_micros, type_of
from kvql_server.engines.base import READS, Entry

HEADER: Final = b"KVQL content 1\n"
_NUMBERS: Final = struct.Struct("<qqqqBqB").pack
_LENGTH: Final = struct.Struct("<I").pack
_NAN: Final = bytes.fromhex("000000000000f87f")


def content_hash(namespaces: Iterable[tuple[str, Iterable[tuple[str, Entry]]]]) -> str:
    """Return the SHA-256 hash of all pairs in hexadecimal. Namespaces and keys must be sorted by their UTF-8 bytes."""
    hashed = sha256(HEADER)
    for namespace, pairs in namespaces:
        if namespace.endswith(READS):  # read digests belong to the history, which a copy may lack
            continue
        name = _text(namespace)
        for key, entry in pairs:
            hashed.update(name + _pair(key, entry))
    return hashed.hexdigest()


def _pair(key: str, entry: Entry) -> bytes:
    code = type_of(entry.value)
    value = value_bytes(code, entry.value)
    expires = entry.expires_at
    numbers = _NUMBERS(
        entry.revision, entry.version, entry.created_at, entry.updated_at, expires is not None, expires or 0, code
    )
    return b"".join((_text(key), numbers, _LENGTH(len(value)), value, _text(entry.updated_by), _text(entry.comment)))


def _text(text: str) -> bytes:
    data = text.encode()
    return _LENGTH(len(data)) + data


def value_bytes(code: Type, value: Any) -> bytes:
    """Return the bytes that stand for a value in the hash of a store. The number of its type (``code``) is not among
    them: the caller adds it."""
    match code:
        case Type.NULL:
            return b""
        case Type.BOOLEAN:
            return b"\1" if value else b"\0"
        case Type.INTEGER | Type.DECIMAL:
            return str(value).encode("ascii")
        case Type.FLOAT:
            return struct.pack("<d", value) if value == value else _NAN
        case Type.TIMESTAMP:
            return struct.pack("<q", to_micros(value))
        case Type.TEXT:
            return bytes(value.encode())
        case Type.BYTES:
            return bytes(value)
        case Type.JSON:
            return bytes(value.text.encode())
        case _:
            raise TypeError(f"{code.name} is never stored")
