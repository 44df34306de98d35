"""Add up the calls and times of a server's statements, by user and shape, for ``pg_stat_statements``.

A *shape* is the text of a statement without its values. Printing it takes as long as a short statement, so the caller
also passes a cheaper key if it has one. Use this module only in the event loop.
"""

from __future__ import annotations

import math
from collections.abc import Hashable
from operator import attrgetter
from typing import Final

SHAPES_MAX: Final = 5_000
"""Above this number of shapes, the tenth with the least time is forgotten."""
KEYS_MAX: Final = 10_000


class Total:
    __slots__ = ("calls", "max_s", "min_s", "shape", "sum_s", "user")

    def __init__(self, user: str, shape: str) -> None:
        self.user = user
        self.shape = shape
        self.calls = 0
        self.sum_s = 0.0
        self.min_s = math.inf
        self.max_s = 0.0

    def add(self, seconds: float, calls: int = 1) -> None:
        """Count statements that took so long together."""
        self.calls += calls
        self.sum_s += seconds
        each_s = seconds / calls
        if each_s < self.min_s:
            self.min_s = each_s
        if each_s > self.max_s:
            self.max_s = each_s


class Totals:
    def __init__(self) -> None:
        self.by_shape: dict[tuple[str, str], Total] = {}
        self.by_key: dict[tuple[str, Hashable], Total] = {}

    def find(self, user: str, shape: str, key: Hashable | None) -> Total:
        """Return the total of a shape, and enter it in ``by_key`` unless ``key`` is None."""
        total = self.by_shape.get((user, shape))
        if total is None:
            if len(self.by_shape) >= SHAPES_MAX:
                self._forget_least()
            total = self.by_shape[user, shape] = Total(user, shape)
        if key is not None:
            if len(self.by_key) >= KEYS_MAX:
                self.by_key.clear()
            self.by_key[user, key] = total
        return total

    def _forget_least(self) -> None:
        for total in sorted(self.by_shape.values(), key=attrgetter("sum_s"))[: SHAPES_MAX // 10]:
            del self.by_shape[total.user, total.shape]
        self.by_key.clear()

    def clear(self) -> None:
        self.by_shape.clear()
        self.by_key.clear()
