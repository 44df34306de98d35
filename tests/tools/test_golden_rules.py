"""Every rule of the language has a golden script. ``tools/golden_rules.py`` finds rules without one."""

from __future__ import annotations

from pathlib import Path

import pytest

from tools import golden_rules

PAGE = """
## 4. Forms

`SELECT *` is
`key, value`.
<!-- rules 4.1 -->

On every port.
<!-- rules 4.3=tests/test_x.py::test_y -->

This sentence mentions rules 4.9, but has no marker.

## History

The past.
<!-- rules 4.2
4.4=tests/test_x.py::test_y -->

The future.
<!-- rules 4.5 -->
"""
SHOWN = {"4.1": ["select/star"], "4.2": ["select/past"], "4.5": ["select/past"]}


@pytest.fixture
def root(tmp_path: Path) -> Path:
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests" / "test_x.py").write_text("class TestX:\n    async def test_y(self): ...\n")
    return tmp_path


def test_every_rule_has_a_script() -> None:
    rules = golden_rules.read(golden_rules.reference())
    scripts = golden_rules.shown(golden_rules.ROOT / "tests" / "golden")
    assert not list(golden_rules.problems(rules, scripts))
    assert len(rules) > 100


def test_reading() -> None:
    assert golden_rules.read(PAGE) == [
        ("4.1", "`SELECT *` is\n`key, value`.", None),
        ("4.3", "On every port.", ("tests/test_x.py", "test_y")),
        ("4.2", "The past.", None),
        ("4.4", "The past.", ("tests/test_x.py", "test_y")),
        ("4.5", "The future.", None),
    ]


@pytest.mark.parametrize(
    ("page", "shown", "problem"),
    [
        (PAGE, SHOWN, ""),
        (PAGE, {}, "rule 4.1 has no golden script"),
        (PAGE, {**SHOWN, "9.9": ["a/b", "a/c"]}, "a/b, a/c names rule 9.9, which docs/reference does not have"),
        (PAGE, {**SHOWN, "4.9": ["a/b"]}, "a/b names rule 4.9, which docs/reference does not have"),
        (PAGE, {}, "rule 4.2 has no golden script"),
        (PAGE.replace("The past.", ""), SHOWN, "rule 4.2 has neither an example nor a sentence"),
        (PAGE.replace("test_y", "test_z"), SHOWN, "rule 4.4 names tests/test_x.py::test_z, which does not exist"),
        (PAGE.replace("test_y", "test_z"), SHOWN, "rule 4.3 names tests/test_x.py::test_z, which does not exist"),
        (PAGE.replace("4.2", "4.1"), SHOWN, "rule 4.1 stands twice"),
    ],
)
def test_problems(root: Path, page: str, shown: dict[str, list[str]], problem: str) -> None:
    found = list(golden_rules.problems(golden_rules.read(page), shown, root))
    assert (problem in found) if problem else not found
