"""COPY with a file stores each row as it is written, or reports what it does."""

from __future__ import annotations

import pytest

import kvql

TEXTS = "a text, b text"
MIXED = "a text, b int"


def copy(load, columns, content, options=""):
    (load.folder / "a.csv").write_bytes(content.encode())
    load.con.execute(f"CREATE TABLE t ({columns})")
    notices = load.con.execute(f"COPY t FROM 'a.csv' {options}").notices
    told = "\n".join(f"{one.message}; {one.hint}" for one in notices if "keys were generated" not in one.message)
    return load.con.execute("SELECT * FROM t ORDER BY key").fetchall(), told


@pytest.mark.parametrize(
    ("columns", "content", "options", "rows"),
    [
        (TEXTS, "x,y\n,\nz,w", "(FORMAT csv)", [("x", "y"), (None, None), ("z", "w")]),
        ("a text", "\nx;1\n\n \n", "(FORMAT csv)", [(None,), ("x;1",), (None,), (" ",)]),
        (TEXTS, ' x , "y" \nNA,""\n', "CSV", [(" x ", " y "), ("NA", "")]),
        (TEXTS, 'x,"NA"\nNA,\n', "(FORMAT csv, NULL 'NA')", [("x", "NA"), (None, "")]),
        (TEXTS, "a,b\r\n1,2\r\na,b\r\n\\.\r\n", "(FORMAT csv, HEADER)", [("1", "2"), ("a", "b")]),
        (TEXTS, "one header\n'x','y'\n", "(FORMAT csv, HEADER, DELIMITER ',')", [("'x'", "'y'")]),
        (TEXTS, "x\\ty\t\\N\n\t\\\\N\\\n\\101\n", "(FORMAT text)", [("x\ty", None), ("", "\\N\nA")]),
        (MIXED, "x;+007\n", "(FORMAT csv)", [("x", 7)]),
        (MIXED, "", "(FORMAT csv)", []),
        (MIXED, "x,1\n\n\n", "", [("x", 1)]),
    ],
)
def test_cells_arrive_without_a_notice(load, columns, content, options, rows):
    assert copy(load, columns, content, options) == (rows, "")


@pytest.mark.parametrize(
    ("columns", "content", "options", "rows", "told"),
    [
        (TEXTS, "B,a\n1,2\n", "(FORMAT csv)", [("2", "1")], "is read as the header"),
        (TEXTS, "x,oops\ny,2\n", "", [("x", "oops"), ("y", "2")], "looks like a header"),
        (TEXTS, "x\\ty\t\\N\n", "", [("x\\ty", "\\N")], "FORMAT text"),
        (TEXTS, "x, y\nz, w\n", "", [("x", "y"), ("z", "w")], "leading spaces"),
        (TEXTS, "'=x,y\n", "(FORMAT csv)", [("'=x", "y")], "ESCAPE_FORMULAS"),
        (MIXED, "x,$5\ny,$6\n", "", [("x", 5), ("y", 6)], "without the $"),
        (MIXED, "x,1\n,\ny,2\n", "(IGNORE_ERRORS)", [("x", 1), ("y", 2)], "1 row was rejected: line 2"),
    ],
)
def test_a_guess_has_a_notice(load, columns, content, options, rows, told):
    found, notices = copy(load, columns, content, options)
    assert found == rows
    assert told in notices


@pytest.mark.parametrize(
    ("columns", "content", "options", "told"),
    [
        (MIXED, "x,oops\ny,2\n", "(FORMAT csv)", "add the HEADER option"),
        (MIXED, "x,oops\ny,2\n", "", "add the HEADER option"),
        (MIXED, "x,1\n\ny,2\n", "(FORMAT csv)", "line 2: found 1 cell"),
        (MIXED, "x,1\n\ny,2\n", "", "line 2: the row is empty"),
        (MIXED, "\nx,1\n", "", "line 1: the row is empty"),
        (MIXED, "x,1\n,\n", "", "line 2: the row is empty"),
        ("a text", "x\n\ny\n", "", "line 2: the row is empty"),
        (TEXTS, "a,b\n1,2\na,b\n", "", "line 3: the row repeats the header"),
        (MIXED, "x,1\ny,2,\n", "(FORMAT csv)", "line 2: found 3 cells"),
        (MIXED, "x,1\ny,NA\n", "(FORMAT csv)", "option NULL 'NA'"),
        (MIXED, 'x,1\ny,""\n', "(FORMAT csv)", "line 2"),
        (MIXED, "x,1\ny,$2\n", "(FORMAT csv)", "line 2"),
        (MIXED, "x,1\n\\.\ny,2\n", "(FORMAT csv)", "line 3: the row comes after the end-of-data marker"),
        (TEXTS, 'x,1\ny,5" disk\n', "(FORMAT csv)", "unterminated quote on line 2"),
    ],
)
def test_a_row_is_never_dropped(load, columns, content, options, told):
    with pytest.raises(kvql.Error) as caught:
        copy(load, columns, content, options)
    assert told in f"{caught.value.message}; {caught.value.hint}"
    assert load.con.execute("SELECT count(*) FROM t").fetchall() == [(0,)]


def test_a_temporary_table_takes_the_cells_by_position(load):
    (load.folder / "a.csv").write_text("x,1\n")
    load.con.execute(f"CREATE TEMPORARY TABLE t ({MIXED})")
    load.con.execute("COPY t FROM 'a.csv' (FORMAT csv)")
    assert load.con.execute("SELECT * FROM t").fetchall() == [("x", 1)]


def test_an_import_into_a_view_names_the_cause(load):
    (load.folder / "a.csv").write_text("id\n1\n")
    load.con.execute("CREATE TABLE t (id int)")
    load.con.execute("CREATE VIEW v AS SELECT * FROM t")
    with pytest.raises(kvql.NotSupportedError, match='cannot import into view "v"'):
        load.con.execute("IMPORT FROM 'a.csv' INTO v")


def test_a_view_is_refused_with_the_way_out(load):
    (load.folder / "a.csv").write_text("x,1\n")
    load.con.execute(f"CREATE TABLE t ({MIXED})")
    load.con.execute("CREATE VIEW v AS SELECT * FROM t")
    with pytest.raises(kvql.NotSupportedError, match='cannot copy to view "v"') as caught:
        load.con.execute("COPY v FROM 'a.csv' (FORMAT csv)")
    assert "INSERT INTO v SELECT" in caught.value.hint


@pytest.mark.parametrize("options", ["", "(FORMAT csv)", "(FORMAT csv, HEADER)"])
def test_copy_reads_what_copy_has_written(load, options):
    rows = [("=1", 1.5), ("", None), (None, None), (" a\r\nb ", float("inf")), ("'-x", float("-inf"))]
    load.con.execute("CREATE TABLE s (a text, b float)")
    load.con.execute("CREATE TABLE t (a text, b float)")
    load.con.executemany("INSERT INTO s VALUES (?, ?)", rows)
    load.con.execute(f"COPY s TO 'a.csv' {options}")
    load.con.execute(f"COPY t FROM 'a.csv' {options}")
    assert load.con.execute("SELECT * FROM t ORDER BY key").fetchall() == rows


@pytest.mark.long
@pytest.mark.parametrize(("options", "line"), [("(FORMAT csv)", '"{}\n",'), ("(FORMAT text)", "{}\\\n\t\\N")])
def test_rows_of_several_lines_cross_the_blocks(load, options, line):
    texts = [f"{'x' * (number % 400)}{number}" for number in range(2500)]
    rows, _ = copy(load, TEXTS, "\n".join(map(line.format, texts)), options)
    assert rows == [(f"{text}\n", None) for text in texts]
