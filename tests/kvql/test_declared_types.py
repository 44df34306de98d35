"""DATE columns as dates: in Python, in the shell's formats and in exported files."""

from __future__ import annotations

import json
import pickle
from collections.abc import Iterator
from datetime import UTC, date, datetime, time
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from kvql_shell.main import main

import kvql
import kvql.aio
from kvql.files.definitions.steps import Step, only
from kvql.language.dialects import POSTGRES
from kvql.values import Type
from tests.servers import Server

TABLE = """CREATE TABLE t (id int PRIMARY KEY, day date, at timestamp, days date[], note text);
INSERT INTO t (id, day, at, days) VALUES (1, '2026-01-05', '2026-01-05', '{2026-01-06,NULL}');"""
DAY, MIDNIGHT = date(2026, 1, 5), datetime(2026, 1, 5, tzinfo=UTC)
TYPES = """PRAGMA rules = kvql_0_10; -- only these rules store a number that is too wide for its column
CREATE TABLE all_types (id int PRIMARY KEY, s smallint, wide int, n numeric(8, 2), day date, at timestamp,
    zoned timestamptz, clock time, laps int[], days date[], grid int[], doc jsonb, blank numeric(5, 1), ok boolean);
INSERT INTO all_types VALUES (1, 2, 5000000000, 1.5, '2026-01-05', '2026-01-05 10:00', '2026-01-05 10:00Z', '10:30',
    '{1,NULL}', '{2026-01-06}', '{{1},{2}}', '{"a": 1}', NULL, NULL);
INSERT INTO all_types (id, laps) VALUES (2, '{}');"""


@pytest.fixture
def con(tmp_path: Path) -> Iterator[Any]:
    with kvql.connect(tmp_path / "store", autocommit=True, files=tmp_path) as made:
        made.executescript(TABLE)
        yield made


@pytest.mark.parametrize(
    "query",
    [
        "SELECT day FROM t",
        "SELECT day FROM t WHERE id = 1",
        "SELECT min(day) FROM t",
        "SELECT at::date FROM t",
        "SELECT DATE '2026-01-04' + 1",
        "SELECT coalesce(day, DATE '2000-01-01') FROM t",
        "SELECT day FROM t UNION SELECT day FROM t",
        "SELECT * FROM (SELECT day FROM t GROUP BY day) AS d",
        "UPDATE t SET note = 'a' RETURNING day",
    ],
)
def test_a_date_is_a_date_however_often_it_is_read(con: Any, query: str) -> None:
    for _ in range(20):
        assert con.execute(query).fetchall() == [(DAY,)]


def test_other_values_stay(con: Any) -> None:
    row = con.execute("SELECT at, days, day + 1h, 'infinity'::date > day, NULL::date FROM t").fetchone()
    assert row == (MIDNIGHT, [date(2026, 1, 6), None], MIDNIGHT.replace(hour=1), True, None)
    many = con.execute("SELECT day FROM t, generate_series(1, 2500)").fetchall()
    assert many == [(DAY,)] * 2500


def test_columns_tell_their_declared_types() -> None:
    with kvql.connect(":memory:") as con:
        cursor = con.cursor().executescript(f"{TABLE} SELECT day, 1::numeric(8, 2) AS n FROM t")
        assert cursor.fetchone()[0] == DAY
        assert cursor.columns == (("day", Type.TIMESTAMP), ("n", Type.DECIMAL))
        assert [one.declared for one in pickle.loads(pickle.dumps(cursor.columns))] == ["date", "numeric(8,2)"]  # noqa: S301 - our own bytes


async def test_asyncio(tmp_path: Path) -> None:
    async with kvql.aio.connect(":memory:", files=tmp_path) as con:
        await con.executescript(f"{TABLE} COPY t TO 't.csv'")
        assert await (await con.use("main").execute("SELECT day FROM t")).fetchall() == [(DAY,)]
    assert (tmp_path / "t.csv").read_text().splitlines()[1].startswith("1,2026-01-05,")


@pytest.mark.long
def test_a_server_tells_the_types(server: Server) -> None:
    with server.connect("main") as con:
        assert con.execute("SELECT '2026-01-05'::timestamp AS x").fetchall() == [(MIDNIGHT,)]
        assert con.execute("SELECT '2026-01-05'::date AS x").fetchall() == [(DAY,)]


@pytest.mark.parametrize(
    ("options", "shown"),
    [
        (["--format", "table"], " 2026-01-05\n"),
        (["--format", "vertical"], " 2026-01-05\n"),
        (["--format", "csv"], "2026-01-05\r\n"),
        (["--format", "tsv"], "2026-01-05\n"),
        (["--format", "jsonl"], '{"day": "2026-01-05"}\n'),
    ],
)
def test_the_formats_of_the_shell(options: list[str], shown: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([":memory:", *options, "-c", f"{TABLE} SELECT day FROM t"]) == 0
    assert shown in capsys.readouterr().out


@pytest.mark.parametrize(
    ("statement", "start"),
    [
        ("DELETE FROM t; COPY t TO", "id,day,at,days,note\n"),
        ("PRAGMA rules = postgres; COPY t TO", "id,day,at,days,note\n1,2026-01-05"),
        ("COPY t TO", "id,day,at,days,note\n1,2026-01-05,2026-01-05T00:00:00Z,"),
        ("EXPORT t TO", "key,id,day,at,days,note\n"),
        ("EXPORT (SELECT day, 1 AS n FROM t) TO", "day,n\n2026-01-05,1\n"),
    ],
)
def test_the_columns_of_a_file(tmp_path: Path, statement: str, start: str) -> None:
    assert main([":memory:", "-c", f"{TABLE} {statement} '{tmp_path / 't.csv'}'"]) == 0
    assert (tmp_path / "t.csv").read_text().startswith(start)


@pytest.mark.parametrize("ending", ["csv", "jsonl", "kvql"])
@pytest.mark.parametrize("statement", ["EXPORT t TO", "COPY t TO"])
def test_an_export_with_dates_is_imported_again(con: Any, tmp_path: Path, statement: str, ending: str) -> None:
    before = con.execute("SELECT * FROM t").fetchall()
    con.executescript(f"{statement} 't.{ending}'; DELETE FROM t; IMPORT FROM 't.{ending}' INTO t")
    assert con.execute("SELECT * FROM t").fetchall() == before
    assert ("2026-01-06T" in (tmp_path / f"t.{ending}").read_text()) == (ending == "kvql")


@pytest.mark.long
def test_parquet_has_the_declared_types(con: Any, tmp_path: Path) -> None:
    files = pytest.importorskip("pyarrow.parquet")
    con.executescript(TYPES)
    scalars = """INSERT INTO all_types (id, doc) VALUES (3, '5'), (4, '"[1]"'), (5, '"x"'), (6, 'null')"""
    Step(only(scalars, POSTGRES), POSTGRES).run(con._client)
    con.execute("EXPORT all_types TO 'a.parquet'")
    con.execute("EXPORT (SELECT day, n, id, ok, at FROM all_types WHERE id < 0) TO 'empty.parquet'")
    types = [str(one) for one in files.read_schema(tmp_path / "empty.parquet").types]
    assert types == ["date32[day]", "decimal128(8, 2)", "int32", "bool", "timestamp[us]"]
    row = files.read_table(tmp_path / "a.parquet").to_pylist()[0]
    assert [row[name] for name in ("wide", "n", "day", "clock")] == [5_000_000_000, Decimal("1.50"), DAY, time(10, 30)]
    assert (row["laps"], row["days"], json.loads(row["grid"])) == ([1, None], [date(2026, 1, 6)], [[1], [2]])
    before = con.execute("SELECT * FROM all_types").fetchall()
    con.executescript("DELETE FROM all_types; IMPORT FROM 'a.parquet' INTO all_types")
    assert con.execute("SELECT * FROM all_types").fetchall() == before


@pytest.mark.long
def test_excel_has_dates(tmp_path: Path) -> None:
    import openpyxl

    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as con:
        con.executescript(f"{TABLE} EXPORT (SELECT day, at, DATE '1815-12-10' AS old FROM t) TO 't.xlsx'")
    cells = openpyxl.load_workbook(tmp_path / "t.xlsx").active[2]
    assert [one.number_format for one in cells[:2]] == ["yyyy-mm-dd", "yyyy-mm-dd hh:mm:ss"]
    assert (cells[0].value.date(), cells[2].value) == (DAY, "1815-12-10")
