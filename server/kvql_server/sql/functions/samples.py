"""Define the function that chooses the rows of TABLESAMPLE."""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from kvql import errors
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.signatures import FLOAT, TEXT, Signature, or_null

_BYTES: Final = 6
"""A float holds a number of this size exactly."""


def in_sample(text: str, percent: float | None, seed: float | None) -> bool:
    if percent is None:
        raise errors.error("2202H", "TABLESAMPLE parameter cannot be null")
    if seed is None:
        raise errors.error("2202G", "TABLESAMPLE REPEATABLE parameter cannot be null")
    if not 0 <= percent <= 100:
        raise errors.error("2202H", "sample percentage must be between 0 and 100")
    digest = blake2b(f"{seed!r} {text}".encode(errors="replace"), digest_size=_BYTES).digest()
    return bool(int.from_bytes(digest) < percent / 100 * 256**_BYTES)


define(
    "in_sample",
    [Signature([TEXT, or_null(FLOAT), or_null(FLOAT)], "boolean", in_sample)],
    Help(
        "texts",
        "in_sample(text, percent, seed)",
        "Selects a repeatable sample. For example, `in_sample(key, 10, 7)` is true for about 10% of the keys. A "
        "different `seed` selects a different sample.",
        ["in_sample('ann', 100, 7)"],
    ),
)
