"""The paths by which a statement can reach the store. To add one, write a client and list it in ``PATHS``."""

from __future__ import annotations

import base64
import http.client
import json
from collections import Counter
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from typing import NamedTuple

import psycopg
from kvql_server.engines import opening
from kvql_server.executor import Executor
from kvql_server.executor.prepared import cache_lookup, fast_requests, in_transaction
from kvql_server.executor.prepared.fast_path import FastPath
from kvql_server.frontends.postgres.server import PostgresServer
from kvql_server.frontends.redis.server import RedisServer
from kvql_server.frontends.redis.short import ShortCommands
from kvql_server.frontends.shared.listener import listen
from kvql_server.serving.http_port import HttpPort
from kvql_server.system.clock import SystemClock
from kvql_server.transaction import bulk_writes, write_set
from msgspec.structs import force_setattr, replace

import kvql
from tests.server.frontends.redis.generated import Link
from tests.server.here import serving
from tests.servers import WAIT_S
from tests.twin.roads.doors import in_loop

WARM = 8
"""After this many executions, both the client and the server have prepared a statement."""


class Refused(Exception):
    """The error of any client. Its argument is the SQLSTATE, or the text of a Redis error."""


class Store:
    executor: Executor

    def configure(self, **settings) -> None:
        """Change settings, as SIGHUP does."""
        for name, value in settings.items():
            force_setattr(self.executor.settings, name, value)
        self.executor.pipeline.policy.renew()


class Served(Store):
    """A server in a thread of this process, with all ports, and the users admin and ann."""

    def __init__(self, stack: ExitStack, folder, **options) -> None:
        inner = self._inner = AsyncExitStack()

        async def start():
            self.engine = opening.in_folder(str(folder), SystemClock(), **options)
            here = await inner.enter_async_context(serving("admin", "ann", engine=self.engine))
            self.executor = here.service.executor
            self.here = here
            self.configure(isolation="postgres")
            self.postgres = PostgresServer(here.service, listen("127.0.0.1", 0), None, 10)
            self.redis = RedisServer(here.service, listen("127.0.0.1", 0), None, 10)
            inner.callback(self.postgres.close)
            inner.callback(self.redis.close)

        in_loop(start())
        stack.callback(self._stop, inner)
        self.admin = stack.enter_context(self.connect("admin"))

    def http_port(self) -> int:
        async def start():
            port = HttpPort(replace(self.executor.settings, http="127.0.0.1:0"), None, tuple)
            port.lead(self.here.service)
            self._inner.callback(port.close)
            return port.port

        return in_loop(start())

    def _stop(self, inner: AsyncExitStack) -> None:
        with suppress(Exception if self.engine.failed else ()):
            in_loop(inner.aclose())

    def connect(self, user: str = "ann", **options) -> kvql.Connection:
        url = f"kvql://{user}@127.0.0.1:{self.here.port}/main"
        return kvql.connect(url, password="word", insecure=True, autocommit=True, **options)


class Embedded(Store):
    def __init__(self, stack: ExitStack, folder, **options) -> None:
        self.folder = folder
        self.options = options
        self.admin = stack.enter_context(self.connect())
        shared = self.admin._client._transport._store._shared
        self.engine = shared.engine
        self.executor = shared.executor

    def connect(self) -> kvql.Connection:
        return kvql.connect(self.folder, autocommit=True, **self.options)


class Client:
    """Reads and writes the text under one key. With an ``isolation``, each ``unit`` is a transaction."""

    namespace = "t"
    kinds = ("select", "update_rows")
    """The names of a read and a write in the metrics."""
    fast = ("select", "update_rows")
    """Those of the ``kinds`` that the fast path accepts."""
    statements = 1
    """The number of statements that one ``write`` sends."""
    BEGIN = "BEGIN"
    READ = "SELECT v FROM t WHERE id = ?"
    WRITE = "UPDATE t SET v = ? WHERE id = 'a'"

    def __init__(self, store, isolation: str | None) -> None:
        self.isolation = isolation
        self.connection = self.connect(store)

    def connect(self, store):
        return store.connect(isolation="read committed") if self.isolation == "READ COMMITTED" else store.connect()

    def execute(self, text: str, *parameters):
        try:
            cursor = self.connection.execute(text, parameters)
            return cursor.fetchall() if cursor.description else cursor.rowcount
        except kvql.Error as e:
            raise Refused(e.sqlstate) from e

    def read(self) -> str:
        return self.execute(self.READ, "a")[0][-1]

    def write(self, value: str) -> None:
        self.execute(self.WRITE, value)

    def begin(self, mode: str = "") -> None:
        if self.isolation:
            self.execute(self.BEGIN.format(self.isolation) + mode)

    def end(self, how: str = "COMMIT") -> None:
        if self.isolation:
            self.execute(how)

    @contextmanager
    def unit(self):
        self.begin()
        try:
            yield
            self.end()
        except Refused:
            with suppress(Refused):
                self.end("ROLLBACK")
            raise

    def get(self) -> str:
        with self.unit():
            return self.read()

    def set(self, value: str) -> None:
        with self.unit():
            self.write(value)

    def close(self) -> None:
        self.connection.close()


class ByKeys(Client):
    namespace = "main"
    kinds = fast = ("get", "write")
    READ = "GET ?"
    WRITE = "UPSERT a ?"


def with_literals(text: str, parameters) -> str:
    return text.replace("?", "'{}'").format(*parameters)


class Literal(Client):
    def execute(self, text: str, *parameters):
        return super().execute(with_literals(text, parameters))


class Batched(ByKeys):
    """Its writes become a run, which the engine gets in one call."""

    fast = ("get",)
    statements = 20

    def write(self, value: str) -> None:
        try:
            self.connection.executemany("UPSERT ? ?", [("a", value)] * self.statements)
        except kvql.Error as e:
            raise Refused(e.sqlstate) from e


class Bulk(Client):
    """Its writes spill to a temporary file, and get a bulk commit."""

    kinds = ("select", "merge")
    fast = ("select",)
    WRITE = "MERGE INTO t USING (VALUES (?::text)) AS given (v) ON id = 'a' WHEN MATCHED THEN UPDATE SET v = given.v"

    @staticmethod
    def spill_every_write(monkeypatch) -> list[object]:
        """Return a list that gets the outcome of each bulk commit."""
        outcomes = []
        commit = bulk_writes.commit

        async def recorded(*arguments):
            outcomes.append(await commit(*arguments))
            return outcomes[-1]

        monkeypatch.setattr(bulk_writes, "commit", recorded)
        monkeypatch.setattr(bulk_writes, "SMALL_WRITES", 0)
        monkeypatch.setattr(write_set, "SPILL_BYTES", 0)
        monkeypatch.setattr(write_set, "AHEAD_WRITES", 1)
        monkeypatch.setattr(write_set, "DIRECT_WRITES", 1)
        return outcomes


class Http(Client):
    def connect(self, store):
        return http.client.HTTPConnection("127.0.0.1", store.http_port(), timeout=WAIT_S)

    def execute(self, text: str, *parameters):
        body = json.dumps({"query": text, "params": parameters, "namespace": "main"})
        login = base64.b64encode(b"ann:word").decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
        self.connection.request("POST", "/v1/query", body, headers)
        answer = json.loads(self.connection.getresponse().read())
        if "error" in answer:
            raise Refused(answer["error"]["sqlstate"])
        return answer["results"][-1].get("rows")


class Postgres(Client):
    BEGIN = "BEGIN ISOLATION LEVEL {}"

    def connect(self, store):
        options = {"user": "ann", "password": "word", "dbname": "kvql", "autocommit": True}
        return psycopg.connect(host="127.0.0.1", port=store.postgres.port, **options)

    def execute(self, text: str, *parameters):
        try:
            cursor = self.connection.execute(text.replace("?", "%s"), parameters, prepare=bool(parameters))
            return cursor.fetchall() if cursor.description else cursor.rowcount
        except psycopg.Error as e:
            raise Refused(e.sqlstate) from e


class PostgresLiteral(Postgres):
    """Sends simple queries, in which the server replaces the literals by parameters."""

    fast = ("select",)

    def execute(self, text: str, *parameters):
        return super().execute(with_literals(text, parameters))


class Redis(Client):
    namespace = "main"
    kinds = fast = ("redis", "write")

    def connect(self, store):
        link = Link(store.redis.port)
        link.ask(["AUTH", "ann", "word"])
        return link

    def execute(self, *command):
        try:
            [(kind, reply)] = self.connection.ask(command)
        except (IndexError, OSError) as e:
            raise Refused("the connection was closed") from e
        if kind == "-":
            raise Refused(reply.decode())
        return reply.decode() if isinstance(reply, bytes) else reply

    def read(self) -> str:
        return self.execute("GET", "a")

    def write(self, value: str) -> None:
        self.execute("SET", "a", value)


class RedisMulti(Redis):
    kinds = ("redis", "redis")
    fast = ("redis",)

    def write(self, value: str) -> None:
        self.execute("MULTI")
        self.execute("SET", "a", value)
        self.execute("EXEC")


class Dict(Client):
    namespace = "main"
    kinds = ("get", "write")
    fast = ("write",)  # it reads without the gate

    def connect(self, store):
        return kvql.open(store.folder, **store.options)

    def execute(self, function, *arguments):
        try:
            return function(*arguments)
        except kvql.Error as e:
            raise Refused(e.sqlstate) from e

    def read(self) -> str:
        return self.execute(self.connection.__getitem__, "a")

    def write(self, value: str) -> None:
        self.execute(self.connection.__setitem__, "a", value)


class Path(NamedTuple):
    store: type
    client: type[Client]
    isolation: str | None = None

    def __str__(self) -> str:
        return "-".join([self.store.__name__, self.client.__name__, self.isolation or "autocommit"]).lower()

    @property
    def is_redis(self) -> bool:
        """Whether its errors are texts, rather than codes."""
        return issubclass(self.client, Redis)


LEVELS = ("SERIALIZABLE", "READ COMMITTED")
PATHS = (
    *[Path(Served, client, level) for client in (Client, ByKeys, Postgres) for level in (None, *LEVELS)],
    *[Path(Served, client) for client in (Literal, Batched, Bulk, PostgresLiteral, Http, Redis, RedisMulti)],
    *[Path(Embedded, client, level) for client in (Client, ByKeys) for level in (None, "SERIALIZABLE")],
    *[Path(Embedded, client) for client in (Literal, Batched, Bulk, Dict)],
)


class Gate:
    """Counts the statements that the fast path accepts, by their command, or closes it."""

    def __init__(self, monkeypatch) -> None:
        self.accepted: Counter[str] = Counter()
        self.is_open = True
        attempt = FastPath.attempt
        answer = ShortCommands.answer

        def counted_attempt(fast_path, call, command, *more):
            outcome = attempt(fast_path, call, command, *more) if self.is_open else None
            self.accepted[command] += outcome is not None
            return outcome

        async def counted_answer(commands, requests, at):
            replies = await answer(commands, requests, at) if self.is_open else []
            self.accepted["write" if requests[at][0] == b"SET" else "redis"] += len(replies)
            return replies

        monkeypatch.setattr(FastPath, "attempt", counted_attempt)
        monkeypatch.setattr(ShortCommands, "answer", counted_answer)
        # on a busy machine, a server would avoid a slow function
        for module in (cache_lookup, fast_requests, in_transaction):
            monkeypatch.setattr(module, "thread_time", lambda: 0.0)
