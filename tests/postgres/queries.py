"""Generate queries and changes. Each text goes to KVQL and PostgreSQL unchanged, except for ``Case.for_postgres``."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import count
from random import Random
from typing import NamedTuple

from tests.postgres.data import BOOL, INT, ITEMS, PREFS, STAMP, TABLES, TAGS, TEXT, TIME
from tests.postgres.expressions import JSON, SCALARS, SHOWN, Column, Expressions, Scope

_LINKS = (
    {"key", "customer", "name"}, {"key", "sku"}, {"id", "boss", "age", "amount", "stock"}, {"city"}, {"status", "kind"},
)  # fmt: skip
"""Columns that often have equal values."""
_EXPANDED = ("unnest({tags})", "jsonb_array_elements_text({tags})", "jsonb_object_keys({prefs})")
"""Items that return rows. The last cannot stand beside another, because the systems order members differently."""


class Case(NamedTuple):
    """A query, and the UPDATE or DELETE before it, if any. ``is_ordered`` is true if the order of its rows counts."""

    change: str
    query: str
    is_ordered: bool = False

    def for_postgres(self) -> tuple[str, str]:
        return _for_postgres(self.change), _for_postgres(self.query)


def _for_postgres(text: str) -> str:
    """Respell what KVQL has in addition: ``unnest`` and ANY for JSON arrays, and the fields of an item."""
    text = re.sub(r"unnest\((\w+\.items)\)", r"jsonb_array_elements(\1)", text)
    text = text.replace("unnest(", "jsonb_array_elements_text(")
    array = r"CASE WHEN \1 IS NOT NULL THEN ARRAY(SELECT jsonb_array_elements_text(\1)) END"
    text = re.sub(r"ANY \(((\w+\.)?tags)\)", f"ANY ({array})", text)
    text = re.sub(r"\b(item\d+)\.sku", r"(\1 ->> 'sku')", text)
    return re.sub(r"\b(item\d+)\.qty", r"(\1 ->> 'qty')::int", text)


class Source(NamedTuple):
    """The text of a part of FROM, and its columns."""

    text: str
    columns: Sequence[Column]
    bare: str = ""
    """A pattern for the qualifiers that a query may leave out if this is its only source."""


def case(seed: int, number: int) -> Case:
    generator = Queries(Random(f"{seed} {number}"))
    scope = Scope(depth=generator.pick((1, 1, 2, 2, 3)), nesting=generator.pick((0, 1, 1, 2, 2, 3)))
    if generator.chance(0.12):
        return generator.change(scope)
    kinds = generator.kinds((*SCALARS, *SCALARS, *JSON, SHOWN, SHOWN))
    is_ordered = set(kinds) <= set(SCALARS) and generator.chance(0.4)
    return Case("", generator.query(kinds, scope, is_ordered=is_ordered), is_ordered)


class Queries(Expressions):
    """All queries name their columns c1, c2 and so on."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._numbers = count(1)

    def name(self, prefix: str) -> str:
        return f"{prefix}{next(self._numbers)}"

    def kinds(self, choices: Sequence[str] = SCALARS) -> list[str]:
        return [self.pick(choices) for _ in range(self.random.randint(1, 3))]

    # ── queries ───────────────────────────────────────────────────────────────────────────────────────────────

    def query(self, kinds: Sequence[str], scope: Scope, *, is_ordered: bool = False, limit: str = "") -> str:
        head, sorts = "", set(kinds) <= set(SCALARS)
        if scope.nesting > 0 and self.chance(0.15):
            head, scope = self.with_clause(scope)
        limit = limit or (self.fill(" LIMIT «1¦2¦3¦5»«¦¦ OFFSET 1»", scope) if sorts and self.chance(0.15) else "")
        positions = [str(n) for n in range(1, len(kinds) + 1)]
        self.random.shuffle(positions)
        sorted_by: list[str] = []
        if SHOWN not in kinds and scope.nesting >= 0 and self.chance(0.12):
            body = self.combined(kinds, replace(scope, nesting=scope.nesting - 1))
        elif sorts and self.chance(0.07):
            body = self.select(kinds, scope, f"DISTINCT ON (c{positions[0]}) ")
            is_ordered = True
        elif self.chance(0.03):
            alias = self.name("t")
            body = f"SELECT {self.pick(('*', f'{alias}.*'))} FROM ({self.select(kinds, scope)}) {alias}"
        else:
            body = self.select(kinds, scope, "DISTINCT " * (SHOWN not in kinds and self.chance(0.14)), sorted_by)
        if is_ordered or limit:
            body += " " + self.order([*sorted_by, *[self.pick(("", "c")) + position for position in positions]])
        return head + body + limit

    def combined(self, kinds: Sequence[str], scope: Scope) -> str:
        def operand() -> str:
            return f"({self.query(kinds, scope)})" if self.chance(0.3) else self.select(kinds, scope)

        out = first = operand()
        for _ in range(self.pick((1, 1, 2))):
            operator = self.fill(" «UNION¦INTERSECT¦EXCEPT»«¦ ALL» ", scope)
            # unrelated queries seldom have rows in common
            is_related = "UNION" not in operator and set(kinds) <= set(SCALARS) and self.chance(0.6)
            order = self.order([str(n) for n in range(1, len(kinds) + 1)])
            out += operator + (
                f"(SELECT * FROM ({first}) {self.name('t')} {order} LIMIT 3)" if is_related else operand()
            )
        return out

    def with_clause(self, scope: Scope) -> tuple[str, Scope]:
        parts, recursive = [], self.chance(0.4)
        for number in range(self.pick((1, 1, 2))):
            name, inner = self.name("q"), replace(scope, nesting=scope.nesting - 1, depth=1)
            kinds = [INT, self.pick((INT, TEXT))] if recursive and not number else self.kinds()
            columns = [Column(f"c{n}", kind) for n, kind in enumerate(kinds, 1)]
            body = self.recursion(name, kinds[1], inner) if recursive and not number else self.query(kinds, inner)
            listed = f" ({', '.join(column.text for column in columns)})" if self.chance(0.3) else ""
            parts.append(f"{name}{listed} AS ({body})")
            scope = replace(scope, named=(*scope.named, (name, columns)))
        return f"WITH {'RECURSIVE ' * recursive}{', '.join(parts)} ", scope

    def recursion(self, name: str, kind: str, scope: Scope) -> str:
        """Return a recursion that ends because its first column counts up, or because UNION finds no new rows."""
        first, other, alias = self.table(), self.table(), self.name("r")
        start = self.expression(kind, replace(scope, columns=first.columns))
        own = [Column(f"{alias}.c1", INT), Column(f"{alias}.c2", kind)]
        source = f"{name} AS {alias}"
        if self.chance(0.6):
            source += f" JOIN {other.text} ON {self.link(own[1:], other.columns)}"
            own += other.columns
        if self.chance(0.3):
            union, step, value, end = "UNION", f"({alias}.c1 + 1) % 3", self.leaf(kind, Scope(own)), ""
        else:
            union, step, end = self.pick(("UNION", "UNION ALL")), f"{alias}.c1 + 1", f" WHERE {alias}.c1 < 3"
            value = self.expression(kind, replace(scope, columns=own))
        return (
            f"SELECT 1 AS c1, {start}::{kind} AS c2 FROM {first.text} "
            f"{union} SELECT {step}, {value}::{kind} FROM {source}{end}"
        )

    def select(
        self,
        kinds: Sequence[str],
        scope: Scope,
        distinct: str = "",
        sorted_by: list[str] | None = None,
        *,
        one_row: bool = False,
    ) -> str:
        """Return a SELECT without ORDER BY. It may add an expression for that clause to ``sorted_by``."""
        source = self.from_clause(scope)
        rows = scope = replace(scope, columns=source.columns)
        tail = self.where(scope)
        is_grouped = one_row or self.chance(0.3)
        if is_grouped:
            keys, columns = ([], []) if one_row else self.groups(scope)
            tail += f" GROUP BY {', '.join(keys)}" if keys else ""
            # PostgreSQL lets a subquery read a grouped column, but not a grouped expression
            plain = all(re.fullmatch(r"[\w.]+", column.text) for column in columns)
            totals = [Column(self.aggregate(kind, rows), kind) for kind in sorted({*kinds, INT} & set(SCALARS))]
            scope = replace(scope, columns=[*columns, *totals], nesting=0, is_grouped=True)
            if not one_row and self.chance(0.3):
                inner = replace(rows, columns=columns) if plain and self.chance(0.3) else scope
                tail += f" HAVING {self.expression(BOOL, inner)} OR count(*) > {self.pick('001')}"
            elif not keys and not one_row:
                tail += " HAVING count(*) >= 0"  # the query is grouped even if no item is an aggregate
        # an order by all columns is not possible with JSON, which the two systems sort differently
        sortable = replace(scope, columns=[column for column in scope.columns if column.type in SCALARS])
        has_windows = not one_row and self.chance(0.22) and (is_grouped or bool(sortable.columns))
        scope = sortable if has_windows else scope
        windows: list[str] = []
        items = []
        for kind in kinds:
            if has_windows and kind not in JSON and self.chance(0.7):
                items.append(self.window(kind, scope, windows))
            elif is_grouped and kind not in JSON and (kind == SHOWN or one_row or self.chance(0.4)):
                items.append(self.aggregate(kind, rows))
            elif is_grouped and plain and self.chance(0.2):
                items.append(self.expression(kind, replace(rows, columns=[c for c in columns if c in scope.columns])))
            elif kind == SHOWN:
                items.append(
                    self.fill("«{prefs} -> 'mail'¦{items} -> 0¦to_jsonb({int})¦{int} / 3.0¦ARRAY[{int}, 2]»", scope)
                )
            elif kind == TEXT and not (one_row or distinct.startswith("DISTINCT ON")) and self.chance(0.08):
                items.append(self.fill(self.pick(_EXPANDED[: 3 if kinds.count(TEXT) == 1 else 2]), scope))
            else:
                items.append(self.expression(kind, scope))
        if defined := [window for window in windows if " AS " in window]:
            tail += f" WINDOW {', '.join(defined)}"
        listed = ", ".join(f"{item}{self.pick((' AS', ' AS', ''))} c{n}" for n, item in enumerate(items, 1))
        if sorted_by is not None and not distinct and self.chance(0.4):
            may_nest = scope.nesting > 0 and self.chance(0.5)
            sorted_by.append(self.subquery(INT, scope) if may_nest else self.varying(scope).text)
        if source.bare and "SELECT" not in listed + tail and self.chance(0.5):
            listed, tail = re.sub(source.bare, "", listed), re.sub(source.bare, "", tail)
        return f"SELECT {distinct}{listed} FROM {source.text}{tail}"

    def where(self, scope: Scope) -> str:
        conditions = [self.link(scope.columns, scope.outer)] if scope.outer and self.chance(0.6) else []
        if self.chance(0.25 if conditions else 0.5):
            conditions.append(self.condition(scope))
        return f" WHERE {self.pick((' AND ', ' AND ', ' OR ')).join(conditions)}" if conditions else ""

    def condition(self, scope: Scope) -> str:
        if scope.nesting > 0 and self.chance(0.4):
            return self.subquery(BOOL, scope)
        tags = [column.text for column in scope.columns if column.text.endswith(".tags")]
        if tags and self.chance(0.1):
            return f"{self.leaf(TEXT, scope)} = ANY ({self.pick(tags)})"
        return self.expression(BOOL, scope)

    def groups(self, scope: Scope) -> tuple[list[str], list[Column]]:
        """Return the expressions of GROUP BY, and the columns that the query can then read."""
        keys = [column.text for column in scope.columns if column.text.endswith(".key")]
        if keys and self.chance(0.25):
            key = self.pick(keys)
            return [key], [column for column in scope.columns if column.text.startswith(key.removesuffix("key"))]
        columns = [self.varying(scope) for _ in range(self.pick((0, 1, 1, 1, 2)))]
        if scope.nesting > 0 and self.chance(0.05):
            columns.append(Column(self.subquery(INT, scope), INT))
        return [column.text for column in columns], columns

    def subquery(self, kind: str, scope: Scope) -> str:
        inner, around = scope.inner(), replace(scope, depth=min(scope.depth - 1, 1), nesting=0)
        if kind != BOOL or self.chance(0.1):
            if self.chance(0.6):
                return f"({self.select([kind], inner, one_row=True)})"
            return f"({self.query([kind], inner, limit=' LIMIT 1')})"
        if self.chance(0.35):
            return f"({self.pick(('', 'NOT '))}EXISTS ({self.query(self.kinds(), inner)}))"
        kinds = [self.pick(SCALARS) for _ in range(self.pick((1, 1, 1, 1, 2)))]
        left = ", ".join(self.expression(one, around) for one in kinds)
        operator = "«IN¦NOT IN»" if len(kinds) > 1 or self.chance(0.55) else "«=¦<>¦<¦<=¦>¦>=» «ANY¦SOME¦ALL¦ALL»"
        return f"(({left}) {self.fill(operator, scope)} ({self.query(kinds, inner)}))"

    # ── sources ───────────────────────────────────────────────────────────────────────────────────────────────

    def from_clause(self, scope: Scope) -> Source:
        size = self.pick((1, 1, 1, 2) if scope.outer else (1, 1, 1, 2, 2, 2, 3))
        if size == 1 or self.chance(0.75):
            return self.joined(scope, size)
        left = self.joined(scope, size - 1)
        right = self.lateral(scope, left.columns) if self.chance(0.6) else self.source(scope)
        return Source(f"{left.text}, {right.text}", [*left.columns, *right.columns])

    def joined(self, scope: Scope, size: int) -> Source:
        if size == 1:
            return self.source(scope)
        if size == 2 and self.chance(0.15):
            return self.using()
        kind = self.pick(
            ("JOIN", "INNER JOIN", "LEFT JOIN", "LEFT OUTER JOIN", "RIGHT JOIN", "FULL JOIN", "CROSS JOIN")
        )
        if size > 2 and self.chance(0.35):
            left, right = self.source(scope), self.joined(scope, size - 1)
            right = right._replace(text=f"({right.text})")
        else:
            left = self.joined(scope, size - 1)
            is_lateral = kind not in ("RIGHT JOIN", "FULL JOIN") and self.chance(0.3)
            right = self.lateral(scope, left.columns) if is_lateral else self.source(scope)
        columns = [*left.columns, *right.columns]
        scope = replace(scope, columns=columns, depth=1)
        condition = self.link(left.columns, right.columns, is_equal=kind == "FULL JOIN")
        if kind != "FULL JOIN" and self.chance(0.25):  # PostgreSQL needs an equality in a FULL JOIN
            condition = self.pick(("TRUE", self.condition(scope), f"{condition} OR {self.condition(scope)}"))
        elif self.chance(0.2):
            condition += f" AND {self.condition(scope)}"
        return Source(f"{left.text} {kind} {right.text}" + f" ON {condition}" * (kind != "CROSS JOIN"), columns)

    def using(self) -> Source:
        """Join two namespaces by a column of the same name."""
        column, tables = self.pick((
            ("id", list(TABLES)[:5]), ("customer", ["orders", "events"]), ("city", ["users", "staff"]),
        ))  # fmt: skip
        left, right = self.table(self.pick(tables)), self.table(self.pick(tables))
        text = f"{left.text} {self.pick(('', 'LEFT ', 'RIGHT ', 'FULL '))}JOIN {right.text} USING ({column})"
        return Source(text, [*left.columns, *right.columns], rf"{left.bare}(?={column}\b)")

    def link(self, left: Sequence[Column], right: Sequence[Column], *, is_equal: bool = False) -> str:
        """Compare a column of each side, if possible two that often have equal values."""
        pairs = [(a, b) for a in left for b in right if a.type == b.type and a.type in SCALARS]
        names = [({a.text.partition(".")[2], b.text.partition(".")[2]}, (a, b)) for a, b in pairs]
        likely = [pair for both, pair in names if any(both <= link for link in _LINKS)]
        if not pairs:
            return "TRUE"
        a, b = self.pick(likely or [pair for pair in pairs if pair[0].type == INT] or pairs)
        operator = "=" if is_equal or self.chance(0.7) else self.pick(("<", ">=", "<>", "IS NOT DISTINCT FROM"))
        return f"{a.text} {operator} {b.text}"

    def table(self, table: str = "") -> Source:
        table = table or ("nobody" if self.chance(0.02) else self.pick(list(TABLES)[:5]))
        alias = self.name(table[0])
        columns = [
            Column(f"{alias}.{name}::timestamptz", TIME) if kind == STAMP else Column(f"{alias}.{name}", kind)
            for name, kind in {"key": TEXT, **TABLES[table]}.items()
        ]
        return Source(f"{table}{self.pick((' AS ', ' '))}{alias}", columns, rf"\b{alias}\.")

    def source(self, scope: Scope) -> Source:
        alias = self.name("t")
        if scope.named and self.chance(0.7):
            name, columns = self.pick(scope.named)
            return Source(f"{name} {alias}", [Column(f"{alias}.{one.text}", one.type) for one in columns])
        if scope.nesting > 0 and self.chance(0.2):
            return self.derived(replace(scope, columns=()).inner())
        if self.chance(0.05):
            kinds, constants = self.kinds(), Scope(outer=scope.outer, depth=1, nesting=0)
            rows = [", ".join(self.expression(kind, constants) for kind in kinds) for _ in range(self.pick((1, 2, 4)))]
            return self._aliased(f"(VALUES ({'), ('.join(rows)}))", kinds, "v")
        if self.chance(0.03):
            return self._aliased(self.fill("generate_series(«1, 4¦0, 6, 2¦3, 1, -1»)", scope), [INT], "n")
        return self.function(scope.outer) if scope.outer and self.chance(0.15) else self.table()

    def derived(self, scope: Scope) -> Source:
        kinds = [INT, *self.kinds((*SCALARS, *JSON))]
        return self._aliased(f"({self.query(kinds, scope)})", kinds, self.pick(("c", "c", "d")))

    def _aliased(self, text: str, kinds: Sequence[str], prefix: str) -> Source:
        alias, names = self.name("t"), [f"{prefix}{n}" for n in range(1, len(kinds) + 1)]
        listed = "" if prefix == "c" else f" ({', '.join(names)})"
        columns = [Column(f"{alias}.{name}", kind) for name, kind in zip(names, kinds, strict=True)]
        return Source(f"{text} AS {alias}{listed}", columns)

    def lateral(self, scope: Scope, before: Sequence[Column]) -> Source:
        found = (
            self.derived(replace(scope, columns=before).inner()) if scope.nesting > 0 and self.chance(0.45) else None
        )
        if found is None:
            found = self.function(before)
            return found._replace(text=self.pick(("", "LATERAL ")) + found.text)
        return found._replace(text=f"LATERAL {found.text}")

    def function(self, before: Sequence[Column]) -> Source:
        """Return a function in FROM that reads one of these columns."""
        scope = Scope(before, depth=0, nesting=0)
        column = self.pick([one for one in before if one.type in JSON] or [Column("", INT)])
        if column.type == ITEMS:
            alias = self.name("item")
            if column.text.endswith(".items") and self.chance(0.5):
                columns = [Column(f"{alias}.sku", TEXT), Column(f"{alias}.qty", INT)]
                return Source(f"unnest({column.text}) AS {alias}", columns)
            columns = [Column(f"({alias} ->> 'sku')", TEXT), Column(f"({alias} ->> 'qty')::int", INT)]
            return Source(f"jsonb_array_elements({column.text}) AS {alias}", columns)
        if column.type == TAGS:
            call, kinds = f"{self.pick(('unnest', 'jsonb_array_elements_text'))}({column.text})", [TEXT]
        elif column.type == PREFS:
            call, kinds = self.pick((
                (f"jsonb_each_text({column.text} - 'mail')", [TEXT, TEXT]), (f"jsonb_each({column.text})", [TEXT]),
                (f"jsonb_object_keys({column.text})", [TEXT]),
            ))  # fmt: skip
        else:
            call, kinds = self.fill("generate_series(1, least({int}, 3))", scope), [INT]
        if column.type != PREFS and self.chance(0.4):  # the two systems keep members in different orders
            return self._aliased(f"{call} WITH ORDINALITY", [*kinds, INT], "f")
        if column.type == TAGS and self.chance(0.5):
            alias = self.name("tag")
            return Source(f"{call} AS {alias}", [Column(alias, TEXT)])
        return self._aliased(call, kinds, "f")

    # ── changes ───────────────────────────────────────────────────────────────────────────────────────────────

    def change(self, scope: Scope) -> Case:
        table, head = self.pick(list(TABLES)[:5]), ""
        if self.chance(0.15):
            head, scope = self.with_clause(replace(scope, nesting=1))
        target = self.table(table)
        scope = values = replace(scope, columns=target.columns, nesting=max(scope.nesting, 1))
        other, condition = "", self.condition(scope)
        if self.chance(0.45):
            if self.chance(0.5):  # at most one row matches each pair, so SET can read it
                source = self.table()
                mine = self.pick([one for one in target.columns if one.type == TEXT])
                link = f"{source.columns[0].text} = {mine.text}"
                values = replace(scope, columns=[*target.columns, *source.columns])
            else:
                source = self.from_clause(replace(scope, columns=(), nesting=1))
                link = self.link(target.columns, source.columns)
            both = replace(scope, columns=[*target.columns, *source.columns])
            other, condition = source.text, link + (f" AND {self.condition(both)}" if self.chance(0.4) else "")
        if self.chance(0.35):
            change = f"DELETE FROM {target.text}{f' USING {other}' * bool(other)}"
        else:
            settable = [(name, kind) for name, kind in TABLES[table].items() if kind != STAMP]
            chosen = self.random.sample(settable, self.pick((1, 2)))
            assigned = ", ".join(f"{name} = {self.expression(kind, values)}" for name, kind in chosen)
            change = f"UPDATE {target.text} SET {assigned}{f' FROM {other}' * bool(other)}"
        return Case(f"{head}{change} WHERE {condition}", f"SELECT key, {', '.join(TABLES[table])} FROM {table}")
