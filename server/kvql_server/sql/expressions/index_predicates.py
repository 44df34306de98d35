"""Extract the predicates (*restrictions*) of a condition that an index on JSON fields can answer.

A restriction is a part of the condition that must be TRUE for each matching pair, and that compares one field with
constants, such as ``email = 'ann@example.com'``. The constants come from the typed tree, where they have the values
that the comparison itself uses. So this module evaluates nothing, and only translates them for the index.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from decimal import Decimal
from itertools import count
from typing import Any, Final

from kvql.support.patterns import lazy_pattern
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql.values.json_text import JSON_NULL, is_json_null
from kvql.values.sql_types import named
from kvql_server.catalog.records import Index, formula_in
from kvql_server.sql.expressions import own_order
from kvql_server.sql.expressions.code_fragments import INSENSITIVE, NEGATED
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.library import casts, implicit, operand_coercion, type_mismatch_detection
from kvql_server.sql.expressions.library.environment import OWN, Rules
from kvql_server.sql.expressions.library.operand_coercion import Quoted
from kvql_server.sql.expressions.library.operand_types import FIELD_TYPE, OperandType
from kvql_server.sql.expressions.library.operators import compare
from kvql_server.sql.expressions.library.spelt_values import LENGTH_MAX, shortest_spellings, with_zero
from kvql_server.sql.expressions.library.type_mismatch_detection import days_around
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.library.types import of as record_of
from kvql_server.sql.expressions.runtime import compiled_like
from kvql_server.sql.expressions.trees import terms_of
from kvql_server.sql.expressions.typed_tree import TypedNode

MIRRORED: Final[dict[int, int]] = {
    pb.OP_EQ: pb.OP_EQ, pb.OP_LT: pb.OP_GT, pb.OP_LE: pb.OP_GE, pb.OP_GT: pb.OP_LT, pb.OP_GE: pb.OP_LE,
}  # fmt: skip
_COMPARISONS: Final = frozenset({*MIRRORED, pb.OP_BETWEEN, pb.OP_IN})
_RANGES: Final = _COMPARISONS - {pb.OP_EQ, pb.OP_IN}
_INCLUSIVE: Final[dict[int, int]] = {pb.OP_GT: pb.OP_GE, pb.OP_GE: pb.OP_GE, pb.OP_LT: pb.OP_LE, pb.OP_LE: pb.OP_LE}
BRANCHES_MAX: Final = 32
"""The maximum number of branches of an OR that each get their own index."""
_ENDS_MAX: Final = 8
_COMPARABLE: Final = frozenset({int, float, Decimal, str, bool, bytes, datetime, Json, Quoted})


_NOT_SHORT_SCALAR: Final = lazy_pattern(r"[\[{]|[-.\d]{30,}$|[-.\d]+[eE][-+]?\d+$")
"""Matches the texts of JSON values that ``type_mismatch_detection`` may not find."""
_JSONB: Final = named("jsonb")


class Written(NamedTuple):
    """Where a restriction comes from. ``places`` are the indexes of its constants in the condition."""

    operator: int
    field: _Field
    places: Sequence[int]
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
    """Values that do not satisfy it, but that make the statement fail (``library.type_mismatch_detection``).
    For a range, these are its ends if they must be further apart."""
    then: Restriction | None = None
    """See ``Written.then``."""
    spelt: tuple[tuple[str, str], ...] = ()
    """For an equality: the ranges of strings that may spell one of the constants, each with both of its ends."""


class _Field(NamedTuple):
    path: tuple[str, ...]
    type: OperandType = FIELD_TYPE
    as_text: bool = False
    """Whether ``->>`` turns the value into a text."""
    as_json: bool = False
    """Whether it is compared as ``jsonb``, whose order an index does not have."""


def equality_of(path: tuple[str, ...], place: int, rules: Rules) -> Written:
    """Return ``field = constant`` for a field without a declared type. ``place`` is the index of the constant."""
    return Written(pb.OP_EQ, _Field(path), [place], rules=rules)


Ranges = list[tuple[str, str]]


class Members(NamedTuple):
    """A part of a condition that an index ``USING gin`` answers (see ``scans.gin_index_search``)."""

    declared: Index
    searches: Callable[[Sequence[Any]], list[Ranges]]
    """Takes the constants of the condition, and returns some searches. Each finds all pairs that satisfy it."""


class Condition(NamedTuple):
    """The condition on the pairs of one namespace. A prepared statement replaces its ``constants``."""

    terms: Sequence[TypedNode]
    """The parts that AND joins."""
    written: Sequence[Written | None]
    """For each term: its comparison of a field with constants, or None if it is something else."""
    places: Mapping[Known[Any], int]
    """For each constant that the choice of an index depends on: the position of its value in ``constants``."""
    constants: Sequence[Any]
    rules: Rules
    implied: Sequence[Written] = ()
    """Comparisons that follow from a term, but do not replace it."""
    members: Sequence[Members] = ()

    @classmethod
    def of(
        cls, conditions: Sequence[TypedNode], rules: Rules = OWN, indexed: Mapping[TypedNode, tuple[str, ...]] = {}
    ) -> Condition:
        """Join conditions with AND. ``indexed`` has the paths of the nodes that are expressions of an index."""
        terms = [term for condition in conditions for term in terms_of(condition)]
        reader = _Reader(rules, indexed)
        written = [reader.either(term) if term.op == pb.OP_OR else reader.written(term) for term in terms]
        ends = [one for one in written if one is not None and one.operator in (pb.OP_LE, pb.OP_GE)]
        implied = [one for term in terms if term.op == pb.OP_OR for one in reader.common_ends(term, ends)]
        for term, one in zip(terms, written, strict=True):
            implied += reader.common_values(term) if term.op == pb.OP_OR and one is None else ()
        return cls(terms, written, reader.places, [known.peek() for known in reader.places], rules, implied)

    def with_constants(self, constants: Iterable[Known[Any]]) -> Condition:
        """Return the condition with a place for each of these constants."""
        places = {**self.places}
        for known in constants:
            places.setdefault(known, len(places))
        return self._replace(places=places, constants=[known.peek() for known in places])

    def restrictions(self) -> list[Restriction]:
        comparisons = filter(None, (*self.written, *self.implied))
        return [one for written in comparisons for one in restricted(written, self.constants)]


class _Reader:
    """Finds the comparisons in a condition, and collects their constants."""

    def __init__(self, rules: Rules, indexed: Mapping[TypedNode, tuple[str, ...]]) -> None:
        self._rules = rules
        self._indexed = indexed
        self.places: dict[Known[Any], int] = {}
        self._constants: list[Known[Any]] = []

    def _places(self, constants: Sequence[Known[Any]]) -> list[int]:
        new = [one for one in dict.fromkeys(constants) if one not in self.places]
        self.places.update(zip(new, count(len(self.places))))
        self._constants += new
        return [self.places[one] for one in constants]

    def either(self, term: TypedNode) -> Written | None:
        """Read ``a = 1 OR a = 2`` as ``a IN (1, 2)``. In a list, constants of different types convert each other."""
        found: list[Written] = []
        for one in map(self.written, terms_of(term, pb.OP_OR)):
            if one is None or one.operator not in (pb.OP_EQ, pb.OP_IN):
                return None
            found.append(one)
        return self._as_list(found)

    def common_values(self, term: TypedNode) -> Iterator[Written]:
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
        kinds = {self._constants[at].kind for one in found for at in one.places}
        if len({one.field for one in found}) != 1 or (len(kinds) > 1 and kinds != {str, Quoted}):
            return None
        return found[0]._replace(operator=pb.OP_IN, places=[at for one in found for at in one.places])

    def common_ends(self, term: TypedNode, ends: Sequence[Written]) -> Iterator[Written]:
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

    def written(self, term: TypedNode) -> Written | None:
        comparison = term.comparison
        if comparison is None:
            return self._of_test(term) if term.op in (pb.OP_IS_NULL, pb.OP_LIKE, pb.OP_STARTS_WITH) else None
        subject = term.subject
        if comparison.is_negated or comparison.operator not in _COMPARISONS or (field := self._field(subject)) is None:
            return None
        has_json_scalars = self._rules.for_operands((field.type,)).dialect.has_json_scalars
        if field.type.sql == _JSONB and (formula_in(field.path) or has_json_scalars):
            if comparison.operator in _RANGES or not field.path:
                return None
            field = field._replace(as_json=True)
        elif comparison.type != subject.type or not _is_indexed_as_compared(field.type, self._rules):
            return None
        return Written(comparison.operator, field, self._places(comparison.constants), self._rules)

    def _of_test(self, term: TypedNode) -> Written | None:
        """Read IS NULL, or the search for a constant pattern or prefix."""
        subject = term.children[0]
        if term.node.step.flags & (NEGATED | INSENSITIVE) or (field := self._field(subject)) is None:
            return None
        if term.op == pb.OP_IS_NULL:  # in documents, the pairs without a value would make the field seem misspelt
            return Written(term.op, field, ()) if (found := subject.node.field) and found.declared else None
        constants = [one.known for one in term.arguments[1:] if one.known is not None]
        if len(constants) < len(term.children) - 1 or Type.TEXT not in field.type.stored:
            return None
        if self._rules.keeps_json_null(field.type):
            return None
        return Written(term.op, field, self._places(constants), self._rules)

    def _field(self, operand: TypedNode) -> _Field | None:
        """Return the field or the expression of an index that an operand is."""
        if operand not in self._indexed:
            operand = operand.unwrapped
        if operand.type.times or operand.type.array_of or operand.type.item_of:
            return None  # an index has a file's times and the items of arrays as JSON spells them
        if (path := self._indexed.get(operand)) is not None:
            return _Field(path, operand.type, as_text=not formula_in(path))
        node = operand.node
        inside: list[str] = []
        while node.op == pb.OP_FIELD:
            inside.append(node.name)
            [node] = node.children
        found = node.field
        return found and _Field((*found.path, *reversed(inside)), FIELD_TYPE if inside else found.type)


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
        if len(found) == len(branches):
            places = [one.places[0] for one in found]
            yield found[0]._replace(operator=end, places=places, is_of_branches=True)


def _ending(branch: Sequence[Written], field: _Field, end: int) -> Written | None:
    """Return the first comparison from which ``field >= constant`` follows, or ``<=`` if this is ``end``."""
    for one in branch:
        if one.field == field and (one.operator == pb.OP_EQ or _INCLUSIVE.get(one.operator) == end):
            return one
    return None


def _is_indexed_as_compared(field: OperandType, rules: Rules) -> bool:
    """Return whether an index has the values of a field in the form that a comparison uses."""
    sql = field.sql
    if sql is None:
        return True
    if class_of(sql).names_objects or (sql.name == "json" and rules.keeps_json_null(field)):
        return False
    if sql.element is not None and sql.element.stored is Type.INTERVAL:
        return False
    return not (Type.JSON in field.stored and implicit.equal_form(field, rules))


def restricted(written: Written, constants: Sequence[Any]) -> list[Restriction]:
    """Return the restriction of one comparison, if it has one with these constants of the condition."""
    op = written.operator
    field = written.field
    if op == pb.OP_IS_NULL:
        # under KVQL's rules, JSON's null is NULL too
        return [Restriction(field.path, pb.OP_EQ, (None, JSON_NULL) if field.type.is_json else (None,), written)]
    values = [constants[at] for at in written.places]
    if field.as_json:
        return [] if written.is_of_branches else _of_json(written, values)
    if written.is_of_branches:
        are_equal = all(type(one) is type(values[0]) and one == values[0] for one in values)
        values = values[:1] if are_equal else []
    if not values:
        return []
    if field.as_text:
        return _of_texts(written, values) if op in (pb.OP_EQ, pb.OP_IN) else []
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
    if Json in kinds and any(map(is_json_null, values)):
        return []  # an index has JSON's null as NULL
    if op == pb.OP_IN and kinds in ({int}, {str}):
        values = list(dict.fromkeys(values))  # a prepared statement pads its arrays with the last item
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
    if Quoted in kinds and op in _RANGES and not (has_twins and has_time(values)):
        if all(type(one) is not Quoted or type(one.other) is Decimal for one in values):
            return [
                Restriction(field.path, op, tuple(plain), written)
            ]  # every search for a range reads other types too
        return [Restriction(field.path, op, tuple(plain), written, True)]
    if op == pb.OP_LIKE and type(values[0]) is str:
        escape = values[1] if len(values) > 1 else "\\"
        if type(escape) is not str or len(escape) > 1:
            return []
        op, values = pb.OP_STARTS_WITH, [compiled_like(values[0], escape, False).prefix]
        if field.type.declared is not None and field.type.declared.name == "bpchar":
            values = [values[0].rstrip(" ")]  # the spaces may be padding, which an index lacks
    if op == pb.OP_EQ:
        meanings = tuple(operand_coercion.meanings(values))
        if not has_twins:
            return [Restriction(field.path, op, meanings, written)]
        booleans = [one for value in values for one in type_mismatch_detection.twins_of(value) if _is_flag(one, value)]
        return [Restriction(field.path, op, meanings, written, doubted=tuple(booleans), spelt=spellings_of(values))]
    if op in _RANGES and has_twins and has_time(values):
        low = days_around(values[0])[0] if has_time(values[:1]) else str(values[0])
        high = days_around(values[-1])[-1] + "~" if has_time(values[-1:]) else str(values[-1])
        return [Restriction(field.path, op, tuple(plain), written, Quoted in kinds, doubted=(low, high))]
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
    """Return the restriction to some values of ``jsonb``."""
    values = operand_coercion.meanings(constants)
    if any(type(one) not in (str, int, Decimal, bool, Json) or is_json_null(one) for one in values):
        return []  # the dialects differ on JSON's null
    return [Restriction(written.field.path, pb.OP_EQ, tuple(values), written)]


def _of_texts(written: Written, texts: Sequence[Any]) -> list[Restriction]:
    """Return the restriction to the values for which ``->>`` gives one of these texts: 5 and '5' give the same."""
    if not all(type(one) is str and not _NOT_SHORT_SCALAR.match(one) for one in texts):
        return []
    return [Restriction(written.field.path, pb.OP_EQ, (*texts, *type_mismatch_detection.doubted(texts)), written)]


def has_time(constants: Sequence[Any]) -> bool:
    """Return whether a constant is a time in ISO 8601, which documents can spell in many ways."""
    return any(map(type_mismatch_detection.time_of, constants))


def _is_flag(twin: Any, constant: Any) -> bool:
    return bool in (type(twin), type(constant))


def spellings_of(constants: Sequence[Any]) -> tuple[tuple[str, str], ...]:
    """Return the ranges for ``Restriction.spelt``."""
    ranges: list[tuple[str, str]] = []
    for constant in constants:
        if type(constant) in (int, Decimal, float):
            for spelling in shortest_spellings(constant):
                longer = with_zero(spelling)
                ranges += [(spelling, spelling), (longer, longer + "0" * LENGTH_MAX)]
        elif has_time([constant]):
            first, middle, last = days_around(constant)
            # On the day before and the day after, only strings with a clock can spell the same time.
            ranges += [(f"{first} ", f"{first}~"), (f"{last} ", f"{last}~")]
            ranges.append((f"{middle} " if constant == middle else middle, f"{middle}~"))
    return tuple(ranges)
