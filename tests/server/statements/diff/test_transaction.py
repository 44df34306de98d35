"""SHOW DIFF TRANSACTION: it equals SHOW DIFF REVISION after the commit, and shows only what the user may read."""

import random
import re

import pytest
from kvql_server.transaction import write_set

import kvql
from tests.repetitions import enough
from tests.server.frontends.postgres.port import connect, started

ENGINES = [
    "memory",
    *[pytest.param(name, marks=pytest.mark.long) for name in ("folder", "hashtable", "etcd", "mongodb")],
]
SCHEMA = """
    CREATE TABLE parent (id int PRIMARY KEY, n int, doc jsonb);
    CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE note (id int PRIMARY KEY, child int REFERENCES child ON DELETE SET NULL);
    CREATE NAMESPACE pairs; USE pairs
"""
ROWS = """
    INSERT INTO parent (id) SELECT n FROM generate_series(0, 9) n ON CONFLICT DO NOTHING;
    INSERT INTO child SELECT id, id FROM parent ON CONFLICT DO NOTHING;
    INSERT INTO note SELECT id, id FROM child ON CONFLICT DO NOTHING;
    UPSERT k1 1, k2 2, k3 3, k4 4, k5 5; PUSH list0 1, 2, 3
"""
MEMBERS = "INSERT INTO MEMBERS OF pairs (key, key.type, member, score, value) VALUES"
STATEMENTS = [
    """INSERT INTO parent (id, doc) VALUES ({a}, {{"tags": [{b}, {a}]}}) ON CONFLICT DO NOTHING""",
    "DELETE FROM parent WHERE id % 3 = {t}",
    "INSERT INTO child SELECT id + 10 * {a}, id FROM parent ON CONFLICT DO NOTHING",
    "INSERT INTO note SELECT id, id FROM child WHERE id % 3 = {t} ON CONFLICT DO NOTHING",
    """UPDATE parent SET doc = {{"tags": [{a}], "b": {b}}} WHERE id >= {b}""",
    "UPDATE parent SET n = coalesce(n, 0) + {t}",
    "UPDATE parent SET id = id + 100 WHERE id = {a}",
    "DELETE FROM parent WHERE id % 10 = {a}",
    "TRUNCATE note",
    "TRUNCATE parent CASCADE",
    "TRUNCATE pairs",
    "UPSERT k{a} {b}",
    "UPSERT k{a} {b} TTL 1h",
    "EXPIRE k{a} {b}1h",
    "EXPIRE list{t} 2h",
    "PERSIST k{a}",
    "RENAME KEY k{a} TO k{b}",
    "DELETE FROM pairs WHERE key LIKE '%{a}'",
    "PUSH list{t} {a}, {b}",
    "POP list{t}",
    "UPDATE MEMBERS OF pairs SET value = {b} WHERE key = 'list{t}' AND value = {a}",
    MEMBERS + " ('set{t}', 'SET', 'm{a}', NULL, NULL), ('scores', 'ZSET', 'm{b}', {a}, NULL)",
    "UPDATE MEMBERS OF pairs SET score = score + 1 WHERE key = 'scores'",
    "DELETE FROM MEMBERS OF pairs WHERE member = 'm{a}'",
    "ALTER TABLE parent ADD COLUMN c{t} int DEFAULT {a}",
    "ALTER TABLE parent ADD COLUMN c{t} text",
    "ALTER TABLE parent DROP COLUMN c{t}",
    "ALTER TABLE parent RENAME COLUMN c{t} TO c{u}",
    "ALTER TABLE parent ALTER COLUMN c{t} TYPE text",
    "ALTER TABLE parent ADD CONSTRAINT small{t} CHECK (id < 1000)",
    "ALTER TABLE parent DROP CONSTRAINT small{t}",
    "CREATE INDEX by_n{t} ON parent (n)",
    "DROP INDEX by_n{t}",
    "COMMENT ON TABLE child IS 'version {a}'",
    "ALTER NAMESPACE pairs SET (max_keys = 100{a})",
    "CREATE TABLE extra{t} (id serial PRIMARY KEY, n int)",
    "CREATE TABLE extra{t} AS SELECT id, id AS n FROM parent",
    "INSERT INTO extra{t} (n) VALUES ({a})",
    "ALTER TABLE extra{t} RENAME TO extra{u}",
    "DROP TABLE extra{t}",
    "RESTORE NAMESPACE extra{t}",
    "CREATE OR REPLACE VIEW view{t} AS SELECT id FROM child WHERE id > {a}",
    "DROP VIEW view{t}",
    "CREATE MATERIALIZED VIEW kept AS SELECT id FROM child",
    "REFRESH MATERIALIZED VIEW kept",
    "CREATE SEQUENCE numbers{t} START {a}1",
    "DROP SEQUENCE numbers{t}",
    "CREATE TYPE mood{t} AS ENUM ('a{a}')",
    "DROP TYPE mood{t}",
    "SAVEPOINT point{t}",
    "ROLLBACK TO point{t}",
]


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        yield connection


def diff(con, clauses):
    """Return the rows as text, in which 1, 1.0 and TRUE differ, and the notices."""
    cursor = con.execute(f"SHOW DIFF {clauses}")
    # the query for the members of a collection names the revision once there is one
    notices = [(one.message, re.sub(r" AS OF REVISION \d+", "", one.hint or "")) for one in cursor.notices]
    return [repr(row) for row in cursor.fetchall()], notices


def attempt(con, chance, statements):
    """Run a random statement in the open transaction, and go on if it fails."""
    numbers = {"a": chance.randrange(10), "b": chance.randrange(10), "t": chance.randrange(3), "u": chance.randrange(3)}
    con.execute("SAVEPOINT attempt")
    try:
        con.execute(chance.choice(statements).format(**numbers))
    except kvql.Error:
        con.execute("ROLLBACK TO attempt")


def commit_and_compare(con):
    """Commit, and return the verbose rows that the transaction has shown."""
    before = con.execute("SELECT coalesce(max(revision), 0) FROM (SHOW HISTORY LIMIT 1)").fetchone()[0]
    shown = [diff(con, "TRANSACTION"), diff(con, "VERBOSE TRANSACTION")]
    last = con.execute("COMMIT").revision
    if last is None or last <= before:
        assert shown == [([], [])] * 2
    else:
        assert shown == [diff(con, f"REVISION {last}"), diff(con, f"VERBOSE REVISION {last}")]
    return shown[1][0]


@pytest.mark.guarantee("previews")
@pytest.mark.long
@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
@pytest.mark.parametrize("engine", ENGINES)
def test_the_diff_before_the_commit_equals_the_diff_after_it(engine, server_of, tmp_path):
    chance = random.Random(1)
    if engine in ("memory", "folder"):
        opened = kvql.connect(":memory:" if engine == "memory" else tmp_path, autocommit=True)
    else:
        opened = server_of(engine).connect("main")
    rows = []
    with opened as con:
        con.executescript(SCHEMA)
        for _ in range(enough(40 if engine == "memory" else 15, soak=300)):
            if chance.random() < 0.5:  # random statements alone would soon leave the tables empty
                con.executescript(ROWS)
            con.execute(chance.choice(["BEGIN", "BEGIN ISOLATION LEVEL READ COMMITTED"]))
            for _ in range(chance.randrange(1, 14)):
                attempt(con, chance, STATEMENTS)
            rows += commit_and_compare(con)
    for seen in ("('DELETE', 'child'", "'key.expires_at'", "('CREATE'", "'list"):
        assert any(seen in row for row in rows), seen


@pytest.mark.long
def test_writes_that_have_spilled_to_a_file(tmp_path, monkeypatch):
    monkeypatch.setattr(write_set, "SPILL_BYTES", 20_000)
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript(f"{SCHEMA}; INSERT INTO parent (id, n) SELECT n, n FROM generate_series(1, 3000) n; PUSH l 0")
        spills = []
        spilling = write_set.WriteSet.spilling
        monkeypatch.setattr(write_set.WriteSet, "spilling", lambda *given: spills.append(1) or spilling(*given))
        con.executescript(
            """BEGIN; UPDATE parent SET n = -n WHERE id % 2 = 0;
            SAVEPOINT s; DELETE FROM parent; ROLLBACK TO s;
            INSERT INTO child SELECT id, id FROM parent WHERE id <= 2000; DELETE FROM parent WHERE id <= 500;
            INSERT INTO MEMBERS OF pairs (key, value) SELECT 'l', n FROM generate_series(1, 1000) n"""
        )
        assert spills
        assert len(commit_and_compare(con)) == 1250 + 500 + 1500 + 1000


@pytest.mark.guarantee("previews")
@pytest.mark.long
def test_a_cascade_shows_only_what_the_user_may_read():
    with started() as server, server.connect("main") as admin, server.connect("main", user="user") as user:
        admin.executescript(
            f"""{SCHEMA}; INSERT INTO parent (id) VALUES (1), (2); INSERT INTO child VALUES (1, 1), (2, 1);
            INSERT INTO note VALUES (1, 1), (2, 2); GRANT WRITE ON NAMESPACE parent TO user;
            GRANT READ ON NAMESPACE note WHERE key LIKE '000000000002%' TO user"""
        )
        user.executescript("BEGIN; DELETE FROM parent WHERE id = 1")
        assert commit_and_compare(user) == [
            repr(("UPDATE", "note", "000000000002", "child", 2, None)),
            repr(("DELETE", "parent", "000000000001", None, {"id": 1}, None)),
        ]
        assert len(diff(admin, f"REVISION {user.last_revision}")[0]) == 5
        with connect(server) as port:
            port.execute("BEGIN")
            port.execute("UPDATE parent SET n = %s", [7])
            assert [row[:4] for row in port.execute("SHOW DIFF TRANSACTION")] == [
                ("INSERT", "parent", "000000000002", "n")
            ]


@pytest.mark.long
def test_a_commit_fails_only_if_a_shown_value_has_changed(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as con, kvql.connect(tmp_path, autocommit=True) as other:
        con.executescript("PUT a 1, b 1; BEGIN; UPSERT a 2")
        assert len(diff(con, "TRANSACTION")[0]) == 1
        other.executescript("UPSERT b 5; CREATE TABLE unrelated (a int)")
        con.executescript("COMMIT; BEGIN; UPSERT a 3")
        assert con.execute("SHOW DIFF TRANSACTION").fetchall() == [("UPDATE", "main", "a", None, 2, 3)]
        other.execute("UPSERT a 9")
        with pytest.raises(kvql.Error) as raised:
            con.execute("COMMIT")
        assert raised.value.sqlstate == "40001"


def test_it_needs_no_history_and_changes_nothing(con):
    con.executescript("CREATE NAMESPACE brief WITH (history = '0s'); USE brief; PUT a 1; BEGIN; UPDATE a 2")
    assert con.execute("SHOW DIFF TRANSACTION").fetchall() == [("UPDATE", "brief", "a", None, 1, 2)]
    con.executescript("DROP NAMESPACE brief; CREATE NAMESPACE brief; PUT b 3")
    assert [row[:3] for row in con.execute("SHOW DIFF TRANSACTION")] == [
        ("DELETE", "brief", "a"),
        ("INSERT", "brief", "b"),
    ]
    assert con.execute("FROM brief").fetchall() == [("b", 3)]
    con.execute("ROLLBACK")
    with pytest.raises(kvql.Error, match="only be used in a transaction") as raised:
        con.execute("SHOW DIFF TRANSACTION")
    assert raised.value.sqlstate == "25P01"
