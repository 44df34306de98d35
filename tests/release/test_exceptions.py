"""``make check-release`` only accepts a broken example that has a working edit and an upgrade step."""

import re

import pytest

import kvql
from tests.release import releases
from tests.release.examples import BrokenExample, missing_steps, read_exceptions, run_examples

CHANGELOG = (releases.ROOT / "CHANGELOG.md").read_text("utf-8")
SAMPLE_CHANGELOG = """\
## Unreleased

### Upgrade steps

- Write `new`
  instead of `old`.

### Fixed

- A bug is fixed.

## 1.0.0

### Upgrade steps

- Take an earlier step.
"""
PAGE_TEST = """\
from pathlib import Path

def test_page():
    assert "broken" not in Path("page.md").read_text()
"""
EXCEPTION = BrokenExample("test_page.py::test_page", "page.md", "broken", "repaired", "Write `new` instead of `old`")


def test_the_changelog_and_the_table_of_formats_match_the_version():
    headings = re.findall(r"^## (.*)", CHANGELOG, re.MULTILINE)
    newest = next(heading for heading in headings if heading != "Unreleased")
    if kvql.__version__.endswith(".dev0"):
        assert headings[0] == "Unreleased"
        assert list(releases.commits())[-1] == newest, "add the last release's commit to the table of formats"
    else:
        assert newest == kvql.__version__


def test_each_listed_exception_has_an_upgrade_step():
    *_, last_release = releases.commits()
    assert missing_steps(read_exceptions(), CHANGELOG, last_release) == []


@pytest.mark.parametrize(
    ("step", "is_missing"),
    [(EXCEPTION.step, False), ("A bug is fixed", True), ("Take an earlier step", True), ("Other", True), (" ", True)],
)
def test_a_step_must_be_among_the_new_upgrade_steps(step, is_missing):
    assert bool(missing_steps([EXCEPTION._replace(step=step)], SAMPLE_CHANGELOG, "1.0.0")) == is_missing


@pytest.mark.long
@pytest.mark.parametrize(
    ("page", "exceptions", "problem"),
    [
        ("broken", [EXCEPTION], None),
        ("broken", [], "An example of the last release fails"),
        ("broken", [EXCEPTION._replace(new="still broken")], "An example of the last release fails"),
        ("broken, fine", [EXCEPTION, EXCEPTION._replace(old="fine")], "doesn't fail with 'fine'"),
        ("broken", [EXCEPTION._replace(test="test_page.py::test_other")], "can't run"),
        ("fine", [EXCEPTION], "must occur exactly once"),
    ],
)
def test_an_exception_must_be_necessary_and_sufficient(page, exceptions, problem, tmp_path):
    (tmp_path / "page.md").write_text(page)
    (tmp_path / "test_page.py").write_text(PAGE_TEST)
    problems = run_examples(tmp_path, ["test_page.py"], exceptions)
    assert [problem in found for found in problems] == ([True] if problem else [])


def test_a_checkout_without_the_history_gets_an_explanation(tmp_path, monkeypatch):
    monkeypatch.setattr(releases, "ROOT", tmp_path)
    with pytest.raises(SystemExit, match="git fetch --unshallow"):
        releases.tree_of("0" * 9)
