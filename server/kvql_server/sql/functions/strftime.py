"""Define ``strftime``, ``strptime`` and ``try_strptime``. ``percent_formats`` interprets their format strings."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.values import Json, Type, display, parse_timestamp, zones
from kvql.values.texts import shorten
from kvql.values.times import is_infinite
from kvql_server.request.running_request import check_deadline
from kvql_server.sql.expressions import calls, file_times
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.operand_types import exactly
from kvql_server.sql.expressions.library.signatures import JSON, TEXT, TIME, Signature, either
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import MOMENT, computed
from kvql_server.sql.expressions.runtime import length_of
from kvql_server.sql.functions.percent_formats import format_time, letters_in, parse_time
from kvql_server.sql.functions.times import is_zoned

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_FORMATS_MAX: Final = 100
_SHORT_LENGTH: Final = 5000
_LONG_COST: Final = 10**6
"""The cost of constant formats above ``_SHORT_LENGTH`` in all. It makes a server compute each row in a thread."""
_VARIABLE_COST: Final = 300
"""The cost of each character in formats that come from the row, relative to an ordinary operator."""


def strftime(time: datetime, format: str) -> str:
    return display(time) if is_infinite(time) else format_time(time, format)


def _strftime_of_strings(first: str, second: str) -> str:
    """Format a time that is given as a string. It can't contain a percent sign, so that identifies the format."""
    time, format = (second, first) if "%" in first else (first, second)
    if time.lower() == "now":
        raise errors.error(errors.INVALID, "strftime doesn't accept the string 'now'", hint="use now() instead")
    return strftime(parse_timestamp(time), format)


def _translate_strftime(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    first, second = [file_times.as_iso(builder, one) for one in operands]
    return calls.plain(builder, function, [first, second])


def in_session_zone(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    localize = partial(zones.in_zone, builder.rules.zone)
    return plain([computed(builder, localize, MOMENT, one) if is_zoned(builder, one) else one for one in operands])


define(
    "strftime",
    [
        Signature([TEXT, TEXT], Type.TEXT, _strftime_of_strings),
        Signature([TIME, TEXT], Type.TEXT, strftime),
        Signature([TEXT, TIME], Type.TEXT, lambda format, time: strftime(time, format)),
    ],
    Help(
        "times",
        "strftime(time, format), strftime(format, time)",
        "Formats a time with DuckDB's specifiers: `%Y` or `%y` (year), `%m`, `%b` or `%B` (month), `%d` (day), "
        "`%H`, or `%I` with `%p` (hour), `%M` (minute), `%S` (second), `%g`, `%f` or `%n` (3, 6 or 9 decimal places), "
        "`%a`, `%A`, `%u` or `%w` (weekday), `%j` (day of the year), `%U` or `%W` (week), `%G` and `%V` (ISO year and "
        "week), `%z` or `%Z` (zone), `%x`, `%X` and `%c` (ISO date, time, and both), and `%%`. `%s` is Unix time, as "
        "in SQLite. A minus sign removes leading zeros, as in `%-d`.",
        ["strftime(DATE '2026-01-02', '%a, %-d %B %Y')", "strftime('%Y-%m', '2026-01-02')"],
    ),
    translate=_translate_strftime,
    postgres=in_session_zone,
    growth=10,
)


def _listed(formats: str | Json) -> list[str]:
    listed = formats.load() if isinstance(formats, Json) else [formats]
    if type(listed) is not list or not 0 < len(listed) <= _FORMATS_MAX or not all(isinstance(f, str) for f in listed):
        raise errors.error(errors.INVALID, f"the format must be a string, or an array of 1 to {_FORMATS_MAX} strings")
    return listed


def try_strptime(text: str, formats: str | Json) -> datetime | None:
    for format in _listed(formats):
        check_deadline()
        if (time := parse_time(text, format)) is not None:
            return time
    return None


def strptime(text: str, formats: str | Json) -> datetime:
    time = try_strptime(text, formats)
    if time is None:
        listed = _listed(formats)
        hint = "to get NULL for strings that can't be parsed, use try_strptime"
        if not any(map(letters_in, listed)):
            hint = "use format specifiers, such as '%Y-%m-%d'"
        message = f"could not parse {shorten(text)} with the format {' or '.join(map(shorten, listed))}"
        raise errors.error(errors.BAD_CAST, message, hint=hint).about(specific_sqlstate="22007")
    return time


def _has_zone(formats: Any) -> bool:
    return isinstance(formats, str | Json) and any(letters_in(one) & {"z", "Z", "s"} for one in _listed(formats))


def _cost(formats: Any) -> int:
    return _LONG_COST if length_of(formats) > _SHORT_LENGTH else 0


def _translate_strptime(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    """Give the result the type ``timestamptz`` if a constant format reads a zone."""
    item = calls.plain(builder, function, operands, checks_deadline=True)
    formats = operands[1].known
    builder.extra += _VARIABLE_COST if formats is None else builder.constants.derive(_cost, formats).value
    if formats is not None and builder.constants.derive(_has_zone, formats).value:
        return replace(item, type=exactly(Type.TIMESTAMP))
    return item


define(
    "strptime",
    [Signature([TEXT, either(TEXT, JSON)], "timestamp", strptime)],
    Help(
        "times",
        "strptime(text, format)",
        "Parses a time, using the specifiers of `strftime`. Missing parts come from midnight on 1 January 1900. If "
        "you pass an array of formats, the first one that fits is used.",
        ["strptime('2/1/2026 3:04 PM', '%d/%m/%Y %I:%M %p')", "strptime('Jan 2026', ARRAY['%Y-%m', '%b %Y'])"],
    ),
    translate=_translate_strptime,
)
define(
    "try_strptime",
    [Signature([TEXT, either(TEXT, JSON)], "timestamp", try_strptime)],
    Help(
        "times",
        "try_strptime(text, format)",
        "Works like `strptime`, but returns NULL if the string doesn't fit the format.",
        ["try_strptime('30/02/2026', '%d/%m/%Y')"],
    ),
    translate=_translate_strptime,
)
