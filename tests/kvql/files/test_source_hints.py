"""A hint about a file prints a source that runs, and that changes only the column that the hint is about."""

import pytest

import kvql

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")


@pytest.fixture
def con(tmp_path):
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as connection:
        yield connection


def suggested(con, source, column):
    """Return the first source in the hint about a column."""
    [notice] = con.execute(f"SELECT {column} FROM {source}").notices
    return notice.hint[notice.hint.index("'a.") :].split(" or 'a.")[0].split("; ")[0]


@pytest.mark.parametrize(
    "source",
    ["'a.csv'", "'a.csv' f", "read_csv('a.csv', header = true)", "'a.csv' WITH (null = 'gone', skip = 0) AS f"],
)
def test_null_markers_add_up_and_stay_in_their_column(con, tmp_path, source):
    (tmp_path / "a.csv").write_text("n,status\n1,Open\n2,Closed\n3,it's (off)\nClosed,Open\nit's (off),Open\n")
    source = suggested(con, source, "n")
    cursor = con.execute(f"SELECT sum(n), count(status) FROM {source}")
    assert (cursor.fetchall(), cursor.notices) == ([(6, 5)], [])


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("a.csv", "a;b\n1.200;1.300\n", "(1200, '1.300')"),
        ("a.csv", "a,b\n01/02/2026,03/04/2026\n", "('2026-02-01', '03/04/2026')"),
        ("a.jsonl", '{"a": "01/02/2026", "b": "03/04/2026"}\n', "('2026-02-01', '03/04/2026')"),
    ],
)
def test_other_hints_stay_in_their_column_too(con, tmp_path, name, text, expected):
    (tmp_path / name).write_text(text)
    source = suggested(con, f"'{name}'", "a")
    assert repr(tuple(con.execute(f"FROM {source}").fetchone())) == expected


def test_a_hint_keeps_the_types_of_other_columns(con, tmp_path):
    (tmp_path / "a.csv").write_text("a,b\n1,2\nNA,3\n")
    source = suggested(con, "'a.csv' WITH (types = 'b text')", "a")
    assert con.execute(f"FROM {source}").fetchall() == [("1", "2"), ("NA", "3")]


def test_an_option_for_a_missing_column_is_an_error(con, tmp_path):
    (tmp_path / "a.csv").write_text("price,b\n1,2\n")
    with pytest.raises(kvql.Error, match="no column prize"):
        con.execute("""FROM 'a.csv' WITH (null = {"prize": "x"})""")


@pytest.mark.parametrize(
    ("query", "is_reported"),
    [
        ("SELECT count(*), max(b) FROM 'f.csv'", False),
        ("SELECT * EXCLUDE (a) FROM 'f.csv'", False),
        ("SELECT v.a FROM 'f.csv', (VALUES (1)) v (a)", False),
        ("WITH w AS (SELECT * FROM 'f.csv') SELECT b FROM w", False),
        ("WITH w AS (SELECT * FROM 'f.csv') SELECT w.a FROM w", True),
        ("SELECT x FROM (SELECT * FROM 'f.csv') s (x)", True),
        ("SELECT b FROM 'f.csv' ORDER BY f.A", True),
        ("SELECT f.* FROM 'f.csv'", True),
        ("SUMMARIZE 'f.csv'", True),
        ("DESCRIBE 'f.csv'", True),
    ],
)
def test_only_used_columns_are_reported(con, tmp_path, query, is_reported):
    (tmp_path / "f.csv").write_text("a,b\n1,2\nNA,3\n")
    assert len(con.execute(query).notices) == is_reported


@pytest.mark.parametrize(
    "statement",
    [
        "IMPORT FROM 'a.csv' INTO t KEY id",
        "IMPORT FROM 'a.csv' INTO t KEY id WITH (nullstr = 'gone') ON CONFLICT DO NOTHING",
        "COPY t FROM 'a.csv' (HEADER, DELIMITER ',')",
    ],
)
def test_a_hint_about_an_import_prints_the_whole_statement(con, tmp_path, statement):
    (tmp_path / "a.csv").write_text("id,n,status\na,1,Open\nb,2,Closed\nc,Closed,Open\n")
    con.execute("CREATE NAMESPACE t")
    with pytest.raises(kvql.DataError) as refused:
        con.execute(statement)
    hint = refused.value.hint
    assert type(hint) is str
    con.execute(hint.partition("write ")[2].partition("; ")[0])
    assert con.execute("SELECT sum(n), count(status) FROM t").fetchall() == [(3, 3)]


def test_the_hint_of_a_failed_import_runs(con, tmp_path):
    (tmp_path / "a.csv").write_text("a,b,c\n1,2,3\n4,5,6\n7,8\n")
    with pytest.raises(kvql.Error) as caught:
        con.execute("IMPORT FROM ? INTO t KEY a WITH (strict = true)", ["a.csv"])
    assert con.execute(caught.value.hint.partition("write ")[2].split("; ")[0]).rowcount == 3


def test_the_hint_for_a_key_runs(con, tmp_path):
    (tmp_path / "a.csv").write_text("order id,n\nx,1\n")
    [notice] = con.execute("DRY RUN IMPORT FROM 'a.csv' INTO t WITH (header = true)").notices
    con.execute(notice.hint.partition("write DRY RUN ")[2])
    assert con.execute("SELECT key FROM t").fetchall() == [("x",)]


def test_a_name_that_looks_like_a_clause_is_left_alone(con, tmp_path):
    (tmp_path / "a.csv").write_text("size in FORMAT csv,b\n1,2\n")
    with pytest.raises(kvql.Error) as caught:
        con.execute("FROM 'a.csv' WITH (types = 'missing text')")
    assert caught.value.hint == "the columns are size in FORMAT csv, b"


@pytest.mark.parametrize("column", ["a", "a AS renamed"])
def test_converting_the_stored_dates_of_one_column_keeps_the_others(con, tmp_path, column):
    (tmp_path / "a.jsonl").write_text('{"a": "13/02/2026", "b": "14/04/2025 10:00"}')
    notices = con.execute(f"CREATE TABLE t AS SELECT {column} FROM 'a.jsonl'").notices
    option = notices[-1].hint.partition("add ")[2].partition(" after the file name")[0]
    assert con.execute(f"FROM 'a.jsonl' {option}").fetchall() == [("2026-02-13", "14/04/2025 10:00")]


@pytest.mark.parametrize(("cells", "total"), [('"1,200"\n"13,400"\nClosed', 14600), ('1\n2\n"1,200"\nClosed', 1203)])
def test_one_hint_settles_a_word_among_numbers_with_commas(con, tmp_path, cells, total):
    (tmp_path / "a.csv").write_text("n,b\n" + "".join(f"{cell},x\n" for cell in cells.split()))
    source = suggested(con, "'a.csv'", "n")
    assert "Closed" in source
    assert con.execute(f"SELECT sum(n) FROM {source}").fetchall() == [(total,)]
