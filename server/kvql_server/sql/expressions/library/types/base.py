"""Provide the class of the records of types, and find the record of a type.

A family subclasses ``DataType`` and names each of its types with ``define``. An instance belongs to one type with its
arguments, and to the rules of a session. So its methods take only values. No method but ``cast`` and ``from_item`` gets
NULL.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property, lru_cache
from typing import Any, ClassVar, Final, TypeAlias, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.values import Json, Type, display, quote, sql_types, type_of
from kvql.values.sql_types import OF_STORED, SQL_TYPES, Modifier, SqlType
from kvql.values.texts import decode_utf8
from kvql_server.sql.expressions.library.environment import OWN, Rules

Conversion: TypeAlias = Callable[[Any], Any]
INT32: Final = struct.Struct("!i")
NULL: Final = INT32.pack(-1)
"""The binary form of NULL, in the place of a length."""
_AFTER_KEY: Final = "\3"
"""Separates the key from the value in a sortable form. It is less than each character of a key."""
_KEPT_BY_JSON: Final = (Type.NULL, Type.BOOLEAN, Type.INTEGER, Type.TEXT, Type.JSON)


class MismatchError(Exception):
    """A value cannot be sent as the type that the client was promised."""


class DataType:
    """The record of a type. The defaults are those of a type whose values are any texts."""

    stored: ClassVar[Type] = Type.TEXT
    """The type of the values in expressions and results."""
    category: ClassVar[str] = "U"
    """PostgreSQL's letter for similar types: see ``SqlType.category``."""
    takes: ClassVar[Modifier] = ""
    """The meaning of the arguments."""
    assignable: ClassVar[frozenset[Type]] = frozenset()
    """The types of values that a column takes without a cast, besides texts and ``stored``."""
    plain: ClassVar[type | None] = None
    """``int`` or ``str``, if every constant of this Python type is compared with the values as it is."""
    width: ClassVar[int] = 0
    """If not 0, the type holds the values of those in its category whose width is less."""
    is_foreign: ClassVar[bool] = False
    """Whether KVQL has no rules of its own for the type, so that its operators always follow PostgreSQL's."""
    names_objects: ClassVar[bool] = False
    """Whether a text is the name of an object in the catalog, as for ``regclass``."""
    has_sortable_terms: ClassVar[bool] = False
    """Whether an index contains the ``sortable`` form of the values."""
    casts_parameters: ClassVar[bool] = True
    """Whether a parameter of this type needs a cast in the statement, because its value alone means something else."""
    has_binary_form: ClassVar[bool] = True
    function_infix: ClassVar[str] = "_"
    """The text between the name and ``in`` in the name of PostgreSQL's input function: ``date_in``, but ``int4in``."""

    def __init__(self, sql: SqlType, rules: Rules) -> None:
        self.sql = sql
        self.rules = rules

    # ── casts ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def parse(self, text: str) -> Any:
        """Read a text. Raise ``invalid`` if it is not a value of this type."""
        return text

    def convert(self, value: Any) -> Any:
        """Convert a value that is not a text. Raise ``refused`` if there is no such cast."""
        return display(value)

    def fit(self, value: Any) -> Any:
        """Apply the arguments of the type, such as a length. It is called only if there are some."""
        return value

    def cast(self, value: Any) -> Any:
        """Convert a value by its Python type alone. To heed its type of SQL, use ``cast_from``."""
        if value is None:
            return None
        value = self.parse(value) if type(value) is str else self.convert(value)
        return self.fit(value) if self.sql.arguments else value

    @property
    def expression_cast(self) -> Conversion:
        """The function for a cast in an expression. Its results need not be of the type ``stored``."""
        return self.cast

    @property
    def narrows(self) -> bool:
        """Whether a cast without arguments can change or refuse a value that is of the type ``stored`` already."""
        return False

    def adapter(self, source: DataType) -> Conversion | None:
        """Return the step that a value of this source needs before ``cast``, because its Python type is not enough."""
        return None

    @property
    def cast_to_text(self) -> Conversion | None:
        """The function for PostgreSQL's cast to a text, if its result differs from that of ``text``."""
        return None

    def cast_from(self, source: SqlType) -> Conversion:
        """Return the function that casts values of a type of SQL, in the zone of the session. It keeps NULL."""
        cast = self.expression_cast
        adapt = self.adapter(of(source, self.rules))
        if adapt is None:
            return cast
        return lambda value: None if value is None else cast(adapt(value))

    # ── spellings ─────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def normal(self) -> Conversion | None:
        """If a column can have one value in several texts: the function that gives them one. Indexes contain its
        results. It takes anything, and never fails. List such a type in ``Namespace.enforced_by_keys``, too."""
        return None

    @property
    def normal_when_read(self) -> Conversion | None:
        """``normal``, if expressions under these rules read a column in that form."""
        return self.normal

    # ── order ─────────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def sortable(self) -> Conversion | None:
        """If the type has its own order: the function that gives any value, also NULL, a form with that order.
        ``restored`` undoes it."""
        return None

    def restored(self, form: Any) -> Any:
        """Return the value that has this sortable form."""
        return form.partition(_AFTER_KEY)[2] if type(form) is str else form

    # ── inside JSON ───────────────────────────────────────────────────────────────────────────────────────────────

    def to_item(self, value: Any) -> Any:
        """Return what an array stores for a value."""
        return value

    def from_item(self, item: Any) -> Any:
        """Give an item of an array the type that JSON could not keep."""
        return item if self.stored in _KEPT_BY_JSON else self._widest.cast(item)

    @property
    def equal_item(self) -> Conversion | None:
        """Gives equal items of an array or a row one spelling. None if they are compared rightly as they are."""
        return None

    @cached_property
    def _widest(self) -> DataType:
        return of(OF_STORED[self.stored])

    @property
    def has_json_spelling(self) -> bool:
        """Whether ``to_json`` must write the values with ``json_text``."""
        return False

    def json_text(self, value: Any) -> Any:
        """Return a value as PostgreSQL's ``to_json`` spells it."""
        return self.text(value)

    # ── text ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def format(self, value: Any) -> str:
        """Write a value of the type ``stored`` as PostgreSQL does."""
        return display(value)

    def format_all(self, values: Sequence[Any]) -> str | None:
        """Join what ``format`` gives for many values with zeros, or return None if there is no faster way."""
        return None

    def text(self, value: Any) -> str:
        """Write any value. Documents may have one of another type than was expected."""
        return self.format(value) if type_of(value) is self.stored else plain_text(value, self.rules)

    # ── PostgreSQL's protocol ─────────────────────────────────────────────────────────────────────────────────────

    def exact(self, value: Any) -> Any:
        """Return a value of a result as one of this type. Raise ``MismatchError`` if that would change it."""
        if type_of(value) is not self.stored:
            raise self.mismatch(value)
        return value

    def mismatch(self, value: Any) -> MismatchError:
        found = OF_STORED[type_of(value)]
        return MismatchError(f"a column of type {self.sql.title} has a value of type {found.title}")

    def send_text(self, value: Any) -> bytes:
        """Return the text form of any value."""
        text = self.text(self.exact(value))
        if "\0" in text:  # clients would cut the text there
            raise errors.error(
                "22021", "cannot send a string that contains a NUL character (0x00)", hint="cast the value to bytea"
            )
        return text.encode()

    def send_texts(self, values: Sequence[Any]) -> list[bytes] | None:
        """Return the text forms of values of the type ``stored``, or None if there is no faster way."""
        joined = self.format_all(values)
        if joined is None:
            return None
        cells = joined.encode().split(b"\0")
        return cells if len(cells) == len(values) else None

    def pack(self, value: Any) -> bytes:
        """Return the binary form of a result of ``exact``."""
        return self.send_text(value)

    def pack_all(self, values: Sequence[Any]) -> list[bytes] | None:
        """Return the binary forms of values of the type ``stored``, or None if there is no faster way."""
        return None

    def unpack(self, data: bytes) -> Any:
        """Read the binary form. Raise ``ValueError`` or ``struct.error`` if it is wrong, or ``OverflowError``."""
        return decode_utf8(data)

    def as_parameter(self, value: Any) -> Any:
        """Return a value as a statement must get it, because a parameter does not keep its type of SQL."""
        return value

    def parse_parameter(self, data: bytes) -> Any:
        """Read the text form of a parameter."""
        return self.as_parameter(self.expression_cast(decode_utf8(data)))

    def parse_parameters(self, cells: Sequence[bytes]) -> list[Any]:
        """Do the same as ``parse_parameter`` for a column of COPY."""
        parsed = {cell: self.parse_parameter(cell) for cell in set(cells)}
        return list(map(parsed.__getitem__, cells))

    def member_texts(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        """Return the JSON texts that a column of this type stores for some text forms of COPY, under PostgreSQL's
        rules. Return None if there is no faster way for these, or if one is wrong."""
        return None

    @property
    def member_pattern(self) -> str | None:
        """A regular expression for JSON texts that a column of this type stores unchanged. It needn't match all of
        them, and must match neither a line break nor invalid JSON."""
        return None

    def text_forms(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        """Convert the binary forms of COPY to text forms for ``member_texts``. Return None if there is no fast way
        for these, or if one is wrong."""
        return None

    # ── the catalog ───────────────────────────────────────────────────────────────────────────────────────────────

    def described(self) -> dict[str, int | None]:
        """Return the columns of ``information_schema.columns`` that describe the length or precision."""
        return {}


class Spelt(DataType):
    """A type whose values are texts in one spelling, so that equal values are equal texts."""

    def spell(self, text: str) -> str:
        """Return the one spelling of a text. Raise ``ValueError`` if it is not a value of this type."""
        raise NotImplementedError  # each subclass defines it

    def parse(self, text: str) -> str:
        try:
            return self.spell(text)
        except ValueError:
            raise invalid(self.sql.name, text) from None

    def convert(self, value: Any) -> Any:
        raise refused(value, self.sql.name)

    @property
    def narrows(self) -> bool:
        return True

    def format_all(self, values: Sequence[str]) -> str | None:
        return "\0".join(values)


class Ordered(Spelt):
    """A type whose values are not sorted as their texts are."""

    has_sortable_terms = True

    def sort_key(self, value: str) -> str:
        """Return a text of printable ASCII whose order is that of the value. Raise ``ValueError`` for a wrong value.
        Indexes store these texts, so they must never change."""
        raise NotImplementedError  # each subclass defines it

    @property
    def sortable(self) -> Conversion:
        return self._sortable

    def _sortable(self, value: Any) -> Any:
        if type(value) is not str:
            return value
        try:
            key = self.sort_key(value)
        except ValueError:  # a text of another column, which comes after all values
            key = "\x7f"
        return key + _AFTER_KEY + value


# ── the registry ──────────────────────────────────────────────────────────────────────────────────────────────────

_Class = TypeVar("_Class", bound=type[DataType])
CLASSES: Final[dict[str, type[DataType]]] = {}
"""The classes by the names of their types. All arrays share one class, and all enums another."""
ROWS: Final[dict[str, sql_types.Row]] = {}
"""The facts about each type that the client needs."""


def define(
    name: str, *, oid: int, array_oid: int = 0, size: int = -1, spellings: str = "", element_oid: int = 0
) -> Callable[[_Class], _Class]:
    """Make a class the record of a type, and add the type of its arrays.

    ``name``, the numbers and ``size`` are those in ``pg_type``. ``spellings`` are the names in SQL, with commas between
    them. The first is the one that PostgreSQL prints.
    """

    def register(record: _Class) -> _Class:
        row = (name, oid, array_oid, element_oid, record.stored.name, size, record.category, record.takes, spellings)
        sql_types.add(row)
        CLASSES[name] = record
        ROWS[name] = row
        return record

    return register


def class_of(sql: SqlType) -> type[DataType]:
    return CLASSES.get(sql.name) or CLASSES["[]" if sql.element_oid else sql_types.ENUM_KEY]


@lru_cache(maxsize=1024)
def of(sql: SqlType, rules: Rules = OWN) -> DataType:
    """Return the record of a type."""
    return class_of(sql)(sql, rules)


# ── for the families ──────────────────────────────────────────────────────────────────────────────────────────────


def plain_text(value: Any, rules: Rules) -> str:
    """Write a value whose type of SQL is unknown."""
    sql = SQL_TYPES["json"] if type(value) is Json else OF_STORED[type_of(value)]
    return of(sql, rules).format(value)


def invalid(target: str, text: str) -> Error:
    shown = quote(text if len(text) <= 60 else text[:57] + "...")
    return errors.invalid_input(target, shown)


def refused(value: Any, target: str) -> Error:
    return errors.error(errors.BAD_CAST, f"cannot cast type {type_of(value).name} to {target}")


def all_match(pattern: bytes, cells: Sequence[bytes]) -> bool:
    """Return whether each cell matches a regular expression as a whole. This must not match a line break."""
    lines = b"\n".join(cells) + b"\n"
    return lines.count(b"\n") == len(cells) and re.fullmatch(b"(?:%b\n|(?!))*+" % pattern, lines) is not None


def encoded_lines(texts: Iterable[str]) -> list[bytes]:
    """Encode one or more texts that contain no line break."""
    return "\n".join(texts).encode().split(b"\n")


def unpacked_all(form: struct.Struct, cells: Sequence[bytes]) -> tuple[Any, ...] | None:
    """Read one number in this form from each cell. Return None if a cell has the wrong size."""
    if set(map(len, cells)) != {form.size}:
        return None
    return struct.unpack(f"!{len(cells)}{form.format[1:]}", b"".join(cells))


def in_quotes(cells: Sequence[bytes], ending: bytes = b"") -> list[bytes]:
    """Return the JSON strings for texts that need no escapes, each with an ending."""
    return (b'"' + (ending + b'"\n"').join(cells) + ending + b'"').split(b"\n")


def sized(data: bytes) -> bytes:
    """Put its length before a binary form."""
    return INT32.pack(len(data)) + data
