"""Generate typed expressions that mean the same in KVQL and PostgreSQL, and have only one right result.

An expression is a template such as ``({int} + {int})``, whose holes are filled with expressions of these types. No
template can fail for some rows, because the two systems may compute it for different rows. The templates avoid the
intended differences: the notation of fractions as text, the order of JSON values, and the range of ``integer``.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import NamedTuple, TypeVar

from tests.postgres.data import BOOL, INT, ITEMS, NUM, PREFS, TAGS, TEXT, TIME, TIMES, WORDS

T = TypeVar("T")
SCALARS = (INT, INT, INT, TEXT, TEXT, TEXT, NUM, BOOL, TIME)
JSON = (TAGS, ITEMS, PREFS)
SHOWN = "shown"
"""The type of results that are only returned, and never used in further expressions: inexact numbers, and any JSON."""

_HOLE = re.compile(r"\{([a-z_]+)\}|«([^«»]*)»")
"""A hole such as ``{int}``, or a choice such as ``«a¦b»``. A choice can contain holes, but no other choices."""
_CONSTANTS = {
    INT: ("0", "1", "1", "2", "2", "3", "4", "7", "(-2)"),
    NUM: ("0.5", "1.5", "2.0", "2.25", "(-1.25)"),
    TEXT: tuple(f"'{word}'" for words in WORDS.values() for word in words),
    BOOL: ("TRUE", "TRUE", "FALSE"),
    TIME: tuple(form.format(time) for time in TIMES for form in ("'{}'::timestamptz", "timestamptz '{}'")),
    TAGS: ("'[]'::jsonb", """'["vip"]'::jsonb""", """'["new", "pen", "new"]'::jsonb"""),
    ITEMS: ("""'[{"sku": "pen"}]'::jsonb""", """'[{"sku": "ink", "qty": 2}, {"qty": 1}]'::jsonb"""),
    PREFS: ("'{}'::jsonb", """'{"theme": "dark"}'::jsonb""", """'{"size": 2, "mail": {"weekly": true}}'::jsonb"""),
}
_COMPARED = "«=¦<>¦<>¦<¦<=¦>¦>=»"
_ANY_TYPE = (
    "coalesce({same}, {same})",
    "CASE WHEN {boolean} THEN {same} «ELSE {same} ¦¦WHEN {boolean} THEN {same} ELSE {same} »END",
    "CASE {int} WHEN {int} THEN {same} ELSE {same} END",
)
_SCALAR = ("nullif({same}, {same})", "«greatest¦least»({same}, {same})")
_TEMPLATES = {
    INT: (
        "({int} «+¦-» {int})", "({int} «+¦-» {int})", "({int} * «2¦3¦(-1)»)",
        # Without the casts, the fields of documents would keep the fraction.
        "({int}::bigint «/¦%» nullif({int}, 0)::bigint)::int",
        "(- {int})", "abs({int})", "mod({int}, 3)", "sign({int})::int", "«length¦char_length¦ascii»({text})",
        "position({text} IN {text})", "strpos({text}, 'n')", "«floor¦ceil¦round¦trunc»({numeric})::int",
        "CAST({numeric} AS integer)", "jsonb_array_length(«{tags}¦{items}»)", "({prefs} ->> 'size')::int",
        "({items} -> «0¦1¦-1» ->> 'qty')::int", "({items} #>> '{0,qty}')::int",
        "extract(«year¦month¦day¦hour¦minute¦dow¦isodow¦doy¦week¦quarter» FROM {timestamptz})::int",
        "date_part('«year¦month¦hour»', {timestamptz})::int",
        "coalesce({int}::int, '«0¦7»')", "(({timestamptz}::date - {timestamptz}::date) «+¦%» 7)",
        "cardinality(ARRAY[{int}] || «ARRAY[{int}]¦'{1,2}'¦NULL::int[]»)",
    ),
    NUM: (
        "({numeric} «+¦-¦*» «{numeric}¦{int}»)", "abs({numeric})", "«round¦trunc»({numeric}, 1)", "{int}::numeric",
        "round({numeric} / «3.0¦4.0», 3)", "round(sqrt(abs({numeric}))::numeric, 4)",
        "round(power({int} % 9, 2)::numeric, 1)", "round(ln(abs({numeric}) + 1)::numeric, 4)",
        "(extract(epoch FROM {timestamptz} - {timestamptz})::numeric % 1000)",
        "round({int} / CASE WHEN {boolean} THEN 1.25 ELSE 4 END, 3)", "round(«coalesce¦greatest»({int}, 0.5) / 4, 3)",
    ),
    TEXT: (
        "({text} || «{text}¦'-'»)", "«lower¦upper¦reverse¦initcap¦trim¦md5»({text})", "«left¦right»({text}, «1¦2¦-1»)",
        "substring({text} FROM «1¦2»« FOR 2¦»)", "substr({text}, «0¦2», 2)", "«lpad¦rpad»({text}, «2¦5», '*')",
        "replace({text}, 'n', {text})", "split_part({text}, '«e¦ »', «1¦2»)", "concat({text}, {int})",
        "concat_ws('/', {text}, {text})", "regexp_replace({text}, '[aeiou]', '_'«, 'g'¦»)", "repeat({text}, 2)",
        "translate({text}, 'an', 'o')", "trim(«BOTH¦LEADING¦TRAILING» 'n' FROM {text})", "{int}::text",
        "({prefs} ->> 'theme')", "({tags} ->> «0¦1¦-1¦({int} % 3)::int»)", "({items} -> 0 ->> 'sku')",
        "({prefs} #>> '{mail,weekly}')", "jsonb_typeof(«{tags}¦{prefs} -> 'size'¦{prefs} #> '{mail,weekly}'»)",
        "array_to_string(«ARRAY[{text}::text]¦ARRAY[{text}::text] || '{1,a}'¦'{7}' || ARRAY[{text}::text]», ',')",
        "to_char({timestamptz}, '«YYYY-MM-DD¦HH24:MI:SS¦Dy DD Mon¦IYYY-IW»')",
    ),
    BOOL: (
        *[f"({{{kind}}} {_COMPARED} {{{kind}}})" for kind in SCALARS], f"({{int}} {_COMPARED} {{numeric}})",
        "({boolean} «AND¦OR» {boolean})", "({boolean} OR {boolean})", "(NOT {boolean})",
        "(«{int}¦{text}¦{tags}¦{timestamptz}» IS «NOT ¦NOT ¦»NULL)", "({boolean} IS «NOT ¦»«TRUE¦FALSE»)",
        "({int} IS «NOT ¦»DISTINCT FROM {int})", "({text} IS «NOT ¦»DISTINCT FROM {text})",
        "({int} «NOT ¦»BETWEEN {int} AND {int})", "({int} «NOT ¦»IN ({int}, {int}, «3¦NULL»))",
        "({text} «NOT ¦»IN ({text}, {text}))", "({text} «NOT ¦»«LIKE¦ILIKE» '«%n%¦a%¦_e%»')",
        "({text} «~¦!~¦~*» '«^[a-e]¦n$»')", "starts_with({text}, {text})",
        f"(({{int}}, {{text}}) {_COMPARED} ({{int}}, {{text}}))",
        "(({int}, {int}) «NOT ¦»IN ((1, 2), ({int}, {int})))",
        f"({{int}} {_COMPARED} «ANY¦ALL» (ARRAY[{{int}}, {{int}}]))", "({tags} «@>¦<@¦=¦<>» {tags})",
        "({items} @> {items})", "({prefs} «@>¦<@» {prefs})", """({tags} @> '["«vip¦new»"]')""",
        "jsonb_exists(«{tags}¦{prefs}», '«vip¦theme¦new»')", "({prefs} -> 'mail' ->> 'weekly')::boolean",
        """({prefs} -> 'theme' «=¦<>» '«"dark"¦"new"¦null»')""", f"({{prefs}} -> 'size' {_COMPARED} '«1¦2»')",
        """({tags} -> «0¦-1» «NOT ¦»IN ('"vip"', '"pen"'))""", "({prefs} #> '{mail,weekly}' «=¦<>» '«true¦false»')",
        "({prefs} -> 'size' «<>¦IS DISTINCT FROM» 'null'::jsonb)", f"({{int}}::int {_COMPARED} '«1¦3»')",
        """EXISTS (SELECT 1 FROM jsonb_array_elements({tags}) AS listed WHERE listed «=¦<>» '"«vip¦new»"')""",
        "({int}::text «= ANY¦<> ALL» ('{1,2,07}'))", "({int} «= ANY¦<> ALL¦< ANY» ('{1,3}'))",
        "(ARRAY[{int}::text] «=¦<>¦<@» '«{1}¦{2,3}¦{}»')", "(ARRAY[{text}::text] «=¦<>» ARRAY[{text}::text])",
        f"({{timestamptz}}::date - {{timestamptz}}::date {_COMPARED} «0¦1¦29»)",
    ),
    TIME: (
        "({timestamptz} «+¦-» interval '«1 day¦90 minutes¦1 month¦1 year¦2 months 3 days»')",
        "date_trunc('«year¦month¦week¦day¦hour»', {timestamptz})", "{timestamptz}::date::timestamptz",
        "date_bin(interval '«15 minutes¦2 days»', {timestamptz}, timestamptz '2001-01-01T00:00:00Z')",
        "coalesce({timestamptz}::timestamptz, '«1970-01-01¦2020-02-01 12:00»')",
        "to_timestamp(1580515200 + {int} % 50 * 3600)",
        "({timestamptz} AT TIME ZONE '«Europe/Berlin¦America/New_York»')::timestamptz",
    ),
    TAGS: (
        "({tags} || {tags})", "({tags} - «0¦1¦'vip'»)", "jsonb_build_array(coalesce({text}, 'none'), 'vip')",
        """({tags} || '«"new"¦["pen"]»')""", "coalesce({tags}, '[]')", "to_jsonb(ARRAY[coalesce({text}, 'none')])",
        """(jsonb_set('{}', '{a}', coalesce({tags}, '[]') || '"vip"') -> 'a')""",
    ),
    ITEMS: (
        "({items} || {items})", "({items} - «0¦-1»)", "jsonb_set({items}, '{0,qty}', to_jsonb(coalesce({int}, 0)))",
    ),
    PREFS: (
        """(coalesce({prefs}, '{}') || '{"size": 1}')""", "({prefs} - ARRAY['theme'])",
        "({prefs} || {prefs})", "({prefs} - '«theme¦mail»')", "({prefs} #- '{mail,weekly}')",
        "jsonb_set({prefs}, '{size}', '«5¦6»')", "jsonb_build_object('size', coalesce({int}, 0), 'theme', 'new')",
    ),
}  # fmt: skip
_AGGREGATES = {
    INT: ("count(*)§", "count(«DISTINCT ¦»«{int}¦{text}»)§", "sum(«DISTINCT ¦¦»{int})§::int", "«min¦max»({int})§"),
    NUM: ("sum({numeric})§", "«min¦max»({numeric})§", "round(avg(«{int}¦{numeric}»)§, 4)"),
    TEXT: ("«min¦max»({text})§",),
    BOOL: ("«bool_and¦bool_or»({boolean})§",),
    TIME: ("«min¦max»({timestamptz})§",),
    SHOWN: ("«avg¦stddev¦stddev_pop¦variance¦var_pop»(«{int}¦{numeric}»)§",),
}
"""FILTER and OVER take the place of §."""


class Column(NamedTuple):
    text: str
    type: str


@dataclass(frozen=True)
class Scope:
    """The names that an expression may use. ``depth`` limits its operators, and ``nesting`` its subqueries."""

    columns: Sequence[Column] = ()
    outer: Sequence[Column] = ()
    named: Sequence[tuple[str, Sequence[Column]]] = ()
    """The queries of WITH."""
    depth: int = 2
    nesting: int = 2
    is_grouped: bool = False

    def inner(self) -> Scope:
        """Return the scope in which a subquery begins."""
        return Scope((), (*self.outer, *self.columns), self.named, 1, self.nesting - 1)


class Expressions:
    def __init__(self, random: Random) -> None:
        self.random = random

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def pick(self, choices: Sequence[T]) -> T:
        return self.random.choice(choices)

    def subquery(self, kind: str, scope: Scope) -> str:
        raise NotImplementedError

    def fill(self, template: str, scope: Scope, same: str = "") -> str:
        def filled(found: re.Match[str]) -> str:
            if found[2] is not None:
                return self.fill(self.pick(found[2].split("¦")), scope, same)
            kind = same if found[1] == "same" else found[1]
            return self.expression(kind, scope) if kind in _TEMPLATES else found[0]

        return _HOLE.sub(filled, template)

    def expression(self, kind: str, scope: Scope) -> str:
        if scope.depth <= 0 or self.chance(0.1 if kind == BOOL else 0.45):
            return self.leaf(kind, scope)
        if scope.nesting > 0 and kind in SCALARS and self.chance(0.25 if kind == BOOL else 0.15):
            return self.subquery(kind, scope)
        general = _ANY_TYPE + (_SCALAR if kind in SCALARS else ())
        template = self.pick(general) if self.chance(0.15) else self.template(kind, scope)
        return self.fill(template, replace(scope, depth=scope.depth - 1), kind)

    def template(self, kind: str, scope: Scope) -> str:
        """Choose a template. Prefer one that can read a column."""
        holes = {f"{{{column.type}}}" for column in (*scope.columns, *scope.outer)}
        # a subquery cannot read the aggregates of the outer query
        allowed = [one for one in _TEMPLATES[kind] if not (scope.is_grouped and "SELECT" in one)]
        fitting = [one for one in allowed if any(hole in one for hole in holes)]
        return self.pick(fitting if fitting and self.chance(0.9) else allowed)

    def leaf(self, kind: str, scope: Scope) -> str:
        for columns, share in ((scope.columns, 0.65 if scope.outer else 0.8), (scope.outer, 0.7)):
            fitting = [column.text for column in columns if column.type == kind]
            if fitting and self.chance(share):
                return self.pick(fitting)
        if kind == BOOL and scope.columns and self.chance(0.8):
            column = self.varying(scope)
            return f"({column.text} {self.pick(('<>', '<>', '>=', '<='))} {self.pick(_CONSTANTS[column.type])})"
        return f"NULL::{kind}" if kind in SCALARS and self.chance(0.03) else self.pick(_CONSTANTS[kind])

    def varying(self, scope: Scope, kinds: Sequence[str] = SCALARS) -> Column:
        """Return an expression that reads a column of the scope's own sources, if it has one of these types."""
        column = self.pick([one for one in scope.columns if one.type in kinds] or [Column("", kinds[0])])
        if not column.text:
            return Column(f"coalesce({self.pick(_CONSTANTS[column.type])}, NULL)", column.type)
        forms = {INT: "(§« % 2¦::int / 2¦ + 1»)", TEXT: "«lower(§)¦left(§, 1)»", TIME: "date_trunc('month', §)"}
        if column.type in forms and self.chance(0.25):
            return Column(self.fill(forms[column.type], scope).replace("§", column.text), column.type)
        return column

    def direction(self) -> str:
        return self.pick(("", " ASC", " DESC")) + self.pick((" NULLS FIRST", " NULLS LAST"))

    def order(self, texts: Sequence[str]) -> str:
        return "ORDER BY " + ", ".join(text + self.direction() for text in texts)

    def aggregate(self, kind: str, scope: Scope, over: str = "") -> str:
        """Return an aggregate of the scope's own rows. It reads no outer column, or it might belong to that query."""
        scope = replace(scope, outer=(), depth=1, nesting=min(scope.nesting, self.chance(0.2)))
        after = self.fill(" FILTER (WHERE {boolean})", scope) if not scope.is_grouped and self.chance(0.2) else ""
        if not over and kind in (INT, TEXT, SHOWN) and self.chance(0.6 if kind == SHOWN else 0.25):
            return self._ordered_aggregate(kind, scope, after)
        template = self.pick(_AGGREGATES[kind])
        return self.fill(template.replace("DISTINCT ", "") if over else template, scope).replace("§", after + over)

    def _ordered_aggregate(self, kind: str, scope: Scope, after: str) -> str:
        text, number = self.varying(scope, (TEXT,)).text, self.varying(scope, (INT,)).text
        fraction = self.pick(("0", "0.25", "0.5", "0.95", "1"))
        if kind == INT:
            return f"percentile_disc({fraction}) WITHIN GROUP ({self.order([number])}){after}"
        one = text if kind == TEXT or self.chance(0.5) else number
        distinct, order = self.pick((("DISTINCT ", [one]), ("", [one]), ("", [number, text])))
        if kind == TEXT:
            return f"string_agg({distinct}{one}, ',' {self.order(order)}){after}"
        calls = (
            f"{self.pick(('array_agg', 'jsonb_agg'))}({distinct}{one} {self.order(order)})",
            f"percentile_cont({fraction}) WITHIN GROUP ({self.order([number])})",
            f"jsonb_object_agg(coalesce({text}, 'none'), {number} {self.order([number])})",
        )
        return self.pick(calls) + after

    def window(self, kind: str, scope: Scope, named: list[str]) -> str:
        """Return a call with OVER, and perhaps add its window to ``named``.

        Where the order of peers matters, the window sorts by all columns that the query can read. Rows that are still
        peers are equal, so the rows of the result do not depend on their order. This holds for one such call only.
        """
        scope = replace(scope, outer=(), nesting=0, depth=1)
        everything = [column.text for column in scope.columns]
        partition = f"PARTITION BY {self.varying(scope).text} " if self.chance(0.6) else ""
        some = [self.varying(scope).text for _ in range(self.random.randint(1, 2))]
        call, frame = "", ""
        if self.chance(0.5) and "total" not in named:
            named.append("total")
            order = self.order([*some, *everything])
            frame = self.pick(("", self._frame("ROWS", "1", "2")))
            calls = ["«lag¦lead»({same}«¦, 2¦, 1, {same}»)", "«first_value¦last_value»({same})", "nth_value({same}, 2)"]
            if kind in SCALARS and self.chance(0.65):
                call = self.pick(calls + ["row_number()", "ntile(«2¦3»)"] * 2 * (kind == INT))
        elif kind in (INT, SHOWN) and self.chance(0.4):
            order, call = self.order(some), "«rank¦dense_rank»()" if kind == INT else "«percent_rank¦cume_dist»()"
        elif self.chance(0.35):
            by = self.varying(scope, (INT, NUM, TIME))
            offsets = ("interval '1 day'", "interval '30 days'") if by.type == TIME else ("1", "2")
            order, frame = self.order([by.text]), self._frame("RANGE", *offsets)
        else:
            order, frame = self.pick(
                (("", ""), (self.order(some), ""), (self.order(some), self._frame("GROUPS", "1", "2")))
            )
        over = f" OVER ({partition}{order}{frame})"
        if self.chance(0.15):
            name = f"w{len(named)}"
            named.append(f"{name} AS ({partition}{order})")
            over = f" OVER ({name}{frame})" if frame else f" OVER {name}"
        return self.fill(call, scope, kind) + over if call else self.aggregate(kind, scope, over)

    def _frame(self, unit: str, near: str, far: str) -> str:
        ends = [f"{offset} PRECEDING" for offset in ("UNBOUNDED", far, near)]
        ends += ["CURRENT ROW", *[f"{offset} FOLLOWING" for offset in (near, far, "UNBOUNDED")]]
        start = self.random.randrange(6)
        if start < 4 and self.chance(0.2):
            return f" {unit} {ends[start]}"
        return f" {unit} BETWEEN {ends[start]} AND {ends[self.random.randint(max(start, 1), 6)]}"
