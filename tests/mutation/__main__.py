"""Plant random faults in a temporary copy of the checkout, and report those that no test finds.

    python -m tests.mutation kvql_shell.scripts.preview
    python -m tests.mutation --changed main

The tests first run once, to record which statements each of them reaches. For each fault, only the tests that reach it
run again. The exit code is 1 unless every fault was found.
"""

import argparse
import importlib.util
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
from contextlib import chdir
from pathlib import Path

import pytest

from tests import changed
from tests.checkout import ROOT
from tests.mutation import faults, probes, targets


def parse_arguments():
    parser = argparse.ArgumentParser(
        "python -m tests.mutation", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("modules", nargs="*", metavar="MODULE", help="a module or package, by path or dotted name")
    parser.add_argument(
        "--changed", nargs="?", const="HEAD~", metavar="BASE", help="use the lines changed since BASE (default: HEAD~)"
    )
    parser.add_argument("--conditions", action="store_true", help="only weaken conditions; this doesn't need mutmut")
    parser.add_argument("--tests", nargs="+", metavar="TEST", help="default: the tests that `make test-changed` runs")
    parser.add_argument("--count", type=int, default=60, help="the size of the sample (default: 60)")
    parser.add_argument("--seed", type=int, default=0, help="chooses the sample (default: 0)")
    parser.add_argument("--only", type=int, nargs="+", metavar="N", help="try only these faults of the sample")
    options = parser.parse_args()
    if not (options.modules or options.changed):
        parser.error("name a module, or pass --changed")
    if options.count < 1:
        parser.error("--count must be at least 1")
    return options


def copy_checkout(folder):
    for name in changed.git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0"):
        if (ROOT / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, folder / name)


def run_pytest(plugin, tests):
    """Run tests against the copy in the current folder, and return pytest's exit code."""
    packages = os.pathsep.join(map(os.path.abspath, (".", "server", "shell")))
    environment = os.environ | {"PYTHONPATH": packages}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    command = [sys.executable, "-m", "pytest", "-q", "--tb=line", "-p", f"tests.mutation.{plugin}", *tests]
    return subprocess.run(command, env=environment).returncode


def try_faults(lines, options):
    """Plant a sample of faults in the copy in the current folder, and return the exit code."""
    possible = faults.possible(lines, only_conditions=options.conditions)
    sample = dict(enumerate(random.Random(options.seed).sample(possible, min(options.count, len(possible)))))
    if unknown := set(options.only or ()) - sample.keys():
        sys.exit(f"the sample has no fault number {min(unknown)}")
    chosen = {number: sample[number] for number in options.only or sample}
    print(f"trying {len(chosen)} of {len(possible):,} possible faults", flush=True)
    if not chosen:
        return 0
    faults.SAMPLE.write_text(json.dumps(chosen))
    paths = sorted({fault.path for fault in chosen.values()})
    tests = options.tests or changed.select(paths)
    with probes.inserted(map(Path, paths)):
        code = run_pytest("probes", tests)
    if code == pytest.ExitCode.TESTS_FAILED:
        print("the tests above fail without a fault, so they are left out", flush=True)
    elif code != pytest.ExitCode.OK:
        return code
    return run_pytest("trials", tests)


def main():
    options = parse_arguments()
    lines = targets.choose(options.modules, options.changed)
    if not options.conditions and importlib.util.find_spec("mutmut") is None:
        sys.exit(f"mutmut is not installed; run: {sys.executable} -m pip install mutmut==3.10.0")
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        copy_checkout(Path(folder))
        return try_faults(lines, options)


if __name__ == "__main__":
    sys.exit(main())
