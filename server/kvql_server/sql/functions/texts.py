"""Define the functions for texts and bytes. Characters are code points, and positions count from 1."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.values import Json, Type, display
from kvql.values.texts import in_double_quotes, shorten
from kvql_server.sql.expressions import calls, traps
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import casts
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.lengths import check_length, limit_for, text_length
from kvql_server.sql.expressions.library.like import lower
from kvql_server.sql.expressions.library.operators import joined
from kvql_server.sql.expressions.library.refusals import Refusal
from kvql_server.sql.expressions.library.signatures import (
    BOOLEAN,
    BYTES,
    INTEGER,
    PATTERN,
    TEXT,
    VALUE,
    Parameter,
    Signature,
    either,
    or_null,
)
from kvql_server.sql.expressions.postgres import conversions
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import INT4, as_text, marked, padded, shown
from kvql_server.sql.functions import regexps

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


_help: Final = partial(Help, "texts")
AS_BYTES: Final = Parameter("text", {Type.TEXT: str.encode, Type.BYTES: None})
BYTEA: Final = AS_BYTES._replace(sql="bytea")
"""The same, but under PostgreSQL's rules a quoted constant is read as bytes."""
define(
    "length",
    [Signature([either(TEXT, BYTES)], Type.INTEGER, len)],
    _help(
        "length(x)",
        "Returns the length of a string in characters, or of a BYTES value in bytes.",
        ["length('Köln')", "length(x'1fff')"],
    ),
    aliases=["char_length", "character_length"],
)
define(
    "octet_length",
    [Signature([AS_BYTES], Type.INTEGER, len)],
    _help(
        "octet_length(x)",
        "Returns the size in bytes of a BYTES value, or of a string encoded as UTF-8.",
        ["octet_length('Köln')"],
    ),
    postgres=lambda builder, name, operands, plain: marked(plain([padded(builder, operands[0])]), INT4),
)
define(
    "starts_with",
    [Signature([TEXT, TEXT], Type.BOOLEAN, str.startswith)],
    _help(
        "starts_with(text, start)",
        "Returns true if the string starts with `start`. See also `^=`.",
        ["starts_with('user:7', 'user:')"],
    ),
)

# ── case ──────────────────────────────────────────────────────────────────────────────────────────────────────────


define(
    "lower",
    [Signature([TEXT], Type.TEXT, lower)],
    _help("lower(text)", "Converts the string to lower case.", ["lower('Ulm')"]),
)


def upper(text: str) -> str:
    """Convert a text to upper case, each character separately, so that its length never changes. ``ß`` stays as it is,
    because it has no single capital."""
    out = text.upper()
    return out if len(out) == len(text) else "".join(map(_upper_character, text))


define(
    "upper",
    [Signature([TEXT], Type.TEXT, upper)],
    _help("upper(text)", "Converts the string to upper case.", ["upper('Ulm')"]),
)


def _upper_character(character: str) -> str:
    for other in (character.upper(), character.title()):
        if len(other) == 1:
            return other
    return character


def initcap(text: str) -> str:
    return re.sub(r"[^\W_]+", lambda word: upper(word[0][0]) + lower(word[0][1:]), text)


define(
    "initcap",
    [Signature([TEXT], Type.TEXT, initcap)],
    _help(
        "initcap(text)",
        "Converts the first letter of each word to upper case, and the other letters to lower case.",
        ["initcap('ann LEE')"],
    ),
)


# ── parts ─────────────────────────────────────────────────────────────────────────────────────────────────────────

_STRIP_MAX: Final = 16
"""The maximum number of characters to be removed from the ends of a text for which ``str.strip`` is used. It compares
with each of them in turn, so for more characters a set is faster."""


def _trimming(method: str) -> list[Signature]:
    def trim(text: Any, characters: Any = " ") -> Any:
        if len(characters) <= _STRIP_MAX:
            return getattr(text, method)(characters)
        unwanted, start, end = frozenset(characters), 0, len(text)
        while method != "rstrip" and start < end and text[start] in unwanted:
            start += 1
        while method != "lstrip" and end > start and text[end - 1] in unwanted:
            end -= 1
        return text[start:end]

    return [Signature([TEXT, TEXT], Type.TEXT, trim, optional=1), Signature([BYTES, BYTES], Type.BYTES, trim)]


define(
    "trim",
    _trimming("strip"),
    _help(
        "trim(text [, characters])",
        "Removes spaces, or any of the given characters, from both ends of the string.",
        ["trim('  ulm ')", "trim('--ulm-', '-')"],
    ),
    aliases=["btrim"],
)
define(
    "ltrim",
    _trimming("lstrip"),
    _help(
        "ltrim(text [, characters])",
        "Removes spaces, or any of the given characters, from the start of the string. You can also write this as"
        " `trim(LEADING characters FROM text)`.",
        ["ltrim('007', '0')"],
    ),
)
define(
    "rtrim",
    _trimming("rstrip"),
    _help(
        "rtrim(text [, characters])",
        "Removes spaces, or any of the given characters, from the end of the string. You can also write this as "
        "`trim(TRAILING characters FROM text)`.",
        ["rtrim('docs//', '/')"],
    ),
)


def substr(text: Any, start: int, count: int | None = None) -> Any:
    """Return ``count`` characters or bytes from position ``start`` on. If ``start`` is less than 1, the positions
    before 1 count, too: ``substr('abc', 0, 2)`` is ``'a'``."""
    if count is None:
        return text[max(start - 1, 0) :]
    if count < 0:
        error = errors.error(errors.INVALID, "negative substring length not allowed")
        raise error.about(specific_sqlstate="22011")
    return text[max(start - 1, 0) : max(start - 1 + count, 0)]


define(
    "substr",
    [
        Signature([TEXT, INTEGER, INTEGER], Type.TEXT, substr, optional=1),
        Signature([BYTES, INTEGER, INTEGER], Type.BYTES, substr, optional=1),
    ],
    _help(
        "substr(text, start [, count])",
        "Returns up to `count` characters, beginning at position `start`.",
        ["substr('apples', 2, 3)"],
    ),
)
define(
    "substring",
    [
        Signature([TEXT, INTEGER, INTEGER], Type.TEXT, substr, optional=1),
        Signature([BYTES, INTEGER, INTEGER], Type.BYTES, substr, optional=1),
        Signature([TEXT, PATTERN], Type.TEXT, regexps.substring),
        Signature([TEXT, PATTERN, TEXT], Type.TEXT, regexps.similar_substring),
    ],
    _help(
        "substring(text FROM start [FOR count])",
        "Equivalent to `substr`. `substring(text FROM regex)` returns the first match, or its first group if "
        "`regex` has groups. `substring('ab12' FROM 'ab#\"%#\"' FOR '#')` matches a SIMILAR TO pattern with the "
        'escape character `#`, and returns the part between the two `#"` marks: `12`.',
        ["substring('apples' FROM 2 FOR 3)", "substring('order 66' FROM '[0-9]+')"],
    ),
)
define(
    "left",
    [Signature([TEXT, INTEGER], Type.TEXT, lambda text, count: text[:count])],
    _help(
        "left(text, n)",
        "Returns the first n characters. If n is negative, such as -2, it returns all but the last two.",
        ["left('apples', 3)", "left('apples', -1)"],
    ),
)
define(
    "right",
    [Signature([TEXT, INTEGER], Type.TEXT, lambda text, count: text[-count:] if count else "")],
    _help(
        "right(text, n)",
        "Returns the last n characters. If n is negative, such as -2, it returns all but the first two.",
        ["right('apples', 2)"],
    ),
)
define(
    "reverse",
    [Signature([TEXT], Type.TEXT, lambda text: text[::-1])],
    _help("reverse(text)", "Reverses the order of the characters.", ["reverse('Ulm')"]),
)
define(
    "strpos",
    [Signature([TEXT, TEXT], Type.INTEGER, lambda text, part: text.find(part) + 1)],
    _help("strpos(text, part)", "Equivalent to `position(part IN text)`.", ["strpos('user:7', ':')"]),
    aliases=["instr"],
)


def position(part: Any, text: Any) -> int:
    return int(text.find(part) + 1)


define(
    "position",
    [Signature([TEXT, TEXT], Type.INTEGER, position), Signature([BYTES, BYTES], Type.INTEGER, position)],
    _help(
        "position(part IN text)",
        "Returns the position of the first occurrence of `part`, counting from 1, or 0 if there is none.",
        ["position('@' IN 'ann@example.com')"],
    ),
)


def split_part(text: str, separator: str, number: int) -> str:
    """Split a text at ``separator``, and return the part with this number. Parts count from 1, or from the end if the
    number is negative. If the part does not exist, return ``''``."""
    if number == 0:
        raise errors.error(errors.INVALID, "field position must not be zero")
    pieces = text.count(separator) + 1 if separator else 1
    if number < 0:
        number += pieces + 1
    if not 1 <= number <= pieces:
        return ""
    # do not create a list of all parts, because there could be millions
    start = 0
    for _ in range(number - 1):
        start = text.find(separator, start) + len(separator)
    end = text.find(separator, start) if separator else -1
    return text[start:] if end < 0 else text[start:end]


define(
    "split_part",
    [Signature([TEXT, TEXT, INTEGER], Type.TEXT, split_part)],
    _help(
        "split_part(text, separator, n)",
        "Splits the string at the separator and returns the n-th part, counting from 1. A negative n counts from "
        "the end. If there is no such part, the result is an empty string.",
        ["split_part('user:7:name', ':', 2)"],
    ),
)


# ── new texts ─────────────────────────────────────────────────────────────────────────────────────────────────────


def replace(text: str, old: str, new: str) -> str:
    """Replace every occurrence of ``old`` by ``new``, from left to right. If ``old`` is empty, nothing changes."""
    if not old:
        return text
    grown = text_length(new) - text_length(old)
    if grown > 0:
        size = text_length(text)
        check_length(size + text.count(old) * grown, limit_for(size))
    return text.replace(old, new)


def _growth_by_replacing(constants: Sequence[Any]) -> float:
    _, old, new = constants
    if not isinstance(new, str):
        return math.inf
    return len(new) / len(old) if old and isinstance(old, str) else len(new)


define(
    "replace",
    [Signature([TEXT, TEXT, TEXT], Type.TEXT, replace)],
    _help("replace(text, from, to)", "Replaces every `from` with `to`.", ["replace('a-b-c', '-', '+')"]),
    growth=_growth_by_replacing,
)


def translate(text: str, old: str, new: str) -> str:
    table: dict[int, str] = {}
    for at, character in enumerate(old):
        table.setdefault(ord(character), new[at : at + 1])
    return joined([text.translate(table)])


define(
    "translate",
    [Signature([TEXT, TEXT, TEXT], Type.TEXT, translate)],
    _help(
        "translate(text, from, to)",
        "Replaces the n-th character of `from` with the n-th of `to`, throughout the string. Characters without a"
        " counterpart in `to` are removed.",
        ["translate('1.234,5', ',.', '.')"],
    ),
)


def overlay(text: Any, new: Any, start: int, count: int | None = None) -> Any:
    parts = [substr(text, 1, start - 1), new, substr(text, start + (len(new) if count is None else count))]
    check_length(sum(map(len, parts)))
    return b"".join(parts) if type(text) is bytes else joined(parts)


define(
    "overlay",
    [
        Signature([TEXT, TEXT, INTEGER, INTEGER], Type.TEXT, overlay, optional=1),
        Signature([BYTES, BYTES, INTEGER, INTEGER], Type.BYTES, overlay, optional=1),
    ],
    _help(
        "overlay(text, new, start [, count])",
        "Replaces `count` characters with `new`, beginning at `start`. By default, `count` is the length of `new`.",
        ["overlay('2026-01-02', '12', 6)"],
    ),
)


def repeat(text: str, count: int) -> str:
    check_length(text_length(text) * count)
    return text * count


def _growth_by_repeating(constants: Sequence[Any]) -> float:
    return constants[1] if type(constants[1]) is int else math.inf


define(
    "repeat",
    [Signature([TEXT, INTEGER], Type.TEXT, repeat)],
    _help("repeat(text, n)", "Repeats the string n times.", ["repeat('ab', 3)"]),
    growth=_growth_by_repeating,
)


def _padding(count: int, fill: str) -> str:
    if count <= 0 or not fill:
        return ""
    return repeat(fill, count // len(fill)) + fill[: count % len(fill)]


def lpad(text: str, length: int, fill: str = " ") -> str:
    return joined([_padding(length - len(text), fill), text[: max(length, 0)]])


def _growth_by_padding(constants: Sequence[Any]) -> float:
    return 1 if type(constants[1]) is int and constants[1] <= 1_000 else math.inf


define(
    "lpad",
    [Signature([TEXT, INTEGER, TEXT], Type.TEXT, lpad, optional=1)],
    _help(
        "lpad(text, length [, fill])",
        "Pads the string on the left to `length`, using `fill` or spaces. A longer string is truncated.",
        ["lpad('7', 3, '0')"],
    ),
    growth=_growth_by_padding,
)


def rpad(text: str, length: int, fill: str = " ") -> str:
    return joined([text[: max(length, 0)], _padding(length - len(text), fill)])


define(
    "rpad",
    [Signature([TEXT, INTEGER, TEXT], Type.TEXT, rpad, optional=1)],
    _help(
        "rpad(text, length [, fill])",
        "Pads the string on the right to `length`, using `fill` or spaces. A longer string is truncated.",
        ["rpad('Ulm', 6, '.')"],
    ),
    growth=_growth_by_padding,
)


def concat(*values: Any) -> str:
    """Join values of any type in the form in which they are displayed. NULLs are left out."""
    return joined([value for value in values if value is not None])


def _of_texts(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Write each value as its type does. A separator or a template is cast to a text instead."""
    start = 0 if name == "concat" else 1
    items = [*operands[:start], *[padded(builder, shown(builder, item)) for item in operands[start:]]]
    if name != "format" or items[0].types != {Type.TEXT}:
        return plain(items)
    items[0] = _checked_template(builder, items)
    return conversions.computed_with_null(builder, _format_with_quoting, conversions.TEXT, *items)


def _quoting(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    return plain([as_text(builder, operands[0])])


define(
    "concat",
    [Signature([or_null(VALUE)], Type.TEXT, concat, repeats=True)],
    _help("concat(x, …)", "Joins all the arguments into one string, ignoring NULLs.", ["concat('user:', 7, NULL)"]),
    postgres=_of_texts,
)


def concat_ws(separator: str, *values: Any) -> str:
    return joined([part for value in values if value is not None for part in (separator, value)][1:])


define(
    "concat_ws",
    [Signature([TEXT, or_null(VALUE)], Type.TEXT, concat_ws, repeats=True)],
    _help(
        "concat_ws(separator, x, …)",
        "Joins the arguments with the separator between them, skipping any x that is NULL.",
        ["concat_ws(', ', 'Ulm', NULL, 89073)"],
    ),
    growth=len,
    postgres=_of_texts,
)


_SPECIFIER: Final = re.compile(r"%(?:([0-9]{1,9})\$)?(-*)(\*(?:[0-9]{1,9}\$)?|[0-9]{0,9})(.?)", re.DOTALL)


def _identifier(value: Any) -> str:
    if value is None:
        raise errors.error(errors.INVALID, "null values cannot be formatted as an SQL identifier")
    text = display(value)
    return text if re.fullmatch("[a-z_][a-z0-9_]*", text) else '"' + text.replace('"', '""') + '"'


_FORMS: Final[dict[str, Callable[[Any], str]]] = {
    "s": concat,
    "I": _identifier,
    "L": lambda value: "NULL" if value is None else "'" + display(value).replace("'", "''") + "'",
}


RESERVED: Final = (
    "all|analyse|analyze|and|any|array|as|asc|asymmetric|authorization|between|binary|both|case|cast|check|"
    "collate|collation|column|concurrently|constraint|create|cross|current_catalog|current_date|current_role|"
    "current_schema|current_time|current_timestamp|current_user|default|deferrable|desc|distinct|do|else|end|except|"
    "exists|false|fetch|for|foreign|freeze|from|full|grant|group|having|ilike|in|initially|inner|intersect|"
    "interval|into|is|isnull|join|lateral|leading|left|like|limit|localtime|localtimestamp|natural|not|notnull|"
    "null|offset|on|only|or|order|outer|overlaps|placing|position|primary|references|returning|right|row|select|"
    "session_user|similar|some|symmetric|table|tablesample|then|time|timestamp|to|trailing|true|union|unique|user|"
    "using|values|variadic|verbose|when|where|window|with"
)


_QUOTED_WORDS: Final = frozenset(
    f"{RESERVED}|bigint|bit|boolean|char|character|coalesce|dec|decimal|extract|float|greatest|grouping|inout|int|"
    "integer|least|national|nchar|none|normalize|nullif|numeric|out|overlay|precision|real|setof|smallint|substring|"
    "treat|trim|varchar|xmlattributes|xmlconcat|xmlelement|xmlexists|xmlforest|xmlnamespaces|xmlparse|xmlpi|xmlroot|"
    "xmlserialize|xmltable".split("|")
)
"""PostgreSQL also quotes the words that cannot be the name of a function or type."""


_LETTERS: Final = r"A-Za-z_\x80-\U0010ffff"
_SPACE: Final = r"[ \t\n\r\f]*"
_QUOTED: Final = r'"([^"]*(?:""[^"]*)*)"(?!")'
_IDENTIFIER: Final = re.compile(rf"{_SPACE}(?:{_QUOTED}|([{_LETTERS}][{_LETTERS}0-9$]*)){_SPACE}(\.?)")


def parse_ident(text: str, is_strict: bool = True) -> Json:
    parts, at = [], 0
    while found := _IDENTIFIER.match(text, at):
        inside, bare, dot = found.groups()
        if inside == "":
            break
        parts.append(inside.replace('""', '"') if inside else bare.encode().lower().decode())  # only ASCII is folded
        at = found.end()
        if not dot:
            if at == len(text) or not is_strict:
                return Json.dump(parts)
            break
    raise errors.error(errors.INVALID, f"string is not a valid identifier: {in_double_quotes(text)}")


define(
    "parse_ident",
    [Signature([TEXT, BOOLEAN], "text[]", parse_ident, optional=1)],
    _help(
        "parse_ident(name [, is_strict])",
        "Splits a qualified name at its dots. If `is_strict` is FALSE, `'a.b()'` is read as `'a.b'` instead of "
        "failing.",
        ["parse_ident('Shop.\"Order\"')"],
    ),
    named_parameters={"str": None, "strict": True},
    growth=3,
)


def quote_ident(name: str) -> str:
    return f'"{name}"' if name in _QUOTED_WORDS else joined([_identifier(name)])


define(
    "quote_ident",
    [Signature([TEXT], Type.TEXT, quote_ident)],
    _help(
        "quote_ident(name)", "Puts the name in double quotes if PostgreSQL would need them.", ["quote_ident('Order')"]
    ),
    growth=2,
)


def quote_literal(value: Any) -> str:
    text = _FORMS["L"](value)
    return joined(["E", text.replace("\\", "\\\\")] if "\\" in text else [text])


define(
    "quote_literal",
    [Signature([VALUE], Type.TEXT, quote_literal)],
    _help("quote_literal(x)", "Formats x as a quoted SQL literal.", ["quote_literal(5)"]),
    growth=2,
    postgres=_quoting,
)
define(
    "quote_nullable",
    [Signature([or_null(VALUE)], Type.TEXT, quote_literal)],
    _help(
        "quote_nullable(x)",
        "Works like `quote_literal`, but returns the string `NULL` if x is NULL.",
        ["quote_nullable(NULL)"],
    ),
    growth=2,
    postgres=_quoting,
)


_QUOTING_FORMS: Final[dict[str, Callable[[Any], str]]] = {
    "s": concat,
    "I": lambda value: _identifier(value) if value is None else quote_ident(display(value)),
    "L": quote_literal,
}


def _format_with_quoting(template: str | None, *values: Any) -> str | None:
    """Compute ``format`` as PostgreSQL does: ``%I`` is ``quote_ident``, and ``%L`` is ``quote_nullable``."""
    return None if template is None else format_(template, *values, forms=_QUOTING_FORMS)


def format_(template: str, *values: Any, forms: dict[str, Callable[[Any], str]] = _FORMS) -> str:
    used, length = 0, text_length(template)

    def argument(number: str | None) -> Any:
        nonlocal used
        used = int(number) if number else used + 1
        if not 1 <= used <= len(values):
            raise errors.error(errors.INVALID, "too few arguments for format()")
        return values[used - 1]

    def filled(specifier: re.Match[str]) -> str:
        nonlocal length
        if specifier[0] == "%%":
            return "%"
        number, to_left, width, form = specifier.groups()
        if form not in _FORMS:
            message = f"unrecognized format() type specifier {shorten(form)}"
            raise errors.error(errors.INVALID, message, hint="use %s, %I or %L, or %% for a percent sign")
        size = casts.caster("integer")((argument(width[1:-1]) if width.startswith("*") else width) or 0)
        text = forms[form](argument(number))
        text = (rpad if to_left or size < 0 else lpad)(text, max(abs(size), len(text)))
        length += text_length(text)
        check_length(length)
        return text

    return _SPECIFIER.sub(filled, template)


_BRACES: Final = Refusal(
    "format doesn't fill in placeholders such as {}, so it would ignore its other arguments",
    "use %s instead of {}; to format a number, use to_char(x, 'FM999,999,999,990.00')",
    errors.INVALID,
)


def _has_only_braces(template: Any) -> bool:
    return isinstance(template, str) and "{" in template and "%" not in template


def _checked_template(builder: Builder, operands: list[Item]) -> Item:
    template, *values = operands
    is_checked = values and template.is_constant
    return traps.with_notice(builder, template, _has_only_braces, _BRACES) if is_checked else template


def _translate_format(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    return calls.plain(builder, function, [_checked_template(builder, operands), *operands[1:]])


define(
    "format",
    [Signature([TEXT, or_null(VALUE)], Type.TEXT, format_, optional=1, repeats=True)],
    _help(
        "format(template, x, …)",
        "Inserts the arguments into a template. `%s` inserts a plain string, `%I` an SQL identifier, and `%L` a "
        "quoted literal. `%2$s` inserts the second x. `%5s` pads to five characters on the left, and `%-5s` pads "
        "on the right. `%%` is a percent sign.",
        ["format('%s has %s orders', 'Ann', 3)"],
    ),
    translate=_translate_format,
    growth=math.inf,
    postgres=_of_texts,
)
