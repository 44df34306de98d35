"""Find out what a name in a statement means: the key, the value, metadata such as ``key.ttl``, a declared field, or a
field of a JSON value.

A name can mean several things. These are tried in order: ``key``, its
metadata or ``value``, in upper or lower case; the name of the namespace as a qualifier; a declared field. If the
namespace declares no fields, any other name is a field of the JSON value, and upper and lower case differ. Declared
fields called ``key`` and ``value`` hide those of the pair, which are always ``key.key`` and ``key.value``.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final, TypeAlias, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.language import names
from kvql.language.dialects import KVQL, Dialect
from kvql.language.full_names import means, own_name, without_database
from kvql.language.names import CLOCKS, RESERVED, is_slip, listed, nearest, quoted, short, sql_name, sql_path
from kvql.protocol import phrases
from kvql.support.records import NamedTuple
from kvql.values import Type
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field, Namespace
from kvql_server.sql.expressions.library.operand_types import FIELD_TYPE, VALUE_TYPE, OperandType, Origin, of_type

T = TypeVar("T")
ARRAY: Final = "array"
"""The ``Found.clock`` of the word in ``ARRAY[x]``."""
Columns: TypeAlias = Mapping[str, tuple[str, Type | None]]
# for each column: the Python code that reads it from a pair, and the type of the column. In the code, {} stands for the
# variable that holds the pair's value and metadata, and {key} for the pair's key
COLUMNS: Final[dict[str, tuple[str, Type | None]]] = {
    "key": ("{key}", Type.TEXT),
    "value": ("{}.value", None),
    "key.type": ("type_name({}.value)", Type.TEXT),
    "key.version": ("{}.version", Type.INTEGER),
    "key.revision": ("revision_of({})", Type.INTEGER),
    "key.created_at": ("time_of({}.created_at)", Type.TIMESTAMP),
    "key.updated_at": ("time_of({}.updated_at)", Type.TIMESTAMP),
    "key.updated_by": ("{}.updated_by", Type.TEXT),
    "key.comment": ("({}.comment or None)", Type.TEXT),
    "key.expires_at": ("time_of({}.expires_at)", Type.TIMESTAMP),
    "key.ttl": ("ttl_of({}.expires_at)", Type.INTERVAL),
    "key.size": ("size_of({})", Type.INTEGER),
}
# the columns of FROM HISTORY OF, which returns the earlier states of a pair. If the pair was deleted, this state has no
# value, so that some of its columns are NULL
HISTORY_COLUMNS: Final[dict[str, tuple[str, Type | None]]] = {
    **COLUMNS,
    "value": ("({0}.value if {0}.version else None)", None),
    "key.type": ("(type_name({0}.value) if {0}.version else None)", Type.TEXT),
    "key.version": ("({}.version or None)", Type.INTEGER),
    "key.created_at": ("(time_of({0}.created_at) if {0}.version else None)", Type.TIMESTAMP),
    "key.updated_by": ("({}.updated_by or None)", Type.TEXT),
    "key.size": ("(size_of({0}) if {0}.version else None)", Type.INTEGER),
    "key.event": ("event_of({})", Type.TEXT),
}
FIELDS: Final = ""
"""An entry that no name refers to. If the columns have it, fields are read from it instead of from ``value``."""
MEMBER_COLUMNS: Final[dict[str, tuple[str, Type | None]]] = {
    **COLUMNS,
    names.MEMBER: ("{}.member", None),
    names.SCORE: ("{}.score", Type.FLOAT),
    "key.type": ("{}.kind.upper()", Type.TEXT),
    FIELDS: ("member_fields({}.value)", None),
}
_BESIDE_HASHES: Final = {**COLUMNS, FIELDS: ("hash_fields({}.value)", None)}


_OWN: Final = ("key.key", "key.value")
"""The names of a pair's key and value that no declared field hides."""
_nearest: Final = lru_cache(maxsize=128)(nearest)
_KEPT: Final = 500
"""The length of the names up to which a suggestion is remembered. A repeated statement asks for it again."""


def nearest_column(name: str, fields: Sequence[str], columns: Mapping[str, object] = COLUMNS) -> str | None:
    """Return the field or column whose name is most similar to an unknown name, for example ``key.ttl`` for ``ttl``.
    Error messages suggest it."""
    metadata = {column.removeprefix("key."): column for column in columns if column != FIELDS}
    if name.lower() in metadata:
        return metadata[name.lower()]
    near = (
        _nearest(name, (*fields, *metadata))
        if len(name) + sum(map(len, fields)) < _KEPT
        else nearest(name, [*fields, *metadata])
    )
    if near is None or near in fields:
        return near
    # the common suffix makes any such name look like a misspelling of updated_at
    is_other_event = name.endswith("_at") and near.endswith("_at") and name[0] != near[0] and not is_slip(name, near)
    return None if is_other_event else metadata[near]


def is_meant(parts: Sequence[str], path: Sequence[str]) -> bool:
    """Return whether a name in a statement clearly means a field of the value, because it begins with ``value``, as in
    ``value.ttl``. ``parts`` is the whole name, and ``path`` the path of the field."""
    return len(parts) > len(path) and parts[-len(path) - 1].lower() == names.VALUE


def type_of_field(declared: Field) -> OperandType:
    """Return the type of a declared field, which includes its type of SQL."""
    return _declared_type(declared.type, declared.arguments)


@lru_cache(maxsize=256)
def _declared_type(name: str, arguments: tuple[int, ...]) -> OperandType:
    found = of_type(named(name, arguments))
    return found.with_origin(Origin.FLOAT_COLUMN).with_sql(found.declared) if found.only is Type.FLOAT else found


class Found(NamedTuple):
    """The column or field that a name refers to."""

    column: str
    """The name of the column, such as ``key.ttl``. If the name refers to a field of the value, this is ``value``."""
    entry: str
    """The variable in the generated Python code that holds the pair's value and metadata."""
    nullable: bool
    """Whether the pair may not exist. For example, OLD does not exist if the statement has just inserted the pair."""
    path: tuple[str, ...] = ()
    declared: Field | None = None
    key: str = "k"
    """The Python code of the pair's key."""
    clock: str = ""
    """For a name such as ``current_date``, this name. It means the field ``path`` in a pair that has it."""
    seen: OperandType | None = None
    """Under PostgreSQL's rules, or for a file's times: the type that the value or field has in its namespace."""
    is_table: bool = False
    """Whether ``path`` begins with a declared column."""

    @property
    def type(self) -> OperandType:
        """The type of the value or the field."""
        if self.declared is not None:
            return type_of_field(self.declared)
        if self.seen is not None and self.seen.stored:
            return self.seen
        return FIELD_TYPE if self.path else VALUE_TYPE


@dataclass(slots=True)
class Scope:
    """Knows which names an expression can use, and what they mean. ``namespace`` is None if the statement reads no
    pairs, as in ``SELECT 1 + 2``."""

    namespace: str | None = None
    fields: Sequence[Field] = ()
    strangers: frozenset[str] = frozenset()
    """Qualifiers such as ``excluded`` that are allowed only in other clauses of a statement. In this expression they
    cause an error, even if a field has the same name."""
    hint: str = "this expression cannot refer to columns"
    nullable: bool = False
    """Whether the pair that the expression reads may not exist. All its columns are NULL then."""
    history: bool = False
    """Whether the expression reads earlier states of a pair, as in FROM HISTORY OF. These have more columns, such as
    ``key.event``."""
    renamed: Mapping[str, str] = field(default_factory=dict)
    """The namespaces that have another name in the statement (``FROM orders AS o``), each with this name."""
    has_clocks: bool = True
    """Whether names such as ``current_date`` can mean the current time."""
    elsewhere: dict[str, str] = field(default_factory=dict)
    """For a name that was read as a field of a pair, but may have been meant for another source: how to write that."""
    sources: tuple[str, ...] = ()
    """The names by which a planned statement calls its namespaces. Only hints use them."""
    dialect: Dialect = KVQL
    retired: frozenset[str] = frozenset()
    """Which of the bare names ``key`` and ``value`` do not mean the pair's, because a column has had them."""
    checks_members: bool = False
    """Whether ``value.x`` fails if the namespace declares its fields, and ``x`` is not among them."""
    members: bool = False
    """Whether the expression reads the members of collections."""
    has_large_hashes: bool = False
    has_collections: bool = False
    """Whether a source of the statement may have collections."""
    _fields: dict[str, Field] = field(init=False)

    @classmethod
    def of(cls, name: str, record: Namespace, dialect: Dialect, **more: Any) -> Scope:
        """Return the scope for a new statement on a namespace, which it calls ``name``."""
        made = cls(name, record.fields, dialect=dialect, **more)
        made.restrict(record, dialect)
        made.has_collections = record.has_collections
        made.has_large_hashes = record.has_large_hashes
        return made

    def restrict(self, record: Namespace, dialect: Dialect) -> None:
        """Refuse the names of former columns, which a new statement must not read as parts of the pair."""
        self.retired = retired_names(record, dialect)
        self.checks_members = dialect.retires_pair_names and bool(self.fields) and not self.history

    def __post_init__(self) -> None:
        # If a name fits several declared fields, prefer the field that is spelt exactly like it. Otherwise, ignore
        # upper and lower case, and take the first field that fits.
        self._fields = {one.name.lower(): one for one in reversed(self.fields)} | {one.name: one for one in self.fields}

    @property
    def columns(self) -> Columns:
        """The columns that an expression can read: those of a pair, or those of its earlier states (FROM HISTORY
        OF)."""
        if self.members:
            return MEMBER_COLUMNS
        if self.history:
            return HISTORY_COLUMNS
        return _BESIDE_HASHES if self.has_large_hashes else COLUMNS

    def find(self, parts: Sequence[str]) -> Found:
        """Return the column or field that a name refers to. Raise error 42703 if it does not exist."""
        shown = short(".".join(parts))
        entry, nullable = "e", self.nullable
        clock = parts[0].lower() if len(parts) == 1 and parts[0].lower() in CLOCKS else ""
        if clock and self.has_clocks and not self._field(parts[0]):
            if self.fields or self.namespace is None:
                return Found(clock, entry, nullable, clock=clock)
            return Found("value", entry, nullable, (parts[0],), clock=clock)
        if self.namespace is None:
            from kvql_server.model import common_errors

            raise common_errors.missing_column(parts, self.hint)
        if len(parts) > 3:
            parts = without_database(parts, lambda name: name == self.namespace)
        if len(parts) > 2 and self.is_called(".".join(parts[:2])):
            parts = parts[2:]
        elif len(parts) > 1:
            if self.dialect.prefers_sources and self.is_called(parts[0]) and self.has_column(parts[1]):
                parts = parts[1:]
            elif parts[0].lower() in RESERVED:
                pass  # ``key`` and ``value`` always mean the columns, even if the namespace has one of these names
            elif self.is_called(parts[0]):
                parts = parts[1:]
            elif parts[0] in self.renamed:
                raise self.hidden(parts)
            elif parts[0].lower() in self.strangers and parts[1].lower() in RESERVED:
                raise errors.error(
                    errors.UNKNOWN_COLUMN,
                    f"{parts[0]} is not available here ({shown})",
                    hint="OLD and NEW can be used only in RETURNING, and EXCLUDED only in ON CONFLICT; "
                    f"for a field with that name, use value['{parts[0]}']",
                )
        first, rest = names.exact(parts[0]), tuple([names.exact(part) for part in parts[1:]])
        is_of_pair = first.lower() == "key" and bool(rest) and f"key.{rest[0].lower()}" in (*self.columns, *_OWN)
        if first.lower() in self.retired and not is_of_pair:
            raise retired(first)
        match parts[0].lower() if is_of_pair or not self._field(first) else "":
            case "key" if rest and rest[0].lower() == "value":
                return Found("value", entry, nullable, rest[1:])
            case "key":
                return Found(self._of_key(rest), entry, nullable)
            case "member" | "score" if self.members and not rest:
                return Found(first.lower(), entry, nullable)
            case "value":
                if rest and self.checks_members and not any(one.name == rest[0] for one in self.fields):
                    raise self.unknown(rest[0])
                return Found("value", entry, nullable, rest)
        if self.fields:
            declared = self._field(first)
            if declared is None:
                raise self.unknown(first)
            if rest and self.dialect.prefers_sources and not can_have_fields(type_of_field(declared)):
                raise missing_source(first)
            return Found("value", entry, nullable, (declared.name, *rest), None if rest else declared, is_table=True)
        return Found("value", entry, nullable, (first, *rest))

    def is_called(self, name: str) -> bool:
        """Return whether this is the name of the namespace, with or without its schema."""
        return self.namespace is not None and (name == own_name(self.namespace) or means(name, self.namespace))

    def _of_key(self, rest: tuple[str, ...]) -> str:
        """Return the full name of the column for ``key`` or its metadata, such as ``key.ttl``. Raise error 42703 if it
        does not exist."""
        if not rest or (len(rest) == 1 and rest[0].lower() == "key"):
            return "key"
        column = f"key.{rest[0].lower()}"
        if column in self.columns and len(rest) == 1:
            return column
        shown = short(".".join(["key", *rest]))
        if column in self.columns:
            raise errors.error(errors.UNKNOWN_COLUMN, f"column {shown} does not exist", hint=f"{column} has no fields")
        metadata = [name for name in self.columns if name.startswith("key.")]
        near = nearest_column(rest[0], [], self.columns)
        raise errors.error(
            errors.UNKNOWN_COLUMN,
            f"column {shown} does not exist",
            hint=f"did you mean {near}?" if near else f"the metadata columns are {listed(metadata)}",
        )

    def _field(self, name: str) -> Field | None:
        return self._fields.get(name) or self._fields.get(name.lower())

    def hidden(self, parts: Sequence[str]) -> Error:
        """Return the error 42P01 for a column of a namespace that has another name in the statement."""
        shown = ".".join([sql_name(self.renamed[parts[0]]), sql_path(parts[1:])]).removesuffix(".")
        return errors.error(
            errors.UNKNOWN_TABLE,
            f"invalid reference to namespace {parts[0]}",
            hint=f"use {short(shown)}; for a field with that name, use value.{short(sql_path(parts))}",
        )

    def declares(self, name: str) -> bool:
        """Return whether the namespace has a declared field of this name."""
        return self._field(name) is not None

    def has_column(self, part: str) -> bool:
        """Return whether this is a table, and a name means one of its columns or a part of its pairs."""
        return bool(self.fields) and (part.lower() in RESERVED or self.declares(names.exact(part)))

    def unread(self, qualifier: str, known: Sequence[str]) -> Error:
        """Return the error 42P01 for ``qualifier.*``. ``known`` are the namespaces that the statement reads."""
        name = names.exact(qualifier)
        if name in self.renamed:
            message, known = f"invalid reference to namespace {name}", [self.renamed[name]]
        else:
            message = f'missing FROM-clause entry for table "{name}"'
        hint = "use " + " or ".join([f"{short(names.part(one))}.*" for one in known])
        return errors.error(errors.UNKNOWN_TABLE, message, hint=hint)

    def unknown(self, name: str) -> Error:
        """Return the error 42703 for an unknown column. Its hint suggests the most similar name."""
        fields = [one.name for one in self.fields]
        # the metadata would bury the columns of a table
        others = [one for one in self.columns if not (fields and one.startswith("key."))]
        known = list(dict.fromkeys([*fields, *others]))
        near = nearest_column(name, fields, self.columns)
        written = quoted(near) if near and near in fields else near
        hint = phrases.DID_YOU_MEAN.format(written) if near else f"the columns are {listed(known)}"
        from kvql_server.model import common_errors

        return common_errors.missing_column([name], hint).about(suggestion=near)


def can_have_fields(column: OperandType) -> bool:
    is_array = column.sql is not None and column.sql.element is not None
    return Type.JSON in column.stored and not is_array


def retired_names(record: Namespace, dialect: Dialect) -> frozenset[str]:
    return record.retired_names if dialect.retires_pair_names else frozenset()


def retired(name: str) -> Error:
    """Return the error 42703 for ``key`` or ``value`` in a table that has lost its column of this name."""
    hint = f"the column was renamed or dropped; to read the pair's {name.lower()}, use key.{name.lower()}"
    return errors.error(errors.UNKNOWN_COLUMN, f'column "{name}" does not exist', hint=hint)


def missing_source(name: str) -> Error:
    return errors.error(errors.UNKNOWN_TABLE, f'missing FROM-clause entry for table "{short(name)}"')


def source_of(columns: Columns, found: Found) -> tuple[str, Type | None]:
    """Return the Python code that reads a column of a pair, and the type of the column."""
    template, kind = columns[found.column]
    if found.path and columns is HISTORY_COLUMNS:  # a deleted row has no value, but has its primary key
        template, kind = COLUMNS[found.column]
    elif found.path and FIELDS in columns:
        template, kind = columns[FIELDS]
    code = template.format(found.entry, key=found.key)
    return (f"({code} if {found.entry} is not None else None)" if found.nullable else code), kind


def without(columns: Sequence[tuple[str, T]], excluded: Sequence[str]) -> Sequence[tuple[str, T]]:
    """Return columns without those that EXCLUDE names. Raise 42703 for an unknown name, and 42601 if none is left."""
    own, removed = [name for name, _ in columns] if excluded else [], set[str]()
    for name in excluded:
        found = [name] if name in own else [one for one in own if one.lower() == name.lower()]
        if not found:
            near = nearest(name, own)
            hint = f"did you mean {quoted(near)}?" if near else f"the columns are {listed(own)}"
            raise errors.error(
                errors.UNKNOWN_COLUMN, f"column {short(name)} in the EXCLUDE list does not exist", hint=hint
            )
        removed.update(found)
    if excluded and removed.issuperset(own):
        raise errors.error(errors.SYNTAX, "EXCLUDE cannot remove all columns")
    return [column for column in columns if column[0] not in removed]
