"""PURGE FROM also reaches references, read digests and stored results, and reports the copies that it can't reach."""

from contextlib import closing

import pytest
from kvql_server.engines.base import DiskFailed, StoreFull
from kvql_server.model.read_digests import key_token
from kvql_server.sql.history import read_digest_recording
from kvql_server.statements.purging import stored_results

import kvql
from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from tests.rights.people import add_user, answer
from tests.server.statements.undoing.test_client_reads import stored_digests
from tests.server.statements.undoing.twins import Store

PEOPLE = "CREATE TABLE people (id text PRIMARY KEY, name text); INSERT INTO people VALUES ('ann', 'A'), ('bob', 'B')"
PURGE = "PURGE FROM people WHERE id = 'ann'"


@pytest.fixture
def store():
    with closing(Store(script=PEOPLE)) as made:
        yield made


def versions(store, table, columns):
    return store(f"SELECT {columns} FROM HISTORY OF {table} WHERE key.event <> 'DELETE' ORDER BY key.revision, key")


def notices(session, statement):
    return "\n".join(notice.message for notice in session.result(statement).notices)


def test_a_request_without_a_condition_is_refused(store):
    [(sqlstate, *_)] = answer(store.first, pb.Request(purge_rows={"namespace": "people"}))
    assert (sqlstate, store("SELECT count(*) FROM people")) == (errors.INVALID, [(2,)])


@pytest.mark.parametrize(
    ("statements", "sqlstate"),
    [
        ("CREATE VIEW v AS SELECT * FROM people; PURGE FROM v WHERE id = 'ann'", errors.NOT_SUPPORTED),
        (f"BEGIN; EXPLAIN ANALYZE {PURGE}", errors.ACTIVE_TRANSACTION),
    ],
)
def test_a_refused_purge_erases_nothing(store, statements, sqlstate):
    assert store.first.refusal(statements).sqlstate == sqlstate
    assert store("ROLLBACK; SELECT count(*) FROM people") == [(2,)]


def test_explain_erases_only_with_analyze(store):
    assert store(f"EXPLAIN {PURGE}")
    assert versions(store, "people", "id") == [("ann",), ("bob",)]
    assert store(f"EXPLAIN ANALYZE {PURGE}")
    assert versions(store, "people", "id") == [("bob",)]


@pytest.mark.parametrize("failure", [DiskFailed, StoreFull])
def test_a_failure_to_rewrite_the_files_is_reported(store, monkeypatch, failure):
    async def fail(*_):
        raise failure("no space left on device")

    monkeypatch.setattr(type(store.engine), "erase_rows", fail)
    error = store.first.refusal(PURGE)
    assert (error.sqlstate, "still in the files" in error.message) == (errors.DISK_FULL, True)


def test_a_backlog_of_expired_pairs_is_erased(store):
    store("CREATE NAMESPACE codes WITH (default_ttl = '1s')")
    store("INSERT INTO codes SELECT 'k' || n, n FROM generate_series(1, 1200) n")
    store.clock.advance(2)
    store("PURGE FROM codes WHERE key IN ('k1', 'k999', 'k1200')")
    assert len(versions(store, "codes", "key")) == 2 * 1197


def test_a_hidden_materialized_view_is_reported_without_its_name(store):
    ann = store.session(add_user(store.engine, "ann"))
    store("""GRANT ADMIN ON NAMESPACE people TO ann; CREATE VIEW v AS SELECT id FROM people;
        CREATE MATERIALIZED VIEW suspects AS SELECT id FROM v UNION SELECT id FROM people""")
    said = notices(ann, PURGE)
    assert (said.count("materialized view"), "suspects" in said) == (1, False)


def test_a_list_of_keys_spares_the_deleted_rows_between_them(store):
    store("DELETE FROM people; PURGE FROM people WHERE id IN ('ann', 'cy')")
    assert versions(store, "people", "id") == [("bob",)]


@pytest.mark.parametrize("later", ["SELECT 1", "DELETE jobs"])
def test_members_are_searched_only_on_request(store, later):
    store("PUSH jobs 'ann'")
    members = f"MEMBERS OF main AS OF REVISION {store.revision}"
    assert "did not search" in notices(store.first, f"{later}; PURGE FROM main WHERE value::text = 'ann'")
    search = f"PURGE FROM main WHERE value::text = 'ann' OR key IN (SELECT key FROM {members} WHERE value = 'ann')"
    assert "did not search" not in notices(store.first, search)
    assert store(f"SELECT value FROM {members}") == []


@pytest.mark.parametrize("table", ["people", "posts"])
def test_a_dropped_table_with_the_name_or_a_reference_is_reported(store, table):
    store(f"CREATE TABLE posts (author text REFERENCES people); DROP TABLE {table} CASCADE")
    store("CREATE TABLE IF NOT EXISTS people (id text); CREATE TABLE cats (n int); DROP TABLE cats")
    said = notices(store.first, PURGE)
    assert (f"dropped table named {table}" in said, "cats" in said) == (True, False)


# ── references ────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("more", "is_blanked"),
    [
        ("", True),
        (", CHECK (id > 0)", True),
        (", UNIQUE (author)", True),
        (" NOT NULL", False),
        (", CHECK (author IS NOT NULL)", False),
        (", shouted text GENERATED ALWAYS AS (upper(author)) STORED", False),
    ],
)
def test_an_old_reference_is_blanked_only_if_the_row_stays_valid(store, more, is_blanked):
    store(f"CREATE TABLE posts (id int PRIMARY KEY, author text REFERENCES people{more})")
    store(f"INSERT INTO posts (id, author) VALUES (1, 'ann'); UPDATE posts SET author = 'bob'; {PURGE}")
    assert versions(store, "posts", "author") == ([(None,), ("bob",)] if is_blanked else [("bob",)])


@pytest.mark.parametrize("order", [("a", "b"), ("b", "a")])
def test_the_later_of_two_references_decides_how_much_history_goes(store, order):
    store("CREATE TABLE posts (a text NOT NULL REFERENCES people, b text NOT NULL REFERENCES people)")
    store("INSERT INTO posts VALUES ('ann', 'ann')")
    for column in order:
        store(f"UPDATE posts SET {column} = 'bob'")
    store(PURGE)
    assert versions(store, "posts", "a, b") == [("bob", "bob")]


@pytest.mark.parametrize(
    ("column", "later", "left"),
    [
        ("REFERENCES people", "UPDATE posts SET author = 'bob'", [None, "bob"]),
        ("REFERENCES people", "SELECT 1", []),
        ("NOT NULL REFERENCES people", "DELETE FROM posts; INSERT INTO posts VALUES (1, 'bob')", ["bob"]),
        ("DEFAULT 'bob' REFERENCES people ON DELETE SET DEFAULT", "SELECT 1", [None]),
        ("NOT NULL DEFAULT 'bob' REFERENCES people ON DELETE SET DEFAULT", "SELECT 1", []),
    ],
)
def test_a_deleted_child_keeps_the_versions_that_do_not_need_the_parent(store, column, later, left):
    store(f"CREATE TABLE posts (id int PRIMARY KEY, author text {column}); INSERT INTO posts VALUES (1, 'ann')")
    store(f"{later}; DELETE FROM posts; {PURGE}")
    assert [author for (author,) in versions(store, "posts", "author")] == left


@pytest.mark.parametrize("editor", ["", "NOT NULL DEFAULT 'bob'"])
def test_a_child_with_two_references_is_erased_if_one_cascades(store, editor):
    store(f"""CREATE TABLE posts (
            editor text {editor} CONSTRAINT a REFERENCES people ON DELETE SET DEFAULT,
            author text CONSTRAINT b REFERENCES people ON DELETE CASCADE);
        INSERT INTO posts VALUES ('ann', 'ann'); DELETE FROM posts""")
    assert "references to purged rows" not in notices(store.first, PURGE)
    assert store("SELECT count(*) FROM HISTORY OF posts") == [(0,)]


def test_a_present_child_loses_the_reference_in_its_history_too(store):
    store("CREATE TABLE posts (author text REFERENCES people ON DELETE SET NULL); INSERT INTO posts VALUES ('ann')")
    store(PURGE)
    assert versions(store, "posts", "author") == [(None,), (None,)]


def test_a_null_or_a_key_of_another_table_is_not_a_reference(store):
    store("""ALTER TABLE people ADD email text UNIQUE;
        CREATE TABLE cats (id text PRIMARY KEY); INSERT INTO cats VALUES ('ann');
        CREATE TABLE posts (email text REFERENCES people (email), cat text REFERENCES cats);
        INSERT INTO posts VALUES (NULL, 'ann'); DELETE FROM posts""")
    store(PURGE)
    assert versions(store, "posts", "email, cat") == [(None, "ann")]


@pytest.mark.parametrize("column", ["REFERENCES people", "NOT NULL REFERENCES people"])
def test_changing_the_history_of_a_child_needs_admin_on_it(store, column):
    ann = store.session(add_user(store.engine, "ann"))
    store(f"""CREATE TABLE posts (author text {column}); GRANT ADMIN ON NAMESPACE people TO ann;
        INSERT INTO posts VALUES ('ann'); UPDATE posts SET author = 'bob'""")
    assert ann.refusal(PURGE).sqlstate == errors.PERMISSION_DENIED
    store("GRANT WRITE ON NAMESPACE posts TO ann")
    assert ann.refusal(PURGE).sqlstate == errors.PERMISSION_DENIED
    assert versions(store, "posts", "author") == [("ann",), ("bob",)]


# ── read digests and stored results ───────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("excess", [0, 1, 5])
def test_no_key_of_a_large_purge_stays_in_a_read_digest(store, monkeypatch, excess):
    monkeypatch.setattr(read_digest_recording, "_PURGED_KEYS_MAX", 3)
    keys = [f"k{number}" for number in range(3 + excess)]
    for key in [*keys, "other"]:
        store(f"PUT {key} 1; BEGIN; GET {key}; INSERT INTO people VALUES ('{key}'); COMMIT")
    store("PURGE FROM main WHERE key LIKE 'k%'")
    *erased, other = stored_digests(store, "main")
    assert erased == ["< *"] * len(keys)
    # above the limit, all digests fall back to the whole table
    assert (key_token("other") in other) == (excess == 0)


def test_a_cascade_erases_the_read_digests_of_the_child(store):
    store("""CREATE TABLE posts (id text PRIMARY KEY, author text REFERENCES people ON DELETE CASCADE);
        INSERT INTO posts VALUES ('hers', 'ann'); BEGIN; SELECT author FROM posts WHERE id = 'hers'; PUT a 1; COMMIT""")
    assert stored_digests(store, "posts") != ["< *"]
    store(PURGE)
    assert stored_digests(store, "posts") == ["< *"]


@pytest.mark.parametrize(
    ("value", "copied", "has_many_texts"),
    [
        ("secret", "key", False),
        ("secret", "value", False),
        (b"secret", "value", False),
        ({"unrelated": "secret"}, "unrelated", False),
        ({"name": 'a "quoted" secret'}, "name", False),
        ({"first": "harmless", "name": "secret"}, "name", True),
    ],
)
def test_a_stored_result_that_quotes_a_row_is_erased(monkeypatch, value, copied, has_many_texts):
    def log(key, expression):
        statement = f"INSERT INTO log SELECT '{key}', {expression} FROM main RETURNING value"
        return con.execute(statement, idempotency_key=key).fetchall()

    if has_many_texts:
        monkeypatch.setattr(stored_results, "_TEXTS_MAX", 1)
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("PUT annika ?", [value])
        log("a", copied)
        log("b", "'unrelated'")
        con.execute("PURGE FROM main WHERE key = 'annika'")
        with pytest.raises(kvql.Error, match="PURGE has erased its stored result"):
            log("a", copied)
        if not has_many_texts:
            assert log("b", "'unrelated'") == [("unrelated",)]


@pytest.mark.parametrize(
    ("history", "statement"),
    [
        ("1h", "UPDATE main SET value = 7 RETURNING value"),
        ("1h", "DELETE FROM main RETURNING value"),
        ("0s", "UPDATE main SET value = 7 RETURNING value"),
    ],
)
def test_a_stored_result_without_texts_is_found_by_its_commit(history, statement):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript(f"CREATE NAMESPACE main WITH (history = '{history}'); PUT k 1")
        con.execute(statement, idempotency_key="once").fetchall()
        con.executescript("UPSERT k 2; UPSERT k 3; PURGE FROM main WHERE key = 'k'")
        with pytest.raises(kvql.Error, match="PURGE has erased its stored result"):
            con.execute(statement, idempotency_key="once")
