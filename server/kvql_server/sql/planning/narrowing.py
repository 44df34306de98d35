"""Let a condition on a view, a subquery or a query of WITH choose the keys or the index that this reads.

The condition itself stays outside. So it is never computed for a row that the inner query leaves out, and neither an
error nor a notice of it can show such a row.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import copy

from kvql.errors import Error
from kvql_server.sql.expressions.trees import VOLATILE, Node, Nodes, Slot, rebuilt
from kvql_server.sql.operators.base import Operator
from kvql_server.sql.operators.joins import Join
from kvql_server.sql.operators.rows import Compute, Filter, Pass
from kvql_server.sql.operators.sorting import Sort
from kvql_server.sql.operators.sources import Named, Scan
from kvql_server.sql.operators.subqueries import Apply
from kvql_server.sql.planning import access


def narrow(last: Operator, conditions: Sequence[Node]) -> None:
    """Let the first scan of a plan leave out pairs, if their rows cannot satisfy conditions on its result."""
    nodes, origins, named = last.context.nodes, dict[Slot, Node](), list[Named]()
    while not isinstance(last, Scan):
        if isinstance(last, Compute) and not any(node.contains & VOLATILE for node in last.nodes):
            origins.update(zip(last.added, last.nodes, strict=True))
        elif isinstance(last, Named) and last.shared.is_private and last.shared.readers == 1:
            origins.update(zip(last.added, map(nodes.of_slot, last.shared.slots), strict=True))
            named.append(last)
        elif not _treats_rows_alone(last):
            return
        last = last.inputs[0]
    inner = [rebuilt(one, bool, lambda node: _origin(nodes, origins, node)) for one in conditions if not one.contains]
    own = [one for one in inner if one.slots and one.slots <= {last.keys, last.entries}]
    if own and last.path.keys is None and last.chosen is None:
        for reader in named:
            reader.shared.is_narrowed = True
        with suppress(Error):  # ``key`` has stricter rules than a column that only contains the keys
            _choose(last, own)


def _treats_rows_alone(operator: Operator) -> bool:
    """Return whether the results for each row of the first input do not depend on its other rows."""
    if isinstance(operator, Sort):
        return operator.count is None
    return isinstance(operator, Filter | Pass | Apply | Join) and operator.keeps_order


def _origin(nodes: Nodes, origins: Mapping[Slot, Node], node: Node) -> Node:
    """Return the column of a pair that a name stands for, as far as the inner queries only pass it on."""
    while (outer := node.reference) is not None and not outer.found.clock and outer.slot in origins:
        source = origins[outer.slot]
        inner, field = source.reference, source.field
        if inner is None or (inner.columns is not None and (field is None or field.types != outer.slot.types)):
            break
        deeper = inner.found._replace(path=inner.found.path + outer.found.path, declared=None, seen=None)
        node = nodes.named(inner._replace(found=deeper)) if outer.found.path else source
    return node


def _choose(scan: Scan, conditions: Sequence[Node]) -> None:
    builder = copy(scan.context.builder)  # this code never runs, so it must leave no notices
    builder.notes, builder.compared, builder.unquoted, builder.places = [], set(), {}, {}
    access.choose_keys(scan, builder, conditions)
    if scan.path.keys is not None:
        scan.lookup = scan.pushed = None
    elif scan.table.record.indexes and scan.table.is_current:
        items, known = {**scan.items}, scan.where.terms if scan.where.rules == builder.rules else ()
        for one in conditions:
            builder.translate(one, items=items)
        access.choose_index(scan, access.condition_of(scan, [*conditions, *known], items))
