"""SHOW DIFF: its rows, on all engines and ports, with rights, definitions and ended history."""

import random
from datetime import timedelta

import pytest
from kvql_server.statements.diff import pairs

import kvql
from tests.diffs import applied, document, edited, text
from tests.repetitions import enough
from tests.server.frontends.postgres.port import connect, started
from tests.servers import wait_until

ENGINES = ["folder", "hashtable", *[pytest.param(name, marks=pytest.mark.long) for name in ("etcd", "mongodb")]]


@pytest.fixture
def con(tmp_path):
    with kvql.connect(tmp_path / "store", autocommit=True) as connection:
        yield connection


def diff(con, clauses, *values):
    return con.execute(f"SHOW DIFF {clauses}", values).fetchall()


def commit(con, statements):
    con.executescript(statements)
    return con.last_revision


@pytest.mark.guarantee("previews")
@pytest.mark.parametrize("engine", ENGINES)
def test_the_rows_turn_the_first_state_into_the_second(engine, server_of, tmp_path):
    chance = random.Random(engine)
    opened = kvql.connect(tmp_path, autocommit=True) if engine == "folder" else server_of(engine).connect("main")
    with opened as con:
        state = {}
        states = {commit(con, "CREATE NAMESPACE seeded; USE seeded"): state}
        for number in range(enough(6, soak=60)):
            con.execute("TRUNCATE seeded" if number == 3 else f"DELETE FROM seeded WHERE key LIKE '%{number % 10}'")
            state = dict(con.execute("SELECT key, value FROM seeded").fetchall())
            keys = [f"k{at}" for at in chance.sample(range(25), 15)]
            written = {key: edited(chance, state[key]) if key in state else document(chance) for key in keys}
            con.executemany("UPSERT ? ?", written.items())
            state = states[con.last_revision] = state | written
        con.executescript("CREATE NAMESPACE other; INSERT INTO other (key, value) SELECT key, value FROM seeded")
        for first, old in states.items():
            rows = diff(con, "FROM seeded AS OF REVISION ?", first)
            assert applied(old, rows) == text(state)
            assert [row[2] for row in rows] == sorted([row[2] for row in rows])
            assert diff(con, "FROM seeded AS OF REVISION ? TO other", first) == rows
            for second in chance.sample(list(states), 3):
                rows = diff(con, "FROM seeded AS OF REVISION ? TO seeded AS OF REVISION ?", first, second)
                assert applied(old, rows) == text(states[second])
                assert first >= second or diff(con, "REVISION ? TO ?", first + 1, second) == rows
        assert applied(state, diff(con, "REVISION ?", commit(con, "DROP NAMESPACE other"))) == "{}"


def test_pages_of_two_namespaces_are_joined_and_only_written_keys_of_one_are_read(con, monkeypatch):
    fill = "CREATE NAMESPACE {0}; INSERT INTO {0} (key, value) SELECT 'k' || n, n FROM generate_series(1, 9000) n WHERE"
    before = commit(con, f"{fill.format('a')} n % 7 > 0; {fill.format('b')} n % 11 > 0")
    wanted = sorted([f"k{n}" for n in range(1, 9001) if (n % 7 > 0) != (n % 11 > 0)])
    assert [row[2] for row in diff(con, "FROM a TO b")] == wanted
    con.execute("UPDATE a SET value = 0 WHERE key = 'k5'")
    compared = []
    monkeypatch.setattr(pairs, "is_identical", lambda *values: compared.append(values))
    assert diff(con, "FROM a AS OF REVISION ?", before) == [("UPDATE", "a", "k5", None, 5, 0)]
    assert compared == [(5, 0)]


def test_members_of_each_kind(con):
    insert = "INSERT INTO MEMBERS OF main (key, key.type, member, score, value) VALUES"
    before = commit(
        con,
        f"""PUSH jobs a, {{"n": 1}}, c; PUSH plain 1; {insert} ('h', 'HASH', 'f', NULL, 'x'),
        ('s', 'SET', 'ann', NULL, NULL), ('z', 'ZSET', 'ann', 1, NULL), ('z', 'ZSET', 'bob', 2, NULL),
        ('x', 'STREAM', '1-0', NULL, {{"a": "b"}})""",
    )
    last = commit(
        con,
        f"""POP jobs; PUSH jobs d; DELETE FROM main WHERE key = 'plain'; PUT plain {{"collection": "list", "size": 1}};
        UPDATE MEMBERS OF main SET score = 3 WHERE key = 'z' AND member = 'ann';
        UPDATE MEMBERS OF main SET value = 'y' WHERE key = 'h';
        {insert} ('s', 'SET', 7, NULL, NULL), ('x', 'STREAM', '2-0', NULL, {{"a": "c"}})""",
    )
    rows = diff(con, "FROM main AS OF REVISION ?", before)
    assert [(row[0], *row[2:]) for row in rows] == [
        ("UPDATE", "h", "f", "x", "y"),
        ("DELETE", "jobs", "value[0]", "a", None),
        ("INSERT", "jobs", "value[2]", None, "d"),
        ("UPDATE", "plain", None, *[{"collection": "list", "size": 1}] * 2),
        ("INSERT", "s", '"7"', None, 7),
        ("INSERT", "x", '"2-0"', None, {"a": "c"}),
        ("UPDATE", "z", "ann", 1.0, 3.0),
    ]
    assert diff(con, "REVISION ? TO ?", before + 1, last) == rows


def test_definitions_count_as_far_as_they_change_pairs(con):
    first = commit(con, "BEGIN; CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 5); COMMIT")
    key = "000000000001"
    assert diff(con, "REVISION ?", first) == [("INSERT", "t", key, None, None, {"id": 1, "n": 5})]
    assert diff(con, "REVISION ?", commit(con, "ALTER TABLE t RENAME TO u")) == []
    assert diff(con, "REVISION ?", commit(con, "ALTER TABLE u DROP n")) == [("DELETE", "u", key, "n", 5, None)]
    assert diff(con, "FROM u AS OF REVISION ?", first) == [("DELETE", "u", key, "n", 5, None)]
    dropped = commit(con, "DROP TABLE u")
    assert diff(con, "REVISION ? TO ?", first, dropped) == []
    assert diff(con, "REVISION ?", commit(con, "RESTORE NAMESPACE u")) == [("INSERT", "u", key, None, None, {"id": 1})]


def test_a_pair_is_gone_from_its_time_of_expiry(con):
    before = commit(con, "PUT a 1 TTL 20ms")
    [(ends,)] = con.execute("SELECT key.expires_at FROM main AS OF REVISION ?", [before])
    ends += timedelta(microseconds=1)
    wait_until(lambda: con.execute("SELECT now()").fetchone()[0] > ends)
    rows = diff(con, "FROM main AS OF REVISION ? TO main AS OF TIMESTAMP ?", before, ends)
    assert rows == [("DELETE", "main", "a", None, 1, None)]


def test_ended_and_erased_history_is_not_taken_for_no_change(con):
    con.execute("CREATE NAMESPACE brief WITH (history = '0s')")
    kept = commit(con, "PUT a 1, secret 2")
    lost = commit(con, "INSERT INTO brief (key, value) VALUES ('a', 1)")
    with pytest.raises(kvql.Error, match="is no longer in the history"):
        diff(con, "REVISION ?", lost)
    assert con.execute("SHOW DIFF REVISION ?", [kept]).notices == []
    with pytest.warns(kvql.ResultWarning, match="not compared.*brief"):
        diff(con, "REVISION ?", commit(con, "BEGIN; PUT b 1; DELETE FROM brief; COMMIT"))
    con.execute("PURGE FROM main WHERE key = 'secret'")
    with pytest.warns(kvql.ResultWarning, match="not compared.*brief"):
        cursor = con.execute("SHOW DIFF REVISION ? TO ?", [kept, lost])
    assert cursor.fetchall() == [("INSERT", "main", "a", None, None, 1)]
    assert "erased by PURGE" in cursor.notices[0].message


@pytest.mark.guarantee("previews")
def test_a_user_sees_only_readable_keys_on_each_port():
    with started() as server, server.connect("main") as admin:
        before = commit(
            admin,
            """PUT a1 1, b1 1; PUSH b2 1; CREATE NAMESPACE hidden;
            GRANT READ ON NAMESPACE main WHERE key LIKE 'a%' TO user""",
        )
        last = commit(admin, "BEGIN; UPSERT a1 2, b1 2; PUSH b2 2; INSERT INTO hidden VALUES ('a', 1); COMMIT")
        assert len(diff(admin, "REVISION ?", last)) == 4
        with server.connect("main", user="user") as user:
            wanted = [("UPDATE", "main", "a1", None, 1, 2)]
            assert diff(user, "REVISION ?", last) == diff(user, "FROM main AS OF REVISION ?", before) == wanted
            assert diff(user, "FROM main AS OF REVISION ? LIKE b1", before) == []
            with pytest.raises(kvql.Error, match="hidden does not exist"):
                diff(user, "FROM main TO hidden")
        with connect(server) as port:
            for clauses, values in (("REVISION %s", [last]), ("FROM main AS OF REVISION %s LIKE %s", [before, "a%"])):
                assert ("UPDATE", "main", "a1") in [row[:3] for row in diff(port, clauses, *values)]
