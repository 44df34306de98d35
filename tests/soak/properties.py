"""Run the property tests with other examples than those that ``make test`` always takes."""

import random
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).parents[2]


def soak(seconds, seed):
    files = [path for path in sorted(ROOT.glob("tests/**/test_*.py")) if "@given(" in path.read_text("utf-8")]
    ends, chance, runs = time.monotonic() + seconds, random.Random(seed), 0
    while not runs or time.monotonic() < ends:
        options = ["-q", "-x", f"--hypothesis-seed={chance.randrange(2**32)}", str(chance.choice(files))]
        done = subprocess.run([sys.executable, "-m", "pytest", *options], cwd=ROOT, capture_output=True, text=True)
        assert not done.returncode, f"pytest {' '.join(options)}\n{done.stdout[-5000:]}"
        runs += 1
    return f"{runs} of {len(files)} files, each with a new seed"
