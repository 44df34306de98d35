"""Results of earlier releases that a correction for PostgreSQL's rules must not take away."""

from __future__ import annotations

from decimal import Decimal

import pytest
from kvql_server.sql.expressions.library.pattern_rules import POSTGRES, for_operator

import kvql


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as made:
        yield made


@pytest.mark.parametrize("call", ["nextval('s')", "setval('s', 5)", "currval('s')", "lastval()"])
def test_a_view_with_a_sequence_can_be_read_without_that_column(con, call):
    con.executescript(f"""
        CREATE SEQUENCE s;
        CREATE TABLE t (id int PRIMARY KEY);
        INSERT INTO t VALUES (1), (2);
        CREATE VIEW v AS SELECT id, {call} AS n FROM t;
    """)
    assert con.execute("SELECT id FROM v").fetchall() == [(1,), (2,)]
    assert con.execute("SELECT count(*) FROM v").fetchall() == [(2,)]
    assert con.execute("SELECT nextval('s')").fetchall() == [(1,)]


def test_decimals_can_meet_floats_that_are_not_finite(con):
    decimals = "SELECT * FROM (VALUES (0.1), (1.5), (NULL)) AS d"
    floats = "SELECT x::float FROM (VALUES ('NaN'), ('Infinity'), ('-Infinity'), ('0.1'), (NULL)) AS f (x)"
    assert con.execute(f"{decimals} EXCEPT {floats}").fetchall() == [(Decimal("1.5"),)]
    assert con.execute(f"{decimals} INTERSECT {floats}").fetchall() == [(Decimal("0.1"),), (None,)]


def test_letters_stay_in_a_template_for_numbers(con):
    assert con.execute("SELECT to_char(5, '9 cm'), to_char(0.1, '0.00 CHF')").fetchall() == [(" 5 cm", " 0.10 CHF")]


def test_a_negated_class_keeps_its_meaning_under_postgres_rules():
    matches = for_operator(POSTGRES + "^[[:^digit:]]+$", False)
    assert (matches("Abc"), matches("A1")) == (True, False)


def test_show_create_warns_of_columns_that_differ_only_in_case(con):
    con.executescript('PRAGMA rules = postgres; CREATE TABLE twins (a int, "A" int); CREATE TABLE plain ("A" int)')
    [notice] = con.execute("SHOW CREATE TABLE twins").notices
    assert "differ only in case" in notice.message
    assert not con.execute("SHOW CREATE TABLE plain").notices


@pytest.mark.parametrize("action", ["RENAME n TO m", "RENAME TO u"])
def test_a_rename_never_breaks_a_view_that_uses_the_type_of_its_rows(con, action):
    con.executescript("""
        CREATE TABLE t (id int, n int, other int);
        INSERT INTO t VALUES (1, 2, 3);
        CREATE VIEW v AS SELECT p.n FROM t, jsonb_populate_record(NULL::t, '{"n": 5}'::jsonb) AS p;
        ALTER TABLE t RENAME other TO unused;
    """)
    with pytest.raises(kvql.Error) as raised:
        con.execute(f"ALTER TABLE t {action}")
    assert raised.value.sqlstate == "2BP01"
    assert con.execute("SELECT * FROM v").fetchall() == [(5,)]
