"""Rank, save and compare the survey's figures. Every ratio is KVQL's time divided by another, so lower is better."""

from __future__ import annotations

import json
import statistics
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

GROWTH_TOLERANCE: Final = 2.0
"""How many times faster than its job a cost may grow before it is flagged."""
NOISE_SECONDS: Final = 0.005
"""A round that is shorter than this is never flagged for growth."""
SLOWDOWN_TOLERANCE: Final = 1.15


@dataclass(frozen=True)
class Cost:
    """The CPU seconds of one round at one size."""

    size: int
    kvql: float
    peer: float

    @property
    def ratio(self) -> float:
        return self.kvql / self.peer


@dataclass(frozen=True)
class Result:
    """The costs of an operation, smallest size first. If the operation failed, it has an error and no costs."""

    name: str
    peer: str
    linear: bool
    costs: list[Cost]
    error: str = ""

    @property
    def interface(self) -> str:
        return self.name.partition(":")[0]

    @property
    def seconds_lost(self) -> float:
        """The time that the peer would save on one round, at the size where it saves the most."""
        return max(cost.kvql - cost.peer for cost in self.costs)

    @property
    def growth(self) -> float:
        return self.costs[-1].kvql / self.costs[0].kvql

    @property
    def job_growth(self) -> float:
        return self.costs[-1].size / self.costs[0].size if self.linear else 1.0

    @property
    def outgrows_its_job(self) -> bool:
        return self.costs[-1].kvql > NOISE_SECONDS and self.growth > GROWTH_TOLERANCE * self.job_growth


def mean_ratio(results: Iterable[Result]) -> float:
    """Return the geometric mean of the ratios to the peers, over all operations and sizes."""
    return statistics.geometric_mean(cost.ratio for result in results for cost in result.costs)


def ranked(results: Iterable[Result]) -> list[Result]:
    """Return the operations that succeeded, starting with the one that loses the most time."""
    measured = [result for result in results if result.costs]
    return sorted(measured, key=lambda result: result.seconds_lost, reverse=True)


def summary(results: Sequence[Result]) -> list[str]:
    """Return the lines of the report on one run."""
    measured = ranked(results)
    lines = [f"{'lost, ms':>9}{'small, ms':>11}{'ratio':>8}{'large, ms':>11}{'ratio':>8}  operation (peer)"]
    for result in measured:
        columns = "".join(f"{cost.kvql * 1e3:11.2f}{cost.ratio:8.1f}" for cost in result.costs)
        lines.append(f"{result.seconds_lost * 1e3:9.1f}{columns}  {result.name} ({result.peer})")
    growing = [_growth_line(result) for result in measured if result.outgrows_its_job]
    lines += _section("Costs that grow faster than their job", growing)
    lines += _section("Failures", [f"{result.name}: {result.error}" for result in results if result.error])
    if measured:
        lines += _section("Geometric means of the ratios", _mean_lines(measured))
    return lines


def _growth_line(result: Result) -> str:
    peer_growth = result.costs[-1].peer / result.costs[0].peer
    return f"{result.name}: KVQL {result.growth:.1f}×, the job {result.job_growth:.0f}×, the peer {peer_growth:.1f}×"


def _mean_lines(measured: Sequence[Result]) -> list[str]:
    lines = []
    for interface in sorted({result.interface for result in measured}):
        members = [result for result in measured if result.interface == interface]
        lines.append(f"{mean_ratio(members):7.2f}  {interface}")
    return [*lines, f"{mean_ratio(measured):7.2f}  all {len(measured)} operations"]


def comparison(before: Sequence[Result], after: Sequence[Result]) -> list[str]:
    """Return the lines that compare two runs. The figures only cover the operations that succeeded in both."""
    old = {result.name: result for result in before if result.costs}
    new = {result.name: result for result in after if result.costs}
    shared = [name for name in new if name in old]
    if not shared:
        return ["The two runs have no operation in common."]
    slower = []
    for name in shared:
        for old_cost, new_cost in zip(old[name].costs, new[name].costs, strict=True):
            change = new_cost.kvql / old_cost.kvql
            peer_change = new_cost.peer / old_cost.peer
            if change > SLOWDOWN_TOLERANCE:
                slower.append((change, f"{name}, at {new_cost.size:,}: {change:.2f}× (the peer {peer_change:.2f}×)"))
    slower.sort(reverse=True)
    old_mean = mean_ratio(old[name] for name in shared)
    new_mean = mean_ratio(new[name] for name in shared)
    means = f"{old_mean:.2f} before, {new_mean:.2f} after ({new_mean / old_mean - 1:+.0%})"
    return [
        *_section(f"More than {SLOWDOWN_TOLERANCE - 1:.0%} slower", [line for _, line in slower]),
        *_section("Measured in only one run", sorted(old.keys() ^ new.keys())),
        *_section(f"Geometric mean of the ratios of {len(shared)} operations", [means]),
    ]


def _section(title: str, lines: Sequence[str]) -> list[str]:
    return ["", f"{title}:", *(f"  {line}" for line in lines or ["none"])]


def save(results: Sequence[Result], path: Path) -> None:
    path.write_text(json.dumps([asdict(result) for result in results], indent=1) + "\n", encoding="utf-8")


def load(path: Path) -> list[Result]:
    records = json.loads(path.read_text(encoding="utf-8"))
    return [Result(**record | {"costs": [Cost(**cost) for cost in record["costs"]]}) for record in records]
