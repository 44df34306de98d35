"""Types that would behave otherwise than in PostgreSQL are refused, or get a notice."""

import psycopg
import pytest

KEY = "CREATE TABLE keyed (k {} PRIMARY KEY); CREATE TABLE keying (k {} REFERENCES keyed)"


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("'{} hours'::interval hour", 3600),
        ("'{}:30'::interval hour", 3600),
        ("'{}'::interval hour", 3600),
        ("'{}.5'::interval minute", 60),
        ("'{}'::interval second", 1),
        ("INTERVAL '0' DAY + '{}'::INTERVAL DAY", 86_400),
    ],
)
def test_the_field_of_an_interval_cuts_it(con, text, seconds):
    for count in range(1, 6):  # similar statements share a plan
        [(value,)] = con.execute(f"SELECT {text.format(count)}")
        assert value.total_seconds() == count * seconds


def test_quoted_json_takes_a_path_but_a_text_takes_no_search(con):
    assert con.execute("""SELECT '{"a": 1}' @@ '$.a == 1', '{"a": 1}' @@ '$.a == 2'""").fetchall() == [(True, False)]
    with pytest.raises(psycopg.errors.FeatureNotSupported):
        con.execute("SELECT 'a fat cat' @@ 'cat'")


@pytest.mark.parametrize(
    "text", ["'1'::interval AS hour", "'1'::interval \"hour\"", "('1'::interval) hour", "interval '1' hour hour"]
)
def test_an_alias_can_have_the_name_of_such_a_field(con, text):
    assert con.execute(f"SELECT {text}").description[0].name == "hour"


@pytest.mark.parametrize(
    ("parent", "child", "count"),
    [
        ("real", "float8", 1),
        ("timestamp", "timestamptz", 1),
        ("timestamptz", "date", 1),
        ("char(2)", "varchar", 1),
        ("text", "char(2)", 0),
        ("timestamp", "date", 0),
    ],
)
def test_a_foreign_key_that_needs_a_cast_gets_a_notice(con, parent, child, count):
    notices = []
    con.add_notice_handler(notices.append)
    try:
        with con.transaction(force_rollback=True):
            con.execute(KEY.format(parent, child))
    finally:
        con.remove_notice_handler(notices.append)
    assert len(notices) == count
