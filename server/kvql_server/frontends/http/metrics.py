"""Write the figures of a server in the format of Prometheus."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import accumulate
from typing import Final, NamedTuple

from prometheus_client import generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.utils import floatToGoString

from kvql_server.system.figures import BOUNDS_S, DESCRIPTIONS, Figures, Gauge, Timer

MEDIA_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"


class Metrics(NamedTuple):
    """The figures at one moment. A server that stands by has only ``gauges``."""

    gauges: Iterable[Gauge]
    figures: Figures | None = None

    def text(self) -> bytes:
        return generate_latest(self)

    def collect(self) -> Iterator[Metric]:
        for name, value in self.gauges:
            family = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
            yield family(f"kvql_{name}", DESCRIPTIONS[name], value)
        if self.figures is None:
            return
        name = "statements_total"
        counts = CounterMetricFamily(f"kvql_{name}", DESCRIPTIONS[name], labels=["kind", "outcome"])
        for kind, outcome, count in self.figures.outcomes():
            counts.add_metric([kind, outcome], count)
        yield counts
        yield _histogram("statement_seconds", ["kind"], [([k], timer) for k, timer in self.figures.statements.items()])
        yield _histogram("sync_seconds", [], [([], self.figures.sync)])
        yield _histogram("lock_wait_seconds", [], [([], self.figures.lock_waits)])


def _histogram(name: str, labels: list[str], timers: list[tuple[list[str], Timer]]) -> Metric:
    family = HistogramMetricFamily(f"kvql_{name}", DESCRIPTIONS[name], labels=labels)
    for values, timer in timers:
        buckets = zip([*map(floatToGoString, BOUNDS_S), "+Inf"], accumulate(timer.counts), strict=True)
        family.add_metric(values, list(buckets), timer.sum_s)
    return family
