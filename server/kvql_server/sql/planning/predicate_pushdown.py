"""Push a predicate, a join or ORDER BY down into a view, a subquery or an aggregation, where it can choose the keys or
the index.

The condition itself stays outside. So it is never computed for a row that the inner query leaves out, and neither an
error nor a notice of it can show such a row. EXISTS works the other way: its conditions choose the pairs outside.

Nothing is pushed into a view that has LIMIT or OFFSET. If it has a window function, only conditions on the PARTITION BY
columns are. An expression index is used through a view only if both were written in the same SQL dialect.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import product
from typing import Any, Final

from kvql.errors import Error
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.catalog.records import Index
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.library.operand_types import OperandType
from kvql_server.sql.expressions.trees import SUBQUERY, VOLATILE, Node, Slot, walk
from kvql_server.sql.operators import tables
from kvql_server.sql.operators.aggregation import Aggregate
from kvql_server.sql.operators.base import Context, Operator
from kvql_server.sql.operators.filter_limit_distinct import Append, Compute, Distinct, Limit, Pass
from kvql_server.sql.operators.index_top_n import Narrowed
from kvql_server.sql.operators.joins import HashJoin, Probe
from kvql_server.sql.operators.sources import Given, Listed, Named, Scan, Shared
from kvql_server.sql.operators.subqueries import Apply, Subquery
from kvql_server.sql.planning import access, column_lineage
from kvql_server.sql.planning.column_lineage import Origin, treats_rows_alone
from kvql_server.sql.planning.plan_builder import Flow

_CHOSEN_MAX: Final = 16


class Start(NamedTuple):
    """The first scan of a plan. If it leaves out the pairs with some value, only the rows with this value are lost."""

    scan: Scan
    origins: Mapping[Slot, Node]
    shared: Sequence[Shared]
    """The queries of WITH through which its rows pass."""
    is_grouped: bool

    def inner(self, root: Node) -> Node:
        """Return an expression on the result of the plan as one on the pairs, as far as this is possible."""
        return column_lineage.as_read(self.scan.context.nodes, self.origins, root) if self.origins else root

    def own(self, conditions: Sequence[Node]) -> list[Node]:
        """Return those conditions on the result that depend on the pairs alone."""
        inner = [self.inner(one) for one in conditions if not one.contains]
        own = [one for one in inner if one.slots and one.slots <= {self.scan.keys, self.scan.entries}]
        return _of_whole_groups(self.scan, own) if self.is_grouped else own

    def claim(self) -> Scan:
        """Return the scan, in order to narrow it."""
        for one in self.shared:
            one.is_narrowed = True
        return self.scan


def start_of(last: Operator) -> Start | None:
    """Return the first scan of a plan, if it can still be narrowed."""
    start = _traced(last)
    return start if start and start.scan.path.keys is None and start.scan.chosen is None else None


def _traced(last: Operator) -> Start | None:
    nodes, origins, shared, is_grouped = last.context.nodes, dict[Slot, Node](), list[Shared](), False
    while not isinstance(last, Scan):
        if isinstance(last, Compute) and not any(node.contains & VOLATILE for node in last.nodes):
            origins.update(zip(last.added, last.nodes, strict=True))
        elif isinstance(last, Named) and last.shared.is_private and last.shared.readers == 1:
            origins.update(zip(last.added, map(nodes.of_slot, last.shared.slots), strict=True))
            shared.append(last.shared)
        elif isinstance(last, Aggregate) and not last.is_whole:
            is_grouped = True
        elif not treats_rows_alone(last):
            return None
        last = last.inputs[0]
    return None if is_grouped and last.pushed is not None else Start(last, origins, shared, is_grouped)


def _of_whole_groups(scan: Scan, conditions: list[Node]) -> list[Node]:
    """Return the conditions that split no group: 1 and 1.0 are one, but an index on an expression tells them apart."""
    if not access.has_formulas(scan):
        return conditions
    return [
        one
        for one in conditions
        if all(access.has_one_spelling(node.field) for node in walk([one], bool) if node.reference)
    ]


def choose_listed(source: Listed, conditions: Sequence[Node]) -> None:
    """Let each ``column = constant`` and ``column IN (…)`` choose the rows of a table of the catalog."""
    for one in conditions:
        if one.op not in (pb.OP_EQ, pb.OP_IN) or one.step.flags or one.contains or len(one.children) > _CHOSEN_MAX:
            continue
        column, *others = one.children
        slot = column.plain
        if slot is None or slot not in source.added or any(other.slots for other in others):
            continue
        if (kind := _plain_kind(slot.type)) is not None:
            values = [_value(source.context, other, kind) for other in others]
            if all(value.kind is kind for value in values):
                source.choose(slot, values)


def _value(context: Context, node: Node, kind: object) -> Known[Any]:
    """Return the value of a constant of this kind, or of a cast such as ``'t'::regclass``. Otherwise return NULL."""
    null = Known("", None)
    item = context.builder.translate(node)
    if _plain_kind(item.type) is not kind:
        return null
    is_cast = node.is_cast and node.children[0].op == pb.OP_CONSTANT
    if item.is_constant or not is_cast or context.describes or context.is_prepared:
        return item.known or null
    try:
        return context.builder.constants.computed(item.code, context.builder.compiled(item.code)(None, None))
    except Error:  # the filter reports it
        return null


def join_listed(join: HashJoin, source: Listed) -> None:
    """Let the first input of a join choose the rows of a table of the catalog."""
    on = [one for one in join.on if one.right in source.added and _plain_kind(one.right.type) is not None]
    on = [one for one in on if _plain_kind(one.left.type) is _plain_kind(one.right.type)]
    if on:
        join.listed = source, on


def join_nested(join: HashJoin) -> None:
    """Let few rows look up their partners in a second input that is a join of tables itself."""
    right = join.inputs[1]
    start = start_of(right)
    if start is None or not start.scan.is_large or right.has_effects or start.shared or not access.may_seek(start.scan):
        return
    for left, own, reads_times in join.on:
        index = access.index_for(start.scan, start.inner(join.context.nodes.of_slot(own)))
        if index is not None and not reads_times:
            join.for_few_rows = start.scan, [Probe(index, left)]


def join_unions(join: HashJoin, *, is_outer: bool) -> None:
    """Let the sides of a UNION read only the partners of a table in which keys or an index find few rows."""
    ways = [(0, 1)] if is_outer else [(0, 1), (1, 0)]
    for (own, other), equality in product(ways, () if join.dates else join.on):
        if equality.reads_times or not _has_union(join.inputs[other]):
            continue
        slots = equality.left, equality.right
        for source in column_lineage.origins_of(join.inputs[own], [slots[own]]):
            if source.way.is_only and (column := source.nodes[0]) and (few := _narrowed_copy(source.scan)):
                _choose_partners(column_lineage.origins_of(join.inputs[other], [slots[other]]), few, column)


def _has_union(last: Operator) -> bool:
    while last.inputs and not isinstance(last, Append):
        last = last.inputs[0]
    return isinstance(last, Append)


def _choose_partners(partners: Iterable[Origin], few: Scan, column: Node) -> None:
    for partner in [*partners]:
        scan, own = partner.scan, partner.nodes[0]
        is_free = scan.is_large and access.may_seek(scan) and few.size * access.CHOSEN_COST <= scan.table.size
        if is_free and own is not None and (index := access.index_for(scan, own)) is not None:
            partner.claim().chosen, scan.chosen_by = _values(few, column), index
            spread(partner, Narrowed())


def _narrowed_copy(scan: Scan) -> Scan | None:
    """Return a scan of its own for the conditions of another one, if keys or an index narrow it."""
    access.choose_unchecked(few := scan.another(), scan.conditions)
    access.choose_branches(few, scan.conditions)
    few.size = min(few.size, access.narrowed(few, scan.conditions)[0])
    return few if few.searches or few.path.keys is not None else None


def _plain_kind(type: OperandType) -> object:
    """Return ``int`` or ``str`` if Python compares the values as SQL does, or else None."""
    if type.sql is None:
        return None
    if type.sql.stored is Type.INTEGER:
        return int
    return str if type.sql.name in ("text", "varchar", "name", "char") else None


def narrow(last: Operator, conditions: Sequence[Node]) -> None:
    """Let the scans of a plan leave out pairs, if their rows cannot satisfy conditions on its result."""
    for origin in _origins(last, [one for one in conditions if one.contains in (0, SUBQUERY)]):
        scan, way = origin.scan, origin.way
        own = [one for one in origin.nodes if one is not None]
        own = _of_whole_groups(scan, own) if way.is_grouped else own
        if not own or scan.path.keys is not None or scan.chosen is not None or (way.joins and not scan.is_large):
            continue
        if plain := [one for one in own if not one.contains]:
            access.choose_unchecked(origin.claim(), plain)
            access.choose_branches(scan, plain)
        if len(plain) < len(own) and scan.is_large and access.may_seek(scan) and not way.is_grouped:
            access.choose_by_subqueries(origin.claim(), [one for one in own if one.contains])
        if way.joins and not scan.is_whole:
            spread(origin, Narrowed())


def _origins(last: Operator, conditions: Sequence[Node]) -> list[Origin]:
    """Trace conditions back to the scans. Trace through computed columns if the table has an expression index."""
    found = {origin.scan: origin for origin in column_lineage.origins(last, conditions)}
    if any(map(access.has_formulas, last.context.scans)):
        for origin in column_lineage.origins(last, conditions, inlines=True):
            if access.has_formulas(origin.scan):
                found[origin.scan] = origin
    return list(found.values())


def part_read(last: Operator, conditions: Sequence[Node]) -> float:
    """Estimate the fraction of a plan's rows that remains after ``narrow``."""
    alone, together = [1.0], list[float]()
    for scan, nodes, way in column_lineage.origins(last, [one for one in conditions if not one.contains]):
        if scan.is_large:
            part = access.narrowed(scan, [one for one in nodes if one is not None])[0] / scan.table.size
            (alone if way.is_only else together).append(part)
    return min(*alone, max(together, default=1))


def spread(few: Origin, narrowed: Narrowed) -> None:
    """Let the scans before an inner join read only the partners of a later scan, which has few pairs."""
    sources, waiting = {few.scan}, [few]
    while waiting:
        origin = waiting.pop()
        origin.scan.is_narrowed |= bool(origin.way.joins)
        narrowed.joins += origin.way.joins
        for join in reversed(origin.way.joins):
            for partner, index, values in [*_partners(join, sources)]:
                if partner.scan.is_large or (partner.is_looked_up and access.may_seek(partner.scan)):
                    narrowed.add_scan(scan := partner.claim())
                    scan.chosen, scan.chosen_by, scan.lookup = values(), index, None
                    sources.add(scan)
                    waiting.append(partner)


def _partners(join: HashJoin, sources: set[Scan]) -> Iterator[tuple[Origin, Index | None, Callable[[], Subquery]]]:
    """Yield the scans in the first input whose key or index a join compares with a column of one of ``sources``, each
    with a function that plans the values of this column."""
    for left, right, reads_times in () if join.dates else join.on:
        for source in column_lineage.origins_of(join.inputs[1], [right]):
            own = source.nodes[0]
            if reads_times or own is None or source.scan not in sources or not source.way.is_only:
                continue
            for partner in column_lineage.origins_of(join.inputs[0], [left]):
                scan, column = partner.scan, partner.nodes[0]
                assert column is not None
                is_free = (
                    scan.table.is_current and scan.pushed is None and scan.given is None and not partner.way.is_kept
                )
                if is_free and ((index := access.index_for(scan, column)) or column.plain is scan.keys):
                    yield partner, index, partial(_values, source.scan, own)


def _values(scan: Scan, column: Node) -> Subquery:
    flow = Flow(scan)
    slots = flow.slots([column])
    return Subquery(flow.last, slots, pb.OP_ROWS, column.at, Given(scan.context, []), None)


def reads_few(last: Operator) -> bool:
    """Return whether the sources that a plan streams are small, or narrowed by keys or an index."""
    waiting = [last]
    while waiting:
        one = waiting.pop()
        if one.is_large if isinstance(one, Scan) else not one.inputs and one.size > max(1, tables.ROWS_FEW):
            return False
        waiting += one.inputs if isinstance(one, Append) else one.inputs[:1]
    return True


def before_effects(last: Operator, conditions: Sequence[Node]) -> list[Node]:
    """Check conditions on the result of a query before its SELECT list has effects, as PostgreSQL does. Return those
    that need a value from there."""
    first = None
    later: set[Slot] = set()
    added: set[Slot] = set()
    while isinstance(last, Compute | Pass | Apply):
        if isinstance(last, Compute):
            added.update(last.added)
        elif isinstance(last, Apply):
            added.add(last.added)
        if last.pace is not None:
            first, later = last, {*added}
        last = last.inputs[0]
    early = [one for one in conditions if not one.contains and later.isdisjoint(one.slots)]
    if first is None or not early:
        return [*conditions]
    flow = Flow(first.inputs[0])
    flow.filter(early)
    narrow(first.inputs[0], early)
    first.inputs = [flow.last]
    return [one for one in conditions if one not in early]


def by_exists(scan: Scan, conditions: Sequence[Node]) -> None:
    """Let a scan read only the partners of the few rows that keys or an index find inside an EXISTS."""
    for exists in [one for one in conditions if one.op == pb.OP_EXISTS and not one.step.flags]:
        for column, source, own in _correlations(exists):
            index, is_free = access.index_for(scan, column), scan.is_whole and scan.pushed is None
            if not (is_free and scan.table.is_current and (index or column.plain is scan.keys)):
                continue
            few = _narrowed_copy(source)
            if few is not None and few.size * access.CHOSEN_COST <= scan.table.size:
                scan.chosen, scan.chosen_by = _values(few, own), index
        if exists.value.variants is not None and scan.is_large and access.may_seek(scan):
            exists.value.variants.choose_partners(scan, exists)


def _correlations(exists: Node) -> Iterator[tuple[Node, Scan, Node]]:
    """Yield each outer value that must equal a column for EXISTS to be TRUE, with this column's scan and the column."""
    subquery: Subquery = exists.value
    outer, last = dict(zip(subquery.outer.added, exists.children, strict=True)), subquery.last
    while isinstance(last, Compute | Limit | Distinct) or last.only_filters or treats_rows_alone(last):
        if isinstance(last, HashJoin) and not last.is_outer and (start := _traced(last.inputs[1])) is not None:
            for left, right, reads_times in last.on:
                own = start.inner(last.context.nodes.of_slot(right))
                if left in outer and not reads_times and start.scan.field_of(own) and start.scan.table.is_current:
                    yield outer[left], start.scan, own
        last = last.inputs[0]
