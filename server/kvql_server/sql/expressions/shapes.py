"""Compare expressions on one row by their meaning, to find the index that the target of ON CONFLICT names.

The *shape* of an expression is the same for its usual spellings: with or without the table's name, and with the casts
that ``pg_dump`` adds.
"""

from __future__ import annotations

import re
from decimal import Decimal
from functools import partial
from operator import eq, ge, gt, le, lt, ne
from typing import Any, Final

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.sql_types import find
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions.decoding import tree_of
from kvql_server.sql.expressions.items import AS_WRITTEN, EVERY, NEGATED
from kvql_server.sql.expressions.library.arrays import is_array, items_of
from kvql_server.sql.expressions.library.ordering import group_key
from kvql_server.sql.expressions.partial import STEPS_MAX, Term
from kvql_server.sql.expressions.restrictions import MIRRORED
from kvql_server.sql.expressions.scope import Scope
from kvql_server.sql.expressions.trees import QUERIES, Node, reduced

_CONSTANT: Final = "constant"
_NUMBER: Final = re.compile(r"-?[0-9]{1,40}(?:\.[0-9]{1,40})?")
_TESTS: Final[dict[int, Any]] = {pb.OP_EQ: eq, pb.OP_NE: ne, pb.OP_LT: lt, pb.OP_LE: le, pb.OP_GT: gt, pb.OP_GE: ge}
_STRICT: Final = frozenset({*_TESTS, pb.OP_IN, pb.OP_BETWEEN, pb.OP_LIKE, pb.OP_MATCH})


def of(expression: pb.Expression, scope: Scope) -> Term:
    if count_steps(expression) > STEPS_MAX:
        raise errors.error(
            errors.TOO_COMPLEX, f"a target of ON CONFLICT has at most {STEPS_MAX} operators and operands"
        )
    return reduced(tree_of(expression), partial(_shape, scope))


def _constant(value: Any) -> Term:
    is_number = type(value) in (int, Decimal)
    compared = value if is_number else group_key(value)
    truth = value if type(value) is bool else None
    return _CONSTANT, is_number, compared, truth


def _shape(scope: Scope, node: Node, children: list[Term]) -> Term:
    op, flags = node.op, node.step.flags & ~AS_WRITTEN
    if op in QUERIES:
        raise errors.error(errors.NOT_SUPPORTED, "cannot use subquery in index expression")
    if op == pb.OP_CONSTANT:
        if node.step.flags & AS_WRITTEN and is_array(node.value):
            return pb.OP_JSON_ARRAY, 0, "", *map(_constant, items_of(node.value) or ())
        return _constant(node.value)
    if op == pb.OP_COLUMN:
        found = scope.find(node.parts)
        return found.column, found.path
    if op == pb.OP_FIELD and children[0][0] == "value":
        return "value", (*children[0][1], node.name)
    if op == pb.OP_CAST:
        sql = find(node.name)
        if sql is not None and sql.category == "N" and (number := _quoted_number(children)) is not None:
            return _constant(number)
        if len(children) == 1 and sql is not None and _keeps(sql.stored, children[0], scope):
            return children[0]
        return op, 0, node.name if sql is None else sql.name, *children
    if op == pb.OP_ANY:
        is_list = children[-1][0] == pb.OP_JSON_ARRAY and len(children) == 2
        if is_list and (node.step.argument, flags) in ((pb.OP_EQ, 0), (pb.OP_NE, EVERY)):
            return pb.OP_IN, NEGATED if flags else 0, "", children[0], *children[1][3:]
        return op, flags, node.step.argument, *children
    if op in MIRRORED and children[0][0] == _CONSTANT:
        op, children = MIRRORED[op], children[::-1]
    if op in (pb.OP_EQ, pb.OP_NE) and children[1][0] == _CONSTANT and children[1][3] is not None:
        return children[0] if children[1][3] == (op == pb.OP_EQ) else (pb.OP_NOT, 0, "", children[0])
    return op, flags, node.name if op in (pb.OP_CALL, pb.OP_FIELD, pb.OP_EACH_FIELD) else "", *children


def _quoted_number(operands: list[Term]) -> Decimal | None:
    """Return the number in a cast such as ``'-1'::integer``, which is how PostgreSQL prints negative and large ones."""
    if len(operands) != 1 or operands[0][0] != _CONSTANT:
        return None
    text = operands[0][2]
    return Decimal(text) if type(text) is str and _NUMBER.fullmatch(text) else None


def _keeps(stored: Type, operand: Term, scope: Scope) -> bool:
    """Return whether a cast only names the type of constants, or makes a text of a text."""
    if operand[0] == _CONSTANT:
        return True
    if operand[0] == pb.OP_JSON_ARRAY:
        return all(item[0] == _CONSTANT for item in operand[3:])
    texts = [("value", (one.name,)) for one in scope.fields if one.type in ("text", "varchar", "character varying")]
    return stored is Type.TEXT and operand in texts


def implies(known: Term, wanted: Term) -> bool:
    """Return whether one condition is TRUE for each row for which another is. False can also mean "not proven"."""
    if known == wanted:
        return True
    if wanted[0] == pb.OP_AND:
        return all(implies(known, one) for one in wanted[3:])
    if known[0] == pb.OP_OR:
        return all(implies(one, wanted) for one in known[3:])
    if known[0] == pb.OP_AND and any(implies(one, wanted) for one in known[3:]):
        return True
    if wanted[0] == pb.OP_OR:
        return any(implies(known, one) for one in wanted[3:])
    if known[0] not in _STRICT or known[3:4] != wanted[3:4]:
        return False
    if wanted[:2] == (pb.OP_IS_NULL, NEGATED):
        return True
    if known[:2] in ((pb.OP_EQ, 0), (pb.OP_IN, 0)):
        return all(_satisfies(one, wanted) for one in known[4:])
    signs = {known[0], wanted[0]}
    is_one_side = signs <= {pb.OP_GT, pb.OP_GE} or signs <= {pb.OP_LT, pb.OP_LE}
    return is_one_side and _satisfies(known[4], wanted)


def _satisfies(value: Term, wanted: Term) -> bool:
    """Return whether a constant passes a comparison with other constants. Only numbers are known to have one order."""
    if value[0] != _CONSTANT:
        return False
    if wanted[:2] in ((pb.OP_EQ, 0), (pb.OP_IN, 0)):
        return value in wanted[4:]
    are_numbers = wanted[0] in _TESTS and value[:2] == wanted[4][:2] == (_CONSTANT, True)
    return are_numbers and bool(_TESTS[wanted[0]](value[2], wanted[4][2]))
