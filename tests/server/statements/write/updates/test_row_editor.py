"""Replacing columns in the text of a row gives the same rows and errors as decoding it."""

from datetime import UTC, datetime
from decimal import Decimal

import pytest
from kvql_server.statements.write.updates import assignments
from kvql_server.statements.write.updates.row_editor import RowEditor

import kvql

SCHEMA = """
    CREATE TABLE t (
        id integer PRIMARY KEY, n smallint NOT NULL DEFAULT 5 CHECK (n <> 13), price numeric(8, 2), big numeric,
        ratio double precision, "süß" varchar(9), at timestamptz, data bytea, doc jsonb, tags text[],
        twice integer GENERATED ALWAYS AS (n * 2) STORED
    );
    INSERT INTO t (id) VALUES (1);
    INSERT INTO t VALUES (2, 1, 2.50, 1e30, 1e22, 'é"\\', '2030-01-02', '\\x00ff', '{"a": [1.10, {}, []]}', '{x,y}');
    INSERT INTO t (id, ratio, big) VALUES (3, 0.00001, 0.000000010);
    ALTER TABLE t ADD COLUMN added integer DEFAULT 7;
"""
CHANGES = [
    ("n = n + 1", []),
    ("n = ?", [13]),
    ("n = ?", [None]),
    ("n = ?", [70_000]),
    ("n = DEFAULT, added = NULL", []),
    ("price = ?, n = 2", [Decimal("1.005")]),
    ("big = ?", [10**40]),
    ("ratio = ?", [1e-7]),
    ("ratio = ?", [float("inf")]),
    ('"süß" = ?', ["\n\x01😀"]),
    ('"süß" = ?', ["far too long"]),
    ('"süß" = "süß" || ?', ["!"]),
    ("at = ?, data = ?", [datetime(2031, 1, 1, tzinfo=UTC), b"\x01"]),
    ("doc = ?", [{"b": [1.5, None, "ü"]}]),
    ("doc = ?", ["true"]),
    ("doc = doc.missing", []),
    ("doc = NULL", []),
    ("tags = ?", [["a", None]]),
]


def outcomes(con):
    con.executescript(SCHEMA)
    found = []
    for clause, parameters in CHANGES:
        for number in (1, 2, 3):  # the later executions are prepared
            try:
                cursor = con.execute(f"UPDATE t SET {clause} WHERE id = ?", [*parameters, number])
                found.append([str(notice) for notice in cursor.notices])
            except kvql.Error as e:
                found.append((e.sqlstate, str(e), e.item, e.part))
        found.append(con.execute("SELECT CAST(key.value AS text) FROM t ORDER BY id").fetchall())
    return found


def test_the_outcomes_are_those_of_the_general_code(monkeypatch):
    edited = []
    replaced = RowEditor.replaced
    monkeypatch.setattr(RowEditor, "replaced", lambda *given: edited.append(replaced(*given)) or edited[-1])
    with kvql.connect(":memory:", autocommit=True) as con:
        by_editor = outcomes(con)
    assert len(edited) > 30
    assert all(edited)
    monkeypatch.setattr(assignments, "row_editor", lambda fields: None)
    with kvql.connect(":memory:", autocommit=True) as con:
        assert by_editor == outcomes(con)


@pytest.mark.parametrize("name", ['"a""b"', '"a\\b"', '"m1"', '"__init__"'])
def test_a_column_can_have_any_name(name):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript(f"CREATE TABLE t ({name} integer, n integer); INSERT INTO t VALUES (1, 2)")
        con.execute(f"UPDATE t SET {name} = n + 1")
        assert con.execute("SELECT * FROM t").fetchall() == [(3, 2)]
