"""A run that ends without its summary has still named its failures."""

import subprocess
import sys

import pytest

from tests.checkout import ROOT

CASES = """
import os

def test_wrong():
    raise ValueError("the cause")

def test_killed():
    os._exit(9)
"""


@pytest.mark.long
def test_a_killed_run_has_named_its_failure(tmp_path):
    (tmp_path / "test_cases.py").write_text(CASES)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.conftest", tmp_path]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 9
    assert "::test_wrong: " in done.stdout
    assert "ValueError: the cause" in done.stdout
