"""A forked program must act as a new one, and the tests must not lose the forks unnoticed."""

import subprocess
import sys

import pytest

from tests import preloaded
from tests.repetitions import IN_SOAK

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(sys.platform != "linux" or IN_SOAK, reason="programs are preloaded only on Linux, outside soak"),
]

REPORT = """
import atexit, os, sys
print(__name__, sys.argv, os.getcwd(), os.getenv("HOME"), os.getenv("PATH"), repr(sys.stdin.read()), os.getppid())
atexit.register(print, "the end", file=sys.stderr)
sys.exit(3)
"""


def loaded():
    command = [sys.executable, "-c", "import sys; print(*sys.modules)"]
    return set(preloaded.run(command, capture_output=True, text=True, check=True).stdout.split())


def test_a_fork_acts_as_a_new_process(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("PATH")
    command = [sys.executable, "-c", REPORT, tmp_path]
    options = {"cwd": tmp_path, "input": b"a\r\nb", "capture_output": True}
    assert vars(preloaded.run(command, **options)) == vars(subprocess.run(command, **options))


def test_only_variables_that_imports_read_prevent_a_fork(monkeypatch, request):
    template = preloaded._Template("client")  # it does not depend on the variables that earlier tests have left
    request.addfinalizer(template.close)
    monkeypatch.setitem(preloaded._templates, "client", template)
    monkeypatch.setenv("_RJEM_MALLOC_CONF", "")  # the import of polars leaves this one behind
    assert loaded() & {"kvql_shell", "grpc", "numpy"} == {"kvql_shell"}
    monkeypatch.setenv("PYTHONIOENCODING", "latin-1")
    assert "kvql_shell" not in loaded()
