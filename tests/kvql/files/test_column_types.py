"""The option ``typed`` declares the types that DESCRIBE shows."""

from datetime import UTC, datetime
from decimal import Decimal

import pytest

import kvql
from kvql.errors import Reason


@pytest.fixture
def con(tmp_path):
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as connection:
        yield connection


def declared(con, table):
    return {name: kind.lower() for what, name, kind in con.execute(f"DESCRIBE {table}") if what == "field"}


def test_a_typed_table_declares_each_column(con, tmp_path):
    (tmp_path / "a.csv").write_text(
        "key,Unit Price,qty,big,ok,day,at,tags,nothing\n"
        "a,7,2,5000000000,true,31/01/2026,2026-01-02T03:04:05Z,[1],\n"
        "b,7.50,,1,false,NA,,[],\n"
    )
    con.execute("CREATE TABLE t AS FROM 'a.csv' WITH (typed = true)")
    con.execute(
        'CREATE TABLE expected (key text, "Unit Price" numeric, qty integer, big bigint, ok boolean, day date,'
        " at timestamp with time zone, tags jsonb, nothing any)"
    )
    assert declared(con, "t") == declared(con, "expected")
    assert con.execute('SELECT "Unit Price" / 2, day FROM t ORDER BY 1').fetchall() == [
        (Decimal("3.5"), datetime(2026, 1, 31, tzinfo=UTC)),
        (Decimal("3.75"), None),
    ]


def test_a_typed_table_loses_no_odd_value(con, tmp_path):
    (tmp_path / "a.jsonl").write_text(
        '{"n": 1, "day": "2026-01-01"}\n{"n": "x", "day": "2026-01-02"}\n{"n": 2.5, "day": "soon"}\n'
    )
    con.execute("CREATE TABLE t AS FROM 'a.jsonl' WITH (typed = true)")
    assert declared(con, "t") == {"n": "any", "day": "text"}
    assert con.execute("SELECT n, day FROM t").fetchall() == con.execute("FROM 'a.jsonl'").fetchall()


def test_given_types_and_aliases_apply(con, tmp_path):
    (tmp_path / "a.csv").write_text("a,b\n1,2\n")
    source = """'a.csv' WITH (typed = true, types = {"A": "float", "b": "text"}) AS f (x, y)"""
    con.execute(f"CREATE TABLE t AS SELECT f.x, y FROM {source}")
    assert list(map(repr, con.execute("SELECT x, y FROM t").fetchone())) == ["1.0", "'2'"]


def test_without_the_option_a_notice_mentions_it(con, tmp_path):
    (tmp_path / "a.csv").write_text("a,b\n1,x\n")
    [notice] = con.execute("CREATE TABLE t AS FROM 'a.csv'").notices
    assert (notice.reason, notice.severity) == (Reason.UNTYPED_COLUMNS, "NOTICE")
    assert notice.hint.endswith("'a.csv' WITH (typed = true)")
    assert declared(con, "t") == {"a": "any", "b": "any"}
    assert not con.execute("CREATE TABLE u AS FROM 'a.csv' WITH (typed = false)").notices
    assert not con.execute("CREATE TABLE v AS SELECT a::int FROM 'a.csv'").notices
