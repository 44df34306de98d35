"""Plan one SELECT whose clauses are bound, in the order in which SQL computes them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql.support.records import NamedTuple
from kvql_server.sql.expressions.access_path import FULL
from kvql_server.sql.expressions.indexable_columns import family_of
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.trees import EFFECT, ROWS, SUBQUERY, VOLATILE, WINDOW, Node, Slot, terms_of, walk
from kvql_server.sql.operators.aggregation import Aggregate
from kvql_server.sql.operators.base import Operator
from kvql_server.sql.operators.filter_limit_distinct import Compute, Distinct, Filter, Limit, Pass
from kvql_server.sql.operators.joins import HashJoin, Join
from kvql_server.sql.operators.sorting import Sort, SortKey
from kvql_server.sql.operators.sources import OneRow, Scan
from kvql_server.sql.operators.subqueries import Apply
from kvql_server.sql.planning import access, aggregates_and_windows, functional_dependencies, paging, predicate_pushdown
from kvql_server.sql.planning.clauses import Clauses, Order
from kvql_server.sql.planning.joining import Joiner
from kvql_server.sql.planning.plan_builder import Flow
from kvql_server.sql.planning.sources import Plan
from kvql_server.sql.scans.index_choice import FOUND_MAX, Lookup, Ordering, expected
from kvql_server.sql.scans.indexed import SPARE_MAX

_SHORT_ROWS: Final = 4096
"""For a LIMIT up to this, the pairs are read sooner than their columns are made."""
_PAGE_ROWS: Final = 256


class _Projected(NamedTuple):
    """The slots of the result columns that are not late, and those of the expressions in ORDER BY and DISTINCT ON."""

    columns: list[Slot]
    orders: list[Slot]
    distinct_on: list[Slot]


def plan(clauses: Clauses, *, is_ordered: bool, is_stable: bool) -> Plan:
    """Return the plan of a query. ``is_ordered`` says whether rows have their usual order even without ORDER BY, and
    ``is_stable`` that it calls no function such as ``random``, so that parts of it can run again."""
    nest = clauses.names.nest
    flow = Joiner(nest.outer.context, nest).plan(clauses.sources, has_outer=bool(nest.imports))
    # a subquery computes the rows for all outer rows at once; this slot tells them apart
    each = [nest.number] if nest.number and nest.imports else []
    keeps_rows = not (clauses.is_grouped or clauses.command.distinct)
    lock = None
    if clauses.command.locks:
        from kvql_server.sql.planning import row_locks

        lock = row_locks.begin(flow, clauses, keeps_rows=keeps_rows)
    ties = _group(flow, clauses, is_ordered=is_ordered) if clauses.is_grouped else []
    if each and is_stable:
        _stop_at_extreme(flow, each[0])
    aggregates_and_windows.add_windows(flow, [*clauses.computed, *clauses.qualify], each)
    flow.filter(clauses.qualify, "qualify")
    late = _late(flow, clauses)
    projected = _project(flow, clauses, late)
    before_bounds = flow.last
    if clauses.command.distinct:
        flow.distinct([*each, *projected.columns])
    if clauses.orders:
        counts_later = each or clauses.distinct_on or clauses.bounds or any(node.contains & ROWS for node in late)
        _sort(flow, clauses, projected.orders, ties, has_limit=not counts_later)
    if clauses.distinct_on:
        flow.distinct([*each, *projected.distinct_on])
        flow.last.detail = "on " + flow.context.text(clauses.distinct_on)
    is_limited = flow.last.name == "top"
    is_numbered = False
    if is_stable and not clauses.bounds and not any(node.contains & ROWS for node in late):
        is_numbered = _stop_early(flow, clauses, each)
    if any(node.contains & (EFFECT | ROWS) for node in late):
        is_limited = False
        _compute(flow, clauses, late)  # as in PostgreSQL, the rows that OFFSET skips have their effects
    _limit(flow, clauses, projected.orders, each, is_limited=is_limited)
    if clauses.page is not None:
        is_plain = is_stable and not (each or is_numbered or lock or flow.last.has_effects)
        paging.follow(clauses.page, flow.last, before_bounds, may_change=is_plain)
    if lock is not None:
        flow.last = lock(flow.last)
    columns = _after_limit(flow, clauses) if late else projected.columns
    for field in clauses.optional:
        if (path := flow.context.builder.paths.get(field.location)) is not None:
            path.found = True
    if clauses.is_statement and not flow.context.describes:
        columns = [_by_name(flow, slot) for slot in columns]
        if flow.context.call.statement.exact_values:
            from kvql_server.sql.planning.lossless_export import as_stored

            both = zip(columns, clauses.values, strict=True)
            columns = [as_stored(flow, slot, node, has_pairs=not clauses.is_grouped) for slot, node in both]
    _choose_plain_scan(flow, clauses)
    members = clauses.names.members if keeps_rows and flow.context.call.statement.locks_rows else ()
    origins = [one for member in members for one in member.origins]
    return Plan(flow.last, columns, [name for name, _ in clauses.items], clauses.has_documents, clauses.values, origins)


def _group(flow: Flow, clauses: Clauses, *, is_ordered: bool) -> list[SortKey]:
    """Add GROUP BY and HAVING. Return the keys that decide between groups which are equal in ORDER BY."""
    later = [*clauses.computed, *clauses.having, *clauses.qualify]
    aggregates_and_windows.group(flow, clauses.keys, later, clauses.names, clauses.sets)
    ties = _order_groups(flow, clauses) if is_ordered else []
    terms = [term for one in clauses.having for term in terms_of(one)]
    flow.filter(terms, "having")
    predicate_pushdown.narrow(flow.last, terms)
    return ties


def _order_groups(flow: Flow, clauses: Clauses) -> list[SortKey]:
    """Sort the groups by their keys. If ORDER BY can do this too, only return the keys."""
    nulls_first = not (clauses.sets or flow.context.dialect.nulls_are_largest)
    compared = [flow.known[key.identity] for key in clauses.keys or () if key.identity in flow.known]
    ties = [flow.sort_key(slot, False, nulls_first) for slot in compared]
    has_windows = any(one.contains & WINDOW for one in (*clauses.computed, *clauses.qualify))
    if not ties or (clauses.orders and not clauses.command.distinct and not has_windows):
        return ties
    flow.last = Sort(flow.last, ties)
    flow.last.name = ""
    return []


def _late(flow: Flow, clauses: Clauses) -> list[Node]:
    """Return the result columns that are computed after ORDER BY and DISTINCT ON, and if possible after LIMIT. These
    are the ones for which it matters: they have effects, multiply the rows, run a subquery, or can fail. Before a short
    LIMIT, it also pays to read the columns of tables late."""
    command = clauses.command
    if command.distinct:
        return _after_distinct(clauses)
    is_short = command.HasField("limit") and command.limit <= _SHORT_ROWS
    values = [
        node
        for node in clauses.values
        if node.contains or (node.slots and (node.children or (is_short and node.field)))
    ]
    if not values:
        return []
    keys = [*[order.node for order in clauses.orders], *clauses.distinct_on]
    has_limit = command.HasField("limit") or bool(clauses.bounds)
    kinds = EFFECT | (VOLATILE if keys else 0) | (SUBQUERY if has_limit else 0)
    if _expands_late(flow, keys):
        kinds |= ROWS
    # the notice about a field that no document has is true only if it has looked at all of them
    takes_all = has_limit and bool(keys) and not any(member.has_documents for member in clauses.names.members)
    in_keys = {node.identity for node in walk(keys, lambda node: node.contains)}
    return [
        node
        for node in values
        if (node.contains & kinds or (takes_all and not node.contains & ROWS)) and node.identity not in in_keys
    ]


def _after_distinct(clauses: Clauses) -> list[Node]:
    """Return the result columns that neither DISTINCT nor ORDER BY must compare. Those of a subquery stay in DISTINCT,
    because a condition outside can only narrow a scan by the columns that DISTINCT compares."""
    if not clauses.is_statement or clauses.is_grouped or any(node.contains for node in clauses.computed):
        return []
    needless = functional_dependencies.columns_in(clauses.values, clauses.names)
    needless -= {order.node.identity for order in clauses.orders}
    return [node for node in clauses.values if node.identity in needless]


def _expands_late(flow: Flow, keys: Sequence[Node]) -> bool:
    return flow.context.dialect.expands_after_sort and bool(keys) and not any(one.contains & ROWS for one in keys)


def _project(flow: Flow, clauses: Clauses, late: Sequence[Node]) -> _Projected:
    postponed = set(late)
    values = [node for node in clauses.values if node not in postponed]
    keys = [*[order.node for order in clauses.orders], *clauses.distinct_on]
    flow.expand([*values, *keys] if _expands_late(flow, keys) else clauses.computed)
    _compute(flow, clauses, [node for node in values if node.contains & (VOLATILE | EFFECT)])  # once, also for keys
    slots = flow.slots([*values, *keys])
    flow.last = Pass(flow.last, "project", flow.context.text(clauses.values))
    end = len(values) + len(clauses.orders)
    return _Projected(slots[: len(values)], slots[len(values) : end], slots[end:])


def _compute(flow: Flow, clauses: Clauses, values: Sequence[Node]) -> None:
    """Compute result columns from left to right. Their effects happen even if the outer query does not read them."""
    flow.expand(values)
    effects = [node for node in values if node.contains & EFFECT]
    if any(node.contains & SUBQUERY for node in effects):
        for node in effects:  # otherwise all subqueries would come first
            flow.slots([node])
    flow.slots(values)
    if effects and not clauses.names.nest.has_unread_list:
        flow.last = Pass(flow.last, "", "", flow.slots(effects))


def _sort(flow: Flow, clauses: Clauses, slots: Sequence[Slot], ties: Sequence[SortKey], *, has_limit: bool) -> None:
    """Add ORDER BY, whose values are in ``slots``. With ``has_limit``, the sort keeps only the rows up to LIMIT."""
    command = clauses.command
    orders = clauses.orders
    scan = flow.last.stream()[0]
    if isinstance(scan, Scan) and list(slots) == [scan.keys] and _read_by_key(flow, scan, orders[0].descending):
        return
    each = [flow.sort_keys(slot, one.descending, one.nulls_first) for slot, one in zip(slots, orders, strict=True)]
    keys = [key for some in each for key in some]
    count = command.limit + command.offset if has_limit and command.HasField("limit") else 0
    sort = Sort(flow.last, [*keys, *ties], count or None, reverses_ties=not clauses.is_grouped and scan.has_pairs)
    sort.command = command if count else None
    from kvql_server.sql.planning import spelling_checks

    sort.checks = spelling_checks.of_sort(
        sort.inputs[0], [one.node for one in orders], slots, clauses.sources.conditions
    )
    sort.reads |= {check.slot for check in sort.checks}
    flow.last = sort
    if isinstance(scan, Scan):
        nodes = [one.node for one, some in zip(orders, each, strict=True) for _ in some]
        _use_index(scan, sort, nodes)
        if scan.table.of_members:
            from kvql_server.sql.planning import list_scan_pushdown

            list_scan_pushdown.by_order(scan, sort, nodes)
    _describe_sort(sort, orders, count)


def _describe_sort(sort: Sort, orders: Sequence[Order], count: int) -> None:
    """Give a sort its name and size in the plan. ``count`` is the number of rows that it keeps, or 0 for all."""
    if sort.context.explains:
        shown = ", ".join([sort.context.text([one.node]) + _direction(one) for one in orders])
        sort.detail = f"{count} by {shown}" if count else shown
    sort.name = "top" if count else "sort"
    if count:
        sort.size = min(count, sort.size)


def _read_by_key(flow: Flow, scan: Scan, descending: bool) -> bool:
    """Let a scan read its pairs in the order of their keys, if it can. Return whether no sort is needed then."""
    if scan.table.repeats_keys or not flow.context.transaction.abilities.sorts_keys:
        return False
    if descending:
        if any(isinstance(one, Limit | Distinct) for one in flow.last.stream()):
            return False
        scan.order = "reverse"
    return True


def _use_index(scan: Scan, sort: Sort, nodes: Sequence[Node]) -> None:
    """Let the scan before a sort read only the first pairs of an index, if one has the order of the first keys."""
    after = sort.inputs[0].stream()[1:]
    between = [one for one in after if not (isinstance(one, Filter | Compute | Pass) or one.only_filters)]
    if sort.count and scan.order == "key" and (start := predicate_pushdown.start_of(sort.inputs[0])) is not None:
        nodes = [start.inner(node) for node in nodes]
    ordering = _ordering(scan, sort, nodes)
    lookup = None
    may_walk = sort.count and sort.count <= FOUND_MAX and _may_reorder(scan, sort, nodes, between)
    if may_walk:
        lookup = access.index_in_order(scan, ordering) or access.index_beside_subquery(scan, ordering)
    is_other = lookup and scan.lookup and scan.lookup.declared.paths[0] != lookup.declared.paths[0]
    if is_other and (between or access.finds_fewer(scan, sort.count or 0)):
        lookup = None
    if lookup is None and may_walk and scan.lookup is not None and not between:
        lookup = access.remote_index_in_order(scan, ordering, sort.count or 0)
        if lookup is not None:  # the rows that pass may all be at the other end
            found = expected(scan.context.transaction, scan.table.namespace, scan.lookup)
            sort.received.spare = int(min(sort.received.spare, found))
    if lookup is not None:
        access.read_in_order(scan, ordering, lookup, sort)
        sort.received.turned = _turned(scan, sort, nodes, len(ordering.fields))
        _place_nulls(scan, sort, nodes, lookup, len(ordering.fields))
        sort.is_exact_walk = _is_exact_walk(scan, sort, lookup, after)
        if between or lookup.tied:
            _expect_few_rows(sort, () if scan.chosen else between)
    elif between or scan.context.transaction.abilities.sorts_keys:
        return
    sort.keys = [*sort.keys, SortKey(scan.keys, sort.keys[0].descending)]
    sort.reads |= {scan.keys}


def _is_exact_walk(scan: Scan, sort: Sort, lookup: Lookup, after: Sequence[Operator]) -> bool:
    """Return whether the index has exactly the rows of a sort, and computing them can neither fail nor have effects."""
    if scan.conditions or scan.chosen or lookup.tied or sort.unsettled or sort.received.nulls_ahead:
        return False
    computed = [node for one in after if isinstance(one, Compute) for node in one.nodes]
    return all(type(one) in (Compute, Pass) for one in after) and all(node.reference for node in computed)


def _ordering(scan: Scan, sort: Sort, nodes: Sequence[Node]) -> Ordering:
    """Return the first keys of a sort, as far as an index could have their order."""
    descending = sort.keys[0].descending
    fields: list[tuple[str, ...]] = []
    for key, node in zip(sort.keys, nodes, strict=False):
        field = scan.field_of(node)
        if field is None or key.descending is not descending:
            break
        if fields and field.declared is None and _has_nulls_ahead(scan, key, node):
            break
        fields.append(field.path)
    return Ordering(fields, descending, has_more=len(fields) < len(nodes))


def _turned(scan: Scan, sort: Sort, nodes: Sequence[Node], at: int) -> tuple[int, tuple[str, ...]] | None:
    """Return a position in the keys of a sort and its field, if an index has their order when it is read backwards."""
    field = scan.field_of(nodes[at]) if at < len(nodes) else None
    if field is None or field.declared is None or family_of(field.type) is None:
        return None
    key = sort.keys[at]
    if _has_nulls_ahead(scan, key, nodes[at]) or key.descending is sort.keys[0].descending:
        return None
    return at, field.path


def _has_nulls_ahead(scan: Scan, key: SortKey, node: Node) -> bool:
    """Return whether a descending key can begin with NULLs. An index that is read backwards has them at its end."""
    return key.descending and bool(key.nulls_first) and not access.is_never_null(scan, node)


def _place_nulls(scan: Scan, sort: Sort, nodes: Sequence[Node], lookup: Lookup, width: int) -> None:
    """Tell a walk through an index which keys have NULL as their largest value, although the index has it as the
    smallest. ``width`` is the number of keys with the same direction."""
    paths = lookup.declared.paths
    later = zip(sort.keys[1:width], nodes[1:width], strict=True)
    fields = [scan.field_of(node) for key, node in later if _has_nulls_ahead(scan, key, node)]
    sort.received.nulls_ahead = tuple(
        [paths.index(one.path) for one in fields if one and one.path in paths[lookup.equal :]]
    )
    if lookup.tied:
        width = lookup.tied - lookup.equal + sort.received.turn_in(lookup)
    keys = sort.keys[:width]
    is_moved = [key.has_largest_null and not access.is_never_null(scan, nodes[at]) for at, key in enumerate(keys)]
    sort.received.moves_nulls = is_moved[0]
    sort.unsettled = [key.slot for at, key in enumerate(keys) if at and is_moved[at]]


def _may_reorder(scan: Scan, sort: Sort, nodes: Sequence[Node], between: Sequence[Operator]) -> bool:
    """Return whether the operators between a scan and a sort can get the pairs in the order of an index."""
    if between and scan.path != FULL:
        return False  # before a join, a condition may have chosen the pairs better than the order does
    decided = {key.slot for key, node in zip(sort.keys, nodes, strict=False) if access.has_one_spelling(node.field)}
    return all(
        decided.issuperset(one.slots) if isinstance(one, Distinct) else isinstance(one, Join | Apply) for one in between
    )


def _expect_few_rows(sort: Sort, between: Sequence[Operator]) -> None:
    sort.received.spare = SPARE_MAX
    for join in between:
        if isinstance(join, HashJoin) and join.for_few_rows is not None:
            join.look_up(*join.for_few_rows)


def _stop_early(flow: Flow, clauses: Clauses, each: Sequence[Slot]) -> bool:
    """Let the sources give little more than the rows that LIMIT or EXISTS needs. Return whether ``row_number`` relies
    on this number of rows."""
    command, last = clauses.command, flow.last
    count = command.offset + command.limit if command.HasField("limit") else 0
    takes_any = clauses.names.nest.has_unread_list
    if not (count or takes_any):
        return False
    from kvql_server.sql.planning import rank_limit_pushdown, subquery_limits, top_n_optimization

    is_numbered = False
    if not each:
        if count and not (flow.context.is_prepared or flow.context.describes):
            is_numbered = rank_limit_pushdown.by_limit(last, count)
            flow.last = top_n_optimization.first_rows(last, count)
    elif takes_any:
        flow.last = subquery_limits.first_rows(last, each[0], None, command.offset + 1)
    elif count and isinstance(last, Sort):
        last.inputs = [subquery_limits.first_rows(last.inputs[0], each[0], last.keys, count)]
    elif count:
        flow.last = subquery_limits.first_rows(last, each[0], [], count)
    return is_numbered


def _stop_at_extreme(flow: Flow, number: Slot) -> None:
    """Let a subquery that has only ``min`` or ``max`` read the first row in this order."""
    group = flow.last.stream()[0]
    if not (isinstance(group, Aggregate) and group.is_whole and len(group.calls) == 1):
        return
    [call] = group.calls
    if call.name in ("min", "max") and call.condition is None and not call.order:
        from kvql_server.sql.planning import subquery_limits

        keys = [SortKey(call.arguments[0], call.name == "max", False)]
        group.inputs = [subquery_limits.first_rows(group.inputs[0], number, keys, 1)]


def _limit(flow: Flow, clauses: Clauses, orders: Sequence[Slot], each: Sequence[Slot], *, is_limited: bool) -> None:
    """Add LIMIT and OFFSET, unless the sort has done their work. WITH TIES compares the slots ``orders``."""
    command = clauses.command
    if clauses.bounds:
        from kvql_server.sql.operators.dynamic_limit import Bounded

        counts = _counts(flow, clauses.bounds)
        flow.last = Bounded(flow.last, counts, each, orders if command.with_ties else ())
        ties = " with ties" if command.with_ties else ""
        flow.last.detail = f"limit {flow.context.text(clauses.bounds, ' offset ')}{ties}"
    elif command.HasField("offset") or (command.HasField("limit") and not is_limited):
        source = flow.last
        flow.last = limit = Limit(source, command, *each)
        if isinstance(source, Sort) and source.is_exact_walk and not each:
            limit.walk = source.received


def _after_limit(flow: Flow, clauses: Clauses) -> list[Slot]:
    """Compute the late result columns. For a few rows, a scan need not make columns of the fields that they read."""
    command, paths = clauses.command, flow.context.builder.paths
    early = set(paths)
    columns = flow.slots(clauses.values)
    if command.HasField("limit") and command.limit <= _PAGE_ROWS and not clauses.names.nest.imports:
        flow.context.late_fields.update(paths.keys() - early)
    return columns


def _counts(flow: Flow, bounds: Sequence[Node]) -> list[Slot]:
    """Return the slots of LIMIT and OFFSET. If these have effects, they are computed once, and not for each row."""
    if not any(node.contains & EFFECT for node in bounds) or any(node.slots for node in bounds):
        return flow.slots(bounds)
    once = Flow(OneRow(flow.context, []))
    counts = once.slots(bounds)
    flow.last = HashJoin(flow.last, once.last, dict.fromkeys(counts), [])
    return counts


def _choose_plain_scan(flow: Flow, clauses: Clauses) -> None:
    """Let a query that only lists pairs read them as they are, if it needs few of them, or none of their fields."""
    scan, *others = flow.last.stream()
    if isinstance(scan, Scan) and all(isinstance(one, Compute | Pass | Limit) for one in others):
        is_short = scan.may_stop and clauses.command.offset + clauses.command.limit <= _SHORT_ROWS
        scan.is_plain = is_short or (clauses.is_statement and not flow.context.builder.paths)


def _by_name(flow: Flow, slot: Slot) -> Slot:
    """Return a result column. A type such as ``regclass`` is a number until here, and is shown as a name."""
    sql, nodes = slot.type.declared, flow.context.nodes
    if sql is None or not class_of(sql.element or sql).names_objects:
        return slot
    [shown] = flow.slots([nodes.cast_to(nodes.of_slot(slot), "text")])
    flow.context.before_names[shown] = slot
    return shown


def _direction(order: Order) -> str:
    nulls = "" if order.nulls_first is None else " NULLS FIRST" if order.nulls_first else " NULLS LAST"
    return " DESC" * order.descending + nulls
