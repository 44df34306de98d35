"""Detect comparisons between mismatched types, such as a number and a numeric string. A comparison is *doubtful* in a
row if converting its constant would change its result.

A *twin* of a constant is the value of another type that it spells: 10 for ``'10'``, TRUE for 1. A string in ISO 8601
is compared as its time, and ``comparands`` converts numeric strings. Any other doubtful comparison makes its statement
fail. Under the frozen rules, nothing is converted.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Container, Hashable, Iterable, Sequence
from datetime import date, datetime
from decimal import Decimal
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.result import Notice, WarningNotice
from kvql.support.patterns import lazy_pattern
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, display, type_of
from kvql.values.texts import shorten
from kvql_server.sql.expressions.library import casts, date_string_comparisons
from kvql_server.sql.expressions.library.date_string_comparisons import Dates, Spellings, is_other_date, looks_like_iso
from kvql_server.sql.expressions.library.operand_coercion import Quoted, meanings, time_in
from kvql_server.sql.expressions.library.ordering import group_key
from kvql_server.sql.expressions.library.refusals import Refusal

if TYPE_CHECKING:
    from kvql_server.sql.expressions.library.operators import Skipped
    from kvql_server.sql.expressions.subquery_results import Members

_WHOLE: Final = ("value",)
_LENGTH_MAX: Final = 64
_NUMBER: Final = lazy_pattern(r"\s*[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]{1,2})?\s*")
_DATE: Final = lazy_pattern(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_UTC_TIME: Final = lazy_pattern(r"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]{1,6})?Z")
_ZEROS: Final = str.maketrans("123456789", "0" * 9)
_CLASSES: Final[dict[type, type]] = {str: str, Quoted: str, int: int, Decimal: int, float: int, bool: bool}
_to_decimal: Final = casts.caster("decimal", ())


def twins_of(constant: Any) -> list[Any]:
    """Return the numbers, truth values and texts of other types that a constant spells."""
    kind = _CLASSES.get(type(constant))
    if kind is int:
        return [display(constant), bool(constant)] if constant in (0, 1) else [display(constant)]
    if kind is bool:
        return [display(constant), int(constant)]
    if kind is None or len(constant) > _LENGTH_MAX or (type(constant) is Quoted and constant.is_loose):
        return []
    truth = casts.TRUTHS.get(constant.strip().lower())
    found: list[Any] = [] if truth is None else [truth]
    return [_to_decimal(str(constant)), *found] if _NUMBER.fullmatch(constant) else found


def is_plain(constant: Any) -> bool:
    """Return quickly whether a constant is a text that spells no number, truth value or time."""
    return type(constant) is str and constant[:1].isalpha() and constant.rstrip().lower() not in casts.TRUTHS


def time_of(constant: Any) -> datetime | None:
    """Return the time of a text that begins with a date such as 2026-01-31. Return None for all other values."""
    return time_in(constant) if isinstance(constant, str) and _DATE.match(constant) else None


def is_no_time(text: str) -> bool:
    """Return whether a stored string such as ``"n/a"`` is neither before nor after any time."""
    return not text[:4].isdigit()


def has_bound(*constants: Any) -> bool:
    """Do as ``has_time`` for the constants of ``<``, ``>`` or BETWEEN."""
    return any(map(date_string_comparisons.is_bound, constants))


def has_time(*constants: Any) -> bool:
    """Return whether one of the constants is a text with a date, in any spelling."""
    return any(map(date_string_comparisons.is_date, constants))


def doubted(constants: Iterable[Any]) -> list[Any]:
    """Return the twins of constants, and the usual other spellings of times and of decimals such as 7.0."""
    return [one for constant in constants for one in (*twins_of(constant), *_spellings(constant))]


def days_around(text: str) -> tuple[str, ...]:
    """Return the three dates with which a spelling of a time can begin, whatever its offset is."""
    time = time_of(text)
    assert time is not None
    return _neighbouring_days(time.toordinal(), 1)


@lru_cache(maxsize=1024)
def _neighbouring_days(ordinal: int, distance: int) -> tuple[str, ...]:
    ordinals = range(ordinal - distance, ordinal + distance + 1)
    return tuple([date.fromordinal(min(max(one, 1), date.max.toordinal())).isoformat() for one in ordinals])


def have_one_spelling(times: Sequence[str]) -> bool:
    """Return whether strings only differ in the digits of their dates and clocks, so that they sort as their times."""
    first = times[0]
    offset = first[16:].lstrip(":.0123456789")
    lines = "\n".join([*times, ""])
    has_one_shape = lines.translate(_ZEROS) == f"{first}\n".translate(_ZEROS) * len(times)
    return has_one_shape and lines.count(f"{offset}\n") == len(times)


def _spellings(constant: Any) -> list[str]:
    if type(constant) is Decimal and "." in (text := display(constant)) and text.endswith("0"):
        return [text.rstrip("0").removesuffix(".")]
    if (time := time_of(constant)) is None:
        return []
    plain = time.replace(tzinfo=None)
    return [one for one in (display(time), plain.isoformat(), plain.isoformat(" ")) if one != constant]


class Site(NamedTuple):
    """A comparison in a statement. ``name`` is that of its operand, and ``step`` its position."""

    name: str
    step: int
    is_negated: bool
    refuses: bool
    """Whether the comparison decides what a write changes."""
    defers: bool
    """Whether the write fails only if ``Skipped.chooses`` finds that the whole condition is TRUE."""
    is_quiet: bool
    """Whether the statement has a notice for this comparison already."""
    is_text: bool = False
    """Whether the operand is always TEXT. Then texts in ISO 8601 are meant as texts, whatever their zones are."""
    path: tuple[str | int, ...] | None = None
    """The path of the operand, or None if the comparison is only checked for notices, as in a view."""
    converts: bool = False
    """Whether a string in ISO 8601 is compared as its time. Otherwise a different result is only reported."""

    def is_settled(self, skipped: Skipped, result: bool | None) -> bool:
        """Return whether a doubt about a date would add nothing: it is reported, and does not make a write fail."""
        return (self, date) in skipped.doubts and not (self.refuses and result is not self.is_negated)

    def report(self, skipped: Skipped, result: bool | None, kind: type, notice: Callable[[], Notice]) -> None:
        """Report a row in which the comparison is doubtful. ``result`` is what it gives, before any negation."""
        if (self, kind) not in skipped.doubts:
            found = None if self.is_quiet else notice()
            if found is not None and self.path is not None:
                found = Refusal(found.message, found.hint, errors.UNKNOWN_FUNCTION)
            skipped.doubts[self, kind] = found
        if self.refuses and result is (not self.is_negated) and skipped.refusal is None:
            message, hint = notice()[:2]
            place: Any = {"item": self.step, "part": pb.PART_STEP} if self.step else {}
            error = errors.error(errors.UNKNOWN_FUNCTION, message, hint=hint, **place)
            if not self.defers:
                raise error
            skipped.refusal = error


def _look_inside(
    operand: Json,
    path: tuple[str | int, ...],
    scalars: Container[Hashable],
    skipped: Skipped,
    *,
    is_constant: bool = False,
) -> None:
    from kvql_server.sql.expressions.likely_mistakes import compared

    compared.check(operand, path, scalars, skipped, is_constant=is_constant)


def _is_evidence(value: Any, constant: Any, site: Site) -> bool:
    """Return whether a value that only equals a twin of its constant shows a mistake."""
    kinds = {_CLASSES[type(value)], _CLASSES[type(constant)]}
    if kinds == {str, int}:  # a string that is left after the conversion is a code, such as 007
        return not site.converts
    return site.path != _WHOLE or site.refuses  # unrelated keys often hold both flags and counters


class Twins:
    """The constants of one comparison. Their twins are computed when the first value of another type needs them."""

    __slots__ = ("_constants", "_keys", "_own", "_spellings", "_times", "_twins")

    def __init__(self, *constants: Any) -> None:
        self._constants = constants
        self._keys: set[Hashable] | None = None
        self._own: set[type] | None = None
        """The types of values that are like all the constants."""
        self._twins: dict[Hashable, Any] | None = None
        self._times: dict[datetime | None, Any] | None = None
        self._spellings: Spellings | None = None

    def unequal(self, result: bool | None, value: Any, site: Site, skipped: Skipped) -> bool | None:
        """Return ``result``, which says whether ``value`` equals a constant. Report it if it only equals a twin."""
        if result or value is None:
            return result
        if type(value) is Json:
            # most documents beside scalars in one namespace end here
            if site.path is not None and (site.path != _WHOLE or value.text[0] == "[" or '"value"' in value.text):
                self._keys = self._keys or set(map(group_key, meanings(self._constants)))
                _look_inside(value, site.path, self._keys, skipped, is_constant=True)
            return result
        if self._own is None:
            classes = {_CLASSES.get(type(one)) for one in self._constants}
            self._own = {kind for kind, own in _CLASSES.items() if classes == {own}}
        if type(value) not in self._own and type(value) in _CLASSES:
            if self._twins is None:
                self._twins = {group_key(twin): one for one in self._constants for twin in twins_of(one)}
            constant = self._twins.get(group_key(value))
            if constant is not None and _is_evidence(value, constant, site):
                site.report(skipped, result, _CLASSES[type(value)], lambda: _of_types(site.name, value, constant))
        return result

    def unequal_times(self, result: bool | None, value: Any, site: Site, skipped: Skipped) -> bool | None:
        """Do as ``unequal``, and also report a text that is the same time as a constant."""
        if result or type(value) is not str:
            return self.unequal(result, value, site, skipped)
        if self._spellings is None:
            self._spellings = Spellings(self._constants)
        if not (self._spellings.are_iso and looks_like_iso(value)):
            if not site.is_settled(skipped, result) and (other := self._spellings.equal_to(value)):
                site.report(skipped, result, date, lambda: date_string_comparisons.notice(site.name, value, other))
        elif not site.is_text and (time := time_of(value)) is not None:
            if self._times is None:
                self._times = {time_of(one): one for one in self._constants}
            if (constant := self._times.get(time)) is not None:
                if site.converts:
                    return True
                site.report(skipped, result, datetime, lambda: _of_times(site.name, value, constant))
        return result if site.is_text else self.unequal(result, value, site, skipped)

    def beside(self, value: Any, site: Site, skipped: Skipped) -> Any:
        """Return ``value``, an alternative to the constants. Report it if a text among them spells its type."""
        if (kind := _CLASSES.get(type(value), str)) is not str:
            for constant in self._constants:
                for twin in twins_of(constant):
                    if _CLASSES[type(twin)] is kind:
                        site.report(skipped, None, kind, lambda: _of_types(site.name, twin, constant))  # noqa: B023 - it is called at once
        return value


class TimeBounds:
    """The constants of ``<``, ``>`` or BETWEEN, of which one at least is a time as a text."""

    __slots__ = ("_are_times", "_constants", "_ends", "_given", "_near", "_spellings", "_utc_length")

    def __init__(self, *constants: Any) -> None:
        self._given = constants
        self._are_times = all(isinstance(one, str) and looks_like_iso(one) for one in constants)
        self._spellings = Spellings(constants)
        self._near: tuple[str, ...] | None = None
        """Texts of other days have the same order as their times, whatever their zones are."""
        lengths = {_utc_length(one) if self._are_times else 0 for one in constants}
        self._utc_length = lengths.pop() if len(lengths) == 1 else 0
        """If the constants have the usual spelling and one length, that length."""

    def _read_constants(self) -> tuple[str, ...]:
        """Read the constants as times, which a column of the type TEXT does not need. Return the days near them."""
        self._ends = [time_of(one) for one in self._given]
        self._constants = [one for one, end in zip(self._given, self._ends, strict=True) if end]
        self._near = tuple([day for end in self._ends if end for day in _neighbouring_days(end.toordinal(), 2)])
        return self._near

    def ordered(self, result: bool | None, value: Any, tests: Any, site: Site, skipped: Skipped) -> bool | None:
        """Return ``result``, and report it if it is another for times. ``tests`` compare a time with each constant."""
        if type(value) is not str or (len(value) == self._utc_length == _utc_length(value) > 0):
            return result
        if not (self._spellings.are_iso and looks_like_iso(value)):
            if not site.is_settled(skipped, result) and (other := self._spellings.misordered(value, tests, result)):
                site.report(skipped, result, date, lambda: date_string_comparisons.notice(site.name, value, other))
            is_unrelated = site.converts and not site.is_text and self._are_times and is_no_time(value)
            return None if is_unrelated else result
        if site.is_text:
            return result
        days = self._read_constants() if self._near is None else self._near
        if value.startswith(days) and (time := time_of(value)) is not None:
            passes = all(end is None or test(time, end) for test, end in zip(tests, self._ends, strict=True))
            if passes is not result and (not passes or None not in self._ends):
                if site.converts:
                    return passes
                near = min(self._constants, key=lambda one: abs((time_of(one) or time) - time))
                site.report(skipped, result, datetime, lambda: _of_times(site.name, value, near))
        return result


class Computed:
    """A comparison of texts that are not written in the statement, such as two columns. ``names`` are those of its
    operands. ``tests`` compare the first one with each of the others, and are empty for equality."""

    __slots__ = ("_names", "_paths", "_site", "_tests")

    def __init__(
        self,
        site: Site,
        names: Sequence[str],
        tests: Sequence[Callable[[Any, Any], bool]],
        paths: Sequence[tuple[str | int, ...]],
    ) -> None:
        self._site = site
        self._paths = paths
        self._names = names
        self._tests = tests

    @property
    def refuses_misses(self) -> bool:
        """Whether a write would change a row because it has no equal."""
        return self._site.refuses and self._site.is_negated

    def for_outer_join(self) -> Computed:
        """Return the check for a join in which a missing partner can also choose a row."""
        return Computed(self._site._replace(is_negated=True), self._names, self._tests, self._paths)

    def _report(self, skipped: Skipped, result: bool | None, value: str, other: str, at: int) -> None:
        name, text = (self._names[0], value) if is_other_date(value) else (self._names[at], other)
        self._site.report(skipped, result, date, lambda: date_string_comparisons.notice(name, text))

    def ordered(self, result: bool | None, skipped: Skipped, value: Any, *others: Any) -> bool | None:
        """Return ``result``, and report it if it may be another for times."""
        if type(value) is not str or not any(map(is_other_date, (value, *others))):
            return result
        if result is None or self._site.is_settled(skipped, result):
            return result
        pairs = list(zip(others, self._tests, strict=True))
        differ = [date_string_comparisons.differs_as_times(value, other, test) for other, test in pairs]
        # BETWEEN stays FALSE unless each test that fails for texts passes for times
        fail = [not (isinstance(other, str) and test(value, other)) for other, test in pairs]
        if any(differ) and (result or all(map(operator.ge, differ, fail))):
            at = differ.index(True)
            self._report(skipped, result, value, others[at], at + 1)
        return result

    def unequal(self, result: bool | None, skipped: Skipped, value: Any, *others: Any) -> bool | None:
        """Return ``result``, which says whether ``value`` equals one of the others. Report it if only the times do."""
        if result is False and (type(value) is Json) is not (type(others[0]) is Json) and self._site.path is not None:
            if type(value) is Json:
                _look_inside(value, self._paths[0], set(map(group_key, others)), skipped)
            else:
                _look_inside(others[0], self._paths[1], (group_key(value),), skipped)
        if result or type(value) is not str:
            return result
        if not date_string_comparisons.starts_as_date(value) or self._site.is_settled(skipped, result):
            return result
        for at, other in enumerate(others, 1):
            if (is_other_date(value) or is_other_date(other)) and date_string_comparisons.differs_as_times(
                value, other, operator.eq
            ):
                self._report(skipped, result, value, other, at)
        return result

    def not_among(self, result: bool | None, skipped: Skipped, value: Any, members: Members) -> bool | None:
        """Do as ``unequal`` for the rows of a subquery."""
        if not result and type(value) is str and date_string_comparisons.starts_as_date(value):
            self.look_up(result, skipped, value, members.dates)
        return result

    def look_up(self, result: bool | None, skipped: Skipped, value: Any, dates: Dates) -> None:
        """Report a value that is among the dates only as a time."""
        if not self._site.is_settled(skipped, result) and (other := dates.respelled(value)) is not None:
            self._report(skipped, result, value, other, 1)


def _utc_length(text: str) -> int:
    """Return the length of a time such as ``2026-01-31T12:00:00.5Z``, and 0 for any other spelling."""
    return len(text) if _UTC_TIME.fullmatch(text) else 0


def _shown(value: Any) -> str:
    return shorten(str(value)) if isinstance(value, str) else display(value)


_WORDS: Final = {str: "the string", int: "the number", bool: "the boolean"}


def _of_types(name: str, value: Any, constant: Any) -> Notice:
    own, other = _CLASSES[type(constant)], _CLASSES[type(value)]
    kind = "TEXT" if own is str else type_of(constant).name
    return WarningNotice(
        f"{name} can be {_WORDS[other]} {_shown(value)}, which is not equal to {_WORDS[own]} {_shown(constant)}",
        f"for {_WORDS[other]}, use {_shown(value)}; for {_WORDS[own]}, use {_shown(constant)}::{kind.lower()}",
    )


def _of_times(name: str, value: str, constant: str) -> Notice:
    return WarningNotice(
        f"{name} is compared as a string, but {_shown(value)} would give a different result as a timestamp",
        f"to compare times, use TIMESTAMP {_shown(constant)}; to compare strings, use {_shown(constant)}::text",
    )
