"""Say on which fields of its keys the reply to a Redis command depends, for the read digest of its transaction."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql_server.model.read_digests import FIELD
from kvql_server.sql.history import recorded_reads
from kvql_server.transaction.read_digest import EXISTENCE, POPPED, VALUE, ReadDigest

_BLIND: Final = frozenset({"HSET", "HMSET", "SETEX", "PSETEX", "MSET", "LPUSH", "RPUSH", "XADD"})
"""These replies show no stored data, apart from a count."""
_OF_EXISTENCE: Final = frozenset(
    {"EXISTS", "TOUCH", "TYPE", "DEL", "UNLINK", "SETNX", "MSETNX", "KEYS", "SCAN", "RANDOMKEY", "DBSIZE"}
    | {"EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT", "RENAME", "RENAMENX"}
)
_OF_EXPIRY: Final = frozenset({"TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "PERSIST"})
_POPS: Final = frozenset({"LPOP", "RPOP", "BLPOP", "BRPOP", "LMPOP", "BLMPOP"})
_OF_ONE_FIELD: Final = frozenset({"HGET", "HEXISTS", "HSTRLEN", "HSETNX", "HINCRBY", "HINCRBYFLOAT"})
_OF_FIELDS: Final = frozenset({"HMGET", "HDEL"})
_FIELDS_MAX: Final = 32


def shows_values(command: str, arguments: Sequence[bytes]) -> bool:
    """Return whether the reply of a command can depend on a stored value."""
    if command == "SET":
        return b"GET" in map(bytes.upper, arguments[2:])
    return not (command in _BLIND or command in _OF_EXISTENCE or command in _OF_EXPIRY)


def fields_of(command: str, arguments: Sequence[bytes], digest: ReadDigest) -> str | None:
    """Return the fields for a command's reads, or None if its reply shows nothing that it reads."""
    if command in _BLIND:
        return None
    if command == "SET":
        return VALUE if b"GET" in map(bytes.upper, arguments[2:]) else EXISTENCE
    if command in _OF_EXISTENCE:
        return EXISTENCE
    if command in _POPS:
        return POPPED
    if command in _OF_EXPIRY:
        return recorded_reads.word(FIELD, (recorded_reads.EXPIRY,))
    if command not in _OF_ONE_FIELD and command not in _OF_FIELDS:
        return VALUE
    names = arguments[1:2] if command in _OF_ONE_FIELD else arguments[1:]
    if not 0 < len(names) <= _FIELDS_MAX or not all(map(bytes.isascii, names)):
        return VALUE
    digest.has_personal_fields = True
    paths = [(recorded_reads.VALUE, name.decode()) for name in names]
    return " ".join(
        recorded_reads.words(FIELD, [(recorded_reads.MEMBERS,), *paths])
    )  # a large hash keeps its fields as members
