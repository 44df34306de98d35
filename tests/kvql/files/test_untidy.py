"""Untidy files give the rows as they were meant, to IMPORT and to a query, and each guess names its option."""

from __future__ import annotations

import io
import zipfile
from decimal import Decimal as D
from typing import Any

import pytest

import kvql
from tests.kvql.files.importer import Importer

PENS = [{"name": "pen", "n": 1}, {"name": "ink", "n": 2}]
Case = tuple[str, list[dict[str, Any]], str]


def rows(names: str, *cells: tuple[Any, ...]) -> list[dict[str, Any]]:
    return [dict(zip(names.split(","), row, strict=True)) for row in cells]


def column(*cells: Any) -> list[dict[str, Any]]:
    return [{"id": n, "c": cell} for n, cell in enumerate(cells, 7)]


def table(*cells: str) -> str:
    return "id;c\n" + "".join(f"{n};{cell}\n" for n, cell in enumerate(cells, 7))


TABLES: dict[str, Case] = {
    "doubtful total": ("name,n\npen,1\nink,2\n,3\n", [*PENS, {"name": None, "n": 3}], "line 4 looks like a total"),
    "firm": ("name,n\npen,1\nink,2\nTotal,9\n", [*PENS, {"name": "Total", "n": 9}], "isn't the sum"),
    "header of numpy": ("# by us\n# x, y\n1, 2\n3, 4\n", rows("# x,y", (1, 2), (3, 4)), "1 comment"),
    "sum by chance": ("name,n\npen,1\nink,2\npad,3\n", [*PENS, {"name": "pad", "n": 3}], ""),
    "code fence": ("```csv\nname,n\npen,1\nink,2\n```\n", PENS, "above the header"),
    "film": ("name,n\npen,1\nink,2\nTotal Recall,7\n", [*PENS, {"name": "Total Recall", "n": 7}], ""),
    "comments": ('# a\n# b\n# c, "d\nname,n\npen,1\n# x\n#y\n# z, too\nink,2\n', PENS, "6 comments skipped, first on"),
    "comment like a row": ("# by us, today\nname,n\npen,1\nink,2\n", PENS, "1 comment skipped, on line 1"),
    "comments without space": ("#a\n#b=1;2\nname,n\npen,1\nink,2\n", PENS, "2 comments"),
    "late comment": ("name,n\npen,1\n# again\nink,2\n#end", PENS, "2 comments"),
    "comments with commas": ("name,n\n# start, again\npen,1\nink,2\n# end, really\n", PENS, "2 comments"),
    "comment among texts": ("a,b\nx,y\n# z,w\n", rows("a,b", ("x", "y"), ("# z", "w")), "comment = '#'"),
    "comments of MATLAB": ("% a\n% b, c\nname,n\npen,1\n% d\nink,2\n", PENS, "3 comments"),
    "share": ("% of all,t\n5,a\n", rows("% of all,t", (5, "a")), ""),
    "pounds": (table("£3", "£1,200"), column(3, 1200), "currency £"),
    "slashes": ("// a\n// b\nname,n\npen,1\n// c\nink,2\n", PENS, "3 comments"),
    "header behind a mark": ("## a\n## b\n#id\tn\np\t1\nq\t2\n", rows("#id,n", ("p", 1), ("q", 2)), "2 comments"),
    "row among comments": ("# a\nt,n\n#red,1\nx,2\n", rows("t,n", ("#red", 1), ("x", 2)), "comment = '#'"),
    "mark in a cell": ('# a\nt,n\n"x\n# y",1\n', rows("t,n", ("x\n# y", 1)), "1 comment"),
    "colours": ("#red,1\n#blue,2\nx,3\n", rows("column1,column2", ("#red", 1), ("#blue", 2), ("x", 3)), "like data"),
    "numbered": ("# of pens;name\n1;a\n2;b\n", rows("# of pens,name", (1, "a"), (2, "b")), ""),
    "facts": ("Account,123\nPeriod,March\nOwner,Ann\n\na,b,c\nx,y,1\n", rows("a,b,c", ("x", "y", 1)), "lines 1 to 3"),
    "facts of a sheet": ("Owner;Ann;\nAccount;123;\na;b;c\nx;y;1\n", rows("a,b,c", ("x", "y", 1)), "skip = 0"),
    "facts as wide": ("Account,123\nPeriod,March\n\nname,n\npen,1\nink,2\n", PENS, "lines 1 to 2"),
    "units": ("name,n\n,kg\npen,1\nink,2\n", PENS, "line 2 was skipped because it appears to contain units"),
    "units in brackets": ("t,v\n[s],(m/s)\n0,1\n", rows("t,v", (0, 1)), "header = 1"),
    "row names": (
        '"name","n"\n"1","pen",1\n"2","ink",2\n',
        [{"column1": n, **row} for n, row in enumerate(PENS, 1)],
        "row_names",
    ),
    "table of R": (
        '"n" "t"\n"a b" 1 "x y"\n"c" 2 "z"\n',
        rows("column1,n,t", ("a b", 1, "x y"), ("c", 2, "z")),
        "row_names",
    ),
    "short rows": ("a,n,t\nx,1\ny,2,z\nw,3\n", rows("a,n,t", ("x", 1, None), ("y", 2, "z"), ("w", 3, None)), "fill"),
    "single quotes": ("'name';'n'\n'pen';1\n'ink';2\n", PENS, "single quotes"),
    "single quotes in cells": (
        "t,n\n'a, b',1\n'O''Neil',2\n'',3\n",
        rows("t,n", ("a, b", 1), ("O'Neil", 2), ("", 3)),
        "quote",
    ),
    "single quotes of MySQL": ("t,n\n'O\\'Neil',1\n'x',2\n", rows("t,n", ("O'Neil", 1), ("x", 2)), "backslash"),
    "one quotation": ("t,n\n'Hi',1\nx,2\n", rows("t,n", ("'Hi'", 1), ("x", 2)), "quote = ''''"),
    "apostrophes": ("t,u\n'90s,kids'\nO'Neil,x\n", rows("t,u", ("'90s", "kids'"), ("O'Neil", "x")), ""),
    "backslashes": (
        't,n\n"a \\"b\\", c",1\n"5\\"",2\n"\\\\\\t",3\n',
        rows("t,n", ('a "b", c', 1), ('5"', 2), ("\\\\t", 3)),
        "escape",
    ),
    "paths": ('t,n\n"C:\\",1\n"D:\\x\\",2\n', rows("t,n", ("C:\\", 1), ("D:\\x\\", 2)), ""),
    "inches": ('t,n\n5" disk,1\n"a,""b",2\n3",3\n', rows("t,n", ('5" disk', 1), ('a,"b', 2), ('3"', 3)), ""),
    "TSV": ('a\tt\nx\t"Night\ny\tday\nz\t12"\n', rows("a,t", ("x", '"Night'), ("y", "day"), ("z", '12"')), "quote"),
    "TSV with one quote": ('t\tn\nx\t1\n"Night\t2\n', rows("t,n", ("x", 1), ('"Night', 2)), "entire rows"),
    "TSV with all quotes": ('"a"\t"t"\n"x"\t"y\nz\tw"\n', rows("a,t", ("x", "y\nz\tw")), "look like separate rows"),
    "TSV with lines": ('t\tn\n"a\nb"\t1\n', rows("t,n", ("a\nb", 1)), ""),
    "aligned": ("name    n\n----  ---\npen     1\nink     2\n", PENS, "aligned with spaces"),
    "aligned words": (
        "full name  city   cost\nAnn Lee    Ulm    1,50\nBob              12,00\n",
        rows("full name,city,cost", ("Ann Lee", "Ulm", D("1.5")), ("Bob", None, 12)),
        "aligned",
    ),
    "aligned by ps": (
        "  PID TTY   CMD\n    1 a     x\n12345 b     y\n",
        rows("PID,TTY,CMD", (1, "a", "x"), (12345, "b", "y")),
        "aligned",
    ),
    "padded commas": ("Pens\nname,   n\npen,    1\nink,    2\n", PENS, "above the header"),
    "single spaces": ("name n\npen 1\nink 2\n", rows("name n", ("pen 1",), ("ink 2",)), "delimiter = ' '"),
    "names": ("full name\nAnn Lee\nBob Ray\n", rows("full name", ("Ann Lee",), ("Bob Ray",)), ""),
    "dollars": (table("$1,200.50", "-$3", "($4.00)", "NA", "5"), column(D("1200.5"), -3, -4, None, 5), "currency $"),
    "euros": (table("1.200,50 €", "3\xa0€"), column(D("1200.5"), 3), "currency €"),
    "codes of money": (table("CHF 1'200.50", "CHF 3"), column(D("1200.5"), 3), "currency CHF"),
    "percent": (table("12%", "+0.5%", "-3 %"), column(12, D("0.5"), -3), "percent sign"),
    "codes": (table("USD1", "USD2"), column("USD1", "USD2"), ""),
    "dates": (
        table("2026-9-1", "2026-10-12", "2026/1/5 7:05"),
        column("2026-09-01", "2026-10-12", "2026-01-05 07:05"),
        "ISO 8601",
    ),
    "no dates": (table("2026-1-77", "2026-14-2"), column("2026-1-77", "2026-14-2"), ""),
    "formulas": (table('="007"', '"=""8"""', '=""', "=1+1"), column("007", "8", "", "=1+1"), "in 3 cells"),
    "long numbers": (table("9" * 19, "1", "-0.0"), column(int("9" * 19), 1, 0), ""),
    "exponents": (table("1e-05", "NA", "NA", ".5", '""'), column(D("0.00001"), None, None, D("0.5"), None), "NULL"),
    "spaces after commas": ('a, b\n"x, y",  1\nz, \n', rows("a,b", ("x, y", 1), ("z", None)), ""),
    "long cells": (table("é" * 70, "", '""', '"a\nb"'), column("é" * 70, None, "", "a\nb"), ""),
    "key of a song": ("song,key\na,C\nb,C\nc,G\n", rows("song,key", ("a", "C"), ("b", "C"), ("c", "G")), "KEY key"),
    "hidden key": ("Key,n\na,1\n", rows("Key,n", ("a", 1)), 'use value.Key or "Key"'),
    "hidden value": ("day,value\na,1\n", rows("day,value", ("a", 1)), "use value.value"),
    "dot": ("user.name,n\na,1\n", rows("user.name,n", ("a", 1)), '"user.name"'),
}
OBJECTS: dict[str, Case] = {
    "columns": ('{"name": {"0": "pen", "1": "ink"},\n"n": {"0": 1, "1": 2}}', PENS, "layout = 'members'"),
    "lists": ('{"name": ["pen", "ink"], "n": [1, 2]}', PENS, "read as columns"),
    "labels": (
        '{"t": {"a": "x", "b": "y"}, "n": {"a": 1, "b": null}}',
        rows("index,t,n", ("a", "x", 1), ("b", "y", None)),
        "columns",
    ),
    "record": ('{\n"id": 7,\n"tags": ["a"]\n}', [{"id": 7, "tags": ["a"]}], "read as one row"),
    "arrays": ('[["name", "n"],\n["pen", 1], ["ink", 2]]', PENS, "header = false"),
    "arrays on lines": ('["name", "n"]\n["pen", 1]\n\n["ink", 2]\n', PENS, "header = false"),
    "arrays without names": ("[[1, 2.50], [3]]", rows("column1,column2", (1, D("2.5")), (3, None)), "header = true"),
    "wrapped arrays": ('{"range": "A1", "values": [["name", "n"], ["pen", 1], ["ink", 2]]}', PENS, "'values'"),
    "wrapped rows": ('{"n": 1, "pens": [["pen", 1]]}', rows("column1,column2", ("pen", 1)), "'pens'"),
    "split": ('{"columns": ["name", "n"], "index": [0, 1], "data": [["pen", 1], ["ink", 2]]}', PENS, "'data'"),
    "described": ('{"rows": [["pen", 1], ["ink", 2]], "columns": [{"name": "name"}, {"name": "n"}]}', PENS, "'rows'"),
}


@pytest.mark.parametrize("case", [*TABLES, *OBJECTS])
def test_the_rows_as_they_were_meant(load: Importer, monkeypatch: pytest.MonkeyPatch, case: str) -> None:
    (content, expected, notice), name = (TABLES | OBJECTS)[case], "a.csv" if case in TABLES else "a.json"
    done = load(content, name=name)
    assert done.values == expected
    told = done.notices.rpartition("keys were generated in row order")[0]
    assert notice in told and bool(notice) == bool(told) and "rejected" not in told
    assert load.asked(name) == expected
    monkeypatch.setattr("kvql.files.readers.delimited._LARGE", 0)
    monkeypatch.setattr("kvql.files.readers.delimited._BLOCK", 16)
    monkeypatch.setattr("kvql.files.types.tables.PIECE_LENGTH", 16)
    has_lines = "\\n" in repr(expected)
    for end, encoding in [("\n", "utf-8")] if has_lines else [("\r\n", "utf-8-sig"), ("\r", "utf-16")]:
        (load.folder / name).write_bytes(content.replace("\n", end).encode(encoding))
        assert load.asked(name) == expected


@pytest.mark.parametrize(
    ("content", "option", "expected"),
    [
        ("name,n\npen,1\nink,2\nTotal,3\n", "totals = true", [*PENS, {"name": "Total", "n": 3}]),
        ("name,n\npen,1\nA subtotal,1\nink,2\nB Total,2\nGrand total,3\n", "totals = false", PENS),
        ("% a\nname,n\npen,1\n%b,5\nink,2\n", "comment = '%'", PENS),
        ("t\n# a\n", "comment = ''", [{"t": "# a"}]),
        ("name,n\nName,Zahl\npen,1\nink,2\n", "header = 2", PENS),
        ("t,n\n,kg\nx,1\n", "header = 1, types = 'text'", rows("t,n", (None, "kg"), ("x", "1"))),
        ("t,u\na,b,c\n", "row_names = true", rows("column1,t,u", ("a", "b", "c"))),
        ("t,u\na\nb,c\n", "fill = true", rows("t,u", ("a", None), ("b", "c"))),
        ('t,u\n"a,b\n', "quote = ''", rows("t,u", ('"a', "b"))),
        ("t\n'a'\nb\n", "quote = ''''", rows("t", ("a",), ("b",))),
        ("t\n'a'\n", "quote = '\"'", [{"t": "'a'"}]),
        ('t,u\na\\,b,\\"c\\"\n', "escape = '\\'", rows("t,u", ("a,b", '"c"'))),
        ("t  u\na  b\n", "delimiter = '\\t'", [{"t  u": "a  b"}]),
        ("name n\npen 1\nink 2\n", "delimiter = 'spaces'", PENS),
        (table("$1", "2 €"), 'types = {"c": "decimal"}', column(1, 2)),
        (table("12%", "2026-1-1"), "types = 'c text'", column("12%", "2026-1-1")),
        (table('="7"'), "escape_formulas = false", column('="7"')),
        ("key,n\n1,1\n1,2\n", "generate_keys = true", rows("key,n", (1, 1), (1, 2))),
        ('{"name": "pen", "n": 1}', "layout = 'record'", PENS[:1]),
        ('{"a": [1, 2], "b": [3]}', "layout = 'columns'", rows("a,b", (1, 3), (2, None))),
        ('[["a", "b"]]', "header = false", rows("column1,column2", ("a", "b"))),
    ],
)
def test_options(load: Importer, content: str, option: str, expected: list[dict[str, Any]]) -> None:
    assert load(content, f"WITH ({option})").values == load.asked("a.csv", f"WITH ({option})") == expected


@pytest.mark.parametrize(
    ("content", "hint"),
    [
        ("t,n\na,1\nb\n", "WITH (fill = true)"),
        ("a,n\nName,Zahl\nx,1\n", "WITH (header = 2)"),
        (table("12%", "0.5"), 'WITH (types = {"c": "text"})'),
        ("t,n\na,\nb,1\n% c\n", "WITH (comment = '%')"),
        ("t,u\na,b,c\nd,e\nf,g\n", "WITH (row_names = true)"),
        ('t,n\n"a"b,1\nc,2\n', "WITH (quote = '')"),
        ("a,b,c\nx,y,z\nSource:,us\nNote:,none\n", "WITH (fill = true)"),
        ("Station,Ulm\nHeight,480\nday,temp\n1,3.5\n2,4.5\n", "WITH (skip = 2)"),
        ('{"x": {"a": 1, "b": 2, "c": 3}, "y": {"a": 1, "b": 2, "c": 3}}', "WITH (layout = 'columns')"),
        ("key,n\na,1\na,2\n", "WITH (generate_keys = true)"),
        ('{"name": "pen", "n": 1}', "WITH (layout = 'record')"),
        ('{"name": "p", "contributors": [{"n": 1}, {"n": 2}]}', "WITH (layout = 'record')"),
        ('{"a": [1, 2], "b": [3, 4]}', "WITH (layout = 'columns')"),
    ],
)
def test_a_doubt_names_its_option(load: Importer, content: str, hint: str) -> None:
    try:
        told = load(content).notices
    except kvql.Error as error:
        told = error.hint or ""
    assert hint in told


@pytest.mark.parametrize("wrapper", ["%s", '{"data": %s}'])
def test_rows_with_only_a_value_can_stay_objects(load: Importer, wrapper: str) -> None:
    done = load(wrapper % '[{"value": 1}, {"value": 2, "unit": "kg"}]', name="a.json")
    assert done.values[0] == 1
    assert 'in 1 of 2 rows, "value" is the only field' in done.notices
    load.clear()
    load.con.execute("INSERT INTO main" + done.notices.partition("INSERT INTO …")[2].splitlines()[0])
    assert [row["value"] for row in load.pairs().values()] == [1, 2]


def test_rows_with_a_key_and_a_value_can_stay_objects(load: Importer) -> None:
    content = '[{"key": "a", "value": 1}, {"key": "b", "from": 2}]'
    assert "KEY (key::text)" in load(content).notices
    load.clear()
    assert load(content, "KEY (key::text)").values == [{"key": "a", "value": 1}, {"key": "b", "from": 2}]
    load.clear()
    assert load(content.replace("from", "value")).notices == ""


@pytest.mark.parametrize(
    ("delimiter", "lines", "cells"),
    [(",", ['"a \\"b\\"",1'], ['a "b"']), ("\t", ['"Night\t1', "day\t1", '12"\t1'], ['"Night', "day", '12"'])],
)
def test_the_first_quote_may_come_late(load: Importer, delimiter: str, lines: list[str], cells: list[str]) -> None:
    filler = [f"{'x' * 1000}{delimiter}1"] * 300
    (load.folder / "a.csv").write_text("\n".join([f"t{delimiter}n", *filler, *lines, *filler]))
    assert [row["t"] for row in load.asked()[300:-300]] == cells


def zipped(files: dict[str, str]) -> bytes:
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return out.getvalue()


def test_an_archive_with_one_file(load: Importer) -> None:
    files = {"d/": "", "d/a.tsv": "name\tn\npen\t1\nink\t2\n", "__MACOSX/d/._a.tsv": "x"}
    assert load(zipped(files), name="a.zip").values == load.asked("a.zip") == PENS
    assert "2 files: d/a.tsv, b.csv" in load.fails(zipped(files | {"b.csv": ""}), name="a.zip")
    damaged = zipped({"a.csv": "n\n" + "12345\n" * 50}).replace(b"a.csv", b"b.csv", 1)
    assert "could not decompress" in load.fails(damaged, name="a.zip")


def test_the_hint_for_a_name_with_a_dot(load: Importer) -> None:
    load("user.name,user.age\nAnn,31\n")
    with pytest.raises(kvql.ProgrammingError, match=r'did you mean "user\.name"\?'):
        load.con.execute("SELECT user.name").fetchall()


@pytest.mark.parametrize(
    "content",
    [
        "y;n\n20;1,5\n21;2\nSumme:;3,50\n",
        'x,n\na,$900\nb,$300.50\nAll items,"$1,200.50"\n',
        "x,a,b\np,1,2\nq,3,4\n,4,6\n",
        "name,n\npen,1\nink,2\nTotal,3\nTotal,6\n",
    ],
)
def test_a_total_is_only_skipped_on_request(load: Importer, monkeypatch: pytest.MonkeyPatch, content: str) -> None:
    assert "line 4 looks like a total" in load.fails(content)
    assert len(load(content, "WITH (totals = false)").values) == 2
    monkeypatch.setattr("kvql.files.readers.delimited._BLOCK", 16)
    monkeypatch.setattr("kvql.files.types.tables.PIECE_LENGTH", 16)
    assert "line 4 looks like a total" in load.fails(content)
