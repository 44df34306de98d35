"""A user with ``max_changed_rows`` can't do anything that an administrator couldn't undo."""

import pytest
import redis
from kvql_server.executor import rules
from kvql_server.executor.handlers import HANDLERS
from kvql_server.executor.limits import reversibility

import kvql
from kvql.v1 import kvql_pb2 as pb
from tests.server.executor.limits.accounts import USER, Ports, administrator, newest, state
from tests.servers import PASSWORDS, Server

pytestmark = pytest.mark.xdist_group("reversibility")

IRREVERSIBLE = [
    "PURGE FROM notes WHERE id = 1",
    "DRY RUN PURGE FROM notes WHERE id = 1",
    "DROP TABLE notes PURGE",
    "DROP NAMESPACE notes PURGE",
    "BEGIN; DROP TABLE notes PURGE; COMMIT",
    "ALTER NAMESPACE notes SET (history = '0s')",
    "ALTER NAMESPACE notes SET (history = '1s')",
    "ALTER NAMESPACE notes SET (history_bytes = 1)",
    "ALTER NAMESPACE notes SET (max_keys = 1, evict = TRUE)",
    "ALTER NAMESPACE notes SET (max_bytes = '1kB')",
    "ALTER NAMESPACE notes SET (default_ttl = '1s')",
    "ALTER NAMESPACE notes SET (public = TRUE)",
    "ALTER NAMESPACE brief SET (history = NULL)",
    "CREATE NAMESPACE fresh WITH (history = '0s')",
    "CREATE NAMESPACE fresh WITH (max_keys = 1, evict = TRUE)",
    "INSERT INTO cache VALUES ('b', 1)",
    "UPDATE brief SET value = 2",
    "TRUNCATE NAMESPACE brief",
    "DROP NAMESPACE brief",
    "DROP NAMESPACE cache",
    "SELECT setval('tickets', 1000)",
    "BEGIN; SELECT nextval('tickets'); SELECT setval('tickets', 1000); COMMIT",
    "UPDATE notes SET body = setval('tickets', 1000)::text",
    "ALTER SEQUENCE tickets RESTART WITH 1000",
    "BEGIN; ALTER SEQUENCE tickets RENAME TO own; ALTER SEQUENCE own RESTART WITH 1000; COMMIT",
    "ALTER SEQUENCE tickets INCREMENT BY 1000000",
    "TRUNCATE notes RESTART IDENTITY",
    "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'",
    "CREATE TEMPORARY VIEW blocker AS SELECT * FROM notes",
    "GRANT WRITE ON NAMESPACE notes TO other",
    "REVOKE READ ON NAMESPACE notes FROM other",
    "ALTER TABLE notes OWNER TO other",
    "ALTER USER user SET (max_changed_rows = NULL)",
    "ALTER USER user PASSWORD 'another-password-9'",
    "ALTER USER other PASSWORD 'another-password-9'",
    "CREATE USER helper PASSWORD 'another-password-9'",
    "DROP USER other",
    "CREATE ROLE helpers",
    "ALTER SYSTEM ROTATE KEY",
    "VACUUM",
]


def test_every_command_was_considered():
    """A new command is rejected by default. Add it to ``reversibility`` if it can be undone, and otherwise here."""
    kinds = {name: pb.Request.DESCRIPTOR.fields_by_name[name].message_type.name for name in HANDLERS}
    listed = {name for name, kind in kinds.items() if kind in reversibility.DEFINITIONS.fields}
    assert HANDLERS.keys() - listed - rules.HARMLESS - rules.WRITES == {
        "purge_rows", "vacuum", "rotate_key", "grant", "grant_schema",
        "create_user", "alter_user", "accept_changes", "drop_user", "create_role", "drop_role",
    }  # fmt: skip


@pytest.mark.guarantee("write-budgets")
@pytest.mark.long
@pytest.mark.parametrize("port", Ports.NAMES)
def test_not_even_a_limited_administrator_may(admin, ports, port):
    admin.execute("GRANT ADMIN ON NAMESPACE * TO user")
    before = state(admin)
    revision = newest(admin)
    for text in IRREVERSIBLE:
        assert "permission denied to" in (ports.run(port, text) or ""), text
    assert state(admin) == before
    assert newest(admin) == revision
    assert admin.execute("SELECT nextval('tickets') < 10").fetchone() == (True,)


@pytest.mark.long
def test_an_undo_cannot_shorten_the_history(admin, ports):
    admin.execute("ALTER NAMESPACE notes SET (history = '1s')")
    admin.execute("ALTER NAMESPACE notes SET (history = '1d')")
    assert "the history option" in ports.run("grpc", f"RESTORE REVISION {newest(admin)}")


@pytest.mark.long
@pytest.mark.parametrize("ending", ["COMMIT", "DROP TABLE notes; COMMIT"])
def test_a_restore_cannot_hide_a_change_of_options(admin, ports, ending):
    admin.execute("ALTER NAMESPACE notes SET (history = '1h', public = TRUE)")
    assert ports.run("grpc", "DROP TABLE notes") is None
    shorten = f"BEGIN; RESTORE NAMESPACE notes; ALTER NAMESPACE notes SET (history = '1s'); {ending}"
    assert "the history option" in (ports.run("grpc", shorten) or "")
    assert ports.run("grpc", f"BEGIN; RESTORE NAMESPACE notes; {ending}") is None


@pytest.mark.long
def test_the_search_path_decides_whether_a_sequence_is_new(admin, ports):
    restart = "SET LOCAL search_path = side; ALTER SEQUENCE s RESTART WITH 900; COMMIT"
    assert ports.run("postgres", f"BEGIN; CREATE SCHEMA side; CREATE SEQUENCE side.s; {restart}") is None
    assert "permission denied to" in (ports.run("postgres", f"BEGIN; CREATE SEQUENCE public.s; {restart}") or "")


@pytest.mark.long
def test_a_user_cannot_push_a_change_out_of_the_history_of_definitions(tmp_path):
    server = Server(tmp_path, "memory").start()
    try:
        with administrator(server) as admin, server.connect("main", USER) as con:
            before = state(admin)
            first = newest(admin) + 1
            con.execute("DROP VIEW rich")
            con.execute(f"CREATE TABLE wide ({', '.join(f'c{n} int' for n in range(100))})")
            with pytest.raises(kvql.Error, match="the history of definitions is full"):
                for number in range(200):
                    con.execute(f"COMMENT ON COLUMN wide.c{number % 100} IS '{number}{'x' * 9000}'")
            con.execute("UPDATE people SET credit = 0 WHERE id = 1")
            admin.execute(f"RESTORE REVISION {first} TO {newest(admin)} WHERE user = 'user'")
            assert state(admin) == before
    finally:
        server.stop()


@pytest.mark.long
def test_a_cascade_cannot_reach_a_table_without_history(admin, ports):
    admin.execute("ALTER NAMESPACE orders SET (history = '0s')")
    assert "another table, which keeps no history" in ports.run("grpc", "DELETE FROM people WHERE id = 30")


@pytest.mark.long
def test_redis_commands_cannot_write_a_cache(admin, ports):
    admin.execute("ALTER NAMESPACE main SET (max_keys = 100, evict = TRUE)")
    for command in ("SET a 1", "DEL k1", "INCR k1", "LPOP short"):
        with pytest.raises(redis.ResponseError, match="which has eviction enabled"):
            ports.redis.execute_command(*command.split())
    assert ports.redis.get("k1") == b"1"


@pytest.mark.long
@pytest.mark.parametrize("engine", ["hashtable", "memory"])
def test_a_user_cannot_push_a_change_out_of_the_history(server_of, engine):
    server = server_of(engine)
    with administrator(server) as admin, server.connect("main", USER) as con:
        admin.execute("ALTER NAMESPACE notes SET (history_bytes = '1MB')")
        before = state(admin)
        first = newest(admin) + 1
        with pytest.raises(kvql.Error, match="the history of table notes is full"):
            for number in range(100):
                con.execute("UPDATE notes SET body = repeat(?, 25000)", [str(number)])
        admin.execute(f"RESTORE REVISION {first} TO {newest(admin)} WHERE user = 'user'")
        assert state(admin) == before


@pytest.mark.long
def test_ordinary_clients_still_work(admin, ports, server):
    url = f"kvql://user@localhost:{server.port}/agent"
    with kvql.open(url, password=PASSWORDS[USER], ca=str(server.ca)) as store:
        store["a key"] = {"n": 1}
        store.update({"b": 1, "c": 2})
        del store["b"]
        assert dict(store) == {"a key": {"n": 1}, "c": 2}
    for text in (
        "CREATE QUEUE mail",
        "INSERT INTO mail (job) VALUES ('1')",
        "TAKE FROM mail FOR 1m",
        "SELECT nextval('tickets')",
        "ALTER SEQUENCE tickets OWNED BY notes.id",
        "BEGIN; CREATE SEQUENCE own; SELECT setval('own', 50); COMMIT",
        "BEGIN; CREATE TABLE counted (id serial); ALTER SEQUENCE counted_id_seq RESTART WITH 50; COMMIT",
        "SELECT * FROM cache",
    ):
        assert ports.run("grpc", text) is None, text
    ports.postgres.execute("SET application_name = 'agent'")
    ports.postgres.execute("SET statement_timeout = 60000")
    ports.postgres.execute("BEGIN; CREATE TEMP TABLE t (id serial) ON COMMIT DROP; INSERT INTO t VALUES (1); COMMIT")
    ports.redis.hset("profile", "name", "ann")
    ports.redis.set("token", 1, ex=100)
    assert ports.redis.publish("news", "hello") == 0


@pytest.mark.long
def test_a_change_that_leaves_a_definition_as_it_was_does_not_block_the_undo(admin, ports):
    before = state(admin)
    first = newest(admin) + 1
    retype = "ALTER TABLE notes ALTER body TYPE int USING length(body::text)"
    for text in (retype, "TRUNCATE notes", retype, "UPSERT a 1"):
        assert ports.run("grpc", text) is None
    admin.execute(f"RESTORE REVISION {first} TO {newest(admin)} WHERE user = 'user'")
    assert state(admin) == before
