"""Make and read the pairs of members. Their key is that of the collection, ``SEPARATOR`` and a *place*.

A place begins with a letter for its kind, so a pair can be read without its head. The rest is ASCII, and has a bounded
length however long the member is. ``docs/internals/format/collections.md`` has the table.
"""

from __future__ import annotations

import struct
from decimal import Decimal
from hashlib import blake2b
from typing import Any, Final, NamedTuple

import msgspec

from kvql.values.limits import EXACT
from kvql_server.collections.heads import HASH, LIST, SET, STREAM, ZSET, StreamId
from kvql_server.model.redis_texts import value_of

SEPARATOR: Final = "\x01"
"""No key contains it, and it comes before all their characters. So members are in the order of their collections."""
FIRST_KEY: Final = "\x02"
"""The keys before this one are no members, but the times at which collections expire."""
EXPIRY_BY_KEY: Final = "\x01k"
EXPIRY_BY_TIME: Final = "\x01t"
AFTER: Final = "\x7f"
"""Comes after all characters of a place."""

ITEM: Final = "l"
ELEMENT: Final = "s"
FIELD: Final = "h"
ENTRY: Final = "x"
RANKED: Final = "z"
SCORE: Final = "y"
"""The second pair of a member of a sorted set, by which its score is found."""
KINDS: Final = {ITEM: LIST, ELEMENT: SET, FIELD: HASH, ENTRY: STREAM, RANKED: ZSET, SCORE: ZSET}
TAGS: Final = {LIST: ITEM, SET: ELEMENT, HASH: FIELD, STREAM: ENTRY, ZSET: RANKED}
ORDERED: Final = (ITEM, ENTRY, RANKED)

POSITION_END: Final = 20
"""The length of the place of an item without a fraction."""
SCORE_END: Final = 17
SPELT_BYTES: Final = 200
"""The place of a longer member of a sorted set has only so many of its bytes, then ``CUT`` and its digest."""
CUT: Final = "~"
_ZERO: Final = 5 * 10**18
_SIGN: Final = 1 << 63
_ALL_BITS: Final = (1 << 64) - 1
_DOUBLE: Final = struct.Struct(">d")

pack: Final = msgspec.msgpack.Encoder().encode
unpack: Final = msgspec.msgpack.Decoder(list[bytes]).decode


class Member(NamedTuple):
    """A member of any kind. Bytes of Redis clients are converted by ``value_of``, except the fields of an entry."""

    key: str
    kind: str
    member: Any
    """The position in a list, the text of an id in a stream, the field of a hash, or else the member itself."""
    score: float | None
    value: Any
    """The item, the value of the field, or the member itself. For a stream: a list of fields and values in turn."""
    place: str


def key_range(key: str) -> tuple[str, str]:
    """Return the range with all pairs of one collection."""
    return key + SEPARATOR, key + FIRST_KEY


def decode(pair_key: str, value: Any) -> Member | None:
    """Return the member in a pair, or None if the pair only helps to find members."""
    key, _, place = pair_key.partition(SEPARATOR)
    tag = place[0]
    if not key or tag == SCORE:
        return None
    if tag == ITEM:
        return Member(key, LIST, position_at(place), None, value, place)
    if tag == FIELD:
        field, data = unpack(value)
        return Member(key, HASH, value_of(field), None, value_of(data), place)
    if tag == ENTRY:
        time, number = id_at(place)
        return Member(key, STREAM, f"{time}-{number}", None, unpack(value), place)
    return Member(key, KINDS[tag], value, score_at(place) if tag == RANKED else None, value, place)


def digest(member: bytes) -> str:
    return blake2b(member, digest_size=16).hexdigest()


def item_place(position: int) -> str:
    return f"{ITEM}{position + _ZERO:019}"


def whole_position_at(place: str) -> int:
    return int(place[1:POSITION_END]) - _ZERO


def position_at(place: str) -> int | Decimal:
    """Return the position of an item. It has a fraction if the item was inserted between two others."""
    whole = whole_position_at(place)
    return whole if len(place) == POSITION_END else EXACT.add(whole, Decimal("0." + place[POSITION_END:]))


def entry_place(id: StreamId) -> str:
    return f"{ENTRY}{id[0]:016x}{id[1]:016x}"


def id_at(place: str) -> StreamId:
    return int(place[1:17], 16), int(place[17:], 16)


def score_place(score: float) -> str:
    """Return the start of the places of all members with this score."""
    bits = int.from_bytes(_DOUBLE.pack(score + 0.0), "big")  # the addition turns -0 into 0
    return f"{RANKED}{bits ^ (_ALL_BITS if bits & _SIGN else _SIGN):016x}"


def ranked_place(score: float, member: bytes) -> str:
    place = score_place(score) + member[:SPELT_BYTES].hex()
    return place if len(member) <= SPELT_BYTES else place + CUT + digest(member)


def score_at(place: str) -> float:
    bits = int(place[1:SCORE_END], 16)
    bits ^= _SIGN if bits & _SIGN else _ALL_BITS
    score: float = _DOUBLE.unpack(bits.to_bytes(8, "big"))[0]
    return score


def expiry_key(time: int, key: str = "") -> str:
    return f"{EXPIRY_BY_TIME}{time:019}{key}"


def expiry_in(pair_key: str) -> int:
    """Return the time in a result of ``expiry_key``."""
    return int(pair_key.removeprefix(EXPIRY_BY_TIME)[:19])


def collection_of(pair_key: str) -> str:
    """Return the key of the collection to which any pair of the members' storage belongs."""
    if pair_key.startswith(EXPIRY_BY_TIME):
        return pair_key[len(expiry_key(0)) :]
    return pair_key.removeprefix(EXPIRY_BY_KEY).partition(SEPARATOR)[0]
