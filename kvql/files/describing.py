"""Make the rows of ``DESCRIBE 'file'``. They have the columns that DESCRIBE has for a namespace."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from kvql.files.column_types import value_types
from kvql.files.pages import Texts
from kvql.protocol.inputs import Input
from kvql.values import Json, Type
from kvql.values.date_texts import DATE, MONTH, QUARTER, TIMESTAMP

_COLUMNS: Final = ("kind", "name", "value")
_OF_TIMES: Final = {
    DATE: "text (dates)",
    TIMESTAMP: "text (timestamps)",
    MONTH: "text (months)",
    QUARTER: "text (quarters)",
}


def described(rows: Input) -> Input:
    """Return a row for each column with the types of its values, as a query sees them, and one with the count."""
    message = rows.message
    types = value_types(rows)
    times = {message.columns[one.column]: _OF_TIMES.get(one.kind, "text (times of day)") for one in message.times}
    out = [("field", name, times.get(name) or _shown(found)) for name, found in types.items()]
    return Input(message.name, _COLUMNS, [_Rows([*out, ("count", "rows", str(message.size))])])


def _shown(types: set[Type]) -> str:
    return " or ".join([kind.name.lower() for kind in sorted(types)]) or "NULL"


class _Rows:
    """The rows of a description, as a piece of an input."""

    def __init__(self, rows: Sequence[tuple[str, str, str]]) -> None:
        self._rows = rows

    def __len__(self) -> int:
        return len(self._rows)

    def values(self, name: str) -> list[Any]:
        return [row[_COLUMNS.index(name)] for row in self._rows]

    def columns(self, names: Sequence[str]) -> list[Texts]:
        return [Texts(self.values(name)) for name in names]

    def documents(self, rows: Sequence[int] | None = None) -> list[Json]:
        chosen = self._rows if rows is None else [self._rows[at] for at in rows]
        return [Json.dump(dict(zip(_COLUMNS, row, strict=True))) for row in chosen]
