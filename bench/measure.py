"""Compute medians and ratios from rounds of measurements."""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import ParamSpec

P = ParamSpec("P")


@dataclass(frozen=True)
class Figure:
    """One line of a result: the median of KVQL, and its ratios to other databases. Above 1, KVQL is better."""

    name: str
    value: float
    unit: str
    peers: dict[str, float] = field(default_factory=dict)
    """The median of each other database, in the same unit."""
    ratios: dict[str, float] = field(default_factory=dict)
    """For each other database, the median of KVQL's ratio to it in all rounds. Above 1, KVQL is better."""


def seconds(work: Callable[P, object], *args: P.args, **kwargs: P.kwargs) -> float:
    """Return the number of seconds that a function call takes."""
    start = time.perf_counter()
    work(*args, **kwargs)
    return time.perf_counter() - start


def cpu_us(work: Callable[[], object], count: int = 1) -> float:
    """Return the CPU time of one of ``count`` operations, in microseconds."""
    before = time.process_time()
    work()
    return (time.process_time() - before) * 1e6 / count


def compare(name: str, unit: str, rounds: list[dict[str, float]], *, more_is_better: bool) -> Figure:
    """Compare KVQL with other databases. Each round contains one measured value for each database."""
    ours = [r["kvql"] for r in rounds]
    peers = [p for p in rounds[0] if p != "kvql"]
    ratios = {
        p: statistics.median(r["kvql"] / r[p] if more_is_better else r[p] / r["kvql"] for r in rounds) for p in peers
    }
    medians = {p: statistics.median(r[p] for r in rounds) for p in peers}
    return Figure(name, statistics.median(ours), unit, medians, ratios)
