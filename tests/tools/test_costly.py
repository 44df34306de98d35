"""Recorded times choose the costly tests, and each of these still runs as a long one."""

import subprocess
import sys

import pytest

from tests import costly, timing
from tests.checkout import ROOT


def chosen(seconds, other_files=()):
    cases = [timing.Case(name, cpu_s, 0) for name, cpu_s in seconds.items()]
    return costly.choose(cases, [*(case.file for case in cases), *other_files])


def test_tests_and_files_are_chosen_by_the_mean_of_their_cases():
    mixed = {"t/a.py::cheap[1]": 0.1, "t/a.py::cheap[2]": 0.01, "t/a.py::costly": 0.2}
    with_server = {"t/b.py::starts_it": 2, "t/b.py::uses_it": 0.01}
    assert chosen(mixed | with_server, ["t/long.py"]) == ["t/a.py::costly", "t/b.py", "t/long.py"]


def test_a_folder_keeps_its_cheapest_test():
    assert chosen({"t/a.py::one": 3, "t/b.py::two": 1, "t/b.py::three": 2}) == ["t/a.py", "t/b.py::three"]


def test_the_listed_files_exist():
    assert {name.partition("::")[0] for name in costly.listed()} - set(costly.files_of_tests()) == set()


def run_pytest(folder, *options):
    command = [sys.executable, "-m", "pytest", "-q", "-c", ROOT / "pyproject.toml", f"--rootdir={folder}"]
    command += ["-p", "tests.conftest", folder, *options]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout


LISTING = """
from tests import selection

selection._COSTLY = {"test_whole.py", "test_part.py::test_costly"}
"""
CASES = """
import pathlib, pytest

pathlib.Path(__file__).with_suffix(".imported").touch()

def test_cheap(): ...

@pytest.mark.sampled(4)
@pytest.mark.parametrize("n", range(4))
def test_costly(n): ...
"""


@pytest.mark.long
def test_listed_cases_are_long_and_in_every_sample(tmp_path):
    (tmp_path / "conftest.py").write_text(LISTING)
    (tmp_path / "test_whole.py").write_text(CASES)
    (tmp_path / "test_part.py").write_text(CASES)
    assert "1 passed" in run_pytest(tmp_path, "-m", "not long")
    assert [path.stem for path in tmp_path.glob("*.imported")] == ["test_part"]
    assert "9 passed" in run_pytest(tmp_path, "-m", "long", "--sample=1")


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
