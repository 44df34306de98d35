"""Run the compliance suite that SQLAlchemy ships for third-party dialects."""

import re
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import kvql

SETUP = Path(__file__).with_name("compliance")
MANUAL = Path(__file__).parents[3] / "docs/reference/python.rst"


@pytest.mark.long
@pytest.mark.timeout(400)
def test_the_dialect_passes_the_compliance_suite(tmp_path):
    shutil.copytree(SETUP, tmp_path, dirs_exist_ok=True)
    (tmp_path / "plugin.py").rename(tmp_path / "conftest.py")
    (tmp_path / "pytest.ini").touch()
    (tmp_path / "test_suite.py").write_text("from sqlalchemy.testing.suite import *\n")
    (tmp_path / "test.cfg").write_text(
        "[sqla_testing]\nrequirement_cls = requirements:Requirements\nprofile_file = profiles.txt\n"
        "[db]\ndefault = kvql:///store\n"
    )
    with kvql.connect(tmp_path / "store", autocommit=True) as connection:
        connection.executescript("CREATE SCHEMA test_schema; CREATE SCHEMA test_schema_2")
    command = [sys.executable, "-m", "pytest", "-q", "--tb=line", "test_suite.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    print(done.stdout, done.stderr)
    assert done.returncode == 0
    assert int(re.findall(r"(\d+) passed", done.stdout)[-1]) > 1500  # a closed requirement skips tests silently


def test_the_manual_states_every_reason_for_an_exclusion():
    differences = runpy.run_path(str(SETUP / "differences.py"))
    manual = " ".join(MANUAL.read_text().split())
    reasons = [*differences["UNSUPPORTED"], *differences["EXPECTED_FAILURES"]]
    assert [reason for reason in reasons if reason not in manual] == []
