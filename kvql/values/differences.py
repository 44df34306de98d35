"""Compare two values. SHOW DIFF, the previews of the shell and ``kvql copy`` all use ``differences``.

Types and spellings count: ``1``, ``1.0``, ``'1'`` and ``true`` all differ, and so do null and an absent member. The
order of the members of an object does not count.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from decimal import Decimal
from typing import Any, Final, NamedTuple, TypeAlias

from kvql.language.names import RESERVED, VALUE, in_quotes
from kvql.values.alignment import aligned
from kvql.values.json_text import STORED_NULL, Json
from kvql.values.literals import display

COLUMNS: Final = ("change", "namespace", "key", "path", "old_value", "new_value")
ABSENT: Final = object()
"""Stands for the value of a pair, member or item that does not exist."""
HIDDEN: Final = "(hidden)"
"""What is displayed in place of a value of a secret namespace. Never store or compare it as data."""
_INTEGERS: Final = range(-(2**63), 2**63)

Path: TypeAlias = tuple[str | int, ...]


class Difference(NamedTuple):
    """The old and the new value at a path. The empty path means the whole value."""

    path: Path
    old: Any
    new: Any

    @property
    def change(self) -> str:
        if self.old is ABSENT:
            return "INSERT"
        return "DELETE" if self.new is ABSENT else "UPDATE"

    def hidden(self) -> Difference:
        """Return the difference as a secret namespace displays it."""
        return self._replace(
            old=self.old if self.old is ABSENT else HIDDEN, new=self.new if self.new is ABSENT else HIDDEN
        )

    def row(self, namespace: str, key: str) -> tuple[Any, ...]:
        """Return the row of SHOW DIFF, whose names are ``COLUMNS``."""
        return self.change, namespace, key, path_text(self.path) or None, _cell(self.old), _cell(self.new)


def differences(old: Any, new: Any, path: Path = ()) -> Iterator[Difference]:
    """Yield the differences. If you apply them to ``old`` one after the other, you get ``new``.

    So the changed items of an array come first, and then the removed ones from the last to the first, all with their
    old positions. The inserted items follow with their new positions.
    """
    if old is ABSENT or new is ABSENT:
        if old is not new:
            yield Difference(path, old, new)
        return
    if is_identical(old, new):
        return
    before = _content(old)
    after = _content(new)
    if type(before) is dict and type(after) is dict:
        for name in before | after:
            yield from differences(before.get(name, ABSENT), after.get(name, ABSENT), (*path, name))
    elif type(before) is list and type(after) is list:
        yield from _of_arrays(before, after, path)
    else:
        yield Difference(path, old, new)


def differ(old: Any, new: Any) -> bool:
    return next(differences(old, new), None) is not None


def is_identical(old: Any, new: Any) -> bool:
    """Return whether two values have no differences, and even the same order of members. This parses no JSON."""
    kind = type(old)
    if kind is not type(new):
        return False
    if kind is Json:
        return bool(old.text == new.text)
    if kind is str or kind is int or kind is bytes:
        return bool(old == new)
    return repr(old) == repr(new)  # for ==, [1] equals [True], 1.5 equals 1.50, and NaN differs from itself


def named_member(member: Any, score: float | None, value: Any) -> tuple[str, Any]:
    """Return a row of MEMBERS OF as a member of an object. A list is compared as the array of its values instead."""
    return display(member), value if score is None else score


def path_text(path: Path) -> str:
    """Return a path as a statement needs it, such as ``items[2]."unit price"``."""
    text = VALUE if path and (isinstance(path[0], int) or path[0] in RESERVED) else ""
    for step in path:
        if isinstance(step, int):
            text += f"[{step}]"
        else:
            name = step if step.isidentifier() else in_quotes(step)
            text += f".{name}" if text else name
    return text


def _of_arrays(old: Sequence[Any], new: Sequence[Any], path: Path) -> Iterator[Difference]:
    partners = aligned(
        list(map(_fingerprint, old)),
        list(map(_fingerprint, new)),
        lambda at: _parts(old[at]),
        lambda at: _parts(new[at]),
    )
    for was, now in partners.items():
        yield from differences(old[was], new[now], (*path, was))
    for was in reversed(range(len(old))):
        if was not in partners:
            yield Difference((*path, was), old[was], ABSENT)
    kept = set(partners.values())
    for now in range(len(new)):
        if now not in kept:
            yield Difference((*path, now), ABSENT, new[now])


def _fingerprint(value: Any) -> str:
    """Return a text that is equal for values without differences."""
    content = _content(value)
    if type(content) is dict:
        return "{" + ",".join([f"{name!r}:{_fingerprint(content[name])}" for name in sorted(content)]) + "}"
    if type(content) is list:
        return "[" + ",".join(map(_fingerprint, content)) + "]"
    return repr(content)


def _parts(value: Any) -> set[str]:
    """Return the traits of an item. A changed item is recognized by those that it keeps."""
    content = _content(value)
    if type(content) is dict:
        return {"{", *[f"{name!r}:{_fingerprint(member)}" for name, member in content.items()]}
    if type(content) is list:
        return {"[", *map(_fingerprint, content)}
    return {type(content).__name__}


def _content(value: Any) -> Any:
    return value.load() if type(value) is Json else value


def _cell(value: Any) -> Any:
    """Return a part of a document as a value that a row can have."""
    kind = type(value)
    if value is ABSENT or (kind is str and value == STORED_NULL):
        return None
    if kind is dict or kind is list:
        return Json.dump(value)
    return Decimal(value) if kind is int and value not in _INTEGERS else value
