"""Rows that arrive as JSON objects are converted a column at a time, with the same results as one by one."""

import random
import re
from calendar import monthrange
from decimal import Decimal
from unittest.mock import patch

import pytest
from kvql_server.catalog.records import Field
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.statements.constraints import columns, declared
from kvql_server.statements.write.inserts import bulk_encoder, insert_rows

import kvql
from kvql.compiler import inserts
from kvql.files.types import survey
from kvql.protocol import object_columns
from kvql.values.times import DATE_PATTERN

MEMBERS = {
    "smallint": ["1", "-7", "0", "40000", '"12"', "1.0", "1.5", "true"],
    "bigint": ["5", "9223372036854775807", "9223372036854775808", "-0", "1e3", '"x"'],
    "numeric(6, 2)": ["1.50", "0.00", "1.5", "7", "-0.00", "-0.001", "9999.995", '"2.25"'],
    "numeric": ["1", "2.500", "1e2", "0.0000001", "-0.0", "1" * 120],
    "float": ["0.5", "2", "1e300", "1e999", '"NaN"', "0.10", "-0", "-0.0", "0.00001", "12345678901234567890.5"],
    "text": [
        '"a"',
        '"é, \\"b\\"\\n"',
        '""',
        '"\\u0001\\/"',
        '"\\ud83d\\ude00 %s"',
        '"\\u0000"',
        '"\\ud800"',
        "5",
        "[1]",
    ],
    "varchar(3)": ['"abc"', '"äöü"', '"abcd"', '"ab   "', '"\\n\\n\\n"'],
    "char(3)": ['"a"', '"a  "', '"abcd"'],
    "boolean": ["true", "false", "1", '"yes"', "2"],
    "timestamp": ['"2024-02-29T23:59:59.000010Z"', '"1900-02-29T00:00:00Z"', '"9999-12-31T23:59:59.999999Z"'],
    "date": ['"2024-02-29T00:00:00Z"', '"2024-02-29"', '"2024-02-29T01:00:00Z"', '"2023-02-29"', "5"],
    "timestamptz": ['"2024-01-01T10:00:00Z"', '"2024-01-01 10:00+02"', '"infinity"', '"soon"'],
    "interval": ['"1 day"', '"PT1H"', '"long"'],
    "jsonb": ['{"b": 1, "a": [1.50]}', "[]", '"{\\"a\\": 1}"', '"word"', "5"],
    "int[]": ["[1, 2]", "[]", '"{3}"', '["x"]'],
    "uuid": ['"a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"', '"A0EEBC999C0B4EF8BB6D6BB9BD380A11"', '"no"'],
}
RULES = ["", "", " NOT NULL", " DEFAULT NULL"]
EXTRAS = [
    "",
    ", PRIMARY KEY (id)",
    ", PRIMARY KEY (id), CHECK (id <> 13)",
    ", twice bigint GENERATED ALWAYS AS (id * 2) STORED, PRIMARY KEY (id)",
    ", state text DEFAULT 'new'",
    ", number serial PRIMARY KEY",
]


def imported(folder, table, file):
    """Return all that a program can see of an IMPORT."""
    rejected = folder / f"{file}.rejected.jsonl"
    rejected.unlink(missing_ok=True)
    with kvql.connect(":memory:", autocommit=True, files=folder) as con:
        con.execute(table)
        try:
            key = "" if "PRIMARY" in table else "KEY id"
            cursor = con.execute(f"IMPORT FROM '{file}' INTO t {key} WITH (ignore_errors = true)")
            outcome = cursor.rowcount, repr(cursor.notices)
        except kvql.Error as e:
            outcome = e.sqlstate, e.message
        rows = con.execute("SELECT key, value::text FROM t ORDER BY key").fetchall()
    return outcome, rows, rejected.exists() and rejected.read_text()


@pytest.mark.guarantee("consistent-results")
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("kind", MEMBERS)
def test_columns_store_what_single_rows_do(tmp_path, monkeypatch, kind):
    choices = random.Random(kind)
    of_objects = bulk_encoder.Encoder.of_objects
    converted = []

    def counted(self, objects, keys):
        converted.extend((found := of_objects(self, objects, keys)) or ())
        return found

    monkeypatch.setattr(bulk_encoder.Encoder, "of_objects", counted)
    for member in [*MEMBERS[kind], "null", None]:
        table = f"CREATE TABLE t (id bigint, a {kind}{choices.choice(RULES)}{choices.choice(EXTRAS)})"
        odd = "" if member is None else f', "a": {member}'
        lines = [f'{{"id": {n}, "a": {MEMBERS[kind][0]}}}' if n % 3 else f'{{"id": {n}{odd}}}' for n in range(20)]
        (tmp_path / "rows.jsonl").write_text("\n".join(lines), encoding="utf-8")
        found = []
        for many in (2, 10**9):
            monkeypatch.setattr(insert_rows, "_MANY", many)
            found.append(imported(tmp_path, table, "rows.jsonl"))
        assert found[0] == found[1], (table, member)
    assert converted


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("kind", ["integer", "numeric", "numeric(5, 1)", "float"])
@pytest.mark.parametrize("cell", ["7", "", "-0", "-0.0", "1.0", "1.25", "1.200", "0.0000001", "9" * 30])
def test_plain_cells_of_declared_columns_need_no_conversion(tmp_path, monkeypatch, kind, cell):
    (tmp_path / "rows.csv").write_text(f"id;a\n1;5\n2;{cell}\n")
    table = f"CREATE TABLE t (id bigint PRIMARY KEY, a {kind})"
    fast = imported(tmp_path, table, "rows.csv")
    monkeypatch.setattr(survey, "_fits_as_spelt", lambda *_: False)
    assert fast == imported(tmp_path, table, "rows.csv")


@pytest.mark.parametrize("kind", ["numeric(5, 2)", "numeric", "bigint", "text", "varchar(2)", "boolean", "float"])
@pytest.mark.parametrize("rule", ["", " NOT NULL"])
def test_columns_of_parameters_store_what_single_rows_do(monkeypatch, kind, rule):
    decimals = ["1.50", "0.00", "-0.00", "1.5", "1.005", "1000.00", "1E+2", "0.0000001"]
    values = [*map(Decimal, decimals), 7, True, "é", 'a"\n', None]
    found = []
    for many in (2, 10**9):
        monkeypatch.setattr(insert_rows, "_MANY", many)
        with kvql.connect(":memory:", autocommit=True) as con:
            con.execute(f"CREATE TABLE t (a {kind}{rule})")
            outcomes = []
            for row in [(value, other) for value in values for other in (value, None)]:
                try:
                    outcomes.append(con.execute("INSERT INTO t VALUES (?), (?)", row).rowcount)
                except kvql.Error as e:
                    outcomes.append((e.sqlstate, e.message))
            found.append((outcomes, con.execute("SELECT key, value::text FROM t").fetchall()))
    assert found[0] == found[1]
    assert found[0][1]


@pytest.mark.parametrize("is_named", [False, True])
@pytest.mark.parametrize(
    "odd",
    [
        *map(Decimal, ["-0.50", "1000", "1E-9", "NaN", "-Infinity", "1E+99999999", "9" * 1001]),
        2**70,
        float("nan"),
        0.5,
        "x",
    ],
    ids=lambda value: repr(value)[:20],
)
def test_merged_rows_of_executemany_store_what_single_rows_do(monkeypatch, odd, is_named):
    rows = [(n, odd if n == 35 else Decimal(n) / 4, n % 3 == 0, None if n % 5 else f"é{n}", n / 8) for n in range(40)]
    marks = [f":{name}" for name in "abcde"] if is_named else "?" * 5
    found = []
    for rows_min in (inserts.ROWS_MIN, 10**6):
        monkeypatch.setattr(inserts, "ROWS_MIN", rows_min)
        with kvql.connect(":memory:") as con:
            con.execute("CREATE TABLE t (a int PRIMARY KEY, b numeric, c boolean, d text, e float)")
            try:
                given = [dict(zip("abcde", row, strict=True)) for row in rows] if is_named else rows
                con.executemany(f"INSERT INTO t VALUES ({', '.join(marks)})", given)
                found.append(con.execute("SELECT key, value::text FROM t").fetchall())
            except kvql.Error as e:
                found.append((e.sqlstate, e.message, e.statement))
                con.rollback()
    assert found[0] == found[1]


@pytest.mark.parametrize("column", ["key.ttl", "key.expires_at"])
@pytest.mark.parametrize("definition", ["NAMESPACE t", "NAMESPACE t (n integer CHECK (n < 30))"])
@pytest.mark.parametrize("options", ["", "WITH (default_ttl = '1h')"])
@pytest.mark.parametrize("clause", ["", "TTL 1h", "ON CONFLICT DO UPDATE SET key.expires_at = EXCLUDED.key.expires_at"])
def test_rows_that_never_expire_store_what_single_rows_do(monkeypatch, column, definition, options, clause):
    later = "1h" if column == "key.ttl" else "now() + 1h"
    rows = [f"('k{n}', {{\"n\": {n}}}, NULL)" for n in range(12)]
    extras = ["('x', {\"n\": 1}, NULL)", f"('x', {{\"n\": 1}}, {later})", "('x', {\"n\": 30}, NULL)"]
    extras += ["('x', {\"n\": 1}, 0)", "('old', {\"n\": 1}, NULL)", "('k3', {\"n\": 1}, NULL)"]

    def inserted(extra):
        with kvql.connect(":memory:", autocommit=True) as con:
            con.execute(f"CREATE {definition} {options}")
            con.execute("INSERT INTO t (key, value) VALUES ('old', {\"n\": 0}) TTL 1h")
            try:
                con.execute(f"INSERT INTO t (key, value, {column}) VALUES {', '.join(rows)}, {extra} {clause}")
            except kvql.Error as e:
                return e.sqlstate, str(e)
            return con.execute("SELECT key, value::text, key.expires_at IS NULL FROM t").fetchall()

    in_bulk = list(map(inserted, extras))
    monkeypatch.setattr(insert_rows, "_MANY", 10**9)
    assert in_bulk == list(map(inserted, extras))
    assert ("k0", '{"n": 0}', True) in in_bulk[0]


def test_create_table_as_converts_no_single_rows():
    row = insert_rows.Converter.row
    with kvql.connect(":memory:", autocommit=True) as con:
        with patch.object(insert_rows.Converter, "row", autospec=True, side_effect=row) as converted:
            con.execute("CREATE TABLE t AS SELECT n, 'name ' || n AS name FROM generate_series(1, 500) AS n")
        assert con.execute("SELECT count(*) FROM t").fetchone() == (500,)
    assert converted.call_count == 0


CELLS = {
    "text": ["a", "", '""', "é", '"x,""y"""', '"1\n2"', "\\", "\t", "null"],
    "boolean": ["true", "", "false", "t", "untrue", "TRUE"],
    "bigint": ["5", "", "-0", "-7", "007", "9" * 50, "1e3", "x"],
    "numeric": ["1.50", "", "-0.0", "0.0000001", "1E5", "0.000000"],
    "date": ["2024-02-29", "", "2023-02-29", "2024-01-02 03:04:05", "0000-01-01", "infinity"],
    "timestamptz": [
        *["2024-01-02 03:04:05", "", "2024-01-02T03:04:05Z", "2024-01-02 03:04:05+00", "2024-01-02 03:04:05+00:30"],
        *["2024-01-02 03:04:05.120000+00:00", "2024-01-02 03:04:05.000000", "2024-01-02 24:00:00", "2024-01-02"],
    ],
}


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("kind", CELLS)
@pytest.mark.parametrize("is_declared", [False, True])
def test_cells_become_the_same_members_as_columns_and_as_rows(tmp_path, monkeypatch, kind, is_declared):
    table = f"CREATE TABLE t (id bigint PRIMARY KEY, a {kind})" if is_declared else "CREATE NAMESPACE t"
    for cell in CELLS[kind]:
        cells = [cell, cell, CELLS[kind][0], cell]
        (tmp_path / "rows.csv").write_text("id,a\n" + "".join([f"{n},{one}\n" for n, one in enumerate(cells)]), "utf-8")
        found = []
        for rows_min in (2, 10**9):
            monkeypatch.setattr(object_columns, "ROWS_MIN", rows_min)
            found.append(imported(tmp_path, table, "rows.csv"))
        assert found[0] == found[1], cell


@pytest.mark.parametrize("zone", ["", "America/New_York"])
@pytest.mark.parametrize("kind", ["date", "timestamp", "timestamptz"])
def test_times_that_need_no_conversion_do_not_depend_on_the_zone(kind, zone):
    field = Field("a", kind, ())
    for text in ("2024-03-10T00:00:00Z", "2024-03-10T02:30:00.000001Z", "0001-01-01T00:00:00Z"):
        member = declared.conform_member(field, text, Rules(zone=zone), takes_scalars=True)
        column = columns.JsonConverter(field, zone, True).convert(f'"{text}"\n'.encode(), is_stored=False)
        assert column == columns.spelt([member])


def test_the_pattern_for_dates_knows_the_calendar():
    for year in (1, 4, 100, 400, 1600, 1900, 1996, 2000, 2008, 2023, 2024, 2100, 2400, 9999):
        for month in range(14):
            days = [day for day in range(33) if re.fullmatch(DATE_PATTERN, f"{year:04}-{month:02}-{day:02}")]
            assert days == list(range(1, monthrange(year, month)[1] + 1) if 1 <= month <= 12 else ())
