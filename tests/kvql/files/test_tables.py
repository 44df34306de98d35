"""IMPORT of CSV and TSV: delimiters, encodings, headers, and rows that cannot be read."""

from __future__ import annotations

import bz2
import gzip
import lzma
from decimal import Decimal

import pytest

from tests.kvql.files.importer import SKIP, Importer

CLEAN = "id,name,n\na,Köln,1\nb,Ulm,2\n"
PAIRS = {"a": {"name": "Köln", "n": 1}, "b": {"name": "Ulm", "n": 2}}
SAVED = {
    "semicolons.csv": CLEAN.replace(",", ";"),
    "bars.csv": CLEAN.replace(",", "|"),
    "tabs.tsv": CLEAN.replace(",", "\t"),
    "tabs.csv": CLEAN.replace(",", "\t"),
    "plain.txt": CLEAN,
    "separator.csv": "sep=:\n" + CLEAN.replace(",", ":"),
    "crlf.csv": CLEAN.replace("\n", "\r\n"),
    "cr.csv": CLEAN.replace("\n", "\r"),
    "doubled.csv": CLEAN.replace("\n", "\r\r\n"),
    "no-end.csv": CLEAN[:-1],
    "blank-above.csv": "\n\n" + CLEAN,
    "title.csv": "Cities\n" + CLEAN,
    "title-of-sheet.csv": "Cities,,\n,,\n" + CLEAN,
    "label.csv": "Exported:,2024-01-02\n" + CLEAN,
    "label-of-sheet.csv": "Exported:,2024-01-02,\n" + CLEAN,
    "comments.csv": "# a, b\n# c\n" + CLEAN,
    "repeated.csv": CLEAN.replace("b,", "id,name,n\nb,"),
    "empty-cells.csv": CLEAN.replace("\n", ",,\n") + ",,,,\n",
    "spaces.csv": 'id, name, n\na, "Köln" , 1\nb, Ulm, 2\n',
    "spaces-in-names.csv": CLEAN.replace("id,name", " id ,name "),
    "utf-8.csv": CLEAN.encode("utf-8-sig"),
    "utf-16.csv": CLEAN.replace(",", "\t").encode("utf-16"),
    "utf-16-be.csv": ("\ufeff" + CLEAN).encode("utf-16-be"),
    "a.csv.gz": gzip.compress(CLEAN.encode(), mtime=0),
    "packed.csv": gzip.compress(CLEAN.encode(), mtime=0),
    "a.csv.bz2": bz2.compress(CLEAN.encode()),
    "a.csv.xz": lzma.compress(CLEAN.encode()),
}


@pytest.mark.parametrize("name", SAVED)
def test_a_file_as_people_save_it(load: Importer, name: str) -> None:
    assert load(SAVED[name], "KEY id", name).pairs == PAIRS
    load.clear()
    assert load(SAVED[name], "", name).values == [{"id": key, **row} for key, row in PAIRS.items()]
    assert not list(load.folder.glob("*.rejected.jsonl"))


@pytest.mark.parametrize(
    ("content", "clauses"),
    [
        (CLEAN.replace(",", "\t"), "FORMAT tsv"),
        (CLEAN.replace(",", "~"), "WITH (delimiter = '~')"),
        (CLEAN.replace(",", "\t"), r"WITH (delimiter = '\t')"),
        (CLEAN.replace(",", "   "), "WITH (delimiter = ' ')"),
        ('x,y,"z\n1,2,3\n' + CLEAN, "WITH (skip = 2)"),
        (CLEAN.encode("cp1252"), "WITH (encoding = 'windows-1252')"),
        (CLEAN.encode("utf-16-le"), "WITH (encoding = 'utf-16-le', header, strict)"),
    ],
)
def test_options(load: Importer, content: str | bytes, clauses: str) -> None:
    assert load(content, f"KEY id {clauses}", "a.dat") == (PAIRS, "")


@pytest.mark.parametrize(
    ("content", "notice"),
    [
        (SAVED["title-of-sheet.csv"], "skipped line 1 above the header: 'Cities'\nto start at line 1, write IMPORT"),
        (SAVED["repeated.csv"], "1 row repeats the header and was skipped, on line 3"),
        ("a,1\nb,2\n", "line 1 looks like data, so the columns are called column1, column2"),
        (",n\n0,1\n", "columns without a name in the header are called column1"),
        (",n,,m\n0,1,2,3\n", "columns without a name in the header are called column1, column3"),
        ("a;b,c\nd;e,f\n", "assuming that the delimiter is ';', but it could also be ','"),
        ("id,n\n", "the file has no rows below its header"),
    ],
)
def test_a_guess_gets_a_notice(load: Importer, content: str, notice: str) -> None:
    assert notice in load(content).notices


@pytest.mark.parametrize(
    ("content", "clauses", "rows"),
    [
        ("a,1\nb,2\n", "", [{"column1": "a", "column2": 1}, {"column1": "b", "column2": 2}]),
        ("1,2\n", "", [{"column1": 1, "column2": 2}]),
        (",id,n\n0,a,1\n", "KEY id", [{"column1": 0, "n": 1}]),
        (",id,n\n0,a,1\n", "KEY column1", [{"id": "a", "n": 1}]),
        ("1950,1990\n1960,1999\n", "", [{"column1": 1950, "column2": 1990}, {"column1": 1960, "column2": 1999}]),
        ("land,2019,2020\nDE,5,6\n", "", [{"land": "DE", "2019": 5, "2020": 6}]),
        ("a,b\n", "WITH (header = false)", [{"column1": "a", "column2": "b"}]),
        ("a,1\nb,2\n", "WITH (header = true)", [{"a": "b", "1": 2}]),
        ("Report, 2024\n\nid,n\n1,2\n", "", [{"id": 1, "n": 2}]),
        ("name\nAnn\nLee, Bob\n", "", [{"name": "Ann"}, {"name": "Lee, Bob"}]),
        ("name\nLee, Bob\nMay, Cy\n", "WITH (skip = 0)", [{"name": "Lee, Bob"}, {"name": "May, Cy"}]),
        ("a;b, c, d\nx;y\n", "", [{"a": "x", "b, c, d": "y"}]),
        ("id,a|b|c\nx,1|2|3\n", "KEY id", [{"a|b|c": "1|2|3"}]),
        ('a\tb\n"Hi" you\t5" disk\n', "", [{"a": '"Hi" you', "b": '5" disk'}]),
    ],
)
def test_columns(load: Importer, content: str, clauses: str, rows: list[dict[str, object]]) -> None:
    assert load(content, clauses).values == rows


def test_a_name_that_is_repeated(load: Importer) -> None:
    assert "rename one of the id columns" in load.fails("id,id\na,b\n", "KEY id")
    done = load("why,why,why_2\na,b,c\n")
    assert done.values == [{"why": "a", "why_2_": "b", "why_2": "c"}]
    assert "line 1 has duplicate column names, so the duplicates were renamed to why_2_" in done.notices


def test_quotes_and_empty_cells(load: Importer) -> None:
    done = load('key;t;n;j\na;"Bob ""B"" Lee";3.50;[1, 2.50]\nb;"two\r\nlines;"";x";"";{"a": 1}\nc;"";;\nd;;1;\n')
    assert done.column("t") == ['Bob "B" Lee', 'two\r\nlines;";x', "", None]
    assert list(map(str, done.column("n"))) == ["3.50", "None", "None", "1"]
    assert done.column("j") == [[1, Decimal("2.50")], {"a": 1}, None, None]


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_rejected_rows_have_their_text_and_line(load: Importer, end: str) -> None:
    lines = ["key,value", 'a,"1', '2"', "b", "", 'c,"x"y', "d,2,3", "e,5", "a,6", ",7"]
    done = load(end.join(lines), SKIP)
    assert done.pairs == {"a": f"1{end}2", "e": "5"}
    assert "5 rows were rejected, such as line 4: 22023 found 1 cell, but the header has 2" in done.notices
    assert [(row["line"], row["text"]) for row in load.rejected()] == [(n, lines[n - 1]) for n in (4, 6, 7, 9, 10)]


@pytest.mark.parametrize(
    ("name", "content", "clauses", "message"),
    [
        ("a.csv", 'k,v\na,1\nb,"open\nc,3\n', "", "unterminated quote on line 3"),
        ("a.csv", 'k,v\na,"open\nb,2\nc,"x"\n', "", "unterminated quote on line 2"),
        ("a.csv", 'k,v,w\na,"open,1\nb,2,3\nc,4,5"\nd,6,7\n', "", "unterminated quote on line 2"),
        ("a.csv", 'id,"name\n1,2\n', "", "unterminated quote on line 1"),
        ("a.csv", 'id,"na"me\n1,2\n', "", "the header on line 1 is not valid CSV"),
        ("a.csv", '""a\n', "WITH (header = false, ignore_errors)", "the only row was rejected"),
        ("a.csv", "", "", "the file is empty"),
        ("a.csv", CLEAN, "WITH (skip = 5)", "the file ends before line 6"),
        ("a.csv", CLEAN.encode("cp1252"), "", "byte 0xf6 on line 2"),
        ("a.csv.gz", SAVED["a.csv.gz"][:-9], "", "could not decompress"),
        ("a.xls", b"\xd0\xcf\x11\xe0", "", "if the workbook is password-protected, save a copy without the password"),
        ("a.txt", "a", "", "add FORMAT followed by one of csv, tsv"),
        ("a.txt", "a", "FORMAT cvs", "did you mean csv?"),
        ("a.csv", CLEAN, "WITH (delimeter = ';')", "did you mean delimiter?"),
        ("a.csv", CLEAN, "WITH (delimiter = '::')", "use one character"),
        ("a.csv", CLEAN, "WITH (encoding = 'idna')", "invalid value for option encoding"),
        ("a.csv", CLEAN, "WITH (encoding = 'unicode_escape')", "invalid value for option encoding"),
        ("a.csv", CLEAN, "WITH (sheet = 1)", "option sheet does not apply to the csv format"),
        ("a.csv", CLEAN, "WITH (skip = 1, skip = 1)", "specified more than once"),
    ],
)
def test_a_file_that_cannot_be_used(
    load: Importer, name: str, content: str | bytes, clauses: str, message: str
) -> None:
    assert message in load.fails(content, clauses, name)
    assert load.pairs() == {}


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("a.csv", ",city\n0,Ulm\n1,Rome\n"),
        ("a.csv", '"","city"\n0,"Ulm"\n1,"Rome"\n'),
        ("a.tsv", " \tcity\n0\tUlm\n1\tRome\n"),
        ("a.json", '[["", "city"], [0, "Ulm"], [1, "Rome"]]'),
    ],
)
def test_a_column_without_a_name_is_named_by_its_position(load: Importer, name: str, content: str) -> None:
    assert load(content, name=name).values == [{"column1": 0, "city": "Ulm"}, {"column1": 1, "city": "Rome"}]
    load.con.execute(f"CREATE TABLE t AS SELECT * FROM '{name}'")
    assert load.con.execute("SELECT column1, city FROM t").fetchall() == [(0, "Ulm"), (1, "Rome")]


@pytest.mark.parametrize("options", ["", "(HEADER)", "(FORMAT csv)", "(FORMAT csv, HEADER)"])
def test_copy_matches_a_column_without_a_name(load: Importer, options: str) -> None:
    (load.folder / "a.csv").write_text(",city\n0,Ulm\n")
    load.con.execute("CREATE TABLE t (city text, column1 int)")
    load.con.execute(f"COPY t FROM 'a.csv' {options}")
    assert load.con.execute("SELECT column1, city FROM t").fetchall() == [(0, "Ulm")]


def test_empty_cells_are_not_a_header_for_copy(load: Importer) -> None:
    (load.folder / "a.csv").write_text(",,x\na,b,y\n")
    load.con.execute("CREATE TABLE t (column1 text, column2 text, c text)")
    load.con.execute("COPY t FROM 'a.csv' (FORMAT csv)")
    assert load.con.execute("SELECT c FROM t").fetchall() == [("x",), ("y",)]


def test_an_export_keeps_a_field_with_an_empty_name(load: Importer) -> None:
    load.con.execute('PUT a {"": 1, "b": 2}')
    load.con.execute("EXPORT TO 'a.csv'")
    load.clear()
    assert load((load.folder / "a.csv").read_bytes()).pairs == {"a": {"": 1, "b": 2}}
