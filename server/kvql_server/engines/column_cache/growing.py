"""An array that grows at its end."""

from __future__ import annotations

from typing import Any, TypeAlias

import numpy as np

Array: TypeAlias = "np.ndarray[Any, Any]"


class Growing:
    """An array that grows at its end. A part that was taken from it never changes.

    It reserves twice the room that it needs, because to copy a large array would block other requests for some
    milliseconds. The system provides the memory only when it is used.
    """

    __slots__ = ("_data", "size")

    def __init__(self, kind: Any, room: int = 0) -> None:
        self._data: Array = np.empty(room, kind)
        self.size = 0

    def add(self, more: Any, count: int | None = None) -> None:
        """Add an array, or a single value ``count`` times."""
        end = self.size + (len(more) if count is None else count)
        if end > len(self._data):
            data = np.empty(2 * end, self._data.dtype)
            data[: self.size] = self._data[: self.size]
            self._data = data
        self._data[self.size : end] = more
        self.size = end

    def pad(self, size: int, value: Any = 0) -> Array:
        """Add a value until there are ``size`` of them, and return the array."""
        if size > self.size:
            self.add(value, size - self.size)
        return self.array

    def replace(self, array: Array) -> None:
        """Take other values, perhaps of another type. Those who have the old ones keep them."""
        self._data, self.size = array, len(array)

    @property
    def array(self) -> Array:
        return self._data[: self.size]

    @property
    def nbytes(self) -> int:
        return self.size * (40 if self._data.dtype == object else self._data.itemsize)
