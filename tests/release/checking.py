"""Put the programs of the last release beside today's code, run them, and judge each difference."""

import io
import json
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from tests.release.differences import Difference, accepted, complaints

ROOT = Path(__file__).parents[2]
SOURCE = ("kvql", "server", "shell", "grammar", "proto")
FIXTURES = ("tests", "tools", "Makefile", "pyproject.toml", "CONTRIBUTING.md")
INTERNAL = (
    "client", "compiler", "conftest", "parser", "printer", "transport", "values",
    "test_codec", "test_commands", "test_imports", "test_lazy_imports", "test_platforms", "test_twin",
)  # fmt: skip
"""The parts of ``tests/kvql`` that test no public names."""
EXAMPLES = tuple(f"tests/docs/test_documents.py::test_{kind}" for kind in ("syntax", "statements", "program"))
ONLY_CHANGED = "--only-changed"
ABOUT_THE_RELEASE = "tests/kvql/test_released.py::test_the_changelog_and_the_upgrade_notes_begin_with_this_version"


def last_release(upgrading):
    """Return the commit in the last row of the table of releases."""
    return re.findall(r"^\| [^|]*, commit ([0-9a-f]{8}) \|", upgrading, re.MULTILINE)[-1]


def newest_page():
    """Return the page for upgrading to today's code, which ``docs/upgrading.md`` lists first."""
    index = (ROOT / "docs/upgrading.md").read_text(encoding="utf-8")
    return ROOT / "docs" / re.findall(r"\]\((upgrading/[\d.]+\.md)\)", index)[0]


def git(*arguments):
    done = subprocess.run(["git", "-C", ROOT, *arguments], capture_output=True)
    if done.returncode:
        sys.exit(f"this check needs the whole git history: {done.stderr.decode().strip()}")
    return done.stdout


def api_tests(commit):
    paths = git("ls-tree", "--name-only", commit, "tests/kvql/").decode().split()
    return [path for path in paths if Path(path).stem not in INTERNAL]


def affected(files, changed):
    """Return the tests among ``files`` that have changed, or that have a changed helper or sample in their folder."""
    tests = [name for name in files if Path(name).match("test_*.py")]
    helpers = [name for name in files if name in changed and name not in tests]
    folders = {folder for name in helpers for folder in Path(name).parents}
    return [name for name in tests if name in changed or Path(name).parent in folders]


def changed_api_tests(commit):
    files = git("ls-tree", "-r", "--name-only", commit, *api_tests(commit)).decode().splitlines()
    changed = git("diff", "--name-only", "--no-renames", commit, "--", "tests/kvql").decode().splitlines()
    return affected(files, changed)


def assemble(commit, folder):
    for name in SOURCE:
        (folder / name).symlink_to(ROOT / name)
    for name in FIXTURES:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("node_modules", "__pycache__"))
        else:
            shutil.copy(ROOT / name, folder / name)
    scripts = git("ls-tree", "-d", "--name-only", commit, "tests/golden/").decode().split()
    for path in [*(folder / "tests/golden").iterdir(), *(folder / name for name in api_tests(commit))]:
        if path.is_dir():
            shutil.rmtree(path)
    archive = git("archive", commit, "README.md", "docs", "examples", *scripts, *api_tests(commit))
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        files.extractall(folder)


def run(commit, folder, arguments):
    """Return the number of tests that ran, and the differences that they found."""
    report = folder / "report.xml"
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "--continue-on-collection-errors"]
    command += ["--max-worker-restart=0", f"--junitxml={report}", "-o", "junit_family=legacy"]
    command += [
        "tests/release/transcripts.py",
        *EXAMPLES,
        *(changed_api_tests(commit) if ONLY_CHANGED in arguments else api_tests(commit)),
        "--deselect",
        ABOUT_THE_RELEASE,
        *(argument for argument in arguments if argument != ONLY_CHANGED),
    ]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True)
    if done.returncode not in (0, 1):
        sys.exit(f"pytest could not run the release's tests:\n{done.stdout[-3000:]}{done.stderr[-3000:]}")
    cases = list(ElementTree.parse(report).iter("testcase"))
    differences = []
    for case in cases:
        for recorded in case.iterfind("properties/property[@name='difference']"):
            differences.append(Difference(*json.loads(recorded.get("value"))))
        for failure in (*case.iter("failure"), *case.iter("error")):
            differences.append(Difference(case.get("file", case.get("name")), case.get("name"), failure.text))
    return len(cases), differences


def main(arguments):
    commit = last_release((ROOT / "docs/upgrading.md").read_text(encoding="utf-8"))
    upgrading = newest_page().read_text(encoding="utf-8")
    with tempfile.TemporaryDirectory() as folder:
        assemble(commit, Path(folder))
        count, differences = run(commit, Path(folder), arguments)
    is_whole = not {"-k", "-m"} & set(arguments)
    found = complaints(differences, accepted(), upgrading, is_whole=is_whole)
    for complaint in found:
        print(complaint, end="\n\n")
    print(f"release {commit}: {count} programs, {len(differences)} differences, {len(found)} complaints")
    return 1 if found else 0
