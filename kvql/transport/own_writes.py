"""Remember the newest write that this process has made to each store, so that its reads never miss it.

In a namespace with ``max_read_lag``, a server may answer a read before it has heard of a write to another server. So
servers report a revision after each write, and every connection passes the highest one on with its next requests. All
connections to the same addresses share that number, whichever pool, thread or event loop they belong to.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable
from typing import Final
from weakref import WeakValueDictionary

from kvql.hosts import process
from kvql.transport.target import Target


class OwnWrites:
    revision = 0
    """The revision that reads must see. It stays 0 unless several servers share the store."""
    seen = 0
    """The revision that the latest statement has read or committed."""

    def advance(self, revision: int) -> None:
        if revision > self.revision:
            with _lock:
                self.revision = max(self.revision, revision)


_lock = threading.RLock()  # a finalizer or a signal handler may write to a store while the lock is held
_stores: Final[WeakValueDictionary[frozenset[str], OwnWrites]] = WeakValueDictionary()
"""A store is forgotten with its last connection, because the first read on a new connection is always exact."""


def of(places: Iterable[Target]) -> OwnWrites:
    """Return the object that all connections to these servers share."""
    addresses = frozenset([place.address for place in places])
    with _lock:
        return _stores.setdefault(addresses, OwnWrites())


def _after_fork() -> None:
    global _lock
    _lock = threading.RLock()


process.in_child(_after_fork)
