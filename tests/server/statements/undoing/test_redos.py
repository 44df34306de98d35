"""A redo can be taken back directly, or by undoing the original commits again. Doing both must not subtract twice."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kvql import errors
from kvql.errors import Reason
from tests.server.statements.undoing.mishaps import Wait, wait
from tests.server.statements.undoing.twins import Store

SETUP = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1000), (2, 1000)"
MISTAKE = "UPDATE t SET n = n + 100"
INCREMENT = "UPDATE t SET n = n + 1"
MERGE = "ON CONFLICT MERGE"
COUNTERS = "COUNTERS (t.n)"

with_each_clause = pytest.mark.parametrize("clause", [MERGE, COUNTERS])


@pytest.fixture(params=["folder", pytest.param("memory", marks=pytest.mark.long)])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Store]:
    with closing(Store(tmp_path if request.param == "folder" else None, SETUP)) as made:
        yield made


def commit(store: Store, statement: str) -> int:
    store(statement)
    return store.revision


def selecting(*revisions: int) -> str:
    return f"RESTORE REVISION WHERE revision IN ({', '.join(map(str, revisions))})"


def undo(store: Store, *revisions: int, clause: str = MERGE) -> int:
    return commit(store, f"{selecting(*revisions)} {clause}")


def undo_and_redo(store: Store, clause: str = MERGE) -> tuple[int, int]:
    """Add 100 by mistake and 1 on purpose, and then undo and redo the mistake. Return the mistake and the redo."""
    mistake = commit(store, MISTAKE)
    store(INCREMENT)
    first_undo = undo(store, mistake, clause=clause)
    return mistake, undo(store, first_undo, clause=clause)


def counters(store: Store) -> list[int]:
    return [row[0] for row in store("SELECT n FROM t ORDER BY id")]


def refused(store: Store, statement: str) -> str:
    """Check that an undo is refused for reverting something twice, and return the statement that it suggests."""
    before = counters(store)
    error = store.first.refusal(statement)
    assert error.reason == Reason.REVERTED_TWICE
    assert counters(store) == before
    return error.facts["suggestion"]


@with_each_clause
@pytest.mark.parametrize("statement", ["RESTORE REVISION {}", "RESTORE REVISION WHERE revision = {}"])
def test_undoing_a_redo_that_is_already_reverted_changes_nothing(store: Store, clause: str, statement: str) -> None:
    mistake, redo = undo_and_redo(store, clause)
    undo(store, mistake, clause=clause)
    assert store.first.result(f"{statement.format(redo)} {clause}").row_count == 0
    assert counters(store) == [1001, 1001]


@with_each_clause
def test_a_range_reverts_only_its_other_commits(store: Store, clause: str) -> None:
    mistake, redo = undo_and_redo(store, clause)
    last = commit(store, INCREMENT)
    undo(store, mistake, clause=clause)
    store(f"RESTORE REVISION {redo} TO {last} {clause}")
    assert counters(store) == [1001, 1001]


def test_a_second_undo_in_the_same_transaction_counts(store: Store) -> None:
    mistake, redo = undo_and_redo(store)
    store(f"BEGIN; {selecting(mistake)} {COUNTERS}; {selecting(redo)} {COUNTERS}; COMMIT")
    assert counters(store) == [1001, 1001]


def test_a_change_that_was_repeated_on_purpose_stays(store: Store) -> None:
    mistake = commit(store, "DELETE FROM t WHERE id = 2")
    redo = undo(store, undo(store, mistake))
    undo(store, mistake)
    store("DELETE FROM t WHERE id = 2")
    store(selecting(redo))
    assert counters(store) == [1000]


@with_each_clause
def test_two_redos_of_one_mistake_are_subtracted_once(store: Store, clause: str) -> None:
    mistake, first_redo = undo_and_redo(store, clause)
    second_redo = undo(store, undo(store, mistake, clause=clause), clause=clause)
    undo(store, first_redo, second_redo, clause=clause)
    assert counters(store) == [1001, 1001]


def test_a_redo_is_left_out_after_an_older_one_was_reverted(store: Store) -> None:
    mistake, first_redo = undo_and_redo(store)
    second_redo = undo(store, undo(store, mistake))
    undo(store, first_redo)
    assert counters(store) == [1001, 1001]
    undo(store, second_redo, clause=COUNTERS)
    assert counters(store) == [1001, 1001]


def test_a_mistake_is_not_applied_twice(store: Store) -> None:
    mistake = commit(store, MISTAKE)
    first_undo = undo(store, mistake)
    undo_of_redo = undo(store, undo(store, first_undo))
    undo(store, first_undo)
    undo(store, undo_of_redo, clause=COUNTERS)
    assert counters(store) == [1100, 1100]


def test_a_long_chain_is_followed_to_the_mistake(store: Store) -> None:
    mistake, redo = undo_and_redo(store)
    for _ in range(10):
        redo = undo(store, redo)
    undo(store, mistake)
    undo(store, redo, clause=COUNTERS)
    assert counters(store) == [1001, 1001]


def test_a_redo_of_two_mistakes_reverts_only_the_one_in_effect(store: Store) -> None:
    first = commit(store, MISTAKE)
    second = commit(store, "UPDATE t SET n = n + 10")
    redo = undo(store, undo(store, first, second))
    undo(store, first, clause=COUNTERS)
    assert counters(store) == [1010, 1010]
    store(f"{selecting(redo)} {COUNTERS}")
    assert counters(store) == [1000, 1000]


def test_a_redo_reverts_only_the_row_that_the_second_undo_skipped(store: Store) -> None:
    mistake, redo = undo_and_redo(store)
    store("UPDATE t SET n = 5000 WHERE id = 2")
    undo(store, mistake)
    store(f"{selecting(redo)} {COUNTERS}")
    assert counters(store) == [1001, 4900]


def test_the_other_writes_in_the_transaction_of_a_redo_are_reverted(store: Store) -> None:
    mistake = commit(store, "UPDATE t SET n = 0 WHERE id = 1")
    first_undo = undo(store, mistake)
    redo = commit(store, f"BEGIN; {selecting(first_undo)}; DELETE FROM t WHERE id = 2; COMMIT")
    undo(store, mistake)
    undo(store, redo, clause="ON CONFLICT DO NOTHING")
    assert counters(store) == [1000, 1000]


def test_a_redo_is_reverted_together_with_a_repair_by_hand(store: Store) -> None:
    mistake = commit(store, "INSERT INTO t VALUES (3, 0)")
    redo = undo(store, undo(store, mistake))
    repair = commit(store, "DELETE FROM t WHERE id = 3")
    undo(store, mistake)
    undo(store, redo, repair)
    assert counters(store) == [1000, 1000]


@pytest.mark.parametrize(
    ("statements", "expected"),
    [
        pytest.param("RESTORE REVISION {redo} TO {second_undo}", 1001, id="with the second undo"),
        pytest.param("RESTORE REVISION {first_undo} TO {second_undo}", 1101, id="with both undos"),
        pytest.param("RESTORE REVISION {first_undo} TO {redo}", 1001, id="with the first undo"),
        pytest.param("RESTORE REVISION {second_undo}; RESTORE REVISION {redo}", 1001, id="after another redo"),
        pytest.param("RESTORE FROM t AS OF REVISION {redo}; RESTORE REVISION {redo}", 1001, id="after a restore"),
    ],
)
def test_a_redo_is_reverted_if_nothing_is_subtracted_twice(store: Store, statements: str, expected: int) -> None:
    mistake, redo = undo_and_redo(store)
    second_undo = undo(store, mistake)
    *earlier, last = statements.format(first_undo=redo - 1, redo=redo, second_undo=second_undo).split("; ")
    for statement in earlier:
        store(statement)
    store(f"{last} {COUNTERS}")
    assert counters(store) == [expected, expected]


def test_a_redo_can_be_undone_after_the_mistake_has_left_the_history(store: Store) -> None:
    store("ALTER TABLE t SET (history = '1h')")
    mistake = commit(store, MISTAKE)
    first_undo = undo(store, mistake)
    store.clock.advance(3000)
    redo = undo(store, first_undo)
    undo(store, commit(store, INCREMENT))
    wait(store, Wait(1000, sweeps=True))
    assert store.first.refusal(f"RESTORE REVISION {mistake}").sqlstate == errors.COMPACTED
    undo(store, redo)
    assert counters(store) == [1000, 1000]


def test_counters_refuse_a_single_revision_that_is_already_undone(store: Store) -> None:
    first = commit(store, MISTAKE)
    second = commit(store, "UPDATE t SET n = n + 10")
    redo = undo(store, undo(store, first, second))
    store(INCREMENT)
    undo(store, redo)
    assert counters(store) == [1001, 1001]
    statement = f"RESTORE REVISION {second} {COUNTERS}"
    refused(store, f"DRY RUN {statement}")
    store(refused(store, statement))
    assert counters(store) == [1001, 1001]
    store(f"{statement} WITH (FORCE)")
    assert counters(store) == [991, 991]
    undo(store, store.revision)
    assert counters(store) == [1001, 1001]


def test_a_revision_is_not_subtracted_twice_in_one_transaction(store: Store) -> None:
    statement = f"RESTORE REVISION {commit(store, MISTAKE)} {COUNTERS}"
    store(f"{INCREMENT}; BEGIN; {statement}; SAVEPOINT once")
    assert store.first.refusal(statement).reason == Reason.REVERTED_TWICE
    store("ROLLBACK TO once; COMMIT")
    assert counters(store) == [1001, 1001]


def test_a_repeated_undo_that_changes_nothing_is_not_refused(store: Store) -> None:
    statement = f"RESTORE REVISION {commit(store, MISTAKE)} {COUNTERS} {MERGE}"
    store(statement)
    store(statement)
    assert counters(store) == [1000, 1000]


@pytest.mark.parametrize("clause", ["", MERGE])
@pytest.mark.parametrize("row", [1, 2])
def test_a_constraint_comes_back_with_its_rows_after_another_undo(store: Store, clause: str, row: int) -> None:
    store("ALTER TABLE t ADD CONSTRAINT positive CHECK (n > 0)")
    before = store.state()
    statement = store.happen("ALTER TABLE t DROP CONSTRAINT positive; UPDATE t SET n = n - 2000 WHERE id = 1")
    redo = undo(store, commit(store, statement))
    undo(store, commit(store, f"{INCREMENT} WHERE id = {row}"))
    store(f"RESTORE REVISION {redo} {clause}")
    assert store.state() == before


def test_undoing_a_redo_with_a_constraint_repairs_a_row_that_the_redo_did_not_write(store: Store) -> None:
    store("ALTER TABLE t ADD CONSTRAINT positive CHECK (n > 0)")
    before = store.state()
    statement = store.happen("ALTER TABLE t DROP CONSTRAINT positive; DELETE FROM t WHERE id = 1")
    reload = commit(store, "INSERT INTO t VALUES (1, 1000)")
    redo = undo(store, commit(store, f"{statement} {MERGE}"))
    undo(store, reload)
    assert counters(store) == [1000]
    undo(store, redo)
    assert store.state() == before


@pytest.mark.parametrize("clause", ["", MERGE])
@pytest.mark.parametrize("has_other_undo", [False, True])
@pytest.mark.parametrize(
    ("constraint", "mistake"),
    [
        ("ADD CONSTRAINT c CHECK (n > 0)", "DROP CONSTRAINT c; UPDATE t SET n = n - 2000 WHERE id = 1"),
        ("ADD CONSTRAINT c UNIQUE (n)", "DROP CONSTRAINT c; UPDATE t SET n = n + 1000 WHERE id = 1"),
        ("ALTER n SET NOT NULL", "ALTER n DROP NOT NULL; UPDATE t SET n = NULL WHERE id = 1"),
    ],
)
def test_a_constraint_comes_back_although_the_first_undo_had_to_skip_a_row(
    store: Store, constraint: str, mistake: str, has_other_undo: bool, clause: str
) -> None:
    store(f"UPDATE t SET n = 2000 WHERE id = 2; INSERT INTO t VALUES (3, 3000); ALTER TABLE t {constraint}")
    definition = store("SHOW CREATE TABLE t")
    original = commit(store, f"BEGIN; ALTER TABLE t {mistake}; DELETE FROM t WHERE id = 3; COMMIT")
    reload = commit(store, "INSERT INTO t VALUES (3, 7)")
    redo = undo(store, undo(store, original))
    if has_other_undo:
        undo(store, reload)
    notices = store.first.result(f"RESTORE REVISION {redo} {clause}").notices
    assert not [notice for notice in notices if "conflict skipped: t:" in notice.message]
    assert store("SHOW CREATE TABLE t") == definition
    assert counters(store) == [1000, 2000, 3000 if has_other_undo else 7]


def test_a_using_that_keeps_the_type_goes_back_with_a_gap_in_the_selection(store: Store) -> None:
    using = commit(store, "ALTER TABLE t ALTER n TYPE int USING n * 100")
    store("PUT other 1")
    undo(store, using, commit(store, "INSERT INTO t VALUES (3, 3)"))
    assert counters(store) == [1000, 1000]


def test_a_redone_using_goes_back_although_the_first_undo_had_to_skip_a_row(store: Store) -> None:
    store("ALTER TABLE t ADD note text")
    using = commit(store, "BEGIN; ALTER TABLE t ALTER n TYPE int USING n * 100; UPDATE t SET note = 'a'; COMMIT")
    store("UPDATE t SET note = 'b' WHERE id = 2")
    undo(store, undo(store, undo(store, using)))
    assert store("SELECT n, note FROM t") == [(1000, None), (1000, "b")]
