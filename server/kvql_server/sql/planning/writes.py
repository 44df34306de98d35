"""Bind the clauses of INSERT, UPDATE, DELETE and MERGE, with the names and the binder of queries.

The changed table is a source like any other, and so are its *states*: ``old`` and ``new`` in RETURNING, and
``excluded`` in ON CONFLICT. Each has its own slots, so every expression can read it, also from a subquery.
``write_plans`` turns the bound clauses into operators. A description takes its types from them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import cycle
from typing import Final, NamedTuple, TypeAlias

from kvql import errors
from kvql.errors import Error
from kvql.language.full_names import own_name
from kvql.language.names import part, short, sql_name, sql_table
from kvql.protocol import codec
from kvql.v1 import kvql_pb2 as pb
from kvql_server.request import expiry_column
from kvql_server.request.errors import about
from kvql_server.sql.costing import count_steps, starts, steps_of, uses, uses_only
from kvql_server.sql.expressions.decoding import is_default, lone
from kvql_server.sql.expressions.misspelt_names import ANY, TRUE, Program
from kvql_server.sql.expressions.scope import Scope, without
from kvql_server.sql.expressions.trees import (
    AGGREGATE,
    QUERIES,
    ROWS,
    STARS,
    SUBQUERY,
    WINDOW,
    Node,
    blamed,
    terms_of,
    walk,
)
from kvql_server.sql.operators.tables import Table
from kvql_server.sql.planning.assignment_targets import Target
from kvql_server.sql.planning.names import Member, Named, Names, Nest, Pairs
from kvql_server.sql.planning.plan_builder import refuse
from kvql_server.sql.planning.queries import Planner
from kvql_server.sql.planning.sources import From
from kvql_server.sql.planning.table_opening import STATEMENT, View

Command: TypeAlias = pb.InsertCommand | pb.UpdateRowsCommand | pb.DeleteRowsCommand | pb.MergeCommand
STATES: Final = frozenset(("old", "new", "excluded"))
NO_COLUMNS: Final = "VALUES cannot refer to columns; put strings in single quotes"


class Assignment(NamedTuple):
    """One item of SET. In ``n = n + 1``, an operand of ``value`` refers to the path of ``target`` in the old row."""

    target: Target
    value: Node | None
    """None stands for DEFAULT."""
    subscripts: Sequence[Node]
    """The trees of ``target.rest``."""
    written: pb.Assignment
    subqueries: Sequence[Node] = ()
    """Those in ``value``. A plan replaces them there by their results."""

    @property
    def nodes(self) -> list[Node]:
        return [*self.subscripts] if self.value is None else [self.value, *self.subscripts]


class Returned(NamedTuple):
    """RETURNING, with the sources for a row before and after the write."""

    old: Member
    new: Member
    items: Sequence[Named]


class Conflict(NamedTuple):
    """ON CONFLICT DO UPDATE. The target has the existing row, and ``excluded`` the proposed one."""

    excluded: Member
    assignments: Sequence[Assignment]
    where: Sequence[Node]


class When(NamedTuple):
    """A WHEN clause of MERGE. Among the ``values`` of an INSERT, None stands for DEFAULT."""

    written: pb.MergeClause
    condition: Sequence[Node]
    assignments: Sequence[Assignment]
    values: Sequence[Node | None]


class BoundWrite(NamedTuple):
    """The clauses of a write that were bound so far. ``results`` has the trees of SET and RETURNING."""

    command: Command
    target: Member
    conditions: list[Node]
    assignments: list[Assignment]
    results: set[Node]


def from_clause(command: Command, namespace: str, *, of_history: bool = False) -> list[pb.Source]:
    """Return the sources of a write. Its target is the first one, but in MERGE the right side of the join."""
    kind = pb.Source.HISTORY if of_history else pb.Source.NAMESPACE
    if not isinstance(command, pb.MergeCommand) and command.members:
        kind = pb.Source.MEMBERS
    target = pb.Source(kind=kind, name=namespace, alias=command.alias)
    if isinstance(command, pb.MergeCommand):
        return [*command.sources, target, pb.Source(kind=pb.Source.LEFT if inserts(command) else pb.Source.INNER)]
    if isinstance(command, pb.InsertCommand) or not command.sources:
        return [target]
    return [target, *command.sources, pb.Source(kind=pb.Source.INNER)]


def inserts(command: pb.MergeCommand) -> bool:
    return any(clause.action == "INSERT" for clause in command.clauses)


def expressions_in(command: Command) -> list[pb.Expression]:
    """Return the expressions of a write, without those of its sources, in the order of their steps."""
    if isinstance(command, pb.InsertCommand):
        conflict = command.on_conflict
        found = [*command.values.expressions, *[one.expression for one in conflict.assignments], conflict.where]
    elif isinstance(command, pb.UpdateRowsCommand):
        found = [*[one.expression for one in command.assignments], command.where]
    elif isinstance(command, pb.DeleteRowsCommand):
        found = [command.where]
    else:
        found = [command.condition]
        for clause in command.clauses:
            found += [clause.condition, *clause.values, *[one.expression for one in clause.assignments]]
    return [*found, *[one.expression for one in command.returning]]


def targets_in(command: Command) -> list[pb.Expression]:
    """Return the left sides of SET that have brackets. Their steps have no numbers."""
    if isinstance(command, pb.MergeCommand):
        assignments = [one for clause in command.clauses for one in clause.assignments]
    elif isinstance(command, pb.InsertCommand):
        assignments = [*command.on_conflict.assignments]
    else:
        assignments = [*getattr(command, "assignments", ())]
    return [one.target for one in assignments if one.HasField("target")]


def first_step(command: Command) -> int:
    """Return the number of steps before ``expressions_in``."""
    return steps_of(command.select) if isinstance(command, pb.InsertCommand) and command.HasField("select") else 0


class WriteBinder:
    """Binds the sources of a write at once, and each clause on request. The query ``index`` has its ``from_clause``.

    An INSERT passes its ``table`` instead, because it reads no pairs, and the namespace may not exist yet."""

    def __init__(
        self, planner: Planner, command: Command, nest: Nest, index: int = STATEMENT, table: Table | None = None
    ) -> None:
        self.command = command
        self.context = planner.context
        self._binder = planner.binder
        self._query = query = planner.queries[index]
        self._expressions = expressions_in(command)  # a message keeps its ``id`` only while it is referenced
        bases = starts(self._expressions, first_step(command))
        self._bases = dict(zip(map(id, self._expressions), bases, strict=False))
        self.group, self.names = From(planner, index, query, query.base, nest, None).bound()
        if table is not None:
            self.names.members = [Pairs(self.context, command.alias or table.namespace, table, None, nullable=False)]
        self.target = self.names.members[-1 if isinstance(command, pb.MergeCommand) else 0]
        self._others = [one for one in self.names.members if one is not self.target]
        if isinstance(self.target, Pairs) and not isinstance(command, pb.MergeCommand):
            self.target.scope.strangers = STATES
        self.programs: list[Program] = []
        """The expressions in which a misspelt field would change what is written."""
        self._bound = planner.write = BoundWrite(command, self.target, [], [], set())

    def _bind(self, expression: pb.Expression, names: Names, wanted: int = 0) -> Node:
        base = self._bases.get(id(expression))
        position = len(self._binder.bound)
        node = self._binder.bind(expression, base, names)
        if wanted:
            self.programs.append(Program(expression, base or 0, wanted, self._binder.bound[position].names))
        return node

    def condition(self, expression: pb.Expression, names: Names, clause: str = "WHERE") -> list[Node]:
        """Bind a condition. The list is empty if the statement has none."""
        nodes = [self._bind(expression, names, TRUE)] if count_steps(expression) else []
        refuse(nodes, AGGREGATE | WINDOW | ROWS, clause)
        self._binder.conditions += nodes
        self._bound.conditions.extend(nodes)
        return nodes

    def check_rivalries(self, conditions: Sequence[Node]) -> None:
        """Raise 42702 if a column of USING hides one of the target, and the conditions do not make both equal."""
        rivalries, target = self.names.nest.rivalries, self.target
        if not rivalries:
            return
        terms = [term for condition in conditions for term in terms_of(condition)]
        equalities = [{side.identity for side in term.children} for term in terms if term.op == pb.OP_EQ]
        for name, meant, other in rivalries:
            equal = {meant.identity}
            while joined := [sides for sides in equalities if len(sides - equal) == 1 and sides & equal]:
                equal.update(*joined)
            if other.identity not in equal and not other.slots.isdisjoint(target.slots):
                shown = short(sql_name(name))
                hint = f"use {sql_table(target.name)}.{shown}, or qualify {shown} with another table's name"
                raise errors.error(errors.AMBIGUOUS_COLUMN, f'column reference "{shown}" is ambiguous', hint=hint)

    def value(self, expression: pb.Expression) -> Node:
        """Bind an expression after the VALUES of an INSERT."""
        if not uses(expression, QUERIES):  # many short rows are not too long together
            self._binder.begin_clause()
        return self._bind(expression, Names(self.names.nest, hint=NO_COLUMNS))

    def _means_default(self, expression: pb.Expression) -> bool:
        return not self.target.has_documents and is_default(expression)

    # ── states ────────────────────────────────────────────────────────────────────────────────────────────────

    def _state(self, *, nullable: bool) -> Member:
        """Return a source for another version of the target's row."""
        target = self.target
        if self.context.describes or not isinstance(target, Pairs):
            return target  # all versions have the same types
        state = Pairs(self.context, target.name, target.table, None, nullable=nullable)
        state.is_typed = False
        return state

    def _with_states(self, own: Member, states: Mapping[str, Member]) -> Names:
        """Return the names for a clause in which the target's name means ``own``."""
        hiding = {own_name(one.name) for one in self._others}
        if self.context.dialect.prefers_sources and not own.has_documents:
            hiding.add(own_name(own.name))
        visible = {name: state for name, state in states.items() if name not in hiding}
        return replace(self.names, members=[own, *self._others], states=visible, written=own)

    @contextmanager
    def _types(self, *, are_needed: bool) -> Iterator[None]:
        """Hide the types of the target's documents, unless they are needed. The statement can then be prepared."""
        target = self.target
        if are_needed or self.context.describes or not isinstance(target, Pairs):
            yield
            return
        is_typed, target.is_typed = target.is_typed, False
        yield
        target.is_typed = is_typed

    # ── SET ───────────────────────────────────────────────────────────────────────────────────────────────────

    def assignments(self, written: Sequence[pb.Assignment], names: Names, columns: int = 0) -> list[Assignment]:
        """Bind SET. Errors name a wrong column by its number; ``columns`` is the number of those before the clause."""
        if not written:
            raise errors.error(errors.INVALID, "SET requires at least one assignment")
        self._binder.begin_clause()
        scope = self._scope_of_targets()
        if isinstance(self.command, pb.UpdateRowsCommand):
            names = replace(names, written=self.target)
        out = []
        for number, one in enumerate(written, columns + 1):
            with about(number, pb.PART_COLUMN):
                target = Target(scope, one, self.context.dialect, names.states)
            target.step = self._bases[id(one.expression)] + count_steps(one.expression)
            value = None
            if not (target.field and self._means_default(one.expression) and not scope.declares("default")):
                with self._types(are_needed=bool(self._others) or not _only_counts(one.expression)):
                    value = self._bind(one.expression, names, ANY)
            with self._types(are_needed=False):
                steps = [
                    self._bind(step, names) if isinstance(step, pb.Expression) else self.context.nodes.constant(step)
                    for step in target.rest
                ]
            nested = walk([value] if value else [], lambda node: node.contains & SUBQUERY)
            out.append(Assignment(target, value, steps, one, [node for node in nested if node.op in QUERIES]))
            self._bound.results.update(out[-1].nodes)
        self._bound.assignments.extend(out)
        return out

    def _scope_of_targets(self) -> Scope:
        """Return the names for the left sides of SET, which no other source can hide."""
        target, dialect = self.target, self.context.dialect
        if isinstance(target, Pairs):
            table = target.table
            # in ON CONFLICT and MERGE, an alias frees the name of the namespace for a field
            is_hidden = target.name != table.namespace and isinstance(self.command, pb.UpdateRowsCommand)
            renamed = {table.namespace: target.name} if is_hidden else {}
            strangers = target.scope.strangers
            return Scope.of(
                target.name, table.record, dialect, strangers=strangers, renamed=renamed, members=table.of_members
            )
        # only a description gets here: a write to a view is rewritten before it runs
        other = self._query.others[len(self.command.sources) if isinstance(self.command, pb.MergeCommand) else 0]
        return Scope(target.name, other.record.fields if isinstance(other, View) else other.fields)

    def conflict(self, command: pb.InsertCommand) -> Conflict:
        clause = command.on_conflict
        excluded = self._state(nullable=False)
        names = self._with_states(self.target, {"excluded": excluded})
        self._binder.marks_negations = True
        with self._types(are_needed=False):
            where = self.condition(clause.where, names, "ON CONFLICT")
            assignments = self.assignments(clause.assignments, names, len(command.columns))
        self._binder.marks_negations = False
        return Conflict(excluded, assignments, where)

    # ── MERGE ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _unmatched(self) -> Names:
        """Return the names for a row without a partner. The columns of a table are not among them."""
        return self.names if self.target.has_documents else replace(self.names, members=self._others)

    def join_condition(self, command: pb.MergeCommand) -> list[Node]:
        names = self.names
        changes = any(clause.matched and clause.action != "NOTHING" for clause in command.clauses)
        if not (changes or self.target.has_documents):
            # such a MERGE is an INSERT … WHERE NOT EXISTS, in which the target's columns hide those of the source
            names = Names(names.nest, self._unmatched(), [self.target])
        return self.condition(command.condition, names, "JOIN conditions")

    def when(self, clause: pb.MergeClause) -> When:
        self._binder.begin_clause()
        names = self.names if clause.matched else self._unmatched()
        condition = self.condition(clause.condition, names)
        assignments = self.assignments(clause.assignments, names) if clause.action == "UPDATE" else []
        values = [None if self._means_default(one) else self._bind(one, names) for one in clause.values]
        return When(clause, condition, assignments, values)

    # ── RETURNING ─────────────────────────────────────────────────────────────────────────────────────────────

    def returning(self) -> Returned:
        """Bind RETURNING. A plain name means the new row, but after DELETE the old one."""
        self._binder.begin_clause()
        if isinstance(self.target, Pairs):
            self.target.scope.strangers = frozenset()
        deletes = isinstance(self.command, pb.DeleteRowsCommand)
        old = self._state(nullable=True) if isinstance(self.command, pb.InsertCommand) else self.target
        new = self._state(nullable=deletes)
        own = old if deletes else new
        names = self._with_states(own, {"old": old, "new": new})
        items: list[Named] = []
        for projection in self.command.returning:
            expression = projection.expression
            star = lone(expression, STARS, self._bases[id(expression)])
            if star is None:
                with self._types(are_needed=uses(expression, QUERIES)):
                    items.append((projection.name, self._bind(expression, names)))
                continue
            try:
                items += without(self._star(star.parts, names), projection.excluded)
            except Error as e:
                raise blamed(e, star) from None
        tells_expiry = self._query.tells_expiry and not self.context.describes
        if tells_expiry and expiry_column.is_missing([name for name, _ in items]):
            items.append((expiry_column.COLUMN.name, own.column(expiry_column.PARTS, expiry_column.PARTS)))
        self._bound.results.update([node for _, node in items])
        return Returned(old, new, items)

    def _star(self, written: Sequence[str], names: Names) -> Sequence[Named]:
        parts = names.with_source(written)
        if len(parts) > 1:
            raise errors.error(
                errors.NOT_SUPPORTED, "expanding fields into columns with .* is supported only in SELECT"
            )
        if parts:
            return names.star(parts[0])
        columns = names.members[0].star(is_alone=True)
        if self.context.dialect.writes_as_postgres:
            columns += [(name, node) for name, node in names.columns if node.slots.isdisjoint(self.target.slots)]
        return columns

    # ── for descriptions ──────────────────────────────────────────────────────────────────────────────────────

    def stored(self) -> Iterator[tuple[Node, object]]:
        """Bind all clauses but RETURNING. Yield each column that gets a value, with the tree or the constant."""
        command = self.command
        if isinstance(command, pb.InsertCommand):
            values = codec.decode_values(command.values, expressions=True, intervals=True)
            for column, value in zip(cycle(self.columns(command.columns)[: command.width]), values):
                if not isinstance(value, pb.Expression):
                    yield column, value
                elif not self._means_default(value):
                    yield column, self.value(value)
            if command.on_conflict.assignments:
                yield from self._assigned(self.conflict(command).assignments)
            self.condition(command.on_conflict.target_where, self.names)
        elif isinstance(command, pb.MergeCommand):
            self.join_condition(command)
            for clause in map(self.when, command.clauses):
                yield from self._assigned(clause.assignments)
                inserted = zip(self.columns(clause.written.columns), clause.values, strict=False)
                yield from [both for both in inserted if both[1] is not None]
        else:
            self.condition(command.where, self.names)
            if isinstance(command, pb.UpdateRowsCommand):
                yield from self._assigned(self.assignments(command.assignments, self.names))

    def columns(self, written: Sequence[str]) -> list[Node]:
        """Bind the list of columns of an INSERT. An empty one stands for all."""
        parts = [[one] if one.startswith('"') else one.split(".") for one in written]
        if not parts and isinstance(self.target, Pairs) and self.target.table.of_members:
            parts = [["key"], ["value"]]
        names = replace(self.names, members=[self.target])
        return [*map(names.find, parts or [[part(one)] for one in self.target.columns])]

    def _assigned(self, assignments: Sequence[Assignment]) -> Iterator[tuple[Node, Node]]:
        # the column belongs to the target, but its subscripts can read every source
        names = Names(self.names.nest, self.names, [self.target], states={"excluded": self.target})
        for _, value, _, written, _ in assignments:
            if value is not None:
                yield names.find(written.path) if written.path else self._bind(written.target, names), value


def _only_counts(expression: pb.Expression) -> bool:
    """Return whether an expression is like ``n + 1``. It needs no types, so its statement can be prepared."""
    plain = (pb.OP_COLUMN, pb.OP_CONSTANT, pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_MULTIPLY)
    return codec.TEXT not in expression.constants.types and uses_only(expression, plain)
