"""A notice which means that the answer may be wrong is a warning in Python, and an error with ``--strict``."""

from __future__ import annotations

import warnings
from pathlib import Path
from typing import Any

import pytest
from kvql_shell.main import main

import kvql
import kvql.aio

PAIRS = 'PUT a {"total": 1}, b {"total": "many"}'
BAD = "id,n\n1,10\n2,20,late\n3,30\n4,40\n"
DOUBTFUL = {
    "SELECT sum(n) FROM 'bad.csv' WITH (ignore_errors)": "1 row was rejected",
    "IMPORT FROM 'bad.csv' INTO t KEY id WITH (ignore_errors)": "1 row was rejected",
    "CREATE TABLE t AS SELECT * FROM 'bad.csv' WITH (ignore_errors)": "1 row was rejected",
    "EXPORT (SELECT * FROM 'bad.csv' WITH (ignore_errors)) TO 'out.csv'": "1 row was rejected",
    "LET n = (SELECT sum(n) FROM 'bad.csv' WITH (ignore_errors))": "1 row was rejected",
    "SELECT key WHERE total > 0": "1 row skipped",
    "LET n = (SELECT count(*) FROM main WHERE total > 0)": "1 row skipped",
    "DELETE FROM main WHERE total > 0": "1 row skipped",
}
HARMLESS = (
    "DROP TABLE IF EXISTS t",
    "COMMIT",
    "DRY RUN IMPORT FROM 'bad.csv' INTO t",
    "SELECT colour",
    "SELECT version",
    "SELECT value.version",
)


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "bad.csv").write_text(BAD)
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.parametrize("text", DOUBTFUL)
def test_a_doubt_is_a_warning_and_ends_a_strict_script(text: str, folder: Path, capsys: Any) -> None:
    with kvql.connect(":memory:", files=folder) as con, pytest.warns(kvql.ResultWarning, match=DOUBTFUL[text]) as told:
        con.executescript(f"{PAIRS}; {text}; COUNT")
    assert [one.filename for one in told] == [__file__]

    Path("a.kvql").write_text(f"{PAIRS};\n{text};\nPUT later 1;")
    assert main(["run", "a.kvql", ":memory:"]) == 0
    assert main(["run", "a.kvql", "./store", "--strict"]) == 3
    assert "ERROR 01000 at a.kvql:2:1" in capsys.readouterr().err
    with kvql.connect("store") as con:
        assert con.get("later") is None


def test_other_notices_stay_notices(folder: Path) -> None:
    with kvql.connect(":memory:", files=folder, autocommit=True) as con, warnings.catch_warnings(action="error"):
        con.execute(PAIRS)
        for text in HARMLESS:
            assert {notice.severity for notice in con.execute(text).notices} == {"NOTICE"}, text
    assert main([":memory:", "--strict", "-c", ";".join([PAIRS, *HARMLESS])]) == 0


def test_a_strict_script_does_not_use_a_bad_file(folder: Path) -> None:
    Path("a.kvql").write_text("CREATE TABLE t AS SELECT * FROM 'bad.csv' WITH (ignore_errors); PUT later 1;")
    assert main(["run", "a.kvql", "./store", "--strict", "--continue"]) == 3
    assert main(["bad.csv", "--strict", "-c", "COUNT"]) == 3
    with kvql.connect("store") as con:
        assert [row[0] for row in con.execute("SHOW NAMESPACES")] == ["main"]


async def test_the_severity_is_on_the_wire(target: dict[str, Any]) -> None:
    async with kvql.aio.connect(**target) as con:
        await con.execute(PAIRS)
        with pytest.warns(kvql.ResultWarning, match="1 row skipped"):
            (notice,) = (await con.execute("SELECT key WHERE total > 0")).notices
    message, _, sqlstate = notice
    assert (notice.severity, message, sqlstate) == ("WARNING", "1 row skipped: total is TEXT", "00000")


def test_a_warning_names_a_field_that_needs_quotes() -> None:
    with kvql.connect(":memory:") as con:
        con.execute("""PUT a {"Fee Paid": "12,50"}, b {"Fee Paid": 30}""")
        with pytest.warns(kvql.ResultWarning, match='1 row skipped: "Fee Paid" is TEXT'):
            assert con.execute('SELECT key WHERE "Fee Paid" > 14').fetchall() == [("b",)]


def test_a_large_result_warns_about_its_file_at_once(folder: Path) -> None:
    Path("large.csv").write_text(BAD + "5,50\n" * 5000)
    with kvql.connect(":memory:", files=folder) as con:
        with pytest.warns(kvql.ResultWarning, match="rejected"):
            cursor = con.execute("SELECT * FROM 'large.csv' WITH (ignore_errors = true)")
        with warnings.catch_warnings(action="error"):
            assert len(cursor.fetchall()) == 5003
