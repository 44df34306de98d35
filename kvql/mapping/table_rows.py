r"""Adapt the documents of ``type=`` to a table, whose columns convert the values that they receive.

| column      | the row has              | the class needs        |
|-------------|--------------------------|------------------------|
| `interval`  | `"1 day 2 hours"`        | `"P1DT7200S"`          |
| `timestamp` | `"2026-01-02T12:00:00Z"` | no `Z`, if it is naive |
| `bytea`     | `"\\x6162"`              | `"x'6162'"`            |
| any         | no field, for NULL       | `null`                 |

A row doesn't record whether a time had a time zone. Times therefore come back in UTC, as they do from SQL, unless the
type of the field only allows naive datetimes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final

import msgspec

from kvql import errors
from kvql.language.names import in_quotes
from kvql.mapping.coding import TableColumn
from kvql.mapping.layouts import Field, Layout, Record, Values, alternatives, leaf_kinds
from kvql.mapping.libraries import sql_bytes
from kvql.values import Json
from kvql.values.intervals import spelt_interval

_NULL: Final = msgspec.Raw(b"null")
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def _duration(text: str) -> str:
    interval = spelt_interval(text)
    return str(msgspec.to_builtins(timedelta(interval.days, interval.seconds, interval.microseconds)))


def _without_zone(text: str) -> str:
    return text.removesuffix("Z")


def _bytes_literal(text: str) -> str:
    return "x'" + text.removeprefix("\\x") + "'"


def _encoded_bytes(text: str) -> str:
    """Return the string that pydantic wrote for a field of bytes. Depending on the model, it is UTF-8 or Base64."""
    with suppress(ValueError):  # SQL may have written bytes that aren't UTF-8
        written = bytes.fromhex(text.removeprefix("\\x")).decode()
        if sql_bytes(written) is None:
            return written
    return _bytes_literal(text)


_READERS: Final[dict[tuple[str, str], Callable[[str], str]]] = {
    ("interval", "timedelta"): _duration,
    ("timestamp", "naive"): _without_zone,
    ("timestamptz", "naive"): _without_zone,
    ("bytea", "bytes"): _bytes_literal,
}
"""The conversions, by the type of the column and the kind of the field."""


def _is_table_of_pairs(columns: Mapping[str, TableColumn]) -> bool:
    return "key" in columns and "value" in columns and columns["value"].type_name in ("json", "jsonb")


def is_stored_as_row(layout: Layout, columns: Mapping[str, TableColumn]) -> bool:
    """Return whether the fields of an object are the columns. Otherwise the object is in a column called ``value``."""
    names = [name for one in alternatives(layout) if isinstance(one, Record) for name in one.fields]
    if _is_table_of_pairs(columns):
        return "key" in names and "value" in names
    return "value" not in columns or any(name in columns for name in names)


class TableRows:
    """Converts between rows and documents.

    ``is_pydantic`` is true if pydantic converts the class, in which case it also converts bytes to strings and back.
    """

    def __init__(self, layout: Layout, columns: Mapping[str, TableColumn], *, is_pydantic: bool) -> None:
        self._is_pydantic = is_pydantic
        self._is_table_of_pairs = _is_table_of_pairs(columns)
        members = alternatives(layout)
        records = [one for one in members if isinstance(one, Record)]
        self._readers: dict[str, Callable[[Any], Any]] = {}
        self._aware: list[str] = []
        """The columns whose times come back with a time zone."""
        self._binary: list[str] = []
        self._attributes: dict[str, str] = {}
        self._nulls: dict[str, msgspec.Raw] = {}
        self._required_nulls: dict[str, msgspec.Raw] = {}
        self._unused: list[str] = []
        self._derived: list[str] = []
        """The generated columns that the class doesn't declare. Saving an object can't lose them."""
        for name, column in columns.items():
            fields = [one.fields[name] for one in records if name in one.fields]
            fields += [Field(name, one.item, is_omitted=True) for one in members if isinstance(one, Values)]
            if fields:
                self._add_column(name, column.type_name, fields[0], is_shared=len(fields) == len(records))
            elif column.is_generated and not any(one.is_open for one in records):
                self._derived.append(name)
            if len(fields) < len(records):
                self._unused.append(name)

    def _add_column(self, name: str, column_type: str, field: Field, *, is_shared: bool) -> None:
        kinds = leaf_kinds(field.layout)
        self._attributes[name] = str(field.attribute)
        for kind in kinds:
            if reader := _READERS.get((column_type, kind)):
                self._readers[name] = partial(_each_text, reader)
        if column_type in ("timestamp", "timestamptz") and "datetime" in kinds:
            self._aware.append(name)
        if column_type == "bytea" and "bytes" in kinds:
            self._binary.append(name)
            if self._is_pydantic:
                self._readers[name] = partial(_each_text, _encoded_bytes)
        if is_shared and not field.is_omitted and (field.is_required or field.default is None):
            self._nulls[name] = _NULL
            if field.is_required:
                self._required_nulls[name] = _NULL

    def document(self, row: Json) -> Json:
        """Return the document for a row. Its text is only good for parsing, because its spacing differs."""
        if not self._readers:
            return row
        members: dict[str, Any] = _members(row.text)
        for name, reader in self._readers.items():
            if name in members:
                members[name] = reader(msgspec.json.decode(members[name]))
        return Json(msgspec.json.encode(members).decode())

    def nested_object(self, row: object) -> Json | None:
        """Return the document in the column ``value`` of a table of pairs, where 0.7.0 stored the whole object."""
        if not self._is_table_of_pairs or type(row) is not Json:
            return None
        text = bytes(_members(row.text).get("value", _NULL)).decode()
        return Json(text) if text.startswith("{") else None

    def with_required_fields(self, document: Json) -> Json:
        """Add a ``null`` for each required field that the row omits."""
        return Json(msgspec.json.encode(self._required_nulls | _members(document.text)).decode())

    def normalize(self, document: Json) -> Json:
        """Remove the harmless differences between the columns and the fields, which are NULLs and generated values."""
        members = self._nulls | _members(document.text)
        for name in self._derived:
            members.pop(name, None)
        for name in self._unused:
            if members.get(name) == _NULL:  # there is nothing to lose
                del members[name]
        return Json(msgspec.json.encode(members).decode())

    def row(self, document: Json) -> Json:
        """Return the row for a document."""
        if not self._binary:
            return document
        members = document.load()
        for name in self._binary:
            if name in members:
                members[name] = _each_text(_hex, members[name])
        return Json.dump(members)

    def refuse_naive_times(self, value: Any) -> None:
        """Raise 22023 if an object has a naive time that would come back with a time zone."""
        for name in self._aware:
            field = self._field(value, name)
            for moment in field if isinstance(field, list | tuple | set | frozenset) else [field]:
                if isinstance(moment, datetime) and moment.utcoffset() is None:
                    raise self._naive_time(name)

    def _naive_time(self, name: str) -> errors.Error:
        naive_type = "pydantic.NaiveDatetime" if self._is_pydantic else "Annotated[datetime, msgspec.Meta(tz=False)]"
        message = f"the time in {in_quotes(name)} has no time zone, but would be read back as UTC"
        return errors.error(errors.INVALID, message, hint=f"give it a time zone, or declare its type as {naive_type}")

    def _field(self, value: Any, name: str) -> Any:
        attribute = self._attributes[name]
        return value.get(attribute) if isinstance(value, Mapping) else getattr(value, attribute, None)


def _each_text(convert: Callable[[str], str], stored: Any) -> Any:
    if type(stored) is list:
        return [_each_text(convert, item) for item in stored]
    return convert(stored) if type(stored) is str else stored


def _hex(text: str) -> str:
    data = sql_bytes(text)
    return "\\x" + (text.encode() if data is None else data).hex()
