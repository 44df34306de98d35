"""Plant random faults of mutmut in a copy of the checkout, and count those that the tests find.

    python -m tests.mutation FOLDER SEED COUNT

The first run in a folder records which test runs which statement. Later ones record only the folders of tests
that have changed. Take a new folder after a change of the product.
"""

import argparse
import json
import os
import random
import shutil
import subprocess
import sys
from pathlib import Path

from tests.mutation import faults, probes

ROOT = Path(__file__).parents[2]
SOURCES = [
    "kvql/cache/*.py",
    "server/kvql_server/catalog/caches.py",
    "server/kvql_server/executor/limits/eviction.py",
    "server/kvql_server/collections/*.py",
    *[
        f"server/kvql_server/frontends/redis/{name}.py"
        for name in ("algebra", "hashes", "lists", "picking", "ranges", "sets", "sorted_sets", "streams")
    ],
]
TESTS = [
    "tests/kvql/cache",
    "tests/kvql/test_cache.py",
    "tests/kvql/test_cache_programs.py",
    "tests/server/collections",
    "tests/server/executor/test_eviction.py",
    "tests/server/executor/test_quotas.py",
    "tests/server/statements/write/collections",
    "tests/golden/test_golden.py::test_in_a_folder[namespaces/eviction]",
    "tests/golden/test_golden.py::test_in_a_folder[statements/collections]",
    "tests/server/frontends/redis/test_costs.py::test_patterns_for_fields",
    *[
        f"tests/server/frontends/redis/test_{name}.py"
        for name in ("blocking", "collections", "constraints", "edges", "generated", "hashes", "scan", "short_road")
    ],
]
TOO_COSTLY = "test_full.py or test_django_serves or test_four_programs_churn"
"""These would almost double the time for a fault that survives."""


def copy_checkout(folder):
    """Copy the product once, so that the record stays true, and the tests each time."""
    part = "tests" if (folder / "kvql").exists() else "."
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", part]
    for name in subprocess.check_output(listing, cwd=ROOT, text=True).split("\0"):
        if (ROOT / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, folder / name)


def run_pytest(plugin):
    packages = os.pathsep.join(map(os.path.abspath, (".", "server", "shell")))
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "-p",
        f"tests.mutation.{plugin}",
        "-k",
        f"not ({TOO_COSTLY})",
        *TESTS,
    ]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": packages}, check=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("seed", type=int)
    parser.add_argument("count", type=int)
    parser.add_argument("--only", type=int, nargs="*", metavar="N", help="try only these faults of the sample")
    options = parser.parse_args()
    if not (options.folder / faults.ALL).exists() and any(options.folder.glob("*")):
        parser.error(f"{options.folder} is not empty: name a new folder")
    copy_checkout(options.folder)
    os.chdir(options.folder)
    paths = sorted(path for pattern in SOURCES for path in Path().glob(pattern))
    possible = faults.possible(paths)
    sample = enumerate(random.Random(options.seed).sample(possible, options.count))
    chosen = {number: fault for number, fault in sample if options.only is None or number in options.only}
    faults.SAMPLE.write_text(json.dumps(chosen))
    print(f"{len(chosen)} of {len(possible):,} possible faults", flush=True)
    with probes.inserted(paths):
        run_pytest("probes")
    if chosen:
        run_pytest("trials")


if __name__ == "__main__":
    main()
