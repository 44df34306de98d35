from __future__ import annotations

from collections.abc import AsyncIterator, Iterator

import pytest

from tests.server.busy import BusyStore
from tests.server.here import Here, serving
from tests.server.support import Wire
from tests.server_pool import ServerPool
from tests.servers import Server


@pytest.fixture(scope="module")
def server(server_pool: ServerPool) -> Iterator[Server]:
    """Return a server in memory, over TLS."""
    with server_pool.lend("memory") as lent:
        yield lent


@pytest.fixture(scope="module")
def wires(server: Server) -> Iterator[dict[str, Wire]]:
    """Connect each user: admin, user and other."""
    made = {user: Wire(server, user) for user in ("admin", "user", "other")}
    yield made
    for wire in made.values():
        wire.close()


@pytest.fixture
def admin(wires: dict[str, Wire]) -> Wire:
    """Return the administrator's connection to a store without namespaces."""
    wire = wires["admin"]
    from kvql.v1 import kvql_pb2 as pb

    for name, *_ in wire.rows(pb.Request(namespaces=pb.NamespacesCommand())):
        wire.execute(pb.Request(drop_namespace=pb.DropNamespaceCommand(namespace=name, purge=True)))
    return wire


@pytest.fixture
def busy() -> BusyStore:
    """Fill a store with four pairs, and measure how long requests block its event loop."""
    made = BusyStore()
    made.run("""INSERT INTO t VALUES ('a', 1), ('b', 2.5), ('c', 'x'), ('j', {"name": "n", "deep": {"er": [7]}})""")
    return made


@pytest.fixture
async def here() -> AsyncIterator[Here]:
    """Run a service with the users ann and bob in the test's own event loop."""
    async with serving("ann", "bob") as made:
        yield made
