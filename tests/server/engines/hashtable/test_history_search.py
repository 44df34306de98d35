"""Kill a real process at some of its system calls, and check the order of the calls.

``make soak ONLY=steps`` kills it at every call.
"""

from __future__ import annotations

import random
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.folders import Opener
from tests.openers import both_ways, seeds
from tests.repetitions import enough
from tests.server.engines.steps import HAS_STRACE, NO_STRACE, ROOT, STRACE, Steps, calls, sample

pytestmark = [pytest.mark.long, pytest.mark.skipif(not HAS_STRACE, reason=NO_STRACE)]


@pytest.mark.guarantee("durability")
@seeds(enough(1, soak=2), quick=0)
def test_kills_at_random_system_calls(open_folder: Opener, seed: int) -> None:
    rng = random.Random(seed)
    steps = Steps(open_folder, 1, 24)
    chosen = sample(steps.kills, 10, rng)
    assert len(steps.kills) > 100 and {kill.call for kill in chosen} >= {"pwrite64", "fdatasync", "fsync"}
    reached = [steps.kill(kill) for kill in chosen]
    print(f"{len(chosen)} of {len(steps.kills)} system calls, recovered at revisions {sorted(set(reached))}")


@pytest.mark.guarantee("durability")
@both_ways
def test_the_order_of_the_system_calls(open_folder: Opener, tmp_path: Path) -> None:
    """Data must be synced before it is confirmed, and a name before anything depends on it."""
    store = tmp_path / "store"
    trace = tmp_path / "trace"
    subprocess.run(
        [
            *STRACE,
            "-y",
            "-o",
            str(trace),
            "-e",
            f"trace={calls()},write",
            sys.executable,
            "-m",
            "tests.server.engines.step_writer",
            open_folder.__name__,
            str(store),
            "1",
            "24",
        ],
        check=True,
        cwd=ROOT,
        stdout=subprocess.DEVNULL,
        timeout=300,
    )
    written: set[str] = set()
    names = confirmed = 0
    for line in trace.read_text().splitlines():
        found = re.match(r"\d+ +(\w+)\((?:(\d+)<([^>]*)>)?", line)
        if found is None:
            continue
        call, descriptor, path = found.groups()
        # no opening reads HISTORY, the spare copy of MANIFEST
        if call == "pwrite64" and not path.endswith(("LOCK", "SHARED", "HISTORY")):
            written.add(path)
        elif call in ("fdatasync", "fsync"):
            written.discard(path)
            names = 0 if path == str(store) else names
        elif call.startswith("rename"):
            assert not any(path.endswith(".tmp") for path in written), f"renamed before it was synced: {line}"
            names += 1
        elif call.startswith("unlink"):
            assert not names, f"removed before the new names are durable: {line}"
        elif call == "write" and descriptor == "1":
            assert not written and not names, f"confirmed too early: {line}, {written} not synced, {names} names not"
            confirmed += 1
    assert confirmed > 5
