"""Define the functions for texts and bytes. Characters are code points, and positions count from 1."""

from __future__ import annotations

import binascii
import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from kvql import errors
from kvql.values import Type, display
from kvql.values.texts import shorten
from kvql_server.sql.expressions.library import casts, regexps
from kvql_server.sql.expressions.library.lengths import check_length, text_length
from kvql_server.sql.expressions.library.operators import joined
from kvql_server.sql.expressions.library.signatures import BYTES, INTEGER, TEXT, VALUE, Parameter, define, or_null

_AS_BYTES: Final[Parameter] = {Type.TEXT: str.encode, Type.BYTES: None}

define("length char_length character_length", Type.INTEGER, {**TEXT, **BYTES})(len)
define("octet_length", Type.INTEGER, _AS_BYTES)(len)
define("starts_with", Type.BOOLEAN, TEXT, TEXT)(str.startswith)

# ── case ──────────────────────────────────────────────────────────────────────────────────────────────────────────


@define("lower", Type.TEXT, TEXT)
def lower(text: str) -> str:
    """Convert a text to lower case, each character separately, so that its length never changes. Σ always becomes σ,
    and İ becomes i."""
    return text.lower() if text.isascii() else text.replace("Σ", "σ").replace("İ", "i").lower()


@define("upper", Type.TEXT, TEXT)
def upper(text: str) -> str:
    """Convert a text to upper case, each character separately, so that its length never changes. ``ß`` stays as it is,
    because it has no single capital."""
    out = text.upper()
    return out if len(out) == len(text) else "".join(map(_upper_character, text))


def _upper_character(character: str) -> str:
    for other in (character.upper(), character.title()):
        if len(other) == 1:
            return other
    return character


@define("initcap", Type.TEXT, TEXT)
def initcap(text: str) -> str:
    return re.sub(r"[^\W_]+", lambda word: upper(word[0][0]) + word[0][1:], lower(text))


# ── parts ─────────────────────────────────────────────────────────────────────────────────────────────────────────

_STRIP_MAX: Final = 16
"""The maximum number of characters to be removed from the ends of a text for which ``str.strip`` is used. It compares
with each of them in turn, so for more characters a set is faster."""


def _define_trim(names: str, method: str) -> None:
    @define(names, Type.BYTES, BYTES, BYTES)
    @define(names, Type.TEXT, TEXT, TEXT, optional=1)
    def trim(text: Any, characters: Any = " ") -> Any:
        if len(characters) <= _STRIP_MAX:
            return getattr(text, method)(characters)
        unwanted, start, end = frozenset(characters), 0, len(text)
        while method != "rstrip" and start < end and text[start] in unwanted:
            start += 1
        while method != "lstrip" and end > start and text[end - 1] in unwanted:
            end -= 1
        return text[start:end]


_define_trim("trim btrim", "strip")
_define_trim("ltrim", "lstrip")
_define_trim("rtrim", "rstrip")


@define("substr substring", Type.BYTES, BYTES, INTEGER, INTEGER, optional=1)
@define("substr substring", Type.TEXT, TEXT, INTEGER, INTEGER, optional=1)
def substr(text: Any, start: int, count: int | None = None) -> Any:
    """Return ``count`` characters or bytes from position ``start`` on. If ``start`` is less than 1, the positions
    before 1 count, too: ``substr('abc', 0, 2)`` is ``'a'``."""
    if count is None:
        return text[max(start - 1, 0) :]
    if count < 0:
        error = errors.error(errors.INVALID, "negative substring length not allowed")
        raise error.about(specific_sqlstate="22011")
    return text[max(start - 1, 0) : max(start - 1 + count, 0)]


define("substring", Type.TEXT, TEXT, TEXT)(regexps.substring)
define("left", Type.TEXT, TEXT, INTEGER)(lambda text, count: text[:count])
define("right", Type.TEXT, TEXT, INTEGER)(lambda text, count: text[-count:] if count else "")
define("reverse", Type.TEXT, TEXT)(lambda text: text[::-1])
define("strpos", Type.INTEGER, TEXT, TEXT)(lambda text, part: text.find(part) + 1)


@define("position", Type.INTEGER, BYTES, BYTES)
@define("position", Type.INTEGER, TEXT, TEXT)
def position(part: Any, text: Any) -> int:
    return int(text.find(part) + 1)


@define("split_part", Type.TEXT, TEXT, TEXT, INTEGER)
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


# ── new texts ─────────────────────────────────────────────────────────────────────────────────────────────────────


@define("replace", Type.TEXT, TEXT, TEXT, TEXT)
def replace(text: str, old: str, new: str) -> str:
    """Replace every occurrence of ``old`` by ``new``, from left to right. If ``old`` is empty, nothing changes."""
    if not old:
        return text
    grown = text_length(new) - text_length(old)
    if grown > 0:
        check_length(text_length(text) + text.count(old) * grown)
    return text.replace(old, new)


@define("translate", Type.TEXT, TEXT, TEXT, TEXT)
def translate(text: str, old: str, new: str) -> str:
    table: dict[int, str] = {}
    for at, character in enumerate(old):
        table.setdefault(ord(character), new[at : at + 1])
    return joined([text.translate(table)])


@define("overlay", Type.TEXT, TEXT, TEXT, INTEGER, INTEGER, optional=1)
def overlay(text: str, new: str, start: int, count: int | None = None) -> str:
    return joined([substr(text, 1, start - 1), new, substr(text, start + (len(new) if count is None else count))])


@define("repeat", Type.TEXT, TEXT, INTEGER)
def repeat(text: str, count: int) -> str:
    check_length(text_length(text) * count)
    return text * count


def _padding(count: int, fill: str) -> str:
    if count <= 0 or not fill:
        return ""
    return repeat(fill, count // len(fill)) + fill[: count % len(fill)]


@define("lpad", Type.TEXT, TEXT, INTEGER, TEXT, optional=1)
def lpad(text: str, length: int, fill: str = " ") -> str:
    return joined([_padding(length - len(text), fill), text[: max(length, 0)]])


@define("rpad", Type.TEXT, TEXT, INTEGER, TEXT, optional=1)
def rpad(text: str, length: int, fill: str = " ") -> str:
    return joined([text[: max(length, 0)], _padding(length - len(text), fill)])


@define("concat", Type.TEXT, or_null(VALUE), repeats=True)
def concat(*values: Any) -> str:
    """Join values of any type in the form in which they are displayed. NULLs are left out."""
    return joined([value for value in values if value is not None])


@define("concat_ws", Type.TEXT, TEXT, or_null(VALUE), repeats=True)
def concat_ws(separator: str, *values: Any) -> str:
    return joined([part for value in values if value is not None for part in (separator, value)][1:])


_SPECIFIER: Final = re.compile(r"%(?:([0-9]{1,9})\$)?(-?)([0-9]{0,9})(.?)", re.DOTALL)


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
    "all|and|any|array|as|asc|between|both|case|cast|check|collate|column|constraint|create|cross|default|desc|"
    "distinct|do|else|end|except|exists|false|fetch|for|foreign|from|full|grant|group|having|in|inner|intersect|"
    "interval|into|is|join|left|like|limit|not|null|offset|on|only|or|order|outer|position|primary|references|"
    "returning|right|row|select|some|table|then|time|timestamp|to|true|union|unique|user|using|values|when|where|"
    "window|with"
)


@define("quote_ident", Type.TEXT, TEXT)
def quote_ident(name: str) -> str:
    return f'"{name}"' if name in RESERVED.split("|") else joined([_identifier(name)])


@define("quote_nullable", Type.TEXT, or_null(VALUE))
@define("quote_literal", Type.TEXT, VALUE)
def quote_literal(value: Any) -> str:
    text = _FORMS["L"](value)
    return joined(["E", text.replace("\\", "\\\\")] if "\\" in text else [text])


@define("format", Type.TEXT, TEXT, or_null(VALUE), optional=1, repeats=True)
def format_(template: str, *values: Any) -> str:
    used, length = 0, text_length(template)

    def filled(specifier: re.Match[str]) -> str:
        nonlocal used, length
        if specifier[0] == "%%":
            return "%"
        number, to_left, width, form = specifier.groups()
        if form not in _FORMS:
            message = f"unrecognized format() type specifier {shorten(form)}"
            raise errors.error(errors.INVALID, message, hint="write %s, %I or %L, or %% for a percent sign")
        used = int(number) if number else used + 1
        if not 1 <= used <= len(values):
            raise errors.error(errors.INVALID, "too few arguments for format()")
        text = _FORMS[form](values[used - 1])
        text = (rpad if to_left else lpad)(text, max(int(width or 0), len(text)))
        length += text_length(text)
        check_length(length)
        return text

    return _SPECIFIER.sub(filled, template)


# ── codes ─────────────────────────────────────────────────────────────────────────────────────────────────────────

define("ascii", Type.INTEGER, TEXT)(lambda text: ord(text[0]) if text else 0)
define("to_hex", Type.TEXT, INTEGER)(lambda number: format(number % 2**64, "x"))


@define("chr", Type.TEXT, INTEGER)
def character(code: int) -> str:
    if not 0 < code <= 0x10FFFF or 0xD800 <= code <= 0xDFFF:
        raise errors.error(errors.INVALID, f"requested character not valid for encoding: {code}")
    return chr(code)


define("char", Type.TEXT, INTEGER, repeats=True)(lambda *codes: "".join([character(c) if c else "\0" for c in codes]))
define("host", Type.TEXT, TEXT)(lambda address: casts.caster("inet")(address).partition("/")[0])
define("bit_length", Type.INTEGER, _AS_BYTES)(lambda data: 8 * len(data))


@define("unistr", Type.TEXT, TEXT)
def unistr(text: str) -> str:
    def unescaped(escape: re.Match[str]) -> str:
        return "\\" if escape[1] == "\\" else chr(int(escape[1].lstrip("uU+"), 16))

    try:
        halves = re.sub(r"\\(\\|u?H{4}|\+H{6}|U00H{6}|)".replace("H", "[0-9a-fA-F]"), unescaped, text)
        return halves.encode("utf-16", "surrogatepass").decode("utf-16")
    except ValueError:
        raise errors.error(errors.INVALID, "invalid Unicode escape", hint="write \\XXXX or \\+XXXXXX") from None


@define("get_byte", Type.INTEGER, BYTES, INTEGER)
def get_byte(data: bytes, at: int) -> int:
    if not 0 <= at < len(data):
        raise errors.error(errors.INVALID, f"index {at} out of valid range, 0..{len(data) - 1}")
    return data[at]


@define("md5", Type.TEXT, _AS_BYTES)
def md5(data: bytes) -> str:
    import hashlib

    return hashlib.md5(data, usedforsecurity=False).hexdigest()


def _digest(name: str, data: bytes) -> bytes:
    import hashlib

    return hashlib.new(name, data).digest()


for _name in ("sha224", "sha256", "sha384", "sha512"):
    define(_name, Type.BYTES, _AS_BYTES)(partial(_digest, _name))


@define("gen_random_uuid uuid_generate_v4", Type.TEXT)
def random_uuid() -> str:
    import uuid

    return str(uuid.uuid4())


def _is_hex(encoding: str) -> bool:
    if encoding.lower() not in ("hex", "base64"):
        raise errors.error(errors.INVALID, f"unrecognized encoding: {shorten(encoding)}", hint="use 'hex' or 'base64'")
    return encoding.lower() == "hex"


@define("encode", Type.TEXT, _AS_BYTES, TEXT)
def encode(data: bytes, encoding: str) -> str:
    if encoding.lower() == "escape":
        escapes = {byte: f"\\{byte:03o}" for byte in (0, *range(128, 256))} | {ord("\\"): "\\\\"}
        return joined([data.decode("latin-1").translate(escapes)])
    return joined([data.hex() if _is_hex(encoding) else binascii.b2a_base64(data, newline=False).decode()])


@define("decode", Type.BYTES, TEXT, TEXT)
def decode(text: str, encoding: str) -> bytes:
    if encoding.lower() == "escape":
        from kvql.values.spellings import unescaped_bytes

        return unescaped_bytes(text)
    try:
        if _is_hex(encoding):
            return bytes.fromhex(text)
        return binascii.a2b_base64(text.encode().translate(None, b" \t\r\n"), strict_mode=True) if text else b""
    except ValueError:
        raise errors.error(errors.INVALID, f"invalid {encoding.lower()} data: {shorten(text)}") from None


@define("convert_from", Type.TEXT, BYTES, TEXT)
def convert_from(data: bytes, encoding: str) -> str:
    if encoding.upper() not in ("UTF8", "UTF-8"):
        raise errors.error(errors.INVALID, f"unrecognized encoding: {shorten(encoding)}", hint="use 'UTF8'")
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise errors.error(errors.INVALID, 'invalid byte sequence for encoding "UTF8"') from None


define("convert_to", Type.BYTES, TEXT, TEXT)(lambda text, encoding: convert_from(text.encode(), encoding).encode())
