"""Define the functions for values of any type, such as ``coalesce``."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.values import Type, type_of
from kvql.values.sql_types import OF_STORED, SQL_TYPES
from kvql_server.sql.expressions import branches, calls, comparands, conditions, own_order, untyped
from kvql_server.sql.expressions.code_fragments import PIECE, WIDE, Item, deepest
from kvql_server.sql.expressions.library import casts, implicit
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.operand_types import united
from kvql_server.sql.expressions.library.operators import equal
from kvql_server.sql.expressions.library.ordering import order_key
from kvql_server.sql.expressions.library.signatures import ALTERNATIVE, BOOLEAN, VALUE, Signature, or_null
from kvql_server.sql.expressions.postgres import conversions
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import marked, sql_of

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


_help: Final = partial(Help, "any type")
_ANYTHING: Final = or_null(VALUE)
_COMPARED_AS: Final = {"cidr": "inet", "varchar": "text"}
"""The types without an operator ``=`` of their own, and those whose operator they use."""


def coalesce(*values: Any) -> Any:
    return next((value for value in values if value is not None), None)


def _coalesce(builder: Builder, operands: Sequence[Item]) -> Item:
    """Translate ``coalesce`` to Python code. It returns the first value that is not NULL, and the values after it are
    not computed."""
    if len(operands) > PIECE:
        pieces = [_coalesce(builder, operands[at : at + PIECE]) for at in range(0, len(operands), PIECE)]
        return _coalesce(builder, pieces)
    *first, last = operands
    if len(operands) <= WIDE:
        code = last.code
        for operand in reversed(first):
            left = builder.name("t")
            code = f"({left} if ({left} := {operand.code}) is not None else {code})"
        return branches.one_of(builder, code, deepest(operands) + len(operands), operands)
    lines = [f" if (t := {o.code}) is not None: return t" for o in first]
    return branches.one_of(builder, builder.function("\n".join([*lines, f" return {last.code}"])), 1, operands)


def _alternatives_in_turn(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    return _coalesce(builder, branches.prepared(builder, operands))


def _alternatives(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    items, sql = conversions.alike(builder, operands, name.upper())
    return marked(plain(items), sql)


def _unless_equal(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Translate ``nullif``. Its result has the type that ``=`` takes for the first argument."""
    items, sql = conversions.alike(builder, operands, name.upper())
    own, other = map(sql_of, operands)
    if own.category != other.category or own.category not in "NSD":
        own = sql if own is conversions.UNKNOWN else own
        own = SQL_TYPES[_COMPARED_AS[own.name]] if own.name in _COMPARED_AS else own
        # a char(n) stays one, while its alternative carries its padding
        value = (
            (operands[0].padded or operands[0]) if sql_of(operands[0]).arguments and own.name == sql.name else items[0]
        )
        return marked(_unless_same(builder, value, items[1], plain), own if sql.stored is own.stored else sql)
    value, other_value = [conversions.compared_with(builder, *both) for both in (operands, operands[::-1])]
    if own.category == "S":
        if sql_of(value).name == "varchar" or (own.name == "bpchar" and other.name in ("text", "name")):
            return marked(plain([value, other_value]), conversions.TEXT)
        return marked(_unless_same(builder, value.padded or value, other_value, plain), sql_of(value))
    if own.stored is not sql.stored:  # there is no operator for an exact number and a wider kind
        sql = conversions.FLOAT8 if sql.stored is Type.FLOAT else sql
        return marked(plain([conversions.cast(builder, value, sql), other_value]), sql)
    if own.category == "D" and value is not operands[0]:
        # a cast back from the moment would move a time that the clocks skip
        to_moment = casts.between(own, conversions.MOMENT, builder.rules)

        def compute(time: Any, moment: Any) -> Any:
            return None if time is None or equal(to_moment(time), moment) else time

        return conversions.computed_with_null(builder, compute, own, operands[0], other_value)
    result = marked(plain([value, other_value]), sql_of(value))
    return result if value is operands[0] else conversions.cast(builder, result, own)


def _unless_same(builder: Builder, value: Item, other: Item, plain: Plain) -> Item:
    """Translate ``nullif`` for operands whose equal values may have different forms."""
    own, others = [implicit.equal_form(item.type, builder.rules) for item in (value, other)]
    if own is None:
        return plain([value, conversions.in_equal_form(builder, other)])

    def compute(first: Any, second: Any) -> Any:
        return None if equal(own(first), (others or own)(second)) else first

    return conversions.computed_with_null(builder, compute, sql_of(value), value, other)


define(
    "coalesce",
    [Signature([ALTERNATIVE], united, coalesce, repeats=True)],
    _help("coalesce(x, …)", "Returns the first argument that is not NULL.", ["coalesce(NULL, 'none')"]),
    translate=_alternatives_in_turn,
    postgres=_alternatives,
)


def iif(condition: bool | None, chosen: Any, otherwise: Any) -> Any:
    return chosen if condition else otherwise


# KVQL's own compiler sends these two functions as coalesce and CASE.
define(
    "ifnull",
    [Signature([ALTERNATIVE, ALTERNATIVE], united, coalesce)],
    _help("ifnull(x, y)", "Equivalent to `coalesce(x, y)`.", ["ifnull(NULL, 0)"]),
)
define(
    "iif",
    [Signature([or_null(BOOLEAN), ALTERNATIVE, ALTERNATIVE], lambda arguments: united(arguments[1:]), iif)],
    _help(
        "iif(condition, x, y)", "Equivalent to `CASE WHEN condition THEN x ELSE y END`.", ["iif(1 < 2, 'yes', 'no')"]
    ),
)


def nullif(value: Any, other: Any) -> Any:
    return None if equal(value, other) else value


def _nullif(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    """Translate ``nullif``. It compares as ``=`` does, but a text that is no value of the type is just not equal."""
    value, other = operands
    was_lenient, builder.is_lenient = builder.is_lenient, True
    both = comparands.meet(builder, (value, other))
    builder.is_lenient = was_lenient
    left = builder.name("t")
    first = "" if both[0].code != value.code else f"({left} := {value.code})"
    code = f"(None if {conditions.equality(builder, 'equal', both, first)} else {left if first else value.code})"
    return Item(code, deepest(both, 6), united([value.type]))


define(
    "nullif",
    [Signature([ALTERNATIVE, ALTERNATIVE], lambda arguments: arguments[0], nullif)],
    _help(
        "nullif(x, y)",
        "Returns NULL if x equals y, and x otherwise. For example, `1 / nullif(value, 0)` avoids division by zero.",
        ["nullif(0, 0)", "nullif(5, 0)"],
    ),
    translate=_nullif,
    kernel="NULLIF",
    postgres=_unless_equal,
)


def greatest(*values: Any) -> Any:
    """Return the largest value in the order of ORDER BY, ignoring NULLs."""
    return max((v for v in values if v is not None), key=order_key, default=None)


def _extreme(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    met = branches.checked(builder, comparands.meet_all(builder, branches.with_common_times(builder, operands)))
    choose = own_order.choosing(builder, builder.checked(function.call), met)
    code = untyped.extreme(builder, choose, met, comparands.arguments(builder, met))
    return branches.one_of(builder, code, deepest(met, 3), met)


define(
    "greatest",
    [Signature([ALTERNATIVE], united, greatest, repeats=True)],
    _help("greatest(x, …)", "Returns the largest argument, ignoring NULLs.", ["greatest(3, 7, NULL)"]),
    translate=_extreme,
    kernel="GREATEST",
    postgres=_alternatives,
)


def least(*values: Any) -> Any:
    """Return the smallest value in the order of ORDER BY, ignoring NULLs."""
    return min((v for v in values if v is not None), key=order_key, default=None)


define(
    "least",
    [Signature([ALTERNATIVE], united, least, repeats=True)],
    _help("least(x, …)", "Returns the smallest argument, ignoring NULLs.", ["least(3, 7, NULL)"]),
    translate=_extreme,
    kernel="LEAST",
    postgres=_alternatives,
)


def typeof(value: Any) -> str:
    """Return the name of a value's type, such as ``INTEGER``. For NULL, this is a name, too, not NULL."""
    return type_of(value).name


define(
    "typeof",
    [Signature([_ANYTHING], Type.TEXT, typeof)],
    _help("typeof(x)", "Returns the name of the value's type.", ["typeof(0.5)", "typeof([1])"]),
)


def _type_in_sql(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    if builder.rules.dialect.infers_literal_types and conversions.is_quoted(operands[0]):
        return builder.constant("unknown")
    sql = operands[0].type.sql
    return calls.plain(builder, function, operands) if sql is None else builder.constant(sql.title)


define(
    "pg_typeof",
    [Signature([_ANYTHING], Type.TEXT, lambda value: "unknown" if value is None else OF_STORED[type_of(value)].title)],
    _help("pg_typeof(x)", "Returns PostgreSQL's name for the type of the value.", ["pg_typeof(0.5)"]),
    translate=_type_in_sql,
)
define(
    "num_nulls",
    [Signature([_ANYTHING], Type.INTEGER, lambda *values: values.count(None), repeats=True)],
    _help("num_nulls(x, …)", "Counts the arguments that are NULL.", ["num_nulls(1, NULL)"]),
)
define(
    "num_nonnulls",
    [Signature([_ANYTHING], Type.INTEGER, lambda *values: len(values) - values.count(None), repeats=True)],
    _help("num_nonnulls(x, …)", "Counts the arguments that are not NULL.", ["num_nonnulls(1, NULL)"]),
)


def _outside_groups(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    """Refuse a call of ``grouping``. The planner has replaced those that are allowed."""
    raise errors.error(errors.GROUPING, "GROUPING can only be applied to GROUP BY expressions")


define(
    "grouping",
    [Signature([_ANYTHING], "int4", repeats=True)],
    _help(
        "grouping(x, …)",
        "Shows which columns a row is grouped by when you use ROLLUP, CUBE or GROUPING SETS. `grouping(a, b)` is "
        "0 if the row is grouped by both columns, 1 if it is grouped only by a, and 3 for the grand total.",
    ),
    translate=_outside_groups,
)
