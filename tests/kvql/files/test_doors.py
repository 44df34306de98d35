"""A file means the same after FROM, as the shell's target, from a pipe, in a table made from it, and in IMPORT."""

from __future__ import annotations

import io
import os
import random
from contextlib import closing
from datetime import date, timedelta

import pytest
from kvql_server.sql.operators import batches
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.scripts.data_file import Opened

import kvql
from kvql.client import connect
from tests.soak import columns

DAYS = "id,City,day\n1,Ulm,12/31/2025\n2,Ulm,1/15/2026\n3,Bonn,2/1/2026\n"
SPELLINGS = ["%Y-%m-%d", "%m/%d/%Y", "%d.%m.%Y", "%Y/%m/%d", "%d %b %Y", "%B %d %Y", "%m/%d/%Y %I:%M %p"]
STORING = {
    "made": ["CREATE TABLE made AS FROM 'a.csv'"],
    "texts": ["CREATE TABLE texts (id int, city text, day text)", "INSERT INTO texts SELECT * FROM 'a.csv'"],
    "imported": ["IMPORT FROM 'a.csv' INTO imported"],
}
TYPED = ["INSERT INTO typed SELECT * FROM 'a.csv'", "IMPORT FROM 'a.csv' INTO typed", "COPY typed FROM 'a.csv'"]


def as_target(path, statements):
    with connect(":memory:") as client:
        output = Output(io.StringIO(), io.StringIO(), Format.TABLE, Style())
        with closing(Opened(str(path), client, output)):
            return [list(map(tuple, client.run(one).rows)) for one in statements]


def from_pipe(content, statements):
    reading, writing = os.pipe()
    os.write(writing, content)
    os.close(writing)
    try:
        return as_target(f"/dev/fd/{reading}", statements)
    finally:
        os.close(reading)


def made_up(rng, spelling):
    """Return the bytes of a file, and the day of each id."""
    days = [date(2025, 12, 31), *[date(2025, 11, 1) + timedelta(rng.randrange(150)) for _ in range(11)]]
    mark = rng.choice(",;\t")
    rows = [[str(id), rng.choice(["Ulm", "Köln", '"a, b"']), day.strftime(spelling)] for id, day in enumerate(days)]
    text = rng.choice(["\n", "\r\n"]).join(map(mark.join, [["ID", "City", "day"], *rows]))
    return text.encode(rng.choice(["utf-8", "utf-8-sig", "utf-16"])), days


@pytest.mark.long
@pytest.mark.parametrize("spelling", SPELLINGS)
@pytest.mark.parametrize("vector_rows", [0, 10**9], ids=["vectors", "lists"])
def test_each_door_gives_the_right_rows_or_is_loud(load, spelling, vector_rows):
    rng = random.Random(f"{spelling} {vector_rows}")
    content, days = made_up(rng, spelling)
    (load.folder / "a.csv").write_bytes(content)
    run = load.con.execute
    low, high = sorted(rng.sample(days, 2))
    tests = {
        f"day < '{high}'": lambda day: day < high,
        f"'{low}' <= day": lambda day: day >= low,
        f"day = '{low}'": lambda day: day == low,
        f"day NOT IN ('{low}', '{high}')": lambda day: day not in (low, high),
        f"day BETWEEN '{low}' AND '{high}'": lambda day: low <= day <= high,
    }
    rights = {where: [(id,) for id, day in enumerate(days) if test(day)] for where, test in tests.items()}
    questions = [f'SELECT "ID" {{}} WHERE {where} ORDER BY 1' for where in tests]
    everything = "SELECT id, city, day {} ORDER BY 1"
    cells = run(everything.format("FROM 'a.csv'")).fetchall()
    expected = [*rights.values(), cells]
    assert [run(one.format("FROM 'a.csv'")).fetchall() for one in (*questions, everything)] == expected
    assert as_target(load.folder / "a.csv", [one.format("") for one in (*questions, everything)]) == expected
    assert from_pipe(content, [one.format("") for one in (*questions, everything)]) == expected
    run("CREATE TABLE typed (id int, city text, day date)")
    for statement in TYPED:
        run("DELETE FROM typed")
        run(statement)
        assert [run(one.format("FROM typed")).fetchall() for one in questions] == expected[:-1], statement
    with columns.forced({batches: {"VECTOR_ROWS": vector_rows}}):
        for table, statements in STORING.items():
            for statement in statements:
                run(statement)
            in_order = run(f'SELECT "ID" FROM {table} ORDER BY day, 1').fetchall()
            by_day = [(id,) for _, id in sorted(zip(days, range(len(days)), strict=True))]
            assert in_order == by_day or table == "texts"  # a declared text column keeps the strings
        for table, statements in STORING.items():
            run(f"DROP TABLE {table} PURGE")
            for statement in statements:
                run(as_written(statement))
            assert run(f'SELECT "ID", "City", day FROM {table} ORDER BY 1').fetchall() == cells
            for where, right in rights.items():
                check_stored(run, table, where, right)
            earlier = [(id,) for id, day in enumerate(days) if day < days[0]]
            check_stored(run, table, f"day < '{days[0].strftime(spelling)}'", earlier)


def as_written(statement):
    """Return a statement that stores the dates in their original format."""
    if statement.startswith("IMPORT"):
        return f"{statement} WITH (date_format = '')"
    return statement.replace("'a.csv'", "'a.csv' WITH (date_format = '')")


def check_stored(run, table, where, right):
    """A query gives the right rows or is refused, and a DELETE never removes a row that it should keep."""
    try:
        rows = run(f'SELECT "ID" FROM {table} WHERE {where} ORDER BY 1').fetchall()
    except kvql.ProgrammingError as e:
        assert "is compared as a string" in e.message
    else:
        assert rows == right, (table, where)
    run("BEGIN")
    try:
        deleted = run(f'DELETE FROM {table} WHERE {where} RETURNING "ID"').fetchall()
    except kvql.Error as e:
        assert "date_format" in e.hint
    else:
        assert set(deleted) <= set(right), (table, where)
    finally:
        run("ROLLBACK")


@pytest.mark.parametrize("column", ["text", "any"])
@pytest.mark.parametrize("write", ["DELETE FROM t", "UPDATE t SET id = 0"])
def test_a_repeated_write_fails_for_a_date_in_another_spelling(load, column, write):
    run = load.con.execute
    run(f"CREATE TABLE t (id int PRIMARY KEY, day {column})")
    run("INSERT INTO t VALUES (1, '1/15/2026')")
    for where in ("day < ?", "id = 1 AND day < ?"):
        for _ in range(12):
            assert run(f"{write} WHERE {where}", ["0"]).rowcount == 0
        for constant in ("2026-01-01", "2026-01", "12/31/2025", "Dec 31, 2025"):
            with pytest.raises(kvql.Error, match="different result as a timestamp"):
                run(f"{write} WHERE {where}", [constant])
    assert run(f"{write} WHERE day < '2026-01-01'::text").rowcount == 1


def test_texts_that_are_no_dates_of_a_file_stay_quiet(load):
    run = load.con.execute
    run("CREATE TABLE t (a text)")
    run("INSERT INTO t VALUES ('1.10.20'), ('2026-01-01T09:00:00Z'), ('none')")
    assert not run("SELECT * FROM t WHERE a < '1.9.20'").notices
    assert not run("DELETE FROM t WHERE a > '2026-01-01 12:00'").notices


def test_an_ambiguous_date_gets_both_orders_as_a_hint(load):
    (load.folder / "a.csv").write_text("id,day\n1,2/1/2026\n")
    load.con.execute("CREATE TABLE typed (id int, day date)")
    for statement in TYPED:
        with pytest.raises(kvql.Error) as caught:
            load.con.execute(statement)
        assert "'DD/MM/YYYY'" in caught.value.hint
        assert "'MM/DD/YYYY'" in caught.value.hint


def test_the_columns_of_a_target_match_in_any_case(tmp_path):
    (tmp_path / "a.csv").write_text(DAYS)
    answers = {
        "SELECT count(*) WHERE city = 'Ulm'": [(2,)],
        "SELECT x.CITY FROM a x JOIN a y ON y.ID = x.ID + 2": [("Ulm",)],
        "SELECT count(*) FROM a x JOIN a y USING (city)": [(5,)],
        "SELECT count(value['city'])": [(0,)],
        "UPDATE a SET city = upper(city) WHERE ID = 3 RETURNING value.City": [("BONN",)],
        "SELECT min(city)": [("BONN",)],
    }
    assert as_target(tmp_path / "a.csv", answers) == list(answers.values())


def test_each_row_of_a_pattern_can_have_the_name_of_its_file(load):
    for name in ("a", "b"):
        (load.folder / f"{name}.csv").write_text(f"letter\n{name}\n")
    assert load.con.execute("FROM read_csv('*.csv', filename = true)").fetchall() == [("a", "a.csv"), ("b", "b.csv")]


@pytest.mark.long
def test_value_is_the_row_of_a_parquet_file_without_such_a_column(load):
    run = load.con.execute
    run("CREATE TABLE t (id int PRIMARY KEY, name text)")
    run("INSERT INTO t VALUES (1, 'pen')")
    run("EXPORT t TO 'p.parquet'")
    [(key,)] = run("SELECT key FROM t").fetchall()
    row = {"id": 1, "name": "pen"}
    answers = {
        "SELECT * FROM 'p.parquet'": (key, 1, "pen"),
        "SELECT key, value FROM 'p.parquet'": (key, row),
        "SELECT *, value.name FROM 'p.parquet' WHERE value ->> 'id' = '1'": (key, 1, "pen", "pen"),
        "SELECT p.value, p.* FROM 'p.parquet' JOIN t ON t.id = p.id": (row, key, 1, "pen"),
        "SELECT name AS value FROM 'p.parquet' GROUP BY value": ("pen",),
        "SELECT value FROM t JOIN 'p.parquet' ON t.id = p.id": (row,),
    }
    for query, answer in answers.items():
        assert run(query).fetchall() == [answer], query


@pytest.mark.parametrize("options", ["", "WITH (strict = true)"])
@pytest.mark.parametrize("schema", ["", "app."])
def test_a_table_is_imported_beside_itself(load, options, schema):
    run = load.con.execute
    load.con.executescript(f"""
        CREATE SCHEMA app; PRAGMA rules = postgres;
        CREATE TABLE {schema}users (id int CONSTRAINT pk PRIMARY KEY, email text, n int CONSTRAINT one_n UNIQUE);
        CREATE UNIQUE INDEX by_email ON {schema}users (lower(email));
        INSERT INTO {schema}users VALUES (1, 'a', 1);
        PRAGMA rules = kvql;
        EXPORT {schema}users TO 'users.kvql';
    """)
    run(f"IMPORT FROM 'users.kvql' INTO {schema}second {options}")
    assert [row[1] for row in run(f"DESCRIBE {schema}second") if row[0] == "index"] == ["by_email"]
    with pytest.raises(kvql.IntegrityError, match="by_email"):
        run(f"INSERT INTO {schema}second VALUES (2, 'A', 2)")


def test_a_date_column_takes_the_members_of_json(load):
    (load.folder / "a.jsonl").write_text('{"id": 1, "day": "31.12.2025"}\n')
    load.con.execute("CREATE TABLE typed (id int, day date)")
    for statement in TYPED:
        load.con.execute(statement.replace("a.csv", "a.jsonl"))
    assert load.con.execute("SELECT count(*) FROM typed WHERE day = '2025-12-31'").fetchall() == [(len(TYPED),)]


def test_json_from_a_pipe_is_recognised_below_a_remark():
    assert from_pipe(b'```jsonl\n{"a": 1}\n{"a": 2}\n```\n', ["SELECT sum(a)"]) == [[(3,)]]
