"""Run the release's tests of the Python API that were edited or removed since, because an edit can hide a break."""

import ast
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from tests.release.differences import Difference
from tests.release.releases import ROOT, content

_SOURCE = ("kvql", "server", "shell", "grammar", "proto", "tools")
_INTERNAL = (
    "client", "compiler", "conftest", "parser", "printer", "transport", "values", "__pycache__",
    "test_codec", "test_commands", "test_imports", "test_lazy_imports", "test_platforms", "test_twin",
)  # fmt: skip
"""The parts of ``tests/kvql`` that test no public names."""
_ABOUT_THE_RELEASE = "tests/kvql/test_released.py::test_the_changelog_and_the_upgrade_notes_begin_with_this_version"
_RETIRED_MARK = re.compile(rb"^ *@pytest\.mark\.(quick|sampled)\(\d+\).*\n", re.MULTILINE)
"""Release 0.7.0 chose the cases to run with these marks. Removing one is not an edit of the test."""
_MOVED = {
    b"own._backend.": b"own._kvql_backend.",
    b"stock._backend.": b"stock._kvql_backend.",
    b"backend._open().revision": b"backend._run(lambda pairs: pairs.revision)",
    b"from kvql_server.executor import taking": b"from kvql_server.executor.commands import taking",
    b"kvql_server.request.context.time": b"kvql_server.request.work.time",
    b"from kvql_server.model.rules import": b"from kvql_server.model.validation import",
    b"from kvql_server.sql.reading import": b"from kvql_server.sql.scans import",
    b"hashtable.sharing.writers.": b"hashtable.multiprocess.writers.",
    b"kvql_server.frontends.local.write_turn.": b"kvql_server.frontends.local.single_writer_lock.",
    b"kvql_server.request.work.": b"kvql_server.request.running_request.",
    b"kvql_server.sql.operators.inputs.": b"kvql_server.sql.operators.client_row_scans.",
    b"local import write_turn": b"local import single_writer_lock as write_turn",
    b"operators import inputs as": b"operators import client_row_scans as",
    b"operators import inputs": b"operators import client_row_scans as inputs",
}
"""The private names that the release's tests use, and where they are now."""


def _released(path):
    source = _RETIRED_MARK.sub(b"", content(path))
    for old, new in _MOVED.items():
        source = source.replace(old, new)
    return source


def edited(released, today):
    """Return the names of a module's tests that have changed, or all of them if one of its helpers has."""
    kept = {ast.dump(node) for node in _definitions(today)}
    nodes = _definitions(released)
    tests = [node for node in nodes if getattr(node, "name", "").lower().startswith("test")]
    changed = [node for node in nodes if ast.dump(node) not in kept]
    return [node.name for node in (changed if set(changed) <= set(tests) else tests)]


def _definitions(source):
    return [node for node in ast.parse(source).body if not isinstance(node, ast.Import | ast.ImportFrom)]


def _files(tree):
    names = [path.relative_to(tree) for path in sorted(tree.glob("tests/kvql/**/*")) if path.is_file()]
    return [name for name in names if Path(name.parts[2]).stem not in _INTERNAL and name.suffix != ".pyc"]


def chosen(tree):
    """Return the ids of the edited tests, and of those that have a changed helper or sample in their folder."""
    files = _files(tree)
    tests = [name for name in files if name.match("test_*.py")]
    changed = {name for name in files if _released(tree / name) != content(ROOT / name)}
    folders = {folder for name in changed.difference(tests) for folder in name.parents} - {Path("tests/kvql")}
    found = []
    for name in tests:
        if name.parent in folders:
            found.append(name.as_posix())
        elif name in changed:
            found += [f"{name.as_posix()}::{test}" for test in edited(_released(tree / name), content(ROOT / name))]
    return [test for test in found if test != _ABOUT_THE_RELEASE]


def _assemble(tree, folder):
    """Put the release's tests between today's code and fixtures."""
    for name in _SOURCE:
        (folder / name).symlink_to(ROOT / name)
    for name in ("README.md", "docs", "examples"):
        (folder / name).symlink_to(tree / name)
    for name in ("Makefile", "pyproject.toml", "CONTRIBUTING.md"):
        shutil.copy(ROOT / name, folder)
    shutil.copytree(ROOT / "tests", folder / "tests", ignore=shutil.ignore_patterns("node_modules", "__pycache__"))
    for script in list(folder.glob("tests/golden/*/*.kvql")):
        if not (tree / script.relative_to(folder)).exists():
            script.unlink()  # the release's tests cannot know new statements
    for name in _files(tree):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(_released(tree / name))


def failures(tree, tests):
    if not tests:
        return
    with tempfile.TemporaryDirectory() as folder:
        _assemble(tree, Path(folder))
        command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "--continue-on-collection-errors"]
        command += ["--junitxml=report.xml", "-o", "junit_family=legacy", *tests]
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True)
        if done.returncode not in (0, 1):
            sys.exit(f"pytest could not run the release's tests:\n{done.stdout[-3000:]}{done.stderr[-3000:]}")
        for case in ElementTree.parse(Path(folder, "report.xml")).iter("testcase"):
            for failure in (*case.iter("failure"), *case.iter("error")):
                yield Difference(case.get("file", case.get("name")), case.get("name"), failure.text)
