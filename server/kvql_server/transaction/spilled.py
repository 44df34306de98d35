"""A dict whose older items are in a temporary file. A large transaction uses it for all that grows with its rows."""

from __future__ import annotations

from collections.abc import Collection, Generator, ItemsView, Iterator, Mapping, MutableMapping, ValuesView
from copy import copy
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvql_server.transaction.cooperative_steps import finished
from kvql_server.transaction.sealed_parts import WriteBatches
from kvql_server.transaction.spilled_batches import Batch, Batches, Page, merged, runs_of

if TYPE_CHECKING:
    from kvql_server.system.temporary import TemporaryFile

V = TypeVar("V")

BATCH_KEYS = 4096
_PAGE_KEYS: Final = 384
_PAGE_BYTES: Final = 64 << 10
_PAGE_BLOCKS: Final = 12
_MISSING: Any = object()


class SpilledDict(MutableMapping[str, V]):
    """Iterates in the order of its keys. It differs from a dict in two ways: ``len`` counts a key once for each batch
    that has it, and ``del`` only takes back an assignment since the last :meth:`flushed`."""

    def __init__(self, stored: Batches, recent: dict[str, V]) -> None:
        self.stored = stored
        self.recent = recent
        self.batches: dict[int, Batch] = {}
        """The batches of this version by their numbers, the oldest first. Copies share the dict."""
        self.stored_keys = 0
        self.stored_bytes = 0
        self._ascends = True
        """Whether each batch has only keys after those of the batches before it."""
        self._near: dict[str, V] = {}
        """If so, the last block that a look-up has read."""

    def copy(self) -> SpilledDict[V]:
        twin = copy(self)
        twin.recent = self.recent.copy()
        return twin

    def flushed(self) -> SpilledDict[V]:
        """Return a copy that has all items in the file."""
        return finished(self.flushing())

    def flushing(self) -> Generator[None, None, SpilledDict[V]]:
        """Do the same as :meth:`flushed` in steps. This dict must not change meanwhile."""
        twin = copy(self)
        twin.recent = {}
        twin.batches = dict(self.batches)
        keys = list(self.recent)
        for at in range(0, len(keys), BATCH_KEYS) if len(keys) > BATCH_KEYS else ():
            keys[at : at + BATCH_KEYS] = sorted(keys[at : at + BATCH_KEYS])
            yield
        keys.sort()
        twin._near = {}
        for at in range(0, len(keys), BATCH_KEYS):
            some = keys[at : at + BATCH_KEYS]
            twin.add_batch(some, list(map(self.recent.__getitem__, some)))
            yield
        return twin

    def add_batch(self, keys: list[str], values: Any) -> None:
        """Write sorted keys to the file. Call this only on a new result of :meth:`flushing`, which nothing shares."""
        self._ascends = self._ascends and keys[0] > self.stored.highest
        batch = self.stored.add(keys, values)
        self.batches[batch.number] = batch
        self.stored_keys += len(keys)
        self.stored_bytes += batch.offsets[-1] - batch.offsets[0]

    @property
    def newest_batch(self) -> Batch:
        return next(reversed(self.batches.values()))

    def get(self, key: str, default: Any = None) -> Any:
        if key in self.recent:
            return self.recent[key]
        if key in self._near:
            return self._near[key]
        for number in self.stored.holding(key) if key <= self.stored.highest else ():
            if number in self.batches and key in (block := self.stored.block_for(self.batches[number], key)):
                if self._ascends:
                    self._near = block
                return block[key]
        return default

    def probably_has(self, key: str) -> bool:
        """Do the same as ``in`` without reading the file. A missing key with the hash of another is reported too."""
        return key in self.recent or any(map(self.batches.__contains__, self.stored.holding(key)))

    def is_replaced(self, key: str, number: int) -> bool:
        """Return whether a key was assigned again after the batch with this number."""
        later = [self.batches[one] for one in self.stored.holding(key) if one > number and one in self.batches]
        return key in self.recent or any(key in self.stored.block_for(batch, key) for batch in later)

    def lacks(self, keys: Collection[str]) -> bool:
        return self.recent.keys().isdisjoint(keys) and not any(map(self.__contains__, self.stored.suspects(keys)))

    def pages(self, start: str = "", end: str | None = None, reverse: bool = False) -> Iterator[Page]:
        """Return the items with keys in [start, end), as they are now."""
        sources = [self.stored.pages(run, start, end, reverse) for run in runs_of(self.batches.values())]
        keys = sorted([key for key in self.recent if key >= start and (end is None or key < end)], reverse=reverse)
        size = max(1, min(_PAGE_KEYS, _PAGE_BYTES * self.stored_keys // max(1, self.stored_bytes)))
        pieces = [keys[at : at + size] for at in range(0, len(keys), size)]
        recent = iter([(some, list(map(self.recent.__getitem__, some))) for some in pieces])
        if len(sources) == 1 and (not keys or (not reverse and keys[0] > self.stored.highest)):
            return chain(_joined(sources[0]), recent)
        return merged([*sources, recent], size, reverse)

    def __getitem__(self, key: str) -> V:
        value: V = self.get(key, _MISSING)
        if value is _MISSING:
            raise KeyError(key)
        return value

    def __contains__(self, key: Any) -> bool:
        return self.get(key, _MISSING) is not _MISSING

    def __setitem__(self, key: str, value: V) -> None:
        self.recent[key] = value

    def __delitem__(self, key: str) -> None:
        del self.recent[key]

    def setdefault(self, key: str, default: Any = None) -> Any:
        value = self.get(key, _MISSING)
        if value is _MISSING:
            value = self.recent[key] = default
        return value

    def update(self, items: Any = (), /, **named: V) -> None:
        self.recent.update(items, **named)

    def __len__(self) -> int:
        return self.stored_keys + len(self.recent)

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(keys for keys, _ in self.pages())

    def items(self) -> ItemsView[str, V]:
        return _Items(self)

    def values(self) -> ValuesView[V]:
        return _Values(self)

    def __eq__(self, other: object) -> bool:
        """Return whether one is a copy of the other, and neither has changed since."""
        return isinstance(other, SpilledDict) and self.batches is other.batches and self.recent == other.recent


def _joined(blocks: Iterator[Page]) -> Iterator[Page]:
    """Join blocks into larger pages. The first pages stay small, because the reader may need only a few items."""
    most = 1
    for keys, values in blocks:
        for more_keys, more_values in islice(blocks, most - 1):
            keys += more_keys
            values += more_values
            if len(keys) >= _PAGE_KEYS:
                break
        yield keys, values
        most = min(2 * most, _PAGE_BLOCKS)


class _Items(ItemsView[str, V]):
    _mapping: SpilledDict[V]

    def __iter__(self) -> Iterator[tuple[str, V]]:
        return chain.from_iterable(zip(*page, strict=True) for page in self._mapping.pages())


class _Values(ValuesView[V]):
    _mapping: SpilledDict[V]

    def __iter__(self) -> Iterator[V]:
        return chain.from_iterable(values for _, values in self._mapping.pages())


def spilling(
    items: Mapping[str, V], file: TemporaryFile, namespace: str | None = None
) -> Generator[None, None, SpilledDict[V]]:
    """Return, in steps, a copy that has all items in the file. Pass a ``namespace`` if the values are writes to it."""
    if not isinstance(items, SpilledDict):
        items = SpilledDict(Batches(file) if namespace is None else WriteBatches(file, namespace), dict(items))
    return items.flushing()


def spill(items: Mapping[str, V], file: TemporaryFile) -> SpilledDict[V]:
    """Do the same without a pause."""
    return finished(spilling(items, file))
