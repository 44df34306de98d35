"""Write a definition for a copy: one statement for each part, in the dialect in which that part was declared.

``creation`` translates a whole table for one reader, which is not always exact. Here nothing is lost, because each
statement comes with its own rules::

    table             kvql      CREATE TABLE "race"
    sequence ids      kvql      CREATE SEQUENCE "ids" AS integer RESTART WITH 8 OWNED BY "race"."id"
    field id          kvql      ALTER TABLE "race" ADD COLUMN "id" int NOT NULL DEFAULT nextval('ids')
    constraint fast   postgres  ALTER TABLE "race" ADD CONSTRAINT "fast" CHECK (laps[1] < 60)

The statements are not a script. ``kvql.files.definitions`` parses them, and decides which to run and in what order.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import NamedTuple

from kvql.language.dialects import FROZEN, KVQL, Dialect
from kvql.language.full_names import spelt
from kvql.language.generated_names import valid_index_names
from kvql.language.names import in_quotes
from kvql.printer.definitions import collate
from kvql.values import literal
from kvql.values.enum_types import EnumType
from kvql_server.catalog.records import ON_NULL, Constraint, Field, Index, Namespace, Sequence
from kvql_server.sql.ddl_printing.creation import Creation, option_value, sequence_options
from kvql_server.sql.ddl_printing.editions import exported_dialect, needed_dialect_of_view
from kvql_server.sql.ddl_printing.name_qualification import AS_DECLARED
from kvql_server.sql.ddl_printing.printing import Printer, dialect_of_view, spelt_type, with_tuning


class PartRow(NamedTuple):
    """A row of SHOW CREATE TABLE with ``as_declared``."""

    part: str
    rules: str
    statement: str
    translation: str | None = None
    """The statement under KVQL's rules, for comparing two parts that were declared in different dialects."""


class Parts:
    """Prints the parts of one table, view or namespace. ``tables`` has the tables that a view reads."""

    def __init__(self, name: str, record: Namespace, tables: Mapping[str, Namespace]) -> None:
        self._name = name
        self._record = record
        self._tables = tables
        self._table = in_quotes(name)
        self._index_names = valid_index_names([one.name for one in record.shown_indexes])

    def rows(
        self,
        enums: Iterable[EnumType],
        sequences: Mapping[str, Sequence],
        following: Mapping[str, int | None],
        options: Mapping[str, str],
    ) -> Iterator[PartRow]:
        """Yield all parts. ``following`` has the next number of each sequence that has left its start."""
        record = self._record
        if record.query is not None:
            query = self._declared("query", dialect_of_view(record.query), self._view)
            yield query._replace(rules=needed_dialect_of_view(record.query).stored_name)
        else:
            storage = f"CREATE {'UNLOGGED ' * record.unlogged}TABLE {self._table}{with_tuning(record.tuning)}"
            yield _plain("table", storage)
        for enum in enums:
            labels = ", ".join(map(literal, enum.labels))
            yield _plain(f"type {enum.name}", f"CREATE TYPE {spelt(enum.name)} AS ENUM ({labels})")
        for name, sequence in sequences.items():
            yield _plain(f"sequence {name}", self._sequence(name, sequence, following[name]))
        for field in record.fields:
            dialect = exported_dialect(field, record) if field.default or field.generated else FROZEN
            yield self._declared(f"field {field.name}", dialect, partial(self._column, field))
        for constraint in record.constraints:
            dialect = exported_dialect(constraint, record)
            yield self._declared(f"constraint {constraint.name}", dialect, partial(self._constraint, constraint))
        for index in record.indexes:
            if not index.constraint:
                name = self._index_names[index.name]
                yield self._declared(f"index {name}", exported_dialect(index, record), partial(self._index, index))
        for name, text in options.items():
            yield _plain(f"option {name}", f"ALTER NAMESPACE {self._table} SET ({name} = {option_value(text)})")
        for subject, target, text in self._comments(sequences):
            if text:
                yield _plain(f"comment on {subject}", f"COMMENT ON {target} IS {literal(text)}")

    def _declared(self, part: str, dialect: Dialect, write: Callable[[Printer], str]) -> PartRow:
        statement = write(Printer(self._name, self._record, dialect, spelling=AS_DECLARED))
        translation = None if dialect.has_editions else write(Printer(self._name, self._record, KVQL))
        return PartRow(part, dialect.stored_name, statement, translation)

    def _view(self, printer: Printer) -> str:
        return Creation(printer, {}, self._tables).creation()

    def _sequence(self, name: str, sequence: Sequence, following: int | None) -> str:
        clauses = [f"CREATE SEQUENCE {in_quotes(name)} AS {sequence.type}", sequence_options(sequence, following)]
        if sequence.table == self._name:  # the user may have no right to know of another table
            clauses.append(f"OWNED BY {in_quotes(sequence.table)}.{in_quotes(sequence.column)}")
        return " ".join(filter(None, clauses))

    def _column(self, field: Field, printer: Printer) -> str:
        return f"ALTER TABLE {self._table} ADD COLUMN {in_quotes(field.name)} {column_definition(field, printer)}"

    def _constraint(self, constraint: Constraint, printer: Printer) -> str:
        return f"ALTER TABLE {self._table} ADD CONSTRAINT {in_quotes(constraint.name)} {printer.constraint(constraint)}"

    def _index(self, index: Index, printer: Printer) -> str:
        name = in_quotes(self._index_names[index.name])
        return f"CREATE {'UNIQUE ' * index.unique}INDEX {name} ON {self._table} {printer.index(index)}"

    def _comments(self, sequences: Mapping[str, Sequence]) -> Iterator[tuple[str, str, str]]:
        """Yield the description of each object, its spelling after COMMENT ON, and its comment."""
        record, table = self._record, self._table
        yield self._name, f"{record.noun.upper() if record.query else 'TABLE'} {table}", record.comment
        for field in record.fields:
            yield f"field {field.name}", f"COLUMN {table}.{in_quotes(field.name)}", field.comment
        for one in record.constraints:
            yield f"constraint {one.name}", f"CONSTRAINT {in_quotes(one.name)} ON {table}", one.comment
        for index in record.shown_indexes:
            name = self._index_names[index.name]
            yield f"index {name}", f"INDEX {in_quotes(name)} ON {table}", index.comment
        for name, sequence in sequences.items():
            if sequence.table in ("", self._name):
                yield f"sequence {name}", f"SEQUENCE {in_quotes(name)}", sequence.comment


def column_definition(field: Field, printer: Printer) -> str:
    """Return what follows the name of a column in ADD COLUMN."""
    # The type keeps its spelling, which both dialects can read.
    clauses = [spelt_type(field), collate(field.collation), "NOT NULL" * field.not_null]
    if field.identity == ON_NULL:
        clauses.append("PRIMARY KEY AUTOINCREMENT")  # this syntax needs the key, which is a part of its own
    elif field.identity:
        clauses.append(f"GENERATED {field.identity} AS IDENTITY")
    elif field.sequence:
        clauses.append(f"DEFAULT nextval({literal(spelt(field.sequence))})")
    elif field.generated:
        clauses.append(f"GENERATED ALWAYS AS ({printer.expression(field)}) STORED")
    elif field.default:
        clauses.append(f"DEFAULT ({printer.expression(field)})")
    return " ".join(filter(None, clauses))


def _plain(part: str, statement: str) -> PartRow:
    return PartRow(part, FROZEN.stored_name, statement)
