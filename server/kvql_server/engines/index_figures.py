"""Estimate the number of different values in an index from a small part of its sorted entries."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

FIELDS: Final = 3
"""There are figures for the first field of an index, for the first two, and so on up to this number."""
RUNS: Final = 4
"""The number of places at which successive entries are compared."""


def distinct(count: int, marks: Sequence[str], runs: Sequence[Sequence[str]]) -> tuple[float, ...]:
    """Return the figures for ``count`` entries. ``marks`` are spread evenly over them, and show the frequent values.
    ``runs`` are lists of successive entries, and show how often the rare values change."""
    marked = list(map(_fields, marks))
    neighbours = [pair for run in runs for pair in pairwise(map(_fields, run))]
    figures: list[float] = []
    for width in range(1, FIELDS + 1):
        changes = sum([first[:width] != second[:width] for first, second in neighbours])
        by_changes = 1 + (count - 1) * changes / max(1, len(neighbours))
        figures.append(max(by_changes, len({fields[:width] for fields in marked})))
    return tuple(figures)


def _fields(entry: str) -> tuple[str, ...]:
    return tuple(entry.partition("\0")[0].split("\1"))  # END and PART of ``index_entries``


def spread(count: int) -> list[int]:
    """Return up to ``RUNS`` different numbers below ``count``, at equal distances."""
    return sorted({(2 * at + 1) * count // (2 * RUNS) for at in range(RUNS)}) if count else []
