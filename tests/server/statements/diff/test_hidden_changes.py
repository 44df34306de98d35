"""SHOW DIFF gives notices about what its rows leave out: the members of collections, and changes that cancel out."""

import pytest
from kvql_server.statements.diff import cancelled_changes

import kvql
from kvql.errors import Reason
from tests.server.statements.diff.test_filtered_commits import MINE, run

SETUP = """PUT a 1, doc {"n": 1, "m": 1, "tags": ["x"]}; PUSH jobs 'old'; CREATE TABLE t (id int PRIMARY KEY, n int);
    INSERT INTO t VALUES (1, 1), (2, 1)"""


@pytest.fixture(params=["memory", pytest.param("folder", marks=pytest.mark.long)])
def con(request, tmp_path):
    with kvql.connect(":memory:" if request.param == "memory" else tmp_path, autocommit=True) as connection:
        connection.executescript(SETUP)
        yield connection


def notices(con, statement, reason):
    cursor = con.execute(statement)
    cursor.fetchall()
    return [notice for notice in cursor.notices if notice.reason == reason]


def members(con, clauses):
    """Run the hint of a verbose diff. Return the change, namespace, key and value of each member."""
    [notice] = notices(con, f"SHOW DIFF VERBOSE {clauses}", Reason.MEMBERS_NOT_SHOWN)
    return sorted((*row[:3], row[-1]) for row in con.execute(notice.hint))


def test_the_hint_lists_the_members_as_the_commits_left_them(con):
    first = con.last_revision + 1
    run(con, "*PUSH 'it''s' 'refund', 'mail'", "PUT other 1", "*DELETE jobs")
    last = con.last_revision
    run(con, "POP 'it''s'", "PUSH jobs 'new'", "ALTER TABLE main RENAME TO renamed")
    expected = [
        ("DELETE", "renamed", "jobs", "old"),
        ("INSERT", "renamed", "it's", "mail"),
        ("INSERT", "renamed", "it's", "refund"),
    ]
    assert members(con, MINE) == expected
    assert members(con, f"REVISION {first} TO {last}") == expected


def test_the_members_of_a_dropped_namespace(con):
    con.execute("DROP NAMESPACE main")
    assert members(con, f"REVISION {con.last_revision}") == [("DELETE", "main", "jobs", "old")]


def test_the_members_in_a_transaction_and_in_another_namespace(con):
    con.executescript("BEGIN; DELETE jobs; PUSH mail 'hello'")
    assert members(con, "TRANSACTION") == [("DELETE", "main", "jobs", "old"), ("INSERT", "main", "mail", "hello")]
    con.executescript("ROLLBACK; CREATE NAMESPACE copy; USE copy; PUSH mail 'hello'")
    assert members(con, "FROM main TO copy") == [("DELETE", "main", "jobs", "old"), ("INSERT", "copy", "mail", "hello")]


def test_the_hint_stays_short_for_many_collections(con):
    with con.transaction():
        con.executemany("PUSH ? 1", [[f"list{number}"] for number in range(500)])
    [notice] = notices(con, f"SHOW DIFF VERBOSE REVISION {con.last_revision}", Reason.MEMBERS_NOT_SHOWN)
    assert len(notice.hint) < 300
    assert len(con.execute(notice.hint).fetchall()) == 500


def test_a_changed_collection_needs_no_notice(con):
    con.execute("PUSH jobs 'new'")
    assert con.execute(f"SHOW DIFF VERBOSE REVISION {con.last_revision}").notices == []


SET_DOC = "*UPDATE main SET {} WHERE key = 'doc'".format


@pytest.mark.guarantee("previews")
@pytest.mark.parametrize(
    "statements",
    [
        ["*UPDATE a 2", "*UPDATE a 1"],
        ["*UPDATE a 2", "PUT copy 2", "*UPDATE a 3", "*UPDATE a 1"],
        ["*INSERT INTO t VALUES (3, 1)", "*UPDATE t SET n = 2", "*DELETE FROM t WHERE id = 3"],
        ["*DELETE FROM t", "*INSERT INTO t VALUES (1, 1)"],
        [SET_DOC("n = 2, m = 2"), SET_DOC("n = 1")],
        [SET_DOC("n = 2"), SET_DOC("m = 2")[1:], SET_DOC("n = 1")],
        [SET_DOC('tags = ["x", "y"]'), SET_DOC('tags = ["z", "x", "y"]'), SET_DOC('tags = ["z", "x"]')],
        ["*PUSH mail 1", "*POP mail"],
        ["*PUSH jobs 'a'", "*PUSH jobs 'b'", "*POP jobs", "*POP jobs"],
        ["*EXPIRE a 1h", "*PERSIST a"],
        ["*CREATE TABLE scratch AS SELECT * FROM t", "*DROP TABLE scratch"],
        ["*CREATE INDEX by_n ON t (n)", "*ALTER TABLE t ADD note text", "*DROP INDEX by_n"],
    ],
)
def test_changes_that_cancel_out_get_a_notice(con, statements):
    first = con.last_revision + 1
    run(con, *statements)
    for statement in (
        f"SHOW DIFF {MINE}",
        f"SHOW DIFF VERBOSE REVISION {first} TO {con.last_revision}",
        f"SELECT count(*) FROM (SHOW DIFF {MINE}) AS d",
    ):
        [notice] = notices(con, statement, Reason.CHANGES_CANCEL_OUT)
        assert f"revision {con.last_revision} reverses" in notice.message
        assert notice.hint.endswith(f"SHOW DIFF VERBOSE REVISION {first}")


@pytest.mark.parametrize(
    "statements",
    [
        ["*UPDATE a 2", "*UPDATE a 3"],
        ["*UPDATE a 1", "*UPDATE a 1", "*UPDATE a 2", "*UPDATE a 2"],
        ["*UPDATE a 2", "UPDATE a 1", "*PUT b 1"],
        ["*UPDATE a 2", "UPDATE a 5", "*UPDATE a 1"],
        [SET_DOC("n = 2"), SET_DOC("n = 5")[1:], SET_DOC("n = 1")],
        ["*INSERT INTO t VALUES (3, 1)", "*UPDATE t SET n = 2"],
        ["*POP jobs", "*PUSH jobs 'new'"],
        ["*PUSH jobs 'new'", "*POP jobs"],
        ["*CREATE INDEX by_n ON t (n)", "*ALTER TABLE t ADD note text"],
    ],
)
def test_other_changes_get_none(con, statements):
    run(con, *statements)
    assert notices(con, f"SHOW DIFF {MINE}", Reason.CHANGES_CANCEL_OUT) == []


def test_a_long_search_says_that_it_is_incomplete(con, monkeypatch):
    monkeypatch.setattr(cancelled_changes, "STEPS_MAX", 10)
    run(con, *[f"*UPDATE a {number}" for number in range(2, 9)], "*UPDATE a 1")
    [notice] = notices(con, f"SHOW DIFF {MINE}", Reason.CHANGES_CANCEL_OUT)
    assert "too many changes to check" in notice.message


@pytest.mark.long
@pytest.mark.parametrize("engine", ["hashtable", "etcd", "mongodb"])
def test_on_a_server_and_with_hidden_keys(engine, server_of):
    server = server_of(engine)
    server.drop_namespaces()
    with server.connect("main") as admin:
        admin.executescript("DROP USER IF EXISTS reader; CREATE USER reader PASSWORD 'a-long-password'; PUT secret 1")
        admin.execute("GRANT READ ON NAMESPACE main WHERE key LIKE 'open%' TO reader")
        first = admin.last_revision + 1
        run(admin, "UPDATE secret 2", "PUSH secrets 1", "PUSH open 'job'", "UPDATE secret 1")
        commits = f"REVISION {first} TO {admin.last_revision}"
        assert notices(admin, f"SHOW DIFF {commits}", Reason.CHANGES_CANCEL_OUT)
        with server.connect("main", user="reader", password="a-long-password") as reader:
            assert notices(reader, f"SHOW DIFF {commits}", Reason.CHANGES_CANCEL_OUT) == []
            assert members(reader, commits) == [("INSERT", "main", "open", "job")]
        admin.execute("DROP USER reader")
