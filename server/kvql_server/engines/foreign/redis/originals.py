"""Compare a pair of a Redis, as its bytes, with a copy of it.

The comparison does not use the conversion that made the copy. It takes the bytes that a Redis client gets for the copy
(``redis_texts``), so it also finds a conversion that is wrong.
"""

from __future__ import annotations

import json
from decimal import Decimal
from typing import Any, Final, NamedTuple

from kvql.values import Json, Value
from kvql_server.model.redis_texts import bytes_of, bytes_of_field

LOSES: Final = "the value has duplicate field names or other content that would be lost in the conversion to JSON"


class Original(NamedTuple):
    """A pair of a Redis: the bytes that were read, their value in KVQL, and the time of expiry in microseconds."""

    state: Any
    value: Value
    expires_at: int | None

    @property
    def kind(self) -> str:
        return _name_of(parts_of(self.state)[0])

    @property
    def key_type(self) -> str:
        """The ``key.type`` of a collection with the same content."""
        return parts_of(self.state)[0].decode().upper()

    @property
    def size(self) -> int:
        """The number of bytes that were read."""
        return _size_of(self.state)

    @property
    def loses(self) -> str:
        """The reason to give if no copy has the same content."""
        return LOSES

    def changes(self, copy: Value) -> str | None:
        """Compare the bytes with a value of KVQL: see :func:`changes`."""
        return changes(self.state, copy)

    def has_content_of(self, other: Original) -> bool:
        """Return whether both pairs have the same type and the same bytes."""
        return _content_of(self.state) == _content_of(other.state)


def _size_of(reply: Any) -> int:
    return len(reply) if type(reply) is bytes else sum(map(_size_of, reply))


def _name_of(kind: bytes) -> str:
    return "sorted set" if kind == b"zset" else kind.decode()


def parts_of(state: Any) -> tuple[bytes, Any]:
    """Return the type of a pair that was read, and the reply with its value."""
    return (b"string", state) if type(state) is bytes else state


def _content_of(state: Any) -> tuple[bytes, Any]:
    """Return the type and the value of a pair, in an order that does not depend on the server."""
    kind, reply = parts_of(state)
    if kind == b"hash":
        return kind, sorted(zip(reply[::2], reply[1::2], strict=True))
    return kind, sorted(reply) if kind == b"set" else reply


class _Comparison:
    """Compares bytes with a value. ``is_exact`` becomes false if a JSON text is equal only in its meaning."""

    def __init__(self) -> None:
        self.is_exact = True

    def texts(self, original: bytes, copy: bytes, *, is_json: bool) -> bool:
        if original == copy or not is_json:
            return original == copy
        self.is_exact = False
        try:
            return bool(_meaning(original) == _meaning(copy))
        except (ValueError, ArithmeticError, RecursionError):
            return False

    def items(self, originals: list[bytes], copies: Any) -> bool:
        return (
            type(copies) is list
            and len(copies) == len(originals)
            and all(
                self.texts(original, bytes_of_field(copy), is_json=type(copy) in (dict, list))
                for original, copy in zip(originals, copies, strict=True)
            )
        )

    def fields(self, originals: list[bytes], copies: Any) -> bool:
        values = _in_order(originals[::2], copies)
        return values is not None and self.items(originals[1::2], values)

    def value(self, kind: bytes, reply: Any, copy: Value) -> bool:
        if kind == b"string":
            return self.texts(reply, bytes_of(copy), is_json=type(copy) is Json)
        loaded = copy.load() if type(copy) is Json else None
        if kind == b"hash":
            return self.fields(reply, loaded)
        if kind == b"zset":
            scores = _in_order(reply[::2], loaded)
            return scores is not None and _scores(reply[1::2]) == _scores(list(map(bytes_of_field, scores)))
        if kind == b"stream":
            return (
                type(loaded) is list
                and [type(entry) is dict and entry.get("id") for entry in loaded] == [at.decode() for at, _ in reply]
                and all(self.fields(one[1], entry.get("fields")) for one, entry in zip(reply, loaded, strict=True))
            )
        return self.items(sorted(reply) if kind == b"set" else reply, loaded)


def changes(state: Any, copy: Value) -> str | None:
    """Describe how a Redis client sees ``copy`` differently from the pair that was read as ``state``. Return "" if it
    gets the same type and bytes, and None if the copy does not even have the same content."""
    kind, reply = parts_of(state)
    comparison = _Comparison()
    if not comparison.value(kind, reply, copy):
        return None
    if kind not in (b"string", b"hash"):
        return f"a {_name_of(kind)} becomes a JSON {'object' if kind == b'zset' else 'array'}"
    if kind == b"string" and type(copy) is Json and copy.text.startswith("{"):
        return (
            "a string containing JSON becomes a document, which Redis clients see as a hash; "
            "use ?values=text to keep it as a string"
        )
    return (
        ""
        if comparison.is_exact
        else "a string containing JSON is reformatted; use ?values=text to keep its exact bytes"
    )


def _in_order(names: list[bytes], members: Any) -> list[Any] | None:
    """Return the values of a JSON object in the order of ``names``, or None if it has other names."""
    if type(members) is not dict or sorted(names) != sorted(map(str.encode, members)):
        return None
    return [members[name.decode()] for name in names]


def _scores(texts: list[bytes]) -> list[float] | None:
    try:
        return list(map(float, texts))
    except ValueError:
        return None


def _meaning(text: bytes) -> Any:
    """Parse JSON so that only spaces, escapes, the form of numbers and the order of names are lost."""

    def number(digits: str) -> tuple[Decimal]:
        return (Decimal(digits),)  # not equal to a boolean

    def members(pairs: list[tuple[str, Any]]) -> Any:
        return len(pairs), dict(pairs)  # the length shows a name that occurs twice

    return json.loads(text, parse_float=number, parse_int=number, object_pairs_hook=members)
