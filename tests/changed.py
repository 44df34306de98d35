"""Usage: python -m tests.changed [BASE]    Print the tests for all that has changed since the commit BASE.

The default covers the last commit and the uncommitted changes. The folders of ``tests`` mirror the packages, and a test
of several packages is in a folder above them. So a changed module selects:

- the folder that mirrors its package, and the test files directly in each folder above that one
- every test file that is named after the module or its package, or that imports something with one of these two names

Only the last part of a name is compared, so the second rule survives moves and re-exports. It may also select the tests
of an unrelated module with the same name.
"""

import re
import subprocess
import sys
from functools import cache
from pathlib import PurePosixPath

from tests.checkout import ROOT

MIRRORS = {"kvql": "tests/kvql", "server/kvql_server": "tests/server", "shell/kvql_shell": "tests/shell"}
GOLDEN = "tests/golden/test_golden.py::test_in_a_folder"
"""Most statements are tested by golden scripts, so every change of the source runs them."""
OTHERS = {
    "grammar": ["tests/kvql/parser", "tests/kvql/printer", GOLDEN],
    "proto": ["tests/conformance", "tests/kvql/compiler", "tests/server/frontends/grpc"],
    ".ci": ["tests/project", "tests/tools/test_selection.py"],
    "tools": ["tests/tools"],
    "examples": ["tests/examples"],
    "bench": ["tests/docs/test_benchmarks.py", "tests/tools/test_survey.py"],
    "deploy": ["tests/docs/test_deploy.py"],
    "docs": ["tests/docs"],
    "README.md": ["tests/docs"],
    "CONTRIBUTING.md": ["tests/docs/test_documents.py"],
    "server/kvql_server/catalog": ["tests/rights"],
    "server/kvql_server/statements/admin": ["tests/rights"],
    "server/kvql_server/transaction": ["tests/isolation", "tests/rights"],
}
"""The tests for these files and folders that no name leads to."""
# This also finds the imports in programs that a test holds as strings.
_IMPORT = re.compile(r"^ *(?:from|import) (kvql[\w.]*)(?: import (\([^)]*\)|.*))?", re.MULTILINE)


def git(*arguments):
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True)
    if done.returncode:
        sys.exit(f"git {arguments[0]} failed: {done.stderr.strip()}")
    return done.stdout


def changed_files(base):
    tracked = git("diff", "--name-only", "--no-renames", "-z", base, "--")
    untracked = git("ls-files", "--others", "--exclude-standard", "-z")
    return [name for name in (tracked + untracked).split("\0") if name]


def _has_tests(folder):
    return any((ROOT / folder).rglob("test_*.py"))


def _directly_in(folder):
    return [path.relative_to(ROOT).as_posix() for path in (ROOT / folder).glob("test_*.py")]


def _in_or_above(folder):
    """Return a folder with tests. If it has none, return the test files that lie directly in the nearest one above."""
    if _has_tests(folder):
        return [str(folder)]
    return _directly_in(next(parent for parent in folder.parents if _has_tests(parent)))


@cache
def _test_sources():
    """Map each test file to its text."""
    paths = [path for path in (ROOT / "tests").rglob("test_*.py") if "node_modules" not in path.parts]
    return {path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8") for path in paths}


def _importers(helper):
    """Return the test files that import a module in ``tests``."""
    package = re.escape(".".join(helper.parent.parts))
    name = re.escape(helper.stem)
    pattern = re.compile(rf"{package}(?:\.| import (?:\([^)]*|.*))\b{name}\b")
    return [test for test, source in _test_sources().items() if pattern.search(source)]


@cache
def _subjects():
    """Map each test file to its own name and the names that it imports from the product."""
    subjects = {}
    for test, source in _test_sources().items():
        names = {PurePosixPath(test).stem.removeprefix("test_")}
        for module, imported in _IMPORT.findall(source):
            names.add(module.rpartition(".")[2])
            names.update(re.findall(r"\w+", imported))
        subjects[test] = names
    return subjects


def _tests_of_module(module, mirror):
    """Return the tests of a module, whose path is relative to the top-level package that ``mirror`` tests."""
    folder = mirror / module.parent
    own = [str(folder)] if _has_tests(folder) else []
    above = [test for parent in folder.parents for test in _directly_in(parent)]
    named = [test for test, names in _subjects().items() if names & {module.stem, module.parent.name}]
    return [*own, *above, *named, GOLDEN]


def tests_for(name):
    """Return the folders, files and tests that a changed file selects."""
    path = PurePosixPath(name)
    listed = [test for place, tests in OTHERS.items() if path.is_relative_to(place) for test in tests]
    for source, mirror in MIRRORS.items():
        if path.is_relative_to(source):
            return _tests_of_module(path.relative_to(source), mirror) + listed
    if path.parts[0] != "tests":
        return listed or ["tests/project"]
    if path.match("test_*.py"):
        return [name, *_importers(path)] if (ROOT / name).exists() else _importers(path)
    if len(path.parts) == 2:  # these helpers serve all tests, and running all of them is the job of `make test-all`
        return ["tests/tools", "tests/project", GOLDEN]
    return _in_or_above(path.parent) + _importers(path)


def select(names):
    """Return the arguments for pytest. None of them is contained in another, so that no test runs twice."""
    found = {test for name in names for test in tests_for(name)}
    prefixes = tuple(test + separator for test in found for separator in ("/", "::"))
    return sorted(test for test in found if not test.startswith(prefixes))


if __name__ == "__main__":
    print(*select(changed_files(sys.argv[1] if len(sys.argv) > 1 else "HEAD~")))
