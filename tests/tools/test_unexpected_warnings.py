"""A quick test fails if it doesn't expect a warning that it causes."""

import subprocess

import pytest

from tests.tools.test_selection import run_pytest

TESTS = """
import warnings, kvql, pytest

def test_unexpected():
    warnings.warn(kvql.ResultWarning("a doubt"))

def test_expected():
    with pytest.warns(kvql.ResultWarning):
        test_unexpected()

def test_recorded(recwarn):
    test_unexpected()
    assert len(recwarn) == 1

def test_of_a_library():
    warnings.warn(DeprecationWarning("an old function"))
"""


@pytest.mark.long
def test_only_an_unexpected_warning_of_kvql_fails(tmp_path):
    (tmp_path / "test_warning.py").write_text(TESTS)
    with pytest.raises(subprocess.CalledProcessError) as failed:
        run_pytest(tmp_path)
    [error] = [line for line in failed.value.stdout.splitlines() if line.startswith(("ERROR", "FAILED"))]
    assert "::test_unexpected" in error
    assert "DeprecationWarning: an old function" in failed.value.stdout
