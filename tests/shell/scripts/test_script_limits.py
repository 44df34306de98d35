"""A script past the limits is refused quickly, in little memory, by every command that reads scripts."""

from __future__ import annotations

import resource
import subprocess
import sys
from pathlib import Path

import pytest

from kvql.parser import read_statements
from kvql.parser.scripts import STATEMENT_MAX
from tests.repetitions import enough
from tests.shell.conftest import environment

COMMANDS = (
    ["check", "x.kvql"],
    ["fmt", "x.kvql"],
    ["run", "--continue", "x.kvql", ":memory:"],
    [":memory:", "-c", "IMPORT FROM 'x.kvql' WITH (ignore_errors = true)"],
)
HUGE = (
    "PUT a (1e999999999)",
    'PUT a {"n": 1e999999999}',
    f"PUT a ({'9' * 500_000})",
    f"PUT a {'[' * 100_000}{']' * 100_000}",
    f"PUT a {'(' * 100_000}1{')' * 100_000}",
)
CASTS = ("PUT a ('1e999999999'::decimal)", "PUT a ('[1e-999999999]'::json)", f"PUT a ('{'9' * 500_000}'::integer)")


def _cap() -> None:
    resource.setrlimit(resource.RLIMIT_CPU, (20, 20))
    resource.setrlimit(resource.RLIMIT_DATA, (400 << 20, 400 << 20))


def refusal(folder: Path, words: list[str]) -> str:
    command = [sys.executable, "-m", "kvql_shell.main", *words]
    done = subprocess.run(command, cwd=folder, env=environment(folder), capture_output=True, text=True, preexec_fn=_cap)
    assert done.returncode in (3, 4), done.stderr[-1000:]
    assert len(done.stderr) < 10_000
    return done.stderr


@pytest.mark.long
@pytest.mark.parametrize(
    ("start", "unit"), [("PUT a '", "PUT k 1;\n"), ("/* ", "PUT k 'v';\n"), ("PUT a 1", ", k ';'")]
)
def test_a_statement_of_200_megabytes(tmp_path: Path, start: str, unit: str) -> None:
    path = tmp_path / "x.kvql"
    with path.open("w") as file:
        file.writelines([f"PUT first 1;\n{start}", *[unit * (10**6 // len(unit))] * 200])
    try:
        for words in enough(COMMANDS[:1], soak=COMMANDS):
            message = refusal(tmp_path, words)
            assert "54001 at x.kvql:2:" in message or "54001: line 2:" in message
    finally:
        path.unlink()


@pytest.mark.long
def test_huge_numbers_and_deep_nesting(tmp_path: Path) -> None:
    (tmp_path / "x.kvql").write_text(";\n".join((*HUGE, *CASTS)))
    check, fmt, run, imported = (refusal(tmp_path, words) for words in COMMANDS)
    assert [text.count("ERROR 22003") + text.count("ERROR 54001") for text in (check, fmt, run)] == [5, 1, 8]
    assert "all 8 rows were rejected" in imported


def test_the_content_of_a_long_comment_is_never_run() -> None:
    piece = "DELETE k;\n" * 30_000
    pieces = ["/*", *[piece] * (3 * STATEMENT_MAX // len(piece)), "*/ GET a; GET b;"]
    skipped, last = read_statements(pieces)
    assert skipped.error is not None
    assert "because of an unterminated comment" in skipped.error.message
    assert last.text == "GET b"
