"""Rights are the same if columns or indexes answer: a user who may read only some keys learns nothing about others."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.repetitions import enough

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(400),
    pytest.mark.parametrize("plugin", ["with_columns", "with_indexes"]),
]


def assert_passes(tests: str, plugin: str, *options: str) -> None:
    """Run a module of tests with a plugin of pytest in ``tests/server``."""
    plugins = ["-p", f"tests.server.{plugin}", "-p", "no:cacheprovider"]
    command = [sys.executable, "-m", "pytest", "-q", "-n0", *plugins, *options, f"tests/rights/test_{tests}.py"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout


def test_the_same_pairs_are_hidden(plugin: str) -> None:
    assert_passes("hidden_pairs", plugin)


def test_privileges_are_the_same(plugin: str) -> None:
    # a plan can only matter to a user who may read some keys
    assert_passes("privileges", plugin, *enough(["-k", "prefix"], soak=[]))
