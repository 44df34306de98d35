"""Delete the old values of keys whose update has failed, so that a cache never serves a value that was replaced.

If the store is unreachable, the deletion fails too. The keys are then remembered, and deleted before the next
operation. Only the process whose update failed knows about them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final

from kvql import errors
from kvql.cache.store import Cache

PENDING_MAX: Final = 100_000
_BATCH_KEYS: Final = 1000
"""One statement may change this many pairs in every engine."""
_PERMANENT: Final = ("0A", "22", "23", "42", "54", errors.READ_ONLY, errors.CORRUPTED)
"""The errors, or classes of errors, that trying again doesn't cure."""


def delete_keys(cache: Cache[Any, Any], keys: Sequence[str]) -> None:
    """Delete the keys with one commit for each thousand of them."""
    for batch in _batches(keys):
        cache._rows(f"DELETE FROM {cache._name} WHERE key = ANY(?)", [[cache._stored_key(key) for key in batch]])


def _batches(keys: Sequence[str]) -> Iterator[Sequence[str]]:
    for start in range(0, len(keys), _BATCH_KEYS):
        yield keys[start : start + _BATCH_KEYS]


class StaleKeys:
    """The keys of one cache that may still have an outdated value. Threads can share this object."""

    def __init__(self) -> None:
        # Each key has a token, so that ``delete`` notices a key that another thread has added again. A lock isn't
        # used, because a fork could leave it held.
        self._pending: dict[str, object] = {}

    def __bool__(self) -> bool:
        return bool(self._pending)

    def add(self, keys: Iterable[str]) -> None:
        room = max(PENDING_MAX - len(self._pending), 0)
        self._pending.update(dict.fromkeys(islice(keys, room), object()))

    def delete(self, cache: Cache[Any, Any]) -> None:
        """Delete the keys from the cache. If the store is unavailable, keep the remaining ones and raise its error."""
        pending = self._pending.copy()
        for batch in _batches(list(pending)):
            _delete_where_possible(cache, batch)
            for key in batch:
                if self._pending.get(key) is pending[key]:
                    self._pending.pop(key, None)


def _delete_where_possible(cache: Cache[Any, Any], keys: Sequence[str]) -> None:
    """Skip keys that can never be deleted, because of damage or privileges. They would block every later operation."""
    try:
        delete_keys(cache, keys)
    except errors.DatabaseError as e:
        if cache._home.is_damaged or not e.sqlstate.startswith(_PERMANENT):
            raise
        if len(keys) > 1:
            middle = len(keys) // 2
            _delete_where_possible(cache, keys[:middle])
            _delete_where_possible(cache, keys[middle:])
