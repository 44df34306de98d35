"""SQL over gRPC, the PostgreSQL port and HTTP, beside PostgreSQL with psycopg. All connections use TLS."""

from __future__ import annotations

import base64
import http.client
import json
import ssl
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass
from typing import Any, Final

import psycopg

from bench import postgres
from bench.survey import shop
from bench.survey.runner import Interface, Operation, Session, Side, Step
from bench.survey.shop import Row, Sql
from tests.postgres import cluster
from tests.server.frontends.postgres import port
from tests.servers import ADMIN, PASSWORD, Server

DROP: Final = "DROP TABLE IF EXISTS orders; DROP TABLE IF EXISTS customers; DROP TABLE IF EXISTS events;"


@dataclass(frozen=True)
class HttpSql:
    """The stateless methods of ``Sql``, over one HTTP connection that stays open."""

    connection: http.client.HTTPSConnection
    token: str

    def run(self, text: str, parameters: Sequence[object] = ()) -> list[Row]:
        body = json.dumps({"query": text, "params": parameters})
        self.connection.request("POST", "/v1/query", body.encode(), {"Authorization": f"Bearer {self.token}"})
        answer = json.load(self.connection.getresponse())
        if "error" in answer:
            raise RuntimeError(answer["error"]["message"])
        return [tuple(row) for row in answer["results"][-1].get("rows", [])]

    def script(self, statements: Iterable[str]) -> None:
        self.run(shop.transaction_text(statements))


@contextmanager
def open_http(server: Server) -> Iterator[HttpSql]:
    context = ssl.create_default_context(cafile=server.ca)
    credentials = base64.b64encode(f"{ADMIN}:{PASSWORD}".encode()).decode()
    with closing(http.client.HTTPSConnection("localhost", server.http_port, context=context)) as connection:
        connection.request("POST", "/v1/login", headers={"Authorization": f"Basic {credentials}"})
        yield HttpSql(connection, json.load(connection.getresponse())["access_token"])


@contextmanager
def open_grpc(server: Server) -> Iterator[Sql]:
    with server.connect("main") as connection:
        yield Sql(connection)


@contextmanager
def open_postgres(server: Server) -> Iterator[Sql]:
    with port.connect(server) as connection:
        yield Sql(connection, "%s")


@contextmanager
def servers(connect: Callable[[Server], AbstractContextManager[Any]]) -> Iterator[tuple[Side, Side]]:
    """Run KVQL and PostgreSQL. Each session opens a new connection to the same tables, which saves loading them."""
    programs = cluster.programs()
    if programs is None:
        raise SystemExit(cluster.HOW_TO_INSTALL)
    loaded_sizes: dict[str, int] = {}

    def reset_script(database: str, size: int) -> str:
        """Return the SQL that loads the tables at a new size, or that deletes the rows that an operation added."""
        if loaded_sizes.get(database) == size:
            return f"DELETE FROM orders WHERE id >= {size};"
        loaded_sizes[database] = size
        return DROP + shop.schema(size)

    with (
        port.started("--http", "localhost:0", "--isolation", "postgres") as server,
        postgres.started(programs, port.options(server)) as peer_options,
    ):

        @contextmanager
        def ours(size: int) -> Iterator[Session]:
            assert server.process is not None
            with server.connect("main") as connection:
                connection.executescript(reset_script("KVQL", size))
            with connect(server) as client:
                yield Session(client, server.process.pid)

        @contextmanager
        def theirs(size: int) -> Iterator[Session]:
            with psycopg.connect(**peer_options, autocommit=True) as connection:
                connection.execute(f"{reset_script('PostgreSQL', size)} ANALYZE customers, orders".encode())
                yield Session(Sql(connection, "%s"), connection.info.backend_pid)

        yield ours, theirs


def copy_in(db: Sql, step: Step) -> None:
    with db.connection.cursor().copy("COPY orders FROM STDIN") as copy:
        for order_id in step.new_ids(step.size // 2):
            copy.write_row(shop.order(order_id))


def copy_out(db: Sql, step: Step) -> bytes:
    with db.connection.cursor().copy(f"COPY ({shop.SELECT_ALL}) TO STDOUT") as copy:
        return b"".join(copy)


def lock_and_update(db: Sql, step: Step) -> list[Row]:
    with db.transaction():
        rows = db.run(f"{shop.SELECT} FOR UPDATE", [step.id])
        db.run(shop.UPDATE, [step.id])
    return rows


ANY: Final = "SELECT id, total FROM orders WHERE id = ANY(?) ORDER BY id"
COLUMNS: Final = "SELECT column_name FROM information_schema.columns WHERE table_name = ? ORDER BY ordinal_position"
POSTGRES_OPERATIONS: Final = (
    *shop.STATEMENTS,
    *shop.DRIVER_CALLS,
    Operation("select with ANY", shop.statement(ANY, lambda s: [s.ids(20)]), calls=30),
    Operation("select FOR UPDATE", lock_and_update, calls=30),
    Operation("list a table's columns", shop.statement(COLUMNS, lambda s: ["orders"]), calls=5),
    shop.batch("COPY FROM", copy_in),
    shop.batch("COPY TO", copy_out),
)

GRPC: Final = Interface(
    "gRPC", "PostgreSQL", lambda: servers(open_grpc), shop.contents, (*shop.STATEMENTS, *shop.DRIVER_CALLS)
)
POSTGRES: Final = Interface(
    "PostgreSQL port", "PostgreSQL", lambda: servers(open_postgres), shop.contents, POSTGRES_OPERATIONS
)
HTTP: Final = Interface("HTTP", "PostgreSQL", lambda: servers(open_http), shop.contents, shop.STATEMENTS)
