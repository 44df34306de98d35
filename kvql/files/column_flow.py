"""Follow the columns of files through a statement, to find out what it does with each of them.

    INSERT INTO t SELECT d FROM (SELECT day AS d, price FROM 'a.csv') WHERE price > 20

This statement stores ``day`` and compares ``price``. A column that is only printed has no use. The client doesn't know
the columns of tables, so an unqualified name that a file has is taken to mean the file's column.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Iterable, Sequence
from datetime import date
from decimal import Decimal
from enum import Enum
from typing import Any, Final, NamedTuple, TypeAlias

from kvql import ast
from kvql.files.used_columns import STRING_FUNCTIONS
from kvql.language.names import VALUE, exact
from kvql.node import Node
from kvql.values.date_texts import parts_of, period_of

_OF_STRINGS: Final = STRING_FUNCTIONS | {
    "concat", "concat_ws", "contains", "ends_with", "length", "lower", "regexp_like", "regexp_matches", "starts_with",
    "strptime", "to_date", "to_number", "to_timestamp", "try_strptime", "upper",
}  # fmt: skip
_PASSING: Final = frozenset({
    "coalesce", "ifnull", "json_build_object", "json_object", "jsonb_build_object", "row_to_json", "to_json",
    "to_jsonb",
})  # fmt: skip
"""The functions whose result contains their arguments unchanged."""
_CHOOSING: Final = frozenset({
    "any_value", "array_agg", "first_value", "greatest", "lag", "last_value", "lead", "least", "max", "min",
})  # fmt: skip
"""The functions that depend on the meaning of their arguments, but also return some of them."""
_EXTREMES: Final = ("greatest", "least", "max", "min")
_may_be_number: Final = re.compile(r"[-+−($€£¥.,\s]*\d[\d.,'’\s]*(?:[eE][-+]?\d+)?[-)%$€£¥\s]*").fullmatch
_TEXT_TYPES: Final = ("text", "varchar", "character varying", "string")


class Use(Enum):
    """The values of the first four are the verbs for error messages."""

    COMPARE = "compare"
    SORT = "sort or group by"
    COMPUTE = "compute with"
    STORE = "store"
    CAST = "cast"
    NULL_TEST = "test"
    TEXT = "text"
    """The statement explicitly treats the cells as strings."""


class FileColumn(NamedTuple):
    source: Hashable
    name: str
    path: tuple[str, ...] = ()
    """The names that lead to a field inside a JSON column."""


Columns: TypeAlias = frozenset[FileColumn]


class Output(NamedTuple):
    """A column of a source or a query, with the files' columns that it shows. ``name`` is None for a table's ``*``."""

    name: str | None
    columns: Columns = frozenset()


class Relation(NamedTuple):
    alias: str
    outputs: Sequence[Output]
    has_pairs: bool = False
    """Whether the rows are the values of a namespace, so that ``value`` is a whole row."""
    table: ast.Name | None = None
    """The namespace, if the source is one. Its columns are not known."""


class Stored(NamedTuple):
    """A write of some columns. The target column is given by its name or position, if it is known."""

    columns: Columns
    table: ast.Name | None = None
    target: str | int | None = None


class Ranking(NamedTuple):
    """An operand that is sorted, or passed to a function such as ``max`` or ``sum``."""

    operand: ast.Expression | None
    """None if a cast can't be put around the operand, as in ``ORDER BY 2``."""
    columns: Columns
    use: Use
    is_sum: bool = False
    bound: str = ""
    """The string that the operand is compared with, if that is a constant."""


class Comparand(NamedTuple):
    """A constant string or date, and the columns that it is compared with."""

    node: ast.Expression
    text: str
    columns: Columns


class TableComparison(NamedTuple):
    """An operand from a file that is compared with the column ``name`` of one of these tables."""

    operand: ast.Expression
    columns: Columns
    tables: Sequence[ast.Name]
    name: str


Scope: TypeAlias = tuple[Sequence[Relation], ...]
"""The sources of a query, followed by those of the queries around it."""
Resolver: TypeAlias = Callable[[ast.File | ast.Name | None], Relation | None]
"""Describes a file, or a namespace that stands for a file. None asks for the namespace in use."""


class ColumnFlow:
    """The uses of the files' columns in one statement."""

    def __init__(self, statement: Any, resolve: Resolver, constant: Callable[[ast.Expression], object]) -> None:
        """``constant`` returns the value of a literal or parameter, and None for any other expression."""
        self._resolve = resolve
        self._constant = constant
        self._queries: dict[str, Sequence[Output]] = {}
        self.uses: dict[FileColumn, list[Use]] = {}
        self.stored: list[Stored] = []
        self.matched: list[tuple[Columns, Columns]] = []
        """The pairs of columns that are compared with each other."""
        self.conditions: list[tuple[ast.Expression, Columns]] = []
        """The operands that are used as booleans."""
        self.numbers: list[tuple[ast.Expression, Columns]] = []
        """The operands that are compared with a number, or added up."""
        self.quantities: dict[FileColumn, Use] = {}
        """The columns of those operands, unless they are only tested for equality, as a code may be."""
        self.arithmetic: set[FileColumn] = set()
        """The operands of operators such as ``+``."""
        self.rankings: list[Ranking] = []
        self.ranges: list[Ranking] = []
        """The operands of comparisons such as ``<``, unless they are compared with a number."""
        self.beside_tables: list[TableComparison] = []
        self.constants: list[Comparand] = []
        """The strings and dates that columns are compared with."""
        self._statement(statement, ())

    def _is_boolean(self, node: ast.Expression) -> bool:
        return type(self._constant(node)) is bool

    def _use(self, columns: Iterable[FileColumn], use: Use) -> None:
        for column in columns:
            self.uses.setdefault(column, []).append(use)

    # ── statements and queries ────────────────────────────────────────────────────────────────────────────────────

    def _statement(self, node: Any, outer: Scope) -> Sequence[Output]:
        if (clause := getattr(node, "with_", None)) is not None:
            for query in clause.queries:
                self._queries[query.name.text.lower()] = _renamed(self._statement(query.select, outer), query.columns)
        match node:
            case ast.Select():
                return self._select(node, outer)
            case ast.DryRun(statement=inner) | ast.Explain(statement=inner):
                self._statement(inner, outer)
            case ast.Export(query=None):
                source = None if node.namespace is None else ast.Source(node.namespace)
                query = ast.Select((ast.Item(ast.Star()),), source=source, where=node.where)
                self.stored.append(Stored(_all(self._select(query, outer))))
            case ast.Export(query=query) | ast.CreateNamespace(select=ast.Select() as query):
                self.stored.append(Stored(_all(self._statement(query, outer))))
            case ast.Let(value=value):
                self.stored.append(Stored(self._value(value, outer)))
            case ast.Insert():
                self._insert(node, outer)
            case ast.Update() | ast.Delete() | ast.Merge() | ast.PurgeRows():
                return self._change(node, outer)
            case _:
                self._operands(node, outer, Use.COMPARE)
        return ()

    def _insert(self, node: ast.Insert, outer: Scope) -> None:
        rows = [[Output("", self._value(cell, outer)) for cell in row] for row in node.rows]
        for row in rows if node.select is None else [self._statement(node.select, outer)]:
            is_aligned = all(output.name is not None for output in row)
            for at, output in enumerate(row):
                target = _name_of(node.columns[at]) if at < len(node.columns) else at
                self.stored.append(Stored(output.columns, node.namespace, target if is_aligned else None))
        self._operands(node.on_conflict, outer, Use.COMPARE)

    def _change(self, node: Any, outer: Scope) -> Sequence[Output]:
        own = self._source(ast.Source(node.namespace, alias=getattr(node, "alias", None)), outer)
        scope = (own + self._source(getattr(node, "source", None), outer), *outer)
        for part in (node, *getattr(node, "clauses", ())):
            self._condition(getattr(part, "where", None) or getattr(part, "condition", None), scope)
            for assignment in getattr(part, "assignments", ()):
                if isinstance(assignment, ast.Assignment):
                    value = self._value(assignment.value, scope)
                    self.stored.append(Stored(value, node.namespace, _name_of(assignment.target)))
            for at, cell in enumerate(getattr(part, "values", ())):
                target = _name_of(part.columns[at]) if at < len(part.columns) else at
                self.stored.append(Stored(self._value(cell, scope), node.namespace, target))
        return self._items(getattr(node, "returning", ()), scope)

    def _select(self, query: ast.Select, outer: Scope) -> Sequence[Output]:
        implicit = [own] if query.source is None and not outer and (own := self._resolve(None)) else []
        scope = (implicit or self._source(query.source, outer), *outer)
        outputs = self._items(query.items, scope)
        result = [Relation("", outputs)]
        with_aliases = (scope[0], result, *outer)
        for condition in (query.where, query.having, query.qualify):
            self._condition(condition, with_aliases)
        if query.distinct or query.group_all:
            self._use(_all(outputs), Use.SORT)
        for key in query.group_by:
            self._use(self._key(key, outputs, with_aliases), Use.SORT)
        for key in query.distinct_on:
            self._use(self._key(key, outputs, (result, *scope)), Use.SORT)
        for order in query.order_by:
            key = order.expression
            columns = self._key(key, outputs, (result, *scope))
            self._use(columns, Use.SORT)
            # Inside a cast, a name means the source's column even if the result has a column with that name.
            is_shadowed = isinstance(key, ast.Column) and self._value(key, scope) not in (columns, frozenset())
            is_fixed = is_shadowed or query.distinct or bool(query.distinct_on)
            self._rank(None if is_fixed else key, columns, Use.SORT)
        self._operands((query.windows, query.limit, query.offset), scope, Use.SORT)
        return outputs

    def _key(self, key: ast.Expression, outputs: Sequence[Output], scope: Scope) -> Columns:
        """Return the columns that an item of GROUP BY, DISTINCT ON or ORDER BY refers to."""
        match key:
            case ast.Literal(int(position)):
                is_aligned = all(output.name is not None for output in outputs[:position])
                return _all(outputs[position - 1 : position] if is_aligned else outputs)
            case ast.Column((word,)) if word.upper() == "ALL":
                return _all(outputs)
        return self._value(key, scope)

    def _items(self, items: Sequence[ast.Item], scope: Scope) -> list[Output]:
        outputs: list[Output] = []
        for item in items:
            if isinstance(item.expression, ast.Star):
                outputs += _expanded(item.expression, scope)
            else:
                name = item.alias.text.lower() if item.alias else _name_of(item.expression)
                outputs.append(Output(name or "", self._value(item.expression, scope)))
        return outputs

    def _source(self, node: Any, outer: Scope) -> list[Relation]:
        alias = node.alias.text.lower() if getattr(node, "alias", None) else ""
        match node:
            case ast.File():
                file = self._resolve(node) or Relation("", [])
                return [Relation(alias or file.alias, _renamed(file.outputs, node.columns))]
            case ast.Source() | ast.Join():
                name = node.namespace.text.lower()
                own = Relation(name, self._queries[name]) if name in self._queries else self._resolve(node.namespace)
                relations = [
                    (own or Relation(name, [Output(None)], table=node.namespace))._replace(alias=alias or name)
                ]
                for join in getattr(node, "joins", ()):
                    relations += self._source(join, outer)
                    self._condition(join.condition, (relations, *outer))
                return relations
            case ast.Derived():
                return [Relation(alias, _renamed(self._statement(node.select, outer), node.columns))]
            case ast.Sampled():
                return self._source(node.table, outer)
            case ast.Joined():
                return self._joined(node, outer)
            case ast.Combined():
                return [Relation("", self._combined(node, outer))]
            case ast.Summary():
                self._use(_all(self._statement(node.select, outer)), Use.COMPUTE)
            case _:
                self._operands(node, outer, Use.COMPUTE)
        return [] if node is None else [Relation(alias, [Output(None)])]

    def _joined(self, node: ast.Joined, outer: Scope) -> list[Relation]:
        relations = self._source(node.first, outer)
        for step in node.steps:
            right = self._source(step.source, (relations, *outer))
            names = {name.text.lower() for name in step.using}
            if step.natural:
                left_names, right_names = [
                    {one.name for own in side for one in own.outputs} for side in (relations, right)
                ]
                is_unknown = None in left_names | right_names
                names = set(filter(None, left_names | right_names if is_unknown else left_names & right_names))
            for name in names:
                self._match(_named([name], (relations,)), _named([name], (right,)))
            relations = relations + right
            self._condition(step.condition, (relations, *outer))
        return relations

    def _combined(self, node: ast.Combined, outer: Scope) -> Sequence[Output]:
        outputs = self._statement(node.first, outer)
        for step in node.steps:
            others = self._statement(step.select, outer)
            if any(one.name is None for one in (*outputs, *others)) or len(others) != len(outputs):
                others = [Output(None, _all(others))] * len(outputs)
            pairs = list(zip(outputs, others, strict=True))
            for left, right in () if step.all and step.operator == "UNION" else pairs:
                self._match(left.columns, right.columns)
            outputs = [Output(left.name, left.columns | right.columns) for left, right in pairs]
        return outputs

    # ── expressions ───────────────────────────────────────────────────────────────────────────────────────────────

    def _match(self, left: Columns, right: Columns) -> None:
        self._use(left | right, Use.COMPARE)
        self.matched.append((left, right))

    def _condition(self, node: ast.Expression | None, scope: Scope) -> None:
        if node is not None and (columns := self._value(node, scope)):
            self._use(columns, Use.COMPARE)
            self.conditions.append((node, columns))

    def _number(self, node: ast.Expression, scope: Scope, use: Use, *, is_equality: bool = False) -> Columns:
        columns = self._value(node, scope)
        self._use(columns, use)
        if isinstance(node, ast.Column):
            self.numbers.append((node, columns))
            if not is_equality:
                self.quantities |= dict.fromkeys(columns, use)
        return columns

    def _bounded(self, node: ast.Expression, other: ast.Expression, scope: Scope) -> Columns:
        columns = self._value(node, scope)
        constant = self._constant(other)
        bound = constant if type(constant) is str else ""
        self._note_constant(columns, other)
        can_cast = not isinstance(node, ast.Row | ast.Array)
        self.ranges.append(Ranking(node if can_cast else None, columns, Use.COMPARE, bound=bound))
        return columns

    def _compared(self, node: Any, others: Sequence[Any], scope: Scope) -> Columns:
        columns = self._value(node, scope)
        for other in others:
            self._note_constant(columns, other)
        operand = _only_item(node)
        if columns and isinstance(operand, ast.Column) and len(others) == 1:
            name = _name_of(_only_item(others[0]))
            if name and (tables := self._tables_of(others[0], scope)):
                self.beside_tables.append(TableComparison(operand, columns, tables, name))
        return columns

    def _tables_of(self, node: ast.Column | ast.Select, scope: Scope) -> list[ast.Name]:
        """Return the tables that a column, or a subquery's only column, may belong to. Return none if in doubt."""
        if isinstance(node, ast.Select):
            is_plain = isinstance(node.source, ast.Source) and not node.source.joins and node.with_ is None
            return self._tables_of(_only_item(node), (self._source(node.source, ()),)) if is_plain else []
        *qualifier, name = [exact(part).lower() for part in node.parts]
        relations = [one for level in scope for one in level if qualifier in ([], [one.alias])]
        others = [output for one in relations if one.table is None for output in one.outputs]
        is_shadowed = any(output.name in (name, None) for output in others)
        return [] if is_shadowed else [one.table for one in relations if one.table is not None]

    def _note_constant(self, columns: Columns, other: ast.Expression) -> None:
        """Note that some columns are compared with another operand, if that is a constant string or date."""
        is_typed = isinstance(other, ast.Cast) and other.type.name.lower().startswith(("date", "timestamp"))
        constant = self._constant(other.operand if isinstance(other, ast.Cast) and is_typed else other)
        if isinstance(constant, str | date) and columns:
            self.constants.append(Comparand(other, str(constant), columns))

    def _rank(self, node: ast.Expression | None, columns: Columns, use: Use, *, is_sum: bool = False) -> None:
        name = _name_of(node)
        if name == VALUE and any((column.name, *column.path)[-1].lower() != VALUE for column in columns):
            return  # the operand is a whole row
        is_extreme = isinstance(node, ast.Call) and node.name in _EXTREMES
        can_cast = is_extreme or name not in (None, "all")
        self.rankings.append(Ranking(node if can_cast else None, columns, use, is_sum))

    def _operands(self, node: Any, scope: Scope, use: Use) -> None:
        """Note the same use for all expressions in a tuple, or in the fields of a node."""
        parts = node if type(node) is tuple else [getattr(node, name) for name in getattr(node, "_fields", ())]
        for part in parts:
            if type(part) is tuple:
                self._operands(part, scope, use)
            elif isinstance(part, Node):
                self._use(self._value(part, scope), use)

    def _value(self, node: Any, scope: Scope) -> Columns:
        """Note the uses inside an expression, and return the columns whose cells it passes on unchanged."""
        match node:
            case ast.Column(parts):
                return _named([exact(part) for part in parts], scope)
            case ast.Index(ast.Column((word,)), ast.Literal(str(name))) if word.lower() == VALUE:
                return _named([VALUE, name], scope)
            case ast.Star():
                return _all(_expanded(node, scope)) if node.qualifier else frozenset()
            case ast.Select():
                return _all(self._statement(node, scope))
            case ast.Subquery(query) | ast.ArraySubquery(query):
                return self._value(query, scope)
            case ast.Exists(query):
                self._value(query, scope)
            case ast.JsonObject(members):
                return self._values([value for _, value in members], scope)
            case ast.JsonArray(items) | ast.Array(items) | ast.Row(items):
                return self._values(items, scope)
            case ast.Call(name, arguments) if name in _PASSING:
                return self._values(arguments, scope)
            case ast.Call(name, arguments) if name in _CHOOSING:
                self._operation(node, scope)
                operands = [self._value(argument, scope) for argument in arguments]
                for argument, columns in zip(arguments, operands, strict=True) if name in _EXTREMES else ():
                    self._rank(argument, columns, Use.COMPUTE)
                return frozenset().union(*operands)
            case ast.Call("nullif", (operand, ast.Literal(str()))):
                return self._value(operand, scope)
            case ast.Case(operand, whens, otherwise):
                for when, _ in whens:
                    self._condition(when if operand is None else ast.Compare("=", operand, when), scope)
                return self._values([otherwise, *[then for _, then in whens]], scope)
            case _:
                self._operation(node, scope)
        return frozenset()

    def _values(self, nodes: Iterable[Any], scope: Scope) -> Columns:
        return frozenset(column for node in nodes for column in self._value(node, scope))

    def _operation(self, node: Any, scope: Scope) -> None:
        match node:
            case ast.And(terms) | ast.Or(terms):
                for term in terms:
                    self._condition(term, scope)
            case ast.Not(operand) | ast.IsTest(operand, ast.TestKind.TRUE | ast.TestKind.FALSE):
                self._condition(operand, scope)
            case ast.IsTest():
                self._operands(node, scope, Use.NULL_TEST)
            case ast.Compare(_, operand, other) | ast.In(operand, (other, *_)) if self._is_boolean(other):
                self._condition(operand, scope)
            case ast.Compare(_, other, operand) if self._is_boolean(other):
                self._condition(operand, scope)
            case ast.Compare("=" | "<>" | "!=", operand, other) if _is_word(other):
                self._use(self._compared(operand, [other], scope), Use.TEXT)
            case ast.Compare("=" | "<>" | "!=", other, operand) if _is_word(other):
                self._use(self._compared(operand, [other], scope), Use.TEXT)
            case ast.In(operand, items) if items and all(map(_is_word, items)):
                self._use(self._compared(operand, items, scope), Use.TEXT)
            case ast.Compare(operator, operand, other) if _is_number(other):
                self._number(operand, scope, Use.COMPARE, is_equality=operator == "=")
            case ast.Compare(operator, other, operand) if _is_number(other):
                self._number(operand, scope, Use.COMPARE, is_equality=operator == "=")
            case ast.In(operand, items) if items and all(map(_is_number, items)):
                self._number(operand, scope, Use.COMPARE, is_equality=not node.negated)
            case ast.Between(operand, low, high) if _is_number(low) and _is_number(high):
                self._number(operand, scope, Use.COMPARE)
            case ast.Compare("<" | "<=" | ">" | ">=", left, right):
                self._match(self._bounded(left, right, scope), self._bounded(right, left, scope))
            case ast.Between():
                sides = [self._bounded(operand, node.low, scope) for operand in (node.operand, node.low, node.high)]
                self._use(frozenset[FileColumn]().union(*sides), Use.COMPARE)
                self._note_constant(sides[0], node.high)
            case ast.Compare(_, left, right) | ast.Quantified(_, left, right):
                self._match(self._compared(left, [right], scope), self._compared(right, [left], scope))
            case ast.In(operand, items):
                columns = self._compared(operand, items or [node.select], scope)
                self._match(columns, self._values(items, scope) | self._compared(node.select, [operand], scope))
            case ast.Cast(_, kind) | ast.TryCast(_, kind):
                self._operands(node, scope, Use.TEXT if kind.name.lower() in _TEXT_TYPES else Use.CAST)
            case ast.Like() | ast.Chain(rest=(("||", _), *_)):
                self._operands(node, scope, Use.TEXT)
            case ast.Chain(first, rest):
                columns = self._values([first, *[operand for _, operand in rest]], scope)
                self._use(columns, Use.COMPUTE)
                self.arithmetic |= columns
            case ast.Call(name):
                self._condition(node.filter, scope)
                self._operands((node.order_by, node.over), scope, Use.SORT)
                use = Use.NULL_TEST if name == "count" and not node.distinct else Use.COMPUTE
                if name in ("sum", "avg") and len(node.arguments) == 1:
                    columns = self._number(node.arguments[0], scope, use)
                    self._rank(node.arguments[0], columns, use, is_sum=True)
                else:
                    self._operands(node.arguments, scope, Use.TEXT if name in _OF_STRINGS else use)
            case ast.Order():
                columns = self._value(node.expression, scope)
                self._use(columns, Use.SORT)
                self._rank(node.expression, columns, Use.SORT)
            case ast.Window():
                self._operands(node, scope, Use.SORT)
            case _:
                self._operands(node, scope, Use.COMPUTE)


def _is_word(node: ast.Expression) -> bool:
    """Return whether an operand is a string that can't be a number or a date, such as ``'unknown'`` or ``'5-14'``."""
    if not isinstance(node, ast.Literal) or type(node.value) is not str:
        return False
    text = node.value.strip()
    return not (_may_be_number(text) or parts_of(text) or period_of(text))


def _is_number(node: ast.Expression) -> bool:
    return isinstance(node, ast.Literal) and type(node.value) in (int, float, Decimal)


def _only_item(node: Any) -> Any:
    """Return the expression that a subquery with one column selects. Return any other node unchanged."""
    return node.items[0].expression if isinstance(node, ast.Select) and len(node.items) == 1 else node


def _name_of(node: Any) -> str | None:
    return exact(node.parts[-1]).lower() if isinstance(node, ast.Column) else None


def _all(outputs: Iterable[Output]) -> Columns:
    return frozenset(column for output in outputs for column in output.columns)


def _renamed(outputs: Sequence[Output], names: Sequence[ast.Name]) -> Sequence[Output]:
    renamed = [Output(name.text.lower(), output.columns) for name, output in zip(names, outputs, strict=False)]
    return [*renamed, *outputs[len(names) :]]


def _expanded(star: ast.Star, scope: Scope) -> list[Output]:
    qualifier = (star.qualifier or "").lower()
    relations = [one for one in scope[0] if qualifier in ("", one.alias) or (qualifier == VALUE and one.has_pairs)]
    excluded = {name.text.lower() for name in star.excluded}
    return [output for one in relations for output in one.outputs if output.name not in excluded] or [Output(None)]


def _named(parts: Sequence[str], scope: Scope) -> Columns:
    """Return the files' columns that a name refers to. The innermost query that has the name decides."""
    path = [part.lower() for part in parts]
    for relations in scope:
        qualified = [relation for relation in relations if relation.alias == path[0]]
        is_qualified = bool(qualified) and len(path) > 1
        found: list[Output] = []
        for relation in qualified if is_qualified else relations:
            start = int(is_qualified)
            start += relation.has_pairs and path[start] == VALUE
            outputs = [output for output in relation.outputs if start == len(path) or output.name == path[start]]
            found += [_inside(output, parts[start + 1 :]) for output in outputs]
        if found or qualified:
            return _all(found if found or is_qualified else qualified[0].outputs)
    return frozenset()


def _inside(output: Output, path: Sequence[str]) -> Output:
    """Return the field at a path inside a column."""
    return Output(output.name, frozenset(one._replace(path=(*one.path, *path)) for one in output.columns))
