"""Changes of schemas and enums beside other sessions, prepared statements and later commits."""

import enum

import psycopg
import pytest
from psycopg.types.enum import EnumInfo, register_enum

import kvql
from tests.server.frontends.postgres.port import connect

SETUP = """CREATE SCHEMA app; CREATE TYPE unused AS ENUM (); CREATE TYPE state AS ENUM ('new', 'done');
CREATE TABLE jobs (id int PRIMARY KEY, state state DEFAULT 'new'); CREATE INDEX ON jobs (state);
INSERT INTO jobs VALUES (1, 'new'), (2, 'done')"""


@pytest.fixture
def con(tmp_path):
    with kvql.connect(str(tmp_path), autocommit=True) as connection:
        connection.executescript(SETUP)
        yield connection


def undo_of(con, script):
    con.executescript(f"BEGIN; {script}; COMMIT")
    return f"RESTORE REVISION {con.execute('SHOW HISTORY').fetchone()[0]}"


def picture(con):
    queries = (
        "SELECT nspname, obj_description(oid) FROM pg_namespace",
        "SELECT enumtypid::regtype::text, enumlabel FROM pg_enum",
        "SHOW CREATE TABLE jobs",
        "SELECT * FROM jobs ORDER BY state",
        "SELECT id FROM jobs WHERE state = 'done'",
    )
    return [con.execute(query).fetchall() for query in queries]


@pytest.mark.parametrize(
    "change",
    [
        "ALTER TYPE state ADD VALUE 'first' BEFORE 'new'; INSERT INTO jobs VALUES (3, 'first')",
        "ALTER TYPE state RENAME VALUE 'new' TO 'fresh'",
        "ALTER TYPE state SET SCHEMA app; COMMENT ON SCHEMA app IS 'x'",
        "DROP TYPE state CASCADE",
        "CREATE SCHEMA more; CREATE TYPE more.kind AS ENUM ('a'); ALTER TABLE jobs ADD kind more.kind",
        "ALTER TYPE state RENAME TO old; CREATE TYPE state AS ENUM ('done', 'new'); "
        "ALTER TABLE jobs ALTER state DROP DEFAULT, ALTER state TYPE state USING state::text::state; DROP TYPE old",
        "CREATE TEMP TABLE ids AS SELECT 1 AS id; DELETE FROM jobs WHERE id IN (SELECT id FROM ids)",
    ],
)
def test_undo(con, change):
    con.execute("CREATE TEMP TABLE unrelated (n int)")
    before = picture(con)
    undo = undo_of(con, change)
    con.execute(f"DRY RUN {undo}")
    con.execute(undo)
    assert picture(con) == before


@pytest.mark.parametrize(
    ("change", "later"),
    [
        ("ALTER TYPE state ADD VALUE 'x' BEFORE 'new'", "INSERT INTO jobs VALUES (3, 'x')"),
        ("ALTER TYPE state ADD VALUE 'x'", "ALTER TABLE jobs ALTER state SET DEFAULT 'x'"),
        ("CREATE TYPE kind AS ENUM ('a')", "ALTER TABLE jobs ADD kind kind"),
        ("CREATE SCHEMA more", "CREATE SEQUENCE more.numbers"),
        ("ALTER TYPE state RENAME TO old", "CREATE TYPE state AS ENUM ('a')"),
    ],
)
def test_undo_keeps_what_a_later_commit_needs(con, change, later):
    undo = undo_of(con, change)
    con.execute(later)
    before = picture(con)
    with pytest.raises(kvql.Error, match="1 conflict"):
        con.execute(undo)
    with pytest.warns(kvql.ResultWarning, match="1 conflict skipped"):
        con.execute(f"{undo} ON CONFLICT DO NOTHING")
    assert picture(con) == before


def test_undo_keeps_a_later_label(con):
    undos = [undo_of(con, "ALTER TYPE state ADD VALUE 'x'"), undo_of(con, "DROP TABLE jobs")]
    con.execute("ALTER TYPE state ADD VALUE 'y' BEFORE 'new'")
    for undo in undos:
        con.execute(undo)
    found = con.execute("SELECT enum_range(state) FROM jobs WHERE state = 'done'")
    assert found.fetchall() == [(["y", "new", "done"],)]


@pytest.mark.parametrize("accident", ["DELETE FROM jobs WHERE id = 2", "DROP TABLE jobs"])
def test_rows_come_back_with_the_present_label(con, accident):
    undo = undo_of(con, accident)
    con.execute("ALTER TYPE state RENAME VALUE 'done' TO 'over'")
    con.execute(undo)
    assert con.execute("SELECT state FROM jobs WHERE id = 2").fetchall() == [("over",)]


@pytest.mark.parametrize(
    "query",
    [
        "SELECT state FROM jobs UNION SELECT 'done'",
        "VALUES ('done'::state), ('new')",
        "SELECT unnest(enum_range(NULL::state))",
        "SELECT unnest(array_agg(state)) FROM jobs",
        "SELECT CASE id WHEN 1 THEN state ELSE 'done' END FROM jobs",
        "SELECT first_value(state) OVER (PARTITION BY id) FROM jobs",
        "SELECT past[1]::state FROM (SELECT ARRAY[state]::state[] AS past FROM jobs)",
    ],
)
def test_kvqls_own_rules_keep_the_order(con, query):
    assert con.execute(f"{query} ORDER BY 1").fetchall() == [("new",), ("done",)]


def test_as_of_shows_the_earlier_label_in_its_order(con):
    revision = con.execute("SHOW HISTORY").fetchone()[0]
    con.execute("ALTER TYPE state RENAME VALUE 'new' TO 'fresh'")
    found = con.execute(f"SELECT state FROM jobs AS OF REVISION {revision} ORDER BY state")
    assert found.fetchall() == [("new",), ("done",)]


@pytest.mark.guarantee("serializability")
@pytest.mark.parametrize("step", [1, -1])
@pytest.mark.parametrize(
    "statements",
    [
        ("DROP SCHEMA app", "CREATE TABLE app.t (a int)"),
        ("DROP TYPE unused", "CREATE TABLE t (a unused)"),
        ("ALTER TYPE unused ADD VALUE 'x'", "CREATE TABLE t (a unused)"),
    ],
)
def test_only_one_of_two_racing_definitions_commits(port, statements, step):
    first, second = statements[::step]
    with connect(port) as one, connect(port) as other:
        one.execute(SETUP)
        one.execute(f"BEGIN; {first}")
        other.execute(second)
        with pytest.raises(psycopg.errors.SerializationFailure):
            one.execute("COMMIT")


def test_a_prepared_statement_follows_the_path_and_the_type(port):
    def repeated(label):
        query = "SELECT id, state FROM jobs WHERE state = %s"
        return {tuple(one.execute(query, [label], prepare=True)) for _ in range(10)}

    with connect(port, options="-c search_path=app,public") as one, connect(port) as other:
        other.execute(SETUP)
        assert repeated("new") == {((1, "new"),)}
        other.execute("ALTER TYPE state ADD VALUE 'x' BEFORE 'new'; INSERT INTO jobs VALUES (3, 'x')")
        assert repeated("x") == {((3, "x"),)}
        other.execute("CREATE TABLE app.jobs AS SELECT 4 AS id, 'x'::state AS state")
        assert repeated("x") == {((4, "x"),)}
        one.execute("SET search_path = public")
        assert repeated("x") == {((3, "x"),)}
        one.execute("CREATE TEMP TABLE jobs (LIKE jobs)")
        with one.cursor().copy("COPY jobs FROM STDIN") as copy:
            copy.write_row((5, "x"))
        assert repeated("x") == {((5, "x"),)}


@pytest.mark.parametrize("mark", ["%t", "%b"])
def test_a_driver_sends_the_oid_of_an_enum(port, mark):
    state = enum.Enum("State", "new done")
    with connect(port) as one:
        one.execute(SETUP)
        register_enum(EnumInfo.fetch(one, "state"), one, state)
        query = f"SELECT {mark}, array_agg(state ORDER BY state DESC) FROM jobs WHERE state = ANY ({mark})"
        found = one.execute(query, [state.new, list(state)], binary=mark == "%b").fetchone()
        assert found == (state.new, [state.done, state.new])
