"""The pairs of a namespace in memory, and the clock that decides when they expire.

Other threads may look up a key at any time, without a lock. For anything else they must hold ``Copy.lock``.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterable
from typing import Any, Final, Generic, Protocol, TypeVar

from kvql.transport.replica_stream import PairEvent
from kvql.values import to_micros

PAIR_BYTES: Final = 400
"""The approximate memory of a pair in addition to its key and value."""
_UNCONFIRMED_S: Final = 60.0
_JITTER_US: Final = 1_000_000
"""If an estimate of the server's clock goes back by less than this, the cause is the network or a drifting clock."""
_REMOVED: Final = frozenset({"DELETE", "EXPIRE"})


class Kept(Protocol):
    """A pair in the form that the readers of a copy need."""

    @property
    def size(self) -> int:
        """The length of the value."""

    @property
    def expires_at(self) -> float:
        """Microseconds since 1970 by the server's clock, or infinity."""


P = TypeVar("P", bound=Kept)


class Full(Exception):
    """Raised if copies need more memory than they may use."""


class Memory:
    """Counts the memory of copies that share a limit."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.used = 0

    def grow(self, size: int) -> None:
        self.used += size
        if self.used > self.limit and size > 0:
            raise Full


class ServerClock:
    """Estimates the server's clock from its messages. The time of day of this machine is never used."""

    def __init__(self) -> None:
        self._offset_us: float | None = None
        self._confirmed_s = 0.0
        self._floor_us = 0.0

    def report(self, time_us: int, heard_s: float, asked_s: float | None = None) -> None:
        """Use the time in a message that arrived at ``heard_s`` on the clock of ``time.monotonic``.

        Messages can be late, so the highest estimate is the best one. A lower one counts if none has reached it for a
        minute, or if the message answers a request of the time ``asked_s``, and no delay since then explains it."""
        offset_us = time_us - heard_s * 1_000_000
        if self._offset_us is not None and offset_us < self._offset_us:
            if asked_s is None and heard_s - self._confirmed_s <= _UNCONFIRMED_S:
                return
            if asked_s is not None and self._offset_us <= time_us - asked_s * 1_000_000:
                offset_us = self._offset_us
            # a small correction must not bring back a pair that has just expired
            self._floor_us = self.now() if self._offset_us - offset_us < _JITTER_US else 0.0
        self._offset_us = offset_us
        self._confirmed_s = heard_s

    def now(self) -> float:
        """Return the server's time in microseconds since 1970, or 0 if it is not known yet."""
        if self._offset_us is None:
            return 0
        return max(self._offset_us + time.monotonic() * 1_000_000, self._floor_us)


class Copy(Generic[P]):
    """The pairs of one namespace, expired ones included until the server removes them."""

    def __init__(self, keep: Callable[[Any, int, float], P], memory: Memory, *, in_place: bool = False) -> None:
        """``keep`` makes a pair of its value, its revision and its time of expiry.

        While the copy is loaded again, readers see the old pairs, and the memory counts only the new ones. With
        ``in_place``, each new pair replaces the old one as soon as it arrives."""
        self.pairs: dict[str, P] = {}
        """While a commit is applied, a removed key has the value None for a moment."""
        self.complete = False
        """Whether the copy contains all pairs. Until then, an absent key does not mean that there is no such pair."""
        self.time_us = 0
        """The time by the server's clock up to which the copy contains all changes."""
        self.size = 0
        """The approximate memory of the pairs, in bytes."""
        self.first_expiry_us = math.inf
        """No pair expires before this time."""
        self.lock = threading.RLock()
        self.memory = memory
        self._keep = keep
        self._in_place = in_place
        self._loaded: dict[str, P] | None = {}
        """The pairs that have arrived since the copy is being loaded."""

    @property
    def is_loading(self) -> bool:
        return self._loaded is not None

    def load_again(self) -> None:
        """Prepare for the current pairs, because changes were missed. The old pairs stay until the new ones have
        arrived."""
        self._loaded = {}
        if not self._in_place:
            self._grow(-self.size)

    def start_from(self, pairs: dict[str, P]) -> None:
        """Show these pairs until the first load has finished."""
        self.pairs = pairs
        self.first_expiry_us = -math.inf
        self.complete = True

    def apply(self, events: Iterable[PairEvent]) -> bool:
        """Take in pairs that are being loaded, or whole commits. Return whether the copy has just been loaded. Raises
        Full if there is not enough memory; then call ``clear``."""
        has_loaded = False
        changes: dict[str, Any] = {}
        written_at: dict[str, int] = {}
        keep = self._keep
        for event, revision, key, value, written, expires_at in events:
            if key is None:
                self._change(changes)
                self._finish_loading()
                changes = {}
                has_loaded = True
            elif event in _REMOVED:
                if written_at.get(key) != revision:  # otherwise the commit has given the key to another row
                    changes[key] = None
            else:
                expires_us = math.inf
                if expires_at is not None:
                    expires_us = to_micros(expires_at)
                    self.first_expiry_us = min(self.first_expiry_us, expires_us)
                changes[key] = keep(value, written, expires_us)
                written_at[key] = revision
        self._change(changes)
        return has_loaded

    def _change(self, changes: dict[str, Any]) -> None:
        """Replace some pairs, and remove those whose new value is None."""
        if self._loaded is not None and self._in_place:
            _update(self._loaded, changes)
        pairs = self.pairs if self._loaded is None or self._in_place else self._loaded
        self._grow(_bytes(changes, changes) - _bytes(pairs, changes))
        _update(pairs, changes)

    def _finish_loading(self) -> None:
        loaded, self._loaded = self._loaded, None
        if loaded is not None and self._in_place:
            self._change(dict.fromkeys(self.pairs.keys() - loaded.keys()))
        elif loaded is not None:
            self.pairs = loaded
        self.first_expiry_us = -math.inf
        self.complete = True

    def _grow(self, size: int) -> None:
        self.size += size
        self.memory.grow(size)

    def count(self, now_us: float) -> int:
        """Return the number of pairs that have not expired."""
        if now_us < self.first_expiry_us:
            return len(self.pairs)
        times = [pair.expires_at for pair in self.pairs.values()]
        self.first_expiry_us = min(times, default=math.inf)
        return len([one for one in times if one > now_us])

    def clear(self) -> None:
        """Remove all pairs."""
        self._grow(-self.size)
        self.pairs = {}
        self.complete = False
        self._loaded = {}


def _bytes(pairs: dict[str, Any], keys: Iterable[str]) -> int:
    """Return the memory of those pairs that have one of the keys."""
    return sum([PAIR_BYTES + len(key) + pair.size for key in keys if (pair := pairs.get(key)) is not None])


def _update(pairs: dict[str, Any], changes: dict[str, Any]) -> None:
    # No other thread runs during this one call, because it executes no Python code. So readers see all changes or none.
    pairs.update(changes)
    for key in [key for key, pair in changes.items() if pair is None]:
        del pairs[key]
