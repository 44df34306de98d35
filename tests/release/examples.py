"""Run the examples in the last release's user docs against the current code.

The release's own tests in ``tests/docs`` know how to run each of its pages. This module copies the checkout, replaces
its pages and those tests with the release's, and runs the tests there. Editing today's manual therefore can't hide a
break. ``exceptions.toml`` lists the examples that were broken on purpose.
"""

import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.release.releases import ROOT, commits

EXCEPTIONS = Path(__file__).with_name("exceptions.toml")
PYTEST = (sys.executable, "-m", "pytest", "-q", "-rfEs", "--tb=short", "-p", "no:cacheprovider")
IN_PARALLEL = ("-n", "3", "--max-worker-restart", "0")

FROM_RELEASE = ("README.md", "docs", "examples", "deploy", "tests/docs", "tests/examples")
CURRENT_TESTS = ()
"""Test files to take from the checkout instead, because the release's version uses a private name that has changed."""

TESTS = (
    "tests/docs/test_agents_page.py",
    "tests/docs/test_application_undo.py",
    "tests/docs/test_consoles.py",
    "tests/docs/test_documents.py::test_program",
    "tests/docs/test_documents.py::test_session",
    "tests/docs/test_documents.py::test_statements",
    "tests/docs/test_documents.py::test_syntax",
    "tests/docs/test_documents.py::test_the_tasks_of_operations_work_on_a_server",
    "tests/docs/test_documents.py::test_the_tour_of_the_readme_works_as_typed",
    "tests/docs/test_json_guide.py::test_each_task_gives_what_jq_gives",
    "tests/docs/test_locks_page.py::test_the_transactions_end_as_shown",
    "tests/docs/test_moving.py",
    "tests/docs/test_production.py::test_the_page_leads_to_a_restored_store",
    "tests/docs/test_redis_page.py::test_the_page_works_as_printed",
    "tests/docs/test_results.py",
    "tests/docs/test_server_page.py",
    "tests/docs/test_settings_guide.py::test_the_guide_works_as_printed",
    "tests/docs/test_settings_page.py::test_the_example_is_accepted",
    "tests/docs/test_sharded_cache.py",
    "tests/docs/test_tutorial.py",
    "tests/docs/test_undo_page.py",
    "tests/examples/test_shop_page.py",
    "tests/release/check_function_examples.py",
)
"""The tests that run examples. The others in ``tests/docs`` compare the manual with the source of the same commit."""
_NOT_FOR_USERS = "not docs/internals and not CONTRIBUTING"


class BrokenExample(NamedTuple):
    """An entry in ``exceptions.toml``, which describes the fields."""

    test: str
    file: str
    old: str
    new: str
    step: str


def read_exceptions():
    entries = tomllib.loads(EXCEPTIONS.read_text("utf-8")).get("exception", [])
    return [BrokenExample(**entry) for entry in entries]


def missing_steps(exceptions, changelog, last_release):
    """Return a message for each exception whose step isn't among the upgrade steps since the last release."""
    newer = re.split(rf"^## {re.escape(last_release)}$", changelog, flags=re.MULTILINE)[0]
    sections = re.findall(r"^### Upgrade steps\n(.*?)(?=^#{2,3} |\Z)", newer, re.MULTILINE | re.DOTALL)
    steps = " ".join("".join(sections).split())
    problems = []
    for exception in exceptions:
        step = " ".join(exception.step.split())
        if not step or step not in steps:
            problems.append(f'CHANGELOG.md has no entry under "Upgrade steps" since {last_release} with: {step!r}')
    return problems


def check(release, keywords=""):
    """Run the examples in a release's tree, and return the problems. ``keywords`` is pytest's ``-k`` expression."""
    exceptions = read_exceptions()
    *_, last_release = commits()
    problems = missing_steps(exceptions, (ROOT / "CHANGELOG.md").read_text("utf-8"), last_release)
    selection = f"{_NOT_FOR_USERS} and ({keywords})" if keywords else _NOT_FOR_USERS
    with tempfile.TemporaryDirectory() as folder:
        tree = Path(folder)
        _combine(release, tree)
        problems += run_examples(tree, [*IN_PARALLEL, "-k", selection, *TESTS], exceptions)
    return problems


def _combine(release, tree):
    """Fill a folder with the checkout's code and the release's docs."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=ROOT, encoding="utf-8").split("\0")
    for name in names:
        is_replaced = any(Path(name).is_relative_to(part) for part in FROM_RELEASE)
        if (ROOT / name).is_file() and not is_replaced:
            (tree / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, tree / name)
    for name in FROM_RELEASE:
        copy = shutil.copytree if (release / name).is_dir() else shutil.copy2
        copy(release / name, tree / name)
    for name in CURRENT_TESTS:
        shutil.copy2(ROOT / name, tree / name)
    (tree / ".venv").symlink_to(sys.prefix)


def run_examples(tree, arguments, exceptions):
    """Run pytest in a tree with every exception applied, check that each one is needed, and return the problems."""
    originals = {one.file: (tree / one.file).read_text("utf-8") for one in exceptions}
    unclear = [one for one in exceptions if originals[one.file].count(one.old) != 1]
    if unclear:
        return [f"{EXCEPTIONS.name}: {one.old!r} must occur exactly once in {one.file}" for one in unclear]

    _apply(tree, originals, exceptions)
    if subprocess.run([*PYTEST, *arguments], cwd=tree).returncode:
        return [f"An example of the last release fails. Fix the code, or list the example in {EXCEPTIONS}."]

    problems = []
    for exception in exceptions:
        print(f"checking the exception for {exception.old!r} in {exception.file}", flush=True)
        _apply(tree, originals, [other for other in exceptions if other is not exception])
        done = subprocess.run([*PYTEST, exception.test], cwd=tree, capture_output=True, text=True)
        if done.returncode == pytest.ExitCode.OK:
            problems.append(
                f"{EXCEPTIONS.name}: {exception.test} doesn't fail with {exception.old!r}, so delete the exception "
                f"unless the test was skipped:\n{done.stdout}"
            )
        elif done.returncode != pytest.ExitCode.TESTS_FAILED:
            problems.append(f"{EXCEPTIONS.name}: can't run {exception.test}:\n{done.stdout}{done.stderr}")
    return problems


def _apply(tree, originals, exceptions):
    """Write the original text of each file, with the edits of the given exceptions."""
    texts = dict(originals)
    for exception in exceptions:
        texts[exception.file] = texts[exception.file].replace(exception.old, exception.new)
    for name, text in texts.items():
        (tree / name).write_text(text, "utf-8")
