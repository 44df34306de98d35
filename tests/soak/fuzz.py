"""Run ``make fuzz`` with ever new seeds."""

import time

from tests.fuzz import driver


def soak(seconds, seed):
    ends, cases = time.monotonic() + seconds, 0
    while not cases or time.monotonic() < ends:
        tally = driver.run(1000, seed)
        assert not tally.failures, "\n".join(tally.failures)
        cases, seed = cases + tally.cases, seed + 1
    return f"{cases:,} cases"
