"""Run golden scripts in folders, and print the name of each with its differences. It needs no pytest.

Usage: ``python -m tests.windows.golden [N]`` runs every N-th script of those that need no server, or all of them.
"""

from __future__ import annotations

import difflib
import sys
import tempfile
import traceback
import warnings

import kvql
from tests.golden import harness


def differences(script: harness.Script) -> list[str]:
    with tempfile.TemporaryDirectory() as folder:
        blocks = harness.through_api(script, lambda _: kvql.connect(folder, autocommit=True))
    return list(difflib.unified_diff(script.expected().split("\n"), harness.transcript(blocks).split("\n")))


def main(step: int = 1) -> bool:
    sys.stdout.reconfigure(encoding="utf-8")
    warnings.simplefilter("ignore", kvql.ResultWarning)
    scripts = [script for script in map(harness.read, harness.scripts()) if not script.server][::step]
    passed = 0
    for script in scripts:
        try:
            lines = differences(script)
        except Exception:  # noqa: BLE001 - it counts as a difference, and the other scripts still run
            lines = traceback.format_exc().splitlines()
        print(f"{script.path.parent.name}/{script.path.stem}", *lines, sep="\n", flush=True)
        passed += not lines
    print(f"{passed} of {len(scripts)} scripts passed on {sys.platform}")
    return passed == len(scripts)


if __name__ == "__main__":
    sys.exit(0 if main(*map(int, sys.argv[1:])) else 1)
