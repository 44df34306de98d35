"""Each case is either quick or long, and a sample leaves out only long ones."""

import subprocess
import sys

import pytest

from tests.checkout import ROOT

CASES = """
import pytest

@pytest.mark.quick(4)
@pytest.mark.sampled(2)
@pytest.mark.parametrize("engine", ["memory", "etcd"])
@pytest.mark.parametrize("n", range(10))
def test_many(n, engine): ...
"""


@pytest.mark.long
def test_no_case_is_lost(tmp_path):
    def collected(*options):
        command = [sys.executable, "-m", "pytest", "-q", "--collect-only", "-p", "tests.conftest", tmp_path, *options]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
        return {line for line in done.stdout.splitlines() if "::test_many[" in line}

    (tmp_path / "test_cases.py").write_text(CASES)
    quick, long, sample = collected("-m", "not long"), collected("-m", "long"), collected("--sample=1")
    assert (len(quick), len(long), len(quick | long)) == (4, 16, 20)
    assert all("memory" in case for case in quick)
    assert quick < sample and len(sample) == 4 + 8
