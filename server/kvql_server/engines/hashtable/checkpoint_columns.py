"""Encode the pairs of a checkpoint as columns: first all values, then all revisions, and so on.

Columns are much faster to decode than rows. Rare properties, such as an expiry, are in a list of their own
(``extras``).
"""

from __future__ import annotations

import sys
import zlib
from array import array
from collections.abc import Iterable
from typing import Any, Final, Protocol

import msgspec

from kvql.values import Json, Type
from kvql_server.engines.entries import ChangedEntry, Entry, Meta, plain_value, type_code, typed

_NATIVE: Final = frozenset((type(None), bool, int, float, str, bytes))
UNREADABLE: Final = (
    msgspec.DecodeError,
    ArithmeticError,
    TypeError,
    ValueError,
    LookupError,
    RecursionError,
    StopIteration,
    zlib.error,
)
"""The exceptions that Python can raise when a block with invalid content is decoded."""


class States(Protocol):
    """The values and metadata of some pairs in a checkpoint: first all types, then all values, and so on."""

    types: bytes
    values: list[Any]
    revisions: bytes
    metas: list[Meta]
    which: bytes
    extras: list[tuple[int, int, int, int | None]]


def encode_states(entries: list[Entry]) -> tuple[Any, ...]:
    """Encode the values and metadata of some pairs for a checkpoint: first all types, then all values, and so on."""
    values = [entry.value for entry in entries]
    types = b""
    kinds = set(map(type, values))
    if kinds == {Json}:
        types, values = bytes([Type.JSON]) * len(values), [value.text for value in values]
    elif not kinds <= _NATIVE:
        types = bytes([type_code(value) for value in values])
        values = [plain_value(value) for value in values]
    metas, which = encode_metas([entry.meta for entry in entries])
    return (
        types,
        values,
        numbers_bytes(array("q", [entry.revision for entry in entries])),
        [(meta.time, meta.user, meta.comment) for meta in metas],  # a pair outlives the statements of its commit
        which,
        [
            (at, entry.version, entry.created_at, entry.expires_at)
            for at, entry in enumerate(entries)
            if type(entry) is not Entry
        ],
    )


def encode_metas(metas: list[Meta]) -> tuple[list[Meta], bytes]:
    """Encode the time, user and comment of the commits that wrote some pairs, at most 65,536. Many are the same.

    Return a list with each different item once, and for each pair the index of its item in this list.
    """
    if metas and (first := metas[0]) == metas[-1] and metas.count(first) == len(metas):
        return [first], bytes(2 * len(metas))
    ids = list(map(id, metas))
    distinct = dict(zip(ids, metas, strict=True))
    numbers = dict(zip(distinct, range(len(distinct)), strict=True))
    which = array("H", list(map(numbers.__getitem__, ids)))
    return list(distinct.values()), numbers_bytes(which)


def numbers_bytes(numbers: array[int]) -> bytes:
    """Return the bytes of an array of numbers, with the lowest byte first on every machine."""
    if sys.byteorder == "big":
        numbers = array(numbers.typecode, numbers)
        numbers.byteswap()
    return numbers.tobytes()


def numbers_of(code: str, data: bytes) -> array[int]:
    """Return the numbers in ``data``, lowest byte first. ``code`` is their type, as in Python's ``array``."""
    numbers = array(code, data)
    if sys.byteorder == "big":
        numbers.byteswap()
    return numbers


def decode_states(columns: States) -> list[Entry]:
    """Return the values and metadata of the pairs in a block of a checkpoint. Raises ``ValueError`` if the block is
    damaged."""
    values: Iterable[Any] = columns.values
    if not len(columns.values) == len(columns.revisions) // 8 == len(columns.which) // 2:
        raise ValueError("the columns have different lengths")
    if columns.types.count(Type.JSON) == len(columns.values):
        values = map(Json, columns.values)
    elif columns.types:
        values = [typed(code, value) for code, value in zip(columns.types, columns.values, strict=True)]
    which = map(columns.metas.__getitem__, numbers_of("H", columns.which))
    entries = list(map(Entry, values, numbers_of("q", columns.revisions), which))
    for at, version, created_at, expires_at in columns.extras:
        old = entries[at]
        entries[at] = ChangedEntry(old.value, old.revision, old.meta, version, created_at, expires_at, None)
    return entries


def decode_state(columns: States, at: int) -> Entry:
    """Return one item of the result of :func:`decode_states`."""
    value = typed(columns.types[at], columns.values[at]) if columns.types else columns.values[at]
    meta = columns.metas[numbers_of("H", columns.which)[at]]
    fields = value, numbers_of("q", columns.revisions)[at], meta
    for number, version, created_at, expires_at in columns.extras:
        if number == at:
            return ChangedEntry(*fields, version, created_at, expires_at, None)
    return Entry(*fields)
