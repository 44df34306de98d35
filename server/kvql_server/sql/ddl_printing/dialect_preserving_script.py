"""Write the script for a table so that each part keeps the rules under which it was declared, for ``kvql schema``.

A translation to KVQL's rules doesn't always mean the same, and may not even run: only PostgreSQL's rules accept
``jsonb DEFAULT 'null'``. So this script takes such a part out of CREATE TABLE, and declares it in its own dialect::

    kvql      CREATE TABLE race (id int NOT NULL, laps int[], CONSTRAINT race_pkey PRIMARY KEY (id))
    postgres  ALTER TABLE race ADD CONSTRAINT fast CHECK (laps[1] < 60)

Simple parts such as ``CHECK (id > 0)`` are *portable*: they mean the same in both dialects, and stay where they are.
A part that needs the frozen rules of 0.10 is declared apart in the same way.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from kvql import ast
from kvql.errors import Error
from kvql.language.dialects import FROZEN, FROZEN_POSTGRES, KVQL, POSTGRES, Dialect, dialect_of
from kvql.language.names import exact
from kvql.parser import parse
from kvql.values.sql_types import named
from kvql_server.catalog.records import Constraint, Field, Index, Namespace, Sequence
from kvql_server.sql.ddl_printing.creation import Creation
from kvql_server.sql.ddl_printing.editions import needed_dialect, needed_dialect_of_view
from kvql_server.sql.ddl_printing.name_qualification import AS_DECLARED
from kvql_server.sql.ddl_printing.printing import Printer, dialect_of_view

_PORTABLE_TYPES: Final = frozenset({"bool", "int2", "int4", "int8", "numeric", "text", "varchar", "timestamptz"})
_CONSTANTS: Final[dict[str, tuple[type, ...]]] = {"B": (bool,), "N": (int,), "S": (str,)}
"""The constants that a column takes without a conversion, by the category of its type."""
_PORTABLE_FUNCTIONS: Final = frozenset({"now", "lower"})
_PORTABLE_NODES: Final = (
    ast.Name, ast.Literal, ast.Column, ast.Compare, ast.And, ast.Or, ast.Not, ast.IsTest, ast.In, ast.Between, ast.Call,
    ast.Select, ast.Item, ast.Source, ast.Join, ast.CreateIndex, ast.CreateView,
)  # fmt: skip
_Line = tuple[Dialect, str]


class ExactScript:
    """Prints one table, view or namespace. The arguments are those of ``Creation``."""

    def __init__(
        self, name: str, record: Namespace, sequences: Mapping[str, Sequence], tables: Mapping[str, Namespace]
    ) -> None:
        self._name = name
        self._record = record
        self._sequences = sequences
        self._tables = tables
        self.usual = self._creation(record, KVQL)
        self._in = {dialect: self._creation(record, dialect) for dialect in (FROZEN, POSTGRES)} | {KVQL: self.usual}
        self._has_twins = len({KVQL.name_key(one.name) for one in record.fields}) < len(record.fields)
        """Whether columns differ only in case, which only PostgreSQL's rules allow."""

    def _creation(self, record: Namespace, dialect: Dialect, *, quotes_names: bool = False) -> Creation:
        printer = Printer(self._name, record, dialect, is_standard=quotes_names, spelling=AS_DECLARED)
        return Creation(printer, self._sequences, self._tables)

    def lines(self, options: Mapping[str, str], taken: Container[str]) -> Iterator[_Line]:
        """Yield each statement after its dialect. The arguments are those of ``Creation.statements``."""
        for text, subject in self.usual.statements(options, taken):
            match subject:
                case Namespace(query=None):
                    yield from self._table()
                case Namespace() if not self._is_portable_view(text):
                    assert self._record.query is not None
                    view = self._record.query
                    yield needed_dialect_of_view(view), self._in[dialect_of_view(view)].creation()
                case Field() if not self._is_portable_column(subject):
                    yield self._default(subject)
                case Constraint():
                    yield self._addition(subject)
                case Index() if not dialect_of(subject).has_editions:
                    original = self._in[POSTGRES].index(subject)
                    yield (KVQL, text) if self._is_portable(original, text) else (POSTGRES, original)
                case Index():
                    yield needed_dialect(subject, self._record), text
                case _:
                    yield KVQL, text

    def _table(self) -> Iterator[_Line]:
        record = self._record
        apart = [one for one in record.fields if not self._is_portable_column(one)]
        constraints = self.usual.table_constraints()
        if self._has_twins or any(one.generated for one in apart):
            yield from self._columns()
        else:
            constraints = [one for one in constraints if not self._is_portable_check(one)]
            rest = replace(
                record,
                fields=tuple([replace(one, default="") if one in apart else one for one in record.fields]),
                constraints=tuple([one for one in record.constraints if one not in constraints]),
            )
            creation = self._creation(rest, KVQL)
            # Without its default, an integer key would begin to count. ``creation`` then leaves that key out.
            constraints += [one for one in self.usual.table_constraints() if one not in creation.table_constraints()]
            yield KVQL, creation.creation()
            yield from map(self._default, apart)
        # a foreign key may reference a key of the same table
        yield from map(self._addition, sorted(set(constraints), key=lambda one: (bool(one.parent), one.name)))

    def _columns(self) -> Iterator[_Line]:
        """Yield CREATE TABLE without constraints, in the dialect of the first formula, which can't be set later.

        The columns from the first one that this dialect can't declare are added one by one, so they keep their order.
        """
        fields = self._record.fields
        first = next((needed_dialect(one, self._record) for one in fields if one.generated), POSTGRES)
        quoting = self._creation(self._record, KVQL, quotes_names=True)
        created: list[str] = []
        added: list[_Line] = []
        defaults: list[_Line] = []
        seen: set[str] = set()
        for field in fields:
            is_twin = KVQL.name_key(field.name) in seen
            seen.add(KVQL.name_key(field.name))
            if field.generated:
                dialect = needed_dialect(field, self._record)
            else:
                dialect = POSTGRES if is_twin else first
            if field.default and needed_dialect(field, self._record) is not dialect:
                defaults.append(self._default(field))
                field = replace(field, default="")
            has_expression = bool(field.default or field.generated)
            creation = self._in[POSTGRES] if has_expression and not dialect.has_editions else quoting
            if dialect is first and not added:
                created.append(creation.column(field))
            else:
                added.append((dialect, creation.column_addition(field)))
        yield first, quoting.table(created)
        yield from added
        yield from defaults

    def _addition(self, constraint: Constraint) -> _Line:
        if self._is_portable_check(constraint):
            return KVQL, self.usual.addition(constraint)
        dialect = dialect_of(constraint)
        return dialect, self._in[dialect].addition(constraint)

    def _default(self, field: Field) -> _Line:
        dialect = needed_dialect(field, self._record)
        return dialect, self._in[dialect].default(field)

    # ── portable parts ────────────────────────────────────────────────────────────────────────────────────────────

    def _texts(self, part: Field | Constraint) -> Iterator[str]:
        """Yield the expression of a part as a query, first under PostgreSQL's rules and then under KVQL's."""
        for dialect in (POSTGRES, KVQL):
            printer = Printer(self._name, self._record, dialect, spelling=AS_DECLARED)
            yield f"SELECT {printer.expression(part) if isinstance(part, Field) else printer.check(part)}"

    def _is_portable_column(self, field: Field) -> bool:
        if not (field.default or field.generated):
            return True
        if dialect_of(field).has_editions:
            return needed_dialect(field, self._record) is KVQL
        sql = named(field.type)
        original, translation = self._texts(field)
        if field.generated or sql.name not in _PORTABLE_TYPES or not self._is_portable(original, translation):
            return False
        # only PostgreSQL's rules convert a value for its column, as in ``text DEFAULT 5``
        match parse(translation):
            case [ast.Select([ast.Item(ast.Literal(value))])]:
                return value is None or type(value) in _CONSTANTS.get(sql.category, ())
            case [ast.Select([ast.Item(ast.Call("now"))])]:
                return sql.name == "timestamptz"
        return False

    def _is_portable_check(self, constraint: Constraint) -> bool:
        if dialect_of(constraint).has_editions:
            return needed_dialect(constraint, self._record) is KVQL
        return not constraint.check or self._is_portable(*self._texts(constraint))

    def _is_portable_view(self, translation: str) -> bool:
        assert self._record.query is not None
        if (dialect := needed_dialect_of_view(self._record.query)).has_editions or dialect is FROZEN_POSTGRES:
            return dialect is KVQL
        return not self._has_twins and self._is_portable(self._in[POSTGRES].creation(), translation)

    def _is_portable(self, original: str, translation: str) -> bool:
        """Return whether a statement is its own translation, and uses only what both dialects compute alike."""
        try:
            [tree] = parse(original, postgres=True)
            if (tree,) != parse(translation) or "/*" in translation:  # a comment announces a changed meaning
                return False
        except Error:
            return False
        fields = [field for record in (self._record, *self._tables.values()) for field in record.fields]
        unportable = {one.name for one in fields if named(one.type).name not in _PORTABLE_TYPES}
        return (
            all(isinstance(node, _PORTABLE_NODES) for node in tree.walk())
            and all(call.name in _PORTABLE_FUNCTIONS for call in tree.find_all(ast.Call))
            and all(unportable.isdisjoint(map(exact, column.parts)) for column in tree.find_all(ast.Column))
        )
