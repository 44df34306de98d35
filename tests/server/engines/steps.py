"""Kill a process at every system call that changes a store's folder, on a real disk.

strace sends SIGKILL as the process enters its Nth call of a kind. The process prints each revision as it is confirmed.
Afterwards the store is opened: it must have the state of one revision, and all confirmed commits.
"""

from __future__ import annotations

import logging
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import Final, NamedTuple

import pytest
from kvql_server.engines.base import Put, Transaction
from kvql_server.system.clock import ManualClock

from tests.checkout import ROOT
from tests.folders import Opener
from tests.hash_tables import step
from tests.server.engines.powerloss import Violation
from tests.server.engines.step_writer import branches
from tests.server.engines.workload import States, picture, which

CALLS: Final = "pwrite64,fdatasync,fsync,fallocate,ftruncate,rename,renameat,renameat2,unlink,unlinkat"
# --seccomp-bpf would be faster, but strace then does not inject signals
STRACE: Final = ("strace", "-f", "-q", "-s", "0")
HAS_STRACE: Final = shutil.which("strace") is not None
NO_STRACE: Final = "strace is not installed (apt-get install strace): no call of the system can be made to fail"


class Kill(NamedTuple):
    call: str
    number: int


class Steps:
    """A workload with this seed, and all system calls at which it can be killed."""

    def __init__(self, open_folder: Opener, seed: int, steps: int) -> None:
        self.open_folder = open_folder
        self.seed = seed
        self.steps = steps
        self.branches: list[States] = branches(open_folder, seed, "always", steps)
        self.kills = self._count()

    def _writer(self, folder: Path) -> list[str]:
        arguments = [self.open_folder.__name__, str(folder), str(self.seed), str(self.steps)]
        return [sys.executable, "-m", "tests.server.engines.step_writer", *arguments]

    def _count(self) -> list[Kill]:
        """Trace a whole run, and list the calls that it makes."""
        with tempfile.TemporaryDirectory(prefix="kvql-steps-") as name:
            trace = Path(name) / "trace"
            subprocess.run(
                [*STRACE, "-o", str(trace), "-e", f"trace={calls()}", *self._writer(Path(name) / "store")],
                check=True,
                cwd=ROOT,
                stdout=subprocess.DEVNULL,
                timeout=300,
            )
            counts = Counter(re.findall(r"^\d+ +(\w+)\(", trace.read_text(), re.MULTILINE))
        return [Kill(call, number + 1) for call, count in sorted(counts.items()) for number in range(count)]

    def kill(self, kill: Kill) -> int:
        """Run the workload, kill it at this call, and open the store. Return its revision, or raise
        :class:`Violation`."""
        with tempfile.TemporaryDirectory(prefix="kvql-steps-") as name, pytest.MonkeyPatch.context() as patch:
            patch.setattr(logging.root.manager, "disable", logging.CRITICAL)
            folder = Path(name) / "store"
            done = subprocess.run(
                [
                    *STRACE,
                    "-o",
                    "/dev/null",
                    "-e",
                    f"trace={kill.call}",
                    "-e",
                    f"inject={kill.call}:signal=KILL:when={kill.number}",
                    *self._writer(folder),
                ],
                check=False,
                cwd=ROOT,
                capture_output=True,
                timeout=300,
            )
            where = f"{self.open_folder.__name__}, seed {self.seed}, killed at {kill.call} {kill.number}"
            if done.returncode not in (-signal.SIGKILL, 128 + signal.SIGKILL):
                raise Violation(f"{where}: it did not die of that, but with {done.returncode}: {done.stderr[-500:]!r}")
            printed = done.stdout.decode().splitlines()
            branch, floor = map(int, printed[-1].split()) if printed else (0, 0)
            try:
                return self._recover(folder, branch, floor)
            except AssertionError as e:
                raise Violation(f"{where}, {floor} of opening {branch} was confirmed: {e}") from e

    def _recover(self, folder: Path, branch: int, floor: int) -> int:
        engine = self.open_folder(folder, clock=ManualClock())
        revision, found = engine.status()["revision"], picture(engine)
        # the process may have died in its next opening, before it could print anything
        possible = [which(states, found, revision) for states in self.branches[branch : branch + 2]]
        assert revision in possible, f"revision {revision} has pairs that it never had"
        assert revision >= floor, f"only revision {revision} was recovered"
        (later,) = step(engine.commit_many([Transaction((), [Put("a", "life goes on", 1)])]))
        engine.sync(later)
        after = picture(engine)
        engine.close_now()
        again = self.open_folder(folder, clock=ManualClock())
        assert picture(again) == after, "a commit after the recovery was lost"
        again.close_now()
        return int(revision)


def calls() -> str:
    """Return the calls in strace's syntax. The ``?`` accepts calls that a platform does not have."""
    return ",".join(f"?{call}" for call in CALLS.split(","))


def sample(kills: list[Kill], count: int, rng: random.Random) -> list[Kill]:
    """Choose at random, but at least one of each kind of call."""
    first = {kill.call: kill for kill in rng.sample(kills, len(kills))}
    rest = [kill for kill in kills if kill not in first.values()]
    return [*first.values(), *rng.sample(rest, min(max(count - len(first), 0), len(rest)))]
