"""RESTORE REVISION WHERE searches the whole history if it has no range."""

from __future__ import annotations

from contextlib import closing

import pytest

import kvql
from tests.rights.people import add_user
from tests.server.statements.undoing.twins import Store

BANK = "CREATE TABLE a (id int PRIMARY KEY, bal int); INSERT INTO a VALUES (1, 100), (2, 100)"
UNDO = "RESTORE REVISION WHERE application = 'bad'"
MERGE = " ON CONFLICT MERGE"
BALANCES = "SELECT bal FROM a"


@pytest.fixture
def store():
    with closing(Store(script=BANK)) as made:
        yield made


def test_the_matching_commits_are_undone_and_the_others_stay(store):
    store.release(["!UPDATE a SET bal = 0", "UPDATE a SET bal = bal + 5 WHERE id = 1", "!ALTER TABLE a ADD c int"])
    error = store.first.refusal(UNDO)
    assert error.message.startswith("cannot undo the matching commits because of 1 conflict")
    assert error.hint == UNDO + MERGE
    assert store(f"{error.hint}; SELECT * FROM a") == [(1, 105), (2, 100)]


def test_nothing_changes_if_no_commit_matches(store):
    revision = store.revision
    [notice] = store.first.result(UNDO).notices
    assert notice.message.startswith("no commit matches") and store(notice.hint)
    assert store.revision == revision


def test_an_empty_store_has_nothing_to_undo():
    with kvql.connect(":memory:") as con:
        assert con.execute(UNDO).rowcount == 0


@pytest.mark.parametrize("clause", [MERGE, f" COUNTERS (a.bal){MERGE}"])
def test_a_second_run_subtracts_nothing(store, clause):
    store.release(["!UPDATE a SET bal = bal - 30", "UPDATE a SET bal = bal + 5"])
    for _ in range(2):
        assert store(f"{UNDO}{clause}; {BALANCES}") == [(105,), (105,)]


def test_an_older_mistake_can_still_be_merged_afterwards(store):
    older = store.happen("UPDATE a SET bal = bal - 7")
    store.release(["!UPDATE a SET bal = bal - 30", "UPDATE a SET bal = bal + 5"])
    assert store(f"{UNDO}{MERGE}; {older}{MERGE}; {BALANCES}") == [(105,), (105,)]


def test_an_undo_that_matches_is_pointed_out(store):
    condition = f"RESTORE REVISION WHERE revision > {store.revision}"
    store(f"UPDATE a SET bal = 0; {condition}")
    earlier = store.revision
    result = store.first.result(condition)
    assert result.notices[-1].hint.endswith(f"revision NOT IN ({earlier})")
    assert store(BALANCES) == [(100,), (100,)]


def test_expired_history_is_reported(store):
    store.release(["!UPDATE a SET bal = 0 WHERE id = 1"])
    store.clock.advance(30 * 86_400)
    store.release(["!UPDATE a SET bal = 0 WHERE id = 2"])
    notices = store.first.result(UNDO).notices
    assert "the history of a has partly expired" in notices[0].message
    assert store(BALANCES) == [(0,), (100,)]


def test_hidden_commits_do_not_match(store):
    ann = store.session(add_user(store.engine, "ann"))
    store.release(["!UPDATE a SET bal = 0"])
    assert [one.message for one in ann.result(UNDO).notices] == [
        "no commit matches the condition, so nothing is undone"
    ]


def test_the_dict_undoes_by_a_condition():
    with kvql.open(":memory:") as store:
        store["a"] = 1
        before = store.revision
        store["a"] = 2
        store["b"] = 3
        assert store.undo(where="revision > ? -- the script", parameters=[before], on_conflict="merge") == 2
        assert dict(store) == {"a": 1}
        for wrong in ({}, {"revision": 1, "where": "true"}, {"where": 1}, {"revision": 1, "parameters": [1]}):
            with pytest.raises(TypeError):
                store.undo(**wrong)
