"""Platforms that lack a package: most things work, and others fail with a clear error. See also ``tests/windows``."""

from __future__ import annotations

import pwd
import subprocess
import sys
from pathlib import Path

import pytest
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.tools.verify.check_store import examine

import kvql
from tests.servers import WAIT_S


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


def test_import_generates_keys_without_re2(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "re2", None)
    (tmp_path / "a.csv").write_text("a,b\n1,2\n")
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as con:
        con.execute("PUT '000000000007' 1, '00000000009x' 1, '0000000000099' 1, '5' 1")
        con.execute("IMPORT FROM 'a.csv'")
        assert con.execute("SELECT key WHERE b = 2").fetchall() == [("000000000008",)]


def test_a_user_without_a_name_opens_a_store(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)
    for name in ("LOGNAME", "USER", "LNAME", "USERNAME"):
        monkeypatch.delenv(name, raising=False)
    with kvql.open(":memory:") as pairs:
        assert list(pairs) == []


@pytest.mark.long
def test_verify_reports_what_it_cannot_check_without_numpy(tmp_path, monkeypatch):
    def report():
        done = examine(OsFiles(), str(tmp_path / "store"))
        assert done.findings == []
        return "\n".join(line.what for line in done.lines())

    (tmp_path / "a.csv").write_text("id,n\n" + "".join(f"k{row},7\n" for row in range(20_000)))
    with kvql.connect(str(tmp_path / "store"), files=tmp_path, autocommit=True) as con:
        con.execute("IMPORT FROM 'a.csv' KEY id")
    assert "numpy" not in report()
    module = "kvql_server.engines.hashtable.lsm.columns"
    monkeypatch.delattr(module)
    monkeypatch.setitem(sys.modules, module, None)
    assert "install numpy to compare its columns" in report()
