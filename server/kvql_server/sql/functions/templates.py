"""Write and read times and numbers by PostgreSQL's templates, such as ``'YYYY-MM-DD'`` and ``'FM999.00'``.

Names of months and days are English, the decimal sign is a point, and the group separator is a comma.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from decimal import ROUND_HALF_UP, Context, Decimal
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvql import errors
from kvql.values import DECIMAL_DIGITS_MAX, Type, check_decimal, display, zones
from kvql.values.texts import shorten
from kvql.values.times import is_infinite
from kvql_server.sql.expressions.items import Item
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.signatures import FLOAT, NUMBER, TEXT, TIME, Signature
from kvql_server.sql.expressions.postgres import conversions
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import MOMENT, UNKNOWN, cast, computed, sql_of
from kvql_server.sql.functions.times import (
    DATE_RESULT,
    FOLDED,
    as_time,
    date_trunc,
    in_session_zone,
    interval_fields,
    is_interval,
    is_zoned,
    of_seconds,
)

if TYPE_CHECKING:
    from kvql_server.sql.expressions.builder import Builder


_help: Final = partial(Help, "times")
_LENGTH_MAX: Final = 1_000
_QUOTED: Final = r'"((?:[^"\\]|\\.|(?!))*+)"?'


def _parts(pattern: str, template: str) -> Iterator[tuple[re.Match[str], str]]:
    """Yield each match of ``pattern`` in a template. Where it does not match, yield the plain text instead."""
    if len(template) > _LENGTH_MAX:
        raise errors.error(errors.INVALID, f"a template has at most {_LENGTH_MAX:,} characters")
    for part in re.finditer(rf'{_QUOTED}|\\(")|{pattern}|.', template, re.DOTALL | re.IGNORECASE | re.ASCII):
        yield part, re.sub(r"\\(.)", r"\1", part[1]) if part[1] is not None else part[2] or part[0]


def _ordinal(number: int) -> str:
    return "th" if abs(number) % 100 in (11, 12, 13) else {1: "st", 2: "nd", 3: "rd"}.get(abs(number) % 10, "th")


# ── times ─────────────────────────────────────────────────────────────────────────────────────────────────────────

_MONTHS: Final = (
    "January", "February", "March", "April", "May", "June", "July", "August", "September", "October", "November",
    "December",
)  # fmt: skip
_DAYS: Final = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
_NUMBERS: Final[dict[str, tuple[int, Callable[[Any], int]]]] = {
    "YYYY": (4, lambda t: t.year), "YYY": (3, lambda t: t.year % 1000), "YY": (2, lambda t: t.year % 100),
    "Y": (1, lambda t: t.year % 10), "MM": (2, lambda t: t.month), "DD": (2, lambda t: t.day),
    "HH24": (2, lambda t: t.hour), "HH12": (2, lambda t: (t.hour - 1) % 12 + 1),
    "HH": (2, lambda t: (t.hour - 1) % 12 + 1), "MI": (2, lambda t: t.minute), "SS": (2, lambda t: t.second),
    "MS": (3, lambda t: t.microsecond // 1000), "US": (6, lambda t: t.microsecond),
    "SSSS": (1, lambda t: t.hour * 3600 + t.minute * 60 + t.second), "Q": (1, lambda t: (t.month + 2) // 3),
    "DDD": (3, lambda t: t.timetuple().tm_yday), "D": (1, lambda t: t.isoweekday() % 7 + 1),
    "ID": (1, lambda t: t.isoweekday()), "IW": (2, lambda t: t.isocalendar().week),
    "IYYY": (4, lambda t: t.isocalendar().year), "IY": (2, lambda t: t.isocalendar().year % 100),
    "WW": (2, lambda t: (t.timetuple().tm_yday + 6) // 7), "W": (1, lambda t: (t.day + 6) // 7),
    "CC": (2, lambda t: (t.year + 99) // 100), "J": (1, lambda t: t.toordinal() + 1_721_425),
    **{f"FF{n}": (n, lambda t, n=n: t.microsecond // 10 ** (6 - n)) for n in range(1, 7)},  # type: ignore[misc]  # the default binds n
}  # fmt: skip
"""The fields that are numbers, each with its number of digits and the function that takes it from a time."""
_WORDS: Final[dict[str, Callable[[Any], str]]] = {
    "MONTH": lambda t: _MONTHS[t.month - 1].ljust(9), "MON": lambda t: _MONTHS[t.month - 1][:3],
    "DAY": lambda t: _DAYS[t.weekday()].ljust(9), "DY": lambda t: _DAYS[t.weekday()][:3],
    **dict.fromkeys(("AM", "PM"), lambda t: "PM" if t.hour >= 12 else "AM"),
    **dict.fromkeys(("A.M.", "P.M."), lambda t: "P.M." if t.hour >= 12 else "A.M."),
    "TZ": lambda t: t.tzname(), "OF": lambda t: t.isoformat(timespec="seconds")[19:].removesuffix(":00"),
    "TZH": lambda t: f"{t:%z}"[:3], "TZM": lambda t: f"{t:%z}"[3:5],
}  # fmt: skip
_FIELD: Final = "|".join(map(re.escape, sorted([*_NUMBERS, *_WORDS], key=len, reverse=True)))


class _Part(NamedTuple):
    """A part of a template. ``field`` is its name in upper case, or empty for plain text."""

    field: str
    text: str
    is_short: bool = False
    suffix: str = ""


@lru_cache(maxsize=256)
def _time_parts(template: str) -> list[_Part]:
    return [
        _Part(part[4].upper(), part[4], bool(part[3]), part[5] or "") if part[4] else _Part("", text)
        for part, text in _parts(f"(FM|TM)?({_FIELD})(TH)?", template)
    ]


class _Fields(NamedTuple):
    """The fields of an interval, under the names that those of a time have."""

    year: int
    month: int
    day: int
    hour: int
    minute: int
    second: int
    microsecond: int


_OF_INTERVAL: Final = frozenset({"", "YYYY", "YY", "MM", "DD", "HH24", "HH12", "HH", "MI", "SS", "SSSS", "MS", "US"})


def time_text(time: Any, template: str) -> str | None:
    if type(time) is datetime and is_infinite(time):
        return None
    out = []
    for field, text, is_short, suffix in _time_parts(template):
        if field in _NUMBERS:
            digits, take = _NUMBERS[field]
            number = take(time)
            is_fraction = field in ("MS", "US") or field.startswith("FF")
            text = str(number).zfill(1 if is_short and not is_fraction else digits + (number < 0))
            text += suffix and (_ordinal(number).upper() if suffix.isupper() else _ordinal(number))
        elif field:
            word = _WORDS[field](time)
            word = word.upper() if text.isupper() else word.lower() if text.islower() else word
            text = word.rstrip() if is_short else word
        out.append(text)
    return "".join(out)


def interval_text(interval: timedelta, template: str, *, counts_days: bool = True) -> str | None:
    """Fill a template. With ``counts_days``, the hours include the days unless the template shows these."""
    used = {part.field for part in _time_parts(template)}
    if not used <= _OF_INTERVAL:
        raise errors.error(errors.INVALID, f"invalid format specification for an interval: {min(used - _OF_INTERVAL)}")
    fields = {name: int(number) for name, number in interval_fields(interval).items() if name in _Fields._fields}
    fields["microsecond"] = abs(fields["microsecond"]) % 1_000_000
    if counts_days and "DD" not in used:
        fields["hour"] += 24 * fields["day"]
    return time_text(_Fields(**fields), template)


_READ: Final = {
    "MONTH": "|".join(_MONTHS), "MON": "|".join(name[:3] for name in _MONTHS),
    "DAY": "|".join(_DAYS), "DY": "|".join(name[:3] for name in _DAYS),
    "AM": "[AP]M", "PM": "[AP]M", "A.M.": r"[AP]\.M\.", "P.M.": r"[AP]\.M\.", "TZH": "[+-]?[0-9]{1,2}",
    "TZM": "[0-9]{1,2}",
}  # fmt: skip
"""The regular expressions that find the fields that are not plain numbers."""
_READABLE: Final = {*_READ, *_NUMBERS} - {"Y", "YYY", "SSSS", "IY", "WW", "W", "CC", "J"}


def _read_fields(text: str, template: str) -> dict[str, str]:
    """Return the text of each field. As in PostgreSQL, any separator matches any other, and the text may end early."""
    parts, at = _time_parts(template), 0
    found: dict[str, str] = {}
    for number, (field, plain, _, suffix) in enumerate(parts):
        if not field:
            at += sum(
                1
                for c, given in zip(plain, text[at : at + len(plain)], strict=False)
                if c.isalnum() or not given.isalnum()
            )
            continue
        if field not in _READABLE:
            raise errors.error(errors.INVALID, f'formatting field "{field}" is only supported in to_char')
        while text[at : at + 1].isspace():
            at += 1
        if at >= len(text):
            break
        is_packed = number + 1 < len(parts) and parts[number + 1].field in _NUMBERS
        pattern = _READ.get(field) or f"[0-9]{{1,{_NUMBERS[field][0] if is_packed else 9}}}"
        match = re.compile(pattern, re.IGNORECASE | re.ASCII).match(text, at)
        if match is None:
            raise errors.error(errors.BAD_CAST, f'invalid value {shorten(text[at:])} for "{plain}"')
        is_negative = field == "TZH" and text[at - 1 : at] == "-" and match[0].isdigit()
        found[field], at = "-" * is_negative + match[0].upper(), match.end() + len(suffix)
    return found


def read_time(text: str, template: str) -> datetime:
    found = _read_fields(text, template)
    try:
        return _day_of(found) + _clock_of(found)
    except (ValueError, OverflowError):
        error = errors.error(errors.BAD_CAST, f"date/time field value out of range: {shorten(text)}")
        raise error.about(specific_sqlstate=errors.TIME_OVERFLOW) from None


define(
    "to_timestamp",
    [Signature([FLOAT], Type.TIMESTAMP, of_seconds), Signature([TEXT, TEXT], Type.TIMESTAMP, read_time)],
    _help(
        "to_timestamp(seconds), to_timestamp(text, template)",
        "The time so many seconds after the start of 1970. With a template of `to_char`, it reads a text; `TZH` "
        "and `TZM` are the offset from UTC.",
        ["to_timestamp(1767323045)", "to_timestamp('01/02/2026 3:04 PM', 'MM/DD/YYYY HH12:MI AM')"],
    ),
    kernel="TO_TIMESTAMP",
    postgres=in_session_zone,
)
define(
    "to_date",
    [Signature([TEXT, TEXT], DATE_RESULT, lambda text, template: date_trunc("day", read_time(text, template)))],
    _help("to_date(text, template)", "Reads a date by a template of `to_char`.", ["to_date('2.1.2026', 'DD.MM.YYYY')"]),
)


def _day_of(found: dict[str, str]) -> datetime:
    if "IYYY" in found:
        day = datetime.fromisocalendar(int(found["IYYY"]), int(found.get("IW", 1)), int(found.get("ID", 1)))
        return day.replace(tzinfo=UTC)
    year = int(found.get("YYYY") or found.get("YY", "1"))
    if "YY" in found and year < 100:
        year += 2000 if year < 70 else 1900
    name = found.get("MONTH") or found.get("MON")
    month = [m[:3].upper() for m in _MONTHS].index(name[:3]) + 1 if name else int(found.get("MM", 1))
    day = datetime(year, month, int(found.get("DD", 1)), tzinfo=UTC) + timedelta(int(found.get("DDD", 1)) - 1)
    if day.year != year:
        raise ValueError
    return day


def _clock_of(found: dict[str, str]) -> timedelta:
    hour = int(found.get("HH24", 0))
    half = next((found[name] for name in ("AM", "PM", "A.M.", "P.M.") if name in found), "")
    if twelve := found.get("HH12") or found.get("HH") or (half and found.get("HH24")):
        if not 1 <= int(twelve) <= 12:
            raise ValueError
        hour = int(twelve) % 12 + 12 * half.startswith("P")
    minute, second = int(found.get("MI", 0)), int(found.get("SS", 0))
    if hour > 23 or minute > 59 or second > 59:
        raise ValueError
    fraction = sum(float(f"0.{digits}") for name, digits in found.items() if name[:2] in ("MS", "US", "FF"))
    zone = found.get("TZH", "0")
    offset = int(zone) * 60 + int(found.get("TZM", 0)) * (-1 if zone[0] == "-" else 1)
    return timedelta(hours=hour, minutes=minute - offset, seconds=second + fraction)


# ── numbers ───────────────────────────────────────────────────────────────────────────────────────────────────────

_DIGITS: Final = ("9", "0")
_SIGNS: Final = {"S": "+-", "SG": "+-", "MI": " -", "PL": "+ ", "PR": " >"}
"""The fields for the sign, each with its character for positive and for negative numbers."""


@lru_cache(maxsize=256)
def _number_parts(template: str) -> list[_Part]:
    parts = [
        _Part({"D": ".", "G": ","}.get(part[3].upper(), part[3].upper()), part[3]) if part[3] else _Part("", text)
        for part, text in _parts("(FM|MI|PL|SG|PR|TH|RN|EEEE|[90.,DGSLV])", template)
    ]
    fields = [part.field for part in parts]
    if fields.count(".") > 1:
        raise errors.error(errors.INVALID, "multiple decimal points")
    for field in ("RN", "EEEE", "V"):
        if field in fields:
            raise errors.error(errors.NOT_SUPPORTED, f"{field} is not supported in a template")
    return parts


def _digits(number: Decimal, whole: str, fraction: str, is_short: bool) -> tuple[str, bool]:
    """Return a character for each digit of a template, and whether the rounded number is negative. ``whole`` and
    ``fraction`` are the digits of the template before and after the point. A space stands for a digit not shown."""
    if number.is_finite():
        exact = Context(prec=DECIMAL_DIGITS_MAX + _LENGTH_MAX + 1)
        number = number.quantize(Decimal(1).scaleb(-len(fraction)), ROUND_HALF_UP, exact)
        before, _, after = format(number.copy_abs(), "f").partition(".")
        if is_short:
            after = after.rstrip("0").ljust(len(fraction.rstrip("9")), "0")
        if before == "0" and fraction and (after or not whole):
            before = ""
        if len(before) <= len(whole):
            return before.zfill(len(whole.lstrip("9"))).rjust(len(whole)) + after.ljust(len(fraction)), number < 0
    return "#" * (len(whole) + len(fraction)), number.is_signed()


def number_text(number: Any, template: str) -> str:
    parts = _number_parts(template)
    fields = [part.field for part in parts]
    whole, _, fraction = "".join(f for f in fields if f in (*_DIGITS, ".")).partition(".")
    is_short, blank = "FM" in fields, "" if "FM" in fields else " "
    text, is_negative = _digits(Decimal(display(number)), whole, fraction, is_short)
    digits = iter(text)
    # this sign stands directly before the first digit that is shown
    sign = "-" if is_negative else blank
    leads = "S" in fields and not {*_DIGITS, "."} & {*fields[: fields.index("S")]}
    if leads:
        sign = "+-"[is_negative]
    elif "PR" in fields:
        sign = "<" if is_negative else blank
    elif {"S", "SG", "MI"} & {*fields}:
        sign = ""
    out, has_begun = [], False
    for field, plain, _, _ in parts:
        if field in _DIGITS or field == ".":
            shown = "." if field == "." else next(digits)
            if shown != " " and not has_begun:
                shown, has_begun = sign + shown, True
        elif field == ",":
            shown = "," if has_begun else " "
        elif field in _SIGNS:
            shown = "" if field == "S" and leads else _SIGNS[field][is_negative]
        elif field == "TH" and not (is_negative or fraction or "#" in text or not text.strip()):
            shown = _ordinal(int(text)).upper() if plain.isupper() else _ordinal(int(text))
        else:
            shown = " " if field == "L" else "" if field else plain
        out.append(blank if field and shown == " " else shown)
    return "".join(out)


def _formatted_in_zone(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    if sql_of(operands[0]).category == "N" or sql_of(operands[0]) is UNKNOWN:
        return plain(operands)
    time = as_time(builder, operands[0])
    if is_interval(time):
        fill = partial(interval_text, counts_days=False)
        return computed(builder, fill, conversions.TEXT, time, cast(builder, operands[1], conversions.TEXT))
    if is_zoned(builder, time):
        time = computed(builder, partial(zones.in_zone, builder.rules.zone), MOMENT, time)
    return plain([time, operands[1]])


define(
    "to_char",
    [
        Signature([TIME, TEXT], Type.TEXT, time_text),
        Signature([FOLDED, TEXT], Type.TEXT, interval_text),
        Signature([NUMBER, TEXT], Type.TEXT, number_text),
    ],
    _help(
        "to_char(x, template)",
        "A time, an interval or a number as text. For times: `YYYY YY MM DD HH24 HH12 MI SS MS US AM Month Mon Day "
        "Dy D DDD Q WW IYYY IW ID TZ`. For numbers: `9` (a digit), `0` (a digit or zero), `. , D G`, and the signs "
        "`S MI PL SG PR`. `FM` before a field leaves out the padding, and `th` after it adds a suffix. Other "
        "letters belong in double quotes.",
        ["to_char(DATE '2026-01-02', 'Dy, FMDD Mon YYYY')", "to_char(1234.5, 'FM9,990.00')"],
    ),
    growth=2,
    kernel="TO_CHAR",
    postgres=_formatted_in_zone,
)


def read_number(text: str, template: str) -> Decimal:
    """Read one character for each part of the template. Signs and separators may be absent."""
    rest, digits, is_negative = text[: 2 * _LENGTH_MAX], "", False
    fields = [
        field for part in _number_parts(template) for field in ([part.field] if part.field else [""] * len(part.text))
    ]
    places = sum(map(fields[fields.index(".") :].count, _DIGITS)) if "." in fields else 0
    for field in fields:
        if field in (*_DIGITS, "."):
            rest = rest.removeprefix(" ")
            if not digits and rest[:1] in ("-", "+", "<"):
                is_negative, rest = rest[0] != "+", rest[1:]
            if re.match("[0-9]", rest) and ("." not in digits or len(digits.partition(".")[2]) < places):
                digits += rest[0]
            elif rest[:1] == "." and "." in fields and "." not in digits:
                digits += "."
            is_negative, rest = is_negative or (rest[:1] == "-" and not _SIGNS.keys().isdisjoint(fields)), rest[1:]
        elif field in _SIGNS and rest[:1] in ("-", "+"):
            is_negative, rest = rest[0] == "-", rest[1:]
        elif not field or (rest[:1] == "," if field == "," else field != "FM" and rest[:1] not in "0123456789.,+-"):
            rest = rest[1:]
    if not digits.strip("."):
        raise errors.error(errors.BAD_CAST, f"invalid input syntax for type numeric: {shorten(text)}")
    number = check_decimal(Decimal(digits))
    return number.copy_negate() if is_negative and number else number


define(
    "to_number",
    [Signature([TEXT, TEXT], Type.DECIMAL, read_number)],
    Help("numbers", "to_number(text, template)", "Reads a formatted number.", ["to_number('1,234.5', '9,999.9')"]),
)
