"""Plan ``operators.index_top_n`` for a sort with a LIMIT, when no single scan can deliver its input in order."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql_server.sql.expressions.indexable_columns import family_of
from kvql_server.sql.operators import tables
from kvql_server.sql.operators.base import Operator
from kvql_server.sql.operators.index_top_n import Leading, Narrowed, Nulls, Walk
from kvql_server.sql.operators.sorting import Sort, SortKey
from kvql_server.sql.planning import access, column_lineage, predicate_pushdown
from kvql_server.sql.planning.column_lineage import Origin
from kvql_server.sql.scans.index_choice import FOUND_MAX, Lookup, Ordering

_COUNT_MAX: Final = FOUND_MAX // 2
_GAIN_MIN: Final = 3
"""If an index narrows the input already, a walk must be expected to read so many times fewer rows."""


def first_rows(last: Operator, count: int) -> Operator:
    """Return a plan with at least the first ``count`` rows of ``last``. It must call no volatile functions."""
    sort = last.stream()[0]
    if not isinstance(sort, Sort) or not 0 < count <= _COUNT_MAX or last.depends or last.has_effects:
        return last
    if (sort.count is not None and sort is not last) or sort.has_walk:
        return last
    source = sort.inputs[0]
    is_narrow = predicate_pushdown.reads_few(source)
    if is_narrow and source.size <= tables.ROWS_FEW and last.context.transaction.abilities.has_local_indexes:
        return last
    slots = [key.slot for key in sort.keys]
    narrowed, walks = Narrowed(), list[Walk]()
    for origin in [*column_lineage.origins_of(source if sort is last else last, slots)]:
        scan = origin.scan
        is_worth = not (is_narrow and origin.way.joins) or source.size**2 > _GAIN_MIN * count * scan.table.size
        if is_worth and access.may_seek(scan) and (walk := _walk(origin, sort.keys, count, narrowed)) is not None:
            walks.append(walk)
    if walks and predicate_pushdown.reads_few(source):
        return Leading(last, slots, count, walks, narrowed)
    narrowed.undo()
    return last


def _walk(origin: Origin, keys: Sequence[SortKey], count: int, narrowed: Narrowed) -> Walk | None:
    """Let a scan read an index in the order of the first keys, and let its partners follow."""
    scan, first = origin.scan, origin.nodes[0]
    ordering = ordering_of(origin, keys, has_any_nulls=True)
    if first is None or scan.is_narrowed or scan in narrowed.scans or origin.way.is_kept:
        return None
    lookup = _index(origin, ordering)
    if lookup is None and not origin.is_looked_up:
        lookup = access.remote_index_in_order(scan, ordering, count)
    if lookup is None:
        return None
    narrowed.add_scan(origin.claim())
    scan.lookup = lookup
    scan.pushed = None
    scan.ordered_by = ordering
    predicate_pushdown.spread(origin, narrowed)
    nulls: Nulls = "in order"
    if access.lacks_nulls(scan, first):
        nulls = "unwanted"
    elif keys[0].nulls_first is keys[0].descending:
        nulls = "first" if keys[0].nulls_first else "last"
    return Walk(scan, lookup.tied - lookup.equal, nulls)


def _index(origin: Origin, ordering: Ordering) -> Lookup | None:
    scan = origin.scan
    own = scan.lookup
    scan.lookup = None if origin.is_looked_up else own
    lookup = access.index_in_order(scan, ordering)
    if lookup and scan.lookup and scan.lookup.declared.paths[0] != lookup.declared.paths[0]:
        lookup = None  # a condition has chosen the pairs better than the order does
    scan.lookup = own
    return lookup


def ordering_of(origin: Origin, keys: Sequence[SortKey], *, has_any_nulls: bool = False) -> Ordering:
    """Return the first keys, as far as an index of a scan could have their order. With ``has_any_nulls``, the place of
    NULL does not matter for the first one."""
    scan = origin.scan
    descending = keys[0].descending
    fields: list[tuple[str, ...]] = []
    for key, node in zip(keys, origin.nodes, strict=False):
        field = node and scan.field_of(node)
        if not (node and field and field.declared and family_of(field.type)) or key.descending is not descending:
            break
        if key.nulls_first is descending and (fields or not has_any_nulls) and not access.lacks_nulls(scan, node):
            break
        fields.append(field.path)
    return Ordering(fields, descending, has_more=True)
