"""The order of a file's dates and times, which a query shows as they are written."""

from __future__ import annotations

from functools import lru_cache
from typing import Any

from kvql.values import date_texts
from kvql.values.sql_types import named
from kvql_server.sql.expressions.library.environment import OWN
from kvql_server.sql.expressions.library.operand_coercion import time_in
from kvql_server.sql.expressions.library.types.base import Ordered


@lru_cache(maxsize=4096)
def _as_iso(text: str, order: str, in_utc: bool) -> str:
    iso = date_texts.as_iso(text, order, in_utc=in_utc)
    if iso is None:
        return text
    # With the Z, 00.5Z would come before 00Z. Without its time, midnight equals its date.
    return iso.removesuffix("Z").removesuffix("T00:00:00") if in_utc else iso


class FileTimes(Ordered):
    """The record of such a column. Cells that are not times stay as they are."""

    def __init__(self, order: str) -> None:
        super().__init__(named("text"), OWN)
        self._order = order

    def as_iso(self, value: Any) -> Any:
        """Return a cell in ISO 8601, with its offset."""
        return _as_iso(value, self._order, False) if type(value) is str else value

    def as_timestamp(self, value: Any) -> Any:
        return (time_in(self.as_iso(value)) or value) if type(value) is str else value

    def as_utc_timestamp(self, value: Any) -> Any:
        """Return a cell as a string such as ``2026-01-31T00:00:00Z``, even if it only has a date."""
        iso = date_texts.as_iso(value, self._order, in_utc=True) if type(value) is str else None
        if iso is None:
            return value
        return iso if "T" in iso else f"{iso}T00:00:00Z"

    def as_day(self, value: Any) -> Any:
        return (date_texts.day_of(value, self._order) or value) if type(value) is str else value

    def sort_key(self, value: Any) -> Any:
        """Return a cell in ISO 8601 and in UTC, so that equal times have equal texts."""
        return _as_iso(value, self._order, True) if type(value) is str else value
