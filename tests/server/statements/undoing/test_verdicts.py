"""The results of MERGE for items, members and removals, and the verdicts that they get."""

from __future__ import annotations

import warnings
from contextlib import closing

import pytest

import kvql
from kvql.errors import DOUBT, LATER_KEPT, STILL_WRONG
from tests.server.statements.undoing.mishaps import WAITS, wait
from tests.server.statements.undoing.twins import Store

MERGE = " ON CONFLICT MERGE"
ADMINS = "INSERT INTO MEMBERS OF main (key, key.type, member) VALUES ('k', 'SET', 'ann'), ('k', 'SET', 'eve')"
SCORE = "INSERT INTO MEMBERS OF main (key, member, score) VALUES ('k', 'ann', 100)"
FIELD = "INSERT INTO MEMBERS OF main (key, key.type, member, value) VALUES ('k', 'HASH', 'a', 1)"
ENTRY = """INSERT INTO MEMBERS OF main (key, key.type, value) VALUES ('k', 'STREAM', {"a": 1})"""
ADD = "UPDATE MEMBERS OF main SET score = score + {} WHERE key = 'k' AND member = 'ann'"
MEMBERS = "SELECT coalesce(score::text, value::text) FROM MEMBERS OF main ORDER BY 1"
SET = "UPDATE MEMBERS OF main SET"


@pytest.fixture
def empty():
    with closing(Store(script="SELECT 1")) as made:
        yield made


def codes(result):
    return [notice.sqlstate for notice in result.notices if "main key k" in notice.message]


def items(text):
    """``a1`` is the item a with the price 1."""
    return [{"id": word[0], "price": int(word[1:])} for word in text.split()]


@pytest.mark.parametrize(
    ("states", "merged", "warning"),
    [
        (["a1 b2", "a0 b0", "c3 b0 a0"], "c3 b2 a1", "inferred"),
        (["a1 b2", "a0 b0", "a0 b7"], "a1 b7", "inferred"),
        (["a1 b1 c1 d1", "a1 b1 d1", "b1 d1", "b1 d1 e1"], "b1 c1 d1 e1", "inferred"),
        (["a1 b1 c1", "a1", "a1 b1", "a2"], "a2 c1", "inferred"),
        (["a1", "a1 b1", "a2 b1"], "a2", "inferred"),
        (["a1 b2", "a0 b0", "a0 c0"], "a0 c0", "kept"),
        (["a1 a2", "a0 a0", "a0 a5"], "a0 a5", "kept"),
        (["a1 b2", "a2 b1", "a2"], "a2", "kept"),
        (["a1 b2", "a1", ""], "", "kept"),
    ],
)
def test_items_are_matched_by_a_field(states, merged, warning):
    with kvql.open(":memory:") as store:
        for state in states:
            store["k"] = {"items": items(state)}
        with pytest.warns(kvql.ResultWarning, match=warning):
            store.undo(store.history("k")[1].revision, on_conflict="merge")
        assert store["k"] == {"items": items(merged)}


@pytest.mark.parametrize(
    ("setup", "mistake", "later", "members", "code"),
    [
        (
            ADMINS,
            "DELETE k",
            f"{ADMINS}; DELETE FROM MEMBERS OF main WHERE member = 'eve'",
            ["ann"],
            f"{LATER_KEPT} {DOUBT}",
        ),
        ("PUSH k a, b", "DELETE k", "PUSH k c; POP k", ["a", "b"], DOUBT),
        ("PUSH k a, b", "DELETE k", "PUSH k c; DELETE k", [], LATER_KEPT),
        ("PUSH k a, b", "DELETE k", "RESTORE REVISION 2; POP k", ["b"], ""),  # the POP found the repaired list
        ("PUSH k a, b", "POP k", "DELETE k; RESTORE REVISION 3", ["a", "b"], ""),
        (FIELD, "EXPIRE k 1ms", 'PUT k {"b": 2}', ["1", "2"], DOUBT),
        (SCORE, ADD.format(-30), ADD.format(5), ["105"], ""),
        (SCORE, ADD.format(-30), ADD.format(30), ["130"], DOUBT),
        ('PUSH k {"a": 1, "b": 1}', f"{SET} a = 0", f"{SET} b = 2", ['{"a": 1, "b": 2}'], DOUBT),
        ("""PUSH k '{"a":1,"b":1}'""", f"{SET} a = 0", f"{SET} b = 2", ['{"a": 1, "b": 2}'], DOUBT),
    ],
)
def test_members_are_merged_like_pairs(empty, setup, mistake, later, members, code):
    empty(setup)
    undo = empty.happen(mistake)
    assert set(codes(empty.first.result(f"{later}; {undo}{MERGE}"))) == set(code.split())
    assert [text for (text,) in empty(MEMBERS)] == members


@pytest.mark.parametrize("pause", WAITS)
@pytest.mark.parametrize("setup", ["PUSH k a, b", ADMINS, SCORE, ENTRY])
def test_a_collection_returns_after_a_wrong_expiry(setup, pause, tmp_path):
    with closing(Store(tmp_path, setup)) as store:
        members = store(MEMBERS)
        undo = store.happen("EXPIRE k 10s")
        wait(store, pause)
        assert not store(MEMBERS)
        for last in range(2, store.revision + 1):
            assert store(f"BEGIN; RESTORE REVISION 2 TO {last}; {MEMBERS}") == members
            store("ROLLBACK")
        assert not store.first.result(undo).notices
        wait(store, WAITS[0])
        assert store(MEMBERS) == members


@pytest.mark.parametrize(("later", "says"), [("POP k; DELETE k", True), ("POP k; POP k", True), ("DELETE k", False)])
def test_an_earlier_state_says_that_popped_items_are_back(empty, later, says):
    result = empty.first.result(f"PUSH k a, b; {later}; RESTORE k AS OF REVISION 1")
    assert any("may run again" in notice.message for notice in result.notices) == says


@pytest.mark.parametrize("later", ["b = a; ALTER TABLE t RENAME a TO c", "b = twice"])
def test_a_read_by_another_name_is_doubted(empty, later):
    empty("CREATE TABLE t (a int, b int, twice int GENERATED ALWAYS AS (2 * a) STORED); INSERT INTO t VALUES (1, 1)")
    undo = empty.happen("UPDATE t SET a = 0")
    assert empty.first.result(f"UPDATE t SET {later}; {undo}{MERGE}").notices[0].sqlstate == STILL_WRONG


def test_a_notice_names_a_hundred_pairs_and_a_dry_run_all(empty):
    empty("INSERT INTO main SELECT 'k' || n, 1 FROM generate_series(1, 103) AS n")
    undo = empty.happen("UPDATE main SET value = 0")
    result = empty.first.result(f"UPDATE main SET value = value * 2; DRY RUN {undo}")
    assert codes(result) == [STILL_WRONG]
    reason = "computed from the mistake: value was recomputed later from the wrong value"
    assert result.notices[0].message.count("main key") == 100
    assert [row[5] for row in result.rows] == [reason] * 103


def test_a_saved_document_is_restored_with_a_notice():
    with kvql.open(":memory:") as store, warnings.catch_warnings(record=True) as shown:
        warnings.simplefilter("always", kvql.ResultWarning)
        for document in ({"a": 1, "b": 1}, {"a": 0, "b": 1}, {"a": 0, "b": 2}):
            store["k"] = document
        store.undo(store.history("k")[1].revision)
        assert store["k"] == {"a": 1, "b": 2}
    assert [(one.category, one.message.severity) for one in shown] == [(kvql.ResultWarning, "NOTICE")]
