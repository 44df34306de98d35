"""Programs and files at the prompt. Statements that somebody else has written must not start anything."""

from __future__ import annotations

import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from kvql_shell.commands.programs import split

from tests.servers import wait_until
from tests.shell.terminal import Terminal

Open = Callable[..., Terminal]
Kvql = Callable[..., subprocess.CompletedProcess[str]]
TERMS = ("xterm-256color", "dumb")
ATTACKS = (
    "GET a \\| touch stolen",
    "GET a; \\| touch stolen",
    "\\| touch stolen",
    "\\e",
    "\\! touch stolen",
    "\\o stolen",
    "SELECT 1 \\watch 1",
)


@pytest.mark.parametrize(
    ("entry", "statements", "command"),
    [
        ("SELECT 1 \\| sort", "SELECT 1", "\\| sort"),
        ("GET a \\|sort -u; date", "GET a", "\\|sort -u; date"),
        ("PUT a 1; GET a; \\| awk '{print; exit}'", "PUT a 1; GET a;", "\\| awk '{print; exit}'"),
        ("SHOW KEYS\n\\watch 2", "SHOW KEYS", "\\watch 2"),
        ("PUT a 'x \\| sort'", "PUT a 'x \\| sort'", ""),
        ("PUT a e'x' -- \\| sort", "PUT a e'x' -- \\| sort", ""),
        ("GET \\|sort", "GET \\|sort", ""),
        ("GET a\\|sort", "GET a\\|sort", ""),
        ("PUT a \\| sort", "PUT a \\| sort", ""),
        ("SELECT \\| sort", "SELECT \\| sort", ""),
        ("SELCT; GET a \\| sort", "SELCT; GET a \\| sort", ""),
        ('GET "a \\| sort"', 'GET "a \\| sort"', ""),
    ],
)
def test_a_command_begins_only_where_the_statement_can_end(entry: str, statements: str, command: str) -> None:
    assert split(entry) == (statements, command)


# ── somebody else's statements ────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
@pytest.mark.parametrize("attack", ATTACKS)
def test_files_pipes_and_arguments_start_no_program(kvql: Kvql, tmp_path: Path, attack: str) -> None:
    text = f"PUT a 1;\n{attack}\n"
    (tmp_path / "evil.kvql").write_text(text)
    for arguments in (["-f", "evil.kvql"], ["-c", text], [":memory:"], ["run", "evil.kvql", ":memory:"]):
        done = kvql(*arguments, "--continue", input=text, env={"EDITOR": "touch stolen"})
        assert done.returncode == 4, done.stderr
        assert 'syntax error at or near "\\"' in done.stderr
        assert not (tmp_path / "stolen").exists()


@pytest.mark.long
@pytest.mark.parametrize("term", TERMS)
def test_a_file_that_the_prompt_reads_starts_no_program(terminal: Open, tmp_path: Path, term: str) -> None:
    t = terminal(":memory:", TERM=term, EDITOR="touch stolen")
    t.wait_for("@main >")
    for number, attack in enumerate(ATTACKS):
        (tmp_path / f"evil{number}.kvql").write_text(f"UPSERT a 1;\n{attack}\n")
        t.keys(f"\\i evil{number}.kvql\r")
        t.wait_for(f"ERROR 42601 at evil{number}.kvql")
        t.wait_for("executed")
        assert "HINT: backslash commands only work at the interactive prompt" in t.text()
        assert not (tmp_path / "stolen").exists()
        t.screen.reset()


@pytest.mark.long
def test_a_key_that_completion_inserts_starts_no_program(terminal: Open, tmp_path: Path) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("CREATE NAMESPACE free WITH (keys = 'text'); USE free\r")
    t.wait_for("@free >")
    t.keys("PUT 'x \\| touch stolen' 1, '\\|touch' 2\r")
    t.wait_for("2 pairs put")
    for typed, key in (("'x", "'x \\| touch stolen'"), ("\\|t", "\\|touch")):
        t.keys(f"GET {typed}")
        t.wait_for("  key")  # the completion menu
        t.keys("\t")
        t.wait_for(f"GET {key}")
        t.keys("\r\r")  # the first Enter accepts the completion
        t.wait_for("(1 row)")
        t.screen.reset()
    assert not (tmp_path / "stolen").exists()


@pytest.mark.long
def test_a_pasted_text_asks_before_it_starts_a_program(terminal: Open, tmp_path: Path) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    for answer in ("n", "y"):
        t.keys("\x1b[200~UPSERT a 1;\nGET a; \\| touch started\n\x1b[201~\r")
        t.wait_for("the pasted text will run a shell command: touch started. Continue? [y/N]")
        assert not (tmp_path / "started").exists()
        t.keys(f"{answer}\r")
        if answer == "n":
            t.wait_for("nothing was run")
            t.screen.reset()
    wait_until((tmp_path / "started").exists)


# ── results in programs and files ─────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
@pytest.mark.parametrize("term", TERMS)
def test_a_program_reads_the_result(terminal: Open, tmp_path: Path, term: str) -> None:
    t = terminal(":memory:", TERM=term)
    t.wait_for("@main >")
    t.keys("PUT a 1, b 2, c 3\r")
    t.wait_for("3 pairs put")
    t.keys("SELECT key ORDER BY key DESC \\| tr abc xyz > out.txt\r")
    t.wait_for("@main >", times=3)
    assert (tmp_path / "out.txt").read_text() == "z\ny\nx\n"
    t.keys("SELECT value * 2 AS twice \\| no-such-program\r")
    t.wait_for("not found")
    t.keys("GET nothing \\| cat\r")
    t.wait_for("ERROR 02000")


@pytest.mark.long
def test_jq_gets_json_lines(terminal: Open, tmp_path: Path) -> None:
    jq = tmp_path / "jq"
    jq.write_text(f"#!/bin/sh\nexec {shlex.quote(sys.executable)} -c 'import sys; print(sys.stdin.read().upper())'\n")
    jq.chmod(0o755)
    t = terminal(":memory:", PATH=f"{tmp_path}:/usr/bin:/bin")
    t.wait_for("@main >")
    t.keys("SELECT 1 AS one, 'x' AS two \\| jq -c .\r")
    t.wait_for('{"ONE": 1, "TWO": "X"}')


@pytest.mark.long
def test_a_program_that_reads_only_the_beginning(terminal: Open, tmp_path: Path) -> None:
    (tmp_path / "many.kvql").write_text("".join(f"PUT k{i:05} {'x' * 50};\n" for i in range(20_000)))
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("\\i many.kvql\r")
    t.wait_for("\n20000 statements executed")
    t.keys("SHOW KEYS \\| head -n 3 | tail -n 1\r")
    t.wait_for("k00002")
    t.keys("COUNT\r")
    t.wait_for("20,000\n(1 row)")


@pytest.mark.long
def test_results_in_a_file(terminal: Open, tmp_path: Path) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("PUT a 'x, y', b 2\r")
    t.wait_for("2 pairs put")
    t.keys("\\o pairs.csv\r")
    t.wait_for("writing results to pairs.csv in csv format")
    t.keys("SHOW DATA\r")
    t.wait_for("2 rows written to the file")
    t.keys("UPSERT b 2\r")
    t.wait_for("1 pair upserted")
    t.keys("GET nothing\r")
    t.wait_for("ERROR 02000")
    t.keys("\\o\r")
    t.wait_for("results are shown in the terminal again")
    assert (tmp_path / "pairs.csv").read_bytes() == b'key,value\r\na,"x, y"\r\nb,2\r\n'
    t.keys("\\o pairs.csv\r")
    t.wait_for("this replaces pairs.csv. Continue? [y/N]")
    t.keys("\r")
    t.wait_for("nothing was written")
    t.keys("SELECT 'here'\r")
    t.wait_for("\n here\n")
    assert (tmp_path / "pairs.csv").stat().st_size > 0


@pytest.mark.long
def test_a_full_disk(terminal: Open) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("\\o /dev/full\r")
    t.wait_for("writing results to /dev/full")
    t.keys("SELECT 'x'\r")
    t.wait_for("cannot write the results: No space left on device")
    t.keys("SELECT 'here'\r")
    t.wait_for("\n here\n")


@pytest.mark.long
def test_a_file_with_an_error(terminal: Open, tmp_path: Path) -> None:
    (tmp_path / "stock of 2026.kvql").write_text("PUT a 1;\nPUT a 2;\nPUT b 3;\n")
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("\\i 'stock of 2026.kvql'\r")
    t.wait_for("ERROR 23505 at stock of 2026.kvql:2:5: key already exists")
    t.wait_for("1 statement executed before the script stopped")
    t.keys("\\i missing.kvql\r")
    t.wait_for("missing.kvql: no such file")
    t.keys("\\i\r")
    t.wait_for("\\i requires a file name, as in \\i stock.kvql")


@pytest.mark.long
def test_watch_repeats_a_query(terminal: Open) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("SELECT 'again' AS word \\watch 0.1\r")
    t.wait_for("every 0.1 s; press q or Ctrl-C to stop")
    t.wait_for("\n again\n", times=3)
    t.keys("\x03")
    t.wait_for("@main >", times=2)
    t.keys("\\watch 3600\r")
    t.wait_for("every 3600 s")
    t.keys("xyqHAS nothing\r")  # the prompt gets what follows the q
    t.wait_for("@main > HAS nothing\n")
    t.wait_for("false")
    t.keys("SELECT 'piped' AS word \\| sort\r")
    t.wait_for("\npiped\n")
    t.keys("\\watch 0.1\r")
    t.wait_for("\n piped\n", times=2)
    t.keys("q")
    t.keys("PUT a 1 \\watch\r")
    t.wait_for("\\watch cannot repeat a statement that might modify data")
    t.keys("\\watch soon\r")
    t.wait_for("the interval must be a number of seconds, as in \\watch 2")
    t.keys("HAS a\r")
    t.wait_for("false")


@pytest.mark.long
def test_last_shows_a_result_that_went_to_a_program_or_a_file(terminal: Open) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("SELECT 1 AS first;\rSELECT 20 + 2 AS piped \\| cat\r")
    t.wait_for("@main >", times=3)
    t.keys("\\last csv\r")
    t.wait_for("\npiped\n22\n")
    t.keys("\\o out.txt\rSELECT 30 + 3 AS saved;\r\\last csv\r")
    t.wait_for("\nsaved\n33\n")
