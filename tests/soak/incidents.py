"""Undo generated incidents with new seeds, and compare each store with its twin."""

import tempfile
import time
from pathlib import Path

from tests.server.statements.undoing.test_incidents import check_exact, check_loud


def soak(seconds, seed):
    ends, count = time.monotonic() + seconds, 0
    while not count or time.monotonic() < ends:
        for check in (check_exact, check_loud):
            with tempfile.TemporaryDirectory() as folder:
                try:
                    check(seed + count, Path(folder), length=80)
                except Exception as e:
                    raise AssertionError(f"{check.__name__}({seed + count}, folder, length=80)") from e
        count += 1
    return f"{count} incidents of each kind"
