"""A user with a budget is stopped long before a loop pushes an unreviewed mistake out of the history."""

import random
from contextlib import ExitStack

import pytest
import redis

import kvql
from kvql.errors import Reason
from tests.server.engines.disk.test_disk_faults import small_disk as small_disk
from tests.server.executor.limits.accounts import PORTS, Ports
from tests.server.frontends.postgres.port import POSTGRES
from tests.servers import Server

pytestmark = pytest.mark.long


def rewrite_until_stopped(connection, rng):
    """Write 100 kB in each commit. Return the number of commits, and the error."""
    for number in range(400):
        try:
            connection.execute("UPDATE docs SET body = ? WHERE id = 100", [rng.randbytes(100_000)])
        except kvql.Error as e:
            return number, e
    raise AssertionError("the loop was never stopped")


@pytest.mark.guarantee("write-budgets")
@pytest.mark.parametrize(
    ("engine", "limit"),
    [
        ("memory", "history_bytes"),
        ("memory", "max_bytes"),
        ("hashtable", "history_bytes"),
        ("hashtable", "max_bytes"),
        ("hashtable", "the disk"),
    ],
)
def test_a_loop_cannot_erase_its_own_mistake(request, tmp_path, monkeypatch, engine, limit):
    if limit == "max_bytes":
        monkeypatch.setenv("KVQL_SERVER_MAX_BYTES", "8000000")
    folder = request.getfixturevalue("small_disk") if limit == "the disk" else tmp_path
    server = Server(folder, engine).start()
    request.addfinalizer(server.stop)
    rng = random.Random(1)
    with server.connect("main") as admin, server.connect("main", "user") as agent:
        admin.executescript("""
            CREATE TABLE docs (id int PRIMARY KEY, body bytea);
            INSERT INTO docs (id) SELECT i FROM generate_series(1, 100) i;
            GRANT WRITE ON NAMESPACE docs TO user;
            ALTER USER user SET (max_unreviewed_rows = 100000)""")
        if limit == "history_bytes":
            admin.execute("ALTER NAMESPACE docs SET (history_bytes = 8000000)")
        before = admin.execute("SELECT * FROM docs ORDER BY id").fetchall()
        # in the later rounds, the history is full of accepted changes, which must make way
        for _ in range(6):
            agent.execute("DELETE FROM docs WHERE id <= 50")
            commits, error = rewrite_until_stopped(agent, rng)
            assert (error.sqlstate, error.reason) == ("53400", Reason.HISTORY_FULL)
            assert limit in error.message
            assert commits >= 15
            admin.execute("RESTORE REVISION WHERE unreviewed()")
            assert admin.execute("SELECT * FROM docs ORDER BY id").fetchall() == before
            admin.execute("ALTER USER user ACCEPT CHANGES")
            if limit == "the disk":  # otherwise the free space would depend on when the log was last saved
                admin.execute("VACUUM")


def test_other_users_fill_the_room_but_are_never_stopped(request, tmp_path):
    server = Server(tmp_path, "memory").start()
    request.addfinalizer(server.stop)
    with server.connect("main") as admin, server.connect("main", "user") as agent:
        admin.executescript("""
            CREATE NAMESPACE main WITH (history_bytes = 2000000);
            GRANT WRITE ON NAMESPACE main TO user;
            ALTER USER user SET (max_unreviewed_rows = 100)""")
        agent.execute("PUT a 1")
        for number in range(15):
            admin.execute("UPSERT big ?", [bytes([number]) * 100_000])
        with pytest.raises(kvql.Error, match="more than half"):
            agent.execute("PUT b 1")
        admin.execute("ALTER USER user ACCEPT CHANGES")
        agent.execute("PUT b 1")


@pytest.mark.parametrize("mistake", ["DROP TABLE docs", "DELETE FROM docs"])
def test_inserts_cannot_take_the_disk_space_that_an_undo_needs(request, small_disk, mistake):
    server = Server(small_disk, arguments=("--checkpoint-interval", "0.2")).start()
    request.addfinalizer(server.stop)
    rng = random.Random(1)
    with server.connect("main") as admin, server.connect("main", "user") as agent:
        agent.executescript("CREATE TABLE docs (id int PRIMARY KEY, body bytea); CREATE NAMESPACE main")
        agent.executemany("INSERT INTO docs VALUES (?, ?)", [(i, rng.randbytes(50_000)) for i in range(10)])
        admin.execute("ALTER USER user SET (max_unreviewed_rows = 100000)")
        agent.execute(mistake)
        with pytest.raises(kvql.Error, match="more than half"):
            for number in range(1000):
                agent.execute("PUT ? ?", [f"k{number}", rng.randbytes(100_000)])
        admin.execute("RESTORE REVISION WHERE unreviewed()")
        assert admin.execute("SELECT count(*) FROM docs").fetchone() == (10,)


def test_temporary_tables_cannot_take_the_room_that_an_undo_needs(request, tmp_path, monkeypatch):
    monkeypatch.setenv("KVQL_SERVER_MAX_BYTES", "8000000")
    server = Server(tmp_path, "memory").start()
    request.addfinalizer(server.stop)
    with server.connect("main") as admin, server.connect("main", "user") as agent:
        agent.execute("CREATE TABLE docs AS SELECT repeat('x', 100000) AS body FROM generate_series(1, 20)")
        admin.execute("ALTER USER user SET (max_unreviewed_rows = 100)")
        agent.executescript("DELETE FROM docs; CREATE TEMP TABLE scratch (body text)")
        with pytest.raises(kvql.Error, match="more than half"):
            for _ in range(100):
                agent.execute("INSERT INTO scratch VALUES (repeat('x', 100000))")
        agent.execute("DROP TABLE scratch")
        assert admin.execute("SELECT unreviewed_commits FROM pg_user_budgets").fetchone() == (1,)
        admin.execute("RESTORE REVISION WHERE unreviewed()")
        assert admin.execute("SELECT count(*) FROM docs").fetchone() == (20,)


VALUE = "x" * 220_000
EXPIRING_WRITES = {
    "pair": [("SET", VALUE, "EX", 3600)],
    "existing member": [("RPUSH", VALUE), ("EXPIRE", 3600)],
    "new member": [("RPUSH", "first"), ("EXPIRE", 3600), ("RPUSH", VALUE)],
}


@pytest.mark.parametrize("kind", EXPIRING_WRITES)
def test_values_with_a_ttl_count_as_history_before_they_expire(tmp_path, kind):
    with ExitStack() as stack:
        server = Server(tmp_path, "memory", (*POSTGRES, *PORTS)).start()
        stack.callback(server.stop)
        admin = stack.enter_context(server.connect("main"))
        admin.executescript("""
            CREATE NAMESPACE main WITH (history_bytes = 2000000);
            ALTER NAMESPACE main OWNER TO user;
            ALTER USER user SET (max_unreviewed_rows = 100)""")
        agent = Ports(server, stack).redis

        def write(key):
            for command, *arguments in EXPIRING_WRITES[kind]:
                agent.execute_command(command, key, *arguments)

        for review in range(2):
            for number in range(4):
                write(f"key{review}{number}")
            with pytest.raises(redis.ResponseError, match="more than half"):
                write(f"last{review}")
            admin.execute("ALTER USER user ACCEPT CHANGES")
