"""IMPORT in the shell: its message, pipes, Ctrl-C and the progress bar."""

from __future__ import annotations

import gzip
import io
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.display.progress import Progress
from kvql_shell.render import Format, Style
from kvql_shell.scripts.script import Runner, Text

from kvql.client import Client, connect
from tests.shell.conftest import environment


class Screen(io.StringIO):
    def isatty(self) -> bool:
        return True


def run(client: Client, text: str, err: io.StringIO | None = None) -> tuple[int, str]:
    out = io.StringIO()
    client.run("USE main")
    outcome = Runner(client, Output(out, err or out, Format.TABLE, Style())).run(Text(iter((text,))))
    return outcome.code, out.getvalue()


def test_the_message_has_the_types_and_no_escape_sequence(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("key,a\x1b]0;title\x07,n,b,j\nb,1,1.5,true,[]\n")
    with connect(":memory:") as client:
        _, shown = run(client, f"IMPORT FROM '{tmp_path}/a.csv'")
        assert shown.startswith("1 pair imported in ")
        assert shown.endswith(": key text, a\\x1b]0;title\\x07 integer, n decimal, b boolean, j json\n")
        assert run(client, f"IMPORT FROM '{tmp_path}/a.csv'")[0] == exits.FAILED


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "data"),
    [("-", b"key;n\na;1\n"), ("/dev/stdin", gzip.compress(b'{"key":"a","n":1}'))],
    ids=["csv", "json.gz"],
)
def test_standard_input(tmp_path: Path, name: str, data: bytes) -> None:
    command = [sys.executable, "-m", "kvql_shell.main", ":memory:", "-c", f"IMPORT FROM '{name}'; SELECT n FROM main"]
    done = subprocess.run(command, input=data, capture_output=True, cwd=tmp_path, env=environment(tmp_path), check=True)
    assert done.stdout == b"n\n1\n"


@pytest.mark.long
def test_control_c(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Ctrl-C ends an IMPORT. The statement in the hint writes the rest."""
    (tmp_path / "many.csv").write_text("key,value\n" + "".join(f"k{i},{i}\n" for i in range(30_000)))
    statement = f"IMPORT FROM '{tmp_path}/many.csv'"

    def press(progress: Progress, count: int = 1) -> None:
        patched.undo()  # only once
        os.kill(os.getpid(), signal.SIGINT)

    with connect(":memory:") as client:
        with monkeypatch.context() as patched:
            patched.setattr(Progress, "step", press)
            code, shown = run(client, statement)
        assert code == exits.INTERRUPTED
        assert "ERROR 57014" in shown
        ((written,),) = client.run("COUNT").rows
        assert 0 < written < 30_000
        _, shown = run(client, shown.partition("to resume, write ")[2])
        assert shown.startswith(f"{30_000 - written:,} pairs imported in ")


def test_the_bar_is_shown_before_a_row_is_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """IMPORT reads a CSV file twice, first to find the types of its columns."""
    monkeypatch.setattr("kvql_shell.display.progress._INTERVAL_S", 0.0)
    (tmp_path / "a.csv").write_text("key,value\na,1\nb,2\n")
    err = Screen()
    with connect(":memory:") as client:
        assert run(client, f"IMPORT FROM '{tmp_path}/a.csv'", err)[1].startswith("2 pairs imported in ")
    assert err.getvalue().startswith("\r\x1b[K" + "░" * 20 + " 0 %\r\x1b[K")
