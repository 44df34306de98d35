"""Django runs in a process of its own, because its settings are global."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.server.frontends.postgres.port import environment, options

SCRIPT = Path(__file__).parent / "scripts" / "django_admin.py"


@pytest.mark.long
def test_migrate_and_the_admin_work_on_the_stock_backend(port):
    done = subprocess.run(
        [sys.executable, SCRIPT],
        env=environment(options(port)),
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, done.stderr
