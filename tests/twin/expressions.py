"""Generate expressions of a given type: constants, columns, calls from the vocabulary, and the constructs of SQL."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from kvql.language.functions import Kind
from tests.twin import values
from tests.twin.model import Column, Dice, Scope, Source
from tests.twin.tree import Constant, Spelling, Sql, Trait, joined, listed, optional, sql
from tests.twin.vocabulary import ARRAYS, FAMILIES, ITEMS, Overload, family, is_ordered, narrower

COMPARISONS: Final = ("=", "=", "=", "<>", "<", "<=", ">", ">=")
EXISTING: Final = "existing row "
"""Begins the label of a column in DO UPDATE that lacks the name of its table. This name follows."""
NUMBERS: Final = FAMILIES[0]
MODIFIERS: Final = {
    "numeric": ("numeric(6,2)", "numeric(4)", "decimal(30,10)"),
    "varchar": ("varchar(3)", "character varying(20)"),
    "bpchar": ("char(3)", "character(20)"),
    "timestamp": ("timestamp(0)", "timestamp without time zone"),
    "timestamptz": ("timestamptz(2)", "timestamp with time zone"),
    "time": ("time(0)",),
    "float8": ("double precision", "float"),
    "float4": ("real",),
    "int4": ("integer", "int"),
    "int8": ("bigint",),
    "int2": ("smallint",),
    "bool": ("boolean",),
}
"""Other spellings of types."""
_SYNTAX: Final = {
    ("position", 2): ("position({1} IN {0})",),
    ("substring", 2): ("substring({0} FROM {1})", "substring({0}, {1})"),
    ("substring", 3): ("substring({0} FROM {1} FOR {2})", "substring({0}, {1}, {2})", "substring({0} FOR {2})"),
    ("btrim", 1): ("trim({0})", "btrim({0})", "trim(BOTH FROM {0})"),
    ("ltrim", 1): ("trim(LEADING {0})", "ltrim({0})"),
    ("overlay", 3): ("overlay({0} PLACING {1} FROM {2})",),
    ("overlay", 4): ("overlay({0} PLACING {1} FROM {2} FOR {3})",),
    ("overlaps", 4): ("(({0}, {1}) OVERLAPS ({2}, {3}))",),
    ("timezone", 2): ("({1} AT TIME ZONE {0})", "timezone({0}, {1})"),
    ("btrim", 2): ("trim(BOTH {1} FROM {0})", "trim({1} FROM {0})", "btrim({0}, {1})"),
    ("ltrim", 2): ("trim(LEADING {1} FROM {0})", "ltrim({0}, {1})"),
    ("rtrim", 2): ("trim(TRAILING {1} FROM {0})", "rtrim({0}, {1})"),
    ("~~", 2): ("({0} LIKE {1})", "({0} ~~ {1})", "({0} LIKE {1} ESCAPE 'a')", "({0} SIMILAR TO {1})"),
    ("!~~", 2): ("({0} NOT LIKE {1})", "({0} !~~ {1})", "({0} NOT SIMILAR TO {1})"),
    ("~~*", 2): ("({0} ILIKE {1})", "({0} ~~* {1})"),
    ("!~~*", 2): ("({0} NOT ILIKE {1})", "({0} !~~* {1})"),
}
"""The calls that SQL spells with keywords, by the name and the number of arguments."""
_BARE: Final = {"int4": r"-?\d{1,9}", "int8": r"-?\d{11,18}", "numeric": r"-?\d+\.\d+", "bool": "true|false"}


def can_be_bare(type: str, value: str | None) -> bool:
    """Return whether the value has this type if it is written without quotes and cast."""
    return value is not None and type in _BARE and re.fullmatch(_BARE[type], value) is not None


class Expressions:
    def __init__(self, dice: Dice, subquery: Callable[[Scope, Sequence[str], bool], Sql]) -> None:
        """``subquery`` makes a query with columns of given types, and at most one row if its last argument is true."""
        self.dice = dice
        self._subquery = subquery

    # ── leaves ────────────────────────────────────────────────────────────────────────────────────────────────────

    def constant(self, type: str, theme: str = "", *, is_placed: bool = False, null: float = 0.08) -> Sql:
        """Return a constant. With ``is_placed``, its place decides the type, so it needs no cast."""
        dice = self.dice
        special = 0.5 if theme and dice.wild > 0.5 else dice.special
        value = None if dice.chance(null) else values.draw(dice.random, type, special, theme)
        if can_be_bare(type, value) and dice.chance(0.85):
            spelling = Spelling.BARE
        elif is_placed and dice.chance(dice.uncast):
            spelling = Spelling.QUOTED
        elif not type.endswith("[]") and dice.chance(0.2):
            spelling = Spelling.ESCAPED if type == "text" else Spelling.PREFIXED
        else:
            spelling = Spelling.CAST
        return Constant(type=type, values=(value,), spelling=spelling, theme=theme)

    def reference(self, scope: Scope, source: Source, column: Column) -> Sql:
        """Name a column, without its source if that is not ambiguous."""
        rivals = 0
        level: Scope | None = scope
        while level is not None:
            rivals += sum(one.name == column.name for other in level.sources for one in other.columns)
            level = None if any(other is source for other in level.sources) else level.outer
        if scope.is_bare or (rivals == 1 and self.dice.chance(0.4)):
            return sql(column.name, type=column.type)
        is_existing = [one.alias for one in scope.sources] == [source.alias, "excluded"]
        if is_existing and self.dice.chance(0.1):
            return sql(column.name, type=column.type, label=f"{EXISTING}{source.alias}")
        return sql(f"{source.alias}.{column.name}", type=column.type)

    def columns(self, scope: Scope) -> list[tuple[Source, Column]]:
        """Return the columns of this query, or sometimes those of the enclosing one."""
        sources = scope.sources
        if scope.outer is not None and scope.outer.terms is None and (not sources or self.dice.chance(0.25)):
            hidden = [one.alias for one in sources]
            sources = [one for one in scope.outer.sources if one.alias not in hidden] or sources
        return [(source, column) for source in sources for column in source.columns]

    def column(self, scope: Scope, types: Sequence[str] | None = None) -> Sql | None:
        if scope.terms is not None:
            terms = [one for one in scope.terms if types is None or one.type in types]
            return self.dice.pick(terms) if terms else None
        merged = [one for source in scope.sources for one in source.merged if types is None or one.type in types]
        if merged and self.dice.chance(0.5):
            column = self.dice.pick(merged)
            return sql(column.name, type=column.type, label="column of USING")
        found = [(source, one) for source, one in self.columns(scope) if types is None or one.type in types]
        return self.reference(scope, *self.dice.pick(found)) if found else None

    def near_type(self, scope: Scope, *, ordered: bool = True) -> str:
        """Return a type, usually that of a column."""
        column = self.column(scope) if self.dice.chance(0.85) else None
        type = column.type if column else self.dice.type()
        return type if is_ordered(type) or not ordered else "int4"

    # ── any expression ────────────────────────────────────────────────────────────────────────────────────────────

    def of(self, type: str, scope: Scope, depth: int, *, is_placed: bool = False) -> Sql:
        dice = self.dice
        if depth <= 0 or dice.chance(0.3):
            column = self.column(scope, (type,)) if dice.chance(0.75) else None
            return column or self.constant(type, is_placed=is_placed)
        if type == "bool" and dice.chance(0.8):
            return self.condition(scope, depth)
        if dice.chance(dice.wild):
            overloads = dice.vocabulary.returning(Kind.SCALAR, type)
            if overloads and dice.chance(0.75):
                return self.call(dice.choose(overloads), scope, depth - 1, type)
            return self.cast(type, scope, depth - 1)
        return self.construct(type, scope, depth)

    def construct(self, type: str, scope: Scope, depth: int) -> Sql:
        """Return one of the constructs that exist for every type."""
        makers = {self._case: 2.0, self._choice: 3.0, self._widened: 1.0}
        if type.endswith("[]"):
            makers |= {self._array: 5, self._slice: 1.5}
        else:
            makers[self._subscript] = 0.7
        if type in NUMBERS or type == "text":
            makers[self._arithmetic] = 5
        if type in ("int4", "bool"):
            makers[self._chain] = 0.7
        if type in ("text", "jsonb", "bool") and scope.terms is None and not scope.is_bare:
            makers[self._whole_row] = 0.7
        if type == "interval":
            makers[self._interval_in_unit] = 1
        if scope.tables:
            makers[self._scalar_subquery] = 2
        return self.dice.weighted(makers)(type, scope, depth - 1)

    def alike(self, type: str, scope: Scope, depth: int, count: int) -> list[Sql]:
        """Return expressions whose common type is this one."""
        items = [self.of(type, scope, depth)]
        for _ in range(count - 1):
            other = self.dice.pick(narrower(type)) if self.dice.chance(0.4) else type
            items.append(self.of(other, scope, depth, is_placed=True))
        self.dice.random.shuffle(items)
        return items

    def partner(self, type: str, scope: Scope, depth: int) -> Sql:
        """Return an expression that can be compared with one of this type."""
        column = self.column(scope, family(type)) if self.dice.chance(0.3) else None
        other = self.dice.pick(family(type)) if self.dice.chance(0.35) else type
        return column or self.of(other, scope, depth, is_placed=other == type)

    def _case(self, type: str, scope: Scope, depth: int) -> Sql:
        *results, last = self.alike(type, scope, depth, self.dice.pick((2, 2, 3)))
        subject = self.dice.maybe(0.3, lambda: self.of(self.near_type(scope), scope, depth))
        branches = []
        for result in results:
            test = self.partner(subject.type, scope, 0) if subject else self.condition(scope, depth)
            branches.append(sql(" WHEN ", test, " THEN ", result))
        head = sql(" ", subject) if subject else None
        tail = optional(" ELSE ", last)
        return sql("CASE", head, listed(branches, ""), tail, " END", type=type, label=f"CASE {type}")

    def _choice(self, type: str, scope: Scope, depth: int) -> Sql:
        name = (
            self.dice.pick(("coalesce", "coalesce", "greatest", "least", "nullif")) if is_ordered(type) else "coalesce"
        )
        if name == "nullif":
            arguments = joined([self.of(type, scope, depth), self.of(self.dice.pick(narrower(type)), scope, depth)])
        else:
            arguments = listed(self.alike(type, scope, depth, self.dice.pick((2, 2, 3))))
        return sql(name, "(", arguments, ")", type=type, label=f"{name}({type})")

    def _widened(self, type: str, scope: Scope, depth: int) -> Sql:
        source = self.near_type(scope) if type == "text" else self.dice.pick(narrower(type))
        return sql("(", self.of(source, scope, depth), f")::{type}", type=type, label=f"{source}::{type}")

    def cast(self, type: str, scope: Scope, depth: int) -> Sql:
        dice = self.dice
        item = type.removesuffix("[]")
        brackets = type[len(item) :]
        sources = dice.vocabulary.casts.get(item, [])
        if item in FAMILIES[1] and dice.chance(0.8):
            operand = self.of(dice.any_type().removesuffix("[]") + brackets, scope, depth)
        elif sources and dice.chance(0.7):
            operand = self.of(dice.pick(sources) + brackets, scope, depth)
        elif dice.chance(0.5):
            operand = sql("(", self.of(type, scope, depth), ")::text", type="text", label=f"{type}::text")
        else:
            operand = self.of(type, scope, depth, is_placed=True)
        target = (dice.pick(MODIFIERS[item]) if item in MODIFIERS and dice.chance(0.4) else item) + brackets
        parts = ("CAST(", operand, f" AS {target})") if dice.chance(0.3) else ("(", operand, f")::{target}")
        return sql(*parts, type=type, label=f"{operand.type}::{type}")

    def _arithmetic(self, type: str, scope: Scope, depth: int) -> Sql:
        operator = "||" if type == "text" else self.dice.pick("++--*")
        left, right = self.alike(type, scope, depth, 2)
        return sql("(", left, f" {operator} ", right, ")", type=type, label=f"{operator}({left.type}, {right.type})")

    def _chain(self, type: str, scope: Scope, depth: int) -> Sql:
        """Return operators without parentheses, so that their precedence decides."""
        dice = self.dice
        if type == "int4":
            prefixes, operators = ("", "", "", "- ", "+ ", "~ "), ("+", "-", "*", "/", "%", "&", "|", "#")
        else:
            prefixes, operators = (
                ("", "", "NOT "),
                ("AND", "OR", "AND", "OR", "IS NULL AND", "= true OR", "IS NOT TRUE ="),
            )
        parts: list[str | Sql] = [dice.pick(prefixes), self.of(type, scope, 0)]
        for _ in dice.times(2, 3):
            parts.append(optional(f" {dice.pick(operators)} {dice.pick(prefixes)}", self.of(type, scope, 0)))
        return sql("(", *parts, ")", type=type, label=f"precedence({type})")

    def _whole_row(self, type: str, scope: Scope, depth: int) -> Sql:
        """Use a row as a value: that of a source, unless a column has its name, or one that ROW makes."""
        dice = self.dice
        # the text of a source's row is that of an object, and whatever is computed from it differs
        if scope.sources and type != "text" and dice.chance(0.6):
            name = dice.pick(scope.sources).alias + dice.pick(("", "", ".*"))
            first = scope.sources[0]
            is_existing = scope.sources[-1].alias == "excluded" and any(one.name == name for one in first.columns)
            row = sql(name, label=f"{EXISTING}{first.alias}" if is_existing else "row of a source")
        else:
            row = sql(
                "ROW(", listed(self.of(self.near_type(scope), scope, 0) for _ in dice.times(1, 3)), ")", label="ROW"
            )
        if type == "bool":
            return sql("(", row, dice.pick((" IS NULL)", " IS NOT NULL)")), type=type, label="IS NULL(row)")
        if type == "text":
            return sql("(", row, ")::text", type=type, label="row::text")
        name = dice.pick(("to_jsonb", "row_to_json"))
        return sql(name, "(", row, ")::jsonb", type=type, label=f"{name}(row)")

    def _interval_in_unit(self, type: str, scope: Scope, depth: int) -> Sql:
        unit = self.dice.pick(("YEAR", "MONTH", "DAY", "HOUR", "MINUTE", "SECOND"))
        return sql(f"INTERVAL '{self.dice.pick(('1', '-2', '90', '1.5'))}' {unit}", type=type, label="INTERVAL unit()")

    def _array(self, type: str, scope: Scope, depth: int) -> Sql:
        dice = self.dice
        item = type[:-2]
        if scope.tables and is_ordered(item) and dice.chance(0.3):
            query = self._subquery(scope, [item], False)
            ordered = sql("SELECT * FROM (", query, ") AS sorted ORDER BY 1")
            return sql("ARRAY(", ordered, ")", type=type, label="ARRAY(query)", traits=Trait.CHOOSES)
        if dice.chance(0.12):
            rows = [sql("[", joined(self.alike(item, scope, 0, 2)), "]") for _ in dice.times(1, 2)]
            return sql("ARRAY[", listed(rows), "]", type=type, label="ARRAY[[]]")
        items = self.alike(item, scope, depth, dice.random.randint(1, 3))
        return sql("ARRAY[", listed(items), "]", type=type, label=f"ARRAY[{item}]")

    def _index(self) -> Sql:
        return self.constant("int4", "small")

    def _subscript(self, type: str, scope: Scope, depth: int) -> Sql:
        if type == "jsonb" and self.dice.chance(0.6):
            member = self._index() if self.dice.chance(0.3) else self.constant("text", "member", is_placed=True)
            return sql("(", self.of(type, scope, depth), ")[", member, "]", type=type, label="jsonb[member]")
        second = self.dice.maybe(0.15, lambda: optional("[", self._index(), "]", label="second subscript"))
        array = self.of(f"{type}[]", scope, depth)
        return sql("(", array, ")[", self._index(), "]", second, type=type, label="subscript")

    def _slice(self, type: str, scope: Scope, depth: int) -> Sql:
        low, high = (self.dice.maybe(0.8, self._index) for _ in range(2))
        return sql("(", self.of(type, scope, depth), ")[", low, ":", high, "]", type=type, label="slice")

    def with_query(self, type: str, scope: Scope) -> Sql:
        """Return an expression that is a subquery, if the type allows it."""
        if type == "bool":
            return replace(self.dice.pick((self._exists, self._in_query))(scope, 0), type=type)
        return self._scalar_subquery(type, scope, 0)

    def _scalar_subquery(self, type: str, scope: Scope, depth: int) -> Sql:
        if not is_ordered(type):
            return self.of(type, scope, depth)
        return sql("(", self._subquery(scope, [type], True), ")", type=type, label="scalar subquery")

    # ── calls ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def arguments(self, overload: Overload, scope: Scope, depth: int, wanted: str = "") -> tuple[list[Sql], str]:
        """Return arguments for a call, and the type of its result. ``wanted`` decides a generic result."""
        dice = self.dice
        is_generic = overload.result in ITEMS | ARRAYS
        item = (wanted if wanted and is_generic else self.near_type(scope, ordered=False)).removesuffix("[]")
        parameters = [*overload.parameters[: len(overload.parameters) - dice.random.randint(0, overload.optional)]]
        if overload.repeats and parameters:
            parameters += [parameters[-1] for _ in dice.times(0, 3)]

        def concrete(type: str) -> str:
            if type == "any":
                return self.near_type(scope, ordered=False)
            generic = dict.fromkeys(ITEMS, item) | dict.fromkeys(ARRAYS, f"{item}[]") | {"anyenum": values.ENUM}
            return generic.get(type, type)

        is_open = not wanted and overload.kind is Kind.SCALAR
        arguments = []
        for position, parameter in enumerate(parameters):
            type = concrete(parameter)
            theme = overload.theme(position, type)
            # a constant without a cast can select another overload, which has another result type
            # a generic parameter takes its type from an earlier one
            is_known = parameter == type or (
                parameter != "any" and not (ITEMS | ARRAYS).isdisjoint(parameters[:position])
            )
            is_placed = is_known and (is_open or position > 0) and overload.kind is not Kind.AGGREGATE
            is_placed = is_placed and dice.chance(dice.uncast)
            if not overload.is_strict and dice.chance(0.15):
                arguments.append(self.constant(type, null=1))
                continue
            if theme:
                arguments.append(self.constant(type, theme, is_placed=is_placed and type.startswith("text")))
                continue
            if parameter == type and not wanted and dice.chance(0.15):
                type = dice.pick(narrower(type))
            arguments.append(self.of(type, scope, depth, is_placed=is_placed))
        return arguments, concrete(overload.result)

    def call(self, overload: Overload, scope: Scope, depth: int, wanted: str = "") -> Sql:
        arguments, type = self.arguments(overload, scope, depth, wanted)
        name = overload.name
        if name == "@@" and all(isinstance(one, Constant) and one.spelling is Spelling.QUOTED for one in arguments):
            # without any type, PostgreSQL would choose full-text search instead of this overload
            arguments = [replace(arguments[0], spelling=Spelling.CAST), arguments[1]]
        parts: list[str | Sql]
        if (name, len(arguments)) in _SYNTAX and (name.isidentifier() or overload.parameters[0] != "bytea"):
            pieces = re.split(r"\{(\d)\}", self.dice.pick(_SYNTAX[name, len(arguments)]))
            parts = [arguments[int(piece)] if place % 2 else piece for place, piece in enumerate(pieces)]
        elif name == "extract":
            parts = [f"extract({values.draw(self.dice.random, 'text', 0.6, 'field')} FROM ", arguments[1], ")"]
        elif name.isidentifier() and getattr(overload.record, "named_parameters", None) and self.dice.chance(0.5):
            named = [
                sql(f"{key} => ", one) for key, one in zip(overload.record.named_parameters, arguments, strict=False)
            ]
            parts = [name, "(", listed(self.dice.some(named, 1, 4)), ")"]
        elif name.isidentifier():
            parts = [name, "(", listed(arguments) if overload.repeats else joined(arguments), ")"]
        elif len(arguments) == 1:
            parts = [f"({name} ", arguments[0], ")"]
        else:
            parts = ["(", arguments[0], f" {name} ", arguments[1], ")"]
        return sql(*parts, type=type, label=label_of(overload))

    def call_on_column(self, scope: Scope) -> Sql:
        """Return a call whose first parameter has the type of a column."""
        type = self.near_type(scope, ordered=False)
        overloads = self.dice.vocabulary.taking(type)
        return self.call(self.dice.choose(overloads) if overloads else self.overload(Kind.SCALAR), scope, 0)

    def overload(self, kind: Kind) -> Overload:
        """Choose a name first, so that one with many overloads does not push the others aside.

        Formats, zones, patterns, arrays and a NULL that counts have many more cases than a number, so they come more
        often."""
        dice = self.dice
        vocabulary = dice.vocabulary
        named = vocabulary.overloads[dice.choose(vocabulary.names(kind))]
        if kind is not Kind.SCALAR:
            return dice.choose(named)
        theme = dice.pick((*values.THEMES, *("zone", "time format", "number format") * 3))
        groups = {
            "name": named,
            "operator": vocabulary.overloads.get(dice.pick(("+", "-", "-", "*", "/", "%", "||", "||"))),
            "theme": vocabulary.by_theme[theme],
            "array": vocabulary.with_arrays,
            "null": vocabulary.not_strict,
        }
        group = dice.weighted({"name": 48, "operator": 20, "theme": 20, "array": 5, "null": 7})
        return dice.choose(groups[group] or named)

    # ── conditions ────────────────────────────────────────────────────────────────────────────────────────────────

    def condition(self, scope: Scope, depth: int) -> Sql:
        makers = {
            self._comparison: 8.0,
            self._test: 2,
            self._among: 2,
            self._between: 1,
            self._any: 1.2,
            self._rows: 0.8,
        }
        if depth > 0:
            makers |= {self._logic: 4, self._boolean_call: 1 + 4 * self.dice.wild}
        if depth > 0 and scope.tables:
            makers |= {self._exists: 2.5, self._in_query: 2.5}
        return replace(self.dice.weighted(makers)(scope, depth - 1), type="bool")

    def _operand(self, scope: Scope, depth: int) -> Sql:
        return self.of(self.near_type(scope), scope, depth)

    def _comparison(self, scope: Scope, depth: int) -> Sql:
        left = self._operand(scope, depth)
        right = self.partner(left.type, scope, depth)
        operator = self.dice.pick((*COMPARISONS, "!=", "IS DISTINCT FROM", "IS NOT DISTINCT FROM"))
        if self.dice.chance(0.2):
            left, right = right, left
        return sql("(", left, f" {operator} ", right, ")", label=f"{operator}({left.type}, {right.type})")

    def _test(self, scope: Scope, depth: int) -> Sql:
        if self.dice.chance(0.7):
            operand = self.of(self.near_type(scope, ordered=False), scope, depth)
            test = self.dice.pick(("IS NULL", "IS NOT NULL", "IS NOT NULL", "ISNULL", "NOTNULL"))
        else:
            operand = self.of("bool", scope, depth)
            test = self.dice.pick(("IS ", "IS NOT ")) + self.dice.pick(("TRUE", "FALSE", "UNKNOWN"))
        return sql("(", operand, f" {test})", label=f"{test} {operand.type}")

    def _among(self, scope: Scope, depth: int) -> Sql:
        left = self._operand(scope, depth)
        items = [self.partner(left.type, scope, 0) for _ in self.dice.times(1, 4)]
        return sql("(", left, self._not(), " IN (", listed(items), "))", label=f"IN {left.type}")

    def _not(self) -> Sql | None:
        return self.dice.maybe(0.35, lambda: optional(" NOT", label="NOT"))

    def _between(self, scope: Scope, depth: int) -> Sql:
        left = self._operand(scope, depth)
        low, high = (self.partner(left.type, scope, 0) for _ in range(2))
        word = " BETWEEN SYMMETRIC " if self.dice.chance(0.2) else " BETWEEN "
        return sql("(", left, self._not(), word, low, " AND ", high, ")", label=f"BETWEEN {left.type}")

    def _any(self, scope: Scope, depth: int) -> Sql:
        type = self.near_type(scope).removesuffix("[]")
        other = self.dice.pick(family(type)) if self.dice.chance(0.3) else type
        array = self.of(f"{other}[]", scope, depth, is_placed=other == type)
        operator = self.dice.pick(COMPARISONS)
        if type == "text" and self.dice.chance(0.3):
            operator = self.dice.pick(("LIKE", "NOT LIKE", "ILIKE", "NOT ILIKE", "~"))
        word = self.dice.pick(("ANY", "ANY", "ALL", "SOME"))
        left = self.of(type, scope, depth)
        return sql("(", left, f" {operator} {word} (", array, "))", label=f"{word}({type}, {other}[])")

    def _rows(self, scope: Scope, depth: int) -> Sql:
        left = [self._operand(scope, 0) for _ in range(2)]

        def row() -> Sql:
            return sql("(", joined(self.partner(one.type, scope, 0) for one in left), ")")

        operator = self.dice.pick((*COMPARISONS, "IS DISTINCT FROM", "IN", "NOT IN", "IS NULL", "IS NOT NULL"))
        right = None if operator.endswith("NULL") else row()
        if operator.endswith("IN"):
            right = sql("(", listed([row(), row()]), ")")
        return sql(self.dice.pick(("((", "(ROW(")), joined(left), f") {operator} ", right, ")", label=f"row {operator}")

    def _logic(self, scope: Scope, depth: int) -> Sql:
        word = self.dice.pick(("AND", "OR", "OR", "NOT"))
        if word == "NOT":
            return sql("(NOT ", self.condition(scope, depth), ")", label=word)
        return sql("(", listed([self.condition(scope, depth) for _ in range(2)], f" {word} "), ")", label=word)

    def _boolean_call(self, scope: Scope, depth: int) -> Sql:
        """Return a call that takes a column, if there is one."""
        vocabulary = self.dice.vocabulary
        fitting = [one for one in vocabulary.taking(self.near_type(scope)) if one.result == "bool"]
        return self.call(self.dice.choose(fitting or vocabulary.returning(Kind.SCALAR, "bool")), scope, depth, "bool")

    def _exists(self, scope: Scope, depth: int) -> Sql:
        query = self._subquery(scope, ["int4"], False)
        return sql("(", self._not(), " EXISTS (", query, "))", label="EXISTS")

    def _in_query(self, scope: Scope, depth: int) -> Sql:
        dice = self.dice
        left = [self._operand(scope, 0) for _ in range(dice.pick((1, 1, 1, 2)))]
        types = [dice.pick(family(one.type)) if dice.chance(0.4) else one.type for one in left]
        operator = dice.pick(("IN", "IN", "NOT IN", f"{dice.pick(COMPARISONS)} {dice.pick(('ANY', 'ALL'))}"))
        query = self._subquery(scope, types, False)
        return sql("((", joined(left), f") {operator} (", query, "))", label=f"{operator} query")


def label_of(overload: Overload) -> str:
    return f"{overload.name}({', '.join(overload.parameters)})"
