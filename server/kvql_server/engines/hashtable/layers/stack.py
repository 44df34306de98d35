"""Read the layers of a store together: its pairs, its history, and the times at which pairs expire."""

from __future__ import annotations

import heapq
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias
from zlib import crc32

from kvql_server.engines import base
from kvql_server.engines.disk.files import SEE, Reader
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.entries import Entry, Tombstone
from kvql_server.engines.hashtable.checkpoint_history import linked
from kvql_server.engines.hashtable.layers.file import (
    GONE,
    INDEX,
    NO_PAIRS,
    Damaged,
    Expiry,
    ExpiryBlock,
    HistoryBlock,
    Layer,
    Part,
    Run,
    Section,
    Totals,
    part_of,
    span,
)
from kvql_server.engines.journal import Journal
from kvql_server.engines.journal_records import Step
from kvql_server.engines.sizes import pair_bytes, run_bytes

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.layers.hashes import Hashes

PAGE_MAX: Final = 4096
LOOK_UP_PAIRS: Final = 4
"""The number of pairs that can be loaded in the time that one look-up of a missing key takes."""
_MANY_KEYS: Final = 64
_HASHES_PER_LOOK_UP: Final = 50
_IMPORT_HASHES = 1_000_000
"""So many hashes can be read in the time of one look-up, and in the time that the import of numpy takes."""
BEFORE_ALL: Final[Expiry] = (-(2**63), "", "")

Source: TypeAlias = Callable[[str, str | None, bool, int], Run]
"""A function like ``Layer.run``, for one namespace."""


class Stack:
    """Successive layers, the oldest one first."""

    def __init__(self, layers: Sequence[Layer] = ()) -> None:
        self.layers = layers
        self.revision = layers[-1].directory.revision if layers else 0
        self.sections: dict[str, list[tuple[Layer, Section]]] = {}
        """The sections of each namespace, and of each index that shows all changes of its namespace."""
        for layer in layers:
            for section in layer.directory.sections:
                self.sections.setdefault(section.namespace, []).append((layer, section))
        self.namespaces = [name for name in self.sections if INDEX not in name]
        self.indexes: dict[str, set[str]] = {}
        """For each namespace with indexes, the names of their sections."""
        for name in [name for name in self.sections if INDEX in name]:
            namespace = name.partition(INDEX)[0]
            if self._has_all_changes(name, namespace):
                self.indexes.setdefault(namespace, set()).add(name)
            else:
                del self.sections[name]

    def _has_all_changes(self, index: str, namespace: str) -> bool:
        for layer, _ in reversed(self.sections.get(namespace, ())):
            section = layer.sections.get(index)
            if section is None or section.is_whole:
                return section is not None
        return namespace in self.sections

    @classmethod
    def open(cls, files: Reader, folder: str, found: Manifest, known: Iterable[Layer] = ()) -> Stack:
        """Open the layers that MANIFEST names, unless they are ``known``. Raises FileNotFoundError or
        :class:`base.Corrupted`."""
        opened, layers, after = {layer.name: layer for layer in known}, [], 0
        for named in found.layers:
            layer = opened.get(named.file) or Layer.open(files, os.path.join(folder, named.file))
            why = why_not_named(layer, found, after, named.revision)
            if why is not None:
                raise base.Corrupted(f"{layer.path} is not the layer that MANIFEST names: {why}; {SEE}")
            layers.append(layer)
            after = named.revision
        return cls(layers)

    def parts(self, namespace: str) -> list[tuple[Layer, list[Part]]]:
        """Return the parts that have the pairs of a namespace, the newest layer first."""
        found = []
        for layer, section in reversed(self.sections.get(namespace, ())):
            if section.parts:
                found.append((layer, section.parts))
            if section.is_whole:
                break
        return found

    def totals(self, name: str) -> Totals:
        return self.sections[name][-1][1].totals if name in self.sections else NO_PAIRS

    def has_values(self, namespace: str) -> bool:
        return any(section.parts or section.history for _, section in self.sections.get(namespace, ()))

    # ── the history ───────────────────────────────────────────────────────────────────────────────────────────

    def blocks(self, namespace: str) -> list[tuple[Layer, HistoryBlock]]:
        return [(layer, block) for layer, section in self.sections.get(namespace, ()) for block in section.history]

    def floor(self, namespace: str, bytes_max: int | None = None) -> tuple[int, int | None]:
        """Return the revision after which the history of a namespace is complete, and its time. With ``bytes_max``,
        leave out the oldest blocks that a journal of this size does not need."""
        floors = [(section.floor, section.floor_time) for _, section in self.sections.get(namespace, ())]
        blocks = [] if bytes_max is None else [block for _, block in self.blocks(namespace)]
        excess = sum(block.bytes for block in blocks) - (bytes_max or 0)
        for block in blocks:
            excess -= block.bytes
            if excess < 0 or block.last[0] == blocks[-1].last[0]:  # a journal always keeps its newest commit
                break
            floors.append(block.last)
        return max(reversed(floors), key=lambda floor: floor[0], default=(0, None))

    def steps(self, namespace: str, after: int) -> Iterator[Step]:
        """Yield the steps after a revision, without their new states."""
        for layer, block in self.blocks(namespace):
            if block.last[0] > after:
                yield from (step for step in layer.steps(block) if step.revision > after)

    def history(self, journal: Journal, after: int) -> tuple[int, int | None, list[Step]]:
        """Return the floor of a journal, its time, and the steps after both it and the revision ``after``."""
        floor, time = self.floor(journal.namespace, journal.limit)
        steps = list(self.steps(journal.namespace, max(after, floor)))
        try:
            return floor, time, linked(steps, partial(look_up, self.parts(journal.namespace)))
        except ValueError as e:
            raise Damaged(self.layers[-1].path, self.layers[-1].directory_at, str(e)) from None

    def has_ended(self, journal: Journal, now: int) -> bool:
        """Return whether the layers have old values of a namespace whose history has ended."""
        namespace = journal.namespace
        if any(section.is_stale for _, section in self.sections.get(namespace, ())):
            return True
        blocks = self.blocks(namespace)
        if not blocks:
            return False
        revision, time = blocks[0][1].first
        floor = max(journal.floor, self.floor(namespace, journal.limit)[0])
        return not journal.keep_us or revision <= floor or time <= now - journal.keep_us


def why_not_named(layer: Layer, found: Manifest, after: int, revision: int) -> str | None:
    """Return why a layer does not fit its place in MANIFEST, or None."""
    if layer.header.store.hex() != found.store:
        return f"it belongs to store {layer.header.store.hex()}"
    if (layer.directory.after, layer.directory.revision) != (after, revision):
        return f"it has the changes after revision {layer.directory.after}, up to {layer.directory.revision}"
    return None


# ── pairs ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def look_up(layers: list[tuple[Layer, list[Part]]], key: str) -> Entry | None:
    """Return the entry of a key from the newest layer that has it, or None if it does not exist. A damaged layer raises
    an error, because an older one may have an outdated entry."""
    hashed = crc32(key.encode(errors="surrogatepass"))
    for layer, parts in layers:
        part = part_of(parts, key)
        if part is not None and (entry := layer.find(part, key, hashed)) is not None:
            return None if entry is GONE else entry
    return None


def sources_of(layers: list[tuple[Layer, list[Part]]]) -> list[Source]:
    return [partial(layer.run, parts) for layer, parts in layers]


def merged(
    sources: list[Source], start: str, end: str | None, limit: int, *, reverse: bool = False
) -> tuple[list[str], list[Entry], str | None]:
    """Return the next keys of [start, end) with their newest entries, which may be tombstones. The newest source comes
    first. The third result tells where to go on, as that of ``Table.page`` does."""
    runs, is_cut = [], False
    for source in reversed(sources):  # the oldest one is usually the largest, so it limits the range for the others
        keys, entries, more = source(start, end, reverse, limit)
        if more:
            start, end = (keys[0], end) if reverse else (start, keys[-1] + "\0")
            is_cut = True
        runs.append((keys, entries))
    spans = [(keys, entries, slice(*span(keys, start, end))) for keys, entries in runs]
    runs = [(keys[within], entries[within]) for keys, entries, within in spans if within.start < within.stop]
    if len(runs) == 1:
        keys, entries = runs[0]
    else:
        newest: dict[str, Entry] = {}
        for run in runs:
            newest.update(zip(*run, strict=True))
        keys = sorted(newest)
        entries = list(map(newest.__getitem__, keys))
    if reverse:
        keys, entries = keys[::-1], entries[::-1]
    if len(keys) > PAGE_MAX:
        keys, entries, is_cut = keys[:PAGE_MAX], entries[:PAGE_MAX], True
    return keys, entries, None if not is_cut else keys[-1] if reverse else keys[-1] + "\0"


def without_removed(keys: list[str], entries: list[Entry]) -> tuple[list[str], list[Entry]]:
    if Tombstone not in set(map(type, entries)):
        return keys, entries
    live = [at for at, entry in enumerate(entries) if type(entry) is not Tombstone]
    return [keys[at] for at in live], [entries[at] for at in live]


def stored_pages(
    layers: list[tuple[Layer, list[Part]]], limit: int = PAGE_MAX // 2, start: str | None = "", end: str | None = None
) -> Iterator[tuple[list[str], list[Entry]]]:
    """Yield the keys and entries of the pairs in these layers, in order, and about ``limit`` at a time."""
    sources = sources_of(layers)
    while start is not None:
        keys, entries, start = merged(sources, start, end, limit)
        yield without_removed(keys, entries)


class LayerPairs:
    """The pairs of a table that are in layers. Ask it only for keys that the table's ``entries`` do not have."""

    __slots__ = (
        "_hashes",
        "_missed",
        "cache",
        "cache_bytes",
        "cache_max",
        "layers",
        "lost",
        "older",
        "pairs",
        "pinned_bytes",
        "read",
    )

    def __init__(self, layers: list[tuple[Layer, list[Part]]], pairs: int, cache_max: int) -> None:
        self.layers = layers
        self.pairs = pairs
        """The number of pairs whose keys are not in the table's ``entries``."""
        self.cache: dict[str, Entry] = {}
        """The results of earlier look-ups, with ``GONE`` for missing keys."""
        self.older: dict[str, Entry] = {}
        """The cache before it was last full. Keys that are used again move back; the others go one by one."""
        self.cache_bytes = 0
        self.cache_max = cache_max
        self.lost: dict[str, Damaged] = {}
        """The keys whose commits in the log could not be applied, because their old entries are damaged."""
        self.pinned_bytes = 0
        """The memory of entries that have left the table, but that its journal may still refer to."""
        self.read = 0
        """The number of pairs that could have been loaded in the time that scans and bulk loads have spent here."""
        self._hashes: Hashes | None = None
        self._missed = 0
        """The number of look-ups for which ``_hashes`` would have been faster."""

    def get(self, key: str) -> Entry | None:
        entry = self.cached(key)
        if entry is None:
            if key in self.lost:
                self.check_whole()
            entry = look_up(self.layers, key) or GONE
            self.keep(key, entry)
        return None if entry is GONE else entry

    def cached(self, key: str) -> Entry | None:
        entry = self.cache.get(key)
        if entry is None and (entry := self.older.pop(key, None)) is not None:
            self.keep(key, entry)
        return entry

    def look_up_all(self, keys: Sequence[str], layers: list[tuple[Layer, list[Part]]]) -> dict[str, Entry]:
        """Return the entries of keys in these layers, with ``GONE`` for missing ones. Any thread may call this."""
        if any(key in self.lost for key in keys):
            self.check_whole()
        return {key: look_up(layers, key) or GONE for key in keys}

    def check_whole(self) -> None:
        """Raise :class:`Damaged` if a key is ``lost``."""
        for damage in self.lost.values():
            raise Damaged(damage.path, damage.offset, damage.reason)

    def keep(self, key: str, entry: Entry) -> None:
        if self.cache_bytes > self.cache_max:
            self.older, self.cache, self.cache_bytes = self.cache, {}, 0
        if self.older:
            self.older.popitem()
        self.cache[key] = entry
        self.cache_bytes += pair_bytes(key, entry.value)

    def drop(self, key: str) -> None:
        self.older.pop(key, None)
        entry = self.cache.pop(key, None)
        if entry is not None:
            self.cache_bytes -= pair_bytes(key, entry.value)

    def forget(self) -> list[dict[str, Entry]]:
        """Empty the cache, and return its old parts."""
        old, self.cache, self.older, self.cache_bytes = [self.cache, self.older], {}, {}, 0
        return old

    def lacks(self, keys: Sequence[str], *, remembers: bool = False) -> bool:
        """Return whether none of these keys exists. If it ``remembers``, the cache knows this afterwards."""
        self.check_whole()
        if set(map(type, map(self.cache.get, keys))) == {Tombstone}:
            return True
        low, high, doubtful = min(keys), max(keys), keys
        near = [(layer, parts) for layer, parts in self.layers if parts[0].first <= high and parts[-1].last >= low]
        if near and len(keys) >= _MANY_KEYS:
            self._missed += len(keys) * len(near)
            if self._hashes is None and self._missed * _HASHES_PER_LOOK_UP >= self.pairs + _IMPORT_HASHES:
                with suppress(ImportError):
                    from kvql_server.engines.hashtable.layers.hashes import Hashes

                    self._hashes = Hashes()
            if self._hashes is not None:
                doubtful = self._hashes.among(self.layers, keys)
        self.read += LOOK_UP_PAIRS * len(doubtful) * len(near)
        if near and any(look_up(near, key) for key in doubtful if self.cache.get(key) is not GONE):
            return False
        if remembers and self.cache_bytes < self.cache_max:
            known = len(self.cache)
            self.cache.update(dict.fromkeys(keys, GONE))
            self.cache_bytes += (len(self.cache) - known) * run_bytes(keys, ()) // len(keys)
        return True

    def newer_than(self, revision: int) -> Iterator[tuple[str, Entry]]:
        """Yield the entries of all parts that have a later revision, also those that newer layers replace."""
        newer = [(layer, part) for layer, parts in self.layers for part in parts if part.newest > revision]
        return (pair for layer, part in newer for _, *block in layer.blocks(part) for pair in zip(*block, strict=True))


# ── expiry ────────────────────────────────────────────────────────────────────────────────────────────────────────


class StoredExpiry:
    """The times of expiry that the layers record, in their order. A pair may have got another time since."""

    def __init__(self, stack: Stack) -> None:
        self._start = start = stack.layers[-1].directory.expired if stack.layers else BEFORE_ALL
        self._blocks: list[tuple[Layer, str, ExpiryBlock]] = []
        # the last item is the index of a block that was not read yet, or -1 for a pair
        self._heap: list[tuple[int, str, str, int]] = []
        self.taken = 0
        self.unreadable: dict[str, int] = {}
        for namespace in stack.sections:
            for layer, parts in stack.parts(namespace):
                for block in (block for part in parts for block in part.expiry):
                    if (block.last[0], namespace, block.last[1]) >= start:
                        first = max(start, (block.first[0], namespace, block.first[1]))
                        self._heap.append((*first, len(self._blocks)))
                        self._blocks.append((layer, namespace, block))
        heapq.heapify(self._heap)

    @property
    def first(self) -> Expiry | None:
        """No pair that is left comes before this one."""
        return self._heap[0][:3] if self._heap else None

    def has_between(self, after: int, until: int) -> bool:
        for time, _, _, number in self._heap:
            if time > until:
                continue
            if time > after:
                return True
            if number >= 0 and self._blocks[number][2].last[0] > after:
                layer, _, block = self._blocks[number]
                with suppress(Damaged):
                    if any(after < time <= until for time, _ in layer.expiring(block)):
                        return True
        return False

    def take_due(self, now: int, limit: int) -> list[tuple[str, str, int]]:
        """Remove at most ``limit`` times that have passed. Return (namespace, key, expires_at) for each."""
        heap, due = self._heap, list[tuple[str, str, int]]()
        while heap and heap[0][0] <= now and len(due) < limit:
            time, namespace, key, number = heap[0]
            if number < 0:
                heapq.heappop(heap)
                due.append((namespace, key, time))
            elif due:
                break  # these pairs would be lost if the block cannot be read
            else:
                layer, namespace, block = self._blocks[number]
                try:
                    pairs = layer.expiring(block)
                except Damaged:
                    pairs = []
                    self.unreadable.setdefault(namespace, time)
                heapq.heappop(heap)
                for time, key in pairs:
                    if (time, namespace, key) >= self._start:
                        heapq.heappush(heap, (time, namespace, key, -1))
        self.taken += len(due)
        return due
