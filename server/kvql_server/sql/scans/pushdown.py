"""Let an engine whose pairs are on other machines leave out those that a condition rejects (``engines.peers``).

Only the leading comparisons of an AND are passed on, because a later one is not evaluated, and so causes no notice or
error, if an earlier one is false. The statement evaluates its whole condition again.
"""

from __future__ import annotations

from typing import Final, Literal

from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type, literal
from kvql_server.engines.peers import Grouping, Test
from kvql_server.sql.expressions import own_order
from kvql_server.sql.expressions.fields import shown
from kvql_server.sql.expressions.index_predicates import Condition, has_time
from kvql_server.sql.expressions.library import casts
from kvql_server.sql.expressions.library.operand_coercion import OF_FIELD, Quoted, Types

_CONSTANTS_MAX, _TESTS_MAX = 1000, 8
_OPERATORS: Final[dict[int, tuple[Literal["in", "lt", "lte", "gt", "gte"], ...]]] = {
    pb.OP_EQ: ("in",), pb.OP_IN: ("in",), pb.OP_LT: ("lt",), pb.OP_LE: ("lte",), pb.OP_GT: ("gt",), pb.OP_GE: ("gte",),
    pb.OP_BETWEEN: ("gte", "lte"),
}  # fmt: skip
_SIGNS: Final = {"in": "=", "lt": "<", "lte": "<=", "gt": ">", "gte": ">="}
_DECLARED: Final = {int: {Type.INTEGER}, str: {Type.TEXT}}


class Pushed(NamedTuple):
    """The part of a statement that the engine carries out. ``is_whole`` says that the tests are all of WHERE."""

    tests: tuple[Test, ...] = ()
    is_whole: bool = True
    by: Grouping | None = None

    def described(self) -> str:
        """Return the words that EXPLAIN adds to the stage that reads."""
        work = [f"filter {' AND '.join(map(_shown, self.tests))}"] if self.tests else []
        if self.by is not None:
            work.append(f"group by {', '.join([shown((name,)) for name in self.by.by])}" if self.by.by else "aggregate")
        return f"; the shards {' and '.join(work)}"


def _shown(test: Test) -> str:
    constants = ", ".join(map(literal, test.constants))
    return shown((test.field,)) + (
        f" IN ({constants})" if test.constants[1:] else f" {_SIGNS[test.operator]} {constants}"
    )


def is_copied(path: tuple[str, ...], types: Types, *kinds: type) -> bool:
    """Return whether the engine may know a field, and the query reads its values of these types as they are stored."""
    return (
        len(path) == 1 and path[0].isidentifier() and (types == OF_FIELD or any(types == _DECLARED[k] for k in kinds))
    )


def of_condition(where: Condition) -> Pushed | None:
    """Return the tests with which a condition begins, or None if it begins with something else."""
    tests: list[Test] = []
    for one in where.written:
        values = [where.constants[at] for at in one.places] if one and one.operator in _OPERATORS else []
        # a test lets values of other types pass, so it needs only the first meaning of a quoted constant
        constants = tuple([str(value) if type(value) is Quoted else value for value in values])
        kinds = set(map(type, constants))
        is_plain = kinds in ({int}, {str}) and len(tests) < _TESTS_MAX
        if (
            one is None
            or not is_plain
            or one.field.as_json
            or len(constants) > _CONSTANTS_MAX
            or (_OPERATORS[one.operator] != ("in",) and own_order.sortable(one.field.type))
            or casts.normal_when_read(one.field.type.declared, where.rules)
            or not is_copied(one.field.path, one.field.type.stored, *kinds)
            or (one.field.type.stored == OF_FIELD and has_time(constants))  # the engine would compare strings
        ):
            return Pushed(tuple(tests), is_whole=False) if tests else None
        operators = _OPERATORS[one.operator]
        parts = [constants] if len(operators) == 1 else [(constant,) for constant in constants]
        tests += [Test(one.field.path[0], *both) for both in zip(operators, parts, strict=True)]
    return Pushed(tuple(tests))
