"""Read and write the value of a head.

It is a JSON text that no client can store, because KVQL normalizes all JSON: it has a space after its brace, and a name
that occurs twice. The last of two equal names counts, so a reader of JSON sees only the kind and the size.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from kvql.values import Json
from kvql.values.json_text import HEAD_MARK, is_head, shown_text

LIST: Final = "list"
SET: Final = "set"
ZSET: Final = "zset"
HASH: Final = "hash"
STREAM: Final = "stream"
NOUNS: Final = {LIST: "list", SET: "set", ZSET: "sorted set", HASH: "hash", STREAM: "stream"}

StreamId = tuple[int, int]
_SUMMARY: Final = '"collection": "'


class Head(msgspec.Struct, array_like=True, omit_defaults=True, gc=False):
    kind: str
    size: int = 0
    bytes: int = 0
    """The size of the members' pairs, as quotas count it."""
    low: str = ""
    """No ordered member has a lower place. A scan starts here, so it need not pass the members that were popped."""
    high: str = ""
    """Each ordered member has a lower place, or one that begins with this text."""
    last_id: StreamId = (0, 0)
    """For a stream: the highest id that it ever had."""
    added: int = 0
    """For a stream: the number of entries that it ever had."""
    deleted_id: StreamId = (0, 0)
    """For a stream: the highest id that XDEL has removed."""

    @staticmethod
    def of(value: Any) -> Head:
        """Decode a value for which ``is_head`` is true."""
        text = value.text
        return _decode(text[len(HEAD_MARK) : text.rindex("]") + 1])

    @property
    def value(self) -> Json:
        state = msgspec.json.encode(self).decode()
        last = f', "last_id": "{self.last_id[0]}-{self.last_id[1]}"' if self.kind == STREAM else ""
        return Json(f'{HEAD_MARK}{state}, {_SUMMARY}{self.kind}", "size": {self.size}{last}}}')

    @property
    def pair_count(self) -> int:
        return 2 * self.size if self.kind == ZSET else self.size


_decode: Final = msgspec.json.Decoder(Head).decode


def members_bytes(value: Any) -> int:
    """Return the size of the members that go with the value of a pair; 0 unless it is a head."""
    return Head.of(value).bytes if is_head(value) else 0


def summary(value: Any) -> Any:
    """Return the value that users see for a head. Other values stay as they are."""
    return Json(shown_text(value)) if is_head(value) else value


def marked_summary(value: Any) -> Any:
    """Do the same as ``summary``, but keep ``HEAD_MARK``, by which a gateway tells it from an equal document."""
    return Json("{ " + shown_text(value)[1:]) if is_head(value) else value


def is_summary(value: Any, kind: str) -> bool:
    """Return whether a value is the summary of such a collection, perhaps with changes."""
    if type(value) is not Json or f'{_SUMMARY}{kind}"' not in value.text:
        return False
    document = value.load()
    return type(document) is dict and document.get("collection") == kind and "size" in document
