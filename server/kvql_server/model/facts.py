"""Describe what a write has done to one row. Undo and PURGE decide by these *facts*.

The values before and after a write do not show whether it has set a number to 11 or added 1 to it, nor that a new key
continues an old row. So each put carries a short text (``docs/format/log.md``), which the engine keeps with that step
of the history and erases with it. The text has no value but the earlier key.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from functools import lru_cache
from typing import Final, NamedTuple, TypeAlias

Path: TypeAlias = tuple[str, ...]
"""The names that lead to a part of a value. The empty path is the whole value. An array is one part."""

_KEY: Final = "\n"
_PART: Final = "\t"
_NAME: Final = "."
_ESCAPES: Final = (("%", "%25"), (_KEY, "%0A"), (_PART, "%09"), (_NAME, "%2E"))


class Kind(Enum):
    """How the new value of a part depends on its old one."""

    SET = "="
    ADDED = "+"
    APPENDED = ">"
    COMPUTED = "~"


class Facts(NamedTuple):
    """The parts that a write has named, and the key that the row had before. Do not change ``parts``: it is shared."""

    parts: dict[Path, Kind]
    earlier_key: str = ""

    def kind_at(self, path: Path) -> Kind:
        """Return how a part has got its new value, given that it has changed."""
        return self._named(path) or Kind.SET

    def _named(self, path: Path) -> Kind | None:
        """Return the kind of a part, or that of the nearest one around it. Return None if it was not written."""
        for length in range(len(path), -1, -1):
            if path[:length] in self.parts:
                return self.parts[path[:length]]
        return None

    def assigns(self, path: Path) -> bool:
        """Return whether the write has set this very part, even if to the value that it had."""
        return self.parts.get(path) is Kind.SET

    @property
    def is_partial(self) -> bool:
        """Whether the write would have kept the other fields of an object."""
        return () not in self.parts

    def then(self, later: Facts) -> Facts:
        """Return the facts of this write and a later one to the same row, which are committed together."""
        parts = {}
        for path in self.parts | later.parts:
            first = self._named(path)
            second = later._named(path)
            if first is None or second is None or first is second:
                parts[path] = first or second or Kind.SET
            elif Kind.SET in (first, second):  # the result no longer depends on the value before the commit
                parts[path] = Kind.SET
            else:
                parts[path] = Kind.COMPUTED
        return Facts(parts, self.earlier_key or later.earlier_key)

    @property
    def text(self) -> str:
        parts = [_NAME.join([kind.value, *map(_escaped, path)]) for path, kind in self.parts.items()]
        return with_earlier_key(_PART.join(parts) or KEPT, self.earlier_key)


SET: Final = Kind.SET.value
ADDED: Final = Kind.ADDED.value
COMPUTED: Final = Kind.COMPUTED.value
"""The texts for writes of a whole value."""
KEPT: Final = "-"
"""The text for a write that changes no part, as EXPIRE does."""


def of_fields(kind: Kind, names: Iterable[str]) -> str:
    """Return the text for a write of some fields of an object."""
    return Facts({(name,): kind for name in names}).text


def with_earlier_key(text: str, key: str) -> str:
    """Replace the earlier key in a text. An empty key removes it."""
    parts = text.partition(_KEY)[0]
    return (parts or SET) + _KEY + key if key else parts


def earlier_key(text: str) -> str:
    return text.partition(_KEY)[2]


def parsed(text: str) -> Facts:
    """Read the text of a put. A put without one has set the whole value."""
    parts, _, key = text.partition(_KEY)
    return Facts(_parts(parts or SET), key)


def combined(first: str, second: str) -> str:
    """Do the same as :meth:`Facts.then` for texts."""
    return first if first == second else parsed(first).then(parsed(second)).text


@lru_cache(maxsize=256)
def _parts(text: str) -> dict[Path, Kind]:
    fields = [part.split(_NAME) for part in text.split(_PART) if part != KEPT]
    return {tuple(map(_unescaped, names)): Kind(sign) for sign, *names in fields}


def _escaped(name: str) -> str:
    for character, escape in _ESCAPES:
        name = name.replace(character, escape)
    return name


def _unescaped(name: str) -> str:
    for character, escape in reversed(_ESCAPES):
        name = name.replace(escape, character)
    return name
