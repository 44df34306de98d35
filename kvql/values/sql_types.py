"""List the types that a statement can name, each with its name and number in PostgreSQL.

Several of them have values of the same ``Type``: a ``date`` is a TIMESTAMP at midnight, a ``uuid`` or ``time`` is a
TEXT in one spelling, and an array is JSON. The list is generated from the records of the types, which the server has in
``kvql_server.sql.expressions.library.types``.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Literal, TypeAlias

from kvql import errors
from kvql._gen.types import TYPES
from kvql.support.records import NamedTuple
from kvql.values.types import Type

Modifier: TypeAlias = Literal["", "length", "precision", "digits"]
"""The meaning of a type's arguments: none, characters, the digits of a second, or a precision and a scale."""
Row: TypeAlias = tuple[str, int, int, int, str, int, str, Modifier, str]
"""The name, the OIDs of the type, its arrays and its items, the stored type, size, category, modifier and spellings."""
ENUM_KEY: Final = "enum:"
"""The beginning of the key of an enum: see ``enum_types``."""
SERIALS: Final = {
    "smallserial": "smallint", "serial2": "smallint", "serial": "integer", "serial4": "integer",
    "bigserial": "bigint", "serial8": "bigint",
}  # fmt: skip


class SqlType(NamedTuple):
    """A type of SQL. Compare ``name`` or ``oid`` to ignore the arguments."""

    name: str
    """The name in PostgreSQL's catalog: ``int4``, and ``_int4`` for its arrays. An enum has its key here."""
    oid: int
    stored: Type
    """The type of the values. It is NULL for ``any``."""
    title: str
    """The name in SQL, without arguments: ``integer``, ``integer[]``."""
    size: int = -1
    """The bytes of a value in PostgreSQL, or -1 if they vary."""
    category: str = "U"
    """PostgreSQL's letter for similar types: A arrays, B truth, D times, N numbers, S texts, T intervals."""
    array_oid: int = 0
    element_oid: int = 0
    arguments: tuple[int, ...] = ()
    takes: Modifier = ""
    fields: tuple[SqlType, ...] = ()
    """The types of the fields of a record, or of the records in an array, if they are known."""
    field_names: tuple[str, ...] = ()
    """Their names, unless these are ``f1``, ``f2`` and so on."""

    @property
    def has_labels(self) -> bool:
        """Whether this is an enum, or the type of its arrays."""
        return self.name.startswith(ENUM_KEY)

    @property
    def key(self) -> str:
        """The text by which ``named`` finds this type."""
        return self.name if self.has_labels else self.title

    @property
    def element(self) -> SqlType | None:
        """The type of the items, if this is an array."""
        return self._related(self.element_oid) if self.element_oid else None

    @property
    def array(self) -> SqlType:
        """The type of arrays of this type. An array of arrays has the type of its items."""
        return self._related(self.array_oid) if self.array_oid else self

    def _related(self, oid: int) -> SqlType:
        if self.has_labels:
            return named(self.name.removesuffix("[]") if self.element_oid else f"{self.name}[]")
        related = BY_OID[oid].sized(self.arguments)
        return related._replace(fields=self.fields, field_names=self.field_names) if self.fields else related

    @property
    def modifier(self) -> int:
        """The arguments as one number, which PostgreSQL calls ``typmod``."""
        if not self.arguments or not self.takes:
            return -1
        sizes = (*self.arguments, 0)
        if self.takes == "digits":
            return (sizes[0] << 16 | sizes[1]) + 4
        return sizes[0] + 4 if self.takes == "length" else sizes[0]

    @property
    def written(self) -> str:
        """The name with its arguments, as PostgreSQL prints it: ``character varying(20)[]``."""
        if self.modifier < 0:
            return self.title
        if (element := self.element) is not None:
            return f"{element.written}[]"
        sizes = (*self.arguments, 0)[: 2 if self.takes == "digits" else 1]
        head, word, tail = self.title.partition(" with")
        return f"{head}({','.join(map(str, sizes))}){word}{tail}"

    @property
    def cast_name(self) -> str:
        """The name for a cast that cuts no text: ``character`` would mean ``character(1)``."""
        return self.name if self.name.lstrip("_") == "bpchar" else self.key

    def with_modifier(self, modifier: int) -> SqlType:
        """Return this type with the arguments that a ``typmod`` stands for."""
        if self.takes == "digits":
            return self.sized(divmod(modifier - 4, 1 << 16))
        return self.sized([modifier - 4 if self.takes == "length" else modifier])

    def sized(self, arguments: Iterable[int]) -> SqlType:
        """Return this type with other arguments."""
        sizes = tuple(arguments)
        return self if sizes == self.arguments else self._replace(arguments=sizes)


SQL_TYPES: Final[dict[str, SqlType]] = {}
"""The types by all their names in lower case, also ``text[]``."""
BY_OID: Final[dict[int, SqlType]] = {}
TYPE_NAMES: Final[dict[str, Type]] = {}
"""The type of the values for each name."""


def add(row: Row) -> None:
    """List a type and the type of its arrays."""
    name, oid, array_oid, element_oid, stored, size, category, takes, spellings = row
    names = spellings.split(",") if spellings else []
    if f'"{name}"' not in names:  # without quotes, ``char`` means another type
        names.append(name)
    _list(SqlType(name, oid, Type[stored], names[0], size, category, array_oid, element_oid, (), takes), names)
    if array_oid:
        array = SqlType(f"_{name}", array_oid, Type.JSON, f"{names[0]}[]", -1, "A", 0, oid, (), takes)
        _list(array, [array.name, *[f"{one}[]" for one in names]])


def _list(sql: SqlType, names: list[str]) -> None:
    if BY_OID.get(sql.oid) != sql:  # keep the object that is listed, because some code compares with ``is``
        BY_OID[sql.oid] = sql
    for name in names:
        SQL_TYPES[name] = BY_OID[sql.oid]
        TYPE_NAMES[name] = sql.stored


for _row in TYPES:
    add(_row)

VECTORS: Final = frozenset({one.name for one in BY_OID.values() if one.element_oid and one.name[0] != "_"})
"""The arrays of PostgreSQL's catalog, which count from 0."""
OF_STORED: Final = {
    SQL_TYPES[name].stored: SQL_TYPES[name]
    for name in ("any", "bool", "int8", "numeric", "float8", "timestamptz", "text", "bytea", "jsonb", "interval")
}
"""For each type of values, the type of SQL that holds all of them."""


def spelling(name: str) -> str:
    """Return the name of a type as ``SQL_TYPES`` has it: in lower case, without a schema, and with one ``[]``."""
    base, bracket, _ = name.lower().removeprefix("pg_catalog.").partition("[")
    return (base if base == '"char"' else base.strip('"')) + ("[]" if bracket else "")


def find(name: str) -> SqlType | None:
    """Return the built-in type with this name, or the enum with this key."""
    if name.startswith(ENUM_KEY):
        from kvql.values.enum_types import type_in

        return type_in(name)
    return SQL_TYPES.get(spelling(name))


def shown(name: str) -> str:
    """Return the name of a type for people, who must not see the key of an enum."""
    return named(name).title if name.startswith(ENUM_KEY) else name


def named(name: str, arguments: Iterable[int] = ()) -> SqlType:
    """Return the type with this name. Raise error 22023 if there is none."""
    found = SQL_TYPES.get(name) or find(name)
    if found is None:
        from kvql.language.extensions import check_not_text_search

        check_not_text_search(spelling(name))
        short = name if len(name) <= 64 else name[:63] + "…"
        hint = "use a type such as TEXT, INTEGER, DECIMAL or FLOAT"
        error = errors.error(errors.INVALID, f"type {short} does not exist", hint=hint)
        raise error.about(specific_sqlstate="42704", postgres_message=f'type "{short}" does not exist')
    return found.sized(arguments)
