"""Functions that make the syntax tree nodes of expressions. The parser calls one for each grammar rule."""

from __future__ import annotations

from decimal import Decimal
from functools import partial
from itertools import takewhile
from typing import Any, Final

from kvql import errors, names
from kvql.ast import (
    And,
    Between,
    Call,
    Case,
    Cast,
    Chain,
    Column,
    Compare,
    Expression,
    Field,
    In,
    Index,
    IsTest,
    Like,
    Literal,
    Or,
    Sign,
    Star,
    TestKind,
    TypeName,
)
from kvql.node import maker
from kvql.parser.build.literals import check_text, identifier
from kvql.span import Span
from kvql.values import INTEGER_MAX, INTEGER_MIN, NESTING_MAX

_column: Final = maker(Column)
_compare: Final = maker(Compare)
_chain: Final = maker(Chain)
_and: Final = maker(And)
_call: Final = maker(Call)


# ── columns and what follows them ─────────────────────────────────────────────────────────────────────────────────


def column(name: str, *, span: Span) -> Column:
    return _column((name,), span)


def quoted_column(name: str, *, span: Span) -> Column:
    return _column((quoted_part(name, span=span),), span)


def part(name: str, *, span: Span) -> str:
    if not name.isascii():
        check_text(name, span)
    return name


def quoted_part(name: str, *, span: Span) -> str:
    return names.part(identifier(name, span))


Step = tuple[str, Any, int]
"""A part that follows an expression: ``.name``, ``[index]`` or ``::type``. The three items are its first sign, the
name, index or type, and the position of its end."""


def field_step(name: str, *, span: Span) -> Step:
    return ".", name, span.end


def index_step(index: Expression, *, span: Span) -> Step:
    return "[", index, span.end


def cast_step(operator: str, operand: TypeName, *, span: Span) -> Step:
    return operator, operand, span.end


def postfix(operand: Expression, steps: list[Step], *, span: Span) -> Expression:
    """Make the node of an expression with the parts that follow it, such as ``['c']`` and ``::int``.

    In ``a.b['c']::int``, the column is ``a.b``, because names directly after a column belong to the column.
    """
    node = operand
    if type(node) is Column and steps[0][0] == ".":
        node, steps = _longer(node, steps, span.start)
    for kind, argument, end in steps:
        so_far = Span(span.start, end)
        if kind == ".":
            node = Field(node, names.exact(argument), span=so_far)
        elif kind == "[":
            node = Index(node, argument, span=so_far)
        else:
            node = Cast(node, argument, span=so_far)
    return node


def _longer(node: Column, steps: list[Step], start: int) -> tuple[Column, list[Step]]:
    """Return the column with all names that follow it directly, and the other parts that follow, such as ``::int``."""
    parts = [operand for _, operand, _ in takewhile(lambda step: step[0] == ".", steps)]
    span = Span(start, steps[len(parts) - 1][2])
    if len(parts) > NESTING_MAX:
        raise errors.error(errors.TOO_COMPLEX, f"JSON is nested at most {NESTING_MAX} levels deep", span=span)
    return Column((*node.parts, *parts), span=span), steps[len(parts) :]


# ── operators ─────────────────────────────────────────────────────────────────────────────────────────────────────


def or_(first: Expression, rest: list[Expression], *, span: Span) -> Or:
    return Or((first, *rest), span=span)


def and_(first: Expression, rest: list[Expression], *, span: Span) -> And:
    return _and((first, *rest), span)


def compare(left: Expression, operator: str, right: Expression, *, span: Span) -> Compare:
    return _compare("<>" if operator == "!=" else operator, left, right, span)


def chain(first: Expression, rest: list[Any], *, span: Span) -> Chain:
    """Make one node for a series of operators of equal precedence. For ``a + b - c``, ``rest`` is ``[+, b, -, c]``."""
    return _chain(first, tuple(zip(rest[::2], rest[1::2], strict=True)), span)


def sign(operator: str, operand: Expression, *, span: Span) -> Expression:
    """Join a sign and a number into one constant, because the smallest INTEGER exists only with its sign."""
    if type(operand) is Literal and type(operand.value) in _NUMBERS:
        number: Any = operand.value
        if operator == "-":
            number = number.copy_negate() if type(number) is Decimal and number else -number
            if type(number) is int:
                number = number if number <= INTEGER_MAX else Decimal(number)
            elif type(number) is Decimal and number.as_tuple().exponent == 0 and number == INTEGER_MIN:
                number = INTEGER_MIN
        return Literal(number, span=span)
    return Sign(operator, operand, span=span)


_NUMBERS: Final = frozenset({int, Decimal, float})


# ── functions, CASE, types ────────────────────────────────────────────────────────────────────────────────────────

_Arguments = tuple[tuple[Expression, ...], bool]
"""The arguments of a function call, and whether the keyword DISTINCT stands before them."""


def arguments_star(*, span: Span) -> _Arguments:
    return (Star(span=span),), False


def arguments(given: tuple[Expression, ...], *, span: Span) -> _Arguments:
    return given, False


def arguments_distinct(given: tuple[Expression, ...], *, span: Span) -> _Arguments:
    return given, True


def call(name: str, arguments: _Arguments, filter: Expression | None, *, span: Span) -> Call:
    given, distinct = arguments
    return _call(name.lower(), given, distinct, filter, (), False, None, span)


def case(
    operand: Expression | None, whens: list[tuple[Expression, Expression]], otherwise: Expression | None, *, span: Span
) -> Case:
    return Case(operand, tuple(whens), otherwise, span=span)


def when(condition: Expression, result: Expression, *, span: Span) -> tuple[Expression, Expression]:
    return condition, result


def type_(name: str, precision: str = "", scale: str = "", *, span: Span) -> TypeName:
    sizes = [size for size in (precision, scale) if size]
    if any(len(size) > 9 for size in sizes):
        raise errors.error(errors.OVERFLOW, "the argument of a type is too large", span=span)
    return TypeName(name.lower(), tuple(map(int, sizes)), span=span)


BUILDERS: Final[dict[str, Any]] = {
    "column": column,
    "quoted_column": quoted_column,
    "part": part,
    "quoted_part": quoted_part,
    "path": _column,
    "field_step": field_step,
    "index_step": index_step,
    "cast_step": cast_step,
    "postfix": postfix,
    "or_": or_,
    "and_": and_,
    "is_null": partial(IsTest, kind=TestKind.NULL),
    "is_not_null": partial(IsTest, kind=TestKind.NULL, negated=True),
    "is_missing": partial(IsTest, kind=TestKind.MISSING),
    "is_not_missing": partial(IsTest, kind=TestKind.MISSING, negated=True),
    "is_distinct": partial(_compare, "IS DISTINCT FROM"),
    "is_not_distinct": partial(_compare, "IS NOT DISTINCT FROM"),
    "compare": compare,
    "equal": partial(_compare, "="),
    "not_like": partial(Like, negated=True),
    "ilike": partial(Like, insensitive=True),
    "not_ilike": partial(Like, insensitive=True, negated=True),
    "not_between": partial(Between, negated=True),
    "not_in": partial(In, negated=True),
    "chain": chain,
    "sign": sign,
    "arguments_star": arguments_star,
    "arguments": arguments,
    "arguments_distinct": arguments_distinct,
    "call": call,
    "case": case,
    "when": when,
    "type": type_,
    "type_double": partial(TypeName, "double precision"),
}
