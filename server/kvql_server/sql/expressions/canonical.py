"""Decide whether two typed expressions mean the same, by giving each its *canonical form*.

Expression indexes, partial indexes and the targets of ON CONFLICT are all matched in this way. These conditions have
one form, because the binder has folded their constants and found the casts transparent::

    status IN ('new', 'open')
    orders.status::text = ANY (ARRAY['open'::varchar, 'new'::varchar]::text[])

Bind both expressions under the same rules, since the form doesn't record them.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from decimal import Decimal
from operator import eq, ge, gt, le, lt, ne
from typing import Any, Final

from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.sql.expressions.code_fragments import AS_WRITTEN, EVERY, NEGATED, Comparison, Item
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.indexable_columns import family_of
from kvql_server.sql.expressions.library import arrays, functions, operand_coercion
from kvql_server.sql.expressions.library.operand_coercion import Quoted
from kvql_server.sql.expressions.library.ordering import group_key
from kvql_server.sql.expressions.scope import Scope
from kvql_server.sql.expressions.trees import reduced, spelling_of
from kvql_server.sql.expressions.typed_tree import TypedNode

_DEPTH_MAX: Final = 200
"""No index has a deeper expression. The limit matters because Python compares nested tuples recursively."""
_CONVERSION: Final = -1
"""The operator in the form of an implicit cast."""
_TESTS: Final[dict[int, Any]] = {pb.OP_EQ: eq, pb.OP_NE: ne, pb.OP_LT: lt, pb.OP_LE: le, pb.OP_GT: gt, pb.OP_GE: ge}
_STRICT: Final = frozenset({*_TESTS, pb.OP_IN, pb.OP_BETWEEN, pb.OP_LIKE, pb.OP_MATCH})
"""The operators that are never TRUE if their first operand is NULL."""


class Form(NamedTuple):
    """The canonical form of an expression. ``detail`` is the name, type or value that the operator needs."""

    op: int
    detail: Any = None
    operands: tuple[Form, ...] = ()
    flags: int = 0
    depth: int = 0


def column(name: str, path: tuple[str, ...]) -> Form:
    """Return the form of ``key`` or ``value``, or of a field of the value."""
    return Form(pb.OP_COLUMN, (name, path))


def not_null(operand: Form) -> Form:
    return _operator(pb.OP_IS_NULL, None, [operand], NEGATED)


def _operator(op: int, detail: Hashable, operands: Sequence[Form], flags: int = 0) -> Form:
    depth = 1 + max([one.depth for one in operands], default=0)
    return Form(op, detail, tuple(operands), flags, depth) if depth <= _DEPTH_MAX else Form(op, object())


class Forms:
    """Computes canonical forms. ``value_of`` reads a constant, so a prepared statement can pass its current values.

    With ``is_loose``, 1 and 1.0 are the same everywhere, and so are ``x`` and ``x = TRUE``. That is enough to find the
    index that a user names, but not to read an index in place of an expression."""

    def __init__(
        self, scope: Scope, value_of: Callable[[Known[Any]], Any] = Known.peek, *, is_loose: bool = False
    ) -> None:
        self._scope = scope
        self._value_of = value_of
        self._is_loose = is_loose
        self._known: dict[TypedNode, Form] = {}

    def of(self, root: TypedNode) -> Form:
        return reduced(root, self._remembered, lambda one: one.constant is None and one not in self._known)

    def _remembered(self, typed: TypedNode, operands: list[Form]) -> Form:
        if typed not in self._known:
            self._known[typed] = self._form(typed, operands)
        return self._known[typed]

    def _form(self, typed: TypedNode, operands: list[Form]) -> Form:
        node = typed.node
        if typed.constant is not None:
            return self._constant(typed.item)
        if typed.op == pb.OP_COLUMN:
            found = self._scope.find(node.parts) if node.reference is None else node.reference.found
            return column(found.clock or found.column, found.path)
        if typed.op == pb.OP_FIELD and operands[0].op == pb.OP_COLUMN:
            name, path = operands[0].detail
            return column(name, (*path, node.name))
        if typed.cast is not None:
            # an index lacks the rows for which its cast has failed
            is_ignored = typed.cast.is_transparent and (self._is_loose or not typed.cast.can_fail)
            return operands[0] if is_ignored else _operator(typed.op, typed.cast.target, operands[:1])

        arguments = typed.arguments
        beside_json = any(Type.JSON in one.types for one in arguments)
        for at, (child, argument) in enumerate(zip(typed.children, arguments, strict=True)):
            if argument.is_constant:
                operands[at] = self._constant(argument, beside_json=beside_json)
            elif argument.type.declared not in (None, child.type.declared):
                operands[at] = _operator(_CONVERSION, argument.type.declared, [operands[at]])
        if typed.comparison is not None:
            return self._comparison(typed.comparison, operands[typed.children.index(typed.subject)])
        flags = node.step.flags & ~AS_WRITTEN
        is_membership = typed.op == pb.OP_ANY and (node.step.argument, flags) in ((pb.OP_EQ, 0), (pb.OP_NE, EVERY))
        if self._is_loose and is_membership and operands[-1].op == pb.OP_JSON_ARRAY:
            return _operator(pb.OP_IN, None, [operands[0], *operands[-1].operands], NEGATED if flags else 0)
        return _operator(typed.op, _detail_of(typed), operands, flags)

    def _constant(self, item: Item, *, beside_json: bool = False) -> Form:
        assert item.known is not None
        value = self._value_of(item.known)
        if self._is_loose:  # an operator such as #> reads '{a,b}' as an array by itself
            return _compared((arrays.texts_in(value) or value) if type(value) is str else value)
        # beside JSON, the literal '[1]' can mean an array, but '[1]'::text can't
        is_ambiguous = (
            beside_json and item.is_given and type(value) is str and operand_coercion.as_member(value) is not value
        )
        return Form(pb.OP_CONSTANT, (type(value), spelling_of(value), family_of(item.type) or item.type, is_ambiguous))

    def _comparison(self, comparison: Comparison, subject: Form) -> Form:
        op = comparison.operator
        values = list(map(self._value_of, comparison.constants))
        if self._is_loose and op in (pb.OP_EQ, pb.OP_NE) and type(values[0]) is bool:
            return subject if values[0] == (op == pb.OP_EQ) else _operator(pb.OP_NOT, None, [subject])
        flags = NEGATED if comparison.is_negated else 0
        if self._is_loose:
            values = [str(value) if type(value) is Quoted else value for value in values]
        constants = list(map(_compared, values))
        if op in (pb.OP_EQ, pb.OP_IN):
            return _operator(pb.OP_IN, frozenset(constants), [subject], flags)
        return _operator(op, None, [subject, *constants], flags)


def _compared(value: Any) -> Form:
    """Return the form of a constant that is only compared, so that 1 is the same as 1.0."""
    if type(value) is Quoted:
        return Form(pb.OP_CONSTANT, (Quoted, str(value), value.is_loose))
    is_number = type(value) in (int, Decimal, float) and value == value  # false for NaN
    return Form(pb.OP_CONSTANT, (group_key(value), value if is_number else None))


def _detail_of(typed: TypedNode) -> Hashable:
    node = typed.node
    if typed.op == pb.OP_ANY:
        return node.step.argument
    function = functions.find(node.name) if typed.op == pb.OP_CALL else None
    if isinstance(function, functions.Scalar):
        return function.identity([child.type for child in typed.children])
    return node.name or None


def implies(known: Form, wanted: Form) -> bool:
    """Return whether one condition is TRUE for each row for which another is. False can also mean "not proven"."""
    if known == wanted:
        return True
    if wanted.op == pb.OP_AND:
        return all(implies(known, one) for one in wanted.operands)
    if known.op == pb.OP_OR:
        return all(implies(one, wanted) for one in known.operands)
    if known.op == pb.OP_AND and any(implies(one, wanted) for one in known.operands):
        return True
    if wanted.op == pb.OP_OR:
        return any(implies(known, one) for one in wanted.operands)
    if known.op not in _STRICT or known.operands[:1] != wanted.operands[:1]:
        return False
    if wanted == not_null(known.operands[0]):
        return True
    if values := _listed(known):
        return all(value in _listed(wanted) or _satisfies(value, wanted) for value in values)
    signs = {known.op, wanted.op}
    is_one_side = signs <= {pb.OP_GT, pb.OP_GE} or signs <= {pb.OP_LT, pb.OP_LE}
    return is_one_side and _satisfies(known.operands[1], wanted)


def _listed(condition: Form) -> frozenset[Form]:
    """Return the constants after ``=`` or IN. Other conditions have none."""
    return frozenset(condition.detail or ()) if condition.op == pb.OP_IN and not condition.flags else frozenset()


def _satisfies(value: Form, wanted: Form) -> bool:
    """Return whether a constant passes a comparison with another one. Only numbers are known to have one order."""
    if wanted.op not in _TESTS:
        return False
    numbers = [one.detail[1] if one.op == pb.OP_CONSTANT else None for one in (value, wanted.operands[1])]
    return all(type(one) in (int, Decimal, float) for one in numbers) and bool(_TESTS[wanted.op](*numbers))
