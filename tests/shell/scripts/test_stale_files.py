"""A script never reads a stale file without saying so."""

from pathlib import Path

import pytest
from kvql_shell.main import main


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("job").mkdir()
    Path("job/other.csv").write_text("id,n\n1,2\n")
    return lambda *words: (main(list(words)), *capsys.readouterr())


@pytest.mark.parametrize("exists", [False, True])
@pytest.mark.parametrize(
    "read",
    [
        "DELETE FROM main WHERE key IN (SELECT key FROM './gone.csv')",
        "IMPORT FROM :file",
        "FROM '**/*.csv'",
        "SOURCE 'gone.kvql'",
        "IMPORT FROM 'other.csv' WITH (ignore_errors); FROM 'other.csv.rejected.jsonl'",
    ],
)
def test_a_preview_stops_at_a_file_that_it_did_not_write(run, read, exists):
    if exists:
        Path("job/gone.csv").write_text("key,value\nold,1\n")
        Path("job/gone.kvql").write_text("PUT old 1;")
    exports = "PUT a 1; LET file = 'gone.csv'; EXPORT TO :file; EXPORT TO 'gone.kvql'; FROM 'o*.csv';"
    Path("job/a.kvql").write_text(f"{exports}\n{read};")
    code, _, messages = run("run", "job/a.kvql", ":memory:", "--preview")
    assert code != 0
    assert "55000 at job/a.kvql:2" in messages
    assert "cannot read job/" in messages


@pytest.mark.parametrize("option", ["--preview", "--dry-run"])
def test_a_migration_cannot_read_the_skipped_export_of_an_earlier_one(run, option):
    Path("job/1_export.kvql").write_text("PUT a 1; EXPORT TO 'other.csv';")
    Path("job/2_import.kvql").write_text("IMPORT FROM 'other.csv' INTO copy;")
    code, _, messages = run("migrate", "job", "./shop", option)
    assert code != 0
    assert "the EXPORT that writes it was skipped" in messages


@pytest.mark.parametrize("name", ["-", "./-"])
def test_a_file_called_dash_gets_a_notice(run, name):
    for text in ("EXPORT (SELECT 1 id, 2 n) TO '{}' FORMAT csv", "SELECT n FROM '{}'", "IMPORT FROM '{}'"):
        code, _, messages = run(":memory:", "--strict", "-c", text.format(name))
        assert code == 0
        assert ("file called '-'" in messages) == (name == "-"), text
