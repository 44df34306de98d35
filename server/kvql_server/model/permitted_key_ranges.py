"""Describe the key ranges of a namespace that a user may read and write.

Rights can be limited to keys with a prefix. ``Transaction`` gets the ``Reach`` of a user from ``auth`` and applies it
to all reads and writes, so no statement can forget it.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb

Range = tuple[str, str | None]
"""The keys from the first text up to, but not including, the second. None means up to the last key."""


def prefix_end(prefix: str) -> str | None:
    """Return the smallest text that is sorted after all texts that begin with ``prefix``, or None if no text is
    larger."""
    while prefix:
        last = ord(prefix[-1])
        if last < 0x10FFFF:
            # the code points after U+D7FF are surrogates, which are not characters, so skip them: the next character is
            # U+E000
            return prefix[:-1] + chr(0xE000 if last == 0xD7FF else last + 1)
        prefix = prefix[:-1]
    return None


class Keys:
    """All keys that begin with one of the given prefixes."""

    __slots__ = ("_starts", "ranges")

    def __init__(self, prefixes: Iterable[str]) -> None:
        ranges: list[Range] = []
        last = ""
        for prefix in sorted(set(prefixes)):
            if not ranges or not prefix.startswith(last):  # skip a prefix if a shorter one already covers its keys
                ranges.append((prefix, prefix_end(prefix)))
                last = prefix
        self.ranges: Final = tuple(ranges)
        self._starts = [start for start, _ in ranges]

    def __contains__(self, key: str) -> bool:
        at = bisect_right(self._starts, key) - 1
        if at < 0:
            return False
        end = self.ranges[at][1]
        return end is None or key < end

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Keys) and self.ranges == other.ranges

    def __hash__(self) -> int:
        return hash(self.ranges)

    def within(self, start: str, end: str | None) -> Iterator[Range]:
        """Yield the parts of a range of keys that contain only keys with one of the prefixes, in the order of the
        keys."""
        for first, last in self.ranges:
            low = max(first, start)
            high = last if end is None else end if last is None else min(last, end)
            if high is None or low < high:
                yield low, high


class Reach(NamedTuple):
    """The keys that a user may read, and those that the user may also write. None means all keys."""

    reads: Keys | None
    writes: Keys | None

    def hides(self, key: str) -> bool:
        """Return True if the user may not read the key. A scan then leaves it out, and a lookup fails."""
        return self.reads is not None and key not in self.reads

    def reads_all_of(self, other: Reach | None) -> bool:
        """Return whether the user may read every key that ``other`` allows to read."""
        if self.reads is None:
            return True
        if other is None or other.reads is None:
            return False
        return all(prefix in self.reads for prefix, _ in other.reads.ranges)

    def may_write(self, key: str | None) -> bool:
        """Return whether the user may write the key; without a key, whether the user may write all keys."""
        return self.writes is None or (key is not None and key in self.writes)


def denied(namespace: str, key: str | None = None, item: int = 1) -> Error:
    """Return the error 42501 for a key, or a whole namespace, that the user may not use. ``item`` is the position of
    the key in the statement, counted from 1."""
    what, part = (f"namespace {namespace}", pb.PART_NAMESPACE) if key is None else (f"key {key}", pb.PART_KEY)
    return errors.error(
        errors.PERMISSION_DENIED,
        f"permission denied for {what}",
        hint="SHOW GRANTS lists your rights",
        item=item,
        part=part,
    ).about(subject=namespace if key is None else key)
