"""The value and metadata of each pair in memory (its entry). Entries are made to use little memory.

Most pairs are written once and never expire. They need only an :class:`Entry` with three fields. The other properties
of an entry are the same for all such pairs, or come from the commit. ``gc=False`` hides the entries from Python's
garbage collector, which would otherwise visit millions of them.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Any, ClassVar

import msgspec

from kvql.values import Json, Type


class Meta(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The time, user and comment of a commit. All pairs that it wrote refer to the same object, to save memory.
    Layers and checkpoints store these fields in this order."""

    time: int
    user: str
    comment: str
    statements: str = ""
    """See ``base.Transaction.statements``. Files keep it only with the history of the commit, never with a pair."""
    origin: str = ""
    """See ``base.Transaction.origin``. Files keep it as they keep the statements."""


class Entry(msgspec.Struct, gc=False):
    """The value and metadata of a pair that was written once and does not expire. Most pairs are like this.

    An entry does not change after it was added to a table.
    """

    value: Any
    revision: int
    meta: Meta

    version: ClassVar[Any] = 1
    expires_at: ClassVar[Any] = None
    previous: ClassVar[Any] = None

    @property
    def created_at(self) -> int:
        return self.meta.time

    @property
    def updated_at(self) -> int:
        return self.meta.time

    @property
    def updated_by(self) -> str:
        return self.meta.user

    @property
    def comment(self) -> str:
        return self.meta.comment


class ChangedEntry(Entry, gc=False):
    """The value and metadata of a pair that was changed, or that expires.

    ``previous`` is the earlier entry (value and metadata) of the pair, or None if no open snapshot needs it.
    """

    version: int  # type: ignore[misc]  # msgspec lets a subclass turn a class variable into a field
    created_at: int
    expires_at: int | None  # type: ignore[misc]  # msgspec lets a subclass turn a class variable into a field
    previous: Entry | None  # type: ignore[misc]  # msgspec lets a subclass turn a class variable into a field


class Tombstone(Entry, gc=False):
    """Takes the place of a pair that was removed, while an open snapshot may still need the pair's last value."""

    previous: Entry | None  # type: ignore[misc]  # msgspec lets a subclass turn a class variable into a field


def part(entry: Entry) -> None:
    """Remove the links from an entry to the older entries of its key, so that Python frees them one by one.

    Otherwise Python would free the whole chain by recursion in C, and a long chain would overflow the stack.
    """
    while entry.previous is not None:
        behind, entry.previous = entry.previous, None  # type: ignore[misc]  # an entry with an earlier one has this field
        entry = behind


def visible(entry: Entry | None, revision: int, time: int) -> Entry | None:
    """Return the value and metadata of a pair that a snapshot of ``revision`` sees. ``entry`` is the newest one.

    Return None if the pair did not exist at this revision, or had expired at ``time``.
    """
    while entry is not None and entry.revision > revision:
        entry = entry.previous
    if entry is None or type(entry) is Entry:
        return entry
    if type(entry) is Tombstone or (entry.expires_at is not None and entry.expires_at <= time):
        return None
    return entry


def type_code(value: Any) -> int:
    """Return the code that files store beside a value. It is that of NULL for the types that MessagePack has."""
    kind = type(value)
    if kind is Json:
        return int(Type.JSON)
    return int(Type.DECIMAL if kind is Decimal else Type.NULL)


def plain_value(value: Any) -> Any:
    """Return a value in a type that MessagePack has."""
    kind = type(value)
    if kind is Json:
        return value.text
    return str(value) if kind is Decimal else value


def typed(code: int, value: Any) -> Any:
    """Undo ``plain_value``, given the result of ``type_code``."""
    return Json(value) if code == Type.JSON else Decimal(value) if code == Type.DECIMAL else value
