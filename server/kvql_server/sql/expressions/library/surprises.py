"""Detect when an untyped field compares a numeric string with a number, as in ``a.qty = b.qty`` for 10 and ``'10'``.

If converting the string would change the result, a check counts the ``Comparison`` in ``Skipped.types``, and the
statement fails after the last row. The error quotes no stored value, so it doesn't depend on the order in which a plan
reads its rows.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error, Reason
from kvql.support.records import NamedTuple
from kvql_server.sql.expressions.library import operators
from kvql_server.sql.expressions.library.operators import Skipped
from kvql_server.sql.expressions.library.spelt_values import is_numeric, is_word

if TYPE_CHECKING:
    from kvql_server.sql.expressions.subquery_results import Members
    from kvql_server.sql.expressions.untyped import Name

NUMBER: Final = 1
NUMERIC_STRING: Final = 2
BOTH: Final = NUMBER | NUMERIC_STRING
"""The *kinds* of values that are easily confused. A set of kinds is a bit mask."""
STRING: Final = 4
"""The kind of every string, numeric or not. Only the check of ``max`` asks for it, and ``kind_of`` never returns it."""
OPPOSITE: Final = (0, NUMERIC_STRING, NUMBER, BOTH)
"""For each set of kinds, the kinds that it must not be compared with."""
AFTER_DIGITS: Final = ":"
"""All numeric strings sort before this one."""


def kind_of(value: Any) -> int:
    """Return ``NUMBER``, ``NUMERIC_STRING``, or 0 for any other value."""
    if type(value) in operators.NUMBERS:
        return NUMBER
    may_be_numeric = isinstance(value, str) and value < AFTER_DIGITS
    return NUMERIC_STRING if may_be_numeric and is_numeric(value) else 0


def kinds_in(values: Sequence[Any], wanted: int = BOTH) -> int:
    """Return which of the ``wanted`` kinds occur among the values."""
    types = set(map(type, values))
    found = 0 if types.isdisjoint(operators.NUMBERS) else NUMBER
    if str in types:
        found |= STRING
    if wanted & NUMERIC_STRING and str in types:
        strings = {value for value in values if type(value) is str and value < AFTER_DIGITS}
        if any(map(kind_of, strings)):
            found |= NUMERIC_STRING
    return found & wanted


def word_maximum_error(name: str) -> Error:
    """Return the error for a ``max`` of the expression ``name`` that would prefer a word to a number."""
    message = f"cannot find the maximum of {name} without a cast, because it has both numbers and strings"
    hint = f"to skip the strings, use TRY_CAST({name} AS numeric); to compare strings, use {name}::text"
    error = errors.error(errors.UNKNOWN_FUNCTION, message, hint=hint)
    return error.about(reason=Reason.STRING_COMPARED_WITH_NUMBER)


def is_word_above_number(largest: Any, values: Sequence[Any]) -> bool:
    """Return whether the largest value is a string such as ``"n/a"``, which only wins because strings sort last."""
    return is_word(largest) and bool(kinds_in(values, NUMBER))


def as_number(value: Any) -> Any:
    """Convert a numeric string to its number. Return other values unchanged."""
    return Decimal(value) if kind_of(value) == NUMERIC_STRING else value


def numbers_in(values: Iterable[Any], kind: int) -> set[Any]:
    """Return the values of one kind, as numbers."""
    if kind == NUMBER:
        return {value for value in values if type(value) in operators.NUMBERS}
    return {Decimal(value) for value in values if isinstance(value, str) and kind_of(value)}


def conflict(sides: Iterable[int]) -> bool:
    """Return whether one side of a comparison has a number, and another side has a numeric string."""
    before = 0
    for kinds in sides:
        if before & OPPOSITE[kinds]:
            return True
        before |= kinds
    return False


class Comparison(NamedTuple):
    """A comparison that has an untyped operand. ``names`` leaves out the constants."""

    names: tuple[Name, ...]

    @property
    def key(self) -> tuple[tuple[tuple[str, ...], int], ...]:
        return tuple([name.key for name in self.names])

    def report(self, skipped: Skipped, row: object = None) -> None:
        """Record that converting a numeric string would change the result. Another condition can retract the row."""
        skipped.count(self, object() if row is None else row)

    def check(self, result: bool | None, skipped: Skipped, value: Any, *others: Any) -> bool | None:
        """Return ``result``, which says that ``value`` equals none of the others."""
        if (kind := kind_of(value)) and as_number(value) in numbers_in(others, OPPOSITE[kind]):
            self.report(skipped)
        return result

    def check_members(self, result: bool | None, skipped: Skipped, value: Any, members: Members, column: int) -> Any:
        """Return ``result``, which says that ``value`` is not in a column of a subquery."""
        kind = kind_of(value)
        is_mixed = kind and members.has_kind(column, OPPOSITE[kind])
        if is_mixed and as_number(value) in members.numbers(column, OPPOSITE[kind]):
            self.report(skipped)
        return result

    def ordering(self, compare: Callable[..., bool | None], *, is_condition: bool) -> Callable[..., bool | None]:
        """Add a check to a function such as ``operators.less``. In a condition, FALSE has the same effect as NULL."""

        def checked(*arguments: Any) -> bool | None:
            result = compare(*arguments)
            if result is None and arguments[0] is not None:
                *operands, skipped, row = arguments
                if conflict(map(kind_of, operands)):
                    converted = compare(*map(as_number, operands), Skipped(), None)
                    if converted or (converted is False and not is_condition):
                        skipped.forget(row)
                        self.report(skipped, row)
            return result

        return checked

    def extreme(self, choose: Callable[..., Any]) -> Callable[..., Any]:
        """Add a check to ``greatest`` or ``least``. The new function takes ``Skipped`` as its first argument."""

        def checked(skipped: Skipped, *values: Any) -> Any:
            result = choose(*values)
            if conflict(map(kind_of, values)) and as_number(result) != choose(*map(as_number, values)):
                self.report(skipped)
            return result

        return checked

    def error(self, parameters: Mapping[int, Any]) -> Error:
        """Return the error for the statement. See ``OperandPrinter`` for ``parameters``."""
        operands = [name.text(parameters) for name in self.names]
        names = list(dict.fromkeys(operands))
        as_numbers = " and ".join([f"TRY_CAST({name} AS numeric)" for name in names])
        as_strings = " and ".join([f"{name}::text" for name in names])
        if len(names) == 1 < len(operands):
            as_numbers += " on both sides"
            as_strings += " on both sides"
        message = "cannot compare a numeric string with a number without a cast"
        if any("…" in name for name in names):  # an operand such as an array's item can't be printed
            hint = "cast both sides to numeric or to text"
        else:
            message += f" ({' and '.join(names)})"
            hint = f"to compare numbers, use {as_numbers}; to compare strings, use {as_strings}"
        error = errors.error(errors.UNKNOWN_FUNCTION, message, hint=hint)
        return error.about(reason=Reason.STRING_COMPARED_WITH_NUMBER)
