"""Check the two promises that KVQL makes to the users of earlier releases (``make check-release``).

data      the stores, backups, exports and pickles of every release open completely
examples  the examples in the last release's user docs still run, or have an upgrade step
"""

import argparse
import subprocess
import sys

from tests.release import examples
from tests.release.releases import ROOT, commits, tree_of

DATA_TESTS = (
    "tests/release/check_data.py",
    "tests/stores",
    "tests/server/engines/etcd/test_etcd_stores.py::test_an_old_store_opens_and_can_be_written",
    "tests/server/tools/continuous_backup/test_far_away.py::test_a_backup_of_format_1_is_restored_and_continued",
)


def main():
    parser = argparse.ArgumentParser(
        prog="python -m tests.release", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("part", nargs="?", choices=["data", "examples"], help="run only this part")
    parser.add_argument("-k", default="", metavar="EXPRESSION", help="run only the matching tests, as in pytest")
    options = parser.parse_args()

    trees = [tree_of(commit) for commit in commits().values()]
    problems = []
    if options.part != "examples":
        print("== the data of every release", flush=True)
        command = [*examples.PYTEST, *examples.IN_PARALLEL, "-k", options.k, *DATA_TESTS]
        if subprocess.run(command, cwd=ROOT).returncode:
            problems.append("Stored data must keep opening, without exceptions. See the failures above.")
    if options.part != "data":
        print("== the examples of the last release", flush=True)
        problems += examples.check(trees[-1], options.k)
    if problems:
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    main()
