"""Write the fields of JSON objects as columns of CSV and TSV, for ``\\last``."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from kvql.values import Json
from kvql_shell.render import Format, Row
from kvql_shell.render.fields import ABSENT, fields_of


def columns_of(names: Sequence[str], rows: Sequence[Row], form: Format) -> tuple[Sequence[str], Iterable[Row]]:
    """Return the names and rows of a result for a file. In CSV and TSV they have the columns that the screen shows."""
    fields = fields_of(names, rows) if form in (Format.CSV, Format.TSV) else None
    if fields is None:
        return names, rows
    return fields.names, (tuple(map(_shown, fields.split(row))) for row in rows)


def _shown(value: Any) -> Any:
    if value is ABSENT:
        return None
    return Json.dump(value) if isinstance(value, dict | list) else value
