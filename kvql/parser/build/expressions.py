"""Functions that make the syntax tree nodes of expressions. The parser calls one for each grammar rule."""

from __future__ import annotations

from decimal import Decimal
from functools import partial
from itertools import takewhile
from typing import Any, Final

from kvql import errors
from kvql.ast import (
    OPERATORS,
    And,
    Array,
    Between,
    Call,
    Case,
    Cast,
    Chain,
    Column,
    Compare,
    Each,
    EachMember,
    Expression,
    Field,
    In,
    Index,
    IsTest,
    Like,
    Literal,
    Or,
    Quantified,
    Row,
    Select,
    Sign,
    Star,
    Subquery,
    TestKind,
    TryCast,
    TypeName,
)
from kvql.language import names
from kvql.language.full_names import PUBLIC, parts_in, spelt
from kvql.node import changed, found, maker
from kvql.parser.build.literals import check_text, identifier
from kvql.span import Span
from kvql.values import INTEGER_MAX, INTEGER_MIN, NESTING_MAX

_column: Final = maker(Column)
_compare: Final = maker(Compare)
_chain: Final = maker(Chain)
_and: Final = maker(And)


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


def bracketed_part(name: str, *, span: Span) -> str:
    return names.part(part(name[1:-1], span=span))


SCHEMAS: Final = ("pg_catalog", "public", "information_schema")
_COLLATIONS: Final = {
    "default": "", "binary": "", "c": "C", "posix": "POSIX", "ucs_basic": "ucs_basic", "c.utf8": "C.utf8",
    "c.utf-8": "C.utf8",
}  # fmt: skip
"""The name that each collation has in the catalog."""

Step = tuple[str, Any, int]
"""A part that follows an expression: ``.name``, ``[index]`` or ``::type``. The three items are its first sign, the
name, index or type, and the position of its end."""


def _step(operator: str, operand: Any, *, span: Span) -> Step:
    return operator, operand, span.end


def each_step(*, span: Span) -> Step:
    return "*", Star(span=span), span.end


def member_step(*, span: Span) -> Step:
    return "*", EachMember(span=span), span.end


def all_members(operand: Expression, *, span: Span) -> Each:
    """Return a path that ends with ``.*``."""
    if isinstance(operand, Each):
        return further(operand, EachMember(span=span), span)
    return Each(operand, of_object=True, span=span)


def further(path: Each, step: str | EachMember | Expression, span: Span) -> Each:
    """Return a path with ``[*]`` that is one step longer."""
    if len(path.steps) >= NESTING_MAX:
        raise errors.error(
            errors.TOO_COMPLEX, f"the JSON path is nested too deeply (the limit is {NESTING_MAX} levels)", span=span
        )
    return Each(path.operand, (*path.steps, step), path.of_object, span=span)


def slice_step(low: Expression | None, high: Expression | None, *, span: Span) -> Step:
    return ":", (low or Literal(1, span=span), high or Literal(2**31 - 1, span=span)), span.end


def collation(name: str, *, span: Span) -> Step:
    """Accept the collations that compare texts as KVQL does."""
    if (usual := _COLLATIONS.get(name.strip('"').lower())) is None:
        hint = "strings are compared by code point; to ignore case, use lower(…)"
        raise errors.error(errors.NOT_SUPPORTED, f"COLLATE {name[:40]} is not supported", hint=hint, span=span)
    return "", usual, span.end


def postfix(operand: Expression, steps: list[Step], *, span: Span) -> Expression:
    """Make the node of an expression with the parts that follow it, such as ``['c']`` and ``::int``.

    In ``a.b['c']::int``, the column is ``a.b``, because names directly after a column belong to the column.
    """
    node = operand
    if type(node) is Column and steps[0][0] == ".":
        node, steps = _longer(node, steps, span.start)
    for kind, argument, end in steps:
        so_far = Span(span.start, end)
        # brackets end a path: (a[*].b)[0] is the first of all values
        if type(node) is Each and node is not operand and kind in (".", "[", "*"):
            node = further(node, names.exact(argument) if kind == "." else argument, so_far)
        elif kind == "*":
            node = Each(node, of_object=type(argument) is EachMember, span=so_far)
        elif kind == ".":
            node = Field(node, names.exact(argument), span=so_far)
        elif kind == "[":
            node = Index(node, argument, span=so_far)
        elif kind == ":":
            node = Call("array_slice", (node, *argument), span=so_far)
        elif kind == "(":
            if type(node) is not Column or ".".join(node.parts).lower() not in SCHEMAS:
                message = "a function name can only be qualified with the schema pg_catalog or public"
                raise errors.error(errors.SYNTAX, message, hint="use function(value)", span=so_far)
            node = changed(argument, span=so_far)
        elif kind and type(argument.name) is TypeOrField:
            node = Field(cast(node, argument.name.type, span=so_far), argument.name.field, span=so_far)
        elif kind:
            node = cast(node, argument, span=so_far)
    return node


def _longer(node: Column, steps: list[Step], start: int) -> tuple[Column, list[Step]]:
    """Return the column with all names that follow it directly, and the other parts that follow, such as ``::int``."""
    parts = [operand for _, operand, _ in takewhile(lambda step: step[0] == ".", steps)]
    span = Span(start, steps[len(parts) - 1][2])
    if len(parts) > NESTING_MAX:
        raise errors.error(
            errors.TOO_COMPLEX, f"the JSON path is nested too deeply (the limit is {NESTING_MAX} levels)", span=span
        )
    return Column((*node.parts, *parts), span=span), steps[len(parts) :]


def try_cast(operand: Expression, type: TypeName, *, span: Span) -> TryCast:
    return TryCast(cast(operand, type, span=span).operand, type, span=span)


def cast(operand: Expression, type: TypeName, *, span: Span) -> Cast:
    is_array = type.name[-1] == "]" and not isinstance(type.name, ArrayOrLabel)
    return Cast(as_array(operand) if is_array else operand, type, span=span)


# ── arrays and rows ───────────────────────────────────────────────────────────────────────────────────────────────


def array(word: str, items: tuple[Expression, ...], *, span: Span) -> Array:
    return Array(items, word if len(items) == 1 else "", span=span)


def array_row(items: tuple[Expression, ...], *, span: Span) -> Array:
    return Array(items, span=span)


def array_of_rows(rows: tuple[Expression, ...], *, span: Span) -> Array:
    return Array(rows, span=span)


def as_array(node: Expression) -> Expression:
    """Read ``ARRAY[x]`` as an array even in pairs with a field of this name, for a place that needs an array."""
    return Array(node.items, span=node.span) if type(node) is Array else node


def bare_word(node: Expression) -> str:
    """Return the name of a column in upper case if it is one word without quotes. Otherwise return an empty text."""
    if type(node) is Column and node.span is not None and node.span.end - node.span.start == len(node.parts[0]):
        return node.parts[0].upper()
    return ""


def row(first: Expression, rest: tuple[Expression, ...], *, span: Span) -> Row:
    return Row((first, *rest), span=span)


# ── operators ─────────────────────────────────────────────────────────────────────────────────────────────────────


def or_(first: Expression, rest: list[Expression], *, span: Span) -> Or:
    return Or((first, *rest), span=span)


def and_(first: Expression, rest: list[Expression], *, span: Span) -> And:
    return _and((first, *rest), span)


def compare(left: Expression, operator: str, right: Expression, *, span: Span) -> Compare:
    return _compare("<>" if operator == "!=" else operator, left, right, span)


def chain(first: Expression, rest: list[Any], *, span: Span) -> Chain:
    """Make one node for a series of operators of equal precedence. For ``a + b - c``, ``rest`` is ``[+, b, -, c]``."""
    operators, operands = rest[::2], rest[1::2]
    if not _ON_ARRAYS.isdisjoint(operators):
        first = as_array(first) if operators[0] in _ON_ARRAYS else first
        operands = [as_array(e) if o in _ON_ARRAYS else e for o, e in zip(operators, operands, strict=True)]
    return _chain(first, tuple(zip(operators, operands, strict=True)), span)


_ON_ARRAYS: Final = frozenset({"@>", "<@", "#>", "#>>", "#-", "&&", "?|", "?&"})
_LIKES: Final = {"~~": "LIKE", "~~*": "ILIKE", "!~~": "NOT LIKE", "!~~*": "NOT ILIKE"}
_SAME: Final = {"!=": "<>", "^@": "^=", **_LIKES}
_COMPARISONS: Final = frozenset({"=", "<>", "!=", "<", "<=", ">", ">=", "~", "~*", "!~", "!~*", *_LIKES})


def other_chain(first: Expression, rest: list[Any], *, span: Span) -> Expression:
    """Like ``chain``, for the precedence of ``||``. Every operator has it inside ``OPERATOR(…)``."""
    if OPERATORS.issuperset(rest[::2]):
        return chain(first, rest, span=span)
    for operator, operand in zip(rest[::2], rest[1::2], strict=True):
        if operator in _COMPARISONS and type(operand) is Call and operand.name in ("any", "some", "all"):
            if len(operand.arguments) != 1:
                raise errors.error(
                    errors.SYNTAX, f"{operand.name.upper()} requires a single array argument", span=operand.span
                )
            first = quantified(first, operator, (as_array(operand.arguments[0]), operand.name == "all"), span=span)
        elif operator in _COMPARISONS:
            first = matches(first, operator, operand, span=span)
        elif operator in OPERATORS or operator in ("+", "-", "*", "/", "%", "^"):
            first = chain(first, [operator, operand], span=span)
        else:
            raise errors.error(errors.UNKNOWN_FUNCTION, f"operator does not exist: {operator[:40]}", span=span)
    return first


def matches(left: Expression, operator: str, right: Expression, *, span: Span) -> Compare | Like:
    if operator in _LIKES:
        return Like(left, right, None, operator[-1] == "*", operator[0] == "!", span=span)
    return compare(left, _SAME.get(operator, operator), right, span=span)


def symmetric(
    operand: Expression, low: Expression, high: Expression, *, negated: bool = False, span: Span
) -> Expression:
    if found((operand, low, high), Between):  # each level would double the length
        raise errors.error(errors.NOT_SUPPORTED, "BETWEEN SYMMETRIC cannot contain another BETWEEN", span=span)
    both = Between(operand, low, high, negated, span=span), Between(operand, high, low, negated, span=span)
    return And(both, span=span) if negated else Or(both, span=span)


def similar(
    operand: Expression, pattern: Expression, escape: Expression | None, *, sign: str = "~", span: Span
) -> Compare:
    arguments = (pattern,) if escape is None else (pattern, escape)
    return _compare(sign, operand, Call("similar_to_escape", arguments, span=span), span)


def overlaps(left: Expression, right: Expression, *, span: Span) -> Call:
    if type(left) is not Row or type(right) is not Row or not len(left.items) == len(right.items) == 2:
        raise errors.error(errors.SYNTAX, "OVERLAPS requires (start, end) on both sides", span=span)
    return Call("overlaps", (*left.items, *right.items), span=span)


def inverted(operand: Expression, *, span: Span) -> Call:
    return Call("~", (operand,), span=span)


def is_test(operand: Expression, test: str, *, negated: bool = False, span: Span) -> IsTest:
    return IsTest(operand, TestKind(test), negated, span=span)


def in_query(operand: Expression, select: Select, *, negated: bool = False, span: Span) -> In:
    return In(operand, (), negated, select, span=span)


def in_path(operand: Expression, array: Expression, *, negated: bool = False, span: Span) -> Quantified:
    if (word := bare_word(array)) in ("NULL", "TRUE", "FALSE", "SELECT"):  # the lexer has taken it for a field
        message = f"{word} must be in parentheses after IN"
        raise errors.error(errors.SYNTAX, message, hint=f"use IN ({word} …)", span=array.span)
    return Quantified("<>" if negated else "=", operand, as_array(array), negated, span=span)


_Each = tuple[Expression | Select, bool]
"""The array or query after ANY or ALL, and whether the keyword is ALL."""


def each(every: bool, right: Expression | Select, *, span: Span) -> _Each:
    return right if isinstance(right, Select) else as_array(right), every


def each_of_subquery(every: bool, right: Select, *, span: Span) -> _Each:
    """Read ``ANY ((SELECT …))``, whose subquery returns one array."""
    return Subquery(right, span=right.span), every


def quantified(left: Expression, operator: str, each: _Each, *, span: Span) -> Quantified:
    return Quantified(_SAME.get(operator, operator), left, *each, span=span)


def quantified_by(operator: str, left: Expression, each: _Each, *, span: Span) -> Quantified:
    return Quantified(operator, left, *each, span=span)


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


# ── CASE, types ───────────────────────────────────────────────────────────────────────────────────────────────────


def case(
    operand: Expression | None, whens: list[tuple[Expression, Expression]], otherwise: Expression | None, *, span: Span
) -> Case:
    return Case(operand, tuple(whens), otherwise, span=span)


class TypeOrField(str):
    """A name such as ``text.a``, whose schema is named like a built-in type. After ``::``, ``a`` is a field."""

    type: TypeName
    field: str


class ArrayOrLabel(str):
    """The name of a type that ends with the word ARRAY. At the end of a result column, the word is its label."""

    item: TypeName
    word: str


def type_(name: str, precision: str = "", scale: str = "", *, span: Span) -> TypeName:
    node = plain_type(name, precision, scale, span=span)
    if precision or not node.begins_with_type():
        return node
    both = TypeOrField(node.name)
    both.type = TypeName(node.name.partition(".")[0], span=span)
    both.field = parts_in(name, folds=False)[-1]
    return TypeName(both, span=span)


def plain_type(name: str, precision: str = "", scale: str = "", *, span: Span) -> TypeName:
    sizes = [size for size in (precision, scale) if size]
    if any(len(size) > 9 for size in sizes):
        raise errors.error(errors.OVERFLOW, "type modifier is too large", span=span)
    name = part(name, span=span)
    return TypeName(_type_name(name) if "." in name or '"' in name else name.lower(), tuple(map(int, sizes)), span=span)


def _type_name(written: str) -> str:
    """Keep the schema and the case of a name that may be that of an enum."""
    from kvql.values.sql_types import SQL_TYPES

    *homes, name = parts_in(written)
    if written.endswith('"char"'):
        return '"char"'
    if not name or "." in "".join([*homes, name]):
        return written
    is_built_in = homes and homes[0] in SCHEMAS and (homes[0] != PUBLIC or name in SQL_TYPES)
    return spelt(name if is_built_in else ".".join([*homes, name]))


def zoned_type(type: TypeName, zone: bool, *, span: Span) -> TypeName:
    if type.name not in ("time", "timestamp"):
        raise errors.error(errors.SYNTAX, f"type {type.name[:40]} does not support time zones", span=span)
    return TypeName(type.name + "tz" * zone, type.arguments, span=span)


def fixed(value: Any, *, span: Span) -> Any:
    """Return the value of a clause that has only keywords."""
    return value


def type_array(item: TypeName, *, span: Span) -> TypeName:
    return TypeName(item.name + "[]", item.arguments, span=span)


def array_of(item: TypeName, word: str, *, span: Span) -> TypeName:
    both = ArrayOrLabel(item.name + "[]")
    both.item = item
    both.word = word
    return TypeName(both, item.arguments, span=span)


BUILDERS: Final[dict[str, Any]] = {
    "path": _column,
    "cast_step": _step,
    "field_step": partial(_step, "."),
    "index_step": partial(_step, "["),
    "call_step": partial(_step, "("),
    "is_not_test": partial(is_test, negated=True),
    "not_in_path": partial(in_path, negated=True),
    "not_in_query": partial(in_query, negated=True),
    "quantified_equal": partial(quantified_by, "="),
    "quantified_like": partial(quantified_by, "LIKE"),
    "quantified_not_like": partial(quantified_by, "NOT LIKE"),
    "quantified_ilike": partial(quantified_by, "ILIKE"),
    "quantified_not_ilike": partial(quantified_by, "NOT ILIKE"),
    "is_distinct": partial(_compare, "IS DISTINCT FROM"),
    "is_not_distinct": partial(_compare, "IS NOT DISTINCT FROM"),
    "equal": partial(_compare, "="),
    "not_like": partial(Like, negated=True),
    "ilike": partial(Like, insensitive=True),
    "not_ilike": partial(Like, insensitive=True, negated=True),
    "not_between": partial(Between, negated=True),
    "not_in": partial(In, negated=True),
    "not_symmetric": partial(symmetric, negated=True),
    "not_similar": partial(similar, sign="!~"),
    "is_null": partial(is_test, test="NULL"),
    "is_not_null": partial(is_test, test="NULL", negated=True),
    "type_varchar": partial(fixed, "varchar"),
    "type_double": partial(fixed, "double precision"),
    "nothing": partial(fixed, None),
}
