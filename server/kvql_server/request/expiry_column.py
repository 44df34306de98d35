"""Define the column ``key.expires_at``, the time at which a pair expires. It is added to rows if a request sets
``tell_expiry``. Clients need it to copy pairs."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from kvql.result import ResultColumn
from kvql.values import Type

COLUMN: Final = ResultColumn("key.expires_at", Type.TIMESTAMP)
PARTS: Final = ("key", "expires_at")
"""The name of the column in a statement."""


def is_missing(names: Iterable[str]) -> bool:
    """Return whether the columns of a result contain the key and the value of a pair, but not the time at which it
    expires."""
    shown = {name.lower() for name in names}
    return {"key", "value"} <= shown and COLUMN.name not in shown
