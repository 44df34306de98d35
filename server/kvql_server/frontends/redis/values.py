"""Convert the bytes of Redis clients into KVQL's keys and numbers. ``redis_texts`` converts values."""

from __future__ import annotations

from typing import Any, Final

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.collections.heads import Head
from kvql_server.frontends.redis.replies import Refusal
from kvql_server.model.redis_texts import bytes_of as bytes_of
from kvql_server.model.redis_texts import text_of_key
from kvql_server.model.redis_texts import value_of as value_of
from kvql_server.model.validation import is_head

NOT_INTEGER: Final = "ERR value is not an integer or out of range"
WRONG_TYPE: Final = "WRONGTYPE Operation against a key holding the wrong kind of value"


def key_of(data: bytes) -> str:
    try:
        return text_of_key(data)
    except UnicodeDecodeError:
        raise errors.error(errors.INVALID, "a key must be UTF-8 text", item=1, part=pb.PART_KEY) from None


def integer_of(data: bytes, message: str = NOT_INTEGER) -> int:
    """Return the 64-bit integer that a client has sent. Raises Refusal with ``message`` for other texts."""
    number = value_of(data)
    if type(number) is not int:
        raise Refusal(message)
    return number


def position_of(cursor: bytes) -> int:
    """Return the number that a client has sent as the cursor of a scan. It has 64 bits and no sign."""
    if not cursor.isdigit() or len(cursor) > 20 or int(cursor) >= 2**64:
        raise Refusal("ERR invalid cursor")
    return int(cursor)


def is_object(value: Any) -> bool:
    """Return whether a value is a JSON object: a hash, or the head of a collection. All others are strings."""
    return type(value) is Json and value.text.startswith("{")


def type_of(value: Any) -> bytes:
    if is_head(value):
        return Head.of(value).kind.encode()
    return b"hash" if is_object(value) else b"string"
