"""Plan the writes whose clauses ``writes`` has bound.

    UPDATE t SET n = n + (SELECT … FROM u) WHERE … RETURNING old.n, (SELECT … WHERE x = t.n)

    read t → filter → subquery    the search: the key and the old row, before the first write
    → SET                         a projection: the new values
    → (the statement stores them, and adds the new row)
    → subquery → RETURNING        a projection

The statement stands between the parts, so each projection begins with a ``Feed``. A subquery runs in the search if it
can. One that needs a written row runs in the feed, on tables that are frozen at the start of the statement.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, cast

from kvql.language.names import MEMBER
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import Page
from kvql_server.sql.expressions.access_path import FULL, Path
from kvql_server.sql.expressions.code_fragments import HAS_ELSE
from kvql_server.sql.expressions.decoding import lone
from kvql_server.sql.expressions.misspelt_names import Program
from kvql_server.sql.expressions.trees import AGGREGATE, ROWS, STARS, SUBQUERY, WINDOW, Node, Slot
from kvql_server.sql.operators.base import Context, Operator
from kvql_server.sql.operators.filter_limit_distinct import Distinct
from kvql_server.sql.operators.projection import Feed
from kvql_server.sql.operators.sources import Given, OneRow, Scan
from kvql_server.sql.operators.tables import Table
from kvql_server.sql.planning import aggregates_and_windows, joining
from kvql_server.sql.planning.joining import Group, Joiner
from kvql_server.sql.planning.names import Names, Pairs
from kvql_server.sql.planning.plan_builder import Flow
from kvql_server.sql.planning.queries import Planner
from kvql_server.sql.planning.sources import Plan
from kvql_server.sql.planning.writes import Assignment, Returned, When, WriteBinder, inserts

BULK_PAIRS = 16_000
"""From this size on, a table is read by columns even if all its rows are changed."""


class SetPlan(NamedTuple):
    """SET, for the rows of ``old`` that satisfy ``condition``."""

    feed: Feed
    old: Pairs
    assignments: Sequence[Assignment]
    condition: Node | None = None


class ReturningPlan(NamedTuple):
    feed: Feed
    old: Pairs
    new: Pairs
    names: Sequence[str]


class ChangePlan(NamedTuple):
    """UPDATE or DELETE. ``last`` has a row for each pair of ``target`` to change, and ``scan`` reads these pairs."""

    last: Operator
    slots: frozenset[Slot]
    """The slots of ``last`` that the statement reads."""
    target: Pairs
    scan: Scan
    setting: SetPlan | None
    returning: ReturningPlan | None
    programs: Sequence[Program]

    @property
    def path(self) -> Path:
        """The keys that the condition names."""
        return self.scan.path


class ConflictPlan(NamedTuple):
    setting: SetPlan
    excluded: Pairs
    programs: Sequence[Program]


class ValuesPlan(NamedTuple):
    """Expressions after VALUES, by the number of steps before each. The only row of ``last`` has their subqueries."""

    last: Operator
    cells: dict[int, Feed]


class InsertPlan(NamedTuple):
    values: ValuesPlan | None = None
    conflict: ConflictPlan | None = None
    returning: ReturningPlan | None = None


class MergePlan(NamedTuple):
    """``last`` has the joined rows that cause a write, each with the index of its action in ``choice``."""

    last: Operator
    slots: frozenset[Slot]
    target: Pairs
    choice: Slot
    actions: Sequence[tuple[When, Feed]]
    programs: Sequence[Program]
    path: Path = FULL


def _fed(context: Context) -> Flow:
    return Flow(Given(context, []))


def _feed(first: Operator, last: Operator, nodes: Sequence[Node], kept: Iterable[Slot] = ()) -> Feed:
    row = first.context.nodes.operator(pb.OP_CALL, nodes, "row")
    last.need(row.slots.union(kept))
    return Feed(cast(Given, first), last, row)


def _direct(context: Context, nodes: Sequence[Node]) -> Feed:
    given = Given(context, [])
    return _feed(given, given, nodes)


def _lowered(assignments: Sequence[Assignment], lower: Callable[[Node], Node]) -> list[Assignment]:
    return [
        one._replace(value=one.value and lower(one.value), subscripts=[*map(lower, one.subscripts)])
        for one in assignments
    ]


def _nodes_in(assignments: Sequence[Assignment]) -> list[Node]:
    return [node for one in assignments for node in one.nodes]


def _returning(context: Context, returned: Returned, nodes: Sequence[Node]) -> ReturningPlan:
    flow = _fed(context)
    first = flow.last
    nodes = [*map(flow.with_subqueries, nodes)]
    names = [name for name, _ in returned.items]
    return ReturningPlan(_feed(first, flow.last, nodes), cast(Pairs, returned.old), cast(Pairs, returned.new), names)


def change(planner: Planner, command: pb.UpdateRowsCommand | pb.DeleteRowsCommand, *, is_given: bool) -> ChangePlan:
    """Plan UPDATE or DELETE. With ``is_given``, the statement reads the pairs itself, and the plan filters them."""
    context = planner.context
    builder = context.builder
    builder.writes = True
    builder.clause = "WHERE"
    binder = WriteBinder(planner, command, planner.top)
    target, scan = binder.target, binder.group.units[0].source
    assert isinstance(target, Pairs) and isinstance(scan, Scan)
    conditions = [*binder.group.conditions, *binder.condition(command.where, binder.names)]
    assignments: Sequence[Assignment] = ()
    if isinstance(command, pb.UpdateRowsCommand):
        assignments = binder.assignments(command.assignments, binder.names)
    returned = None
    if command.returning:
        context.changed = target.table.namespace
        with builder.only_reading("RETURNING"):
            returned = binder.returning()
    binder.check_rivalries(conditions)

    scan.given = Page((), ()) if is_given else None
    is_bulk = context.transaction.abilities.commits_bulk and scan.table.size >= BULK_PAIRS and not command.returning
    scan.is_plain = is_given or not (conditions or command.sources or is_bulk)
    builder.defers = None if len(planner.queries) > 1 or command.sources else False
    flow = Joiner(context, planner.top).plan(Group(binder.group.units, conditions), has_outer=False)
    builder.defers = None
    if command.sources:
        member = flow.slots([target.column([MEMBER], [MEMBER])]) if command.members else []
        flow.last = Distinct(flow.last, [target.keys, *member])
        flow.last.detail = "on key"

    slots = frozenset(target.slots)
    setting: SetPlan | None = None
    returning: ReturningPlan | None = None
    if assignments:
        assignments = _lowered(assignments, flow.with_subqueries)
        setting = SetPlan(_direct(context, _nodes_in(assignments)), target, assignments)
        slots |= setting.feed.row.slots
    if returned is not None:
        written = returned.new.slots
        nodes = [flow.with_subqueries(node) if node.slots.isdisjoint(written) else node for _, node in returned.items]
        slots = slots.union(*[node.slots for node in nodes]).difference(written)
        returning = _returning(context, returned, nodes)
    flow.last.need(slots)
    return ChangePlan(flow.last, slots, target, scan, setting, returning, binder.programs)


def insert(planner: Planner, command: pb.InsertCommand, table: Table, cells: dict[int, pb.Expression]) -> InsertPlan:
    """Plan ON CONFLICT and RETURNING, and these ``cells`` of VALUES."""
    context = planner.context
    binder = WriteBinder(planner, command, planner.top, table=table)
    values: ValuesPlan | None = None
    conflict: ConflictPlan | None = None
    returning: ReturningPlan | None = None
    if cells:
        flow = Flow(OneRow(context, []))
        nodes = {base: flow.with_subqueries(binder.value(cell)) for base, cell in cells.items()}
        flow.last.need(frozenset[Slot]().union(*[node.slots for node in nodes.values()]))
        values = ValuesPlan(flow.last, {base: _direct(context, [node]) for base, node in nodes.items()})
    context.changed = table.namespace
    if command.on_conflict.assignments:
        conflict = _conflict(binder, command)
    if command.returning:
        returned = binder.returning()
        returning = _returning(context, returned, [node for _, node in returned.items])
    return InsertPlan(values, conflict, returning)


def _conflict(binder: WriteBinder, command: pb.InsertCommand) -> ConflictPlan:
    excluded, assignments, where = binder.conflict(command)
    flow = _fed(binder.context)
    first = flow.last
    if any(node.contains & SUBQUERY for node in _nodes_in(assignments)):
        # the subqueries of SET must not run for a row that stays as it is
        with binder.context.builder.only_reading("ON CONFLICT"):
            flow.filter(where)
        where = []
    where = [*map(flow.with_subqueries, where)]
    assignments = _lowered(assignments, flow.with_subqueries)
    feed = _feed(first, flow.last, [*_nodes_in(assignments), *where])
    setting = SetPlan(feed, cast(Pairs, binder.target), assignments, where[0] if where else None)
    return ConflictPlan(setting, cast(Pairs, excluded), binder.programs)


def merge(planner: Planner, command: pb.MergeCommand) -> MergePlan:
    """Plan MERGE as one join of its source with its target. It is an outer join if a clause inserts."""
    context = planner.context
    binder = WriteBinder(planner, command, planner.top)
    target = cast(Pairs, binder.target)
    on = binder.join_condition(command)
    clauses = [binder.when(clause) for clause in command.clauses]
    *others, unit = binder.group.units
    join = joining.left_outer if inserts(command) else joining.inner
    group = join(Group(others, binder.group.conditions), Group([unit], []), on)
    if not inserts(command) and len(clauses) == 1:
        # the only condition can choose keys or an index
        group.conditions.extend(clauses[0].condition)
        clauses = [clauses[0]._replace(condition=())]
    flow = Joiner(context, planner.top).plan(group, has_outer=False)
    nodes = context.nodes
    [choice] = flow.slots([_choice(context, target, clauses)])
    # with >=, a notice about skipped rows would count this comparison, and not name the user's field
    flow.filter([nodes.operator(pb.OP_NE, [nodes.of_slot(choice), nodes.constant(-1)])], "")
    slots = frozenset([choice, *target.slots]).union(*[node.slots for one in clauses for node in _computed_by(one)])
    flow.last.need(slots)
    actions = [_action(context, binder.names, target, one) for one in clauses]
    return MergePlan(flow.last, slots, target, choice, actions, binder.programs)


def _choice(context: Context, target: Pairs, clauses: Sequence[When]) -> Node:
    """Return a CASE with the index of the first clause that applies to a row, or with -1 if nothing is to be done."""
    nodes = context.nodes

    def case(branches: Sequence[Node], otherwise: Node) -> Node:
        if not branches:
            return otherwise
        return nodes.operator(pb.OP_CASE, [*branches, otherwise], flags=HAS_ELSE, arity=len(branches) // 2)

    def first(*, matched: bool) -> Node:
        branches: list[Node] = []
        for index, clause in enumerate(clauses):
            if clause.written.matched == matched:
                result = nodes.constant(-1 if clause.written.action == "NOTHING" else index)
                if not clause.condition:
                    return case(branches, result)
                branches += [*clause.condition, result]
        return case(branches, nodes.constant(-1))

    return case([nodes.operator(pb.OP_IS_NULL, [target.key]), first(matched=False)], first(matched=True))


def _computed_by(clause: When) -> list[Node]:
    return [*_nodes_in(clause.assignments), *filter(None, clause.values)]


def _action(context: Context, names: Names, target: Pairs, clause: When) -> tuple[When, Feed]:
    """Plan the values of a clause. Its feed gets only the rows to which it applies, and all of them at once."""
    flow = _fed(context)
    first = flow.last
    lower = flow.with_subqueries
    computed = _computed_by(clause)
    is_matched = clause.written.matched
    # unlike PostgreSQL, KVQL allows aggregates, windows and sets here
    is_grouped = not is_matched and any(node.contains & AGGREGATE for node in computed)
    if is_grouped:
        aggregates_and_windows.group(flow, None, computed, names, ())
    if is_grouped or any(node.contains & (WINDOW | ROWS) for node in computed):
        aggregates_and_windows.add_windows(flow, computed, [])
        flow.expand(computed)
        lower = flow.lowered
    values = [node and lower(node) for node in clause.values]
    clause = clause._replace(assignments=_lowered(clause.assignments, lower), values=values)
    return clause, _feed(first, flow.last, _computed_by(clause), () if is_grouped else target.slots)


def described(binder: WriteBinder) -> Plan:
    """Return the columns of RETURNING as the plan of a query. It has their types, but must not run."""
    context = binder.context
    # a query has at least one column
    items = binder.returning().items if binder.command.returning else [("", context.nodes.constant(None))]
    nodes = [node for _, node in items]
    flow = Joiner(context, binder.names.nest).plan(binder.group, has_outer=False)
    with context.builder.only_reading("RETURNING"):
        slots = flow.slots(nodes)
    has_star = any(lone(one.expression, STARS) for one in binder.command.returning)
    return Plan(flow.last, slots, [name for name, _ in items], has_star and binder.target.has_documents, nodes)
