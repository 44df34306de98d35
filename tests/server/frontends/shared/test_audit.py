"""The audit log contains administrative, destructive and refused statements, however they were sent."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc
import pytest
import redis
from kvql_server.executor import statement_audit
from kvql_server.frontends.redis import commands as redis_commands

import kvql
from kvql.compiler.statements import Prepared, compile_statement
from kvql.protocol.commands import COMMANDS
from kvql.v1 import kvql_pb2 as pb
from tests.server.support import Wire, command, put
from tests.servers import ADMIN, PASSWORD, PASSWORDS, Server, wait_until

DDL = [
    "CREATE NAMESPACE made",
    "ALTER NAMESPACE made SET (history = '1s')",
    "DROP NAMESPACE made",
    "DROP NAMESPACE made",
]
LOGGED = [
    ("create_namespace", "admin", "made", "ok"), ("alter_namespace", "admin", "made", "ok"),
    ("drop_namespace", "admin", "made", "ok"), ("drop_namespace", "admin", "made", "failed 3F000"),
    ("write", "other", "admins", "denied"),
]  # fmt: skip


@pytest.fixture
def fresh(tmp_path: Path) -> Iterator[Server]:
    made = Server(tmp_path / "server").start()
    yield made
    made.stop()


def logged(server: Server) -> list[tuple[str, ...]]:
    """Return (event, actor, what, result) of all entries except logins and the start."""
    text = "".join(log.read_text() for log in server.logs)
    found = re.findall(r'kvql\.audit (\w+) actor="([^"]*)".*? what="([^"]*)" result="([^"]*)"', text)
    return [event for event in found if event[0] not in ("create_user", "start", "login")]


def as_text(*statements: str, namespace: str = "admins", id: int = 0) -> pb.Request:
    return pb.Request(id=id, namespace=namespace, text=pb.TextCommand(text="; ".join(statements)))


@pytest.mark.long
@pytest.mark.parametrize("way", ["typed", "texts", "one text", "session", "text of a session"])
def test_every_way_is_logged(fresh: Server, way: str) -> None:
    admin, other = Wire(fresh), Wire(fresh, "other")
    admin.execute(put([("a", 1)], "admins"))
    sent = {
        "typed": [command(one, "") for one in DDL],
        "texts": [as_text(one) for one in DDL],
        "one text": [as_text(*DDL)],
        "session": [command(one, "") for one in DDL],
        "text of a session": [as_text(*DDL)],
    }[way]
    denied = command("PUT b 2", "admins") if way in ("typed", "session") else as_text("SELECT 1", "PUT b 2")
    for wire, requests in ((admin, sent), (other, [denied])):
        if "session" in way:
            session = wire.session()
            for number, one in enumerate(requests, 1):
                one.id = number
                session.ask(one)
            session.close()
            continue
        for one in requests:
            try:
                wire.execute(one)
            except grpc.RpcError:
                continue
    wait_until(lambda: len(logged(fresh)) >= len(LOGGED))
    assert logged(fresh) == LOGGED
    admin.close()
    other.close()


EXEMPT = {
    "they change single pairs": {"write", "delete", "rename", "expire", "insert", "push", "pop"},
    "it always has a condition": {"merge"},
    "it copies or moves the pairs with one key or prefix": {"transfer"},
    "they change nothing in the store": {
        "get", "has", "list", "namespaces", "use", "select", "describe", "assertion", "watch", "access_list",
        "check_access", "set_constraints", "show_create", "show_history", "show_diff", "show_prefixes", "lock",
    },
    "the statements in them are logged": {"text", "transaction", "writing_select"},
}  # fmt: skip


def test_each_command_is_audited_or_exempt() -> None:
    """For a new command, set ``audit`` in ``kvql.protocol.commands``, or name the reason in ``EXEMPT``."""
    others = {name for name, known in COMMANDS.items() if not known.audit} - set(statement_audit.WITHOUT_WHERE)
    assert others == set().union(*EXEMPT.values())
    without_keys = {
        name for name, known in redis_commands.COMMANDS.items() if known.kind == "write" and known.accepts(1)
    }
    assert without_keys == {b"FLUSHDB", b"FLUSHALL"}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    arguments = ("--log-format", "json", "--redis", "localhost:0")
    made = Server(tmp_path_factory.mktemp("audit"), engine="memory", arguments=arguments).start()
    yield made
    made.stop()


class Log:
    """The entries of the audit log from now on, without logins."""

    def __init__(self, server: Server) -> None:
        self._path = server.logs[0]
        self._seen = len(self._path.read_text().splitlines())

    def new(self, *fields: str) -> list[str]:
        """Return these fields of each entry since the last call."""
        lines = self._path.read_text().splitlines()
        entries, self._seen = [json.loads(line) for line in lines[self._seen :] if line.startswith("{")], len(lines)
        return [
            " | ".join(entry[field] for field in fields or ("message", "what", "result", "detail") if field in entry)
            for entry in entries
            if entry["logger"] == "kvql.audit" and entry["message"] not in ("login", "logout")
        ]


ENTRIES = [
    ("CREATE NAMESPACE shop WITH (public = TRUE)", "create_namespace | shop | ok | public = true"),
    ("ALTER NAMESPACE shop SET (history = '2h')", "alter_namespace | shop | ok | history = 2h"),
    ("ALTER NAMESPACE shop OWNER TO user", "alter_namespace | shop user | ok | owner user"),
    ("CREATE TABLE old_cars (a int, b int)", "create_namespace | old_cars | ok"),
    ("CREATE VIEW names AS SELECT a FROM old_cars", "create_view | names | ok"),
    ("ALTER TABLE old_cars RENAME b TO c", "alter | old_cars | ok | rename_column b c"),
    ("WITH gone AS (DELETE FROM old_cars) SELECT 1", "delete_rows | old_cars | ok | all pairs"),
    ("TRUNCATE shop, old_cars", "truncate | shop old_cars | ok"),
    ("DROP TABLE old_cars CASCADE", "drop | old_cars | ok | cascade"),
    ("USE shop", None),
    ("PUT a 1", None),
    ("GRANT READ, WRITE ON NAMESPACE shop TO other", "grant | shop other | ok | READ, WRITE on shop"),
    ("REVOKE WRITE ON NAMESPACE shop FROM other", "revoke | shop other | ok | WRITE on shop"),
    (
        "GRANT WRITE ON NAMESPACE shop WHERE KEY LIKE 'a%' TO other",
        "grant | shop other | ok | WRITE on shop where key like 'a%'",
    ),
    ("CREATE USER ann PASSWORD 'secret-one-1'", "create_user | ann | ok"),
    ("GRANT ADMIN ON NAMESPACE * TO ann", "grant | * ann | ok | ADMIN on *"),
    ("CREATE ROLE crew", "create_role | crew | ok"),
    ("GRANT crew TO ann", "grant | crew ann | ok | role crew"),
    ("REVOKE crew FROM ann", "revoke | crew ann | ok | role crew"),
    ("DROP ROLE crew", "drop_role | crew | ok"),
    ("ALTER USER ann PASSWORD 'secret-two-2'", "alter_user | ann | ok | password"),
    ("ALTER USER ann SET (memory = '64MB')", "alter_user | ann | ok | memory = 64MB"),
    ("ALTER USER ann SET (memory = 'secret-three-3')", "alter_user | ann | failed 22023 | memory"),
    ("DROP USER ann", "drop_user | ann | ok"),
    ("CREATE INDEX cities ON shop (city)", "create_index | shop | ok | index cities"),
    ("DROP INDEX cities ON shop", "drop_index | shop | ok | index cities"),
    ("UPDATE shop SET value = 'secret' WHERE key = 'a'", None),
    ("UPDATE shop SET value = 'secret'", "update_rows | shop | ok | all pairs"),
    ("RESTORE a AS OF TIMESTAMP now()", "restore | shop | ok | some pairs"),
    ("RESTORE FROM shop AS OF TIMESTAMP now()", "restore | shop | ok | all pairs"),
    ("DELETE FROM shop WHERE key = 'b'", None),
    ("DELETE FROM shop", "delete_rows | shop | ok | all pairs"),
    ("EXPLAIN TRUNCATE NAMESPACE shop", None),
    ("DRY RUN TRUNCATE NAMESPACE shop", None),
    ("EXPLAIN ANALYZE TRUNCATE NAMESPACE shop", "truncate | shop | ok"),
    ("TRUNCATE NAMESPACE shop", "truncate | shop | ok"),
    ("DROP NAMESPACE shop", "drop_namespace | shop | ok"),
    ("RESTORE NAMESPACE shop AS old", "restore_namespace | shop | ok | as old"),
    ("DROP NAMESPACE old PURGE", "drop_namespace | old | ok | purge"),
]


@pytest.mark.long
def test_entries_say_what_was_changed(server: Server) -> None:
    log, found = Log(server), []
    with server.connect() as connection:
        for statement, _ in ENTRIES:
            with suppress(kvql.DataError):
                connection.execute(statement)
            found.append(log.new())
    assert found == [[entry] if entry else [] for _, entry in ENTRIES]
    assert "secret" not in server.logs[0].read_text()


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_the_end_of_a_transaction_is_logged(server: Server, end: str) -> None:
    log = Log(server)
    with server.connect("books") as connection:
        for statement in ("UPSERT a 1", "BEGIN", "TRUNCATE NAMESPACE books", "SAVEPOINT s", "ROLLBACK TO s", end):
            connection.execute(statement)
        for statement in ("BEGIN", "UPSERT a 2", "COMMIT", "TRUNCATE NAMESPACE books"):
            connection.execute(statement)
    *inside, outside = [entry.split(" | ") for entry in log.new("message", "transaction")]
    assert inside == [[action, inside[0][1]] for action in ("truncate", "savepoint", "rollback_to", end.lower())]
    assert outside == ["truncate"]


@pytest.mark.long
def test_flushdb_is_logged(server: Server) -> None:
    def client(user: str, password: str) -> Any:
        tls: dict[str, Any] = {"ssl": True, "ssl_ca_certs": str(server.ca)}
        return redis.Redis(port=server.redis_port, username=user, password=password, **tls)

    with client(ADMIN, PASSWORD) as admin, client("other", PASSWORDS["other"]) as other:
        admin.set("a", 1)
        admin.execute_command("KVQL", "GRANT READ ON NAMESPACE main TO other")
        log = Log(server)
        admin.flushdb()
        admin.set("a", 1)
        assert log.new() == ["flushdb | main | ok"]
        admin.flushall()
        assert log.new() == ["flushdb | main | ok"]
        admin.pipeline().set("b", 1).flushdb().execute()
        assert log.new() == ["flushdb | main | ok"]
        with pytest.raises(redis.RedisError):
            admin.pipeline().flushdb().set("a", "x").incr("a").execute()
        assert log.new() == ["flushdb | main | failed"]
        with pytest.raises(redis.RedisError):
            other.flushdb()
        assert "flushdb | main | failed 42501" in log.new()
        with pytest.raises(redis.RedisError):
            other.pipeline().set("a", 2).execute()
        assert log.new() == ["request | main | denied"]


def test_a_write_inside_with_is_logged_whatever_the_driver_states(server: Server) -> None:
    with server.connect("notes") as connection:
        connection.execute("UPSERT a 1")
        request = compile_statement(kvql.parse_statement("WITH gone AS (DELETE FROM notes) SELECT 1"))
        request.ClearField("language")
        log = Log(server)
        connection.execute(Prepared(lambda: request))
    assert log.new() == ["delete_rows | notes | ok | all pairs"]
