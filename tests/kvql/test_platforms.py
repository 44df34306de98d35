"""Platforms that lack a part of the standard library or a package: most things work, and others fail with a clear
error."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import kvql
from tests.servers import WAIT_S

WINDOWS = """
import os, runpy, sys

for name in ("fcntl", "pwd", "resource", "termios", "uvloop"):
    sys.modules[name] = None
for name in ("fchmod", "fdatasync", "fork", "posix_fallocate", "pread", "pwrite", "register_at_fork", "O_DIRECTORY"):
    delattr(os, name)
os.environ["USERNAME"] = "ann"
sys.argv = sys.argv[1:]
runpy.run_module(sys.argv[0], run_name="__main__")
"""
"""Run a module without the parts of Python that Windows lacks."""


def on_windows(cwd: Path, module: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", WINDOWS, module, *arguments],
        cwd=cwd,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        check=False,
    )


@pytest.mark.long
def test_a_store_in_memory_works_on_windows(tmp_path: Path) -> None:
    done = on_windows(tmp_path, "kvql_shell.main", ":memory:", "-c", "PUT a 1; SELECT value WHERE key ~ '^a'")
    assert (done.returncode, done.stdout) == (0, "value\n1\n"), done.stderr


@pytest.mark.long
def test_columns_in_memory_work_on_windows(tmp_path: Path) -> None:
    (tmp_path / "rows.csv").write_text("n,rest\n" + "".join(f"{n},{n % 2}\n" for n in range(20_000)))
    done = on_windows(tmp_path, "kvql_shell.main", "rows.csv", "-c", "SELECT sum(rest)")
    assert (done.returncode, done.stdout) == (0, "sum\n10000\n"), done.stderr
    script = "IMPORT FROM 'rows.csv'; EXPLAIN ANALYZE SELECT sum(n) GROUP BY rest"
    done = on_windows(tmp_path, "kvql_shell.main", ":memory:", "-c", script)
    assert (done.returncode, "columns" in done.stdout) == (0, True), done.stderr


@pytest.mark.long
def test_a_folder_is_refused_on_windows(tmp_path: Path) -> None:
    done = on_windows(tmp_path, "kvql_shell.main", "./shop", "-c", "PUT a 1")
    assert done.returncode != 0 and "stores in folders need Linux or macOS" in done.stderr
    assert "Traceback" not in done.stderr and not list(tmp_path.iterdir())


@pytest.mark.long
def test_the_server_is_refused_on_windows(tmp_path: Path) -> None:
    assert "users" in on_windows(tmp_path, "kvql_server.main", "--help").stdout
    done = on_windows(tmp_path, "kvql_server.main", "start")
    assert done.returncode == 1 and "the server needs Linux or macOS" in done.stderr
    assert "Traceback" not in done.stderr and not list(tmp_path.iterdir())


@pytest.mark.long
def test_the_server_runs_without_uvloop(tmp_path: Path) -> None:
    """It uses asyncio's own event loop until SIGTERM."""
    code = "import sys; sys.modules['uvloop'] = None; from kvql_server.main import main; main()"
    with subprocess.Popen(
        [sys.executable, "-c", code, "start", "--listen", "localhost:0", "--print-port"],
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None and process.stdout.readline().strip().isdigit()
        process.terminate()
        assert process.wait(WAIT_S) == 0


def test_regular_expressions_without_re2(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "re2", None)
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("PUT a 1")
        with pytest.raises(kvql.NotSupportedError) as caught:
            con.execute("SELECT key WHERE key ~ '^a-pattern-of-this-test'")
        assert "google-re2" in caught.value.message and "pip install google-re2" in (caught.value.hint or "")
        assert con.execute("SELECT key WHERE key LIKE 'a%'").fetchall() == [("a",)]
