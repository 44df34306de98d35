"""Usage: python -m tests.changed [BASE]    Print the tests for all that has changed since the commit BASE.

The default covers the last commit and the uncommitted changes. The folders of ``tests`` mirror the packages, so a
changed module selects the folder of its package.
"""

import subprocess
import sys
from pathlib import PurePosixPath

from tests.checkout import ROOT

MIRRORS = {"kvql": "tests/kvql", "server/kvql_server": "tests/server", "shell/kvql_shell": "tests/shell"}
GOLDEN = "tests/golden/test_golden.py::test_in_a_folder"
"""Most statements are tested by golden scripts, so every change of the source runs them."""
OTHERS = {
    "grammar": ["tests/kvql/parser", "tests/kvql/printer", GOLDEN],
    "proto": ["tests/conformance", "tests/kvql/compiler", "tests/server/frontends/grpc"],
    "tools": ["tests/tools"],
    "examples": ["tests/examples"],
    "bench": ["tests/docs/test_benchmarks.py"],
    "deploy": ["tests/docs/test_deploy.py"],
    "docs": ["tests/docs"],
    "README.md": ["tests/docs"],
    "CONTRIBUTING.md": ["tests/docs/test_documents.py"],
}


def _git(*arguments):
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True)
    if done.returncode:
        sys.exit(f"git {arguments[0]} failed: {done.stderr.strip()}")
    return [name for name in done.stdout.split("\0") if name]


def changed_files(base):
    tracked = _git("diff", "--name-only", "--no-renames", "-z", base, "--")
    return tracked + _git("ls-files", "--others", "--exclude-standard", "-z")


def _has_tests(folder):
    return any((ROOT / folder).rglob("test_*.py"))


def _in_or_above(folder):
    """Return a folder with tests. If it has none, return the test files that lie directly in the nearest one above."""
    if _has_tests(folder):
        return [str(folder)]
    nearest = next(parent for parent in folder.parents if _has_tests(parent))
    return [path.relative_to(ROOT).as_posix() for path in (ROOT / nearest).glob("test_*.py")]


def tests_for(name):
    """Return the folders, files and tests that a changed file selects."""
    path = PurePosixPath(name)
    for source, mirror in MIRRORS.items():
        if path.is_relative_to(source):
            return [*_in_or_above(mirror / path.parent.relative_to(source)), GOLDEN]
    if path.parts[0] != "tests":
        return OTHERS.get(path.parts[0], ["tests/project"])
    if path.match("test_*.py"):
        return [name] if (ROOT / name).exists() else []
    if len(path.parts) == 2:  # these helpers serve all tests, and running all of them is the job of `make test-all`
        return ["tests/tools", "tests/project", GOLDEN]
    return _in_or_above(path.parent)


def select(names):
    """Return the arguments for pytest. None of them is contained in another, so that no test runs twice."""
    found = {test for name in names for test in tests_for(name)}
    prefixes = tuple(test + separator for test in found for separator in ("/", "::"))
    return sorted(test for test in found if not test.startswith(prefixes))


if __name__ == "__main__":
    print(*select(changed_files(sys.argv[1] if len(sys.argv) > 1 else "HEAD~")))
