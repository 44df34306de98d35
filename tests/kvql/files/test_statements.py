"""The short ways to name a file: without quotes, after DESCRIBE and AS FROM, and with COPY."""

from __future__ import annotations

from typing import Any

import pytest

import kvql
from tests.kvql.files.importer import Importer

TABLE = "CREATE TABLE t (id int PRIMARY KEY, name text, remark text DEFAULT 'none')"


def rows(load: Importer, query: str) -> list[Any]:
    return load.con.execute(query).fetchall()


def refusal(load: Importer, query: str) -> str:
    with pytest.raises(kvql.Error) as caught:
        load.con.execute(query)
    return f"{caught.value.sqlstate} {caught.value.message}\n{caught.value.hint}"


def test_a_file_needs_no_quotes(load: Importer) -> None:
    (load.folder / "data").mkdir()
    (load.folder / "data" / "Sales.csv").write_text("id,n\n1,5\n")
    assert rows(load, "FROM data/Sales.csv") == [(1, 5)]
    assert rows(load, "SELECT sales.n, b.n FROM ./data/Sales.csv JOIN data/Sales.csv b USING (id)") == [(5, 5)]
    assert len(rows(load, "SUMMARIZE data/Sales.csv")) == 2
    assert "in single quotes after FROM: 'my sales.csv'" in refusal(load, 'FROM "my sales.csv"')


def test_names_with_dots_keep_their_meaning(load: Importer) -> None:
    load.con.execute("CREATE TABLE csv AS SELECT 1 AS n")
    assert rows(load, "SELECT n FROM public.csv") == [(1,)]
    query = 'WITH "a.csv" AS (SELECT 2) SELECT * FROM "a.csv"'
    assert rows(load, query) == rows(load, kvql.unparse(kvql.parse_statement(query))) == [(2,)]


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("a.csv", "id,price,day\n1,2,2026-01-05\n2,2.5,\n"),
        ("a.jsonl", '{"id": 1, "price": 2, "day": "2026-01-05"}\n{"id": 2, "price": 2.5}\n'),
    ],
)
def test_describe(load: Importer, name: str, content: str) -> None:
    (load.folder / name).write_text(content)
    fields = [("field", "id", "integer"), ("field", "price", "decimal"), ("field", "day", "text (dates)")]
    assert rows(load, f"DESCRIBE '{name}'") == rows(load, f"DESCRIBE {name}") == [*fields, ("count", "rows", "2")]


def test_create_table_as_from(load: Importer) -> None:
    (load.folder / "a.csv").write_text("id,n\n1,5\n2,6\n")
    load.con.execute("CREATE TABLE t AS FROM 'a.csv' WHERE n > 5")
    load.con.execute("CREATE VIEW v AS FROM t")
    assert rows(load, "SELECT id, n FROM v") == [(2, 6)]


@pytest.mark.parametrize(
    ("content", "rest", "row"),
    [
        ("id,name,remark\n1,pen,new\n", "FROM 'a.csv' (FORMAT csv, HEADER)", (1, "pen", "new")),
        ("1,pen,new\n", "FROM 'a.csv'", (1, "pen", "new")),
        ("No,Article,Note\n1,007,\n", "FROM 'a.csv' WITH CSV HEADER", (1, "007", None)),
        ("name,ID\npen,1\n", "FROM 'a.csv'", (1, "pen", "none")),
        ("key,id,name,remark\n1,1,pen,new\n", "FROM 'a.csv'", (1, "pen", "new")),
        ("pen;1\n", "(name, id) FROM 'a.csv' DELIMITER AS ';' CSV", (1, "pen", "none")),
        ("a,b\n#1,1\n", "(name, id) FROM 'a.csv' (HEADER true)", (1, "#1", "none")),
        ("1|é|-\n", "FROM 'a.csv' (DELIM '|', NULL '-', QUOTE '\"', ESCAPE '\"', ENCODING 'UTF8')", (1, "é", None)),
        ("1,pen,new\nx,y,z\n", "FROM 'a.csv' (HEADER false, IGNORE_ERRORS)", (1, "pen", "new")),
        ('{"id": 1, "name": "pen"}\n', "FROM 'a.csv' (FORMAT json)", (1, "pen", "none")),
    ],
)
def test_copy_from(load: Importer, content: str, rest: str, row: tuple[Any, ...]) -> None:
    (load.folder / "a.csv").write_bytes(content.encode())
    load.con.execute(TABLE)
    statement = kvql.parse_statement(f"COPY t {rest}")
    assert kvql.parse_statement(kvql.unparse(statement)) == statement
    assert load.con.execute(statement).rowcount == 1
    assert rows(load, "SELECT id, name, remark FROM t") == [row]


def test_copy_keeps_a_first_row_of_texts(load: Importer) -> None:
    (load.folder / "a.csv").write_text("ann,Ulm\nbob,Bonn\n")
    load.con.execute("CREATE TABLE people (name text, city text)")
    load.con.execute("COPY people FROM ?", ["a.csv"])
    assert rows(load, "SELECT name FROM people ORDER BY 1") == [("ann",), ("bob",)]


@pytest.mark.parametrize(
    ("content", "statement", "told"),
    [
        ("1,a,b\nx,c,d\n", "COPY t FROM 'a.csv'", "line 2"),
        ("1,a,b\n1,c,d\n", "COPY t FROM 'a.csv'", "nothing was written"),
        ("1,a\n", "COPY t FROM 'a.csv'", "22P04 the file has 2 columns, but COPY expects 3"),
        ("1,a\n", "COPY t (id, nam) FROM 'a.csv'", "42703 column nam does not exist"),
        ("1,a\n", "COPY t (id, id) FROM 'a.csv'", "more than once"),
        ("1,a\n", "COPY t FROM 'a.csv' DELIMITER", "DELIMITER requires a value"),
        ("1,a\n", "COPY u FROM 'a.csv'", "u does not exist"),
    ],
)
def test_a_failed_copy_writes_nothing(load: Importer, content: str, statement: str, told: str) -> None:
    (load.folder / "a.csv").write_text(content)
    load.con.execute(TABLE)
    assert told in refusal(load, statement)
    assert rows(load, "SELECT count(*) FROM t") == [(0,)]


@pytest.mark.parametrize("name", ["order_items", '"Order items"', "größen"])
def test_import_creates_any_name_of_a_table(load: Importer, name: str) -> None:
    (load.folder / "a.csv").write_text("id,n\na.b,5\n")
    load.con.execute(f"DRY RUN IMPORT FROM 'a.csv' INTO {name}")
    load.con.execute(f"IMPORT FROM 'a.csv' INTO {name} KEY id")
    load.con.execute(f"IMPORT FROM 'a.csv' INTO {name}")
    assert rows(load, f"SELECT key, n FROM {name}") == [("000000000001", 5), ("a.b", 5)]
    assert "22023" in refusal(load, "DRY RUN IMPORT FROM 'a.csv' INTO \"a/b\"")
