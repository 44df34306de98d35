"""Types that would behave otherwise than in PostgreSQL are refused, or get a notice."""

import psycopg
import pytest

KEY = "CREATE TABLE keyed (k {} PRIMARY KEY); CREATE TABLE keying (k {} REFERENCES keyed)"


@pytest.mark.parametrize("text", ["'1'::interval hour", "1, INTERVAL '1' DAY + '1'::INTERVAL DAY"])
def test_the_field_of_an_interval_is_no_alias(con, text):
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="the type interval"):
        con.execute(f"SELECT {text}")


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
