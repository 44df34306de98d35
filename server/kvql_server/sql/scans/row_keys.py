"""Compute the key of a pair from the primary key of its row. Rows get the same key only if their values are equal."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from decimal import Decimal
from hashlib import blake2b
from itertools import repeat
from typing import Any, Final

from kvql.values import KEY_BYTES_MAX, Json
from kvql_server.model import validation
from kvql_server.sql.expressions.index_terms import part

_PADDED_END: Final = 10**12
_DOUBTFUL: Final = re.compile(r"^ | \Z|[^ -~]|[%:]")
_KEPT_BYTES: Final = 400


def key_of(pieces: Iterable[Any]) -> str:
    """Return the key for the members of a primary key, as they are decoded from the row's JSON."""
    key = ":".join(map(_part, pieces))
    if len(key) * 4 <= KEY_BYTES_MAX or len(data := key.encode()) <= KEY_BYTES_MAX:
        return key
    return f"{data[:_KEPT_BYTES].decode(errors='ignore')}%%{blake2b(data, digest_size=16).hexdigest()}"


def keys_of(columns: Sequence[Sequence[Any]]) -> list[str]:
    """Return the keys of many rows, whose primary keys are given column by column."""
    if all(map(_are_padded, columns)) and len(columns) * 13 <= KEY_BYTES_MAX:
        return list(map(":".join(["%012d"] * len(columns)).__mod__, zip(*columns, strict=True)))
    return list(map(key_of, zip(*columns, strict=True)))


def keys_of_digits(column: bytes) -> list[str] | None:
    """Return the keys for the JSON texts of a primary key's only column, with a line for each, if all are natural
    numbers. This is the usual case, and it needs no decoding."""
    if column.translate(None, b"0123456789\n"):
        return None
    keys = list(map(str.zfill, column.decode().split(), repeat(12)))
    return keys if max(map(len, keys)) <= KEY_BYTES_MAX else None


def _are_padded(column: Sequence[Any]) -> bool:
    return set(map(type, column)) == {int} and min(column) >= 0 and max(column) < _PADDED_END


def _part(piece: Any) -> str:
    kind = type(piece)
    if kind is int:
        return str(piece).zfill(12 if piece >= 0 else 0)
    if kind is str:
        return _DOUBTFUL.sub(_escaped, piece) or "%"
    if kind is Decimal or kind is float:
        whole, _, fraction = format(Decimal(str(piece)) if piece else Decimal(0), "f").partition(".")
        return f"{whole}.{fraction}".rstrip("0") if fraction.strip("0") else whole.zfill(12 if piece >= 0 else 0)
    return "%%" + part(Json.dump(piece)) if kind in (dict, list) else str(piece).lower()


def _escaped(found: re.Match[str]) -> str:
    character = found[0]
    if (
        not character.isascii()
        and not "\ud800" <= character <= "\udfff"
        and validation.keys_are_valid((character,), True)
    ):
        return character
    return "".join([f"%{byte:02X}" for byte in character.encode(errors="surrogatepass")])
