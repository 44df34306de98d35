"""Functions that make the syntax tree nodes of function calls and windows. The parser calls them."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from kvql import errors
from kvql.ast import Call, Column, Each, Expression, Frame, FrameEnd, Literal, Not, Order, Row, Star, Window
from kvql.language.names import NORMAL_FORMS, exact
from kvql.node import maker
from kvql.parser.build.expressions import as_array, bare_word
from kvql.span import Span

_call: Final = maker(Call)
_OF_ARRAYS: Final = frozenset({
    "unnest", "cardinality", "slice", "index_of", "array_length", "array_position", "array_to_string",
    "jsonb_array_length", "jsonb_array_elements", "jsonb_array_elements_text",
})  # fmt: skip
"""The functions in whose first argument ``a.*`` means the members of an object, because it cannot be a row."""

_Arguments = tuple[tuple[Expression, ...], bool, tuple[Order, ...]]
"""The arguments of a function call, whether the keyword DISTINCT stands before them, and the ORDER BY after them."""


def arguments_star(*, span: Span) -> _Arguments:
    return (Star(span=span),), False, ()


def arguments(exprs: tuple[Expression, ...], order: tuple[Order, ...], *, span: Span) -> _Arguments:
    return exprs, False, order


def arguments_distinct(exprs: tuple[Expression, ...], order: tuple[Order, ...], *, span: Span) -> _Arguments:
    return exprs, True, order


def call(
    name: str,
    arguments: _Arguments,
    within: tuple[Order, ...] = (),
    filter: Expression | None = None,
    over: Window | None = None,
    *,
    span: Span,
) -> Call | Row:
    given, distinct, order = arguments
    if within and order:
        raise errors.error(errors.SYNTAX, "cannot use multiple ORDER BY clauses with WITHIN GROUP", span=span)
    name = name.lower()
    if name == "row" and len(given) > 1 and not (distinct or order or within or filter or over):
        return Row(given, span=span)
    if name == "normalize" and len(given) == 2 and (form := bare_word(given[1])) in NORMAL_FORMS:
        given = given[0], Literal(form, span=given[1].span)
    return _call(name, with_arrays(name, given), distinct, filter, within or order, bool(within), over, span)


def with_arrays(function: str, arguments: tuple[Expression, ...]) -> tuple[Expression, ...]:
    if function in _OF_ARRAYS and arguments and isinstance(star := arguments[0], Star) and star.qualifier:
        column = Column((star.qualifier, *star.path), span=star.span)
        arguments = Each(column, of_object=True, span=star.span), *arguments[1:]
    return tuple(map(as_array, arguments)) if function == "unnest" else arguments


def quoted_function(qname: str, *, span: Span) -> str:
    if not qname[1:-1].isidentifier():
        raise errors.error(errors.UNKNOWN_FUNCTION, f"function {qname[:40]} does not exist", span=span)
    return qname[1:-1]


def named_argument(name: str, expr: Expression, *, span: Span) -> Call:
    return Call("=>", (Literal(_parameter(name, span), span=span), expr), span=span)


def _parameter(name: str, span: Span) -> str:
    if not exact(name).isidentifier():
        raise errors.error(errors.UNKNOWN_FUNCTION, f"invalid function parameter name {name[:40]}", span=span)
    return exact(name).lower()


# ── keywords between the arguments ────────────────────────────────────────────────────────────────────────────────


def _plain(name: str, span: Span, *given: Expression | None) -> Call:
    return Call(name, tuple([argument for argument in given if argument is not None]), span=span)


def extract(field: Expression, time: Expression, *, span: Span) -> Call:
    if type(field) is Column and len(field.parts) == 1:
        field = Literal(field.parts[0].lower(), span=field.span)
    return _plain("extract", span, field, time)


def substring(text: Expression, start: Expression, length: Expression | None, *, span: Span) -> Call:
    return _plain("substring", span, text, start, length)


def substring_for(text: Expression, length: Expression, *, span: Span) -> Call:
    return _plain("substring", span, text, Literal(1, span=span), length)


def overlay(text: Expression, new: Expression, start: Expression, length: Expression | None, *, span: Span) -> Call:
    return _plain("overlay", span, text, new, start, length)


def position(part: Expression, text: Expression, *, span: Span) -> Call:
    return _plain("position", span, part, text)


_TRIMS: Final = {"BOTH": "trim", "LEADING": "ltrim", "TRAILING": "rtrim"}


def trim(side: str, characters: Expression | None, text: Expression, *, span: Span) -> Call:
    return _plain(_TRIMS[side], span, text, characters)


def trim_spaces(side: str, text: Expression, *, span: Span) -> Call:
    return trim(side, None, text, span=span)


def normalized(word: str = "NFC", *, span: Span) -> Literal:
    return Literal(word.upper(), span=span)


def is_normalized(text: Expression, form: Literal, *, span: Span) -> Call:
    return _plain("is_normalized", span, text, form)


def is_not_normalized(text: Expression, form: Literal, *, span: Span) -> Not:
    return Not(is_normalized(text, form, span=span), span=span)


def at_time_zone(time: Expression, zone: Expression, *, span: Span) -> Call:
    return _plain("timezone", span, zone, time)


# ── windows ───────────────────────────────────────────────────────────────────────────────────────────────────────


def frame_to_row(unit: str, start: FrameEnd, exclude: str | None, *, span: Span) -> Frame:
    return Frame(unit, start, FrameEnd("CURRENT ROW", span=span), exclude, span=span)


def exclude_row(*, span: Span) -> str:
    return "CURRENT ROW"


def exclude_nothing(*, span: Span) -> None:
    return None


BUILDERS: Final[dict[str, Any]] = {
    "trim": partial(trim, "BOTH"),
    "trim_side": trim,
    "current_row": partial(FrameEnd, "CURRENT ROW"),
}
