"""Stored texts of dates are loud beside a date in another spelling, wherever this comes from."""

from __future__ import annotations

import pytest
from kvql_server.sql.operators import client_row_scans
from kvql_shell.render.messages import message

import kvql
from kvql.result import Result, WarningNotice, skip_notice
from tests.kvql.files.importer import Importer

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")

# as texts, each of these chooses a row that it would not choose as times
WRONG = [
    "day < '2026'",
    "day NOT BETWEEN '2026' AND '2027'",
    "day < (SELECT '2026-01-01')",
    "(SELECT '2026') > day",
    "day < (SELECT min(since) FROM cal)",
    "day < (DATE '2026-01-01')::text",
    "day < '2026-' || '01-01'",
    "day <> '2026-' || '01-15'",
    "day NOT IN ('2026-' || '01-15', 'x')",
    "day < due",
    "day IS DISTINCT FROM due",
    "day NOT BETWEEN due AND due",
    "day < ANY (SELECT since FROM cal)",
    "day NOT IN (SELECT since FROM cal)",
    "EXISTS (SELECT 1 FROM cal WHERE t.day < cal.since)",
    "NOT EXISTS (SELECT 1 FROM cal WHERE t.day >= cal.since)",
    "NOT EXISTS (SELECT 1 FROM cal WHERE t.day = cal.since)",
    "id IN (SELECT a.id FROM t a LEFT JOIN cal ON a.day = cal.since WHERE cal.since IS NULL)",
]
QUIET = [
    "day < '2026'::text",
    "day::text < due",
    "day::text NOT IN (SELECT since FROM cal)",
    "NOT EXISTS (SELECT 1 FROM cal WHERE t.day::text = cal.since)",
    "day = day",
    "day IN (SELECT day FROM t)",
    "day < (SELECT 'zebra')",
    "due <= (SELECT min(since) FROM cal)",
    "name < due OR name > '2026'",
    "name < (SELECT max(name) FROM t)",
    "to_date(day, 'MM/DD/YYYY') < '2026-01-01'",
]


def fill(load: Importer, kind: str, copies: int = 1) -> None:
    load.con.execute(f"CREATE TABLE t (id int, day {kind}, due {kind}, name {kind})")
    load.con.execute(f"CREATE TABLE cal (since {kind})")
    rows = "VALUES (1, '12/31/2025', '2025-12-31', '1.10.20'), (2, '1/15/2026', '2026-01-15', '1.9.20')"
    load.con.execute(f"INSERT INTO t SELECT v.* FROM ({rows}) v, generate_series(1, {copies})")
    load.con.execute("INSERT INTO cal VALUES ('2026-01-15')")


def doubts(load: Importer, query: str) -> list[str]:
    """Return the message with which a query is refused because of its dates, or an empty list."""
    try:
        cursor = load.con.execute(query)
        cursor.fetchall()
    except kvql.ProgrammingError as error:
        assert "compared as a string" in error.message
        return [error.message]
    assert not any("compared as a string" in one.message for one in cursor.notices)
    return []


@pytest.mark.parametrize("kind", ["text", pytest.param("any", marks=pytest.mark.long)])
def test_a_write_fails_before_it_changes_wrong_rows(load: Importer, kind: str) -> None:
    fill(load, kind)
    for statement in [
        *[f"DELETE FROM t WHERE {condition}" for condition in WRONG],
        "DELETE FROM t USING cal WHERE t.day < cal.since",
        "UPDATE t SET id = 0 FROM cal WHERE cal.since > t.day",
    ]:
        with pytest.raises(kvql.Error, match="day is compared as a string") as caught:
            load.con.execute(statement)
            pytest.fail(statement)
        assert caught.value.sqlstate == "42883" and "to_date(day, 'MM/DD/YYYY')" in caught.value.hint
    assert load.con.execute("SELECT sum(id) FROM t").fetchall() == [(3,)]
    for condition in QUIET:
        load.con.execute(f"UPDATE t SET id = id WHERE {condition}")


def test_an_index_does_not_hide_a_missed_partner(load: Importer) -> None:
    fill(load, "text")
    load.con.execute("CREATE INDEX ON cal (since)")
    for _ in range(6):
        with pytest.raises(kvql.Error, match="day is compared as a string"):
            load.con.execute("DELETE FROM t WHERE NOT EXISTS (SELECT 1 FROM cal WHERE since = day)")


def test_today_as_a_text_is_a_date(load: Importer) -> None:
    fill(load, "text")
    load.con.execute("UPDATE t SET day = '1/15/2199'")
    with pytest.raises(kvql.Error, match="day is compared as a string"):
        load.con.execute("DELETE FROM t WHERE day < current_date::text")


@pytest.mark.parametrize(
    ("kind", "copies"),
    [
        ("text", 1),
        pytest.param("any", 1, marks=pytest.mark.long),
        pytest.param("text", 3000, marks=pytest.mark.long),
        pytest.param("any", 3000, marks=pytest.mark.long),
    ],
)
def test_a_query_fails_only_for_dates(load: Importer, kind: str, copies: int) -> None:
    fill(load, kind, copies)
    for condition in WRONG:
        assert doubts(load, f"SELECT count(*) FROM t WHERE {condition}"), condition
    assert doubts(load, "SELECT count(*) FROM t JOIN cal ON day = since")
    assert doubts(load, "SELECT count(*) FROM cal JOIN t ON day < since")
    for condition in QUIET:
        assert not doubts(load, f"SELECT count(*) FROM t WHERE {condition}"), condition


def test_a_repeated_join_fails_each_time(load: Importer) -> None:
    fill(load, "text")
    for _ in range(8):
        assert doubts(load, "SELECT id FROM t JOIN cal ON day = since")
        assert doubts(load, "SELECT id FROM t WHERE day < due")


@pytest.mark.parametrize("columnar_rows", [0, 10_000])
def test_a_year_beside_the_dates_of_a_file(load: Importer, monkeypatch: pytest.MonkeyPatch, columnar_rows: int) -> None:
    monkeypatch.setattr(client_row_scans, "COLUMNAR_ROWS", columnar_rows)
    (load.folder / "a.csv").write_text("id,day\n1,12/31/2025\n2,1/15/2026\n")
    assert load.con.execute("SELECT id FROM 'a.csv' WHERE day < '2026'").fetchall() == [(1,)]


@pytest.mark.parametrize("day", ["12/31/2025", "2025-12-31"])
def test_a_date_column_takes_markers_as_null(load: Importer, day: str) -> None:
    (load.folder / "a.csv").write_text(f"id,day,raw\n1,{day},{day}\n2,NA,NA\n3, N/A ,{day}\n")
    load.con.execute("CREATE TABLE t (id int, day date, raw text)")
    notices = load.con.execute("INSERT INTO t SELECT * FROM 'a.csv'").notices
    rows = load.con.execute("SELECT extract(day FROM day), raw FROM t ORDER BY id").fetchall()
    assert rows == [(31, day), (None, None), (None, day)]
    assert any("'NA' on line 3" in one.message and "read as NULL" in one.message for one in notices)


def test_the_shell_reports_a_new_table_beside_its_warning() -> None:
    [statement] = kvql.parse("CREATE TABLE IF NOT EXISTS t AS FROM 'a.csv'")
    assert message(statement, Result(notices=[WarningNotice("the dates are kept")])) == "table t created"
    assert message(statement, Result(notices=[skip_notice("namespace t already exists")])) is None


def test_the_hint_for_an_expression() -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute('PUT a {"at": "03/14/2026"}')
        with pytest.raises(kvql.ProgrammingError, match=r"use to_date\(…, 'MM/DD/YYYY'\)"):
            con.execute("SELECT key WHERE coalesce(at, '') > '2026-01-01'").fetchall()
