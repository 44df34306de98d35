"""Translate comparisons, AND, OR and NOT to Python code, and find the keys for which a condition can be TRUE."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from dataclasses import replace
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql_server.sql.expressions import access_path, calls, doubts, own_order, untyped
from kvql_server.sql.expressions.access_path import FULL, Path
from kvql_server.sql.expressions.code_fragments import (
    HAS_ESCAPE,
    INSENSITIVE,
    NEGATED,
    PIECE,
    WIDE,
    Comparison,
    Item,
    deepest,
    malformed,
)
from kvql_server.sql.expressions.code_fragments import negated as _negated
from kvql_server.sql.expressions.comparands import (
    arguments,
    can_be_equal,
    depends_on_row,
    meet,
    mismatch,
    name_of,
    never_equal,
    row_of,
)
from kvql_server.sql.expressions.constants import EVERYWHERE
from kvql_server.sql.expressions.library import operators
from kvql_server.sql.expressions.library.arrays import is_array
from kvql_server.sql.expressions.library.like import Like
from kvql_server.sql.expressions.library.operand_coercion import NUMBERS, Quoted, meanings
from kvql_server.sql.expressions.library.operand_types import TRUTH_TYPE
from kvql_server.sql.expressions.library.ordering import group_key
from kvql_server.sql.expressions.library.pattern_rules import for_operator
from kvql_server.sql.expressions.library.spelt_values import spelt_number
from kvql_server.sql.expressions.runtime import compiled_like
from kvql_server.sql.expressions.trees import Node, walk

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_ORDERINGS: Final[dict[int, tuple[str, str]]] = {
    pb.OP_LT: ("<", "less"), pb.OP_LE: ("<=", "less_equal"),
    pb.OP_GT: (">", "greater"), pb.OP_GE: (">=", "greater_equal"),
}  # fmt: skip
_MIRRORED: Final[dict[int, int]] = {
    pb.OP_EQ: pb.OP_EQ, pb.OP_NE: pb.OP_NE, pb.OP_LT: pb.OP_GT, pb.OP_LE: pb.OP_GE, pb.OP_GT: pb.OP_LT,
    pb.OP_GE: pb.OP_LE,
}  # fmt: skip
_CONJUNCTS_MAX: Final = 8
"""The number of conditions up to which skipped rows are checked against the others. The code grows quadratically."""
_CONNECTIVES: Final = frozenset({pb.OP_AND, pb.OP_OR, pb.OP_NOT})
_TYPE_FUNCTIONS: Final = frozenset({"typeof", "pg_typeof", "json_typeof", "jsonb_typeof"})
_PLAIN_TESTS: Final = frozenset(
    {*_MIRRORED, pb.OP_IN, pb.OP_BETWEEN, pb.OP_LIKE, pb.OP_MATCH, pb.OP_STARTS_WITH, pb.OP_IS_NULL, pb.OP_IS_MISSING}
)


def logic(builder: Builder, step: pb.Step, items: list[Item]) -> Item:
    """Translate AND and OR to Python code. AND is FALSE if one operand is FALSE, else NULL if one is NULL, else TRUE.
    OR is TRUE if one operand is TRUE, else NULL if one is NULL, else FALSE."""
    if not items:
        raise malformed("AND and OR require operands")
    if len(items) > PIECE:
        # split a long AND or OR into several functions, because Python needs long to compile a very long function
        return logic(builder, step, [logic(builder, step, items[i : i + PIECE]) for i in range(0, len(items), PIECE)])
    either = step.op == pb.OP_OR
    combine: Callable[[Path, Path], Path] = access_path.unite if either else access_path.intersect
    path = items[0].path
    for item in items[1:]:
        if path is not EVERYWHERE or item.path is not EVERYWHERE:
            path = builder.constants.derive(combine, path, item.path)
    wrong = [item.mismatch for item in items if item.mismatch is not None]
    never = wrong[0] if len(wrong) >= (len(items) if either else 1) else None
    truths = [item.truth for item in items] if either else _conjuncts(builder, items)
    test = (" or " if either else " and ").join(f"({truth})" for truth in truths)
    decisive, other = ("True", "False") if either else ("False", "True")
    names = [builder.name("t") for _ in items]
    tests = " or ".join(f"({n} := {i.logical}) is {decisive}" for n, i in zip(names, items, strict=True))
    unknown = " or ".join(f"{n} is None" for n in names)
    if len(items) <= WIDE:
        code = f"({decisive} if {tests} else None if {unknown} else {other})"
        return Item(code, deepest(items, 3), TRUTH_TYPE, path, test=f"({test})", mismatch=never)
    code = builder.function(f" if {tests}: return {decisive}\n return None if {unknown} else {other}")
    # WHERE only needs to know whether the condition is TRUE, so create a second, simpler function for it
    return Item(code, 1, TRUTH_TYPE, path, test=builder.function(f" return {test}"), mismatch=never)


def _conjuncts(builder: Builder, items: list[Item]) -> list[str]:
    """Return the code for the operands of AND, so that a skipped row only counts if it passes the later conditions.

    In ``value > 5 AND key LIKE '%:a'``, a string under another key is no loss. The order of evaluation doesn't change:
    the later conditions are only tried for a skipped row, and only if they can't fail or have an effect.
    """
    truths = [item.truth for item in items]
    if len(items) > _CONJUNCTS_MAX or builder.scope.namespace is None or not builder.reports_slips:
        return truths
    for at, item in enumerate(items[:-1]):
        if _may_skip(item) and (later := [one for one in items[at + 1 :] if _is_plain_test(one)]):
            # a condition that skips the row too doesn't exclude it
            passes = " and ".join(f"(({one.truth}) or skipped.row is e and skipped.may_pass())" for one in later)
            recheck = f"skipped.row is e and skipped.retract() and {passes} and skipped.confirm(e)"
            if _is_inequality(item.comparison):
                # With <>, it is the rows that pass which may have the wrong type.
                truths[at] = f"({item.truth}) and (({recheck}) or True)"
            else:
                truths[at] = f"({item.truth}) or {recheck}"
    return truths


def _is_inequality(comparison: Comparison | None) -> bool:
    """Return whether a comparison is ``<>`` or NOT IN."""
    kinds = ((pb.OP_NE, False), (pb.OP_IN, True))
    return comparison is not None and (comparison.operator, comparison.is_negated) in kinds


def _may_skip(item: Item) -> bool:
    """Return whether a condition passes the current row to a function that can count it as skipped."""
    return "skipped, e" in item.truth


def _is_plain_test(item: Item) -> bool:
    """Return whether a condition only compares columns, fields or their types with constants."""
    if item.node is None:
        return False
    for node in walk([item.node], lambda one: one.op in _CONNECTIVES):
        if node.op in _CONNECTIVES:
            continue
        if node.op not in _PLAIN_TESTS or not _is_column_or_type(node.children[0]):
            return False
        if any(operand.op != pb.OP_CONSTANT for operand in node.children[1:]):
            return False
    return True


def _is_column_or_type(node: Node) -> bool:
    if node.op == pb.OP_CALL and node.name in _TYPE_FUNCTIONS:
        return all(argument.op == pb.OP_COLUMN for argument in node.children)
    return node.op == pb.OP_COLUMN


def _comparison(op: int, operands: Sequence[Item], *, is_negated: bool = False) -> Comparison | None:
    """Describe an operator for the typed tree, if it compares its first operand with constants. Call ``meet`` first."""
    subject, *others = operands
    constants = [item.known for item in others if item.known is not None]
    if subject.known is not None or len(constants) < len(others):
        return None
    return Comparison(op, subject.type, constants, is_negated)


def compare(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    op: int = step.op
    a, b = meet(builder, operands, is_ordered=op in _ORDERINGS)
    comparison = _comparison(_MIRRORED[op], (b, a)) if a.is_constant else _comparison(op, (a, b))
    if op in _ORDERINGS:
        a, b = own_order.comparable(builder, (a, b))
    if a.is_constant and not b.is_constant:
        # put the constant on the right side of the comparison, because a notice about skipped rows shows the type of
        # the left side
        a, b, op = b, a, _MIRRORED[op]
    operator = _ORDERINGS[op][0] if op in _ORDERINGS else "="
    path = EVERYWHERE
    if op != pb.OP_NE and a.is_key and b.known is not None and b.type.only is not Type.TIMESTAMP:
        path = builder.constants.derive(partial(access_path.compared, operator), b.known)
    refuse_mismatch(builder, a, [b])
    # the notice about skipped rows reports a wrong ordering, unless that is computed before any row is read
    is_reported = op in _ORDERINGS and not a.is_constant and builder.shows_notices
    wrong = None if is_reported else mismatch(builder, a, [b])
    if op == pb.OP_NE:
        refuse(builder, wrong)
    if op == pb.OP_NE or (op in _ORDERINGS and builder.shows_notices):
        wrong = None

    if op in _ORDERINGS:
        check = doubts.ordering(builder, op, (a, b))
    else:
        check = doubts.equality(builder, (a, b), is_negated=op == pb.OP_NE)

    (a, b), checked = doubts.computed(builder, op, (a, b), is_negated=op == pb.OP_NE)

    def call(left: str, *, is_condition: bool = False) -> str:
        first, variable = _kept(builder, check, left)
        both = arguments(builder, (a, b), first)
        if op in _ORDERINGS:
            function = untyped.ordering(builder, _ORDERINGS[op][1], (a, b), is_condition=is_condition)
            return checked(check.format(f"{function}({both}, skipped, {row_of(builder, a)})", variable))
        equal = checked(check.format(f"equal({both})", variable))
        return equal if op == pb.OP_EQ else f"negation({equal})"

    depth, same = deepest((a, b), 5), str if b.kind is Quoted else b.kind
    may_be_date = checked is not str or (op not in _ORDERINGS and doubts.reads_times(builder, a, [b]))
    if (same is not int and same is not str) or may_be_date:
        test = f"({call(a.code, is_condition=True)} is True)" if op in _ORDERINGS else ""
        return Item(call(a.code), depth, TRUTH_TYPE, path, test=test, mismatch=wrong, comparison=comparison)
    # compare values of the same type directly in Python, because this is faster than a function call
    python = "!=" if op == pb.OP_NE else "==" if op == pb.OP_EQ else operator
    is_timed = op in _ORDERINGS and check != "{0}"
    left = builder.name("t")
    direct = check.format(f"{left} {python} {b.code}", left) if is_timed else f"{left} {python} {b.code}"
    if_same = f"{direct} if type({left} := {a.unconverted or a.code}) is {same.__name__}"
    other = f"{builder.bind(spelt_number)}({left})" if a.unconverted else left
    test = f"({if_same} else {call(other, is_condition=True)} is True)"
    code = f"({if_same} else {call(other)})"
    return Item(code, depth, TRUTH_TYPE, path, test=test, mismatch=wrong, comparison=comparison)


def _kept(builder: Builder, check: str, code: str) -> tuple[str, str]:
    """Return the code of an operand, and a variable that has its value afterwards if a check of ``doubts`` needs it."""
    if check == "{0}" or code.isidentifier():
        return code, code
    variable = builder.name("t")
    return f"({variable} := {code})", variable


def equality(
    builder: Builder, function: str, operands: Sequence[Item], first: str = "", *, negated: bool = False
) -> str:
    """Return the code that calls ``equal``, ``among`` or ``same`` with operands after ``meet``. ``first`` replaces the
    code of the first operand."""
    if len(operands) == 2 and operands[0].is_constant and not first:
        operands = operands[::-1]
    check = doubts.equality(builder, operands, is_negated=negated)
    if first:
        operands = [replace(operands[0], code=first), *operands[1:]]
    operands, checked = doubts.computed(builder, pb.OP_EQ, operands, is_negated=negated)
    first = operands[0].code
    # a long list is computed in other functions, whose variables are not visible here
    first, variable = _kept(builder, check, first) if len(operands) <= PIECE else (first, first)
    return checked(check.format(f"{function}({arguments(builder, operands, first)})", variable))


def refuse_mismatch(builder: Builder, subject: Item, others: Sequence[Item]) -> None:
    """Raise 42883 if the type of a column or expression shows that it can never match one of the others."""
    # The PostgreSQL port has checked the types already, and its catalog compares some that KVQL stores differently.
    dialect = builder.rules.dialect
    is_new_definition = builder.call is not None and dialect.reads_spelt_values and not builder.is_stored
    refuses = (builder.may_refuse or is_new_definition) and builder.reports_slips and dialect.has_editions
    for other in others if refuses else ():
        if can_be_equal(subject, other) or (subject.is_constant and other.is_constant):
            continue
        if _adds_string(subject) or _adds_string(other):
            continue
        error = never_equal(subject, other)
        text, number = (subject, other) if subject.type.only is Type.TEXT else (other, subject)
        if text.type.only is Type.TEXT and not text.is_constant and number.types <= NUMBERS:
            as_number = f"to compare numbers, use TRY_CAST({untyped.text_of(text)} AS numeric)"
            as_string = (
                "put the number in single quotes" if number.is_constant else f"use {untyped.text_of(number)}::text"
            )
            error.hint = f"{as_number}; to compare strings, {as_string}"
        raise error


def _adds_string(item: Item) -> bool:
    """Return whether an operand such as ``n + 'x'`` only has its type because the string may be an interval."""
    node = item.node
    if node is None or node.op not in (pb.OP_ADD, pb.OP_SUBTRACT):
        return False
    return any(one.op == pb.OP_CONSTANT and one.value_type is str for one in node.children)


def refuse(builder: Builder, wrong: Error | None) -> None:
    """Raise the error for a comparison that is never TRUE, if its opposite chooses pairs to change or to watch."""
    if wrong is not None and (builder.writes or not builder.shows_notices) and builder.clause == "WHERE":
        raise wrong


def distinct(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    a, b = meet(builder, operands)
    refuse_mismatch(builder, a, [b])
    wrong = mismatch(builder, a, [b])
    comparison = _comparison(step.op, (a, b), is_negated=bool(step.flags & NEGATED))
    code = equality(builder, "same", (a, b), negated=not step.flags & NEGATED)
    if step.flags & NEGATED:
        return Item(code, deepest((a, b), 4), TRUTH_TYPE, mismatch=wrong, comparison=comparison)
    refuse(builder, wrong)
    return Item(f"(not {code})", deepest((a, b), 5), TRUTH_TYPE, comparison=comparison)


def between(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    operands = meet(builder, operands, is_ordered=True)
    comparison = _comparison(pb.OP_BETWEEN, operands)
    value, low, high = operands = [*own_order.comparable(builder, operands)]
    path = EVERYWHERE
    if value.is_key and low.known is not None and high.known is not None and not depends_on_row(operands):
        path = builder.constants.derive(access_path.between, low.known, high.known)
    refuse_mismatch(builder, value, (low, high))
    is_reported = not value.is_constant and builder.shows_notices
    wrong = None if is_reported else mismatch(builder, value, (low, high))
    check = doubts.ordering(builder, pb.OP_BETWEEN, operands, is_negated=bool(step.flags & NEGATED))
    operands, checked = doubts.computed(builder, pb.OP_BETWEEN, operands, is_negated=bool(step.flags & NEGATED))
    first, variable = _kept(builder, check, operands[0].code)
    given = f"{arguments(builder, operands, first)}, skipped, {row_of(builder, value)}"

    def call(*, is_condition: bool) -> str:
        function = untyped.ordering(builder, "between", operands, is_condition=is_condition)
        return checked(check.format(f"{function}({given})", variable))

    code = call(is_condition=False)
    test = f"({call(is_condition=True)} is True)"
    return _negated(
        step, Item(code, deepest(operands, 4), TRUTH_TYPE, path, test=test, mismatch=wrong, comparison=comparison)
    )


def _group_keys(*values: Any) -> frozenset[Hashable]:
    return frozenset([group_key(value) for value in meanings(values) if value is not None])


def in_(builder: Builder, step: pb.Step, operands: list[Item], *, is_from_array: bool = False) -> Item:
    """Translate IN. With ``is_from_array``, the items are those of the constant array after ANY or ALL."""
    if len(operands) < 2:
        raise malformed("IN requires at least one item")
    operand, *items = operands = meet(builder, operands)
    comparison = _comparison(pb.OP_IN, operands)
    is_single_json = len(items) == 1 and items[0].is_given and items[0].kind is Json
    if is_single_json and not is_from_array and operand.type.only is not Type.JSON:
        _refuse_single_array(builder, items[0])
    refuse_mismatch(builder, operand, items)
    wrong = mismatch(builder, operand, items)
    if step.flags & NEGATED:
        refuse(builder, wrong)
    elif any(can_be_equal(operand, item) for item in items):
        wrong = None
    depth, is_negated = deepest(operands, 5), bool(step.flags & NEGATED)
    constants = [i.known for i in items if i.known is not None]
    if len(constants) < len(items) or operand.kind is Quoted:
        code = equality(builder, "among", operands, negated=is_negated)
        return _negated(step, Item(code, depth, TRUTH_TYPE, mismatch=wrong, comparison=comparison))
    keys = builder.variable(builder.constants.derive(_group_keys, *constants))
    check, path = doubts.equality(builder, operands, is_negated=is_negated), EVERYWHERE
    (kept, *_), checked = doubts.computed(builder, pb.OP_EQ, operands, is_negated=is_negated)
    searched, variable = _kept(builder, check, kept.code)
    if Type.TEXT in operand.types and any(i.type.only is Type.TIMESTAMP for i in items):
        searched, builder.reads_times = f"as_time({searched}, skipped, {row_of(builder, operand)})", True
    elif operand.is_key:
        path = builder.constants.derive(access_path.texts, *constants)
    code = check.format(f"among_keys({searched}, {keys}, {any(i.kind is type(None) for i in items)})", variable)
    return _negated(step, Item(checked(code), depth, TRUTH_TYPE, path, mismatch=wrong, comparison=comparison))


def _refuse_single_array(builder: Builder, item: Item) -> None:
    """Raise 42883 for ``x IN (?)`` with a list as the parameter, which would compare x with the whole list."""
    assert item.known is not None
    if builder.may_refuse and builder.reports_slips and builder.constants.derive(is_array, item.known).value:
        raise errors.error(
            errors.UNKNOWN_FUNCTION,
            "the IN list contains a single array, which would be compared as a whole",
            hint="to search the array, replace IN with = ANY, and NOT IN with <> ALL; to compare it as a whole, use =",
        )


def starts_with(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    a, b = operands
    path = EVERYWHERE
    _searched(builder, a, "^=", b)
    if a.is_key and b.known is not None and b.kind is str:
        path = builder.constants.derive(partial(access_path.prefix, exact=True), b.known)
    code = f"starts_with({a.code}, {b.code}, skipped, {row_of(builder, a)})"
    return _negated(step, Item(code, deepest(operands), TRUTH_TYPE, path))


def _searched(builder: Builder, operand: Item, operator: str, pattern: Item) -> None:
    """Remember a text search in a form that also searches values of other types, such as ``value::text LIKE 'a%'``. If
    the search skips values that are not TEXT, a hint suggests this form."""
    if not operand.names_key:  # a key is always TEXT, so a search in keys skips no rows
        builder.pattern = pattern.known if pattern.kind is str else None
        builder.searched = f"{name_of(operand) or 'value'}::text {operator}"


def like(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    operand, pattern, *rest = operands
    # raise the estimated time, because LIKE can be slow: a pattern with _ is compared character by character
    builder.extra += 100
    insensitive = bool(step.flags & INSENSITIVE)
    _searched(builder, operand, "ILIKE" if insensitive else "LIKE", pattern)
    escape = rest[0] if step.flags & HAS_ESCAPE else builder.constant("\\")
    depth = deepest(operands)
    if pattern.known is None or escape.known is None:
        code = (
            f"like({operand.code}, {pattern.code}, {escape.code}, {insensitive}, skipped, {row_of(builder, operand)})"
        )
        return _negated(step, Item(code, depth, TRUTH_TYPE))
    if type(None) in (pattern.kind, escape.kind):
        return builder.constant(None, Type.BOOLEAN)
    if pattern.kind is not str or escape.kind is not str:
        raise operators.no_operator("LIKE", "", pattern.value)
    builder.extra += len(pattern.known.peek()) // 4
    constants = builder.constants
    compiled = constants.derive(_ilike if insensitive else _like, pattern.known, escape.known)
    path = constants.derive(like_path, compiled, pattern.known) if operand.is_key and not insensitive else EVERYWHERE
    test = builder.variable(constants.derive(attrgetter("matches"), compiled))
    code = f"matches({operand.code}, {test}, skipped, {row_of(builder, operand)})"
    return _negated(step, Item(code, depth, TRUTH_TYPE, path))


def _like(pattern: str, escape: str) -> Like:
    return compiled_like(pattern, escape, False)


def _ilike(pattern: str, escape: str) -> Like:
    return compiled_like(pattern, escape, True)


def match(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    """Translate a search for a regular expression to Python code. Its operator is ``~``, ``~*``, ``!~`` or ``!~*``."""
    operand, pattern = operands
    builder.extra += 10
    insensitive = bool(step.flags & INSENSITIVE)
    _searched(builder, operand, "~*" if insensitive else "~", pattern)
    pattern = calls.marked_pattern(builder, pattern)
    if not pattern.is_constant:
        code = f"match({operand.code}, {pattern.code}, {insensitive}, skipped, {row_of(builder, operand)})"
        return _negated(step, Item(code, deepest(operands), TRUTH_TYPE))
    if pattern.value is None:
        return builder.constant(None, Type.BOOLEAN)
    if type(pattern.value) is not str:
        raise operators.no_operator("~", "", pattern.value)
    compiled = for_operator(pattern.value, insensitive)
    builder.extra += compiled.size // 10
    test = builder.bind(compiled)
    code = f"matches({operand.code}, {test}, skipped, {row_of(builder, operand)})"
    return _negated(step, Item(code, deepest(operands), TRUTH_TYPE))


def not_(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    (a,) = operands
    refuse(builder, a.mismatch)
    test = f"({a.code} is False)" if a.type.only is Type.BOOLEAN else ""
    return Item(f"negation({a.code})", a.depth + 1, TRUTH_TYPE, test=test)


def is_null(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    (a,) = operands
    code = f"({a.code} is {'not ' if step.flags & NEGATED else ''}None)"
    return Item(code, a.depth + 1, TRUTH_TYPE, test=code)


def is_missing(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    """Translate IS MISSING to Python code. Only fields of JSON values can be missing. Everything else exists, even if
    it is NULL."""
    (a,) = operands
    code = f"({a.raw or 'None'} is {'not ' if step.flags & NEGATED else ''}MISSING)"
    return Item(code, a.depth + 1, TRUTH_TYPE, test=code)


def condition_of(builder: Builder, where: pb.Expression, base: int) -> tuple[Path, str]:
    """Translate the condition of WHERE. Return the keys of the pairs to read, and the Python code that checks the
    condition for each of these pairs. The code is empty if all of them satisfy the condition. ``base`` is the number of
    operators and operands that come before WHERE in the statement."""
    builder.clause, builder.defers = "WHERE", False
    test = builder.program(where, base)
    truth = f"skipped.chooses({test.truth})" if builder.defers else test.truth
    builder.defers = None
    try:
        if test.mismatch is not None and not builder.shows_notices:
            raise test.mismatch
        if test.is_constant:
            return FULL if operators.boolean(test.value) else access_path.EMPTY, ""
        return test.path.value, "" if test.path.value.exact else truth
    except Error as e:
        e.item, e.part = base + 1, pb.PART_STEP
        raise


def like_path(compiled: Like, pattern: str) -> Path:
    """Return the keys that can match a LIKE pattern, for example all keys that start with ``user:`` for
    ``'user:%'``."""
    if compiled.exact is not None:
        return access_path.point(compiled.exact)
    only_prefix = pattern == compiled.prefix + "%"
    return access_path.prefix(compiled.prefix, exact=only_prefix) if compiled.prefix else FULL


HANDLERS: Final[dict[int, Callable[[Any, pb.Step, list[Item]], Item]]] = {
    pb.OP_AND: logic, pb.OP_OR: logic, pb.OP_NOT: not_, pb.OP_IS_NULL: is_null, pb.OP_IS_MISSING: is_missing,
    pb.OP_DISTINCT: distinct, pb.OP_BETWEEN: between, pb.OP_IN: in_,
    pb.OP_STARTS_WITH: starts_with, pb.OP_LIKE: like, pb.OP_MATCH: match,
    **dict.fromkeys((pb.OP_EQ, pb.OP_NE, *_ORDERINGS), compare),
}  # fmt: skip
