"""Types that would behave otherwise than in PostgreSQL are refused, or get a notice."""

import psycopg
import pytest

import kvql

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
    ("parent", "child"), [("real", "float8"), ("float8", "real"), ("timestamptz", "date"), ("timestamp", "timestamptz")]
)
def test_a_foreign_key_that_needs_a_cast_is_refused(con, parent, child):
    con.execute("SET TimeZone = 'Europe/Berlin'")
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="keying_k_fkey"), con.transaction(force_rollback=True):
        con.execute(KEY.format(parent, child))


@pytest.mark.parametrize(
    ("parent", "child", "count"),
    [("timestamptz", "date", 1), ("char(2)", "varchar", 1), ("text", "char(2)", 0), ("timestamp", "date", 0)],
)
def test_a_foreign_key_that_seldom_needs_one_gets_a_notice(con, parent, child, count):
    notices = []
    con.add_notice_handler(notices.append)
    try:
        with con.transaction(force_rollback=True):
            con.execute(KEY.format(parent, child))
    finally:
        con.remove_notice_handler(notices.append)
    assert len(notices) == count


def test_a_script_can_still_bring_such_a_key():
    with kvql.connect(":memory:", autocommit=True) as local:
        local.executescript("PRAGMA rules = postgres; " + KEY.format("real", "float8"))
        with pytest.raises(kvql.IntegrityError):
            local.execute("INSERT INTO keying VALUES (1)")
