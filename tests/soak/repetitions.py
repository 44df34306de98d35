"""Run the tests that call ``enough`` with all their seeds and rounds, one file after the other."""

import os
import random
import subprocess
import sys
import time

from tests.checkout import ROOT
from tests.repetitions import VARIABLE


def soak(seconds, seed):
    paths = [path for path in sorted(ROOT.glob("tests/**/test_*.py")) if "node_modules" not in path.parts]
    files = [path.relative_to(ROOT).as_posix() for path in paths if "import enough" in path.read_text("utf-8")]
    random.Random(seed).shuffle(files)
    ends = time.monotonic() + seconds
    runs = 0
    for name in files:
        command = [sys.executable, "-m", "pytest", "-q", "-x", "-n", "2", name]
        done = subprocess.run(command, cwd=ROOT, env={**os.environ, VARIABLE: "1"}, capture_output=True, text=True)
        assert not done.returncode, f"{VARIABLE}=1 pytest {name}\n{done.stdout[-5000:]}"
        runs += 1
        if time.monotonic() > ends:
            break
    return f"{runs} of {len(files)} files, with all their repetitions"
