"""How each kind of change counts for ``max_changed_rows``, and which changes a limited user may not make at all."""

from contextlib import closing

import pytest
from kvql_server.executor.limits import changed_rows, reversibility
from kvql_server.request.search_path import SearchPath

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from tests.rights.people import add_user, answer
from tests.server.statements.undoing.twins import Store

TABLE = "CREATE TABLE t (id serial PRIMARY KEY, n int); INSERT INTO t (n) VALUES (1), (2), (3)"
IDENTITY = "TABLE u (id int GENERATED ALWAYS AS IDENTITY)"
LIST = "PUSH jobs 1, 2, 3, 4, 5"


@pytest.fixture
def store():
    with closing(Store(script="CREATE NAMESPACE main")) as made:
        yield made


def set_limit(session, rows):
    """Update the account as a server does after ALTER USER."""
    account = session.lane.account
    account.limits = {} if rows is None else {"max_changed_rows": rows}
    account.rows_max = rows


def limited(store, name, *permissions):
    session = store.session(add_user(store.engine, name, *permissions))
    session.lane.path = SearchPath()  # temporary tables need one
    session.lane.account = store.executor.sessions.account(name)
    set_limit(session, 10)
    return session


@pytest.fixture
def agent(store):
    """Return the session of a limited administrator, whom no missing privilege stops."""
    return limited(store, "agent", "ADMIN")


def check_refused(session, statements, sqlstate):
    revision = session.store.revision
    error = session.refusal(statements)
    assert (error.sqlstate, session.store.revision) == (sqlstate, revision), error
    return error


@pytest.mark.parametrize(
    ("setup", "change", "rows"),
    [
        (LIST, "EXPIRE jobs 1h", 5),
        (f"{LIST}; EXPIRE jobs 2h", "EXPIRE jobs 1h", 5),
        (f"{LIST}; EXPIRE jobs 2h", "EXPIRE jobs 3h", 1),
        (f"{LIST}; EXPIRE jobs 2h", "PUSH jobs 6, 7", 2),
        (f"{LIST}; EXPIRE jobs 2h", "PERSIST jobs", 1),
        ("PUSH jobs 1", "PUSH jobs 2, 3, 4; EXPIRE jobs 1h", 3),
        (LIST, "POP jobs; POP jobs; PUSH jobs 6", 3),
        (LIST, "DELETE jobs", 5),
        (LIST, "UPSERT jobs 1", 5),
        (LIST, "PUSH other 1, 2; PUT a 1", 3),
        (LIST, "PUSH other 1, 2; DELETE other; PUT a 1", 1),
        (f"{LIST}; PUT a 1", "UPSERT a 2", 1),
        (f"{LIST}; PUT a 1", "EXPIRE a 1h", 1),
        (f"{LIST}; PUT a 1", "TRUNCATE main", 6),
        (LIST, f"TRUNCATE main; {LIST}, 6, 7", 7),
        (LIST, "TRUNCATE main; PUSH jobs 1; PUT a 1", 6),
        ("PUT a 1", "DELETE a; PUT b 1; DELETE b", 1),
        (TABLE, "UPDATE t SET n = 0; UPDATE t SET n = 9; PUT a 1", 4),
        (TABLE, "TRUNCATE t; INSERT INTO t VALUES (1, 0), (4, 0)", 4),
        (TABLE, "DROP TABLE t", 3),
        (f"{TABLE}; DROP TABLE t", "RESTORE NAMESPACE t", 3),
        (TABLE, "ALTER TABLE t DROP n", 3),
        (f"{TABLE}; ALTER TABLE t DROP n", "DELETE FROM t WHERE id = 1", 1),
        (f"{TABLE}; ALTER TABLE t ADD m int DEFAULT 1", "DELETE FROM t WHERE id = 1", 1),
        (TABLE, "ALTER TABLE t RENAME n TO m", 3),
        (TABLE, "ALTER TABLE t ADD m int; PUT a 1", 1),
        (TABLE, "ALTER TABLE t RENAME TO u; PUT a 1", 1),
        (TABLE, "CREATE TEMP TABLE scratch AS SELECT * FROM t; PUT a 1", 1),
    ],
)
def test_a_change_needs_a_limit_of_exactly_its_rows(store, agent, setup, change, rows):
    store(setup)
    set_limit(agent, rows - 1)
    check_refused(agent, f"BEGIN; {change}; COMMIT", errors.LIMIT)
    set_limit(agent, rows)
    agent(f"BEGIN; {change}; COMMIT")


def test_a_column_that_a_folder_rewrites_later_counts_once(tmp_path):
    with closing(Store(tmp_path, TABLE)) as store:
        agent = limited(store, "agent", "ADMIN")
        set_limit(agent, 2)
        check_refused(agent, "ALTER TABLE t DROP n", errors.LIMIT)
        agent("ALTER TABLE t ADD m int")
        store("ALTER TABLE t DROP n")
        agent("BEGIN; COMMENT ON TABLE t IS 'narrow'; DELETE FROM t WHERE id = 1; COMMIT")


def test_a_dry_run_has_a_notice_only_above_the_limit(store, agent):
    store(TABLE)
    set_limit(agent, 2)
    results = [agent.result(f"DRY RUN DELETE FROM t WHERE id <= {rows}") for rows in (2, 3)]
    assert [[notice.reason for notice in result.notices] for result in results] == [[], [errors.Reason.ROW_LIMIT]]


def test_the_error_does_not_reveal_the_name_of_a_hidden_table(store):
    ann = limited(store, "ann")
    store(f"""{TABLE}; CREATE TABLE secrets (t int REFERENCES t ON DELETE CASCADE); INSERT INTO secrets VALUES (1);
        ALTER NAMESPACE secrets SET (history = '0s'); GRANT WRITE ON NAMESPACE t TO ann""")
    assert "secrets" not in check_refused(ann, "DELETE FROM t", errors.PERMISSION_DENIED).message
    store("GRANT READ ON NAMESPACE secrets TO ann")
    assert "secrets" in check_refused(ann, "DELETE FROM t", errors.PERMISSION_DENIED).message


def test_reversible_changes_of_definitions_are_allowed(store, agent):
    store(f"{TABLE}; CREATE SEQUENCE s; CREATE VIEW v AS SELECT 1; GRANT READ ON NAMESPACE t TO agent")
    agent("ALTER SEQUENCE s OWNED BY t.n; DROP VIEW v; DROP TABLE t")
    agent("BEGIN; CREATE SEQUENCE new; ALTER SEQUENCE new RESTART WITH 50; COMMIT")
    assert store("SELECT nextval('new')") == [(50,)]


def test_a_commit_with_too_many_writes_to_count_is_refused(agent, monkeypatch):
    monkeypatch.setattr(changed_rows, "_SPARE_WRITES", 0)
    error = check_refused(agent, "INSERT INTO main SELECT 'k' || n, n FROM generate_series(1, 99) n", errors.LIMIT)
    assert "more than 10 rows" in error.message


@pytest.mark.parametrize(
    ("grant", "amount"),
    [
        ("READ ON NAMESPACE main", "more than 10 rows"),
        ("READ ON NAMESPACE child WHERE KEY LIKE 'a%'", "more than 10 rows"),
        ("READ ON NAMESPACE child", "21 rows"),
        ("WRITE ON NAMESPACE child", "21 rows"),
    ],
)
def test_the_error_does_not_reveal_the_number_of_hidden_rows(store, grant, amount):
    ann = limited(store, "ann")
    store(f"""{TABLE}; CREATE TABLE child (t int REFERENCES t ON DELETE CASCADE);
        INSERT INTO child SELECT 1 FROM generate_series(1, 20);
        GRANT WRITE ON NAMESPACE t TO ann; GRANT {grant} TO ann""")
    assert amount in check_refused(ann, "DELETE FROM t WHERE id = 1", errors.LIMIT).message


@pytest.mark.parametrize(
    ("option", "value"),
    [("history", "'30d'"), ("history_bytes", "'9MB'"), ("max_keys", "9"), ("default_ttl", "'1d'"), ("public", "TRUE")],
)
def test_an_option_can_be_neither_added_nor_removed(store, agent, option, value):
    addition = f"ALTER NAMESPACE main SET ({option} = {value})"
    check_refused(agent, addition, errors.PERMISSION_DENIED)
    check_refused(agent, f"CREATE NAMESPACE new WITH ({option} = {value})", errors.PERMISSION_DENIED)
    store(addition)
    check_refused(agent, f"ALTER NAMESPACE main SET ({option} = NULL)", errors.PERMISSION_DENIED)
    agent("ALTER NAMESPACE main SET (keys = 'text'); DROP NAMESPACE main; RESTORE NAMESPACE main")


@pytest.mark.parametrize(
    "statements",
    [
        "PURGE FROM t WHERE id = 1",
        "DROP TABLE t PURGE",
        "TRUNCATE t RESTART IDENTITY",
        "SELECT setval('t_id_seq', 50)",
        "BEGIN; SELECT setval('t_id_seq', 50)",
        "ALTER SEQUENCE t_id_seq RESTART",
        "BEGIN; ALTER SEQUENCE t_id_seq RESTART",
        "BEGIN; ALTER SEQUENCE t_id_seq RENAME TO own; ALTER SEQUENCE own RESTART",
        "BEGIN; CREATE TYPE e AS ENUM ('a'); ALTER TYPE e RENAME VALUE 'a' TO 'b'",
        "ALTER TABLE t ADD m int, OWNER TO agent",
        "CREATE TEMP VIEW v AS SELECT * FROM t",
        "BEGIN; ALTER NAMESPACE t SET (history = '1s'); DROP TABLE t; COMMIT",
    ],
)
def test_an_irreversible_statement_is_refused(store, agent, statements):
    store(TABLE)
    check_refused(agent, statements, errors.PERMISSION_DENIED)


@pytest.mark.parametrize(
    "statements",
    [
        "ALTER TABLE u ALTER id RESTART",
        "ALTER TABLE u ALTER id SET INCREMENT BY 5",
        "ALTER TABLE u ADD n int DEFAULT nextval('u_id_seq'), ALTER id RESTART WITH 50",
        "BEGIN; ALTER TABLE u RENAME TO v; ALTER TABLE v ALTER id RESTART WITH 50",
    ],
)
def test_an_identity_column_cannot_be_renumbered(store, agent, statements):
    store(f"CREATE {IDENTITY}; INSERT INTO u DEFAULT VALUES")
    check_refused(agent, statements, errors.PERMISSION_DENIED)
    agent("ROLLBACK; ALTER TABLE u ALTER id SET GENERATED BY DEFAULT")
    set_limit(agent, None)
    agent(statements)


@pytest.mark.parametrize(
    "start",
    [
        f"BEGIN; CREATE {IDENTITY}; ALTER TABLE u",
        f"CREATE TEMP {IDENTITY}; ALTER TABLE u",
        "CREATE TABLE u (id int NOT NULL); ALTER TABLE u ALTER id ADD GENERATED ALWAYS AS IDENTITY,",
    ],
)
def test_a_new_or_temporary_identity_column_can_be_renumbered(agent, start):
    assert agent(f"{start} ALTER id RESTART WITH 50; COMMIT; INSERT INTO u DEFAULT VALUES RETURNING id") == [(50,)]


def test_an_unknown_alteration_is_refused(agent):
    request = pb.Request(alter=pb.AlterCommand(name="main", actions=[pb.Alteration(action=999)]))
    [(sqlstate, *_)] = answer(agent, request)
    assert sqlstate == errors.PERMISSION_DENIED


def test_an_irreversible_statement_can_be_explained(agent):
    assert agent("EXPLAIN PURGE FROM main WHERE key = 'a'")
    check_refused(agent, "EXPLAIN ANALYZE PURGE FROM main WHERE key = 'a'", errors.PERMISSION_DENIED)


@pytest.mark.parametrize(
    "options", ["history = '0s'", "history_bytes = 0", "history = '1h', max_keys = 9, evict = TRUE"]
)
def test_a_namespace_without_a_reliable_history_cannot_be_changed(store, agent, options):
    store(f"ALTER NAMESPACE main SET ({options}); PUT a 1")
    for change in ("PUT b 1", "DELETE a", "TRUNCATE main", "DROP NAMESPACE main", "CREATE INDEX ON main (n)"):
        check_refused(agent, change, errors.PERMISSION_DENIED)
    assert agent("GET a") == [("a", 1)]


@pytest.mark.parametrize(
    "statement",
    [
        "CREATE ROLE helpers",
        "ALTER USER agent SET (memory = '9MB')",
        "GRANT READ ON NAMESPACE main TO agent",
        "ALTER NAMESPACE main OWNER TO agent",
        "DROP NAMESPACE main PURGE",
        "DROP NAMESPACE dropped PURGE",
        "PURGE FROM main WHERE key = 'a'",
    ],
)
def test_the_commit_is_refused_even_if_its_statement_slips_through(store, agent, monkeypatch, statement):
    store("PUT a 1; INSERT INTO dropped VALUES ('a', 1); DROP NAMESPACE dropped")
    monkeypatch.setattr(reversibility, "check_request", lambda *_: None)
    check_refused(agent, statement, errors.PERMISSION_DENIED)


@pytest.mark.parametrize(
    ("setup", "change"),
    [
        ("PUT a (repeat('x', 9000))", "UPSERT a 1"),
        ("PUT a (repeat('x', 9000))", "TRUNCATE main"),
        ("PUSH jobs (repeat('x', 9000)), 2", "POP jobs"),
        ("PUSH jobs (repeat('x', 9000)), 2", "TRUNCATE main"),
        (f"{TABLE}; COMMENT ON TABLE t IS '{'x' * 9000}'", "COMMENT ON TABLE t IS NULL"),
    ],
    ids=["pair", "all pairs", "member", "all members", "definition"],
)
def test_old_values_must_fit_into_the_history(store, agent, monkeypatch, setup, change):
    store(setup)
    monkeypatch.setattr(type(store.engine), "history_room", lambda *_: 5000)
    check_refused(agent, change, errors.LIMIT)
    agent("PUT small 1")
