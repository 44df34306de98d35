"""Notice the two results of untyped fields that surprise people, and that a declared type would have prevented.

* ``price / 2`` is 3 if the price is 7, but 3.75 if it is 7.50.
* ``zip = 5201`` is false if the ZIP code is the string ``'05201'``.

The results stay as they are. While a statement runs, its checks record what they see in ``Skipped.surprises``.
Afterwards, ``notices`` turns the records into at most one notice of each kind. A notice quotes no stored value, so it
doesn't depend on the order in which a plan reads its rows.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Reason
from kvql.result import Notice
from kvql.support.patterns import lazy_pattern
from kvql.support.records import NamedTuple
from kvql_server.sql.expressions.library import operators
from kvql_server.sql.expressions.library.operators import Skipped

if TYPE_CHECKING:
    from kvql_server.sql.expressions.subquery_results import Members
    from kvql_server.sql.expressions.untyped import Name

NUMBER: Final = 1
NUMERIC_STRING: Final = 2
BOTH: Final = NUMBER | NUMERIC_STRING
"""The *kinds* of values that are easily confused. A set of kinds is a bit mask."""
OPPOSITE: Final = (0, NUMERIC_STRING, NUMBER, BOTH)
"""For each set of kinds, the kinds that it must not be compared with."""
AFTER_DIGITS: Final = ":"
"""All numeric strings sort before this one."""

_NUMERIC: Final = lazy_pattern(r" *[+-]?(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]{1,2})? *")
_LENGTH_MAX: Final = 64


def kind_of(value: Any) -> int:
    """Return ``NUMBER``, ``NUMERIC_STRING``, or 0 for any other value."""
    if type(value) in operators.NUMBERS:
        return NUMBER
    may_be_numeric = isinstance(value, str) and value < AFTER_DIGITS and len(value) <= _LENGTH_MAX
    return NUMERIC_STRING if may_be_numeric and _NUMERIC.fullmatch(value) else 0


def kinds_in(values: Sequence[Any], wanted: int = BOTH) -> int:
    """Return which of the ``wanted`` kinds occur among the values."""
    types = set(map(type, values))
    found = 0 if types.isdisjoint(operators.NUMBERS) else NUMBER
    if wanted & NUMERIC_STRING and str in types:
        strings = {value for value in values if type(value) is str and value < AFTER_DIGITS}
        if any(map(kind_of, strings)):
            found |= NUMERIC_STRING
    return found & wanted


def conflict(sides: Iterable[int]) -> bool:
    """Return whether one side of a comparison has a number, and another side has a numeric string."""
    before = 0
    for kinds in sides:
        if before & OPPOSITE[kinds]:
            return True
        before |= kinds
    return False


class Comparison(NamedTuple):
    """A test for equality that has an untyped operand. ``names`` leaves out the constants."""

    names: tuple[Name, ...]

    @property
    def key(self) -> tuple[tuple[tuple[str, ...], int], ...]:
        return tuple([name.key for name in self.names])

    def report(self, skipped: Skipped) -> None:
        skipped.surprises[self] = None

    def check(self, result: bool | None, skipped: Skipped, value: Any, *others: Any) -> bool | None:
        """Return ``result``, which says that ``value`` equals none of the others."""
        opposite = OPPOSITE[kind_of(value)]
        if opposite and opposite in map(kind_of, others):
            self.report(skipped)
        return result

    def check_members(self, result: bool | None, skipped: Skipped, value: Any, members: Members, column: int) -> Any:
        """Return ``result``, which says that ``value`` is not in a column of a subquery."""
        if (kind := kind_of(value)) and members.has_kind(column, OPPOSITE[kind]):
            self.report(skipped)
        return result


class Operand(NamedTuple):
    """An operand of a division."""

    name: Name
    is_constant: bool
    field: str
    """Identifies an untyped operand within its statement. It is empty for a typed one."""


class Division:
    """A division that has an untyped operand. ``step`` is its position in the statement."""

    __slots__ = ("left", "right", "step")

    def __init__(self, step: int, left: Operand, right: Operand) -> None:
        self.step = step
        self.left = left
        self.right = right

    def divide(self, skipped: Skipped, a: Any, b: Any) -> Any:
        """Compute ``a / b``. Record a dropped remainder, and the fields that contain decimals."""
        if type(a) is int and type(b) is int:
            if b and a % b:
                skipped.surprises[self] = a, b
            if a >= 0 and b > 0:
                return a // b
        else:
            if self.left.field and type(a) in _FRACTIONS:
                skipped.surprises[self.left.field] = None
            if self.right.field and type(b) in _FRACTIONS:
                skipped.surprises[self.right.field] = None
            if type(a) is Decimal and type(b) is int and b:  # this shortcut pays for the check
                return operators.divide_decimal(a, Decimal(b))
        return operators.divide(a, b)


_FRACTIONS: Final = frozenset({Decimal, float})
ALREADY_WARNED: Final = object()
"""Recorded by a comparison that gets a warning from ``type_mismatch_detection``, which makes the notice redundant."""


def note_decimals(fields: Sequence[str], skipped: Skipped, values: Iterable[Any]) -> None:
    """Record decimals among the values from which an aggregate picks the operand of a division."""
    if not _FRACTIONS.isdisjoint(map(type, values)):
        skipped.surprises.update(dict.fromkeys(fields))


def notices(skipped: Skipped, parameters: Mapping[int, Any], roundings: Container[int]) -> list[Notice]:
    """Return the notices for a statement that has read all its rows. See ``OperandPrinter`` for ``parameters``.

    ``roundings`` has the positions of the divisions that are meant to drop their remainder.
    """
    records = skipped.surprises
    division: Division | None = None
    comparison: Comparison | None = None
    has_decimals = False
    for record in records:
        if type(record) is Division:
            is_mixed = record.left.field in records or record.right.field in records
            if record.step in roundings and not is_mixed:
                continue
            # Prefer a field with decimals, and then the first division in the statement.
            if division is None or (is_mixed, division.step) > (has_decimals, record.step):
                division = record
                has_decimals = is_mixed
        elif type(record) is Comparison and (comparison is None or record.key < comparison.key):
            comparison = record
    found = []
    if division is not None:
        a, b = records[division]
        left = a if division.left.is_constant else division.left.name.text(parameters)
        right = b if division.right.is_constant else division.right.name.text(parameters)
        found.append(_division_notice(left, right, division.left.field != "", has_decimals))
    if comparison is not None and ALREADY_WARNED not in records:
        found.append(_comparison_notice(*[name.text(parameters) for name in comparison.names]))
    return found


@lru_cache(maxsize=128)
def _division_notice(left: str | int, right: str | int, is_left_untyped: bool, has_decimals: bool) -> Notice:
    message = f"integer division dropped a remainder in {left} / {right}"
    if has_decimals:
        message += ", although other rows have decimals"
    exact = f"{left}::numeric / {right}" if is_left_untyped else f"{left} / {right}::numeric"
    hint = f"to keep the fraction, use {exact}; to drop it in every row, use div({left}, {right})"
    notice = Notice(message, hint, errors.DOUBT) if has_decimals else Notice(message, hint)
    return notice.about(reason=Reason.INTEGER_DIVISION)


@lru_cache(maxsize=128)
def _comparison_notice(*operands: str) -> Notice:
    names = list(dict.fromkeys(operands))
    as_numbers = " and ".join([f"TRY_CAST({name} AS numeric)" for name in names])
    as_strings = " and ".join([f"{name}::text" for name in names])
    if len(operands) == 1:
        as_strings += " and put the constant in single quotes"
    elif len(names) == 1:
        as_numbers += " on both sides"
        as_strings += " on both sides"
    message = "a numeric string was compared with a number, but strings and numbers are never equal"
    message += f" ({' and '.join(names)})"
    hint = f"to compare numbers, use {as_numbers}; to compare strings, use {as_strings}"
    return Notice(message, hint, errors.DOUBT).about(reason=Reason.STRING_COMPARED_WITH_NUMBER)
