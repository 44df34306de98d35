"""A time in quotes in a view keeps the zone of the session that has declared it."""

from tests.server.frontends.postgres.test_statements import firsts


def test_the_answer_and_the_definition_keep_the_zone(con):
    con.execute("SET timezone = 'America/New_York'")
    con.execute("CREATE TABLE visits AS SELECT timestamptz '2025-01-10 09:00' AS at")
    con.execute("CREATE VIEW early AS SELECT 'it''s' AS \"a'b\" FROM visits WHERE at = '2025-01-10 09:00'")
    try:
        con.execute("SET timezone = 'Asia/Tokyo'")
        assert firsts(con, "SELECT * FROM early") == ["it's"]
        [definition] = firsts(con, "SELECT pg_get_viewdef('early'::regclass)")
        assert "'2025-01-10 14:00:00+00'" in definition
        assert firsts(con, definition) == ["it's"]
    finally:
        con.execute("DROP VIEW early")
