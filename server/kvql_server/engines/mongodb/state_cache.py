"""Cache the states that a server has fetched from MongoDB, and evict the least recently used ones."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

from kvql_server.engines.base import Removed
from kvql_server.engines.mongodb.records import State
from kvql_server.engines.sizes import pair_bytes

_ENTRY_BYTES: Final = 280
"""The memory that a cached state needs on top of ``pair_bytes``: its metadata, and its links in the LRU order."""


def _size(place: str, state: State | None) -> int:
    if state is None:
        return _ENTRY_BYTES + pair_bytes(place, None)
    return _ENTRY_BYTES + pair_bytes(place, state.value) + len(state.comment)


class StateCache:
    """Maps places to their states, up to ``bytes_max``. None means that MongoDB has no document for the place."""

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.bytes = 0
        self._states: OrderedDict[str, State | None] = OrderedDict()
        self._tombstones: set[str] = set()

    def __contains__(self, place: str) -> bool:
        return place in self._states

    def use(self, place: str) -> State | None:
        """Return the state of a cached place, and mark it as recently used."""
        self._states.move_to_end(place)
        return self._states[place]

    def put(self, place: str, state: State | None) -> None:
        self.discard((place,))
        size = _size(place, state)
        if size > self.bytes_max:  # it would push out everything else, and still not fit
            return
        self._states[place] = state
        self.bytes += size
        if type(state) is Removed:
            self._tombstones.add(place)
        while self.bytes > self.bytes_max:
            self.discard((next(iter(self._states)),))

    def discard(self, places: Iterable[str]) -> None:
        for place in places:
            if place in self._states:
                self.bytes -= _size(place, self._states.pop(place))
                self._tombstones.discard(place)

    def discard_tombstones(self) -> None:
        self.discard(list(self._tombstones))

    def clear(self) -> None:
        self._states.clear()
        self._tombstones.clear()
        self.bytes = 0
