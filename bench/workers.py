"""Usage: python -m bench.workers [--documents N]    Print the figures for another size, without recording them.

Measure how long small requests wait in embedded mode during work on a whole namespace, and how much memory each process
needs. Four worker processes read, search and write in three threads each, while a fifth process runs a report, CREATE
INDEX and a bulk UPDATE. Three more measurements run alone: CREATE INDEX, a process that only reads, and a report beside
another thread.
"""

from __future__ import annotations

import argparse
import multiprocessing
import random
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from bench import record
from bench.measure import Figure, compare
from bench.workers_shop import KvqlShop, Shop, SqliteShop, key

METHOD = (
    "one round on documents of about 400 bytes, with default settings. Waits are elapsed times, and memory is the peak "
    "resident size. SQLite runs in Python, with JSON text, WAL, `synchronous = FULL` and a connection for each thread."
)
DOCUMENTS: Final = 1_000_000
WORKERS: Final = 4
READ_PAUSE_S: Final = 0.01
WRITE_PAUSE_S: Final = 0.1
"""The workers pause between requests, so that they wait for the database rather than for a free core."""
SETTLE_S: Final = 2.0
"""The time after a statement that still counts for it, because the workers may have to catch up with its commit."""

Opener = Callable[[], Shop]
Values = dict[tuple[str, str], float]
"""Measured values, by their name and unit."""


class Span(NamedTuple):
    """Two times of ``time.monotonic``, which all processes share."""

    start: float
    end: float

    @property
    def seconds(self) -> float:
        return self.end - self.start


class WorkerLog(NamedTuple):
    reads: list[Span]
    writes: list[Span]
    peak_mb: float


def timed(function: Callable[[], object]) -> Span:
    start = time.monotonic()
    function()
    return Span(start, time.monotonic())


def peak_mb() -> float:
    """Return this process's peak memory. ``getrusage`` would include that of its parent."""
    lines = Path("/proc/self/status").read_text(encoding="utf-8").splitlines()
    return next(int(line.split()[1]) * 1024 / 1e6 for line in lines if line.startswith("VmHWM"))


def repeat(request: Callable[[], object], pause_s: float, is_done: Callable[[], bool]) -> list[Span]:
    spans = [timed(request)]
    while not is_done():
        time.sleep(pause_s)
        spans.append(timed(request))
    return spans


def longest_wait(requests: list[Span], statement: Span) -> float:
    return max(one.seconds for one in requests if one.end > statement.start and one.start < statement.end + SETTLE_S)


# ── each of these functions runs in a new process ─────────────────────────────────────────────────────────────────


def fill(open_shop: Opener, documents: int) -> Values:
    with closing(open_shop()) as shop:
        shop.fill(documents)
    return {}


def index_alone(open_shop: Opener, documents: int) -> Values:
    before = time.process_time()
    with closing(open_shop()) as shop:
        shop.create_index("customer")
    return {
        ("CREATE INDEX: CPU time, including saving it", "s"): time.process_time() - before,
        ("CREATE INDEX: peak memory", "MB"): peak_mb(),
    }


def read_alone(open_shop: Opener, documents: int) -> Values:
    rng = random.Random(1)
    with closing(open_shop()) as shop:
        for number in range(documents // 2):
            name = key(rng.randrange(documents))
            shop.get(name)
            if number % 50 == 0:
                shop.with_prefix(name[:-1])
    return {("a worker that only reads by key and short prefixes: peak memory", "MB"): peak_mb()}


def report_in_thread(open_shop: Opener, documents: int) -> Values:
    rng = random.Random(2)
    with closing(open_shop()) as shop, ThreadPoolExecutor() as threads:
        for number in range(10):
            shop.get(key(number))
        report = threads.submit(timed, shop.report)
        reads = repeat(lambda: shop.get(key(rng.randrange(documents))), READ_PAUSE_S, report.done)
    wait = longest_wait(reads, report.result())
    name = "a report in another thread: longest read"
    return {(name, "ms"): 1000 * wait, (f"{name}, as a share of the report", "%"): 100 * wait / report.result().seconds}


def work(open_shop: Opener, documents: int, folder: Path, number: int) -> WorkerLog:
    """Send small requests until the file ``stop`` exists."""
    rng = random.Random(number)
    is_done = (folder / "stop").exists
    with closing(open_shop()) as shop, ThreadPoolExecutor(3) as threads:

        def get() -> None:
            shop.get(key(rng.randrange(documents)))

        def search() -> None:
            if rng.random() < 0.5:
                shop.with_prefix(key(rng.randrange(documents))[:-1])
            else:
                shop.find(rng.randrange(documents // 10))

        def write() -> None:
            replace = partial(shop.replace, rng.randrange(documents), documents)
            choices: list[Callable[[], None]] = [replace, shop.push_job, shop.run_job]
            shop.retrying(rng.choice(choices))

        for request in [get, search, write] * 30:  # the first requests import modules
            request()
        (folder / f"ready-{number}").touch()
        gets = threads.submit(repeat, get, READ_PAUSE_S, is_done)
        searches = threads.submit(repeat, search, 5 * READ_PAUSE_S, is_done)
        writes = threads.submit(repeat, write, WRITE_PAUSE_S, is_done)
        return WorkerLog(gets.result() + searches.result(), writes.result(), peak_mb())


def administer(open_shop: Opener, documents: int) -> tuple[dict[str, Span], float]:
    spans = {}
    with closing(open_shop()) as shop:
        statements: dict[str, Callable[[], None]] = {
            "a report": shop.report,
            "CREATE INDEX": partial(shop.create_index, "ref"),
            "a bulk UPDATE": partial(shop.update_before, key(documents // 10)),
        }
        for name, statement in statements.items():
            spans[name] = timed(statement)
            time.sleep(SETTLE_S)
    return spans, peak_mb()


# ── the benchmark ─────────────────────────────────────────────────────────────────────────────────────────────────


def new_processes(count: int) -> ProcessPoolExecutor:
    return ProcessPoolExecutor(count, multiprocessing.get_context("spawn"))


def with_workers(open_shop: Opener, documents: int, folder: Path) -> Values:
    with new_processes(WORKERS + 1) as processes:
        workers = [processes.submit(work, open_shop, documents, folder, number) for number in range(WORKERS)]
        try:
            while len(list(folder.glob("ready-*"))) < WORKERS and not any(worker.done() for worker in workers):
                time.sleep(0.05)
            statements, peak = processes.submit(administer, open_shop, documents).result()
        finally:
            (folder / "stop").touch()
        logs = [worker.result() for worker in workers]
    reads = [span for log in logs for span in log.reads]
    writes = [span for log in logs for span in log.writes]
    values: Values = {}
    for name, span in statements.items():
        title = f"{name} beside the workers"
        values[f"{title}: its own time", "s"] = span.seconds
        values[f"{title}: longest read", "ms"] = 1000 * longest_wait(reads, span)
        wait = longest_wait(writes, span)
        values[f"{title}: longest write", "ms"] = 1000 * wait
        if name == "CREATE INDEX":
            values[f"{title}: longest write, as a share of the build", "%"] = 100 * wait / span.seconds
    values["the process with these three statements: peak memory", "MB"] = peak
    for number, log in enumerate(logs, 1):
        values[f"worker {number}: peak memory", "MB"] = log.peak_mb
    return values


def measure_shop(kind: Callable[[Path], Shop], documents: int) -> Values:
    values: Values = {}
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        open_shop = partial(kind, folder / "shop")
        for part in (fill, index_alone, read_alone, report_in_thread):
            with new_processes(1) as process:
                values |= process.submit(part, open_shop, documents).result()
        return values | with_workers(open_shop, documents, folder)


def measure(documents: int = DOCUMENTS) -> list[Figure]:
    ours = measure_shop(KvqlShop, documents)
    theirs = measure_shop(SqliteShop, documents)
    return [compare(*label, [{"kvql": ours[label], "sqlite3": theirs[label]}], more_is_better=False) for label in ours]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Measure the waits and the memory of workers in embedded mode.")
    parser.add_argument("--documents", type=int, default=DOCUMENTS)
    print(record.table(measure(parser.parse_args().documents)))
