"""Handle the condition of a partial index, as in ``CREATE INDEX … WHERE status = 'open'``.

The catalog contains the condition as a serialized ``pb.Expression`` in Base64. The engine checks it for each write, so
only operators are allowed that never take long. A query can use the index if its own condition contains all terms of
the index's condition, where terms are the parts that AND joins.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Sequence
from datetime import timedelta
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.dialects import KVQL, Dialect
from kvql.language.names import exact
from kvql.v1 import kvql_pb2 as pb
from kvql.values import to_interval_micros
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field
from kvql_server.sql.costing import count_steps, uses
from kvql_server.sql.expressions import binder
from kvql_server.sql.expressions.code_fragments import AS_WRITTEN
from kvql_server.sql.expressions.code_generator import Builder
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.decoding import decoded, nodes_of, tree_of
from kvql_server.sql.expressions.index_predicates import Condition, Restriction
from kvql_server.sql.expressions.library import implicit, types
from kvql_server.sql.expressions.library.arrays import texts_in
from kvql_server.sql.expressions.library.casts import TRUTHS
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.scope import Scope
from kvql_server.sql.expressions.trees import CASTS, terms_of, walk
from kvql_server.sql.expressions.typed_tree import TypedNode

if TYPE_CHECKING:
    from kvql_server.sql.expressions.canonical import Form

STEPS_MAX: Final = 100
_ALLOWED: Final = frozenset({
    pb.OP_CONSTANT, pb.OP_COLUMN, pb.OP_FIELD, pb.OP_AND, pb.OP_OR, pb.OP_NOT, pb.OP_EQ, pb.OP_NE, pb.OP_LT, pb.OP_LE,
    pb.OP_GT, pb.OP_GE, pb.OP_IN, pb.OP_BETWEEN, pb.OP_STARTS_WITH, pb.OP_IS_NULL, pb.OP_IS_MISSING, pb.OP_DISTINCT,
})  # fmt: skip
_IN_TABLES: Final = _ALLOWED | CASTS | {pb.OP_ANY, pb.OP_JSON_ARRAY}
"""pg_dump writes constants with casts, and IN as ``= ANY (ARRAY[…])``."""
_COMPUTING: Final = frozenset(pb.Op.values()) - _IN_TABLES
_ORDERINGS: Final = frozenset({pb.OP_LT, pb.OP_LE, pb.OP_GT, pb.OP_GE, pb.OP_BETWEEN, pb.OP_ANY})


def only_compares(where: pb.Expression) -> bool:
    """Return whether the condition of an index of a table has only operators that ``holds`` can compare."""
    return not uses(where, _COMPUTING)


def encoded(where: pb.Expression, scope: Scope, steps_max: int, places: dict[str, int]) -> str:
    """Check the condition of a CREATE INDEX, and return it as the catalog stores it. Raise 0A000 for an operator that
    is not allowed."""
    if count_steps(where) > STEPS_MAX:
        message = f"index predicate is too complex (the limit is {STEPS_MAX} operators and operands)"
        raise errors.error(errors.TOO_COMPLEX, message)
    nodes = nodes_of(where, 0, with_values=False)
    for node in nodes:
        step = node.step
        found = scope.find(node.parts) if step.op == pb.OP_COLUMN else None
        is_allowed = step.op in (_IN_TABLES if scope.fields else _ALLOWED)
        is_allowed &= step.op != pb.OP_ANY or step.argument in _ALLOWED
        if not is_allowed or (found and (found.column not in ("key", "value") or found.clock)):
            raise errors.error(
                errors.NOT_SUPPORTED,
                "an index predicate can only compare the key, the value and its fields",
                hint="combine comparisons with AND, OR and NOT",
                item=node.at,
                part=pb.PART_STEP,
            )
    builder = Builder(scope, 0, steps_max, places)
    builder.clause = "WHERE"
    if builder.program(where, 0).is_constant:
        raise errors.error(errors.INVALID, "an index predicate must refer to a column")
    for node in nodes:
        if node.op != pb.OP_JSON_ARRAY:
            node.step.flags &= ~AS_WRITTEN  # equal conditions must have equal bytes
    if any(map(texts_in, where.constants.texts)):
        nodes[-1].step.flags |= AS_WRITTEN  # see ``holds``
    return b64encode(where.SerializeToString(deterministic=True)).decode()


def reads_array_text(condition: str) -> bool:
    """Return whether a condition has a constant such as ``'{a,b}'``, which release 0.2 did not read as an array."""
    return any(texts_in(text) for text in decoded(condition).constants.texts)


def has_other_order(field: Field) -> bool:
    """Return whether the values of a column have another order than their terms in an index."""
    record = types.of(named(field.type))
    return record.sortable is not None and not record.has_sortable_terms


class _Pair:
    """Holds a value where generated code expects an entry of the engine."""

    __slots__ = ("value",)

    def __init__(self, value: Any) -> None:
        self.value = value


def _condition_builder(fields: Sequence[Field], dialect: Dialect) -> Builder:
    builder = Builder(Scope("", fields, has_clocks=False), 0, STEPS_MAX, rules=Rules(dialect))
    builder.clause = "WHERE"
    # earlier releases accepted constants and names that now fail or mean the time, and their stores must open
    builder.is_lenient = True
    return builder


def compile_error(condition: str, formulas: Sequence[str], fields: Sequence[Field], dialect: Dialect) -> Error | None:
    """Return the error with which this release refuses the stored condition or an expression of an index."""
    try:
        if condition:
            _condition_builder(fields, dialect).program(decoded(condition), 0)
        for formula in formulas:
            Builder(Scope("", fields), 0, STEPS_MAX, rules=Rules(dialect)).program(decoded(formula))
    except Error as e:
        return e
    return None


def test(condition: str, fields: Sequence[Field], dialect: Dialect = KVQL) -> Callable[[str, Any], bool]:
    """Return a function that tells whether a pair, given by key and value, belongs to a partial index. A pair for which
    the condition fails with an error does not."""
    builder = _condition_builder(fields, dialect)
    try:
        truth = builder.program(decoded(condition), 0).truth
    except Error:  # under a corrected meaning, it fails for every pair
        return lambda key, value: False
    for path in builder.paths.values():
        path.found = True  # otherwise, it would collect the names of similar fields
    function = builder.compiled(truth)

    def holds(key: str, value: Any) -> bool:
        try:
            return bool(function(key, _Pair(value)))
        except Error:
            return False

    return holds


def computed(formula: str, fields: Sequence[Field], dialect: Dialect) -> Callable[[Any], Any]:
    """Return the function that computes an expression of an index from a row. After an error, it returns None."""
    builder = Builder(Scope("", fields), 0, STEPS_MAX, rules=Rules(dialect))
    try:
        item = builder.program(decoded(formula))
        function = builder.compiled(item.code)
    except Error:  # under a corrected meaning, it fails for every row, and the store must still open
        return lambda value: None
    convert = implicit.equal_form(item.type, builder.rules)

    def of_row(value: Any) -> Any:
        try:
            result = function("", _Pair(value))
        except Error:
            return None
        if convert is not None:
            return convert(result)
        return to_interval_micros(result) if isinstance(result, timedelta) else result

    return of_row


def column_name(formula: str) -> str:
    """Return the name that an expression has as a column of an index."""
    root = nodes_of(decoded(formula))[-1]
    return root.name if root.op == pb.OP_CALL and root.name.isidentifier() else "expr"


@lru_cache(maxsize=1024)
def column_of(formula: str, fields: tuple[Field, ...], dialect: Dialect) -> Field:
    """Return the name, type and collation of an expression of an index."""
    builder = Builder(Scope("", fields), 0, STEPS_MAX, rules=Rules(dialect))
    try:
        sql = builder.program(decoded(formula)).type.sql
    except Error:  # as in ``computed``
        sql = None
    names = decoded(formula).names
    collation = next((one.collation for one in fields if one.collation and one.name in map(exact, names)), "")
    return Field(column_name(formula), sql.cast_name if sql else "jsonb", collation=collation)


# ── which queries can use it ──────────────────────────────────────────────────────────────────────────────────────


def bind_stored(stored: str, scope: Scope, rules: Rules) -> TypedNode:
    """Return the typed tree of the condition or an expression of an index, as a query with these rules reads it."""
    builder = Builder(scope, 0, STEPS_MAX, rules=rules)
    builder.is_lenient = True
    return binder.bind(builder, tree_of(decoded(stored)))


def with_all_constants(where: Condition) -> Condition:
    """Return a condition that has every constant which ``terms`` reads, so that a prepared statement renews it."""
    constants: list[Known[Any]] = []
    for node in walk(where.terms, lambda one: one.constant is None):
        if node.constant is not None:
            constants.append(node.constant)
        elif node.children:
            constants += [one.known for one in node.arguments if one.known is not None]
            constants += node.comparison.constants if node.comparison else ()
    return where.with_constants(constants)


def terms(where: Condition, scope: Scope, found: Sequence[Restriction] = ()) -> frozenset[Form]:
    """Return the terms that are TRUE for each pair that satisfies a condition. ``found`` are the restrictions in it: a
    field that is compared with a constant is not NULL."""
    from kvql_server.sql.expressions import canonical  # most namespaces have no partial index

    forms = canonical.Forms(scope, lambda known: where.constants[where.places[known]])
    compared = [canonical.column("value", one.path) for one in found if one.written.operator != pb.OP_IS_NULL]
    return frozenset([*map(canonical.not_null, compared), *map(forms.of, where.terms)])


@lru_cache(maxsize=1024)
def keeps_meaning(condition: str, fields: tuple[Field, ...], dialect: Dialect, rules: Rules) -> bool:
    """Return whether the condition of an index with this dialect means the same in a query with these rules."""
    if dialect is not rules.dialect and not (dialect.reads_spelt_values and rules.dialect.reads_spelt_values):
        from kvql_server.sql.expressions.frozen_meaning import is_neutral

        if dialect.has_editions and rules.dialect.has_editions:
            return is_neutral(condition, fields)
        if not fields and not is_neutral(condition, fields):
            return False
    if fields:
        from kvql_server.sql.expressions.portable import has_one_meaning  # few programs need it

        return has_one_meaning(tree_of(decoded(condition)), Scope("", fields, has_clocks=False), Rules(dialect), rules)
    # unlike the index, the query may read a text as the type that it has seen in the documents
    texts = decoded(condition).constants.texts if rules.dialect.types_documents else ()
    return not any(text.lower() in TRUTHS or any(map(str.isdigit, text)) for text in texts)


def holds(condition: str, fields: tuple[Field, ...], rules: Rules, known: frozenset[Form]) -> bool:
    """Return whether a query with the terms ``known`` needs only pairs that belong to the partial index, provided that
    its condition ``keeps_meaning``."""
    required = _required_terms(condition, fields, rules)
    return required is not None and required <= known


@lru_cache(maxsize=1024)
def _required_terms(condition: str, fields: tuple[Field, ...], rules: Rules) -> frozenset[Form] | None:
    """Return the terms of the condition of an index, or None if no query can use the index."""
    if not only_compares(decoded(condition)):
        return None
    if reads_array_text(condition) and not tree_of(decoded(condition)).step.flags & AS_WRITTEN:
        return None  # release 0.2 has declared it, and MongoDB still has the entries of its meaning then
    names = {name.casefold() for name in decoded(condition).names}
    is_ordering = uses(decoded(condition), _ORDERINGS)
    if is_ordering and any(one.name.casefold() in names and has_other_order(one) for one in fields):
        return None  # earlier releases compared such values as texts, and MongoDB still has their entries
    scope = Scope("", fields, has_clocks=False)
    try:
        from kvql_server.sql.expressions.canonical import Forms

        return frozenset(map(Forms(scope).of, terms_of(bind_stored(condition, scope, rules))))
    except Error:
        return None


def always_holds(condition: str, fields: tuple[Field, ...], where: Condition) -> bool:
    """Return whether ``holds`` is true whichever constants the query gets, as for ``tries < max_tries``."""
    if decoded(condition).constants.types:
        return False
    return holds(condition, fields, where.rules, terms(where, Scope("", fields)))
