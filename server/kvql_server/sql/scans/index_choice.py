"""Choose the index that finds the pairs of a statement, and the part of it to read.

A condition such as ``a = 1 OR b = 2`` uses indexes only if both fields are indexed. An index on ``a`` finds
``a IS NULL`` in a table, but not in a namespace of documents. A query that uses an index reads only the matching pairs,
so other pairs can't cause errors or conflicts.

An index with NULLS NOT DISTINCT is only used if the query tests every indexed column with ``=`` or IN.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal
from itertools import product, takewhile
from math import inf, prod
from operator import eq, itemgetter
from typing import Any, Final, Literal

from kvql.language.dialects import evaluation_dialect
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.sql_types import named
from kvql_server.catalog.records import Index, Namespace, formula_in
from kvql_server.engines.errors import Unusual
from kvql_server.engines.index_entries import NULL, PART, Search, entries_of
from kvql_server.sql.expressions import Scope, index_terms, partial_indexes
from kvql_server.sql.expressions.fields import shown
from kvql_server.sql.expressions.gin_index_keys import is_sorted, letter
from kvql_server.sql.expressions.index_predicates import Condition, Restriction, Written, restricted, spellings_of
from kvql_server.sql.expressions.library import casts, type_mismatch_detection
from kvql_server.sql.expressions.library.surprises import kind_of
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.own_order import sortable
from kvql_server.transaction import Transaction

FOUND_MAX: Final = 8192
"""If an index finds more pairs than this, the query reads the whole namespace. To find and sort so many keys takes
about two milliseconds."""
_NULLS_MAX: Final = 256
"""The same for IS NULL. It is often true for most pairs, and then other ways to read are faster."""
TERMS_MAX: Final = 1024
"""The maximum number of combinations of values that a query looks up in an index."""
VALUES_MAX: Final = FOUND_MAX
"""The same for the values of one field."""
_ROWS_FOR_PAIR: Final = 400
"""So many rows are read as columns in the time of one pair that an index has found."""
_MEMBERS_SCORE: Final = 3
"""A search for members promises less than an equality, and more than a range."""
_SURELY_FEW: Final = 32
"""If an index finds no more pairs, it takes longer to ask the other indexes than to read these."""
_RANGES: Final = frozenset({pb.OP_LT, pb.OP_LE, pb.OP_GT, pb.OP_GE, pb.OP_BETWEEN})

_CONTAINERS: Final = index_terms.JSON, chr(ord(index_terms.JSON) + 1)
_CONTAINERS_MAX: Final = 256
"""Beside scalars, only so many arrays and objects are read for the sake of a notice."""

_Range = tuple[str, str | None]


class Ordering(NamedTuple):
    """The first keys of ORDER BY, as far as they are fields with one direction."""

    fields: Sequence[tuple[str, ...]]
    descending: bool
    has_more: bool = False
    takes_any: bool = False
    """Whether it does not matter which of the pairs with equal ``fields`` come first."""


class Lookup(NamedTuple):
    """The part of an index that a statement reads."""

    declared: Index
    search: Search
    """Finds all pairs that satisfy the condition."""
    others: Search | None
    """Finds the pairs whose field has another type or spelling. They may satisfy the condition after a conversion, and
    can belong anywhere in the order of ORDER BY."""
    equal: int
    """The number of fields that must equal constants."""
    tied: int = 0
    """For a search in order: the number of first fields after which ORDER BY has another order than the index, or 0."""
    choice: tuple[int, int] | None = None
    """For a search for members: its positions in ``Condition.members``, and among the searches of that part."""
    loose: tuple[int, ...] = ()
    """The positions of those ``equal`` fields that can be arrays or objects, although their constants are scalars."""

    @property
    def has_whole_terms(self) -> bool:
        """Whether each range has the entries of one term, which are in the order of their keys."""
        return self.choice is None and self.equal == len(self.declared.paths)

    @property
    def rows_max(self) -> int | None:
        """The number of rows that the search can find at most, if it looks up values in a unique index."""
        if not (self.declared.unique and self.has_whole_terms and self.search.order == "all") or self.others:
            return None
        has_null = any(part.startswith(NULL) for start, _ in self.search.ranges for part in start.split(PART))
        return None if has_null else len(self.search.ranges)

    def containers(self) -> Search:
        """Return the search for these arrays and objects. They do not satisfy the condition, but may show a slip."""
        if self.loose == (0,):
            return Search(self.declared, (_CONTAINERS,), _CONTAINERS_MAX)
        starts = [start.split(PART) for start, _ in self.search.ranges[:_SURELY_FEW]]
        before = sorted({PART.join([*parts[:at], ""]) for parts in starts for at in self.loose})
        ranges = [(one + _CONTAINERS[0], one + _CONTAINERS[1]) for one in before]
        return Search(self.declared, tuple(ranges), _CONTAINERS_MAX)

    def described(self, namespace: str) -> str:
        """Return the text that EXPLAIN shows, such as ``index orders (email)``."""
        fields = fields_shown(self.declared)
        order = {"all": "", "first": ", in order", "last": ", in reverse order"}[self.search.order]
        return f"index {namespace} ({fields}){order}{'' if self.choice is None else ', by members'}"


def fields_shown(index: Index) -> str:
    return ", ".join(["…" if formula_in(path) else shown(path) or "value" for path in index.paths])


Count = Callable[[Lookup], float]
"""A function like ``expected``."""


def for_condition(record: Namespace, where: Condition, count: Count | None = None) -> Lookup | None:
    """Return the best way to find the pairs for a condition by an index, or None if no index helps. This is the one
    with most restricted fields, unless ``count`` shows that another one finds far fewer pairs."""
    lookups = candidates(record, where)
    best = next(lookups, None)
    if best is None or count is None:
        return best
    least = None
    for other in lookups:
        if (least := least or count(best)) <= _SURELY_FEW:
            break
        if 2 * (own := count(other)) < least:
            best, least = other, own
    return best


def candidates(record: Namespace, where: Condition) -> Iterator[Lookup]:
    """Yield a look-up for each index whose first fields a condition restricts, the most promising one first."""
    found = where.restrictions()
    fitting = []
    for index in _ordinary(record, where, found, {one.path for one in found}):
        equal = _equal(index, found)
        while len(equal) > 1 and prod(map(len, equal)) > TERMS_MAX:
            equal.pop()
        rest = [r for r in found if r.path in index.paths[len(equal) : len(equal) + 1] and r.operator != pb.OP_EQ]
        score = (
            4 * len(equal)
            - 3.5 * equal.count([NULL])
            + 2 * bool(rest)
            + (index.unique and len(equal) == len(index.paths))
        )
        if score > 0 and prod(map(len, equal)) <= VALUES_MAX:
            fitting.append((score, index, equal, rest))
    of_members = _of_members(record, where, found)
    for score, index, equal, rest in sorted(fitting, key=itemgetter(0), reverse=True):
        if score < _MEMBERS_SCORE:
            yield from of_members
        doubted = _equal(index, found, with_doubted=True)[: len(equal)]
        if lookup := _lookup(index, doubted if prod(map(len, doubted)) <= 4 * TERMS_MAX else equal, rest):
            yield _with_loose(_with_spelt(lookup, found), found)
    yield from of_members


def _with_spelt(lookup: Lookup, found: Sequence[Restriction]) -> Lookup:
    """Add the entries in which one of the equal fields has a string that spells its constant."""
    index = lookup.declared
    ranges: list[_Range] = []
    sieve = lookup.others and lookup.others.sieve
    for at, path in enumerate(index.paths[: lookup.equal]):
        equality = next(one for one in found if one.path == path and one.operator == pb.OP_EQ)
        if not equality.spelt:
            continue
        before = ["".join([part + PART for part in parts]) for parts in product(*_equal(index, found)[:at])]
        if sieve is None and type(equality.constants[0]) is str:
            from kvql_server.sql.scans import time_windows

            if sieve := time_windows.for_equality(before, equality.constants):
                ranges += sieve.ranges
                continue
        for start in before:
            ranges += _string_ranges(start, equality.spelt)
    if not ranges:
        return lookup
    ranges += lookup.others.ranges if lookup.others else ()
    return lookup._replace(others=Search(index, tuple(ranges), FOUND_MAX, sieve=sieve))


def _string_ranges(before: str, spelt: Sequence[tuple[str, str]]) -> list[_Range]:
    """Return the entries for ``Restriction.spelt``. ``before`` has the parts of the earlier fields."""
    start = before + index_terms.TEXT
    return [(start + first, start + last + index_terms.UNTIL) for first, last in spelt]


def _with_loose(lookup: Lookup, found: Sequence[Restriction]) -> Lookup:
    equal = [one for one in found if one.operator == pb.OP_EQ and None not in one.constants]
    paths = {one.path for one in equal if one.path and one.written.field.type.stored >= {Type.JSON, Type.TEXT}}
    fields = lookup.declared.paths[: lookup.equal]
    return lookup._replace(loose=tuple([at for at, path in enumerate(fields) if path in paths]))


def _of_members(record: Namespace, where: Condition, found: Sequence[Restriction]) -> Iterator[Lookup]:
    usable = _usable(record, [one.declared for one in where.members], where, found) if where.members else ()
    for at, (index, searches) in enumerate(where.members):
        for number, ranges in enumerate(searches(where.constants) if index in usable else ()):
            if len(ranges) <= TERMS_MAX:
                yield Lookup(index, Search(index, tuple(ranges), FOUND_MAX), None, 1, choice=(at, number))


def expected(transaction: Transaction, namespace: str, lookup: Lookup) -> float:
    """Estimate the number of pairs that a look-up reads. It is infinite if the search would give up. A server reads no
    file for this."""
    total = 0
    for search in filter(None, (lookup.search, lookup.others)):
        count = transaction.indexes.count(namespace, search)
        if count is None or count > search.limit:
            return inf
        total += count
    return total


def worth_finding(transaction: Transaction, size: int) -> int:
    """Return up to how many of ``size`` pairs are read faster by an index than as columns."""
    # in a transaction with guards, a scan conflicts with more commits
    if not transaction.abilities.scans_columns or transaction.guards.is_tracked:
        return FOUND_MAX
    # columns cost much more the first time, so a statement that needs none yet stays longer with the index
    without_columns = 0 if transaction.reading.used_columns else min(size // 8, FOUND_MAX // 2)
    return min(FOUND_MAX, max(TERMS_MAX, without_columns, size // _ROWS_FOR_PAIR))


def finds_few(transaction: Transaction, namespace: str, lookup: Lookup, most: int = FOUND_MAX) -> bool:
    """Return whether an index finds so few pairs that it is faster than columns."""
    return expected(transaction, namespace, lookup) <= most


def for_values(index: Index, values: Iterable[Any]) -> Lookup:
    """Return the part of an index whose first field equals one of these values."""
    sought = [value for value in values if value is not None]
    # the index of a ``char`` lacks the padding. In other indexes, this only finds needless pairs
    sought += [value.rstrip(" ") for value in sought if type(value) is str and value.endswith(" ")]
    if not index.constraint:  # a key also finds the number with its digits
        sought += [Decimal(value) for value in sought if type(value) is str and kind_of(value)]
    parts = sorted(set(map(index_terms.part, sought)))
    ranges = [entries_of(part) if len(index.paths) == 1 else (part + PART, part + index_terms.UNTIL) for part in parts]
    return Lookup(index, Search(index, tuple(ranges), FOUND_MAX), None, 1)


def span_of(index: Index, values: Sequence[Any], ends: Sequence[tuple[int, Any]]) -> _Range:
    """Return the entries whose first fields equal ``values``, and whose next field is within ``ends``."""
    term = PART.join(map(index_terms.part, values))
    if not ends:
        return entries_of(term) if len(values) == len(index.paths) else (term + PART, term + index_terms.UNTIL)
    before = term + PART if values else ""
    starts, stops = zip(*[_between(operator, value, value) for operator, value in ends], strict=True)
    return before + max(starts), before + min(stops)


def for_ends(index: Index, operators: Sequence[int], rows: Iterable[Sequence[Any]]) -> Lookup:
    """Return the part of an index whose first field satisfies all comparisons with the values of one of the rows."""
    spans = [span_of(index, (), [*zip(operators, row, strict=True)]) for row in rows if None not in row]
    ranges: list[tuple[str, str]] = []
    for start, end in sorted([(start, end) for start, end in spans if end is not None and start < end]):
        if ranges and start <= ranges[-1][1]:
            ranges[-1] = ranges[-1][0], max(end, ranges[-1][1])
        else:
            ranges.append((start, end))
    return Lookup(index, Search(index, tuple(ranges), FOUND_MAX), None, 0)


def repeated(record: Namespace, where: Condition, lookup: Lookup, ordering: Ordering | None) -> Callable[..., Lookup]:
    """Return a fast function that reads the same index for other constants of the condition, which have the same types.
    It raises ``Unusual`` if they restrict other fields of the index."""
    index, count, order = lookup.declared, lookup.equal, lookup.search.order

    def anew(*constants: Any) -> Lookup:
        other = where._replace(constants=constants)
        made = for_condition(record, other)
        if ordering is not None:
            made = for_order(record, other, made, ordering)
        if made is None or made.tied != lookup.tied:
            raise Unusual
        return made

    def same_members(*constants: Any) -> Lookup:
        other = where._replace(constants=constants)
        for made in _of_members(record, other, other.restrictions() if index.condition else ()):
            if made.choice == lookup.choice:
                return made
        raise Unusual

    if lookup.choice is not None:
        return same_members
    if index.condition and not partial_indexes.always_holds(index.condition, record.fields, where):
        return anew  # whether a partial index has all pairs depends on the constants
    used = [r.written for r in where.restrictions() if r.path in index.paths[: count + 1]]
    is_ranged = len(used) > count

    def again(*constants: Any) -> Lookup:
        found = [one for written in used for one in restricted(written, constants)]
        equal = _equal(index, found, with_doubted=order == "all") if count else []
        rest = [r for r in found if r.operator != pb.OP_EQ and r.path in index.paths[count:]] if is_ranged else []
        if len(found) < len(used) or len(equal) != count or (order != "all" and _are_unordered(equal, rest)):
            raise Unusual
        most = VALUES_MAX if count == 1 else TERMS_MAX
        made = _lookup(index, equal, rest, order) if prod(map(len, equal)) <= most else None
        if made is None:
            raise Unusual
        made = _with_spelt(made, found)
        if order == "all":
            return Lookup(index, made.search, made.others, count, 0, None, lookup.loose)
        return Lookup(index, Search(*made.search[:3], order), made.others, count, lookup.tied, None, lookup.loose)

    return _for_plain(lookup, used, record, again)


def _for_plain(
    lookup: Lookup, used: list[Written], record: Namespace, general: Callable[..., Lookup]
) -> Callable[..., Lookup]:
    """Return a function like ``general``. It is faster for integers, and for texts that have no second meaning."""
    index, count, order = lookup.declared, lookup.equal, lookup.search.order
    used = sorted(used, key=lambda one: index.paths.index(one.field.path))
    first, rest = used[:count], used[count:]
    if [(one.operator, one.field.path) for one in first] != [(pb.OP_EQ, path) for path in index.paths[:count]]:
        return general
    if not used or any(one.operator not in _RANGES or one.field.path in index.paths[:count] for one in rest):
        return general
    if any(one.is_of_branches for one in rest):
        return general
    declared: dict[tuple[str, ...], Any] = {(one.name,): class_of(named(one.type)).plain for one in record.fields}
    tests: list[Any] = []
    for one in (
        used
    ):  # for each constant: the type that is always plain, and whether ``type_mismatch_detection.is_plain`` is enough
        kind = declared.get(one.field.path)
        own = one.field.type
        if casts.is_read_raw(own.declared, one.rules):
            return general
        if kind is None and (one.field.as_json or own.is_member or Type.TEXT not in own.stored or sortable(own)):
            return general
        tests += [(at, kind or int, kind is None) for at in one.places]
    places = [(one.places[0], declared.get(one.field.path) is None) for one in first]
    has_others = rest and not declared.get(rest[0].field.path)
    ends, until = [(one.operator, one.places[0], one.places[-1]) for one in rest], index_terms.UNTIL

    def plain(*constants: Any) -> Lookup:
        for at, kind, takes_words in tests:
            if type(constants[at]) is not kind and not (
                takes_words and type_mismatch_detection.is_plain(constants[at])
            ):
                return general(*constants)
        before = ""
        spelt: list[_Range] = []
        for at, is_untyped in places:
            if is_untyped and type(constants[at]) is int:
                if constants[at] in (0, 1):  # they may be meant as booleans
                    return general(*constants)
                spelt += _string_ranges(before, spellings_of((constants[at],)))
            before += index_terms.part(constants[at]) + PART
        others = Search(index, tuple(spelt), FOUND_MAX) if spelt else None
        if not ends:
            span = entries_of(before[:-1]) if count == len(index.paths) else (before, before[:-1] + until)
            search = Search(index, (span,), FOUND_MAX, order)
            return Lookup(index, search, others, count, lookup.tied, None, lookup.loose)
        start, end = kinds = _PLAIN_KINDS[kind := type(constants[ends[0][1]])]
        for operator, low, high in ends:
            if not type(constants[low]) is type(constants[high]) is kind:
                return general(*constants)
            span = _between(operator, constants[low], constants[high])
            start, end = max(start, span[0]), min(end, span[1])
        if has_others:
            others = _others(index, (before,), *kinds)
            others = others._replace(ranges=(*spelt, *others.ranges)) if spelt else others
        search = Search(index, ((before + start, before + end),), FOUND_MAX, order)
        return Lookup(index, search, others, count, lookup.tied, None, lookup.loose)

    return plain


def _are_unordered(equal: Sequence[Sequence[str]], rest: Sequence[Restriction]) -> bool:
    return any(len(parts) != 1 for parts in equal) or any(one.allows_others for one in rest)


def for_order(record: Namespace, where: Condition, chosen: Lookup | None, ordering: Ordering) -> Lookup | None:
    """Return the index whose order agrees longest with ORDER BY, or None. The first fields of the index may equal
    constants in the condition. ``chosen`` is the best index for the condition alone."""
    if any((one.name,) in ordering.fields and partial_indexes.has_other_order(one) for one in record.fields):
        return None
    found, fields, fitting = where.restrictions(), ordering.fields, list[Lookup]()
    raw = {
        (one.name,)
        for one in record.fields
        if (one.name,) in fields and casts.is_read_raw(named(one.type), where.rules)
    }
    order: Literal["first", "last"] = "last" if ordering.descending else "first"
    for index in _ordinary(record, where, found, {fields[0]}):
        first = index.paths.index(fields[0])
        own, equal = index.paths[first:], _equal(index, found)[:first]
        shared = len([*takewhile(bool, map(eq, own, fields))])
        is_exact = shared == len(fields) and not ordering.has_more and (shared == len(own) or ordering.takes_any)
        if (cut := next((at for at, path in enumerate(own[:shared], 1) if path in raw), None)) is not None:
            shared, is_exact = cut, False  # equal terms can differ in their padding, so all of them are sorted
        if chosen and (chosen.equal > first or not (is_exact or chosen.declared.paths[0] == index.paths[0])):
            continue
        if len(equal) == first and all(len(parts) == 1 for parts in equal):
            rest = [r for r in found if r.path == own[0] and r.operator != pb.OP_EQ and not r.allows_others]
            if (lookup := _lookup(index, equal, rest, order)) is not None:
                lookup = _with_loose(_with_spelt(lookup, found), found)
                search = lookup.search._replace(order=order)
                fitting.append(lookup._replace(search=search, tied=0 if is_exact else first + shared))
    return max(fitting, key=lambda one: one.tied or inf, default=None)


def _ordinary(
    record: Namespace, where: Condition, found: Sequence[Restriction], paths: set[tuple[str, ...]]
) -> Sequence[Index]:
    """Return the usable indexes that have one of these fields, and have the pairs in the order of their fields."""
    indexes = [one for one in record.indexes if not paths.isdisjoint(one.paths)]
    return _usable(record, [one for one in indexes if not one.method or is_sorted(one, record.fields)], where, found)


def _usable(
    record: Namespace, indexes: Sequence[Index], where: Condition, found: Sequence[Restriction]
) -> Sequence[Index]:
    """Return the indexes that contain all pairs with a condition. ``found`` are the restrictions in the condition."""
    if not any(index.condition or index.nulls_equal for index in indexes):
        return indexes
    has_partial = any(index.condition for index in indexes)
    known = partial_indexes.terms(where, Scope("", record.fields), found) if has_partial else frozenset()

    def is_complete(index: Index) -> bool:
        if not partial_indexes.holds(index.condition, record.fields, where.rules, known):
            return False
        return partial_indexes.keeps_meaning(index.condition, record.fields, evaluation_dialect(index), where.rules)

    # under NULLS NOT DISTINCT, NULL has another term than a search would have
    valued = {one.path for one in found if one.operator == pb.OP_EQ}
    valued -= {one.path for one in found if None in one.constants}
    usable = [one for one in indexes if not one.nulls_equal or valued.issuperset(one.paths)]
    return [one for one in usable if not one.condition or is_complete(one)]


def _equal(index: Index, found: Sequence[Restriction], *, with_doubted: bool = False) -> list[list[str]]:
    """Return the parts of terms for the constants that the first fields of an index must equal. ``with_doubted``
    adds the values for which the statement has a notice."""
    out: list[list[str]] = []
    for path in index.paths:
        restriction = next((r for r in found if r.path == path and r.operator == pb.OP_EQ), None)
        if restriction is None:
            break
        out.append(
            list(dict.fromkeys(map(index_terms.part, restriction.constants + restriction.doubted * with_doubted)))
        )
    return out


def _lookup(
    index: Index, equal: Sequence[Sequence[str]], rest: Sequence[Restriction], order: str = "all"
) -> Lookup | None:
    """Return the part of an index with these first fields. ``rest`` restricts the next field to a range. ``order`` is
    the one in which the caller will read it."""
    whole = len(equal) == len(index.paths)
    terms_found = [PART.join(parts) for parts in product(*equal)]
    if not rest:
        last = letter(0) if index.method == "gin" else None  # the terms of members begin there
        ranges: list[_Range] = [("", last)]
        if equal:
            ranges = [entries_of(term) if whole else (term + PART, term + index_terms.UNTIL) for term in terms_found]
        most = _NULLS_MAX if terms_found == [NULL] else FOUND_MAX
        return Lookup(index, Search(index, tuple(ranges), most), None, len(equal))
    first = type(rest[0].constants[0])
    rest = [r for r in rest if not r.allows_others] or [r for r in rest if type(r.constants[0]) is first]
    before = [term + PART if term else "" for term in terms_found]
    sieve = None
    if rest[0].doubted:  # its constant is a time
        from kvql_server.sql.scans import time_windows

        rest, sieve = time_windows.for_range(before, rest, order) or (rest, None)
    bounds = [_bounds(one) for one in rest]
    bounds += [_row_bounds(one) for one in rest if one.then and one.then.path in index.paths[len(equal) + 1 :][:1]]
    start, end = max([low for low, _ in bounds]), min([high for _, high in bounds])
    kinds = _kinds(index_terms.part(rest[0].constants[0])[0])
    if kinds is None:
        return None
    found = Search(index, tuple([(b + start, b + end) for b in before]), FOUND_MAX)
    others = _others(index, before, *kinds)
    if sieve is not None:
        others = others._replace(ranges=others.ranges + sieve.ranges, sieve=sieve)
    if rest[0].allows_others:
        return Lookup(index, found._replace(ranges=found.ranges + others.ranges), None, len(equal))
    return Lookup(index, found, others, len(equal))


def _kinds(kind: str) -> tuple[str, str] | None:
    """Return the range of the parts with values that can be compared with a constant. ``kind`` is the first character
    of the constant's part."""
    if kind in (index_terms.NUMBER, index_terms.NAN):
        return index_terms.NUMBER, chr(ord(index_terms.NAN) + 1)
    return None if kind == index_terms.JSON else (kind, chr(ord(kind) + 1))


_PLAIN_KINDS: Final[dict[type, Any]] = {int: _kinds(index_terms.NUMBER), str: _kinds(index_terms.TEXT)}


def _others(index: Index, before: Sequence[str], start: str, end: str) -> Search:
    """Return the search for the parts with values that are neither NULL nor between ``start`` and ``end``."""
    spans = (index_terms.BOOLEAN, start), (end, chr(ord(index_terms.JSON) + 1))
    return Search(index, tuple([(b + low, b + high) for b in before for low, high in spans]), FOUND_MAX)


def _bounds(restriction: Restriction) -> tuple[str, str]:
    """Return the range of the parts that a comparison allows. It may be a little too large."""
    operator, constants = restriction.operator, restriction.doubted or restriction.constants
    if restriction.doubted and operator in (pb.OP_GT, pb.OP_LT):
        operator = pb.OP_GE if operator == pb.OP_GT else pb.OP_LE
    if operator in (pb.OP_LT, pb.OP_LE):
        return _between(operator, constants[-1], constants[-1])
    if operator == pb.OP_STARTS_WITH:
        return index_terms.prefix_range(constants[0])
    return _between(operator, constants[0], constants[-1])


def _row_bounds(restriction: Restriction) -> tuple[str, str]:
    """Return the range for a comparison of rows, whose second field is the next one in the index."""
    (start, end), then = _bounds(restriction), restriction.then
    first = index_terms.part(restriction.constants[0])
    if (
        then is None
        or then.allows_others
        or not is_ordered(first)
        or not is_ordered(index_terms.part(then.constants[0]))
    ):
        return start, end
    low, high = _bounds(then)
    return (start, first + PART + high) if restriction.operator == pb.OP_LE else (first + PART + low, end)


def _between(operator: int, first: Any, last: Any) -> tuple[str, str]:
    low = index_terms.part(first)
    high = low if last is first else index_terms.part(last)
    start, end = _kinds(low[0]) or ("", "")
    if operator in (pb.OP_GT, pb.OP_GE, pb.OP_BETWEEN):
        start = index_terms.around(low)[operator == pb.OP_GT and index_terms.CUT not in low]
    if operator in (pb.OP_LT, pb.OP_LE, pb.OP_BETWEEN):
        end = index_terms.around(high)[operator != pb.OP_LT or index_terms.CUT in high]
    return start, end


def is_ordered(entry: str) -> bool:
    """Return whether an entry has its exact place in the order. Long values and JSON are only roughly sorted."""
    return (
        index_terms.CUT not in entry and not entry.startswith(index_terms.JSON) and PART + index_terms.JSON not in entry
    )
