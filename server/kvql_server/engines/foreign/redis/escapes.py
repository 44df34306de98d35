r"""Keep texts with escapes, such as ``\xff``, from being written back into a Redis.

KVQL shows bytes that a key or JSON cannot hold as escapes. An expression cannot tell these from the same four
characters in the data, and would store them in place of the byte. So a write is refused if it adds an escape that its
statement has read, or a whole escaped text that an earlier statement has read, as after LET. The text of a BYTES value,
such as ``x'ff00'``, counts as an escape too: ``||`` and casts make it.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import Final

from kvql import errors
from kvql.language.names import short
from kvql.values import Value
from kvql_server.engines.foreign.redis.texts import bytes_of, text_of

_ESCAPE: Final = re.compile(rb"\\x[0-9a-f]{2}|x'[0-9a-f]{2}")
_TEXTS_MAX: Final = 10_000
_LENGTH_MAX: Final = 64


class Escapes:
    """The escapes that the statements of one connection have read."""

    def __init__(self) -> None:
        self._of_statement: set[bytes] = set()
        self._texts: dict[bytes, None] = {}
        """The last escaped texts, oldest first. A long one is cut to a part around its first escape."""

    def begin(self) -> None:
        """Begin a new statement."""
        self._of_statement.clear()

    def text_of(self, data: bytes) -> str:
        """Return the text that is shown for a key or an item, and remember its escapes."""
        text = data.decode(errors="surrogateescape")
        if text.isprintable() and "\\" not in text:
            return text
        shown = text_of(data)
        if shown != text:
            escaped = _folded(shown.encode())
            self._of_statement.update(_ESCAPE.findall(escaped))
            start = max(0, escaped.index(b"\\x") - _LENGTH_MAX // 2)
            self._remember(escaped[start : start + _LENGTH_MAX])
        return shown

    def add_bytes(self, data: bytes) -> None:
        """Remember a string that was read as BYTES."""
        escaped = f"x'{data[: _LENGTH_MAX // 2].hex()}".encode()
        self._of_statement.add(escaped[:4])
        self._remember(escaped)

    def _remember(self, text: bytes) -> None:
        self._texts[text] = None
        if len(self._texts) > _TEXTS_MAX:
            self._texts = dict.fromkeys(list(self._texts)[_TEXTS_MAX // 2 :])

    def stored(self, key: str, value: Value, old: bytes = b"") -> bytes:
        """Return the bytes for a value that is to replace ``old`` in a pair. Raise 22023 if it adds an escaped text."""
        return value if type(value) is bytes else self.checked(key, bytes_of(value), old)

    def checked(self, key: str, new: bytes, old: bytes = b"") -> bytes:
        """Return ``new``, such as a key or the name of a field. Raise 22023 if it adds an escaped text to ``old``."""
        if not self._texts or (b"\\" not in new and b"'" not in new):
            return new
        after, before = _folded(new), _folded(old)
        added = Counter(_ESCAPE.findall(after)) - Counter(_ESCAPE.findall(before))
        if added and (
            added.keys() & self._of_statement or any(after.count(text) > before.count(text) for text in self._texts)
        ):
            raise errors.error(
                errors.INVALID,
                f"writing key {short(key)} would store an escape sequence such as {min(added).decode()} instead of "
                "the original byte",
                hint="use a Redis client to copy binary fields and keys, or open a new connection to store these "
                "characters literally",
            )
        return new


def _folded(data: bytes) -> bytes:
    """Undo what can happen to an escape in an expression: JSON doubles its backslash, and upper() changes letters."""
    return re.sub(rb"\\+", rb"\\", data).lower()
