"""Read all the layers of a store as one view of its pairs and their expiry times."""

from __future__ import annotations

import heapq
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Final, TypeAlias
from zlib import crc32

import msgspec

from kvql.support.records import NamedTuple
from kvql_server.engines import base
from kvql_server.engines.disk.files import SEE, Reader
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.entries import Entry, Tombstone
from kvql_server.engines.hashtable.lsm.file import (
    GONE,
    INDEX,
    NO_PAIRS,
    Damaged,
    Expiry,
    ExpiryBlock,
    Layer,
    Map,
    MappedSlice,
    Part,
    Recent,
    Run,
    Section,
    Stamp,
    Totals,
    namespace_of,
    span,
)
from kvql_server.engines.hashtable.lsm.levels import Level, Levels, Slice, slices_of, stacked
from kvql_server.engines.sizes import pair_bytes, run_bytes, value_bytes

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.lsm.hashes import Hashes

PAGE_MAX: Final = 4096
LOOK_UP_PAIRS: Final = 4
"""The number of pairs that can be loaded in the time that one look-up of a missing key takes."""
_UNMAPPED_SAVES: Final = 16
_MANY_KEYS: Final = 64
_HASHES_PER_LOOK_UP: Final = 50
_IMPORT_HASHES = 1_000_000
"""So many hashes can be read in the time of one look-up, and in the time that the import of numpy takes."""
BEFORE_ALL: Final[Expiry] = (-(2**63), "", "")
LOG: Final = "log"
"""In ``Stack.outdated``: the log files that stay for idle programs after a save."""
AT_ONCE: Final = -(2**62)
"""The time in ``Stack.outdated`` for a file with a row that PURGE has erased. It is overdue with any period."""

Source: TypeAlias = Callable[[str, str | None, bool, int], Run]
"""A function like ``Level.run``."""


class Stored(NamedTuple):
    """A namespace or an index in the layers."""

    totals: Totals
    revision: int
    """The revision of the last save that has changed it."""
    levels: Levels


class Usage(msgspec.Struct):
    """The bytes of a layer: those that are not in the map, those of newest entries, and those of replaced ones."""

    cut: int
    live: int = 0
    dead: int = 0
    namespaces: set[str] = set()


class Stack:
    """The layers of a store, in the order of MANIFEST: those of the map, the map, and the saves since."""

    def __init__(self, layers: Sequence[Layer] = ()) -> None:
        self.layers = layers
        self.bytes = sum(layer.size for layer in layers)
        self.stamps: dict[str, Stamp] = {}
        for stamp, places in layers[-1].directory.stamps if layers else ():
            for layer in [layers[at] for at in places if at < len(layers)]:
                layer.stamp = self.stamps[layer.name] = stamp
        self.number = max((layer.directory.number for layer in layers), default=0)
        self.revision = layers[-1].directory.revision if layers else 0
        self.time = layers[-1].directory.time if layers else 0
        self.expired = layers[-1].directory.expired if layers else BEFORE_ALL
        self.erased_at = layers[0].directory.time if layers else 0
        """The time at which the last complete erasure began."""
        self.sections: dict[str, Stored] = {}
        """Each namespace, and each index that shows all changes of its namespace."""
        self.indexes: dict[str, set[str]] = {}
        """For each namespace with indexes, the names of their sections."""
        self.outdated: dict[str, dict[str, int]] = {}
        """By file and namespace, the earliest time at which a value in the file may have been replaced."""
        self.uncounted: dict[str, int] = {}
        """The same for the saves since the map, whose replaced values may be in any layer."""
        mapped = max((at + 1 for at, layer in enumerate(layers) if layer.directory.map is not None), default=0)
        if mapped and (found := layers[mapped - 1].directory.map) is not None:
            self._read_map(layers[mapped - 1], found)
        saves = list(_batches(layers[mapped:], layers[mapped - 1].directory.revision if mapped else 0))
        for batch in saves:
            self._add_batch(batch)
        self.namespaces = [name for name in self.sections if INDEX not in name]
        self.needs_map = bool(self.uncounted) or len(saves) > _UNMAPPED_SAVES

    def _read_map(self, holder: Layer, found: Map) -> None:
        self.erased_at = found.erased_at
        self.outdated = {file: dict(times) for file, times in found.outdated.items()}
        try:
            for section in found.sections:
                is_index = INDEX in section.name
                levels = [
                    Level(map(self._slice, level.slices), is_index=is_index, drains=level.drains)
                    for level in section.levels
                ]
                self.put(section.name, Stored(section.totals, section.revision, levels))
        except LookupError:
            raise Damaged(
                holder.path, holder.directory_at, "the file's index refers to a section that does not exist"
            ) from None

    def _slice(self, mapped: MappedSlice) -> Slice:
        layer = self.layers[mapped.layer]
        part = layer.parts[mapped.offset]
        rows = mapped.rows or (part.first, part.last, 0, part.keys, layer.lengths[part.offset])
        return Slice(layer, part, *rows, mapped.dead)

    def put(self, name: str, stored: Stored) -> None:
        """Add or replace a section. Only do this while the stack is being assembled."""
        self.sections[name] = stored
        if INDEX in name:
            self.indexes.setdefault(namespace_of(name), set()).add(name)

    def _add_batch(self, batch: list[Layer]) -> None:
        last = batch[-1]
        parts: dict[str, list[tuple[Layer, Part]]] = {}
        for layer in batch:
            for section in layer.directory.sections:
                parts.setdefault(section.namespace, []).extend([(layer, part) for part in section.parts])
        for name, section in last.sections.items():
            time = _replaced_at(last, last.sections.get(namespace_of(name), section))
            if INDEX not in name or section.is_whole or name in self.sections:
                self._add_section(section, parts[name], last.directory.revision, time)
            else:
                self._note_dropped(name, [layer for layer, _ in parts[name]], time)
            for index in self.indexes.pop(name, ()):
                if index in last.sections:
                    self.put(index, self.sections[index])
                else:  # it lacks these changes
                    self._drop(index, time)
            if section.replaced_at is not None:
                note_outdated(self.outdated, LOG, name, time)
            if last.is_old and (section.history or section.is_stale):
                note_outdated(self.outdated, last.name, name, time)
        _, namespace, key = last.directory.expired
        if key:  # the directory itself contains a key that is about to be removed
            note_outdated(self.outdated, last.name, namespace, last.directory.time)

    def _add_section(self, section: Section, parts: list[tuple[Layer, Part]], revision: int, time: int) -> None:
        name = section.namespace
        if section.is_whole and name in self.sections:
            self._drop(name, time)
        replaces = self.totals(name).pairs + sum(part.keys for _, part in parts) != section.totals.pairs
        if replaces:
            self.uncounted.setdefault(namespace_of(name), time)
        slices = [Slice.of(layer, part, time if replaces else None) for layer, part in parts]
        self.put(name, Stored(section.totals, revision, stacked(self.parts(name), slices, is_index=INDEX in name)))

    def _drop(self, name: str, time: int) -> None:
        self._note_dropped(name, [one.layer for one in slices_of(self.sections.pop(name).levels)], time)

    def _note_dropped(self, name: str, layers: list[Layer], time: int) -> None:
        namespace = namespace_of(name)
        for layer in layers:
            note_outdated(self.outdated, layer.name, namespace, min(time, self.uncounted.setdefault(namespace, time)))

    @classmethod
    def open(cls, files: Reader, folder: str, found: Manifest, known: Iterable[Layer] = ()) -> Stack:
        """Open the layers that MANIFEST names, unless they are ``known``. Raises FileNotFoundError or
        :class:`base.Corrupted`."""
        opened, layers = {layer.name: layer for layer in known}, []
        for at, named in enumerate(found.layers):
            layer = opened.get(named.file) or Layer.open(files, os.path.join(folder, named.file))
            why = why_not_named(layer, found, at)
            if why is not None:
                raise base.Corrupted(
                    f"{layer.path} is not the layer listed in MANIFEST: {why}; put the correct file back, or {SEE}"
                )
            layers.append(layer)
        return cls(layers)

    def parts(self, name: str) -> Levels:
        """Return the levels of a namespace or an index."""
        return self.sections[name].levels if name in self.sections else []

    def totals(self, name: str) -> Totals:
        return self.sections[name].totals if name in self.sections else NO_PAIRS

    def has_values(self, namespace: str) -> bool:
        return bool(self.parts(namespace)) or any(namespace in times for times in self.outdated.values())

    def has_same(self, other: Stack, namespace: str) -> bool:
        """Return whether no save and no merge between two stacks has changed a namespace or its indexes."""
        return namespace in self.sections and self._state(namespace) == other._state(namespace)

    def _state(self, namespace: str) -> dict[str, tuple[int, list[Slice]]]:
        names = [name for name in (namespace, *self.indexes.get(namespace, ())) if name in self.sections]
        return {name: (self.sections[name].revision, slices_of(self.parts(name))) for name in names}

    @property
    def old_bytes(self) -> int:
        """The space that is needed to divide the layers of older formats. They stay until all their rows are copied."""
        return sum(usage.live for layer, usage in self.usage.items() if layer.is_old)

    @cached_property
    def purged(self) -> set[str]:
        """The names of the files that may contain rows which PURGE has erased. ``LOG`` is the last one to go."""
        return {file for file, times in self.outdated.items() if AT_ONCE in times.values()}

    @property
    def is_mostly_dead(self) -> bool:
        return 2 * sum(usage.dead for usage in self.usage.values()) > self.bytes

    @cached_property
    def depth(self) -> int:
        return max((len(stored.levels) for stored in self.sections.values()), default=0)

    @cached_property
    def usage(self) -> dict[Layer, Usage]:
        """The usage of each layer that has rows in a level."""
        found: dict[Layer, Usage] = {}
        for name, stored in self.sections.items():
            for one in slices_of(stored.levels):
                usage = found.get(one.layer) or found.setdefault(one.layer, Usage(one.layer.directory_at))
                usage.cut -= one.bytes
                usage.live += one.bytes - one.dead
                usage.dead += one.dead
                usage.namespaces.add(namespace_of(name))
        return found


def _batches(layers: Sequence[Layer], after: int) -> Iterator[list[Layer]]:
    """Yield the layers of each save. The first one must follow the revision ``after``."""
    batch: list[Layer] = []
    for layer in layers:
        batch.append(layer)
        if layer.is_old or layer.directory.before is not None:
            if layer.directory.after != after:
                raise Damaged(layer.path, layer.directory_at, f"expected the file to start after revision {after}")
            yield batch
            batch, after = [], layer.directory.revision


def note_outdated(outdated: dict[str, dict[str, int]], file: str, namespace: str, time: int) -> None:
    times = outdated.setdefault(file, {})
    times[namespace] = min(time, times.get(namespace, time))


def _replaced_at(layer: Layer, section: Section) -> int:
    """Return a time before which the changes of a section have replaced no value."""
    if layer.is_old and section.is_stale:
        return 0
    if layer.is_old and section.history:
        return section.history[0].first[1]
    return layer.directory.time if section.replaced_at is None else section.replaced_at


def why_not_named(layer: Layer, found: Manifest, at: int) -> str | None:
    """Return why a layer does not fit the place ``at`` in MANIFEST, or None."""
    directory = layer.directory
    if layer.header.store.hex() != found.store:
        return f"it belongs to store {layer.header.store.hex()}"
    if directory.revision != found.layers[at].revision:
        return f"it contains the changes after revision {directory.after}, up to {directory.revision}"
    is_last = at == len(found.layers) - 1
    if is_last and not layer.is_old and directory.before != [one.file for one in found.layers[:at]]:
        return "it was written on top of a different set of layers"
    return None


# ── pairs ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def look_up(layers: Levels, key: str, recent: Recent | None = None) -> Entry | None:
    """Return the entry of a key from the newest layer that has it, or None if it does not exist. A damaged layer raises
    an error, because an older one may have an outdated entry."""
    hashed = crc32(key.encode(errors="surrogatepass"))
    for level in layers:
        one = level.slice_of(key)
        if one is not None and (entry := one.layer.find(one.part, key, hashed, recent)) is not None:
            return None if entry is GONE else entry
    return None


def sources_of(layers: Levels) -> list[Source]:
    return [level.run for level in layers]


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
        if keys:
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
    layers: Levels, limit: int = PAGE_MAX // 2, start: str | None = "", end: str | None = None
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
        "cache_earned",
        "cache_max",
        "layers",
        "lost",
        "older",
        "pairs",
        "pinned_bytes",
        "read",
    )

    def __init__(self, layers: Levels, pairs: int, cache_max: int) -> None:
        self.layers = layers
        self.pairs = pairs
        """The number of pairs whose keys are not in the table's ``entries``."""
        self.cache: dict[str, Entry] = {}
        """The results of earlier look-ups, with ``GONE`` for missing keys."""
        self.older: dict[str, Entry] = {}
        """The cache before it was last full. Keys that are used again move back; the others go one by one."""
        self.cache_bytes = 0
        self.cache_max = cache_max
        self.cache_earned = 0
        """The size of the pairs that large requests have looked up. ``cache_max`` is at least as large."""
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

    def look_up_all(self, keys: Sequence[str], layers: Levels, bytes_max: int | None = None) -> dict[str, Entry]:
        """Return the entries of keys in these layers, with ``GONE`` for missing ones. Stop when the values exceed
        ``bytes_max``. Any thread may call this."""
        if any(key in self.lost for key in keys):
            self.check_whole()
        recent: Recent = {}
        found = {}
        size = 0
        for key in sorted(keys):
            entry = found[key] = look_up(layers, key, recent) or GONE
            if bytes_max is not None and (size := size + value_bytes(entry.value)) > bytes_max:
                break
        return found

    def prefetch(self, keys: Sequence[str]) -> None:
        """Cache the entries of these keys, as far as they fit. Unlike ``get``, this reads each block only once."""
        missing = [key for key in keys if key not in self.cache and key not in self.older]
        with suppress(Damaged):  # ``get`` reports the damage for just the keys that it affects
            for key, entry in self.look_up_all(missing, self.layers, self.cache_max // 2).items():
                self.keep(key, entry)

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

    def forget_hashes(self) -> None:
        self._hashes = None

    def lacks(self, keys: Sequence[str], *, remembers: bool = False) -> bool:
        """Return whether none of these keys exists. If it ``remembers``, the cache knows this afterwards.
        Otherwise any thread may call this."""
        self.check_whole()
        if set(map(type, map(self.cache.get, keys))) == {Tombstone}:
            return True
        low, high, doubtful = min(keys), max(keys), keys
        near = [level for level in self.layers if level.within(low, high + "\0")]
        if near and len(keys) >= _MANY_KEYS:
            self._missed += len(keys) * len(near)
            if self._hashes is None and self._missed * _HASHES_PER_LOOK_UP >= self.pairs + _IMPORT_HASHES:
                with suppress(ImportError):
                    from kvql_server.engines.hashtable.lsm.hashes import Hashes

                    self._hashes = Hashes()
            if (hashes := self._hashes) is not None:
                doubtful = hashes.among(self.layers, keys)
        self.read += LOOK_UP_PAIRS * len(doubtful) * len(near)
        if near and any(look_up(near, key) for key in doubtful if self.cache.get(key) is not GONE):
            return False
        if remembers and self.cache_bytes < self.cache_max:
            known = len(self.cache)
            self.cache.update(dict.fromkeys(keys, GONE))
            self.cache_bytes += (len(self.cache) - known) * run_bytes(keys, ()) // len(keys)
        return True


# ── expiry ────────────────────────────────────────────────────────────────────────────────────────────────────────


class StoredExpiry:
    """The times of expiry that the layers record, in their order. A pair may have got another time since."""

    def __init__(self, stack: Stack) -> None:
        self._start = start = stack.expired
        self._blocks: list[tuple[Slice, str, ExpiryBlock]] = []
        # the last item is the index of a block that was not read yet, or -1 for a pair
        self._heap: list[tuple[int, str, str, int]] = []
        self.taken = 0
        self.unreadable: dict[str, int] = {}
        for namespace in stack.namespaces:
            for one in slices_of(stack.parts(namespace)) if stack.totals(namespace).expiring else ():
                for block in one.part.expiry:
                    if (block.last[0], namespace, block.last[1]) >= start:
                        first = max(start, (block.first[0], namespace, block.first[1]))
                        self._heap.append((*first, len(self._blocks)))
                        self._blocks.append((one, namespace, block))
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
                one, _, block = self._blocks[number]
                with suppress(Damaged):
                    if any(after < time <= until for time, _ in one.layer.expiring(block)):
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
                one, namespace, block = self._blocks[number]
                try:
                    pairs = one.layer.expiring(block)
                except Damaged:
                    pairs = []
                    self.unreadable.setdefault(namespace, time)
                heapq.heappop(heap)
                for time, key in pairs:
                    if (time, namespace, key) >= self._start and one.first <= key <= one.last:
                        heapq.heappush(heap, (time, namespace, key, -1))
        self.taken += len(due)
        return due
