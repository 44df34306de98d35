"""``kvql check`` reports every error. ``kvql fmt`` keeps comments, and does not change its own output."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from kvql_server.sql.expressions.library import functions
from kvql_shell.script_check import calls

from kvql.parser import parse_script

Kvql = Callable[..., "subprocess.CompletedProcess[str]"]


@pytest.mark.long
def test_check_reports_every_error(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.kvql").write_text("PUT a 1;\nSELCT key;\n\nGET a;  GET;\nPUT b 'open")
    done = kvql("check", "a.kvql")
    assert done.returncode == 4
    places = [line.split(": ")[0] for line in done.stderr.splitlines() if line.startswith("ERROR")]
    assert places == ["ERROR 42601 at a.kvql:2:1", "ERROR 42601 at a.kvql:4:12", "ERROR 42601 at a.kvql:5:7"]
    (tmp_path / "a.kvql").write_text("\ufeffPUT a 1;\r\n-- nothing more\r\n")
    done = kvql("check", "a.kvql")
    assert (done.returncode, done.stderr) == (0, "")


def _shortest_call(function: functions.Function) -> str:
    clause = " OVER ()" if isinstance(function, functions.WindowFunction) else ""
    return f"{function.name}({', '.join(['a'] * function.least)}){clause}"


def test_check_reports_wrong_calls(kvql: Kvql, tmp_path: Path) -> None:
    right = [
        "SELECT lag(n, 2) OVER w FROM t WINDOW w AS (ORDER BY n)",
        "SELECT count(*), mode() WITHIN GROUP (ORDER BY n) FROM t",
        "SELECT a FROM unnest([1], [2]) AS u (b, c), jsonb_to_record({}) AS r (a int) GROUP BY ROLLUP (a, b)",
        "SELECT make_interval(days => 1), age(a), pg_catalog.set_config('a', 'b', FALSE)",
    ]
    wrong = {
        "SELECT upper(1, 2, 3)": "function upper takes 1 argument, not 3",
        "SELECT coalesce()": "function coalesce takes at least 1 argument, not 0",
        "SELECT lag() OVER ()": "function lag takes 1 to 3 arguments, not 0",
        "SELECT lag(n)": "window function lag requires an OVER clause",
        "SELECT upper(n) OVER ()": "OVER specified, but upper is not a window function or an aggregate",
        "SELECT pg_nothing()": "function pg_nothing does not exist",
    }
    (tmp_path / "a.kvql").write_text(";\n".join([*right, *wrong]))
    done = kvql("check", "a.kvql")
    assert done.returncode == 4
    assert [line.split(": ", 1)[1] for line in done.stderr.splitlines() if line.startswith("ERROR")] == [
        *wrong.values()
    ]


def test_check_reports_unknown_functions(kvql: Kvql, tmp_path: Path) -> None:
    every = "".join(f"SELECT {_shortest_call(one)};\n" for one in functions.every() if one.name.isidentifier())
    assert [mistake for parsed in parse_script(every) for mistake in calls.mistakes(parsed)] == []
    (tmp_path / "a.kvql").write_text("GET a;\nSELECT key\nWHERE upperr(key) = 'A';\n")
    done = kvql("check", "a.kvql")
    assert done.returncode == 4
    line = 3
    assert done.stderr == (
        f"ERROR 42883 at a.kvql:{line}:7: function upperr does not exist\n"
        f"LINE {line}: WHERE upperr(key) = 'A'\n" + " " * (len(f"LINE {line}: ") + 6) + "^" * 11 + "\n"
        "HINT: did you mean upper?\n"
    )


@pytest.mark.long
def test_check_reports_invalid_utf_8(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.kvql").write_bytes(b"PUT a 1;\nPUT b \xe9;\n")
    done = kvql("check", "a.kvql")
    assert done.returncode == 4
    assert "invalid UTF-8: byte 0xe9 on line 2" in done.stderr
    done = kvql("run", "a.kvql", ":memory:")
    assert done.returncode == 4
    assert "byte 0xe9 on line 2" in done.stderr


def test_folders(kvql: Kvql, tmp_path: Path) -> None:
    for name, text in {
        "a.kvql": "SOURCE 'in/b.sql'",
        "in/b.sql": "select upper()",
        ".git/c.sql": "?",
        "d.txt": "?",
    }.items():
        (tmp_path / "all" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "all" / name).write_text(text)
    done = kvql("check", "all")
    assert done.returncode == 4
    assert [line.split(": ")[0] for line in done.stderr.splitlines() if "ERROR" in line] == [
        "ERROR 42883 at all/in/b.sql:1:8"
    ]
    assert kvql("fmt", "--check", "all").stderr == "all/a.kvql would change\nall/in/b.sql would change\n"


@pytest.mark.long
def test_check_with_a_store(kvql: Kvql, tmp_path: Path) -> None:
    assert kvql("./store", "--create", "-c", "CREATE TABLE t (a int); INSERT INTO t VALUES (1)").returncode == 0
    (tmp_path / "a.kvql").write_text("DELETE FROM t;\nSELECT b FROM t;\nDROP TABLE t;\nCREATE TABLE u (a int);\n")
    before = {path: path.read_bytes() for path in (tmp_path / "store").rglob("*") if path.is_file()}
    done = kvql("check", "a.kvql", "--store", "./store")
    assert done.returncode == 4
    assert done.stderr.startswith("ERROR 42703 at a.kvql:2:8: ")
    assert done.stderr.count("ERROR") == 1
    assert {path: path.read_bytes() for path in (tmp_path / "store").rglob("*") if path.is_file()} == before
    assert kvql("check", "a.kvql", "--store", "./stroe").returncode in (1, 2)
    assert not (tmp_path / "stroe").exists()


@pytest.mark.long
def test_fmt_on_files(kvql: Kvql, tmp_path: Path) -> None:
    path = tmp_path / "a.kvql"
    path.write_text("put a 1")
    assert kvql("fmt", "a.kvql").stdout == "PUT a 1;\n"
    assert path.read_text() == "put a 1"
    done = kvql("fmt", "--check", "a.kvql")
    assert (done.returncode, done.stderr) == (4, "a.kvql would change\n")
    assert kvql("fmt", "-w", "a.kvql").returncode == 0
    assert path.read_text() == "PUT a 1;\n"
    assert kvql("fmt", "--check", "a.kvql").returncode == 0
    path.write_text("put a 1; selct")
    assert kvql("fmt", "-w", "a.kvql").returncode == 4
    assert path.read_text() == "put a 1; selct"


@pytest.mark.long
def test_scripts_of_odd_forms(kvql: Kvql, tmp_path: Path) -> None:
    path = tmp_path / "a.kvql"
    path.write_bytes("\ufeffPUT a 'x;y';\r\nPUT b 'two\r\nlines';\r\n\r\n-- end\r\nGET a".encode())
    done = kvql("run", "a.kvql", ":memory:")
    assert (done.returncode, done.stdout) == (0, "key\tvalue\na\tx;y\n"), done.stderr
    assert done.stderr == "3 statements executed\n"
    path.write_text("PUT :k :v;\nGET :k;\n")
    done = kvql("run", "a.kvql", ":memory:", "--set", "k=a", "--set", "v=007", "--no-header")
    assert (done.returncode, done.stdout) == (0, "a\t007\n"), done.stderr
    done = kvql("run", "a.kvql", ":memory:", "--set", "k", "--set", "v=1")
    assert done.returncode == 1
    assert "is not in the form name=value" in done.stderr


@pytest.mark.long
def test_a_statement_that_is_too_long(kvql: Kvql, tmp_path: Path) -> None:
    path = tmp_path / "a.kvql"
    path.write_text(f"PUT a 1;\nPUT b '{'x' * (4 * 1024 * 1024)}';\nPUT c 1;\n")
    done = kvql("run", "a.kvql", ":memory:")
    assert done.returncode == 3, done.stderr
    assert "ERROR 54001 at a.kvql:2:" in done.stderr
    assert done.stderr.endswith("1 statement executed before the script stopped\n")
    assert len(done.stderr) < 2000


@pytest.mark.long
def test_an_open_transaction_is_reported(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.kvql").write_text("BEGIN;\nPUT a 1;\nSELCT;\n")
    done = kvql("run", "a.kvql", "./store")
    assert done.returncode == 4
    assert done.stderr.endswith(
        "NOTICE: all changes since BEGIN were rolled back\n2 statements executed before the script stopped\n"
    )
    assert kvql("store", "--no-header", "-c", "HAS a").stdout == "a\tfalse\n"


@pytest.mark.long
def test_a_script_that_ends_inside_a_transaction_fails(kvql: Kvql, tmp_path: Path) -> None:
    """The transaction is rolled back, so the exit code must not be 0."""
    (tmp_path / "a.kvql").write_text("BEGIN;\nPUT a 1;\n")
    done = kvql("run", "a.kvql", "./store")
    unfinished = (
        "ERROR 25001: the script ended inside a transaction: all changes since BEGIN were rolled back\n"
        "HINT: add COMMIT at the end of the script\n"
    )
    assert (done.returncode, done.stderr) == (3, unfinished + "2 statements executed\n")
    for arguments in (("-f", "a.kvql"), ("-c", "BEGIN", "-c", "PUT a 1")):
        done = kvql("store", *arguments)
        assert (done.returncode, done.stderr) == (3, unfinished)
    piped = kvql("store", input="BEGIN; PUT a 1;")
    assert (piped.returncode, piped.stderr) == (3, unfinished)
    assert kvql("store", "-c", "BEGIN; PUT b 1", "-c", "COMMIT").returncode == 0
    assert kvql("store", "--no-header", "-c", "HAS a").stdout == "a\tfalse\n"


@pytest.mark.long
def test_a_wrong_ttl_in_a_pipelined_run_is_its_own_statements_error(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.kvql").write_text("PUT a 1;\nPUT b 1 TTL 0s;\nPUT c 1;\nPUT d 1 TTL :t;\nCOUNT;\n")
    done = kvql("run", "a.kvql", ":memory:", "--continue", "--no-header")
    assert done.returncode == 3
    places = [line.split(": ")[0] for line in done.stderr.splitlines() if line.startswith("ERROR")]
    assert places == ["ERROR 22023 at a.kvql:2:13", "ERROR 42P02 at a.kvql:4:13"], done.stderr
    assert done.stdout == "2\n"
