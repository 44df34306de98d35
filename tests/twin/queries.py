"""Generate queries that have one right answer: joins, groups, windows, set operations, subqueries and WITH."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from kvql.language.functions import Kind
from tests.twin.aggregates import DIRECTIONS, Aggregates
from tests.twin.expressions import COMPARISONS, Expressions, label_of
from tests.twin.model import ALIASES, COLUMN_NAMES, Column, Dice, Scope, Source, Table
from tests.twin.tree import Sql, Trait, joined, labels, listed, optional, rewritten, sql, traits
from tests.twin.vocabulary import FAMILIES, family, is_ordered, narrower

_JOINS: Final = ("JOIN", "JOIN", "INNER JOIN", "LEFT JOIN", "LEFT JOIN", "LEFT OUTER JOIN", "RIGHT JOIN", "FULL JOIN")
_LOCKS: Final = (" FOR UPDATE", " FOR SHARE", " FOR NO KEY UPDATE SKIP LOCKED", " FOR KEY SHARE NOWAIT")
_SET_OPERATIONS: Final = (
    "UNION",
    "UNION ALL",
    "UNION ALL",
    "INTERSECT",
    "INTERSECT ALL",
    "EXCEPT DISTINCT",
    "EXCEPT ALL",
)


class Query(NamedTuple):
    sql: Sql
    columns: list[Column]


class Queries:
    def __init__(self, dice: Dice) -> None:
        self.dice = dice
        self.expressions = Expressions(dice, self._subquery)
        self.aggregates = Aggregates(self.expressions)
        self.budget = 0
        """The number of inner queries that the current statement may still get."""

    def statement(self, tables: Sequence[Table]) -> Sql:
        self.budget = self.dice.pick((0, 0, 1, 1, 1, 2))
        make = self.dice.weighted(
            {self._any_query: 13, self._groups: 1.5, self._top_rows: 2, self._star: 1, self._unnamed: 0.7}
        )
        return make(Scope(tables=tables))

    def _any_query(self, outer: Scope) -> Sql:
        return self.query(outer, is_top=True).sql

    def of_pair(self) -> Sql:
        """Return a query that brings together two types of one family, whose columns have nearly equal values."""
        dice = self.dice
        first, second = dice.some(dice.pick((FAMILIES[0], FAMILIES[0][3:], *FAMILIES)), 2, 2)
        cells = [self.expressions.constant(first) for _ in range(3)]
        others = [sql("(", one, f")::{second}", label=f"{first}::{second}") for one in cells[:2]]
        others.append(self.expressions.constant(second))
        lists = [listed(sql("(", one, ")") for one in column) for column in (cells, others)]
        head = sql("WITH a (x) AS (VALUES ", lists[0], "), b (x) AS (VALUES ", lists[1], ") ")
        operator = dice.pick(COMPARISONS)
        forms = (
            f"SELECT * FROM a {dice.pick(_JOINS)} b ON a.x = b.x",
            f"SELECT * FROM a {dice.pick(_JOINS)} b USING (x)",
            f"SELECT * FROM a, b WHERE a.x {operator} b.x",
            f"SELECT x, x {dice.pick(('IN', 'NOT IN', f'{operator} ANY', f'{operator} ALL'))} (SELECT x FROM b) FROM a",
            f"SELECT x FROM a WHERE {dice.pick(('', 'NOT '))}EXISTS (SELECT FROM b WHERE a.x {operator} b.x)",
            f"SELECT x, x {operator} ANY (ARRAY(SELECT x FROM b)) FROM a",
            f"SELECT x FROM a {dice.pick(_SET_OPERATIONS)} SELECT x FROM b",
            "SELECT count(*) FROM (SELECT x FROM a UNION ALL SELECT x FROM b) AS s GROUP BY x",
            "SELECT count(DISTINCT y) FROM a, b, LATERAL (VALUES (a.x), (b.x)) AS s (y)",
            "SELECT a.x, b.x, CASE a.x WHEN b.x THEN 1 END, nullif(a.x, b.x), greatest(a.x, b.x) FROM a, b",
        )
        number = dice.random.randrange(len(forms))
        return sql(head, forms[number], label=f"pair {number}({first}, {second})", traits=Trait.CHOOSES)

    def _groups(self, outer: Scope) -> Sql:
        return self.select(outer, shape="groups", is_whole=True).sql

    def _top_rows(self, outer: Scope) -> Sql:
        """Sort by expressions that need not be selected. A bare name there means a result's column first."""
        dice = self.dice
        from_clause, sources = self.from_clause(outer)
        scope = self.inside(sources, outer)
        columns, select_list = self._named(self._items(scope._replace(tables=()), None, [], has_sets=False))
        key = self.expressions.of(self.expressions.near_type(scope), scope, dice.pick((0, 0, 1)))
        first = self.aggregates.sort_key(key) if key.parts else None
        if dice.chance(0.3):
            first = sql(dice.pick(columns).name, dice.pick(DIRECTIONS))
        keys = sql(first and optional(first, ", "), self.aggregates.total_order(scope))
        lock = dice.maybe(0.1, lambda: optional(dice.pick(_LOCKS), label="FOR UPDATE"))
        limit = dice.maybe(
            0.7, lambda: optional(dice.pick((" LIMIT 1", " LIMIT 3", " OFFSET 1 LIMIT 2", " FETCH NEXT ROW ONLY")))
        )
        order = optional(" ORDER BY ", keys, limit, label="ORDER BY expression", traits=Trait.ORDERED)
        return sql("SELECT ", select_list, from_clause, self.where(scope), order, lock, type="query")

    def _star(self, outer: Scope) -> Sql:
        from_clause, sources = self.from_clause(outer)
        stars = self.dice.some(["*", "*", *[f"{one.alias}.*" for one in sources]], 1, 2)
        return sql("SELECT ", listed(stars), from_clause, self.where(self.inside(sources, outer)), label="star")

    def _unnamed(self, outer: Scope) -> Sql:
        """Read a subquery whose columns have no names of their own, or equal ones."""
        from_clause, sources = self.from_clause(outer)
        scope = self.inside(sources, outer)
        items = [self.expressions.of(self.expressions.near_type(scope), scope, 1) for _ in self.dice.times(2, 3)]
        result = self.dice.pick(("*", "DISTINCT *", "count(DISTINCT s)", "s", "count(s)"))
        inner = sql("SELECT ", listed(items), from_clause)
        return sql(f"SELECT {result} FROM (", inner, ") AS s", label=f"unnamed columns: {result}", traits=Trait.CHOOSES)

    def _spend(self) -> bool:
        self.budget -= 1
        return self.budget >= 0

    def inside(self, sources: Sequence[Source], outer: Scope) -> Scope:
        return Scope(sources, outer if outer.sources else outer.outer, tables=outer.tables if self.budget > 0 else ())

    def query(self, outer: Scope, types: Sequence[str] | None = None, *, is_top: bool = False) -> Query:
        """Return a query with columns of these types, or of any."""
        dice = self.dice
        head = None
        if dice.chance(0.15) and self._spend():
            head, outer = self.with_clause(outer)
        if dice.chance(0.18) and self._spend():
            body = self._set_operation(outer, types)
        else:
            body = self.select(outer, types)
        tail = self._order(body.columns, is_top) if dice.chance(0.4 if is_top else 0.15) else None
        return Query(sql(head, body.sql, tail, type="query"), body.columns)

    def _order(self, columns: Sequence[Column], is_top: bool) -> Sql | None:
        """Sort by all columns, so that only equal rows are peers."""
        dice = self.dice
        if not all(is_ordered(one.type) for one in columns):
            return None
        names = [one.name for one in columns]
        keys = [name if names.count(name) == 1 and dice.chance(0.5) else str(at) for at, name in enumerate(names, 1)]
        dice.random.shuffle(keys)
        order = joined(key + dice.pick(DIRECTIONS) for key in keys)
        count, skipped = dice.pick("0112235"), dice.pick("0112")
        limits = (
            f" LIMIT {count}",
            f" LIMIT {count}",
            f" LIMIT {count} OFFSET {skipped}",
            f" OFFSET {skipped}",
            f" OFFSET {skipped} ROWS FETCH FIRST {count} ROWS ONLY",
            f" FETCH FIRST {count} ROWS WITH TIES",
            dice.pick((" LIMIT ALL", " LIMIT NULL", " LIMIT (SELECT 2)")),
        )
        limit = dice.maybe(0.5 if is_top else 0.9, lambda: optional(dice.pick(limits), label="LIMIT"))
        own = Trait.CHOOSES | Trait.ORDERED if is_top else Trait.CHOOSES
        return optional(" ORDER BY ", order, limit, label="ORDER BY", traits=own)

    def _subquery(self, scope: Scope, types: Sequence[str], is_single: bool) -> Sql:
        self._spend()
        if not is_single:
            return self.query(scope, types).sql
        if self.dice.chance(0.5):
            return self.select(scope, types, shape="total").sql
        order = f" ORDER BY 1{self.dice.pick(DIRECTIONS)} LIMIT 1"
        return sql(self.select(scope, types).sql, order, traits=Trait.CHOOSES)

    def _set_operation(self, outer: Scope, types: Sequence[str] | None) -> Query:
        dice = self.dice
        left = self.select(outer, types)
        text, columns = left.sql, left.columns
        for _ in range(dice.pick((1, 1, 1, 2))):
            others = []
            for column in columns:
                kin = narrower(column.type) if types else family(column.type)
                others.append(dice.pick(kin) if dice.chance(0.4) else column.type)
            if dice.chance(0.25):
                right = sql("(", self.query(outer, others).sql, ")")
            else:
                right = self.values(outer, others) if dice.chance(0.15) else self.select(outer, others).sql
            operation = dice.pick(_SET_OPERATIONS) if all(map(is_ordered, others)) else "UNION ALL"
            text = sql(text, f" {operation} ", right, type="query", label=operation, traits=Trait.CHOOSES)
            columns = [_common(column, other) for column, other in zip(columns, others, strict=True)]
        return Query(text, columns)

    def values(self, outer: Scope, types: Sequence[str]) -> Sql:
        count = self.dice.random.randint(1, 4)
        columns = [self.expressions.alike(type, Scope(), 0, count) for type in types]
        rows = [sql("(", joined(row), ")") for row in zip(*columns, strict=True)]
        return sql("VALUES ", listed(rows), type="query", label="VALUES")

    # ── WITH ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def with_clause(self, outer: Scope) -> tuple[Sql, Scope]:
        """Return the clause, and a scope that prefers its query. The name can hide a table."""
        dice = self.dice
        name = dice.pick(ALIASES)
        others = [one for one in outer.tables if one.name != name]
        if dice.chance(0.3) and others:
            word, query = "WITH RECURSIVE", self._recursive(name, outer._replace(tables=others))
        else:
            word, query = "WITH", self.query(outer)
        names, columns = self._renamed(query.columns, is_needed=word != "WITH")
        if word != "WITH":
            names, columns = f" ({', '.join(one.name for one in query.columns)})", query.columns
        hint = dice.pick(("", "", "", "MATERIALIZED ", "NOT MATERIALIZED "))
        clause = optional(f"{word} {name}{names} AS {hint}(", query.sql, ") ", label=word)
        return clause, outer._replace(tables=[*others, *[Table(name, columns)] * 3])

    def _recursive(self, name: str, outer: Scope) -> Query:
        dice = self.dice
        type = dice.type()
        type = type if is_ordered(type) else "int4"
        columns = [Column("depth", "int4"), Column(dice.pick(COLUMN_NAMES), type)]
        table, source = self.table(dice.pick(outer.tables), [name])
        start = self.expressions.of(type, Scope([source]), 0)
        sources = [Source(name, columns)]
        join = None
        if dice.chance(0.5):
            sources.append(source)
            join = sql(" JOIN ", table, " ON ", self.link(Scope(sources), sources[:1], source))
        step = self.expressions.of(type, Scope(sources), 1)
        union = dice.pick(("UNION", "UNION ALL"))
        first = sql("SELECT 1, (", start, f")::{type} FROM ", table)
        rest = sql(f"SELECT {name}.depth + 1, (", step, f")::{type} FROM {name}", join, f" WHERE {name}.depth < 3")
        return Query(sql(first, f" {union} ", rest, traits=Trait.CHOOSES), columns)

    # ── FROM ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _renamed(self, columns: Sequence[Column], *, is_needed: bool = False) -> tuple[str, list[Column]]:
        """Return a list of new names for the columns, or no list."""
        names = [one.name for one in columns]
        if not is_needed and len(set(names)) == len(names) and self.dice.chance(0.8):
            return "", [*columns]
        names = []
        for _ in columns:
            names.append(self.dice.fresh(COLUMN_NAMES, names))
        return f" ({', '.join(names)})", [Column(name, one.type) for name, one in zip(names, columns, strict=True)]

    def table(self, table: Table, taken: Sequence[str]) -> tuple[Sql, Source]:
        dice = self.dice
        label = "view" if table.is_view else ""
        if table.name not in taken and dice.chance(0.5):
            prefix = dice.pick(("public.", "ONLY ")) if table in dice.tables and dice.chance(0.05) else ""
            source = Source(table.name, table.columns, table.key, table.former_names)
            return sql(prefix, table.name, type="table", label=label), source
        alias = dice.fresh(ALIASES, taken)
        if dice.chance(0.06):
            names, columns = self._renamed(table.columns, is_needed=True)
            return sql(f"{table.name} AS {alias}{names}", label="column aliases"), Source(alias, columns)
        word = " " if len(alias) == 1 and dice.chance(0.5) else " AS "
        source = Source(alias, table.columns, table.key, table.former_names)
        return sql(table.name, word, alias, type="table", label=label), source

    def source(self, outer: Scope, earlier: Sequence[Source], *, is_lateral: bool = False) -> tuple[Sql, Source]:
        dice = self.dice
        taken = [one.alias for one in earlier]
        alias = dice.fresh(ALIASES, taken)
        visible = Scope(earlier, outer, tables=outer.tables) if is_lateral else outer
        if outer.tables and dice.chance(0.7 if is_lateral else 0.2) and self._spend():
            query = self.query(visible)
            names, columns = self._renamed(query.columns)
            word = "LATERAL " if is_lateral else ""
            return sql(word, "(", query.sql, f") AS {alias}{names}", label=f"{word}subquery"), Source(alias, columns)
        if dice.chance(0.8 if is_lateral else 0.04):
            return self.function_source(visible._replace(tables=()), alias)
        if not outer.tables or dice.chance(0.08):
            types = [dice.type() for _ in dice.times(1, 2)]
            names, columns = self._renamed([Column("", type) for type in types], is_needed=True)
            return sql("(", self.values(outer, types), f") AS {alias}{names}"), Source(alias, columns)
        return self.table(dice.pick(outer.tables), taken)

    def function_source(self, scope: Scope, alias: str) -> tuple[Sql, Source]:
        dice = self.dice
        overload = self.expressions.overload(Kind.ROWS)
        if dice.chance(0.5 - dice.wild / 2):
            overload = dice.choose(dice.vocabulary.overloads[dice.pick(("unnest", "generate_series"))])
        call = self.expressions.call(overload, scope, 0)
        if "populate" in overload.name:
            # the first argument must be the row of a table
            table = dice.pick(dice.tables)
            members = [
                sql(f"'{one.name.strip(chr(34))}', ", self.expressions.constant(one.type)) for one in table.columns
            ]
            document = sql("jsonb_build_object(", listed(dice.some(members, 1, 3)), ")")
            if overload.name.endswith("set"):
                document = sql("jsonb_build_array(", document, ")")
            arguments = sql(f"NULL::{table.name}, ", document, f"::{overload.parameters[1]}")
            return sql(f"{overload.name}(", arguments, f") AS {alias}", label=label_of(overload)), Source(
                alias, table.columns
            )
        if getattr(overload.record, "has_open_columns", False):
            columns = [Column(name, dice.pick(("int4", "text", "jsonb", "numeric"))) for name in ("a", "b")]
            definitions = ", ".join(f"{one.name} {one.type}" for one in columns)
            return sql(call, f" AS {alias} ({definitions})"), Source(alias, columns)
        if overload.name == "unnest" and dice.chance(0.2):
            arrays = [self.expressions.of(dice.type().removesuffix("[]") + "[]", scope, 0) for _ in range(2)]
            names, columns = self._renamed([Column("", one.type[:-2]) for one in arrays], is_needed=True)
            return sql("unnest(", joined(arrays), f") AS {alias}{names}", label="unnest(two)"), Source(alias, columns)
        if call.type == "record":
            columns = [Column(name, "text") for name in getattr(overload.record, "columns", ())][:1]
            return sql(call, f" AS {alias}"), Source(alias, columns)
        columns = [Column(alias, call.type)]
        if dice.chance(0.25):
            return sql(call, f" AS {alias}"), Source(alias, columns)
        has_numbers = dice.chance(0.4)
        names, columns = self._renamed(columns + [Column("", "int8")] * has_numbers, is_needed=True)
        return sql(call, " WITH ORDINALITY" if has_numbers else "", f" AS {alias}{names}"), Source(alias, columns)

    def link(self, scope: Scope, earlier: Sequence[Source], new: Source, operator: str = "") -> Sql:
        """Compare a column of a new source with one of the earlier sources."""
        pairs = [
            ((source, one), (new, other))
            for source in earlier
            for one in source.columns
            for other in new.columns
            if other.type in family(one.type) and is_ordered(one.type) and source.alias != new.alias
        ]
        if not pairs:
            return sql("true", type="bool") if operator else self.expressions.condition(scope, 0)
        left, right = self.dice.some([self.expressions.reference(scope, *one) for one in self.dice.pick(pairs)], 2, 2)
        if not operator:
            operator = "=" if self.dice.chance(0.7) else self.dice.pick((*COMPARISONS, "IS NOT DISTINCT FROM"))
        return sql(left, f" {operator} ", right, type="bool", label=f"link {operator}({left.type}, {right.type})")

    def from_clause(self, outer: Scope) -> tuple[Sql, list[Source]]:
        dice = self.dice
        first, source = self.source(outer, [])
        parts, sources = [first], [source]
        if outer.tables and dice.chance(0.06):
            parts.append(self._nested_join(outer, sources))
        for _ in range(dice.pick((0, 0, 0, 1, 1, 1, 2) if not outer.sources else (0, 0, 0, 1))):
            is_lateral = dice.chance(0.15)
            item, new = self.source(outer, sources, is_lateral=is_lateral)
            word = dice.pick(_JOINS[:-2] if is_lateral else _JOINS)
            shared = _shared_names(sources, new)
            if dice.chance(0.12):
                parts.append(optional(" CROSS JOIN ", item, label="CROSS JOIN"))
            elif shared and dice.chance(0.08):
                parts.append(optional(f" NATURAL {word} ", item, label=f"NATURAL {word}", traits=Trait.CHOOSES))
            elif shared and dice.chance(0.35):
                names = dice.some(shared, 1, 2)
                using = sql(" USING (", listed(names), ")")
                new = new._replace(merged=_merged(names, [*sources, new]))
                parts.append(optional(f" {word} ", item, using, label=f"{word} USING", traits=Trait.CHOOSES))
            else:
                scope = self.inside([*sources, new], outer)
                conditions = [self.link(scope, sources, new, "=" if word == "FULL JOIN" else "")]
                if dice.chance(0.3):
                    conditions.append(self.expressions.condition(scope, 1))
                parts.append(optional(f" {word} ", item, " ON ", listed(conditions, " AND "), label=word))
            sources.append(new)
        if dice.chance(0.08):
            item, new = self.source(outer, sources, is_lateral=dice.chance(0.4))
            parts.append(optional(", ", item, label="comma join"))
            sources.append(new)
        return sql(" FROM ", *parts), sources

    def _nested_join(self, outer: Scope, sources: list[Source]) -> Sql:
        """Join the sources with a join of two tables, and add these to them."""
        items = []
        for _ in range(2):
            item, source = self.table(self.dice.pick(outer.tables), [one.alias for one in sources])
            items.append(item)
            sources.append(source)
        inner = self.link(Scope(sources[-2:]), sources[-2:-1], sources[-1], "=")
        link = self.link(Scope(sources), sources[:-2], self.dice.pick(sources[-2:]), "=")
        join = sql("(", items[0], f" {self.dice.pick(_JOINS)} ", items[1], " ON ", inner, ")")
        return optional(f" {self.dice.pick(_JOINS)} ", join, " ON ", link, label="nested join")

    def where(self, scope: Scope, probability: float = 0.5) -> Sql | None:
        conditions = []
        if scope.outer is not None and scope.outer.terms is None and self.dice.chance(0.7):
            hidden = [one.alias for one in scope.sources]
            visible = [one for one in scope.outer.sources if one.alias not in hidden]
            conditions.append(self.link(scope, visible, self.dice.pick(scope.sources)))
            probability /= 2
        if self.dice.chance(probability):
            conditions.append(self.expressions.condition(scope, self.dice.pick((1, 1, 2))))
        return optional(" WHERE ", listed(conditions, " AND "), label="WHERE") if conditions else None

    # ── SELECT ────────────────────────────────────────────────────────────────────────────────────────────────────

    def select(
        self, outer: Scope, types: Sequence[str] | None = None, shape: str = "", *, is_whole: bool = False
    ) -> Query:
        """With ``is_whole``, the statement has nothing around this SELECT, and does not sort its result."""
        dice = self.dice
        shape = shape or dice.weighted({"plain": 10, "groups": 3.5, "total": 1.5, "windows": 2.5})
        from_clause, sources = self.from_clause(outer)
        rows = scope = self.inside(sources, outer)
        where = self.where(scope)
        if shape == "plain" and types is None and len(sources) == 1 and dice.chance(0.15):
            star = dice.pick(("*", f"{sources[0].alias}.*"))
            return Query(sql(f"SELECT {star}", from_clause, where, type="query"), [*sources[0].columns])
        group = having = None
        preferred: list[Sql] = []
        if shape in ("groups", "total"):
            keys, group = self._group_by(rows, is_whole) if shape == "groups" else ([], None)
            totals = [self.aggregates.aggregate(rows, type) for type in types or [""] * dice.random.randint(1, 2)]
            preferred = [*keys, *totals]
            scope = rows._replace(terms=preferred, tables=())
            having = dice.maybe(
                0.25, lambda: optional(" HAVING ", self.expressions.condition(scope, 1), label="HAVING")
            )
            if shape == "total" and types and totals[0].type != types[0]:
                # without an aggregate in the list, only this makes one row
                group = sql(" GROUP BY ()")
        named: list[Sql] = []
        # grouping sets make rows that no order can tell apart
        if shape == "windows" or (group and group.label == "GROUP BY" and dice.chance(0.15)):
            windows = [self.aggregates.window(scope, named) for _ in range(dice.pick((1, 1, 2)))]
            may_repeat = scope.terms is None and not all(one.key for one in sources)
            if may_repeat and all(Trait.FIXED in traits(one) for one in windows):
                del windows[1:]  # two orders can give equal rows their places in different ways
            preferred = [*preferred, *windows]
        items = self._items(scope, types, preferred)
        window = optional(" WINDOW ", listed(named)) if named else None
        columns, select_list = self._named(items)
        if shape == "groups" and group and types is None and dice.chance(0.3):
            group = self._by_results(group, items, columns)
        clauses = sql(select_list, from_clause, where, group, having, window)
        if is_whole:
            return Query(sql("SELECT ", clauses, type="query"), columns)
        return Query(self._distinct(clauses, items, can_choose=shape == "plain"), columns)

    def _by_results(self, group: Sql, items: Sequence[Sql], columns: Sequence[Column]) -> Sql:
        """Let GROUP BY name its keys by their numbers or names in the SELECT list."""
        changes: dict[Sql, Sql | None] = {}
        for number, (item, column) in enumerate(zip(items, columns, strict=True), 1):
            changes[item] = sql(self.dice.pick((str(number), column.name)), label="GROUP BY result")
        return rewritten(group, changes)

    def _distinct(self, clauses: Sql, items: list[Sql], *, can_choose: bool) -> Sql:
        dice = self.dice
        if not all(is_ordered(one.type) for one in items) or dice.chance(0.85):
            return sql("SELECT ", clauses, type="query")
        if can_choose and len(items) > 1 and dice.chance(0.4):
            order = ", ".join(f"{at}{dice.pick(DIRECTIONS)}" for at in range(1, len(items) + 1))
            chosen = sql("(SELECT DISTINCT ON (1) ", clauses, f" ORDER BY {order})")
            return sql("SELECT * FROM ", chosen, " AS chosen", type="query", label="DISTINCT ON", traits=Trait.CHOOSES)
        return sql("SELECT ", optional("DISTINCT ", label="DISTINCT", traits=Trait.CHOOSES), clauses, type="query")

    def _items(
        self, scope: Scope, types: Sequence[str] | None, preferred: list[Sql], *, has_sets: bool = True
    ) -> list[Sql]:
        dice = self.dice
        expressions = self.expressions
        if types is not None:
            items = []
            for type in types:
                fitting = [one for one in preferred if one.type == type]
                items.append(fitting[-1] if fitting else expressions.of(type, scope, dice.pick((0, 0, 1))))
            return items
        items = [*preferred]
        for _ in dice.times(0, 1) if scope.terms is not None else dice.times(1, 3):
            items.append(expressions.of(expressions.near_type(scope, ordered=False), scope, dice.pick((0, 0, 1, 2))))
        if has_sets and not preferred and dice.chance(0.05):
            overload = dice.choose(dice.vocabulary.overloads[dice.pick(("unnest", "generate_series"))])
            items.append(expressions.call(overload, scope._replace(tables=()), 0))
        return items

    def _named(self, items: Sequence[Sql]) -> tuple[list[Column], Sql]:
        columns: list[Column] = []
        parts = []
        for item in items:
            taken = [one.name for one in columns]
            is_column = len(item.parts) == 1 and isinstance(item.parts[0], str)
            name = str(item).rpartition(".")[2] if is_column else ""
            if name and name not in taken and self.dice.chance(0.7):
                parts.append(sql(item))
            else:
                name = self.dice.fresh(COLUMN_NAMES, taken)
                is_label = len(name) == 1 and self.dice.chance(0.5)
                parts.append(sql(item, f" {name}" if is_label else f" AS {name}"))
            columns.append(Column(name, item.type))
        return columns, listed(parts)

    def _group_by(self, scope: Scope, is_whole: bool) -> tuple[list[Sql], Sql]:
        dice = self.dice
        inner = scope._replace(outer=None, tables=())
        form = dice.weighted({"": 7, "ROLLUP": 1, "CUBE": 1, "GROUPING SETS": 1})
        keys = []
        for _ in dice.times(1, 2):
            key = self.expressions.of(self.expressions.near_type(inner), inner, dice.pick((0, 0, 0, 1)))
            may_fold = any(label.startswith(("CASE", "coalesce", "AND", "OR", "precedence")) for label in labels(key))
            if form and (may_fold or not is_whole):
                # when PostgreSQL sorts or converts a constant, it forgets that a grouping set can make it NULL;
                # and its planner decides whether alternatives become a constant
                key = self.expressions.column(inner) or key
            # a bare constant would be the number of a column
            keys.append(key if key.parts else sql("(", key, f")::{key.type}", type=key.type))
        keyed = [one for one in scope.sources if one.key]
        if not form and keyed and dice.chance(0.2):
            # the primary key decides all other columns of its table
            source = dice.pick(keyed)
            keys = [sql(f"{source.alias}.{one.name}", type=one.type) for one in dice.some(source.columns, 1, 2)]
            return keys, sql(
                " GROUP BY ", ", ".join(f"{source.alias}.{name}" for name in source.key), label="GROUP BY key"
            )
        if not form:
            return keys, sql(" GROUP BY ", listed(keys), label="GROUP BY", traits=Trait.CHOOSES)
        # PostgreSQL takes two results with the same expression for different keys
        keys = [*{str(one).rpartition(".")[2]: one for one in keys}.values()]
        sets = keys
        if form == "GROUPING SETS":
            sets = [sql("(", joined(keys), ")"), sql("(", keys[-1], ")"), sql("()")]
        clause = sql(f" GROUP BY {form} (", listed(sets), ")", label=form, traits=Trait.CHOOSES)
        if dice.chance(0.5):
            keys = [*keys, sql("grouping(", joined(keys), ")", type="int4", label="grouping(any)")]
        return keys, clause


def _shared_names(earlier: Sequence[Source], new: Source) -> list[str]:
    """Return the names for USING: each is in one earlier source, with a type that can be compared."""
    columns = [one for source in earlier for one in source.columns]
    shared = []
    for column in new.columns:
        same = [one for one in columns if one.name == column.name]
        if len(same) == 1 and column.type in family(same[0].type) and is_ordered(column.type):
            shared.append(column.name)
    return shared


def _merged(names: Sequence[str], sources: Sequence[Source]) -> list[Column]:
    merged = []
    for name in names:
        left, right = (one for source in sources for one in source.columns if one.name == name)
        merged.append(_common(left, right.type))
    return merged


def _common(column: Column, other: str) -> Column:
    return column._replace(type=max(column.type, other, key=family(other).index))
