"""Columns that are added, renamed and dropped without writing rows, as each kind of reader sees them."""

import random
import shutil
import subprocess
import time
from base64 import b85encode
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from kvql_server.system.clock import SystemClock

import kvql
from tests.servers import BIN, WAIT_S
from tests.spilling import spill_early
from tests.stores.make import HERE

TABLE = """
CREATE TABLE posts (id text PRIMARY KEY, title text UNIQUE, secret text);
INSERT INTO posts VALUES ('a', 'one', 'x'), ('b', 'two', 'y')
"""
MIGRATION = "ALTER TABLE posts ADD likes int NOT NULL DEFAULT 7, DROP secret; ALTER TABLE posts RENAME title TO heading"
ROWS = [("a", "one", 7), ("b", "two", 7)]


@pytest.fixture
def con(tmp_path):
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript(TABLE)
        yield con


def rows(con, query):
    return con.execute(query).fetchall()


def revision(con):
    return rows(con, "SELECT max(key.revision) FROM posts")[0][0]


def last_written(con):
    return rows(con, "SELECT max(key.revision) FROM HISTORY OF posts")[0][0]


@pytest.mark.parametrize(
    "change",
    [
        "ADD n int DEFAULT 0",
        "ADD at date DEFAULT now()",
        "RENAME id TO k",
        "DROP title",
        "ADD n int DEFAULT 0, ALTER secret TYPE text",
    ],
)
def test_rows_are_counted_but_not_written(con, change):
    before = last_written(con)
    assert [(one.table, one.updated) for one in con.execute(f"ALTER TABLE posts {change}").changes] == [("posts", 2)]
    assert last_written(con) == before < revision(con)


@pytest.mark.parametrize(
    "reason",
    [
        "ALTER NAMESPACE posts SET (history = '0s')",
        "ALTER NAMESPACE posts SET (public = TRUE)",
        "ALTER NAMESPACE posts SET (max_bytes = 100000)",
        "CREATE UNIQUE INDEX ON posts (value)",
    ],
)
def test_rows_are_written_where_a_promise_needs_it(con, reason):
    con.execute(reason)
    with con.watch("WATCH posts", timeout=WAIT_S) as events:
        con.execute("ALTER TABLE posts ADD n int DEFAULT 0")
        assert next(events).revision == revision(con) == last_written(con)


def test_a_running_watch_learns_of_each_row(con):
    with con.watch("WATCH posts WHERE key = 'b'", timeout=WAIT_S) as events:
        con.execute("ALTER TABLE posts ADD n int DEFAULT 0")
        event = next(events)
        assert (event.event, event.key, event.value) == ("UPDATE", "b", event.old_value | {"n": 0})
        con.execute("DELETE FROM posts")
        assert next(events).old_value == event.value


def test_constraints_read_converted_rows(con):
    con.executescript(f"""
        CREATE TABLE notes (post text REFERENCES posts (title) ON UPDATE CASCADE); INSERT INTO notes VALUES ('one');
        ALTER TABLE notes RENAME post TO about; {MIGRATION}; UPDATE posts SET heading = 'first' WHERE id = 'a'""")
    assert rows(con, "SELECT * FROM notes") == [("first",)]
    for statement, code in [
        ("INSERT INTO posts VALUES ('c', 'two')", "23505"),
        ("ALTER TABLE posts ADD n int DEFAULT 1 UNIQUE", "23505"),
        ("ALTER TABLE posts ADD n int DEFAULT 1 CHECK (n > likes)", "23514"),
        ("ALTER TABLE notes ADD post text DEFAULT 'z' REFERENCES posts", "23503"),
    ]:
        with pytest.raises(kvql.Error, match=code):
            con.execute(statement)


def test_dry_run_shows_both_layouts(con):
    con.executescript(MIGRATION)
    _, _, old, new = rows(con, "DRY RUN ALTER TABLE posts DROP likes")[0]
    assert (old, new) == ({"id": "a", "heading": "one", "likes": 7}, {"id": "a", "heading": "one"})
    assert rows(con, "SELECT * FROM posts") == ROWS


def test_a_time_has_the_columns_of_that_time(con):
    [before] = rows(con, "SELECT now()")
    con.executescript(MIGRATION)
    [after] = rows(con, "SELECT now()")
    con.execute("DELETE FROM posts")
    assert con.execute("SELECT title FROM posts AS OF TIMESTAMP ?", before).fetchall() == [("one",), ("two",)]
    assert con.execute("SELECT * FROM posts AS OF TIMESTAMP ?", after).fetchall() == ROWS


def test_an_older_transaction_keeps_its_columns(con, tmp_path):
    with kvql.connect(tmp_path / "store", autocommit=True) as other:
        other.execute("BEGIN")
        before = rows(other, "SELECT * FROM posts WHERE title = 'one'")
        con.executescript(MIGRATION)
        assert rows(other, "SELECT * FROM posts WHERE title = 'one'") == before == [("a", "one", "x")]


@pytest.mark.parametrize("is_bulk", [False, True])
def test_a_new_index_has_the_rows_that_others_commit_first(con, tmp_path, monkeypatch, is_bulk):
    con.executescript(f"BEGIN; {MIGRATION}")
    bulk_commits = spill_early(monkeypatch, 5_000 if is_bulk else 1 << 30)
    with kvql.connect(tmp_path / "store", autocommit=True) as other:
        other.execute("INSERT INTO posts SELECT 'k' || n, 't' || n, '' FROM generate_series(1, 300) n")
    assert bool(bulk_commits) == is_bulk
    con.execute("COMMIT")  # a bulk commit drops the unfinished indexes of others, so this builds them again
    assert rows(con, "SELECT id FROM posts WHERE heading IN ('one', 't7')") == [("a",), ("k7",)]
    with pytest.raises(kvql.IntegrityError):
        con.execute("INSERT INTO posts (id, heading) VALUES ('z', 't9')")


def test_a_table_that_is_altered_renamed_and_dropped_at_once_comes_back(con):
    con.executescript(f"""
        BEGIN; {MIGRATION}; UPDATE posts SET likes = 8 WHERE id = 'b'; ALTER TABLE posts RENAME TO old; DROP TABLE old;
        COMMIT; RESTORE NAMESPACE old""")
    assert rows(con, "SELECT * FROM old WHERE heading > 'a'") == [ROWS[0], ("b", "two", 8)]


@pytest.mark.parametrize("in_memory", [False, True])
def test_restore_and_history_use_the_new_names(tmp_path, in_memory):
    with kvql.connect(":memory:" if in_memory else tmp_path, autocommit=True) as con:
        con.executescript(TABLE)
        before = revision(con)
        con.executescript("""
            DELETE FROM posts WHERE id = 'a'; ALTER TABLE posts RENAME title TO heading;
            ALTER TABLE posts ADD title text DEFAULT 'new'""")
        assert rows(con, "SELECT heading FROM HISTORY OF posts WHERE id = 'a'") == [("one",), (None,)]
        con.execute(f"RESTORE FROM posts WHERE heading = 'one' AS OF REVISION {before}")
        assert rows(con, "SELECT heading, title FROM posts") == [("one", "new"), ("two", "new")]


def test_history_shows_values_of_earlier_types(con):
    con.executescript("""
        CREATE TABLE bills (due text, total numeric); INSERT INTO bills VALUES ('soon', 1.75);
        UPDATE bills SET due = '2026-01-02';
        ALTER TABLE bills ALTER due TYPE date USING due::date, ALTER total TYPE int""")
    day, exact = datetime(2026, 1, 2, tzinfo=UTC), Decimal("1.75")
    assert rows(con, "SELECT due, total FROM HISTORY OF bills") == [("soon", exact), (day, exact), (day, 2)]
    assert rows(con, "SELECT count(*) FROM HISTORY OF bills WHERE due = DATE '2026-01-02'") == [(2,)]


def test_the_past_is_read_by_the_primary_key_while_it_gave_the_keys(con):
    before = revision(con)
    con.execute("ALTER TABLE posts RENAME id TO k")
    for source in ["HISTORY OF posts WHERE k = 'a'", f"posts AS OF REVISION {before} WHERE id = 'a'"]:
        assert rows(con, f"SELECT title FROM {source}") == [("one",)]
        assert "point 'a'" in rows(con, f"EXPLAIN SELECT title FROM {source}")[0][1]
    con.executescript("DELETE FROM posts; ALTER TABLE posts DROP CONSTRAINT posts_pkey, ADD PRIMARY KEY (secret)")
    assert rows(con, "SELECT title FROM HISTORY OF posts WHERE secret = 'x'") == [("one",), (None,)]
    assert rows(con, f"SELECT title FROM posts AS OF REVISION {before} WHERE secret = 'x'") == [("one",)]


def shift_clock(monkeypatch, seconds):
    def clock():
        return SystemClock(lambda: time.time_ns() + seconds * 10**9)

    monkeypatch.setattr("kvql_server.frontends.local.SystemClock", clock)


@pytest.mark.parametrize("is_saved", [False, True])
@pytest.mark.parametrize("is_shortened", [False, True])
def test_dropped_values_leave_the_disk_when_their_history_ends(tmp_path, monkeypatch, is_saved, is_shortened):
    secrets = {key: b85encode(random.Random(key).randbytes(24)).decode() for key in ("kept", "updated", "deleted")}

    def after(hours):
        shift_clock(monkeypatch, hours * 3600)
        return kvql.connect(tmp_path, autocommit=True)

    def on_disk():
        files = b"".join([path.read_bytes() for path in tmp_path.iterdir()])
        return [key for key, secret in secrets.items() if secret.encode() in files]

    with after(0) as con:
        con.execute("CREATE TABLE posts (id text PRIMARY KEY, secret text UNIQUE, other text) WITH (history = '10h')")
        con.executemany("INSERT INTO posts VALUES (?, ?, 'stays')", secrets.items())
        past = f"SELECT id, secret FROM posts AS OF REVISION {revision(con)}"
        if is_saved:
            con.execute("VACUUM")
        con.executescript("ALTER TABLE posts DROP secret; ALTER TABLE posts RENAME other TO secret")
    with after(9) as con:
        con.executescript("UPDATE posts SET secret = 'new' WHERE id = 'updated'; DELETE FROM posts WHERE id < 'e'")
        if is_saved:
            con.execute("VACUUM")
        assert dict(rows(con, past)) == secrets
    assert on_disk() == list(secrets)
    if is_shortened:
        with after(9) as con:
            con.execute("ALTER NAMESPACE posts SET (history = '5h')")
    for _ in range(2):
        with after(11) as con:
            assert rows(con, "SELECT * FROM posts") == [("kept", "stays"), ("updated", "new")]
            assert rows(con, "SELECT secret FROM HISTORY OF posts WHERE id = 'deleted'") == [("stays",), (None,)]
            with pytest.raises(kvql.Error, match="72000"):
                rows(con, past)
        assert on_disk() == []
    assert subprocess.run([BIN / "kvql-server", "verify", tmp_path], check=False).returncode == 0


def test_the_columns_of_an_older_store_get_numbers(tmp_path, monkeypatch):
    shift_clock(monkeypatch, -int(time.time()))  # the store then keeps its own time, and its history
    with kvql.connect(shutil.copytree(HERE / "format-10/store", tmp_path / "old"), autocommit=True) as con:
        con.executescript("DROP VIEW roots; ALTER TABLE task_lists RENAME name TO label")
        states = rows(con, "SELECT label, key.revision FROM HISTORY OF task_lists WHERE id = 1")
        assert [label for label, _ in states] == ["home", "home"]
        for name, (_, at) in zip(["title", "name"], states, strict=True):
            assert rows(con, f"SELECT {name} FROM task_lists AS OF REVISION {at}") == [("home",), ("garden",)]


FAMILY = "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (up int REFERENCES parent)"


@pytest.mark.parametrize(
    ("meanwhile", "key"),
    [
        (f"{FAMILY}; RESTORE NAMESPACE parent AS old_parent", "REFERENCES old_parent"),
        (FAMILY, "NOT VALID"),
        ("CREATE TABLE parent (name text)", ""),
    ],
)
def test_a_child_is_restored_beside_new_tables(con, meanwhile, key):
    con.executescript(f"""
        {FAMILY}; INSERT INTO parent VALUES (1); INSERT INTO child VALUES (1); DROP TABLE parent, child;
        {meanwhile}; RESTORE NAMESPACE child AS old_child""")
    assert rows(con, "SELECT * FROM old_child") == [(1,)]
    definition = str(rows(con, "SHOW CREATE TABLE old_child"))
    assert key in definition if key else "REFERENCES" not in definition


@pytest.mark.parametrize("spills", [False, True])
def test_an_added_default_is_a_new_version(con, monkeypatch, spills):
    if spills:
        spill_early(monkeypatch, 1)
    before = revision(con)
    con.executescript(f"BEGIN; {MIGRATION}; INSERT INTO posts VALUES ('c'); COMMIT")
    assert rows(con, "SELECT key.version FROM posts") == [(2,), (2,), (1,)]
    assert rows(con, f"SELECT key.version FROM posts AS OF REVISION {before}") == [(1,), (1,)]
    write = "UPDATE posts SET likes = likes + 1 WHERE id = 'a' AND key.version = ? RETURNING key.version"
    with con.watch("WATCH posts WHERE key.version = 3", timeout=WAIT_S) as events:
        for version in range(2, 12):
            assert con.execute(write, [version - 1]).fetchall() == []
            assert con.execute(write, [version]).fetchall() == [(version + 1,)]
        assert next(events).value["likes"] == 8
    con.executescript("UPDATE posts SET likes = 0; ALTER TABLE posts DROP likes, ADD n int DEFAULT 1; VACUUM")
    assert rows(con, "SELECT key.version FROM posts") == [(14,), (4,), (3,)]
    states = rows(con, "SELECT key.event, key.version FROM HISTORY OF posts WHERE key = 'b'")
    assert states == [("PUT", 1), ("UPDATE", 3)]


@pytest.mark.parametrize(
    ("change", "changed"),
    [
        ("ADD n int DEFAULT 0", "abc"),
        ("ADD n int", ""),
        ("RENAME title TO heading", "abc"),
        ("RENAME late TO later", "b"),
        ("DROP late", "b"),
        ("ADD n int DEFAULT 0, DROP late", "abc"),
    ],
)
def test_changed_rows_show_the_commit_of_the_change(tmp_path, monkeypatch, change, changed):
    query = "SELECT key, key.revision, key.updated_at, key.created_at FROM posts"
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript(f"""{TABLE}; INSERT INTO posts VALUES ('c', 'three'); ALTER TABLE posts ADD late text;
            UPDATE posts SET late = 'z' WHERE id = 'b'""")
        before, seen = rows(con, query), revision(con)
        altered = con.execute(f"ALTER TABLE posts {change}").revision
        after = rows(con, query)
        for old, new in zip(before, after, strict=True):
            assert (new[1] == altered and new[2] > old[2] and new[3] == old[3]) if old[0] in changed else new == old
        assert rows(con, f"SELECT key FROM posts WHERE key.revision > {seen}") == list(zip(changed, strict=True))
        assert rows(con, f"{query} AS OF REVISION {seen}") == before
        assert rows(con, f"{query} AS OF REVISION {altered}") == after
    shift_clock(monkeypatch, 8 * 86_400)
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute("VACUUM")
        assert rows(con, query) == after
        write = "UPDATE posts SET secret = 'new' WHERE id = ? AND key.revision = ?"
        for key, old, *_ in before * 3:  # the later ones are prepared
            assert con.execute(write, [key, altered if key not in changed else old]).rowcount == 0
        assert [con.execute(write, row[:2]).rowcount for row in after] == [1, 1, 1]


def test_a_rename_leaves_the_earlier_table_of_that_name_alone(con):
    con.executescript(f"{MIGRATION}; ALTER TABLE posts RENAME TO old; CREATE TABLE posts (n int)")
    con.execute("CREATE TABLE links (heading text REFERENCES old (heading) DEFERRABLE INITIALLY DEFERRED)")
    con.executescript(
        "BEGIN; SELECT * FROM old; INSERT INTO links VALUES ('one'); ALTER TABLE posts RENAME TO new; COMMIT"
    )
    assert rows(con, "SELECT * FROM links") == [("one",)]


@pytest.mark.parametrize("end", ["ALTER TABLE posts ADD secret text", "ALTER NAMESPACE posts SET (history = '1h')"])
def test_old_states_keep_a_dropped_member(tmp_path, monkeypatch, end):
    query = "SELECT value ->> 'secret' FROM HISTORY OF posts WHERE id = 'a'"
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript(f"{TABLE}; {MIGRATION}")
    shift_clock(monkeypatch, 7_200)
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        assert rows(con, query) == [("x",)]
        con.execute(end)
        assert rows(con, query) == [(None,)]


@pytest.mark.parametrize("in_folder", [True, False])
def test_renaming_and_dropping_raise_the_version_on_every_engine(tmp_path, in_folder):
    with kvql.connect(str(tmp_path / "store") if in_folder else ":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, a int, b int)")
        con.execute("INSERT INTO t VALUES (1, 2, 3)")
        statements = ["ALTER TABLE t RENAME a TO c", "ALTER TABLE t DROP b", "UPDATE t SET c = 5"]
        for version, statement in enumerate(statements, 2):
            con.execute(statement)
            assert con.execute("SELECT key.version FROM t").fetchall() == [(version,)]
        con.execute("INSERT INTO t VALUES (2, 2)")
        assert con.execute("SELECT key.version FROM t ORDER BY id").fetchall() == [(4,), (1,)]
