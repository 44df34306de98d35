"""Describe how much of each limit on the size of the history is taken by *recent* changes: those after a revision."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple


class HistoryLimit(NamedTuple):
    """A number of bytes that the histories of one or more storages may have together."""

    name: str
    """What sets the limit, for error messages."""
    capacity: int
    sizes: Mapping[str, int]
    """The size of each history that the limit applies to."""
    recent: Mapping[str, int]
    """The part of each size that belongs to recent changes."""
    is_shared_with_data: bool = False
    """Whether the capacity shrinks when the current data grows. Dropped namespaces then take up this room too."""

    def is_half_full(self, added: Mapping[str, int], data_bytes: int) -> bool:
        """Return whether recent changes would fill over half the room after a commit.

        The commit adds ``added`` bytes to some histories, and writes ``data_bytes`` of new values.
        """
        if not self.is_shared_with_data and added.keys().isdisjoint(self.sizes):
            return False  # the commit can't push anything out of these histories
        capacity = self.capacity - data_bytes if self.is_shared_with_data else self.capacity
        recent = {storage: self.recent.get(storage, 0) + added.get(storage, 0) for storage in self.sizes}
        if not recent:
            return False
        largest = max(recent, key=recent.__getitem__)
        others = [size for storage, size in self.sizes.items() if storage != largest]
        return 2 * sum(recent.values()) > capacity or 2 * recent[largest] > fair_share(capacity, others)


def fair_share(capacity: int, others: Iterable[int]) -> int:
    """Return the size that one history can reach beside others, if the largest history is always trimmed first.

    This is max-min fairness. With a capacity of 100 and others of 10 and 80, the share is 45.
    """
    sizes = sorted(others, reverse=True)
    while sizes and sizes[-1] * (len(sizes) + 1) <= capacity:
        capacity -= sizes.pop()
    return capacity // (len(sizes) + 1)
