"""The workers of pytest-xdist share the tests as ``tests/scheduling.py`` says, also after an upgrade of pytest."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.checkout import ROOT

TESTS = """
import os, pytest

pytestmark = pytest.mark.long

def note(what):
    with open("notes", "a") as notes:
        print(what, os.environ["PYTEST_XDIST_WORKER"], file=notes)

@pytest.fixture(scope="module")
def server():
    note("server")
"""
EACH = """
def test_with_a_server_N(server): pass
def test_alone_N(): note("alone")
@pytest.mark.xdist_group("one")
def test_in_a_group_N(): note("group")
"""


@pytest.mark.long
def test_a_fixture_of_a_module_starts_once_and_a_group_stays_together(tmp_path):
    slow = "@pytest.mark.timeout(600)\ndef test_slow(): note('slow')"
    (tmp_path / "test_some.py").write_text(TESTS + "".join(EACH.replace("N", str(n)) for n in range(20)) + slow)
    command = [sys.executable, "-m", "pytest", "-p", "tests.scheduling", "-n", "2"]
    subprocess.run(command, cwd=tmp_path, env={**os.environ, "PYTHONPATH": str(ROOT)}, check=True)
    notes = [line.split() for line in (tmp_path / "notes").read_text().splitlines()]
    assert len([worker for what, worker in notes if what == "server"]) == 1
    assert len({worker for what, worker in notes if what == "group"}) == 1
    slow_worker = next(worker for what, worker in notes if what == "slow")
    assert next(what for what, worker in notes if worker == slow_worker) == "slow"
