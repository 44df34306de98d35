"""Rewrite an expression of a definition: spell its names for the reader, and translate each operator."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from itertools import chain
from typing import Any

from kvql import ast
from kvql.language.full_names import own_name, without_database, written_name
from kvql.language.names import CLOCKS, RESERVED, USER, VALUE, exact, in_quotes, is_metadata, part
from kvql.node import changed
from kvql.printer.words import Quoted, Verbatim
from kvql.values.sql_types import SqlType, find, named
from kvql_server.sql.ddl_printing.column_resolution import Merged, Reference, Source, Sources
from kvql_server.sql.ddl_printing.name_qualification import USUAL, Spelling
from kvql_server.sql.ddl_printing.translation import Translation, type_named
from kvql_server.sql.ddl_printing.typed import JSONB, UNKNOWN, with_operands
from kvql_server.sql.expressions.to_syntax_tree import chained
from kvql_server.sql.functions.texts import quote_ident

Columns = list[tuple[str, SqlType]]
"""The names and types of the columns of a query."""


@dataclass(frozen=True, slots=True)
class Place:
    """The names that an expression can use."""

    sources: Sources
    subquery: Callable[[ast.Select, Sources], tuple[ast.Select, Columns | None]] | None = None
    alias: Callable[[str], ast.Expression | None] | None = None
    """Returns the expression of the result column that a name means here."""
    hidden: frozenset[str] = frozenset()
    """The names of result columns, in lower case, which would hide the column of a source."""


class Expressions:
    """With ``is_standard``, names and types are spelt as PostgreSQL prints them. Both dialects read this spelling."""

    def __init__(self, translation: Translation, *, is_standard: bool, spelling: Spelling = USUAL) -> None:
        self._spelling = spelling
        self.translation = translation
        self.types = translation.types
        self._is_standard = is_standard
        self.is_translated = translation.source is not translation.reader

    def name(self, text: str) -> ast.Name:
        return ast.Name(Quoted(text) if self._is_standard and quote_ident(text) != text else text)

    def relation(self, name: str) -> ast.Name:
        is_plain = "." not in name and self._spelling.is_visible(name)
        return self.name(name) if is_plain else ast.Name(Verbatim(self._spelling.name(name)))

    def enum_name(self, node: ast.TypeName) -> ast.TypeName:
        """Spell an enum for the reader. An expression has its key, and the text of a view its full name."""
        if (sql := find(node.name)) is not None:
            return ast.TypeName(self._spelling.type(sql)) if sql.has_labels else node
        name, bracket, rest = node.name.partition("[")
        return ast.TypeName(self._spelling.name(written_name(name)) + bracket + rest)

    def qualifier(self, source: Source, sources: Sources) -> tuple[str, ...]:
        """Return the name of a source before a column. It has the schema only if another source has the same name."""
        shown = source.shown or source.name
        is_plain = sources.source(own_name(source.name)) is source
        return tuple(map(self.part, [own_name(shown)] if is_plain else shown.split(".")))

    def part(self, name: str) -> str:
        return in_quotes(name) if self._is_standard and quote_ident(name) != name else part(name)

    def rewritten(self, node: Any, place: Place) -> Any:
        """Return an expression, or a part of one, as the reader must get it."""
        match node:
            case ast.Column():
                return self._column(node, place)
            case ast.Star(str(qualifier)) if (source := place.sources.source(qualifier)) is not None:
                return changed(node, qualifier=self.part(own_name(source.shown or source.name)))
            case ast.Name(text):
                return self.name(text.lower() if self._is_standard else text)  # only windows have names here
            case ast.TypeName():
                return self._type_name(node)
            case ast.Order():
                return self.order(node, self.rewritten(node.expression, place))
            case ast.Select() if place.subquery is not None:
                return place.subquery(node, place.sources)[0]
            case ast.Subquery(select) | ast.ArraySubquery(select) if place.subquery is not None:
                select, columns = place.subquery(select, place.sources)
                sql = columns[0][1] if columns else UNKNOWN
                return self.types.marked(type(node)(select), sql if isinstance(node, ast.Subquery) else sql.array)
            case ast.Chain():
                return self._chain(node, place)
            case ast.Array((item,), word) if word:
                return self._array_or_item(node, item, place)
        new = with_operands(node, lambda operand: self.rewritten(operand, place))
        if isinstance(new, ast.Call) and new.within_group:  # its values are never NULL
            new = changed(new, order_by=tuple([changed(one, nulls_first=None) for one in new.order_by]))
        return self.translation.operator(new)

    def condition(self, node: ast.Expression | None, place: Place) -> ast.Expression | None:
        return node and self.translation.condition(self.rewritten(node, place))

    def order(self, node: ast.Order, expression: ast.Expression) -> ast.Order:
        nulls_first = node.nulls_first
        meant = self.translation.source.puts_nulls_first(descending=node.descending)
        if self.translation.source.reads_spelt_values and _count_arrows(expression) > _count_arrows(node):
            meant = False  # a dotted path has become ``->``, but its missing values must still come last
        if nulls_first is None and meant != self.translation.reader.puts_nulls_first(descending=node.descending):
            nulls_first = meant
        return ast.Order(expression, node.descending, nulls_first)

    def _type_name(self, name: ast.TypeName) -> ast.TypeName:
        if self._spelling.keeps_types:
            return name
        sql = type_named(name)
        if not self._is_standard or sql is UNKNOWN or name.arguments or sql.name in ("bpchar", "_bpchar"):
            is_known = self._is_standard and sql.name in ("varchar", "numeric")
            return ast.TypeName(sql.name, name.arguments) if is_known else name
        return ast.TypeName(sql.key)

    def _chain(self, node: ast.Chain, place: Place) -> ast.Expression:
        """Translate the operators of a chain one by one, and join them again where they have stayed."""
        left = self.rewritten(node.first, place)
        for operator, operand in node.rest:
            right = self.rewritten(operand, place)
            if operator == "->" and self.translation.source.has_json_scalars:  # the stored text was parsed as KVQL
                step: ast.Expression = ast.Call(operator, (left, right))
            else:
                step = ast.Chain(left, ((operator, right),))
            left = self.translation.operator(step)
            if isinstance(left, ast.Chain) and len(left.rest) == 1:
                left = self.types.marked(chained(left.first, *left.rest[0]), self.types.of(left))
        out: ast.Expression = left
        return out

    def _array_or_item(self, node: ast.Array, item: ast.Expression, place: Place) -> ast.Expression:
        """Decide whether ``array[x]`` reads a column of this name."""
        is_column = self.translation.source.fields_hide_keywords and place.sources.declares(node.word)
        if not is_column and not self._is_standard and any(one.is_open for one in place.sources.members):
            return ast.Array((self.rewritten(item, place),), node.word)
        out: ast.Expression = self.rewritten(
            ast.Index(ast.Column((node.word,)), item) if is_column else ast.Array((item,)), place
        )
        return out

    # ── names ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _column(self, node: ast.Column, place: Place) -> ast.Expression:
        parts = without_database(node.parts, place.sources.source)
        if len(parts) > 2 and place.sources.source(full := ".".join(parts[:2])):
            parts = (full, *parts[2:])
        if len(parts) == 1 and place.alias is not None and (aliased := place.alias(parts[0])) is not None:
            return aliased
        if found := place.sources.find(parts, self.translation.source):
            is_as_written = not (self.is_translated or self._is_standard or found[0].source.shown)
            if found[0].source.is_open and len(found) == 1 and is_as_written:
                return _without_table(node) if place.subquery is None and found[0].is_qualified else node
            return self.merged(found, place)
        source = place.sources.source(parts[0])
        if len(parts) == 1 and parts[0].lower() in CLOCKS:
            clock = ast.Column((parts[0].upper(),)) if self._is_standard else node
            return self.types.marked(clock, _type_of_clock(parts[0].lower()))
        if len(parts) == 1 and parts[0].lower() == USER and source is None:
            return self.types.marked(ast.Column(("CURRENT_USER",)), _type_of_clock("current_user"))
        if len(parts) == 1 and source is not None and source.is_narrowed:
            members = [
                (ast.Literal(source.present.get(name, name)), self.merged((Reference(source, name),), place))
                for name in source.columns
            ]
            return self.types.marked(ast.Call("json_build_object", tuple(chain(*members))), JSONB)
        if source is not None and parts[0].lower() not in RESERVED:
            return ast.Column((*self.qualifier(source, place.sources), *map(self._other_part, parts[1:])))
        return node if is_metadata(parts) else ast.Column(tuple(map(self._other_part, parts)))

    def _other_part(self, written: str) -> str:
        return written if written.lower() in RESERVED else self.part(exact(written))

    def merged(self, references: Merged, place: Place) -> ast.Expression:
        for one in references:
            one.source.used.add(one.column)
        columns = [self._reference(one, place) for one in references]
        if len(columns) == 1:
            return columns[0]
        return self.types.marked(ast.Call("coalesce", tuple(columns)), references[0].type)

    def _reference(self, reference: Reference, place: Place) -> ast.Expression:
        """Return a column. It gets the name of its source wherever another column could have its name."""
        source, sources = reference.source, place.sources
        name = source.present.get(reference.column, reference.column)
        is_plain = sources.members == [source] and name.lower() not in place.hidden
        is_item = bool(source.item) and reference.column == source.name
        is_needed = reference.is_qualified or not is_plain or (reference.path and sources.source(reference.column))
        is_usable = source.name.lower() not in RESERVED or (
            self.translation.reader.prefers_sources and not source.is_open
        )
        is_possible = source.name and is_usable and sources.source(source.name) is source
        before = (
            self.qualifier(source, sources) if source.is_unique or (is_needed and is_possible and not is_item) else ()
        )
        column = ast.Column((*before, self.part(name)))
        self.types.marked(column, reference.type)
        if not reference.path:
            return column
        inner = self.translation.fields(column, reference.path)
        return inner or ast.Column((*column.parts, *map(self.part, reference.path)))


def _without_table(column: ast.Column) -> ast.Column:
    """Return ``value.total`` for ``orders.total``, because the copy of an index can belong to another namespace."""
    parts = column.parts[1:]
    return ast.Column(parts if parts[0].lower() in RESERVED else (VALUE, *parts))


def _type_of_clock(word: str) -> SqlType:
    names = {"current_date": "date", "current_timestamp": "timestamptz", "localtimestamp": "timestamp"}
    return named(names.get(word, "any"))


def _count_arrows(root: ast.Expression | ast.Order) -> int:
    operators = [one.name for one in root.walk() if isinstance(one, ast.Call)]
    operators += [sign for one in root.walk() if isinstance(one, ast.Chain) for sign, _ in one.rest]
    return sum(name in ("->", "->>") for name in operators)
