"""Follow columns of a plan's result back to the scans that read them.

A column leads to a scan if leaving out the pairs with some value loses only result rows with this value, and changes no
others. So a query that needs only some values can narrow the scan.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

from kvql.support.records import NamedTuple
from kvql.values import Type
from kvql_server.sql.expressions import binder
from kvql_server.sql.expressions.indexable_columns import compare_as_stored, family_of
from kvql_server.sql.expressions.library.environment import OWN
from kvql_server.sql.expressions.trees import SUBQUERY, VOLATILE, Node, Nodes, Slot, rebuilt, walk
from kvql_server.sql.operators.aggregation import Aggregate
from kvql_server.sql.operators.base import Operator
from kvql_server.sql.operators.filter_limit_distinct import Append, Compute, Distinct, Filter, Pass, Side
from kvql_server.sql.operators.joins import HashJoin, Join
from kvql_server.sql.operators.sorting import Sort
from kvql_server.sql.operators.sources import Named, Recursion, Scan, Shared
from kvql_server.sql.operators.subqueries import Apply
from kvql_server.sql.operators.windows import Window

Traced = Sequence[Node | None]
"""Expressions at some point of a plan. One that cannot be followed so far is None."""
_INLINED_MAX: Final = 2000
"""The most nodes that inlining may produce. Each of several nested views can double the size of an expression."""


class Way(NamedTuple):
    """The operators between the result of a plan and one of its sources."""

    joins: tuple[HashJoin, ...] = ()
    """The inner joins that have the source in their second input, from the outermost."""
    shared: tuple[Shared, ...] = ()
    """The queries of WITH through which its rows pass."""
    is_grouped: bool = False
    """Whether equal values are put together, as by GROUP BY."""
    is_only: bool = True
    """Whether no other source gives values to these columns, as the other side of a UNION does."""

    @property
    def is_kept(self) -> bool:
        """Whether a query of WITH keeps the rows, so that the source cannot run again."""
        return any(one.is_repeated for one in self.shared)


class Origin(NamedTuple):
    """A scan, and some expressions on the result of a plan as expressions on its pairs."""

    scan: Scan
    nodes: Traced
    way: Way

    @property
    def is_looked_up(self) -> bool:
        """Whether one index finds the pairs for the rows of a join."""
        scan = self.scan
        is_joined = any(join.indexed is not None and join.indexed[0] is scan for join in self.way.joins)
        return is_joined and not (scan.branches or scan.chosen or scan.is_narrowed)

    def claim(self) -> Scan:
        """Return the scan, in order to narrow it."""
        for one in self.way.shared:
            one.is_narrowed = True
        return self.scan


def origins(last: Operator, nodes: Sequence[Node], *, inlines: bool = False) -> Iterator[Origin]:
    """Yield each scan to which one of the expressions leads.

    With ``inlines``, a computed column is replaced with its expression, so ``qty = 5`` can become ``s::int = 5``. Use
    such a result only to choose an index. Computing it could fail for a row that the plan filters out."""
    for source, found, way in _sources(last, nodes, inlines=inlines):
        if isinstance(source, Scan) and not (way.is_grouped and source.pushed is not None):
            own = _within(found, {source.keys, source.entries})
            if any(own):
                yield Origin(source, own, way)


def origins_of(last: Operator, slots: Sequence[Slot]) -> Iterator[Origin]:
    return origins(last, [last.context.nodes.of_slot(slot) for slot in slots])


def _sources(last: Operator, nodes: Traced, *, inlines: bool = False) -> Iterator[tuple[Operator, Traced, Way]]:
    waiting = [(last, nodes, Way())]
    while waiting:
        operator, found, way = waiting.pop()
        if not operator.inputs:
            yield operator, found, way
        elif any(found):
            if inlines and isinstance(operator, Compute):
                found = _inlined(operator, found)
            waiting += reversed([*_inputs(operator, found, way)])


def _inputs(operator: Operator, nodes: Traced, way: Way) -> Iterator[tuple[Operator, Traced, Way]]:
    """Yield the inputs of an operator that can be narrowed, each with the expressions on its rows."""
    first = operator.inputs[0]
    match operator:
        case Compute() if not any(node.contains & VOLATILE for node in operator.nodes):
            yield first, _replaced(operator, nodes, dict(zip(operator.added, operator.nodes, strict=True))), way
        case Named() if operator.shared.is_private and operator.shared.readers == 1:
            inner = _of_side(operator, operator.added, (first, operator.shared.slots), nodes)
            yield first, inner, way._replace(shared=(*way.shared, operator.shared))
        case Append():
            for side in operator.sides:
                yield side[0], _of_side(operator, operator.added, side, nodes), way._replace(is_only=False)
        case Recursion():
            inner = _of_side(operator, operator.added, operator.sides[0], _within(nodes, _handed_on(operator)))
            yield first, inner, way._replace(is_grouped=way.is_grouped or operator.is_distinct)
        case Aggregate() if not operator.is_whole:
            yield first, nodes, way._replace(is_grouped=True)
        case Distinct():
            yield first, _within(nodes, operator.slots), way._replace(is_grouped=True)
        case Window():
            yield first, _within(nodes, operator.partition), way._replace(is_grouped=True)
        case _ if treats_rows_alone(operator) or operator.only_filters:
            yield first, nodes, way
            if isinstance(operator, HashJoin) and not operator.is_outer:
                yield operator.inputs[1], _within(nodes, operator.added), way._replace(joins=(*way.joins, operator))


def treats_rows_alone(operator: Operator) -> bool:
    """Return whether the results for each row of the first input do not depend on its other rows."""
    if isinstance(operator, Sort):
        return operator.count is None
    return isinstance(operator, Filter | Pass | Apply | Join) and operator.keeps_order


def _within(nodes: Traced, slots: Collection[Slot]) -> Traced:
    """Keep the expressions that read only these slots."""
    return [node if node and node.slots and node.slots.issubset(slots) else None for node in nodes]


def _replaced(operator: Operator, nodes: Traced, sources: Mapping[Slot, Node]) -> Traced:
    made = operator.context.nodes
    return [node if node is None or node.slots.isdisjoint(sources) else as_read(made, sources, node) for node in nodes]


def _inlined(compute: Compute, nodes: Traced) -> Traced:
    """Replace the integer and string columns that an operator computes with their expressions.

    Other types are left alone, because GROUP BY merges values such as 1 and 1.0 that a condition can tell apart."""
    if compute.evaluator.rules != compute.context.builder.rules:
        return nodes  # under the current rules, the expressions could have other values
    expressions = {
        slot: node
        for slot, node in zip(compute.added, compute.nodes, strict=True)
        if node.children and node.slots and not node.contains and family_of(slot.type) in ("int8", "text")
    }

    def inline(root: Node) -> Node:
        inlined = rebuilt(root, bool, lambda node: expressions.get(node.plain, node) if node.plain else node)
        is_too_large = any(islice(walk([inlined], bool), _INLINED_MAX, None))
        return root if is_too_large else inlined

    return [inline(node) if node and not node.contains else node for node in nodes]


def _of_side(operator: Operator, added: Sequence[Slot], side: Side, nodes: Traced) -> Traced:
    """Return expressions on the columns ``added`` as those on the columns of a query that gives them their values."""
    sources = {
        slot: operator.context.nodes.of_slot(own)
        for slot, own in zip(added, side[1], strict=True)
        if (slot.type.stored, slot.type.sql) == (own.type.stored, own.type.sql)
        or compare_as_stored(slot.type, own.type)
    }
    return _replaced(operator, _within(nodes, sources), sources)


def _handed_on(recursion: Recursion) -> list[Slot]:
    """Return the columns whose value each row of a recursion has from its row in the round before."""
    second, slots = recursion.sides[1]
    found = _sources(second, [recursion.context.nodes.of_slot(slot) for slot in slots])
    for source, nodes, way in found:
        if source is recursion.last and way.is_only:
            each = zip(recursion.added, recursion.last.added, nodes, strict=True)
            return [slot for slot, before, node in each if node is not None and node.plain is before]
    return []


def as_read(nodes: Nodes, sources: Mapping[Slot, Node], root: Node) -> Node:
    """Return an expression that reads the columns of pairs in place of the slots that only pass them on."""
    return rebuilt(root, lambda node: not node.kind & SUBQUERY, lambda node: _column(nodes, sources, node))


def _column(nodes: Nodes, sources: Mapping[Slot, Node], node: Node) -> Node:
    while (outer := node.reference) is not None and not outer.found.clock and outer.slot in sources:
        source = sources[outer.slot]
        if outer.slot.type.only is Type.TEXT:  # a narrower integer would refuse some literals
            source = binder.unwrapped(source, OWN)  # the dialects agree on casts between texts
        inner, field = source.reference, source.field
        if inner is None or (
            inner.columns is not None and (field is None or field.type.stored != outer.slot.type.stored)
        ):
            break
        deeper = inner.found._replace(path=inner.found.path + outer.found.path, declared=None, seen=None)
        node = nodes.named(inner._replace(found=deeper)) if outer.found.path else source
    return node
