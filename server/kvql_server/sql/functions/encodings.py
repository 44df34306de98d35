"""Define the functions that turn texts and bytes into codes, hashes and encodings, and back."""

from __future__ import annotations

import binascii
import re
from functools import partial
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.language.functions import Volatility
from kvql.values import Type
from kvql.values.texts import shorten
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import casts
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.operators import joined
from kvql_server.sql.expressions.library.signatures import BYTES, INTEGER, TEXT, Signature
from kvql_server.sql.expressions.postgres import conversions
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import INT4, computed, sql_of
from kvql_server.sql.functions.texts import AS_BYTES, BYTEA

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_help: Final = partial(Help, "texts")


define(
    "ascii",
    [Signature([TEXT], Type.INTEGER, lambda text: ord(text[0]) if text else 0)],
    _help("ascii(text)", "Returns the code point of the first character, or 0 for an empty string.", ["ascii('A')"]),
)


def _hex_of_int4(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    is_small = sql_of(operands[0]) is INT4
    return (
        computed(builder, lambda number: f"{number % 2**32:x}", conversions.TEXT, *operands)
        if is_small
        else plain(operands)
    )


define(
    "to_hex",
    [Signature([INTEGER], Type.TEXT, lambda number: format(number % 2**64, "x"))],
    _help("to_hex(n)", "Formats an integer in hexadecimal.", ["to_hex(255)"]),
    postgres=_hex_of_int4,
)


def character(code: int) -> str:
    if not 0 < code <= 0x10FFFF or 0xD800 <= code <= 0xDFFF:
        error = errors.error(errors.INVALID, f"requested character not valid for encoding: {code}")
        raise error if code < 0 else error.about(specific_sqlstate="54000")
    return chr(code)


define(
    "chr",
    [Signature([INTEGER], Type.TEXT, character)],
    _help("chr(n)", "Returns the character with this code point.", ["chr(8364)"]),
)
define(
    "char",
    [
        Signature(
            [INTEGER], Type.TEXT, lambda *codes: "".join([character(c) if c else "\0" for c in codes]), repeats=True
        )
    ],
    _help("char(code, …)", "Builds a string from the given code points.", ["char(72, 105)"]),
)
define(
    "host",
    [Signature([TEXT], Type.TEXT, lambda address: casts.caster("inet")(address).partition("/")[0])],
    _help("host(inet)", "Returns an IP address without its netmask.", ["host('192.0.2.1/24')"]),
)
define(
    "bit_length",
    [Signature([AS_BYTES], Type.INTEGER, lambda data: 8 * len(data))],
    _help(
        "bit_length(x)",
        "Returns the size in bits of a BYTES value, or of a string encoded as UTF-8.",
        ["bit_length('Ulm')"],
    ),
)


def unistr(text: str) -> str:
    def unescaped(escape: re.Match[str]) -> str:
        return "\\" if escape[1] == "\\" else chr(int(escape[1].lstrip("uU+"), 16))

    try:
        halves = re.sub(r"\\(\\|u?H{4}|\+H{6}|U00H{6}|)".replace("H", "[0-9a-fA-F]"), unescaped, text)
        return halves.encode("utf-16", "surrogatepass").decode("utf-16")
    except ValueError:
        raise errors.error(errors.INVALID, "invalid Unicode escape", hint="use \\XXXX or \\+XXXXXX") from None


define(
    "unistr",
    [Signature([TEXT], Type.TEXT, unistr)],
    _help("unistr(text)", "Decodes Unicode escapes.", ["unistr('caf\\00e9')"]),
)


def get_byte(data: bytes, at: int) -> int:
    if not 0 <= at < len(data):
        error = errors.error(errors.INVALID, f"index {at} out of valid range, 0..{len(data) - 1}")
        raise error.about(specific_sqlstate="2202E")
    return data[at]


define(
    "get_byte",
    [Signature([BYTES, INTEGER], Type.INTEGER, get_byte)],
    _help("get_byte(bytes, n)", "Returns the byte at position n, counting from 0.", ["get_byte(x'1fff', 1)"]),
)


def md5(data: bytes) -> str:
    import hashlib

    return hashlib.md5(data, usedforsecurity=False).hexdigest()


define(
    "md5",
    [Signature([AS_BYTES], Type.TEXT, md5)],
    _help("md5(x)", "Returns the MD5 hash of a string or bytes, in hexadecimal digits.", ["md5('a')"]),
)


def _digest(name: str, data: bytes) -> bytes:
    import hashlib

    return hashlib.new(name, data).digest()


for _bits in (224, 256, 384, 512):
    _name = f"sha{_bits}"
    define(
        _name,
        [Signature([BYTEA], Type.BYTES, partial(_digest, _name))],
        _help(
            f"{_name}(x)",
            f"Returns the SHA-{_bits} hash of a string or bytes, as BYTES.",
            [f"left(encode({_name}('a'), 'hex'), 8)"],
        ),
    )


def random_uuid() -> str:
    import uuid

    return str(uuid.uuid4())


define(
    "gen_random_uuid",
    [Signature([], Type.TEXT, random_uuid)],
    _help("gen_random_uuid()", "Returns a new random UUID.", ["length(gen_random_uuid())"]),
    aliases=["uuid_generate_v4"],
    volatility=Volatility.VOLATILE,
    postgres_type="uuid",
)


def _is_hex(encoding: str) -> bool:
    if encoding.lower() not in ("hex", "base64"):
        raise errors.error(errors.INVALID, f"unrecognized encoding: {shorten(encoding)}", hint="use 'hex' or 'base64'")
    return encoding.lower() == "hex"


def encode(data: bytes, encoding: str) -> str:
    if encoding.lower() == "escape":
        escapes = {byte: f"\\{byte:03o}" for byte in (0, *range(128, 256))} | {ord("\\"): "\\\\"}
        return joined([data.decode("latin-1").translate(escapes)])
    return joined([data.hex() if _is_hex(encoding) else binascii.b2a_base64(data, newline=False).decode()])


def _in_lines(text: str, encoding: str) -> str:
    return re.sub("(.{76})", "\\1\n", text) if encoding.lower() == "base64" else text


def _encoded_in_lines(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    return computed(builder, _in_lines, conversions.TEXT, plain(operands), operands[1])


define(
    "encode",
    [Signature([BYTEA, TEXT], Type.TEXT, encode)],
    _help(
        "encode(bytes, encoding)",
        "Encodes bytes as `'hex'`, `'base64'` or `'escape'`. On the PostgreSQL port only, Base64 output has a "
        "line break after every 76 characters.",
        ["encode(x'1fff', 'base64')"],
    ),
    growth=4,
    postgres=_encoded_in_lines,
)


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


define(
    "decode",
    [Signature([TEXT, TEXT], Type.BYTES, decode)],
    _help("decode(text, encoding)", "Converts a result of `encode` back to bytes.", ["decode('H/8=', 'base64')"]),
)


def convert_from(data: bytes, encoding: str) -> str:
    if encoding.upper() not in ("UTF8", "UTF-8"):
        raise errors.error(errors.INVALID, f"unrecognized encoding: {shorten(encoding)}", hint="use 'UTF8'")
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise errors.error(errors.INVALID, 'invalid byte sequence for encoding "UTF8"') from None


define(
    "convert_from",
    [Signature([BYTES, TEXT], Type.TEXT, convert_from)],
    _help("convert_from(bytes, 'UTF8')", "Decodes bytes into a string.", ["convert_from(x'4bc3b66c6e', 'UTF8')"]),
)
define(
    "convert_to",
    [Signature([TEXT, TEXT], Type.BYTES, lambda text, encoding: convert_from(text.encode(), encoding).encode())],
    _help("convert_to(text, 'UTF8')", "Encodes a string as bytes.", ["convert_to('Köln', 'UTF8')"]),
)
