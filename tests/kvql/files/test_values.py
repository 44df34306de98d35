"""Cells that other programs write: loose quotes, Parquet's types, folders as columns, durations."""

from __future__ import annotations

import zipfile
from datetime import datetime
from decimal import Decimal
from typing import Any
from xml.etree import ElementTree

import pytest

import kvql
from kvql.files.readers import delimited
from tests.kvql.files import test_workbooks
from tests.kvql.files.importer import Importer


def rows(load: Importer, query: str) -> list[Any]:
    return load.con.execute(query).fetchall()


@pytest.mark.parametrize("large", [0, 1 << 30])
@pytest.mark.parametrize(
    ("content", "cell"),
    [
        ('a,b,c\n1,pen,2\n2, "ink, blue",3\n', "ink, blue"),
        ('a,b,c\n2, "say ""a, b""" ,3\n', 'say "a, b"'),
        ('a;b;c\n1;pen;2\n2;"A" is a grade;3\n', '"A" is a grade'),
        ('a,b,c\n1,pen,2\n"2","A" or "B"?,3\n', '"A" or "B"?'),
    ],
)
def test_loose_quotes(load: Importer, monkeypatch: pytest.MonkeyPatch, large: int, content: str, cell: str) -> None:
    monkeypatch.setattr(delimited, "_LARGE", large)
    assert load(content).values[-1] == load.asked()[-1] == {"a": 2, "b": cell, "c": 3}


def test_folders_are_columns(load: Importer) -> None:
    for at, folder in enumerate(["yr=2025/city=S%C3%A3o", "yr=2026/city=__HIVE_DEFAULT_PARTITION__"]):
        (load.folder / folder).mkdir(parents=True)
        (load.folder / folder / "a.csv").write_text(f"n\n{at}\n")
    assert rows(load, "FROM '*/*/a.csv'") == [(0, "São", 2025), (1, None, 2026)]
    assert rows(load, "FROM '*/*/a.csv' WITH (hive_partitioning = false)") == [(0,), (1,)]
    assert rows(load, "FROM 'yr=2025/city=S%C3%A3o/a.csv'") == [(0,)]
    (load.folder / "yr=2026" / "b.csv").write_text("yr\n" + "7\n")
    assert rows(load, "FROM '*/b.csv'") == [(7,)]


@pytest.mark.long
def test_parquet(load: Importer, monkeypatch: pytest.MonkeyPatch) -> None:
    pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    times = [datetime.fromisoformat(day) for day in ("9999-12-31", "1500-01-01")]
    table = pa.table({"rate": pa.array([0.1, 2.5], pa.float32()), "at": pa.array(times, pa.timestamp("us"))})
    (load.folder / "yr=2025").mkdir()
    pq.write_table(table, load.folder / "yr=2025/a.parquet", use_deprecated_int96_timestamps=True)
    assert [row["rate"] for row in load.asked("yr=2025/a.parquet")] == [Decimal("0.1"), Decimal("2.5")]
    for columnar_rows in (0, 10_000):
        monkeypatch.setattr("kvql_server.sql.operators.client_row_scans.COLUMNAR_ROWS", columnar_rows)
        found = rows(load, "SELECT at, yr FROM 'yr=2025/a.parquet' WHERE rate = 0.1 AND yr = 2025")
        assert found == [("9999-12-31 00:00:00", 2025)]
        assert rows(load, "SELECT rate FROM '*/*.parquet' WHERE at = '1500-01-01'") == [(Decimal("2.5"),)]

    wide = Decimal("1" * 45 + ".25")
    pq.write_table(pa.table({"n": pa.array([wide], pa.decimal256(50, 2))}), load.folder / "b.parquet")
    assert rows(load, "FROM 'b.parquet'") == [(wide,)]


@pytest.mark.long
def test_parquet_keeps_nested_floats_and_names_that_differ_in_case(load: Importer) -> None:
    pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    table = pa.table({"a": pa.array([[0.1]], pa.list_(pa.float32())), "A": [2]})
    pq.write_table(table, load.folder / "a.parquet")
    assert load.asked("a.parquet") == [{"a": [Decimal("0.1")], "A": 2}]


@pytest.mark.long
def test_parquet_types_that_pyarrow_does_not_decode(load: Importer) -> None:
    import duckdb

    duckdb.execute(f"""COPY (
        SELECT INTERVAL '1 month 2 days 3 seconds' AS span, TIME '24:00:00' AS closing, [INTERVAL 1 DAY] AS spans,
            {{'a': 1}}::VARIANT AS anything) TO '{load.folder}/a.parquet'""")
    assert rows(load, "SELECT span, closing FROM 'a.parquet'") == [("1 mon 2 days 00:00:03", "24:00:00")]
    with pytest.raises(kvql.NotSupportedError, match="spans contains nested INTERVAL"):
        rows(load, "SELECT spans FROM 'a.parquet'")
    with pytest.raises(kvql.NotSupportedError, match="anything contains VARIANT"):
        rows(load, "SELECT anything FROM 'a.parquet'")
    assert load.fails((load.folder / "a.parquet").read_bytes(), name="a.parquet").startswith("0A000")


def test_a_duration_keeps_its_fraction(load: Importer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(test_workbooks, "STYLES", test_workbooks.STYLES.replace('"14"', '"46"'))
    content = test_workbooks.workbook(Laps={"A1": "lap", "A2": f' s="1"><v>{83.45 / 86400}</v></c>'})
    assert load(content, "WITH (header = true)", "a.xlsx").values == [{"lap": "0:01:23.45"}]


def test_a_workbook_has_a_carriage_return_as_xml_writes_it(load: Importer) -> None:
    load.con.execute("EXPORT (SELECT ? AS note) TO 'a.xlsx'", ["a\rb\r\nc"])
    with zipfile.ZipFile(load.folder / "a.xlsx") as book:
        sheet = ElementTree.fromstring(book.read("xl/worksheets/sheet1.xml"))
    assert list(sheet.itertext()) == ["note", "a\rb\r\nc"]
    assert rows(load, "FROM 'a.xlsx'") == [("a\rb\r\nc",)]
