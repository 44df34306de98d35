"""Try every disk state after crashes of a workload in each sync mode, and crash every recovery at each of its calls."""

from __future__ import annotations

import random
import time

from tests.folders import as_server
from tests.openers import ALL
from tests.server.engines.powerloss import Counts, explore
from tests.server.engines.workload import MODES


def soak(seconds: float, seed: int) -> str:
    rng = random.Random(seed)
    ends = time.monotonic() + seconds
    counts: list[Counts] = []
    while not counts or time.monotonic() < ends:
        # a whole long workload takes minutes; if there is less time, try a part of a short one
        steps = rng.choice((24, 40, 40, 60)) if seconds >= 60 else 24
        for mode in (*MODES, None):
            workload = rng.randrange(2**32)
            open_folder = ALL[(seed + len(counts)) % len(ALL)]
            busy = open_folder is as_server and rng.random() < 0.5
            counts.append(explore(open_folder, workload, mode, steps, whole=seconds >= 60, busy=busy, ends=ends))
            print(open_folder.__name__, "with a busy worker" if busy else "alone", end=", ")
            print(f"seed {workload}, {steps} steps, sync {mode or 'of all kinds'}: {counts[-1]}", flush=True)
            if time.monotonic() >= ends:
                break
    states, openings = sum(each.all_states for each in counts), sum(each.openings for each in counts)
    return f"{len(counts)} workloads, {states:,} disk states, {openings:,} openings, 0 faults"
