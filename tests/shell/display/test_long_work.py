"""Long work shows its progress at a terminal, and a lack of memory is an error that says so."""

from __future__ import annotations

import os
import re
import resource
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from kvql_server.sql.vectors import documents

import kvql
from tests.shell.terminal import Terminal
from tests.soak import columns

ENDLESS = "SELECT key FROM t, generate_series(1, 1000000000000) AS n ORDER BY n"
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="other systems ignore ulimit -v")


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    made = tmp_path_factory.mktemp("long")
    with kvql.connect(made / "s", autocommit=True) as con:
        con.execute("INSERT INTO t SELECT n::text, json_build_object('n', n) FROM generate_series(1, 12000) AS n")
    (made / "long.kvql").write_text(f"{ENDLESS};\n")
    return made


@pytest.mark.long
@pytest.mark.parametrize("words", [["./s", "-c", ENDLESS], ["run", "long.kvql", "./s"]], ids=["argument", "file"])
def test_progress_at_a_terminal(folder: Path, words: list[str]) -> None:
    terminal = Terminal([*words, "--limit", "spill_bytes=4MB"], {**os.environ, "TERM": "xterm"}, folder, columns=110)
    try:
        shown = terminal.wait_for("MB spilled; Ctrl-C to cancel")
        assert re.fullmatch(r"running for \d+ s: [\d,]+ read( \(\d+ %\))?, \d+ MB spilled; Ctrl-C to cancel", shown)
        terminal.keys("\x03")
        terminal.wait_for("57014")
        assert terminal.leave() == 130
    finally:
        terminal.child.close(force=True)


def capped(folder: Path, mebibytes: int, code: str, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", code, *words], cwd=folder, capture_output=True, text=True, check=False,
        env={**os.environ, "OPENBLAS_NUM_THREADS": "2"},
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_AS, (mebibytes << 20,) * 2),
    )  # fmt: skip


@on_linux
@pytest.mark.long
@pytest.mark.parametrize("mebibytes", [40, 100, 130, 160, 200, 300])
def test_a_command_answers_or_names_the_memory(folder: Path, mebibytes: int) -> None:
    code = "import sys; from kvql_shell.start import main; sys.exit(main())"
    ran = capped(folder, mebibytes, code, "./s", "--no-header", "-c", "SELECT count(*) FROM t WHERE n % 2 = 0")
    assert (ran.returncode, ran.stdout) == (0, "6000\n") or (mebibytes < 100 and "out of memory" in ran.stderr), ran
    assert "Traceback" not in ran.stderr


@on_linux
@pytest.mark.long
def test_a_program_goes_on_after_it_has_run_out_of_memory(folder: Path) -> None:
    code = """if True:
        import kvql
        with kvql.connect("./s", autocommit=True, limits={"query_bytes_max": "9GB"}) as con:
            rows = "(SELECT repeat('x', 100000) || n AS s FROM generate_series(1, 3000) AS n) AS q"
            try:
                con.execute(f"SELECT s, count(*) OVER () FROM {rows}").fetchall()
            except kvql.OperationalError as e:
                print(e.sqlstate, "--limit spill_bytes" in e.hint)
            print(con.execute(f"SELECT count(*) FROM (SELECT s FROM {rows} ORDER BY s) AS o").fetchall())
    """
    ran = capped(folder, 200, code)
    assert ran.stdout == "53200 True\n[(3000,)]\n", ran


def test_a_column_that_was_half_extended_is_not_used(monkeypatch: pytest.MonkeyPatch) -> None:
    def half(self: documents.Column, values: Any, states: Any) -> None:
        self.values.add(values)
        raise MemoryError

    with columns.forced({}), kvql.connect(":memory:") as con:
        con.executemany("PUT ? ?", [(f"k{n}", {"n": n}) for n in range(1, 101)])
        con.commit()
        with monkeypatch.context() as patch, pytest.raises(kvql.OperationalError, match="53200: out of memory"):
            patch.setattr(documents.Column, "add", half)
            con.execute("SELECT sum(n)").fetchall()
        assert con.transaction_state == "failed"
        con.rollback()
        assert con.execute("SELECT sum(n)").fetchall() == [(5050,)]
