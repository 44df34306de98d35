"""Platforms that lack a package: most things work, and others fail with a clear error. See also ``tests/windows``."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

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
