"""The rows that SHOW DIFF VERBOSE adds, and the notices about changes that a preview doesn't show."""

import warnings

import pytest

import kvql
from tests.server.frontends.postgres.port import started


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection, warnings.catch_warnings():
        warnings.simplefilter("error")
        yield connection


def shown(con, statement):
    cursor = con.execute(statement)
    return cursor.fetchall(), [notice.message for notice in cursor.notices]


def of_commit(con, statements, form="VERBOSE REVISION"):
    con.executescript(statements)
    return shown(con, f"SHOW DIFF {form} {con.last_revision}")


def test_expiry_times(con):
    assert of_commit(con, "PUT a 1", "REVISION")[1] == []
    assert of_commit(con, "EXPIRE a 1h", "REVISION") == ([], ["changes to expiry times are not shown"])
    [(ends,)] = con.execute("SELECT key.expires_at FROM main")
    row = ("UPDATE", "main", "a", "key.expires_at", None, ends)
    assert shown(con, "SHOW DIFF VERBOSE FROM main AS OF REVISION 1") == ([row], [])
    assert of_commit(con, "PERSIST a") == ([(*row[:4], ends, None)], [])
    assert [row[:4] for row in of_commit(con, "PUT b 1 TTL 1h")[0]] == [
        ("INSERT", "main", "b", None),
        ("INSERT", "main", "b", "key.expires_at"),
    ]
    assert of_commit(con, "DELETE b") == ([("DELETE", "main", "b", None, 1, None)], [])


@pytest.mark.parametrize(
    ("statement", "rows"),
    [
        ("ALTER TABLE t ALTER n SET NOT NULL", [("ALTER", "t", "column n", "n int", "n int NOT NULL")]),
        ("ALTER TABLE t RENAME n TO m", [("ALTER", "t", "column m", "n int", "m int")]),
        ("ALTER TABLE t RENAME TO u", [("ALTER", "u", "table", "t", "u")]),
        ("ALTER TABLE t ADD m text DEFAULT 'x'", [("CREATE", "t", "column m", None, "m text DEFAULT ('x')")]),
        ("ALTER TABLE t ADD CONSTRAINT c CHECK (n > 0)", [("CREATE", "t", "constraint c", None, "CHECK (n > 0)")]),
        ("CREATE UNIQUE INDEX i ON t (n)", [("CREATE", "t", "index i", None, "UNIQUE (n)")]),
        ("ALTER NAMESPACE t SET (max_keys = 5)", [("CREATE", "t", "option max_keys", None, "5")]),
        ("COMMENT ON COLUMN t.n IS 'x'", [("CREATE", "t", "comment on column n", None, "x")]),
        ("DROP TABLE t", [("DROP", "t", "table", "t", None), ("DROP", "t", "column n", "n int", None)]),
        ("CREATE NAMESPACE e", [("CREATE", "e", "namespace", None, "e")]),
        ("CREATE SEQUENCE s START 5", [("CREATE", "s", "sequence", None, "AS bigint START WITH 5")]),
        ("CREATE TYPE e AS ENUM ('a')", [("CREATE", "e", "type", None, "ENUM ('a')")]),
        ("CREATE SCHEMA s", [("CREATE", "s", "schema", None, "s")]),
    ],
)
def test_definitions(con, statement, rows):
    con.execute("CREATE TABLE t (n int)")
    assert of_commit(con, statement) == ([(*row[:2], None, *row[2:]) for row in rows], [])
    assert shown(con, f"SHOW DIFF REVISION {con.last_revision}") == ([], ["changes to definitions are not shown"])


def test_a_table_without_history_does_not_hide_a_new_view(con):
    con.execute("CREATE NAMESPACE brief WITH (history = '0s')")
    con.execute("INSERT INTO brief VALUES ('a', 1)")
    con.execute("CREATE VIEW v AS SELECT 1 AS a")
    con.execute("INSERT INTO brief VALUES ('b', 1)")
    with pytest.warns(kvql.ResultWarning, match="not compared"):
        assert shown(con, "SHOW DIFF VERBOSE REVISION 3")[0][0] == ("CREATE", "v", None, "view", None, "v")


def test_the_definitions_of_two_states(con):
    con.executescript("CREATE TABLE verbose (id int PRIMARY KEY); CREATE TABLE transaction (id int PRIMARY KEY)")
    assert shown(con, "SHOW DIFF FROM verbose TO transaction") == ([], [])
    con.execute("CREATE INDEX early ON verbose (id)")
    [(between,)] = con.execute("SELECT now()")
    con.executescript("ALTER TABLE verbose ADD n int; BEGIN; ALTER TABLE verbose ADD own int")

    def paths(clauses, *values):
        return [(row[0], row[3]) for row in con.execute(f"SHOW DIFF VERBOSE FROM {clauses}", values)]

    added = [("CREATE", "column n"), ("CREATE", "column own")]
    assert paths("verbose AS OF TIMESTAMP ?", between) == added
    assert paths("verbose AS OF REVISION 1") == paths("transaction TO verbose") == [*added, ("CREATE", "index early")]
    assert paths("verbose AS OF REVISION 3 TO verbose AS OF REVISION 4") == added[:1]
    assert paths("verbose AS OF REVISION 4") == added[1:]


@pytest.mark.long
def test_hidden_definitions_and_expiry_times_leave_no_trace():
    with started() as server, server.connect("main") as admin, server.connect("main", user="user") as user:
        admin.executescript(
            """PUT a 1, b 1; GRANT READ ON NAMESPACE main WHERE key LIKE 'a%' TO user;
            BEGIN; EXPIRE b 1h; CREATE TABLE t (id serial); CREATE SCHEMA s; CREATE TYPE e AS ENUM ('a');
            CREATE VIEW v AS SELECT 1; COMMIT"""
        )
        for form in ("REVISION", "VERBOSE REVISION"):
            assert shown(user, f"SHOW DIFF {form} {admin.last_revision}") == ([], [])
        assert shown(admin, f"SHOW DIFF REVISION {admin.last_revision}")[1] == [
            "changes to expiry times and definitions are not shown"
        ]


@pytest.mark.parametrize(
    ("statement", "notice"),
    [
        ("UPDATE main SET key.ttl = 1s", "2 expiry times would change"),
        ("EXPIRE a 1h", "1 expiry time would change"),
        ("PERSIST b", "1 expiry time would change"),
        ("UPSERT b 5", "1 expiry time would change"),
        ("PUT c 5 TTL 1h", "1 expiry time would change"),
        ("RESTORE REVISION 2", "1 expiry time would change"),
        ("RESTORE b AS OF REVISION 1", "1 expiry time would change"),
        ("UPDATE main SET value = 5", None),
        ("DELETE b", None),
    ],
)
def test_dry_run_mentions_expiry_times(con, statement, notice):
    con.executescript("PUT a 1, b 1; EXPIRE b 1h")
    messages = shown(con, f"DRY RUN {statement}")[1]
    assert [one for one in messages if "expiry time" in one] == ([notice] if notice else [])
