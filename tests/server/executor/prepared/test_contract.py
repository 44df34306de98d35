"""Every path through the pipeline gives the same guarantees. The long cases run the same tests with the gate closed.

KVQL has no memcached port. A gateway fills memcached from a WATCH, so the tests of watches cover that path.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import Counter
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, suppress
from unittest.mock import AsyncMock, Mock

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines.base import Absent, Conflict
from kvql_server.engines.disk.os_files import OsFile
from kvql_server.engines.hashtable.store import Store
from kvql_server.executor import rules
from kvql_server.executor.locking.write_block import Hold
from kvql_server.request import running_request
from kvql_server.serving import running
from kvql_server.statements.keys import ERRORS_MAX
from kvql_server.statements.prepared import plan_cache
from kvql_server.statements.prepared.plan_cache import Statement
from kvql_server.statements.write.put_decoding import Run
from kvql_server.system.user_limits import Pace
from kvql_server.transaction import Transaction
from msgspec.structs import force_setattr

import kvql
from kvql import errors
from kvql.compiler import compile_statement
from kvql.protocol.codec import encode_values
from kvql.transport.prepared import PreparedStatements
from kvql.v1 import kvql_pb2 as pb
from tests.server.executor.prepared.paths import (
    PATHS,
    WARM,
    Batched,
    Bulk,
    ByKeys,
    Client,
    Dict,
    Embedded,
    Gate,
    Http,
    Path,
    Postgres,
    Redis,
    Refused,
    Served,
)
from tests.server.here import metadata_of
from tests.servers import WAIT_S, wait_until
from tests.twin.roads.doors import in_loop

SETUP = "CREATE TABLE t (id text PRIMARY KEY, v text); INSERT INTO t VALUES ('a', 'old'); PUT a 'old'"
GRANTS = "GRANT WRITE ON NAMESPACE t TO ann; GRANT WRITE ON NAMESPACE main TO ann"
SET_BY_ADMIN = {"t": "UPDATE t SET v = 'new'", "main": "UPSERT a 'new'"}
SHORT_S = 0.15
"""How long a test waits for an answer that must not come."""


def on(condition=lambda path: True):
    return pytest.mark.parametrize("path", [path for path in PATHS if condition(path)], ids=str)


on_every_path = on()
on_servers = on(lambda path: path.store is Served)
in_transactions = on(lambda path: path.isolation)


@pytest.fixture(params=["open", pytest.param("closed", marks=pytest.mark.long)])
def gate(request, monkeypatch):
    made = Gate(monkeypatch)
    made.is_open = request.param == "open"
    return made


@pytest.fixture
def start(path, gate, tmp_path, monkeypatch):
    """Return a function that opens a store, and a client whose statements take ``path``."""

    def start(**options):
        store = path.store(stack, tmp_path / "store", **options)
        store.admin.executescript(f"{SETUP}; {GRANTS}" if path.store is Served else SETUP)
        client = path.client(store, path.isolation)
        stack.callback(client.close)
        bulk_commits = Bulk.spill_every_write(monkeypatch) if path.client is Bulk else None
        warm_up(client)
        assert bulk_commits is None or type(bulk_commits[-1]) is int
        return store, client

    def warm_up(client):
        for _ in range(WARM):
            client.set("old")
            client.get()
        for _ in range(40 if path.client is Dict else 0):  # after these, it reads without the gate
            client.get()
        gate.accepted.clear()
        client.set("old")
        client.get()
        assert all(gate.accepted[kind] == gate.is_open for kind in client.fast), gate.accepted

    with ExitStack() as stack:
        yield start


def refusal(function, *arguments) -> str:
    with pytest.raises(Refused) as raised:
        function(*arguments)
    return raised.value.args[0]


class SlowDisk:
    """Holds back every sync until the ``with`` block ends."""

    def __init__(self, monkeypatch) -> None:
        self.is_syncing = threading.Event()
        self._may_sync = threading.Event()
        self.threads = ThreadPoolExecutor()
        sync = OsFile.sync

        def slow_sync(file):
            self.is_syncing.set()
            self._may_sync.wait(WAIT_S)
            sync(file)

        monkeypatch.setattr(OsFile, "sync", slow_sync)

    def __enter__(self):
        return self

    def __exit__(self, *_) -> None:
        self._may_sync.set()
        self.threads.shutdown()


# ── durability ────────────────────────────────────────────────────────────────────────────────────────────────────


@on_every_path
def test_a_write_is_confirmed_only_after_its_sync(start, monkeypatch):
    _, client = start()
    with SlowDisk(monkeypatch) as disk:
        write = disk.threads.submit(client.set, "new")
        assert disk.is_syncing.wait(WAIT_S)
        assert not wait([write], SHORT_S).done
    write.result()
    assert client.get() == "new"


@pytest.mark.guarantee("serializability")
@on(lambda path: path.client is not Bulk)  # a bulk commit is invisible until it is durable, so reads don't wait
def test_a_read_shows_nothing_before_its_sync(start, path, monkeypatch):
    store, client = start()
    is_open = path.isolation == "READ COMMITTED"
    if is_open:  # otherwise BEGIN would do the waiting
        client.begin()
        client.read()

    def read_once():
        if not is_open:
            client.begin()
        return client.read()

    with SlowDisk(monkeypatch) as disk:
        write = disk.threads.submit(store.admin.execute, SET_BY_ADMIN[client.namespace])
        assert disk.is_syncing.wait(WAIT_S)
        read = disk.threads.submit(read_once)
        assert not wait([read], SHORT_S).done
    write.result()
    assert read.result() == "new"


@on(lambda path: path.client is not Bulk)  # a bulk commit writes files instead of hash tables
def test_a_failed_commit_is_invisible(start, path, monkeypatch):
    store, client = start()
    put = Store.put

    def put_and_fail(*arguments, **options):
        monkeypatch.setattr(Store, "put", put)
        put(*arguments, **options)
        raise MemoryError

    monkeypatch.setattr(Store, "put", put_and_fail)
    with pytest.raises((Refused, MemoryError)):
        client.set("new")
    if path.store is Served:  # it stops, while an embedded store reopens its files
        assert store.engine.failed
        with suppress(Refused, IndexError):
            assert client.get() != "new"
    else:
        assert [client.get() for _ in range(3)] == ["old"] * 3


@on_every_path
@pytest.mark.parametrize("sync", ["always", "interval"])
def test_a_watch_gets_every_commit(start, sync):
    store, client = start(sync=sync)
    with store.admin.watch(f"WATCH {client.namespace}", timeout=WAIT_S) as watch:
        for value in ("first", "second"):
            client.set(value)
            # with "interval", the next sync would also deliver it, but only after a second
            assert store.engine._store.watchers.revision == store.engine._store.revision
            assert all(value in str(next(iter(watch)).value) for _ in range(client.statements))


@pytest.mark.parametrize("path", [Path(Served, Client)], ids=str)
def test_a_write_that_is_sent_again_runs_once(start, gate):
    store, client = start()
    request = compile_statement(kvql.parse_statement("UPDATE t SET v = v || '!' WHERE id = 'a'"))
    request.MergeFrom(pb.Request(lane=1, namespace="main", repeat_key=b"0123456789abcdef"))

    async def send(sequences):
        stream = store.here.stub.Session(metadata=await metadata_of(store.here.stub, "ann"))
        for sequence in sequences:
            request.repeat_sequence = sequence
            await stream.write(pb.ClientBatch(requests=[request]))
            assert not (await stream.read()).responses[-1].error.sqlstate
        stream.cancel()

    in_loop(send(range(1, 4 * WARM)))
    gate.accepted.clear()
    in_loop(send([4 * WARM] * 2))
    assert gate.accepted["update_rows"] == gate.is_open
    assert client.get() == "old" + "!" * 4 * WARM


# ── errors ────────────────────────────────────────────────────────────────────────────────────────────────────────


@on(lambda path: path.client.namespace == "t")
def test_a_foreign_key_applies(start):
    store, client = start()
    store.admin.executescript(
        "CREATE TABLE texts (v text PRIMARY KEY); INSERT INTO texts VALUES ('old');"
        "ALTER TABLE t ADD FOREIGN KEY (v) REFERENCES texts"
    )
    for _ in range(4 * WARM):
        client.set("old")
    assert refusal(client.set, "new") == "23503"
    assert client.get() == "old"


@in_transactions
def test_a_failed_transaction_stays_failed(start):
    _, client = start()
    client.begin()
    client.write("new")
    assert refusal(client.execute, "SELECT 1 / 0") == "22012"
    assert refusal(client.read) == refusal(client.write, "newer") == "25P02"
    client.end("ROLLBACK")
    assert client.get() == "old"


@in_transactions
def test_a_read_only_transaction_cannot_write(start):
    _, client = start()
    client.begin(" READ ONLY")
    assert client.read() == "old"
    assert refusal(client.write, "new") == "25006"


@on(lambda path: path.isolation and path.client.namespace == "t")
def test_a_read_only_transaction_refuses_a_prepared_write_that_matches_no_row(start):
    store, client = start()
    store.admin.execute("DELETE FROM t WHERE id = 'a'")
    client.set("new")
    client.begin(" READ ONLY")
    assert refusal(client.write, "new") == "25006"


@on(lambda path: path.isolation == "SERIALIZABLE" and path.client.namespace == "t")
def test_a_read_only_transaction_can_write_only_to_temporary_tables(start):
    _, client = start()
    client.execute("CREATE TEMPORARY TABLE scratch (id int PRIMARY KEY)")
    client.begin(" READ ONLY")
    client.execute("INSERT INTO scratch VALUES (1)")
    # The transaction itself would refuse a changed row, so match no rows to test the authorize stage alone.
    assert refusal(client.execute, "UPDATE t SET v = 'new' WHERE id = 'missing'") == "25006"


@on(lambda path: path.isolation == "SERIALIZABLE" and path.client.namespace == "t")
def test_a_read_only_transaction_allows_a_dry_run_but_not_explain_analyze(start):
    _, client = start()
    client.begin(" READ ONLY")
    client.execute("DRY RUN UPDATE t SET v = 'new'")
    # EXPLAIN ANALYZE really runs the statement, so it is refused even if no row matches.
    assert refusal(client.execute, "EXPLAIN ANALYZE UPDATE t SET v = 'new' WHERE id = 'missing'") == "25006"


@in_transactions
def test_a_savepoint_undoes_a_write(start):
    _, client = start()
    with client.unit():
        client.write("kept")
        client.execute("SAVEPOINT s")
        client.write("undone")
        assert client.read() == "undone"
        client.execute("ROLLBACK TO s")
        assert client.read() == "kept"
    assert client.get() == "kept"


@on(lambda path: path.isolation and path.client.namespace == "t")
def test_a_savepoint_brings_back_a_replaced_table(start, path):
    store, client = start()
    if path.store is Served:
        store.admin.execute("GRANT ADMIN ON NAMESPACE * TO ann")
        for _ in range(WARM):
            client.set("old")
    with client.unit():
        client.write("first")
        for text in ("SAVEPOINT s", "DROP TABLE t", *SETUP.split(";")[:2], "ROLLBACK TO s"):
            client.execute(text)
        client.write("second")
        assert client.read() == "second"
    assert client.get() == "second"


@in_transactions
def test_a_transaction_has_its_isolation(start, path):
    store, client = start()
    client.begin()
    assert client.read() == "old"
    store.admin.execute(SET_BY_ADMIN[client.namespace])
    if path.isolation == "READ COMMITTED":
        assert client.read() == "new"
        client.write("newer")
        client.end()
    else:
        assert client.read() == "old"
        assert refusal(lambda: (client.write("lost"), client.end())) == "40001"


@on(lambda path: path.isolation and path.client.namespace == "t")
def test_a_write_to_a_changed_row_succeeds_if_the_transaction_has_not_read_it(start):
    store, client = start()
    with client.unit():
        client.execute(client.READ, "b")
        store.admin.execute(SET_BY_ADMIN["t"])
        client.write("newer")
    assert client.get() == "newer"


@pytest.mark.parametrize("path", [Path(Served, Client), Path(Served, ByKeys)], ids=str)
def test_a_stopped_lane_stays_stopped(start, monkeypatch):
    definitions = []
    send_changes = PreparedStatements.send_changes

    def record(statements, batch):
        send_changes(statements, batch)
        definitions.extend(batch.prepare)

    monkeypatch.setattr(PreparedStatements, "send_changes", record)
    store, _ = start()
    failing = compile_statement(kvql.parse_statement("PUT a 2"))
    failing.MergeFrom(pb.Request(lane=1, namespace="main", on_error=pb.ON_ERROR_STOP))

    async def outcomes():
        stream = store.here.stub.Session(metadata=await metadata_of(store.here.stub, "ann"))
        await stream.write(pb.ClientBatch(prepare=definitions))
        await stream.read()

        async def ask(request):
            await stream.write(pb.ClientBatch(requests=[request]))
            return (await stream.read()).responses[-1].error.sqlstate

        calls = [pb.Request(lane=1, prepared=one.prepared) for one in definitions]
        for call in calls:
            encode_values(["a"], call.parameters)
        codes = [await ask(request) for request in (*calls * WARM, failing, *calls)]
        stream.cancel()
        return codes

    skipped = kvql.errors.skipped().sqlstate
    assert in_loop(outcomes()) == ["", ""] * WARM + ["23505", skipped, skipped]


@pytest.mark.parametrize("path", [Path(Embedded, Client), Path(Embedded, ByKeys)], ids=str)
def test_a_stopped_embedded_lane_stays_stopped(start):
    _, client = start()
    failing = compile_statement(kvql.parse_statement("PUT a 2"))
    failing.MergeFrom(pb.Request(lane=1, namespace="main", on_error=pb.ON_ERROR_STOP))
    low_level = client.connection._client
    low_level._transport.submit(failing)
    assert low_level.repeat(client.READ, ["a"]) is None
    assert low_level.repeat(client.WRITE, ["new"]) is None


# ── rules and settings ────────────────────────────────────────────────────────────────────────────────────────────

REFUSING = 7
"""The value of ``savepoints_max`` that turns on the rules of these tests."""
one_of_each_port = pytest.mark.parametrize(
    "path", [Path(Served, Client), Path(Served, Postgres), Path(Served, Http), Path(Embedded, Client)], ids=str
)
on_redis = pytest.mark.parametrize("path", [Path(Served, Redis)], ids=str)


@pytest.fixture
def refuse(monkeypatch):
    """Return a function that adds a rule. Call it before ``start``, which caches the statements."""

    def add(condition):
        def rule(statement):
            if statement.settings.savepoints_max == REFUSING and condition(statement):
                raise errors.error(errors.PERMISSION_DENIED, "refused by a rule")

        monkeypatch.setattr(rules, "RULES", [*rules.RULES, rule])

    return add


def is_denied(function, *arguments) -> bool:
    found = refusal(function, *arguments)
    return found == errors.PERMISSION_DENIED or "refused by a rule" in found


@on_every_path
@pytest.mark.parametrize("writes", [False, True], ids=["reads", "writes"])
def test_a_reloaded_setting_turns_a_rule_on_and_off(start, refuse, writes):
    refuse(lambda statement: statement.command != "transaction" and statement.writes == writes)
    store, client = start()
    refused, allowed = (lambda: client.set("old"), client.get)[:: 1 if writes else -1]
    store.configure(savepoints_max=REFUSING)
    for _ in range(2 * WARM):  # a refused statement must never be prepared
        assert is_denied(refused)
        allowed()
    store.configure(savepoints_max=100)
    client.set("new")
    assert client.get() == "new"


@in_transactions
def test_a_reloaded_rule_applies_to_an_open_transaction(start, refuse):
    refuse(lambda statement: statement.writes or statement.command == "transaction")
    store, client = start()
    client.begin()
    client.write("first")
    client.write("second")
    client.execute("SAVEPOINT s")
    store.configure(savepoints_max=REFUSING)
    assert is_denied(client.write, "third")
    client.end("ROLLBACK")  # no rule can refuse this
    assert is_denied(client.get)


@on(lambda path: not path.is_redis)
def test_a_rule_on_values_sees_every_execution_and_slows_down_nothing_else(start, gate, refuse):
    refuse(lambda statement: statement.writes and b"secret" in statement.execution().request.SerializeToString())
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    for _ in range(2 * WARM):
        client.set("new")
        client.get()
    assert is_denied(client.set, "secret")
    gate.accepted.clear()
    assert client.get() == "new"
    assert gate.accepted[client.kinds[0]] == (gate.is_open and client.kinds[0] in client.fast)


@one_of_each_port
def test_a_rule_sees_no_values_unless_it_asks_for_them(start, refuse):
    seen = []
    refuse(lambda statement: seen.append((statement.user, *statement.namespaces, statement.request)))
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    client.execute("SELECT v FROM t WHERE id = 'secret' LIMIT 4711")
    user, namespace, request = seen[-1]
    assert (user == "ann") == isinstance(store, Served)
    assert (namespace, request.select.limit, request.select.HasField("where")) == ("t", 1, True)
    assert b"secret" not in request.SerializeToString()


@one_of_each_port
def test_a_rule_finds_every_query_of_a_statement(start, refuse):
    def skips_far(statement):
        if not any(query.offset for query in rules.queries_in(statement.request)):
            return False
        return any(query.offset > 100 for query in rules.queries_in(statement.execution().request))

    refuse(skips_far)
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    query = "SELECT id, v FROM t LIMIT 1 OFFSET 500"
    for head in ("", "INSERT INTO t ", "CREATE TABLE u AS ", "CREATE VIEW u AS ", "CREATE MATERIALIZED VIEW u AS "):
        assert is_denied(client.execute, head + query), head
    assert is_denied(client.execute, f"DELETE FROM t WHERE id IN (SELECT id FROM ({query}) AS s)")
    client.execute("SELECT id FROM t LIMIT 1 OFFSET 5")


@one_of_each_port
def test_a_rule_applies_inside_with_and_to_dry_run_but_not_to_explain(start, refuse):
    refuse(lambda statement: statement.command == "update_rows" and not statement.request.update_rows.HasField("where"))
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    assert is_denied(client.execute, "WITH changed AS (UPDATE t SET v = 'new' RETURNING id) SELECT * FROM changed")
    assert is_denied(client.execute, "DRY RUN UPDATE t SET v = 'new'")
    assert client.execute("EXPLAIN UPDATE t SET v = 'new'")
    client.set("old")


@one_of_each_port
def test_a_rule_applies_to_every_write_inside_with(start, refuse):
    refuse(lambda statement: statement.command == "update_rows")
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    allowed = "added AS (INSERT INTO t VALUES ('b', 'new') RETURNING id)"
    refused = "changed AS (UPDATE t SET v = 'new' WHERE id = 'a' RETURNING id)"
    for writes in (f"{allowed}, {refused}", f"{refused}, {allowed}"):
        assert is_denied(client.execute, f"WITH {writes} SELECT * FROM added, changed"), writes
    assert client.get() == "old"


@one_of_each_port
def test_a_rule_applies_to_explain_analyze(start, refuse):
    refuse(lambda statement: statement.writes)
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    assert is_denied(client.execute, "EXPLAIN ANALYZE UPDATE t SET v = 'new'")
    assert client.get() == "old"


@pytest.mark.parametrize("path", [Path(Served, Postgres), Path(Served, Postgres, "SERIALIZABLE")], ids=str)
def test_a_rule_sees_the_values_for_a_table_on_the_search_path(start, refuse):
    def has_secret(statement):
        return "shop.t" in statement.namespaces and b"secret" in statement.execution().request.SerializeToString()

    refuse(has_secret)
    store, client = start()
    store.admin.executescript(
        "CREATE SCHEMA shop; CREATE TABLE shop.t (id text PRIMARY KEY, v text); INSERT INTO shop.t VALUES ('a', 'old');"
        "GRANT USAGE ON SCHEMA shop TO ann; GRANT WRITE ON NAMESPACE shop.t TO ann"
    )
    store.configure(savepoints_max=REFUSING)
    client.execute("SET search_path = shop")
    for _ in range(WARM):
        assert is_denied(client.set, "secret")
    for _ in range(WARM):
        client.set("new")
    assert is_denied(client.set, "secret")


@on_redis
def test_a_rule_sees_the_keys_and_the_ttl_of_a_redis_command(start, refuse):
    def is_forbidden(statement):
        if statement.command == "delete":
            return "a" in statement.execution().request.delete.keys
        has_ttl = statement.command == "write" and statement.request.write.ttl_ms
        return statement.redis_command == "FLUSHDB" or (has_ttl and statement.execution().request.write.ttl_ms > 60_000)

    refuse(is_forbidden)
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    for _ in range(WARM):
        client.execute("SET", "b", "1", "NX", "GET", "KEEPTTL")
        client.execute("SET", "b", "1", "XX", "EX", "60")
        client.execute("DEL", "b", "c")
    assert is_denied(client.execute, "SET", "b", "1", "XX", "EX", "61")
    assert is_denied(client.execute, "SETEX", "b", "61", "1")
    assert is_denied(client.execute, "DEL", "b", "a")
    assert is_denied(client.execute, "FLUSHDB")
    assert client.get() == "old"


@on_redis
def test_a_redis_command_is_authorized_again_with_more_arguments(start, refuse):
    refuse(lambda statement: len(statement.request.delete.keys) > 1)
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    for _ in range(WARM):
        client.execute("DEL", "b")
    assert is_denied(client.execute, "DEL", "b", "c")


@on(lambda path: path.is_redis)
def test_a_redis_command_is_authorized_again_in_another_namespace(start, refuse):
    refuse(lambda statement: "other" in statement.targets)
    store, client = start()
    store.admin.executescript("CREATE NAMESPACE other; GRANT WRITE ON NAMESPACE other TO ann")
    store.configure(savepoints_max=REFUSING)
    client.set("old")  # the session now has a cached verdict for SET
    client.execute("SELECT", "other")
    assert is_denied(client.set, "new")
    client.execute("SELECT", "main")
    client.set("new")
    assert client.get() == "new"


@on_redis
@pytest.mark.parametrize("command", ["MOVE a 1", "COPY a b DB 1", "FLUSHALL"])
def test_a_rule_sees_each_database_that_a_redis_command_changes(start, refuse, command):
    refuse(lambda statement: "db1" in statement.targets)
    store, client = start()
    store.admin.executescript("CREATE NAMESPACE db1; GRANT WRITE ON NAMESPACE db1 TO ann")
    store.configure(savepoints_max=REFUSING)
    assert is_denied(client.execute, *command.split())
    assert client.get() == "old"
    store.configure(savepoints_max=100)
    assert client.execute(*command.split())


@on(lambda path: path.client in (Client, Postgres) and path.isolation != "READ COMMITTED")
def test_a_rule_sees_the_tables_behind_a_view_that_is_replaced(start, path, refuse):
    refuse(lambda statement: "other" in statement.namespaces and statement.command == "select")
    store, client = start()
    store.admin.executescript("CREATE TABLE other (id text PRIMARY KEY, v text); CREATE VIEW shown AS SELECT * FROM t")
    if path.store is Served:
        store.admin.execute("GRANT READ ON NAMESPACE * TO ann")
    store.configure(savepoints_max=REFUSING)
    client.READ = "SELECT v FROM shown WHERE id = ?"
    assert [client.get() for _ in range(WARM)] == ["old"] * WARM
    store.admin.execute("CREATE OR REPLACE VIEW shown AS SELECT * FROM other")
    assert is_denied(client.get)


@on(lambda path: path.client in (Client, Postgres) and path.store is Served and path.isolation != "READ COMMITTED")
def test_a_rule_sees_the_values_once_a_table_has_become_a_view(start, refuse):
    def is_refused(statement):
        is_watched = statement.command == "update_rows" and "other" in statement.targets
        return is_watched and b"secret" in statement.execution().request.SerializeToString()

    refuse(is_refused)
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    for _ in range(2 * WARM):
        client.set("old")
    store.admin.executescript("""
        CREATE TABLE other (id text PRIMARY KEY, v text); INSERT INTO other VALUES ('a', 'old');
        DROP TABLE t; CREATE VIEW t AS SELECT * FROM other; GRANT WRITE ON NAMESPACE * TO ann
    """)
    assert is_denied(lambda: client.set("secret"))


@in_transactions
def test_a_reloaded_rule_applies_to_begin(start, refuse):
    refuse(lambda statement: statement.command == "transaction")
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    assert all(is_denied(client.get) for _ in range(3))  # the PostgreSQL port begins with the first statement
    store.configure(savepoints_max=100)
    assert client.get() == "old"


@on_redis
@pytest.mark.long
def test_a_rule_applies_to_the_commands_of_a_script(start, refuse):
    refuse(lambda statement: statement.writes)
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    assert client.execute("EVAL", "return redis.call('GET', 'a')", "0") == "old"
    assert is_denied(client.execute, "EVAL", "return redis.call('SET', 'a', 'new')", "0")


@pytest.mark.parametrize("path", [Path(Served, Client), Path(Embedded, Client)], ids=str)
def test_a_rule_applies_to_a_watch(start, refuse):
    refuse(lambda statement: statement.command == "watch")
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    with pytest.raises(kvql.Error, match="refused by a rule"), client.connection.watch("WATCH t", timeout=WAIT_S):
        pass


@on(lambda path: path.client.READ == Client.READ and path.client.namespace == "t")
@pytest.mark.parametrize("clause", ["", "FOR UPDATE"], ids=["function", "plan"])
def test_a_reloaded_limit_applies_to_a_statement_that_has_run_before(start, clause):
    store, client = start()

    def query():
        with client.unit():
            client.execute(f"SELECT {' || '.join(['v'] * 20)} FROM t WHERE id = ? {clause}", "a")

    for _ in range(WARM):
        query()
    store.configure(expression_steps_max=15)
    assert [refusal(query) for _ in range(WARM)] == [errors.TOO_COMPLEX] * WARM


@pytest.mark.parametrize("path", [Path(Served, Client), Path(Served, Redis)], ids=str)
def test_a_server_tells_its_cached_statements_about_a_reload(start, refuse):
    refuse(lambda statement: statement.writes)
    store, client = start()
    # ``store.configure`` renews the policy version itself, so call the function that a server runs after SIGHUP.
    force_setattr(store.executor.settings, "savepoints_max", REFUSING)
    running._pass_on(store.executor.settings, store.executor)
    assert is_denied(client.set, "new")


@on(lambda path: path.client in (Client, ByKeys, Postgres, Redis))
@pytest.mark.parametrize("gate", ["open"], indirect=True)
def test_an_unrelated_change_recompiles_nothing(start, gate, monkeypatch):
    store, client = start()
    store.admin.execute("CREATE SEQUENCE numbers")
    store.configure(log_level="error")
    compiled = []
    prepared = plan_cache._prepared
    monkeypatch.setattr(plan_cache, "_prepared", lambda *arguments: compiled.append(arguments) or prepared(*arguments))
    gate.accepted.clear()
    client.set("new")
    assert client.get() == "new"
    assert not compiled
    assert all(gate.accepted[kind] for kind in client.fast)


# ── privileges ────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.guarantee("serializability")
@on_servers
@pytest.mark.parametrize("operation", ["read", "write"])
def test_revoke_applies_at_once(start, path, operation):
    store, client = start()
    client.begin()
    client.read()
    store.admin.execute(f"REVOKE READ, WRITE ON NAMESPACE {client.namespace} FROM ann")
    if operation == "write":
        refusal(client.write, "new")
    elif path.is_redis:
        assert client.read() == ""  # the key no longer exists for this user
    else:
        refusal(client.read)


@on_servers
@pytest.mark.parametrize("operation", ["read", "write"])
def test_nologin_applies_at_once(start, operation):
    store, client = start()
    client.begin()
    client.read()
    store.admin.execute("ALTER USER ann NOLOGIN")
    refusal(client.read) if operation == "read" else refusal(client.write, "new")


@on(lambda path: path.store is Served and not path.is_redis and path.client is not Http)
def test_nologin_ends_a_session_that_has_changed_its_password(start):
    store, client = start()
    client.execute("ALTER USER ann PASSWORD 'another long password'")
    for _ in range(WARM):
        client.set("old")
    store.admin.execute("ALTER USER ann NOLOGIN")
    refusal(client.set, "new")


# ── limits and deadlines ──────────────────────────────────────────────────────────────────────────────────────────


@on_every_path
def test_a_quota_applies(start, path):
    store, client = start()
    store.admin.execute(f"ALTER NAMESPACE {client.namespace} SET (max_bytes = 2000)")
    for _ in range(WARM):
        client.set("old")
    code = refusal(client.set, "x" * 3000)
    assert code == "53400" or path.is_redis
    assert client.get() == "old"


@on(lambda path: not path.isolation and path.client is not Bulk)  # spilled writes count only on a server
def test_the_size_of_a_statement_is_limited(start, path):
    store, client = start()
    store.configure(statement_bytes_max=2000)
    for _ in range(WARM):
        client.set("old")
    assert refusal(client.set, "x" * 3000) == "53400" or path.is_redis
    assert client.get() == "old"


@on_servers
def test_every_commit_of_a_limited_user_is_counted(start, path):
    store, client = start()
    store.admin.execute(f"ALTER USER ann SET (max_unreviewed_rows = {WARM * client.statements})")
    for number in range(WARM):
        client.set(f"v{number}")
    assert refusal(client.set, "new") == "53400" or path.is_redis
    assert client.get() == f"v{WARM - 1}"


@on(lambda path: path.store is Served and path.client.namespace == "t")
def test_max_changed_rows_applies_to_a_statement_that_has_run_before(start):
    store, client = start()
    store.admin.execute("INSERT INTO t VALUES ('b', 'old')")

    def change_both(value):
        with client.unit():
            client.execute("UPDATE t SET v = ? WHERE id < 'c'", value)

    for _ in range(WARM):
        change_both("old")
    store.admin.execute("ALTER USER ann SET (max_changed_rows = 1)")
    assert [refusal(change_both, "new") for _ in range(WARM)] == ["53400"] * WARM
    assert client.get() == "old"


@on_servers
def test_a_write_waits_while_a_long_statement_blocks_its_namespace(start, monkeypatch):
    store, client = start()
    hold = store.executor.hold
    blocked = Future()
    stops = Hold._stops

    def report_blocked(*arguments):
        must_wait = stops(*arguments)
        if must_wait and not blocked.done():
            blocked.set_result(None)
        return must_wait

    async def block_writes():
        """Take the hold, as a long statement does after several conflicts."""
        with closing(Transaction(store.engine, "admin")) as transaction:
            await store.executor.access.find(transaction, LOCAL, client.namespace)
            conflict = Conflict(Absent(transaction.storage(client.namespace), "a"), 0)
            hold.take(Mock(), transaction, conflict)

    async def allow_writes():
        hold.release(hold.call)

    monkeypatch.setattr(Hold, "_stops", report_blocked)
    in_loop(block_writes())
    with ThreadPoolExecutor() as threads:
        write = threads.submit(client.set, "new")
        finished = wait([write, blocked], WAIT_S, FIRST_COMPLETED).done
        in_loop(allow_writes())
    write.result()
    assert finished == {blocked}
    assert client.get() == "new"


@on(lambda path: path.store is Served and path.client is not Batched)  # a run is delayed once, for all its statements
def test_a_rate_limit_counts_every_statement(start, monkeypatch):
    store, client = start()
    store.admin.execute("ALTER USER ann SET (statements_per_second = 100000)")
    for _ in range(WARM):
        client.set("old")
        client.get()
    delays = []
    monkeypatch.setattr(Pace, "delay", lambda *_: delays.append(0.0) or 0.0)
    with client.unit():
        client.read()
        delays.clear()
        client.read()
        client.write("new")
        assert len(delays) == 2


@on(lambda path: path.store is Served and path.isolation)
def test_the_size_of_a_transaction_is_limited(start):
    store, client = start()
    store.configure(transaction_writes_max=2)
    client.begin()
    client.write("first")
    client.write("second")
    assert refusal(client.write, "third") == "53400"


@on(
    lambda path: (
        path.client.kinds[1] in path.client.fast and not path.is_redis and (path.store is Served or not path.isolation)
    )
)
@pytest.mark.parametrize("gate", ["open"], indirect=True)  # otherwise a write by key has no function to slow down
def test_a_write_that_misses_its_deadline_is_not_kept(start, path, monkeypatch):
    store, client = start(**({} if path.store is Served else {"limits": {"statement_timeout_s": 2 * SHORT_S}}))
    if path.store is Served:
        store.configure(statement_timeout_s=2 * SHORT_S)
    run = Statement.run

    def run_until_overdue(*arguments):
        deadline_s = time.monotonic() + 2 * SHORT_S
        wait_until(lambda: time.monotonic() > deadline_s)
        return run(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(Statement, "run", run_until_overdue)
        assert refusal(client.set, "new") == "57014"
    if not path.isolation:  # there it goes on to the general path, which doesn't count a request that arrives too late
        assert store.executor.sessions.figures.failures[client.kinds[1], "57014"] == 1
    assert client.get() == "old"


@on(lambda path: path.store is Served and path.isolation)
def test_a_transaction_that_runs_statements_is_not_idle(start):
    store, client = start()
    client.begin()
    client.write("new")
    [lane] = [lane for session in store.executor.sessions._open for lane in session.lanes if lane.transaction]
    for statement in (client.read, lambda: client.write("newer")):
        before_s = time.monotonic()
        statement()
        assert before_s <= lane.transaction.last_used_s <= lane.locker.idle_since_s <= time.monotonic()


# ── metrics, the audit log and the history ────────────────────────────────────────────────────────────────────────


def denials_in(caplog) -> list[dict]:
    return [one.fields for one in caplog.records if one.name == "kvql.audit" and one.fields["result"] == "denied"]


@on_redis
def test_each_redis_command_of_a_pipeline_is_counted(start):
    store, client = start()
    timers = store.executor.sessions.figures.statements
    before = sum(timer.succeeded for timer in timers.values())
    client.connection.ask(*[["INCR", "n"], ["SET", "a", "1"], ["GET", "a"]] * 4)
    assert sum(timer.succeeded for timer in timers.values()) - before == 12


@on_every_path
def test_each_statement_is_counted_once(start, path):
    store, client = start()
    timers = store.executor.sessions.figures.statements
    before = Counter({kind: timer.succeeded for kind, timer in timers.items()})
    for _ in range(3):
        client.set("new")
    for _ in range(2):
        client.get()
    counts = Counter({kind: timer.succeeded for kind, timer in timers.items()}) - before
    reads, writes = client.kinds
    expected = [reads] * 2 + [writes] * 3 * client.statements + ["transaction"] * (10 if path.isolation else 0)
    assert counts == Counter(expected)


@on(lambda path: path.store is Served and path.client.namespace == "t")
def test_a_write_to_all_rows_is_audited(start, gate, path, caplog):
    _, client = start()
    for _ in range(WARM):
        with client.unit():
            client.execute("UPDATE t SET v = ?", "old")
    gate.accepted.clear()
    with caplog.at_level(logging.INFO, "kvql.audit"), client.unit():
        caplog.clear()
        client.execute("UPDATE t SET v = ?", "new")
    assert gate.accepted["update_rows"] == gate.is_open or path.client is Bulk
    events = [(one.message, one.fields["actor"], "revision" in one.fields) for one in caplog.records]
    in_transaction = [("update_rows", "ann", False), ("commit", "ann", True)]
    assert events == (in_transaction if path.isolation else [("update_rows", "ann", True)])


@on_servers
@pytest.mark.parametrize("writes", [False, True], ids=["reads", "writes"])
def test_a_refusal_is_audited_and_counted_once(start, refuse, caplog, writes):
    refuse(lambda statement: statement.command != "transaction" and statement.writes == writes)
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    with caplog.at_level(logging.INFO, "kvql.audit"):
        caplog.clear()
        assert is_denied(client.set, "new") if writes else is_denied(client.get)
    [fields] = [one.fields for one in caplog.records if one.name == "kvql.audit"]
    assert (fields["actor"], fields["result"], fields["what"]) == ("ann", "denied", client.namespace)
    assert "127.0.0.1" in fields["peer"]
    assert store.executor.sessions.figures.failures == {(client.kinds[writes], errors.PERMISSION_DENIED): 1}


@pytest.mark.parametrize("path", [Path(Served, Client)], ids=str)
def test_a_query_that_loses_its_privilege_is_audited_and_counted_once(start, caplog, monkeypatch):
    store, client = start()
    monkeypatch.setattr(running_request, "CHECK_S", 0)  # check the privileges before every page
    # The result is too large for the connection's buffers, so the query is still running when REVOKE arrives.
    cursor = client.connection.execute("SELECT repeat(v, 300), n FROM t, generate_series(1, 200000) AS n")
    assert cursor.fetchone()
    with caplog.at_level(logging.INFO, "kvql.audit"):
        store.admin.execute("REVOKE READ, WRITE ON NAMESPACE t FROM ann")
        with pytest.raises(kvql.Error) as raised:
            cursor.fetchall()
    assert raised.value.sqlstate == errors.PERMISSION_DENIED
    denials = [one for one in caplog.records if one.name == "kvql.audit" and one.fields["result"] == "denied"]
    assert [(one.message, one.fields["actor"]) for one in denials] == [("select", "ann")]
    assert store.executor.sessions.figures.failures == {("select", errors.PERMISSION_DENIED): 1}


@pytest.mark.parametrize("path", [Path(Served, Client)], ids=str)
def test_a_denial_is_audited_under_the_table_that_was_denied(start, caplog):
    store, client = start()
    store.admin.execute("CREATE TABLE other (id int PRIMARY KEY)")
    store.admin.execute("GRANT READ ON NAMESPACE other TO ann")
    with caplog.at_level(logging.INFO, "kvql.audit"):
        assert is_denied(client.execute, "WITH d AS (DELETE FROM other WHERE id = 1 RETURNING id) SELECT * FROM d")
    denials = [one for one in caplog.records if one.name == "kvql.audit" and one.fields["result"] == "denied"]
    assert [one.fields["what"] for one in denials] == ["other"]


@pytest.mark.parametrize("path", [Path(Served, Client)], ids=str)
def test_each_denial_in_a_batch_is_audited(start, caplog):
    store, client = start()
    store.admin.execute("CREATE NAMESPACE shared")
    store.admin.execute("GRANT WRITE ON NAMESPACE shared WHERE KEY LIKE 'a%' TO ann")
    client.execute("USE shared")
    with caplog.at_level(logging.INFO, "kvql.audit"), pytest.raises(kvql.Error):
        client.connection.executemany("UPSERT ? ?", [("a1", 1), ("b", 2), ("a2", 3)] * 7)
    denials = [one for one in caplog.records if one.name == "kvql.audit" and one.fields["result"] == "denied"]
    assert [one.fields["what"] for one in denials] == ["shared"] * 7


@pytest.mark.parametrize("path", [Path(Served, Client)], ids=str)
@pytest.mark.parametrize("kind", ["run", "parts", "transactions", "get"])
def test_denials_after_the_first_errors_of_a_batch_are_audited(start, caplog, monkeypatch, kind):
    store, _ = start()
    store.admin.executescript(
        "CREATE NAMESPACE shared; GRANT WRITE ON NAMESPACE shared WHERE KEY LIKE 'a%' TO ann; USE shared; PUT a 1"
    )
    # The first keys fail too, because PUT finds that they exist, or because GET finds that they don't.
    keys = ["a_missing" if kind == "get" else "a"] * (ERRORS_MAX - 2) + ["b"] * 9 + ["a"]
    request = pb.Request(lane=1, namespace="shared")
    if kind == "get":
        request.get.MergeFrom(pb.GetCommand(keys=keys, each=True))
    else:
        request.write.MergeFrom(pb.WriteCommand(mode=pb.WRITE_MODE_PUT, keys=keys, each=True))
        encode_values([1] * len(keys), request.write.values)
    if kind == "transactions":
        request.idempotency_key = b"0123456789abcdef"
    elif kind == "parts":
        request.MergeFrom(pb.Request(repeat_key=b"0123456789abcdef", repeat_sequence=1))
        monkeypatch.setattr(Run, "at_once", 5)

    async def send():
        stream = store.here.stub.Session(metadata=await metadata_of(store.here.stub, "ann"))
        await stream.write(pb.ClientBatch(requests=[request]))
        await stream.read()
        stream.cancel()

    with caplog.at_level(logging.INFO, "kvql.audit"):
        in_loop(send())
    assert [(one["what"], one.get("detail")) for one in denials_in(caplog)] == [
        ("shared", None), ("shared", None), ("shared", "7 more in this batch")
    ]  # fmt: skip


@pytest.mark.parametrize("path", [Path(Served, Postgres)], ids=str)
def test_a_statement_that_cannot_be_described_is_counted(start):
    store, client = start()
    assert client.connection.pgconn.prepare(b"s", b"SELECT missing FROM t").error_message
    assert store.executor.sessions.figures.failures == {("describe", errors.UNKNOWN_COLUMN): 1}


@on_redis
def test_each_refused_redis_command_of_a_pipeline_is_audited(start, refuse, caplog):
    refuse(lambda statement: statement.redis_command == "STRLEN")
    store, client = start()
    store.configure(savepoints_max=REFUSING)
    with caplog.at_level(logging.INFO, "kvql.audit"):
        replies = client.connection.ask(["STRLEN", "a"], ["GET", "a"], ["STRLEN", "a"])
    assert [kind for kind, _ in replies] == ["-", "$", "-"]
    assert [one["what"] for one in denials_in(caplog)] == ["main", "main"]


@on(lambda path: path.store is Served and not path.isolation and path.client is not Bulk)
def test_a_commit_with_an_unknown_outcome_is_counted_and_reported(start, monkeypatch):
    store, client = start()
    pipeline = store.executor.pipeline
    assert pipeline.on_unknown_outcome == store.here.service.fail
    causes = []
    monkeypatch.setattr(pipeline, "on_unknown_outcome", causes.append)
    monkeypatch.setattr(pipeline, "commit", AsyncMock(side_effect=errors.error(errors.OUTCOME_UNKNOWN, "in doubt")))
    refusal(client.set, "new")
    assert causes == ["in doubt"]
    assert [sqlstate for _, sqlstate in store.executor.sessions.figures.failures] == [errors.OUTCOME_UNKNOWN]


@pytest.mark.parametrize("path", [Path(Served, Client)], ids=str)
def test_a_server_keeps_totals_and_reloads_the_limit_for_slow_statements(start, caplog):
    store, client = start()
    assert store.executor.sessions.figures.totals.by_shape
    force_setattr(store.executor.settings, "slow_statement_s", 1e-9)
    running._pass_on(store.executor.settings, store.executor)
    client.get()
    assert "kvql.slow" in [one.name for one in caplog.records]


@on_redis
def test_a_successful_flushdb_is_audited(start, caplog):
    _, client = start()
    with caplog.at_level(logging.INFO, "kvql.audit"):
        caplog.clear()
        client.execute("FLUSHDB")
    [entry] = [one for one in caplog.records if one.name == "kvql.audit"]
    assert entry.message == "flushdb"
    assert (entry.fields["actor"], entry.fields["result"], entry.fields["what"]) == ("ann", "ok", "main")


@on(lambda path: path.isolation and path.client is not Postgres)
def test_a_comment_that_changes_inside_a_transaction_is_recorded(start):
    store, client = start()
    with client.unit():
        client.connection.set_origin(comment="first")
        client.write("one")
        client.connection.set_origin(comment="second")
        client.write("two")
        client.connection.set_origin(comment="")  # so that COMMIT keeps the comment of the last write
    assert store.admin.execute(f"SELECT key.comment FROM {client.namespace}").fetchall() == [("second",)]


@on(lambda path: path.client not in (Batched, Http))  # each batch is a call of its own, and each request a session
def test_the_history_describes_a_commit_as_the_general_path_does(start, gate):
    store, client = start()

    def last_commit(value):
        client.set(value)
        cursor = store.admin.execute(f"SHOW HISTORY VERBOSE OF {client.namespace} LIMIT 1")
        row = dict(zip([column.name for column in cursor.columns], cursor.fetchone(), strict=True))
        return {name: shown for name, shown in row.items() if name not in ("revision", "time")}

    first = last_commit("one")
    gate.is_open = False
    assert first == last_commit("two")
