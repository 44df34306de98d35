"""A NULL that is older than the default of its column stays NULL."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kvql import connect
from tests.shell.conftest import Kvql, kvql

__all__ = ["kvql"]  # a fixture
BILLS = """
    CREATE TABLE owner (id int PRIMARY KEY);
    CREATE TABLE bill (
        id int PRIMARY KEY, owner int REFERENCES owner ON UPDATE CASCADE ON DELETE SET NULL,
        tax int, number int, note text, rate float, extra jsonb
    );
    INSERT INTO owner VALUES (1);
    INSERT INTO bill (id, owner, extra) SELECT n, 1, '{"a": 1.50}' FROM generate_series(1, 40) n;
    USE bill;
"""
DEFAULTS = """
    CREATE SEQUENCE numbers;
    ALTER TABLE bill ALTER tax SET DEFAULT 19, ALTER number SET DEFAULT nextval('numbers');
"""
COUNTS = "SELECT count(*), count(tax), count(number) FROM bill"
ALL_NULL = [(40, 0, 0)]


@pytest.fixture
def con(tmp_path: Path) -> Iterator[Any]:
    with connect(":memory:", autocommit=True, files=tmp_path) as made:
        made.executescript(BILLS)
        yield made


@pytest.mark.guarantee("constraints")
@pytest.mark.parametrize(
    "change",
    [
        "UPDATE bill SET note = 'x'",
        "UPDATE bill SET note = 'x' BATCHES OF 7",
        "UPDATE bill SET rate = 1.5 WHERE id = 1",
        "UPDATE bill SET extra['a'] = 2",
        "UPDATE bill SET value['no' || 'te'] = 'x'",
        "UPDATE bill SET key.ttl = 1h",
        "UPDATE bill SET id = id + 100",
        "INSERT INTO bill (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET note = 'x'",
        "MERGE INTO bill USING owner o ON o.id = bill.owner WHEN MATCHED THEN UPDATE SET note = 'x'",
        "WITH done AS (UPDATE bill SET note = 'x' RETURNING id) SELECT count(*) FROM done",
        "UPDATE owner SET id = id + 1",
        "DELETE FROM owner",
        "EXPIRE 1 1h",
        "ALTER TABLE bill ALTER tax TYPE numeric",
        "ALTER TABLE bill ADD IF NOT EXISTS paid boolean DEFAULT false",
    ],
)
def test_a_change_of_other_columns_keeps_it(con: Any, change: str) -> None:
    con.executescript(DEFAULTS)
    for _ in range(5):  # a repeated statement is prepared
        con.execute(change)
    assert con.execute(COUNTS).fetchall() == ALL_NULL


@pytest.mark.parametrize(
    "write",
    [
        "INSERT OR REPLACE INTO bill (id) VALUES (1)",
        'UPSERT 1 {"id": 1}',
        'UPDATE 1 {"id": 1}',
        'UPDATE bill SET value = {"id": 1} WHERE id = 1',
        "UPDATE bill SET tax = DEFAULT WHERE id = 1",
    ],
)
def test_new_rows_and_whole_values_get_the_default(con: Any, write: str) -> None:
    con.executescript(f"ALTER TABLE bill ALTER tax SET DEFAULT 19; {write}")
    assert con.execute("SELECT id FROM bill WHERE tax = 19").fetchall() == [(1,)]


@pytest.mark.parametrize("accident", ["DELETE FROM bill", "UPDATE bill SET tax = 7"])
def test_restore_fills_only_columns_that_the_row_never_had(con: Any, accident: str) -> None:
    revision = con.execute(accident).revision
    con.executescript(f"{DEFAULTS} ALTER TABLE bill ADD paid boolean DEFAULT false")
    con.execute(f"RESTORE FROM bill AS OF REVISION {revision - 1}")
    assert con.execute(f"{COUNTS} WHERE NOT paid").fetchall() == ALL_NULL


def test_restore_keeps_a_null_in_a_column_that_was_added_with_a_default(con: Any) -> None:
    con.executescript("""
        ALTER TABLE bill ADD paid boolean DEFAULT false; ALTER TABLE bill ALTER paid DROP DEFAULT;
        INSERT INTO bill (id) VALUES (41); ALTER TABLE bill ALTER paid SET DEFAULT true
    """)
    revision = con.execute("DELETE FROM bill").revision
    con.execute(f"RESTORE FROM bill AS OF REVISION {revision - 1}")
    assert con.execute("SELECT id FROM bill WHERE paid IS NULL").fetchall() == [(41,)]


@pytest.mark.parametrize("defaults_first", [True, False])
@pytest.mark.parametrize(
    "file",
    [
        "'b.kvql'", "'b.csv'", "'b.csv' WITH (delimiter = ';')", "'b.json'", "'b.jsonl'",
        pytest.param("'b.xlsx'", marks=pytest.mark.long), pytest.param("'b.parquet'", marks=pytest.mark.long),
    ],
)  # fmt: skip
def test_export_and_import_keep_it(con: Any, file: str, defaults_first: bool) -> None:
    con.execute("EXPIRE 1 1h")  # a script has another statement for this row
    export = f"EXPORT bill TO {file};"
    con.executescript(DEFAULTS + export if defaults_first else export + DEFAULTS)
    con.executescript(f"DELETE FROM bill; IMPORT FROM {file}")
    assert con.execute(COUNTS).fetchall() == ALL_NULL


def test_an_export_keeps_it_when_run_as_a_script(con: Any, tmp_path: Path) -> None:
    con.executescript(f"{DEFAULTS} EXPORT bill TO 'b.kvql'; DELETE FROM bill")
    con.executescript((tmp_path / "b.kvql").read_text())
    assert con.execute(COUNTS).fetchall() == ALL_NULL


@pytest.mark.long
def test_a_copy_keeps_it(kvql: Kvql, tmp_path: Path) -> None:
    source, target = str(tmp_path / "a"), str(tmp_path / "b")
    with connect(source, autocommit=True) as con:
        con.executescript(BILLS + DEFAULTS)
    for option in ("--create", "--replace"):
        assert kvql("copy", "--all", source, target, option).returncode == 0
        with connect(target, autocommit=True) as con:
            assert con.execute(COUNTS).fetchall() == ALL_NULL
            con.execute("UPDATE bill SET tax = 7")
