"""Files beyond the limits are refused with little memory and CPU time."""

from __future__ import annotations

import gzip
import subprocess
import sys
from pathlib import Path

import pytest

from tests.shell.conftest import environment

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="only Linux limits the memory")]

PROGRAM = """
import resource, sys, kvql
resource.setrlimit(resource.RLIMIT_DATA, (300 << 20, 300 << 20))
resource.setrlimit(resource.RLIMIT_CPU, (20, 20))
with kvql.connect(":memory:", files=".", autocommit=True) as con:
    try:
        done = con.execute(sys.argv[1])
        print(done.fetchall()[-2:] if done.description else done.notices)
    except kvql.Error as e:
        print(e)
"""
MB = 1_000_000


def run(folder: Path, name: str, start: str, piece: str, count: int, end: str, statement: str) -> str:
    """Run a statement for a compressed file in which ``piece`` occurs ``count`` times."""
    first, middle, last = [gzip.compress(text.encode(), 1) for text in (start, piece, end)]
    (folder / name).write_bytes(first + middle * count + last)
    command = [sys.executable, "-c", PROGRAM, statement]
    done = subprocess.run(command, cwd=folder, env=environment(folder), capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


FILES = {
    "line.csv": ("id,t\n1,", "x" * MB, 400, "\n", "54001: line 2 is too long (the limit is 16,777,216 characters)"),
    "quote.csv": ('id,t\n1,"', "2,xxxxxxx\n" * (MB // 10), 400, "", "42601: invalid CSV: unterminated quote on line 2"),
    "columns.csv": ("id", ",c" * 100_000, 1, "\n", "54001: the file has 100,001 columns; the limit is 4,096"),
    "commas.csv": ("id", "," * MB, 15, "\n", "54001"),
    "cells.csv": ("id,t\n1,a\n2", ",xy" * MB, 5, "\n", "54001: line 3 has 5,000,001 cells"),
    "line.jsonl": ('{"id": "', "x" * MB, 400, '"}', "54001"),
    "row.json": ('[{"id": "', "x" * MB, 400, '"}]', "54001: the row on line 1 is too long"),
    "levels.json": ('[{"id": ', "[" * 100_000, 1, "", "nested more than 100 levels deep"),
    "exponent.jsonl": ('{"id":1e999999999}', "", 0, "", "22003"),
    "exponent.json": ('[{"id":1,"n":1e999999999}]', "", 0, "", "22003"),
    "digits.jsonl": ('{"id":', "9" * MB, 5, "}", "22003"),
}


@pytest.mark.parametrize("name", FILES)
def test_a_file_beyond_a_limit(tmp_path: Path, name: str) -> None:
    *parts, message = FILES[name]
    assert message in run(tmp_path, name, *parts, f"IMPORT FROM '{name}' KEY id")


def test_an_array_that_is_larger_than_the_memory(tmp_path: Path) -> None:
    row = '{"t": "' + "x" * 10_000 + '"},'
    shown = run(tmp_path, "a.json", "[", row * 100, 350, "{}]", "DRY RUN IMPORT FROM 'a.json'")
    assert "('count', 'rows', '35001')" in shown
