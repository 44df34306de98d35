"""Write the statements that recreate a table, view or namespace, without its rows or privileges."""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from typing import Final, NamedTuple

from kvql.language.full_names import full_name, own_name, schema_of
from kvql.language.generated_names import sequence_name, valid_index_names
from kvql.printer import words
from kvql.printer.definitions import collate
from kvql.values import literal
from kvql.values.sql_types import named
from kvql_server.catalog.records import (
    ALWAYS,
    BY_DEFAULT,
    ON_NULL,
    PRIMARY_KEY,
    UNIQUE,
    Constraint,
    Field,
    Index,
    Namespace,
    Sequence,
)
from kvql_server.model.validation import is_namespace_name
from kvql_server.sql.ddl_printing.printing import Printer, with_tuning

_SERIALS: Final = {"int2": "smallserial", "int4": "serial", "int8": "bigserial"}


def sequence_options(sequence: Sequence, following: int | None = None) -> str:
    """Return the options of a sequence that differ from the defaults. ``following`` is the number for RESTART."""
    end, step = 1 << 8 * named(sequence.type).size - 1, sequence.increment
    options = [
        ("INCREMENT BY", step, 1),
        ("MINVALUE", sequence.minimum, 1 if step > 0 else -end),
        ("MAXVALUE", sequence.maximum, end - 1 if step > 0 else -1),
        ("START WITH", sequence.start, sequence.minimum if step > 0 else sequence.maximum),
        ("RESTART WITH", sequence.start if following is None else following, sequence.start),
    ]
    return " ".join(["CYCLE"] * sequence.cycle + [f"{words} {own}" for words, own, usual in options if own != usual])


def all_sequence_options(sequence: Sequence) -> str:
    """Return the options of a sequence for ALTER SEQUENCE, which keeps those that it is not given."""
    limits = f"MINVALUE {sequence.minimum} MAXVALUE {sequence.maximum}"
    return f"INCREMENT BY {sequence.increment} {limits} START WITH {sequence.start}{' CYCLE' * sequence.cycle}"


def option_value(text: str) -> str:
    """Return the constant for the value of a namespace option, as DESCRIBE shows it."""
    return text.upper() if text.isdigit() or text == "true" else literal(text)


class Statement(NamedTuple):
    text: str
    subject: Namespace | Field | Constraint | Index | None = None
    """What the statement declares, if that can contain expressions."""


class Creation:
    """``sequences`` has those that the table uses or owns, and ``records`` the tables of a view.

    A column whose sequence is missing there becomes an identity, so that the one statement is complete.
    """

    def __init__(self, printer: Printer, sequences: Mapping[str, Sequence], records: Mapping[str, Namespace]) -> None:
        self._printer = printer
        self._record = printer.record
        self._sequences = sequences
        self._records = records
        self._name = printer.relation(printer.table)
        self._index_names = valid_index_names([one.name for one in printer.record.shown_indexes])
        self.left_out: list[str] = []
        """The sequences whose names and options ``statements`` could not include."""

    def statements(self, options: Mapping[str, str], taken: Container[str] = ()) -> Iterator[Statement]:
        """Yield all statements.

        ``options`` are those of the namespace, as DESCRIBE shows them. ``taken`` has the columns for which a new
        sequence would not get its usual name, because another object has it.
        """
        printer, record = self._printer, self._record
        implicit = {one.sequence for one in record.fields if one.identity or self._serial(one)}
        separate = {name: one for name, one in self._sequences.items() if name not in implicit}
        for name, sequence in separate.items():
            head = f"CREATE SEQUENCE IF NOT EXISTS {printer.relation(name)} AS {sequence.type}"
            yield Statement(f"{head} {sequence_options(sequence)}".rstrip())
        yield Statement(self.creation(), record)
        for field in record.fields if record.view else ():
            if printer.default(field) is not None:
                yield Statement(self.default(field), field)
        if options:
            settings = [f"{name} = {option_value(text)}" for name, text in options.items()]
            yield Statement(f"ALTER NAMESPACE {self._name} SET ({', '.join(settings)})")
        for name, sequence in separate.items():
            if sequence.table == printer.table:
                owner = f"{self._name}.{printer.name(sequence.column)}"
                yield Statement(f"ALTER SEQUENCE {printer.relation(name)} OWNED BY {owner}")
        for field in filter(self._counting_key, record.fields):
            yield from map(Statement, self._counter(field, is_taken=field.name in taken))
        # The order doesn't depend on the order of declaration, so that a copy prints the same statements.
        later = sorted(filter(self._is_added_later, record.constraints), key=lambda one: one.name)
        yield from [Statement(self.addition(one), one) for one in later if one.parent != printer.table]
        yield from [Statement(self.index(one), one) for one in record.indexes if not one.constraint]
        yield from [Statement(self.addition(one), one) for one in later if one.parent == printer.table]
        yield from map(Statement, self._comments())

    def creation(self, *, is_alone: bool = False) -> str:
        """Return the statement CREATE. If it ``is_alone``, it has the constraints that ``statements`` adds later."""
        printer, record = self._printer, self._record
        if record.query is not None:
            columns = printer.names([one.name for one in record.fields])
            head = f"CREATE {record.noun.upper()} {self._name} {columns}{with_tuning(record.tuning)}"
            ending = " WITH NO DATA" if record.materialized and not record.refresh else ""
            return f"{head} AS {printer.view(self._records)}{ending}"
        if not record.fields:
            return f"CREATE {'NAMESPACE' if is_namespace_name(printer.table) else 'TABLE'} {self._name}"
        key = record.primary_key
        plain_key = key.columns[0] if is_alone and key and self._is_added_later(key) and not key.not_valid else None
        fields = [self.column(one, is_plain_key=one.name == plain_key) for one in record.fields]
        return self.table([*fields, *sorted(map(self._constraint, self.table_constraints(is_alone=is_alone)))])

    def table(self, elements: list[str]) -> str:
        """Return CREATE TABLE with these columns and constraints."""
        head = f"CREATE {'UNLOGGED ' * self._record.unlogged}TABLE {self._name}"
        return f"{head} ({', '.join(elements)}){with_tuning(self._record.tuning)}"

    def table_constraints(self, *, is_alone: bool = False) -> list[Constraint]:
        """Return the constraints that ``creation`` writes after the columns."""
        inline = [self._counting_key(one) for one in self._record.fields]
        others = [one for one in self._record.constraints if one not in inline]
        return others if is_alone else [one for one in others if not self._is_added_later(one)]

    def default(self, field: Field) -> str:
        """Return the statement that gives a column its default."""
        head = f"ALTER {'VIEW' if self._record.view else 'TABLE'} {self._name}"
        return f"{head} ALTER COLUMN {self._printer.name(field.name)} SET DEFAULT {self._printer.default(field)}"

    def column_addition(self, field: Field) -> str:
        return f"ALTER TABLE {self._name} ADD COLUMN {self.column(field)}"

    def index(self, index: Index) -> str:
        kind = "UNIQUE INDEX" if index.unique else "INDEX"
        name = self._printer.namespace(self._index_names.get(index.name, index.name))
        return f"CREATE {kind} {name} ON {self._name} {self._printer.index(index)}"

    def _counter(self, field: Field, *, is_taken: bool) -> Iterator[str]:
        """Yield the statements for the name and options of a sequence, which AUTOINCREMENT has no syntax for."""
        if field.sequence not in self._sequences:
            return
        name = self._printer.relation(field.sequence)
        usual = sequence_name(self._printer.table, field.name)
        if field.sequence != usual:
            if is_taken:
                self.left_out.append(field.sequence)
                return
            new = self._printer.namespace(own_name(field.sequence))
            yield f"ALTER SEQUENCE {self._printer.relation(usual)} RENAME TO {new}"
        sequence = self._sequences[field.sequence]
        if sequence_options(sequence) or sequence.type != "bigint":
            yield f"ALTER SEQUENCE {name} AS {sequence.type} {all_sequence_options(sequence)} RESTART"

    def addition(self, constraint: Constraint) -> str:
        return f"ALTER TABLE {self._name} ADD {self._constraint(constraint)}"

    def _constraint(self, constraint: Constraint) -> str:
        return f"CONSTRAINT {self._printer.namespace(constraint.name)} {self._printer.constraint(constraint)}"

    def _is_added_later(self, constraint: Constraint) -> bool:
        """Return whether a constraint would fail or get another meaning inside CREATE TABLE."""
        if not self._record.fields:
            return True
        if constraint.parent == self._printer.table and not self._has_inline_key(constraint.parent_columns):
            return True
        if constraint is not self._record.primary_key or not self._printer.reader.dialect.numbers_integer_keys:
            return constraint.not_valid
        [key, *others] = [one for one in self._record.fields if one.name in constraint.columns]
        is_filled = key.default or key.sequence or key.generated
        return not (others or is_filled) and self._printer.type(key) == "integer"

    def _has_inline_key(self, columns: tuple[str, ...]) -> bool:
        """Return whether CREATE TABLE has a constraint on these columns that a foreign key can reference."""
        keys = [one for one in self._record.constraints if one.kind in (PRIMARY_KEY, UNIQUE)]
        return any(set(one.columns) == set(columns) and not self._is_added_later(one) for one in keys)

    def _counting_key(self, field: Field) -> Constraint | None:
        """Return the primary key if it is written with AUTOINCREMENT behind this column."""
        key = self._record.primary_key
        is_own = key is not None and key.columns == (field.name,) and field.identity == ON_NULL
        return key if is_own and self._printer.reader.dialect.numbers_integer_keys else None

    def _owns_sequence(self, field: Field) -> bool:
        sequence = self._sequences.get(field.sequence)
        return sequence is not None and (sequence.table, sequence.column) == (self._printer.table, field.name)

    def _serial(self, field: Field) -> str | None:
        """Return the type that declares this column together with its sequence, if there is one."""
        if field.identity or not field.not_null or not self._owns_sequence(field):
            return None
        sequence, sql = self._sequences[field.sequence], named(field.type)
        is_usual = field.sequence == f"{self._printer.table}_{field.name}_seq" and not sequence_options(sequence)
        return _SERIALS.get(sql.name) if is_usual and named(sequence.type) == sql else None

    def _identity_options(self, field: Field) -> str:
        if field.sequence not in self._sequences:
            return ""
        options = sequence_options(self._sequences[field.sequence])
        if field.sequence == sequence_name(self._printer.table, field.name):
            return options
        return f"SEQUENCE NAME {self._printer.relation(field.sequence)} {options}".rstrip()

    def column(self, field: Field, *, is_plain_key: bool = False) -> str:
        printer = self._printer
        name = words.name(field.name, "CHECK", "CONSTRAINT", "FOREIGN", "LIKE", "PRIMARY", "UNIQUE")
        name = printer.name(field.name) if name == field.name else name
        if serial := self._serial(field):
            return f"{name} {serial}"
        collation = field.collation and f" {collate(field.collation)}"
        kind = "int" if is_plain_key else printer.type(field)  # as in SQLite, a key spelled "integer" numbers itself
        text = f"{name} {kind}{collation}{' NOT NULL' * field.not_null}"
        if key := self._counting_key(field):
            return f"{text} CONSTRAINT {printer.namespace(key.name)} PRIMARY KEY AUTOINCREMENT"
        if field.identity or (field.sequence and field.sequence not in self._sequences):
            options = self._identity_options(field)
            how = ALWAYS if field.identity == ALWAYS else BY_DEFAULT
            return f"{text} GENERATED {how} AS IDENTITY" + (f" ({options})" if options else "")
        if field.generated:
            return f"{text} GENERATED ALWAYS AS ({printer.default(field)}) STORED"
        default = printer.default(field)
        return text if default is None else f"{text} DEFAULT {_as_operand(default)}"

    def _comments(self) -> Iterator[str]:
        printer, record = self._printer, self._record
        comments = [(f"{record.noun.upper() if record.query else 'TABLE'} {self._name}", record.comment)]
        comments += [(f"COLUMN {self._name}.{printer.name(one.name)}", one.comment) for one in record.fields]
        for constraint in sorted(record.constraints, key=lambda one: one.name):
            comments.append((f"CONSTRAINT {printer.namespace(constraint.name)} ON {self._name}", constraint.comment))
        for index in sorted(record.shown_indexes, key=lambda one: one.name):
            name = full_name(schema_of(printer.table), self._index_names[index.name])
            comments.append((f"INDEX {printer.relation(name)}", index.comment))
        for name, sequence in self._sequences.items():
            if sequence.table in ("", printer.table) and name not in self.left_out:
                comments.append((f"SEQUENCE {printer.relation(name)}", sequence.comment))
        return (f"COMMENT ON {what} IS {literal(text)}" for what, text in comments if text)


def _as_operand(default: str) -> str:
    """Put brackets around a default whose operators would be read as a part of the column's definition."""
    is_condition = any(f" {word} " in f" {default}" for word in ("AND", "OR", "NOT", "IS", "IN", "LIKE", "=", "<", ">"))
    return f"({default})" if is_condition and not default.startswith("'") else default
