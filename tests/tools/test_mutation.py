"""``python -m tests.mutation`` plants its faults in the named modules, or in the changed lines."""

import runpy
from pathlib import Path

import pytest

from tests import changed
from tests.mutation import faults, probes, targets

GUARD = "shell/kvql_shell/checks/guard.py"
OTHER = "shell/kvql_shell/checks_too.py"


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    monkeypatch.setattr(changed, "ROOT", tmp_path)
    monkeypatch.chdir(tmp_path)
    Path(GUARD).parent.mkdir(parents=True)
    for name in (GUARD, OTHER, "setup.py"):
        Path(name).write_text("a\nb\nc\nd\ne\n")


@pytest.mark.parametrize("name", [GUARD, "./shell/kvql_shell/checks/", "kvql_shell.checks.guard", "kvql_shell.checks"])
def test_a_module_or_package_is_chosen_by_path_or_name(checkout, name):
    assert targets.choose([name]) == {GUARD: targets.ALL_LINES}


@pytest.mark.parametrize("name", ["kvql_shell.check", "setup.py"])
def test_an_unknown_module_is_an_error(checkout, name):
    with pytest.raises(SystemExit, match=f"'{name}' is not a module"):
        targets.choose([GUARD, name])


@pytest.mark.long
def test_only_new_and_edited_lines_have_changed(checkout):
    changed.git("init", "-q")
    changed.git("add", GUARD)
    changed.git("-c", "user.name=a", "-c", "user.email=a@b", "commit", "-qm", "a change")
    Path(GUARD).write_text("edited\nb\nd\ne\nnew\nnew\n")
    assert targets.choose([], "HEAD") == {GUARD: {1, 5, 6}, OTHER: targets.ALL_LINES}
    assert targets.choose([GUARD], "HEAD") == {GUARD: {1, 5, 6}}
    Path(GUARD).unlink()
    assert targets.choose([GUARD.partition("/")[0]], "HEAD") == {OTHER: targets.ALL_LINES}


@pytest.mark.parametrize("head", ["\n\n", '"""Text."""\n\n', '"""Text."""\nfrom __future__ import annotations\n'])
def test_probes_record_the_statements_that_ran(checkout, head):
    source = head + "def sign(n):\n    if n < 0:\n        return -1\n    return 1\nsign(5)\n"
    Path(GUARD).write_text(source)
    with probes.inserted([Path(GUARD)]):
        runpy.run_path(GUARD)
    hits = probes.HITS.read_bytes()
    assert [hits[probes.probe_of(faults.Fault(GUARD, line, 0, 0, ""))] for line in (4, 5, 6)] == [1, 0, 1]
    assert Path(GUARD).read_text() == source


def test_each_condition_in_the_chosen_lines_is_weakened(checkout):
    Path(GUARD).write_text("def may_read(a, b):\n    if a:\n        return a == 'é' or b\n")
    found = faults.possible({GUARD: {3}}, only_conditions=True)
    assert [fault.source().partition("return ")[2] for fault in found] == [
        "((a == 'é') and False) or b\n",
        "a == 'é' or ((b) and False)\n",
    ]
