"""AT TIME ZONE has a kernel in both dialects, which gives the times of the code for single rows."""

from __future__ import annotations

import re

import pytest

import kvql
from tests.server.statements.prepared.test_plans import ask
from tests.soak import columns

SETUP = """
    CREATE TABLE visits (id integer PRIMARY KEY, at timestamptz, clock timestamp);
    INSERT INTO visits SELECT n, TIMESTAMPTZ '2024-03-20 00:00:00Z' + n * INTERVAL '1 hour',
        TIMESTAMP '2024-03-20 00:00:00' + n * INTERVAL '1 hour' FROM generate_series(1, 480) AS n;
    INSERT INTO visits VALUES (0, NULL, NULL), (-1, 'infinity', 'infinity'), (-2, '1890-01-01 12:00:00Z', NULL)
"""


def ask_kvql(con, text):
    return con.execute(text).fetchall()


@pytest.fixture(scope="module")
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP)
        yield connection


def one_by_one(run, con, value):
    """Compare the answers with and without columns. Return how many rows the kernel has left aside."""
    text = f"SELECT id, {value} FROM visits ORDER BY id"
    with columns.without():
        expected = run(con, text)
    with columns.forced({}):
        plan = str(run(con, f"EXPLAIN ANALYZE {text}"))  # first, because a column keeps the results of functions
        assert run(con, text) == expected
    assert "columns" in plan
    return sum(map(int, re.findall(r"(\d+) for timezone", plan)))


@pytest.mark.parametrize("run", [ask, ask_kvql])
@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin", "Australia/Lord_Howe"])
def test_only_the_day_of_a_change_is_computed_by_rows(con, run, zone):
    assert one_by_one(run, con, f"at AT TIME ZONE '{zone}'") <= 25


@pytest.mark.parametrize("value", ["at AT TIME ZONE 'CET'", "clock AT TIME ZONE 'Europe/Berlin'"])
def test_abbreviations_and_local_times_keep_the_rules_of_postgres(con, value):
    assert one_by_one(ask, con, value) >= 480


def test_an_unknown_zone_is_an_error(con):
    with columns.forced({}), pytest.raises(kvql.Error, match="not recognized"):
        ask(con, "SELECT at AT TIME ZONE 'No/Where' FROM visits")
