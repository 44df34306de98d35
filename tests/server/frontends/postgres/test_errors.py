"""Errors have the codes and the fields that PostgreSQL 15 gives them, whatever their wording."""

import psycopg
import pytest

import kvql

CODES = [
    ("SELECT ln(0)", "2201E", "22023"),
    ("SELECT sqrt(-1)", "2201F", "22023"),
    ("SELECT power(0, -1)", "2201F", "22023"),
    ("SELECT power(-1, 0.5)", "2201F", "22023"),
    ("SELECT width_bucket(1, 0, 5, 0)", "2201G", "22023"),
    ("SELECT width_bucket(1, 5, 5, 2)", "2201G", "22023"),
    ("SELECT substr('abc', 1, -1)", "22011", "22023"),
    ("SELECT 'ab' LIKE 'a!' ESCAPE '!'", "22025", "22023"),
    ("SELECT 'a' LIKE 'a' ESCAPE '!!'", "22025", "22023"),
    ("SELECT 'a' SIMILAR TO 'a' ESCAPE '!!'", "22025", "22023"),
    ("SELECT make_date(2026, 13, 1)", "22008", "22023"),
    ("SELECT to_date('2026-13-01', 'YYYY-MM-DD')", "22008", "22P02"),
    ("SELECT TIMESTAMP '2026-01-01' + INTERVAL '300000 years'", "22008", "22003"),
    ("SELECT INTERVAL '1 day' * 1e30", "22008", "22003"),
]


@pytest.mark.parametrize(("statement", "specific", "own"), CODES)
def test_only_the_port_has_the_specific_code(con, statement, specific, own):
    with pytest.raises(psycopg.Error) as on_port:
        con.execute(statement)
    with kvql.connect(":memory:", autocommit=True) as local, pytest.raises(kvql.Error) as in_process:
        local.execute(statement).fetchall()
    assert (on_port.value.sqlstate, in_process.value.sqlstate) == (specific, own)


def test_a_statement_with_batches_keeps_the_specific_code(con):
    with pytest.raises(psycopg.Error, match="before that") as raised:
        con.execute("UPDATE t SET name = ln(3 - id)::text BATCHES OF 1")
    assert raised.value.sqlstate == "2201E"


@pytest.fixture
def child(con):
    columns = '"a b" int NOT NULL CONSTRAINT "table x" CHECK ("a b" > 0), r int REFERENCES t, u int UNIQUE'
    con.execute(f"CREATE TABLE child ({columns}); INSERT INTO child VALUES (1, 1, 1), (1, NULL, NULL)")
    yield con
    con.execute("DROP TABLE child")


@pytest.mark.parametrize(("statement", "fields"), [
    ("INSERT INTO child VALUES (NULL, 1, 2)", {"column_name": "a b", "constraint_name": None}),
    ("INSERT INTO child VALUES (0, 1, 2)", {"table_name": "child", "constraint_name": "table x", "column_name": None}),
    ("INSERT INTO child VALUES (1, 5, 2)", {
        "table_name": "child", "constraint_name": "child_r_fkey",
        "message_detail": 'Key (r)=(5) is not present in table "t".', "message_hint": None,
    }),
    ("INSERT INTO child VALUES (1, 1, 1)", {"table_name": "child", "constraint_name": "child_u_key"}),
    ("DELETE FROM t", {"table_name": "child", "constraint_name": "child_r_fkey"}),
    ("ALTER TABLE child ALTER u SET NOT NULL", {"table_name": "child", "column_name": "u"}),
    ("ALTER TABLE child ADD CONSTRAINT c CHECK (u > 5)", {"table_name": "child", "constraint_name": "c"}),
])  # fmt: skip
def test_the_fields_of_a_broken_constraint(child, statement, fields):
    with pytest.raises(psycopg.IntegrityError) as raised:
        child.execute(statement)
    assert {name: getattr(raised.value.diag, name) for name in fields} == fields


def test_a_notice_has_its_severity(con):
    told = []
    con.add_notice_handler(lambda notice: told.append((notice.severity, notice.sqlstate)))
    con.execute("CREATE NAMESPACE mixed")
    con.execute("""INSERT INTO mixed VALUES ('a', {"total": 1}), ('b', {"total": "many"})""")
    told.clear()
    for statement in ("DROP TABLE IF EXISTS nothing", "COMMIT", "SELECT key FROM mixed WHERE total > 0"):
        con.execute(statement)
    con.execute("DROP NAMESPACE mixed")
    assert told[:3] == [("NOTICE", "00000"), ("WARNING", "25P01"), ("WARNING", "01000")]
