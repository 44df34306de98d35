"""Collect the tables, views, indexes, sequences and roles that a user may see, and give each an OID.

An OID is a hash, so it needs no storage and is the same on all servers. That of a table follows from its storage, and
so survives RENAME.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from copy import copy
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, TypeAlias
from zlib import crc32

from msgspec.structs import replace

from kvql.language.dialects import dialect_of
from kvql.language.full_names import PG_CATALOG, PUBLIC, full_name, own_name, schema_of
from kvql.language.names import KEY, VALUE
from kvql.values.sql_types import SqlType, named
from kvql_server.catalog import records, schemas
from kvql_server.catalog.auth import ADMIN, LOCAL_USER, READ, Subject
from kvql_server.catalog.records import (
    FOREIGN_KEY,
    PRIMARY_KEY,
    Constraint,
    Field,
    Index,
    Namespace,
    Role,
    User,
    formula_in,
)
from kvql_server.engines.base import SYSTEM_NAMESPACE, Engine
from kvql_server.request.context import Call
from kvql_server.request.sessions import Sessions
from kvql_server.sql.ddl_printing.name_qualification import QUALIFIED, Spelling
from kvql_server.sql.ddl_printing.printing import Printer
from kvql_server.sql.expressions.library.operand_types import OperandType
from kvql_server.sql.expressions.partial_indexes import column_of
from kvql_server.sql.operators.shared_catalog_rows import Listing
from kvql_server.sql.session_settings import SessionSettings, settings_of
from kvql_server.sql.system_catalog.dump_names import with_free_names
from kvql_server.sql.system_catalog.layouts import LAYOUTS, RESERVED
from kvql_server.transaction import Transaction

DATABASE_OID: Final = 16384
"""Tools hide the databases with lower numbers, which PostgreSQL itself creates."""
SCHEMAS: Final = {PG_CATALOG: 11, PUBLIC: 2200, "information_schema": 13000}
FIRST_USER: Final = 10
OWNER_OID, OWNER = 6171, "pg_database_owner"
"""The role that owns ``public``. pg_dump would write statements for any other owner, rights or comment."""
TABLE, VIEW, INDEX, SEQUENCE = "r", "v", "i", "S"
MATERIALIZED: Final = "m"
_FIRST_OID: Final = 16384
_PAIR: Final = (Field(KEY, "text", not_null=True), Field(VALUE, "any"))
_NO_RECORD: Final = Namespace(LOCAL_USER)

Rows: TypeAlias = Iterable[dict[str, Any]]
Maker: TypeAlias = Callable[["Schema"], Rows]
Variant: TypeAlias = Callable[["Schema"], object]
ROWS: Final[dict[str, tuple[Maker, Variant]]] = {}


def each_statement(_: Schema) -> object:
    return object()


def rows_of(*names: str, varies_with: Variant = lambda _: None) -> Callable[[Maker], Maker]:
    """Return a decorator for the function that computes the rows of these namespaces. They are kept until a definition,
    a right or the result of ``varies_with`` changes."""

    def enter(maker: Maker) -> Maker:
        ROWS.update(dict.fromkeys(names, (maker, varies_with)))
        return maker

    return enter


def type_of(field: Field) -> SqlType:
    return named(field.type, field.arguments)


def identity_of(field: Field) -> str | None:
    """Return the kind of a declared identity. A lone INTEGER PRIMARY KEY also counts, but has declared none."""
    return field.identity if field.identity in (records.ALWAYS, records.BY_DEFAULT) else None


@dataclass(slots=True, eq=False)
class Relation:
    """A row of ``pg_class``."""

    oid: int
    name: str
    kind: str
    owner: str
    fields: tuple[Field, ...] = ()
    comment: str = ""
    record: Namespace = _NO_RECORD
    schema: str = PUBLIC
    right: int = READ
    writes_all: bool = False
    """Whether the user may write all keys of a table, or take numbers from a sequence."""
    reads_all: bool = True
    """Whether the user may read all keys of a table, or the counter of a sequence."""
    method: str = ""
    tuning: tuple[str, ...] = ()
    unlogged: bool = False
    row_type: int = 0
    """The OID of the type of a table's rows."""

    @property
    def full_name(self) -> str:
        return full_name(self.schema, self.name)

    def position(self, column: str) -> int:
        """Return the number of a column, counted from 1, or 0 if there is no such column."""
        return next((at for at, field in enumerate(self.fields, 1) if field.name == column), 0)


class TableIndex(NamedTuple):
    table: Relation
    record: Index

    @property
    def positions(self) -> list[int]:
        """The numbers of the columns; 0 for a path inside a document."""
        declared = len(self.table.record.fields) or len(_PAIR)
        found = [0 if path[1:] else self.table.position(path[0] if path else VALUE) for path in self.record.paths]
        return [at if at <= declared else 0 for at in found]

    @property
    def included(self) -> list[int]:
        """The numbers of the columns after INCLUDE. Fields of documents have none."""
        return [at for at in map(self.table.position, self.record.included) if at]

    def fields(self) -> Iterator[Field]:
        """Yield the columns of the index itself."""
        index = self.record
        for place, at in enumerate([*self.positions, *self.included]):
            one = self.table.fields[at - 1] if at else _computed(index, index.paths[place], self.table.record)
            collation = index.collations[place] if place < len(index.collations) else ""
            yield Field(one.name, one.type, one.arguments, collation=collation or one.collation)


def _computed(index: Index, path: tuple[str, ...], table: Namespace) -> Field:
    """Return the column of an index for an expression, or for a path inside a document."""
    formula = formula_in(path)
    return column_of(formula, table.fields, dialect_of(index)) if formula else Field("expr", "jsonb")


class TableConstraint(NamedTuple):
    table: Relation
    record: Constraint
    parent: Relation | None

    @property
    def unique_index(self) -> Index | None:
        """The index that enforces a key, or the index of the parent that a foreign key references."""
        if self.parent is not None:
            return self.parent.record.unique_index(self.record.parent_columns)
        return None if self.record.check else self.table.record.index_of(self.record)


def _built_in() -> Iterator[Relation]:
    for name, layout in LAYOUTS.items():
        schema, _, own = name.rpartition(".")
        if layout.oid:
            kind = TABLE if layout.oid < 10_000 else VIEW
            yield Relation(layout.oid, own, kind, LOCAL_USER, layout.fields, schema=schema or PG_CATALOG)


BUILT_IN: Final = {one.oid: one for one in _built_in()}


class Schema:
    """The catalog as one user sees it. Dicts with numbers as keys are indexed by OIDs.

    Statements share it, so they may change only the attributes that ``for_statement`` sets.
    """

    settings: SessionSettings
    sessions: Sessions
    session: object
    sizes: dict[int, tuple[int, int]]
    """The number of pairs and their bytes, for the tables of which the user may read all."""
    engine: Engine
    counters: dict[int, Any]
    members: dict[int, tuple[Field, ...]]
    """The columns of the tables that have documents."""

    def __init__(self, subject: Subject, call: Call) -> None:
        self.subject = subject
        self.may_create = False
        self.is_for_dump = False
        self.xmin = 0
        """The revision at which this was read, in 32 bits. It changes for all rows if any definition changes."""
        self.dialect = call.dialect
        self.relations: dict[int, Relation] = {}
        self.tables: dict[str, Relation] = {}
        """Tables and views, by their full names."""
        self.schemas: dict[str, schemas.SchemaRecord] = {}
        self.homes = dict(SCHEMAS)
        """The OIDs of all schemas, also of the built-in ones."""
        self.enums: dict[str, schemas.EnumRecord] = {}
        self.types: dict[int, SqlType] = {}
        """The enums and their arrays."""
        self.row_types: dict[int, Relation] = {}
        self.searched = call.lane.path.searched
        self.spelling = Spelling(self.searched if call.lane.path.schemas else ())
        self.named = {(one.schema, one.name): one for one in BUILT_IN.values()}
        self.indexes: dict[int, TableIndex] = {}
        self.constraints: dict[int, TableConstraint] = {}
        self.sequences: dict[int, records.Sequence] = {}
        self.accounts: dict[str, User | Role] = {}
        """All users and roles for an administrator, and otherwise the user's own."""
        self.role_names = {FIRST_USER: LOCAL_USER, OWNER_OID: OWNER}
        self.listings: dict[str, tuple[object, Listing]] = {}
        """The rows of namespaces, each with the result of its ``varies_with``."""
        self._storages: dict[int, str] = {}
        self._oids = {f"role/{LOCAL_USER}": FIRST_USER}
        self._taken: set[int] = set()

    @classmethod
    async def read(cls, transaction: Transaction, call: Call, subject: Subject, *, is_for_dump: bool = False) -> Schema:
        schema = cls(subject, call)
        schema.is_for_dump = is_for_dump
        schema.xmin = transaction.revision % 2**32
        await schema._read_tables(transaction, call)
        await schema._read_sequences(transaction, call)
        await schema._read_schemas(transaction, call)
        await schema._read_accounts(transaction, call)
        if is_for_dump:
            schema._free_names_of_indexes()
        for table in schema.tables.values():
            await call.work.turn()
            schema._add_parts(table)
        schema.spelling = schema.spelling._replace(hidden=frozenset(schema._hidden()))
        return schema

    def for_statement(self, call: Call) -> Schema:
        own = copy(self)
        own.settings = settings_of(call)
        own.sessions = call.sessions
        own.session = call.lane.group
        own.sizes = {oid: call.engine.size(storage) for oid, storage in self._storages.items()}
        own.engine = call.engine
        own.counters = {}
        own.members = {}
        return own

    def counts(self) -> dict[int, int]:
        return {oid: count for oid, (count, _) in self.sizes.items()}

    def index_figures(self, oid: int) -> tuple[int, int] | None:
        """Return the bytes of an index in memory and the number of its searches, if the user may read all its table."""
        table, record = self.indexes[oid]
        if table.oid not in self._storages:
            return None
        index = self.engine.indexes.named(self._storages[table.oid]).get(record)
        return (0, 0) if index is None else (index.bytes, index.searches)

    def columns(self, relation: Relation) -> tuple[Field, ...]:
        return self.members.get(relation.oid, relation.fields)

    def _hidden(self) -> Iterator[str]:
        """Yield the full names that an earlier schema of the search path hides."""
        path = self.spelling.path
        for names in ({one.full_name for one in self.relations.values()}, set(self.enums)) if path[1:] else ():
            for name in names:
                earlier = path[: path.index(schema_of(name))] if schema_of(name) in path else ()
                if any(full_name(home, own_name(name)) in names for home in earlier):
                    yield name

    def oid(self, *parts: object) -> int:
        """Return the OID of the object that ``parts`` identify. It is below 2³¹, because some clients add a sign."""
        name = "/".join(map(str, parts))
        if name not in self._oids:
            oid = _FIRST_OID + crc32(name.encode()) % 2_000_000_000
            while oid in self._taken:
                oid += 1
            self._taken.add(oid)
            self._oids[name] = oid
        return self._oids[name]

    def role(self, name: str) -> int:
        self.role_names[oid := self.oid("role", name)] = name
        return oid

    def relation(self, oid: int) -> Relation | None:
        return self.relations.get(oid) or BUILT_IN.get(oid)

    def hides_catalog(self, name: str) -> bool:
        """Return whether a name means an object of ``public``, even if the catalog has a table with this name."""
        if self.dialect.prefers_catalog and (name.lower() in RESERVED or name.startswith(("pg_stat_", "pg_statio_"))):
            return False
        own = self.named.get((PUBLIC, name))
        return own is not None and own.kind != INDEX

    def printer(self, table: Relation) -> Printer:
        """Return the printer for the definitions of a table, which follows the rules of the statement."""
        return Printer(table.full_name, table.record, self.dialect, is_standard=True, spelling=self.spelling)

    def records(self, view: Relation) -> dict[str, Namespace]:
        """Return the tables of a view that the user may see."""
        reads = view.record.query.reads if view.record.query else ()
        return {name: self.tables[name].record for name in reads if name in self.tables}

    def view_definition(self, view: Relation | None) -> str | None:
        if view is None or view.record.query is None:
            return None
        return f" {self.printer(view).view(self.records(view), has_names=True)};"

    def writable_columns(self, table: Relation) -> set[str] | None:
        """Return the columns that a write to a table or view can set, or None if not even DELETE works."""
        if table.kind == TABLE:
            return {field.name for field in self.columns(table)}
        from kvql_server.sql.ddl_printing import updatable

        return updatable.writable_columns(
            table.full_name, lambda name: self.tables[name].record if name in self.tables else None
        )

    def index_definition(self, index: TableIndex, *, is_pretty: bool = False) -> str:
        printer, one = self.printer(index.table), index.record
        table = (self.spelling if is_pretty else QUALIFIED).name(index.table.full_name)
        head = f"CREATE {'UNIQUE ' * one.unique}INDEX {printer.namespace(one.name)} ON {table}"
        return f"{head} {'USING btree ' * (not one.method)}{printer.index(one, is_enclosed=not is_pretty)}"

    def _add(self, relation: Relation) -> Relation:
        self.relations[relation.oid] = relation
        self.named.setdefault((relation.schema, relation.name), relation)
        self.role(relation.owner)
        return relation

    async def _read_tables(self, transaction: Transaction, call: Call) -> None:
        self.may_create = await call.access.may_create(transaction, self.subject)
        # older tables come first, so they keep their OIDs if a new one has the same hash
        for name, record in sorted(await call.access.catalog.namespaces(transaction), key=lambda one: one[1].since):
            await call.work.turn()
            rights = await call.access.rights(transaction, call.principal, self.subject, name, record)
            if not rights.right:
                continue
            storage = record.storage_of(name)
            kind_with_rows = MATERIALIZED if record.materialized else TABLE
            kind = VIEW if record.view else kind_with_rows
            table = Relation(
                self.oid("table", storage),
                own_name(name),
                kind,
                record.owner,
                record.fields or _PAIR,
                record.comment,
                schema=schema_of(name),
                tuning=record.tuning,
                unlogged=record.unlogged,
            )
            table.record, table.right = record if record.fields else _with_key(table.name, record), rights.right
            table.writes_all = rights.reach is None
            table.reads_all = rights.reach is None or rights.reach.reads is None
            if transaction.abilities.is_near and table.reads_all:
                self._storages[table.oid] = storage
            self.tables[name] = self._add(table)

    def _free_names_of_indexes(self) -> None:
        taken: dict[str, set[str]] = {}
        wanted: dict[str, set[str]] = {}
        for one in self.relations.values():
            taken.setdefault(one.schema, set()).add(one.name)
        for table in self.tables.values():
            wanted.setdefault(table.schema, set()).update([index.name for index in table.record.indexes])
        for table in self.tables.values():
            table.record = with_free_names(table.name, table.record, taken[table.schema], wanted[table.schema])

    def _add_parts(self, table: Relation) -> None:
        table.row_type = self.oid("row", table.oid)
        self.row_types[table.row_type] = table
        for index in table.record.indexes:
            if index.constraint != FOREIGN_KEY:
                oid = self.oid("index", table.oid, index.name)
                self.indexes[oid] = TableIndex(table, index)
                fields = tuple(self.indexes[oid].fields())
                own = Relation(oid, index.name, INDEX, table.owner, fields, index.comment, schema=table.schema)
                own.method = index.method or "btree"
                own.tuning = index.tuning
                own.unlogged = table.unlogged
                self._add(own)
        shown = [one for one in table.record.constraints if not one.parent or one.parent in self.tables]
        table.record = replace(table.record, constraints=tuple(shown))
        for one in shown:
            parent = self.tables.get(one.parent)
            self.constraints[self.oid("constraint", table.oid, one.name)] = TableConstraint(table, one, parent)

    async def _read_sequences(self, transaction: Transaction, call: Call) -> None:
        subject = self.subject
        for name, one in await call.access.catalog.sequences(transaction):
            await call.work.turn()
            table = self.tables.get(one.table)
            if table is None and not await schemas.may_use(transaction, subject, schema_of(name)):
                continue
            if table or subject.is_admin or (not one.table and (one.owner, one.owner_id) == (subject.name, subject.id)):
                oid, right = self.oid("sequence", one.counter), table.right if table else ADMIN
                self.sequences[oid] = one
                self._add(
                    Relation(
                        oid,
                        own_name(name),
                        SEQUENCE,
                        (table or one).owner,
                        comment=one.comment,
                        schema=schema_of(name),
                        right=right,
                        writes_all=table is None or table.writes_all,
                        reads_all=table is None or table.reads_all,
                    )
                )

    async def _read_schemas(self, transaction: Transaction, call: Call) -> None:
        used = {one.schema for one in self.relations.values()}
        for name, record in (await schemas.schemas(transaction)).items():
            await call.work.turn()
            if name in used or await schemas.may_use(transaction, self.subject, name):
                self.schemas[name] = record
                self.homes[name] = self.oid("schema", name)
        self.enums = await schemas.usable_enums(transaction, self.subject)
        self.types = schemas.types_of(self.enums)
        for owned in (*self.schemas.values(), *self.enums.values()):
            self.role(owned.owner)
        for record in self.schemas.values():
            if self.subject.is_admin or record.belongs_to(self.subject):  # ``nspacl`` shows these names
                for grant in record.grants:
                    if grant.to:
                        self.role(grant.to)

    async def _read_accounts(self, transaction: Transaction, call: Call) -> None:
        catalog, subject = call.access.catalog, self.subject
        if subject.is_admin:
            self.accounts.update(await catalog.roles(transaction))
            self.accounts.update(await catalog.users(transaction))
        for name, _ in sorted(subject.names):
            self.accounts[name] = (
                await catalog.user(transaction, name) or await catalog.role(transaction, name) or Role()
            )
        if call.principal.local:
            self.accounts[subject.name] = User("", (records.ADMIN,))
        for name in self.accounts:
            self.role(name)

    async def add_counters(self, transaction: Transaction, oids: Iterable[int]) -> None:
        """Read the last number of these sequences, unless it would reveal how many hidden rows were added."""
        with transaction.looking():
            for oid in [oid for oid in oids if self.relations[oid].reads_all]:
                [own] = await transaction.reading.written(SYSTEM_NAMESPACE, [key := self.sequences[oid].counter])
                if (entry := own or await transaction.reading.get_newest(SYSTEM_NAMESPACE, key)) is not None:
                    self.counters[oid] = entry.value
                if jumps := transaction.jumps.get(key):
                    self.counters[oid] = max(jumps[-1].last, int(self.counters.get(oid, jumps[-1].last)))

    async def add_members(self, transaction: Transaction, call: Call) -> None:
        """List the top-level fields of documents as columns, with the types in which a query returns them."""
        from kvql_server.sql.type_inference import Column
        from kvql_server.sql.type_inference.document_field_types import members_of

        for name, table in self.tables.items():
            if all(field.type != "any" for field in table.fields):
                continue
            with transaction.looking():
                record = await call.access.existing(transaction, call.principal, name)
            types = {} if record.view else (await members_of(transaction, call, name, record)).types
            fields = record.fields
            if not fields:
                whole = (await members_of(transaction, call, name, record, None)).types
                fields = (_PAIR[0], *[Field(one, "any") for one in (VALUE, *sorted(types.keys() - {KEY, VALUE, ""}))])
                types = {**types, **whole}
            self.members[table.oid] = tuple(
                [
                    replace(one, type=Column.of(one.name, OperandType(types.get(one.name, frozenset()))).type.title)
                    if one.type == "any"
                    else one
                    for one in fields
                ]
            )


def _with_key(name: str, record: Namespace) -> Namespace:
    """Return the record of a namespace without fields as that of a table whose primary key is ``key``."""
    index = Index(f"{name}_pkey", ((KEY,),), unique=True, constraint=PRIMARY_KEY)
    key = Constraint(index.name, PRIMARY_KEY, (KEY,))
    return replace(record, indexes=(index, *record.indexes), constraints=(key, *record.constraints))
