"""PURGE FROM finds the earlier versions of a row under other keys, and takes no other row for one."""

from __future__ import annotations

import pytest
from kvql_server.engines.hashtable import history

import kvql
from tests.server.statements.purging.stores import Store, verify

TABLE = "CREATE TABLE t (id text PRIMARY KEY, name text, plan text); CREATE TABLE audit (n int)"


@pytest.fixture(params=["recorded", "older"])
def is_older(request, monkeypatch):
    """Let commits lack facts, as those of release 0.5.0 do."""
    if request.param == "older":
        monkeypatch.setattr(history, "facts", no_facts)
    return request.param == "older"


async def no_facts(*_):
    yield []


@pytest.fixture
def store(is_older):
    made = Store()
    yield made
    made.close()


def versions(store):
    return store("SELECT id, name FROM HISTORY OF t WHERE key.event <> 'DELETE'")


def warnings(store):
    return [notice for notice in store.notices if "may be earlier" in notice or "given new keys" in notice]


def test_the_child_of_another_parent_is_no_earlier_version(store):
    store("""CREATE TABLE p (id text PRIMARY KEY); INSERT INTO p VALUES ('ann'), ('bob');
        CREATE TABLE t (id int PRIMARY KEY, p text REFERENCES p ON DELETE CASCADE, state text);
        INSERT INTO t VALUES (1, 'bob', 'open')""")
    both = store.revision_of("BEGIN; DELETE FROM t; INSERT INTO t VALUES (2, 'ann', 'open'); COMMIT")
    store("PURGE FROM p WHERE id = 'ann'")
    assert not warnings(store)
    with pytest.warns(kvql.ResultWarning, match="computed from the mistake"):
        assert store(f"RESTORE REVISION {both}; SELECT * FROM t") == [(1, "bob", "open")]


@pytest.mark.parametrize(
    ("row", "is_doubtful"),
    [("'bob', 'Ann', 'free'", True), ("'ann', 'Bob', 'free'", True), ("'ann', 'Ann', 'free'", False)],
)
def test_a_row_that_the_inserting_commit_has_deleted_stays(store, row, is_doubtful):
    store(f"{TABLE}; INSERT INTO t VALUES ('bob', 'Bob', 'free')")
    store(f"BEGIN; DELETE FROM t; INSERT INTO t VALUES ({row}); COMMIT")
    store("UPDATE t SET plan = 'gone'; PURGE FROM t WHERE plan = 'gone'")
    assert ["key bob before revision 4" in one for one in warnings(store)] == [True] * is_doubtful
    assert versions(store) == [("bob", "Bob")]


def test_a_copy_with_a_unique_value_is_the_same_row(store):
    store("CREATE TABLE t (id text PRIMARY KEY, name text UNIQUE); INSERT INTO t VALUES ('old', 'Ann')")
    store("BEGIN; DELETE FROM t; INSERT INTO t VALUES ('new', 'Ann'); COMMIT; PURGE FROM t WHERE id = 'new'")
    assert versions(store) == []


def test_keys_that_change_their_order(store):
    store(f"{TABLE}; INSERT INTO t (id) VALUES ('Zoe'), ('aNN'); UPDATE t SET id = lower(id)")
    store("PURGE FROM t WHERE id = 'zoe'")
    assert not warnings(store)
    assert versions(store) == [("aNN", None), ("ann", None)]


def test_a_match_by_order_is_reported(store, is_older):
    store(f"{TABLE}; INSERT INTO t (id) VALUES ('a'), ('b'); UPDATE t SET id = translate(id, 'ab', 'xy')")
    store("DRY RUN PURGE FROM t WHERE id = 'y'")
    assert warnings(store) == ["several identical rows of t were given new keys in revision 4"] * is_older


@pytest.mark.parametrize(
    ("beside", "left"),
    [
        ("INSERT INTO audit VALUES (1)", [("bob", "Bob")]),
        ("DELETE FROM audit; INSERT INTO audit VALUES (1)", [("bob", "Bob")]),
        ("INSERT INTO t VALUES ('cy', 'Cy', 'paid')", [("bob", "Bob"), ("cy", "Cy")]),
        ("DELETE FROM t WHERE id = 'bob'", [("bob", "Bob")]),
    ],
)
def test_a_move_beside_other_statements(store, beside, left):
    store(f"{TABLE}; INSERT INTO t VALUES ('ann', 'Ann', 'free'), ('bob', 'Bob', 'free')")
    change = "plan = 'x'" if " t " in beside else "plan = 'x', name = 'x'"
    store(f"BEGIN; UPDATE t SET id = 'new', {change} WHERE id = 'ann'; {beside}; COMMIT")
    store("PURGE FROM t WHERE id = 'new'")
    assert not warnings(store)
    assert versions(store) == left


def test_an_insertion_beside_the_move_of_another_row(store):
    store(f"{TABLE}; INSERT INTO t VALUES ('bob', 'Bob', 'free')")
    store("BEGIN; UPDATE t SET id = 'rob'; INSERT INTO t VALUES ('ann', 'Ann', 'free'); COMMIT")
    store("PURGE FROM t WHERE id = 'ann'")
    assert versions(store) == [("bob", "Bob"), ("rob", "Bob")]


def test_a_move_that_was_undone(store):
    store(f"{TABLE}; INSERT INTO t VALUES ('ann', 'Ann', 'free'); UPDATE t SET id = 'new'; RESTORE REVISION 4")
    store("PURGE FROM t WHERE id = 'ann'")
    assert versions(store) == []


def test_an_earlier_row_that_has_begun_as_empty_stays(store):
    for name in ("Bob", "Ann"):
        store("CREATE TABLE IF NOT EXISTS t (id int PRIMARY KEY, name text); DELETE FROM t")
        store(f"INSERT INTO t VALUES (1, NULL); UPDATE t SET name = '{name}'")
    store("PURGE FROM t WHERE name = 'Ann'")
    assert versions(store) == [(1, None), (1, "Bob")]


def test_a_row_that_came_back_with_converted_cells(store):
    store("CREATE TABLE t (id int PRIMARY KEY, name text, n int); INSERT INTO t VALUES (1, 'Ann', 5); DELETE FROM t")
    store("ALTER TABLE t ALTER n TYPE text; RESTORE REVISION 3; UPDATE t SET name = 'Anna'")
    store("PURGE FROM t WHERE name = 'Anna'")
    assert versions(store) == []


def test_a_commit_is_chosen_by_its_comment_if_one_of_its_tables_was_erased(store):
    store(f"{TABLE}; BEGIN; INSERT INTO audit VALUES (1) COMMENT 'job'; INSERT INTO t (id) VALUES ('bad'); COMMIT")
    store("PURGE FROM audit WHERE n = 1")
    assert store("RESTORE REVISION 3 TO 4 WHERE comment = 'job'; SELECT id FROM t") == []


def test_a_dropped_table_with_references_is_named(store):
    store(f"{TABLE}; CREATE TABLE orders (buyer text REFERENCES t); INSERT INTO t (id) VALUES ('ann')")
    store("INSERT INTO orders VALUES ('ann'); DROP TABLE orders, audit; PURGE FROM t WHERE id = 'ann'")
    assert [notice.partition(" may ")[0] for notice in store.notices] == ["a dropped table named orders"]


CHANGE = "SET id = 'new', name = 'Other', plan = 'x'"


@pytest.mark.parametrize(
    "change",
    [
        f"WITH k AS (SELECT 'ann' AS id) UPDATE t {CHANGE} WHERE id IN (SELECT id FROM k)",
        f"WITH w AS (UPDATE t {CHANGE} RETURNING id) SELECT count(*) FROM w",
        f"MERGE INTO t USING (VALUES ('ann')) AS s (k) ON id = k WHEN MATCHED THEN UPDATE {CHANGE}",
        f"INSERT INTO t (id) VALUES ('ann') ON CONFLICT (id) DO UPDATE {CHANGE}",
    ],
)
def test_each_spelling_of_a_move_is_followed(store, change):
    store(f"{TABLE}; INSERT INTO t VALUES ('ann', 'Ann', 'free'); {change}; PURGE FROM t WHERE id = 'new'")
    assert not warnings(store)
    assert versions(store) == []


@pytest.mark.guarantee("erasure")
def test_a_move_among_insertions_and_deletions_is_followed_or_reported(store, is_older):
    store(f"{TABLE}; INSERT INTO t VALUES ('ann', 'Ann', 'free'), ('bob', 'Bob', 'free')")
    store(f"""BEGIN; UPDATE t {CHANGE} WHERE id = 'ann'; DELETE FROM t WHERE id = 'bob';
        INSERT INTO t VALUES ('cy', 'Cy', 'free'); COMMIT; PURGE FROM t WHERE id = 'new'""")
    assert ["revision 4" in one for one in warnings(store)] == [True] * is_older
    assert versions(store) == [("ann", "Ann")] * is_older + [("bob", "Bob"), ("cy", "Cy")]


def test_a_row_that_was_computed_from_a_deleted_one_is_reported(store):
    store(f"{TABLE}; INSERT INTO t VALUES ('ann', 'Ann', 'free')")
    store("WITH d AS (DELETE FROM t RETURNING *) INSERT INTO t SELECT 'new', upper(name), 'x' FROM d")
    store("PURGE FROM t WHERE id = 'new'")
    assert ["deleted in revision 4" in one for one in warnings(store)] == [True]


@pytest.mark.long
@pytest.mark.parametrize(
    "back",
    [
        "RESTORE REVISION 4 TO 5",
        "RESTORE FROM t AS OF REVISION 3",
        "RESTORE REVISION 4 TO 5; UPDATE t SET plan = 'marker'; RESTORE REVISION 6 TO 7",
    ],
)
def test_keys_that_were_changed_back_are_erased(folder, back):
    folder(f"{TABLE}; INSERT INTO t VALUES ('marker-1', 'Ann', 'free')")
    folder(f"UPDATE t SET id = 'marker-2', name = 'B'; UPDATE t SET id = 'marker-3', plan = 'x'; {back}")
    [(key, revision)] = folder("SELECT id, key.revision FROM t")
    folder(f"PURGE FROM t WHERE id = '{key}' AND key.revision = {revision}")
    assert not warnings(folder)
    assert folder.holders("marker") == []


@pytest.mark.guarantee("erasure")
@pytest.mark.long
@pytest.mark.parametrize("is_saved", [False, True])
@pytest.mark.parametrize("key", ["new", "bob"])
def test_a_row_that_stays_loses_its_erased_earlier_key(folder, key, is_saved):
    folder(f"{TABLE}; INSERT INTO t (id, name) VALUES ('marker', 'Ann'), ('bob', 'Bob')")
    folder(f"BEGIN; DELETE FROM t WHERE id = 'bob'; UPDATE t SET id = '{key}'; COMMIT")
    if is_saved:
        folder.save()
    folder("PURGE FROM t WHERE id = 'marker'")
    assert folder.holders("marker") == []
    assert versions(folder) == [("bob", "Bob"), (key, "Ann")]
    verify(folder.folder)


@pytest.mark.parametrize("replacing", ["INSERT OR REPLACE", "DELETE FROM t; INSERT"])
def test_a_row_that_has_passed_on_its_unique_value_is_reported(store, replacing):
    store("CREATE TABLE t (id int PRIMARY KEY, mail text UNIQUE, name text); INSERT INTO t VALUES (1, 'a@b', 'Ann')")
    store(f"BEGIN; {replacing} INTO t VALUES (5, 'a@b', 'Anne'); COMMIT; PURGE FROM t WHERE id = 5")
    assert len(warnings(store)) == 1
    assert versions(store) == [(1, "Ann")]


@pytest.mark.parametrize(
    ("key", "change"),
    [
        ("REFERENCES p ON UPDATE CASCADE DEFAULT 'ann'", "UPDATE p SET id = 'eve'; UPDATE t SET name = 'Eve'"),
        ("GENERATED ALWAYS AS (lower(name)) STORED", "UPDATE t SET name = 'Eve'"),
    ],
)
def test_a_key_that_changes_indirectly_is_followed_or_reported(store, is_older, key, change):
    store(f"""CREATE TABLE p (id text PRIMARY KEY); INSERT INTO p VALUES ('ann');
        CREATE TABLE t (id text PRIMARY KEY {key}, name text); INSERT INTO t (name) VALUES ('Ann')""")
    # because of these statements, the commit could also have replaced one row by another
    replacement = "INSERT INTO t (name) VALUES ('Ann'); DELETE FROM t WHERE id = 'ann'"
    store(f"BEGIN; {change}; INSERT INTO p VALUES ('ann') ON CONFLICT DO NOTHING; {replacement}; COMMIT")
    store("PURGE FROM t WHERE id = 'eve'")
    assert bool(warnings(store)) == is_older
    assert versions(store) == ([("ann", "Ann")] if is_older else [])


def test_a_deleted_row_with_the_same_unique_value_is_reported(store):
    store(f"{TABLE}; ALTER TABLE t ADD UNIQUE (name); INSERT INTO t VALUES ('old', 'Ann', 'free')")
    store("BEGIN; DELETE FROM t; INSERT INTO t VALUES ('new', 'Ann', 'paid'); COMMIT; PURGE FROM t WHERE id = 'new'")
    assert "key old" in warnings(store)[0]
    assert versions(store) == [("old", "Ann")]


def test_a_row_that_was_restored_and_edited_in_one_commit_is_reported(store):
    insertion = store.revision_of(f"{TABLE}; INSERT INTO t VALUES ('ann', 'Ann', 'free')")
    store("ALTER TABLE t ADD n int DEFAULT 1; DELETE FROM t")
    store(f"BEGIN; RESTORE FROM t AS OF REVISION {insertion + 1}; UPDATE t SET plan = 'paid'; COMMIT")
    store("PURGE FROM t WHERE plan = 'paid'")
    assert "key ann" in warnings(store)[0]
    assert ("ann", "Ann") in versions(store)


def test_a_similar_row_is_reported_if_the_commit_has_also_changed_keys(store):
    store(f"{TABLE}; INSERT INTO t VALUES ('old', 'Ann', 'free'), ('bob', 'Bob', 'gold'), ('cy', 'Cy', 'none')")
    store("""BEGIN; DELETE FROM t WHERE id = 'old'; INSERT INTO t VALUES ('new', 'Ann', 'paid');
        UPDATE t SET id = 'rob' WHERE id = 'bob'; UPDATE t SET plan = 'free' WHERE id = 'cy'; COMMIT""")
    store("PURGE FROM t WHERE id = 'new'")
    assert "key old" in warnings(store)[0]
    assert {key for key, _ in versions(store)} == {"old", "bob", "rob", "cy"}


def test_a_deleted_twin_of_a_moved_row_is_not_erased(store):
    store(f"{TABLE}; INSERT INTO t VALUES ('a', 'Ann', 'free'), ('b', 'Ann', 'free')")
    store("BEGIN; DELETE FROM t WHERE id = 'a'; UPDATE t SET id = 'c'; COMMIT; PURGE FROM t WHERE id = 'c'")
    is_reported = bool(warnings(store))
    assert versions(store) == ([("a", "Ann"), ("b", "Ann")] if is_reported else [("a", "Ann")])
