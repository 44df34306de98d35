"""PURGE FROM erases all versions of the matching rows, and nothing else."""

from __future__ import annotations

import pytest

import kvql

PEOPLE = """
    CREATE TABLE people (id text PRIMARY KEY, name text UNIQUE, plan text);
    INSERT INTO people VALUES ('secret-key', 'secret-name', 'free'), ('bob', 'Bob', 'free')
"""
PURGE = "PURGE FROM people WHERE name LIKE 'secret%'"


def history(store, table="people"):
    return store(f"SELECT key.revision, key.event, key, value FROM HISTORY OF {table}")


def refusal(store, script):
    with pytest.raises(kvql.Error) as caught:
        store(script)
    return caught.value


@pytest.mark.guarantee("erasure")
@pytest.mark.parametrize(
    "story",
    [
        "SELECT 1",
        "UPDATE people SET name = 'secret-new' WHERE id > 'c'",
        "DELETE FROM people WHERE id > 'c'",
        "UPDATE people SET id = 'other', name = 'secret-new', plan = 'paid' WHERE id > 'c'",
        "UPDATE people SET id = id || '2'; UPDATE people SET id = id || '3'",
        "BEGIN; INSERT INTO people SELECT 'new', name || '!', plan FROM people WHERE id > 'c'; DELETE FROM people "
        "WHERE id = 'secret-key'; COMMIT",
        "DELETE FROM people; RESTORE REVISION 3; UPDATE people SET name = 'secret-new' WHERE id > 'c'",
        "TRUNCATE people",
        "DELETE FROM people WHERE id > 'c'; ALTER TABLE people RENAME name TO x; ALTER TABLE people RENAME x TO name",
        "UPDATE people SET plan = 'paid' WHERE id > 'c' COMMENT 'asked by secret-name'",
        "CREATE INDEX ON people (lower(name)); VACUUM; DROP INDEX people_lower_idx",
        "UPDATE people SET key.ttl = INTERVAL '1 ms' WHERE id > 'c'; SELECT count(*) FROM generate_series(1, 9999)",
    ],
)
def test_no_version_is_left(store, story):
    store(PEOPLE)
    store.save()
    store(story)
    store.save()
    others = [row for row in history(store) if row[2].startswith("bob")]
    store(PURGE)
    assert store.count >= 1
    assert not store.holders("secret")
    assert history(store) == others
    store.reopen()
    assert history(store) == others
    assert "secret" not in str([store("SHOW HISTORY"), store("SELECT * FROM people AS OF REVISION 2")])


def test_other_rows_can_be_undone(store):
    store(PEOPLE)
    accident = store.revision_of("UPDATE people SET plan = 'wrong'")
    only_hers = store.revision_of("UPDATE people SET plan = 'paid' WHERE id > 'c'")
    store(PURGE)
    for statement, count in ((only_hers, 0), (accident, 1)):
        store(f"RESTORE REVISION {statement}")
        assert (store.count, store.notices) == (count, ["skipped 1 change to rows that were erased by PURGE"])
    store("RESTORE FROM people AS OF REVISION 2")
    assert "erased by PURGE" in store.notices[0]
    assert store("SELECT * FROM people") == [("bob", "Bob", "free")]


@pytest.mark.parametrize("option", ["", "ON CONFLICT DO NOTHING", "ON CONFLICT KEEP LATER", "ON CONFLICT DO UPDATE"])
def test_an_undo_of_chosen_commits_skips_the_erased_rows(store, option):
    store("CREATE TABLE t (id text PRIMARY KEY, a text, b int); INSERT INTO t VALUES ('secret', 'x', 0), ('b', 'y', 0)")
    first = store.revision_of("UPDATE t SET a = NULL COMMENT 'job'")
    store("UPDATE t SET b = 1")
    store("DELETE FROM t COMMENT 'job'")
    last = store.revision_of("PURGE FROM t WHERE id = 'secret'; INSERT INTO t VALUES ('c', 'z', 0)")
    store(f"RESTORE REVISION {first} TO {last} WHERE comment = 'job' {option}")
    assert "skipped 2 changes to rows that were erased by PURGE" in store.notices
    assert store("SELECT * FROM t") == [("b", "y", 1), ("c", "z", 0)]


def test_other_rows_with_the_same_key_keep_their_history(store):
    store("CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (1, 'earlier')")
    first_gone = store.revision_of("DELETE FROM t")
    store("INSERT INTO t VALUES (1, 'secret'); DELETE FROM t; INSERT INTO t VALUES (1, 'later')")
    accident = store.revision_of("UPDATE t SET name = 'wrong'")
    store.save()
    store("PURGE FROM t WHERE name = 'secret'")
    assert not store.holders("secret")
    with pytest.warns(kvql.ResultWarning, match="computed from the mistake|did not receive the update in revision"):
        assert store(f"RESTORE REVISION {accident}; SELECT name FROM t") == [("later",)]
    with pytest.warns(
        kvql.ResultWarning, match="computed from the mistake|did not receive the update in revision|saved again"
    ):
        assert store(f"DELETE FROM t; RESTORE REVISION {first_gone}; SELECT name FROM t") == [("earlier",)]
    store("PURGE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 'new')")
    store.reopen()
    assert store("SELECT name FROM HISTORY OF t") == [("new",)]


def test_only_the_last_version_must_match(store):
    store(f"{PEOPLE}; UPDATE people SET name = 'Ann' WHERE id > 'c'")
    before = history(store)
    assert store(PURGE) is None and store.count == 0
    assert history(store) == before


def test_rows_that_exchange_their_keys(store):
    store("CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (1, 'secret'), (2, 'Bob')")
    store.save()
    store("UPDATE t SET id = 3 - id; PURGE FROM t WHERE name = 'secret'")
    assert not store.holders("secret")
    store.reopen()
    assert store("SELECT * FROM t AS OF REVISION 2") == [(2, "Bob")]
    with pytest.warns(kvql.ResultWarning, match="computed from the mistake"):
        assert store("RESTORE REVISION 3; SELECT * FROM t") == [(2, "Bob")]


def test_equal_rows_that_move_together_stay_apart(store):
    store(
        "CREATE TABLE t (id int PRIMARY KEY, plan text); INSERT INTO t SELECT i, 'free' FROM generate_series(1, 50) i"
    )
    store("UPDATE t SET id = id + 100; PURGE FROM t WHERE id = 107")
    assert store("SELECT id FROM t AS OF REVISION 2") == [(id,) for id in range(1, 51) if id != 7]


def test_a_row_that_has_moved_away_survives_the_undo_of_its_move(store):
    store(PEOPLE)
    move = store.revision_of("UPDATE people SET id = 'ann' WHERE id > 'c'")
    store(f"PURGE FROM people WHERE id = 'secret-key'; RESTORE REVISION {move}")
    assert store("SELECT id FROM people") == [("ann",), ("bob",)]
    assert not store.holders("secret-key")


def test_documents(store):
    store("""PUT a {"mail": "secret@example.com"}, b {"n": 1}; RENAME KEY a TO c; PUT d 'secret text'""")
    store.save()
    store("DELETE c; PURGE FROM main WHERE mail = 'secret@example.com' OR key = 'd'")
    assert store.count == 2
    assert not store.holders("secret")
    assert store("SELECT key FROM HISTORY OF main") == [("b",)]


def test_a_table_without_history(folder):
    folder(f"{PEOPLE}; ALTER NAMESPACE people SET (history = '0s'); VACUUM; DELETE FROM people WHERE id > 'c'")
    assert folder.holders("secret")
    folder(PURGE)
    assert not folder.holders("secret")


# ── foreign keys ──────────────────────────────────────────────────────────────────────────────────────────────────


def test_cascades_reach_children_that_were_deleted_before(store):
    store(f"""{PEOPLE};
        CREATE TABLE orders (id int PRIMARY KEY, buyer text REFERENCES people ON DELETE CASCADE, note text);
        CREATE TABLE lines (id int PRIMARY KEY, "order" int REFERENCES orders, note text);
        INSERT INTO orders VALUES (1, 'secret-key', 'secret 1'), (2, 'secret-key', 'secret 2'), (3, 'bob', 'his');
        INSERT INTO lines VALUES (1, 2, 'secret line'), (2, 3, 'his line')""")
    store.save()
    deletion = store.revision_of("BEGIN; DELETE FROM lines; DELETE FROM orders WHERE id > 1; COMMIT")
    store(PURGE)
    assert not store.holders("secret")
    with pytest.warns(kvql.ResultWarning, match="computed from the mistake"):
        store(f"RESTORE REVISION {deletion}")
    assert store("SELECT o.note, l.note FROM orders o FULL JOIN lines l ON l.order = o.id") == [("his", "his line")]


def test_a_child_without_a_cascade_stops_the_statement(store):
    store(f"{PEOPLE}; CREATE TABLE orders (buyer text REFERENCES people); INSERT INTO orders VALUES ('secret-key')")
    before = history(store)
    assert refusal(store, PURGE).sqlstate == "23503"
    assert history(store) == before


def test_set_null_keeps_the_history_of_the_child(store):
    store(f"""{PEOPLE};
        CREATE TABLE posts (id int PRIMARY KEY, author text REFERENCES people ON DELETE SET NULL, n int);
        INSERT INTO posts VALUES (1, 'secret-key', 1), (2, 'secret-key', 1)""")
    store.save()
    accident = store.revision_of("BEGIN; UPDATE posts SET n = 0; DELETE FROM posts WHERE id = 2; COMMIT")
    store(f"ALTER TABLE posts RENAME author TO writer; {PURGE}")
    assert not store.holders("secret")
    store.reopen()
    with pytest.warns(kvql.ResultWarning, match="computed from the mistake"):
        assert store(f"RESTORE REVISION {accident}; SELECT * FROM posts") == [(1, None, 1), (2, None, 1)]


@pytest.mark.parametrize("action", ["UPDATE posts SET author = 'bob'", "SELECT 1"])
def test_a_reference_that_cannot_be_null_takes_the_earlier_states_along(store, action):
    store(f"""{PEOPLE};
        CREATE TABLE posts (id int PRIMARY KEY,
            author text NOT NULL DEFAULT 'bob' REFERENCES people ON DELETE SET DEFAULT)""")
    insertion = store.revision_of("INSERT INTO posts VALUES (1, 'secret-key')")
    store.save()
    purge = store.revision_of(f"{action}; {PURGE}")
    assert not store.holders("secret")
    store.reopen()
    store(f"RESTORE REVISION {insertion} TO {purge}; RESTORE FROM posts AS OF REVISION {insertion}")
    assert store("SELECT * FROM posts") == [(1, "bob")]


def test_the_children_of_an_earlier_owner_of_the_key_stay(store):
    store("""CREATE TABLE t (id int PRIMARY KEY, name text);
        CREATE TABLE c (id int PRIMARY KEY, t int REFERENCES t ON DELETE CASCADE, note text);
        INSERT INTO t VALUES (1, 'earlier'); INSERT INTO c VALUES (1, 1, 'his')""")
    deletion = store.revision_of("DELETE FROM t")
    store(
        "INSERT INTO t VALUES (1, 'secret'); INSERT INTO c VALUES (2, 1, 'secret'); PURGE FROM t WHERE name = 'secret'"
    )
    assert not store.holders("secret")
    with pytest.warns(kvql.ResultWarning, match="computed from the mistake"):
        assert store(f"RESTORE REVISION {deletion}; SELECT * FROM c") == [(1, 1, "his")]


# ── other transactions ────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    "work", ["RESTORE REVISION 3", "RESTORE FROM people AS OF REVISION 2", "SELECT count(*) FROM people; PUT a 1"]
)
def test_an_open_transaction_cannot_bring_a_row_back(folder, work):
    folder(f"{PEOPLE}; DELETE FROM people WHERE id > 'c'; INSERT INTO people VALUES ('ann', 'secret-too', '')")
    with kvql.connect(folder.folder, autocommit=True) as other:
        other.executescript(f"BEGIN; {work}")
        folder(PURGE)
        assert not folder.holders("secret")
        with pytest.raises(kvql.Error) as caught:
            other.execute("COMMIT")
    assert caught.value.sqlstate == "40001"
    assert not folder("VACUUM") and not folder.holders("secret")


def test_an_open_reader_keeps_its_snapshot_but_no_file(folder):
    folder(f"{PEOPLE}; VACUUM")
    with kvql.connect(folder.folder, autocommit=True) as other:
        other.executescript("BEGIN READ ONLY; SELECT 1 FROM people")
        folder(PURGE)
        assert not folder.holders("secret")
        assert other.execute("SELECT count(*) FROM people").fetchall() == [(2,)]
        assert other.execute("SELECT count(*) FROM people AS OF REVISION 2").fetchall() == [(1,)]
    assert not folder("VACUUM") and not folder.holders("secret")


@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
def test_a_field_with_the_name_of_metadata_is_reported(store):
    store('PUT bob {"age": 1}')
    purge = "PURGE FROM main WHERE key = 'bob' AND version IS NULL"
    with pytest.raises(kvql.ProgrammingError, match=r"key\.version"):
        store.con.execute(purge)
    store("DELETE bob")
    absent = [(one.message, one.hint) for one in store.con.execute(purge).notices if "field" in one.message]
    assert absent == [("no row has a field version", "did you mean key.version?")]


@pytest.mark.parametrize("story", ["SELECT 1", "DELETE bob"])
def test_a_misspelt_field_is_refused_even_beside_a_key(store, story):
    store('PUT bob {"age": 1}')
    store(story)
    with pytest.raises(kvql.ProgrammingError, match="did you mean age"):
        store.con.execute("PURGE FROM main WHERE key = 'bob' AND aeg IS NULL")


@pytest.mark.parametrize("field", ["age", "city"])
def test_a_field_of_only_deleted_or_only_present_rows_is_not_absent(store, field):
    store('PUT bob {"age": 1}; DELETE bob; PUT ann {"city": 1}')
    store(f"PURGE FROM main WHERE {field} = 1")
    assert store.count == 1
    assert not [notice for notice in store.notices if "field" in notice]


@pytest.mark.parametrize(
    "condition",
    [
        "aeg IS NULL",
        "key IN (SELECT key FROM main WHERE aeg IS NULL) OR age = 2",
        "NOT EXISTS (SELECT 1 FROM other o WHERE o.id = main.id)",
        "NOT EXISTS (SELECT 1 FROM other o WHERE o.age = main.age)",
    ],
)
def test_a_misspelt_field_is_refused_although_a_deleted_row_matches(store, condition):
    store('PUT ann {"age": 1}, bob {"age": 2}; DELETE bob')
    store("""INSERT INTO other VALUES ('z', {"id": 1})""")
    assert refusal(store, f"PURGE FROM main WHERE {condition}").sqlstate == "42703"
    assert store("SELECT key FROM main") == [("ann",)]
    assert store("SELECT DISTINCT key FROM HISTORY OF main ORDER BY key") == [("ann",), ("bob",)]


@pytest.mark.parametrize("first", ["TRUE", "age < 3", "key < 'c'", "age < (SELECT 3)"])
def test_a_field_of_only_deleted_rows_is_not_misspelt(store, first):
    store('PUT ann {"age": 1}, bob {"age": 2}, cy {"age": 3, "keep": true}; DELETE bob, cy')
    store(f"PURGE FROM main WHERE {first} AND keep IS NULL")
    assert store("SELECT DISTINCT key FROM HISTORY OF main") == [("cy",)]


@pytest.mark.parametrize(
    "condition",
    [
        "emial IS NULL",
        "EMAIL IS NULL",
        "xyz IS NULL",
        "xyz IS NULL OR key = 'none'",
        "key < 'c' AND coalesce(emial, 0) = 0",
        "site.ctiy IS NULL",
        "stie.city IS NULL",
        "tags[0].nmae IS NULL",
        "emial IS NULL AND key > (SELECT '')",
        "NOT EXISTS (SELECT 1 FROM other o WHERE o.onwer = main.key)",
    ],
)
def test_a_misspelt_field_is_refused_if_only_deleted_rows_match(store, condition):
    store('PUT bob {"email": 1, "site": {"city": 1}, "tags": [{"name": 1}]}; DELETE bob')
    store("""INSERT INTO other VALUES ('z', {"owner": "bob"})""")
    before = history(store, "main")
    for prefix in ("DRY RUN", ""):
        assert refusal(store, f"{prefix} PURGE FROM main WHERE {condition}").sqlstate == "42703"
    assert history(store, "main") == before


def test_an_absent_field_is_accepted_after_value(store):
    store("""INSERT INTO main SELECT 'k' || g, {"n": 1} FROM generate_series(1, 1100) g""")
    store('PUT z {"email": 1}; DELETE FROM main')
    error = refusal(store, "PURGE FROM main WHERE emial IS NULL")
    assert error.hint == "if the name is correct, use value.emial"
    store("PURGE FROM main WHERE value.emial IS NULL")
    assert store.count == 1101


def test_a_purge_can_be_repeated_after_it_has_erased_the_last_row_with_its_field(store):
    statement = "PURGE FROM main WHERE value.deleted_at IS NULL OR deleted_at < 5"
    for document in ('{"created_at": 1, "deleted_at": 2}', '{"created_at": 1}'):
        store(f"PUT bob {document}; DELETE bob")
        for count in (1, 0):
            store(statement)
            assert store.count == count


@pytest.mark.parametrize(
    "condition",
    [
        "email = 'a'",
        "coalesce(email, '') = 'a'",
        "email IS NULL AND n = 5",
        "key IN (SELECT key FROM main WHERE email = 'a')",
    ],
)
def test_an_absent_field_that_erases_nothing_is_accepted(store, condition):
    store('PUT ann {"n": 9}; PUT bob {"n": 1}; DELETE bob')
    store(f"PURGE FROM main WHERE {condition}")
    assert store.count == 0
    store(f"PURGE FROM main WHERE {condition} OR n = 1")
    assert store.count == 1


def test_a_field_of_an_earlier_version_is_not_misspelt(store):
    store('PUT bob {"keep": 1}; UPSERT bob {"age": 1}; DELETE bob')
    store("PURGE FROM main WHERE keep IS NULL")
    assert store.count == 1


def test_the_expiry_schedule_of_a_list_does_not_keep_its_key(folder):
    folder("PUSH secret 1, 2; EXPIRE secret 1h; PURGE FROM main WHERE key = 'secret'")
    assert not folder.holders("secret")
