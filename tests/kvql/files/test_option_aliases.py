"""DuckDB's names for file options work in every statement that reads or writes a file."""

import pytest

import kvql


@pytest.fixture
def con(tmp_path):
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as con:
        yield con


@pytest.mark.parametrize(
    ("options", "text", "row"),
    [
        ("delim = '!'", "a!b\n1!x\n", (1, "x")),
        ("SEP = '!', auto_detect = true, all_varchar = false", "a!b\n1!x\n", (1, "x")),
        ("nullstr = 'x'", "a,b\n1,x\n", (1, None)),
        ("null = 'x'", "a,b\n1,x\n", (1, None)),
        ("decimal_separator = ','", "a;b\n1,500;x\n", (1.5, "x")),
        ("dateformat = '%d/%m/%Y'", "a,b\n1,02/03/2026\n", (1, "2026-03-02")),
        ("timestampformat = '%Y_%m_%d %H'", "a,b\n1,2026_03_02 04\n", (1, "2026-03-02T04:00:00")),
        ("all_varchar = true", "a,b\n1,2\n", ("1", "2")),
        ('dtypes = {"a": "VARCHAR"}', "a,b\n1,2\n", ("1", 2)),
        ("null_padding = true, header = true", "a,b\n1\n", (1, None)),
        ("escape = '\"'", 'a,b\n1,"x""y"\n', (1, 'x"y')),
    ],
)
def test_reading(con, tmp_path, options, text, row):
    (tmp_path / "f.csv").write_text(text)
    con.execute(f"IMPORT FROM 'f.csv' INTO t WITH ({options})")
    for source in ("t", f"'f.csv' WITH ({options})", f"read_csv_auto('f.csv', {options})"):
        assert con.execute(f"SELECT a, b FROM {source}").fetchall() == [row]


def test_ignore_errors_is_the_opposite_of_strict(con, tmp_path):
    (tmp_path / "f.csv").write_text("a,b\n1,2\n3,4\n5,6,7\n8,9\n")
    query = "SELECT count(*) FROM read_csv('f.csv', ignore_errors := ?)"
    with pytest.warns(Warning, match="row"):
        assert con.execute(query, [True]).fetchall() == [(3,)]
    with pytest.raises(kvql.DataError, match="line 4"):
        con.execute(query, [False])


def test_writing(con, tmp_path):
    con.execute("COPY (SELECT 1 AS a, 2 AS b) TO 'f.csv' (SEP '|', HEADER)")
    assert (tmp_path / "f.csv").read_text() == "a|b\n1|2\n"


@pytest.mark.parametrize("option", ["union_by_name = true", "sample_size = -1"])
def test_options_that_ask_for_the_default_behaviour_are_accepted(con, tmp_path, option):
    (tmp_path / "f1.csv").write_text("a,b\n1,x\n")
    (tmp_path / "f2.csv").write_text("b,a\ny,2\n")
    assert con.execute(f"SELECT a, b FROM read_csv('f*.csv', {option})").fetchall() == [(1, "x"), (2, "y")]
