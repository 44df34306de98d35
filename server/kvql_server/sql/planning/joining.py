"""Plan a FROM clause with its conditions. The passes are:

1. *Flatten.* Inner joins, and the left sides of outer joins, become one ``Group``: a list of sources and conditions.
   A LEFT JOIN is an inner join if a condition removes the rows without a partner.
2. *Factor.* A condition that each branch of an OR has becomes a condition of its own, so that it can be a join. If
   each branch restricts one table, the OR of these restrictions filters it before the join.
3. *Push filters down.* A condition on one source is checked when this is read; any other as soon as its sources are
   joined. One with a correlated subquery waits while later joins are expected to remove rows.
4. *Order joins by size.* The next source is always the one that is expected to add the fewest rows. Several first
   sources are tried, among them those that a key or an index narrows.
5. *Choose the method.* An equality with the key of a namespace is a look-up; other equalities use a hash table,
   which an index fills if few rows need partners. For an OR of equalities, each branch needs an index.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from operator import attrgetter, itemgetter
from typing import Final

from kvql import errors
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.catalog.records import Index
from kvql_server.sql.expressions import binder, doubts, own_order, untyped
from kvql_server.sql.expressions.library import casts
from kvql_server.sql.expressions.library.operand_types import need_one_spelling
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.trees import SUBQUERY, VOLATILE, Node, Slot, of_slot, terms_of, walk
from kvql_server.sql.expressions.typed_tree import Bindings
from kvql_server.sql.operators.base import Context, Operator
from kvql_server.sql.operators.filter_limit_distinct import Compute
from kvql_server.sql.operators.joins import Equality, HashJoin, Join, KeyJoin, Probe, Test
from kvql_server.sql.operators.sources import Given, Listed, OneRow, Scan
from kvql_server.sql.planning import access, implied, predicate_pushdown
from kvql_server.sql.planning.names import Nest
from kvql_server.sql.planning.plan_builder import Flow, share

_COST_FREE: Final = 200
"""Joins that are expected to handle fewer rows begin with the first source, so that their rows have its order."""
_INDEX_COST: Final = 20
"""The number of rows that a join handles in the time of one look-up in an index."""
_HASH_COST: Final = 6
"""The same for putting one row into a hash table."""
_TINY: Final = 32
"""A source with at most so many rows is joined early if it removes rows, and the others have far more."""
_STARTS_MAX: Final = 4
"""The number of the smallest sources that are tried as the first one."""


@dataclass(slots=True, eq=False)
class Unit:
    """A source in a group. One of ``source``, ``attach`` and ``sides`` is set."""

    slots: frozenset[Slot]
    source: Operator | None = None
    name: str = ""
    attach: Callable[[Flow], Join] | None = None
    """For a source that reads the slots ``needs`` of others: a function that joins it with a plan that has them."""
    needs: frozenset[Slot] = frozenset()
    sides: Sequence[Group] = ()
    """The right side of a LEFT JOIN if it has several sources, or both sides of a FULL JOIN."""
    between: Sequence[Node] = ()
    """The conditions of a FULL JOIN."""
    on: list[Node] | None = None
    """The conditions, if the source is the right side of a LEFT JOIN."""
    filters: list[Node] = field(default_factory=list)
    """The conditions that are checked when the source is read."""
    read: float = 1
    """The estimated number of rows that are read to check ``filters``."""
    rows: float = 1
    """The estimated number of rows that pass ``filters``."""
    is_stable: bool = False
    """Whether ``source`` is a query without functions such as ``random``."""
    start: predicate_pushdown.Start | None = None
    """The scan that a join may narrow, in a namespace or in a query that can run once for each batch."""

    def estimate(self) -> None:
        """Set ``read``, ``rows`` and ``start``, once the filters are known."""
        self.read, self.rows = self.size, self.size * share(self.filters)
        start = None if self.source is None else predicate_pushdown.start_of(self.source)
        if isinstance(self.source, Scan):
            self.start, (self.read, self.rows) = start, access.counted(self.source, self.filters)
        elif self.listed is not None and self.listed.chosen:
            self.read = self.rows = self.listed.size
        elif start is not None and not start.scan.searches:
            read, rows = access.narrowed(start.scan, start.own(self.filters))
            if read < min(self.read, start.scan.table.size):
                self.read, self.rows = read, min(self.rows, rows)
            if self.is_stable and not any(one.is_repeated for one in start.shared):
                self.start = start
        if self.filters and self.source is not None and not isinstance(self.source, Scan) and self.read == self.size:
            part = predicate_pushdown.part_read(self.source, self.filters)
            self.read, self.rows = self.read * part, min(self.rows, self.size * part)
        self.rows = max(1, self.rows)
        if self.filters and self.size == 1:  # even the only row may fail
            self.rows = 0.5

    @property
    def listed(self) -> Listed | None:
        """The table of the catalog that the source is. An outer join adds a column to it."""
        source = self.source
        if isinstance(source, Compute) and not source.evaluator.slots:
            source = source.inputs[0]
        return source if isinstance(source, Listed) and source.is_kept and source.added[0] in self.slots else None

    def index_for(self, node: Node) -> Index | None:
        return self.start and access.index_for(self.start.scan, self.start.inner(node))

    @property
    def size(self) -> float:
        if self.source is not None:
            return max(1, self.source.size)
        return max([unit.size for side in self.sides for unit in side.units], default=4)


class Group(NamedTuple):
    """Sources that can be joined in any order that respects their ``needs``."""

    units: list[Unit]
    conditions: list[Node]

    @property
    def slots(self) -> frozenset[Slot]:
        return _union([unit.slots for unit in self.units])


def _union(sets: Iterable[frozenset[Slot]]) -> frozenset[Slot]:
    return frozenset[Slot]().union(*sets)


def inner(left: Group, right: Group, conditions: Sequence[Node]) -> Group:
    return Group([*left.units, *right.units], [*left.conditions, *right.conditions, *conditions])


def left_outer(left: Group, right: Group, conditions: Sequence[Node]) -> Group:
    # the conditions of the right side can be checked with those of ON, and must be if they read other sources
    moved = [one for one in right.conditions if len(right.units) == 1 or not one.slots <= right.slots]
    kept = Group(right.units, [one for one in right.conditions if one not in moved])
    unit = right.units[0] if len(right.units) == 1 else Unit(right.slots, sides=[kept])
    unit.on = [*moved, *conditions]
    unit.needs |= _union([one.slots for one in unit.on]) - unit.slots
    return Group([*left.units, unit], left.conditions)


def full_outer(left: Group, right: Group, conditions: Sequence[Node]) -> Group:
    return Group([Unit(left.slots | right.slots, sides=[left, right], between=conditions)], [])


class _Link(NamedTuple):
    """A condition ``known = own``. ``own`` reads only the source that is joined, and ``known`` only those before it."""

    condition: Node
    known: Node
    own: Node


class Joiner:
    """Plans the FROM clause of one query."""

    def __init__(self, context: Context, nest: Nest) -> None:
        self._context, self._nest = context, nest

    def plan(self, group: Group, *, has_outer: bool) -> Flow:
        """Return a plan for the rows of a group. With ``has_outer``, they are joined with the outer rows."""
        units = [*group.units]
        if has_outer:
            units.insert(0, Unit(frozenset(self._nest.outer.added), self._nest.outer))
        if not any(unit.on is None and unit.attach is None for unit in units):
            units.insert(0, Unit(frozenset(), OneRow(self._context, [])))
        conditions = self._factored(group.conditions)
        for unit in reversed(units):
            if unit.on is not None and isinstance(unit.source, Scan) and _needs_partner(conditions, unit.slots):
                conditions += self._factored(unit.on)
                unit.on, unit.needs = None, frozenset()
        conditions += self._derived(units, conditions)
        late = [one for one in conditions if len(units) > 1 and _is_costly(one)]
        waiting = self._pushed_down(units, [one for one in conditions if one not in late])
        (first, before), *others = _ordered(units, waiting).items()
        flow, slots = self._read(first), first.slots
        if isinstance(first.source, Scan):
            predicate_pushdown.by_exists(first.source, [one for one in late if one.slots <= slots])
        for at, (unit, rows) in enumerate(others):
            is_narrowest = all(before <= later for _, later in others[at:])
            flow.filter([*_taken(waiting, slots), *_taken(late if is_narrowest else [], slots)])
            slots |= unit.slots
            self._join(flow, unit, _taken(waiting, slots) if unit.on is None else unit.on, before)
            flow.last.size = before = rows
        flow.filter([*waiting, *late])
        return flow

    def _factored(self, conditions: Sequence[Node]) -> list[Node]:
        out = [term for condition in conditions for term in terms_of(condition)]
        for either in [one for one in out if one.op == pb.OP_OR and not one.contains & (SUBQUERY | VOLATILE)]:
            first, *others = map(terms_of, terms_of(either, pb.OP_OR))
            shared = set.intersection(*[{term.identity for term in branch} for branch in (first, *others)])
            shared -= {one.identity for one in out}
            out += [term for term in first if term.identity in shared]
        return list(map(self._in_one_spelling, out))

    def _derived(self, units: Sequence[Unit], conditions: Sequence[Node]) -> list[Node]:
        """Return ``t.a = 1 OR t.a = 3`` for ``(t.a = 1 AND u.b = 2) OR (t.a = 3 AND u.b = 4)``, for each table."""
        nodes, derived = self._context.nodes, list[Node]()
        known = {one.identity for one in conditions}
        for either in [one for one in conditions if one.op == pb.OP_OR and len(units) > 1]:
            branches = list(map(terms_of, terms_of(either, pb.OP_OR)))
            for unit in [unit for unit in units if unit.on is None and isinstance(unit.source, Scan)]:
                if either.slots <= unit.slots or either.slots.isdisjoint(unit.slots):
                    continue
                own = [
                    [
                        one
                        for one in terms
                        if one.slots <= unit.slots and one.identity not in known and _is_safe(self._context, one)
                    ]
                    for terms in branches
                ]
                if all(own):
                    derived.append(nodes.joined(pb.OP_OR, [nodes.joined(pb.OP_AND, terms) for terms in own]))
        return derived

    def _in_one_spelling(self, condition: Node) -> Node:
        """Convert a file's times that must equal other times, because a join hashes the values."""
        if condition.op != pb.OP_EQ or not self._context.call.statement.inputs:
            return condition
        if condition.contains & SUBQUERY or not all(side.slots for side in condition.children):
            return condition
        bindings = self._check(condition)
        types = [bindings[side].item.type for side in condition.children]
        if not need_one_spelling(types) or not all(one.is_time for one in types):
            return condition
        nodes = self._context.nodes
        sides = [own_order.in_utc(nodes, side, one) for side, one in zip(condition.children, types, strict=True)]
        return nodes.operator(pb.OP_EQ, sides, flags=condition.step.flags)

    def _pushed_down(self, units: Sequence[Unit], conditions: Sequence[Node]) -> list[Node]:
        """Give each source the conditions on it alone, and return the others."""
        waiting = [*conditions]
        for unit in units:
            if unit.attach is None and unit.source is not self._nest.outer:
                own = waiting if unit.on is None else unit.on
                unit.filters = _taken(own, unit.slots, lambda one: bool(one.slots) or len(units) == 1)
                if unit.listed is not None:
                    predicate_pushdown.choose_listed(unit.listed, unit.filters)
        return waiting

    def _read(self, unit: Unit) -> Flow:
        if isinstance(unit.source, Scan):
            flow = access.read(unit.source, unit.filters)
            predicate_pushdown.by_exists(unit.source, unit.filters)
            return flow
        if unit.source is not None:
            flow = Flow(unit.source)
            unit.filters = predicate_pushdown.before_effects(unit.source, unit.filters)
        elif len(unit.sides) == 1:
            return self._side(Group(unit.sides[0].units, [*unit.sides[0].conditions, *unit.filters]))
        else:
            flow = self._full(unit)
        flow.filter(unit.filters)
        if unit.source is not None and unit.listed is None:
            from kvql_server.sql.planning import rank_limit_pushdown

            predicate_pushdown.narrow(unit.source, unit.filters)
            rank_limit_pushdown.by_conditions(unit.source, unit.filters)
        return flow

    def _side(self, group: Group, more: Sequence[Node] = ()) -> Flow:
        """Plan one side of an outer join by itself. It must also have the outer values that ``more`` reads."""
        reads = _union([one.slots for one in (*group.conditions, *more)] + [unit.needs for unit in group.units])
        foreign = reads - group.slots - (_union([one.slots for one in more]) - frozenset(self._nest.outer.added))
        if not foreign <= frozenset(self._nest.outer.added):
            hint = "use LEFT JOIN LATERAL with a subquery instead"
            message = "this side of the outer join cannot refer to other tables in the FROM clause"
            raise errors.error(errors.INVALID_REFERENCE, message, hint=hint)
        if foreign:
            self._nest.number = None
        return self.plan(group, has_outer=bool(foreign))

    def _full(self, unit: Unit) -> Flow:
        left, right = unit.sides
        flow = self._side(left, unit.between)
        conditions = self._factored(unit.between)
        join, rest = self._hashed(flow, self._side(right), right.slots, conditions, is_outer=True)
        join.keep_unmatched(self._test(rest))
        join.keep_unmatched_partners(list(left.slots))
        return Flow(join)

    def _join(self, flow: Flow, unit: Unit, conditions: Sequence[Node], before: float) -> None:
        """Add a source to a plan that has about ``before`` rows."""
        conditions = self._factored(conditions)
        links, scan = _links(conditions, unit.slots), unit.source
        guards = [] if unit.on is None else [one for one in conditions if one.slots.isdisjoint(unit.slots)]
        join: Join
        if unit.attach is not None:
            join, rest = unit.attach(flow), conditions
        elif isinstance(scan, Scan) and (link := _by_key(links, unit)) is not None:
            self._check(link.condition)
            [keys] = self._keys(flow, [link.known], guards)
            join = KeyJoin(flow.last, scan, unit.name, keys, link.known)
            join.detail = f"by the key of namespace {scan.table.shown}: {self._context.text([link.condition])}"
            rest = [*[one for one in conditions if one is not link.condition], *unit.filters]
        else:
            from kvql_server.sql.planning import range_joins

            right, either = self._read(unit), {} if links else _either(conditions, unit)
            probes = [*map(Probe, either.values(), flow.slots([link.known for link in either]))]
            span = range_joins.of_join(scan, conditions) if isinstance(scan, Scan) and not (links or either) else None
            join, rest = self._hashed(flow, right, unit.slots, conditions, is_outer=unit.on is not None)
            if span is not None and isinstance(scan, Scan):
                join.look_within(scan, span)
            if unit.listed is not None:
                predicate_pushdown.join_listed(join, unit.listed)
            if len(unit.sides) == 1:
                predicate_pushdown.join_nested(join)
            is_guarded = unit.on is not None and (guards or _protects_keys(conditions, unit.slots))
            if not is_guarded or all(link.known.reference for link in links):  # it would compute unguarded keys
                predicate_pushdown.join_unions(join, is_outer=unit.on is not None)
            if (start := unit.start) is not None and start.scan.path.keys is None and start.scan.chosen is None:
                found = [(unit.index_for(link.own), one) for link, one in zip(links, join.on, strict=True)]
                stored = right.slots([link.own for link in links])  # an index has the values before any cast
                usable = [(index, one) for index, one in found if one.right in stored and not one.reads_times]
                probes = probes or [Probe(index, one.left) for index, one in usable if index][:1]
                # if the rows turn out to be many, the join reads the whole namespace after all
                may_be_few = unit.read == unit.size and (flow.last.depends or self._context.is_prepared)
                if probes and (may_be_few or before * _INDEX_COST <= max(unit.read, _COST_FREE)):
                    join.look_up(start.claim(), probes)
                elif probes and unit.read == unit.size:
                    join.for_few_rows = start.claim(), probes
        flow.last = join
        if unit.on is None:
            flow.filter(rest)
        else:
            join.keep_unmatched(self._test(rest))

    def _hashed(
        self, left: Flow, right: Flow, slots: frozenset[Slot], conditions: Sequence[Node], *, is_outer: bool
    ) -> tuple[HashJoin, list[Node]]:
        """Return a join by a hash table, and the conditions that it does not check."""
        links = _links(conditions, slots)
        guards = conditions if is_outer else ()  # an inner join has filtered its sides already
        computed = (
            [one.condition for one in links if not (one.known.reference and one.own.reference)] if is_outer else []
        )
        may_fall_back = bool(computed) and _protects_keys(conditions, slots)
        of_left = [one for one in guards if one.slots.isdisjoint(slots)]
        of_right = [one for one in guards if one.slots <= slots]
        known = self._keys(left, [one.known for one in links], of_left, may_fall_back=may_fall_back)
        own = self._keys(right, [one.own for one in links], of_right, may_fall_back=may_fall_back)
        keys = [left.last, right.last]
        # the second input ends at this join, so nothing else can mistake its keys for the expressions' values
        right.known.update(zip([one.own.identity for one in links], own, strict=True))
        both = zip(left.comparable(known, own), right.comparable(own, known), strict=True)
        on = [Equality(a, b, _mixes_times(a, b) or _mixes_times(b, a)) for a, b in both]
        checked = [link.condition for link, one in zip(links, on, strict=True) if not one.reads_times]
        rest = [one for one in conditions if one not in checked]
        join: HashJoin
        if may_fall_back and (test := self._test([one for one in rest if one not in computed], last=computed)):
            from kvql_server.sql.operators.join_keys import FallbackJoin

            join = fallback = FallbackJoin(left.last, right.last, slots, on)
            plain = [one for link, one in zip(links, on, strict=True) if link.condition not in computed]
            fallback.allow_fallback(keys, plain, test)
        else:
            join = HashJoin(left.last, right.last, slots, on)
        builder = self._context.builder
        for link, one in zip(links, on, strict=True):
            bindings = self._check(link.condition)
            operands = [bindings[node].item for node in (link.known, link.own) if node in bindings]
            if len(operands) == 2 and doubts.compares_computed_texts(operands, builder.rules.dialect):
                from kvql_server.sql.operators.join_date_mismatches import JoinedDates

                check = doubts.of_computed(builder, pb.OP_EQ, operands)
                check = check.for_outer_join() if is_outer else check
                join.dates.append(JoinedDates(self._context, check, one.left, one.right))
            if len(operands) < 2:
                operands = [of_slot(builder, slot, "") for slot in (one.left, one.right)]
            if (comparison := untyped.comparison(builder, operands)) is not None:
                from kvql_server.sql.operators.mixed_keys import MixedKeys

                join.mixed.append(MixedKeys(self._context, comparison, (one.left, one.right)))
        shown = self._context.text([link.condition for link in links], " AND ")
        join.detail = f"by a hash table: {shown}" if links else "each row with each"
        return join, rest

    def _keys(
        self, flow: Flow, keys: Sequence[Node], guards: Sequence[Node], *, may_fall_back: bool = False
    ) -> list[Slot]:
        """Return a slot for each key of one side of a join. A key raises no error for a row that ``guards`` reject."""
        computed = [key for key in keys if key.reference is None]
        guard = self._test([one for one in guards if not one.contains & VOLATILE]) if computed else None
        if guard is None and not (computed and may_fall_back):
            return flow.slots(keys)
        from kvql_server.sql.operators.join_keys import GuardedKeys

        slots = {key: flow.slots([key])[0] for key in keys if key.reference is not None}
        lowered = [flow.lowered(key) for key in computed]
        flow.last = guarded = GuardedKeys(flow.last, lowered, guard)
        slots.update(zip(computed, guarded.added, strict=True))
        return [slots[key] for key in keys]

    def _check(self, condition: Node) -> Bindings:
        """Bind a condition that a join replaces, for its errors and notices."""
        bindings: Bindings = {}
        if not condition.contains & SUBQUERY:
            binder.bind(self._context.builder, condition, bindings)
        return bindings

    def _test(self, conditions: Sequence[Node], last: Sequence[Node] = ()) -> Test | None:
        if not (conditions or last):
            return None
        if len(conditions) > 1:  # those that can't fail come first, so that they protect the others
            conditions = sorted(conditions, key=lambda one: not _is_safe(self._context, one))
        given = Given(self._context, [])
        flow = Flow(given)
        flow.filter(conditions)
        flow.filter(last)
        return Test(given, flow.last, self._context.slot())


def _protects_keys(conditions: Sequence[Node], slots: frozenset[Slot]) -> bool:
    """Return whether several conditions read both sides of a join, so that one may protect the key of another."""
    spanning = [one for one in conditions if one.slots & slots and one.slots - slots]
    return len(spanning) > 1 and not any(one.contains for one in conditions)


def _mixes_times(a: Slot, b: Slot) -> bool:
    return Type.TIMESTAMP in a.type.stored and Type.TEXT in b.type.stored


def _needs_partner(conditions: Sequence[Node], slots: frozenset[Slot]) -> bool:
    """Return whether a condition compares a column of a source, and so is not TRUE if the source has no row."""
    return any(
        side.reference is not None and side.reference.slot in slots and not side.reference.found.clock
        for one in conditions
        if one.op in access.COMPARISONS and not one.step.flags
        for side in one.children[: 2 if one.op == pb.OP_EQ else 1]
    )


def _is_safe(context: Context, condition: Node) -> bool:
    """Return whether a condition may be checked for rows that the statement itself would not check."""
    field = condition.children[0].field if condition.children else None
    if field is None or field.declared is None or len(field.type.stored) > 1:
        return False  # a row with another type could cause a notice
    typed = binder.preview(context.builder, condition)
    return typed is not None and not typed.can_fail


def _is_costly(condition: Node) -> bool:
    """Return whether a condition runs a subquery for each row, and cannot be the equality of a join."""
    if condition.op == pb.OP_EQ and all(child.slots for child in condition.children):
        return False
    return any(one.kind & SUBQUERY and one.slots for one in walk([condition], lambda node: node.contains & SUBQUERY))


def _taken(conditions: list[Node], slots: frozenset[Slot], also: Callable[[Node], bool] = bool) -> list[Node]:
    """Remove and return the conditions that read only these slots. Leave those with ``random``, which is called once
    for each row of the result."""
    ready = [one.slots <= slots and not one.contains & VOLATILE and also(one) for one in conditions]
    out = [one for one, is_ready in zip(conditions, ready, strict=True) if is_ready]
    conditions[:] = [one for one, is_ready in zip(conditions, ready, strict=True) if not is_ready]
    return out


def _links(conditions: Iterable[Node], slots: frozenset[Slot]) -> list[_Link]:
    """Return the conditions that are equalities between a source with these slots and others."""
    return [
        _Link(condition, known, own)
        for condition in conditions
        if condition.op == pb.OP_EQ and not condition.contains & VOLATILE
        for known, own in (condition.children, condition.children[::-1])
        if own.slots and own.slots <= slots and known.slots and known.slots.isdisjoint(slots)
    ]


def _either(conditions: Sequence[Node], unit: Unit) -> dict[_Link, Index]:
    """Return an equality and its index for each branch of an OR, if one of the conditions has them all."""
    if unit.start is None or (scan := unit.start.scan).searches or scan.pushed is not None:
        return {}
    for condition in conditions:
        found = [
            [
                (link, index)
                for link in _links(terms, unit.slots)
                if _is_alike(link) and (index := unit.index_for(link.own))
            ]
            for terms in implied.branches(scan.context, condition)
        ]
        if found and all(found):
            return dict([first for first, *_ in found])
    return {}


def _is_alike(link: _Link) -> bool:
    """Return whether both sides are columns that ``=`` compares as an index does, without conversions or notices."""
    kinds = set[object]()
    for one in (link.known.reference, link.own.reference):
        sql = one and (one.found.type if one.columns or one.found.path else one.slot.type).sql
        kinds.add(sql and (sql.name if casts.is_spelt(sql) else class_of(sql).plain))
    return len(kinds) == 1 and all(kinds)


def _by_key(links: Sequence[_Link], unit: Unit) -> _Link | None:
    scan = unit.source
    if not isinstance(scan, Scan) or scan.table.repeats_keys:
        return None
    return next((link for link in links if link.own.plain is scan.keys), None)


def _ordered(units: Sequence[Unit], conditions: Sequence[Node]) -> dict[Unit, float]:
    """Return the sources in the order in which to join them, each with the estimated number of rows up to it. The first
    one is streamed; the others are kept in memory, unless their pairs are looked up."""
    if len(units) == 1:
        return {units[0]: 1}
    for unit in units:
        unit.estimate()
    free = [unit for unit in units if unit.on is None and unit.attach is None]
    # a source that has other rows in each run comes first, so that the hash tables of the others can be kept
    starts = [unit for unit in free if unit.source is not None and unit.source.depends][:1]
    smallest = sorted(free, key=attrgetter("rows"))[:_STARTS_MAX]
    starts = starts or [free[0], max(free, key=attrgetter("size")), *smallest]
    touching = {unit: [one for one in unit.on or conditions if one.slots & unit.slots] for unit in units}
    (cost, order), *others = [_greedy(start, units, touching) for start in dict.fromkeys(starts)]
    best_cost, best = min(others, key=itemgetter(0), default=(cost, order))
    return best if cost > max((4 if _only_looks_up([*order], touching) else 2) * best_cost, _COST_FREE) else order


def _only_looks_up(order: Sequence[Unit], touching: dict[Unit, list[Node]]) -> bool:
    """Return whether all sources but the first are found by their keys. Then the rows keep the order of the first."""
    slots = order[0].slots
    for unit in order[1:]:
        slots |= unit.slots
        if _by_key(_links([one for one in touching[unit] if one.slots <= slots], unit.slots), unit) is None:
            return False
    return True


def _greedy(start: Unit, units: Sequence[Unit], touching: dict[Unit, list[Node]]) -> tuple[float, dict[Unit, float]]:
    """Return the estimated number of rows that an order handles, and the order. It begins with ``start``."""
    order, joined, rows, cost = {start: start.rows}, dict.fromkeys(start.slots, start), start.rows, start.read
    while left := [unit for unit in units if unit not in order]:
        tried = [(*_step(unit, rows, joined, touching[unit]), unit) for unit in left if unit.needs <= joined.keys()]
        if not tried:
            message = "a function or LATERAL subquery cannot refer to the left side of a RIGHT JOIN"
            raise errors.error(errors.INVALID_REFERENCE, message, hint="use LEFT JOIN instead")
        # a tiny source that removes rows comes first: if it removes all, the larger ones are never read
        tiny = [(crosses, factor, read, unit) for crosses, factor, read, unit in tried if factor < 1 and not crosses]
        tiny = [one for one in tiny if one[-1].size <= _TINY < rows / _TINY]
        _, factor, read, unit = min(tiny or tried, key=itemgetter(0, 1))
        cost += read + rows * max(1, factor)
        order[unit] = rows = max(1, rows * factor)
        joined |= dict.fromkeys(unit.slots, unit)
    return cost, order


def _step(unit: Unit, rows: float, joined: dict[Slot, Unit], conditions: Sequence[Node]) -> tuple[bool, float, float]:
    """Return whether a join combines each of ``rows`` with each row of a source, by which factor it is expected to
    multiply them, and what it costs to read the source. ``joined`` has the slots before it."""
    ready = [one for one in conditions if one.slots - unit.slots <= joined.keys()]
    links, factor = _links(ready, unit.slots), unit.rows
    read = unit.read + _HASH_COST * factor
    if _by_key(links, unit) is not None:
        factor, read = factor / unit.size, 0
    elif links and unit.attach is None:
        values = max([_values(link, unit, joined) for link in links]) * 2 ** (len(links) - 1)
        factor /= max(values, _combinations(links, unit))
        if any(unit.index_for(link.own) for link in links):
            read = min(read, rows * _INDEX_COST)
        elif unit.listed is not None:
            read = min(read, rows * max(1, factor))
    elif either := _either(ready, unit):
        factor *= min(1, sum([1 / _values(link, unit, joined) for link in either]))
        read = min(read, rows * _INDEX_COST * len(either))
    else:
        factor *= share(ready) * (1 if unit.attach else 4)
    return not (ready or unit.attach), max(factor, 1) if unit.on is not None else factor, read


def _combinations(links: Sequence[_Link], unit: Unit) -> float:
    """Return the number of different combinations of the columns in several equalities, if an index has it, or 1."""
    if len(links) < 2 or not isinstance(scan := unit.source, Scan):
        return 1
    return scan.table.combinations([field.path for link in links if (field := scan.field_of(link.own))]) or 1


def _values(link: _Link, unit: Unit, joined: dict[Slot, Unit]) -> float:
    """Estimate the number of different values in an equality. As a rule, the smaller source has each of them once."""
    other = max([joined[slot] for slot in link.known.slots], key=attrgetter("size"))
    most, counts = min(unit.size, other.size), list[float]()
    if (
        isinstance(unit.source, Scan)
        and not isinstance(other.source, Scan)
        and (field := unit.source.field_of(link.own))
    ):
        most = max(most, unit.source.table.combinations([field.path]) or 0)  # a query returns only some of the values
    for scan, node in ((other.source, link.known), (unit.source, link.own)):
        counts.append(access.distinct(scan, node) or most if isinstance(scan, Scan) else most)
        if counts[-1] >= most:
            return most
    return max(counts)
