"""The paths by which a prepared statement can reach the store. To add one, write a client and list it in ``PATHS``."""

from __future__ import annotations

from collections import Counter
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from typing import NamedTuple

import psycopg
from kvql_server.engines import opening
from kvql_server.executor.prepared import cache_lookup, fast_requests, in_transaction
from kvql_server.executor.prepared.fast_path import FastPath
from kvql_server.frontends.postgres.server import PostgresServer
from kvql_server.frontends.redis.server import RedisServer
from kvql_server.frontends.redis.short import ShortCommands
from kvql_server.frontends.shared.listener import listen
from kvql_server.system.clock import SystemClock
from msgspec.structs import force_setattr

import kvql
from tests.server.frontends.redis.generated import Link
from tests.server.here import serving
from tests.twin.roads.doors import in_loop

WARM = 8
"""After this many executions, both the client and the server have prepared a statement."""


class Refused(Exception):
    """The error of any client. Its argument is the SQLSTATE, or the text of a Redis error."""


class Served:
    """A server in a thread of this process, with all ports, and the users admin and ann."""

    def __init__(self, stack: ExitStack, folder, **options) -> None:
        inner = AsyncExitStack()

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

    def configure(self, **settings) -> None:
        for name, value in settings.items():
            force_setattr(self.executor.settings, name, value)

    def _stop(self, inner: AsyncExitStack) -> None:
        with suppress(Exception if self.engine.failed else ()):
            in_loop(inner.aclose())

    def connect(self, user: str = "ann", **options) -> kvql.Connection:
        url = f"kvql://{user}@127.0.0.1:{self.here.port}/main"
        return kvql.connect(url, password="word", insecure=True, autocommit=True, **options)


class Embedded:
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
    kinds = ("get", "write")
    READ = "GET ?"
    WRITE = "UPSERT a ?"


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


class Redis(Client):
    namespace = "main"
    kinds = ("redis", "write")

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
        return reply.decode()

    def read(self) -> str:
        return self.execute("GET", "a")

    def write(self, value: str) -> None:
        self.execute("SET", "a", value)


class Dict(Client):
    namespace = "main"
    kinds = ("get", "write")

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


LEVELS = ("SERIALIZABLE", "READ COMMITTED")
PATHS = (
    *[Path(Served, client, level) for client in (Client, ByKeys, Postgres) for level in (None, *LEVELS)],
    Path(Served, Redis),
    *[Path(Embedded, client, level) for client in (Client, ByKeys) for level in (None, "SERIALIZABLE")],
    Path(Embedded, Dict),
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
