"""The less common ways in which a privilege is missing, or in which a report could reveal hidden data."""

from contextlib import closing

import pytest
from kvql_server.catalog.auth import Principal, Subject, check_login, rights_on
from kvql_server.catalog.records import Namespace, User
from kvql_server.model.key_ranges import Keys, Reach
from kvql_server.statements.admin import grants

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from kvql.values import KEY_BYTES_MAX
from tests.rights.people import add_user, answer
from tests.server.statements.undoing.twins import Store

DENIED = errors.PERMISSION_DENIED
HIDDEN = errors.NO_SUCH_NAMESPACE
TABLE = "CREATE TABLE t (id text PRIMARY KEY, n serial); INSERT INTO t VALUES ('a'), ('b')"
SCHEMA = "CREATE SCHEMA s; CREATE TABLE s.t (n int); CREATE TYPE s.e AS ENUM ('a')"
USABLE = f"{SCHEMA}; GRANT USAGE ON SCHEMA s TO ann"
CACHE = "CREATE NAMESPACE c WITH (max_keys = 9, evict = TRUE)"
HELPER = "CREATE TABLE c_claims WITH (keys = 'text', history = '0s')"


@pytest.fixture
def admin():
    with closing(Store(script="PUT a 1, b 2")) as store:
        yield store


@pytest.fixture
def ann(admin):
    return admin.session(add_user(admin.engine, "ann"))


@pytest.fixture
def bob(admin):
    return admin.session(add_user(admin.engine, "bob"))


@pytest.mark.parametrize(
    ("setup", "statement", "sqlstate"),
    [
        (SCHEMA, "DROP SCHEMA s CASCADE", HIDDEN),
        (SCHEMA, "GRANT USAGE ON SCHEMA s TO ann", HIDDEN),
        (SCHEMA, "GRANT SELECT ON ALL TABLES IN SCHEMA s TO ann", HIDDEN),
        (SCHEMA, "COMMENT ON TYPE s.e IS 'x'", errors.NO_SUCH_OBJECT),
        (f"{SCHEMA}; GRANT ALL ON SCHEMA s TO bob", "CREATE TABLE s.u (n int)", HIDDEN),
        (f"{SCHEMA}; GRANT USAGE ON SCHEMA s TO PUBLIC", "CREATE TABLE s.u (n int)", DENIED),
        (f"{SCHEMA}; GRANT READ ON NAMESPACE * TO ann", "CREATE TABLE s.u (n int)", DENIED),
        (USABLE, "COMMENT ON SCHEMA s IS 'x'", DENIED),
        (USABLE, "COMMENT ON TYPE s.e IS 'x'", DENIED),
        (USABLE, "GRANT CREATE ON SCHEMA s TO ann", DENIED),
        (f"{SCHEMA}; ALTER SCHEMA s OWNER TO ann", "ALTER SCHEMA s OWNER TO bob", DENIED),
        (f"{SCHEMA}; GRANT WRITE ON NAMESPACE s.t TO ann", "GRANT SELECT ON ALL TABLES IN SCHEMA s TO bob", DENIED),
        (f"{CACHE}; GRANT READ ON NAMESPACE c TO ann", HELPER, DENIED),
        (f"{CACHE}; GRANT WRITE ON NAMESPACE c WHERE KEY LIKE 'a%' TO ann", HELPER, errors.RESERVED_NAME),
        (f"{CACHE}; {HELPER}; GRANT WRITE ON NAMESPACE c WHERE KEY LIKE 'a%' TO ann", "TABLE c_claims", HIDDEN),
        (f"{CACHE}; {HELPER.replace('0s', '1h')}; GRANT READ ON NAMESPACE c TO ann", "TABLE c_claims", HIDDEN),
        (f"{CACHE}; {HELPER.replace('text', 'word')}; GRANT READ ON NAMESPACE c TO ann", "TABLE c_claims", HIDDEN),
        (f"{TABLE}; GRANT WRITE ON NAMESPACE t WHERE KEY LIKE 'a%' TO ann", "SELECT setval('t_n_seq', 9)", DENIED),
    ],
)
def test_a_privilege_does_not_reach_further(admin, ann, bob, setup, statement, sqlstate):
    admin(setup)
    revision = admin.revision
    assert (ann.refusal(statement).sqlstate, admin.revision) == (sqlstate, revision)


@pytest.mark.parametrize(
    ("statement", "sqlstate"),
    [
        ("DELETE FROM pg_class", DENIED),
        ("INSERT INTO pg_class VALUES ('a', 1)", DENIED),
        ("CREATE TABLE information_schema.mine (n int)", DENIED),
        ("CREATE TYPE information_schema.mine AS ENUM ('a')", DENIED),
        ("REVOKE CREATE ON SCHEMA public FROM ann", errors.NOT_SUPPORTED),
        ("GRANT CREATE ON SCHEMA pg_catalog TO ann", errors.NOT_SUPPORTED),
        ("GRANT SELECT ON SCHEMA public TO ann", errors.INVALID),
        ("GRANT INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO ann", errors.NOT_SUPPORTED),
        ("DROP ROLE IF EXISTS gateway", DENIED),
        ("DROP ROLE IF EXISTS ann", errors.NO_SUCH_OBJECT),
        ("CREATE ROLE r; DROP USER IF EXISTS r", errors.NO_SUCH_OBJECT),
        ("CREATE VIEW v AS SELECT 1; USE v; GET a", errors.NOT_SUPPORTED),
    ],
)
def test_not_even_an_administrator_may(admin, ann, statement, sqlstate):
    assert admin.first.refusal(statement).sqlstate == sqlstate


# ── GRANT and REVOKE ──────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    "fields", [{}, {"rights": [99]}, {"rights": [pb.RIGHT_READ], "pattern": "a" * (KEY_BYTES_MAX + 1) + "%"}]
)
def test_a_malformed_grant_is_refused(admin, ann, fields):
    [(sqlstate, *_)] = answer(admin.first, pb.Request(grant=pb.GrantCommand(namespace="main", grantee="ann", **fields)))
    assert sqlstate == errors.INVALID


def test_the_number_of_grants_has_a_limit(admin, ann, bob, monkeypatch):
    admin("GRANT READ, WRITE, ADMIN ON NAMESPACE main TO ann")
    monkeypatch.setattr(grants, "GRANTS_MAX", 1)
    assert admin.first.refusal("GRANT READ ON NAMESPACE main TO bob").sqlstate == errors.LIMIT
    admin("GRANT READ ON NAMESPACE main TO ann; REVOKE ADMIN ON NAMESPACE main FROM ann")


def granted(session):
    return {row[:3] for row in session("SHOW GRANTS")}


def test_revoking_admin_everywhere_also_revokes_the_other_named_privileges(admin, ann):
    admin("GRANT READ ON NAMESPACE * TO ann; REVOKE READ, ADMIN ON NAMESPACE * FROM ann")
    assert ann.refusal("GET a").sqlstate == HIDDEN


def test_a_grant_on_all_tables_stays_within_its_schema(admin, ann):
    admin(f"{SCHEMA}; GRANT INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA s TO ann")
    assert granted(admin) == {("s.t", "ann", "WRITE")}
    admin("GRANT ALL ON ALL TABLES IN SCHEMA s TO ann")
    assert granted(admin) == {("s.t", "ann", "READ"), ("s.t", "ann", "WRITE")}
    admin("GRANT ADMIN ON NAMESPACE s.t TO ann; REVOKE ALL ON ALL TABLES IN SCHEMA s FROM ann")
    assert granted(admin) == set()


def test_revoking_a_schema_affects_only_that_user(admin, ann, bob):
    admin(SCHEMA)
    for user in ("ann", "bob"):
        admin(f"GRANT READ ON NAMESPACE s.t TO {user}; GRANT ALL ON SCHEMA s TO {user}")
    admin("REVOKE USAGE ON SCHEMA s FROM ann; REVOKE CREATE ON SCHEMA s FROM bob")
    assert granted(admin) == granted(bob) == {("s.t", "bob", "READ"), ("s.", "bob", "USAGE")}
    assert granted(ann) == set()


def test_a_new_role_does_not_inherit_the_grants_of_its_name(admin, ann, bob):
    admin("CREATE ROLE r")
    bob(f"{SCHEMA}; GRANT ALL ON SCHEMA s TO r; GRANT READ ON NAMESPACE s.t TO r")
    assert len(granted(bob)) == 3
    for statements in ("DROP ROLE r", "CREATE ROLE r; GRANT r TO ann"):
        admin(statements)
        assert granted(bob) == set()
    assert ann("SHOW TABLES") == []
    assert ann.refusal("CREATE TABLE s.u (n int)").sqlstate == HIDDEN


def test_a_revoke_on_a_cache_reaches_its_helpers(admin, ann, bob):
    admin(f"{CACHE}; {HELPER}; GRANT READ ON NAMESPACE c TO ann; GRANT READ ON NAMESPACE c_claims TO bob")
    assert ann("TABLE c_claims") == []
    admin("REVOKE READ ON NAMESPACE c FROM ann")
    assert granted(admin) == {("c_claims", "bob", "READ")}


def test_only_an_administrator_gets_the_names_of_users_suggested(admin, ann):
    add_user(admin.engine, "charlotte")
    ann(TABLE)
    grant = "GRANT READ ON NAMESPACE t TO charlote"
    assert "charlotte" in admin.first.refusal(grant).hint
    assert ann.refusal(grant).hint is None


@pytest.mark.parametrize("creation", ["CREATE SCHEMA s", "CREATE TYPE e AS ENUM ('a')"])
def test_only_the_owner_of_a_schema_or_type_cannot_be_dropped(admin, ann, bob, creation):
    ann(creation)
    admin("DROP USER bob")
    assert admin.first.refusal("DROP USER ann").sqlstate == errors.STILL_NEEDED


# ── rules on plain values ─────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("changed_in", "login", "begins"), [("own", "own", True), ("own", "other", False), ("", "", False)]
)
def test_only_the_open_session_that_changed_a_password_outlives_it(changed_in, login, begins):
    check_login(Principal("ann", login="own"), User("", generation=2, login="own"))
    with pytest.raises(errors.Error) as refused:
        check_login(Principal("ann", login=login), User("", generation=2, login=changed_in), begins=begins)
    assert refused.value.sqlstate == errors.TOKEN_INVALID


@pytest.mark.parametrize(("schema", "right"), [("pg_temp_12", pb.RIGHT_ADMIN), ("pg_temp_1", 0), ("", 0)])
def test_a_temporary_table_belongs_to_its_session_alone(schema, right):
    administrator = Subject("ann", 0, True, frozenset(), (), temporary=schema)
    assert rights_on(administrator, Namespace("ann", storage="pg_temp_12.t")).right == right


@pytest.mark.parametrize(("name", "id", "right"), [("ann", 7, pb.RIGHT_ADMIN), ("ann", 8, 0), ("bob", 7, 0)])
def test_an_owner_is_identified_by_name_and_id(name, id, right):
    assert rights_on(Subject(name, id, False, frozenset(), ()), Namespace("ann", owner_id=7)).right == right


def test_a_prefix_covers_only_longer_prefixes():
    def reading(*prefixes):
        return Reach(Keys(prefixes), Keys(()))

    others = [reading("abc"), reading("a"), reading("ab", "c"), Reach(None, Keys(())), None]
    assert [reading("ab").reads_all_of(other) for other in others] == [True, False, False, False, False]


# ── history and undo ──────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_prefix_grant_does_not_show_a_gateway_the_private_past(admin, ann):
    past = f"SELECT key FROM main AS OF REVISION {admin.revision}"
    undo = admin.happen("UPSERT a 5")
    admin("DELETE b; ALTER NAMESPACE main SET (public = TRUE); GRANT gateway TO ann")
    admin("GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'a%' TO ann")
    assert ann.refusal(past).sqlstate == errors.COMPACTED
    assert ann.refusal(undo).sqlstate == DENIED
    admin("GRANT READ ON NAMESPACE main TO ann")
    assert ann(past) == [("a",), ("b",)]


def test_undoing_a_rename_needs_the_privilege_to_create_tables(admin, ann):
    ann(TABLE)
    undo = admin.happen("ALTER TABLE t RENAME TO u")
    admin("GRANT gateway TO ann")
    assert ann.refusal(undo).sqlstate == DENIED
    admin("REVOKE gateway FROM ann")
    assert ann(f"{undo}; SELECT count(*) FROM t") == [(2,)]


@pytest.mark.parametrize(
    "creation", ["CREATE SEQUENCE s", "CREATE SCHEMA s", "CREATE TYPE e AS ENUM ('a')", "CREATE VIEW v AS SELECT 1"]
)
def test_only_its_owner_sees_and_undoes_a_definition(admin, ann, bob, creation):
    ann(creation)
    revision = admin.revision
    assert ann(f"SHOW DIFF VERBOSE REVISION {revision}")
    assert bob(f"SHOW DIFF VERBOSE REVISION {revision}") == bob("SHOW HISTORY") == []
    assert bob.refusal(f"RESTORE REVISION {revision}").sqlstate == DENIED
    admin(f"DRY RUN RESTORE REVISION {revision}")
    ann(f"RESTORE REVISION {revision}; {creation}")
    assert bob("SHOW HISTORY") == []
    assert len(ann("SHOW HISTORY")) == 3


@pytest.mark.parametrize("commits", ["REVISION {0}", "REVISION {0} TO {1}", "REVISION {0} TO {1} WHERE revision <> 1"])
def test_a_diff_leaves_out_hidden_keys(admin, ann, commits):
    admin("GRANT READ ON NAMESPACE main WHERE KEY LIKE 'a%' TO ann; UPSERT a 5, b 5; UPSERT a 6, b 6")
    rows = ann(f"SHOW DIFF {commits.format(admin.revision - 1, admin.revision)}")
    assert [row[2] for row in rows] == ["a"]


@pytest.mark.parametrize(("keys", "shown"), [(None, 0), ("a%", 1), ("%", 2)])
def test_the_diff_of_a_transaction_leaves_out_a_hidden_cascade(admin, ann, keys, shown):
    ann(TABLE)
    admin("CREATE TABLE child (id text PRIMARY KEY REFERENCES t ON DELETE CASCADE)")
    admin("INSERT INTO child VALUES ('a'), ('b')")
    if keys:
        admin(f"GRANT READ ON NAMESPACE child WHERE KEY LIKE '{keys}' TO ann")
    rows = ann("BEGIN; DELETE FROM t; SHOW DIFF TRANSACTION")
    assert [row[1] for row in rows] == ["child"] * shown + ["t", "t"]


@pytest.mark.parametrize(
    ("setup", "report", "secret"),
    [
        ("CREATE NAMESPACE t WITH (max_keys = 9, evict = TRUE)", "DESCRIBE t", "evictions"),
        (f"{TABLE}; SELECT setval('t_n_seq', 7000)", "DESCRIBE t", "7001"),
    ],
)
def test_a_report_does_not_count_hidden_rows(admin, ann, setup, report, secret):
    admin(f"{setup}; GRANT READ ON NAMESPACE t WHERE KEY LIKE 'a%' TO ann")
    assert secret not in repr(ann(report))
    admin("GRANT READ ON NAMESPACE t TO ann")
    assert secret in repr(ann(report))


@pytest.mark.parametrize(
    ("view", "statement"),
    [
        ("VIEW v AS SELECT id FROM t", "TRUNCATE v"),
        ("VIEW v AS SELECT count(*) FROM t", "DELETE FROM v"),
        ("MATERIALIZED VIEW v AS SELECT id FROM t", "DELETE FROM v"),
    ],
)
def test_check_access_knows_which_views_cannot_be_written(ann, view, statement):
    ann(f"{TABLE}; CREATE {view}")
    ann.refusal(statement)
    assert [row[0] for row in ann(f"CHECK ACCESS {statement}")] == [False]
    assert all(row[0] for row in ann("CHECK ACCESS SELECT * FROM v"))
