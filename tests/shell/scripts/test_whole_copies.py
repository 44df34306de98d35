"""A script or an output format never seems to succeed while it leaves out a part of the data."""

from pathlib import Path

import pytest
from kvql_shell.main import main

import kvql

TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 2);"
DUMPS = [
    ("--\n-- PostgreSQL database dump\n--\n\nSET lock_timeout = 0;\n", "-- PostgreSQL database dump complete\n"),
    ("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n", "COMMIT;\n"),
]


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(("start", "end"), DUMPS)
def test_a_dump_that_was_cut_off_is_refused_before_it_runs(capsys, start, end):
    Path("dump.sql").write_text(f"{start}{TABLE}\n")
    assert main(["run", "dump.sql", "./store"]) == 3
    assert "the dump was cut off" in capsys.readouterr().err
    Path("dump.sql").write_text(f"{start}{TABLE}\n{end}")
    assert main(["run", "dump.sql", "./store"]) == 0  # this would fail if the table existed


@pytest.mark.parametrize("query", ["FROM t", "SELECT key, value FROM t", "USE t; SHOW DATA"])
def test_the_kvql_format_refuses_a_table(capsys, query):
    assert main([":memory:", "--format", "kvql", "-c", f"{TABLE} {query}"]) == 3
    assert "EXPORT t TO 't.kvql'" in capsys.readouterr().err


def test_the_export_of_a_table_only_runs_in_a_table(capsys):
    assert main([":memory:", "-c", f"{TABLE} EXPORT t TO 't.kvql'; DELETE FROM t; USE t; SOURCE 't.kvql'"]) == 0
    assert main(["run", "t.kvql", ":memory:"]) == 3
    assert "IMPORT FROM 't.kvql'" in capsys.readouterr().err
    with kvql.connect(":memory:") as con, pytest.raises(kvql.NotSupportedError, match="export of a table"):
        con.executescript(Path("t.kvql"))


def test_a_bad_data_file_is_not_a_syntax_error_of_the_statement():
    Path("a.json").write_text('[{"a": 1}, {"a')
    assert main([":memory:", "-c", "IMPORT FROM 'a.json'"]) == 3
