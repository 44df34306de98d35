"""EXPORT and COPY of a query."""

from __future__ import annotations

import zipfile
from datetime import UTC, datetime
from decimal import Decimal

import pytest

import kvql
from kvql.files.writers import workbook
from tests.kvql.files.importer import Importer

ROWS = [("=1+1", 1, Decimal("2.50"), True), ('a "b",\nc <&>', -7, None, False), ("é _x0041_", None, 3, None)]
QUERY = 'SELECT * FROM (VALUES (?, ?, ?, ?), (?, ?, ?, ?), (?, ?, ?, ?)) t (key, "a ""n""", price, ok)'


@pytest.mark.parametrize("name", ["a.csv", "a.tsv.gz", "a.json", "a.jsonl", "a.parquet", "a.xlsx"])
@pytest.mark.parametrize("word", ["EXPORT", "COPY"])
def test_a_query_comes_back_from_each_format(load: Importer, name: str, word: str) -> None:
    assert load.con.execute(f"{word} ({QUERY}) TO ?", [*[cell for row in ROWS for cell in row], name]).rowcount == 3
    cursor = load.con.execute("FROM read_file(?)", [name])
    assert [column[0] for column in cursor.description] == ["key", 'a "n"', "price", "ok"]
    assert cursor.fetchall() == ROWS
    assert load.con.execute(f"{word} (SELECT 1 AS n WHERE false) TO ?", [name]).rowcount == 0
    assert load.con.execute("FROM read_file(?)", [name]).fetchall() == []
    assert [path.name for path in load.folder.iterdir()] == [name]


def test_options_as_postgresql_writes_them(load: Importer) -> None:
    load.con.execute('PUT a {"n": -1, "t": "x;y"}')
    for clauses, text in {
        "(SELECT value.*) TO 'a.tsv' (FORMAT CSV, HEADER)": "n,t\n-1,x;y\n",
        "(SELECT value.*) TO 'a.tsv' WITH (HEADER false, DELIMITER ';')": '-1;"x;y"\n',
        "main TO 'a.tsv' (delimiter = '-')": 'key-n-t\na-"-1"-x;y\n',
        "main TO 'a.tsv' (FORMAT 'csv', HEADER true)": "key,n,t\na,-1,x;y\n",
    }.items():
        load.con.execute(f"COPY {clauses}")
        assert (load.folder / "a.tsv").read_bytes() == text.encode()
    assert "value.*" in load.con.execute("COPY (FROM main) TO 'a.csv'").notices[0].hint


@pytest.mark.parametrize(
    ("statement", "error"),
    [
        ("COPY (SELECT 1 / (3000 - n) FROM generate_series(1, 3000) n) TO 'a.xlsx'", "22012"),
        ("COPY (SELECT repeat('x', 40000) AS long) TO 'a.xlsx'", "54001.*a value in long is too long for Excel"),
        ("COPY (SELECT n FROM generate_series(1, 5000) n) TO 'a.xlsx'", "54001.*limits are 5,000 rows"),
        ("COPY (SELECT 1) TO 'a.xlsx' (sheet 'a/b')", "invalid sheet name"),
        ("COPY (SELECT 1) TO 'a.xlsx' (delimiter ';')", "does not apply"),
        ("COPY (SELECT 1) TO 'a.xlsx' (format csv)", "cannot write the csv format"),
        ("EXPORT (SELECT 1) TO 'a.kvql'", "cannot be exported in the kvql format"),
        ("EXPORT (FROM nothing) TO 'a.xlsx'", "3F000"),
        ("EXPORT (SELECT 1) TO 'a.py' FORMAT csv", "42501"),
    ],
)
def test_a_failure_keeps_the_old_file(
    load: Importer, statement: str, error: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(workbook, "ROWS_MAX", 5000)
    (load.folder / "a.xlsx").write_text("old")
    with pytest.raises(kvql.Error, match=error):
        load.con.execute(statement)
    assert {path.name: path.read_text() for path in load.folder.iterdir()} == {"a.xlsx": "old"}


def test_a_workbook_changes_no_value_in_silence(load: Importer) -> None:
    from python_calamine import CalamineWorkbook

    noon = datetime(2026, 3, 1, 12, 30, 5, tzinfo=UTC)
    cursor = load.con.execute(
        "EXPORT (SELECT ? AS at, ? AS id, '=A1' AS t, e'\\x01' AS c) TO 'a.xlsx' WITH (sheet = 'Q1 & Q2')",
        [noon, 2**62],
    )
    assert [one.message for one in cursor.notices] == [
        "some numbers or times in id were written as text because Excel would alter them"
    ]
    sheet = CalamineWorkbook.from_path(load.folder / "a.xlsx").get_sheet_by_name("Q1 & Q2")
    assert sheet.to_python()[1] == [noon.replace(tzinfo=None), str(2**62), "=A1", "\x01"]
    assert b"<f>" not in zipfile.ZipFile(load.folder / "a.xlsx").read("xl/worksheets/sheet1.xml")


def test_parquet_has_a_type_for_each_column(load: Importer) -> None:
    import duckdb

    query = "SELECT n, n / 3.0 AS N, n * 1e0 AS f, now() AS at, x'00' AS b, [1] AS j, "
    query += '(["a", 2])[n - 1] AS m'
    cursor = load.con.execute(f"EXPORT ({query} FROM generate_series(1, 2) n) TO 'a.parquet'")
    assert cursor.notices[0].message == "the values of m have no common type in Parquet and were written as text"
    file = duckdb.read_parquet(str(load.folder / "a.parquet"))
    assert file.columns == ["n", "N_2", "f", "at", "b", "j", "m"]
    types = ["BIGINT", "DECIMAL", "DOUBLE", "TIMESTAMP WITH TIME ZONE", "BLOB", "JSON", "VARCHAR"]
    assert [str(kind).partition("(")[0] for kind in file.types] == types


@pytest.mark.parametrize("name", ["a.csv", "a.jsonl"])
def test_the_strings_in_a_json_column_of_a_query_can_be_imported(load: Importer, name: str) -> None:
    load.con.executescript("""
        PRAGMA rules = postgres;
        CREATE TABLE t (id int PRIMARY KEY, doc jsonb);
        INSERT INTO t VALUES (1, '"x"'), (2, '"[1]"'), (3, '"5"');""")
    query = "SELECT id, doc::text, jsonb_typeof(doc) FROM t"
    before = load.con.execute(query).fetchall()
    load.con.executescript(f"EXPORT (SELECT id, doc FROM t) TO '{name}'; DELETE FROM t; IMPORT FROM '{name}' INTO t")
    assert load.con.execute(query).fetchall() == before
