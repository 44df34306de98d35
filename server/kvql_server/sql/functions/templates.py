"""Define the functions that write and read times and numbers by templates, such as ``to_char``."""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.values import Type, zones
from kvql.values.sql_types import SQL_TYPES
from kvql_server.sql.expressions import calls, traps
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.refusals import Refusal
from kvql_server.sql.expressions.library.signatures import FLOAT, NUMBER, TEXT, TIME, Signature
from kvql_server.sql.expressions.postgres import conversions
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import FLOAT8, MOMENT, UNKNOWN, cast, computed, sql_of
from kvql_server.sql.functions.number_templates import number_text, read_as_postgres, read_number
from kvql_server.sql.functions.time_reading import read_date, read_time
from kvql_server.sql.functions.time_templates import in_exact_case, interval_text, time_text
from kvql_server.sql.functions.times import DATE_RESULT, FOLDED, as_time, is_interval, is_zoned, of_seconds

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_help: Final = partial(Help, "times")
_SPECIFIER: Final = re.compile(r"%-?[YymdHIMSbBaAjFT]")
_WITH_SPECIFIERS: Final = {
    "to_char": "strftime(time, format)",
    "to_date": "strptime(text, format)::date",
    "to_timestamp": "strptime(text, format)",
}
"""The calls that do the same job with a format string such as ``%Y-%m-%d``."""


def _has_specifier(template: Any) -> bool:
    """Return whether a template contains a specifier such as ``%Y`` outside its quoted parts."""
    return isinstance(template, str) and any(map(_SPECIFIER.search, template.split('"')[::2]))


def _specifier_hint(name: str) -> str:
    return f"use a template such as 'YYYY-MM-DD', or keep the format and use {_WITH_SPECIFIERS[name]}"


def _check_template(builder: Builder, name: str, operands: list[Item]) -> list[Item]:
    """Refuse a template such as ``%Y-%m-%d``, which PostgreSQL accepts with a very different meaning."""
    if len(operands) == 1 or sql_of(operands[0]).category == "N":
        return operands
    message = f"{name} doesn't understand specifiers such as %Y"
    hint = f"{_specifier_hint(name)}; for a literal percent sign, put it in double quotes"
    notice = Refusal(message, hint, errors.INVALID)
    return [operands[0], traps.with_notice(builder, operands[1], _has_specifier, notice)]


def _translate(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    return calls.plain(builder, function, _check_template(builder, function.name, operands))


def _read(name: str, read: Callable[[str, str], Any], text: str, template: str) -> Any:
    """Parse a time. A statement that fails has no notices, so the hint about specifiers goes into its error."""
    try:
        return read(text, template)
    except errors.Error as e:
        if _has_specifier(template):
            e.hint = _specifier_hint(name)
        raise


def _template(builder: Builder, item: Item, *, has_zone: bool = True) -> Item:
    """Return a template for times, in which a field such as ``Yyyy`` means what it does in PostgreSQL."""
    if item.types != {Type.TEXT}:
        return item
    return computed(builder, partial(in_exact_case, has_zone=has_zone), conversions.TEXT, item)


def _read_in_zone(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    if len(operands) == 1:
        return plain(operands)
    text, template = _check_template(builder, name, operands)
    template = _template(builder, template)
    if name == "to_date" or not builder.rules.zone or not text.types == template.types == {Type.TEXT}:
        return plain([text, template])
    return computed(builder, partial(read_time, zone=builder.rules.zone), MOMENT, text, template)


define(
    "to_timestamp",
    [
        Signature([FLOAT], Type.TIMESTAMP, of_seconds),
        Signature([TEXT, TEXT], Type.TIMESTAMP, partial(_read, "to_timestamp", read_time)),
    ],
    _help(
        "to_timestamp(seconds), to_timestamp(text, template)",
        "Converts Unix time to a timestamp, or parses a string using a `to_char` template. For an offset such as "
        "`+02:00`, use `TZH:TZM`, because `TZ` and `OF` are not supported.",
        ["to_timestamp(1767323045)", "to_timestamp('01/02/2026 3:04 PM', 'MM/DD/YYYY HH12:MI AM')"],
    ),
    kernel="TO_TIMESTAMP",
    translate=_translate,
    postgres=_read_in_zone,
)
define(
    "to_date",
    [Signature([TEXT, TEXT], DATE_RESULT, partial(_read, "to_date", read_date))],
    _help(
        "to_date(text, template)",
        "Parses a date, using a template as in `to_timestamp`.",
        ["to_date('2.1.2026', 'DD.MM.YYYY')"],
    ),
    translate=_translate,
    postgres=_read_in_zone,
)


def _formatted_in_zone(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    value, template = _check_template(builder, name, operands)
    sql = sql_of(value)
    if sql.category == "N":
        value = cast(builder, value, FLOAT8) if sql.stored is Type.FLOAT else value
        fill = partial(number_text, float_digits=6 if sql.name == "float4" else 15)
        return computed(builder, fill, conversions.TEXT, value, _as_text(builder, template))
    if sql is UNKNOWN:
        return plain(operands)
    time = as_time(builder, value)
    template = computed(builder, lambda text: text or None, sql_of(template), template)  # the result is NULL, too
    template = _template(builder, template, has_zone=sql.name != "timestamp")
    if is_interval(time):
        return computed(builder, _of_interval, conversions.TEXT, time, _as_text(builder, template))
    if is_zoned(builder, time):
        time = computed(builder, partial(zones.in_zone, builder.rules.zone), MOMENT, time)
    return plain([time, template])


def _read_number(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    if any(item.types != {Type.TEXT} for item in operands):
        return plain(operands)
    return computed(builder, read_as_postgres, SQL_TYPES["numeric"], *operands)


def _as_text(builder: Builder, item: Item) -> Item:
    return cast(builder, item, conversions.TEXT)


def _of_interval(interval: timedelta, template: str) -> str | None:
    return interval_text(interval, template, is_folded=False)


define(
    "to_char",
    [
        Signature([TIME, TEXT], Type.TEXT, time_text),
        Signature([FOLDED, TEXT], Type.TEXT, interval_text),
        Signature([NUMBER, TEXT], Type.TEXT, number_text),
    ],
    _help(
        "to_char(x, template)",
        "Formats a time, interval or number as a string. The template uses PostgreSQL's patterns, as in "
        "`'YYYY-MM-DD HH24:MI:SS'` or `'9,999.00'`. `'999'` pads a number with spaces, `'000'` pads it with "
        "zeros, and `'FM999'` doesn't pad it. On the second day of a month, `DD` produces `02`, `FMDD` produces "
        "`2`, and `FMDDth` produces `2nd`. Put literal text in double quotes.",
        ["to_char(DATE '2026-01-02', 'Dy, FMDD Mon YYYY')", "to_char(1234.5, 'FM9,990.00')"],
    ),
    growth=2,
    kernel="TO_CHAR",
    translate=_translate,
    postgres=_formatted_in_zone,
    keeps_real=True,
)
define(
    "to_number",
    [Signature([TEXT, TEXT], Type.DECIMAL, read_number)],
    Help(
        "numbers",
        "to_number(text, template)",
        "Parses a number, using a `to_char` template. `RN`, `EEEE` and `V` are unsupported.",
        ["to_number('1,234.5', '9,999.9')"],
    ),
    postgres=_read_number,
)
