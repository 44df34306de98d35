"""AS OF reads the table that had a name at that time, for the users who may restore it."""

from __future__ import annotations

from contextlib import closing

import pytest

from kvql.values import from_micros, timestamp_text
from tests.rights.people import add_user
from tests.server.statements.undoing.twins import Store

CREATE = "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 10), (2, 20)"
RECREATE = "DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (7, 'fixture')"
ROWS = [(1, 10), (2, 20)]


@pytest.fixture(params=["memory", pytest.param("folder", marks=pytest.mark.long)])
def store(request, tmp_path):
    with closing(Store(tmp_path if request.param == "folder" else None, "SELECT 1")) as made:
        yield made


def created(store, session=None):
    """Create the table, and return the source that reads it as it is now."""
    (session or store)(CREATE)
    return f"t AS OF REVISION {store.revision}"


@pytest.mark.parametrize(
    "later",
    [
        "DROP TABLE t",
        f"ALTER TABLE t RENAME v TO w; DELETE FROM t; {RECREATE}; {RECREATE}",
        f"{RECREATE}; RESTORE NAMESPACE t AS old",
        "ALTER TABLE t RENAME TO old; CREATE TABLE t (x int)",
        "DROP TABLE t; CREATE VIEW t AS SELECT 1",
    ],
)
def test_the_earlier_table_is_read_with_its_columns(store, later):
    source = created(store)
    store.clock.advance(1)
    time = timestamp_text(from_micros(store.clock.now()))
    store.happen(later)
    assert store(f"SELECT t.id, v FROM {source}") == ROWS
    assert store(f"SELECT * FROM t AS OF TIMESTAMP '{time}'") == ROWS
    assert store(f"SELECT v FROM {source} WHERE id = 2") == [(20,)]


def test_one_statement_reads_several_tables_of_the_same_name(store):
    first = created(store)
    store(RECREATE)
    second = f"t AS OF REVISION {store.revision}"
    store(f"{RECREATE}; UPDATE t SET id = 3")
    store(f"INSERT INTO t SELECT id, v::text FROM {first} UNION ALL SELECT * FROM (SELECT * FROM {second}) AS s")
    assert store("SELECT id FROM t") == [(1,), (2,), (3,), (7,)]


def test_the_members_of_a_dropped_namespace_are_read(store):
    store("CREATE NAMESPACE q; USE q; PUSH k a, b; USE main")
    revision = store.revision
    store("DROP NAMESPACE q; CREATE NAMESPACE q")
    assert store(f"SELECT value FROM MEMBERS OF q AS OF REVISION {revision}") == [("a",), ("b",)]


def test_a_name_without_a_table_then_is_still_an_error(store):
    store(f"{CREATE}; DROP TABLE t")
    between = store.revision
    assert "did not exist" in store.first.refusal(f"{CREATE}; SELECT * FROM t AS OF REVISION {between}").message


@pytest.mark.guarantee("confidentiality")
@pytest.mark.parametrize("later", ["DROP TABLE t PURGE", "DROP TABLE t"])
def test_a_table_that_cannot_be_restored_cannot_be_read(store, later):
    source = created(store)
    store(later)
    store.clock.advance(0 if "PURGE" in later else 30 * 86_400)
    assert store.first.refusal(f"SELECT * FROM {source}").sqlstate == "3F000"


@pytest.mark.guarantee("confidentiality")
def test_only_the_owner_and_administrators_see_it(store):
    ann, bob = [store.session(add_user(store.engine, name)) for name in ("ann", "bob")]
    source = created(store, ann)
    ann("GRANT READ ON NAMESPACE t TO bob; DROP TABLE t")
    assert bob.refusal(f"SELECT * FROM {source}").sqlstate == "3F000"
    bob("CREATE TABLE t (x int)")
    for statement in (f"SELECT * FROM {source}", f"RESTORE FROM {source}", f"CREATE VIEW v AS SELECT * FROM {source}"):
        assert "did not exist" in bob.refusal(statement).message
    assert ann(f"SELECT * FROM {source}") == store(f"SELECT * FROM {source}") == ROWS
    assert ann.refusal("SELECT * FROM t").sqlstate == "3F000"


@pytest.mark.parametrize("later", ["ALTER TABLE t RENAME TO old", "DROP TABLE t; RESTORE NAMESPACE t AS old"])
def test_the_former_name_of_a_table_does_not_open_it_to_others(store, later):
    ann, bob = [store.session(add_user(store.engine, name)) for name in ("ann", "bob")]
    query = f"SELECT * FROM {created(store, ann)}"
    ann(later)
    assert ann(query) == store(query) == ROWS
    assert bob.refusal(query).sqlstate == "3F000"
    ann("GRANT READ ON NAMESPACE old WHERE KEY LIKE 'x%' TO bob")
    assert bob.refusal(query).sqlstate == "3F000"


def test_a_repeated_query_ends_with_the_ownership_of_the_former_table(store):
    ann, _ = [store.session(add_user(store.engine, name)) for name in ("ann", "bob")]
    query = f"SELECT * FROM {created(store, ann)}"
    ann("ALTER TABLE t RENAME TO old; CREATE TABLE t (x int)")
    assert [ann(query) for _ in range(5)] == [ROWS] * 5
    store("ALTER TABLE old OWNER TO bob")
    assert ann.refusal(query).sqlstate == "72000"


def test_a_renamed_view_is_not_a_former_table(store):
    store("CREATE VIEW t AS SELECT 1; ALTER VIEW t RENAME TO old")
    assert store.first.refusal(f"SELECT * FROM t AS OF REVISION {store.revision - 1}").sqlstate == "3F000"


def test_a_former_table_without_that_history_is_an_error(store):
    source = created(store)
    store("ALTER NAMESPACE t SET (history = '0s'); DELETE FROM t; ALTER TABLE t RENAME TO old")
    error = store.first.refusal(f"SELECT * FROM {source}")
    assert (error.sqlstate, "was named t" in error.hint) == ("72000", True)


def test_a_view_never_reads_an_earlier_table(store):
    source = created(store)
    store(RECREATE)
    assert store.first.refusal(f"CREATE VIEW v AS SELECT * FROM {source}; SELECT * FROM v").sqlstate == "72000"


def test_restore_and_undo_point_to_the_earlier_rows(store):
    source = created(store)
    undo = store.happen("DROP TABLE t")
    store(f"CREATE TABLE t (x int); {RECREATE}")
    assert store(store.first.refusal(f"RESTORE FROM {source}").hint) == ROWS
    assert store(store.first.refusal(undo).hint) == ROWS


def test_show_diff_compares_the_earlier_table_with_the_present_one(store):
    source = created(store)
    store(f"DROP TABLE t; {CREATE}; UPDATE t SET v = 11 WHERE id = 1")
    [(change, name, _, *difference)] = store(f"SHOW DIFF FROM {source}")
    assert (change, name, difference) == ("UPDATE", "t", ["v", 10, 11])
    assert [row[:2] for row in store(f"DELETE FROM t; SHOW DIFF FROM {source}")] == [("DELETE", "t")] * 2


def test_a_long_history_outlasts_the_default(store):
    store(f"{CREATE}; ALTER NAMESPACE t SET (history = '30d')")
    source = f"t AS OF REVISION {store.revision}"
    store(RECREATE)
    store.clock.advance(20 * 86_400)
    store("PUT other 1")
    store.engine.tick()
    assert store(f"SELECT * FROM {source}") == ROWS
