"""Find the conditions that a GIN index can answer, and the entries to read for them.

A search may find too many pairs, because the statement checks its condition again. The binder has converted the
constants already. If it has left one with several meanings, such as ``'{1}'`` with a number or a string, the search
covers all of them.

The index answers ``IN``, ``=`` on a nested field, ``@>``, ``&&``, ``?``, ``?|`` and ``?&``, but not ``<@``. A pair with
more than 1,024 values in the indexed field is read by every search.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple, TypeAlias

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql.values.sql_types import named
from kvql_server.catalog.records import Index, Namespace, formula_in
from kvql_server.engines.index_entries import entries_of
from kvql_server.sql.expressions import gin_index_keys
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.fields import MISSING
from kvql_server.sql.expressions.gin_index_keys import SCALARS, has_members
from kvql_server.sql.expressions.index_predicates import (
    Condition,
    Members,
    Ranges,
    Restriction,
    Written,
    equality_of,
    has_time,
    restricted,
)
from kvql_server.sql.expressions.index_terms import UNTIL, part
from kvql_server.sql.expressions.indexable_columns import compare_as_stored
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.library.operand_coercion import Quoted
from kvql_server.sql.expressions.library.operand_coercion import read as read_beside
from kvql_server.sql.expressions.library.operand_types import of_type
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.library.spelt_values import LENGTH_MAX
from kvql_server.sql.expressions.trees import walk
from kvql_server.sql.expressions.typed_tree import TypedNode
from kvql_server.sql.scans import expression_index_matching

_CHOICES_MAX: Final = 8
"""The number of members of a constant among which the rarest one is sought."""
_Path: TypeAlias = tuple[str, ...]


class _Place(NamedTuple):
    """Where an index has an operand: the letter of the indexed field, and the names inside it."""

    letter: str
    names: _Path

    def leaves(self, content: Any) -> Iterator[tuple[str, Any]]:
        for name in reversed(self.names):
            content = {name: content}
        return gin_index_keys.leaves(part, self.letter, content)

    def ranges(self, *contents: Any) -> Ranges:
        """Return the entries of the pairs that have any leaf of these values."""
        return [_range(*leaf) for content in contents for leaf in self.leaves(content)]


_Choices: TypeAlias = Callable[[_Place, Any], list[Ranges]]
"""Takes one reading of a constant, and returns some searches. Each finds all pairs that satisfy the condition."""


def with_members(record: Namespace, where: Condition, usable: Sequence[Index]) -> Condition:
    """Add the searches that the indexes ``usable`` have for a condition."""
    members: list[Members] = []
    calls = [one for one in where.terms if one.op == pb.OP_CALL and one.node.name in _OPERATORS]
    indexed = (
        expression_index_matching.of_indexes(record, usable, list(walk(calls, bool)), where.rules, has_members)
        if calls
        else {}
    )
    for call in calls:
        operands = _operands(call)
        if operands is None:
            continue
        subject, known = operands
        paths = [path for path in (indexed.get(subject), _path_of(record, subject)) if path is not None]
        found = [(index, place) for path in paths for index, place in _places(record, usable, path)]
        if found:
            where = where.with_constants([known])
            for index, place in found:
                members.append(
                    Members(index, partial(_searches, _OPERATORS[call.node.name], place, where.places[known]))
                )
    for written in where.written:
        if written is not None and written.operator in (pb.OP_EQ, pb.OP_IN) and _is_json(record, written.field.path):
            found = _places(record, usable, written.field.path)
            members += [Members(index, partial(_equal, written, place)) for index, place in found]
    for term in where.terms:
        if (array_path := _searched_array(record, term)) is None:
            continue
        sought = term.children[0].constant
        assert sought is not None
        where = where.with_constants([sought])
        equality = equality_of(array_path, where.places[sought], where.rules)
        for index, place in _places(record, usable, array_path):
            # an index on items.sku has nothing of items[*].sku
            if len(place.names) >= _names_in_items(term.children[1]):
                members.append(Members(index, partial(_among, equality, place)))
    return where._replace(members=members)


# ── the operands ──────────────────────────────────────────────────────────────────────────────────────────────────


def _operands(call: TypedNode) -> tuple[TypedNode, Known[Any]] | None:
    """Return the operand whose members are sought and the constant that names them, if an index can compare the two."""
    passed = call.item.passed
    if len(passed) != 2:
        return None
    is_reversed = call.node.name == "<@" or (call.node.name == "&&" and passed[0].is_constant)
    subject = call.children[is_reversed]
    compared, constant = passed[::-1] if is_reversed else passed
    if constant.known is None or Type.JSON not in subject.type.stored:
        return None
    is_unchanged = compared.code == subject.item.code or (subject.type.is_json and compared.type.element is None)
    if (own := subject.type.element) is not None:
        if not (has_members(own.array) and has_members((constant.type.element or own).array)):
            return None
        if (cast := compared.type.element) is not None:
            is_unchanged |= compare_as_stored(of_type(own), of_type(cast))
    return (subject, constant.known) if is_unchanged else None


def _searched_array(record: Namespace, term: TypedNode) -> _Path | None:
    """Return the field in ``constant IN field``, if its items are compared as they are stored."""
    if term.op != pb.OP_ANY or term.node.step.argument != pb.OP_EQ or term.node.step.flags or len(term.children) != 2:
        return None
    if term.item.is_special:
        return None
    constant, array = [one.item for one in term.children]
    sql = constant.type.sql
    if constant.kind not in SCALARS or (sql is not None and not constant.is_given and not has_members(sql.array)):
        return None
    if array.type.element is not None and array.type.element.stored not in constant.types:
        return None
    return _path_of(record, term.children[1], through_items=True)


def _path_of(record: Namespace, operand: TypedNode, *, through_items: bool = False) -> _Path | None:
    """Return the field that an operand is, such as ``meta.tags`` for ``meta -> 'tags'``."""
    names: list[str] = []
    while True:
        if through_items and operand.op == pb.OP_EACH_FIELD:
            names.insert(0, operand.node.name)
        elif (name := operand.member) is not None and not arrays.POSITION.fullmatch(name):
            names.insert(0, name)
        elif not (through_items and operand.op in (pb.OP_EACH, pb.OP_EACH_ITEMS)):  # a term has no positions
            break
        operand = operand.children[0]
    if (found := operand.node.field) is None or not _is_json(record, path := (*found.path, *names)):
        return None
    return path


def _names_in_items(operand: TypedNode) -> int:
    """Return the number of names that follow ``[*]`` in a path."""
    return sum(one.op == pb.OP_EACH_FIELD for one in walk([operand], bool))


def _is_json(record: Namespace, path: _Path) -> bool:
    """Return whether a query reads a field as JSON has it. A declared time, for example, is converted."""
    declared = next((one for one in record.fields if (one.name,) == path[:1]), None)
    return not formula_in(path) and (declared is None or has_members(named(declared.type)))


def _places(record: Namespace, usable: Sequence[Index], path: _Path) -> list[tuple[Index, _Place]]:
    return [
        (index, _Place(gin_index_keys.letter(at), path[len(own) :]))
        for index in usable
        for at in gin_index_keys.listed(index, record.fields)
        if path[: len(own := index.paths[at])] == own and (own or not formula_in(path))
    ]


# ── the constants ─────────────────────────────────────────────────────────────────────────────────────────────────


def _searches(choices: _Choices, place: _Place, at: int, constants: Sequence[Any]) -> list[Ranges]:
    value = constants[at]
    meanings = value.arrays if type(value) is Quoted and value.arrays else [value]
    try:
        each = [choices(place, meaning) for meaning in meanings]
    except Error:  # the statement reports it
        return []
    return [
        _complete(place, [span for own in each for span in own[min(number, len(own) - 1)]])
        for number in range(max(map(len, each)) if all(each) else 0)
    ]


def _numeric_strings(restriction: Restriction) -> list[str]:
    """Return every string that spells one of the numbers in an equality."""
    return [
        last[:end] for first, last in restriction.spelt for end in range(len(first), min(len(last), LENGTH_MAX) + 1)
    ]


def _equal(written: Written, place: _Place, constants: Sequence[Any]) -> list[Ranges]:
    """Return the search for a field that must equal one of some values. Then it also contains this value."""
    found = [one for one in restricted(written, constants) if one.operator == pb.OP_EQ]
    if any(one.spelt and has_time(one.constants) for one in found):
        return []  # the index has no order in which to search for the other spellings of a time
    values = [value for one in found for value in (*one.constants, *one.doubted, *_numeric_strings(one))]
    each = [_containing(place, value) for value in values]
    if written.rules.dialect.has_editions:  # a notice reports the arrays that contain the value
        scalars = [value for one in found for value in one.constants if type(value) in (str, int)]
        each += filter(None, [_containing(place, [value]) for value in scalars])
    return [_complete(place, [span for own in each for span in own[0]])] if each and all(each) else []


def _among(equality: Written, place: _Place, constants: Sequence[Any]) -> list[Ranges]:
    """Return the search for an array with an item that satisfies ``equality``. A text can spell such an array."""
    [at] = equality.places
    sought = read_beside(constants[at], equality.field.type)
    return [sorted({*ranges, _spelt(place)}) for ranges in _equal(equality._replace(places=[0]), place, [sought])]


def _spelt(place: _Place) -> tuple[str, str]:
    [(names, leaf)] = place.leaves(None)
    return _range(names, leaf) if leaf is MISSING else entries_of(names + gin_index_keys.SPELT)


def _complete(place: _Place, ranges: Ranges) -> Ranges:
    return sorted({*ranges, entries_of(place.letter + gin_index_keys.UNLISTED)})


def _range(names: str, leaf: Any) -> tuple[str, str]:
    """Return the entries of a member. An empty object or array is contained in all others at its place."""
    return (names, names[:-1] + UNTIL) if leaf is MISSING else entries_of(names + part(leaf))


# ── the operators ─────────────────────────────────────────────────────────────────────────────────────────────────


def _containing(place: _Place, value: Any) -> list[Ranges]:
    content = json_python(value) if type(value) is Json else value
    if type(content) not in (*SCALARS, list, dict):  # a column has JSON's null in another form
        return []
    leaves = sorted(islice(place.leaves(content), gin_index_keys.LEAVES_MAX), key=lambda one: _commonness(one[1]))
    return [[_range(*leaf)] for leaf in leaves[:_CHOICES_MAX]]


def _commonness(leaf: Any) -> int:
    """Return a guess at how frequent a value is, for engines without estimates."""
    if type(leaf) is str:
        return -min(len(leaf), 12)
    return -10 if type(leaf) is int else 0


def _overlapping(place: _Place, value: Any) -> list[Ranges]:
    items = [item for item in _items(value) if item is not None]
    if not SCALARS.issuperset(map(type, items)):
        return []
    return [[*place.ranges(*items), _spelt(place)]]


def _with_name(place: _Place, name: Any) -> list[Ranges]:
    return [place.ranges(name, {name: {}})] if type(name) is str else []


def _with_any_name(place: _Place, value: Any) -> list[Ranges]:
    return [[span for name in _names(value) for span in place.ranges(name, {name: {}})]]


def _with_all_names(place: _Place, value: Any) -> list[Ranges]:
    if arrays.array_in(value) is None:
        return [[]]
    return [place.ranges(name, {name: {}}) for name in _names(value)[:_CHOICES_MAX]]


def _items(value: Any) -> list[Any]:
    array = arrays.array_in(value)
    return [] if array is None else arrays.leaves(array)


def _names(value: Any) -> list[str]:
    return [name for name in map(arrays.text_of, _items(value)) if name is not None]


_OPERATORS: Final[dict[str, _Choices]] = {
    **dict.fromkeys(("@>", "<@"), _containing),
    "&&": _overlapping,
    **dict.fromkeys(("?", "jsonb_exists"), _with_name),
    **dict.fromkeys(("?|", "jsonb_exists_any"), _with_any_name),
    **dict.fromkeys(("?&", "jsonb_exists_all"), _with_all_names),
}
