"""Find out which values a condition allows for fields of the JSON values, so that an index can find the pairs.

A restriction is a part of the condition that must be TRUE for each matching pair, and that compares one field with
constants, such as ``email = 'ann@example.com'``.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import copy
from datetime import datetime
from decimal import Decimal
from typing import Any, Final

from kvql.errors import Error
from kvql.support.patterns import lazy_pattern
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type, type_of
from kvql.values.json_text import JSON_NULL, is_json_null
from kvql.values.sql_types import SqlType, named
from kvql_server.catalog.records import Index, formula_in
from kvql_server.sql.expressions import own_order
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.items import EVERY, INSENSITIVE, NEGATED, Item
from kvql_server.sql.expressions.library import array_items, arrays, casts, implicit, readings, twins
from kvql_server.sql.expressions.library.environment import OWN, Rules
from kvql_server.sql.expressions.library.operand_types import FIELD_TYPE, OperandType, exactly, of_type
from kvql_server.sql.expressions.library.operators import compare
from kvql_server.sql.expressions.library.readings import Quoted
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.library.types import of as record_of
from kvql_server.sql.expressions.plain_columns import family_of, is_cast_to_text, uncast
from kvql_server.sql.expressions.runtime import compiled_like
from kvql_server.sql.expressions.trees import Node, terms_of, walk

MIRRORED: Final[dict[int, int]] = {
    pb.OP_EQ: pb.OP_EQ, pb.OP_LT: pb.OP_GT, pb.OP_LE: pb.OP_GE, pb.OP_GT: pb.OP_LT, pb.OP_GE: pb.OP_LE,
}  # fmt: skip
_COMPARISONS: Final = frozenset({*MIRRORED, pb.OP_BETWEEN, pb.OP_IN})
_RESTRICTING: Final = _COMPARISONS | {pb.OP_ANY, pb.OP_IS_NULL, pb.OP_LIKE, pb.OP_STARTS_WITH}
_RANGES: Final = _COMPARISONS - {pb.OP_EQ, pb.OP_IN}
_INCLUSIVE: Final[dict[int, int]] = {pb.OP_GT: pb.OP_GE, pb.OP_GE: pb.OP_GE, pb.OP_LT: pb.OP_LE, pb.OP_LE: pb.OP_LE}
BRANCHES_MAX: Final = 32
"""The maximum number of branches of an OR that each get their own index."""
_ENDS_MAX: Final = 8
_COMPARABLE: Final = frozenset({int, float, Decimal, str, bool, bytes, datetime, Json, Quoted})


_ITEMS_MAX: Final = 8192
_NOT_SHORT_SCALAR: Final = lazy_pattern(r"[\[{]|[-.\d]{30,}$|[-.\d]+[eE][-+]?\d+$")
"""Matches the texts of JSON values that ``twins`` may not find."""
_CONVERTING: Final = ("float4", "float8", "bpchar")
"""The types of columns beside which a constant of another type can change."""
_JSONB: Final = named("jsonb")
_EXACT: Final = frozenset({Type.INTEGER, Type.DECIMAL})


class Written(NamedTuple):
    """Where a restriction comes from. ``places`` are the indexes of its constants in the condition."""

    operator: int
    field: _Field
    places: Sequence[int]
    casts: Sequence[SqlType | None] = ()
    """If a constant may need a conversion: the type to which each one is cast, or None."""
    rules: Rules = OWN
    is_of_branches: bool = False
    """Whether it has one constant from each branch of an OR. It holds only if these are equal."""
    then: Written | None = None
    """For ``a <= 5`` from ``(a, b) < (5, 7)``: the comparison ``b <= 7``, which holds where ``a`` equals its end."""


class Restriction(NamedTuple):
    """A part of a condition that compares a field with constants. ``operator`` is ``OP_EQ`` (also for IN, with several
    constants), ``OP_LT``, ``OP_LE``, ``OP_GT``, ``OP_GE``, ``OP_BETWEEN`` or ``OP_STARTS_WITH``. IS NULL is
    ``OP_EQ`` with the constant None."""

    path: tuple[str, ...]
    operator: int
    constants: tuple[Any, ...]
    written: Written
    allows_others: bool = False
    """Whether values of another type than the constants can satisfy it, too, as a text can beside a time."""
    doubted: tuple[Any, ...] = ()
    """Values that do not satisfy it, but for which the statement has a notice (``library.twins``). For a range, these
    are its ends if they must be further apart."""
    then: Restriction | None = None
    """See ``Written.then``."""


class _Field(NamedTuple):
    path: tuple[str, ...]
    type: OperandType = FIELD_TYPE
    as_text: bool = False
    """Whether ``->>`` turns the value into a text."""
    as_json: bool = False
    """Whether it is compared as ``jsonb``, and a quoted constant is read as such."""


def equality_of(path: tuple[str, ...], place: int, rules: Rules) -> Written:
    """Return ``field = constant`` for a field without a declared type. ``place`` is the index of the constant."""
    return Written(pb.OP_EQ, _Field(path), [place], rules=rules)


Ranges = list[tuple[str, str]]


class Members(NamedTuple):
    """A part of a condition that an index ``USING gin`` answers (see ``reading.members``)."""

    declared: Index
    searches: Callable[[Sequence[Any]], list[Ranges]]
    """Takes the constants of the condition, and returns some searches. Each finds all pairs that satisfy it."""


class Condition(NamedTuple):
    """The condition on the pairs of one namespace. A prepared statement replaces its ``constants``."""

    terms: Sequence[Node]
    """The parts that AND joins."""
    written: Sequence[Written | None]
    """For each term: its comparison of a field with constants, or None if it is something else."""
    places: Mapping[Node, int]
    """For the node of each constant: the index of its value in ``constants``."""
    constants: Sequence[Any]
    computed: Mapping[Node, Known[Any]]
    """The constants that are results of expressions, such as ``now() - 1d``."""
    rules: Rules
    implied: Sequence[Written] = ()
    """Comparisons that follow from a term, but do not replace it."""
    members: Sequence[Members] = ()

    @classmethod
    def of(
        cls,
        nodes: Sequence[Node],
        rules: Rules = OWN,
        items: Mapping[Node, Item] = {},
        indexed: Mapping[Node, tuple[str, ...]] = {},
    ) -> Condition:
        """Join conditions with AND. They must have been translated before, because this does not check them. ``items``
        has the code of their nodes, and ``indexed`` the paths of those that are expressions of an index."""
        terms = [term for node in nodes for term in terms_of(node)]
        reader = _Reader(rules, items, indexed)
        for node in walk(terms, bool):
            if node.op == pb.OP_CONSTANT:
                reader.place(node, node.peek())
        written = [reader.either(term) if term.op == pb.OP_OR else reader.written(term) for term in terms]
        ends = [one for one in written if one is not None and one.operator in (pb.OP_LE, pb.OP_GE)]
        implied = [one for term in terms if term.op == pb.OP_OR for one in reader.common_ends(term, ends)]
        for term, one in zip(terms, written, strict=True):
            implied += reader.common_values(term) if term.op == pb.OP_OR and one is None else ()
        return cls(terms, written, reader.places, reader.constants, reader.computed, rules, implied)

    def restrictions(self) -> list[Restriction]:
        comparisons = filter(None, (*self.written, *self.implied))
        return [one for written in comparisons for one in restricted(written, self.constants)]


class _Reader:
    """Finds the comparisons in a condition, and collects their constants."""

    def __init__(self, rules: Rules, items: Mapping[Node, Item], indexed: Mapping[Node, tuple[str, ...]]) -> None:
        self._rules, self._items, self._indexed = rules, items, indexed
        self.places: dict[Node, int] = {}
        self.constants: list[Any] = []
        self.computed: dict[Node, Known[Any]] = {}

    def place(self, node: Node, value: Any) -> None:
        if self.places.setdefault(node, len(self.constants)) == len(self.constants):
            self.constants.append(value)

    def either(self, term: Node) -> Written | None:
        """Read ``a = 1 OR a = 2`` as ``a IN (1, 2)``. In a list, constants of different types convert each other."""
        found: list[Written] = []
        for one in map(self.written, terms_of(term, pb.OP_OR)):
            if one is None or one.operator not in (pb.OP_EQ, pb.OP_IN):
                return None
            found.append(one)
        return self._as_list(found)

    def common_values(self, term: Node) -> Iterator[Written]:
        """Yield ``a IN (1, 3)`` for ``(a, b) IN ((1, 2), (3, 4))``, if the list is long."""
        parts = terms_of(term, pb.OP_OR)
        branches: list[dict[_Field, Written]] = []
        for part in parts if len(parts) > BRANCHES_MAX else ():
            found = filter(None, map(self.written, terms_of(part)))
            branches.append({one.field: one for one in found if one.operator in (pb.OP_EQ, pb.OP_IN)})
        for field in branches[0] if branches else ():
            if all(field in one for one in branches) and (listed := self._as_list([one[field] for one in branches])):
                yield listed

    def _as_list(self, found: Sequence[Written]) -> Written | None:
        if len({(one.field, not one.casts, type(self.constants[at])) for one in found for at in one.places}) != 1:
            return None
        places, cast = [at for one in found for at in one.places], [sql for one in found for sql in one.casts]
        return found[0]._replace(operator=pb.OP_IN, places=places, casts=cast)

    def common_ends(self, term: Node, ends: Sequence[Written]) -> Iterator[Written]:
        """Yield ``a >= 5`` for ``a > 5 OR (a = 5 AND b > 7)``, which is how programs ask for their next page. ``ends``
        hold beside the term, as in ``a >= 5 AND (a > 5 OR b > 7)``, which is a comparison of rows."""
        parts = terms_of(term, pb.OP_OR)
        if len(parts) > _ENDS_MAX:
            return
        branches = [[*filter(None, map(self.written, terms_of(part)))] for part in parts]
        yield from _row_ends(branches)
        for end in ends[:_ENDS_MAX]:
            if any(one.field == end.field for branch in branches for one in branch):
                found = _row_ends([[*branch, end] for branch in branches])
                yield from [one for one in found if one.then is not None and one.field == end.field]

    def written(self, term: Node) -> Written | None:
        step, op, children = term.step, term.op, term.children
        if op not in _RESTRICTING or step.flags & (NEGATED | INSENSITIVE):
            return None
        if op in MIRRORED and not children[0].slots:
            op, children = MIRRORED[op], children[::-1]
        if (field := self._field(children[0])) is None or field.type.times:  # an index has a file's times as texts
            return None
        if field.type.array_of or field.type.item_of:
            return None  # only the builder converts the constants beside such an expression
        if op == pb.OP_IS_NULL:  # in documents, the pairs without a value would make the field seem misspelt
            return Written(op, field, ()) if (found := children[0].field) and found.declared else None
        if field.type.sql == _JSONB and (formula_in(field.path) or self._rules.dialect.has_json_scalars):
            return self._of_jsonb(op, field, children[1:])
        operands = [self._operand(one, None if op == pb.OP_ANY else field) for one in children[1:]]
        if any(node not in self.places for node, _ in operands):
            return None
        return _typed(
            step, op, field, [self.places[one] for one, _ in operands], [sql for _, sql in operands], self._rules
        )

    def _of_jsonb(self, op: int, field: _Field, operands: Sequence[Node]) -> Written | None:
        """Read an equality of ``jsonb``. An index does not have its order."""
        items = [self._items.get(one) for one in operands]
        known = [item.known for item in items if item and item.known and (item.is_given or item.type.sql == _JSONB)]
        if op not in (pb.OP_EQ, pb.OP_IN) or len(known) < len(operands) or not field.path:
            return None
        places = []
        for node, one in zip(map(copy, operands), known, strict=True):
            self.computed[node] = one
            self.place(node, one.peek())
            places.append(self.places[node])
        given = [_JSONB if item and item.type.sql == _JSONB else None for item in items]
        return Written(op, field._replace(as_json=True), places, given, self._rules)

    def _field(self, node: Node) -> _Field | None:
        if is_cast_to_text(node) and (inner := node.children[0]) in self._indexed:
            node = inner if family_of(self._items[inner].type) == "text" else node
        if node in self._indexed:
            return _Field(self._indexed[node], self._items[node].type, not formula_in(self._indexed[node]))
        if node.op == pb.OP_CAST and (column := uncast(node).field) is not None:
            return _Field(column.path, of_type(named(node.name)))  # a literal gets the type of the cast
        inside: list[str] = []
        while node.op == pb.OP_FIELD:
            inside.append(node.name)
            [node] = node.children
        found = node.field
        return found and _Field((*found.path, *reversed(inside)), FIELD_TYPE if inside else found.type)

    def _operand(self, node: Node, field: _Field | None) -> tuple[Node, SqlType | None]:
        """Return the constant that a field is compared with, or without a field the array after ANY, and its cast."""
        item = None if node.op == pb.OP_CONSTANT else self._items.get(node)
        if item is None or item.known is None or implicit.equal_form(item.type, self._rules):
            return _uncast(node)
        if not (_needs_no_conversion(item, field.type, self._rules) if field else node.op == pb.OP_JSON_ARRAY):
            return _uncast(node)
        result = copy(node)  # an alias can be the same node beside another field
        self.computed[result] = item.known
        self.place(result, item.known.peek())
        return result, None


def _row_ends(branches: Sequence[Sequence[Written]]) -> Iterator[Written]:
    """Yield the ends that all branches have, each with that of a second column in the branches that reach it."""
    for first in _common_ends(branches):
        strict = pb.OP_LT if first.operator == pb.OP_LE else pb.OP_GT
        endings = [_ending(branch, first.field, first.operator) for branch in branches]
        tied = [branch for branch, one in zip(branches, endings, strict=True) if one and one.operator != strict]
        others = [one for one in _common_ends(tied) if one.field != first.field and one.operator == first.operator]
        yield first._replace(then=next((one for one in others if len(one.field.type.stored) == 1), None))


def _common_ends(branches: Sequence[Sequence[Written]]) -> Iterator[Written]:
    ranges = [one for branch in branches for one in branch if one.operator in _INCLUSIVE]
    for field, end in dict.fromkeys([(one.field, _INCLUSIVE[one.operator]) for one in ranges]):
        found = [one for branch in branches if (one := _ending(branch, field, end))]
        if len(found) == len(branches) and len({tuple(one.casts) for one in found}) == 1:
            places = [one.places[0] for one in found]
            cast = [sql for one in found for sql in one.casts]
            yield found[0]._replace(operator=end, places=places, casts=cast, is_of_branches=True)


def _ending(branch: Sequence[Written], field: _Field, end: int) -> Written | None:
    """Return the first comparison from which ``field >= constant`` follows, or ``<=`` if this is ``end``."""
    for one in branch:
        if one.field == field and (one.operator == pb.OP_EQ or _INCLUSIVE.get(one.operator) == end):
            return one
    return None


def _needs_no_conversion(item: Item, field: OperandType, rules: Rules) -> bool:
    """Return whether a computed constant finds the same pairs as a literal of its value, in a field of this type."""
    sql = item.type.sql
    types = field.stored
    if sql is None or sql.name in ("json", "jsonb") or implicit.to_compare(field, item.type, rules):
        return False
    if item.kind is datetime:
        return bool(types & {Type.TIMESTAMP, Type.TEXT}) and (not rules.zone or sql.name == "timestamptz")
    if item.kind is str:
        return Type.TEXT in types and (field.sql is None or field.sql.name in ("text", "varchar"))
    return item.kind in (int, Decimal) and item.types <= _EXACT and bool(types & _EXACT)


def _are_integers(inner: SqlType, outer: SqlType) -> bool:
    """Return whether both types are integers, or arrays of them. A driver sends the smallest type that fits."""
    first, second = (inner.element, outer.element) if inner.element and outer.element else (inner, outer)
    return first.stored is second.stored is Type.INTEGER


def _uncast(node: Node) -> tuple[Node, SqlType | None]:
    """Return an operand without its cast, and the type of this. Inner casts that change nothing are removed too."""
    types: list[SqlType] = []
    while node.op == pb.OP_CAST and len(node.children) == 1 and not class_of(sql := named(node.name)).names_objects:
        if types and not (sql == types[-1] or _are_integers(sql, types[-1]) or sql.category == "S"):
            break
        types.append(sql)
        [node] = node.children
    return node, types[0] if types else None


def _has_plain_equality(sql: SqlType) -> bool:
    """Return whether the values of a type are integers or texts that are equal only if they are stored alike."""
    return class_of(sql).plain is not None or casts.is_spelt(sql)


def _typed(
    step: pb.Step, op: int, field: _Field, places: Sequence[int], cast: Sequence[SqlType | None], rules: Rules
) -> Written | None:
    """Return a comparison with the conversions that its constants need, or None if an index cannot follow them."""
    own = field.type.sql
    if own is not None and own.element is not None and own.element.stored is Type.INTERVAL:
        return None  # an index has another form of the items
    if implicit.equal_form(field.type, rules) and Type.JSON in field.type.stored:
        return None
    if own is not None and own.category == "S":
        given = [of_type(sql.element or sql) for sql in cast if sql]
        if any(implicit.to_compare(field.type, one, rules) for one in given):
            return None
        if op == pb.OP_ANY and any(implicit.to_compare(one, field.type, rules) for one in given):
            return None
    if op == pb.OP_ANY:
        if (
            step.argument != pb.OP_EQ
            or step.flags & EVERY
            or (not _has_plain_equality(own) if own else rules.dialect.types_documents)
        ):
            return None
        if own is None or not rules.dialect.resolves_overloads:
            return Written(op, field, places) if cast == [None] and (own is None or not casts.is_spelt(own)) else None
        is_typed = len(cast) == 1 and ((cast[0] and cast[0].element) or own).stored is own.stored
        return Written(op, field, places, cast, rules) if is_typed else None
    if own is None or own.name in ("json", "jsonb"):
        return None if any(cast) or (own and rules.dialect.has_json_scalars) else Written(op, field, places)
    if class_of(own).names_objects or any(sql and sql.stored is not own.stored for sql in cast):
        return None
    converts = (
        any(cast) or casts.is_spelt(own) or (rules.dialect.infers_literal_types and own.name not in ("text", "varchar"))
    )
    return Written(op, field, places, cast if converts else (), rules)


def values_of(written: Written, constants: Sequence[Any]) -> list[Any]:
    """Return the constants of a comparison after their casts. Return none if only the builder can convert one."""
    values, rules = [constants[at] for at in written.places], written.rules
    if written.operator == pb.OP_ANY and not rules.dialect.resolves_overloads:
        items = (type(values[0]) is Json and arrays.items_of(values[0])) or []
        kinds = [
            {kind} for kind, stored in ((int, Type.INTEGER), (str, Type.TEXT)) if stored in written.field.type.stored
        ]
        return items if len(items) <= _ITEMS_MAX and {*map(type, items)} in kinds else []
    if written.operator == pb.OP_ANY:
        sql = written.casts[0] or written.field.type.sql
        items = arrays.items_of(values[0]) or []
        is_plain = len(items) <= _ITEMS_MAX and {*map(type, items)} <= {int, str}
        if sql and is_plain and (written.casts[0] or str in map(type, [*values, *items])):
            return arrays.items_of(casts.caster(sql.array.key, (), rules)(values[0])) or []
        return items if is_plain else []
    for at, cast in enumerate(written.casts):
        value = values[at]
        if type(value) is int and cast is None:
            continue
        own = written.field.type.sql
        assert own is not None
        if own.category == "D" and type(value) is str and value.lower() in readings.DAYS_FROM_NOW:
            return []
        if rules.zone and own.category == "D":
            each = {own.name, (cast or own).name, own.name if type(value) is str else "timestamptz"}
            if "timestamptz" in each and len(each) > 1:
                return []
        if (
            rules.dialect.resolves_overloads
            and type(value) is not str
            and own.category in "NS"
            and type(value) not in (int, Decimal)
            and own.stored is not Type.FLOAT
        ):
            return []
        if cast or (type(value) is str and rules.dialect.infers_literal_types and written.operator in _COMPARISONS):
            values[at] = casts.caster((cast or own).key, (), rules)(value)
    column = written.field.type.declared
    if written.casts and column is not None and column.name in _CONVERTING and rules.dialect.resolves_overloads:
        return _as_compared(written, [constants[at] for at in written.places], values)
    return values


def _as_compared(written: Written, given: Sequence[Any], values: Sequence[Any]) -> list[Any]:
    """Return constants after the casts that their comparison adds. ``given`` are those before any cast."""
    field = written.field.type
    rules = written.rules
    out = []
    for before, value, cast in zip(given, values, written.casts, strict=True):
        if cast:
            source = of_type(cast)
        else:
            source = field if type(before) is str else exactly(type_of(value))
        sql = implicit.to_compare(source, field, rules)
        if field.sql == implicit.REAL and source.sql != field.sql and type(value) in (int, Decimal, float):
            bound = implicit.beside_real(value, rules)
            if bound != value and written.operator == pb.OP_IN:
                return []  # a list rounds it to a real, but the branches of an OR do not
            value = bound
        elif sql is not None:
            value = casts.between(source.sql, sql, rules)(value)
        out.append(value)
    return out


def restricted(written: Written, constants: Sequence[Any]) -> list[Restriction]:
    """Return the restriction of one comparison, if it has one with these constants of the condition."""
    op, field = pb.OP_IN if written.operator == pb.OP_ANY else written.operator, written.field
    if op == pb.OP_IS_NULL:
        # under KVQL's rules, JSON's null is NULL too
        return [Restriction(field.path, pb.OP_EQ, (None, JSON_NULL) if field.type.is_json else (None,), written)]
    if field.as_json:
        return [] if written.is_of_branches else _of_json(written, constants)
    values = values_of(written, constants)
    if written.is_of_branches:
        are_equal = all(type(one) is type(values[0]) and one == values[0] for one in values)
        values = values[:1] if are_equal else []
    if not values:
        return []
    if field.as_text:
        return _of_texts(written, values) if op in (pb.OP_EQ, pb.OP_IN) else []
    if op in _COMPARISONS:
        if (element := field.type.element) is not None and not written.rules.dialect.resolves_overloads:
            values = [array_items.as_array(element, value) for value in values]
        values = readings.read_all(values, field.type)
    is_raw = casts.is_read_raw(field.type.declared, written.rules) and not formula_in(field.path)
    if is_raw and op != pb.OP_LIKE:
        op, values = _without_padding(op, values, field.type)
    if (sortable := own_order.sortable(field.type)) is not None:
        assert field.type.declared is not None
        if class_of(field.type.declared).has_sortable_terms and not formula_in(field.path):
            values = list(map(sortable, values))
            if op not in _COMPARISONS:
                return []
        elif op in _RANGES:
            return []  # the index has the order of the texts
    kinds = {type(value) for value in values if value is not None}
    if not kinds <= _COMPARABLE or (None in values and op != pb.OP_IN):
        return []
    plain = [str(value) if type(value) is Quoted else value for value in values]
    if op == pb.OP_BETWEEN and compare(*plain) is None:
        return []  # the ends have different types
    if op == pb.OP_IN:
        op, values = pb.OP_EQ, [value for value in values if value is not None]
    if datetime in kinds and Type.TEXT in field.type.stored:
        if op == pb.OP_EQ and kinds == {datetime}:
            op, values = pb.OP_BETWEEN, [min(values), max(values)]
        return [Restriction(field.path, op, tuple(values), written, True)] if op in _RANGES else []
    has_twins = len(field.type.stored) > 1
    if Quoted in kinds and op in _RANGES:
        return [Restriction(field.path, op, tuple(plain), written, True)]
    if op == pb.OP_LIKE and type(values[0]) is str:
        escape = values[1] if len(values) > 1 else "\\"
        if type(escape) is not str or len(escape) > 1:
            return []
        op, values = pb.OP_STARTS_WITH, [compiled_like(values[0], escape, False).prefix]
        if field.type.declared is not None and field.type.declared.name == "bpchar":
            values = [values[0].rstrip(" ")]  # the spaces may be padding, which an index lacks
    if op == pb.OP_EQ:
        doubted = tuple(twins.doubted(values)) if has_twins else ()
        return [Restriction(field.path, op, tuple(readings.meanings(values)), written, False, doubted)]
    if op in _RANGES and has_twins and is_misleading(op, values):
        low, high = [one[:10] if twins.time_of(one) else None for one in (values[0], values[-1])]
        ends = low or values[0], high + "U" if high else values[-1]  # these include all texts of the day
        return [Restriction(field.path, op, tuple(values), written, doubted=ends)]
    if written.then is not None and not has_twins:
        then = next(iter(restricted(written.then, constants)), None)
        return [Restriction(field.path, op, tuple(values), written, then=then)]
    if op in _RANGES or (op == pb.OP_STARTS_WITH and values[0] and type(values[0]) is str):
        return [Restriction(field.path, op, tuple(values), written)]
    return []


def _without_padding(op: int, values: list[Any], column: OperandType) -> tuple[int, list[Any]]:
    """Widen a comparison in which the padding of a ``char`` counts, because an index has the texts without it."""
    assert column.declared is not None
    normal = record_of(column.declared).normal
    assert normal is not None
    first, *rest = values
    if op in (pb.OP_EQ, pb.OP_IN):  # in MongoDB, an index of an earlier release still has the padding
        return op, [*values, *[new for value in values if (new := normal(value)) != value]]
    if op in (pb.OP_LT, pb.OP_LE) or type(first) is not str:
        return op, values
    start = re.split(r"[\0-\x1f]", first, maxsplit=1)[0]  # these characters are sorted before the padding
    return _INCLUSIVE.get(op, op), [normal(start), *rest]


def _of_json(written: Written, constants: Sequence[Any]) -> list[Restriction]:
    """Return the restriction to some values of ``jsonb``. A quoted constant may also be meant as a text."""
    values = [constants[at] for at in written.places]
    quoted = [value for value, cast in zip(values, written.casts, strict=True) if type(value) is str and not cast]
    try:
        values += [*map(casts.json_value, quoted), *filter(None, map(arrays.array_in, quoted))]
    except Error:
        return []
    if any(type(one) not in (str, int, Decimal, bool, Json) or is_json_null(one) for one in values):
        return []  # the dialects differ on JSON's null
    return [Restriction(written.field.path, pb.OP_EQ, tuple(values), written)]


def _of_texts(written: Written, texts: Sequence[Any]) -> list[Restriction]:
    """Return the restriction to the values for which ``->>`` gives one of these texts: 5 and '5' give the same."""
    if not all(type(one) is str and not _NOT_SHORT_SCALAR.match(one) for one in texts):
        return []
    return [Restriction(written.field.path, pb.OP_EQ, (*texts, *twins.doubted(texts)), written)]


def is_misleading(op: int, constants: Sequence[Any]) -> bool:
    """Return whether a constant is a time that compares wrongly with texts of its day in JSON's usual spelling."""
    *first, last = constants
    if op in (pb.OP_EQ, pb.OP_IN):
        return any(twins.is_misleading(one, includes_equal=True) for one in constants)
    is_wrong = twins.is_misleading(last, includes_equal=op not in (pb.OP_LT, pb.OP_GE))
    return is_wrong or any(twins.is_misleading(one, includes_equal=False) for one in first)
