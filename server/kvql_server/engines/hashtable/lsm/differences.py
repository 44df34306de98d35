"""Find the keys that may have changed between two versions of a namespace's levels, without reading all of them.

Layers are immutable. So a pair can only differ if one version has a row for its key that the other lacks. This holds
whatever came in between: saves, bulk commits, TRUNCATE, or merges that have dropped tombstones. It doesn't depend on
the log or the history either. A merge makes the rows that it has copied look changed, so callers compare the values.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from kvql_server.engines.hashtable.lsm.file import Layer, Part
from kvql_server.engines.hashtable.lsm.levels import Levels, slices_of


class ChangedRows(NamedTuple):
    """The rows of a part that only one of the versions has."""

    layer: Layer
    part: Part
    ranges: list[range]

    @property
    def size(self) -> int:
        return sum(map(len, self.ranges))

    def read_keys(self) -> list[str]:
        keys = [key for _, block, _ in self.layer.all_keys(self.part) for key in block]
        return [key for rows in self.ranges for key in keys[rows.start : rows.stop]]


def changed_rows(old: Levels, new: Levels) -> Iterator[ChangedRows]:
    """Yield the symmetric difference of two versions. This reads no files."""
    parts: dict[tuple[str, int], tuple[Layer, Part, set[int]]] = {}
    for one in [*slices_of(old), *slices_of(new)]:
        _, _, bounds = parts.setdefault((one.layer.name, one.part.offset), (one.layer, one.part, set()))
        # a bound that both versions have cancels out, and the remaining ones enclose the difference
        bounds ^= {one.start, one.start + one.keys}
    for layer, part, bounds in parts.values():
        if ordered := sorted(bounds):
            yield ChangedRows(layer, part, list(map(range, ordered[::2], ordered[1::2])))
