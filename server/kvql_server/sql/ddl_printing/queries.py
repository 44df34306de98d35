"""Rewrite the query of a view so that its text alone gives its meaning.

A view sees only the columns that its tables had when it was created. So each star and each NATURAL JOIN is written out.
Names are looked up as the query has them, and printed as its tables and columns have them today.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import count
from typing import NamedTuple

from kvql import ast
from kvql.compiler.operands import column_name
from kvql.language.full_names import BesideWith, own_name
from kvql.language.names import RESERVED, exact
from kvql.node import changed, found
from kvql.values.sql_types import SqlType
from kvql_server.catalog.records import Field
from kvql_server.sql.ddl_printing.column_resolution import Reference, Source, Sources
from kvql_server.sql.ddl_printing.expressions import Columns, Expressions, Place
from kvql_server.sql.ddl_printing.translation import type_named
from kvql_server.sql.ddl_printing.typed import BIGINT, JSONB, TEXT, UNKNOWN, with_operands
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.functions import RowFunction


class Table(NamedTuple):
    """A table that a view reads, with its present name and fields. ``seen`` has the first ones as the view knows them.
    ``fields`` is None if the reader may not see the table."""

    name: str
    fields: tuple[Field, ...] | None
    seen: tuple[Field, ...]

    @property
    def present(self) -> dict[str, str]:
        pairs = zip(self.seen, self.fields or (), strict=False)
        return {old.name: new.name for old, new in pairs if old.name != new.name}


class _Result(NamedTuple):
    """A column of a query. ``name`` is the one by which the other clauses of the query know it."""

    name: str
    item: ast.Item
    written: ast.Item | None = None
    """None for a column of a star."""


_Named = Mapping[str, tuple[str, Columns | None]]
"""The queries of WITH by their names in lower case, each with its name and columns."""


class Queries:
    """Rewrites the queries of one view. ``tables`` has its tables, by the names that the query has for them."""

    def __init__(self, expressions: Expressions, tables: Mapping[str, Table]) -> None:
        self._expressions = expressions
        self._translation = expressions.translation
        self._tables = tables
        self._unnamed = 0
        self.read: list[tuple[str, Source]] = []
        """The sources that are tables, each after the name of its table."""
        is_narrowed = any(len(one.seen) < len(one.fields or ()) for one in tables.values())
        has_renamed = any(one.present for one in tables.values())
        self._replaces_aliases = expressions.is_translated or is_narrowed or has_renamed
        self._new_names = {one.name.lower() for name, one in tables.items() if one.name != name}
        """The tables that a query of WITH must not hide: renamed ones, and those written with ``public.``."""
        self._taken: list[str] = []
        """The names of all aliases and tables in the query, in lower case."""
        self._aliases: dict[int, str] = {}
        """The aliases that the caller has chosen, by the ``id`` of their sources."""

    def view(self, select: ast.Select, names: Sequence[str] = (), alias: str = "") -> ast.Select:
        """Return the query of the view. With ``names``, its columns get these names. With ``alias``, its only source
        gets this alias, which then stands before each of its columns."""
        self._taken = [one.text.lower() for one in found(select, ast.Name) if one.text not in self._tables]
        self._taken += [own_name(one.name).lower() for one in self._tables.values()]
        self._new_names |= {one.text.lower() for one in found(select, ast.Name) if isinstance(one.text, BesideWith)}
        self._aliases = {id(select.source): alias} if alias else {}
        return self._query(select, None, {}, names)[0]

    def _query(
        self, node: ast.Select, outer: Sources | None, named: _Named, names: Sequence[str] = ()
    ) -> tuple[ast.Select, Columns | None]:
        """Return a query, and its columns if they are known."""
        with_, named = self._with(node.with_, outer, named)
        node = changed(node, with_=with_)
        match node.source:
            case ast.Combined():
                return self._combined(node, node.source, outer, named, names)
            case ast.Values() if names:
                inner = changed(node, with_=None)
                return self._query(ast.Select(node.items, source=ast.Derived(inner)), outer, named, names)
            case ast.Values(rows):
                place = self._place(Sources(outer=outer), named)
                rows = tuple([tuple([self._expressions.rewritten(one, place) for one in row]) for row in rows])
                columns = [(f"column{at}", self._type(one)) for at, one in enumerate(rows[0], 1)]
                return self._sorted(changed(node, source=ast.Values(rows)), columns, (), place), columns
            case ast.Summary(inner):
                return changed(node, source=ast.Summary(self._query(inner, outer, named)[0])), None
        return self._select(node, outer, named, names)

    def _place(self, sources: Sources, named: _Named) -> Place:
        return Place(sources, lambda select, outer: self._query(select, outer, named))

    def _type(self, node: ast.Expression) -> SqlType:
        is_text = isinstance(node, ast.Literal) and isinstance(node.value, str)
        return TEXT if is_text else self._expressions.types.of(node)

    def _with(self, node: ast.With | None, outer: Sources | None, named: _Named) -> tuple[ast.With | None, _Named]:
        if node is None:
            return None, named
        queries = []
        for one in node.queries:
            assert isinstance(one.select, ast.Select), "a view changes no data"
            name, inside = one.name.text, named
            shown = self._unused(name) if name.lower() in self._new_names else name
            if node.recursive and isinstance(one.select.source, ast.Combined):
                _, columns = self._query(one.select.source.first, outer, named)
                inside = {**named, name.lower(): (shown, _renamed(columns, one.columns))}
            select, columns = self._query(one.select, outer, inside)
            named = {**named, name.lower(): (shown, _renamed(columns, one.columns))}
            queries.append(ast.NamedQuery(self._expressions.name(shown), select, self._names(one.columns)))
        return ast.With(tuple(queries), node.recursive), named

    def _names(self, names: Sequence[ast.Name]) -> tuple[ast.Name, ...]:
        return tuple([self._expressions.name(one.text) for one in names])

    def _combined(
        self, node: ast.Select, both: ast.Combined, outer: Sources | None, named: _Named, names: Sequence[str]
    ) -> tuple[ast.Select, Columns | None]:
        first, columns = self._query(both.first, outer, named, names)
        steps = tuple([changed(one, select=self._query(one.select, outer, named)[0]) for one in both.steps])
        node = changed(node, source=ast.Combined(first, steps))
        return self._sorted(node, columns, names, self._place(Sources(outer=outer), named)), columns

    def _sorted(self, node: ast.Select, columns: Columns | None, names: Sequence[str], place: Place) -> ast.Select:
        """Rewrite ORDER BY and LIMIT of a query whose clauses know only its result."""
        results = []
        for at, (name, sql) in enumerate(columns or ()):
            column = ast.Column((self._expressions.part(names[at] if names else name),))
            results.append(_Result(name, ast.Item(self._expressions.types.marked(column, sql))))
        by_name = {one.name.lower(): one.item.expression for one in results}
        place = replace(place, alias=lambda part: by_name.get(exact(part).lower()))
        return self._with_order(node, [], place)

    # ── SELECT ────────────────────────────────────────────────────────────────────────────────────────────────

    def _select(
        self, node: ast.Select, outer: Sources | None, named: _Named, names: Sequence[str]
    ) -> tuple[ast.Select, Columns | None]:
        source, sources = None, Sources()
        if isinstance(node.source, ast.FromItem):
            source, sources = self._from(node.source, Sources(outer=outer), named)
        place = self._place(replace(sources, outer=outer), named)
        results = [one for item in node.items for one in self._results(item, place, expands_documents=bool(names))]
        is_known = not any(isinstance(one.item.expression, ast.Star) for one in results)
        new_names = names if is_known and len(names) == len(results) else [one.name for one in results]
        results = [self._called(one, name) for one, name in zip(results, new_names, strict=True)]
        hidden = [one.item.alias.text.lower() for one in results if one.item.alias is not None]
        if self._replaces_aliases or names:
            place = replace(place, hidden=frozenset(hidden))

        def in_clause(clause: str) -> Place:
            return replace(place, alias=partial(self._alias, results, place.sources, clause, bool(names)))

        rewritten = self._expressions.rewritten
        group_by = tuple([self._grouped(one, results, in_clause("GROUP BY")) for one in node.group_by])
        lists_groups = node.group_all and is_known and self._translation.reader.prints_standard_sql
        if lists_groups:
            plain = [at for at, one in enumerate(results, 1) if not self._translation.aggregates(one.item.expression)]
            group_by = tuple(map(ast.Literal, plain))
        windows = [with_operands(one, lambda part: rewritten(part, place)) for one in node.windows]
        node = changed(
            node,
            items=tuple([one.item for one in results]),
            source=source,
            where=self._expressions.condition(node.where, in_clause("WHERE")),
            group_by=group_by,
            group_all=node.group_all and not lists_groups,
            having=self._expressions.condition(node.having, in_clause("HAVING")),
            windows=tuple(windows),
            qualify=self._expressions.condition(node.qualify, in_clause("HAVING")),
        )
        columns = [(one.name, self._type(one.item.expression)) for one in results]
        return self._with_order(node, results if is_known else [], in_clause("ORDER BY")), columns if is_known else None

    def _results(self, item: ast.Item, place: Place, *, expands_documents: bool) -> list[_Result]:
        star, sources = item.expression, place.sources
        if not isinstance(star, ast.Star):
            name = column_name(item, self._translation.source)
            return [_Result(name, changed(item, expression=self._expressions.rewritten(star, place)), item)]
        source = None if star.qualifier is None else sources.source(star.qualifier)
        meant = sources.members if star.qualifier is None else [source] if source else []
        excluded = {one.text.lower() for one in star.excluded}
        columns = Sources.of(source).columns if source else sources.columns
        # documents keep their fields through a star, but not through ``key, value``
        is_open = any(one.is_open and not (expands_documents and one.has_pairs) for one in meant)
        if star.path or not meant or is_open or not excluded <= {name.lower() for name, _ in columns}:
            if len(meant) > 1 and not (excluded or sources.merged):
                stars = [ast.Item(ast.Star(self._expressions.part(own_name(one.name)))) for one in meant]
                return [one for each in stars for one in self._results(each, place, expands_documents=False)]
            if any(one.is_narrowed for one in meant):
                self._translation.doubt(star, "also has the columns that were added after the view")
            return [_Result("*", ast.Item(self._expressions.rewritten(star, place)))]
        return [
            _Result(name, ast.Item(self._expressions.merged(column, place)))
            for name, column in columns
            if name.lower() not in excluded
        ]

    def _called(self, result: _Result, name: str) -> _Result:
        """Give a column an alias, unless the reader would choose this name."""
        item = result.item
        if isinstance(item.expression, ast.Star):
            return result
        is_named = item.alias is None and column_name(item, self._translation.reader) == name
        return result._replace(item=changed(item, alias=None if is_named else self._expressions.name(name)))

    def _alias(
        self, results: Sequence[_Result], sources: Sources, clause: str, is_renamed: bool, part: str
    ) -> ast.Expression | None:
        """Return what a name stands for if it is an alias in this clause, as ``binding.Aliases`` does."""
        aliased = [one for one in results if one.written is not None and one.written.alias is not None]
        result = _with_name(aliased, part)
        if result is None or result.written is None:
            return None
        is_read = any(one.parts == (part,) for one in found(result.written.expression, ast.Column))
        is_column = sources.declares(part) or part.lower() in RESERVED
        if not self._translation.source.prefers_aliases:
            is_alias = not (is_column or is_read)
        elif clause == "ORDER BY":
            is_alias = not (is_read and self._translation.aggregates(result.item.expression))
        else:
            is_alias = not is_column and not (is_read and clause == "WHERE")
        if not is_alias:
            return None
        return result.item.expression if self._replaces_aliases or is_renamed else self._by_name(result)

    def _by_name(self, result: _Result) -> ast.Expression:
        return ast.Column((self._expressions.part(column_name(result.item, self._translation.reader)),))

    def _grouped(self, node: ast.Expression, results: Sequence[_Result], place: Place) -> ast.Expression:
        key: ast.Expression = self._expressions.rewritten(node, place)
        if isinstance(node, ast.Column) and isinstance(key, ast.Literal):  # a constant would be read as a position
            return ast.Literal(1 + [one.item.expression for one in results].index(key))
        return key

    def _with_order(self, node: ast.Select, results: Sequence[_Result], place: Place) -> ast.Select:
        expressions = self._expressions

        def key(one: ast.Expression) -> ast.Expression:
            result = _with_name(results, one.parts[0]) if isinstance(one, ast.Column) and not one.parts[1:] else None
            is_plain = (
                result is not None and result.item.alias is None and isinstance(result.item.expression, ast.Column)
            )
            if result is None or is_plain:
                made: ast.Expression = expressions.rewritten(one, place) if result is None else result.item.expression
                return made
            names = [column_name(each.item, self._translation.reader).lower() for each in results]
            at = results.index(result)
            return self._by_name(result) if names.count(names[at]) == 1 else ast.Literal(at + 1)

        outside = replace(place, sources=Sources(outer=place.sources.outer), alias=None)
        made: ast.Select = changed(
            node,
            order_by=tuple([expressions.order(one, key(one.expression)) for one in node.order_by]),
            distinct_on=tuple(map(key, node.distinct_on)),
            limit=node.limit and expressions.rewritten(node.limit, outside),
            offset=node.offset and expressions.rewritten(node.offset, outside),
        )
        return made

    # ── FROM ──────────────────────────────────────────────────────────────────────────────────────────────────

    def _from(self, node: ast.FromItem, before: Sources, named: _Named) -> tuple[ast.FromItem, Sources]:
        """Return a part of FROM, and its sources. ``before`` has the sources to its left, for LATERAL."""
        match node:
            case ast.Source(joins=joins) if joins:
                steps = [
                    ast.JoinStep(
                        "LEFT" if one.left else "INNER", ast.Source(one.namespace, alias=one.alias), one.condition
                    )
                    for one in joins
                ]
                return self._from(
                    ast.Joined(changed(node, joins=(), as_of=None), tuple(steps), node.as_of), before, named
                )
            case ast.Joined():
                return self._joined(node, before, named)
            case ast.Source():
                name, source = self._table(node, named)
                node = changed(node, namespace=name, alias=ast.Name(source.shown) if source.is_unique else node.alias)
            case ast.Sampled():
                table, sources = self._from(node.table, before, named)
                place = self._place(Sources(outer=before.outer), named)
                percent = self._expressions.rewritten(node.percent, place)
                seed = node.seed and self._expressions.rewritten(node.seed, place)
                return changed(node, table=table, percent=percent, seed=seed), sources
            case ast.Derived():
                node, source = self._derived(node, before if node.lateral else before.outer, named)
            case ast.TableFunction():
                node, source = self._function(node, self._place(before, named))
            case _:
                raise AssertionError("a view reads no file")
        alias = getattr(node, "alias", None)
        return changed(node, alias=alias and self._expressions.name(alias.text)), Sources.of(source)

    def _derived(self, node: ast.Derived, outer: Sources | None, named: _Named) -> tuple[ast.Derived, Source]:
        select, columns = self._query(node.select, outer, named)
        alias = node.alias
        if alias is None:  # PostgreSQL needs a name, and so does a column with that of its source
            self._unnamed += 1
            alias = ast.Name(f"subquery_{self._unnamed}")
        source = _of_columns(alias, _renamed(columns, node.columns))
        return ast.Derived(select, alias, self._names(node.columns), node.lateral), source

    def _table(self, node: ast.Source, named: _Named) -> tuple[ast.Name, Source]:
        name = node.namespace.text
        if name.lower() in named and not isinstance(name, BesideWith) and not node.members:
            shown, columns = named[name.lower()]
            is_renamed = shown.lower() != name.lower()
            source = _of_columns(node.alias or ast.Name(name if is_renamed else shown), columns)
            if is_renamed and node.alias is None:
                source.shown = shown
            return self._expressions.name(shown), source
        if (table := self._tables.get(name)) is None:
            schema, _, own = name.rpartition(".")
            is_catalog = schema in ("pg_catalog", "information_schema")
            source = _of_columns(node.alias or ast.Name(own if is_catalog else name), None)
            return node.namespace if is_catalog else self._expressions.name(name), source
        if table.fields is None or node.members:
            source = _of_columns(node.alias or node.namespace, None)
        else:
            source = Source.of_table((node.alias or node.namespace).text, table.seen)
            source.is_narrowed = 0 < len(table.seen) < len(table.fields)
            source.present = table.present
            self.read.append((table.name, source))
        if id(node) in self._aliases:
            source.shown = self._aliases[id(node)]
            source.is_unique = True
        elif table.name != name and node.alias is None:
            self._show_renamed(source, table.name)
        return self._expressions.relation(table.name), source

    def _show_renamed(self, source: Source, name: str) -> None:
        """Give a source the present name of its table. If the query uses that for something else, add a number."""
        own = own_name(name)
        source.shown = name
        if self._taken.count(own.lower()) > 1 or own.lower() in RESERVED:
            source.shown = self._unused(own)
            source.is_unique = True

    def _unused(self, name: str) -> str:
        numbered = (f"{name}_{number}" for number in count(1))
        chosen = next(one for one in numbered if one.lower() not in self._taken)
        self._taken.append(chosen.lower())
        return chosen

    def _function(self, node: ast.TableFunction, place: Place) -> tuple[ast.TableFunction, Source]:
        call = with_operands(node.call, lambda one: self._expressions.rewritten(one, place))
        name = (node.alias or ast.Name(call.name)).text
        function = functions.find(call.name)
        own = (*function.columns,) if isinstance(function, RowFunction) and function.columns else (call.name,)
        types = [self._type(one) for one in call.arguments]
        if node.definitions:
            columns = [(one.name.text, type_named(one.type)) for one in node.definitions]
        elif call.name == "unnest":
            columns = [(call.name, one.element or UNKNOWN) for one in types]
        else:
            columns = [(one, _type_of_rows(call.name, one, types)) for one in own]
        source = Source(name, {})
        if len(columns) == 1 and not node.definitions:
            source.item = columns[0][0]
            columns = [(name if node.alias else source.item, columns[0][1])]
        source.columns = dict(_renamed(columns + [("ordinality", BIGINT)] * node.ordinality, node.columns) or ())
        definitions = tuple([changed(one, name=self._expressions.name(one.name.text)) for one in node.definitions])
        return changed(node, call=call, columns=self._names(node.columns), definitions=definitions), source

    def _joined(self, node: ast.Joined, before: Sources, named: _Named) -> tuple[ast.Joined, Sources]:
        first, left = self._from(node.first, before, named)
        steps = []
        for step in node.steps:
            visible = replace(before.joined(left, ",", ()), outer=before.outer)
            source, right = self._from(step.source, visible, named)
            shared = [one.text for one in step.using]
            if step.natural:
                others = {name.lower() for name, _ in right.columns}
                shared = list(dict.fromkeys([name for name, _ in left.columns if name.lower() in others]))
            shared = [_declared(left, name) for name in shared]
            both = replace(left.joined(right, ",", ()), outer=before.outer)
            condition = self._expressions.condition(step.condition, self._place(both, named))
            if step.natural and not shared:
                condition = ast.Literal(True)
            using = tuple(map(self._expressions.name, shared))
            if shared and any(one.present for one in both.members):  # the two sides may have different names now
                condition = self._equal(left, right, shared, self._place(both, named))
                using = ()
            steps.append(ast.JoinStep(step.kind, source, condition, using, alias=step.alias if using else None))
            left = left.joined(right, step.kind, shared)
            if step.alias is not None:
                left.shared |= {(step.alias.text, name): left.merged[name.lower()] for name in shared}
        return ast.Joined(first, tuple(steps), node.as_of), left

    def _equal(self, left: Sources, right: Sources, shared: Sequence[str], place: Place) -> ast.Expression:
        """Return the condition of USING."""
        terms = []
        for name in shared:
            own, other = [self._expressions.merged(side.find([name]), place) for side in (left, right)]
            terms.append(ast.Compare("=", own, other))
        return terms[0] if len(terms) == 1 else ast.And(tuple(terms))


def _declared(sources: Sources, name: str) -> str:
    references: Sequence[Reference] = sources.find([name])
    return references[0].column if references else name


def _with_name(results: Sequence[_Result], part: str) -> _Result | None:
    name = exact(part)
    same = [one for one in results if one.name == name] or [one for one in results if one.name.lower() == name.lower()]
    return same[0] if same else None


def _renamed(columns: Columns | None, names: Sequence[ast.Name]) -> Columns | None:
    if columns is None:
        return None
    return [(names[at].text if at < len(names) else name, sql) for at, (name, sql) in enumerate(columns)]


def _of_columns(name: ast.Name | None, columns: Columns | None) -> Source:
    """Return a subquery as a source. Its columns are not known if a star has stayed, or two have the same name."""
    is_open = columns is None or len(dict(columns)) < len(columns)
    return Source(name.text if name else "", dict(columns or ()), is_open=is_open)


def _type_of_rows(function: str, column: str, arguments: Sequence[SqlType]) -> SqlType:
    if function == "regexp_matches":
        return TEXT.array
    if function == "generate_series":
        return arguments[0]
    return JSONB if column == "value" and not function.endswith("_text") else UNKNOWN
