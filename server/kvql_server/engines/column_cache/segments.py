"""Define how a frame reads pairs from files: in *segments* of successive keys, through a cache."""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Callable, Hashable, Sequence
from typing import Any, Protocol, TypeVar

import numpy as np

from kvql_server.engines.column_cache.growing import Array
from kvql_server.engines.column_cache.packed import Packed, Steps
from kvql_server.engines.entries import Entry
from kvql_server.engines.pair_columns import PairColumns

T = TypeVar("T")
CACHE_BYTES = 12 << 20
"""The memory for what a scan has read, until it reads the same again."""


class Keyed(Protocol):
    """``size`` rows with ascending keys. Only ``rows`` count; their keys are those from ``first`` to ``last``."""

    first: str
    last: str
    size: int
    rows: range

    def keys(self) -> Array:
        """Return the keys as ``key_array`` does."""

    def gone(self) -> Array | None:
        """Return for each row whether its key was removed, or None if none was."""


class Segment(Keyed, Protocol):
    """Rows in a file. They never change, and any thread may read them."""

    def entries(self, rows: Array) -> list[Entry]: ...

    def pairs(self, rows: Array) -> PairColumns:
        """Return the same as ``entries`` with the keys, but without an object for each pair."""

    def fetch(self, rows: Array) -> None:
        """Read what the next call of ``entries`` with these rows returns."""

    def numbers(self, name: str) -> Array:
        """Return the ``revision`` or the ``expires_at`` of each row."""

    def column(self, steps: Steps) -> Packed | None:
        """Return the column of a field, or None if the pairs must be read."""

    def made(self, steps: Steps, wishes: Sequence[Steps]) -> Packed:
        """Make the column of a field from the pairs, and keep it. Do the same for those ``wishes`` that have none."""


def joined_keys(keys: Sequence[str]) -> bytes:
    return ("\0".join(keys) + "\0").encode(errors="surrogatepass")


def key_array(keys: Sequence[str]) -> Array:
    """Return keys in UTF-8, in which they have the same order."""
    return split_keys(joined_keys(keys), len(keys))


def split_keys(joined: bytes, count: int) -> Array:
    width = joined.index(b"\0") + 1
    if len(joined) == width * count and joined[width - 1 :: width].count(0) == count:
        return np.frombuffer(joined, f"S{width}")
    return np.array(joined[:-1].split(b"\0"), "S")


class Cache:
    """Keeps what the scans of a table have read last. It grows up to ``room`` as far as they need the same again."""

    def __init__(self) -> None:
        self.nbytes = self.room = 0
        self._size = CACHE_BYTES
        self._kept: OrderedDict[Hashable, tuple[Any, int]] = OrderedDict()
        self._dropped: set[Hashable] = set()
        self._lock = threading.Lock()

    def __contains__(self, key: Hashable) -> bool:
        return key in self._kept

    def has_room(self, size: int) -> bool:
        """Return whether an item can be kept without dropping another. If so, the cache grows for it."""
        if fits := self.nbytes + size <= self.room:
            self._size = max(self._size, self.nbytes + size)
        return fits

    def get(self, key: Hashable, make: Callable[[], tuple[T, int]]) -> T:
        """Return what is kept, or what ``make`` returns with its memory. Any thread may call this."""
        with self._lock:
            if (found := self._kept.get(key)) is not None:
                self._kept.move_to_end(key)
        value: T
        value, size = found or make()
        with self._lock:
            if key not in self._kept:
                self._kept[key] = value, size
                self.nbytes += size
                self._size += size if key in self._dropped else 0
                while self.nbytes > max(min(self._size, self.room), CACHE_BYTES) and len(self._kept) > 1:
                    self._drop()
        return value

    def take(self, key: Hashable) -> Any:
        """Remove what is kept under a key, and return it or None."""
        with self._lock:
            value, size = self._kept.pop(key, (None, 0))
            self.nbytes -= size
        return value

    def _drop(self) -> None:
        key, (_, size) = self._kept.popitem(last=False)
        self.nbytes -= size
        self._dropped.add(key)

    def drop_one(self) -> bool:
        """Free the oldest item, and return whether there was one."""
        with self._lock:
            if had := bool(self._kept):
                self._drop()
        return had

    def forget_dropped(self) -> None:
        """Let the next scan read everything once more without making the cache grow."""
        self._dropped = set()
