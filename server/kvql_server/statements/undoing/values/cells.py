"""Split values into their *cells*: columns, or the members of an object.

A cell is kept as its JSON text, so no digit changes. A NULL column has no cell. A *part* is a cell or a whole value.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec
from msgspec.structs import replace

from kvql.errors import Error
from kvql.language.names import short
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, display
from kvql.values.sql_types import named
from kvql_server.catalog.column_history import Layouts
from kvql_server.catalog.records import Field, Namespace
from kvql_server.engines.base import Entry
from kvql_server.model.write_metadata import Path
from kvql_server.sql.expressions import Scope
from kvql_server.sql.expressions.fields import kvql
from kvql_server.sql.expressions.library.assigning import is_assignable
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.statements.admin.schemas.enum_label_renaming import Renaming
from kvql_server.statements.admin.tables import formulas, row_rewrites
from kvql_server.statements.admin.tables.schema import Schema

Cell: TypeAlias = msgspec.Raw | None
Cells: TypeAlias = dict[str, Cell]
Cast: TypeAlias = Callable[[Cell], Cell]
_NULL: Final = msgspec.Raw(b"null")
_EMPTY: Final = (None, _NULL, msgspec.Raw(b'""'))
_items_of: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode
VALUE: Final = "value"
"""The name of a whole value."""


def name_of(path: Path) -> str:
    return ".".join(path) if path else VALUE


def as_part(value: Any) -> Any:
    return msgspec.Raw(value.text.encode()) if type(value) is Json else value


def as_value(part: Any) -> Any:
    return Json(bytes(part).decode()) if type(part) is msgspec.Raw else part


def of_json(content: Mapping[str, Cell] | list[msgspec.Raw]) -> msgspec.Raw:
    """Join members or items, with the spelling of a stored value."""
    return msgspec.Raw(Json.parse(msgspec.json.encode(content).decode()).text.encode())


def is_null(part: Any) -> bool:
    return part is None or part == _NULL


def is_object(part: Any) -> bool:
    """A part that was split already is a dict."""
    return bytes(part).startswith(b"{") if type(part) is msgspec.Raw else type(part) is dict


def members(part: Any) -> Mapping[str, Cell]:
    """Return the members of an object. Any other part has none."""
    if type(part) is dict:
        return part
    return row_rewrites.members_of(part) if is_object(part) else {}


def items(part: Any) -> list[msgspec.Raw] | None:
    """Return the items of an array, none for NULL, and None for any other part."""
    if is_null(part):
        return []
    return _items_of(part) if type(part) is msgspec.Raw and bytes(part).startswith(b"[") else None


def at(part: Any, path: Path) -> Any:
    for name in path:
        part = members(part).get(name)
    return part


def is_document(value: Any) -> bool:
    return type(value) is Json and value.text.startswith("{")


def of_document(value: Any) -> Cells:
    return dict(row_rewrites.members_of(value.text))


def of_row(value: Any) -> Cells:
    return {name: cell for name, cell in row_rewrites.members_of(value.text).items() if cell != _NULL}


def cleared(old: Mapping[str, Any], new: Mapping[str, Any]) -> list[str]:
    """Return the cells that have lost their values."""
    return [name for name, cell in old.items() if cell not in _EMPTY and new.get(name) in _EMPTY]


def of_member(member: Any) -> Cell:
    """Return the cell for a result of ``assigning.assigned``."""
    return None if member is None else row_rewrites.member(member)


def joined(cells: Mapping[str, Cell]) -> Json:
    return Json.parse(msgspec.json.encode(cells).decode())


def decoded(cell: Cell) -> Any:
    return json_python(joined({"cell": cell}))["cell"]


def row_title(record: Namespace, cells: Mapping[str, Cell]) -> str:
    """Return the primary key of a row as errors show it, or "" if it has none."""
    columns = record.primary_key.columns if record.primary_key else ()
    if not columns or any(cells.get(name) is None for name in columns):
        return ""
    values = [short(display(kvql(decoded(cells[name])))) for name in columns]
    return f"({', '.join(columns)})=({', '.join(values)})"


class Shape:
    """Reads the engine's entries as rows of one revision, and gives their cells the names of the ``target``."""

    def __init__(self, layouts: Layouts, revision: int, then: Sequence[Field], target: Sequence[Field]) -> None:
        self.conversion = layouts.conversion(revision)
        names = {field.number: field.name for field in target}
        self.fields = {names[field.number]: field for field in then if field.number in names}
        """The columns of the target that existed then, with their earlier definitions."""
        self._names = {field.name: name for name, field in self.fields.items()}
        self.renamings: Mapping[str, Renaming] = {}
        """The labels that have other texts now, by the columns of the target."""

    def cells(self, entry: Entry) -> Cells:
        """Return the cells of a row. A member that spells NULL is listed with None."""
        members = row_rewrites.members_of(self.conversion.value(entry.value, entry.revision).text)
        names = self._names
        row = {names[name]: None if cell == _NULL else cell for name, cell in members.items() if name in names}
        for name, renaming in self.renamings.items():
            if (cell := row.get(name)) is not None:
                row[name] = renaming.in_cell(cell)
        return row


class _Row(NamedTuple):
    value: Json


def has_type_of(field: Field, other: Field) -> bool:
    if named(field.type).has_labels:  # ``schemas`` checks the labels
        return named(field.type).oid == named(other.type).oid
    return (field.type, field.arguments) == (other.type, other.arguments)


async def cast(schema: Schema, table: str, source: Field, target: Field) -> Cast:
    """Return the function that converts cells as ``ALTER COLUMN … TYPE`` with a plain cast does."""
    if has_type_of(source, target):
        return lambda cell: cell
    old, new = named(source.type), named(target.type)
    using = formulas.of_column(source)
    if new.category == "S":
        using = formulas.with_cast(using, "text")
    elif not is_assignable(old, new):
        try:
            return await _computing(schema, table, source, formulas.with_cast(using, new.cast_name), target)
        except Error:  # the types have no cast, so each value decides
            using = formulas.with_cast(using, "text")
    return await _computing(schema, table, source, using, target)


async def _computing(schema: Schema, table: str, source: Field, using: pb.Expression, target: Field) -> Cast:
    compute = await formulas.transform(schema, Scope(table, (source,)), using, replace(target, not_null=False))
    return lambda cell: None if cell is None else of_member(compute("", _Row(joined({source.name: cell}))))
