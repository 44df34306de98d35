"""Kill a real server at random system calls while four clients write."""

from __future__ import annotations

import contextlib
import random
import shutil
import subprocess
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import Final

import kvql
from tests.server.engines.steps import HAS_STRACE, NO_STRACE, STRACE
from tools.soak_kill import Soak

CALLS: Final = {"pwrite64": 120, "fdatasync": 120, "fsync": 6, "rename": 5, "unlink": 4, "ftruncate": 4, "fallocate": 4}
"""For each system call, the highest number at which a thread is killed. Checkpoint threads make only a few calls."""
LIFE_S: Final = 2.0


class Steps(Soak):
    """Runs the server under strace in each round, and checks the store with a server that is not killed."""

    def __init__(self, folder: Path, rng: random.Random) -> None:
        super().__init__(folder, rng)
        self.died: Counter[str] = Counter()
        self.call = ""

    def start(self) -> None:
        # a server under strace may die before it answers, so check with another one first
        self.prefix = []
        super().start()
        with contextlib.closing(self.connect("main")):
            self.judge()
        self.kill()
        self.call, last = self.rng.choice(list(CALLS.items()))
        number = self.rng.randint(1, last)
        self.prefix = [
            *STRACE,
            "-D",
            "-o",
            "/dev/null",
            "-e",
            f"trace={self.call}",
            "-e",
            f"inject={self.call}:signal=KILL:when={number}",
        ]
        with contextlib.suppress(SystemExit):
            super().start()
            return
        self.died[f"{self.call} at the start"] += 1
        self.prefix = []
        super().start()

    def let_live(self) -> None:
        assert self.process is not None
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(LIFE_S)
            self.died[self.call] += 1


def soak(seconds: float, seed: int) -> str:
    if not HAS_STRACE:
        return f"NOTE: nothing was tried: {NO_STRACE}"
    folder = Path(tempfile.mkdtemp(prefix="kvql-soak-"))
    steps = Steps(folder, random.Random(seed))
    steps.prepare()
    ends, rounds = time.monotonic() + seconds, 0
    while not rounds or time.monotonic() < ends:
        rounds += 1
        try:
            steps.round(rounds)
        except kvql.Error:
            # it died before all clients had written; a server without strace must not do that
            if not steps.prefix:
                raise
            steps.died[f"{steps.call} before anybody wrote"] += 1
        assert not steps.faults, f"{steps.faults}; the folder is kept: {folder}"
    shutil.rmtree(folder)
    died = ", ".join(f"{call} {count}" for call, count in sorted(steps.died.items()))
    return f"{rounds} rounds, killed at: {died}; {steps.writes} confirmed writes, 0 faults"
