"""Convert between the pairs of members and the rows of ``MEMBERS OF``."""

from __future__ import annotations

import binascii
import re
from base64 import b64decode, b64encode
from collections.abc import Sequence
from typing import Any, Final

from kvql import errors
from kvql.values import Json
from kvql_server.collections import layout
from kvql_server.collections.heads import STREAM, StreamId
from kvql_server.engines.base import Entry, WholeEntry
from kvql_server.model.redis_texts import bytes_of_field, value_of

_BASE64: Final = "$base64"
_ID: Final = re.compile(r"([0-9]{1,20})-([0-9]{1,20})")


class MemberEntry(WholeEntry, frozen=True, gc=False):
    """A member in the form of a pair, whose key and time of expiry are those of its collection."""

    kind: str
    member: Any
    score: float | None
    place: str

    def of(self, key: str) -> layout.Member:
        return layout.Member(key, self.kind, self.member, self.score, self.value, self.place)


def key_in(pair_key: str) -> str:
    """Return the key of the collection to which a pair belongs, or an empty text if it belongs to none."""
    return pair_key.partition(layout.SEPARATOR)[0]


def pair_range(start: str, end: str | None) -> tuple[str, str | None]:
    """Return a range with all pairs of the collections in a range of keys. It can have one collection more."""
    # the bounds for ``key > 'a'`` and ``key <= 'a'`` end with NUL, which comes before the separator
    first = max(key_in(start), layout.FIRST_KEY)
    if end is None or ("\0" not in end and layout.SEPARATOR not in end):
        return first, end
    return first, key_in(end.partition("\0")[0]) + layout.FIRST_KEY


def entry_of(pair_key: str, stored: Entry, expires_at: int | None = None) -> MemberEntry | None:
    """Return the member in a pair, or None if the pair only helps to find members."""
    found = layout.decode(pair_key, stored.value)
    if found is None:
        return None
    value = document_of(found.value) if found.kind == STREAM else found.value
    return MemberEntry(
        value, stored.revision, stored.version, stored.created_at, stored.updated_at, stored.updated_by,
        stored.comment, expires_at, found.kind, found.member, found.score, found.place,
    )  # fmt: skip


# ── the entries of streams ────────────────────────────────────────────────────────────────────────────────────────


def document_of(fields: Sequence[bytes]) -> Json:
    """Return the names and values of an entry as an object. With a binary or repeated name, they are an array."""
    items = [_as_json(one) for one in fields]
    names = items[::2]
    if dict in map(type, names) or len(set(names)) < len(names):
        return Json.dump(items)
    return Json.dump(dict(zip(map(str, names), items[1::2], strict=True)))


def _as_json(data: bytes) -> Any:
    value = value_of(data)
    return {_BASE64: b64encode(data).decode()} if type(value) is bytes or b"\0" in data else value


def fields_of(value: Any) -> list[bytes]:
    """Do the opposite of ``document_of``. Raise 22023 if the value cannot be an entry."""
    items = value.load() if type(value) is Json else []
    if type(items) is dict:
        items = [one for both in items.items() for one in both]
    if not items or len(items) % 2:
        message = "a stream entry must be a JSON object with at least one field"
        raise errors.error(errors.INVALID, message, hint='for example: {"event": "paid"}')
    return [_as_bytes(one) for one in items]


def _as_bytes(item: Any) -> bytes:
    if type(item) is not dict or item.keys() != {_BASE64}:
        return bytes_of_field(item)
    try:
        return b64decode(bytes_of_field(item[_BASE64]), validate=True)
    except binascii.Error:
        raise errors.error(errors.INVALID, f"invalid Base64 data in field {_BASE64}") from None


def stream_id(member: Any) -> StreamId:
    found = _ID.fullmatch(member) if type(member) is str else None
    if found is None or max(map(int, found.groups())) >= 2**64:
        hint = "use an ID such as '1700000000000-0', or NULL to generate the next one"
        raise errors.error(errors.INVALID, "the member column of a stream must be a valid entry ID", hint=hint)
    return int(found[1]), int(found[2])
