"""Choose how a namespace is read: by keys, by a range of keys, by an index, or whole."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from copy import copy
from functools import partial, reduce
from itertools import product
from operator import attrgetter
from typing import Any, Final

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.sql_types import named
from kvql_server.catalog.records import BY_MEMBERS, Index, formula_in
from kvql_server.sql.expressions import Builder, binder, gin_index_keys
from kvql_server.sql.expressions.access_path import EMPTY, FULL, Path, compared, intersect
from kvql_server.sql.expressions.code_fragments import EVERY, NEGATED
from kvql_server.sql.expressions.constants import EVERYWHERE, Known
from kvql_server.sql.expressions.index_predicates import Condition
from kvql_server.sql.expressions.index_terms import sortable_terms
from kvql_server.sql.expressions.indexable_columns import compare_as_stored
from kvql_server.sql.expressions.library import implicit
from kvql_server.sql.expressions.library.operand_types import need_one_spelling
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.partial_indexes import with_all_constants
from kvql_server.sql.expressions.scope import Found, type_of_field
from kvql_server.sql.expressions.trees import SUBQUERY, Node, walk
from kvql_server.sql.expressions.typed_tree import Bindings, TypedNode
from kvql_server.sql.operators import tables
from kvql_server.sql.operators.filter_limit_distinct import Filter
from kvql_server.sql.operators.sorting import Sort
from kvql_server.sql.operators.sources import Scan
from kvql_server.sql.operators.subqueries import Subquery
from kvql_server.sql.planning import implied
from kvql_server.sql.planning.plan_builder import Flow, share
from kvql_server.sql.scans import index_choice, pushdown
from kvql_server.sql.scans.index_choice import FOUND_MAX, TERMS_MAX, Lookup, Ordering

_AS_STORED: Final = frozenset({Type.INTEGER, Type.DECIMAL, Type.TEXT, Type.BOOLEAN})
"""The declared types whose values are read as JSON has them."""
CHOSEN_COST: Final = 50
"""The number of pairs that a scan reads in the time of one look-up in an index."""
_UNCOUNTED: Final = 50
"""The estimate for an index in layers can miss about so many entries."""
_EQUAL: Final = frozenset({pb.OP_EQ, pb.OP_IN, pb.OP_ANY})
_ENDS: Final[dict[int, int]] = {
    **dict.fromkeys([pb.OP_LT, pb.OP_LE, pb.OP_GT, pb.OP_GE], 1),
    **dict.fromkeys([pb.OP_BETWEEN, pb.OP_STARTS_WITH, pb.OP_LIKE], 2),
}
"""The number of ends that an operator gives a range."""
COMPARISONS: Final = _EQUAL | _ENDS.keys()


def distinct(scan: Scan, node: Node) -> float | None:
    """Estimate the number of different values of the key or a field, also in upper or lower case. Return None for
    other expressions."""
    if node.op == pb.OP_CALL and node.name.lower() in ("upper", "lower") and len(node.children) == 1:
        [node] = node.children
    if (field := scan.field_of(node)) is None:
        return max(1, scan.table.size) if node.plain is scan.keys else None
    return scan.table.distinct(field.path)


def narrowed(scan: Scan, conditions: Sequence[Node]) -> tuple[float, float]:
    """Estimate how many pairs ``read`` reads for conditions, and how many of them pass. The values of constants do not
    count."""
    size, by_column = max(1, scan.table.size), dict[int, tuple[Node, list[Node]]]()
    conditions = implied.simplified(scan.context, conditions)
    for one in conditions:
        columns = [child for child in one.children if child.slots]
        if len(columns) == 1 and not one.step.flags & (NEGATED | EVERY) and one.op in COMPARISONS:
            by_column.setdefault(columns[0].identity, (columns[0], []))[1].append(one)
    read = rows = float(size)
    for column, used in by_column.values():
        is_sought = column.plain is scan.keys or index_for(scan, column) is not None
        if counts := [_count(one) for one in used if one.op in _EQUAL]:
            part = min(1, min(counts) / (distinct(scan, column) or (4 * size**0.5 if is_sought else 10)))
        elif sum([_ENDS[one.op] for one in used]) == 1:
            part = 0.3
        else:  # as a rule, a range that is worth a key or an index is short
            part = size**-0.5 / 4 if is_sought else 0.15
        read, rows = min(read, size * part) if is_sought else read, rows * part
    known = [one for _, used in by_column.values() for one in used]
    for either in [one for one in conditions if one.op == pb.OP_OR]:
        parts = [[one for one in part if one.op != pb.OP_OR] for part in implied.branches(scan.context, either)]
        each = [narrowed(scan, one) for one in parts]
        if parts and (found := sum([own for own, _ in each])) < read / 8:
            read, rows = found, min(rows, found)
            known.append(either)
        elif parts:
            rows *= min(1, sum([own for _, own in each]) / size)
            known.append(either)
    return max(1, read), rows * share([one for one in conditions if one not in known])


def counted(scan: Scan, conditions: Sequence[Node]) -> tuple[float, float]:
    """Return the estimates of ``narrowed``, corrected by the number of entries that an index has for the constants."""
    read, rows = narrowed(scan, conditions)
    table, transaction = scan.table, scan.context.transaction
    plain = [one for one in conditions if not one.contains]
    small = TERMS_MAX if transaction.abilities.has_local_indexes else tables.ROWS_FEW
    if not (plain and table.record.indexes and table.is_current) or read <= 1 or table.size <= small:
        return read, rows
    trial = scan.another()
    scan.context.scans.remove(trial)
    choose_unchecked(trial, plain)
    lookup = trial.lookup or index_choice.for_condition(table.record, trial.where)
    entries = lookup and transaction.indexes.count(table.namespace, lookup.search)
    if entries is None:
        return read, rows
    count = max(entries, min(read, _UNCOUNTED))
    rows = min(rows, count) if read == table.size else rows * count / read
    return table.size if trial.lookup is None else count, rows


def _count(equality: Node) -> float:
    """Estimate the number of values after ``=``, IN or ANY."""
    last = equality.children[-1]
    if last.op == pb.OP_ROWS:
        return float(last.value.last.size)
    return 10 if equality.op == pb.OP_ANY else len(equality.children) - 1


def read(scan: Scan, conditions: Sequence[Node]) -> Flow:
    """Return a plan for the pairs that satisfy conditions on their namespace alone."""
    context, table, flow = scan.context, scan.table, Flow(scan)
    plain = [one for one in conditions if not one.contains & SUBQUERY]
    scan.conditions = plain
    has_subqueries = len(plain) < len(conditions)
    of_keys: Bindings = {}
    decided = choose_keys(scan, context.builder, plain, of_keys)
    if context.hides_pairs and scan.path.keys and not context.describes:
        # reading the value keeps the plan from being reused for other keys
        context.transaction.names.check_lookup(table.namespace, sorted(scan.keys_to_read.value.keys or ()))
    conditions = [one for one in conditions if one not in decided]
    compared_with = [found for one in conditions for found in _with_subquery(one) if _needs_no_cast(scan, *found)]
    subquery = next((one for column, one in compared_with if column.plain is scan.keys), None)
    if subquery is not None:
        scan.chosen, scan.size = subquery, min(scan.size, subquery.last.size)
    flow.filter(conditions)  # this reports errors with their positions, so it comes before the choice of an index
    if table.of_members:
        from kvql_server.sql.planning import list_scan_pushdown

        list_scan_pushdown.by_positions(scan, plain, compared_with)
    bindings = next((one.condition.parts for one in flow.last.stream()[1:2] if isinstance(one, Filter)), {})
    if table.record.indexes:
        scan.bindings = bindings
        typed = [bindings.get(one) or of_keys[one] for one in plain] if scan.path.keys is None else []
        scan.where = condition_of(scan, typed)
    if subquery is None and plain and scan.given is None and table.is_current and scan.path.keys is None:
        if choose_index(scan, scan.where):
            flow.last.size = min(flow.last.size, narrowed(scan, plain)[1])
        elif implied.simplified(context, plain) != plain:
            choose_unchecked(scan, plain)
        choose_branches(scan, plain)
        left = [bindings[one] for one in conditions if one in plain]
        if left and table.can_push and not scan.searches and scan.path.keys is None:
            scan.pushed = pushdown.of_condition(Condition.of(left, context.builder.rules))
    if has_subqueries:
        choose_by_subqueries(scan, [one for one in conditions if one.contains & SUBQUERY])
    if scan.pushed is not None and scan.pushed.is_whole and flow.last.inputs == [scan]:
        scan.decides = flow.last
    return flow


def choose_by_subqueries(scan: Scan, conditions: Sequence[Node]) -> None:
    """Let the values of subqueries choose an index: now if they must equal a column, or else when they are known."""
    table = scan.table
    is_worth = table.size > tables.ROWS_FEW and may_seek(scan)
    if scan.is_whole and scan.pushed is None and scan.given is None:
        found = [both for one in conditions for both in _with_subquery(one) if _needs_no_cast(scan, *both)]
        found += [both for one in conditions if is_worth for both in _with_columns(scan, one)]
        for column, values in sorted(found, key=lambda both: distinct(scan, both[0]) or 0) if found[1:] else found:
            is_few = values.use == pb.OP_SUBQUERY or values.last.size * CHOSEN_COST <= table.size
            if is_few and (index := index_for(scan, column)) is not None:
                scan.chosen, scan.chosen_by = values, index
    if is_worth and scan.chosen is None and scan.path.keys is None and table.record.fields:
        from kvql_server.sql.planning import scalar_subquery_bounds

        scan.awaited = scalar_subquery_bounds.of_conditions(scan, conditions) or scan.awaited


def may_seek(scan: Scan) -> bool:
    """Return whether a plan may search the indexes of a scan many times, and decide by what it finds."""
    context, table = scan.context, scan.table
    if context.is_prepared or context.describes or context.hides_pairs or scan.given is not None:
        return False
    return table.is_current and bool(table.record.indexes)


def choose_keys(
    scan: Scan, builder: Builder, conditions: Sequence[Node], bindings: Bindings | None = None
) -> set[Node]:
    """Let a scan read only the keys that conditions allow. Return the conditions that need no further check."""
    constants, paths, decided = builder.constants, list[Known[Path]](), set[Node]()
    for one in [one for one in conditions if scan.keys in one.slots or not one.slots]:
        item = binder.bind(builder, one, bindings, scan.keys).item
        known = item.known if item.kind in (bool, type(None)) else None
        path = item.path if known is None else constants.derive(_all_or_none, known)
        if path is not EVERYWHERE:
            paths.append(path)
            if single_key(path) or constants.derive(attrgetter("exact"), path).value:
                decided.add(one)
    if scan.table.record.keyed and (primary := _by_primary_key(scan, builder, conditions)):
        paths.append(primary[0])
        decided.update(primary[1])
    if paths:
        paths += [] if scan.keys_to_read is EVERYWHERE else [scan.keys_to_read]
        scan.keys_to_read = reduce(partial(constants.derive, intersect), paths)
        scan.path = scan.keys_to_read.peek()._replace(exact=False)
        if scan.path.keys is not None and not scan.table.of_members:
            scan.size = len(scan.path.keys)
        elif scan.path != FULL:
            scan.size /= 4
    return decided


def has_formulas(scan: Scan) -> bool:
    return any(formula_in(path) for index in scan.table.record.indexes for path in index.paths)


def condition_of(scan: Scan, conditions: Sequence[TypedNode]) -> Condition:
    record = scan.table.record
    where = _of_fields(scan, conditions)
    if any(index.condition for index in record.indexes):
        where = with_all_constants(where)
    of_members = [one for one in record.indexes if one.method and gin_index_keys.listed(one, record.fields)]
    if not (of_members and conditions):
        return where
    from kvql_server.sql.scans.gin_index_search import with_members

    where = with_members(record, where, of_members)
    if scan.context.transaction.abilities.has_local_indexes:
        return where
    # an engine that stores the entries still has those that an earlier release has made
    outdated = [one for one in where.members if not one.declared.id.startswith(BY_MEMBERS)]
    if outdated:
        scan.advice = f"; to use the index {outdated[0].declared.name}, drop it and create it again"
    return where._replace(members=[one for one in where.members if one not in outdated])


def _of_fields(scan: Scan, conditions: Sequence[TypedNode]) -> Condition:
    record, rules = scan.table.record, scan.context.builder.rules
    nodes = list(walk(conditions, bool))
    if not (has_formulas(scan) or any(one.node.name == "->>" for one in nodes)):
        return Condition.of(conditions, rules)
    from kvql_server.sql.scans.expression_index_matching import indexed

    return Condition.of(conditions, rules, indexed(record, nodes, rules))


def choose_index(scan: Scan, where: Condition, most: int = FOUND_MAX) -> bool:
    """Let a scan read an index if one finds few pairs for a condition, and return whether it does."""
    table, transaction = scan.table, scan.context.transaction
    count = partial(index_choice.expected, transaction, table.namespace)
    lookup = index_choice.for_condition(table.record, where, count)
    most = min(most, index_choice.worth_finding(transaction, table.size))
    if not lookup or count(lookup) > most:
        return False
    scan.where, scan.lookup, scan.pushed = where, lookup, None
    return True


def choose_unchecked(scan: Scan, conditions: Sequence[Node], most: int = FOUND_MAX) -> None:
    """Choose keys or an index by conditions that are checked elsewhere."""
    builder = copy(scan.context.builder)  # this code never runs, so it must leave no notices
    builder.notes, builder.compared, builder.unquoted, builder.places = [], set(), {}, {}
    conditions = implied.simplified(scan.context, conditions)
    with suppress(Error):  # ``key`` has stricter rules than a column that only contains the keys
        choose_keys(scan, builder, conditions)
        if scan.path.keys is not None:
            scan.lookup = scan.pushed = None
        elif scan.table.record.indexes and scan.table.is_current:
            known = scan.where.terms if scan.where.rules == builder.rules else ()
            where = condition_of(scan, [*[binder.bind(builder, one) for one in conditions], *known])
            if not choose_index(scan, where, most) and scan.lookup is None:
                scan.where = where  # ORDER BY may still use it


def choose_branches(scan: Scan, conditions: Sequence[Node]) -> None:
    """If a scan reads all pairs, look for an OR for whose every branch keys or an index find few."""
    for either in [one for one in conditions if scan.table.record.indexes and not one.contains]:
        parts, branches = implied.branches(scan.context, either), list[Scan]()
        if not (scan.is_whole and parts):
            continue
        for part in parts:
            branches.append(branch := scan.another())
            choose_unchecked(branch, part, TERMS_MAX // len(parts))
            if branch.lookup is None and branch.path.keys is None:
                break
        else:
            scan.branches, scan.pushed = branches, None
            indexed = {one.lookup.declared.paths[0] for one in branches if one.lookup}
            sources = {node.reference.location[0] for node in walk([either], bool) if node.reference}
            for location in product(sources, indexed):
                if path := scan.context.builder.paths.get(location):
                    path.found = True  # the pairs of the other branches need not have this field


def _by_primary_key(scan: Scan, builder: Builder, conditions: Sequence[Node]) -> tuple[Known[Path], list[Node]] | None:
    """Return the key of the only row, and the conditions that give it, if the whole primary key equals constants. Other
    types than integers and texts have several spellings, and use the index."""
    from kvql_server.sql.scans.row_keys import key_of

    primary, found = scan.table.record.primary_key, dict[str, tuple[Known[Any], Node]]()
    columns = primary.columns if primary else ()
    for one in [one for one in conditions if one.op == pb.OP_EQ and not one.contains]:
        for column, other in (one.children, one.children[::-1]):
            field = column.reference.found.declared if column.reference else None
            if field is not None and field.name in columns and not other.slots:
                item, kind = builder.translate(other), class_of(named(field.type)).plain
                sql = item.type.sql
                if item.known is not None and item.kind is kind and sql is not None and class_of(sql).plain is not None:
                    found[field.name] = item.known, one
    if not found or len(found) < len(columns):
        return None
    key = builder.constants.derive(lambda *pieces: key_of(pieces), *[found[name][0] for name in columns])
    builder.variable(key)
    return builder.constants.derive(partial(compared, "="), key), [one for _, one in found.values()]


def _all_or_none(truth: bool | None) -> Path:
    return Path(exact=True) if truth else EMPTY


def index_in_order(scan: Scan, ordering: Ordering) -> Lookup | None:
    """Return an index that has the pairs of a scan in an order, if there is one."""
    return None if scan.chosen else _index_in_order(scan, ordering)


def finds_fewer(scan: Scan, count: int) -> bool:
    """Return whether the index of a condition reads fewer pairs than another one would until ``count`` pass it."""
    table = scan.table
    if scan.lookup is None or table.size <= tables.ROWS_FEW:
        return False
    return index_choice.expected(scan.context.transaction, table.namespace, scan.lookup) ** 2 <= count * table.size


def remote_index_in_order(scan: Scan, ordering: Ordering, count: int) -> Lookup | None:
    """Return an index in an order, if it probably gives ``count`` rows with fewer pairs from other machines than the
    index of the condition. With local indexes, a condition that finds so many has chosen columns."""
    own = scan.lookup
    if own is None or scan.context.transaction.abilities.has_local_indexes or scan.table.size <= tables.ROWS_FEW:
        return None
    scan.lookup = None
    lookup = index_in_order(scan, ordering)
    scan.lookup = own
    if lookup is None or lookup.declared.paths[0] == own.declared.paths[0]:
        return None
    scan.has_index_in_order = True
    return None if finds_fewer(scan, count) else lookup


def index_beside_subquery(scan: Scan, ordering: Ordering) -> Lookup | None:
    """Do the same for a scan that has an index for the values of a subquery. They may turn out to have many pairs."""
    is_worth = scan.table.size > tables.ROWS_FEW and may_seek(scan)
    if not is_worth or scan.chosen_by is None or scan.lookup is not None or scan.is_narrowed:
        return None
    return _index_in_order(scan, ordering)


def _index_in_order(scan: Scan, ordering: Ordering) -> Lookup | None:
    record = scan.table.record
    if not (ordering.fields and record.indexes and scan.table.is_current) or scan.path.keys is not None:
        return None
    if any((field.name,) in ordering.fields and type_of_field(field).is_json for field in record.fields):
        return None  # the place of JSON's null depends on the dialect
    lookup = None if scan.branches else index_choice.for_order(record, scan.where, scan.lookup, ordering)
    return None if lookup and lookup.tied and scan.path != FULL else lookup


def read_in_order(scan: Scan, ordering: Ordering, lookup: Lookup, sort: Sort) -> None:
    """Let a scan read the result of ``index_in_order`` until a sort has enough rows."""
    sort.has_walk = True
    sort.leave_index = partial(scan.read_by, scan.lookup, scan.pushed)
    scan.lookup, scan.pushed, scan.ordered_by, scan.received = lookup, None, ordering, sort.received


def has_one_spelling(field: Found | None) -> bool:
    """Return whether equal values of a field look the same. For 1 and 1.0, a result has the one with the first key."""
    return bool(field and field.declared and field.type.stored in ({Type.INTEGER}, {Type.TEXT}, {Type.TIMESTAMP}))


def is_never_null(scan: Scan, node: Node) -> bool:
    """Return whether a column is declared NOT NULL, or a condition of the scan compares it."""
    node = binder.unwrapped(node, scan.context.builder.rules)
    declared = node.reference and node.reference.found.declared
    compared = [one.children[0].identity for one in scan.conditions if one.op in COMPARISONS and not one.step.flags]
    return bool(declared and declared.not_null) or node.identity in compared


def lacks_nulls(scan: Scan, node: Node) -> bool:
    """Return whether ``is_never_null`` holds, or the scan has the condition IS NOT NULL."""
    guarded = [
        one.children[0].identity for one in scan.conditions if one.op == pb.OP_IS_NULL and one.step.flags == NEGATED
    ]
    return is_never_null(scan, node) or node.identity in guarded


def is_stored_as_read(field: Found) -> bool:
    """Return whether the term of a field follows from the value that a query reads."""
    declared = field.declared
    return declared is None or (field.type.stored <= _AS_STORED and not sortable_terms(declared))


def index_for(scan: Scan, node: Node) -> Index | None:
    """Return an index that finds the pairs of a scan by their value of an expression, for a join."""
    field = scan.field_of(node.written)
    if field is None or not scan.table.is_current or not is_stored_as_read(field):
        return None
    usable = [index for index in scan.table.record.indexes if index.paths[0] == field.path and not index.condition]
    usable = [index for index in usable if gin_index_keys.is_sorted(index, scan.table.record.fields)]
    if node.written is not node:  # see ``index_choice.for_values``
        usable = [index for index in usable if not index.constraint]
    return min(usable, key=lambda index: len(index.paths), default=None)


def single_key(path: Known[Path]) -> Known[str] | None:
    """Return the constant of ``key = constant``, if this is the condition that ``path`` comes from."""
    made_by = path.made_by
    is_equality = isinstance(made_by, partial) and (made_by.func, made_by.args) == (compared, ("=",))
    return path.operands[0] if is_equality and path.operands[0].kind is str else None


def _needs_no_cast(scan: Scan, column: Node, subquery: Subquery) -> bool:
    """Return whether a column is compared with the values of a subquery as both are stored."""
    field = scan.field_of(column)
    if field is None or len(subquery.columns) != 1:
        return True
    if implicit.item_form(subquery.columns[0].type, field.type):
        return False
    if field.type.is_time and need_one_spelling([field.type, subquery.columns[0].type]):
        return False
    return not implicit.differ(field.type, subquery.columns[0].type, scan.context.builder.rules)


def _with_columns(scan: Scan, condition: Node) -> list[tuple[Node, Subquery]]:
    """Return the columns of ``(a, b) IN (SELECT …)`` or ``a = ANY (ARRAY(SELECT …))``, each with a subquery that runs
    the same plan for its values."""
    step = condition.step
    if step.op != pb.OP_ANY or step.argument != pb.OP_EQ or step.flags & EVERY or condition.contains != SUBQUERY:
        return []
    *columns, rows = condition.children
    if rows.op != (pb.OP_ROWS if len(columns) > 1 else pb.OP_ARRAY_OF) or rows.children:
        return []
    whole: Subquery = rows.value
    if whole.depends or whole.is_volatile or len(whole.columns) != len(columns):
        return []
    return [
        (column, whole.of_column(slot))
        for column, slot in zip(columns, whole.columns, strict=True)
        if (field := scan.field_of(column)) and compare_as_stored(field.type, slot.type)
    ]


def _with_subquery(condition: Node) -> list[tuple[Node, Subquery]]:
    """Return both sides of ``column = (SELECT …)`` or ``column IN (SELECT …)``, unless it reads outer values."""
    step, sides = condition.step, condition.children
    is_in = step.op == pb.OP_ANY and step.argument == pb.OP_EQ and not step.flags & EVERY
    return [
        (column, other.value)
        for column, other in ((sides, sides[::-1]) if (is_in or step.op == pb.OP_EQ) and len(sides) == 2 else ())
        if other.op in (pb.OP_SUBQUERY, pb.OP_ROWS) and not other.children and not other.value.depends
    ]
