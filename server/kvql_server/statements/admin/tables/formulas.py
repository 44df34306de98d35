"""Check, store, show and compute expressions on the columns of one row: CHECK, generated columns, and USING."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from kvql import errors
from kvql.language.functions import Volatility
from kvql.language.names import VALUE, part
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type, type_of
from kvql_server.catalog.records import Field
from kvql_server.request.time_slices import aside
from kvql_server.sql.costing import costs, count_steps
from kvql_server.sql.expressions import Builder, Scope, encoding
from kvql_server.sql.expressions.code_fragments import INSENSITIVE
from kvql_server.sql.expressions.decoding import decoded, nodes_of, nodes_with, tree_of
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.assigning import assigned
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.functions import Scalar
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, exactly
from kvql_server.sql.expressions.trees import QUERIES, Node, reduced, without_casts
from kvql_server.statements.admin.tables.schema import Schema

STEPS_MAX: Final = 1_000
_BYTES_MAX: Final = 50_000
_INDEX_STEPS_MAX: Final = 30
_INDEX_GROWTH_MAX: Final = 32
_OF_INDEX: Final = "index expression"
_GENERATE: Final = "index a generated column instead: GENERATED ALWAYS AS (…) STORED"


async def stored(
    schema: Schema,
    scope: Scope,
    expression: pb.Expression,
    what: str,
    *,
    field: Field | None = None,
    is_truth: bool = False,
) -> str:
    """Check an expression, and return it as the catalog stores it. Its result must depend only on the row. It is
    assigned to a ``field``, or it is a condition, or neither."""
    if count_steps(expression) > STEPS_MAX or expression.ByteSize() > _BYTES_MAX:
        message = f"{what} is too large (the limits are {STEPS_MAX:,} operators and operands, and {_BYTES_MAX:,} bytes)"
        raise errors.error(errors.TOO_COMPLEX, message)
    for node in nodes_of(expression, with_values=False):
        used = "subquery" if node.op in QUERIES else ""
        if node.op == pb.OP_CALL:
            used = f"{node.name}()" if _changes(node.name, node.step.arity) else ""
        elif node.op == pb.OP_COLUMN and not (found := scope.find(node.parts)).path:
            used = "" if found.column == VALUE and not scope.fields else found.column
        if used:
            hint = "the result must depend only on the columns of the row"
            raise errors.error(errors.NOT_SUPPORTED, f"cannot use {used} in {what}", hint=hint)
    builder = Builder(scope, schema.transaction.time, STEPS_MAX, rules=Rules(schema.dialect, schema.zone))
    builder.clause = f"{what}s"
    item = await aside(schema.call.work, costs([expression]), lambda: builder.program(expression))
    if is_truth and Type.BOOLEAN not in item.types and item.types - {Type.NULL}:
        clause = "WHERE" if what == _OF_INDEX else "CHECK"
        raise errors.error(errors.TYPE_MISMATCH, f"argument of {clause} must be type boolean")
    if schema.dialect.infers_literal_types and (field is not None or is_truth):
        from kvql_server.sql.expressions.postgres.stored_time_literals import pinned

        pin = partial(pinned, builder, expression, field, has_zone=schema.has_zone)
        expression = await aside(schema.call.work, costs([expression]), pin)
    return renamed(encoded(expression), scope, "", "")


def is_volatile(expression: pb.Expression) -> bool:
    """Return whether an expression can have several results in one statement."""
    called = [functions.find(node.name) for node in nodes_of(expression, with_values=False) if node.op == pb.OP_CALL]
    return any(function.volatility is Volatility.VOLATILE for function in filter(None, called))


def _changes(name: str, count: int) -> bool:
    """Return whether a call can have another result for the same arguments."""
    function = functions.find(name)
    return function is not None and (function.volatility is not Volatility.IMMUTABLE or function.reads_clock(count))


async def for_index(schema: Schema, scope: Scope, expression: pb.Expression, *, is_truth: bool = False) -> str:
    """Check an expression of an index. The engine computes it inside each commit, so it must never take long."""
    if not scope.fields:
        raise errors.error(
            errors.NOT_SUPPORTED,
            "expression indexes require a table with declared columns",
            hint="index the field itself",
        )
    if count_steps(expression) > _INDEX_STEPS_MAX:
        message = f"index expression is too complex (the limit is {_INDEX_STEPS_MAX} operators and operands)"
        raise errors.error(errors.TOO_COMPLEX, message, hint=_GENERATE)
    formula = await stored(schema, scope, expression, _OF_INDEX, is_truth=is_truth)
    reduced(tree_of(expression), _growth)
    return formula


def _growth(node: Node, operands: list[float]) -> float:
    """Return how many times longer than the row a result can be. Raise 0A000 for what an index cannot compute."""
    growth = max(operands, default=1)
    function = functions.find(node.name) if node.op == pb.OP_CALL else None
    if node.op in (pb.OP_MATCH, pb.OP_ANY, pb.OP_LIKE) and not _is_quick_search(node):
        raise _refused("this search condition", "computing it could slow down every write")
    if isinstance(function, Scalar):
        # a field of unknown type could be a pattern
        types = [exactly(type_of(one.value)) if one.op == pb.OP_CONSTANT else ANY_TYPE for one in node.children]
        has_pattern = any(one.is_pattern for own in function.fitting(types) for one in own.parameters)
        if function.is_slow or has_pattern:
            raise _refused(node.name, "computing it could slow down every write")
        constants = [one.value for one in node.children]
        growth *= max(1, function.growth(constants) if callable(function.growth) else function.growth)
        if growth > _INDEX_GROWTH_MAX:
            raise _refused(node.name, "its result can be much longer than the row")
    return growth


def _is_quick_search(search: Node) -> bool:
    """Return whether a search has a constant pattern or list, for which its time grows only with the text."""
    if search.op == pb.OP_ANY:
        is_list = all(not one.children for one in map(without_casts, without_casts(search.children[-1]).children))
        is_constant = is_list and without_casts(search.children[-1]).op in (pb.OP_CONSTANT, pb.OP_JSON_ARRAY)
        return is_constant and search.step.argument not in (pb.OP_LIKE, pb.OP_MATCH)
    pattern = without_casts(search.children[1]).value
    if type(pattern) is not str:
        return False
    if search.op == pb.OP_LIKE:  # Python itself must search for a piece with _ between two %
        return not any("_" in piece for piece in pattern.split("%")[1:-1])
    from kvql_server.sql.expressions.library import pattern_rules

    return pattern_rules.is_quick(pattern, bool(search.step.flags & INSENSITIVE))


def _refused(what: str, why: str) -> errors.Error:
    return errors.error(errors.NOT_SUPPORTED, f"cannot use {what} in index expression", hint=f"{why}; {_GENERATE}")


def columns_in(formula: str, scope: Scope) -> tuple[str, ...]:
    """Return the columns that a stored expression reads."""
    paths = [scope.find(node.parts).path for node in nodes_with(decoded(formula), (pb.OP_COLUMN,))]
    return tuple(dict.fromkeys([path[0] for path in paths if path]))


def renamed(formula: str, scope: Scope, old: str, new: str) -> str:
    """Return a stored expression with another name for a column, and without the name of the table."""
    return with_names(formula, scope, {old: new})


def with_names(formula: str, scope: Scope, names: Mapping[str, str]) -> str:
    """Do the same as ``renamed`` for several columns at once."""

    def parts(written: Sequence[str]) -> Sequence[str]:
        path = scope.find(written).path
        if path and not scope.fields and len(written) > 1:
            # in a copy, the first step of a path could be the name of the namespace
            return [VALUE, *map(part, path)]
        if not path or not scope.declares(path[0]):
            return written
        return [part(name) for name in (names.get(path[0], path[0]), *path[1:])]

    return encoded(_with_columns(decoded(formula), parts))


async def transform(schema: Schema, scope: Scope, using: pb.Expression, field: Field) -> Callable[[str, Any], Any]:
    """Return the function that computes the member for a field from the key and the entry of a row."""
    builder = Builder.of(schema.call, scope, schema.transaction.time, is_checked=True, places=False)
    builder.clause = "transform expressions"
    builder.tolerates_mistakes = True  # it may be the formula of a generated column
    item = await aside(schema.call.work, costs([using]), lambda: builder.for_field(builder.program(using), field))
    compute = builder.compiled(item.code)
    return lambda key, entry: assigned(field, compute(key, entry), builder.rules)


def _with_columns(expression: pb.Expression, new: Callable[[Sequence[str]], Sequence[str]]) -> pb.Expression:
    return encoding.with_names(expression, (pb.OP_COLUMN,), lambda node: new(node.parts))


def encoded(expression: pb.Expression) -> str:
    return b64encode(expression.SerializeToString(deterministic=True)).decode()


def with_cast(expression: pb.Expression, name: str) -> pb.Expression:
    return encoding.applied(pb.OP_CAST, [expression], name)


def of_column(field: Field) -> pb.Expression:
    return encoding.column([part(field.name)])
