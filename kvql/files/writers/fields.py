"""Write pairs as a table, with a column for each field if most values are JSON objects.

The first pairs decide the columns. If later ones need others, the file is written a second time. Members are not
converted one by one: numbers keep their text, and the texts of a column are decoded together.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import chain, repeat
from typing import Any, Final, NamedTuple, TextIO

import msgspec

from kvql.files.spool import Batch, Spool
from kvql.files.writers.delimited import Dialect, Formulas, Writer
from kvql.files.writers.plain_cells import PlainCells
from kvql.language.names import KEY, VALUE
from kvql.values import Json, Type, type_of
from kvql.values.json_text import is_object

_FIELDS_MAX: Final = 1000
_NULL: Final = msgspec.Raw(b"null")
_decode_objects: Final = msgspec.json.Decoder(list[dict[str, msgspec.Raw]]).decode
_decode_texts: Final = msgspec.json.Decoder(list[str | None]).decode
_decode_text: Final = msgspec.json.Decoder(str).decode
_encode: Final = msgspec.json.Encoder().encode
_BY_START: Final = {
    '"': Type.TEXT, "[": Type.JSON, "{": Type.JSON, "t": Type.BOOLEAN, "f": Type.BOOLEAN, "n": Type.NULL,
}  # fmt: skip

Members = dict[str, Sequence[Any]]
"""For each field, its member in each row: a text, None, or JSON that is not decoded."""


class _Layout(NamedTuple):
    """The columns after ``key``."""

    has_value: bool = True
    fields: tuple[str, ...] = ()


def column_of(field: str) -> str:
    """Return the name of the column for a field."""
    return f"{VALUE}.{field}" if field in (KEY, VALUE) else field


class TableWriter:
    """Writes the pairs of one export. With ``escapes``, it counts in ``formulas`` the texts that it escapes.

    A file without rows gets the ``declared`` columns.
    """

    def __init__(
        self, file: TextIO, dialect: Dialect, declared: Iterable[str], *, escapes: bool, may_flatten: bool
    ) -> None:
        self.formulas = Formulas()
        self._file, self._writer = file, Writer(dialect, self.formulas if escapes else None)
        self.plain = PlainCells(dialect.delimiter)
        self._fields: dict[str, None] = {}
        self._declared = tuple(declared)
        self._objects = self._others = 0
        self._may_flatten = may_flatten
        self._decode_alike: Callable[[str], list[Any]] | None = None
        self._is_regular = True
        self._types: defaultdict[str, set[Type]] = defaultdict(set)

    @property
    def types(self) -> dict[str, set[Type]] | None:
        """The types of the values in each column; the numbers of JSON count as DECIMAL. It is None if more than the
        types matters for a copy, such as a missing field."""
        return {name: kinds - {Type.NULL} for name, kinds in self._types.items()} if self._is_regular else None

    def write(self, pairs: Iterable[Batch], spool: Spool) -> None:
        """Write the pairs. Afterwards, ``spool`` must contain them."""
        layout, fits = None, True
        for batch in pairs:
            members = self._members(batch) if self._may_flatten else {}
            layout = layout or self._begin()
            if fits := fits and layout == self._layout():
                self._write_rows(layout, batch, members)
        if layout is None or not fits:
            layout = self._begin()
            for batch in spool:
                self._write_rows(layout, batch, self._members(batch) if layout.fields else {})

    # ── finding the columns ───────────────────────────────────────────────────────────────────────────────────────

    def _layout(self) -> _Layout:
        if self._may_flatten and self._declared and not (self._objects or self._others):
            return _Layout(False, self._declared)
        has_columns = self._may_flatten and self._fields and self._objects > self._others
        return _Layout(self._others > 0, tuple(self._fields)) if has_columns else _Layout()

    def _members(self, batch: Batch) -> Members:
        """Split the objects of a batch into columns, and note their fields."""
        if batch.is_json and self._decode_alike is not None:
            with suppress(msgspec.ValidationError):
                rows = self._decode_alike(f"[{','.join(batch.cells)}]")
                self._objects += len(rows)
                return dict(zip(self._fields, zip(*map(msgspec.structs.astuple, rows), strict=True), strict=True))
        values = batch.values
        others = [value for value in values if not is_object(value)]
        self._others += len(others)
        self._objects += len(values) - len(others)
        rows = _decode_objects(f"[{','.join([value.text if is_object(value) else '{}' for value in values])}]")
        known = len(self._fields)
        self._fields |= dict.fromkeys(chain.from_iterable(rows))
        has_damaged_object = any(type(value) is str and value[:1] == "{" for value in others)
        if has_damaged_object or not len(set(map(column_of, self._fields))) == len(self._fields) <= _FIELDS_MAX:
            self._may_flatten = False
            return {}
        self._is_regular &= set(map(len, rows)) == {len(self._fields)}
        members: Members = {name: list(map(dict.get, rows, repeat(name), repeat(_NULL))) for name in self._fields}
        if len(self._fields) > known:
            self._decode_alike = _decoder_of_alike(members)
        return members

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _begin(self) -> _Layout:
        """Empty the file, and write the header."""
        layout = self._layout()
        self.formulas.count, self.formulas.first = 0, ""
        self._is_regular &= not self._file.tell() and not {KEY, VALUE} & {*layout.fields}
        self._file.seek(0)
        self._file.truncate()
        self._file.write(self._writer.header([KEY, *[VALUE] * layout.has_value, *map(column_of, layout.fields)]))
        return layout

    def _write_rows(self, layout: _Layout, batch: Batch, members: Members) -> None:
        columns = [self._writer.texts(batch.keys)]
        # IMPORT leaves out a row that is blank or equals the header, and may trim a key that looks like a number
        keys = "".join(batch.keys)
        self._is_regular &= KEY not in batch.keys and keys.isprintable()
        self._types[KEY] |= {Type.TEXT} if " " in keys else set()
        if layout.has_value:
            values = [None if is_object(value) else value for value in batch.values] if layout.fields else batch.values
            columns.append(self._writer.cells(values))
            self._types[VALUE] |= set(map(type_of, dict(zip(map(type, values), values, strict=True)).values()))
            self._is_regular &= not layout.fields and Type.DECIMAL not in self._types[VALUE]
        columns += [self._cells(members[name], self._types[name]) for name in layout.fields]
        lines = self._writer.lines(columns)
        self._file.write(lines)
        if self._is_regular:
            self.plain.look_at_lines(lines)
            for name, cells in zip(layout.fields or [VALUE], columns[1:], strict=True):
                self.plain.look_at_column(name, cells, self._types[name])

    def _cells(self, members: Sequence[Any], types: set[Type]) -> Sequence[str]:
        """Return the cells for the members of one field, and add their types to ``types``."""
        if type(members[0]) is msgspec.Raw:
            joined = _encode(members)
            if not joined.translate(None, b"0123456789.,-+eEnul")[1:-1]:  # numbers and null
                types.add(Type.DECIMAL if joined.strip(b"[nul,]") else Type.NULL)
                return joined[1:-1].decode().replace("null", "").split(",")
            if not joined.translate(None, b"truefalsn,")[1:-1]:  # booleans and null
                types.add(Type.BOOLEAN)
                return joined[1:-1].decode().replace("null", "").split(",")
            try:
                members = _decode_texts(joined)
            except msgspec.ValidationError:
                texts = list(map(bytes.decode, map(bytes, members)))
                types.update([_BY_START.get(start, Type.DECIMAL) for start in {text[0] for text in texts}])
                # the writer takes the text of a Json as it is, so it can stand for a number, too
                values = [None if t == "null" else _decode_text(t) if t[0] == '"' else Json(t) for t in texts]
                return self._writer.cells(values)
        types.add(Type.TEXT if members[0] is not None or members.count(None) < len(members) else Type.NULL)
        return self._writer.cells(members)


def _decoder_of_alike(members: Members) -> Callable[[str], list[Any]] | None:
    """Return a decoder for an array of objects that have exactly these fields, and texts in the same ones. It takes a
    third of the time. Return None if msgspec does not accept the names."""
    fields: list[tuple[str, Any]] = []
    for at, column in enumerate(members.values()):
        has_texts = {bytes(member)[:1] for member in column} - {b"n"} == {b'"'}
        fields.append((f"f{at}", str | None if has_texts else msgspec.Raw))
    names = {f"f{at}": name for at, name in enumerate(members)}
    try:
        row: Any = msgspec.defstruct("Row", fields, rename=names, forbid_unknown_fields=True, gc=False)
    except ValueError:
        return None
    return msgspec.json.Decoder(list[row]).decode
