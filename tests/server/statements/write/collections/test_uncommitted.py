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


@pytest.mark.parametrize("removal", ["DELETE m", "UPSERT m 1", "POP m", "TRUNCATE main"])
def test_a_document_like_the_summary_can_follow_a_committed_collection(con, removal):
    con.execute("PUSH m a")
    con.commit()
    con.execute(removal)
    con.execute(f"UPSERT m {SUMMARY}")
    con.commit()
    assert con.execute("SELECT key.type, size FROM main").fetchall() == [("JSON", 2)]


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_document_that_names_another_kind_replaces_the_collection(con, is_committed):
    con.execute("PUSH m a")
    if is_committed:
        con.commit()
    con.execute('UPSERT m {"collection": "set", "size": 7}')
    con.commit()
    assert con.execute("SELECT key.type, size FROM main").fetchall() == [("JSON", 7)]
    assert con.execute("SELECT * FROM MEMBERS OF main").fetchall() == []


def test_the_summary_is_refused_after_a_removal_was_rolled_back(con):
    con.execute("PUSH m a")
    con.commit()
    for statement in ("SAVEPOINT s", "DELETE m", "ROLLBACK TO s"):
        con.execute(statement)
    with pytest.raises(kvql.Error, match="only a summary"):
        con.execute(f"UPSERT m {SUMMARY}")
