"""Add numbers exactly, for many groups at once."""

from __future__ import annotations

from fractions import Fraction
from typing import Any, Final

import numpy as np

from kvql_server.engines.column_cache.growing import Array, Growing
from kvql_server.sql.vectors.kinds import FLOAT, LIMIT, NUMBER, Mask, Typed, either, narrowed, some

_LIMB: Final = 30
"""The bits of the parts in which large numbers are added, so that the sums of four billion rows cannot overflow."""
_FLOAT_MIN, _FLOAT_MAX = 1e-60, 1e60


class Grouped:
    """Says to which of ``count`` groups each row of a batch belongs."""

    def __init__(self, groups: Array, count: int) -> None:
        self.groups, self.count = groups, count
        self._sizes: Array | None = None

    def take(self, rows: Array) -> Grouped:
        return Grouped(self.groups.take(rows), self.count)

    def add(self, totals: Growing, data: Array) -> None:
        if self.count == 1:
            totals.pad(1)[0] += data.sum()
        else:
            np.add.at(totals.pad(self.count), self.groups, data)

    def add_rows(self, totals: Growing, empty: Mask = None) -> None:
        """Count the rows that are not empty."""
        if self.count == 1:
            totals.pad(1)[0] += len(self.groups) - (0 if empty is None else np.count_nonzero(empty))
        elif empty is not None or self.count > 2 * len(self.groups):
            np.add.at(totals.pad(self.count), self.groups, 1 if empty is None else (~empty).astype(np.int64))
        else:
            self._sizes = np.bincount(self.groups, minlength=self.count) if self._sizes is None else self._sizes
            totals.pad(self.count)[:] += self._sizes


def too_far(vector: Typed) -> Mask:
    """Return the rows with floats that would need too many parts."""
    if vector.domain != FLOAT:
        return None
    size = np.abs(vector.data)
    return some((size > _FLOAT_MAX) | ((size < _FLOAT_MIN) & (size > 0)))


class Sums:
    """The sums of vectors of one domain. Each is kept in parts: integers with a scale and a power of two."""

    def __init__(self) -> None:
        self._parts: dict[tuple[int, int | None], Growing] = {}
        """The power is None for wide numbers."""
        self._marks = Growing(np.uint8)
        self._room = 2 * LIMIT

    def _part(self, scale: int, power: int | None) -> Growing:
        return self._parts.setdefault((scale, power), Growing(object if power is None else np.int64))

    def add(self, grouped: Grouped, vector: Typed, left_out: Mask) -> None:
        data, marks, empty = vector.data, vector.marks, either(vector.empty, left_out)
        if empty is not None:
            data, marks = data * ~empty, np.multiply(marks, ~empty, dtype=np.uint8, casting="unsafe")
        if vector.domain == FLOAT:
            power = int(np.frexp(np.abs(data).max())[1]) // _LIMB * _LIMB
            while data.any():
                whole = np.trunc(data * 2.0**-power)
                grouped.add(self._part(0, power), whole.astype(np.int64))
                data, power = data - whole * 2.0**power, power - _LIMB
        elif vector.is_wide:
            grouped.add(self._part(vector.scale, None), data)
        elif vector.top * len(data) < self._room:
            self._room -= vector.top * len(data)
            grouped.add(self._part(vector.scale, 0), data)
        else:
            grouped.add(self._part(vector.scale, _LIMB), data >> _LIMB)
            grouped.add(self._part(vector.scale, 0), data & (1 << _LIMB) - 1)
        if (most := np.max(marks)) > max(1, self._marks.pad(grouped.count).min()):
            if grouped.count == 1:
                self._marks.array[0] = most
            else:
                np.maximum.at(self._marks.array, grouped.groups, np.broadcast_to(marks, len(data)).astype(np.uint8))

    def exact(self, count: int) -> tuple[Array, int, int]:
        """Return the sums as integers, their scale, and the power of two by which they must be divided."""
        scale = max([own for own, _ in self._parts], default=0)
        least = min([0, *[power or 0 for _, power in self._parts]])
        parts = [
            (part.pad(count), 10 ** (scale - own) << (power or 0) - least) for (own, power), part in self._parts.items()
        ]
        if len(parts) == 1 and parts[0][1] == 1:
            return parts[0][0], scale, -least
        total: Any = sum([part.astype(object) * factor for part, factor in parts], np.zeros(count, object))
        return total, scale, -least

    def decimals(self, count: int, empty: Mask = None) -> Typed:
        data, scale, _ = self.exact(count)
        return narrowed(Typed(NUMBER, data, scale, np.maximum(self._marks.pad(count), 1), empty))

    def fractions(self, count: int, rows: Array) -> list[Fraction]:
        data, _, power = self.exact(count)
        return [Fraction(one, 1 << power) for one in data.take(rows).tolist()]
