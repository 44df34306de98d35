"""RESTORE REVISION on each engine, through each port, and for the commits of each port."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any

import psycopg
import pytest
import redis

import kvql
from tests.server.frontends.http.client import HTTP, Http, basic
from tests.server.frontends.postgres.port import connect, started
from tests.server.statements.undoing.test_accidents import ACCIDENTS
from tests.server.statements.undoing.test_conflicts import OF_DEPENDENCIES, OF_VALUES
from tests.server.statements.undoing.twins import SHOP, state_of
from tests.servers import ADMIN, PASSWORD, Server

pytestmark = pytest.mark.long
PARTS = 16


def state(con: Any) -> dict[str, Any]:
    return state_of(lambda text: con.execute(text).fetchall())


def newest(con: Any) -> int:
    return int(con.execute("SHOW HISTORY LIMIT 1").fetchall()[0][0])


@contextmanager
def damaged(con: Any, accident: str, later: str) -> Iterator[str]:
    """Run the statements, and yield the undo of the accident. At the end, undo everything."""
    con.execute("SELECT setval('customers_id_seq', 3), setval('orders_id_seq', 3)")
    first = newest(con) + 1
    con.executescript(accident)
    undo = f"RESTORE REVISION {first} TO {newest(con)}"
    con.executescript(later)
    yield undo
    con.execute("UPSERT last 1")
    con.execute(f"RESTORE REVISION {first} TO {con.last_revision}")


@pytest.mark.sampled(PARTS)
@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("engine", ["etcd", "mongodb"])
def test_accidents_and_conflicts(server_of: Callable[[str], Server], engine: str, part: int) -> None:
    server = server_of(engine)
    server.drop_namespaces()
    with server.connect("main") as con, server.connect("main") as other:
        con.executescript(SHOP)
        for accident, later, named in (OF_VALUES + OF_DEPENDENCIES)[part::PARTS]:
            with damaged(con, accident, later) as undo:
                with pytest.raises(kvql.Error) as raised:
                    other.execute(undo)
                assert named in raised.value.message
                assert named in other.execute(f"{undo} ON CONFLICT DO NOTHING").notices[-1].message
        for accident, later in ACCIDENTS[part::PARTS]:
            with closing(kvql.connect(":memory:", autocommit=True)) as twin, damaged(con, accident, later) as undo:
                twin.executescript(f"{SHOP}; {later}")
                other.execute(undo)
                assert state(con) == state(twin), accident


def test_each_port_undoes_the_commit_of_another() -> None:
    with started("--redis", "localhost:0", *HTTP) as server, server.connect("main") as con, connect(server) as postgres:
        con.executescript(SHOP)
        http, right = Http(server.http_port, basic()), state(con)
        login: dict[str, Any] = {"username": ADMIN, "password": PASSWORD, "ssl": True, "ssl_ca_certs": str(server.ca)}
        with redis.Redis("localhost", server.redis_port, **login) as client:
            client.flushdb()
        revision = newest(con)
        postgres.pgconn.prepare(b"preview", b"DRY RUN RESTORE REVISION $1")
        assert postgres.pgconn.describe_prepared(b"preview").nfields == 6
        assert postgres.pgconn.exec_prepared(b"preview", [b"%d" % revision]).ntuples == 3
        assert postgres.execute("RESTORE REVISION %s", [revision]).statusmessage == "RESTORE 3"
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="it was restored later"):
            postgres.execute(f"RESTORE REVISION {revision}")
        postgres.execute("BEGIN; ALTER TABLE customers DROP phone; DELETE FROM orders; COMMIT")
        http.run(f"RESTORE REVISION {newest(con)}")
        http.run("ALTER TABLE orders ALTER total TYPE integer")
        with postgres.transaction():
            postgres.execute(f"RESTORE REVISION {newest(con)}")
        assert state(con) == right
