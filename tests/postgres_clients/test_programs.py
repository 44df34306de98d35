"""Published programs do their jobs unchanged. Each has its own process, because they change psycopg2's types."""

import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests import needs
from tests.server.frontends.postgres.port import environment, options, started

pytestmark = pytest.mark.long
PROGRAMS = ("huey", "pony", "peewee")


@pytest.fixture(scope="module")
def port():
    if not all(map(find_spec, PROGRAMS)):
        needs.missing("the programs are not installed; see tests/postgres_clients/requirements.txt")
    with started("--isolation", "postgres") as server:
        yield server


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_does_its_job(port, name):
    command = [sys.executable, Path(__file__).parent / "scripts" / "programs.py", name]
    done = subprocess.run(command, env=environment(options(port)), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
