"""Functions that make the syntax tree nodes of constants, names and parameters. The parser calls them."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal, InvalidOperation
from functools import partial
from typing import Any, Final

from kvql import errors
from kvql.ast import Cast, Expression, JsonArray, JsonObject, Literal, Name, Param, TypeName
from kvql.language.full_names import InPublic
from kvql.node import maker
from kvql.parser.matching import known
from kvql.span import Span
from kvql.support.patterns import lazy_pattern
from kvql.values import INTEGER_MAX, INTEGER_MIN, Json, bare_value, check_decimal, limits, parse_interval
from kvql.values.intervals import spelt_interval
from kvql.values.json_text import item_text
from kvql.values.literals import spelt_timestamp

_literal: Final = maker(Literal)
_name: Final = maker(Name)
_param: Final = maker(Param)


def _at(span: Span, read: Callable[[Any], Any], argument: Any) -> Any:
    """Return ``read(argument)``. An error points at ``span``."""
    try:
        return read(argument)
    except errors.Error as e:
        raise e.at(span) from None


# ── words and text ────────────────────────────────────────────────────────────────────────────────────────────────


def word(text: str, *, span: Span) -> Literal:
    """Read a key or a pattern that is written without quotes, such as ``apples``. It is always a text."""
    if not text.isascii():
        check_text(text, span)
    return _literal(text, span)


def bare(text: str, *, span: Span) -> Literal:
    """Read a value that is written without quotes, as in ``PUT apples 5``.

    It is a number or a boolean only if results show that value with the same text; otherwise it is a text.
    """
    if not text.isascii():
        check_text(text, span)
    return _literal(bare_value(text), span)


def text(token: str, *, span: Span) -> Literal:
    """Read a text in single quotes, such as ``'it''s'``."""
    body = token[1:-1]
    if "'" in body:
        body = body.replace("''", "'")
    if not body.isascii():
        check_text(body, span)
    return _literal(body, span)


_LOCAL_TIME: Final = lazy_pattern(r"'\d{4}-\d\d-\d\d(?:[ T][\d:.]+)?'")
_ESCAPE: Final = lazy_pattern(
    r"''|\\(?:(n)|(t)|(r)|(\\)|(')|x([0-9A-Fa-f]{2})|u([0-9A-Fa-f]{4})|U([0-9A-Fa-f]{8})|([\s\S]))"
)
_SIMPLE: Final = ("", "\n", "\t", "\r", "\\", "'")


def escaped_text(token: str, *, span: Span) -> Literal:
    r"""Read a text with escapes, such as ``e'\n\u00e9'``, or one after ``N`` or ``U&``."""
    if token[0] not in "eE":
        return text(token[1:], span=span) if token[1] == "'" else _unicode_text(token[2:], span)

    def replace(m: re.Match[str]) -> str:
        kind = m.lastindex
        if kind is None:
            return "'"
        if kind <= 5:
            return _SIMPLE[kind]
        if kind == 9 or int(m[kind], 16) > 0x10FFFF:
            place = span.start + 2 + m.start()
            raise errors.error(
                errors.INVALID,
                f"invalid escape {m[0][:10]!s} in a string" if m[0].isprintable() else "invalid escape in a string",
                hint=r"the valid escapes are \n \t \r \\ \' \xHH \uXXXX \UXXXXXXXX",
                span=Span(place, place + len(m[0])),
            )
        return chr(int(m[kind], 16))

    body = _ESCAPE.sub(replace, token[2:-1])
    check_text(body, span)
    return _literal(body, span)


def _unicode_text(token: str, span: Span) -> Literal:
    def replace(m: re.Match[str]) -> str:
        return "\\" if m[1] == "\\" else chr(int(m[1], 16))

    if token[0] == '"':
        raise errors.error(errors.NOT_SUPPORTED, "Unicode escapes (U&) are not supported in identifiers", span=span)
    try:
        body = re.sub(r"\\(\\|[0-9A-Fa-f]{4}|\+[0-9A-Fa-f]{6}|)", replace, token[1:-1].replace("'" * 2, "'"))
        return _literal(body.encode("utf-16", "surrogatepass").decode("utf-16"), span)
    except ValueError:
        hint = r"the valid escapes are \XXXX \+XXXXXX and \\"
        raise errors.error(errors.SYNTAX, "invalid Unicode escape", hint=hint, span=span) from None


def dollar_text(token: str, *, span: Span) -> Literal:
    """Read a text such as ``$$it's$$`` or ``$tag$it's$tag$``."""
    size = token.index("$", 1) + 1
    return word(token[size:-size], span=span)


def check_text(text: str, span: Span) -> None:
    """Raise error 22023 for a text that is not valid Unicode (it contains a lone surrogate) and cannot be sent."""
    _at(span, limits.check_text, text)


def bytes_(token: str, *, span: Span) -> Literal:
    """Read BYTES that are written in hexadecimal, such as ``x'1fff'``."""
    digits = token[2:-1]
    try:
        if digits.isalnum() or not digits:
            return _literal(bytes.fromhex(digits), span)
    except ValueError:
        pass
    raise errors.error(
        errors.BAD_CAST,
        f"invalid hexadecimal digits in {_shorten(token)}",
        hint="use two hexadecimal digits (0-9, a-f) for each byte, as in x'1fff'",
        span=span,
    )


# ── numbers, times ────────────────────────────────────────────────────────────────────────────────────────────────


def integer(digits: str, *, span: Span) -> Literal:
    """Read a whole number as INTEGER, or as DECIMAL if it does not fit into 64 bits."""
    if len(digits) < 19:
        return _literal(int(digits), span)
    number = _at(span, check_decimal, Decimal(digits))
    return _literal(int(number) if number <= INTEGER_MAX else number, span)


def decimal(digits: str, *, span: Span) -> Literal:
    """Read a number with a decimal point, such as ``0.1``, as an exact DECIMAL."""
    return _literal(_at(span, _exact_number, digits), span)


def _exact_number(digits: str) -> Decimal:
    try:
        return check_decimal(Decimal(digits))
    except InvalidOperation:  # under PostgreSQL's rules, the number can have an exponent of any size
        raise limits.too_many_digits() from None


def float_(digits: str, *, span: Span) -> Literal:
    """Read a number with an exponent, such as ``1e3``, as a FLOAT."""
    number = float(digits)
    if number in (float("inf"), float("-inf")):
        raise errors.error(errors.OVERFLOW, f"{_shorten(digits)} is out of range for type float", span=span)
    return _literal(number, span)


_UNITS: Final = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_DURATION: Final = lazy_pattern(r"([0-9]+)(ms|s|m|h|d)")


def duration(token: str, *, span: Span) -> Literal:
    """Read a duration, such as ``60s``."""
    number, unit = known(_DURATION.fullmatch(token)).groups()
    try:
        if len(number) > 30:
            raise OverflowError
        return _literal(timedelta(milliseconds=int(number) * _UNITS[unit]), span)
    except OverflowError:
        raise errors.time_overflow("interval out of range", span=span) from None


def timestamp(string: str, *, span: Span) -> Literal:
    """Read a point in time, such as ``TIMESTAMP '2026-01-02T03:04:05Z'``."""
    return _literal(_read(spelt_timestamp, string, span), span)


def zoned_timestamp(zone: bool, string: str, *, span: Span) -> Literal | Cast:
    """Read a timestamp in an expression. As in PostgreSQL, one without an offset or WITH TIME ZONE is a local time."""
    moment = timestamp(string, span=span)
    return moment if zone or not _LOCAL_TIME.fullmatch(string) else typed_text("timestamp", string, span=span)


def interval(string: str, *, span: Span) -> Literal:
    """Read an interval, such as ``INTERVAL '5 minutes'``."""
    return _literal(_read(parse_interval, string, span), span)


def any_interval(string: str, *, span: Span) -> Literal | Cast:
    """Read an interval in an expression. Months and years have no fixed length, so the server reads these."""
    value = _read(spelt_interval, string, span)
    return _literal(value, span) if type(value) is timedelta else typed_text("interval", string, span=span)


def counted_interval(count: str, unit: str, *, span: Span) -> Literal | Cast:
    """Read an interval without quotes, such as ``INTERVAL 6 DAYS``."""
    return any_interval(f"'{count} {unit.lower()}'", span=span)


def interval_in(string: str, unit: str, digits: str = "", *, span: Span) -> Literal | Cast:
    """Read an interval whose unit follows the quotes, such as ``INTERVAL '90' DAY``. Ignore ``(3)`` after it."""
    try:
        return any_interval(f"{string[:-1]} {unit.lower()}'", span=span)
    except errors.Error as e:
        hint = f"put a number before the unit: '90' {unit}"
        raise errors.error(e.sqlstate, e.message, hint=hint, span=span).about(**e.facts) from None


def typed_text(name: str, string: str, *, span: Span) -> Cast:
    """Read a text after the name of a type, such as ``date '2026-01-02'``."""
    kind = TypeName(name.lower(), span=Span(span.start, span.start + len(name)))
    return Cast(text(string, span=Span(max(span.start, span.end - len(string)), span.end)), kind, span=span)


def _read(parse: Callable[[str], Any], string: str, span: Span) -> Any:
    """Convert the text in quotes with which ``span`` ends. An error points at this text."""
    return _at(Span(span.end - len(string), span.end), parse, string[1:-1].replace("''", "'"))


# ── names and parameters ──────────────────────────────────────────────────────────────────────────────────────────


def name(text: str, *, span: Span) -> Name:
    if not text.isascii():
        check_text(text, span)
    return _name(text, span)


def quoted_name(token: str, *, span: Span) -> Name:
    return _name(identifier(token, span), span)


def bracketed_name(token: str, *, span: Span) -> Name:
    return name(token[1:-1], span=span)


def table_name(text: str, *, span: Span) -> Name:
    """Read the name of a namespace. The database ``kvql`` and the schema ``public`` can stand before it."""
    if "." in text:
        text = re.sub(r"(?i)^kvql\.(?=.+\.)", "", text)
        if found := re.match(r"(?i)public\.(?=.)", text):
            text = InPublic(text[found.end() :])
    return name(text, span=span)


def qualified_name(token: str, *, span: Span) -> Name:
    return table_name(re.sub(r'"(?:\s*(\.)\s*)?', r"\1", token), span=span)


def identifier(quoted: str, span: Span) -> str:
    """Return a name without its double quotes: ``"a""b"`` becomes ``a"b``. Refuse an empty name, as SQL does."""
    text = quoted[1:-1].replace('""', '"')
    if not text:
        raise errors.error(errors.SYNTAX, "a name in double quotes must not be empty", span=span)
    check_text(text, span)
    return text


def param(token: str | int, *, span: Span) -> Param:
    """Make the node of a parameter: ``:name``, ``?2``, ``$2`` or ``?``.

    The node has the name or a number, counted from 0. For ``?``, the parser has already counted this number.
    """
    if isinstance(token, int):
        return _param(token, span)
    if token[0] == ":":
        return _param(token[1:], span)
    place = int(token[1:]) if len(token) < 8 else 0
    if not place:
        raise errors.error(
            errors.UNDEFINED_PARAMETER,
            f"there is no parameter {_shorten(token)}",
            hint=f"parameters are numbered from {token[0]}1",
            span=span,
        )
    return _param(place - 1, span)


# ── JSON ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def read_json(text: str, at: int, start: int, unreadable: set[int]) -> tuple[Literal, int] | None:
    """Read a JSON value with Python's decoder. Return its node and its end, or None if it has more than constants."""
    from kvql.parser.json_scan import scan_json

    try:
        found = scan_json(text, at, unreadable)
    except errors.Error as e:
        raise e.at(Span(start, start + 1)) from None
    if found is None:
        return None
    value, end = found
    return Literal(value, span=Span(start, start + end - at)), end


def _whole_json(empty: str, read: Literal | None, *, span: Span) -> Literal:
    """Return the node of ``{}`` or ``[]``, or the JSON value that ``read_json`` has already read at this place."""
    return Literal(Json(empty), span=span) if read is None else read


class _Piece(str):
    """The text of a constant, such as ``5``, inside a JSON value that also contains a parameter or an expression."""


def json_text(token: str, *, span: Span) -> _Piece:
    try:
        decoded = json.loads(token)
    except ValueError:
        raise errors.error(errors.BAD_CAST, f"invalid JSON string {_shorten(token)}", span=span) from None
    check_text(decoded, span)
    return _Piece(token)


def json_number(token: str, *, span: Span) -> _Piece:
    return _Piece(token)


def member(name: str, value: Any, *, span: Span) -> tuple[str, Any]:
    return json.loads(json_text(name, span=Span(span.start, span.start + len(name)))), value


def json_object(members: tuple[tuple[str, Any], ...], *, span: Span) -> Literal | JsonObject:
    parts = dict(members)
    if all(_is_constant(value) for value in parts.values()):
        text = ", ".join(f"{json.dumps(name, ensure_ascii=False)}: {_json_of(x)}" for name, x in parts.items())
        return _literal(_at(span, Json.parse, "{" + text + "}"), span)
    return JsonObject(tuple((name, _node(x)) for name, x in parts.items()), span=span)


def json_array(items: tuple[Any, ...], *, span: Span) -> Literal | JsonArray:
    if all(_is_constant(value) for value in items):
        return _literal(_at(span, Json.parse, "[" + ", ".join(map(_json_of, items)) + "]"), span)
    return JsonArray(tuple([_node(x) for x in items]), span=span)


_OF_JSON: Final = frozenset({Json, str, int, Decimal, bool, type(None)})
"""The types of constants that JSON can hold as they are."""


def _is_constant(part: Any) -> bool:
    return type(part) is _Piece or (type(part) is Literal and type(part.value) in _OF_JSON)


def _json_of(part: Any) -> str:
    """Return the JSON text of a constant that stands inside a JSON value."""
    return part if type(part) is _Piece else item_text(part.value)


def _node(part: _Piece | Expression) -> Expression:
    """Return the node for a part of a JSON value that contains more than constants. A constant keeps its JSON type."""
    if not isinstance(part, _Piece):
        return part
    if part[0] in '"tfn':
        return Literal(json.loads(part))
    number = check_decimal(Decimal(part))
    is_integer = part.lstrip("-").isdigit() and INTEGER_MIN <= number <= INTEGER_MAX
    return Literal(int(number) if is_integer else number)


def _shorten(text: str) -> str:
    return text if len(text) <= 40 else text[:37] + "..."


BUILDERS: Final[dict[str, Any]] = {
    "bare_value": bare,
    "any_timestamp": partial(zoned_timestamp, False),
    "true": partial(_literal, True),
    "false": partial(_literal, False),
    "null": partial(_literal, None),
    "json_empty_object": partial(_whole_json, "{}"),
    "json_empty_array": partial(_whole_json, "[]"),
    "json_true": partial(json_number, "true"),
    "json_false": partial(json_number, "false"),
    "json_null": partial(json_number, "null"),
}
