"""A file's columns of dates and times compare and sort as such."""

from __future__ import annotations

import json
from typing import Any

import pytest
from kvql_server.sql.operators import client_row_scans

import kvql
from kvql.files.readers import delimited
from kvql.result import WarningNotice
from tests.kvql.files.importer import Importer

# the cells, which ascend in time; the second one as date_format = 'auto' converts it; constants that equal it
COLUMNS = [
    ("2026-01-05|2026-01-06|2026-02-01", "2026-01-06", "2026-01-06|2026-1-6|2026-01-06T00:00:00Z"),
    ("2026-01-05T00:00:00Z|2026-01-06T00:00:00Z|2026-01-06T09:00:00Z", "2026-01-06T00:00:00Z", "2026-01-06"),
    ("2026-01-05T09:00:00Z|2026-01-05T12:00:00Z|2026-01-05T13:00:00Z", "2026-01-05T12:00:00Z", "2026-01-05 12:00"),
    (
        "2026-01-05 09:00+02:00|2026-01-05 12:00+02:00|2026-01-05 13:00+02:00",
        "2026-01-05 12:00+02:00",
        "2026-01-05 10:00",
    ),
    (
        "2015/01/30 11:00:00|2015/05/01 00:00:00|2015/06/01 08:00:00",
        "2015-05-01 00:00:00",
        "2015-05-01|2015/05/01 00:00:00",
    ),
    (
        "2026-01-05T10:00:00+05:00|2026-01-05T08:00:00Z|2026-01-05T07:00:00-02:00",
        "2026-01-05T08:00:00Z",
        "2026-01-05T09:00:00+01:00",
    ),
    ("2026-01-05T10:00:00+05:00|2026-01-05T09:00:00+01:00|2026-01-05T10:30:00+02:00", "2026-01-05T08:00:00Z", ""),
    ("2026-01-05T09:00:00|2026-01-05 10:00:00|2026-01-05T11:00:00", "2026-01-05T10:00:00", "2026-01-05 10:00"),
    ("12/31/2025|1/15/2026|2/1/2026", "2026-01-15", "2026-01-15|1/15/2026"),
    ("31.12.2025|02.01.2026|01.02.2026", "2026-01-02", "2026-01-02|02.01.2026"),
    ("12/31/2025 11:00 AM|12/31/2025 1:05 PM|1/1/2026 12:00 AM", "2025-12-31T13:05:00", "2025-12-31 13:05"),
    ("Dec 31, 2025|January 5, 2026|Feb 1, 2026", "2026-01-05", "2026-01-05|5 Jan 2026"),
    ("Wed, 31 Dec 2025 23:00:00 GMT|Thu, 01 Jan 2026 08:00:00 GMT|2 Jan 2026", "2026-01-01T08:00:00+00:00", ""),
    ("8:05|9:30|10:15", "09:30", "9:30|09:30|09:30:00"),
    ("08:05:00|09:30:00|10:15:00", "09:30:00", "9:30"),
    ("8:05|9:30|9:45", "9:30", "9:30|09:30"),
    ("12:30 AM|11:00 AM|1:15 PM", "11:00", "11:00|11:00 am"),
]


def write(load: Importer, name: str, cells: list[str]) -> None:
    """Write the columns ``n`` and ``c``, with the last row first."""
    rows = list(enumerate(cells))[::-1]
    if name.endswith(".csv"):
        text = "n;c\n" + "".join(f"{n};{cell}\n" for n, cell in rows)
    elif name.endswith(".jsonl"):
        text = "".join(json.dumps({"n": n, "c": cell}) + "\n" for n, cell in rows)
    else:
        text = json.dumps([{"n": n, "c": cell} for n, cell in rows]).replace("/", "\\/")
    (load.folder / name).write_text(text)


def column(load: Importer, query: str, *parameters: Any) -> list[Any]:
    return [row[0] for row in load.con.execute(query, parameters).fetchall()]


@pytest.mark.parametrize(("name", "columnar_rows"), [("a.csv", 10_000), ("a.json", 10_000), ("a.jsonl", 0)])
@pytest.mark.parametrize(("cells", "shown", "constants"), COLUMNS, ids=lambda text: text[:24])
def test_a_column_sorts_and_compares_by_time(
    load: Importer,
    monkeypatch: pytest.MonkeyPatch,
    name: str,
    columnar_rows: int,
    cells: str,
    shown: str,
    constants: str,
) -> None:
    monkeypatch.setattr(client_row_scans, "COLUMNAR_ROWS", columnar_rows)
    write(load, name, cells.split("|"))
    assert column(load, f"SELECT n FROM '{name}' ORDER BY c") == [0, 1, 2]
    assert [row["c"] for row in load.asked(name)[::-1]] == cells.split("|")
    assert column(load, f"SELECT c FROM '{name}' WITH (date_format = 'auto') WHERE n = 1") == [shown]
    first, _, last = cells.split("|")
    assert load.con.execute(f"SELECT min(c), max(c) FROM '{name}'").fetchall() == [(first, last)]
    for constant in filter(None, constants.split("|")):
        tests = "c = ?1, c > ?1, ?1 >= c, c BETWEEN ?1 AND ?1, c IN (?1, ?1), c = ANY (ARRAY[?1])"
        rows = load.con.execute(f"SELECT {tests} FROM (SELECT * FROM '{name}') ORDER BY n", [constant]).fetchall()
        assert rows == [(n == 1, n > 1, n <= 1, n == 1, n == 1, n == 1) for n in range(3)], constant
        assert column(load, f"SELECT min(c) < ?1 AND max(c) > ?1 FROM '{name}'", constant) == [True]


@pytest.mark.parametrize("columnar_rows", [0, 10_000])
@pytest.mark.parametrize("later", ["2026-01-05 12:00:00", "2026-01-05T08:00:00-02:00", "1/13/2026 1:00 PM"])
def test_columns_of_other_spellings_compare_by_time(
    load: Importer, monkeypatch: pytest.MonkeyPatch, columnar_rows: int, later: str
) -> None:
    monkeypatch.setattr(client_row_scans, "COLUMNAR_ROWS", columnar_rows)
    (load.folder / "a.csv").write_text(f"n,a,b\n1,2026-01-05T09:00:00Z,{later}\n2,,{later}\n")
    assert column(load, "SELECT a < b FROM 'a.csv'") == [True, None]
    assert column(load, "SELECT n FROM 'a.csv' WHERE a BETWEEN '2026-01-05' AND b") == [1]


@pytest.mark.parametrize("columnar_rows", [0, 10_000])
@pytest.mark.parametrize("name", ["a.csv", "a.jsonl"])
def test_texts_get_the_cell_and_times_its_meaning(
    load: Importer, monkeypatch: pytest.MonkeyPatch, name: str, columnar_rows: int
) -> None:
    monkeypatch.setattr(client_row_scans, "COLUMNAR_ROWS", columnar_rows)
    write(load, name, ["31.12.2025", "02.01.2026", "01.02.2026"])
    write(load, "iso.csv", ["2026-01-02"])
    for condition in (
        "c LIKE '02.01.%'",
        "to_date(c, 'DD.MM.YYYY') = DATE '2026-01-02'",
        "c::date = DATE '2026-01-02'",
        "c + 1d = DATE '2026-01-03'",
        "c = DATE '2026-01-02'",
        "c > '2026-01' AND c < '2026-02'",
        "date_trunc('month', c) = DATE '2026-01-01'",
        "extract(day FROM c) = 2",
        "to_char(c, 'MM') = '01'",
        "greatest(c, '01.01.2026') = '02.01.2026'",
        "c IN (SELECT c FROM 'iso.csv')",
        f"c IN (SELECT c FROM '{name}' WHERE n = 1)",
        f"c = (SELECT max(c) FROM '{name}' WHERE n < 2)",
        f"n > 0 AND c < ALL (SELECT c FROM '{name}' WHERE n = 2)",
    ):
        assert column(load, f"SELECT c FROM '{name}' WHERE {condition}") == ["02.01.2026"], condition
    for join in ("ON a.c = iso.c", "USING (c)"):
        assert column(load, f"SELECT a.n FROM '{name}' JOIN 'iso.csv' {join}") == [1], join
    assert column(load, f"SELECT a.n FROM '{name}' JOIN '{name}' AS b USING (c) ORDER BY c DESC") == [2, 1, 0]
    assert column(load, f"SELECT min(n) FROM '{name}' GROUP BY c ORDER BY c") == [0, 1, 2]
    assert column(load, f"SELECT DISTINCT c FROM '{name}' ORDER BY 1 LIMIT 1") == ["31.12.2025"]
    assert column(load, f"SELECT rank() OVER (ORDER BY c) FROM '{name}' ORDER BY n") == [1, 2, 3]
    assert column(load, f"SELECT min(c) OVER () FROM '{name}' LIMIT 1") == ["31.12.2025"]
    assert load.con.execute(f"SUMMARIZE '{name}'").fetchall()[1][-2:] == ("31.12.2025", "01.02.2026")
    middle = "percentile_disc(ARRAY[0.5]) WITHIN GROUP (ORDER BY c)"
    assert column(load, f"SELECT {middle} FROM '{name}'") == [["02.01.2026"]]


def test_equal_times_with_other_offsets_are_peers(load: Importer) -> None:
    write(load, "a.csv", ["2026-01-05T10:00:00+02:00", "2026-01-05T08:00:00Z", "2026-01-05T08:00:00.5Z"])
    assert column(load, "SELECT rank() OVER (ORDER BY c) FROM 'a.csv' ORDER BY n") == [1, 1, 3]


def test_files_of_one_pattern_may_differ_in_spelling(load: Importer) -> None:
    write(load, "a1.csv", ["2026-01-05"])
    write(load, "a2.csv", ["12/31/2025"])
    assert column(load, "SELECT c FROM 'a*.csv' ORDER BY c") == ["12/31/2025", "2026-01-05"]


def test_import_keeps_the_dates_of_json(load: Importer) -> None:
    name, content = "a.json", '[{"c": "2015/01/30"}, {"c": "2015/11/02"}]'
    done = load(content, name=name)
    assert done.column("c") == ["2015/01/30", "2015/11/02"] and "date_format = 'auto'" in done.notices
    assert column(load, "SELECT c FROM main WHERE c >= '2015/05'") == ["2015/11/02"]
    load.clear()
    assert load(content, "WITH (date_format = 'auto')", name).column("c") == ["2015-01-30", "2015-11-02"]


@pytest.mark.parametrize("name", ["a.csv", "a.jsonl"])
@pytest.mark.parametrize(("cells", "shown", "_"), COLUMNS, ids=lambda text: text[:24])
def test_import_converts_the_dates_of_csv_and_warns_about_other_times(
    load: Importer, name: str, cells: str, shown: str, _: str
) -> None:
    write(load, name, cells.split("|"))
    notices = load.con.execute(f"IMPORT FROM '{name}' INTO kept KEY n").notices
    is_converted = name == "a.csv" and shown[4:5] == "-"
    assert column(load, "SELECT key FROM kept WHERE c = ?", shown if is_converted else cells.split("|")[1]) == ["1"]
    assert is_converted or column(load, "SELECT c FROM kept ORDER BY key") == cells.split("|")
    warnings = [one for one in notices if isinstance(one, WarningNotice) and "date_format = 'auto'" in one.hint]
    assert warnings or column(load, "SELECT key FROM kept ORDER BY c") == ["0", "1", "2"]
    load.con.execute(f"IMPORT FROM '{name}' INTO converted KEY n WITH (date_format = 'auto')")
    assert column(load, "SELECT key FROM converted ORDER BY c") == ["0", "1", "2"]
    assert column(load, "SELECT c FROM converted WHERE key = '1'") == [shown]


def test_import_converts_mixed_offsets_to_utc(load: Importer) -> None:
    done = load("c\n2026-1-5 9:00+05:00\n2026-01-05T08:00Z\n")
    assert done.column("c") == ["2026-01-05T04:00:00Z", "2026-01-05T08:00:00Z"]


@pytest.mark.parametrize("copies", [1, 6000])
@pytest.mark.parametrize("test", [">= '2015-05-01'", "= '2015-11-02'"])
def test_kept_dates_beside_an_iso_constant_are_refused(load: Importer, copies: int, test: str) -> None:
    load("c\n" + "2015/01/30\n2015/11/02\n" * copies, "WITH (date_format = '')")
    with pytest.raises(kvql.ProgrammingError, match="is compared as a string") as raised:
        load.con.execute(f"SELECT count(*) FROM main WHERE c {test}").fetchall()
    assert "use c::timestamp" in raised.value.hint
    assert column(load, f"SELECT count(*) FROM main WHERE c::timestamp {test}") == [copies]


def test_other_constants_stay_texts(load: Importer) -> None:
    write(load, "a.csv", ["2026-01-05T09:00:00Z", "2026-02-05T09:00:00Z"])
    assert column(load, "SELECT n FROM 'a.csv' WHERE c BETWEEN '2026-01-01' AND '2026-02'") == [0]
    assert column(load, "SELECT n FROM 'a.csv' WHERE c LIKE '2026-02%'") == [1]
    write(load, "a.csv", ["2015/01/30", "2015/11/02"])
    assert column(load, "SELECT n FROM 'a.csv' WHERE c >= '2015/05'") == [1]
    write(load, "a.csv", ["8:05", "9:30"])
    assert column(load, "SELECT count(*) FROM 'a.csv' WHERE c < '10:00'") == [2]


@pytest.mark.parametrize("name", ["a.csv", "a.jsonl"])
@pytest.mark.parametrize("cells", ["1.2.10|1.10.2", "2024.1.15|2024.10.2", "1:1|16:9", "9:30|late|early", "x 1|May 5"])
def test_other_texts_stay(load: Importer, name: str, cells: str) -> None:
    write(load, name, cells.split("|"))
    assert [row["c"] for row in load.asked(name)[::-1]] == cells.split("|")


@pytest.mark.parametrize("name", ["a.csv", "a.jsonl"])
def test_ambiguous_dates_need_the_option(load: Importer, name: str) -> None:
    write(load, name, ["02/01/2026", "01/02/2026"])
    [notice] = load.con.execute(f"FROM '{name}'").notices
    assert (
        "it is unclear whether the day or the month comes first" in notice.message
        and "date_format = 'DD/MM/YYYY'" in notice.hint
    )
    source = f"'{name}' WITH (date_format = 'DD/MM/YYYY')"
    assert column(load, f"SELECT c FROM {source} ORDER BY c") == ["2026-01-02", "2026-02-01"]
    assert column(load, f"SELECT n FROM {source} WHERE c = '01/02/2026'") == [1]


@pytest.mark.parametrize("name", ["a.csv", "a.jsonl"])
def test_the_empty_format_keeps_the_cells(load: Importer, name: str) -> None:
    write(load, name, ["9:30", "10:15"])
    assert column(load, f"SELECT c FROM '{name}' WITH (date_format = '')") == ["10:15", "9:30"]


def test_import_converts_json_only_on_request(load: Importer) -> None:
    content = '{"a": {"day": "12/31/2025"}, "b": {"day": "1/15/2026"}}'
    done = load(content, name="a.json")
    assert done.column("day") == ["12/31/2025", "1/15/2026"] and "WITH (date_format = 'auto')" in done.notices
    for option in ("auto", "MM/DD/YYYY"):
        load.clear()
        assert load(content, f"WITH (date_format = '{option}')", "a.json").column("day") == ["2025-12-31", "2026-01-15"]


def test_a_declared_date_reads_any_clear_spelling(load: Importer) -> None:
    load.con.execute("CREATE TABLE main (n int, c date)")
    load("n,c\n1,12/31/2025\n2,1/2/2026\n")
    assert column(load, "SELECT n FROM main WHERE c IN ('2025-12-31', '2026-01-02') ORDER BY c") == [1, 2]


@pytest.mark.parametrize("name", ["a.csv", "a.jsonl"])
@pytest.mark.parametrize(
    ("usual", "late"), [("10:15", "9:30"), ("2026-01-05T08:00:00+01:00", "2026-01-05T09:00:00+05:00")]
)
def test_a_late_cell_decides_for_all(
    load: Importer, monkeypatch: pytest.MonkeyPatch, name: str, usual: str, late: str
) -> None:
    monkeypatch.setattr(delimited, "_LARGE", 0)
    monkeypatch.setattr("kvql.files.types.tables.PIECE_LENGTH", 1)
    monkeypatch.setattr("kvql.files.readers.json_rows.PIECE_LENGTH", 1)
    write(load, name, [late, *[usual] * 20_000])
    assert column(load, f"SELECT n FROM '{name}' ORDER BY c LIMIT 1") == [0]
