"""Dates and numbers that JSON and Parquet files hold as strings sort correctly, or the query is refused."""

import json
import re

import pytest

import kvql

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")

DATES = ["9/9/1981", "1/10/2001", "12/25/2000"]


@pytest.fixture(params=["json", "parquet"])
def query(load, request):
    """Return a function that writes values to the column d of a file, and runs a statement with @ for its name."""
    name = f"a.{request.param}"

    def run(values, statement):
        if request.param == "json":
            (load.folder / name).write_text(json.dumps([{"d": value, "n": 1} for value in values]))
        else:
            table = pytest.importorskip("pyarrow").table({"d": values, "n": [1] * len(values)})
            pytest.importorskip("pyarrow.parquet").write_table(table, load.folder / name)
        result = load.con.execute(statement.replace("@", f"'{name}'"))
        return [str(row[0]) for row in result.fetchall()] if statement.startswith("SELECT") else None

    return run


def suggestion(query, values, statement, pattern):
    with pytest.raises(kvql.Error, match="undecided") as caught:
        query(values, statement)
    return re.search(pattern, caught.value.hint)[0]


def test_dates_sort_chronologically(query):
    assert query(DATES, "SELECT * FROM @ ORDER BY 1") == ["9/9/1981", "12/25/2000", "1/10/2001"]
    assert query(DATES, "SELECT max(d) FROM @") == ["1/10/2001"]
    assert query(DATES, "SELECT count(*) FROM @ WHERE d >= '2000-01-01'") == ["2"]


def test_markers_among_dates_are_null(query):
    values = [*DATES, "", "N/A"]
    assert query(values, "SELECT min(d) FROM @") == ["9/9/1981"]
    assert query(values, "SELECT count(*) FROM @ WHERE d >= '2000-01-01'") == ["2"]


@pytest.mark.parametrize("dates", [DATES, ["1981-09-09", "2001-01-10", "2000-12-25"]])
@pytest.mark.parametrize("statement", ["SELECT max(d) FROM @", "SELECT n FROM @ WHERE d > '2000-01-01'"])
def test_the_hint_tolerates_a_stray_value(query, dates, statement):
    values = [*dates, "Saba"]
    cast = suggestion(query, values, statement, r"TRY_CAST\(.*?\)")
    assert query(values, f"SELECT max({cast}) FROM @") == ["2001-01-10"]


def test_ambiguous_dates_need_a_format(query):
    values = ["01/02/2020", "02/01/2020", "03/01/2020", ""]
    option = suggestion(query, values, "SELECT max(d) FROM @", r"WITH \(.*?\)")
    assert query(values, f"SELECT max(d) FROM @ {option}") == ["2020-02-01"]


def test_nested_dates_need_a_conversion(query):
    values = [{"born": date} for date in [*DATES, "Saba"]]
    call = suggestion(query, values, "SELECT max(d.born) FROM @", r"try_strptime\(.*?\)")
    assert query(values, f"SELECT max({call})::date FROM @") == ["2001-01-10"]


def test_numbers_in_strings_need_a_cast(query):
    values = ["9", "120", "unknown"]
    cast = suggestion(query, values, "SELECT max(d) FROM @", r"TRY_CAST\(.*?\)")
    assert query(values, f"SELECT max({cast}) FROM @") == ["120"]


@pytest.mark.parametrize("statement", ["IMPORT FROM @ INTO t", "CREATE TABLE t AS SELECT * FROM @ ORDER BY d"])
def test_stored_strings_are_unchanged(query, statement):
    query(DATES, statement)
    assert sorted(query(DATES, "SELECT d FROM t")) == sorted(DATES)
