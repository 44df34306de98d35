"""Record what a write did to one row. Undo and PURGE base their decisions on this metadata, which is called *facts*.

The values before and after a write don't show whether it set a number to 11 or added 1 to it, or whether a new key
belongs to an existing row. Each put therefore carries a short text (``docs/internals/format/log.md``), which the engine
stores and erases together with that step of the history. The text contains no values, apart from the row's earlier key.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from enum import Enum
from functools import lru_cache
from typing import Final, NamedTuple, TypeAlias

Path: TypeAlias = tuple[str, ...]
"""The names that lead to a part of a value. The empty path is the whole value. An array is one part."""

_LENGTH_MAX: Final = 2_000
"""A longer text is replaced by a less exact one, which does not name each part."""
_KEY: Final = "\n"
_PART: Final = "\t"
_NAME: Final = "."
_CAST: Final = ".%c"
"""Separates a path from the type of a cast. No escaped name begins in this way."""
_REMAINDER: Final = "?.%u"
"""Begins an entry that the undos of releases 0.9 and 0.10 wrote, and that is no longer needed."""
ROUNDED: Final = "rounded"
"""Takes the place of a type in ``Facts.casts`` if a sum was rounded, and another sum might round the other way."""
_ESCAPES: Final = (("%", "%25"), (_KEY, "%0A"), (_PART, "%09"), (_NAME, "%2E"))


class Kind(Enum):
    """How the new value of a part depends on its old one."""

    SET = "="
    ADDED = "+"
    APPENDED = ">"
    COMPUTED = "~"
    SET_IF_CHANGED = "?"
    """As in ``n = coalesce(?, n)``. ``Facts.kind_at`` never returns it."""


class Facts(NamedTuple):
    """The parts that a write has named, and the key that the row had before. Do not change ``parts``: it is shared."""

    parts: dict[Path, Kind]
    earlier_key: str = ""
    casts: frozenset[tuple[Path, str]] = frozenset()
    """The additions that went through a cast which rounds some numbers, each with the type, as in ``numeric,10,2``."""

    def kind_at(self, path: Path) -> Kind:
        """Return how a part has got its new value, given that it has changed."""
        kind = self.named(path)
        return Kind.SET if kind is None or kind is Kind.SET_IF_CHANGED else kind

    def named(self, path: Path) -> Kind | None:
        """Return the kind of a part, or that of the nearest one around it. Return None if it was not written."""
        for length in range(len(path), -1, -1):
            kind = self.parts.get(path[:length])
            if kind is None:
                continue
            if length < len(path) and kind in (Kind.ADDED, Kind.APPENDED):
                return Kind.SET_IF_CHANGED  # on an object, - removes fields, and || sets some
            return kind
        return None

    def reaches(self, path: Path) -> bool:
        """Return whether the write has named a part, one around it, or one inside it."""
        return any(part[: len(path)] == path[: len(part)] for part in self.parts)

    def assigns(self, path: Path) -> bool:
        """Return whether the write has set this very part, even if to the value that it had."""
        return self.parts.get(path) is Kind.SET

    @property
    def is_partial(self) -> bool:
        """Whether the write would have kept the other fields of an object."""
        return self.parts.get(()) not in (Kind.SET, Kind.COMPUTED)

    def then(self, later: Facts) -> Facts:
        """Return the facts of this write and a later one to the same row, which are committed together."""
        parts = {}
        for path in self.parts | later.parts:
            first = self.named(path)
            second = later.named(path)
            if first is None or second is None or first is second:
                parts[path] = first or second or Kind.SET
            elif Kind.SET in (first, second):  # the result no longer depends on the value before the commit
                parts[path] = Kind.SET
            else:
                parts[path] = Kind.COMPUTED
        return Facts(parts, self.earlier_key, self.casts | later.casts)

    @property
    def text(self) -> str:
        text = _text(self.parts, self.casts)
        if len(text) > _LENGTH_MAX:
            dependent = {path: kind for path, kind in self.parts.items() if kind is not Kind.SET or not path}
            text = _text({(): Kind.SET_IF_CHANGED} | dependent, self.casts)
        return with_earlier_key(text if len(text) <= _LENGTH_MAX else COMPUTED, self.earlier_key)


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


def is_within(name: str, fields: Collection[str]) -> bool:
    """Return whether a field is one of the ``fields``, or is nested inside one of them."""
    return any(name == one or name.startswith(f"{one}.") for one in fields)


def parsed(text: str) -> Facts:
    """Read the text of a put. A put without one has set the whole value."""
    parts, _, key = text.partition(_KEY)
    found = _of_parts(parts or SET)
    return Facts(found.parts, key, found.casts) if key else found


def combined(first: str, second: str) -> str:
    """Do the same as :meth:`Facts.then` for texts."""
    if _KEY in second:  # another row takes the key
        return second
    return _combined(first, second) if first else ""


@lru_cache(maxsize=256)
def _combined(first: str, second: str) -> str:
    return parsed(first).then(parsed(second)).text


@lru_cache(maxsize=256)
def _of_parts(text: str) -> Facts:
    parts = {}
    casts = set()
    for entry in text.split(_PART):
        part, _, type_name = entry.partition(_CAST)
        sign, *names = part.split(_NAME)
        path = tuple(map(_unescaped, names))
        if type_name:
            casts.add((path, type_name))
        elif part != KEPT and not part.startswith(_REMAINDER):
            parts[path] = Kind(sign)
    return Facts(parts, casts=frozenset(casts))


def _text(parts: dict[Path, Kind], casts: Iterable[tuple[Path, str]]) -> str:
    entries = [_NAME.join([kind.value, *map(_escaped, path)]) for path, kind in parts.items()]
    for path, type_name in sorted(casts):
        entries.append(_text({path: Kind.SET_IF_CHANGED}, ()) + _CAST + type_name)
    return _PART.join(entries) or KEPT


def _escaped(name: str) -> str:
    for character, escape in _ESCAPES:
        name = name.replace(character, escape)
    return name


def _unescaped(name: str) -> str:
    for character, escape in reversed(_ESCAPES):
        name = name.replace(escape, character)
    return name
