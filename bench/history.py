"""ROW=history: the memory that an hour of history needs in etcd and ``:memory:``.

The test sets the clock forward, so that an hour of updates does not take an hour.
"""

from __future__ import annotations

import json
import subprocess
import sys

from bench.measure import Figure

RATE = 1_000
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
    """Measure an hour of updates of 8-byte integers without a limit, and then with the default limit."""
    grown, changes, said, _ = _update(RATE, RATE * 3600, UNBOUNDED)
    bounded, _, _, reach = _update(RATE, RATE * 3600, DEFAULT)
    return [
        Figure(f"an hour at {RATE:,} updates a second, without a limit", grown / 2**20, "MiB"),
        Figure("… one change, as `status` counts it", said / changes, "B"),
        Figure("the same with the default limit of 64 MiB", bounded / 2**20, "MiB"),
        Figure("… how far the history then reaches", reach, "s"),
    ]
