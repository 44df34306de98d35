"""Write an enum as one text, its *key*, which stands wherever the name of a built-in type can.

A key contains the labels. So code that converts or compares values needs no catalog, as for any other type (ADR 60).
It is hexadecimal, because names of types are put into lower case and split at brackets.
"""

from __future__ import annotations

import json
from functools import lru_cache
from typing import NamedTuple

from kvql import errors
from kvql.language.full_names import spelt
from kvql.values.sql_types import ENUM_KEY, SqlType
from kvql.values.types import Type


class EnumType(NamedTuple):
    """An enum with its full name. The OID of its arrays is ``oid + 1``."""

    name: str
    oid: int
    labels: tuple[str, ...]

    @property
    def key(self) -> str:
        return ENUM_KEY + json.dumps(self, ensure_ascii=False, separators=(",", ":")).encode().hex()

    def in_place_of(self, type_name: str) -> str:
        """Return the key of this type, or that of its arrays if ``type_name`` is an array."""
        return f"{self.key}[]" if type_name.endswith("[]") else self.key


@lru_cache(maxsize=256)
def enum_in(key: str) -> EnumType:
    """Read the key of an enum or of its arrays. Raise 22023 if it is malformed."""
    try:
        name, oid, labels = json.loads(bytes.fromhex(key.removeprefix(ENUM_KEY).removesuffix("[]")))
        "".join([name, *labels]).encode()
        return EnumType(name, int(oid), tuple(labels))
    except (ValueError, TypeError, OverflowError, RecursionError):
        raise errors.error(errors.INVALID, "malformed enum definition") from None


@lru_cache(maxsize=256)
def type_in(key: str) -> SqlType:
    name, oid, _ = enum_in(key)
    if key.endswith("[]"):
        return SqlType(key, oid + 1, Type.JSON, f"{spelt(name)}[]", category="A", element_oid=oid)
    return SqlType(key, oid, Type.TEXT, spelt(name), size=4, category="E", array_oid=oid + 1)
