"""A format string from another system is refused, and the hint gives the intended result."""

from datetime import UTC, datetime

import pytest

import kvql

DAY = datetime(2012, 3, 4, tzinfo=UTC)


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t AS SELECT '2012-03-04' AS text, '2012-03-04'::date AS time, '%Y-%m-%d' AS format")
        yield con


@pytest.mark.parametrize("template", ["format", "'%Y-%m-%d'"])
@pytest.mark.parametrize(
    ("call", "meant"), [("to_timestamp(text", DAY), ("to_date(text", DAY.date()), ("to_char(time", "2012-03-04")]
)
def test_specifiers_in_a_template(con, call, template, meant):
    with pytest.raises(kvql.DataError, match="%Y") as raised:
        con.execute(f"SELECT {call}, {template}) FROM t")
    suggestion = raised.value.hint.partition(";")[0].rpartition("use ")[2]
    assert con.execute(f"SELECT {suggestion} FROM t").fetchall() == [(meant,)]


def test_a_repeated_statement_checks_each_template(con):
    query = "SELECT to_char(time, ?) FROM t"
    for _ in range(12):
        assert con.execute(query, ["YYYY"]).notices == []
    for _ in range(12):
        with pytest.raises(kvql.DataError):
            con.execute(query, ["%Y"])


def test_an_error_has_the_hint(con):
    with pytest.raises(kvql.DataError, match="strptime"):
        con.execute("SELECT to_date('March 2012', '%B %Y')")


@pytest.mark.parametrize("call", ["to_char(5, '99%S')", "to_char(time, 'DD%')", """to_char(time, '"%Y" YYYY')"""])
def test_an_intended_percent_sign_gets_no_notice(con, call):
    assert con.execute(f"SELECT {call} FROM t").notices == []


def test_sqlite_has_another_fraction(con):
    cursor = con.execute("SELECT strftime('%M:%f', '2012-03-04 05:06:07.089')")
    assert (cursor.fetchall(), cursor.notices) == ([("06:089000",)], [])
    assert con.execute("SELECT strftime('%M:%S.%g', '2012-03-04 05:06:07.089')").fetchall() == [("06:07.089",)]
