"""Choose by recorded times which tests ``make test`` leaves to the long ones, and list them in ``costly.txt``.

``make costly`` runs all cases that have no mark ``long`` of their own, and then this module. A new test is quick until
then, unless its whole file is listed.
"""

import sys

from tests import timing
from tests.checkout import ROOT

LIST = ROOT / "tests/costly.txt"
HEAD = "# Written by `make costly`: the files and tests that `make test` leaves to `make test-long`.\n"
TEST_MEAN_S = 0.07
"""A test is costly if its cases take more CPU seconds than this, on average."""
FILE_MEAN_S = 0.12
"""The same for a whole file. Its cheap tests would otherwise pay for the fixtures that the costly ones have made."""
ALWAYS_QUICK = "tests/golden/test_golden.py::test_in_a_folder"
"""This test runs each kind of statement, so it reaches the packages that have no cheap tests of their own."""


def listed():
    return {line for line in LIST.read_text(encoding="utf-8").splitlines() if not line.startswith("#")}


def _below(cases, level, mean_s):
    groups = timing.grouped(cases, level).values()
    return [case for group in groups if timing.cpu_of(group) <= mean_s * len(group) for case in group]


def quick_cases(cases):
    """Yield the cases that stay quick. Each folder keeps at least its cheapest test."""
    yield from (case for case in cases if case.test == ALWAYS_QUICK)
    for in_folder in timing.grouped(cases, "folder").values():
        in_cheap_files = _below(in_folder, "file", FILE_MEAN_S)
        cheap = _below(in_cheap_files, "test", TEST_MEAN_S)
        yield from cheap or min(timing.grouped(in_folder, "test").values(), key=timing.cpu_of)


def choose(cases, files):
    """Return the files without a quick case, and the costly tests of the other files."""
    quick = list(quick_cases(cases))
    quick_files = {case.file for case in quick}
    tests = {case.test for case in cases if case.file in quick_files}
    return sorted((set(files) - quick_files) | (tests - {case.test for case in quick}))


def files_of_tests():
    paths = (ROOT / "tests").rglob("test_*.py")
    return [path.relative_to(ROOT).as_posix() for path in paths if "node_modules" not in path.parts]


if __name__ == "__main__":
    names = choose(timing.read(sys.argv[1]), files_of_tests())
    LIST.write_text(HEAD + "".join(f"{name}\n" for name in names), encoding="utf-8")
