"""Rights are the same if columns or indexes answer: a user who may read only some keys learns nothing about others."""

from __future__ import annotations

import subprocess
import sys

import pytest

RUNS = [(plugin, tests) for plugin in ("with_columns", "with_indexes") for tests in ("hidden_pairs", "privileges")]
"""A plugin of pytest in ``tests/server``, and the tests that run with it."""


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.parametrize(("plugin", "tests"), RUNS)
def test_rights_are_the_same(plugin: str, tests: str) -> None:
    plugins = ["-p", f"tests.server.{plugin}", "-p", "no:cacheprovider"]
    command = [sys.executable, "-m", "pytest", "-q", "-n0", *plugins, f"tests/rights/test_{tests}.py"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout
