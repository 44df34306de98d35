"""The ways to reach a new store. Servers run in a thread of this process, so that a road can change and watch them."""

from __future__ import annotations

import asyncio
import re
import threading
from contextlib import AsyncExitStack
from functools import cache

import psycopg
from kvql_server.engines import opening
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.frontends.postgres.server import PostgresServer
from kvql_server.frontends.shared import listener
from kvql_server.system.clock import SystemClock
from psycopg.pq import DiagnosticField, ExecStatus

import kvql
import kvql.aio
from tests.folders import save
from tests.server.engines.mongodb import fake
from tests.server.here import serving
from tests.servers import WAIT_S
from tests.twin.roads.cases import Outcome, Sent


def failure(error: kvql.Error) -> Outcome:
    return {"error": (error.sqlstate, error.message)}


def success(cursor, rows) -> Outcome:
    # The numbers of revisions differ, because a server also needs some for the keys of repeated requests.
    notices = [(re.sub(r"revision \d+", "revision n", one.message), one.hint) for one in cursor.notices]
    shown = [repr(row) for row in rows]
    counts = {"count": cursor.rowcount, "changes": cursor.changes}
    return {"error": None, "columns": cursor.columns, "rows": shown, "notices": notices, **counts}


@cache
def _loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


def in_loop(coroutine):
    return asyncio.run_coroutine_threadsafe(coroutine, _loop()).result(WAIT_S)


class Local:
    """A connection to a store in this process. Without a folder, the store is in memory."""

    def __init__(self, folder: str | None, namespace: str) -> None:
        self._folder = folder
        self._namespace = namespace
        self._address = {"target": folder or ":memory:"}
        self.open()

    def open(self) -> None:
        self.connection = kvql.connect(**self._address, namespace=self._namespace, autocommit=True)

    def close(self) -> None:
        self.connection.close()

    def restart(self) -> None:
        save(self.connection._client._transport._store._shared.engine)
        self.close()
        self.open()

    def execute(self, sent: Sent) -> Outcome:
        return self.look(sent)

    def look(self, sent: Sent) -> Outcome:
        """Carry out a statement under KVQL's rules."""
        try:
            cursor = self.connection.execute(sent.text, sent.parameters)
            return success(cursor, cursor.fetchall() if cursor.description else ())
        except kvql.Error as e:
            return failure(e)


class Remote(Local):
    """A connection to a server."""

    def open(self) -> None:
        self._stack = AsyncExitStack()
        self._here = in_loop(self._serve())
        self._address = {"target": f"kvql://admin@127.0.0.1:{self._here.port}", "password": "word", "insecure": True}
        super().open()

    async def _engine(self):
        clock = SystemClock()
        return opening.in_folder(self._folder, clock) if self._folder else opening.in_memory(clock)

    async def _serve(self):
        return await self._stack.enter_async_context(serving("admin", engine=await self._engine()))

    def close(self) -> None:
        super().close()
        in_loop(self._stack.aclose())

    def restart(self) -> None:
        self.close()
        self.open()


class OnMongo(Remote):
    """A connection to a server whose store other servers could share."""

    async def _engine(self):
        return await MongoEngine.open(fake.Connection(fake.FakeMongo(), fake.Faults()), SystemClock())


class _Asyncio:
    """Sends the statements through a second connection, of ``kvql.aio``."""

    def open(self) -> None:
        super().open()

        async def connect():
            return await kvql.aio.connect(**self._address, namespace=self._namespace)

        self.shared = self.current = in_loop(connect())

    def close(self) -> None:
        in_loop(self.shared.close())
        super().close()

    def execute(self, sent: Sent) -> Outcome:
        if sent.verb == "BEGIN" and self.current is self.shared:
            self.current = kvql.aio.Connection(self.shared._shared, self._namespace, autocommit=False)
        outcome = in_loop(self.answer(sent))
        if self.current.transaction_state == "none":
            self.current = self.shared
        return outcome

    async def answer(self, sent: Sent) -> Outcome:
        try:
            cursor = await self.current.execute(sent.text, sent.parameters)
            return success(cursor, await cursor.fetchall() if cursor.description else ())
        except kvql.Error as e:
            return failure(e)


class LocalAsyncio(_Asyncio, Local):
    pass


class RemoteAsyncio(_Asyncio, Remote):
    pass


class Port(Remote):
    """A connection to the PostgreSQL port. Parameters are texts, whose types the server finds out."""

    _settings: tuple[Sent, ...] = ()

    async def _serve(self):
        here = await super()._serve()
        self._listener = PostgresServer(here.service, listener.listen("127.0.0.1", 0), None, 10)
        self._stack.callback(self._listener.close)
        return here

    def open(self) -> None:
        super().open()
        self._connect()

    def reconnect(self) -> None:
        self._port.close()
        self._connect()

    def _connect(self) -> None:
        address = f"host=127.0.0.1 port={self._listener.port} dbname=kvql user=admin password=word sslmode=disable"
        self._port = psycopg.connect(address, autocommit=True)
        self._notices = []
        self._port.add_notice_handler(lambda one: self._notices.append(one.message_primary))
        self._names = {}
        for sent in self._settings:
            self._result(sent)

    def close(self) -> None:
        self._port.close()
        super().close()

    def execute(self, sent: Sent) -> Outcome:
        if sent.verb == "SET":
            self._settings += (sent,)
        self._notices = []
        result = self._result(sent)
        if result.status == ExecStatus.FATAL_ERROR:
            fields = DiagnosticField.SQLSTATE, DiagnosticField.MESSAGE_PRIMARY, DiagnosticField.CONTEXT
            return {"error": tuple((result.error_field(one) or b"").decode() for one in fields)}
        width = range(result.nfields)
        return {
            "error": None,
            "columns": [(result.fname(at), result.ftype(at), result.fmod(at)) for at in width],
            "rows": [repr([result.get_value(row, at) for at in width]) for row in range(result.ntuples)],
            "count": result.command_status,
            "notices": self._notices,
        }

    def _copied(self, sent: Sent):
        connection = self._port.pgconn
        result = connection.exec_(sent.text.encode())
        if result.status != ExecStatus.COPY_IN:
            return result
        connection.put_copy_data(sent.parameters[0].encode())
        connection.put_copy_end()
        [result] = self._port.wait(psycopg.generators.execute(connection))  # libpq's own wait would hold Python's lock
        return result

    def _result(self, sent: Sent):
        connection = self._port.pgconn
        if sent.verb == "COPY":
            return self._copied(sent)
        if not sent.parameters:
            return connection.exec_(sent.text.encode())
        if sent.text not in self._names:
            name = b"s%d" % len(self._names)
            result = connection.prepare(name, sent.text.encode())
            if result.status == ExecStatus.FATAL_ERROR:
                return result
            self._names[sent.text] = name
        values = [None if one is None else str(one).encode() for one in sent.parameters]
        return connection.exec_prepared(self._names[sent.text], values)
