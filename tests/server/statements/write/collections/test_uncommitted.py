"""A collection follows the same rules before its first commit as after it."""

from __future__ import annotations

from contextlib import closing

import pytest

import kvql

SUMMARY = '{"collection": "list", "size": 2}'


@pytest.fixture
def con():
    with closing(kvql.connect(":memory:")) as opened:
        yield opened


@pytest.mark.parametrize(
    "committed",
    ["SELECT 1", "PUSH other 1", "PUT m 1", "INSERT MEMBERS (key, key.type, member) VALUES ('m', 'SET', 'a')"],
)
def test_the_summary_cannot_be_written_back(con, committed):
    con.execute(committed)
    con.commit()
    con.execute("DELETE FROM main WHERE key = 'm'")
    con.execute("PUSH m a, b")
    with pytest.raises(kvql.Error, match="only a summary") as caught:
        con.execute(f"UPSERT m {SUMMARY}")
    assert caught.value.sqlstate == "42809"


@pytest.mark.parametrize("removal", ["DELETE m", "UPSERT m 1", "POP m", "ROLLBACK TO s"])
def test_a_removed_collection_frees_its_key_and_leaves_no_members(con, removal):
    con.execute("SAVEPOINT s")
    con.execute("PUSH m a")
    con.execute(removal)
    con.execute(f"UPSERT m {SUMMARY}")
    con.commit()
    assert con.execute("SELECT key.type FROM main").fetchall() == [("JSON",)]
    con.execute("DELETE m")
    con.execute("PUSH m b")
    assert con.execute("SELECT value FROM MEMBERS OF main").fetchall() == [("b",)]
