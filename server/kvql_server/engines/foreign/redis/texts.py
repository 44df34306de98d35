r"""Convert keys and values of Redis, which are bytes, into those of KVQL, and back.

A key that is not UTF-8, or has control characters, contains ``\xff`` for such a byte. If a backslash of the key itself
looks like the beginning of this, it becomes ``\x5c``. So different keys stay different, and equal beginnings equal.

A value becomes what ``PUT k value`` would store: a number, a boolean, JSON or a text. If it is not UTF-8, it is BYTES.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from datetime import datetime
from decimal import Decimal
from typing import Any, Final

import msgspec

from kvql import errors
from kvql.values import Json, Value, bare_value, type_of
from kvql.values.json_text import is_head
from kvql_server.model import redis_texts

_ESCAPED: Final = re.compile("[\x00-\x1f\x7f\udc80-\udcff]")
_LIKE_ESCAPE: Final = re.compile(r"\\(?=x[0-9a-f]{2})")
_ESCAPE: Final = re.compile(rb"\\x([0-9a-f]{2})")
_GLOB: Final = re.compile(rb"([*?\[\]\\])")
_json: Final = msgspec.json.Decoder(msgspec.Raw).decode


def text_of(data: bytes) -> str:
    """Return the text of a key, or of a field of a hash."""
    text = data.decode(errors="surrogateescape")
    if text.isprintable() and "\\" not in text:
        return text
    text = _LIKE_ESCAPE.sub(r"\\x5c", text)
    return _ESCAPED.sub(lambda found: f"\\x{ord(found[0]) & 0xFF:02x}", text)


def bytes_of_text(text: str) -> bytes | None:
    """Return the key that has this text, or None if no key has it."""
    data = text.encode()
    if "\\" in text or not text.isprintable():
        data = _ESCAPE.sub(lambda found: bytes.fromhex(found[1].decode()), data)
        return data if text_of(data) == text else None
    return data


def pattern_of(prefix: str) -> bytes:
    """Return a pattern for SCAN that matches all keys whose text begins with ``prefix``, and perhaps others."""
    return _GLOB.sub(rb"\\\1", prefix.partition("\\")[0].encode()) + b"*"


def value_of(data: bytes) -> Value:
    """Return the value of a string, of a field, or of a member of a set."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return data
    if text[:1] in ("{", "["):
        try:
            _json(data)
        except (msgspec.MsgspecError, RecursionError):
            return text
        document = Json(text)
        return text if is_head(document) else document
    return bare_value(text) if text else text


def bytes_of(value: Any) -> bytes:
    """Return the bytes that Redis stores for a value. Raise 0A000 for NULL and times, which would be read as texts."""
    if value is None or isinstance(value, datetime):
        hint = "delete the pair instead" if value is None else "cast it to a string with value::text"
        raise errors.error(errors.NOT_SUPPORTED, f"Redis cannot store {type_of(value).name}", hint=hint)
    return redis_texts.bytes_of(value)


class Values:
    """Makes KVQL's values of the replies to commands that read a value. With ``plain``, they have the types that values
    from Redis clients have in KVQL: no text becomes JSON, a DECIMAL or a boolean. ``shown`` returns the text for
    a name, and for an item that is not UTF-8."""

    def __init__(self, shown: Callable[[bytes], str], *, plain: bool) -> None:
        self._shown = shown
        self.of_string: Callable[[bytes], Value] = redis_texts.value_of if plain else value_of
        self._others = {
            b"hash": self._pairs, b"list": self._list, b"set": self._set, b"zset": self._scores,
            b"stream": self._stream,
        }  # fmt: skip

    def of(self, kind: bytes, reply: Any) -> Value:
        """Return the value of a key with this type."""
        return self.of_string(reply) if kind == b"string" else self._others[kind](reply)

    def _item(self, data: bytes) -> Any:
        """Return a field or member as a part of a JSON value."""
        value = self.of_string(data)
        return self._shown(data) if type(value) is bytes else value

    def _pairs(self, items: Sequence[bytes]) -> Json:
        fields = zip(items[::2], items[1::2], strict=True)
        return Json.dump({self._shown(name): self._item(value) for name, value in fields})

    def _list(self, items: Sequence[bytes]) -> Json:
        return Json.dump(list(map(self._item, items)))

    def _set(self, items: Sequence[bytes]) -> Json:
        return self._list(sorted(items))

    def _scores(self, items: Sequence[bytes]) -> Json:
        scores = zip(items[::2], items[1::2], strict=True)
        return Json.dump({self._shown(name): _score(score) for name, score in scores})

    def _stream(self, entries: Sequence[Any]) -> Json:
        return Json.dump([{"id": entry.decode(), "fields": self._pairs(fields)} for entry, fields in entries])


def _score(score: bytes) -> Any:
    text = score.decode()
    return text if text.strip("-") == "inf" else Decimal(text)
