"""Choose the layers for the next compaction (a *merge*). This reads only the map, and no file."""

from __future__ import annotations

from collections.abc import Collection, Container, Sequence
from typing import Final

from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.hashtable.lsm import output
from kvql_server.engines.hashtable.lsm.file import Layer
from kvql_server.engines.hashtable.lsm.levels import Level, slices_of
from kvql_server.engines.hashtable.lsm.merging import Job
from kvql_server.engines.hashtable.lsm.stack import Stack

FAN: Final = 4
"""The number of levels of similar size that are merged."""
_WIDE_BYTES: Final = 512
"""With more bytes for each key, twice as many are merged, because copying such pairs costs more than searching the
levels. A server that gets no writes has time for the copying, so it doesn't wait for that many."""
SMALL_LAYERS: Final = 8
"""The number of small layers of similar size that become one."""
DEAD_SHARE: Final = 0.45
TIGHT_SHARE: Final = 1 / 32
"""The share of dead bytes from which a layer is rewritten: usually, and on a disk that is nearly full."""
_URGENT_SHARE: Final = 0.6
_SMALL_BYTES: Final = 16 << 10
"""All levels or layers up to this size count as similar, and fewer dead bytes cause no merge."""


def step_bytes(store_bytes: int = 0) -> int:
    """Return the limit for a step: enough for a layer that has grown a little."""
    return output.file_bytes(store_bytes) * 9 // 8


def similar(sizes: Sequence[int], count: int) -> range:
    """Return the first indexes of at least ``count`` successive sizes that are worth merging, or none."""
    for start in range(len(sizes) - count + 1):
        end, largest = start + 1, max(sizes[start], _SMALL_BYTES)
        while end < len(sizes) and sizes[end] <= 2 * largest:
            largest = max(largest, sizes[end])
            end += 1
        if end - start >= count:
            return range(start, end)
    return range(0)


class Choice:
    """The jobs that are possible with ``room`` bytes of disk space, and without the ``damaged`` paths."""

    def __init__(self, stack: Stack, room: int, damaged: Container[str]) -> None:
        self._stack = stack
        self._room = room
        self.blocked = self._blocked(damaged)
        self.too_large = {layer for layer, usage in stack.usage.items() if usage.live > room}
        self._free = [layer for layer in stack.usage if layer not in self.blocked and layer not in self.too_large]
        waste = sum(stack.usage[layer].dead + stack.usage[layer].cut for layer in self._free)
        self.is_tight = room < waste + 4 * step_bytes(stack.bytes)

    def _blocked(self, damaged: Container[str]) -> set[Layer]:
        """Return the damaged layers, and those below them: nobody knows which of their rows are dead."""
        blocked = {layer for layer in self._stack.layers if layer.path in damaged}
        for name in {name for layer in blocked for name in layer.sections}:
            above: list[Level] = []
            for level in self._stack.parts(name):
                blocked |= {one.layer for one in level.slices if any(up.within(one.first, one.end) for up in above)}
                above.append(level.having([one for one in level.slices if one.layer.path in damaged]))
        return blocked

    def next_job(self, ripe: Collection[Layer], *, is_quiet: bool = False) -> Job | None:
        """Return the most useful job. ``ripe`` are the layers that erasure will soon need to rewrite."""
        if self._stack.needs_map:
            return Job()
        return (
            self.dead(TIGHT_SHARE if self.is_tight else _URGENT_SHARE)
            or self.deep(is_quiet=is_quiet)
            or self._small()
            or self.dead(DEAD_SHARE)
            or self.rewrite(ripe)
            or self._conversion()
        )

    def rewrite(self, layers: Collection[Layer]) -> Job | None:
        chosen = set(layers).intersection(self._free)
        return Job(chosen, absorbs=not (self.is_tight or self.blocked or self.too_large)) if chosen else None

    def dead(self, least: float) -> Job | None:
        """Choose the layers with the largest share of dead bytes, if it is at least so large."""
        usage, shares = self._stack.usage, {}
        for layer in self._free:
            # the merges that have cut rows out of a layer will often take the rest too
            waste = usage[layer].dead + usage[layer].cut // (1 if least < DEAD_SHARE else 2)
            if waste >= max(least * layer.size, _SMALL_BYTES):
                shares[layer] = waste / layer.size
        chosen, size = list[Layer](), 0
        for layer in sorted(shares, key=shares.__getitem__, reverse=True):
            size += usage[layer].live
            if chosen and size > min(output.FILE_BYTES, self._room):
                break
            chosen.append(layer)
        return self.rewrite(chosen)

    def deep(self, *, is_quiet: bool = False) -> Job | None:
        """Choose levels of similar size, because readers must search each level."""
        if self._room < step_bytes():
            return None
        stuck = self.blocked | self.too_large
        found = {}
        for name, stored in self._stack.sections.items():
            levels = stored.levels
            if chosen := _levels_to_merge(levels, is_quiet=is_quiet):
                while chosen and any(one.layer in stuck for one in slices_of(levels[: chosen.stop])):
                    chosen = _levels_to_merge(levels[: chosen.stop - 1], is_quiet=is_quiet)
                found[name] = chosen
        sizes = {name: sum(self._stack.parts(name)[at].bytes for at in found[name]) for name in found if found[name]}
        # a long merge must not hold up the short ones of other sections
        most = max(min(sizes.values(), default=0), step_bytes())
        return Job(levels={name: found[name] for name in sizes if sizes[name] <= most}) if sizes else None

    def _small(self) -> Job | None:
        """Choose small layers, so that the number of files follows the size of the store and not its age."""
        usage = self._stack.usage
        small = [layer for layer in self._free if layer.size < output.FILE_BYTES // SMALL_LAYERS]
        for is_catalog in (False, True):
            layers = [layer for layer in small if (SYSTEM_NAMESPACE in usage[layer].namespaces) == is_catalog]
            layers.sort(key=lambda layer: layer.size)
            chosen = similar([layer.size for layer in layers], SMALL_LAYERS)
            if chosen and self._room >= 2 * step_bytes():
                return Job({layers[at] for at in chosen[:SMALL_LAYERS]})
        return None

    def _conversion(self) -> Job | None:
        old = [layer for layer in self._free if layer.is_old]
        return self.rewrite(old) if self._stack.old_bytes <= self._room else None


def _fan(levels: Sequence[Level]) -> int:
    """Return how many similar levels must gather before a merge. A deep section waits for no more than usual."""
    keys = sum(one.keys for one in slices_of(levels))
    is_wide = sum(level.bytes for level in levels) > keys * _WIDE_BYTES
    return 2 * FAN if is_wide and len(levels) < 3 * FAN else FAN


def _levels_to_merge(levels: Sequence[Level], *, is_quiet: bool = False) -> range:
    """Return the highest levels of similar size, or else those whose merge has begun."""
    begun = next((at for at, level in enumerate(levels) if level.drains), len(levels))
    fan = FAN if is_quiet else _fan(levels)
    if begun >= FAN and (chosen := similar([level.bytes for level in levels[:begun]], fan)):
        return chosen
    target = next((at for at in range(begun, len(levels)) if not levels[at].drains), None)
    return range(0) if target is None else range(begun, target + 1)
