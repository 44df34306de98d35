"""Notice when an untyped field compares a numeric string with a number, as in ``zip = 5201`` for ``'05201'``.

While a statement runs, its checks record what they see in ``Skipped.surprises``. Afterwards, ``notices`` turns the
records into at most one notice. It quotes no stored value, so it doesn't depend on the order in which a plan reads
its rows.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from operator import attrgetter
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


ALREADY_WARNED: Final = object()
"""Recorded by a comparison that gets a warning from ``type_mismatch_detection``, which makes the notice redundant."""


def notices(skipped: Skipped, parameters: Mapping[int, Any]) -> list[Notice]:
    """Return the notices for a statement that has read all its rows. See ``OperandPrinter`` for ``parameters``."""
    comparisons = [record for record in skipped.surprises if type(record) is Comparison]
    if not comparisons or ALREADY_WARNED in skipped.surprises:
        return []
    first = min(comparisons, key=attrgetter("key"))
    return [_comparison_notice(*[name.text(parameters) for name in first.names])]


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
