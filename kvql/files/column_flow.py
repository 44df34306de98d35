"""Follow the columns of files through a statement, to find out what it does with each of them.

    INSERT INTO t SELECT d FROM (SELECT day AS d, price FROM 'a.csv') WHERE price > 20

This statement stores ``day`` and compares ``price``. A column that is only printed has no use.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Final, NamedTuple, TypeAlias

from kvql import ast
from kvql.files.column_scopes import (
    Columns,
    FileColumn,
    Output,
    Relation,
    Scope,
    TableColumn,
    by_position,
    columns_of,
    expanded_star,
    find_column,
    named_columns,
    renamed_outputs,
    united,
)
from kvql.files.used_columns import STRING_FUNCTIONS
from kvql.language.names import VALUE, exact, in_quotes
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
_GIVING_TIMES: Final = frozenset({
    "clock_timestamp", "date", "date_trunc", "last_day", "make_date", "make_timestamp", "make_timestamptz", "now",
    "statement_timestamp", "strptime", "timezone", "to_date", "to_timestamp", "transaction_timestamp", "try_strptime",
})  # fmt: skip
_CURRENT_TIMES: Final = ("current_date", "current_timestamp", "localtimestamp")
_EXTREMES: Final = ("greatest", "least", "max", "min")
ITEM: Final = ("[]",)
"""The path of a cell that the statement has put into an array, and taken out again."""
_PATTERN_OPERATORS: Final = ("~", "~*", "!~", "!~*", "^=")
_PREDICATES: Final = (
    ast.And, ast.Between, ast.Compare, ast.Exists, ast.In, ast.IsTest, ast.Like, ast.Not, ast.Or, ast.Quantified,
)  # fmt: skip
may_be_number: Final = re.compile(r"[-+−($€£¥.,\s]*\d[\d.,'’\s]*(?:[eE][-+]?\d+)?[-)%$€£¥\s]*").fullmatch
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
    operator: str
    """One of ``=``, ``<>`` and ``<``. The last stands for all comparisons that depend on the order."""


class Pairing(NamedTuple):
    """Some columns of files, and the values that they are compared with or that share a column with them."""

    operand: ast.Expression | None
    """None if a cast can't be put around the columns, as in USING."""
    columns: Columns
    other: Output


Resolver: TypeAlias = Callable[[ast.File | ast.Name | None], Relation | None]
"""Describes a file, or a namespace that stands for a file. None asks for the namespace in use."""


class ColumnFlow:
    """The uses of the files' columns in one statement."""

    def __init__(self, statement: Any, resolve: Resolver, constant: Callable[[ast.Expression], object]) -> None:
        """``constant`` returns the value of a literal or parameter, and None for any other expression."""
        self._resolver = resolve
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
        self.pairings: list[Pairing] = []
        self.constants: list[Comparand] = []
        """The strings and dates that columns are compared with."""
        self.beside_numbers: set[FileColumn] = set()
        """The columns that are compared with a constant number."""
        self.beside_times: set[FileColumn] = set()
        """The columns that are compared with an expression whose result is a date or a timestamp."""
        self.searched: set[FileColumn] = set()
        """The columns that are matched with a pattern."""
        self.mixed: set[FileColumn] = set()
        """The columns that may not be the only source of an operand's values, as in ``coalesce`` or a UNION."""
        self.rewritten: set[FileColumn] = set()
        """The ``rewritten`` columns of the statement's sources. They count as ``mixed`` too."""
        self.in_arrays: set[FileColumn] = set()
        """The columns whose cells are put into an array."""
        self.beside_items: set[FileColumn] = set()
        """The columns that ANY or ALL compares with the items of an array, and the columns of those items."""
        self.has_natural_pairs = False
        """Whether NATURAL JOIN reads a file as pairs, so that it doesn't see the file's columns."""
        self._outputs: dict[int, Sequence[Output]] = {}
        """The results of the subqueries in expressions, by their identities."""
        self.result = self._statement(statement, ())
        """The columns of a query, or of the view that the statement creates."""

    def _resolve(self, node: ast.File | ast.Name | None) -> Relation | None:
        relation = self._resolver(node)
        if relation is not None:
            self.mixed |= relation.mixed
            self.rewritten |= self._mixed(relation.rewritten)
        return relation

    def _is_boolean(self, node: ast.Expression) -> bool:
        return type(self._constant(node)) is bool

    def _is_number(self, node: ast.Expression) -> bool:
        """Return whether an operand is a constant number, or arithmetic on such numbers as in ``2020-01-31``."""
        if isinstance(node, ast.Chain):
            operands = [node.first, *[operand for operator, operand in node.rest if operator in "+-*/"]]
            return len(operands) > len(node.rest) and all(map(self._is_number, operands))
        return type(self._constant(node)) in (int, float, Decimal)

    def _is_time(self, node: ast.Expression, scope: Scope) -> bool:
        """Return whether an operand is certainly a date or a timestamp, such as ``current_date - 30``."""
        match node:
            case ast.Column((word,)) if word.lower() in _CURRENT_TIMES:
                # A column with this name hides the function.
                names = {output.name for sources in scope for source in sources for output in source.outputs}
                return word.lower() not in names
            case ast.Call(name):
                return name in _GIVING_TIMES
            case ast.Cast(_, kind) | ast.TryCast(_, kind):
                return kind.name.lower() == "date" or kind.name.lower().startswith("timestamp")
            case ast.Chain(first, rest) if self._is_time(first, scope):
                # Subtracting another date gives a number, so each operand must be a known length of time.
                return all(sign in ("+", "-") and self._is_length(operand) for sign, operand in rest)
        return isinstance(self._constant(node), date)

    def _is_length(self, node: ast.Expression) -> bool:
        """Return whether an operand is a constant number of days, or an interval."""
        if isinstance(node, ast.Cast):
            return node.type.name.lower() == "interval"
        return self._is_number(node) or isinstance(self._constant(node), timedelta)

    def _use(self, columns: Iterable[FileColumn], use: Use) -> None:
        for column in columns:
            self.uses.setdefault(column, []).append(use)

    # ── statements and queries ────────────────────────────────────────────────────────────────────────────────────

    def _statement(self, node: Any, outer: Scope) -> Sequence[Output]:
        if (clause := getattr(node, "with_", None)) is not None:
            for query in clause.queries:
                self._queries[query.name.text.lower()] = renamed_outputs(
                    self._statement(query.select, outer), query.columns
                )
        match node:
            case ast.Select():
                return self._select(node, outer)
            case ast.DryRun(statement=inner) | ast.Explain(statement=inner):
                self._statement(inner, outer)
            case ast.Export(query=None):
                source = None if node.namespace is None else ast.Source(node.namespace)
                query = ast.Select((ast.Item(ast.Star()),), source=source, where=node.where)
                self.stored.append(Stored(columns_of(self._select(query, outer))))
            case ast.Export(query=query) | ast.CreateNamespace(select=ast.Select() as query):
                self.stored.append(Stored(columns_of(self._statement(query, outer))))
            case ast.CreateView(select=query):
                outputs = self._statement(query, outer)
                self._use(columns_of(outputs), Use.COMPARE)  # any later statement may compare them
                return renamed_outputs(outputs, node.columns)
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
            self._use(columns_of(outputs), Use.SORT)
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
                return columns_of(outputs[position - 1 : position] if is_aligned else outputs)
            case ast.Column((word,)) if word.upper() == "ALL":
                return columns_of(outputs)
        return self._value(key, scope)

    def _items(self, items: Sequence[ast.Item], scope: Scope) -> list[Output]:
        outputs: list[Output] = []
        for item in items:
            if isinstance(item.expression, ast.Star):
                outputs += expanded_star(item.expression, scope)
            else:
                name = item.alias.text.lower() if item.alias else _name_of(item.expression)
                outputs.append(self._output(item.expression, scope)._replace(name=name or ""))
        return outputs

    def _source(self, node: Any, outer: Scope) -> list[Relation]:
        alias = node.alias.text.lower() if getattr(node, "alias", None) else ""
        match node:
            case ast.File():
                file = self._resolve(node) or Relation("", [])
                return [Relation(alias or file.alias, renamed_outputs(file.outputs, node.columns))]
            case ast.Source() | ast.Join():
                name = node.namespace.text.lower()
                own = Relation(name, self._queries[name]) if name in self._queries else self._resolve(node.namespace)
                every_column = Output(None, origin=TableColumn((node.namespace,), None))
                relation = own or Relation(name, [every_column], table=node.namespace)
                relations = [relation._replace(alias=alias or name)]
                for join in getattr(node, "joins", ()):
                    relations += self._source(join, outer)
                    self._condition(join.condition, (relations, *outer))
                return relations
            case ast.Derived():
                return [Relation(alias, renamed_outputs(self._statement(node.select, outer), node.columns))]
            case ast.Sampled():
                return self._source(node.table, outer)
            case ast.Joined():
                return self._joined(node, outer)
            case ast.Combined():
                return [Relation("", self._combined(node, outer))]
            case ast.Summary():
                self._use(columns_of(self._statement(node.select, outer)), Use.COMPUTE)
            case _:
                self._operands(node, outer, Use.COMPUTE)
        return [] if node is None else [Relation(alias, [Output(None)])]

    def _joined(self, node: ast.Joined, outer: Scope) -> list[Relation]:
        relations = self._source(node.first, outer)
        for step in node.steps:
            right = self._source(step.source, (relations, *outer))
            names = {name.text.lower() for name in step.using}
            if step.natural:
                self.has_natural_pairs |= any(one.has_pairs for one in (*relations, *right))
                left_names, right_names = [
                    {one.name for own in side for one in own.outputs} for side in (relations, right)
                ]
                is_unknown = None in left_names | right_names
                names = set(filter(None, left_names | right_names if is_unknown else left_names & right_names))
            for name in names:
                sides = [self._output(ast.Column((in_quotes(name),)), (side,)) for side in (relations, right)]
                self._match(sides[0].columns, sides[1].columns)
                self._pair_outputs(sides[:1], sides[1:])
            relations = relations + right
            self._condition(step.condition, (relations, *outer))
        return relations

    def _combined(self, node: ast.Combined, outer: Scope) -> Sequence[Output]:
        outputs = self._statement(node.first, outer)
        for step in node.steps:
            others = self._statement(step.select, outer)
            is_compared = not (step.all and step.operator == "UNION")
            if is_compared:
                self._pair_outputs(outputs, others)
            if any(one.name is None for one in (*outputs, *others)) or len(others) != len(outputs):
                others = [Output(None, columns_of(others))] * len(outputs)
            pairs = list(zip(outputs, others, strict=True))
            for left, right in pairs if is_compared else ():
                self._match(left.columns, right.columns)
            outputs = [united(left, right) for left, right in pairs]
            self.mixed |= columns_of(outputs)
        return outputs

    # ── expressions ───────────────────────────────────────────────────────────────────────────────────────────────

    def _match(self, left: Columns, right: Columns) -> None:
        self._use(left | right, Use.COMPARE)
        self.matched.append((left, right))

    def _condition(self, node: ast.Expression | None, scope: Scope) -> None:
        if node is not None and (columns := self._value(node, scope)):
            self._use(columns, Use.COMPARE)
            self.conditions.append((node, columns))

    def _exclusion(self, node: ast.Expression, scope: Scope) -> None:
        """Note a condition that leaves out the values which it matches, so that its ``=`` acts like ``<>``."""
        start = len(self.constants)
        self._condition(node, scope)
        for at, constant in enumerate(self.constants[start:], start):
            if constant.operator == "=":
                self.constants[at] = constant._replace(operator="<>")

    def _number(self, node: ast.Expression, scope: Scope, use: Use, *, is_equality: bool = False) -> Columns:
        columns = self._value(node, scope)
        self._use(columns, use)
        if isinstance(node, ast.Column):
            self.numbers.append((node, columns))
            if use is Use.COMPARE:
                self.beside_numbers |= columns
            if not is_equality:
                self.quantities |= dict.fromkeys(columns, use)
        return columns

    def _search(self, node: ast.Expression, patterns: Sequence[Any], scope: Scope) -> None:
        columns = self._value(node, scope)
        self._use(columns | self._values(patterns, scope), Use.TEXT)
        self.searched |= columns

    def _bounded(self, node: ast.Expression, other: ast.Expression, scope: Scope) -> Columns:
        columns = self._value(node, scope)
        constant = self._constant(other)
        bound = constant if type(constant) is str else ""
        self._note_constant(columns, other, "<", scope)
        can_cast = not isinstance(node, ast.Row | ast.Array)
        self.ranges.append(Ranking(node if can_cast else None, columns, Use.COMPARE, bound=bound))
        return columns

    def _compared(self, node: Any, others: Sequence[Any], scope: Scope, operator: str) -> Columns:
        columns = self._value(node, scope)
        for other in others:
            self._note_constant(columns, other, operator, scope)
        return columns

    def _output(self, node: Any, scope: Scope) -> Output:
        """Note the uses inside an expression, and describe its result."""
        columns = self._value(node, scope)
        return self._described(node, scope)._replace(columns=columns)

    def _described(self, node: Any, scope: Scope) -> Output:
        """Describe the result of an expression without noting any uses. Subqueries must have been visited."""
        match node:
            case ast.Column(parts):
                return find_column(parts, scope)
            case ast.Subquery(query) if len(outputs := self._outputs.get(id(query), ())) == 1:
                return outputs[0]
            case ast.Call("coalesce" | "ifnull", (first, *_)):
                return self._described(first, scope)
            case ast.Cast(_, kind) | ast.TryCast(_, kind):
                return Output("", is_boolean=kind.name.lower() in ("bool", "boolean"))
        return Output("", is_boolean=isinstance(node, _PREDICATES) or self._is_boolean(node))

    def _pair(self, left: Any, right: Any, scope: Scope) -> None:
        """Note which values meet in a comparison. Each side is an expression or a row, or a query on the right."""
        nodes = _items_of(left), _items_of(right)
        own = [self._described(one, scope) for one in nodes[0]]
        others = self._outputs.get(id(right)) or [self._described(one, scope) for one in nodes[1]]
        self._pair_outputs(own, others, nodes)

    def _pair_outputs(
        self, left: Sequence[Output], right: Sequence[Output], nodes: tuple[Sequence[Any], Sequence[Any]] = ((), ())
    ) -> None:
        """Note which values meet in two rows. ``nodes`` has the expressions of each row, if it has any."""
        for own, others, operands in ((left, right, nodes[0]), (right, left, nodes[1])):
            others = by_position(others, len(own))
            if len(own) != len(others) or any(one.name is None for one in (*own, *others)):
                continue
            for at, output in enumerate(own):
                operand = operands[at] if len(operands) == len(own) else None
                if output.columns:
                    can_cast = isinstance(operand, ast.Column | ast.Call | ast.Subquery)
                    self.pairings.append(Pairing(operand if can_cast else None, output.columns, others[at]))

    def _note_constant(self, columns: Columns, other: ast.Expression, operator: str, scope: Scope) -> None:
        """Note that some columns are compared with another operand, if that is a constant string or a time."""
        is_typed = isinstance(other, ast.Cast) and other.type.name.lower().startswith(("date", "timestamp"))
        constant = self._constant(other.operand if isinstance(other, ast.Cast) and is_typed else other)
        if isinstance(constant, str | date) and columns:
            self.constants.append(Comparand(other, str(constant), columns, operator))
        elif self._is_time(other, scope):
            self.beside_times |= columns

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
                output = find_column(parts, scope)
                # If the table of an inner query has the name too, it doesn't mean the file's column.
                is_certain = output.origin is None and len(output.columns) < 2  # a whole row has several columns
                return output.columns if is_certain else self._mixed(output.columns)
            case ast.Index(ast.Column((word,)), ast.Literal(str(name))) if word.lower() == VALUE:
                return named_columns([VALUE, name], scope)
            case ast.Index(array) | ast.Call("unnest", (array,)):
                columns = self._value(array, scope)
                self._use(columns | self._value(getattr(node, "index", None), scope), Use.COMPUTE)
                return frozenset(column._replace(path=ITEM) for column in columns & self.in_arrays)
            case ast.Star():
                return columns_of(expanded_star(node, scope)) if node.qualifier else frozenset()
            case ast.Select():
                self._outputs[id(node)] = self._statement(node, scope)
                return columns_of(self._outputs[id(node)])
            case ast.Subquery(query):
                return self._value(query, scope)
            case ast.ArraySubquery(query):
                return self._collected(self._value(query, scope))
            case ast.Exists(query):
                self._value(query, scope)
            case ast.JsonObject(members):
                return self._mixed(self._values([value for _, value in members], scope))
            case ast.JsonArray(items) | ast.Array(items):
                return self._collected(self._values(items, scope))
            case ast.Row(items):
                return self._mixed(self._values(items, scope))
            case ast.Call(name, arguments) if name in _PASSING:
                return self._mixed(self._values(arguments, scope))
            case ast.Call(name, arguments) if name in _CHOOSING:
                self._operation(node, scope)
                operands = [self._value(argument, scope) for argument in arguments]
                for argument, columns in zip(arguments, operands, strict=True) if name in _EXTREMES else ():
                    self._rank(argument, columns, Use.COMPUTE)
                columns = frozenset[FileColumn]().union(*operands)
                if name == "array_agg":
                    return self._collected(columns)
                return self._mixed(columns) if len(arguments) > 1 else columns
            case ast.Call("nullif", (operand, ast.Literal(str()))):
                return self._value(operand, scope)
            case ast.Case(operand, whens, otherwise):
                for when, then in whens:
                    note = self._exclusion if then == ast.Literal(None) else self._condition
                    note(when if operand is None else ast.Compare("=", operand, when), scope)
                return self._mixed(self._values([otherwise, *[then for _, then in whens]], scope))
            case _:
                self._operation(node, scope)
        return frozenset()

    def _values(self, nodes: Iterable[Any], scope: Scope) -> Columns:
        return frozenset(column for node in nodes for column in self._value(node, scope))

    def _mixed(self, columns: Columns) -> Columns:
        self.mixed |= columns
        return columns

    def _collected(self, columns: Columns) -> Columns:
        self.in_arrays |= columns
        return self._mixed(columns)

    def _operation(self, node: Any, scope: Scope) -> None:
        match node:
            case ast.And(terms) | ast.Or(terms):
                for term in terms:
                    self._condition(term, scope)
            case ast.Not(operand):
                self._exclusion(operand, scope)
            case ast.IsTest(operand, ast.TestKind.TRUE | ast.TestKind.FALSE):
                self._condition(operand, scope)
            case ast.IsTest():
                self._operands(node, scope, Use.NULL_TEST)
            case ast.Compare(_, operand, other) | ast.In(operand, (other, *_)) if self._is_boolean(other):
                self._condition(operand, scope)
            case ast.Compare(_, other, operand) if self._is_boolean(other):
                self._condition(operand, scope)
            case ast.Compare(operator, operand, pattern) if operator in _PATTERN_OPERATORS:
                self._search(operand, [pattern], scope)
            case ast.Like(operand, pattern):
                self._search(operand, [pattern, node.escape], scope)
            case ast.Compare("=" | "<>" as operator, operand, other) if _is_word(other):
                self._use(self._compared(operand, [other], scope, operator), Use.TEXT)
            case ast.Compare("=" | "<>" as operator, other, operand) if _is_word(other):
                self._use(self._compared(operand, [other], scope, operator), Use.TEXT)
            case ast.In(operand, items) if items and all(map(_is_word, items)):
                self._use(self._compared(operand, items, scope, _operator_of(node)), Use.TEXT)
            case ast.Compare(operator, operand, other) if self._is_number(other):
                self._number(operand, scope, Use.COMPARE, is_equality=operator == "=")
            case ast.Compare(operator, other, operand) if self._is_number(other):
                self._number(operand, scope, Use.COMPARE, is_equality=operator == "=")
            case ast.In(operand, items) if items and all(map(self._is_number, items)):
                self._number(operand, scope, Use.COMPARE, is_equality=not node.negated)
            case ast.Between(operand, low, high) if self._is_number(low) and self._is_number(high):
                self._number(operand, scope, Use.COMPARE)
            case ast.Compare("<" | "<=" | ">" | ">=", left, right):
                self._match(self._bounded(left, right, scope), self._bounded(right, left, scope))
            case ast.Between():
                sides = [self._bounded(operand, node.low, scope) for operand in (node.operand, node.low, node.high)]
                self._use(frozenset[FileColumn]().union(*sides), Use.COMPARE)
                self._note_constant(sides[0], node.high, "<", scope)
                if self._is_time(node.operand, scope):
                    self.beside_times |= sides[1] | sides[2]
            case ast.Compare(_, left, right) | ast.Quantified(_, left, right):
                columns = self._compared(left, [right], scope, _operator_of(node))
                others = self._compared(right, [left], scope, _operator_of(node))
                self._match(columns, others)
                if isinstance(node, ast.Compare) or isinstance(right, ast.Select):
                    self._pair(left, right, scope)
                elif others and not _is_word(left) and not (columns == others and node.operator in ("=", "<>")):
                    self.beside_items |= columns | others
            case ast.In(operand, items):
                columns = self._compared(operand, items, scope, _operator_of(node))
                others = self._values(items, scope) | self._compared(node.select, [operand], scope, _operator_of(node))
                self._match(columns, others)
                if node.select or len(items) == 1:  # several items may have different types
                    self._pair(operand, node.select or items[0], scope)
            case ast.Cast(_, kind) | ast.TryCast(_, kind):
                self._operands(node, scope, Use.TEXT if kind.name.lower() in _TEXT_TYPES else Use.CAST)
            case ast.Chain(rest=(("||", _), *_)):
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
    return not (may_be_number(text) or parts_of(text) or period_of(text))


def _operator_of(node: ast.Compare | ast.Quantified | ast.In) -> str:
    """Return ``<>`` for a comparison that is true for different values, and ``=`` for any other."""
    is_negated = node.negated if isinstance(node, ast.In) else node.operator in ("<>", "IS DISTINCT FROM")
    return "<>" if is_negated else "="


def _items_of(node: Any) -> Sequence[Any]:
    """Return the expressions of a row, or those that a query selects. Any other node is a row of one expression."""
    if isinstance(node, ast.Select):
        return [item.expression for item in node.items]
    return node.items if isinstance(node, ast.Row) else [node]


def _name_of(node: Any) -> str | None:
    return exact(node.parts[-1]).lower() if isinstance(node, ast.Column) else None
