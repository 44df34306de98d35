"""Plan ``operators.subquery_early_exit`` for a subquery that reads outer values and needs only its first rows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import takewhile
from operator import eq

from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Index
from kvql_server.sql.expressions.gin_index_keys import is_sorted
from kvql_server.sql.expressions.index_predicates import MIRRORED
from kvql_server.sql.expressions.index_terms import sortable_terms
from kvql_server.sql.expressions.indexable_columns import compare_as_stored
from kvql_server.sql.expressions.library import casts
from kvql_server.sql.expressions.trees import Node, Slot, terms_of
from kvql_server.sql.operators import tables
from kvql_server.sql.operators.base import Operator
from kvql_server.sql.operators.filter_limit_distinct import Compute, Filter, Pass
from kvql_server.sql.operators.joins import HashJoin, Join
from kvql_server.sql.operators.sorting import SortKey
from kvql_server.sql.operators.sources import Given, Scan
from kvql_server.sql.operators.subqueries import Apply, Lateral
from kvql_server.sql.operators.subquery_early_exit import Demand, Enough, Part, Seeker
from kvql_server.sql.planning import access, column_lineage
from kvql_server.sql.planning.top_n_optimization import ordering_of

_Path = tuple[str, ...]


def first_rows(last: Operator, number: Slot, keys: Sequence[SortKey] | None, wanted: int) -> Operator:
    """Return a plan that has at least the first ``wanted`` rows of ``last`` for each value of ``number``, if they are
    sorted by ``keys``. With None, any rows will do. The plan must call no volatile functions."""
    first, *others = stream = last.stream()
    joins = [one for one in others if isinstance(one, Join)]
    is_row_by_row = all(isinstance(one, Filter | Compute | Pass | Apply | Join) for one in others)
    if not (isinstance(first, Given) and is_row_by_row and joins and wanted) or last.has_effects:
        return last
    if last.context.is_prepared or last.context.describes:  # a function takes one outer row at a time
        return last
    join = joins[0]
    after = stream[stream.index(join) + 1 :]
    if join.is_outer:
        return last
    if isinstance(join, Lateral):
        _inside(join, after, keys, wanted)
    if not isinstance(join, HashJoin) or join.dates:
        return last
    seeker = _seeker(join, after, last, keys)
    if keys and seeker is None:
        return last
    join.demand = Demand(number, wanted, is_asked=not keys)
    join.reads |= {number, *(seeker.reads if seeker else ())}
    return Enough(last, join.demand, seeker)


def _inside(lateral: Lateral, after: Sequence[Operator], keys: Sequence[SortKey] | None, wanted: int) -> None:
    """Let a subquery after FROM stop, if all its rows get to the LIMIT of the query around it."""
    inner = lateral.subquery
    columns = dict(zip(lateral.added, inner.columns, strict=True))
    keeps_rows = all(
        isinstance(one, Compute | Pass | Apply) or (isinstance(one, Filter) and not one.reads) for one in after
    )
    if inner.number is not None and keeps_rows and all(key.slot in columns for key in keys or ()):
        own = keys and [key._replace(slot=columns[key.slot]) for key in keys]
        inner.replan(first_rows(inner.last, inner.number, own, wanted))


def _seeker(join: HashJoin, after: Sequence[Operator], last: Operator, keys: Sequence[SortKey] | None) -> Seeker | None:
    scan, *steps = join.inputs[1].stream()
    if not (isinstance(scan, Scan) and scan.keys in join.added and access.may_seek(scan)):
        return None
    is_row_by_row = all(isinstance(one, Filter | Compute | Pass | Apply) for one in steps)
    if not is_row_by_row or any(one.reads_times for one in join.on):
        return None
    is_joined = join.indexed is not None and not scan.branches
    if scan.table.size <= tables.ROWS_FEW or scan.path.keys is not None or (scan.searches and not is_joined):
        return None
    equal, ends = dict(_equalities(join, scan)), [*_ends(join, scan, after)]
    fields: Sequence[_Path] = ()
    if keys:
        origin = next(
            (one for one in column_lineage.origins_of(last, [key.slot for key in keys]) if one.scan is scan), None
        )
        fields = () if origin is None else ordering_of(origin, keys, has_any_nulls=keys[0].has_largest_null).fields
        if not fields:
            return None
    usable = [index for index in scan.table.record.indexes if not (index.condition or index.nulls_equal)]
    usable = [index for index in usable if is_sorted(index, scan.table.record.fields)]
    parts = [part for index in usable if (part := _part(index, equal, ends, keys, fields))]
    best = max(parts, key=lambda one: (len(one.equal), bool(one.ends), -len(one.declared.paths)), default=None)
    if best is None or (is_joined and not best.equal):
        return None
    is_filtered = len(best.equal) < len(join.on) or any(isinstance(one, Filter | Join) for one in (*steps, *after))
    return Seeker(scan, best, takes_any=keys is None, is_filtered=is_filtered)


def _equalities(join: HashJoin, scan: Scan) -> Iterator[tuple[_Path, Slot]]:
    """Yield the fields that a join compares as an index does, each with the slot of the values that it must equal."""
    for origin in column_lineage.origins_of(join.inputs[1], [one.right for one in join.on]):
        for one, node in zip(join.on, origin.nodes, strict=True):
            field = node and scan.field_of(node)
            if field and casts.is_read_raw(field.type.declared, scan.where.rules):
                continue
            if field and (access.is_stored_as_read(field) or compare_as_stored(field.type, one.left.type)):
                yield field.path, one.left


def _ends(join: HashJoin, scan: Scan, after: Sequence[Operator]) -> Iterator[tuple[_Path, int, Slot]]:
    """Yield the comparisons such as ``id > outer.id`` that are checked right after a join."""
    conditions: Sequence[Node] = after[0].condition.nodes if after and isinstance(after[0], Filter) else ()
    for term in [term for one in conditions for term in terms_of(one)]:
        if term.op == pb.OP_EQ or term.op not in MIRRORED or term.step.flags:
            continue
        for op, (own, other) in ((term.op, term.children), (MIRRORED[term.op], term.children[::-1])):
            field, slot = scan.field_of(own), other.plain
            if not (field and field.declared and slot) or slot in join.added or sortable_terms(field.declared):
                continue
            if compare_as_stored(field.type, slot.type):
                yield field.path, op, slot


def _part(
    index: Index,
    equal: dict[_Path, Slot],
    ends: Sequence[tuple[_Path, int, Slot]],
    keys: Sequence[SortKey] | None,
    fields: Sequence[_Path],
) -> Part | None:
    """Return how an index finds the partners of a row in the order of ``keys``, which begin with ``fields``."""
    slots = [equal[path] for path in takewhile(equal.__contains__, index.paths)]
    rest = index.paths[len(slots) :]
    own = [(op, slot) for path, op, slot in ends if path in rest[:1]]
    if not (slots or own):
        return None
    if not keys:  # the entries of one term have the order of the keys, which is the usual one
        return Part(index, slots, own) if keys is None or not rest else None
    shared = len([*takewhile(bool, map(eq, rest, fields))])
    if not shared:
        return None
    is_exact = shared == len(rest) == len(keys) and not keys[0].descending
    tied = 0 if is_exact else len(slots) + shared
    return Part(index, slots, own, keys[0].descending, tied, keys[0].has_largest_null)
