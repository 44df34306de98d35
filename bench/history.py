"""ROW=history: the memory that an hour of history needs in etcd and ``:memory:``.

The test sets the clock forward, so that an hour of updates does not take an hour.
"""

from __future__ import annotations

import json
import subprocess
import sys

from bench.measure import Figure

RATES = (1_000, 5_000, 20_000)
UPDATES_MAX = 4_000_000
"""The maximum number of updates in one measurement: a little more than an hour at the slowest rate. At faster rates,
the memory for an hour is computed from the bytes for each change."""
UNBOUNDED = 1 << 40
DEFAULT = 64 << 20

# This script makes the updates. It runs in a separate process, so that only its memory is measured.
UPDATE = """
import asyncio, json, sys
from kvql_server.system.clock import ManualClock
from kvql_server.engines.base import Put, Transaction
from kvql_server.engines.opening import in_memory

rate, updates, bound = map(int, sys.argv[1:])
KEYS, BATCH = 100_000, rate // 10

def rss():
    return int([l for l in open("/proc/self/status") if l.startswith("VmRSS")][0].split()[1]) * 1024

async def main():
    clock = ManualClock()
    engine = in_memory(clock)
    engine.keep_history("a", 0, 0)
    async def write(n):
        clock.advance(BATCH / rate)
        puts = [Transaction((), (Put("a", f"key{i % KEYS:07d}", i),)) for i in range(n, n + BATCH)]
        await engine.commit_many(puts)
        engine.tick()
    for n in range(0, 3 * KEYS, BATCH):
        await write(n)
    before = rss()
    began = clock.now()
    engine.keep_history("a", 3600 * 1_000_000, bound)
    for n in range(0, updates, BATCH):
        await write(n)
    grown = rss() - before
    figures = engine.status()["history"]["a"]
    reach = (clock.now() - (figures["oldest_time"] or began)) / 1e6
    print(json.dumps([grown, figures["changes"], figures["bytes"], reach]))
    engine.close_now()

asyncio.run(main())
"""


def _update(rate: int, updates: int, bound: int) -> tuple[int, int, int, float]:
    """Update pairs in a separate process. Return the memory that they used in bytes, the number of changes that were
    kept, the size of these changes as the engine reports it, and how many seconds the history reaches back."""
    command = [sys.executable, "-c", UPDATE, str(rate), str(updates), str(bound)]
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    grown, changes, said, reach = json.loads(done.stdout)
    return grown, changes, said, reach


def measure() -> list[Figure]:
    """For each rate, measure an hour of updates of 8-byte integers without a limit, and then with the default limit."""
    out: list[Figure] = []
    for rate in RATES:
        hour = rate * 3600
        updates = min(hour, UPDATES_MAX)
        grown, changes, said, _ = _update(rate, updates, UNBOUNDED)
        how = "measured" if updates == hour else f"from {updates:,} changes"
        name = f"an hour at {rate:,} updates/s without a bound ({how}; status says {said / changes:.0f} B a change)"
        out.append(Figure(name, grown / changes * hour / 2**20, "MiB"))
        grown, _, _, reach = _update(rate, min(updates, 2_000_000), DEFAULT)
        out.append(
            Figure(
                f"the same with history_bytes = 64 MiB, the default: reaches back {reach:,.0f} s", grown / 2**20, "MiB"
            )
        )
    return out
