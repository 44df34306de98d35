"""``kvql run --from LINE``: go on with a file after Ctrl-C."""

from __future__ import annotations

import io
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.scripts import skipping
from kvql_shell.scripts.script import Outcome, Runner, Text

from kvql.client import connect
from kvql.client.sync import Client
from kvql.files import statements
from kvql.files.host import Report
from kvql.result import Result
from kvql.span import Position
from tests.servers import WAIT_S

Kvql = Callable[..., subprocess.CompletedProcess[str]]
SCRIPT = """\
-- orders of today
PUT before 1;
USE orders; LET n = 6
  * 7;
BEGIN; PUT a 1;
PUT b 2; COMMIT;
SOURCE 'names.kvql';
PUT c :n; PUT d :name;
"""


@pytest.mark.long
def test_skipped_statements_prepare_the_session(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "main.kvql").write_text(SCRIPT)
    (tmp_path / "names.kvql").write_text("PUT e 1; LET name = 'Ann';")
    for place, keys in (("8", "c\t42\nd\tAnn\n"), ("8:11", "d\tAnn\n"), ("7", "c\t42\nd\tAnn\ne\t1\n")):
        done = kvql("run", "main.kvql", "./s", "--from", place)
        assert done.returncode == exits.FINE, done.stderr
        assert (
            kvql("./s", "--no-header", "-c", "SELECT key, value FROM orders; DROP NAMESPACE orders PURGE").stdout
            == keys
        )
    assert "before" not in kvql("./s", "-c", "SHOW KEYS").stdout


@pytest.mark.long
@pytest.mark.parametrize(
    ("place", "message"),
    [
        ("4", "--from 4 is inside a statement that starts earlier; use --from 3:13"),
        ("6", "--from 6 is inside a transaction that starts earlier; use --from 5"),
        ("1:5", "--from 1:5 is inside a comment"),
        ("10", "--from 10: this line is past the end of the file"),
        ("0", "--from 0: not a valid line number"),
        ("x", "--from x: not a valid line number"),
    ],
)
def test_a_place_that_is_no_beginning(kvql: Kvql, tmp_path: Path, place: str, message: str) -> None:
    (tmp_path / "main.kvql").write_text(SCRIPT)
    (tmp_path / "names.kvql").write_text("")
    done = kvql("run", "main.kvql", ":memory:", "--from", place)
    assert (done.returncode, message in done.stderr) == (exits.USAGE, True), done.stderr


@pytest.mark.long
def test_errors_have_their_line_in_the_file(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "main.kvql").write_text("PUT a 1;\n" * 20_000 + "\n  PUT b 2; DELETE x;")
    done = kvql("run", "main.kvql", ":memory:", "--from", "20002:3")
    assert "at main.kvql:20002:19:" in done.stderr
    (tmp_path / "main.kvql").write_text("LET a = 1;\nLET b = 1 / 0;\nPUT a 1;")
    done = kvql("run", "main.kvql", ":memory:", "--from", "3")
    assert done.returncode == exits.FAILED and "ERROR 22012 at main.kvql:2:" in done.stderr


# ── Ctrl-C ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def run(client: Client, chunks: Iterator[str], start: Position | None = None, name: str = "x.kvql") -> Outcome:
    out = io.StringIO()
    runner = Runner(client, Output(out, out, Format.TSV, Style(), messages=False))
    outcome = runner.run(Text(chunks, name, pipelined=True, position=lambda: 0), start)
    if client.transaction_state != "none":
        client.run("ROLLBACK")
    return outcome


def pressed(text: str, before: str) -> Iterator[str]:
    """Yield a text in two chunks, and press Ctrl-C before the second one, which begins with ``before``."""
    at = text.index(before)
    yield text[:at]
    os.kill(os.getpid(), signal.SIGINT)
    yield text[at:]


LINES = [
    *(f"PUT a{i} {i};" for i in range(14_000)),
    "USE other; LET x = 1;",
    "BEGIN;",
    *(f"PUT b{i} {i};" for i in range(14_000)),
    "COMMIT; BEGIN; PUT c 1; COMMIT;",
    *(f"UPSERT d{i} (1);" for i in range(100)),
]


@pytest.mark.long
@pytest.mark.parametrize(
    "before", ["PUT a13000 ", "LET x = 1", "PUT b0 ", "PUT b13000 ", "COMMIT; BEGIN", "UPSERT d50 "]
)
def test_an_interrupted_file_goes_on_where_it_stopped(before: str) -> None:
    """No statement is carried out twice, and none is left out: a second PUT of a key would fail."""
    text = "\n".join(LINES)
    with connect(":memory:") as client:
        client.run("USE main")
        outcome = run(client, pressed(text, before))
        assert outcome.code == exits.INTERRUPTED and outcome.rest is not None
        if before.startswith("PUT b"):
            assert outcome.rest == (14_002, 1), "the line of BEGIN"
        client.run("USE main")
        assert skipping.place(skipping.shown(outcome.rest)) == outcome.rest
        outcome = run(client, iter((text,)), outcome.rest)
        assert (outcome.code, outcome.failed, outcome.rest) == (exits.FINE, 0, None)
        assert client.run("COUNT FROM main").rows == [(14_000,)]
        assert client.run("COUNT FROM other").rows == [(14_101,)]


def test_a_file_that_another_one_reads_is_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "inner.kvql").write_text("UPSERT a 1;\nIMPORT FROM 'rows.csv';\nUPSERT b 1;\n")
    (tmp_path / "rows.csv").write_text("key,value\nc,1\n")

    def press(*_: object) -> Report:
        os.kill(os.getpid(), signal.SIGINT)
        return Report("", Result())

    monkeypatch.setattr(statements, "run", press)
    with connect(":memory:") as client:
        text = "UPSERT x 1;\nSOURCE 'inner.kvql';\nUPSERT y 1;"
        outcome = run(client, iter((text,)), name=str(tmp_path / "main.kvql"))
        assert outcome.rest == (2, 1)
        assert client.run("SHOW KEYS").rows == [("a",), ("x",)]


@pytest.mark.long
def test_ctrl_c_prints_where_to_go_on(kvql: Kvql, environ: Callable[..., dict[str, str]], tmp_path: Path) -> None:
    (tmp_path / "main.kvql").write_text("PUT a 1;\nWATCH main WITH INITIAL;\n\nPUT b 1;\n")
    process = subprocess.Popen(
        [sys.executable, "-m", "kvql_shell.main", "run", "main.kvql", "./s", "--create"],
        cwd=tmp_path, env=environ(), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
    )  # fmt: skip
    assert process.stdout is not None
    while "a" not in process.stdout.readline().split("\t"):
        assert process.poll() is None
    process.send_signal(signal.SIGINT)
    _, err = process.communicate(timeout=WAIT_S)
    assert process.returncode == exits.INTERRUPTED
    assert err.endswith("HINT: to resume, run the same command with --from 4\n")
    assert kvql("run", "main.kvql", "./s", "--from", "4").returncode == exits.FINE
    assert kvql("./s", "--no-header", "-c", "SHOW KEYS").stdout == "a\nb\n"
