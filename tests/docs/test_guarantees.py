"""Each guarantee in docs/reference/guarantees.md has tests, and each ``guarantee`` marker names a guarantee.

A guarantee is a list item that starts with a bold name. Its marker has that name in lower case, with hyphens for
spaces. The markers are read from the text of the test files, because collecting the whole suite is slow.
"""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/reference/guarantees.md").read_text(encoding="utf-8")
PROMISES = PAGE.partition("\n## Limits of the guarantees\n")[0]
GUARANTEES = [name.lower().replace(" ", "-") for name in re.findall(r"^- \*\*([\w ]+)\.\*\* ", PROMISES, re.MULTILINE)]
MARKER = re.compile(r"^ *(?:@|\w+ = .*?)?pytest\.mark\.guarantee\(([^)]*)\)", re.MULTILINE)
TEST = re.compile(r"`(tests/[\w/]+\.py)::(\w+(?:::\w+)?)`")
EXAMPLES = {Path(__file__), ROOT / "tests/tools/test_selection.py"}
"""The markers in these files are only examples in strings, so they prove nothing."""


def names(path: Path) -> set[str]:
    """The tests of a file, those in classes as ``Class::test``, and what is a test by assignment."""
    found: set[str] = set()
    for node in ast.parse(path.read_text(encoding="utf-8")).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            found.add(node.name)
        elif isinstance(node, ast.ClassDef):
            found |= {f"{node.name}::{each.name}" for each in node.body if hasattr(each, "name")}
        elif isinstance(node, ast.Assign):
            found |= {target.id for target in node.targets if isinstance(target, ast.Name)}
    return found


def markers(source: str) -> list[str]:
    """Return the names in the ``guarantee`` markers of a file. They must be string literals."""
    return [name for arguments in MARKER.findall(source) for name in ast.literal_eval(f"[{arguments}]")]


@cache
def marked_files() -> dict[str, list[Path]]:
    """Return the files that have a marker for each name."""
    files = defaultdict(list)
    for path in set(ROOT.glob("tests/**/*.py")) - EXAMPLES:
        source = path.read_text(encoding="utf-8")
        if "mark.guarantee" in source:
            for name in markers(source):
                files[name].append(path)
    return dict(files)


def test_each_guarantee_has_its_own_name() -> None:
    assert len(set(GUARANTEES)) == PROMISES.count("\n- ") > 20
    assert "tests/" not in PAGE


def test_each_guarantee_has_marked_tests() -> None:
    assert [name for name in GUARANTEES if name not in marked_files()] == []


def test_each_marker_names_a_guarantee() -> None:
    assert {name: files for name, files in marked_files().items() if name not in GUARANTEES} == {}


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ('    @pytest.mark.guarantee("undo", "locks")', ["undo", "locks"]),
        ('@pytest.mark.guarantee(\n    "undo",\n)', ["undo"]),
        ('pytestmark = [pytest.mark.long, pytest.mark.guarantee("undo")]', ["undo"]),
        ('TestModel = pytest.mark.guarantee("undo")(Model.TestCase)', ["undo"]),
        ('# @pytest.mark.guarantee("undo")', []),
    ],
)
def test_each_form_of_the_marker_is_read(source: str, found: list[str]) -> None:
    assert markers(source) == found


@pytest.mark.long
def test_every_named_test_exists() -> None:
    named = TEST.findall((ROOT / "docs/internals/testing.md").read_text(encoding="utf-8"))
    assert named
    assert [f"{path}::{name}" for path, name in named if name not in names(ROOT / path)] == []
