"""Undoing commits in several steps ends with the same data as undoing them at once."""

from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from kvql_server.sql.history.undo_records import UndoRecord
from kvql_server.statements.show_history.undone import Requests
from kvql_server.statements.undoing.driver import statement as undo_statement
from kvql_server.statements.undoing.values.trails import Trails

from kvql import errors
from kvql.result import Notice
from tests.repetitions import enough
from tests.server.statements.undoing.stepwise import MERGE, SUBJECTS, AlternatingScenario, Verdict, play
from tests.server.statements.undoing.twins import Store

SETUP = """CREATE TABLE t (id int PRIMARY KEY, state text, n int);
    INSERT INTO t VALUES (1, 'open', 0), (2, 'open', 0), (3, 'open', 0);
    INSERT INTO MEMBERS OF main (key, key.type, member) VALUES ('s', 'SET', 'ann'), ('s', 'SET', 'bob')"""
RELOAD = "INSERT INTO t VALUES (1, 'open', 0), (2, 'open', 0)"
HOLD = "UPDATE t SET state = 'held'"
REOPEN = "UPDATE t SET state = 'open' WHERE id < 3"
REMOVE = "DELETE FROM MEMBERS OF main WHERE key = 's'"
ADD = "INSERT INTO MEMBERS OF main (key, key.type, member) VALUES ('s', 'SET', 'ann')"
CANCELLING = {
    "delete and reload": ("DELETE FROM t", RELOAD),
    "insert and delete": ("INSERT INTO t VALUES (8, 'test', 0), (9, 'test', 0)", "DELETE FROM t WHERE id = 9"),
    "set and set back": (HOLD, REOPEN),
    "set two fields and set one back": ("UPDATE t SET state = 'held', n = 1", REOPEN),
    "remove a member and add it again": (REMOVE, ADD),
}
with_cancelling_changes = pytest.mark.parametrize("changes", CANCELLING.values(), ids=CANCELLING)


@pytest.fixture(params=["folder", pytest.param("memory", marks=pytest.mark.long)])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Store]:
    with closing(Store(tmp_path if request.param == "folder" else None, SETUP)) as made:
        yield made


def commit(store: Store, *statements: str) -> list[int]:
    revisions = []
    for statement in statements:
        store.happen(statement)
        revisions.append(store.revision)
    return revisions


def undo(store: Store, *revisions: int, clause: str = MERGE) -> list[Notice]:
    statement = f"RESTORE REVISION WHERE revision IN ({', '.join(map(str, revisions))}) {clause}"
    return list(store.first.result(statement).notices)


def data(store: Store) -> list[tuple]:
    return store("SELECT * FROM t ORDER BY id") + store("SELECT member FROM MEMBERS OF main ORDER BY member")


def undone(store: Store) -> list[int]:
    return sorted(row[0] for row in store("SHOW HISTORY WHERE undone()"))


def doubts(notices: list[Notice]) -> str:
    return "\n".join([notice.message for notice in notices if notice.sqlstate == errors.DOUBT])


@contextmanager
def as_release_09() -> Iterator[None]:
    """Make undos that know of no others, and whose records don't let a later undo merge their commits again."""

    async def find_nothing(*_: object, **__: object) -> None:
        pass

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Requests, "read", find_nothing)
        patch.setattr(undo_statement, "UndoRecord", lambda *parts: UndoRecord(*parts, is_repeatable=False))
        yield


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("subject", SUBJECTS)
@pytest.mark.parametrize("count", [3, pytest.param(enough(40, soak=1000), marks=pytest.mark.long)])
def test_steps_end_like_a_single_undo(subject: str, count: int) -> None:
    verdicts = Counter([play(subject, count, number) for number in range(count)])
    # a report about every row would satisfy the rule too
    assert verdicts[Verdict.SAME] + verdicts[Verdict.REPAIRED] >= 0.6 * count


@pytest.mark.parametrize("subject", SUBJECTS)
@pytest.mark.parametrize("count", [2, pytest.param(enough(20, soak=1000), marks=pytest.mark.long)])
def test_mistakes_and_their_undos_can_alternate(subject: str, count: int) -> None:
    verdicts = Counter([play(subject, count, number, AlternatingScenario) for number in range(count)])
    assert verdicts[Verdict.SAME] >= 0.5 * count


@pytest.mark.parametrize(
    ("subject", "seed", "number"), [("pairs", 23, 60), ("pairs", 23, 132), ("pairs", 201, 340), ("documents", 205, 531)]
)
def test_a_skipped_row_is_not_forgotten_by_a_later_step(subject: str, seed: int, number: int) -> None:
    assert play(subject, seed, number) is Verdict.SAME


@pytest.mark.parametrize(
    ("subject", "seed", "number", "verdict"),
    [
        pytest.param("rows", 9101, 8, Verdict.SAME, id="a reloaded row gets another primary key"),
        pytest.param("rows", 9102, 552, Verdict.SAME, id="an earlier undo has recreated a deleted row"),
        pytest.param("foreign keys", 9102, 538, Verdict.SAME, id="a parent is updated, deleted and reloaded"),
        pytest.param("sets", 203, 933, Verdict.SAME, id="an unrelated set has the same size"),
        pytest.param("sets", 9105, 197, Verdict.SAME, id="a write without effect precedes a set"),
        pytest.param("pairs", 9105, 980, Verdict.SAME, id="a counter is created as zero and incremented"),
        pytest.param("pairs", 9105, 1868, Verdict.SAME, id="a half-skipped rename is undone and redone"),
        pytest.param("foreign keys", 9105, 1338, Verdict.REPORTED, id="only the single undo has a clause"),
        pytest.param("foreign keys", 7731, 674, Verdict.SAME, id="the undo starts again after reopening a row"),
        pytest.param("foreign keys", 2, 1077, Verdict.SAME, id="the repeated undo starts again"),
        pytest.param("rows", 7733, 968, Verdict.SAME, id="the old key of a moved row is named"),
        pytest.param("rows", 1, 16, Verdict.SAME, id="one transaction restores a row and deletes it again"),
        pytest.param("foreign keys", 3, 6274, Verdict.SAME, id="a reopened row is deleted but keeps a change"),
        pytest.param("sets", 4, 9063, Verdict.SAME, id="an undo wrote the row for another of its changes"),
        pytest.param("sets", 4, 12948, Verdict.SAME, id="a set is removed between two selected changes"),
        pytest.param("lists", 50104, 919, Verdict.SAME, id="the removal between two selected changes is undone"),
    ],
)
def test_scenarios_that_once_failed(subject: str, seed: int, number: int, verdict: Verdict) -> None:
    assert play(subject, seed, number) is verdict


@pytest.mark.guarantee("undo")
@with_cancelling_changes
@pytest.mark.parametrize(
    "script",
    [
        "RESTORE REVISION {first} {merge}; RESTORE REVISION {second}",
        "RESTORE REVISION {second}; RESTORE REVISION {first}",
        "RESTORE REVISION {first} ON CONFLICT DO UPDATE; RESTORE REVISION {second} ON CONFLICT DO UPDATE",
        "RESTORE REVISION {first} {merge}; RESTORE REVISION {first} TO {second} {merge}",
        "BEGIN; RESTORE REVISION {first} {merge}; RESTORE REVISION {second}; COMMIT",
    ],
)
def test_changes_that_cancel_each_other(store: Store, changes: tuple[str, str], script: str) -> None:
    before = data(store)
    first, second = commit(store, *changes)
    store(script.format(first=first, second=second, merge=MERGE))
    assert data(store) == before
    assert undone(store) == [first, second]


def test_undoing_a_write_without_effect_is_recorded(store: Store) -> None:
    before = data(store)
    first, repetition, last = commit(store, HOLD, HOLD, REOPEN)
    for revision in (last, repetition, first):
        store(f"RESTORE REVISION {revision} {MERGE}")
    assert data(store) == before
    assert undone(store) == [first, repetition, last]


def test_the_preview_shows_no_deletions(store: Store) -> None:
    first, second = commit(store, "DELETE FROM t", RELOAD)
    undo(store, first)
    assert store(f"DRY RUN RESTORE REVISION {second}") == []


def test_a_change_that_was_skipped_is_undone_with_the_commit_that_blocked_it(store: Store) -> None:
    before = data(store)
    first, second = commit(store, HOLD, "UPDATE t SET state = 'lost' WHERE id = 1")
    undo(store, first)
    assert undone(store) == []
    undo(store, second)
    assert data(store) == before
    assert undone(store) == [first, second]
    store(f"RESTORE REVISION {store.revision}")
    assert undone(store) == [store.revision - 1]


def test_good_work_between_the_steps_stays(store: Store) -> None:
    first, second = commit(store, "DELETE FROM t", RELOAD)
    undo(store, first)
    store("UPDATE t SET n = n + 5")
    undo(store, second)
    assert store("SELECT * FROM t ORDER BY id") == [(1, "open", 5), (2, "open", 5), (3, "open", 5)]


@pytest.mark.parametrize("clause", [MERGE, "", "ON CONFLICT DO UPDATE"])
def test_a_change_counts_as_undone_only_while_its_repair_stands(store: Store, clause: str) -> None:
    first, _, repair = commit(store, HOLD, "UPDATE t SET state = 'paid' WHERE id = 1", REOPEN)
    undo(store, first)
    assert undone(store) == [first]
    notices = undo(store, repair, clause=clause)
    assert store("SELECT state FROM t ORDER BY id") == [("paid",), ("open",), ("open",)]
    assert undone(store) == [repair]
    assert "t (id)=(1)" in notices[0].message


@pytest.mark.parametrize("changes", [CANCELLING["delete and reload"], CANCELLING["set and set back"]])
def test_columns_can_change_between_the_steps(store: Store, changes: tuple[str, str]) -> None:
    before = data(store)
    first, second = commit(store, *changes)
    undo(store, first)
    store("ALTER TABLE t RENAME n TO number")
    assert not doubts(undo(store, second))
    assert data(store) == before
    assert undone(store) == [first, second]


def test_an_undo_in_another_table_does_not_keep_a_row_from_being_reopened(store: Store) -> None:
    before = data(store)
    old, unrelated, newer = commit(store, HOLD, "UPSERT other 1", "UPDATE t SET n = 1")
    undo(store, old, newer)
    first, second = commit(store, "DELETE FROM t", RELOAD)
    undo(store, unrelated)
    undo(store, first)
    assert not doubts(undo(store, second))
    assert data(store) == before


@with_cancelling_changes
def test_a_mistake_that_was_made_between_the_steps(store: Store, changes: tuple[str, str]) -> None:
    before = data(store)
    first, second = commit(store, *changes)
    undo(store, first)
    [third] = commit(store, f"BEGIN; UPDATE t SET n = n + 5; {ADD.replace('ann', 'eve')}; COMMIT")
    undo(store, second)
    undo(store, third)
    assert data(store) == before
    assert undone(store) == [first, second, third]


@pytest.mark.parametrize("is_older", [True, False])
def test_the_undo_of_another_change_does_not_bring_back_the_deletion(store: Store, is_older: bool) -> None:
    before = data(store)
    changes = ["DELETE FROM t", RELOAD]
    changes.insert(0 if is_older else 2, "UPDATE t SET n = 1")
    revisions = commit(store, *changes)
    update = revisions.pop(0 if is_older else 2)
    first, second = revisions
    undo(store, update)
    undo(store, first)
    store("ALTER TABLE t RENAME n TO number")
    undo(store, second)
    assert data(store) == before
    assert first in undone(store)


@pytest.mark.parametrize("changes", [CANCELLING["delete and reload"], CANCELLING["set and set back"]])
@pytest.mark.parametrize("later", ["DELETE FROM t", "UPDATE t SET state = 'lost'"])
def test_a_later_mistake_and_its_undo_do_not_hide_a_revived_change(
    store: Store, changes: tuple[str, str], later: str
) -> None:
    before = data(store)
    first, second = commit(store, *changes)
    undo(store, first)
    undo(store, *commit(store, later))
    store("ALTER TABLE t RENAME n TO number")
    undo(store, second)
    assert data(store) == before
    assert first in undone(store)


def test_a_write_for_a_newer_change_does_not_bring_back_the_update(store: Store) -> None:
    before = data(store)
    first, second, third = commit(store, HOLD, "UPDATE t SET state = 'lost'", "UPDATE t SET state = 'found'")
    undo(store, first, third)
    store("ALTER TABLE t RENAME n TO number")
    undo(store, second)
    assert data(store) == before


def test_a_deletion_stays_undone_after_another_step_has_written_its_row(store: Store) -> None:
    before = data(store)
    first, second, third = commit(store, "DELETE FROM t", RELOAD, "DELETE FROM t")
    undo(store, first)
    undo(store, third)
    store("ALTER TABLE t RENAME n TO number")
    undo(store, second)
    assert data(store) == before
    assert first in undone(store)


@pytest.mark.parametrize(("other", "stays"), [("bob", True), ("eve", False)])
def test_a_set_is_the_last_copy_of_another_only_if_it_has_its_members(store: Store, other: str, stays: bool) -> None:
    insert = f"INSERT INTO MEMBERS OF main (key, key.type, member) VALUES ('c', 'SET', 'ann'), ('c', 'SET', '{other}')"
    copy, _, delete, _ = commit(store, insert, HOLD, "DELETE s", "PUT s 7")
    undo(store, copy, delete)
    assert bool(store("SELECT key FROM main WHERE key = 'c'")) is stays


@pytest.mark.parametrize("is_retried", [False, True])
def test_a_change_before_a_removal_is_not_marked_as_undone(store: Store, is_retried: bool) -> None:
    before = data(store)
    add = ADD.replace("ann", "eve")
    first, added, removal, _, last = commit(store, "DELETE s", add, "DELETE s", add, ADD.replace("ann", "zoe"))
    assert "key s: it was removed later" in undo(store, first, last)[0].message
    assert undone(store) == [last]
    undo(store, added, removal, *[first] * is_retried)
    assert data(store) == [*before, ("eve",)]
    assert undone(store) == [first, added, removal, last]


def test_a_deletion_is_merged_again_after_a_transient_row_is_undone(store: Store) -> None:
    increment = "INSERT VALUES ('n', 1) ON CONFLICT DO UPDATE SET value = value + 1"
    _, first, insert, delete, _ = commit(store, "PUT n 1", "DELETE n", "PUT n 5", "DELETE n", increment)
    undo(store, first)
    undo(store, insert, delete)
    assert store("SELECT value FROM main WHERE key = 'n'") == [(2,)]


@pytest.mark.parametrize(
    "script",
    [
        "RESTORE REVISION WHERE revision IN ({insert}, {delete})",
        "BEGIN; RESTORE REVISION {delete}; RESTORE REVISION {insert}; COMMIT",
    ],
)
@pytest.mark.parametrize("updates", [[], ["UPDATE t SET state = 'held' WHERE id < 3"]])
def test_a_deletion_stays_undone_with_a_row_that_came_and_went(store: Store, updates: list[str], script: str) -> None:
    before = data(store)
    *mistakes, insert = commit(store, *updates, "DELETE FROM t WHERE id < 3", RELOAD)
    undo(store, *mistakes)
    [delete] = commit(store, "DELETE FROM t WHERE id = 1")
    store("ALTER TABLE t RENAME n TO number")
    store(script.format(insert=insert, delete=delete))
    assert data(store) == before
    assert undone(store) == [*mistakes, insert, delete]


def test_a_transaction_whose_undos_cancel_each_other_keeps_its_record(store: Store) -> None:
    before = data(store)
    first, insert = commit(store, "DELETE FROM t WHERE id < 3", RELOAD)
    undo(store, first)
    [delete] = commit(store, "DELETE FROM t WHERE id < 3")
    store("ALTER TABLE t RENAME n TO number")
    store(f"BEGIN; RESTORE REVISION {delete}; RESTORE REVISION {insert}; COMMIT")
    assert undone(store) == [first, insert, delete]
    assert data(store) == before


def test_a_transient_row_is_reopened_without_a_scan(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    before = data(store)
    first, insert, delete = commit(store, "DELETE FROM t", RELOAD, "DELETE FROM t")
    undo(store, first)
    of_range = Trails.of_range

    def of_one_key(trails: Trails, start: str, end: str | None) -> object:
        assert end == start + "\0"
        return of_range(trails, start, end)

    monkeypatch.setattr(Trails, "of_range", of_one_key)
    undo(store, insert, delete)
    assert data(store) == before


def test_the_creation_of_a_collection_that_was_removed_counts_as_undone(store: Store) -> None:
    add = ADD.replace("'s'", "'new'")
    first, _, second = commit(store, add, "DELETE new", add)
    undo(store, first, second)
    assert undone(store) == [first, second]


def test_a_skipped_change_is_remembered_if_the_undo_deletes_its_row(store: Store) -> None:
    delete = "DELETE FROM t WHERE id = 1"
    insert = "INSERT INTO t VALUES (1, 'new', 0)"
    first, _, _, second = commit(store, delete, insert, delete, insert)
    assert "created again and removed later" in undo(store, first, second)[0].message
    assert undone(store) == [second]


def test_another_clause_does_not_take_back_an_earlier_repair(store: Store) -> None:
    first, _, second = commit(store, "UPDATE t SET n = 100", "UPDATE t SET n = 101", "UPDATE t SET n = n + 10")
    undo(store, first, clause="COUNTERS (t.n)")
    undo(store, second)
    assert store("SELECT DISTINCT n FROM t") == [(1,)]


def test_the_last_copy_of_a_moved_row_stays(store: Store) -> None:
    move = "UPDATE t SET id = CASE id WHEN 1 THEN 9 ELSE id END, n = 7"
    first, second = commit(store, move, "UPDATE t SET state = 'held' WHERE id = 9")
    undo(store, first)
    assert store("SELECT id FROM t ORDER BY id") == [(2,), (3,), (9,)]
    undo(store, second)
    assert store("SELECT id, n FROM t ORDER BY id") == [(1, 0), (2, 0), (3, 0)]


def test_a_single_undo_also_restores_a_collection_that_the_last_commit_replaced(store: Store) -> None:
    first, _, second = commit(store, f"{REMOVE} AND member = 'bob'", ADD.replace("ann", "eve"), "UPSERT s 7")
    undo(store, first, second)
    assert store("SELECT member FROM MEMBERS OF main ORDER BY member") == [("ann",), ("bob",), ("eve",)]


@pytest.mark.parametrize(
    ("mistake", "cover"),
    [("DELETE FROM t", "INSERT INTO t VALUES (1, 'new', 0)"), (HOLD, "UPDATE t SET state = 'new' WHERE id = 1")],
)
def test_a_reopened_row_must_satisfy_a_newer_constraint(store: Store, mistake: str, cover: str) -> None:
    first, _, second = commit(store, mistake, "ALTER TABLE t ADD CHECK (id > 1 OR state <> 'open')", cover)
    undo(store, first)
    assert "conflict skipped: t (id)=(1)" in doubts(undo(store, second))
    assert store("SELECT state FROM t WHERE id = 1") == [("new",)]


def test_half_of_a_skipped_move_is_not_restored(store: Store) -> None:
    move, _, insert, delete = commit(
        store,
        "UPDATE t SET id = CASE id WHEN 1 THEN 9 ELSE id END, n = 7",
        "DELETE FROM t WHERE id = 9",
        "INSERT INTO t VALUES (1, 'test', 0)",
        "DELETE FROM t WHERE id = 1",
    )
    undo(store, move)
    undo(store, insert, delete)
    assert store("SELECT id FROM t ORDER BY id") == [(2,), (3,)]


def test_a_large_collection_is_reopened_without_a_scan(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    store("INSERT INTO MEMBERS OF main (key, member) SELECT 's', 'm' || n FROM generate_series(1, 500) AS n")
    before = data(store)
    first, second = commit(store, f"{REMOVE} AND member IN ('ann', 'bob')", ADD)
    monkeypatch.delattr("kvql_server.statements.undoing.values.trails.Trails.of_range")
    undo(store, first)
    undo(store, second)
    assert data(store) == before


@with_cancelling_changes
def test_a_first_step_by_release_09_is_completed(store: Store, changes: tuple[str, str]) -> None:
    before = data(store)
    first, second = commit(store, *changes)
    with as_release_09():
        undo(store, first)
    assert not doubts(undo(store, first, second))
    assert data(store) == before


@pytest.mark.parametrize("clause", [MERGE, "COUNTERS (t.n)"])
def test_what_an_older_release_has_reverted_is_not_reverted_again(store: Store, clause: str) -> None:
    first, second = commit(store, "UPDATE t SET n = n + 100", "UPDATE t SET n = n + 10")
    with as_release_09():
        undo(store, first)
    undo(store, first, second, clause=clause)
    assert store("SELECT DISTINCT n FROM t") == [(0,)]
    assert undone(store) == [first, second]
