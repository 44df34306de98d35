"""The less common ways in which a privilege is missing, or in which a report could reveal hidden data."""

from contextlib import closing

import pytest
from kvql_server.catalog.auth import Principal, Subject, check_login, rights_on
from kvql_server.catalog.records import Namespace, User
from kvql_server.executor import Executor
from kvql_server.model.permitted_key_ranges import Keys, Reach
from kvql_server.request.search_path import SearchPath
from kvql_server.statements.admin import grants
from kvql_server.statements.watching import rights as watch_rights
from kvql_server.system.settings import Settings

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from kvql.values import KEY_BYTES_MAX
from tests.rights.people import add_user, answer
from tests.server.statements.undoing.twins import Store
from tests.servers import hashed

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
        (SCHEMA, "CREATE SCHEMA s", DENIED),
        ("SELECT 1", "ALTER USER bob PASSWORD 'four words, not a name'", DENIED),
        ("ALTER USER ann SET (memory = '9MB')", "ALTER USER ann SET (memory = NULL)", DENIED),
        ("CREATE SEQUENCE s", "ALTER SEQUENCE s RESTART", DENIED),
        (USABLE, "COMMENT ON SCHEMA s IS 'x'", DENIED),
        (USABLE, "COMMENT ON TYPE s.e IS 'x'", DENIED),
        (USABLE, "GRANT CREATE ON SCHEMA s TO ann", DENIED),
        (f"{SCHEMA}; ALTER SCHEMA s OWNER TO ann", "ALTER SCHEMA s OWNER TO bob", DENIED),
        (f"{SCHEMA}; GRANT WRITE ON NAMESPACE s.t TO ann", "GRANT SELECT ON ALL TABLES IN SCHEMA s TO bob", DENIED),
        (f"{CACHE}; GRANT READ ON NAMESPACE c TO ann", HELPER, DENIED),
        (f"{CACHE}; GRANT WRITE ON NAMESPACE c WHERE KEY LIKE 'a%' TO ann", HELPER, DENIED),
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
        ("REVOKE USAGE ON SCHEMA public FROM ann", errors.NOT_SUPPORTED),
        ("GRANT CREATE ON SCHEMA pg_catalog TO ann", errors.NOT_SUPPORTED),
        ("GRANT SELECT ON SCHEMA public TO ann", errors.INVALID),
        ("GRANT INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO ann", errors.NOT_SUPPORTED),
        ("GRANT ADMIN ON NAMESPACE main WHERE KEY LIKE 'a%' TO ann", errors.INVALID),
        ("GRANT READ ON NAMESPACE main WHERE KEY LIKE 'a_%' TO ann", errors.INVALID),
        ("CREATE VIEW v AS SELECT 1; GRANT READ ON NAMESPACE v WHERE KEY LIKE 'a%' TO ann", errors.NOT_SUPPORTED),
        ("GRANT nobody TO ann", errors.NO_SUCH_OBJECT),
        ("CREATE ROLE gateway", errors.INVALID),
        ("CREATE SCHEMA pg_mine", errors.RESERVED_NAME),
        ("CREATE SCHEMA a; CREATE SCHEMA b; ALTER SCHEMA a RENAME TO b", "42P06"),
        ("DROP ROLE nobody", errors.NO_SUCH_OBJECT),
        ("DROP ROLE IF EXISTS gateway", DENIED),
        ("DROP ROLE IF EXISTS ann", errors.NO_SUCH_OBJECT),
        ("CREATE ROLE r; DROP USER IF EXISTS r", errors.NO_SUCH_OBJECT),
        ("CREATE VIEW v AS SELECT 1; USE v; GET a", errors.NOT_SUPPORTED),
    ],
)
def test_not_even_an_administrator_may(admin, ann, statement, sqlstate):
    assert admin.first.refusal(statement).sqlstate == sqlstate


@pytest.mark.parametrize(
    ("command", "sqlstate"),
    [
        ({"access_list": {"what": 99}}, errors.INVALID),
        ({"check_access": {}}, errors.NOT_SUPPORTED),
        ({"check_access": {"statement": {"drop_user": {"user": "ann"}}}}, errors.NOT_SUPPORTED),
    ],
)
def test_a_malformed_question_about_privileges_is_refused(ann, command, sqlstate):
    assert answer(ann, pb.Request(**command))[0][0] == sqlstate


def test_a_grant_cannot_overrule_the_setting_for_creating_tables(admin, ann):
    admin("GRANT CREATE ON SCHEMA public TO ann")
    admin.executor = Executor(admin.engine, admin.clock, settings=Settings(create_namespaces="administrators"))
    admin("GRANT USAGE ON SCHEMA public TO ann")
    assert admin.first.refusal("GRANT CREATE ON SCHEMA public TO ann").sqlstate == errors.NOT_SUPPORTED
    assert ann.refusal(TABLE).sqlstate == ann.refusal(SCHEMA).sqlstate == DENIED
    assert ann("SELECT has_schema_privilege('public', 'CREATE')") == [(False,)]


def test_temporary_objects_cannot_be_shared(admin, ann, bob):
    ann.lane.path = SearchPath()
    ann("CREATE TEMP SEQUENCE s; CREATE TEMP TABLE t (n int)")
    schema = ann.lane.path.temporary
    for statement in (f"ALTER SEQUENCE {schema}.s RESTART", f"SELECT nextval('{schema}.s')", f"TABLE {schema}.t"):
        admin.first.refusal(statement)
        ann(statement)
    assert ann.refusal(f"GRANT USAGE ON SCHEMA {schema} TO bob").sqlstate == errors.NOT_SUPPORTED
    assert schema not in repr(admin("SHOW HISTORY"))
    admin("DROP USER ann")


def test_a_gateway_cannot_create_temporary_tables(admin, ann):
    ann.lane.path = SearchPath()
    admin("GRANT gateway TO ann")
    assert ann.refusal("CREATE TEMP TABLE t (n int)").sqlstate == DENIED


def test_a_restored_table_cannot_reference_a_new_parent_without_admin(admin, ann, bob):
    ann(f"{TABLE}; CREATE TABLE child (id text REFERENCES t); DROP TABLE child; DROP TABLE t PURGE")
    bob(f"{TABLE}; GRANT READ ON NAMESPACE t TO ann")
    assert ann.refusal("RESTORE NAMESPACE child").sqlstate == DENIED


@pytest.mark.parametrize(
    ("cache", "lookalike"),
    [
        ("CREATE NAMESPACE c", HELPER),
        (CACHE, HELPER.replace("c_claims", "c_other")),
        (CACHE, HELPER.replace("c_claims", "c_claims (n int)")),
        (CACHE, HELPER.replace(")", ", max_keys = 9, evict = TRUE)")),
    ],
)
def test_a_table_that_only_resembles_the_helper_of_a_cache_gets_no_grants(admin, ann, cache, lookalike):
    admin(f"{cache}; GRANT READ ON NAMESPACE c TO ann; {lookalike}; GRANT WRITE ON NAMESPACE c TO ann")
    assert [row[0] for row in ann("SHOW NAMESPACES")] == ["c"]


@pytest.mark.parametrize(
    "statement",
    [
        "DROP ROLE chiefs",
        "DROP USER ann",
        "REVOKE chiefs FROM ann",
        "REVOKE ADMIN ON NAMESPACE * FROM chiefs",
        "ALTER USER ann SET (max_changed_rows = 5)",
    ],
)
def test_the_last_administrator_keeps_the_privilege(admin, ann, bob, statement):
    admin("CREATE ROLE chiefs; GRANT ADMIN ON NAMESPACE * TO chiefs; GRANT chiefs TO ann; GRANT gateway TO bob")
    assert ann.refusal(statement).sqlstate == errors.STILL_NEEDED
    ann(f"GRANT ADMIN ON NAMESPACE * TO bob; {statement}")


def test_a_dropped_user_cannot_come_back_with_a_password_hash(admin):
    creation = f"CREATE USER cy PASSWORD '{hashed('word')}'"
    admin(f"{creation}; DROP USER cy; DROP USER IF EXISTS cy")
    assert admin.first.refusal(creation).sqlstate == errors.DUPLICATE_USER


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


def test_a_revoke_removes_one_privilege_of_one_user_on_all_prefixes(admin, ann, bob):
    admin("GRANT READ, WRITE ON NAMESPACE main WHERE KEY LIKE 'a%' TO ann; GRANT WRITE ON NAMESPACE main TO bob")
    admin("REVOKE WRITE ON NAMESPACE main FROM ann")
    assert granted(admin) == {("main", "ann", "READ"), ("main", "bob", "WRITE")}


def test_revoking_admin_everywhere_also_revokes_the_other_named_privileges(admin, ann):
    admin("GRANT READ ON NAMESPACE * TO ann; REVOKE READ, ADMIN ON NAMESPACE * FROM ann")
    assert ann.refusal("GET a").sqlstate == HIDDEN


def test_a_grant_on_all_tables_stays_within_its_schema(admin, ann):
    admin(f"{SCHEMA}; GRANT INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA s TO ann")
    assert granted(admin) == {("s.t", "ann", "WRITE")}
    admin("GRANT ALL ON ALL TABLES IN SCHEMA s TO ann")
    assert granted(admin) == {("s.t", "ann", "READ"), ("s.t", "ann", "WRITE")}
    admin("GRANT ADMIN ON NAMESPACE s.t TO ann; REVOKE SELECT ON ALL TABLES IN SCHEMA s FROM ann")
    assert granted(admin) == {("s.t", "ann", "WRITE"), ("s.t", "ann", "ADMIN")}
    admin("REVOKE ALL ON ALL TABLES IN SCHEMA s FROM ann")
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


@pytest.mark.parametrize("creation", [TABLE, "CREATE SCHEMA s", "CREATE TYPE e AS ENUM ('a')"])
def test_only_the_owner_of_an_object_cannot_be_dropped(admin, ann, bob, creation):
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


def test_a_watch_with_very_many_prefixes_ends_when_it_loses_one():
    prefixes = [f"tenant{number:04}" for number in range(2000)]
    before = watch_rights.prefixes_of(Keys(prefixes))
    with pytest.raises(errors.Error) as refused:
        watch_rights.check_change("main", before, Keys(prefixes[:-1]), ends_on_grant=False)
    assert refused.value.sqlstate == errors.COMPACTED


# ── history and undo ──────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_prefix_grant_does_not_show_a_gateway_the_private_past(admin, ann):
    past = f"SELECT key FROM main AS OF REVISION {admin.revision}"
    undo = admin.happen("UPSERT a 5")
    admin("DELETE b; ALTER NAMESPACE main SET (public = TRUE); GRANT gateway TO ann")
    admin("GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'a%' TO ann")
    assert ann.refusal(past).sqlstate == errors.COMPACTED
    assert ann.refusal(undo).sqlstate == DENIED
    assert all(row[0] >= admin.revision - 2 for row in ann("SHOW HISTORY"))
    admin("GRANT READ ON NAMESPACE main TO ann")
    assert ann.refusal(past).sqlstate == errors.COMPACTED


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


@pytest.mark.parametrize(
    "commits", ["REVISION {0}", "REVISION {0} TO {1}", "REVISION {0} TO {1} WHERE revision <> {0} + 1"]
)
def test_a_diff_leaves_out_hidden_keys(admin, ann, commits):
    admin("GRANT READ ON NAMESPACE main WHERE KEY LIKE 'a%' TO ann; UPSERT a 5, b 5; UPSERT a 7; UPSERT a 6, b 6")
    rows = ann(f"SHOW DIFF {commits.format(admin.revision - 2, admin.revision)}")
    assert {row[2] for row in rows} == {"a"}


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


def test_the_oldest_time_of_the_history_is_hidden_from_a_user_with_a_prefix(admin, ann):
    admin("ALTER NAMESPACE main SET (history = '1m'); GRANT READ ON NAMESPACE main WHERE KEY LIKE 'a%' TO ann")
    for number in range(3):
        admin(f"UPSERT b {number}")
        admin.clock.advance(100)
        admin.engine.tick()
    [full], [partial] = [[row[2] for row in one("DESCRIBE main") if row[1] == "oldest"] for one in (admin, ann)]
    assert full.startswith(f"{partial}, ")


def test_only_the_owner_and_administrators_can_undo_a_drop(admin, ann, bob):
    ann(f"{TABLE}; GRANT ADMIN ON NAMESPACE t TO bob")
    undo = admin.happen("DROP TABLE t")
    for user, is_allowed in (("ann", True), ("bob", False)):
        assert admin(f"CHECK ACCESS AS {user} {undo}")[0][0] is is_allowed
    assert bob.refusal(undo).sqlstate == DENIED
    assert admin(f"{undo}; SELECT count(*) FROM t") == [(2,)]
