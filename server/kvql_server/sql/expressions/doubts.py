"""Add checks to the code of comparisons whose constant may be meant as another type
(``library.type_mismatch_detection``)."""

from __future__ import annotations

import operator
from collections.abc import Callable, Sequence
from dataclasses import replace
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final

from kvql.language.dialects import Dialect
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.sql.expressions import untyped
from kvql_server.sql.expressions.code_fragments import PIECE, Item
from kvql_server.sql.expressions.comparands import can_be_equal, name_of, path_to, unit_hint
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.library.date_string_comparisons import UNNAMED
from kvql_server.sql.expressions.library.operand_coercion import NUMBERS, Quoted
from kvql_server.sql.expressions.library.type_mismatch_detection import (
    Computed,
    Site,
    TimeBounds,
    Twins,
    has_bound,
    has_time,
    is_plain,
    twins_of,
)

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_TEXT, _BOOLEAN = frozenset({Type.TEXT}), frozenset({Type.BOOLEAN})
_OTHER_TYPES: Final[dict[type | None, frozenset[Type]]] = {
    **dict.fromkeys((str, Quoted), NUMBERS | _BOOLEAN),
    **dict.fromkeys((int, Decimal, float), _TEXT | _BOOLEAN),
    bool: _TEXT | NUMBERS,
}
"""For each type of constant, the types of its twins."""
_UNQUOTED: Final = "a quoted constant is a string; remove the quotes from numbers and booleans"
_TESTS: Final[dict[int, tuple[Any, ...]]] = {
    pb.OP_LT: (operator.lt,), pb.OP_LE: (operator.le,), pb.OP_GT: (operator.gt,), pb.OP_GE: (operator.ge,),
    pb.OP_BETWEEN: (operator.ge, operator.le),
}  # fmt: skip


def _written_constants(items: Sequence[Item]) -> list[Known[Any]]:
    return [item.known for item in items if item.is_given and item.known is not None and item.kind in _OTHER_TYPES]


def may_be_time(subject: Item) -> bool:
    """Return whether an operand can be a time that is stored as a text. If it is always TEXT, it is meant as a text."""
    return Type.TEXT in subject.types and len(subject.types) > 1 and not subject.is_constant


def may_be_date(subject: Item, dialect: Dialect) -> bool:
    """Return whether an operand can be a date in the spelling of a file. A column of the type TEXT can, too."""
    if may_be_time(subject):
        return True
    is_text = Type.TEXT in subject.types and not subject.is_constant and not subject.names_key
    return is_text and dialect.has_editions


def reads_times(builder: Builder, subject: Item, others: Sequence[Item], *, is_ordered: bool = False) -> bool:
    """Return whether a constant is a time as a text. The code is used again only for constants with the same answer."""
    texts = [known for known in _written_constants(others) if issubclass(known.kind, str)]
    if not texts or not may_be_date(subject, builder.rules.dialect):
        return False
    return builder.constants.derive(has_bound if is_ordered else has_time, *texts).value


def _site(builder: Builder, subject: Item, *, is_negated: bool) -> str:
    return builder.bind(_site_of(builder, subject, is_negated=is_negated))


def _site_of(builder: Builder, subject: Item, *, is_negated: bool, is_quiet: bool = False) -> Site:
    refuses = builder.writes or builder.clause in ("SET", "ON CONFLICT")
    defers = refuses and builder.defers is not None
    if defers:
        builder.defers = True
    name = name_of(subject) or UNNAMED
    is_text = not may_be_time(subject)
    path = path_to(subject) if builder.checks_mistakes else None
    is_opposite = is_negated != builder.is_negated
    converts = builder.rules.dialect.reads_spelt_values
    return Site(name, builder.step, is_opposite, refuses, defers, is_quiet, is_text, path, converts)


def equality(builder: Builder, operands: Sequence[Item], *, is_negated: bool = False) -> str:
    """Return a template for the code that tests whether the first operand equals one of the others. Its places are for
    the plain test, and for a variable that has the first operand after it."""
    subject, *others = operands
    if untyped.has_typed_json([subject.type]) and builder.rules.dialect.has_json_scalars:
        return "{0}"
    given = _written_constants(others)
    is_timed = reads_times(builder, subject, others)
    if subject.is_constant or not (is_timed or any(_OTHER_TYPES[one.kind] & subject.types for one in given)):
        return "{0}"
    twins = builder.variable(builder.constants.derive(Twins, *given))
    is_quiet = not all(can_be_equal(subject, other) for other in others)
    site = builder.bind(_site_of(builder, subject, is_negated=is_negated, is_quiet=is_quiet))
    method = "unequal_times" if is_timed else "unequal"
    return f"{twins}.{method}({{0}}, {{1}}, {site}, skipped)"


def ordering(builder: Builder, op: int, operands: Sequence[Item], *, is_negated: bool = False) -> str:
    """Return a template as ``equality`` does, for ``<``, ``>`` or BETWEEN."""
    subject, *others = operands
    for constant in _written_constants(others):
        if issubclass(constant.kind, str) and builder.constants.derive(_has_twins, constant).value:
            builder.unquoted |= dict.fromkeys(NUMBERS | _BOOLEAN, _UNQUOTED)
    if hint := unit_hint(subject, others[-1]):
        builder.unquoted[Type.INTERVAL] = hint
    if not reads_times(builder, subject, others, is_ordered=True):
        return "{0}"
    ends = [one.known if one.is_given and one.known is not None else Known("", None) for one in others]
    bounds, tests = builder.variable(builder.constants.derive(TimeBounds, *ends)), builder.bind(_TESTS[op])
    return f"{bounds}.ordered({{0}}, {{1}}, {tests}, {_site(builder, subject, is_negated=is_negated)}, skipped)"


def compares_computed_texts(operands: Sequence[Item], dialect: Dialect) -> bool:
    """Return whether a comparison may have dates on both sides, of which neither is a literal or a parameter."""
    subject, *others = operands
    if subject.is_given or Type.TEXT not in subject.types or any(item.is_cast_text for item in operands):
        return False
    texts = [item for item in others if not item.is_given and Type.TEXT in item.types]
    return bool(texts) and any(may_be_date(item, dialect) for item in (subject, *texts))


def of_computed(builder: Builder, op: int, operands: Sequence[Item], *, is_negated: bool = False) -> Computed:
    """Return the check for a comparison that ``compares_computed_texts``."""
    names = [name_of(item) or UNNAMED for item in operands]
    return Computed(
        _site_of(builder, operands[0], is_negated=is_negated), names, _TESTS.get(op, ()), [*map(path_to, operands)]
    )


def computed(
    builder: Builder, op: int, operands: Sequence[Item], *, is_negated: bool = False
) -> tuple[list[Item], Callable[[str], str]]:
    """Return operands that keep their values in variables, and a function that adds the checks for dates and numeric
    strings to the code which compares them. Without a check, both change nothing."""
    # a long list is computed in other functions, whose variables are not visible here
    if len(operands) > PIECE:
        return [*operands], str
    if untyped.has_typed_json([item.type for item in operands]) and builder.rules.dialect.has_json_scalars:
        return [*operands], str
    dates = of_computed(builder, op, operands, is_negated=is_negated) if _may_have_dates(builder, operands) else None
    # ``equality`` checks the constants
    columns = [0, *[at for at, item in enumerate(operands) if at and not item.is_constant]]
    is_equality = op not in _TESTS and len(columns) > 1
    mixed = untyped.comparison(builder, [operands[at] for at in columns]) if is_equality else None
    if dates is None and mixed is None:
        return [*operands], str
    variables = [item.code if item.is_constant else builder.name("t") for item in operands]
    kept = [
        item if item.is_constant else replace(item, code=f"({variable} := {item.code})", depth=item.depth + 4)
        for item, variable in zip(operands, variables, strict=True)
    ]

    def checked(code: str) -> str:
        if dates is not None:
            function = builder.bind(dates.ordered if op in _TESTS else dates.unequal)
            code = f"{function}({code}, skipped, {', '.join(variables)})"
        if mixed is not None:
            code = untyped.checked_equality(builder, mixed, code, [variables[at] for at in columns])
        return code

    return kept, checked


def _may_have_dates(builder: Builder, operands: Sequence[Item]) -> bool:
    if not compares_computed_texts(operands, builder.rules.dialect):
        return False
    constants = [item.known for item in operands[1:] if item.known is not None]
    return len(constants) < len(operands) - 1 or builder.constants.derive(has_bound, *constants).value


def _has_twins(*constants: Any) -> bool:
    return not all(map(is_plain, constants)) and any(map(twins_of, constants))


def alternatives(builder: Builder, items: Sequence[Item]) -> Sequence[Item]:
    """Return the arguments of ``greatest`` or ``least``. They refuse a number or truth value beside a text
    constant that spells one, as in ``greatest(qty, '0')``."""
    texts = [known for known in _written_constants(items) if known.kind is str]
    mixed = [not item.is_constant and Type.TEXT in item.types and bool(item.types & NUMBERS) for item in items]
    if not texts or not any(mixed) or not builder.constants.derive(_has_twins, *texts).value:
        return items
    twins = builder.variable(builder.constants.derive(Twins, *texts))

    def checked(item: Item) -> Item:
        code = f"{twins}.beside({item.code}, {_site(builder, item, is_negated=False)}, skipped)"
        return replace(item, code=code, depth=item.depth + 1, parts=[], raw="")

    return [checked(item) if is_mixed else item for item, is_mixed in zip(items, mixed, strict=True)]
