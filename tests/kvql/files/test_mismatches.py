"""A comparison with a file's column gives the result that it would for a table, or is refused."""

import json

import pytest

import kvql

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
ROWS = """\
n,day,paid,price,stock,zip
1,1/15/2020,Yes,$9.00,NA,01234
2,12/3/2019,No,$120.50,5,NA
3,2/20/2020,Yes,$5.50,7,90210
"""


@pytest.fixture
def con(tmp_path):
    (tmp_path / "f.csv").write_text(ROWS)
    (tmp_path / "flags.csv").write_text("n,paid\n1,true\n2,true\n")
    (tmp_path / "flags.json").write_text(json.dumps([{"n": 1, "paid": True}, {"n": 2, "paid": True}]))
    (tmp_path / "words.json").write_text(json.dumps([{"n": 1, "paid": "Yes"}, {"n": 2, "paid": "No"}]))
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as con:
        con.execute("CREATE TABLE t (n integer, paid boolean)")
        con.execute("INSERT INTO t VALUES (1, true), (2, true)")
        yield con


def column(con, query, parameters=()):
    return [row[0] for row in con.execute(query, parameters).fetchall()]


def refusal(con, query, parameters=()):
    with pytest.raises(kvql.Error) as caught:
        column(con, query, parameters)
    return caught.value


@pytest.mark.parametrize(
    ("condition", "hint"),
    [
        ("price = '$9.00'", "without quotes"),
        ("price <> '$9.00'", "without quotes"),
        ("price > 'cheap'", "without quotes"),
        ("price >= '2020-01-01'", "date_format"),
        ("n > current_date - 30", "date_format"),
        ("now() - interval '1 month' <= n", "to_timestamp(n)"),
        ("n = date_trunc('month', now())", "date_format"),
        ("n BETWEEN DATE '2020-01-01' + 1 AND current_date", "date_format"),
        ("current_date BETWEEN n AND stock", "date_format"),
        ("n LIKE '1%'", "n::text"),
        ("n ~ '^1'", "n::text"),
        ("day > 2019", "in quotes"),
        ("day >= 2020-01-01", "in quotes"),
        ("paid = 1", "true or false"),
        ("stock = 'NA'", "stock IS NULL"),
    ],
)
def test_a_comparison_that_could_never_match_is_refused(con, condition, hint):
    error = refusal(con, f"SELECT n FROM 'f.csv' WHERE {condition}")
    assert (error.sqlstate, hint in error.hint) == ("42804", True)


def test_parameters_and_json_are_checked_too(con):
    assert refusal(con, "SELECT n FROM 'f.csv' WHERE day > ?", [2019]).sqlstate == "42804"
    assert refusal(con, "SELECT n FROM 'words.json' WHERE n LIKE '1%'").sqlstate == "42804"


@pytest.mark.parametrize(
    ("condition", "rows"),
    [
        ("price = '9.00'", [1]),
        ("stock <> 'NA' AND stock != '' AND stock NOT IN ('NA', '-')", [2, 3]),
        ("stock = 'NA' OR stock IS NULL", [1]),
        ("NOT stock = 'NA'", [2, 3]),
        ("CASE WHEN stock = 'NA' THEN NULL ELSE stock END > 5", [3]),
        ("n = 'NA'", []),
        ("paid = 1 OR paid = 'No'", [2]),
        ("n IN (SELECT n FROM other WHERE stock LIKE 'x%' AND day > 1 AND zip > '5')", [1]),
        ("EXISTS (SELECT FROM (SELECT * EXCLUDE (paid) FROM t) x WHERE f.paid = paid)", [1, 2, 3]),
        ("day = ANY (ARRAY(SELECT day FROM 'f.csv' WHERE n = 1))", [1]),
        ("day = (SELECT (array_agg(day ORDER BY day DESC))[1] FROM 'f.csv')", [3]),
        ("n::text LIKE '1%'", [1]),
        ("n = DATE '2020-01-03' - DATE '2020-01-01'", [2]),
        ("n < current_date - day::date", [1, 2, 3]),
        ("day < current_date - 30", [1, 2, 3]),
        ("to_timestamp(n) < now()", [1, 2, 3]),
        ("day LIKE '%/2020'", [1, 3]),
        ("coalesce(stock, 'NA') = 'NA'", [1]),
        ("CASE WHEN n = 1 THEN 0 ELSE day END = 0", [1]),
    ],
)
def test_a_comparison_that_can_be_right_runs(con, condition, rows):
    con.execute("CREATE TABLE other (n integer, stock text, day integer, zip text)")
    con.execute("INSERT INTO other VALUES (1, 'x', 2, 'NA')")
    assert column(con, f"SELECT n FROM 'f.csv' WHERE {condition}") == rows


@pytest.mark.parametrize("words", ["'f.csv'", "'f.csv' WITH (typed = true)", "'words.json'"])
@pytest.mark.parametrize("booleans", ["t", "'flags.csv'", "'flags.json'"])
@pytest.mark.parametrize(
    "query",
    [
        "SELECT n FROM {words} w JOIN {booleans} b USING (n, paid)",
        "SELECT n FROM {booleans} b NATURAL JOIN {words} w",
        "SELECT n, paid FROM {words} INTERSECT SELECT * FROM {booleans}",
        "SELECT n FROM {words} WHERE n < 3 AND paid = (SELECT paid FROM {booleans} WHERE n = 2)",
        "SELECT n FROM {words} WHERE (n, paid) IN (SELECT n, paid FROM {booleans})",
        "SELECT w.n FROM {words} w JOIN (SELECT n, paid AS done FROM {booleans}) b ON w.n = b.n AND w.paid = done",
    ],
)
def test_yes_and_no_match_booleans_wherever_they_meet(con, query, booleans, words):
    assert column(con, query.format(words=words, booleans=booleans)) == [1]


def test_yes_and_no_match_a_condition(con):
    assert column(con, "SELECT n FROM 'f.csv' WHERE paid = (n > 1)") == [3]


def test_union_all_keeps_yes_and_no(con):
    query = "SELECT paid FROM 'f.csv' WHERE paid = 'No' UNION ALL SELECT true"
    assert column(con, query) == ["No", True]


def test_a_column_cannot_be_both_a_boolean_and_a_string(con):
    error = refusal(con, "SELECT n, paid FROM 'f.csv' WHERE paid LIKE 'Y%' EXCEPT SELECT * FROM t")
    assert "paid::boolean" in error.hint
    assert column(con, "SELECT n, paid::boolean FROM 'f.csv' WHERE paid LIKE 'Y%' EXCEPT SELECT * FROM t") == [3]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("SELECT DATE '2020-01-15' = ANY (ARRAY(SELECT day FROM {}))", True),
        ("SELECT min(d) FROM (SELECT unnest(array_agg(day)) AS d FROM {})", "2019-12-03"),
    ],
)
def test_dates_in_an_array_must_be_converted_before_they_are_compared(con, query, expected):
    source = """'f.csv' WITH (date_format = {"day": "auto"})"""
    assert source in refusal(con, query.format("'f.csv'")).hint
    assert column(con, query.format(source)) == [expected]


def test_dates_in_an_array_can_be_printed(con):
    assert column(con, "SELECT (array_agg(day ORDER BY day))[1] FROM 'f.csv'") == ["12/3/2019"]


def test_a_marker_among_codes_is_not_the_largest(con):
    assert column(con, "SELECT max(zip) FROM 'f.csv'") == ["90210"]
    assert column(con, "SELECT n FROM 'f.csv' WHERE zip > '01234'") == [3]
    assert column(con, "SELECT max(zip) FROM 'f.csv' WITH (null = '')") == ["NA"]


def test_one_padded_number_in_json_does_not_make_the_others_sort_as_text(con, tmp_path):
    (tmp_path / "r.json").write_text(json.dumps([{"route": route} for route in ("00", "97", "200", "3")]))
    assert "TRY_CAST(route AS numeric)" in refusal(con, "SELECT max(route) FROM 'r.json'").hint


def test_a_stray_date_among_numbers_gets_a_cast_as_its_hint(con, tmp_path):
    (tmp_path / "v.csv").write_text("name,v\na,1\nb,2.5\nc,2016-02-19\nd,4\n")
    assert "TRY_CAST(v AS numeric)" in refusal(con, "SELECT sum(v) FROM 'v.csv'").hint
    assert column(con, "SELECT sum(TRY_CAST(v AS numeric)) FROM 'v.csv'") == [7.5]


def test_a_rounded_total_needs_no_label(con, tmp_path):
    counts = [18200, 460, 2100, 2360, 1920, 1410, 2670, 870, 3150, 3270]
    rows = [f"region {chr(65 + at)},{count}\n" for at, count in enumerate(counts)]
    (tmp_path / "rents.csv").write_text("region,rents\n" + "".join(rows))
    assert "totals = false" in refusal(con, "SELECT sum(rents) FROM 'rents.csv'").hint
    assert column(con, "SELECT sum(rents) FROM 'rents.csv' WITH (totals = false)") == [18210]


def test_the_hints_for_numbers_that_are_dates_work(con, tmp_path):
    (tmp_path / "days.csv").write_text("n,day\n1,20200115\n2,29990115\n")
    (tmp_path / "days.json").write_text(json.dumps([{"n": 1, "day": 20200115}, {"n": 2, "day": 29990115}]))
    source = refusal(con, "SELECT n FROM 'days.csv' WHERE day > current_date").hint.partition("write ")[2]
    assert column(con, f"SELECT n FROM {source} WHERE day > current_date") == [2]
    converted = "to_date(day::text, 'YYYYMMDD')"
    assert converted in refusal(con, "SELECT n FROM 'days.json' WHERE day > current_date").hint
    assert column(con, f"SELECT n FROM 'days.json' WHERE {converted} > current_date") == [2]


def test_a_column_may_be_named_like_the_current_date(con, tmp_path):
    (tmp_path / "odd.csv").write_text("current_date,n\n5,1\n1,2\n")
    assert column(con, "SELECT n FROM 'odd.csv' WHERE n < current_date") == [1]
