"""Write pairs as a table, with a column for each field if most values are JSON objects.

The first pairs decide the columns. If later ones need others, the file is written a second time. Members are not
decoded one by one: numbers keep their text, and the texts of a column are decoded together.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import chain, repeat
from typing import Any, Final, NamedTuple, TextIO

import msgspec

from kvql.files.spool import Batch, Spool
from kvql.files.writers.delimited import Dialect, Formulas, Writer
from kvql.names import KEY, VALUE
from kvql.values import Json

_FIELDS_MAX: Final = 1000
_CELLS_MAX: Final = 1 << 16
_NULL: Final = msgspec.Raw(b"null")
_decode_objects: Final = msgspec.json.Decoder(list[dict[str, msgspec.Raw]]).decode
_decode_texts: Final = msgspec.json.Decoder(list[str | None]).decode
_decode_text: Final = msgspec.json.Decoder(str).decode
_encode: Final = msgspec.json.Encoder().encode
Members = dict[str, Any]


class _Layout(NamedTuple):
    """The columns after ``key``."""

    has_value: bool = True
    fields: tuple[str, ...] = ()


def column_of(field: str) -> str:
    """Return the name of the column for a field."""
    return f"{VALUE}.{field}" if field in (KEY, VALUE) else field


def is_object(value: Any) -> bool:
    return type(value) is Json and value.text[0] == "{"


class _Survey:
    """Finds the columns that the pairs so far need."""

    def __init__(self, *, may_flatten: bool) -> None:
        self._fields: Members = {}
        self._objects = self._others = 0
        self._is_possible = may_flatten

    def look_at(self, batch: Batch) -> list[Members]:
        """Return the members of each value, or an empty list if fields cannot become columns."""
        if not self._is_possible:
            return []
        rows, others = _split(batch)
        self._others += len(others)
        self._objects += len(rows) - len(others)
        if not set().union(*rows) <= self._fields.keys():
            self._fields |= dict.fromkeys(chain.from_iterable(rows))
        self._is_possible = (
            len(set(map(column_of, self._fields))) == len(self._fields) <= _FIELDS_MAX
            and not any(type(value) is str and value[:1] == "{" for value in others.values())  # a damaged object
        )
        return rows

    @property
    def layout(self) -> _Layout:
        has_columns = self._is_possible and self._fields and self._objects > self._others
        return _Layout(self._others > 0, tuple(self._fields)) if has_columns else _Layout()


def _split(batch: Batch) -> tuple[list[Members], dict[int, Any]]:
    """Return the members of each value, and the values that are not objects by their index."""
    if batch.is_json:
        with suppress(msgspec.ValidationError):
            return _decode_objects(f"[{','.join(batch.cells)}]"), {}
    values = batch.values
    others = {at: value for at, value in enumerate(values) if not is_object(value)}
    texts = ["{}" if at in others else value.text for at, value in enumerate(values)]
    return _decode_objects(f"[{','.join(texts)}]"), others


def write(
    pairs: Iterable[Batch], spool: Spool, file: TextIO, dialect: Dialect, *, escapes: bool, may_flatten: bool
) -> Formulas:
    """Write the pairs, which ``spool`` must have afterwards. Return the count of the texts that were escaped."""
    survey, formulas = _Survey(may_flatten=may_flatten), Formulas(escapes=True)
    writer = Writer(dialect, formulas if escapes else None)
    layout, fits = None, True
    for batch in pairs:
        rows = survey.look_at(batch)
        if layout is None:
            layout = survey.layout
            file.write(_header(writer, layout))
        if fits := fits and layout == survey.layout:
            _write_rows(writer, layout, batch, rows, file)
    if layout is None or not fits:
        layout, formulas.count, formulas.first = survey.layout, 0, ""
        file.seek(0)
        file.truncate()
        file.write(_header(writer, layout))
        for batch in spool:
            _write_rows(writer, layout, batch, _split(batch)[0] if layout.fields else [], file)
    return formulas


def _header(writer: Writer, layout: _Layout) -> str:
    return writer.header([KEY, *[VALUE] * layout.has_value, *map(column_of, layout.fields)])


def _write_rows(writer: Writer, layout: _Layout, batch: Batch, rows: list[Members], file: TextIO) -> None:
    columns = [writer.texts(batch.keys)]
    if layout.has_value:
        values = batch.values
        columns.append(writer.cells([None if is_object(v) else v for v in values] if layout.fields else values))
    count = _CELLS_MAX // (1 + len(layout.fields))
    for at in range(0, len(batch.keys), count):
        some = rows[at : at + count]
        fields = [_cells(writer, list(map(dict.get, some, repeat(name), repeat(_NULL)))) for name in layout.fields]
        file.write(writer.lines([*[column[at : at + count] for column in columns], *fields]))


def _cells(writer: Writer, members: list[Any]) -> Sequence[str]:
    """Return the cells for the JSON texts of one field."""
    joined = _encode(members)
    if b'"' not in joined and b"{" not in joined and joined.rfind(b"[") == 0:  # numbers, booleans and null
        return joined[1:-1].decode().replace("null", "").split(",")
    with suppress(msgspec.ValidationError):
        return writer.cells(_decode_texts(joined))
    # the writer takes the text of a Json as it is, so it can stand for a number, too
    texts = [bytes(member).decode() for member in members]
    return writer.cells([None if t == "null" else _decode_text(t) if t[0] == '"' else Json(t) for t in texts])
