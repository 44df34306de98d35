"""Resolve each name in the tree of an expression, and plan each subquery. ``expressions.binder`` adds the types."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.functions import Volatility
from kvql.language.names import RESERVED, exact
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions import view_dialect_boundaries, whole_rows
from kvql_server.sql.expressions.binder import cast_of
from kvql_server.sql.expressions.calls import unknown
from kvql_server.sql.expressions.code_fragments import EVERY, IN_PUBLIC, NEGATED, OR_FIELD, malformed
from kvql_server.sql.expressions.decoding import nodes_of, nodes_with
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.scope import ARRAY
from kvql_server.sql.expressions.trees import (
    AGGREGATE,
    CASTS,
    EFFECT,
    QUERIES,
    ROWS,
    SUBQUERY,
    VOLATILE,
    WINDOW,
    Node,
    blamed,
    mark_negated,
)
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.subqueries import Subquery
from kvql_server.sql.planning import long_lists
from kvql_server.sql.planning.names import Names

_MARKED_MAX: Final = 30
"""The number of items of IN that have a bit in the argument of its step."""
_SIGNS: Final[dict[int, Any]] = {pb.OP_ADD: pb.OP_PLUS, pb.OP_SUBTRACT: pb.OP_NEGATE}
_MAY_HAVE_KEY: Final = frozenset({pb.OP_EQ, pb.OP_NE, pb.OP_DISTINCT, pb.OP_ANY})
_READ_NUMBERS: Final = ("currval", "lastval")
_ALL: Final = Node(pb.Step())
"""Stands for the keyword in ``SELECT ALL - x``, which the parser has read as a field."""
_PARENTS: Final[dict[int, tuple[int, ...]]] = {
    pb.OP_ROWS: (pb.OP_ANY,),
    pb.OP_SORT: (pb.OP_CALL, pb.OP_WINDOW),
    pb.OP_WINDOW: (pb.OP_CALL,),
    pb.OP_FRAME_END: (pb.OP_WINDOW,),
}


class Planned(NamedTuple):
    """A subquery in an expression, with the outer values that it reads. Equal subqueries have the same ``identity``."""

    subquery: Subquery
    imports: Sequence[Node]
    identity: Hashable


class Bound(NamedTuple):
    """An expression that was bound, with its names by the index of their steps."""

    expression: pb.Expression
    base: int
    names: dict[int, Node]


class Binder:
    """Binds the expressions of one statement. ``plan`` plans the subquery to which a step refers."""

    def __init__(self, context: Context, steps_max: int, plan: Callable[[pb.Step, int, Names], Planned]) -> None:
        self._nodes, self._check, self._plan = context.nodes, context.work.check, plan
        self._steps_left, self._builder = steps_max, context.builder
        self._takes_numbers = context.call.lane.numbers is not None
        self._steps_max = steps_max
        self._context = context
        self.marks_negations = False
        """Whether negations matter although the builder translates no search of a write, as in ON CONFLICT."""
        self.is_negated = False
        """Whether the query that is being bound stands under a negation in a write."""
        self.volatile = 0
        """The number of calls so far of functions such as ``random``."""
        self.effects = 0
        """The same for those with effects, such as ``nextval``."""
        self.bound: list[Bound] = []
        self.compared: list[Node] = []
        """The columns that rows are joined, grouped or sorted by. A ``*`` can put them there without a name."""
        self.has_used_alias = False
        self.roots: list[Node] = []
        """The trees of all expressions."""
        self.conditions: list[Node] = []
        self._typed_parameters: set[Node] = set()
        self.parameter: Callable[[Node], Node | None] | None = None
        """While a statement is described: returns the node for a constant that stands for a parameter."""

    def begin_clause(self) -> None:
        """Count the steps anew. In a write, the limit applies to each clause."""
        self._steps_left = self._steps_max

    def count(self, steps: int) -> None:
        """Raise 54001 if the statement is too long. An alias or a query of WITH counts each time that it is bound."""
        self._check()
        self._steps_left -= steps
        if self._steps_left < 0:
            raise errors.error(
                errors.TOO_COMPLEX, "the expression is too long", hint="split the statement into smaller ones"
            )

    def bind(
        self,
        expression: pb.Expression,
        base: int | None,
        names: Names,
        aliases: Aliases | None = None,
        *,
        groups: bool = False,
    ) -> Node:
        """Return the tree of an expression. ``base`` is the number of steps before it in the statement. With
        ``groups``, it refers to groups, except inside aggregates."""
        self.count(count_steps(expression))
        nodes, outside = nodes_of(expression, base), self.is_negated
        if self._builder.writes or self.marks_negations:
            self._builder.constants.is_reusable &= not mark_negated(nodes)
        inside: set[Node] = set()
        for node in reversed(nodes) if groups else ():
            if node in inside or isinstance(_function(node), functions.Aggregate):
                inside.update(node.children)
        rows = {one for node in nodes if (own := _function(node)) and own.takes_source for one in node.children}
        counted = {node.children[0] for node in nodes if node.name == "count" and node.children}
        trees: dict[Node, Node] = {}
        self.bound.append(bound := Bound(expression, base or 0, {}))
        for at, node in enumerate(nodes):
            self.is_negated = node.is_negated = outside != node.is_negated  # it also holds inside a subquery
            try:
                if node.op == pb.OP_COLUMN:
                    parts = node.parts
                    tree = aliases.find(parts, in_aggregate=node in inside) if aliases is not None else None
                    self.has_used_alias |= tree is not None
                    if tree is None and node in rows and len(parts) == 1 and names.is_source(parts[0]):
                        tree = names.row(parts[0], is_json=True)
                    if tree is None:
                        tree = bound.names[at] = _column(node, names, not groups or node in inside)
                    if node.view_rules and tree.reference is not None:
                        tree = self._nodes.in_view(tree, node.view_rules)
                elif node.op == pb.OP_STAR_OF:
                    source = _source_of_star(node, names, is_counted=node in counted)
                    tree = names.row(source, is_star=True, is_json=node in rows) or node
                else:
                    written, node.children = node.children, [trees[child] for child in node.children]
                    if self._nodes.rows and self._rules_of(node).dialect.has_records:
                        whole_rows.take_apart(self._nodes, node, written)
                    if node.parts and node.op == pb.OP_JSON_ARRAY:
                        self._array_or_item(node, names, aliases)
                    tree = self._node(node, names)
                    if node.name == "grouping" and node.op == pb.OP_CALL and not groups:
                        raise errors.error(errors.GROUPING, "GROUPING can only be applied to GROUP BY expressions")
            except Error as e:
                raise blamed(e, node) from None
            trees[node] = tree
        self.is_negated, root = outside, trees[nodes[-1]]
        _check_places(pb.OP_UNSPECIFIED, [root])
        self.roots.append(_not_all(root, names))
        return self.roots[-1]

    def _array_or_item(self, node: Node, names: Names, aliases: Aliases | None) -> None:
        """Turn the node of ``array[x]`` into a subscript if the word names a column, or can name a field."""
        word, node.parts = node.parts, ()
        field = aliases.find(word) if aliases is not None else None
        node.step = pb.Step(op=pb.OP_JSON_ARRAY, arity=1, flags=node.step.flags & ~OR_FIELD)
        with suppress(Error):
            if field is None:
                field = replace(names, outer=None).find(word)
                if (one := field.reference) is not None and one.found.path and one.found.declared is None:
                    field = self._nodes.named(one._replace(found=one.found._replace(clock=ARRAY)), node.at)
            node.step = pb.Step(op=pb.OP_INDEX, flags=OR_FIELD if field.is_array_field else 0)
            node.children = [field, *node.children]

    def _rules_of(self, node: Node) -> Rules:
        return (
            view_dialect_boundaries.rules_in(self._builder, node.view_rules) if node.view_rules else self._builder.rules
        )

    def _planned(self, node: Node, names: Names) -> Planned:
        if not node.view_rules:
            return self._plan(node.step, node.at, names)
        with view_dialect_boundaries.inside(self._builder, node.view_rules):
            planned = self._plan(node.step, node.at, names)
        planned.subquery.variants = None  # they would be planned later, under the rules of the statement
        return planned._replace(imports=[self._nodes.in_view(one, node.view_rules) for one in planned.imports])

    def _subquery(self, node: Node, names: Names) -> Node:
        subquery, imports, own = self._planned(node, names)
        kind = SUBQUERY
        if subquery.outer.has_effects:
            kind |= (EFFECT | VOLATILE) if imports else EFFECT  # without outer values, it runs only once
        made = Node(node.step, imports, node.at, value=subquery, kind=kind, view_rules=node.view_rules)
        return self._nodes.made(made, own)

    def _node(self, node: Node, names: Names) -> Node:
        step, children = node.step, node.children
        _check_places(step.op, children)
        if step.op in _SIGNS and children[0].step is _ALL.step:
            node.step, children = pb.Step(op=_SIGNS[step.op]), children[1:]
        node.children = [_not_all(child, names) for child in children]
        if self._builder.rules.dialect.types_documents and self._rules_of(node).dialect.reads_spelt_values:
            from kvql_server.sql.planning import document_operands

            node = document_operands.with_json_meaning(self._nodes, node)
        halves = _halves_of_mixed_list(node) if step.op == pb.OP_IN else ()
        if halves and self._rules_of(node).dialect.reads_spelt_values:
            tests = [self._node(replace(node, step=_step_with(step, one), children=one), names) for one in halves]
            return self._nodes.joined(pb.OP_AND if step.flags & NEGATED else pb.OP_OR, tests)
        if step.op in _MAY_HAVE_KEY and _compares_stored(node) and self._rules_of(node).dialect.reads_spelt_values:
            from kvql_server.sql.planning import key_operands

            key_operands.convert_numbers(self._context, node)
        if step.op == pb.OP_CONSTANT:
            if self.parameter is not None and (parameter := self.parameter(node)) is not None:
                if parameter.is_cast:
                    self._typed_parameters.add(parameter)
                return parameter
            if step.arity and not (known := self._builder.constants.given(step.arity, node.value)).is_fixed:
                node.let_change(known)
        elif step.op == pb.OP_EACH_VALUE and children[0].identity in self._nodes.rows:
            # PostgreSQL would read (t.*) as the row itself
            message = "expanding a row with .* is supported only in a select list or a function argument"
            raise errors.error(
                errors.NOT_SUPPORTED, message, hint="to refer to the whole row, use the table name without .*"
            )
        elif step.op in QUERIES:
            return self._subquery(node, names)
        elif step.op == pb.OP_ANY and len(children) == 2 and children[1].op == pb.OP_ROWS:
            self._note_sought(step, *node.children)
        elif step.op == pb.OP_IN and self.parameter is not None:
            long_lists.shorten(node, self._typed_parameters)
        elif step.op == pb.OP_IN and self._rules_of(node).dialect.resolves_overloads:
            _mark_rowless_items(node)
            if not node.view_rules:  # the new nodes would have the rules of the statement
                long_lists.to_array(self._nodes, node, self._builder.rules)
        elif step.op == pb.OP_CALL:
            node.kind = _kind(node, takes_numbers=self._takes_numbers)
            self.volatile += bool(node.kind & VOLATILE)
            self.effects += bool(node.kind & EFFECT)
        elif step.op in CASTS and (cast := cast_of(node, self._rules_of(node))) is not None:
            return self._nodes.made(node, cast.target)  # so n::int equals CAST(n AS integer)
        return self._nodes.made(node)

    def _note_sought(self, step: pb.Step, column: Node, rows: Node) -> None:
        """Tell the subquery after IN or NOT IN which column is looked for. Its rows then serve no other one."""
        is_membership = step.argument == (pb.OP_NE if step.flags & EVERY else pb.OP_EQ)
        if is_membership and rows.value.variants is not None and column.reference is not None and column.slots:
            rows.value.sought = column
            rows.identity = self._nodes.of_both(rows, column)


def _halves_of_mixed_list(node: Node) -> list[list[Node]]:
    """Split ``field IN (…)`` if its list has numbers and other items, because only a number converts the field."""
    subject, *items = node.children
    found = None if subject.reference is None else subject.reference.found
    if found is None or found.declared is not None or found.column not in ("value", ""):
        return []
    numbers = [one for one in items if one.op == pb.OP_CONSTANT and one.value_type in (int, Decimal, float)]
    others = [one for one in items if one.op != pb.OP_CONSTANT or one.value_type not in (int, Decimal, float)]
    is_mixed = numbers and any(one.slots or (one.op == pb.OP_CONSTANT and one.value_type is str) for one in others)
    return [[subject, *numbers], [subject, *others]] if is_mixed else []


def _step_with(step: pb.Step, operands: list[Node]) -> pb.Step:
    return pb.Step(op=step.op, flags=step.flags, arity=len(operands) - 1)


def _compares_stored(node: Node) -> bool:
    """Return whether no operand of a comparison is a constant."""
    return all(one.slots or one.contains for one in node.children)


def _source_of_star(node: Node, names: Names, *, is_counted: bool) -> str:
    """Return the source whose row an argument such as ``t.*`` means. ``count(t.a.*)`` counts the rows, too."""
    source, *path = names.with_source(node.parts)
    names.star(source)  # it has the error for an unknown name
    if not is_counted and [part.lower() for part in path] not in ([], ["value"]):
        hint = "to pass an object's values, put the path in extra parentheses, as in f((a.b.*))"
        raise errors.error(errors.NOT_SUPPORTED, "in a function argument, .* can only follow a table name", hint=hint)
    return source


def _mark_rowless_items(node: Node) -> None:
    """Set a bit in the argument of IN for each computed item that reads no column of this query, such as ``count(*)``
    or an outer column. PostgreSQL treats it like a constant."""
    bits = 0
    for at, item in enumerate(node.children[1 : 1 + _MARKED_MAX]):
        if (item.slots or item.contains) and all(slot.origin is not None for slot in item.slots):
            bits |= 1 << at
    if bits and len(node.children) > 2:
        node.step = pb.Step(op=pb.OP_IN, arity=node.step.arity, flags=node.step.flags, argument=bits)


def _check_places(parent: int, operands: Sequence[Node]) -> None:
    """Refuse operands that are no values, unless ``parent`` is an operator that takes them."""
    for one in operands:
        if parent not in _PARENTS.get(one.op, (parent,)) or (one.op == pb.OP_ROWS and one is not operands[-1]):
            raise malformed(f"{pb.Op.Name(one.step.op)} cannot be used as a value")


def _column(node: Node, names: Names, has_rows: bool) -> Node:
    parts = node.parts
    position = node.at
    if node.step.flags & IN_PUBLIC:
        names.check_public(parts[0])
    try:
        return replace(names.find(parts, has_rows=has_rows), at=position)
    except Error as e:
        if e.sqlstate == errors.UNKNOWN_COLUMN and len(parts) == 1 and parts[0].lower() == "all":
            return replace(_ALL, at=position, name=parts[0])
        if e.sqlstate == errors.UNKNOWN_COLUMN and node.may_be_user:
            return replace(names.find(["current_user"], has_rows=False), at=position)
        raise


def _not_all(node: Node, names: Names) -> Node:
    """Return the node, unless it is the word ALL in a place where it is no keyword."""
    try:
        return names.find([node.name]) if node.step is _ALL.step else node
    except Error as e:
        raise blamed(e, node) from None


def _function(node: Node) -> functions.Function | None:
    return functions.find(node.name) if node.op == pb.OP_CALL else None


def _kind(call: Node, *, takes_numbers: bool) -> int:
    if call.step.clauses and call.children[-1].op == pb.OP_WINDOW:
        return WINDOW
    function = _function(call)
    if function is None and call.step.clauses and call.children[-1].op == pb.OP_SORT:
        raise unknown(call.name)  # otherwise the error would be about its ORDER BY
    if isinstance(function, functions.Aggregate):
        return AGGREGATE
    if isinstance(function, functions.RowFunction):
        return ROWS
    if function is None or function.volatility is not Volatility.VOLATILE:
        return 0
    # only through the request can a function change the session or the store
    if not isinstance(function, functions.Scalar) or not function.takes_call:
        return VOLATILE
    # a view cannot make a statement take numbers, so its ``nextval`` can only fail, and must not run needlessly
    uses_sequence = function.changes_sequence or function.name in _READ_NUMBERS
    return VOLATILE if uses_sequence and not takes_numbers else VOLATILE | EFFECT


class _Alias(NamedTuple):
    node: Node
    steps: int
    reads: set[str]
    """The single names in the expression, as they are written."""


class Aliases:
    """The aliases of a SELECT list. ``columns`` are the names in lower case that hide an alias, as ``key`` and
    ``value`` do; if it is None, no name does. ``is_column`` tells the names that never mean an alias."""

    def __init__(self, binder: Binder, columns: set[str] | None, is_column: Callable[[str], bool] | None) -> None:
        self._binder, self._columns, self._is_column = binder, columns, is_column
        self._exact: dict[str, _Alias] = {}
        self._folded: dict[str, _Alias] = {}
        self.come_first = False
        """Whether aliases are tried before ``columns``, as in ORDER BY."""
        self.always = False
        """Whether an alias also counts if its expression reads a field of the same name, as in
        ``lower(city) AS city``. In WHERE, such a name means the field."""
        self.used: list[tuple[Sequence[str], Node]] = []
        """Each name that was read as an alias, with its tree."""

    def add(self, name: str, expression: pb.Expression, node: Node) -> None:
        reads = {one.parts[0] for one in nodes_with(expression, (pb.OP_COLUMN,)) if len(one.parts) == 1}
        self._folded.setdefault(
            name.lower(), self._exact.setdefault(name, _Alias(node, count_steps(expression), reads))
        )

    def named(self, part: str) -> _Alias | None:
        return self._exact.get(exact(part)) or self._folded.get(exact(part).lower())

    def find(self, parts: Sequence[str], *, in_aggregate: bool = False) -> Node | None:
        """Return the tree of an alias. Return None if the name is not an alias, or if it means a column here."""
        if len(parts) > 1 or not self._exact or (alias := self.named(part := parts[0])) is None:
            return None
        if not self.come_first:
            is_hidden = self._columns is not None and (part.lower() in RESERVED or exact(part).lower() in self._columns)
            if is_hidden or (not self.always and exact(part) in map(exact, alias.reads)):
                return None
        if part in alias.reads and (self._is_column is not None or (in_aggregate and alias.node.contains & AGGREGATE)):
            return None
        if self._is_column is not None and self._is_column(part):
            return None
        self._binder.count(alias.steps)
        self.used.append((parts, alias.node))
        return alias.node
