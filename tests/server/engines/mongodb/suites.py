"""Run the suites of other folders on a store in MongoDB. CI runs a part of their cases, and this soak runs all."""

from __future__ import annotations

import os
import re
import subprocess
import sys

from tests.repetitions import IN_SOAK, VARIABLE
from tools import shards


def sample(cases, step):
    return [*cases] if IN_SOAK else [*cases][::step]


def comparable(transcript: str) -> str:
    """Remove from a transcript what the engine decides: push-down, the bytes of indexes."""
    text = re.sub(r"-+", "-", re.sub(" +", " ", re.sub(r"; the shards [^|\n]*", " ", transcript)))
    return re.sub(r" ?\n ?", "\n", re.sub(r"bytes \| NULL \| \d+", "bytes", text))


def soak(seconds: float, seed: int) -> str:
    if not shards.is_installed():
        return f"SKIPPED: {shards.MISSING}"
    folders = [
        "tests/golden",
        "tests/conformance",
        *(f"tests/server/engines/mongodb/test_{name}.py" for name in ("conformance", "rights", "large")),
    ]
    command = [sys.executable, "-m", "pytest", "-q", "-o", "faulthandler_timeout=0", "-k", "mongodb", *folders]
    done = subprocess.run(command, env={**os.environ, VARIABLE: "1"}, capture_output=True, text=True, check=False)
    assert not done.returncode, done.stdout
    return done.stdout.splitlines()[-1]
