"""A table without history, or a purged one, blocks only the undo of commits that wrote it."""

from __future__ import annotations

from contextlib import closing

import pytest

import kvql
from tests.server.statements.purging.stores import Store

LOSSES = {"no history": "ALTER NAMESPACE live SET (history = '0s')", "purged": "DROP TABLE live PURGE"}


@pytest.fixture
def store():
    with closing(Store()) as made:
        made("""CREATE TABLE live (id int PRIMARY KEY); CREATE TABLE kept (id int PRIMARY KEY, n int);
            INSERT INTO live VALUES (1), (2); INSERT INTO kept VALUES (10, 1)""")
        yield made


def blocked(store, undo):
    with pytest.raises(kvql.Error) as caught:
        store(undo)
    return caught.value.sqlstate == "72000" and "ON CONFLICT DO NOTHING" in caught.value.hint


def test_a_later_write_of_another_table_blocks_nothing(store):
    first = store.revision_of(f"{LOSSES['no history']}; UPDATE kept SET n = 2")
    last = store.revision_of("CREATE ROLE staff; UPDATE kept SET n = 3")
    store("INSERT INTO live VALUES (3)")
    assert store(f"RESTORE REVISION {first} TO {last}") is None
    assert (
        store.notices[0]
        == "no history was found for 1 revision in this range (some commits, such as logins, have no history)"
    )
    assert len(store.notices) == 2 and store.notices[1].startswith("this undoes ")
    assert store("SELECT n FROM kept") == [(1,)]


@pytest.mark.parametrize("loss", LOSSES.values(), ids=LOSSES)
def test_do_nothing_undoes_the_other_tables(store, loss):
    commit = store.revision_of("BEGIN; INSERT INTO live VALUES (3); INSERT INTO kept VALUES (11, 1); COMMIT")
    store(loss)
    assert blocked(store, f"RESTORE REVISION {commit}")
    store(f"RESTORE REVISION {commit} ON CONFLICT DO NOTHING")
    assert len(store.notices) == 1 and store.notices[0].startswith("not undone: skipped the changes to one table")
    assert store("SELECT id FROM kept") == [(10,)]


@pytest.mark.parametrize("loss", LOSSES.values(), ids=LOSSES)
@pytest.mark.parametrize(
    "move",
    [
        "BEGIN; UPDATE kept SET n = 2; INSERT INTO kept VALUES (1, 0), (2, 0); DELETE FROM live; COMMIT",
        "UPDATE kept SET n = 2; WITH gone AS (DELETE FROM live RETURNING id) INSERT INTO kept SELECT id, 0 FROM gone",
        "INSERT INTO kept SELECT id, 0 FROM live; DELETE FROM live; UPDATE kept SET n = 2 WHERE id = 10",
    ],
)
def test_rows_that_may_have_been_moved_out_stay(store, move, loss):
    first = store.con.last_revision + 1
    undo = f"RESTORE REVISION {first} TO {store.revision_of(move)}"
    store(loss)
    assert blocked(store, undo)
    store(f"{undo} ON CONFLICT DO NOTHING")
    assert "not undone: kept 2 inserted rows, which may have been moved out of a skipped table" in store.notices
    assert store("SELECT * FROM kept") == [(1, 0), (2, 0), (10, 1)]


@pytest.mark.parametrize("loss", LOSSES.values(), ids=LOSSES)
def test_a_created_table_with_moved_rows_stays(store, loss):
    move = "BEGIN; UPDATE kept SET n = 2; CREATE TABLE archive AS SELECT id FROM live; DELETE FROM live; COMMIT"
    commit = store.revision_of(move)
    with pytest.warns(kvql.ResultWarning, match="may be the last copies"):
        store(f"{loss}; RESTORE REVISION {commit} ON CONFLICT DO NOTHING")
    assert store("SELECT (SELECT count(*) FROM archive), n FROM kept") == [(2, 1)]


def test_a_range_with_a_write_of_only_that_table_is_blocked(store):
    first = store.revision_of(f"{LOSSES['no history']}; UPDATE kept SET n = 2")
    last = store.revision_of("INSERT INTO live VALUES (3); UPDATE kept SET n = 3")
    store("INSERT INTO live VALUES (4)")
    assert blocked(store, f"RESTORE REVISION {first} TO {last}")


@pytest.mark.parametrize("loss", LOSSES.values(), ids=LOSSES)
def test_moved_rows_of_chosen_commits_stay(store, loss):
    first = store.revision_of("UPDATE kept SET n = 2; UPDATE kept SET n = 3")
    store("INSERT INTO kept VALUES (20, 0)")
    last = store.revision_of("BEGIN; INSERT INTO kept SELECT id, 0 FROM live; DELETE FROM live; COMMIT")
    store(loss)
    undo = f"RESTORE REVISION {first} TO {last} WHERE revision IN ({first}, {last})"
    assert blocked(store, undo)
    store(f"{undo} ON CONFLICT DO NOTHING")
    assert store("SELECT * FROM kept") == [(1, 0), (2, 0), (10, 2), (20, 0)]
