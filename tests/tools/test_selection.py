"""Recorded times decide which cases are quick and which take turns, and no case is ever lost."""

import os
import subprocess
import sys
from functools import partial

import pytest

from tests import changed, recorded, selection, timing
from tests.checkout import ROOT
from tests.recorded import Key, Time


def quick(seconds):
    cases = [timing.Case(name, cpu_s, 0, False) for name, cpu_s in seconds.items()]
    return selection.quick_tests(recorded.summarize(cases)) - {selection.ALWAYS_QUICK}


def test_tests_and_files_are_chosen_by_the_mean_of_their_cases():
    mixed = {"t/a.py::cheap[1]": 0.07, "t/a.py::cheap[2]": 0.01, "t/a.py::costly": 0.1}
    with_server = {"t/b.py::starts_it": 2, "t/b.py::uses_it": 0.01}
    assert quick(mixed | with_server) == {"t/a.py::cheap"}


def test_a_safety_check_may_cost_more():
    seconds = {"a.py::cheap": 0.01, "b.py::medium": 0.09, "b.py::costly": 1}
    assert len(quick({f"tests/rights/{name}": cpu_s for name, cpu_s in seconds.items()})) == 2
    assert len(quick({f"tests/other/{name}": cpu_s for name, cpu_s in seconds.items()})) == 1


@pytest.mark.parametrize(
    "added",
    [
        "def test_new(): ...",
        "async def test_new(): ...",
        "    def test_plain(self): ...",
        "class TestInherited(TestOld): ...",
        "TestMachine = Machine.TestCase",
    ],
)
def test_a_new_test_is_noticed_without_an_import(added):
    source = "def test_plain(): ...\nclass TestOld:\n    def test_method(self): ...\n"
    tests = ["a.py::test_plain", "a.py::TestOld::test_method"]
    assert not selection.has_new_tests(source, tests)
    assert selection.has_new_tests(source + added, tests)


def test_a_folder_keeps_its_cheapest_test():
    assert quick({"t/a.py::one": 3, "t/b.py::two": 1, "t/b.py::three": 2}) == {"t/b.py::two"}


@pytest.mark.parametrize(("mean_s", "cases", "turns"), [(0.4, 5, 1), (0.6, 5, 3), (200, 1, 3), (0.5, 300, 5)])
def test_slow_or_many_cases_take_turns(mean_s, cases, turns):
    assert selection.turns_of(mean_s, cases) == turns


def test_times_survive_their_file(tmp_path):
    times = {Key("t/a.py::Class::one", False): Time(0.012, 3), Key("t/a.py::Class::one", True): Time(20, 1)}
    recorded.write(times, tmp_path / "times.txt")
    assert recorded.read(tmp_path / "times.txt") == times


def test_the_listed_tests_and_subjects_exist():
    for test in [*selection.GOLDEN_EXTRAS, *selection.TESTS_OF_TESTS]:
        file, name = test.split("::")
        assert f"def {name}(" in (ROOT / file).read_text(encoding="utf-8"), test
    for test, subjects in selection.TESTS_OF_TESTS.items():
        assert test.startswith(subjects), "a change to the test itself must select it"
        assert [subject for subject in subjects if not (ROOT / subject).exists()] == []


def test_a_test_of_the_tests_is_selected_only_by_its_own_subjects(monkeypatch):
    monkeypatch.setattr(changed, "changed_files", lambda base: ["README.md", "tests/soak/columns.py"])
    [selected] = selection.TESTS_OF_TESTS.keys() - selection.tests_with_unchanged_subjects("HEAD~")
    assert selected.startswith("tests/server/sql/vectors/test_columns.py::")


def test_nothing_is_left_out_if_the_base_is_unknown():
    assert selection.tests_with_unchanged_subjects("0" * 40) == set()


def run_pytest(folder, *options):
    command = [sys.executable, "-m", "pytest", "-q", "-c", ROOT / "pyproject.toml", f"--rootdir={folder}"]
    command += ["-p", "tests.conftest", folder, *options]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout


def collect(folder, *options):
    lines = run_pytest(folder, "--collect-only", *options).splitlines()
    return {line.partition("::")[2] for line in lines if "::" in line}


def git(folder, command):
    identity = ["-c", "user.name=a", "-c", "user.email=a@b"]
    subprocess.run(["git", *identity, *command.split()], cwd=folder, env={"PATH": os.environ["PATH"]}, check=True)


CONFTEST = """
import pathlib
from tests import recorded, selection

times = recorded.read(pathlib.Path(__file__).with_name("times.txt"))
recorded.read = lambda: times
"""
TIMES = """\
tests/test_cheap.py
 test_many 0.0074 30
tests/test_slow.py
 test_slow 2 9
 test_proof 5 1
 test_slow_proof 50 1
tests/stores/test_old.py
 test_opens 2 3 long
"""
FILES = {
    "test_cheap.py": "@cases(30)\ndef test_many(n): ...\ndef test_new(): ...",
    "test_slow.py": (
        "@cases(9)\ndef test_slow(n): ...\n@proof\ndef test_proof(): ...\n@proof\ndef test_slow_proof(): ..."
    ),
    "stores/test_old.py": "@pytest.mark.long\n@cases(3)\ndef test_opens(n): ...",
}
IMPORTS = """
import pathlib, pytest

pathlib.Path(__file__).with_suffix(".imported").touch()
cases = lambda count: pytest.mark.parametrize("n", range(count))
proof = pytest.mark.guarantee("durability")
"""


@pytest.mark.long
def test_every_case_is_quick_or_in_one_of_three_turns(tmp_path):
    collected = partial(collect, tmp_path)

    def count(cases, start):
        return sum(case.startswith(start) for case in cases)

    (tmp_path / "tests/stores").mkdir(parents=True)
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "times.txt").write_text(TIMES)
    for name, text in FILES.items():
        (tmp_path / "tests" / name).write_text(IMPORTS + text)

    quick_cases = collected("-m", "not long")
    assert (count(quick_cases, "test_many["), count(quick_cases, "test_new"), len(quick_cases)) == (20, 1, 21)
    assert [path.stem for path in tmp_path.rglob("*.imported")] == ["test_cheap"]

    turns = [collected("-m", "long", f"--rotation={number}") for number in (7, 8, 9)]
    for cases in turns:
        assert (count(cases, "test_many["), count(cases, "test_slow["), count(cases, "test_opens[")) == (10, 3, 3)
        assert cases & {"test_proof", "test_slow_proof"}
    assert quick_cases.union(*turns) == collected()
    assert turns[0] == collected("-m", "long", "--rotation=7")

    added = "\ndef test_added(): ...\n@pytest.mark.long\ndef test_added_as_long(): ..."
    (tmp_path / "tests/test_slow.py").write_text(IMPORTS + FILES["test_slow.py"] + added)
    assert collected("-m", "not long") == quick_cases | {"test_added"}

    for command in ("init", "add .", "commit -m first"):
        git(tmp_path, command)
    (tmp_path / "tests/test_slow.py").write_text(IMPORTS + FILES["test_slow.py"].replace("(9)", "(10)"))
    (tmp_path / "tests/stores/test_old.py").write_text(IMPORTS + FILES["stores/test_old.py"].replace("(3)", "(4)"))
    cases = collected("-m", "not long")
    assert (count(cases, "test_many["), count(cases, "test_slow["), count(cases, "test_opens[")) == (20, 10, 0)


WITH_GUARANTEES = """
pytestmark = [pytest.mark.long, pytest.mark.guarantee("durability")]

def test_slowest(): ...

@pytest.mark.guarantee("undo", "locks")
class TestBoth:
    def test_slower(self): ...

@pytest.mark.guarantee("undo")
def test_cheapest(): ...
"""
TIMES_OF_GUARANTEES = """\
test_marked.py
 test_slowest 50 1 long
 TestBoth::test_slower 20 1 long
 test_cheapest 5 1 long
"""


@pytest.mark.long
def test_each_guarantee_gets_its_cheapest_test_unless_another_has_its_turn(tmp_path):
    (tmp_path / "conftest.py").write_text(CONFTEST + "selection.Selection._in_turn = lambda *_: set()")
    (tmp_path / "times.txt").write_text(TIMES_OF_GUARANTEES)
    (tmp_path / "test_marked.py").write_text(IMPORTS + WITH_GUARANTEES)
    assert collect(tmp_path, "--rotation=0") == {"test_cheapest", "TestBoth::test_slower"}

    (tmp_path / "conftest.py").write_text(CONFTEST + "selection.Selection._in_turn = lambda _, items, n: {items[1]}")
    assert collect(tmp_path, "--rotation=0") == {"TestBoth::test_slower"}


WITH_CUTS = """
import pathlib
from tests import changed, selection

changed.ROOT = pathlib.Path(__file__).parent
selection.GOLDEN_EXTRAS = ("test_cuts.py::test_extra",)
selection.TESTS_OF_TESTS = {"test_cuts.py::test_fault": ("engine.py",)}
"""


@pytest.mark.long
def test_a_rotation_halves_the_golden_extras_and_leaves_out_tests_of_unchanged_tests(tmp_path):
    (tmp_path / "conftest.py").write_text(WITH_CUTS)
    tests = "pytestmark = pytest.mark.long\n@cases(6)\ndef test_extra(n): ...\ndef test_fault(): ..."
    (tmp_path / "test_cuts.py").write_text(IMPORTS + tests)
    git(tmp_path, "init")
    for name in ("first.py", "engine.py", "other.py"):
        (tmp_path / name).touch()
        git(tmp_path, "add .")
        git(tmp_path, f"commit -m {name}")

    even = collect(tmp_path, "--rotation=0")
    odd = collect(tmp_path, "--rotation=1")
    assert len(even) == len(odd) == 3
    assert collect(tmp_path) - even - odd == {"test_fault"}
    assert collect(tmp_path, "--rotation=0", "--base=HEAD~2") == even | {"test_fault"}


@pytest.mark.long
def test_each_commit_has_its_own_rotation_unless_a_variable_sets_it(tmp_path):
    script = """
        source <(sed -n '/^choose_rotation()/,/^}/p' "$0")
        git init -q
        for message in first second; do
            git -c user.name=a -c user.email=a@b commit -q --allow-empty -m "$message"
            choose_rotation
        done
        choose_rotation
        ROTATION=0 choose_rotation
    """
    command = ["bash", "-ec", script, ROOT / ".ci/run"]
    printed = subprocess.check_output(command, cwd=tmp_path, env={"PATH": os.environ["PATH"]})
    first, second, repeated, overridden = map(int, printed.split())
    assert first != second == repeated
    assert overridden == 0


WITH_A_SERVER = """
import subprocess, sys, pytest

SERVER = "import time\\nwhile time.process_time() < 0.5: pass\\nprint(flush=True)\\ninput()"

@pytest.fixture(scope="module")
def busy():
    process = subprocess.Popen([sys.executable, "-c", SERVER], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    yield process.stdout.readline()
    process.communicate(b"\\n")

def test_first(busy): ...
def test_second(busy): ...
"""


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports the CPU time of running children")
def test_the_cpu_time_of_a_server_counts_once(tmp_path):
    (tmp_path / "test_served.py").write_text(WITH_A_SERVER)
    printed = run_pytest(tmp_path, "-n", "1", f"--times={tmp_path / 'times'}")
    first, second = timing.read(tmp_path / "times")
    assert first.cpu_s > 0.4 > second.cpu_s
    assert printed.index("::test_first") < printed.index("::test_second")
