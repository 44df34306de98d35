"""Give pairs to a prepared SELECT if the engine must wait for them, as MongoDB and foreign stores do.

A function cannot wait. So it ends when it needs a pair that is not here yet, and runs again after this was fetched.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, NoReturn, TypeVar

from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Snapshot
from kvql_server.transaction.fast_path_reads import TooMany

T = TypeVar("T")
_PAIRS_MAX: Final = 3
"""For more pairs the executor is faster, because it fetches many at once."""


class _Wanted(Exception):
    """Has the storage and the key of the pair."""


class Fetched:
    """Takes the place of ``Direct``, but only for pairs with known keys."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot, self.revision, self.time = snapshot, snapshot.revision, snapshot.time
        self._known: dict[tuple[str, str], Entry | None] = {}
        self._left = _PAIRS_MAX

    def get(self, storage: str, key: str) -> Entry | None:
        if (storage, key) in self._known:
            return self._known[storage, key]
        self._left -= storage != SYSTEM_NAMESPACE
        raise TooMany if self._left < 0 else _Wanted(storage, key)

    def prefetch(self, storage: str, keys: Sequence[str]) -> None:
        """Do nothing, because ``get`` fetches only a few pairs."""

    def page(self, *_: Any) -> NoReturn:
        raise TooMany

    find = count = page

    async def result_of(self, function: Callable[[], T]) -> T:
        while True:
            try:
                return function()
            except _Wanted as wanted:
                storage, key = wanted.args
            if storage == SYSTEM_NAMESPACE:
                self._known[storage, key] = await self._snapshot.get(storage, key)
            else:  # ``get`` of a foreign store would keep the pair, so the executor would miss its notices
                [self._known[storage, key]] = await self._snapshot.get_many(storage, (key,))
