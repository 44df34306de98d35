"""Print the parts of a table or view in the reader's dialect.

PostgreSQL's clients take the texts of its catalog apart with patterns, so the standard spelling follows it closely.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from datetime import timedelta
from functools import lru_cache
from itertools import accumulate
from typing import NamedTuple

from kvql import ast
from kvql.errors import Error
from kvql.language.dialects import POSTGRES, Dialect, dialect_of
from kvql.language.names import KEY, VALUE, exact, part, quoted
from kvql.node import replaced
from kvql.parser import parse
from kvql.printer import unparse, words
from kvql.printer.expressions import type_text
from kvql.values import literal
from kvql.values.sql_types import SqlType, named
from kvql_server.catalog import view_names
from kvql_server.catalog.records import CHECK, NO_ACTION, ON_NULL, Constraint, Field, Index, Namespace, View, formula_in
from kvql_server.catalog.view_names import request_of
from kvql_server.sql.ddl_printing.column_resolution import Source, Sources
from kvql_server.sql.ddl_printing.expressions import Expressions, Place
from kvql_server.sql.ddl_printing.name_qualification import USUAL, Spelling
from kvql_server.sql.ddl_printing.operator_classes import default_class
from kvql_server.sql.ddl_printing.queries import Queries, Table
from kvql_server.sql.ddl_printing.to_postgres import ToPostgres
from kvql_server.sql.ddl_printing.translation import Translation
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.to_syntax_tree import tree_of
from kvql_server.sql.functions.texts import quote_ident


class Reader(NamedTuple):
    """The rules by which a text will be read."""

    dialect: Dialect
    is_standard: bool
    """Whether names, types and brackets are spelt as in PostgreSQL's catalog. Its dialect needs the quotes."""
    spelling: Spelling = USUAL


class _Text(NamedTuple):
    text: str
    doubts: tuple[str, ...] = ()


def dialect_of_view(view: View) -> Dialect:
    return dialect_of(request_of(view))


def spelt_type(field: Field) -> str:
    """Return the type of a column with the name that its declaration has used."""
    sql = named(field.type)
    return sql.title if sql.has_labels else type_text(ast.TypeName(field.type, field.arguments))


def has_sequence_default(field: Field, reader: Dialect) -> bool:
    """Return whether a column is shown with ``DEFAULT nextval(…)``. A dump needs this for a counting key."""
    is_hidden = field.identity and (field.identity != ON_NULL or reader.numbers_integer_keys)
    return bool(field.sequence) and not is_hidden


def with_tuning(parameters: Iterable[str]) -> str:
    """Return a space and the clause WITH for storage parameters, or an empty text."""
    pairs = [one.partition("=") for one in parameters]
    texts = [f"{name}={value if quote_ident(value) == value else literal(value)}" for name, _, value in pairs]
    return f" WITH ({', '.join(texts)})" if texts else ""


def _is_call(text: str) -> bool:
    """Return whether an expression is one call of a function, which an index has without further brackets."""
    found = re.fullmatch(r"[a-z_]\w*(\(.*)\)", re.sub("'[^']*'" + '|"[^"]*"', "x", text), re.DOTALL)
    return found is not None and all(accumulate((sign == "(") - (sign == ")") for sign in found[1]))


class Printer:
    """Prints the definitions of one namespace. If a text may have another meaning for the reader, a comment in it
    says so, and ``doubts`` gets the same sentence."""

    def __init__(
        self, name: str, record: Namespace, dialect: Dialect, *, is_standard: bool = False, spelling: Spelling = USUAL
    ) -> None:
        self.table = name
        self.record = record
        self.reader = Reader(dialect, is_standard or dialect.prints_standard_sql, spelling)
        self._has_arrays = is_standard and dialect.prints_standard_sql  # only in the catalog, so that copies keep IN
        self._respells_types = self.reader.is_standard and not spelling.keeps_types
        self.doubts: list[str] = []

    def name(self, name: str) -> str:
        return quote_ident(name) if self.reader.is_standard else words.column([part(name)])

    def namespace(self, name: str) -> str:
        return quote_ident(name) if self.reader.is_standard else words.column([name])

    def relation(self, name: str) -> str:
        """Return the name of a table, view or sequence, with its schema if the reader needs that."""
        return self.reader.spelling.name(name) if self.reader.is_standard or "." in name else self.namespace(name)

    def names(self, names: Iterable[str]) -> str:
        return f"({', '.join(map(self.name, names))})"

    def _commented(self, printed: _Text) -> str:
        self.doubts += printed.doubts
        safe = [re.sub(r"[^\w ,.()\[\]:|+<>=-]", "", doubt) for doubt in printed.doubts]
        return "".join([f"/* changed meaning: {doubt} */ " for doubt in safe]) + printed.text

    # ── columns ───────────────────────────────────────────────────────────────────────────────────────────────

    def type(self, field: Field) -> str:
        sql = named(field.type, field.arguments)
        return self.reader.spelling.type(sql) if self._respells_types else spelt_type(field)

    def default(self, field: Field) -> str | None:
        """Return the default of a column, or the expression of a generated one."""
        if has_sequence_default(field, self.reader.dialect):
            if self.reader.is_standard:
                return f"nextval({literal(self.relation(field.sequence))}::regclass)"
            return f"nextval({literal(quoted(field.sequence))})"
        if not field.default and not field.generated:
            return None
        text = self.expression(field)
        return _standard_constant(text, named(field.type), self.reader.spelling) if self._respells_types else text

    def expression(self, field: Field) -> str:
        """Return the stored expression of a column."""
        table = None if field.default else (self.table, self.record.fields)
        sql = named(field.type, field.arguments)
        return self._commented(
            _expression(field.default or field.generated, table, dialect_of(field), self.reader, sql)
        )

    # ── constraints and indexes ───────────────────────────────────────────────────────────────────────────────

    def check(self, constraint: Constraint) -> str:
        table = self.table, self.record.fields
        return self._commented(
            _expression(constraint.check, table, dialect_of(constraint), self.reader, _BOOLEAN, self._has_arrays)
        )

    def constraint(self, one: Constraint, *, is_enclosed: bool = False) -> str:
        """Return a constraint as ALTER TABLE … ADD takes it. ``is_enclosed`` doubles the brackets of a CHECK."""
        if one.kind == CHECK:
            parts = [one.kind, f"(({self.check(one)}))" if is_enclosed else f"({self.check(one)})"]
        else:
            parts = [one.kind + " NULLS NOT DISTINCT" * one.nulls_equal, self.names(one.columns)]
        gap = "" if self.reader.is_standard else " "
        clauses = {
            f"REFERENCES {self.relation(one.parent)}{gap}{self.names(one.parent_columns)}": one.parent,
            "MATCH FULL": one.match_full,
            f"ON UPDATE {one.on_update}": one.on_update != NO_ACTION,
            f"ON DELETE {one.on_delete}": one.on_delete != NO_ACTION,
            "DEFERRABLE": one.deferrable,
            "INITIALLY DEFERRED": one.deferred,
            "NOT VALID": one.not_valid,
        }
        return " ".join(parts + [clause for clause, applies in clauses.items() if applies])

    def index_columns(self, index: Index) -> list[str]:
        return [self._indexed(index, path) for path in index.paths]

    def _indexed(self, index: Index, path: tuple[str, ...]) -> str:
        if formula := formula_in(path):
            table = self.table, self.record.fields
            text = self._commented(_expression(formula, table, dialect_of(index), self.reader, None))
            return text if self.reader.is_standard and _is_call(text) else f"({text})"
        declared = next((one for one in self.record.fields if path[:1] == (one.name,)), None)
        if declared and path[1:] and self.reader.dialect.prints_standard_sql:
            document = self.name(declared.name) + ("" if declared.type == "jsonb" else "::jsonb")
            return f"({' -> '.join([document, *map(literal, path[1:])])})"
        is_plain = declared or (path and path[0].lower() not in (KEY, VALUE)) or bool(index.constraint)
        parts = [self.name(one) for one in path]
        return ".".join(parts if is_plain and not (path[0] == self.table and path[1:]) else [VALUE, *parts])

    def index_condition(self, index: Index) -> str:
        table = self.table, self.record.fields
        return self._commented(_index_condition(index.condition, table, dialect_of(index), self.reader))

    def index(self, index: Index, *, is_enclosed: bool = False) -> str:
        """Return the part of CREATE INDEX that follows the name of the table."""
        columns = [f"({one})" if is_enclosed and one[0] == "(" else one for one in self.index_columns(index)]
        columns = [text + self._after_column(index, at) for at, text in enumerate(columns)]
        text = f"USING {quote_ident(index.method)} " if index.method else ""
        text += f"({', '.join(columns)})"
        text += f" INCLUDE {self.names(index.included)}" if index.included else ""
        text += " NULLS NOT DISTINCT" * index.nulls_equal + with_tuning(index.tuning)
        if not index.condition:
            return text
        condition = self.index_condition(index)
        return f"{text} WHERE ({condition})" if is_enclosed else f"{text} WHERE {condition}"

    def _after_column(self, index: Index, at: int) -> str:
        """Return the clauses of an indexed column, without those that it would have anyway."""
        field = next((one for one in self.record.fields if index.paths[at] == (one.name,)), None)
        collation = index.collations[at] if index.collations else ""
        operators = index.operators[at] if index.operators else ""
        usual = field and default_class(index.method, named(field.type))
        clauses = {
            f" COLLATE {quote_ident(collation)}": collation and collation != (field and field.collation),
            f" {quote_ident(operators)}": operators and operators != usual,
            " DESC": at in index.descending,
            " NULLS LAST" if at in index.descending else " NULLS FIRST": at in index.other_nulls,
        }
        return "".join([clause for clause, applies in clauses.items() if applies])

    # ── views ─────────────────────────────────────────────────────────────────────────────────────────────────

    def view(self, records: Mapping[str, Namespace], *, has_names: bool = False, alias: str = "") -> str:
        """Return the query of the view. ``records`` has those of its tables that the reader may see. With
        ``has_names``, the columns get the names that they have in the view. ``alias`` is that of ``Queries.view``."""
        view = self.record.query
        assert view is not None
        names = tuple([one.name for one in self.record.fields]) if has_names else ()
        return self._commented(_query(view, _tables_of(view, records), names, alias, self.reader))

    def view_columns(self, records: Mapping[str, Namespace]) -> list[tuple[str, str]]:
        """Return the columns that the view reads, each after the name of its table."""
        view = self.record.query
        assert view is not None
        found: set[tuple[str, str]] = set()

        def rewrite(expressions: Expressions) -> ast.Select:
            queries = Queries(expressions, dict(_tables_of(view, records)))
            select = queries.view(select_of(view), [one.name for one in self.record.fields])
            for table, source in queries.read:
                found.update([(table, source.present.get(column, column)) for column in source.used])
            return select

        _printed(dialect_of_view(view), self.reader, rewrite)
        return sorted(found)


_BOOLEAN = named("boolean")
_Columns = tuple[str, tuple[Field, ...]]
"""The name and the fields of the table that an expression reads."""


def _translation(source: Dialect, reader: Dialect) -> Translation:
    if source.has_editions and reader.prints_standard_sql:
        return ToPostgres(source, reader)
    return Translation(source, source)  # the script names the rules if they matter


def _printed(source: Dialect, reader: Reader, rewrite: Callable[[Expressions], ast.Expression | ast.Select]) -> _Text:
    expressions = Expressions(
        _translation(source, reader.dialect), is_standard=reader.is_standard, spelling=reader.spelling
    )
    try:
        text = unparse(replaced(rewrite(expressions), ast.TypeName, expressions.enum_name))
    except (Error, RecursionError, ValueError):  # one such definition must not hide the catalog from everybody
        return _Text("?", ("the definition is too complex to print",))
    return _Text(text, tuple(dict.fromkeys(expressions.translation.doubts)))


def _place(table: _Columns | None) -> Place:
    return Place(Sources() if table is None else Sources.of(Source.of_table(*table)))


@lru_cache(maxsize=4096)
def _expression(
    stored: str, table: _Columns | None, source: Dialect, reader: Reader, sql: SqlType | None, has_arrays: bool = False
) -> _Text:
    def rewrite(expressions: Expressions) -> ast.Expression:
        node: ast.Expression = expressions.rewritten(tree_of(stored), _place(table))
        if sql is not None:
            node = expressions.translation.assigned(node, sql)
        node = replaced(node, ast.Literal, _spelt)
        if has_arrays and table is not None:
            node = _with_array(node, table[1])
        return node

    return _printed(source, reader, rewrite)


@lru_cache(maxsize=1024)
def _index_condition(stored: str, table: _Columns, source: Dialect, reader: Reader) -> _Text:
    """Such a condition may only compare. So a path inside JSON keeps its dots, which both dialects read."""
    translated = _expression(stored, table, source, reader, _BOOLEAN)
    kept = _expression(stored, table, reader.dialect, reader, None)
    return kept if "->" in translated.text else translated


@lru_cache(maxsize=256)
def _query(
    view: View, tables: tuple[tuple[str, Table], ...], names: tuple[str, ...], alias: str, reader: Reader
) -> _Text:
    def rewrite(expressions: Expressions) -> ast.Select:
        return Queries(expressions, dict(tables)).view(select_of(view), names, alias)

    return _printed(dialect_of_view(view), reader, rewrite)


def select_of(view: View) -> ast.Select:
    [select] = parse(view.text)  # ``unparse`` has written it, so it follows KVQL's grammar in each dialect
    if not isinstance(select, ast.Select):
        raise ValueError(view.text)
    return select


def _tables_of(view: View, records: Mapping[str, Namespace]) -> tuple[tuple[str, Table], ...]:
    tables = []
    for written, (name, sight) in zip(view.names or view.reads, view_names.sights(view).items(), strict=True):
        fields = records[name].fields if name in records else None
        tables.append((written, Table(name, fields, sight.fields(fields or ()))))
    return tuple(tables)


def _with_array(node: ast.Expression, fields: Iterable[Field]) -> ast.Expression:
    """Write ``column IN ('a', 'b')`` as PostgreSQL does. ORMs find the labels of their enums in this form."""
    match node:
        case ast.In(ast.Column((name,)) as column, items, False, None) if len(items) > 1:
            is_text = any(one.name == exact(name) and one.type == "text" for one in fields)
            if is_text and all(isinstance(one, ast.Literal) and type(one.value) is str for one in items):
                texts = tuple([ast.Cast(one, ast.TypeName("text")) for one in items])
                return ast.Quantified("=", column, ast.Array(texts))
    return node


def _spelt(constant: ast.Literal) -> ast.Literal:
    """Write a duration as ``INTERVAL '1 day'``, which PostgreSQL reads too, and not as ``1d``."""
    return ast.Literal(words.Verbatim(literal(constant.value))) if isinstance(constant.value, timedelta) else constant


def _standard_constant(text: str, sql: SqlType, spelling: Spelling) -> str:
    if re.fullmatch(r"'([^']|'')*'", text):
        if sql.category == "B":
            with suppress(Error):
                return str(types.of(sql, Rules(POSTGRES)).cast(text[1:-1])).lower()
        if sql.category == "N" and re.fullmatch(r"'([0-9]+\.?[0-9]*|\.[0-9]+)'", text):
            return text[1:-1]
        return f"{text}::{'bpchar' if sql.name == 'bpchar' else spelling.type(sql)}"
    return text.lower() if text in ("TRUE", "FALSE") else text
