"""Convert the objects of ``type=`` to plain documents and back.

msgspec or pydantic converts. This module adds what SQL needs: a Decimal is a number, and a time has one zone and one
width, so that texts sort like times. Bytes are spelt as SQL writes them into a document. Neither library checks an
object that it writes, so each is read back first.
"""

from __future__ import annotations

import math
from contextlib import suppress
from datetime import UTC, datetime, time
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Any, Final

import msgspec

from kvql import errors
from kvql.language.names import resembles_summary
from kvql.mapping.coding import Holder, Place
from kvql.mapping.comparison import field_differences, inequalities, is_identical
from kvql.mapping.defaults import dump_with_defaults
from kvql.mapping.drift.monitor import DriftMonitor
from kvql.mapping.drift.sources import Sources
from kvql.mapping.layouts import Record, parts_of
from kvql.mapping.libraries import MISFITS, Msgspec, Pydantic, dump_field, library_for, reason_of
from kvql.mapping.table_rows import TableRows, is_stored_as_row
from kvql.values import Json, display, from_python
from kvql.values.scalars import plain_scalar

_PLAIN: Final = frozenset({str, int, bool, type(None)})
_FLOAT: Final = frozenset({float})
_MISFIT_HINT: Final = "fix the value with UPDATE, give any new fields a default, or omit type= to read the raw value"
_NOWHERE: Final = Place(Holder.HISTORY, "")


class Converter:
    """Converts the values of one type that are stored in one place. Raise ``TypeError`` if no library supports it."""

    def __init__(self, kind: Any, place: Place = _NOWHERE, library: Msgspec | Pydantic | None = None) -> None:
        self.type: Final = kind
        self._name = kind.__qualname__ if isinstance(kind, type) else repr(kind)
        self._library = library or library_for(kind)
        if place.columns and not is_stored_as_row(self._library.layout, dict(place.columns)):
            place = place._replace(columns=())
        self.place: Final = place
        self._rows: TableRows | None = None
        if place.columns:
            is_pydantic = isinstance(self._library, Pydantic)
            self._rows = TableRows(self._library.layout, dict(place.columns), is_pydantic=is_pydantic)
        self._drift: DriftMonitor | None = None
        self._others: dict[Place, Converter] = {}
        self._sources = Sources()

    def __reduce__(self) -> tuple[Any, ...]:
        return Converter, (self.type, self.place)

    def at(self, place: Place) -> Converter:
        """Return the converter for values of the same type in another place."""
        if place not in self._others:
            self._others[place] = Converter(self.type, place, self._library)
        return self._others[place]

    def _monitor(self) -> DriftMonitor:
        """Create the monitor on first use: a pydantic model can refer to classes that are defined after ``open``."""
        if self._drift is None:
            self._drift = DriftMonitor(self._name, self._library.layout, self.place, self._load, self._dump)
        return self._drift

    def has_default(self, name: str) -> bool:
        """Return whether a class fills in something other than None for a field that a document lacks."""
        records = [part for part in parts_of(self._library.layout) if isinstance(part, Record)]
        last = name.rpartition(".")[2]
        fields = [record.fields[last] for record in records if last in record.fields]
        return any(not field.is_required and field.default is not None for field in fields)

    def with_defaults(self, condition: str, order: str | None, parameters: Any) -> tuple[str, str | None]:
        """Rewrite the SQL of ``find``, so that a field that a document lacks has its default."""
        if self._rows is not None:  # a row has all its columns
            return condition, order
        from kvql.mapping.default_search import DefaultSearch

        search = DefaultSearch(self._library.layout, lambda value: _document(dump_field(value), "$"))
        return search.condition(condition, parameters), order and search.order(order)

    def encode(self, value: Any, key: str = "") -> Any:
        """Return the parameter that stores ``value`` under ``key``.

        Raise 22023 if it would not come back equal, or if it was read from that key and lacks some stored fields.
        """
        try:
            stored = self._dump(value)
            read = self._load(stored)
            if not ((value == read) is True and is_identical(value, read)):
                stored = self._dump_copy(value, read)
        except MISFITS as e:
            raise errors.error(
                errors.INVALID,
                f"cannot store this {type(value).__name__} as {self._name}: {reason_of(e)}",
                hint="pass a value that matches type=; to store any object, use pickle=True instead",
            ) from None
        if self._sources.entries and (source := self._sources.document_of(value, key)) is not None:
            self._monitor().refuse_loss(source, stored, key)
        if self._rows is None or type(stored) is not Json:
            return stored
        self._rows.refuse_naive_times(read)
        return self._rows.row(stored)

    def _dump_copy(self, value: Any, read: Any) -> Any:
        """Check a copy that isn't identical, and return its document. That has the declared types and the defaults."""
        # a cache hit must return the same as the call, so a result can't do without its excluded fields
        allows_excluded = self.place.holder is not Holder.RESULT
        if reason := next(inequalities(value, read, allows_excluded=allows_excluded), ""):
            raise ValueError(reason)
        stored = dump_with_defaults(read, self._dump, self._load, dict(self.place.columns))
        with suppress(*MISFITS):  # the fields that == leaves out may be impossible to compare
            reason = next(field_differences(value, read), "")
        if reason:
            raise ValueError(reason)
        return stored

    def decode(self, stored: Any, key: str = "") -> Any:
        """Return the object for a ``Json``, or for a value from a cursor. Raise 22P02 if it does not fit."""
        try:
            if type(stored) is not Json:
                if type(stored) not in (dict, list):
                    return self._library.convert(stored)
                stored = Json.dump(stored)
            if self._rows is None:
                text = stored.text
                value = self._library.parse(text)
            else:
                document = self._rows.document(stored)
                stored = self._rows.normalize(document)
                text = stored.text
                value = self._parse_row(self._rows, document)
            if text[2:3] == "c" and text.startswith('{"collection": '):  # the first test is faster
                self._refuse_summary(stored, value)
        except MISFITS as e:
            if self._rows is not None and (nested := self._rows.nested_object(stored)) is not None:
                with suppress(errors.DataError):
                    return self.at(_NOWHERE).decode(nested, key)
            migration = self._monitor().hint_for_error(stored, key) if type(stored) is Json else None
            message = f"{self.place.subject(key)} does not match type {self._name}: {reason_of(e)}"
            raise errors.error(errors.BAD_CAST, message, hint=migration or _MISFIT_HINT) from e
        drift = self._drift or self._monitor()
        try:
            drift.fast_check(text)
        except msgspec.MsgspecError:
            drift.check(stored, value, key)
        if drift.has_seen_extra_fields and self.place.holder in (Holder.PAIR, Holder.CACHE):
            self._sources.add(value, key, stored)
        return value

    def _parse_row(self, rows: TableRows, document: Json) -> Any:
        """Parse a row with as few changes as possible, because aliases and validators can depend on any column."""
        with suppress(*MISFITS):
            return self._library.parse(document.text)
        with suppress(*MISFITS):
            return self._library.parse(rows.with_required_fields(document).text)
        return self._library.parse(rows.normalize(document).text)  # for a class that forbids unknown fields

    def _refuse_summary(self, stored: Json, value: Any) -> None:
        """A class whose fields all have defaults would accept the summary of a collection."""
        if resembles_summary(stored.to_python()) and self._dump(value) != stored:
            raise ValueError("it is the summary of a collection")

    def _dump(self, value: Any) -> Any:
        return from_python(value if _is_native(value) else _document(self._library.dump(value), "$"))

    def _load(self, stored: Any) -> Any:
        if type(stored) in (dict, list):
            stored = Json.dump(stored)
        if type(stored) is Json:
            return self._library.parse(stored.text)
        return self._library.convert(stored)


def as_in_fields(given: Any, depth: int = 0) -> Any:
    """Give the parameters of ``find`` the form that they have in a stored field."""
    if isinstance(given, datetime) and depth > 1:  # a whole parameter stays a TIMESTAMP
        return _document(given, "")
    if isinstance(given, Enum):
        return given.value
    if isinstance(given, PurePath):
        return str(given)
    if type(given) is dict:
        return {name: as_in_fields(item, depth + 1) for name, item in given.items()}
    if type(given) in (list, tuple):
        return type(given)(as_in_fields(item, depth + 1) for item in given)
    return given


def _is_native(value: Any) -> bool:
    """Return whether KVQL has a type for this whole value, although JSON may have none."""
    if isinstance(value, datetime):
        return value.utcoffset() is not None
    return type(value) in (bytes, bytearray, float, Decimal)


def _document(value: Any, path: str) -> Any:
    """Give the times, bytes and names in a library's output the form in which they are stored."""
    if type(value) in _PLAIN:
        return value
    if isinstance(value, dict):
        return {_name(name): _document(item, f"{path}.{name}") for name, item in value.items()}
    if isinstance(value, list | tuple):
        if len(value) > 8 and _FLOAT.issuperset(map(type, value)) and math.isfinite(sum(value)):
            return value  # a vector would take much longer item by item
        return [_document(item, f"{path}[{at}]") for at, item in enumerate(value)]
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            return value.isoformat(timespec="microseconds")
        return value.astimezone(UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")
    if isinstance(value, time):
        return plain_scalar(value) if value.tzinfo is None else value.isoformat()  # the text of a parameter
    if isinstance(value, bytes | bytearray | memoryview):
        return display(bytes(value))
    if not (value.is_finite() if isinstance(value, Decimal) else math.isfinite(value)):
        raise ValueError(f"a document cannot contain {value} - at `{path}`")
    if isinstance(value, Decimal) and value.as_tuple().exponent == 0:
        return Decimal(f"{value}.0")  # SQL would take it for an integer, and 10 / 4 would be 2
    return value


def _name(name: Any) -> str:
    return str(_document(name, "") if isinstance(name, datetime | time | bytes) else name)
