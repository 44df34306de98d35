"""Kill a process at every system call of a workload, then of further workloads until the time is over."""

from __future__ import annotations

import random
import time

from tests.openers import BOTH
from tests.server.engines.steps import HAS_STRACE, NO_STRACE, Steps


def soak(seconds: float, seed: int) -> str:
    if not HAS_STRACE:
        return f"NOTE: nothing was tried: {NO_STRACE}"
    rng = random.Random(seed)
    ends = time.monotonic() + seconds
    kills = whole = 0
    while not kills or time.monotonic() < ends:
        steps = Steps(BOTH[(seed + whole) % 2], rng.randrange(2**32), 24)
        print(f"{steps.open_folder.__name__}, seed {steps.seed}: {len(steps.kills)} system calls", flush=True)
        for kill in rng.sample(steps.kills, len(steps.kills)):
            if kills and time.monotonic() >= ends:
                break
            steps.kill(kill)
            kills += 1
        else:
            whole += 1
    return f"{kills} kills at system calls, {whole} workloads whole, 0 faults"
